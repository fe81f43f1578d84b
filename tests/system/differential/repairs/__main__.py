"""Runs the sessions of a range of seeds. Prints each failure and a running tally; exits with 1 on a failure."""

import argparse
import signal
import subprocess
import sys
import traceback
from pathlib import Path

from websocket import WebSocketTimeoutException

TESTS = Path(__file__).resolve().parents[3]
sys.path[:1] = [str(TESTS / "lib"), str(TESTS / "system/differential")]

from drivers import REBUILD, RESTORE, WAYS  # noqa: E402

from repairs import families  # noqa: E402
from repairs.outcomes import Outcome, Result  # noqa: E402
from repairs.tally import Tally  # noqa: E402
from repairs.users import Users  # noqa: E402


def seeds_of(word):
    first, _, last = word.partition("-")
    return range(int(first), int(last or first) + 1)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", type=seeds_of, nargs="+", help="a seed, or FIRST-LAST")
    parser.add_argument("--only", choices=families.FAMILIES, help="by default, the seed chooses the family")
    parser.add_argument("--way", choices=WAYS, default=RESTORE, help="edited cells are not rebuilt")
    parser.add_argument("-v", "--verbose", action="store_true", help="also print the sessions that pass")
    args = parser.parse_args()
    if args.way == REBUILD and args.only not in (None, *families.REBUILT):
        parser.error(f"a rebuilt cell takes no changes, so --only must be {' or '.join(families.REBUILT)}")
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # so that the daemon is stopped
    tally, failed = Tally(), []
    with Users(args.way) as users:
        for seed in (seed for seeds in args.seeds for seed in seeds):
            family = args.only or families.family_of(seed, args.way)
            session = families.FAMILIES[family](seed)
            try:
                result = families.run(users, session)
            except (AssertionError, WebSocketTimeoutException, subprocess.TimeoutExpired):  # a crash or a hang
                result = Result((Outcome.FAILED,), traceback.format_exc())
            tally.add(family, session, result)
            if result.outcome is Outcome.FAILED:
                failed.append(seed)
            if seed in failed or args.verbose:
                print(f"#### Seed {seed} --only {family}\n{session}", end="")
                print(f"## {result.outcome.value}: {result.detail}\n")
            print(f"Seed {seed} ({family}) {result.outcome.value}. {tally.summary()}", flush=True)
    print(tally)
    if failed:
        print("Failed seeds:", *failed)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
