"""Runs the repairs of a range of seeds. Prints each failure and the totals; exits with 1 on a failure."""

import argparse
import signal
import sys
import traceback
from pathlib import Path

from websocket import WebSocketTimeoutException

TESTS = Path(__file__).resolve().parents[3]
sys.path[:1] = [str(TESTS / "lib"), str(TESTS / "system/differential")]

from repairs import scripts, sessions  # noqa: E402
from repairs.runner import Outcome, Result, Runner  # noqa: E402
from repairs.tally import Tally, is_acceptable  # noqa: E402


def seeds_of(word):
    first, _, last = word.partition("-")
    return range(int(first), int(last or first) + 1)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", type=seeds_of, nargs="+", help="a seed, or FIRST-LAST")
    parser.add_argument("--script", action="store_true", help="run the programs with `reitos run --resume`")
    parser.add_argument("-v", "--verbose", action="store_true", help="also print the sessions that pass")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # so that the daemon is stopped
    tally, failed = Tally(), []
    generate = scripts.generate if args.script else sessions.generate
    with scripts.ScriptRunner() if args.script else Runner() as runner:
        for seed in (seed for seeds in args.seeds for seed in seeds):
            session = generate(seed)
            try:
                result = runner.run(session)
            except (AssertionError, WebSocketTimeoutException):  # an unexpected crash or a hang
                result = Result(Outcome.FAILED, traceback.format_exc(), 0)
            tally.add(session, result)
            if not is_acceptable(session, result):
                failed.append(seed)
            if seed in failed or args.verbose:
                print(f"#### Seed {seed}\n{session}## {result.outcome.value}: {result.detail}\n", flush=True)
    print(tally)
    if failed:
        print("Failed seeds:", *failed)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
