"""The rows of everyday.py for a script's loop: many small files, a growing list, an unchanged tokenizer.

Run it directly for only these rows. A protected script and a plain one run at the same time, so that both meet
the same load. Their CPU time covers the loop and its savepoints, but neither the start nor the store's process.
The rows for one savepoint shorten the interval. A loop that writes takes a savepoint at its start, so that
every file enters an undo log. All others have default options.
"""

import argparse
import itertools
import json
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import Cli
from cuda_double import ML_PYTHON
from long_cells import install_cues

Row = tuple[str, str, str, str, float]

FILES = 50_000
WRITTEN_FILES = 10_000
ITEMS = 1_000_000
LONG_S = 75  # such a run includes the first savepoint, which costs most
ROUNDS_MAX = 5
TIMEOUT_S = 600
PLAIN = "Plain Python"

WRITE_FILES = """
import io, os, sys, numpy
numpy.save(image := io.BytesIO(), numpy.zeros((28, 28), "u1"))
for number in range(int(sys.argv[2])):
    os.makedirs(folder := f"{sys.argv[1]}/{number % 100}", exist_ok=True)
    with open(f"{folder}/{number}.npy", "wb") as file:
        file.write(image.getvalue())
"""
# Each of the next two prints its CPU time after every part of its work.
EPOCHS = """
import time, numpy
def read(path):
    with open(path, "rb") as file:
        return file.read()
paths = [f"{folder}/{{number % 100}}/{{number}}.npy" for number in range({count})]
total, times, began, started = 0, [], time.monotonic(), time.process_time()
while not times or time.monotonic() - began < {seconds}:
    for path in paths:
        total += len({load}(path))
    times.append(time.process_time() - started)
print(times)
"""
# The cues take a savepoint and kill the process, once each. Plain Python cannot import them.
WRITES = """
import os, sys, time, numpy, pyarrow.feather
table, image = pyarrow.table({{"pixel": range(100)}}), numpy.zeros((28, 28), "u1")
folder = "protected" if "reitos" in sys.modules else "plain"
os.makedirs(folder, exist_ok=True)
for number in range({count}):
    if number == 2:
        started = time.process_time()
    path = f"{{folder}}/{{number}}"
    {write}
    if folder == "protected":
        cues = __import__("autosave_cues")
        cues.save_if(number == 0)
        cues.kill_if(number == {killed_at})
print([time.process_time() - started])
"""
WRITERS = {"`numpy.save`": "numpy.save(path, image)",
           "pyarrow, which opens them natively": "pyarrow.feather.write_feather(table, path, 'uncompressed')"}
EPOCH_UNTIL_KILL = """
import numpy
for number in range({count} + 2):
    numpy.load(f"{folder}/{{number % {count} % 100}}/{{number % {count}}}.npy")
    cues = __import__("autosave_cues")
    cues.save_if(number == {count} - 1)
    cues.kill_if(number == {count} + 1)
"""
REPLAY = """
import collections, random, time
Transition = collections.namedtuple("Transition", "state action reward following")
random.seed(0)
replay, values, state = [], collections.defaultdict(float), (0, 0)
times, began, started = [], time.monotonic(), time.process_time()
while time.monotonic() - began < {seconds}:
    for step in range(20_000):
        action = random.randrange(4)
        following = (state[0] + action) % 50, (state[1] + step) % 50
        replay.append(Transition(state, action, random.random(), following))
        for old in random.choices(replay, k=8):
            target = old.reward + 0.9 * max(values[old.following, each] for each in range(4))
            values[old.state, old.action] += 0.1 * (target - values[old.state, old.action])
        state = following
    times.append(time.process_time() - started)
print(times)
"""
# Installed as a library, so that its function is not saved with the script.
PROBE = """
import time
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timing import schedule

schedule.RESUMABLE_SHARE = 1  # or the savepoints of a long list would be a minute apart
save = RunningCell._save_at_boundary
costs = []

def timed(cell, levels):
    started, previous = time.thread_time(), cell.execution.last_name
    save(cell, levels)
    if cell.execution.last_name != previous:
        costs.append(time.thread_time() - started)

RunningCell._save_at_boundary = timed
"""
SAVEPOINTS = """
import time, probe
{set_up}
probe.costs.clear()
while len(probe.costs) <= {rounds}:
    {step}
    time.sleep(0.01)
print(probe.costs[1:])
"""
LIST = """
import collections, random
Transition = collections.namedtuple("Transition", "state action reward following")
def grow():
    replay.append(Transition(replay[-1].following, 1, random.random(), (random.random(), len(replay))))
replay = [Transition((0, 0), 0, 0.0, (0, 0))]
list(map(lambda _: grow(), range({count})))
"""
PICKLE = """
import pickle, time
started = time.thread_time()
pickle.dumps(replay)
print(time.thread_time() - started)
"""
TOKENIZER = """
import tokenizers
def make(count):
    merges = [(f"w{{number // 10}}", str(number % 10)) for number in range(10, count)]
    words = [*"w0123456789", *(f"w{{number}}" for number in range(count))]
    return tokenizers.Tokenizer(tokenizers.models.BPE({{word: n for n, word in enumerate(words)}}, merges))
tokenizer = make({count})
"""


def prepare(cli: Cli, script: str) -> None:
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), PYTHONPATH=install_cues(cli.home))
    (cli.work / "train.py").write_text(script)


def run_both(script: str) -> tuple[float, float]:
    """Returns the CPU seconds of the protected and the plain script, for the work that both have done."""
    with closing(Cli()) as cli:
        prepare(cli, script)
        with subprocess.Popen([ML_PYTHON, "train.py"], cwd=cli.work, stdout=subprocess.PIPE) as plain:
            protected = cli("run", "train.py", "--resume", timeout=TIMEOUT_S).out
            plain_output = plain.communicate(timeout=TIMEOUT_S)[0]
    return list(zip(json.loads(protected), json.loads(plain_output), strict=False))[-1]


def time_epochs(folder: str, load: str, count: int, rounds: int, seconds: float = 0) -> tuple[float, float]:
    """Returns the medians of run_both() for epochs that call `load` on each file."""
    script = EPOCHS.format(folder=folder, count=count, load=load, seconds=seconds)
    ours, plain = zip(*(run_both(script) for _ in range(rounds)), strict=True)
    return statistics.median(ours), statistics.median(plain)


def time_writes(write: str, count: int, rounds: int) -> tuple[float, float]:
    """Returns the medians of run_both() for a loop that writes `count` files."""
    script = WRITES.format(count=count, write=write, killed_at=None)
    ours, plain = zip(*(run_both(script) for _ in range(rounds)), strict=True)
    return statistics.median(ours), statistics.median(plain)


def time_continuing(script: str) -> float:
    """Returns the wall time of the command that continues a script after its kill, and finishes it."""
    with closing(Cli()) as cli:
        prepare(cli, script)
        cli("run", "train.py", "--resume", rc=-signal.SIGKILL, timeout=TIMEOUT_S)
        started = time.monotonic()
        said = cli("run", "train.py", "--resume", timeout=TIMEOUT_S).err
        assert "Continuing at" in said, said
        return time.monotonic() - started


def time_savepoint(set_up: str, step: str, rounds: int) -> float:
    """Returns the median of the main thread's CPU seconds for a savepoint after the first."""
    with closing(Cli()) as cli:
        libraries = cli.home / "site-packages"
        libraries.mkdir()
        (libraries / "probe.py").write_text(PROBE)
        (cli.work / "train.py").write_text(SAVEPOINTS.format(set_up=set_up, step=step, rounds=rounds))
        cli.env.update(REITOS_PYTHON=str(ML_PYTHON), REITOS_AUTOSAVE_INTERVAL="1", PYTHONPATH=str(libraries))
        costs: list[float] = json.loads(cli("run", "train.py", "--resume", timeout=TIMEOUT_S).out)
    return statistics.median(costs)


def format_seconds(seconds: float) -> str:
    return f"{seconds * 1e3:.0f} ms" if seconds < 1 else f"{seconds:.3g} s"


def compare(name: str, baseline_name: str, ours: float, baseline: float) -> Row:
    return name, format_seconds(ours), baseline_name, format_seconds(baseline), ours / baseline


@contextmanager
def samples(count: int) -> Iterator[str]:
    with tempfile.TemporaryDirectory(prefix="reitos-samples-") as folder:
        subprocess.run([ML_PYTHON, "-c", WRITE_FILES, folder, str(count)], check=True, timeout=TIMEOUT_S)
        yield folder


def measure_reads(rounds: int, count: int) -> Iterator[Row]:
    tenth_name = f"With {count // 10:,} files"
    with samples(count) as folder:
        ours, plain = time_epochs(folder, "numpy.load", count, rounds)
        yield compare(f"A first epoch that loads {count:,} small `.npy` files, CPU time", PLAIN, ours, plain)
        tenth, _ = time_epochs(folder, "numpy.load", count // 10, rounds)
        yield compare("The same epoch", tenth_name, ours, tenth)
        yield compare("The same epoch if it only reads the bytes", PLAIN,
                      *time_epochs(folder, "read", count, rounds))
        scripts = (EPOCH_UNTIL_KILL.format(folder=folder, count=each) for each in (count, count // 10))
        yield compare("Continuing at the end of that epoch, wall time", tenth_name,
                      *map(time_continuing, scripts))


def measure_long_reads() -> Iterator[Row]:
    with samples(FILES) as folder:
        yield compare(f"{LONG_S} s of epochs that load {FILES:,} files, with a savepoint, CPU time", PLAIN,
                      *time_epochs(folder, "numpy.load", FILES, 1, LONG_S))


def measure_writes(rounds: int, count: int) -> Iterator[Row]:
    tenth_name = f"With {count // 10:,} files"
    for name, write in WRITERS.items():
        ours, plain = time_writes(write, count, rounds)
        yield compare(f"A loop that writes {count:,} small files with {name}, CPU time", PLAIN, ours, plain)
        yield compare("The same loop", tenth_name, ours, time_writes(write, count // 10, rounds)[0])
        scripts = (WRITES.format(count=each, write=write, killed_at=each - 1) for each in (count, count // 10))
        yield compare("Continuing it after a kill, which undoes and repeats all its writes, wall time",
                      tenth_name, *map(time_continuing, scripts))


def measure_list(rounds: int) -> Iterator[Row]:
    yield compare(f"{LONG_S} s of Q-learning in pure Python with a growing replay list, CPU time", PLAIN,
                  *run_both(REPLAY.format(seconds=LONG_S)))
    name = f"A later savepoint with a growing list of {ITEMS:,} named tuples, CPU time"
    ours, tenth = (time_savepoint(LIST.format(count=count), "grow()", rounds) for count in (ITEMS, ITEMS // 10))
    pickling = subprocess.check_output([ML_PYTHON, "-c", LIST.format(count=ITEMS) + PICKLE], timeout=TIMEOUT_S)
    yield compare(name, "`pickle.dumps`", ours, float(pickling))
    yield compare("The same savepoint", f"With {ITEMS // 10:,} items", ours, tenth)


def measure_tokenizer(rounds: int) -> Iterator[Row]:
    large, small = (time_savepoint(TOKENIZER.format(count=count), "tokenizer.encode('w12')", rounds)
                    for count in (250_000, 100))
    yield compare("A later savepoint with an unchanged tokenizer of 250,000 words, CPU time", "With 100 words",
                  large, small)


def measure(rounds: int) -> Iterator[Row]:
    """Yields the measure, REITOS's figure, the baseline's name, its figure and the ratio for each row."""
    rounds = min(rounds, ROUNDS_MAX)
    yield from measure_reads(rounds, FILES)
    yield from measure_writes(rounds, WRITTEN_FILES)
    yield from measure_long_reads()
    yield from measure_list(rounds)
    yield from measure_tokenizer(rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=ROUNDS_MAX)
    parser.add_argument("--files", type=int, metavar="COUNT",
                        help="only the short rows for files: read COUNT, and write a fifth as many")
    args, _ = parser.parse_known_args()
    rows = measure(args.rounds)
    if args.files:
        rows = itertools.chain(measure_reads(args.rounds, args.files),
                               measure_writes(args.rounds, args.files // 5))
    for *cells, ratio in rows:
        print("|", " | ".join(cells), f"| {ratio:.2f} |", flush=True)


if __name__ == "__main__":
    main()
