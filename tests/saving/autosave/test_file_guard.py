"""A run does not continue over replaced outputs, or from a savepoint that would displace newer work."""

import contextlib
import os
import runpy
import re
import shutil
import signal

import pytest
from cli import PYTHON, code
from long_cells import CUES, LongCellNotebook, start_daemon
from rented_machine import RUN, RentedMachine

from daemon import REPO

BEST = f"""{CUES}
import pathlib
for step in range(5):
    if step == 0:
        pathlib.Path("best").write_text("real")
    with open("rows", "a") as rows:
        print(step, file=rows)
    save_if(step == 1)
    if step == 3 and not pathlib.Path(".cache").exists():
        pathlib.Path(".cache").mkdir()
        raise RuntimeError("cue")
print("evaluated", open("best").read())
"""
LAST = f"""{CUES}
import pathlib
for step in range(5):
    pathlib.Path("last").write_text(str(step))
    save_if(step == 1)
    kill_if(step == 3)
"""
# Its second loop runs in a generator that a native function drives, where no savepoint is possible.
OWN_CHECKPOINTS = f"""{CUES}
import autosave_cues, os, pathlib, time
print("own checkpoint:", os.path.exists("checkpoint"))
autosave_cues.work_for(int(os.environ.get("WORKED", 0)))
for shard in range(3):
    save_if(shard == 1)

def train():
    while not os.path.exists("cue-kill") and not autosave_cues.is_stale("WORKED" not in os.environ):
        yield time.sleep(0.02)
    print("set aside:", not os.path.exists("checkpoint"))
    pathlib.Path("checkpoint").write_text("newer")
    kill_if(True)

list(train())
"""
ONLY_A_LOG = f"""{CUES}
import autosave_cues, os, time

def log(text):
    with open("log.txt", "a") as file:
        print(text, file=file)

log("start")
if "STOP" in os.environ:
    os.kill(os.getpid(), int(os.environ["STOP"]))
for step in range(3):
    log(step)
    save_if(step == 1)

def train():
    while not os.path.exists("cue-kill") and not autosave_cues.is_stale():
        yield time.sleep(0.02)
    log("end")
    kill_if(True)

list(train())
"""
# It is killed as soon as its savepoint is known to be behind. Its intervals are too long to make that stale.
JUST_BEHIND = f"""{CUES}
import autosave_cues, os, time
print("own checkpoint:", os.path.exists("checkpoint"))
for shard in range(3):
    save_if(shard == 1)

def train():
    with open(*os.environ["REITOS_TEST_FILE"].split()) as file:
        file.write("newer")
    while not os.path.exists("cue-kill") and not autosave_cues.is_behind():
        yield time.sleep(0.02)
    kill_if(True)

list(train())
"""
INTERVAL = {"REITOS_STATE_AUTOSAVE": "0.5"}


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon()
    yield started
    started.close()


@pytest.fixture
def nb(daemon, tmp_path):
    with contextlib.closing(LongCellNotebook(daemon, tmp_path.name)) as notebook:
        yield notebook


@pytest.fixture
def machine(tmp_path):
    with contextlib.closing(RentedMachine(tmp_path, OWN_CHECKPOINTS, REITOS_MIRROR="none")) as made:
        yield made


@pytest.mark.parametrize("cell", [BEST, f"!{PYTHON} train.py"], ids=["cell", "command"])
def test_cell_stops_until_the_replaced_file_is_accepted(nb, cell):
    (nb.folder / "train.py").write_text(BEST)
    if cell != BEST:  # a cell that waits for a command has no loop to rebuild
        nb.only_restore()
    nb.c.execute(cell)
    nb.run("import pathlib; pathlib.Path('best').write_text('test')")
    for _ in range(2):
        said = nb.run("%reitos continue", "error").text
        assert "best (replaced)" in said and "--apply`" in said
        assert (nb.folder / "rows").read_text().split() == list("0123")
    result = nb.run("%reitos continue --apply")
    assert "best (replaced)" in nb.shown(result) and "evaluated test" in result.text
    assert (nb.folder / "rows").read_text().split() == list("01234")


def test_cell_continues_once_the_file_is_back(nb):
    nb.run(BEST, "error")
    nb.run("pathlib.Path('best').unlink()")
    assert "best (erased)" in nb.run("%reitos continue", "error").text
    (nb.folder / "best").write_text("real")
    assert "evaluated real" in nb.run("%reitos continue").text


@pytest.mark.parametrize("edit", ["unlink()", "write_text('test')"])
def test_rerun_of_the_cell_does_not_hide_the_change(nb, edit):
    cell = BEST.replace('("real")', '(text); assert text == "real"')
    nb.run("text = 'real'")
    nb.run(cell, "error")
    nb.run(f"pathlib.Path('best').{edit}; text = 'rerun'")
    nb.run(cell, "error")
    assert "best (replaced)" in nb.run(f"%reitos continue {nb.autosaves()[0]['version']}", "error").text


@pytest.mark.parametrize("hours", [0, 2])
def test_much_newer_checkpoint_stops_a_host_without_the_undo_log(machine, hours):
    (machine.work / "train.py").write_text(LAST)
    machine(*RUN, rc=-signal.SIGKILL)
    shutil.rmtree(machine.data / "undo")
    last = machine.work / "last"
    os.utime(last, ns=(0, last.stat().st_mtime_ns + hours * 3600 * 10 ** 9))
    if hours:
        assert "last (replaced)" in machine(*RUN, rc=2).err and last.read_text() == "3"
    else:
        assert "last (changed, and this host has no record of how)" in machine(*RUN).err


def test_step_gets_back_the_outputs_that_its_job_script_resets(machine):
    (machine.work / "train.py").write_text(BEST)
    (machine.work / "job.sh").write_text(f"rm -f best; echo header > rows; {PYTHON} train.py")
    machine("run", "--resume", "--", "sh", "job.sh", rc=1)
    done = machine("run", "--resume", "--", "sh", "job.sh")
    assert "They are back: best, rows." in done.err and done.out == "evaluated real\n"
    assert (machine.work / "rows").read_text().split() == ["header", *"01234"]


def test_script_starts_plainly_instead_of_displacing_its_checkpoint(machine):
    machine(*RUN, rc=-signal.SIGKILL, env=machine.env | INTERVAL)
    done = machine(*RUN)
    assert done.out == "own checkpoint: True\nset aside: False\n" and "wrote checkpoint" in done.err


@pytest.mark.parametrize(("opened", "interval", "output"), [
    ("checkpoint w", "20", "own checkpoint: True\n"), ("result w", "3", ""), ("checkpoint a", "3", ""),
], ids=["state-file", "other-output", "appended-log"])
def test_state_file_counts_as_soon_as_a_savepoint_is_late(machine, opened, interval, output):
    (machine.work / "train.py").write_text(JUST_BEHIND)
    machine.env["REITOS_TEST_FILE"] = opened
    machine(*RUN, rc=-signal.SIGKILL, env=machine.env | {"REITOS_STATE_AUTOSAVE": interval})
    assert machine(*RUN).out == output


@pytest.mark.parametrize("way", ["offer", pytest.param("word", marks=pytest.mark.extended)])
def test_script_returns_to_its_stale_savepoint_after_plain_attempts(machine, way):
    (machine.work / "train.py").write_text(ONLY_A_LOG)
    log = machine.work / "log.txt"
    machine(*RUN, rc=-signal.SIGKILL, env=machine.env | INTERVAL)
    for stop in signal.SIGINT, signal.SIGKILL:
        stopped = machine(*RUN, rc=-stop, env=machine.env | {"STOP": str(stop.value)})
        [offer] = re.findall(r"repeat the command with (--from \d+ --apply)", stopped.err)
    assert log.read_text().count("start") == 3
    if way == "offer":
        machine(*RUN, *offer.split())
    else:
        machine(*RUN, env=machine.env | {"REITOS_CONTINUE": "stale"})
    assert log.read_text().split() == ["start", "0", "1", "2", "end"]


def test_failed_script_offers_an_option_for_its_stale_savepoint(machine):
    script = ONLY_A_LOG.replace("kill_if(True)", "autosave_cues.fail_if(True)")
    (machine.work / "train.py").write_text(script)
    failed = machine(*RUN, rc=1, env=machine.env | INTERVAL)
    [option] = re.findall(r"To continue at the savepoint in any case, add (\S+)\.", failed.err)
    machine(*RUN, option)
    assert (machine.work / "log.txt").read_text().split() == ["start", "0", "1", "2", "end"]


@pytest.mark.extended
def test_attempt_of_an_edited_script_gives_up_the_stale_savepoint(machine):
    (machine.work / "train.py").write_text(ONLY_A_LOG)
    machine(*RUN, rc=-signal.SIGKILL, env=machine.env | INTERVAL)
    (machine.work / "train.py").write_text(f"{ONLY_A_LOG}print('edited')")
    stopped = machine(*RUN, rc=-signal.SIGKILL, env=machine.env | {"STOP": str(signal.SIGKILL.value)})
    assert "Starting from the beginning" in stopped.err and "--from" not in stopped.err
    machine(*RUN, env=machine.env | {"REITOS_CONTINUE": "stale"})
    assert (machine.work / "log.txt").read_text().count("start") == 3


@pytest.mark.extended
def test_script_asks_before_it_gives_up_a_long_run(machine):
    machine.env["WORKED"] = "100000"
    machine(*RUN, rc=-signal.SIGKILL, env=machine.env | INTERVAL)
    assert "add --apply" in machine(*RUN, rc=2).err
    assert machine(*RUN, "--apply").out == "set aside: True\n"


@pytest.mark.extended
def test_batch_cell_starts_plainly(machine):
    machine.notebook("a.ipynb", code("starts = 0"), code(f"starts += 1\n{OWN_CHECKPOINTS}"),
                     code("assert starts == 1"))
    machine("run", "a.ipynb", "--resume", rc=1, env=machine.env | INTERVAL)
    machine("run", "a.ipynb", "--resume")
    outputs = str(machine.read("a.out.ipynb")["cells"][1]["outputs"])
    assert "own checkpoint: True" in outputs and "savepoint-superseded" in outputs


def test_cell_asks_before_it_displaces_its_checkpoint():
    with contextlib.closing(start_daemon(INTERVAL)) as daemon:
        nb = LongCellNotebook(daemon, "stale")
        nb.run_until_killed(OWN_CHECKPOINTS)
        assert "wrote checkpoint" in nb.run("%reitos continue", "error").text
        assert (nb.folder / "checkpoint").read_text() == "newer"
        nb.run("%env REITOS_CONTINUE=stale")
        assert "set aside: True" in nb.run("%reitos continue").text


@pytest.mark.parametrize(("delays_s", "poll_s", "is_due", "saved_s", "marks"), [
    ([300], 3, True, 600, {"stale", "superseded"}),
    ([300], 3, True, 36000, {"stale"}),
    ([90], 3, True, 600, set()),
    ([3600, 4000], 3, True, 600, set()),
    ([3600], 3, False, 600, set()),
    ([7200], 3600, True, 600, set()),
], ids=["long", "small-share", "short", "long-iterations", "costly-savepoints", "suspended"])
def test_which_delays_make_a_savepoint_stale(tmp_path, delays_s, poll_s, is_due, saved_s, marks):
    module = runpy.run_path(str(REPO / "python/reitos/autosave/files/checks/unsaved_time.py"))
    now = 0
    unsaved = module["UnsavedTime"](contextlib.nullcontext, lambda: now)
    for delay_s in delays_s:
        log = tmp_path / str(delay_s)
        log.mkdir()
        unsaved.restart(str(log), saved_s)
        for _ in range(delay_s // poll_s):
            now += poll_s
            unsaved.poll(60, is_due, is_blocked=False)
    assert module["read_marks"](str(log)).keys() == marks
