"""Kernels that exit to free their GPU context, for others or on request. The GPUs are doubles."""

from pathlib import Path

import pytest

from aside_lab import NO_CHECKPOINTS
from waiting import scaled, wait_until

# A trial restore sees no GPU. It cannot finish while the file exists.
HELD_TRIAL = '''
import os, time

def load(path):
    while os.environ.get("CUDA_VISIBLE_DEVICES") == "" and os.path.exists(path):
        time.sleep(0.02)
    return Held(path)

class Held:
    def __init__(self, path):
        self.path = path

    def __reduce__(self):
        return load, (self.path,)
'''
LEAVE_CONTEXT = "cu.free(cu.put(b'mine'))"
FILL_GPU = "cu.free(cu.put(b'mine', 116))"  # this does not fit beside another context
PID = "print(os.getpid())"


def start_student(lab):
    """Returns a notebook that has a context, and the file that holds up its trial restores."""
    (lab.folder / "held.py").write_text(HELD_TRIAL)
    hold = lab.folder / "hold"
    hold.touch()
    return lab.notebook(f"import held; value = held.Held({str(hold)!r})", LEAVE_CONTEXT), hold


def runs_trial(lab, notebook):
    return any(Path(lab.daemon.data).glob(f"**/{notebook.kid}/trial"))


@pytest.mark.quick_with_broker
def test_a_new_cell_withdraws_an_eviction(gpu_lab):
    lab = gpu_lab(shared=True, knobs=NO_CHECKPOINTS)
    (student, hold), other = start_student(lab), lab.notebook()
    pid = student.text(PID)
    request = other.c.execute_async(FILL_GPU)
    wait_until(lambda: runs_trial(lab, student), "the eviction")
    assert student.text(PID) == pid
    hold.unlink()
    assert other.collect(request).status == "ok"
    assert student.text(PID) != pid


def test_the_trial_restore_runs_before_anyone_waits(gpu_lab):
    lab = gpu_lab(shared=True, knobs=NO_CHECKPOINTS)
    first, other = lab.notebook(LEAVE_CONTEXT), lab.notebook()
    other.run(FILL_GPU)  # from now on, exits are to be expected
    assert first.model()["state"] == "asleep"
    student, hold = start_student(lab)
    wait_until(lambda: runs_trial(lab, student), "the trial of an idle kernel")
    pid = student.text(PID)  # the trial does not hold up a cell
    wait_until(lambda: runs_trial(lab, student), "the next trial")
    hold.unlink()
    wait_until(lambda: not runs_trial(lab, student), "the trial to end")
    hold.touch()  # another trial would never end
    other.run(FILL_GPU)
    assert student.text(PID) != pid


@pytest.mark.extended
def test_an_autograd_graph_prevents_an_eviction(gpu_lab):
    lab = gpu_lab(shared=True, torch=True, knobs=NO_CHECKPOINTS)
    student = lab.notebook("import torch\nloss = torch.nn.Linear(4, 1)(torch.ones(4)).sum()", LEAVE_CONTEXT)
    other = lab.notebook()
    request = other.c.execute_async(FILL_GPU)
    wait_until(lambda: "autograd graph" in lab.text("devices"), "the kernel to refuse")
    student.run("loss.backward()")
    assert other.collect(request).status == "ok"


@pytest.mark.extended
def test_an_unused_autograd_graph_does_not_block_others_for_ever(gpu_lab):
    lab = gpu_lab(shared=True, torch=True, knobs=NO_CHECKPOINTS)
    lab.notebook("import torch\nloss = torch.nn.Linear(4, 1)(torch.ones(4)).sum()", LEAVE_CONTEXT)
    lab.notebook().run(FILL_GPU, timeout=scaled(180))


@pytest.mark.parametrize("brokered", [False], ids=["local"])  # a broker shares the GPU
def test_release_frees_an_unshared_gpu_unless_something_would_be_lost(gpu_lab):
    lab = gpu_lab(shared=True, torch=True, lend_gpus=False)
    notebook = lab.notebook("import torch\nweights = torch.arange(3 << 20).cuda()\nlog = open('notes', 'w')")

    def read_gpu_bytes():
        status = notebook.server.api("GET", f"reitos/api/kernels/{notebook.kid}/status").json()
        return status["report"].get("gpu_bytes")

    wait_until(lambda: read_gpu_bytes() == 24 << 20, "the status to show the memory")
    process = notebook.text("import os; print(os.getpid())")
    refusal = notebook.collect(notebook.c.execute_async("%reitos release"))
    assert refusal.status == "error" and "file open for writing" in refusal.reply["evalue"]
    assert lab.cuda.used() > 24 << 20
    notebook.run("log.close()")
    notebook.run("%reitos release\nlog = open('notes', 'a')")  # the rest of the cell counts too
    notebook.run("log.write('kept'); log.close()")
    assert notebook.text("import os; print(os.getpid())") == process
    assert "sleeps" in notebook.text("%reitos release")

    def query_like_jupyterlab():
        request = notebook.c.request("reitos_stale_request", {"cells": []}, metadata={"reitos_no_wake": True})
        [reply] = notebook.collect(request).of("reitos_stale_reply")
        return reply["content"].get("ename")

    assert query_like_jupyterlab() == "KernelAsleep"  # its process has not ended yet
    wait_until(lambda: notebook.model()["state"] == "asleep" and not lab.cuda.used(), "the memory to be free")
    assert query_like_jupyterlab() == "KernelAsleep" and notebook.model()["state"] == "asleep"
    assert notebook.text("print(weights.device.type, int(weights.cpu()[-1]))") == f"cuda {(3 << 20) - 1}"
