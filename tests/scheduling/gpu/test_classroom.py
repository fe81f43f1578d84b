"""Students beside a PyTorch training that fills a GPU double, whose driver refuses checkpoints."""

import pytest

from offload_lab import GPU_MIB, OffloadLab
from waiting import wait_until

CONTEXT_MIB = 8  # half of what is assumed until a context has been measured
ROOMY_MIB = GPU_MIB - 2 * CONTEXT_MIB - 2  # a training that leaves room for one more context
LOOP = "while training.report():\n    weights[0].copy_(weights[0].cpu() + 1)"
LOG_FILE = "import logging\nlogging.basicConfig(filename='notes.log')"
FREE = """
cu.call('cuMemGetInfo_v2', cu.c.byref(free := cu.c.c_size_t()), cu.c.byref(total := cu.c.c_size_t()))
nvml, memory = cu.c.CDLL('libnvidia-ml.so.1'), (cu.c.c_uint64 * 3)()
nvml.nvmlDeviceGetHandleByIndex_v2(0, cu.c.byref(gpu := cu.c.c_void_p()))
nvml.nvmlDeviceGetMemoryInfo(gpu, memory)
print(free.value >> 20, total.value >> 20, memory[1] >> 20)"""


def tensor(mib):
    return f"torch.empty({mib}, 1 << 18, device='cuda')"


@pytest.fixture
def classroom(gpu_lab, tmp_path):
    def start(*cells, **options):
        lab = OffloadLab(gpu_lab, tmp_path, **options)
        trainer = lab.lab.notebook(f"import torch, training\nweights = {tensor(ROOMY_MIB)}", *cells)
        trainer.c.execute_async(LOOP)
        lab.await_steps()
        return lab
    return start


@pytest.mark.quick_with_broker
def test_a_student_keeps_its_process_and_graph_and_the_training_most_of_its_memory(classroom):
    lab = classroom(lend_preempt=3)
    student = lab.student
    pid = student.text(f"import torch\ndata = {tensor(20)}\nlayer = torch.nn.Linear(4, 1)\n"
                       "loss = layer(torch.ones(4)).sum()\nprint(os.getpid())")
    for _ in range(3):
        lab.await_steps()
        student.run("data[0].copy_(torch.ones(1 << 18));")
        assert lab.used_mib() > GPU_MIB - 40
    lab.await_steps()
    assert student.text("loss.backward()\nprint(os.getpid())") == pid
    assert len(set(lab.pids())) == 1 and lab.cuda.shortages() == 0


def test_a_training_returns_beside_a_student_that_cannot_exit_or_is_still_busy(classroom):
    lab = classroom()
    lab.student.run(LOG_FILE)
    lab.borrow(mib=8)
    lab.await_steps()
    used, done = lab.cues / "used", lab.cues / "done"
    cell = lab.student.c.execute_async(f"cu.free(cu.put(b'mine', 8))\nopen({str(used)!r}, 'w').close()\n"
                                       f"while not os.path.exists({str(done)!r}): time.sleep(0.01)")
    wait_until(used.exists, "the student's GPU work", details=lab.log)
    lab.await_steps()
    done.touch()
    assert lab.student.collect(cell).status == "ok"
    assert len(set(lab.pids())) == 1


@pytest.mark.extended
def test_a_cell_that_needs_the_context_of_an_offloaded_training_waits_for_it(classroom):
    lab = classroom("import sys",
                    "sys.modules['reitos.state.common.timers'].timers.rehearsal_after_s = 0",
                    env={"REITOS_STATE_AUTOSAVE": "0.5"})
    lab.student.run(f"cu.free(cu.put(b'some', 30))\ncu.free(cu.put(b'all', {GPU_MIB - CONTEXT_MIB - 2}))")
    lab.await_steps()
    assert len(set(lab.pids())) == 2 and "offloading" in lab.log()


@pytest.mark.parametrize("contexts, expected", [(0, "1006 1024 1006"), (4, "973 991 973")])
def test_memory_queries_leave_room_for_idle_contexts(gpu_lab, contexts, expected):
    lab = gpu_lab(shared=True, knobs={"memory_mib": 1024}, gpu_idle_contexts=contexts)
    notebook = lab.notebook("cu.put(b'data', 10)")
    wait_until(lambda: notebook.text(FREE) == expected, "the context to be measured",
               details=lambda: notebook.text(FREE))
    notebook.run("cu.put(b'rest', 1000)")  # the room is only advice
