"""An exception, an interrupt or a pause leaves a long cell unfinished, and it continues as if undisturbed."""

import contextlib
import json
import re

import both_ways
import pytest
from long_cells import LongCellNotebook, pause, request_pause, start_daemon
from waiting import code_setting_timers, code_waiting_for, wait_until

SETUP = "import os, signal, socket, tempfile\ndone = []"
LOOP = "for i in range(6):\n    done.append(i); save_if(i == 1); hold_if(i == 3)\n"
FAILS = LOOP.replace("hold_if(i == 3)", "assert i < 3 or os.path.exists('fixed')")
ALL = repr(list(range(6)))


def indented(code):
    return re.sub("(?m)^(?=.)", "    ", code)


class Stopped(LongCellNotebook):
    def report(self):
        return json.loads(self.file("status").read_bytes().partition(b"\0")[0])

    def unfinished(self):
        said = self.text("%reitos status")
        unfinished = self.report().get("unfinished")
        count = unfinished["count"] if unfinished else 0
        wait_until(lambda: self.model()["unfinished"] == count, "the dashboard to agree")
        assert not unfinished or re.search(rf"Cell \[{count}\] .*`%reitos continue", said), said
        assert unfinished or not re.search(r"Cell \[\d+\] (?!has continued\.)", said), said
        return unfinished

    def interrupt(self, code):
        request = self.run_until_held(code, "long")
        self.server.api("POST", f"api/kernels/{self.kid}/interrupt")
        return self.collect(request)

    def pause(self, code):
        return pause(self, self.run_until_held(code, "long"))


@pytest.fixture(scope="module")
def daemon():
    with contextlib.closing(start_daemon(preload="json", auto_continue=True)) as started:
        yield started


@pytest.fixture
def nb(daemon, request):
    with contextlib.closing(Stopped(daemon, re.sub(r"\W", "-", request.node.name))) as notebook:
        notebook.run(SETUP)
        yield notebook


def test_exception_offers_the_savepoint_and_the_queue_until_the_cell_finishes(nb):
    request = nb.c.execute_async(code_waiting_for(nb.folder / "queued") + FAILS, "long")
    nb.c.execute_async("print(done)", "next")
    nb.wait_queued()
    (nb.folder / "queued").touch()
    failed = nb.collect(request)
    kinds = [message["header"]["msg_type"] for message in failed.messages]
    assert kinds.index("error") < kinds.index("display_data")
    hint = nb.shown(failed)
    assert re.fullmatch(r"This cell did not finish\. Run `%reitos continue` .*correct its code first\.", hint)
    assert failed.reply["traceback"] == [*failed.of("error")[0]["content"]["traceback"], hint]
    wait_until(lambda: nb.report()["unfinished"]["queued"] == ["next"], "the queue")
    first = nb.unfinished()
    assert (first["cause"], first["cell_id"], first["count"]) == ("error", "long", 3)
    assert nb.report()["autosave"]["command"] == first["command"]

    nb.run("os.environ['REITOS_CONTINUE'] = 'typo'")
    assert "unknown word" in nb.run(first["command"], "error", cell_id="long").reply["evalue"]
    nb.run("%reitos continue 99999", "error", cell_id="long")
    nb.run("del os.environ['REITOS_CONTINUE']")
    nb.calm(compared=False)
    nb.run("os.kill(os.getpid(), 9)", "error")
    assert nb.unfinished() == first

    assert first["command"] in nb.shown(nb.run(first["command"], "error", cell_id="another"))
    assert nb.unfinished() == first | {"queued": []}
    (nb.folder / "fixed").touch()
    nb.run("%reitos continue")
    assert nb.value("done") == ALL
    assert nb.unfinished() is None and "autosave" not in nb.report()


def test_corrected_cell_that_finishes_is_unfinished_nowhere(nb):
    nb.run(FAILS, "error", cell_id="long")
    assert "line" in nb.run("%reitos continue\npass", "error", cell_id="long").reply["evalue"]
    assert nb.unfinished()["cause"] == "error"
    nb.run("%reitos continue\n" + FAILS.replace("i < 3", "i < 9"), cell_id="long")
    assert nb.unfinished() is None and "autosave" not in nb.report()


def test_error_that_capture_swallows_leaves_the_cell_unfinished(nb):
    assert "%reitos continue" in nb.shown(nb.run("%%capture\n" + FAILS))
    assert nb.unfinished()["cause"] == "error"


def test_status_follows_the_reply_while_a_large_save_is_written(nb):
    nb.run("from reitos.kernel import current\n"
           "type(current.keeper.saver).writing_large = lambda _: os.path.exists('large')")
    assert "%reitos continue" in nb.shown(nb.run("os.mkdir('large')\n" + FAILS, "error"))
    assert "unfinished" not in nb.report()
    (nb.folder / "large").rmdir()
    wait_until(lambda: "unfinished" in nb.report(), "the status")
    assert nb.unfinished()["cause"] == "error"


@pytest.mark.extended
def test_paused_cell_lets_its_kernel_sleep_and_stays_unfinished():
    with contextlib.closing(start_daemon(preload="json", sleep_after=1)) as daemon:
        nb = Stopped(daemon, "sleep")
        nb.run(SETUP)
        nb.pause(LOOP)
        before = nb.unfinished()
        wait_until(lambda: nb.model()["state"] == "asleep", "the kernel to sleep", details=nb.model)
        assert nb.model()["unfinished"] == before["count"]
        assert nb.unfinished() == before
        nb.run("%reitos continue")
        assert nb.value("done") == ALL


def test_cell_is_still_unfinished_after_a_restart(nb):
    nb.run(FAILS, "error", cell_id="long")
    before = nb.unfinished()
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart")
    assert nb.unfinished() == before
    (nb.folder / "fixed").touch()
    nb.run(before["command"], cell_id="long")
    assert nb.value("done") == ALL


def test_cell_without_a_savepoint_ends_as_in_plain_jupyter(nb):
    nb.run(code_setting_timers(interrupt_work_min_s=1e6))
    plain = LOOP.replace("save_if(i == 1); ", "")
    for result in nb.run("1 / 0", "error"), nb.interrupt(plain):
        assert not result.of("display_data")
        assert result.reply["traceback"] == result.of("error")[0]["content"]["traceback"]
        assert "reitos_unfinished" not in result.of("execute_reply")[0]["metadata"]
    assert nb.unfinished() is None
    assert nb.value("signal.set_wakeup_fd(-1)") == "-1"


INTERRUPTED = {
    "uncaught": (LOOP, "error"),
    "caught": (f"try:\n{indented(LOOP)}except KeyboardInterrupt:\n"
               "    for j in 1, 2: save_if(j == 1, 'b')\n", "ok"),
    "exits": (f"try:\n{indented(LOOP)}except KeyboardInterrupt:\n    raise SystemExit(1)\n", "error"),
}


@pytest.mark.parametrize("name", INTERRUPTED)
def test_interrupted_cell_continues(nb, name):
    cell, status = INTERRUPTED[name]
    result = nb.interrupt(cell)
    assert result.status == status and "%reitos continue" in nb.shown(result)
    assert nb.unfinished()["cause"] == "interrupt"
    nb.run("%reitos continue")
    assert nb.value("done, signal.set_wakeup_fd(-1)") == f"({ALL}, -1)"
    assert nb.unfinished() is None


def test_cell_that_raises_and_catches_keyboard_interrupt_itself_has_finished(nb):
    loop = LOOP.replace("; hold_if(i == 3)", "\n    if i == 3: raise KeyboardInterrupt")
    nb.run(f"try:\n{indented(loop)}except KeyboardInterrupt: pass")
    assert nb.unfinished() is None


WORK = "    log.write(f'{i}\\n'); done.append(i); hold_if(i == 3)\n"
PAUSED = {
    "finally": "log = open('log', 'w')\ntry:\n" + indented("for i in range(6):\n" + WORK)
               + "except Exception:\n    done.append('caught')\nexcept KeyboardInterrupt:\n    done.clear()\n"
                 "finally:\n    log.write('end'); log.close(); done.append('end')\n",
    "with": "def train():\n    i = -1\n    with open('log', 'w') as log:\n        while True:\n"
            "            if (i := i + 1) == 6: break\n" + indented(indented(WORK)) + "train()\n",
    "temporary": "with tempfile.TemporaryDirectory(dir='.') as folder, open(folder + '/a', 'w') as log:\n"
                 + indented("for i in range(6):\n" + WORK) + "    os.rename(folder + '/a', 'log')\n",
    "swallowed in a loop": "log = open('log', 'w')\nfor trial in 0, 6, 12:\n    try:\n"
                           + indented(indented("for i in range(trial, trial + 6):\n" + WORK))
                           + "    except: done.append('failed')\nlog.close()\n",
    "swallowed before a statement": "log = open('log', 'w')\ntry:\n" + indented("for i in range(6):\n" + WORK)
                                    + "except: pass\nlog.close(); done.append('end')\n",
    "swallowed at the end": "try:\n    with open('log', 'w') as log:\n"
                            + indented(indented("for i in range(6):\n" + WORK)) + "except: done.clear()\n",
}


@pytest.mark.parametrize("name", PAUSED)
def test_paused_cell_ends_like_an_undisturbed_one(nb, name):
    outcome = "done, open('log').read(), [name for name in os.listdir() if name.startswith('tmp')]"
    expected = nb.undisturbed(SETUP, PAUSED[name], outcome)
    nb.run("os.remove('log'); done = []")
    result = nb.pause(PAUSED[name])
    assert result.reply["ename"] == "CellPaused" and len(result.of("error")) == 1
    assert "This cell is paused" in nb.shown(result)
    assert nb.value("4 in done or 6 in done") == "False"
    if name == "swallowed before a statement":
        assert nb.value("log.closed") == "False"
    assert nb.unfinished()["cause"] == "pause"
    nb.run("%reitos continue")
    if name == "temporary" and both_ways.forced and nb.value("os.path.exists(folder)") == "True":
        assert nb.value("done, open('log').read(), []") == expected
        pytest.xfail("the block's exit deletes the new set-up's folder, and leaves that of the savepoint")
    assert nb.value(outcome) == expected
    assert " paused " in nb.text("%reitos log")
    versions = nb.log()["versions"]
    [paused] = [version for version in versions if version.get("ename") == "CellPaused"]
    of_run = [version["status"] for version in versions if version.get("execution") == paused["execution"]]
    assert of_run[0] == "ok" and set(of_run[1:]) == {"running", "error"}


def test_pause_does_not_pass_an_iteration_while_earlier_saves_are_written(nb):
    nb.run("from reitos.kernel import current\nsaver = current.keeper.saver\nallows = saver.can_autosave\n"
           "saver.can_autosave = lambda waiting_max, allows=allows: waiting_max >= 2 and allows(waiting_max)\n"
           "del saver, allows")
    assert nb.pause(PAUSED["finally"]).reply["ename"] == "CellPaused"


@pytest.mark.parametrize("opening", ["with tempfile.TemporaryDirectory() as name:",
                                     "if name := (folder := tempfile.TemporaryDirectory()).name:"])
def test_temporary_folder_has_its_files_after_a_pause(nb, opening):
    body = f"open(name + '/a', 'w').close()\n{LOOP}__import__('gc').collect(); print(os.listdir(name))\n"
    nb.pause(f"def train():\n    {opening}\n{indented(indented(body))}train()")
    nb.run("__import__('gc').collect()")
    continued = nb.run("%reitos continue")
    assert continued.text == "['a']\n", nb.shown(continued)
    assert not re.search("Not restored|NOT returned", nb.shown(continued))


@pytest.mark.parametrize(("test", "handler"), [("True", "except ValueError"), ("True", "except"),
                                               ("len(done) < 9", "except")])
def test_pause_before_a_try_statement_leaves_the_enclosing_block(nb, test, handler):
    result = nb.pause(f"with open('log', 'w') as log:\n    while {test}:\n        try:\n"
                      f"            hold_if(True); done.append(0)\n        {handler}: pass")
    assert result.reply["ename"] == "CellPaused"
    assert nb.value("log.closed, done") == "(True, [0])"


def test_continuing_frees_the_locals_of_a_run_that_lacked_memory(nb):
    nb.run("class Batch:\n    def __del__(self): print('freed')\n"
           "def evaluate():\n    batch = Batch()\n    raise MemoryError")
    cell = LOOP.replace("hold_if(i == 3)", "i < 3 or os.path.exists('fixed') or evaluate()")
    assert nb.run(cell, "error").text == ""
    (nb.folder / "fixed").touch()
    assert nb.run("%reitos continue").text == "freed\n"


def test_cell_that_cannot_pause_says_why_and_keeps_running(nb):
    assert request_pause(nb)[0]["evalue"] == "No cell is running."
    waits = "list(iter(lambda: __import__('time').sleep(0.01) or os.path.exists('go'), True))\n"
    request = nb.c.execute_async("os.mkdir('waits')\n" + waits)
    wait_until((nb.folder / "waits").exists, "the cell")
    assert "not in a Python loop" in request_pause(nb)[0]["evalue"]
    (nb.folder / "go").touch()
    assert nb.collect(request).status == "ok"
    nb.only_restore()
    result = nb.pause("from reitos.autosave import service\nline = socket.socket()\nhold = True\n"
                      "while hold or service._active.pause.is_pending:\n"
                      "    hold = hold_if(hold); line.fileno()\n")
    assert result.status == "ok"
    assert re.search("keeps running: it cannot be paused because .*line", nb.shown(result))
    assert nb.unfinished() is None


def test_crash_while_pausing_is_not_continued_automatically(nb):
    result = nb.pause(f"try:\n{indented(LOOP)}finally:\n    kill_if(True)")
    assert result.reply["ename"] == "KernelDied"
