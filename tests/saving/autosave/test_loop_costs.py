"""A savepoint and an opened file cost a bounded number of calls, which does not depend on the machine.

A savepoint makes about half of the calls that its budgets allow. An opened file adds three system calls.
"""

import json
import subprocess
from collections.abc import Iterator
from contextlib import closing

import pytest
from cli import BUILD, Cli
from long_cells import CUES, install_cues
from waiting import DEADLINE

SAVEPOINT_CALLS_MAX = 40_000
SAVEPOINT_SYSTEM_CALLS_MAX = 800
FILE_CALLS_MAX = 1  # for each file, and beyond those of plain Python, like the next
FILE_SYSTEM_CALLS_MAX = 5
FILES = 3000
RUN = "run", "train.py", "--resume"

# Installed as a library, so that savepoints leave it alone.
METER = """
import contextlib, json, os, sys
from reitos.autosave.saving.running_cell import RunningCell

counts = []

def count(frame, event, argument):
    counts[-1] += event in ("call", "c_call")

def measure(function, *arguments):
    counts.append(0)
    os.access("meter-start", os.F_OK)
    sys.setprofile(count)
    function(*arguments)
    sys.setprofile(None)
    os.access("meter-stop", os.F_OK)

def measure_savepoints():
    save = RunningCell._save_at_boundary
    RunningCell._save_at_boundary = lambda *arguments: sys.call_tracing(measure, (save, *arguments))

def report():
    print(json.dumps(counts))
"""
SAVEPOINTS = f"""{CUES}
import collections, meter
meter.measure_savepoints()
Transition = collections.namedtuple("Transition", "state reward")
replay = [Transition((n, n), n / 2) for n in range({{items}})]
for step in range(5):
    replay.append(Transition((step, step), 0.5))
    save_if(step < 4, f"save {{{{step}}}}")
meter.report()
"""
EPOCHS = f"""import meter
def read(numbers):
    for number in numbers:
        open(f"samples/{{number}}.bin", "rb", buffering=0).close()
for numbers in range({FILES}), range({FILES}, {2 * FILES}):
    meter.measure(read, numbers)
meter.report()
"""


@pytest.fixture
def cli() -> Iterator[Cli]:
    with closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
        (made.home / "site-packages/meter.py").write_text(METER)
        yield made


def count_function_calls(cli: Cli) -> list[int]:
    """Runs the script, and returns the main thread's count for each measured part."""
    counts: list[int] = json.loads(cli(*RUN).out)
    return counts


def count_system_calls(cli: Cli) -> list[int]:
    """As count_function_calls(). It leaves out futex(), whose count depends on the timing of threads."""
    trace = cli.home / "trace"
    command = "strace", "-o", trace, "-e", "trace=!futex", BUILD / "reitos", *RUN
    subprocess.run(command, cwd=cli.work, env=cli.env, timeout=DEADLINE, check=True, stdout=subprocess.DEVNULL)
    return [part.partition("meter-stop")[0].count("\n") for part in trace.read_text().split("meter-start")[1:]]


@pytest.mark.parametrize("count, items, budget", [
    (count_function_calls, 10, SAVEPOINT_CALLS_MAX),
    (count_function_calls, 50_000, SAVEPOINT_CALLS_MAX),
    (count_system_calls, 10, SAVEPOINT_SYSTEM_CALLS_MAX)])
def test_calls_of_a_later_savepoint(cli, count, items, budget):
    (cli.work / "train.py").write_text(SAVEPOINTS.format(items=items))
    _, *later = count(cli)
    assert len(later) == 3
    assert 0 < min(later) <= budget


@pytest.mark.parametrize("count, plain, budget", [
    (count_function_calls, 2, FILE_CALLS_MAX),  # open() and close()
    (count_system_calls, 3, FILE_SYSTEM_CALLS_MAX)])  # and fstat()
def test_calls_for_each_sample_that_is_opened(cli, count, plain, budget):
    (cli.work / "train.py").write_text(EPOCHS)
    (cli.work / "samples").mkdir()
    for number in range(2 * FILES):
        (cli.work / f"samples/{number}.bin").touch()
    _, later = count(cli)
    assert plain <= later / FILES <= plain + budget
