"""Runs generated sessions until the log holds COUNT distinct ones (README.md).

Exits with status 1 if the log holds a silent difference or an error.
"""

import argparse
import collections
import functools
import hashlib
import itertools
import json
import signal
import sys
import traceback
from pathlib import Path

from websocket import WebSocketTimeoutException

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from drivers import RESTORE, WAYS  # noqa: E402
from generated.edit_runner import run_revisions  # noqa: E402
from generated.runner import Runner  # noqa: E402
from generated.search import examples, search  # noqa: E402
from generated.steps import Cell  # noqa: E402
from generated.strategies import CHEAP_EVENTS, EVENTS, FEATURES, edited_notebooks, sessions  # noqa: E402

BATCH = 10  # sessions per seed; after that many, Hypothesis mostly varies those that it has
FAILURES = "silent", "error"


class Log:
    """One JSON line per session, appended at once. Campaigns with different seeds can share the file."""

    def __init__(self, file):
        self._file, self._offset, self.records = file, 0, {}
        self._read()

    def _read(self):
        self._file.seek(self._offset)
        for line in self._file.read().split(b"\n")[:-1]:
            self._offset += len(line) + 1
            record = json.loads(line)
            if record["id"] not in self.records or record["verdict"] in FAILURES:
                self.records[record["id"]] = record

    def append(self, record):
        self._file.write(json.dumps(record).encode() + b"\n")
        self._read()

    def summary(self):
        verdicts = collections.Counter(record["verdict"] for record in self.records.values())
        events = collections.Counter()
        for record in self.records.values():
            events.update(record["events"])
        return json.dumps({"sessions": len(self.records), **verdicts, "events": dict(sorted(events.items()))})


def run_and_describe(run, session):
    try:
        trial = run(session)
        record = {"verdict": trial.verdict.value, "detail": trial.detail, "events": trial.events}
    except (AssertionError, WebSocketTimeoutException):  # an unexpected crash, a failed magic or a hang
        record = {"verdict": "error", "detail": traceback.format_exc(), "events": {}}
    if record["verdict"] != "equal":
        record["steps"] = repr(session[1:-1] if isinstance(session[0], Cell) else session)
    return record


def run_campaign(run_session, strategy, log, args):
    begun = [record["batch"] for record in log.records.values() if record["seed"] == args.seed]
    for batch in itertools.count(max(begun, default=0)):
        seed = f"{args.seed}/{batch}"
        run = functools.cache(run_session)  # shrinking repeats the batch, and the failure need not recur
        for session in examples(strategy, seed, BATCH):
            if len(log.records) >= args.count:
                return
            key = hashlib.sha256(repr(session).encode()).hexdigest()[:16]
            if key in log.records:
                continue
            record = run_and_describe(run, session)
            log.append({"id": key, "seed": args.seed, "batch": batch, **record})
            if record["verdict"] in FAILURES:
                print(f"Session {len(log.records)}: {record['steps']}\n{record['detail']}", flush=True)
                if args.shrink:
                    search(run, strategy, seed, BATCH)
        if batch % 10 == 9:
            print(log.summary(), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("log", type=Path, help="a campaign resumes from it")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=100, help="0 only prints the totals")
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=CHEAP_EVENTS)
    parser.add_argument("--features", nargs="*", choices=FEATURES, default=FEATURES)
    parser.add_argument("--way", choices=WAYS, default=RESTORE, help="in which long cells continue")
    parser.add_argument("--repeat", action="store_true", help="edit notebooks and inputs for `reitos repeat`")
    parser.add_argument("--shrink", action="store_true", help="stop at the first failure, and minimize it")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # so that the daemon is stopped
    with args.log.open("a+b", buffering=0) as file:
        log = Log(file)
        try:
            if args.repeat:
                run_campaign(run_revisions, edited_notebooks(args.features), log, args)
            elif len(log.records) < args.count:
                with Runner(args.events, args.way) as runner:
                    run_campaign(runner.run, sessions(args.features, args.events), log, args)
        finally:
            print(log.summary())
    return any(record["verdict"] in FAILURES for record in log.records.values())


if __name__ == "__main__":
    sys.exit(main())
