"""The first interrupt keeps a loop's work, in every host. The differential tests cover the shapes of loops."""

import contextlib
import re
import shutil
import signal
import subprocess
from pathlib import Path

import interrupt_cues
import pytest
from cli import BUILD, Cli
from long_cells import LongCellNotebook, install_cues, start_daemon
from plain_kernel import LOAD, Machine
from rank_jobs import ML_PYTHON, RankJob
from variations import quick_and_extended
from waiting import DEADLINE, code_setting_timers, scaled, wait_until

RUN = "run", "train.py", "--resume"
PATIENT = code_setting_timers(interrupt_work_min_s=0, interrupt_wait_s=DEADLINE)
SCRIPT = f"""from interrupt_cues import interrupt_if
{PATIENT}
for i in range(6):
    interrupt_if(i == 3)
    print(i, flush=True)
"""


@pytest.fixture(scope="module")
def daemon():
    with contextlib.closing(start_daemon(preload="json")) as started:
        shutil.copy(interrupt_cues.__file__, started.env["PYTHONPATH"])
        yield started


@pytest.fixture
def nb(daemon, request):
    with contextlib.closing(LongCellNotebook(daemon, re.sub(r"\W", "-", request.node.name))) as notebook:
        notebook.run(f"import os, sys, time\nfrom interrupt_cues import interrupt_if\ndone = []\n{PATIENT}")
        yield notebook


@pytest.fixture
def cli():
    with contextlib.closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
        shutil.copy(interrupt_cues.__file__, made.env["PYTHONPATH"])
        yield made


def interrupt(nb):
    nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt", expect=204)


def test_each_continuation_keeps_its_steps(nb):
    code = """def train():
    for epoch in range(3):
        with open("log", "a"):
            for batch in range(2):
                interrupt_if(True)
                done.append((epoch, batch))
        print("epoch", epoch)
train()"""
    for steps in range(1, 5):
        result = nb.run(code, "error")
        assert result.reply["ename"] == "KeyboardInterrupt", result.reply
        assert "autosave" not in "".join(result.reply["traceback"])
        assert nb.value("len(done)") == str(steps)
        if steps < 4:
            (nb.folder / interrupt_cues.MARKER).unlink()
        code = "%reitos continue"
    nb.run(code)
    assert nb.value("done") == str([(epoch, batch) for epoch in range(3) for batch in range(2)])


@pytest.mark.parametrize(("setup", "call"), [
    (code_setting_timers(interrupt_work_min_s=1e6), "interrupt_if(True)"),
    ("%reitos off", "interrupt_if(True)"),
    ("", "os.kill(os.getpid(), 2)")], ids=["short", "off", "own signal"])
def test_interrupt_does_not_wait(nb, setup, call):
    nb.run(setup)
    result = nb.run(f"for i in range(6):\n    {call}\n    done.append(i)", "error")
    assert result.reply["ename"] == "KeyboardInterrupt"
    assert nb.value("done") == "[]"


def test_loop_that_turns_out_to_be_unsaveable_stops_at_its_boundary(nb):
    nb.only_restore()
    result = nb.run("import socket\nline = socket.socket()\nfor i in range(6):\n"
                    "    interrupt_if(True); done.append(i); line.fileno()", "error")
    assert result.reply["ename"] == "KeyboardInterrupt"
    assert nb.value("done") == "[0]"


def test_second_interrupt_during_the_save_keeps_the_earlier_savepoint(nb):
    nb.run(code_setting_timers(interrupt_repeat_s=0, interrupted_save_s=0.01, stalled_save_s=1e6))
    Path(nb.d.env["PYTHONPATH"], "slow_library.py").write_text(
        "import os, time\nclass Slow:\n    def __reduce__(self): os.mkdir('.cache/saving'); time.sleep(1e6)")
    nb.run("import importlib\nimportlib.invalidate_caches()\nfrom slow_library import Slow")
    request = nb.c.execute_async("for i in range(6):\n    print(i); done.append(i); save_if(i == 1)\n"
                                 "    slow = interrupt_if(i == 3) and Slow()")
    wait_until((nb.folder / ".cache/saving").exists, "the savepoint")
    interrupt(nb)
    assert nb.collect(request).reply["ename"] == "KeyboardInterrupt"
    assert nb.run("%reitos continue").text.split() == list("2345")
    assert nb.value("done") == str(list(range(6)))


@pytest.mark.parametrize("line", quick_and_extended(["!python train.py", "!cd . && python train.py && echo"],
                                                    ["!python train.py"]))
def test_command_in_a_cell_gets_the_time_to_save(nb, line):
    script = SCRIPT.replace("interrupt_cues import interrupt_if", "autosave_cues import hold_if")
    slow_step = "hold_if(i == 3); __import__('time').sleep(i == 3)"  # IPython alone would wait for 0.2 s
    (nb.folder / "train.py").write_text(script.replace("interrupt_if(i == 3)", slow_step))
    nb.run("os.environ['PATH'] = os.path.dirname(sys.executable) + ':' + os.environ['PATH']")
    request = nb.run_until_held(line)
    interrupt(nb)
    assert "KeyboardInterrupt" in nb.collect(request).text
    assert nb.run("%reitos continue").text.split() == ["4", "5"]


def test_guest_kernel(tmp_path_factory):
    with contextlib.closing(Machine(tmp_path_factory.mktemp("m"))) as machine:
        kernel = machine.start()
        kernel.run(LOAD)
        kernel.run(f"from signal import raise_signal as send\n{PATIENT}")
        kernel.run("for i in range(6):\n    if i == 3: send(2)\n    print(i, end=' ')", "error")
        assert kernel.run("%reitos continue").endswith("4 5")


@pytest.mark.parametrize("is_command", quick_and_extended([False, True], [False]))
def test_script_saves_and_ends_by_the_signal(cli, is_command):
    (cli.work / "train.py").write_text(SCRIPT)
    words = ("run", "--resume", "--", cli.env["REITOS_PYTHON"], "train.py") if is_command else RUN
    stopped = cli(*words, rc=-signal.SIGINT, start_new_session=True)
    assert stopped.out.split() == list("0123")
    assert re.findall(r'File ".*/(.*)", line (\d+)', stopped.err) == [("train.py", "3")]
    assert cli(*words).out.split() == ["4", "5"]


@pytest.mark.parametrize(("reader", "steps"), [("tee", "012345"), ("tee -i", "45")])
def test_script_does_not_write_to_a_reader_that_the_interrupt_has_ended(cli, reader, steps):
    wait_for_reader = "import os, time\nwhile not os.path.exists('.cache/log'): time.sleep(0.01)\n"
    (cli.work / ".cache").mkdir()
    (cli.work / "train.py").write_text(wait_for_reader + SCRIPT)
    stopped = subprocess.run(["bash", "-c", f'"$@" | {reader} .cache/log', "-", BUILD / "reitos", *RUN],
                             cwd=cli.work, env=cli.env, capture_output=True, text=True, timeout=DEADLINE,
                             start_new_session=True, check=False)
    assert "KeyboardInterrupt" in stopped.stderr and "BrokenPipeError" not in stopped.stderr
    assert cli(*RUN).out.split() == list(steps)


@pytest.mark.parametrize("method", quick_and_extended(["fork", "spawn"], ["fork"]))
def test_loader_workers_serve_the_interrupted_step_and_then_end(cli, method):
    (cli.work / "train.py").write_text(f"""import multiprocessing, torch
from interrupt_cues import interrupt_if
if __name__ == "__main__":
    {PATIENT}
    loader = torch.utils.data.DataLoader(torch.arange(60), num_workers=1, multiprocessing_context="{method}")
    batches = iter(loader)
    try:
        for i in range(6):
            interrupt_if(i == 3)
            print(max(int(next(batches)) for _ in range(10)))
    except KeyboardInterrupt:
        [worker.join() for worker in multiprocessing.active_children()]
        raise
""")
    cli.env["REITOS_PYTHON"] = str(ML_PYTHON)
    stopped = cli(*RUN, rc=-signal.SIGINT, start_new_session=True, timeout=scaled(300))
    if method == "spawn":  # importing PyTorch runs ldconfig, so this worker counts as one that starts programs
        assert stopped.out.split() == ["9", "19", "29"]
        return
    assert stopped.out.split() == ["9", "19", "29", "39"]
    assert cli(*RUN, timeout=scaled(300)).out.split() == ["49", "59"]


@pytest.mark.extended
def test_ranks_save_together_when_torchrun_is_interrupted():
    with contextlib.closing(RankJob()) as job:
        (job.work / "train.py").write_text(f"""import os, time, torch, torch.distributed as dist
{PATIENT}
dist.init_process_group("gloo")
step, total = 0, 0
while True:
    votes = torch.tensor([1, int(os.path.exists(".cache/end"))])
    dist.all_reduce(votes)
    if votes[1]:
        break
    step += 1
    total += int(votes[0])
    os.makedirs(".cache/running", exist_ok=True)
    if dist.get_rank() == 0:
        print(step, flush=True)
    time.sleep(0.02)
assert total == 2 * step
if dist.get_rank() == 0:
    print(step)
dist.destroy_process_group()
""")
        words = "run", "--resume", "--", job.python, *job.torchrun(2), "train.py"
        first = job.start(*words, start_new_session=True)
        wait_until((job.work / ".cache/running").exists, "the loop", scaled(300))
        interrupt_cues.send_to_group(first.pid, signal.SIGINT)
        out, err = first.communicate(timeout=scaled(300))
        assert err.count("KeyboardInterrupt") == 2, err
        (job.work / ".cache/end").touch()
        second = job(*words, timeout=scaled(300))
        assert second.out.split() == out.split()[-1:], err + second.err
