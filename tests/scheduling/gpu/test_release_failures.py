"""Each failure of a checkpoint leads to the next fallback. The fixture checks that no GPU is granted twice."""

import contextlib
import os
import signal
from pathlib import Path

import pytest
from gpu_lab import await_notice
from variations import without_broker
from waiting import wait_until

USE = "print(cu.get(cu.put(b'mine')))"


def holder(lab, *cells):
    notebook = lab.notebook("p = cu.put(b'held'); x = 42", *cells)
    pid = notebook.pid()
    notebook.calm()
    return notebook, pid


@pytest.mark.parametrize(("knobs", "notice"), [
    pytest.param({"lock": "hang"}, "did not answer in time", marks=pytest.mark.extended),
    ({"checkpoint": "refuse"}, "release or change devices"),
    pytest.param({"checkpoint": "hang"}, "did not answer in time", marks=pytest.mark.extended),
    ({"checkpoint": "fail"}, "GPU state was lost"),
    pytest.param({"checkpoint": "crash"}, "crashed", marks=pytest.mark.extended),
], ids=str)
def test_failed_checkpoint_falls_back_to_saved_state(gpu_lab, knobs, notice):
    lab = gpu_lab(knobs=knobs, gpu_checkpoint_timeout=3)
    a, pid = holder(lab)
    assert lab.notebook().text(USE) == "mine"
    result = a.run("print(x)")
    assert result.text == "42\n" and notice in a.shown(result)
    assert "out of memory" not in a.shown(result)
    assert a.pid() != pid and lab.cuda.checkpoints() == 0


def test_a_checkpoint_that_exceeds_host_memory_is_not_attempted(gpu_lab):
    host_mib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") >> 20
    lab = gpu_lab(knobs={"memory_mib": 2 * host_mib})
    a, pid = holder(lab, f"for _ in range(16): cu.put(b'x', {host_mib // 16})")
    assert lab.notebook().text(USE) == "mine"
    result = a.run("print(x)")
    assert result.text == "42\n" and "release or change devices" in a.shown(result)
    assert a.pid() != pid and lab.cuda.attempts("lock") == 0


def kill_helper_during(lab, step):
    wait_until(lambda: lab.cuda.attempts(step), f"the {step}")
    for pid in lab.daemon.processes():
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(f"/proc/{pid}/exe").endswith("reitos-gpu-helper"):
                os.kill(pid, signal.SIGKILL)
                lab.cuda.set(**{step: None})
                return
    pytest.fail("no helper is running")


@pytest.mark.extended
def test_helper_killed_during_a_checkpoint(gpu_lab):
    lab = gpu_lab(knobs={"checkpoint": "hang"})
    (a, _), b = holder(lab), lab.notebook()
    cell = b.c.execute_async(USE)
    kill_helper_during(lab, "checkpoint")
    assert b.collect(cell).text == "mine\n"
    result = a.run("print(x)")
    assert result.text == "42\n" and "release or change devices" in a.shown(result)


@pytest.mark.extended
def test_helper_killed_during_a_restore(gpu_lab):
    lab = gpu_lab(knobs={"restore": "hang"})
    a, pid = holder(lab)
    lab.notebook(USE)
    cell = a.c.execute_async("print(cu.get(p))")
    kill_helper_during(lab, "restore")
    assert a.collect(cell).text == "held\n" and a.pid() == pid


@pytest.mark.quick_with_broker
def test_restore_without_device_memory_keeps_the_checkpoint(gpu_lab):
    lab = gpu_lab(knobs={"restore": 2})
    a, _ = holder(lab)
    lab.notebook(USE)
    assert "error 46" in a.run("cu.get(p)", "error").reply["evalue"]
    lab.cuda.set(restore=None)
    assert a.text("print(cu.get(p))") == "held"


def test_lost_gpu_moves_the_kernel_to_another(gpu_lab):
    lab = gpu_lab(gpus=2)
    a, _ = holder(lab)
    lab.notebook("%%reitos gpu=2\npass")
    lab.cuda.set(lost=[0])
    assert "GPU state was lost" in a.run("cu.get(p)", "error").reply["evalue"]
    assert a.text(f"{USE}; print(x)") == "mine\n42"
    assert lab.cuda.processes(1) == [a.pid()]


@without_broker  # a broker hides the cause from others
def test_kernel_that_cannot_release_is_reported_and_charged(gpu_lab):
    lab = gpu_lab(knobs={"checkpoint_api": False})
    a, _ = holder(lab, "g = (i for i in range(3) for _ in range(1))")

    def hours():
        rows = lab.json("usage", "--by", "notebook")["rows"]
        return next(row["device_hours"] for row in rows if row["notebook"] == a.name)

    before, b = hours(), lab.notebook()
    cell = b.c.execute_async(USE)
    assert "no checkpoint API" in await_notice(b, "g is not saved")
    assert "cannot release" in lab.text("devices")
    assert "g is not saved" in a.shown(a.run("del g"))
    assert b.collect(cell).text == "mine\n"
    wait_until(lambda: hours() > before, "the charge")


def test_foreign_process_can_be_ignored(gpu_lab):
    lab = gpu_lab(knobs={"nvml": {"pids:0": os.getpid()}},
                  gpu_ignore_processes=Path("/proc/self/comm").read_text().strip())
    assert lab.notebook().text(USE) == "mine"


@pytest.mark.quick_with_broker
def test_a_driver_that_damages_data_gets_no_kernel_and_is_reported_once(gpu_lab):
    lab = gpu_lab(knobs={"corrupt_restore": True})
    a, b = lab.notebook("x = 42"), lab.notebook()
    notice = a.shown(a.run(USE))
    assert "a restore changed the test data" in notice and ".fault" not in notice
    assert "GPU swapping is off" in notice and "Saving is not affected" in notice
    assert "swapping is off" not in b.shown(b.run(USE))
    assert a.text("print(x)") == "42" and lab.cuda.attempts("lock") == 0
