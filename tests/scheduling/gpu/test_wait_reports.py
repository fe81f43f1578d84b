"""What a waiting cell, `reitos usage` and `reitos devices` say about waiting. The GPUs are doubles."""

import getpass
import re
import time

import pytest
from aside_lab import NO_CHECKPOINTS
from cuda_double import MIB
from daemon import VENV
from gpu_lab import await_notice
from offload_lab import OffloadLab
from waiting import DEADLINE, code_waiting_for, wait_until

pytestmark = pytest.mark.quick_with_broker

# Each process that imports this module waits for as long as the file `slow` exists.
SLOW_IMPORT = """import os, time
while os.path.exists(os.path.join(os.path.dirname(__file__), "slow")):
    time.sleep(0.01)
"""


def reported_wait(lab, notebook):
    """Returns the seconds in the report of whoever schedules the GPUs."""
    report = (lab.broker or lab).json("usage", "--by", "kernel")
    return sum(row["waited_seconds"] for row in report["rows"] if row["kernel"] == notebook.kid)


def test_a_waiting_cell_names_an_idle_hold_and_its_end(gpu_lab):
    lab = gpu_lab(shared=True)
    holder, waiter = lab.notebook("%reitos hold 10m gpu=1"), lab.notebook()
    wait_until(lambda: lab.states() == ["idle"], "the hold to be idle")
    cell = waiter.c.execute_async("cu.put(b'mine')")
    notice = await_notice(waiter, "is held by")
    name = getpass.getuser() if lab.broker else holder.name
    line = rf"GPU 0 is held by {name} until (\d\d:\d\d) UTC \(%reitos hold\), although no cell runs\."
    found = re.search(line, notice)
    assert found and "Starts in" not in notice, notice
    [until] = [loan["until"] for loan in lab.json("devices")["loans"] if loan["until"]]
    assert found[1] == until[11:16]
    holder.run("%reitos hold off")
    assert waiter.collect(cell).status == "ok"


def test_the_wait_for_more_memory_is_counted(gpu_lab):
    lab = gpu_lab(shared=True)
    holder, waiter = lab.notebook(), lab.notebook()
    finish = lab.occupy(holder, mib=80)
    cell = waiter.c.execute_async("cu.put(b'fits'); cu.put(b'more', 60)")
    await_notice(waiter, "of GPU memory")
    wait_until(lambda: reported_wait(lab, waiter) > 1, "the running wait in the report")
    finish()
    assert waiter.collect(cell).status == "ok"
    wait_until(lambda: not {"waits", "runs"} & set(lab.states()), "the leases to end")
    assert reported_wait(lab, waiter) > 1


def test_a_restart_after_an_eviction_is_shown_and_counted(gpu_lab):
    lab = gpu_lab(shared=True, knobs=NO_CHECKPOINTS)
    (lab.folder / "slow_import.py").write_text(SLOW_IMPORT)
    evicted = lab.notebook("import slow_import; cu.put(b'mine', 60)")
    lab.notebook("cu.free(cu.put(b'huge', 100))")
    before = reported_wait(lab, evicted)
    (lab.folder / "slow").touch()
    sent = time.monotonic()
    cell = evicted.c.execute_async("slow_import.os; cu.put(b'mine')")
    notice = await_notice(evicted, "Restarting the kernel")
    assert "Starts in" not in notice
    (lab.folder / "slow").unlink()
    assert await_notice(evicted, "Waited").endswith(" s for the GPU in total.")
    assert evicted.collect(cell).status == "ok"
    # The notice appears only after 0.3 s.
    wait_until(lambda: reported_wait(lab, evicted) - before > 0.3, "the restart in the report")
    assert reported_wait(lab, evicted) - before < time.monotonic() - sent


def test_devices_shows_what_is_offloaded_and_the_time_lost(gpu_lab, tmp_path):
    room = OffloadLab(gpu_lab, tmp_path)
    lab = room.lab
    trainer = lab.notebook("import torch, training\nmodel = training.Model(140)")
    cell = trainer.c.execute_async("while training.report():\n    model.step()")
    room.await_steps()
    assert lab.tenants()[trainer.kid]["offloaded"] == 0
    finish = lab.occupy(room.student, mib=160)
    wait_until(lambda: re.search(r"paused .* \d+ s \(\d+%\)", lab.text("devices")), "the loss")
    offloaded = lab.tenants()[trainer.kid]["offloaded"]
    assert offloaded == (140 + 160 + 2 * 8) * MIB - lab.cuda.used()  # a context takes 8 MiB
    assert f"paused, {offloaded >> 20} MiB on the host" in lab.text("devices")
    room.stop()
    finish()
    assert trainer.collect(cell).status == "ok"


@pytest.mark.extended  # if the cell is paused first, its lease lasts another 30 s
def test_a_cell_keeps_one_row_and_its_loss_when_its_lease_lapses(gpu_lab, tmp_path):
    room = OffloadLab(gpu_lab, tmp_path, env={"REITOS_STATE_AUTOSAVE": "0"})
    lab = room.lab
    trainer = lab.notebook("import torch, training\nmodel = training.Model(140)")

    def rows():
        return [row for row in lab.json("devices")["loans"] if row["kernel"] == trainer.kid]

    def await_state(state):
        return wait_until(lambda: [row for row in rows() if row["state"] == state], state, details=room.log)[0]

    # The evaluation makes no CUDA call for longer than a lease may be idle while others wait.
    cell = trainer.c.execute_async("while training.report():\n    model.step()\n"
                                   "time.sleep(2.5); training.report('evaluating')\n"
                                   f"{code_waiting_for(tmp_path / 'evaluated')}model.step()\n"
                                   f"{code_waiting_for(tmp_path / 'ended')}")
    room.await_steps()
    finish = lab.occupy(room.student, mib=160, frees=True)
    wait_until(lambda: await_state("paused")["lost_seconds"] > 2, "a loss")
    finish()
    room.await_steps()
    lost = await_state("runs")["lost_seconds"]

    room.stop()
    wait_until(lambda: room.pids("evaluating"), "the evaluation")
    finish = lab.occupy(room.student, mib=160, frees=True)
    await_state("left")
    assert f"idle, {lab.tenants()[trainer.kid]['offloaded'] >> 20} MiB on the host" in lab.text("devices")
    (tmp_path / "evaluated").touch()
    assert await_state("waits")["lost_seconds"] >= lost
    assert len(rows()) == 1 and re.search(r"waiting, .* \d+ s \(\d+%\)", lab.text("devices"))
    finish()
    (tmp_path / "ended").touch()
    assert trainer.collect(cell).status == "ok"

    finish = lab.occupy(trainer)
    assert await_state("runs")["lost_seconds"] < lost  # another cell
    finish()


@pytest.mark.parametrize(("words", "name"), [(["train.py"], "train.py"),
                                             (["--", VENV / "bin/python", "train.py"], "train")])
def test_a_waiting_cell_names_a_script(gpu_lab, tmp_path, words, name):
    lab = gpu_lab(shared=True)
    (tmp_path / "train.py").write_text("import cu, os, time\np = cu.put(b'busy', 80)\nprint(flush=True)\n"
                                       "while not os.path.exists('enough'): cu.get(p); time.sleep(0.01)")
    waiter = lab.notebook()
    script = lab.start("run", "--resume", *words, cwd=tmp_path)
    try:
        script.stdout.readline()
        cell = waiter.c.execute_async("cu.put(b'mine', 60)")
        notice = await_notice(waiter, "is in use by")
    finally:
        (tmp_path / "enough").touch()
        script.communicate(timeout=DEADLINE)
    assert f"GPU 0 is in use by {getpass.getuser() if lab.broker else name}." in notice
    assert waiter.collect(cell).status == "ok"
