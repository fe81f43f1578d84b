"""GPU tensors are saved without host copies. The GPU is a test double, whose memory is the process's own."""

import re
from pathlib import Path

import pytest
from cuda_double import ML_PYTHON, CudaDouble
from daemon import Daemon
from gpu_lab import GpuLab
from live_notebook import Notebook
from waiting import DEADLINE, scaled, wait_until

KEEPER = "__import__('sys').modules['reitos.kernel.current'].keeper"
# `hidden` reaches the second tensor in a way that no save can see.
TENSORS = """import torch, weakref
def pattern(start): return torch.arange(start, start + 5_000_001, dtype=torch.int32)
first, second = pattern(0).cuda(), pattern(1).cuda()
hidden = id(second)
def find(): return __import__('ctypes').cast(hidden, __import__('ctypes').py_object).value
def start_of(tensor):
    host = tensor.cpu()
    return int(host[0]) if torch.equal(host, pattern(int(host[0]))) else 'damaged'"""


@pytest.fixture(scope="module")
def shared_lab(tmp_path_factory, brokered):
    env = {"REITOS_SNAPSHOT_MIB": "2", "REITOS_STATE_LOOK": "600"}
    lab = GpuLab(tmp_path_factory.mktemp("gpu"), torch=True, env=env, brokered=brokered)
    yield lab
    lab.close()


@pytest.fixture
def lab(shared_lab):
    yield shared_lab
    shared_lab.stop_kernels()


def crash(nb):
    pid = nb.pid()
    nb.calm(compared=False)
    nb.kill(pid)


def test_gpu_and_host_data_are_staged_and_never_cloned(lab):
    a = lab.notebook(f"import os, reitos; del os.environ['REITOS_SNAPSHOT_MIB']\n{TENSORS}")
    version, *plans = a.text(f"""def plan():
    snapshot = {KEEPER}.saver.streaming.snapshot
    return any(snapshot.cloned), snapshot.staged > 64 << 20
host = [pattern(i) for i in range(4)]
print(reitos.savepoint(), *plan(), end=' ')
first.copy_(pattern(5)); second.copy_(pattern(6)); host[0] += 7; host[1] += 7
reitos.savepoint(0); print(*plan())
first.copy_(pattern(0)); del host""").split()
    assert plans == ["False", "True"] * 2
    a.calm(compared=False)
    a.run(f"%reitos checkout {int(version) + 1}")
    assert a.text("print(*map(start_of, (first, second, *host)))") == "5 6 7 8 2 3"


def test_savepoints_in_a_loop_read_straight_into_the_staging_area(lab):
    a = lab.notebook(f"import os, reitos; del os.environ['REITOS_SNAPSHOT_MIB']\n{TENSORS}")
    version, windows, has_failed = a.text(f"""from reitos.state.pytorch import device_memory, page_locks
from reitos import _state
_state.hold_staging(80 << 20, 1 << 40)
while (area := _state.staging_area())[2] and area[3] < area[1]: __import__('time').sleep(0.001)
changes, more = {KEEPER}.changes, [pattern(0).cuda(), pattern(0).cuda()]
device_memory.window.cache_clear()
changes.rewritten = b''
for start in 5, 10:
    for i, tensor in enumerate([first, second, *more]): tensor.copy_(pattern(start + i))
    reitos.savepoint()
changes.rewritten, windows = None, device_memory.window.cache_info().misses
first.copy_(pattern(5)); del changes
print(reitos.savepoint(), windows, page_locks._has_failed)""").split()
    assert (windows, has_failed) == ("0", "False")
    a.calm(compared=False)
    a.run(f"%reitos checkout {version}")
    assert a.text("print(*map(start_of, (first, second, *more)))") == "5 11 12 13"


def test_gpu_changes_in_a_withdrawn_savepoint_reach_the_next(lab):
    a = lab.notebook(f"import os, reitos; del os.environ['REITOS_SNAPSHOT_MIB']\n{TENSORS}")
    a.run(f"""def defer():
    keeper = {KEEPER}
    record = keeper.cells.savepoint_record()
    record.autosave = record.may_defer = record.replaces_deferred = True
    keeper.saver.state.note_code('first')
    keeper.saver.save(record)
    assert keeper.queue.deferred and (not keeper.queue.is_replacing or keeper.queue.end_replacement(True))
more = [pattern(i).cuda() for i in range(4)]
find().copy_(pattern(7)); defer()
first.copy_(pattern(5)); defer()""")
    crash(a)
    assert a.text("print(*map(start_of, (first, second, *more)))") == "5 7 0 1 2 3"


def test_saves_do_not_need_a_released_gpu(lab):
    a = lab.notebook(TENSORS, "find().copy_(pattern(2));")
    a.calm(compared=False)
    finish = lab.occupy(lab.notebook())
    copied = lab.cuda.bytes_to_host()
    a.run("model = {'a': first, 'b': second[0:]}; del first, second")
    assert "NOT" not in a.calm(compared=False) and lab.states() == ["runs"]
    assert lab.cuda.bytes_to_host() - copied < 1 << 20
    crash(a)
    finish()
    assert a.text("print(start_of(model['a']), start_of(model['b']), model['a'].device)") == "0 2 cuda:0"

    finish = lab.occupy(lab.notebook())  # and again in the restored process
    a.run("third = model.pop('b')")
    assert "NOT" not in a.calm(compared=False) and lab.states() == ["runs"]
    finish()
    a.run("model['a'].copy_(pattern(3));")
    crash(a)
    assert a.text("print(start_of(model['a']), start_of(third))") == "3 2"


def test_complete_save_queues_in_the_background(lab):
    """After a failed save the next one needs all data, which is only on the GPU."""
    a = lab.notebook(TENSORS)
    pid = a.pid()
    a.calm(compared=False)
    finish = lab.occupy(lab.notebook())
    a.run(f"{KEEPER}.changes.forget()")
    assert "the save is waiting for the GPU" in a.shown(a.run("later = 1"))
    wait_until(lambda: lab.states() == ["runs", "waits"], "the save to queue")
    finish()
    wait_until(lambda: not a.file("began.deferred").exists(), "the save")
    a.calm(compared=False)
    a.kill(pid)
    assert a.text("print(start_of(first), start_of(second), later)") == "0 1 1"


def peak_mib(pid):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


@pytest.mark.parametrize("mib", [256, pytest.param(4200, marks=pytest.mark.extended)])
def test_size_is_not_limited_and_takes_no_host_memory(tmp_path, mib):
    """Without the gate. Untouched memory of the double is not resident, so the peak shows any host copy."""
    cuda = CudaDouble(tmp_path, memory_mib=2 * mib)
    daemon = Daemon(python=ML_PYTHON, spares=0, env={**cuda.env, "REITOS_SNAPSHOT_MIB": "16"})
    try:
        nb = Notebook(daemon.start())
        nb.run("import reitos, torch; ends = torch.tensor([7, 8], dtype=torch.uint8).cuda()", timeout=DEADLINE)
        pid = nb.pid()
        before = peak_mib(pid)
        nb.run(f"x = torch.empty({mib} << 20, dtype=torch.uint8, device='cuda')\n"
               "x[:2].copy_(ends); x[-2:].copy_(ends); reitos.savepoint(170)", timeout=scaled(170))
        assert "not saved" not in nb.calm() and peak_mib(pid) - before < 100
        nb.kill(pid)
        assert nb.run("print(x.device, len(x) >> 20, x[:2].tolist(), x[-2:].tolist())",
                      timeout=scaled(170)).text == f"cuda:0 {mib} [7, 8] [7, 8]\n"
    finally:
        daemon.close()
