"""A cell continues inside `!python train.py`, and the program at its own savepoint."""

import contextlib
import re
import shlex
import shutil
import signal
from pathlib import Path

import pytest
from live_notebook import Notebook, has_exited
from long_cells import LongCellNotebook, start_daemon
from rank_jobs import DDP, RankJob
from waiting import scaled, wait_until

# With `hold`, its first run saves after step 2 and waits in step 5. Nothing in .cache is undone.
TRAIN = '''
import os, random, sys, time

def cue(step):
    if "hold" not in sys.argv or os.path.exists(".cache/held"):
        return
    import autosave_cues
    if step == 2:
        autosave_cues.save_now()
    if step == 5:
        autosave_cues.wait_until_durable()
        os.makedirs(f".cache/held/{os.getpid()}")
        while not os.path.exists(".cache/go"):
            time.sleep(0.01)

random.seed(sys.argv[1])
weight = 0
for step in range(8):
    weight = 0.9 * weight + random.random()
    print(sys.argv[1], step)
    with open("rows", "a") as rows:
        print(sys.argv[1], step, file=rows)
    cue(step)
print("end", weight)
'''


def steps(name, first=0):
    return [f"{name} {step}" for step in range(first, 8)]


def printed_steps(text):
    return re.findall(r"(?m)^\w \d\b", text)


class Trainer(LongCellNotebook):
    def __init__(self, daemon, folder):
        super().__init__(daemon, folder)
        (self.folder / "train.py").write_text(TRAIN)
        self.run("import os, sys\n"
                 "os.environ['PATH'] = os.path.dirname(sys.executable) + ':' + os.environ['PATH']")
        self.kernel_pid = self.pid()

    def hold(self, cell, cell_id=None):
        """Returns the request and the child's ID, once both have a durable savepoint."""
        request = self.c.execute_async(cell, cell_id)
        [child] = wait_until(lambda: list(self.folder.glob(".cache/held/*")), "the child to wait")
        wait_until(lambda: any(each["autosave"]["where"].startswith("in ") for each in self.autosaves()),
                   "the cell's savepoint", details=self.running)
        return request, int(child.name)

    def crash_in(self, cell):
        request, child = self.hold(cell)
        self.kill(self.kernel_pid)
        return self.collect(request), child

    def rows(self, name="rows"):
        return printed_steps((self.folder / name).read_text())

    def job_folders(self):
        return list(Path(self.d.data, "children", self.log()["lineage"]).glob("*"))


@pytest.fixture(scope="module")
def daemon():
    with contextlib.closing(start_daemon()) as started:
        yield started


@pytest.fixture
def nb(daemon, request):
    with contextlib.closing(Trainer(daemon, re.sub(r"\W", "-", request.node.name))) as notebook:
        yield notebook


def test_loop_of_commands_continues_in_the_one_that_was_running(nb):
    cell = ("calls = []\ndef sweep(suffix):\n    for name, cue in ('a', ''), ('b', 'hold'), ('c', ''):\n"
            "        !python train.py {name + suffix} {calls.append(name) or cue}\n"
            "print('before')\nsweep('')\nprint('after', calls, _exit_code)")
    killed, _ = nb.crash_in(cell)
    assert not nb.shown(killed).count("train.py:") and "%reitos continue" in str(killed.reply)
    assert {path.name for path in nb.folder.iterdir()} == {"a.ipynb", "train.py", "rows", ".cache"}
    continued = nb.run("%reitos continue")
    assert printed_steps(continued.text) == steps("b", 3) + steps("c"), nb.shown(continued)
    assert "before" not in continued.text and "after ['a', 'b', 'c'] 0" in continued.text
    assert "reitos" not in continued.text and "train.py: Continuing" in nb.shown(continued)
    assert "NOT returned" not in nb.shown(continued)
    assert nb.rows() == steps("a") + steps("b") + steps("c")
    plain = nb.run("plain = !python train.py b\nprint(plain[-1])").text.strip()
    assert plain.startswith("end") and plain in continued.text
    assert not nb.job_folders()


@pytest.mark.parametrize("is_line_edited", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_a_changed_command_reaches_the_plan_of_its_program(nb, is_line_edited):
    script = TRAIN.replace("random.seed(sys.argv[1])", "name = sys.argv[1]")
    (nb.folder / "train.py").write_text(script.replace("print(sys.argv[1]", "print(name"))
    nb.run("name = 'a'")
    nb.crash_in("!python train.py {name} hold")
    if is_line_edited:
        request = "%reitos continue{}\n!python train.py b hold"
    else:
        request = "%reitos continue{}"
        nb.run("name = 'b'")
    stopped = nb.collect(nb.c.execute_async(request.format("")))
    assert stopped.status == "error" and not printed_steps(stopped.text), nb.shown(stopped)
    nb.run(request.format(" --apply"))
    assert nb.rows() == steps("a")[:3] + steps("b", 3)


def test_killed_child_leaves_the_cell_unfinished_and_its_log_is_appended_to(nb):
    request, child = nb.hold("!cd . && PYTHONPATH=.:{os.environ['PYTHONPATH']} "
                             "python -u -m train a hold 2>&1 | tee log\nprint('next')")
    nb.kill(child)
    ended = nb.collect(request)
    assert ended.status == "ok" and "next" in ended.text and "%reitos continue" in nb.shown(ended)
    continued = nb.run("%reitos continue")
    assert printed_steps(continued.text) == steps("a", 3) and "lacks" not in nb.shown(continued)
    assert "Appending to log." in nb.shown(continued)
    assert nb.rows("log") == steps("a")[:6] + steps("a", 3)
    assert nb.rows() == steps("a"), nb.shown(continued)


def test_notices_of_the_program_reach_the_cell_with_codes_and_fields(nb):
    name = "notes on the cell.csv"
    (nb.folder / "train.py").write_text(TRAIN.replace('"rows"', repr(name)))
    nb.crash_in("!python train.py a hold")
    notices = [each["content"]["metadata"]["reitos"] for each in nb.run("%reitos continue").of("display_data")]
    relayed = {each["fields"]["text"]["code"]: each for each in notices if each["code"] == "command-notice"}
    [marker] = [relayed[code] for code in relayed if code.startswith("continuing")]
    assert marker["fields"]["text"]["fields"] and marker["notice"] == "info"
    assert "files-returned" not in relayed
    assert f"train.py: Files returned to the savepoint: {name}." in nb.text("%reitos details")


def test_running_the_cell_again_starts_over_and_releases_the_child(nb):
    cell = "!python train.py a hold"
    request, child = nb.hold(cell)
    nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt", expect=204)
    assert nb.collect(request).status == "ok"
    wait_until(lambda: has_exited(child), "the child's end")
    assert len(nb.job_folders()) == 1
    again = nb.run(cell)
    assert printed_steps(again.text) == steps("a") and "This cell starts over" in nb.shown(again)
    assert not nb.job_folders()


@pytest.mark.parametrize("setting", ["", pytest.param("PYTHONPATH=~/a:. ", marks=pytest.mark.extended)])
def test_program_sees_what_it_sees_in_jupyter(nb, setting):
    (nb.folder / "probe.py").write_text(
        "import os, sys\nos.environ.pop('REITOS_WRITES')  # each run has its own journal\n"
        "print(sys.argv, sys.path, sys.stdout.isatty(), sorted(os.environ.items()))\n"
        "print('reitos' in sys.modules)\nwhile True: raise KeyError(1)")
    line = f"{setting}python probe.py 'x y'"
    protected = nb.run(f"!{line}\nprint(_exit_code)")
    plain = nb.run(f"from IPython.utils.process import system\nprint(system({line!r}))")
    assert "True\r\nTraceback" in protected.text and not nb.shown(protected)
    assert protected.text.replace("True\r\nTraceback", "False\r\nTraceback") == plain.text
    assert not nb.job_folders()


@pytest.mark.extended
def test_finished_command_is_not_repeated(nb):
    request, _ = nb.hold("%%time\n!python train.py a hold\nkill_if(True)\nprint('code', _exit_code)")
    (nb.folder / ".cache/go").touch()
    assert nb.collect(request).status == "error"
    continued = nb.run("%reitos continue")
    assert continued.text.startswith("code 0") and nb.rows() == steps("a")


@pytest.mark.extended
def test_edited_script_is_refused_before_the_next_line_runs(nb):
    nb.crash_in("!python train.py a hold\nprint('next')")
    (nb.folder / "train.py").write_text(TRAIN.replace("0.9", "0.5"))
    refused = nb.run("%reitos continue", status="error")
    assert "To start over, run the cell again" in refused.reply["evalue"] and "next" not in refused.text
    assert "%reitos continue --apply" in refused.reply["evalue"]
    refusal = refused.of("execute_reply")[0]["metadata"]["reitos_refusal"]
    assert (refusal["code"], refusal["fields"]["program"]) == ("command-cannot-continue", "train.py")
    assert refusal["fields"]["why"]["code"] == "run-refused"
    nb.run("%env REITOS_CONTINUE=changed-code")
    assert printed_steps(nb.run("%reitos continue").text) == steps("a", 3)


@pytest.mark.extended
def test_child_that_outlives_its_shell_is_ended_first(nb):
    request, child = nb.hold("!nohup python train.py a hold > log 2>&1; true")
    nb.kill(int(Path(f"/proc/{child}/stat").read_text().rpartition(")")[2].split()[1]))
    nb.collect(request)
    assert not has_exited(child)
    nb.run("%reitos continue")
    assert has_exited(child) and nb.rows() == steps("a")


@pytest.mark.extended
def test_continues_after_all_processes_were_killed():
    with contextlib.closing(start_daemon()) as own:
        nb = Trainer(own, "all")
        _, child = nb.hold("size = 1\n!python train.py a hold")
        own.lose()
        wait_until(lambda: has_exited(child), "the child's end")
        continued = Notebook(own.start(), nb.name, create=False).run("%reitos continue")
        assert printed_steps(continued.text) == steps("a", 3) and nb.rows() == steps("a")


@pytest.mark.extended
def test_ranks_continue_after_one_was_killed(nb):
    with contextlib.closing(RankJob()) as job:
        job.work = nb.folder
        (nb.folder / ".cache").mkdir()
        job.write("EPOCHS = 2" + DDP, [[["rank", 1, "step", 7]]])
        shutil.copy(job.home / "site-packages/rank_cues.py", nb.d.env["PYTHONPATH"])
        nb.run("%env OMP_NUM_THREADS=1\n%env GLOO_SOCKET_IFNAME=lo\n%env FIRST_ATTEMPT=0")
        first = nb.run(f"!{job.python} {shlex.join(job.torchrun())} train.py", timeout=scaled(600))
        assert "%reitos continue" in nb.shown(first), first.text
        nb.run("%env FIRST_ATTEMPT=1")
        second = nb.run("%reitos continue", timeout=scaled(600))
        assert "step 0 of" not in second.text and "Continuing at" in nb.shown(second), second.text
        assert "weights2" in job.results("plain") and job.results("run") == job.results("plain")
        assert not nb.job_folders()


@pytest.mark.extended
def test_sigterm_to_the_kernel_saves_the_child_first(nb):
    request, _ = nb.hold("!python train.py a hold")
    nb.kill(nb.kernel_pid, signal.SIGTERM)
    nb.collect(request)
    (nb.folder / ".cache/go").touch()  # it has saved while it waited
    assert printed_steps(nb.run("%reitos continue").text) == steps("a", 6) and nb.rows() == steps("a")


@pytest.mark.extended
def test_cell_continues_by_itself(nb):
    nb.server.api("POST", "reitos/api/auto-continue", {"on": True})
    try:
        result, _ = nb.crash_in("!python train.py a hold")
    finally:
        nb.server.api("POST", "reitos/api/auto-continue", {"on": False})
    assert result.status == "ok" and nb.rows() == steps("a")


@pytest.mark.extended
def test_lost_folder_is_reported(nb):
    nb.crash_in("!python train.py a hold")
    [folder] = nb.job_folders()
    folder.rename(nb.folder / ".cache/moved")
    continued = nb.run("%reitos continue")
    assert "train.py starts from the beginning" in nb.shown(continued)
    assert printed_steps(continued.text) == steps("a")


@pytest.mark.extended
def test_program_runs_if_its_run_cannot_start(nb):
    result = nb.run("%env REITOS_AUTOSAVE_INTERVAL=bad\n!python -m train a\nprint('code', _exit_code)")
    assert printed_steps(result.text) == steps("a") and "code 0" in result.text
    assert "runs without savepoints" in result.text and not nb.job_folders()


@pytest.mark.extended
@pytest.mark.parametrize("argument", ["$HF_TOKEN", "{private}"])
def test_secret_in_a_command_is_not_stored(nb, argument):
    (nb.folder / "probe.py").write_text("import sys\nfor _ in 'a': print('reitos' in sys.modules)")
    nb.run("os.environ['HF_TOKEN'], private = 'hf_' + 'aB3' * 11, 'x'\n%reitos exclude private")
    nb.calm()
    assert nb.text(f"!python probe.py {argument}") == "False" and nb.text("!python probe.py") == "True"


@pytest.mark.extended
@pytest.mark.parametrize("is_killed", [False, True])
def test_files_of_a_later_command_return(nb, is_killed):
    request, child = nb.hold("!python train.py a hold\n!echo x >> later\nkill_if(True)")
    if is_killed:
        nb.kill(child)
    (nb.folder / ".cache/go").touch()
    nb.collect(request)
    notices = nb.shown(nb.run("%reitos continue"))
    assert "Files returned to the savepoint: later." in notices and "NOT returned" not in notices
    assert (nb.folder / "later").read_text() == "x\n"
    assert nb.rows() == steps("a"), notices


@pytest.mark.extended
def test_program_that_skips_its_exit_handlers_has_finished(nb):
    (nb.folder / "train.py").write_text(TRAIN + "os._exit(0)")
    request, _ = nb.hold("!python train.py a hold")
    (nb.folder / ".cache/go").touch()
    assert not nb.shown(nb.collect(request)) and not nb.job_folders()


def test_command_is_found_under_the_name_that_releases_have_stored(nb):
    nb.run("from reitos.state.objects.load import Context")
    found = nb.run("print(Context({}).find('reitos.shell_command', 'Repeat').__name__)")
    assert found.text.strip() == "Repeat"
