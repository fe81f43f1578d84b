"""`reitos run` joins the GPU queue, and otherwise behaves as it does without one. GPUs are test doubles."""

import os
import signal
import subprocess

import pytest

from daemon import VENV
from waiting import DEADLINE, wait_until

SCRIPT = """import ctypes, os, sys, cu
print(cu.count(), os.environ.get("CUDA_VISIBLE_DEVICES"), flush=True)
for line in sys.stdin:
    print(eval(line), flush=True)
"""
RETAIN = "cu.call('cuDevicePrimaryCtxRetain', ctypes.byref(ctypes.c_void_p()), {})"


def start(lab, *options):
    """Returns a script that evaluates its input. Its `view` says which GPUs it sees."""
    (lab.folder / "script.py").write_text(SCRIPT)
    lab.daemon.env["REITOS_PYTHON"] = str(VENV / "bin/python")
    script = lab.start("run", *options, "script.py", cwd=lab.folder, stdin=subprocess.PIPE)
    script.view = script.stdout.readline().strip()
    return script


def send(script, expression):
    print(expression, file=script.stdin, flush=True)


def evaluate(script, expression):
    send(script, expression)
    return script.stdout.readline().strip()


def await_queue(script):
    assert any("Waiting" in line for line in script.stderr)


def finish(script):
    _, errors = script.communicate(timeout=DEADLINE)
    assert script.returncode == 0, errors
    return errors


@pytest.mark.quick_with_broker
def test_an_idle_notebook_makes_way(gpu_lab):
    lab = gpu_lab(shared=True)
    notebook = lab.notebook("p = cu.put(b'idle', 90)")
    script = start(lab, "--resume")
    assert evaluate(script, "cu.get(cu.put(b'mine', 80))") == "mine"
    finish(script)
    assert notebook.text("print(cu.get(p))") == "idle"


def test_it_sees_all_gpus_and_leases_those_that_it_uses(gpu_lab):
    lab = gpu_lab(gpus=2)
    finish_cell = lab.occupy(lab.notebook())
    script = start(lab)
    assert script.view == "2 None"
    assert evaluate(script, RETAIN.format(1)) == "None"
    send(script, RETAIN.format(0))
    await_queue(script)
    finish_cell()
    assert script.stdout.readline() == "None\n"
    finish(script)

    lab.daemon.env["CUDA_VISIBLE_DEVICES"] = "1"
    script = start(lab)
    assert script.view == "1 1"
    assert evaluate(script, "cu.get(cu.put(b'mine'))") == "mine"
    assert script.pid in lab.cuda.processes(1)
    assert any(name.startswith("exec:run:") for name in lab.tenants())
    finish(script)


@pytest.mark.extended
def test_signals_end_its_first_wait(gpu_lab):
    lab = gpu_lab()
    finish_cell = lab.occupy(lab.notebook())
    for number in signal.SIGINT, signal.SIGTERM:
        script = start(lab, "--resume")
        send(script, "cu.put(b'mine')")
        await_queue(script)
        script.send_signal(number)
        script.communicate(timeout=DEADLINE)
        assert script.returncode != 0
    finish_cell()


def test_a_queue_that_has_ended_fails_no_script(gpu_lab):
    lab = gpu_lab()
    early = start(lab)
    if lab.broker:
        lab.broker.kill()
    else:
        lab.daemon.stop()
    assert evaluate(early, "cu.get(cu.put(b'mine'))") == "mine"
    assert "continu" in finish(early)
    late = start(lab)
    assert evaluate(late, "cu.get(cu.put(b'mine'))") == "mine"
    finish(late)


def test_a_paused_script_outlives_the_queue(gpu_lab):
    lab = gpu_lab(shared=True, lend_preempt=1)
    script = start(lab)
    address = evaluate(script, "cu.put(b'mine', 80)")
    notebook = lab.notebook("p = cu.put(b'cell', 90)")
    assert script.pid not in lab.cuda.processes(0)
    os.kill(int(notebook.text("print(os.getppid())")), signal.SIGKILL)
    assert evaluate(script, f"cu.get({address})") == "mine"
    finish(script)


def test_a_lease_of_cores(gpu_lab):
    lab = gpu_lab()
    first = start(lab, "--need", "cpu=1")
    assert evaluate(first, "cu.get(cu.put(b'mine')), len(os.sched_getaffinity(0))") == "('mine', 1)"
    second = lab.start("run", "--need", f"cpu={len(os.sched_getaffinity(0))}", lab.folder / "cu.py")
    await_queue(second)
    finish(first)
    finish(second)
    wait_until(lambda: not lab.states(), "the leases to end")
    for request in "gpu=1", "cpu=60000", "cpu", "":
        refused = lab.start("run", "--need", request, lab.folder / "cu.py")
        assert "--need" in refused.communicate(timeout=DEADLINE)[1]
        assert refused.returncode == 2
