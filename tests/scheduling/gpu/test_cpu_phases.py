"""A kernel's CPU work goes on while it is offloaded, and keeps nobody off the GPU. The GPUs are doubles."""

from offload_lab import OffloadLab
from waiting import wait_until

NO_SAVES = {"REITOS_STATE_AUTOSAVE": "0"}
SETUP = "import torch, training\nmodel = training.Model(200)\nmodel.step()"


def test_a_cell_starts_while_its_kernel_is_being_offloaded(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path, env=NO_SAVES)
    owner = lab.lab.notebook("%reitos off", SETUP)  # a save would make the next cell wait
    lab.cuda.set(link_ms_per_gib=1_000_000)  # the copies would take minutes
    request = lab.student.c.execute_async("cu.free(cu.put(b'mine', 160))")
    wait_until(lambda: "offloading GPU memory" in lab.log(), "the copies to start", details=lab.log)
    assert owner.text("print(model.steps)") == "1"
    assert "has been offloaded" not in lab.log() and "cannot offload" not in lab.log()
    lab.cuda.set(link_ms_per_gib=0)
    assert lab.student.collect(request).status == "ok"
    assert owner.text("print(model.check())") == "exact"


def test_a_cpu_phase_ends_the_lease_if_others_wait(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path, env=NO_SAVES, lend_preempt=3600)
    owner = lab.lab.notebook(SETUP)
    cell = owner.c.execute_async("model.step()\nwhile training.report(): pass\nprint(model.check())")
    lab.await_steps()
    lab.borrow()
    lab.await_steps()
    lab.stop()
    assert owner.collect(cell).text == "exact\n"
    held = [entry["held"] for entry in lab.lab.usage_entries() if entry["kernel"] == owner.kid]
    assert held and max(held) < 30, "the lease lasted until the timeout of an uncontended one"
