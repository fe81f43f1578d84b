"""A notebook's PyTorch memory is offloaded where the driver cannot checkpoint it. The GPUs are doubles."""

import pytest

from aside_lab import NO_CHECKPOINTS
from long_cells import pause
from offload_lab import GPU_MIB, OffloadLab
from waiting import wait_until

HANDOVERS = [2, pytest.param(50, marks=pytest.mark.extended)]
SETUP = "import torch, training\nmodel = training.Model(140)"
LOOP = "while training.report():\n    model.step()\nprint(model.check())"
GUARDED_LOOP = """
try:
    while True:
        try:
            training.report()
            model.step()
        except ValueError:
            pass
finally:
    print("left")
"""
PARKING = {"REITOS_STATE_AUTOSAVE": "0.5"}  # the loop is then found before the first turn ends
PATIENT = "__import__('sys').modules['reitos.state.common.timers'].timers.parking_reach_s = 30"
# The timer's calls can reach the main thread just after it has left the boundary.
LATE_POLL = """
from reitos.autosave.saving.running_cell import RunningCell
def guarded_and_polled(self, action, guarded=RunningCell._guarded):
    guarded(self, action)
    if self.parking.interrupt and not self._activity.is_busy:
        self.schedule.parking = True
        self._on_poll(0.0)
        self.schedule.parking = False
        self._stop_tracing_unless_due()
RunningCell._guarded = guarded_and_polled
"""
IDLE_CHILD = """
import subprocess, sys
source = "import training; m = training.Model(20); m.step(); print(flush=True); input(); print(m.check())"
child = subprocess.Popen([sys.executable, "-c", source], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
child.stdout.readline()
"""
SURROUNDINGS = """
import ctypes, sqlite3, threading
database = sqlite3.connect("log.db")
database.execute("create table steps (number)")
database.execute("insert into steps values (0)")
other = training.Model(4)
def keep_busy():
    while training.report("thread"):
        other.step()
thread = threading.Thread(target=keep_busy)
thread.start()
source, target = torch.arange(8).cuda(), torch.zeros(8, dtype=torch.long).cuda()
graph = torch.cuda.CUDAGraph()
with torch.cuda.graph(graph, capture_error_mode="thread_local"):
    target.copy_(source)
text = torch.tensor(list(b"kept"), dtype=torch.uint8).cuda()
address = text.data_ptr()
"""
AFTERWARDS = """
thread.join()
graph.replay()
print(other.check(), target.cpu().tolist() == list(range(8)), cu.get(address), database.in_transaction)
"""


@pytest.fixture
def offload_lab(gpu_lab, tmp_path):
    return lambda **options: OffloadLab(gpu_lab, tmp_path, **options)


def train(lab, *cells, loop=LOOP):
    trainer = lab.lab.notebook(SETUP, *cells)
    cell = trainer.c.execute_async(loop)
    lab.await_steps()
    return trainer, cell


def finish(lab, trainer, cell):
    lab.stop()
    result = trainer.collect(cell)
    assert result.text == "exact\n", result.reply


@pytest.mark.quick_with_broker
@pytest.mark.parametrize("times", HANDOVERS)
def test_a_cell_keeps_its_process_and_all_that_refers_to_its_memory(offload_lab, times):
    lab = offload_lab()
    trainer, cell = train(lab, SURROUNDINGS)
    lab.hand_over(times, "step", "thread")
    finish(lab, trainer, cell)
    assert trainer.text(AFTERWARDS) == "exact True kept True"


def test_expandable_segments_are_offloaded_and_can_be_freed_afterwards(offload_lab):
    lab = offload_lab(env={"PYTORCH_CUDA_ALLOC_CONF": "expandable_segments:True"})
    trainer, cell = train(lab)
    lab.hand_over(2)
    finish(lab, trainer, cell)
    assert trainer.text("print(torch.cuda.memory_snapshot()[0]['is_expandable'])") == "True"
    trainer.run("del model\ntorch.cuda.empty_cache()")
    assert lab.used_mib() < 50


def test_an_idle_notebook_is_offloaded_instead_of_restarted(offload_lab):
    # The shim assumes contexts of this size until NVML has measured them, so what fits does not depend on when.
    lab = offload_lab(knobs={**NO_CHECKPOINTS, "context_mib": GPU_MIB // 16})
    trainer = lab.lab.notebook(SETUP, "model.step()")
    pid = trainer.text("print(os.getpid())")
    lab.borrow()
    assert lab.lab.tenants()[trainer.kid]["state"] == "swapped"
    assert trainer.text("print(model.check())") == "exact"
    assert trainer.text("print(os.getpid())") == pid

    lab.borrow(mib=GPU_MIB - 20)  # that does not fit beside the notebook's context
    assert trainer.text("print(model.check())") == "exact"
    assert trainer.text("print(os.getpid())") != pid
    assert lab.cuda.shortages() == 0


def test_a_training_goes_on_if_its_memory_cannot_be_copied(offload_lab):
    lab = offload_lab()
    trainer, cell = train(lab)
    lab.cuda.set(copy_error=304)
    request = lab.student.c.execute_async("cu.free(cu.put(b'mine', 160))")
    wait_until(lambda: "cannot offload" in lab.log(), "the attempt to fail", details=lab.log)
    lab.await_steps()
    lab.cuda.set(copy_error=0)
    assert lab.student.collect(request).status == "ok"
    finish(lab, trainer, cell)


def test_a_parked_training_does_not_wait_for_an_idle_child(offload_lab):
    lab = offload_lab(env=PARKING)
    trainer, cell = train(lab, IDLE_CHILD, PATIENT)
    lab.await_savepoint()
    lab.hand_over(1)
    finish(lab, trainer, cell)
    assert trainer.text("print(child.communicate(b'\\n')[0].split())") == "[b'exact']"


@pytest.mark.parametrize("place", ["boundary", "cuda-call"])
def test_a_training_waits_for_its_memory_and_can_be_interrupted_meanwhile(offload_lab, place):
    lab = offload_lab(env=PARKING if place == "boundary" else {"REITOS_STATE_AUTOSAVE": "0"})
    trainer, cell = train(lab, PATIENT, LATE_POLL, loop=GUARDED_LOOP)
    if place == "boundary":
        lab.await_savepoint()
    lab.keep_away()
    trainer.server.api("POST", f"api/kernels/{trainer.kid}/interrupt", expect=204)
    result = trainer.collect(cell)
    assert (result.reply["ename"], result.text) == ("KeyboardInterrupt", "left\n")
    lab.cuda.set(foreign_mib={})
    assert trainer.text("print(torch.equal(model.weights[4:].cpu(), model.expected[4:]))") == "True"


def test_a_training_is_paused_without_its_memory_and_continues_after_a_kill(offload_lab):
    lab = offload_lab(env=PARKING)
    trainer, cell = train(lab, "small = torch.arange(8).cuda()", PATIENT,
                          loop=LOOP.replace("model.step()", "model.step()\n    small.copy_(small.cpu() + 1)"))
    lab.await_savepoint()
    lab.keep_away()
    assert pause(trainer, cell).reply["ename"] == "CellPaused"
    trainer.kill(int(lab.pids()[-1]))
    lab.cuda.set(foreign_mib={})
    cell = trainer.c.execute_async("%reitos continue")
    lab.await_steps()
    lab.stop()
    assert "exact" in trainer.collect(cell).text
    assert trainer.text("print(small.cpu()[0].item() == model.steps)") == "True"


def test_memory_that_another_process_has_opened_stays(offload_lab):
    lab = offload_lab()
    importer = ("import cu, sys; cu.put(b''); c = cu.c\n"
                "class Handle(c.Structure): _fields_ = [('bytes', c.c_ubyte * 64)]\n"
                "cu.call('cuIpcOpenMemHandle_v2', c.byref(p := c.c_uint64()), "
                "Handle.from_buffer_copy(bytes.fromhex(sys.argv[1])), 1)\n"
                "cu.get(p.value + (20 << 20) - 4)\ncu.call('cuIpcCloseMemHandle', p)\nprint('opened')")
    trainer = lab.lab.notebook(SETUP, "model.step()", "shared = training.Model(20)\nshared.step()")
    assert trainer.text(
        "import subprocess, sys\nhandle = cu.c.create_string_buffer(64)\n"
        "cu.call('cuIpcGetMemHandle', handle, cu.c.c_uint64(shared.weights.data_ptr()))\n"
        f"print(subprocess.check_output([sys.executable, '-c', {importer!r}, handle.raw.hex()]))"
    ) == "b'opened\\n'"
    contexts = 2 * 8
    lab.borrow(214)  # it just fits beside the shared block
    assert 20 + contexts <= lab.used_mib() <= 256 - 214 and "asked to leave" not in lab.log()
    assert trainer.text("print(model.check(), shared.check())") == "exact exact"
    lab.student.c.execute_async("cu.put(b'mine', 230)")  # it would fit beside the contexts alone
    wait_until(lambda: "asked to leave" in lab.log(), "a demand for more than can move", details=lab.log)


def test_a_request_for_the_whole_gpu_ends_the_process_instead(offload_lab):
    lab = offload_lab(env={"REITOS_STATE_AUTOSAVE": "0.5"})
    trainer, cell = train(lab, "import sys",
                          "sys.modules['reitos.state.common.timers'].timers.rehearsal_after_s = 0")
    lab.borrow(request="%%reitos gpu=1\n")
    lab.await_steps()
    assert len(set(lab.pids())) == 2 and "offloading" not in lab.log()
    finish(lab, trainer, cell)


def test_nothing_is_replaced_where_it_is_turned_off(offload_lab):
    lab = offload_lab(knobs={"trace": True}, env={"REITOS_GPU_OFFLOAD": "off"})
    lab.lab.notebook(SETUP)
    assert "cuMemAlloc_v2" in lab.cuda.calls() and "cuMemCreate" not in lab.cuda.calls()
