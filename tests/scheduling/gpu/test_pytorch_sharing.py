"""Unmodified notebooks with the CUDA build of PyTorch, on test doubles. They compute where a test says so."""

import json

import pytest
from broker import BrokerClient
from daemon import REPO
from gpu_lab import GpuLab, await_notice
from plain_gpu import WEIGHTS, plain_lines
from variations import quick_and_extended, with_broker
from waiting import wait_until

HABITS = json.loads((REPO / "tests/lib/data/ml-habits.json").read_text())
COMPUTING = {"computes": True}
MODEL = """import os, torch
from torch import nn
torch.manual_seed(0)
device = 'cuda' if torch.cuda.is_available() else 'cpu'
model = nn.Sequential(nn.Linear(4, 8), nn.ReLU(), nn.Linear(8, 1))
model.register_buffer('table', torch.full((10 << 20,), os.getpid(), dtype=torch.int32))
mark = os.getpid()
model = model.to(device)
opt = torch.optim.AdamW(model.parameters())
X, y = torch.randn(16, 4).to(device), torch.randn(16, 1).to(device)"""
TRAIN = """for step in range(2):
    opt.zero_grad(); loss = nn.functional.mse_loss(model(X), y); loss.backward(); opt.step()"""
CHECK = """intact = bool((model.table.cpu() == mark).all())
print(model[0].weight.device, loss.device, intact, os.getpid() == mark)"""
REPORT = "print(weights(model))"
NO_GRAD = "with torch.no_grad(): model(X[:1])"
PIN = "torch.ones(2).pin_memory()"
CPU_TRAINING = """import torch
net = torch.nn.Linear(3, 1); adam = torch.optim.AdamW(net.parameters())
net(torch.ones(3)).backward(); adam.step()
print(torch.cuda.is_available(), torch.cuda.device_count())"""


@pytest.fixture(scope="module")
def shared_lab(tmp_path_factory, brokered):
    lab = GpuLab(tmp_path_factory.mktemp("gpu"), torch=True, brokered=brokered)
    yield lab
    lab.close()


@pytest.fixture
def lab(shared_lab):
    yield shared_lab
    shared_lab.stop_kernels()
    assert shared_lab.cuda.peak_processes() == 1


def trained_weights(lab):
    """A context manager for plain Python's weights before TRAIN, and after it has run once and twice."""
    return plain_lines(lab.cuda, "\n".join([WEIGHTS, MODEL, REPORT, TRAIN, REPORT, TRAIN, REPORT]))


def run_together(notebooks, code):
    cells = [notebook.c.execute_async(code) for notebook in notebooks]
    results = [notebook.collect(cell) for notebook, cell in zip(notebooks, cells, strict=True)]
    assert all(result.status == "ok" for result in results), [result.reply for result in results]
    return {result.text for result in results}


@pytest.mark.parametrize("count", quick_and_extended([3, 8], [3]))
def test_notebooks_take_turns(gpu_lab, count):
    lab = gpu_lab(torch=True, knobs=COMPUTING)
    with trained_weights(lab) as (initial, once, _):
        notebooks = [lab.notebook() for _ in range(count)]
        run_together(notebooks, WEIGHTS + MODEL)
        run_together(notebooks, TRAIN)
        assert run_together(notebooks, f"{CHECK}\n{REPORT}") == {f"cuda:0 cuda:0 True True\n{once}\n"}
    assert once != initial
    assert lab.cuda.used() > 40 << 20


def test_turns_without_the_checkpoint_api(gpu_lab):
    """The models also exceed what is copied after each cell."""
    lab = gpu_lab(torch=True, knobs={"checkpoint_api": False, **COMPUTING}, env={"REITOS_DEVICE_MIB": "1"})
    with trained_weights(lab) as (_, once, twice):
        notebooks = [lab.notebook(WEIGHTS + MODEL, TRAIN) for _ in range(2)]
        for notebook in notebooks:
            assert notebook.text(f"{TRAIN}\n{CHECK}\n{REPORT}") == f"cuda:0 cuda:0 True False\n{twice}"
    assert twice != once


def test_crash_restores_to_the_gpu_after_waiting(lab):
    a = lab.notebook(MODEL, TRAIN)
    pid = a.pid()
    a.calm()
    finish = lab.occupy(lab.notebook())
    a.kill(pid)
    assert "are on the CPU" in a.shown(a.run("ran = False"))  # it needs no GPU, so it does not wait
    a.calm()
    cell = a.c.execute_async(f"ran = True\n{CHECK}")
    await_notice(a, "position 1")
    a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
    assert a.collect(cell).reply["ename"] == "KeyboardInterrupt" and a.text("print(ran)") == "False"
    assert a.kid not in lab.tenants()  # it did not first wait until the other cell was preempted
    cell = a.c.execute_async(CHECK)
    await_notice(a, "position 1")
    finish()
    assert a.collect(cell).text == "cuda:0 cuda:0 True False\n"
    a.run("model.table.copy_(torch.full((10 << 20,), mark := 5, dtype=torch.int32));")
    pid = a.pid()
    a.calm()
    a.kill(pid)
    assert a.text(CHECK) == "cuda:0 cuda:0 True False"


def test_cpu_work_neither_queues_nor_copies(lab):
    a = lab.notebook(MODEL, TRAIN)
    a.calm()
    copied = lab.cuda.bytes_to_host()
    a.run("model.note = len(list(model.parameters()))")
    a.calm()
    assert lab.cuda.bytes_to_host() == copied
    finish = lab.occupy(lab.notebook())
    for notebook in a, lab.notebook():
        assert notebook.text(CPU_TRAINING) == "True 1"
        notebook.calm()
    finish()


def test_tensor_beyond_the_copy_limit_does_not_make_cpu_cells_queue(lab):
    a = lab.notebook("os.environ['REITOS_DEVICE_SECONDS'] = '0'; import torch; x = torch.ones(4).cuda()")
    finish = lab.occupy(lab.notebook())
    a.run("shape = x.shape")
    assert "REITOS_DEVICE_SECONDS" in a.calm()
    finish()


def test_interrupt_while_holding_the_gil(lab):
    released, fresh = lab.notebook(MODEL, TRAIN), lab.notebook("import torch")
    finish = lab.occupy(lab.notebook())
    for notebook, code in (fresh, "torch.cuda.set_device(0)"), (released, NO_GRAD), (released, PIN):
        cell = notebook.c.execute_async(code)
        await_notice(notebook, "position 1")
        notebook.server.api("POST", f"api/kernels/{notebook.kid}/interrupt")
        result = notebook.collect(cell)
        assert result.status == "error"
        assert "KeyboardInterrupt" in [m["content"].get("ename") for m in result.messages]
        assert notebook.text("print(torch.is_grad_enabled())") == "True"
    finish()
    assert run_together([released, fresh], "print(torch.ones(1).cuda().item())") == {"1.0\n"}


def test_interrupt_is_not_lost_in_a_warning(lab):
    """When cuBLASLt fails, PyTorch warns and tries cuBLAS. It discards an exception raised by the warning."""
    a = lab.notebook(MODEL, "model(X);", "import warnings; warnings.simplefilter('always')")
    finish = lab.occupy(lab.notebook())
    caught = "try: model(X)\nexcept KeyboardInterrupt: pass"
    for code, errors in ("model(X)", ["KeyboardInterrupt"]), (caught, []):
        cell = a.c.execute_async(code)
        await_notice(a, "position 1")
        a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
        result = a.collect(cell)
        assert [message["content"]["ename"] for message in result.of("error")] == errors
        assert any("Warning" in message["content"]["text"] for message in result.of("stream"))
    finish()
    assert a.text("import sys; print(model(X).shape[0], sys.gettrace())") == "16 None"


def test_reseeding_while_released_is_saved(lab):
    a = lab.notebook("import torch; torch.manual_seed(1); torch.rand(4, device='cuda');")
    lab.notebook("cu.put(b'x')")
    a.run("torch.manual_seed(1);")
    pid = a.pid()
    a.calm()
    a.kill(pid)
    assert a.text("torch.cuda.init(); print(torch.cuda.default_generators[0].get_offset())") == "0"


@pytest.mark.extended
def test_two_gpus_survive_a_crash(gpu_lab):
    a = gpu_lab(torch=True, gpus=2).notebook("import torch; x = torch.ones(1).cuda()",
                                             "%%reitos gpu=2\ny = torch.ones(1).cuda(1)")
    pid = a.pid()
    a.calm()
    a.kill(pid)
    assert a.text("print(x.device, y.device, y.item(), torch.cuda.device_count())") == "cuda:0 cuda:1 1.0 2"


QUICK_HABITS = {"backward_in_next_cell", "loader_iterator", "loader_persistent_workers", "tqdm_auto_finished"}


@pytest.mark.parametrize("habit", [
    pytest.param(habit, id=habit["name"], marks=() if habit["name"] in QUICK_HABITS else pytest.mark.extended)
    for habit in HABITS])
def test_habit_survives_a_checkpoint(lab, habit):
    a = lab.notebook("import torch; resident = torch.ones(1).cuda()")
    pid = a.pid()
    for cell in habit["cells"]:
        a.run(cell)
    lab.notebook("cu.put(b'x')")
    assert lab.cuda.state(pid) == "checkpointed"
    assert "OK" in a.text(habit["check"]).splitlines()
    assert a.text("print(resident.item(), os.getpid())") == f"1.0 {pid}"


def test_example(lab):
    cells = json.loads((REPO / "examples/gpu-sharing.ipynb").read_text())["cells"]
    notebooks = lab.notebook(), lab.notebook()
    outputs = [run_together(notebooks, "".join(c["source"])) for c in cells if c["cell_type"] == "code"]
    assert all("cuda:0" in text for text in outputs[-1])


@pytest.mark.extended
@with_broker
def test_save_after_losing_the_gpu_does_not_block_the_next_cell(gpu_lab):
    lab = gpu_lab(torch=True, lend_policy="las", lend_long=1)
    a, started = lab.notebook("import torch"), lab.folder / "started"
    pid = a.pid()
    a.calm()
    cell = a.c.execute_async(f"x = torch.full((4,), 7).cuda(); open({str(started)!r}, 'w').close()\n"
                             "while True: torch.cuda.synchronize(); time.sleep(0.01)")
    wait_until(started.exists, "the tensor")
    other = BrokerClient(lab.broker)
    other.acquire()
    other.expect("granted")
    await_notice(a, "Waiting for gpu=1")
    a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
    assert a.collect(cell).reply["ename"] == "KeyboardInterrupt"
    assert a.text("y = 2; print(y)") == "2"
    wait_until(lambda: lab.states() == ["runs", "waits"], "the save to queue")
    other.release()
    wait_until(lambda: not a.file("began.deferred").exists(), "the save")
    wait_until(lambda: "waiting for the GPU" not in a.calm(), "the save of the tensor")
    a.kill(pid)
    assert a.text("print(x.tolist(), x.device, y)") == "[7, 7, 7, 7] cuda:0 2"


@with_broker
@pytest.mark.parametrize("gpu_returns", [False, True])
def test_cpu_variables_are_saved_without_the_gpu(gpu_lab, gpu_returns):
    lab = gpu_lab(torch=True, lend_policy="las", lend_long=1)
    a = lab.notebook("import torch\nclass Model: pass\nmodel = Model(); model.w = torch.ones(1 << 19).cuda()\n"
                     "parts = {'w': model.w, 'small': torch.ones(2).cuda()}")
    pid, started = a.pid(), lab.folder / "started"
    a.calm()
    cell = a.c.execute_async(f"model.w[0].copy_(torch.tensor(2.)); open({str(started)!r}, 'w').close()\n"
                             "while True: torch.cuda.synchronize(); time.sleep(0.01)")
    wait_until(started.exists, "the change")
    other = BrokerClient(lab.broker)
    other.acquire()
    other.expect("granted")
    await_notice(a, "Waiting for gpu=1")
    a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
    assert a.collect(cell).reply["ename"] == "KeyboardInterrupt"
    if gpu_returns:  # otherwise the interrupted cell is coalesced with the next
        assert "model" in await_notice(a, "changes are waiting for the GPU")
    a.run("labels = [1, 2]")
    assert "waiting for the GPU" in a.calm()
    if gpu_returns:
        other.release()
        wait_until(lambda: b"waiting for" not in a.file("status").read_bytes().partition(b"\0")[0], "the save")
        a.calm()
    a.kill(pid)
    if not gpu_returns:
        other.release()
    result = a.run("print(labels, model.w[0].item(), model.w.is_cuda, type(model) is Model,"
                   "      parts['w'] is model.w)")
    assert result.text == f"[1, 2] {1.0 + gpu_returns} True True True\n"
    assert ("waiting for the GPU" in a.shown(result)) != gpu_returns
    assert "Check the cells" not in a.shown(result)  # they have returned
    assert "GPU state was lost" not in a.shown(result)  # the restore of a killed process fails too
