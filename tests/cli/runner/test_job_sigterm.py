"""SIGTERM to every process of a job takes a savepoint, and a loader's workers still end when they should."""

import os
import re
import signal
import subprocess

import pytest
from cli import BUILD, PYTHON, Cli
from cuda_double import ML_PYTHON
from live_notebook import Notebook
from long_cells import LongCellNotebook, start_daemon
from waiting import DEADLINE, wait_until

TRAIN = """import os, sys, time, torch
if __name__ == "__main__":
    loader = torch.utils.data.DataLoader(range(10**5), None, num_workers=1, multiprocessing_context=sys.argv[1])
    for step in loader:
        print(step, flush=True)
        if os.path.exists("end"): break
        time.sleep(0.01)
"""
# The worker tells its ID, and echoes its input. Its parent passes on the worker's exit code.
WORKER = """import os, signal, sys, time
from reitos import _state
_state.catch_termination(os.eventfd(0), 1000)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
if worker := os.fork():
    if signal.sigwait([signal.SIGUSR1]) and sys.argv[1] == "terminates":
        os.kill(worker, signal.SIGTERM)
    if sys.argv[1] != "exits":
        print(os.waitstatus_to_exitcode(os.wait()[1]))
else:
    _state.outlast_termination(os.getppid(), int(sys.argv[2]))
    print(os.getpid(), flush=True)
    if sys.argv[1] != "unsignalled":
        line = input()
        time.sleep(1.5 * (sys.argv[1] == "terminates"))  # longer than a worker that is signalled alone lasts
        print(line, flush=True)
    while True: signal.pause()
"""


@pytest.mark.parametrize(("parent", "seconds", "output"), [
    ("terminates", 1000, "0\n"), ("exits", 1000, ""), ("waits", 3, "-15\n"), ("unsignalled", 1000, "-15\n")])
def test_a_signalled_worker_ends(parent, seconds, output):
    process = subprocess.Popen([PYTHON, "-c", WORKER, parent, str(seconds)], stdin=subprocess.PIPE,
                               stdout=subprocess.PIPE, text=True, cwd=BUILD / "python")
    worker = int(process.stdout.readline())
    if parent != "unsignalled":
        process.terminate()
    os.kill(worker, signal.SIGTERM)
    if parent != "unsignalled":
        process.stdin.write("ready\n")
        process.stdin.flush()
        assert process.stdout.readline() == "ready\n"  # it has outlasted the signal
    process.send_signal(signal.SIGUSR1)
    assert process.communicate(timeout=DEADLINE)[0] == output  # the worker holds the pipe open


@pytest.mark.extended
@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_savepoint_with_loader_workers(method):
    cli = Cli()
    try:
        cli.env.update(REITOS_STATE_AUTOSAVE="1000000")
        (cli.work / "train.py").write_text(TRAIN)
        command = "run", "--resume", "--", ML_PYTHON, "train.py", method
        job = cli.start(*command, start_new_session=True)
        assert [job.stdout.readline() for _ in range(2)] == ["0\n", "1\n"]
        for _ in range(2):  # as from a scheduler, and then from a launcher
            os.killpg(job.pid, signal.SIGTERM)
        rest, said = job.communicate(timeout=DEADLINE)
        assert job.returncode == -signal.SIGTERM and "The same command continues" in said, said
        (cli.work / "end").touch()
        first = int(cli(*command).out)
        assert first == int(re.search(r"step[= ](\d+)", said)[1]) + 1
        assert str(first) in rest.split()  # the workers have served the further steps too
    finally:
        cli.close()


@pytest.mark.extended
def test_savepoint_of_a_kernel_with_loader_workers():
    daemon = start_daemon(spares=0, preload="json", python=ML_PYTHON)
    try:
        nb = LongCellNotebook(daemon, "workers")
        nb.run("import os, time, torch")
        nb.c.execute_async("""for step in torch.utils.data.DataLoader(range(10**5), None, num_workers=1):
    if step == 3: open("group", "w").write(str(os.getpgrp())); open("running", "w").close()
    if os.path.exists("end"): break
    time.sleep(0.01)""")
        wait_until((nb.folder / "running").exists, "the loop")
        group = int((nb.folder / "group").read_text())
        assert group != os.getpgrp()
        os.killpg(group, signal.SIGTERM)
        wait_until(lambda: not os.path.exists(f"/proc/{group}"), "the kernel to end")
        daemon.stop()
        (nb.folder / "end").touch()
        nb = Notebook(daemon.start(), "workers/a.ipynb", create=False)
        nb.run("%reitos continue")
        assert nb.text("print(step >= 4)") == "True"
    finally:
        daemon.close()
