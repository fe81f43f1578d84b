"""Runs the file sessions of a range of seeds. Prints each failure and the totals; exits with 1 on a failure."""

import argparse
import collections
import signal
import subprocess
import sys
import traceback
from pathlib import Path

from websocket import WebSocketTimeoutException

TESTS = Path(__file__).resolve().parents[3]
sys.path[:1] = [str(TESTS / "lib"), str(TESTS / "system/differential")]

from drivers import RESTORE, WAYS  # noqa: E402

from file_sessions import imports  # noqa: E402
from file_sessions.runner import Outcome, Result, Runner  # noqa: E402
from file_sessions.sessions import NAMES, generate  # noqa: E402


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("last", type=int, nargs="?", help="the last seed (default: the first)")
    parser.add_argument("--operations", nargs="+", choices=[*NAMES, *imports.IMPORTS], metavar="NAME",
                        help="use these in place of each seed's choice")
    parser.add_argument("--imports", action="store_true", help="choose among the operations of imports.py")
    parser.add_argument("--way", choices=WAYS, default=RESTORE, help="in which the loop continues")
    parser.add_argument("--script", action="store_true", help="run the two cells as one script")
    parser.add_argument("-v", "--verbose", action="store_true", help="also print the sessions that pass")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # so that the daemon is stopped
    counts, failed = collections.Counter(), []
    with Runner(args.way) as runner:
        for seed in range(args.first, (args.first if args.last is None else args.last) + 1):
            session = generate(seed, imports.choose(seed) if args.imports else args.operations)
            try:
                result = runner.run(session, args.script)
            except (AssertionError, WebSocketTimeoutException, subprocess.TimeoutExpired):  # a crash or a hang
                result = Result(Outcome.FAILED, traceback.format_exc())
            counts[result.outcome] += 1
            if result.outcome is Outcome.FAILED:
                failed.append(seed)
            if result.outcome is Outcome.FAILED or args.verbose:
                print(f"==== Seed {seed} {result.outcome.value}: {' '.join(session.operations)}\n{session}\n"
                      f"{result.detail}\n", flush=True)
    if failed:
        print("Failed seeds:", *failed)
    print("; ".join(f"{outcome.value}: {counts[outcome]}" for outcome in Outcome))
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
