"""What protecting a training with default options writes and costs, and what a kill would lose.

The protected run and a plain one take short turns, so that a change in the machine's speed affects both.
It is a part of everyday.py. Needs build/venv-ml, build/venv-launchers, an idle machine, and the Hugging
Face Hub for the first run.
"""

import argparse
import json
import math
import os
import re
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time
from contextlib import closing
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import BUILD, Cli
from figures import format_machine
from page import write_block
from servers import REPO, machine
from waiting import wait_until

PYTHON = REPO / "build/venv-ml/bin/python"
PROTECTED_TURN_S = 3
PLAIN_TURN_S = 1
IDLE_PROBE_S = 0.05
IDLE_CORES_MAX = 0.3
BATCH_S = 60  # each has about one savepoint
OPENING_S = 230  # has the first three savepoints, which a run may write whatever its budget
KILL_DELAY_S = 90
DURABLE_GAP_MAX_S = 2400
START_S = 300
WARM_UP_STEPS = 2  # they allocate the optimizer's state
TITLES = {
    "tensors": "{gib:g} GiB of rewritten tensors",
    "language_model": "distilgpt2 with AdamW",
    "hydra_project": "Hydra and Lightning",
    "replay_buffer": "Replay buffer of 100,000 tuples",
}


class Step(NamedTuple):
    number: int
    value: str
    seconds: float
    ends_turn: bool
    ended: float  # wall-clock seconds, as in the records of savepoints


class Training:
    """A workload's process, and the steps that it has printed."""

    def __init__(self, cli, command):
        self._wait = cli.work / "wait"
        self._errors = cli.home / "stderr"
        with self._errors.open("w") as errors:
            self._process = subprocess.Popen(command, cwd=cli.work, env=cli.env, text=True,
                                             stdout=subprocess.PIPE, stderr=errors)
        self.steps = []
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self):
        for line in self._process.stdout:
            if found := re.search(r"step (\d+) (\S+) (\S+) ([01])$", line):
                self.steps.append(Step(int(found[1]), found[2], float(found[3]), found[4] == "1", time.time()))

    def wait_for_steps(self, count):
        wait_until(lambda: len(self.steps) >= count or self._process.poll() is not None, "the first steps",
                   START_S, interval=0.2)
        self.check()

    def check(self):
        assert self._process.poll() is None, self._errors.read_text()

    def end_turn(self):
        count = len(self.steps)
        self._wait.touch()
        wait_until(lambda: self.check() or any(step.ends_turn for step in self.steps[count:]),
                   "the end of a step", START_S, interval=0.02)
        os.waitid(os.P_PID, self._process.pid, os.WSTOPPED)

    def take_turn(self, seconds):
        """Runs the waiting workload for at least that long, and returns the durations of its steps."""
        count = len(self.steps)
        self._wait.unlink()
        self._process.send_signal(signal.SIGCONT)
        time.sleep(seconds)
        self.end_turn()
        return [step.seconds for step in self.steps[count:]]

    def close(self):
        self._process.kill()
        self._process.wait()
        self._reader.join(START_S)
        self._wait.unlink(missing_ok=True)


def prepare():
    cli = Cli()
    shutil.copytree(Path(__file__).with_name("training"), cli.work, dirs_exist_ok=True)
    [launchers] = (REPO / "build/venv-launchers").glob("lib/*/site-packages")
    cli.env.update(REITOS_PYTHON=str(PYTHON), PYTHONPATH=str(launchers),
                   HF_HOME=os.environ.get("HF_HOME", str(Path.home() / ".cache/huggingface")))
    return cli


def bytes_written():
    """Returns what the whole host has written to its disks."""
    counters = dict(line.split() for line in Path("/proc/vmstat").read_text().splitlines())
    return 1024 * int(counters["pgpgout"])


def busy_seconds():
    user, nice, system, _, waiting = map(int, Path("/proc/stat").read_text().split()[1:6])
    return (user + nice + system + waiting) / os.sysconf("SC_CLK_TCK")


def is_idle():
    before = busy_seconds()
    time.sleep(IDLE_PROBE_S)
    return busy_seconds() - before <= IDLE_CORES_MAX * IDLE_PROBE_S


def find_durable(cli, run_file):
    """When each savepoint was taken that is on disk, and from which the script can continue."""
    log = cli.start("log", run_file, "-o", "json")
    output, errors = log.communicate(timeout=START_S)
    if "saved versions" in errors:  # it has none yet
        return set()
    assert log.returncode == 0, errors
    savepoints = [version["autosave"] for version in json.loads(output)["versions"] if "autosave" in version]
    return {datetime.fromisoformat(each["time"]).timestamp() for each in savepoints if each["resumable"]}


class Observation:
    """The steps of both runs in batches of a minute, and the savepoints that have reached the disk."""

    def __init__(self):
        self.began = time.time()
        self.batches = {}  # (protected durations, plain durations), by number
        self.written = {}  # the host's count of bytes once a savepoint was durable, by the savepoint's time
        self.durable_age = 0.0  # the greatest

    def is_complete(self, seconds):
        elapsed = time.time() - self.began
        assert elapsed < seconds + DURABLE_GAP_MAX_S, "no later savepoint has reached the disk"
        return elapsed >= seconds and max(self.written, default=0) > self.began + OPENING_S

    def alternate(self, protected, plain):
        own, others = self.batches.setdefault((time.time() - self.began) // BATCH_S, ([], []))
        own += protected.take_turn(PROTECTED_TURN_S)
        if is_idle():  # a write or a rehearsal in the background must slow only the protected run
            others += plain.take_turn(PLAIN_TURN_S)

    def note_durable(self, times):
        self.durable_age = max(self.durable_age, time.time() - max(self.written, default=self.began))
        for taken in times:
            self.written.setdefault(taken, bytes_written())

    def summarize(self):
        ratios = [statistics.mean(own) / statistics.mean(others)
                  for own, others in list(self.batches.values())[:-1] if others]  # the last is incomplete
        assert len(ratios) >= 2, "the machine was not idle"
        first = max(taken for taken in self.written if taken <= self.began + OPENING_S)
        last = max(self.written)
        return {"slowdown": statistics.mean(ratios), "error": statistics.stdev(ratios) / math.sqrt(len(ratios)),
                "per_day": (self.written[last] - self.written[first]) / (last - first) * 86400,
                "durable_age": self.durable_age, "seconds": time.time() - self.began, "ratios": ratios}


def observe(cli, command, script, seconds):
    """Runs the command beside plain Python, and kills it. Returns the figures and its steps."""
    with closing(prepare()) as other, closing(Training(other, [PYTHON, *script])) as plain:
        plain.wait_for_steps(WARM_UP_STEPS + 1)
        plain.end_turn()
        with closing(Training(cli, command)) as protected:
            protected.wait_for_steps(WARM_UP_STEPS + 1)
            protected.end_turn()
            seen = Observation()
            while not seen.is_complete(seconds):
                seen.alternate(protected, plain)
                seen.note_durable(find_durable(cli, Path(script[0]).with_suffix(".resume")))
            found = seen.summarize()
            if found["durable_age"] > 2 * BATCH_S:  # the kill must find a savepoint that is only in memory
                protected.take_turn(KILL_DELAY_S)
    return found, protected.steps


def measure(script, seconds):
    command = [BUILD / "reitos", "run", "--resume", script[0], "--", *script[1:]]
    with closing(prepare()) as cli:
        found, steps = observe(cli, command, script, seconds)
        with closing(Training(cli, command)) as continued:
            continued.wait_for_steps(1)
    first = continued.steps[0]
    assert 0 < first.number <= steps[-1].number + 1, f"it continued at step {first.number}"
    assert all(step.value == first.value for step in steps if step.number == first.number)
    return {**found, "lost": steps[-1].ended - steps[first.number - 1].ended}


def format_row(title, found):
    return (f"| {title} | {found['seconds'] / 60:.0f} min | {found['per_day'] / 1e12:.2g} TB "
            f"| {found['lost']:.0f} s | {found['durable_age']:.0f} s "
            f"| {found['slowdown']:.3f} ± {found['error']:.3f} "
            f"| {found['ratios'][0]:.2f}, {found['ratios'][1]:.2f} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in ("seconds", 300), ("gib", 4):
        parser.add_argument(f"--{name}", type=float, default=default)
    parser.add_argument("--workload", action="append", choices=TITLES)
    parser.add_argument("--no-docs", action="store_true")
    args, _ = parser.parse_known_args()
    host = machine()
    results = {"machine": host}
    lines = ["| Workload | Observed | Written per day | Lost by the kill | Most lost with the machine "
             "| Slowdown | In the first two minutes |", "|---" * 7 + "|"]
    print(*lines, sep="\n")
    for name in args.workload or TITLES:
        script = [f"{name}.py", *([str(args.gib)] if name == "tensors" else [])]
        results[name] = measure(script, args.seconds)
        lines.append(format_row(TITLES[name].format(gib=args.gib), results[name]))
        print(lines[-1], flush=True)
        (REPO / "build/bench-savepoint-age.json").write_text(json.dumps(results) + "\n")
    lines += ["", format_machine(host, host["command"])]
    print(*lines[-2:], sep="\n")
    if not args.no_docs and not args.workload:
        write_block("savepoint_age", "\n".join(lines))


if __name__ == "__main__":
    main()
