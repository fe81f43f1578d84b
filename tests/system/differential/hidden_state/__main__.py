"""Runs the programs of a range of seeds. Prints each failure and a running tally; exits with 1 on a failure."""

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

from hidden_state import programs  # noqa: E402
from hidden_state.oracle import Outcome  # noqa: E402
from hidden_state.runner import EXIT_CODES, Result, Runner  # noqa: E402


def seeds_of(word):
    first, _, last = word.partition("-")
    return range(int(first), int(last or first) + 1)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", type=seeds_of, nargs="+", help="a seed, or FIRST-LAST")
    parser.add_argument("-v", "--verbose", action="store_true", help="also print the programs that pass")
    parser.add_argument("--way", choices=WAYS, default=RESTORE)
    parser.add_argument("--stop", choices=EXIT_CODES, help="by default, each seed chooses")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # so that the daemon is stopped
    counts, failed = collections.Counter(), []
    with Runner() as runner:
        for seed in (seed for seeds in args.seeds for seed in seeds):
            program = programs.generate(seed)
            stop = args.stop or programs.choose_stop(seed)
            try:
                result = runner.run(program, args.way, stop)
            except (AssertionError, WebSocketTimeoutException, subprocess.SubprocessError):  # a crash or a hang
                result = Result(Outcome.FAILED, traceback.format_exc())
            counts[result.outcome] += 1
            if result.outcome is Outcome.FAILED:
                failed.append(seed)
            if seed in failed or args.verbose:
                print(f"#### Seed {seed}: {program}## {result.outcome.value}: {result.detail}\n")
            tally = ", ".join(f"{counts[each]} {each.value}" for each in Outcome)
            print(f"Seed {seed} ({stop}) {result.outcome.value}. {counts.total()} runs: {tally}", flush=True)
    if failed:
        print("Failed seeds:", *failed)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
