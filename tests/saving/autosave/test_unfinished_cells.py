"""A killed cell stays unfinished with its queue, continues with one output, and can do so automatically."""

import contextlib
import json
import os
import re
import signal
from pathlib import Path

import pytest
from cli import text_of
from live_notebook import Notebook
from long_cells import CUES, start_daemon
from waiting import DEADLINE, code_waiting_for, wait_until

LOOP = "for i in range(8):\n    done.append(i); print(i)\n    save_if(i == 2); kill_if(i == 5)\n"
LOG = "".join(f"{i}\n" for i in range(8))
NOTIFY = 'echo "$REITOS_CELL_EVENT|$REITOS_CELL_NOTEBOOK|$REITOS_CELL_QUEUED|$REITOS_CELL_ERROR" >> events'
SECRET = "hf_" + "aB3" * 11


class Night(Notebook):
    def __init__(self, daemon, folder):
        super().__init__(daemon, f"{folder}/a.ipynb", cells=3)
        self.folder = Path(daemon.disk, folder)
        self.run(f"{CUES}\nimport os, sys, time\ndone, other = [], 1", cell_id="c0")

    def run_all(self, cell=LOOP):
        """Returns the requests of the long cell and of the one behind it."""
        source = code_waiting_for(self.folder / "queued") + cell
        requests = self.c.execute_async(source, "c1"), self.c.execute_async("print(len(done))", "c2")
        self.wait_queued()
        (self.folder / "queued").touch()
        return requests

    def unfinished(self):
        self.run("%reitos status")
        return json.loads(self.file("status").read_bytes().partition(b"\0")[0]).get("unfinished")

    def outputs(self):
        return self.server.api("GET", f"api/contents/{self.name}").json()["content"]["cells"][1]["outputs"]

    def on_disk(self):
        return [text_of(cell) for cell in json.loads((self.folder / "a.ipynb").read_text())["cells"]]

    def choose(self, on, expect=200):
        self.server.api("POST", "reitos/api/auto-continue", {"on": on}, expect=expect)

    def wait_for_event(self, event, rest):
        file = Path(self.d.home, "events")
        wait_until(lambda: file.exists() and f"{event}|{self.name}|{rest}" in file.read_text(), event)


@pytest.fixture(scope="module")
def daemon():
    options = {"preload": "json", "notify_command": NOTIFY, "notify_after": 0}
    with contextlib.closing(start_daemon({"HF_TOKEN": SECRET}, **options)) as started:
        yield started


@pytest.fixture
def nb(daemon, request):
    notebook = Night(daemon, re.sub(r"\W", "-", request.node.name))
    yield notebook
    notebook.choose(False)
    notebook.server.stop_kernel(notebook.kid)


def test_killed_cell_stays_unfinished_with_its_queue_until_it_continues(nb):
    killed = nb.collect(nb.run_all(LOOP + "result = 1")[0])
    error, lines = killed.reply["evalue"], "\n".join(killed.of("error")[0]["content"]["traceback"]).split("\n")
    assert lines[0] == "KernelDied: killed by signal 9 (SIGKILL)" and max(map(len, lines)) < 70
    assert re.search(r"To continue it from ([\d-]{10} )?\d\d:\d\d, run: %reitos continue$", error)
    nb.wait_for_event("failed", "1|killed by signal 9")
    nb.run("other = 2")
    nb.calm(compared=False)
    nb.run("os.kill(os.getpid(), 9)", "error")  # neither later cells nor another process end the state
    unfinished = nb.unfinished()
    assert (unfinished["count"], unfinished["cell_id"], unfinished["queued"]) == (2, "c1", ["c2"])
    assert {"done", "i", "result", "other"} & set(unfinished["changes"]) == {"done", "i", "result"}
    wait_until(lambda: nb.model()["unfinished"] == 2, "the mark for the dashboard")
    nb.run(unfinished["command"], cell_id="c1")
    first, *others = nb.outputs()
    assert "text" not in first and "".join(output.get("text", "") for output in others) == LOG
    assert nb.unfinished() is None
    wait_until(lambda: not nb.model()["unfinished"], "the end of the mark")


def test_dismissed_cell_can_still_continue_from_another_cell(nb):
    nb.collect(nb.run_all()[0])
    command = nb.unfinished()["command"]
    nb.c.request("reitos_dismiss_request")
    assert nb.unfinished() is None
    nb.run("os.kill(os.getpid(), 9)", "error")
    assert nb.unfinished() is None
    assert nb.run(command, cell_id="c2").text == LOG.removeprefix("0\n1\n2\n")


SHOWN = {
    "bar": "print(f'\\r{i}/8', end='', file=sys.stderr, flush=True)",
    "display": "handle.update(i) if i else (handle := display(i, display_id=True)); print(i)",
    "cleared": "__import__('IPython').display.clear_output(wait=True) if i in (1, 7) else print(i)",
}


@pytest.mark.parametrize("name", SHOWN)
def test_cell_continues_automatically_with_the_output_of_an_undisturbed_run(nb, name):
    cell = LOOP.replace("print(i)", SHOWN[name]) + "    save_if(i == 5, 'a'); kill_if(i == 6, 'b')\nprint(8)"
    (nb.folder / "undisturbed").touch()
    nb.run(cell, cell_id="c1")
    expected = nb.outputs()
    (nb.folder / "undisturbed").unlink()
    nb.choose(True)
    assert nb.collect(nb.run_all(cell)[1]).text == "16\n"
    outputs = nb.outputs()
    line, result = outputs.pop(-1 if name == "cleared" else 0)["data"]["text/plain"].splitlines()
    assert result.startswith("Not verified: no step")
    assert re.fullmatch(r"The kernel crashed 2 times, .*signal 9.* automatically from [\d: -]+\.", line)
    assert outputs == expected
    nb.wait_for_event("continued", "1|killed by signal 9")
    nb.wait_for_event("finished", "1|\n")


def test_savepoint_holds_no_printed_secret(nb):
    nb.collect(nb.run_all("print('token', os.environ['HF_TOKEN'])\n" + LOOP)[0])
    assert nb.run("%reitos continue", cell_id="c1").text == "token ********\n" + LOG


def test_automatic_continuing_stops_after_two_crashes_without_progress(nb):
    nb.choose(True)
    result = nb.collect(nb.run_all(LOOP + "    if i == 5: os.kill(os.getpid(), 9)")[0])
    assert "keeps crashing" in result.reply["evalue"]
    log = Path(nb.d.data, "run/shim.log").read_text()
    assert len(re.findall(f"continuing a cell automatically.*{nb.kid}", log)) == 2
    assert nb.unfinished()["queued"] == ["c2"]


# Each run takes a new savepoint, and crashes 1,000 simulated seconds later. The fifth run finishes.
CREEPS = """from reitos.autosave import service
for i in range(10):
    schedule, run = service._active.schedule, len(os.listdir(RUNS))
    if i == 2 * run:
        assert schedule.expected_cost == (7 if run else 0), 'the cost of a save was forgotten'
        save_if(True, f'save{run}')
    elif i == 2 * run + 1 and run < 4:
        schedule._last_resumable, schedule.expected_cost = time.monotonic() - 1000, 7
        schedule._started = schedule._last_resumable - WORKED
        service._active._saver.status_changed.emit()
        os.mkdir(f'{RUNS}/{run}')
        kill_if(True, f'kill{run}')
"""


@pytest.mark.parametrize(("worked", "crashes", "status"), [(500, 3, "error"), (2000, 4, "ok")])
def test_only_a_savepoint_beyond_the_last_crash_is_progress(nb, tmp_path, worked, crashes, status):
    nb.choose(True)
    nb.run(f"WORKED, RUNS, os.environ['REITOS_CONTINUE'] = {worked}, {str(tmp_path)!r}, 'keep-files'")
    nb.calm(compared=False)
    nb.run(CREEPS, status)
    assert len(os.listdir(tmp_path)) == crashes


@pytest.mark.parametrize("action", ["interrupt", "restart"])
def test_automatic_continuing_never_overrides_the_user(nb, action):
    nb.choose(True)
    _, queued = nb.run_all("import signal\nsignal.signal(2, lambda *_: os.kill(os.getpid(), 9))\n"
                           + LOOP.replace("; kill_if(i == 5)", "") + "os.mkdir('waits')\n"
                           + code_waiting_for(nb.folder / "never"))
    wait_until((nb.folder / "waits").exists, "the end of the loop")
    nb.server.api("POST", f"api/kernels/{nb.kid}/{action}")
    assert nb.collect(queued).status == "aborted"


def test_notification_gets_an_error_as_data_and_the_choice_is_checked(nb):
    nb.run("raise ValueError('$(echo a) \"b')", "error")
    nb.wait_for_event("failed", '0|ValueError: $(echo a) "b')
    nb.choose("yes", expect=400)


def test_output_and_queue_outlast_a_stop_of_the_server():
    patient = {"REITOS_STOP_TIMEOUT": "120"}
    with contextlib.closing(start_daemon(patient, preload="json", auto_continue=True)) as daemon:
        nb = Night(daemon, "stop")
        night = code_waiting_for(nb.folder / "day")
        nb.run_all(f"print('evening'); os.mkdir('waits')\n{night}print('morning')")
        wait_until((nb.folder / "waits").exists, "the cell")
        daemon.stop()
        Notebook.__init__(nb, daemon.start(), nb.name, create=False)
        (nb.folder / "day").touch()
        unfinished = nb.unfinished()
        assert unfinished["queued"] == ["c2"]
        assert nb.run(unfinished["command"], cell_id="c1").text == "evening\nmorning\n"


@pytest.mark.parametrize("number", [signal.SIGHUP, pytest.param(signal.SIGKILL, marks=pytest.mark.extended)])
def test_busy_kernel_outlives_the_daemon_and_finishes_the_notebook(number):
    with contextlib.closing(start_daemon(preload="json", auto_continue=True, grace=1)) as daemon:
        nb = Night(daemon, "lost")
        reconnect = "while not current.keeper.saver.can_autosave(0): time.sleep(0.05)\n"
        nb.run("from reitos.kernel import current")
        nb.run_all(code_waiting_for(nb.folder / "lost") + reconnect + LOOP)
        wait_until(lambda: nb.model()["waiting"], "the queue")
        os.kill(daemon.pid, number)
        daemon.process.wait(DEADLINE)
        (nb.folder / "lost").touch()
        wait_until(lambda: not daemon.processes(), "all processes to exit", details=nb.on_disk)
        _, log, last = nb.on_disk()
        assert log.startswith("The kernel crashed at") and log.endswith("." + LOG) and last == "8\n"
        assert Notebook(daemon.start(), nb.name, create=False).text("print(len(done))") == "8"
