"""The reads that the audit hook only logs count as they would if the recorder had seen each of them."""

import json
import signal
from collections.abc import Iterator
from contextlib import closing

import pytest
from cli import Cli, code
from long_cells import CUES, install_cues

KILLED = -signal.SIGKILL
FILES = 1500  # beyond the 1,000 that a result records, and the 200 after which reads are deferred
START = f"""{CUES}
from reitos.autosave.files.inputs import recorder
def read(pattern):
    for number in range({FILES}):
        open(pattern.format(number)).close()
    assert len(recorder.current._deferred.log) >= 250, "the reads are deferred"
"""
LOOP = "for step in range(4):\n    {}\n    save_if(step == 1); kill_if(step == 2)\n"


@pytest.fixture
def cli() -> Iterator[Cli]:
    with closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
        (made.work / "data").mkdir()
        for number in range(FILES):
            (made.work / f"data/{number}.txt").write_text("old")
        yield made


def run_until_killed(cli: Cli, script: str) -> None:
    (cli.work / "train.py").write_text(START + script)
    cli("run", "train.py", "--resume", rc=KILLED)


def changed_files(cli: Cli, program: str = "train.py") -> list[str]:
    plan = json.loads(cli("run", program, "--resume", "--dry-run", "--json").out)
    return [change["name"] for change in plan["changes"] if change["kind"] == "file"]


@pytest.mark.parametrize("pattern", ["'data/{}.txt'", "os.getcwd() + '/./data/../data//{}.txt'"])
def test_a_file_of_the_set_up_is_an_input(cli, pattern):
    run_until_killed(cli, f"import os\nread({pattern})\n" + LOOP.format("pass"))
    assert changed_files(cli) == []
    (cli.work / "data/1400.txt").write_text("edited")
    assert changed_files(cli) == ["data/1400.txt"]


def test_a_file_counts_as_it_was_when_it_was_read(cli):
    # Without a journal, the child stands for an editor. Otherwise its write would be the run's own.
    edit = ("import subprocess\n"
            "subprocess.run('echo edited >> data/$((700 * 2)).txt', shell=True, env={'REITOS_WRITES': ''})\n"
            "open('data/1400.txt').close()\n")
    run_until_killed(cli, "read('data/{}.txt')\n" + edit + LOOP.format("pass"))
    assert changed_files(cli) == ["data/1400.txt"]


def test_a_file_that_the_script_then_writes_is_no_input(cli):
    run_until_killed(cli, "read('data/{}.txt')\nopen('data/1400.txt', 'w').close()\n" + LOOP.format("pass"))
    assert changed_files(cli) == []


def test_a_file_that_a_child_then_writes_is_no_input(cli):
    edit = "import os\nos.system('echo edited | tee -a data/5.txt >> data/1400.txt')\n"  # only one is deferred
    run_until_killed(cli, "read('data/{}.txt')\n" + edit + LOOP.format("pass"))
    assert changed_files(cli) == []


def test_samples_of_the_loop_are_no_inputs_unless_the_set_up_has_read_them(cli):
    run_until_killed(cli, "open('data/1450.txt').close()\n" + LOOP.format("read('data/{}.txt')"))
    for number in 5, 1400, 1450:
        (cli.work / f"data/{number}.txt").write_text("edited")
    assert changed_files(cli) == ["data/1450.txt"]


@pytest.mark.parametrize("is_in_loop", [False, True])
def test_a_full_log_stops_a_run_unless_its_loop_reads_the_files(cli, is_in_loop):
    limit = ("from reitos.autosave.files.inputs import deferred_reads\ndeferred_reads.LOG_MAX = 250\n"
             "recorder.current._deferred.install()\n")
    reads = "read('data/{}.txt')"
    run_until_killed(cli, limit + (LOOP.format(reads) if is_in_loop else f"{reads}\n" + LOOP.format("pass")))
    plan = json.loads(cli("run", "train.py", "--resume", "--dry-run", "--json").out)
    assert bool(plan["changes"]) != is_in_loop


def test_a_file_of_an_earlier_cell_is_an_input(cli):
    cli.notebook("a.ipynb", code(START + "read('data/{}.txt')"),
                 code("import os\n" + LOOP.format("assert step < 2 or os.path.exists('go')")))
    cli("run", "a.ipynb", "--resume", rc=1)
    (cli.work / "data/1400.txt").write_text("edited")
    assert changed_files(cli, "a.ipynb") == ["data/1400.txt"]


def test_old_items_of_a_growing_list_that_change_in_place_are_saved(cli):
    script = """import collections
Transition = collections.namedtuple("Transition", "state reward")
replay = [Transition([n], n / 2) for n in range(5000)]
for step in range(6):
    replay.append(Transition([step], 0.5))
    replay[step].state[0] = -1
    replay[100 + step] = Transition([], step)
    save_if(step < 4, f"save {step}"); kill_if(step == 4)
print(sum(item.state == [-1] for item in replay), [item.reward for item in replay[100:106]], len(replay))
"""
    run_until_killed(cli, script)
    assert cli("run", "train.py", "--resume").out == "6 [0, 1, 2, 3, 4, 5] 5006\n"
