"""Only the missing bytes of a training leave the GPU, and no value changes. The GPUs are doubles."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

import pytest

from aside_lab import NO_CHECKPOINTS
from cuda_double import MIB, ML_PYTHON, CudaDouble
from daemon import BUILD
from gpu_lab import await_notice
from kernel_faults import find_shim
from long_cells import pause
from offload_lab import GPU_MIB, OffloadLab
from queued_run import torchrun
from waiting import DEADLINE, code_waiting_for, scaled, wait_until, wait_until_blocked

MODEL_MIB = 200
STUDENT_MIB = 60
NO_SAVES = {"REITOS_STATE_AUTOSAVE": "0"}
SETUP = f"import torch, training\nmodel = training.Model({MODEL_MIB})\nmodel.step()"
# It copies almost nothing, so the doubles' counters show what offloading has copied.
LOOP = "while training.report():\n    model.view[0, :1].cpu()\nprint(model.check())"
PARKING = {"REITOS_STATE_AUTOSAVE": "0.5"}
# Stretches the brief wait for a boundary, as a savepoint does, so that the loop is always parked.
PATIENT = "\n__import__('sys').modules['reitos.state.common.timers'].timers.parking_reach_s = 30"
STEPPING = "while training.report():\n    model.step()\nprint(model.check())"
REPORT_WAIT = """
import threading
from reitos.resources import gate
def report_wait():
    while not gate.is_waiting():
        time.sleep(0.01)
    training.report("waiting")
    while gate.is_waiting():
        time.sleep(0.01)
    training.report("answered")
threading.Thread(target=report_wait, daemon=True).start()
"""
USE_ON_CUE = """
import threading, time
from reitos.resources import gate
def use():
    {wait}    threading.Thread(target=report_wait, daemon=True).start()
    training.report(model.check())
def report_wait():
    while not gate.is_waiting():
        time.sleep(0.01)
    training.report("waiting")
threading.Thread(target=use, daemon=True).start()
"""
DRIVERS = [pytest.param(NO_CHECKPOINTS, id="no-pause"), pytest.param({}, id="pause")]
# A small tensor keeps the large block of a freed one from being trimmed.
SPLIT_BLOCK = f"""
import torch, training
torch.empty({MODEL_MIB} << 20, dtype=torch.uint8, device="cuda")
model = training.Model(20)
model.step()
assert torch.cuda.memory_reserved() >> 20 == {MODEL_MIB}
"""
# It trains for as long as the test asks. Plain Python then takes the same number of steps.
TRAINING = """
import hashlib, os, torch, torch.distributed as dist
from torch import nn
ranks, rank = int(os.environ.get("WORLD_SIZE", 1)), int(os.environ.get("RANK", 0))
if ranks > 1:
    dist.init_process_group("gloo")
def add_up(tensor):
    total = tensor.cpu()
    if ranks > 1:
        dist.all_reduce(total)
    return total
torch.manual_seed(0)
rows = (190 // ranks) << 14
table = nn.Embedding(rows, 16).requires_grad_(False)
model = nn.Sequential(table, nn.Linear(16, 8), nn.ReLU(), nn.Dropout(0.2), nn.Linear(8, 1)).cuda()
optimizer = torch.optim.AdamW(model[1:].parameters(), 0.01)
torch.manual_seed(rank)
initial, steps = model[1].weight.tolist(), 0
while add_up(torch.tensor(int(goes_on(rank, steps)))) == ranks:
    optimizer.zero_grad()
    (model(torch.randint(rows, (256,), device="cuda")) - 1).square().mean().backward()
    for parameter in model[1:].parameters():
        parameter.grad.copy_(add_up(parameter.grad))
    optimizer.step()
    steps += 1
assert model[1].weight.tolist() != initial and model[1].weight.isfinite().all()
digest = hashlib.sha256()
for parameter in model.parameters():
    digest.update(parameter.detach().cpu().numpy())
print(f"{steps} {digest.hexdigest()}\\n", end="", flush=True)
"""
UNTIL_STOPPED = "import training\ndef goes_on(rank, steps): return training.report(f'rank{rank}')\n"
SLOWLY_UNTIL_STOPPED = """import time, training
def goes_on(rank, steps):
    time.sleep(0.4)
    return training.report(f'rank{rank}')
"""


def train(lab, setup=SETUP, loop=LOOP):
    trainer = lab.lab.notebook(setup)
    cell = trainer.c.execute_async(loop)
    lab.await_steps()
    return trainer, cell


def finish(lab, trainer, cell):
    lab.await_steps()
    lab.stop()
    result = trainer.collect(cell)
    assert result.text == "exact\n", result.reply


def start_waiting(lab, owner, pid, call):
    """Starts a cell that makes a CUDA call, and returns it once the call sleeps in the gate."""
    cell = owner.c.execute_async(REPORT_WAIT + call)
    wait_until(lambda: lab.pids("waiting"), "the call to wait in the gate", details=lab.log)
    wait_until_blocked(pid)  # like a system call, the wait would miss a signal that comes just before it
    return cell


@pytest.mark.quick_with_broker
@pytest.mark.parametrize("knobs", DRIVERS)
def test_only_the_missing_bytes_move_and_their_staging_memory_is_reused(gpu_lab, tmp_path, knobs):
    lab = OffloadLab(gpu_lab, tmp_path, knobs={**knobs, "trace": True}, env=NO_SAVES)
    trainer, cell = train(lab)
    pid, before = int(lab.pids()[-1]), lab.cuda.bytes_to_host()
    for _ in range(2):
        release = lab.lab.occupy(lab.student, mib=STUDENT_MIB, frees=True)
        assert pid in lab.cuda.processes() and lab.used_mib() > MODEL_MIB
        release()
        lab.await_steps()
    assert 0 < lab.cuda.bytes_to_host() - before < 2 * STUDENT_MIB * MIB
    calls = lab.cuda.calls(pid)
    assert 0 < calls.count("cuMemHostRegister_v2") < calls.count("cuMemcpyDtoH_v2")
    assert lab.cuda.shortages() == 0
    finish(lab, trainer, cell)


@pytest.mark.parametrize("knobs", DRIVERS)
def test_more_leaves_when_a_request_grows(gpu_lab, tmp_path, knobs):
    lab = OffloadLab(gpu_lab, tmp_path, knobs=knobs, env=NO_SAVES)
    trainer, cell = train(lab)
    sizes = [STUDENT_MIB, 100] if knobs else [STUDENT_MIB, 100, 70]  # the last needs the training's context too
    lab.student.run(f"blocks = [cu.put(b'mine', mib) for mib in {sizes}]\nfor block in blocks: cu.free(block)")
    assert lab.cuda.shortages() == 0
    finish(lab, trainer, cell)
    assert len(set(lab.pids())) == 1


def test_free_blocks_are_not_copied_unless_they_have_been_used_again(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path, env=NO_SAVES)
    owner = lab.lab.notebook(SPLIT_BLOCK)
    release = lab.lab.occupy(lab.student, mib=STUDENT_MIB, frees=True)
    assert "offloading GPU memory" in lab.log() and "cannot offload" not in lab.log()
    release()
    assert lab.cuda.bytes_to_host() < 25 * MIB  # with the save of the model

    owner.run("second = training.Model(170)\nsecond.step()")
    lab.borrow()
    assert owner.text("print(model.check(), second.check())") == "exact exact"


@pytest.mark.quick_with_broker
@pytest.mark.parametrize("ending", ["finishes", "interrupted"])
def test_a_student_copies_in_while_the_training_copies_out_and_back(gpu_lab, tmp_path, ending):
    lab = OffloadLab(gpu_lab, tmp_path, env=NO_SAVES)
    student = lab.lab.notebook("import training\nmodel = training.Model(150)\nmodel.step()")
    trainer, cell = train(lab)

    def await_overlap():
        """A piece takes a quarter of a second, so the whole copy would take more than ten seconds."""
        finished, copied_in = lab.log().count("has been offloaded"), lab.cuda.bytes_to_device()
        wait_until(lambda: lab.cuda.bytes_to_device() > copied_in + 4 * MIB, "a prefetch", details=lab.log)
        assert lab.log().count("has been offloaded") == finished

    lab.cuda.set(copy_ms_per_gib=128_000)
    cue = tmp_path / "leave"
    request = student.c.execute_async(f"print(model.check())\n{code_waiting_for(cue)}")
    await_overlap()
    if ending == "interrupted":
        student.server.api("POST", f"api/kernels/{student.kid}/interrupt", expect=204)
        assert student.collect(request).status == "error"
    else:
        lab.cuda.set(copy_ms_per_gib=0)
        wait_until(lambda: lab.cuda.bytes_to_host() > 400 * MIB, "the student's check", details=lab.log)
        lab.cuda.set(copy_ms_per_gib=128_000)
        cue.touch()
        await_overlap()
    lab.cuda.set(copy_ms_per_gib=0)
    lab.await_steps()
    assert student.text("print(model.check())") == "exact"
    assert lab.cuda.shortages() == 0
    finish(lab, trainer, cell)


def test_many_pieces_do_not_cut_a_process_off_from_a_stalled_shim(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path, env=NO_SAVES)
    cue = tmp_path / "use"
    owner = lab.lab.notebook(SETUP)
    owner.run(USE_ON_CUE.format(wait=code_waiting_for(cue)))
    lab.cuda.set(copy_ms_per_gib=128_000)
    before = lab.cuda.bytes_to_host()
    request = lab.student.c.execute_async("cu.free(cu.put(b'mine', 220))")
    wait_until(lambda: lab.cuda.bytes_to_host() > before + 2 * MIB, "the first piece", details=lab.log)
    shim = find_shim(lab.lab.daemon)
    os.kill(shim, signal.SIGSTOP)
    try:
        lab.cuda.set(copy_ms_per_gib=0)
        wait_until(lambda: lab.used_mib() < 60, "more pieces than the socket holds messages")
        cue.touch()
        wait_until(lambda: lab.pids("waiting"), "the thread to queue")
    finally:
        os.kill(shim, signal.SIGCONT)
    assert lab.student.collect(request).status == "ok"
    wait_until(lambda: lab.pids("exact"), "the thread's check", details=lab.log)
    assert lab.cuda.shortages() == 0


def test_a_copy_that_fails_halfway_leaves_every_tensor_intact(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path, env=NO_SAVES)
    trainer, cell = train(lab)
    lab.cuda.set(copies_before_error=3, copy_fails_once=True, copy_error=304)
    request = lab.student.c.execute_async(f"cu.free(cu.put(b'mine', {STUDENT_MIB}))")
    wait_until(lambda: "cannot offload" in lab.log(), "the attempt to fail", details=lab.log)
    lab.await_steps()
    assert lab.student.collect(request).status == "ok"
    finish(lab, trainer, cell)

    lab.borrow(STUDENT_MIB)
    away_mib = lab.used_mib()
    lab.cuda.set(copies_before_error=3, copy_fails_once=False, copy_error=304)
    assert trainer.collect(trainer.c.execute_async("model.view.cpu()")).status == "error"
    assert lab.used_mib() <= away_mib
    lab.cuda.set(copy_error=0)
    assert trainer.text("print(model.check())") == "exact"


def test_a_savepoint_of_a_partly_offloaded_training_has_all_of_its_pieces(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path, env=PARKING)
    trainer, cell = train(lab, SETUP + PATIENT, STEPPING)
    lab.await_savepoint()
    lab.await_steps()
    release = lab.lab.occupy(lab.student, mib=STUDENT_MIB)
    lab.cuda.set(foreign_mib={0: STUDENT_MIB})
    release()
    wait_until(lab.cuda.shortages, "an attempt to return", details=lab.log)
    pid, steps = int(lab.pids()[-1]), len(lab.pids())
    assert pause(trainer, cell).reply["ename"] == "CellPaused"
    assert lab.used_mib() > MODEL_MIB // 2 and len(lab.pids()) == steps
    trainer.kill(pid)
    lab.cuda.set(foreign_mib={})
    lab.stop()
    assert "exact" in trainer.collect(trainer.c.execute_async("%reitos continue")).text
    assert trainer.text("print(model.steps - 1)") == str(steps)


def test_nothing_enters_a_driver_that_has_paused_a_partly_offloaded_process(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path, knobs={}, env=NO_SAVES)
    owner = lab.lab.notebook(SETUP, "from reitos.resources import gate\naddress = model.weights.data_ptr()\n"
                             "target = cu.c.create_string_buffer(model.expected.nbytes)")
    pid = int(owner.text("print(os.getpid())"))
    readable = "print(gate.is_offloaded(), gate.read_offloaded(cu.c.addressof(target), address, len(target)))"
    lab.student.run(f"cu.put(b'mine', {STUDENT_MIB})")
    assert owner.text(readable) == "True True"

    lab.cuda.set(copy_error=304)  # no more pieces can leave, so the driver takes them
    lab.student.run("cu.call('cuMemAlloc_v2', cu.c.byref(p := cu.c.c_uint64()), cu.c.c_size_t(170 << 20))")
    lab.cuda.set(copy_error=0)
    assert lab.cuda.state(pid) == "checkpointed"
    assert owner.text(readable) == "False False"

    lab.student.run("cu.call('cuMemFree_v2', p)")
    lab.cuda.set(foreign_mib={0: 150})
    query = start_waiting(lab, owner, pid, "cu.call('cuStreamQuery', None)")
    owner.server.api("POST", f"api/kernels/{owner.kid}/interrupt", expect=204)
    assert owner.collect(query).reply["ename"] == "KeyboardInterrupt"
    lab.cuda.set(foreign_mib={})
    assert owner.text("print(model.check())") == "exact"


@pytest.mark.parametrize("step", ["offloading", "checkpoint", "restore"])
def test_an_interrupt_skips_a_call_that_orders_work_also_during_a_hand_over(gpu_lab, tmp_path, step):
    lab = OffloadLab(gpu_lab, tmp_path, knobs={}, env=NO_SAVES)
    owner = lab.lab.notebook("%reitos off", SETUP,  # a save would make the next cell wait
                             "cu.call('cuEventCreate', cu.c.byref(event := cu.c.c_void_p()), 0)")
    pid = owner.pid()
    whole_gpu = "cu.free(cu.put(b'mine', 244))"  # the owner's context must go too
    if step == "offloading":
        lab.cuda.set(link_ms_per_gib=1_000_000)  # the copies would take minutes
        lab.student.c.execute_async(f"cu.free(cu.put(b'mine', {STUDENT_MIB}))")
        wait_until(lambda: "offloading GPU memory" in lab.log(), "the copies to start", details=lab.log)
    elif step == "checkpoint":
        lab.cuda.set(checkpoint="hang")
        lab.student.c.execute_async(whole_gpu)
        wait_until(lambda: lab.cuda.attempts("checkpoint"), "the checkpoint to start", details=lab.log)
    else:
        lab.student.run(whole_gpu)
        lab.cuda.set(foreign_mib={0: 150})  # every attempt to restore the owner fails
    record = start_waiting(lab, owner, pid, "cu.call('cuEventRecord', event, None)")
    if step == "restore":
        await_notice(owner, "outside the queue")
        before = lab.cuda.attempts("get_state")
        lab.cuda.set(get_state="hang")
        wait_until(lambda: lab.cuda.attempts("get_state") > before, "the next attempt", details=lab.log)
    owner.server.api("POST", f"api/kernels/{owner.kid}/interrupt", expect=204)
    wait_until(lambda: lab.pids("answered"), "the call to leave the queue", details=lab.log)
    lab.cuda.set(link_ms_per_gib=0, checkpoint=None, get_state=None)
    assert owner.collect(record).reply["ename"] == "KeyboardInterrupt"
    assert owner.text("print(gate.released())") == "True"
    lab.cuda.set(foreign_mib={})
    assert owner.text("print(model.check())") == "exact"


def test_a_network_library_can_make_the_memory_operations_of_a_tensor_synchronous(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path)
    owner = lab.lab.notebook("import torch\nblock = torch.empty(20 << 20, dtype=torch.uint8, device='cuda')")
    assert owner.text(
        "BLOCKING_SYNC, SYNC_MEMOPS, flags = 4, 6, cu.c.c_uint(1)\n"
        "cu.call('cuCtxSetFlags', BLOCKING_SYNC)\n"
        "cu.call('cuPointerSetAttribute', cu.c.byref(flags), SYNC_MEMOPS, cu.c.c_uint64(block.data_ptr()))\n"
        "cu.call('cuCtxGetFlags', cu.c.byref(flags))\n"
        "print(hex(flags.value))") == "0x84"


def test_a_block_of_several_pieces_looks_like_one_allocation(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path)
    owner = lab.lab.notebook("import torch\nblock = torch.empty(20 << 20, dtype=torch.uint8, device='cuda')")
    assert owner.text(
        "base, size = cu.c.c_uint64(), cu.c.c_size_t()\n"
        "cu.call('cuMemGetAddressRange_v2', cu.c.byref(base), cu.c.byref(size), "
        "cu.c.c_uint64(block.data_ptr() + (11 << 20)))\n"
        "print(base.value == block.data_ptr(), size.value >> 20)") == "True 20"


@contextlib.contextmanager
def run_in_notebook(lab, _launcher, source):
    trainer = lab.lab.notebook()
    cell = trainer.c.execute_async(source)
    yield lambda: trainer.collect(cell).text


@contextlib.contextmanager
def run_as_script(lab, launcher, source):
    daemon = lab.lab.daemon
    Path(daemon.root, "train.py").write_text(source)
    command = [BUILD / "reitos", "--data", daemon.data, "run", "--resume", "--", ML_PYTHON, *launcher]
    env = {**daemon.env, "REITOS_PYTHON": str(ML_PYTHON)}
    with subprocess.Popen([*command, "train.py"], cwd=daemon.root, env=env, text=True,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, start_new_session=True) as process:
        try:
            yield lambda: process.communicate(timeout=DEADLINE)[0]
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGTERM)


def run_in_plain_python(folder, launcher, steps):
    cuda = CudaDouble(folder, computes=True)
    (folder / "plain.py").write_text(f"def goes_on(rank, steps): return steps < {steps}\n{TRAINING}")
    env = cuda.environ(OMP_NUM_THREADS="1", GLOO_SOCKET_IFNAME="lo")
    return subprocess.check_output([ML_PYTHON, *launcher, "plain.py"], cwd=folder, env=env, text=True,
                                   timeout=scaled(600))


@pytest.mark.timeout(1500)
@pytest.mark.parametrize(("kind", "times"), [
    ("script", 3),
    *(pytest.param(kind, 50, marks=pytest.mark.extended) for kind in ("notebook", "script", "ranks"))])
def test_a_training_has_the_weights_of_plain_python_after_partial_hand_overs(gpu_lab, tmp_path, kind, times):
    lab = OffloadLab(gpu_lab, tmp_path, knobs={"computes": True})
    names = ["rank0", "rank1"] if kind == "ranks" else ["rank0"]
    run = run_in_notebook if kind == "notebook" else run_as_script
    with run(lab, torchrun() if kind == "ranks" else [], UNTIL_STOPPED + TRAINING) as await_output:
        lab.await_steps(*names)
        partial = whole = 0
        while partial < times:
            release = lab.lab.occupy(lab.student, mib=STUDENT_MIB, frees=True)
            if lab.used_mib() > GPU_MIB * 3 // 4:
                partial += 1
            else:  # a rank that waits for memory cannot reach a boundary, so the driver pauses the job
                whole += 1
                assert "a rank needs the GPU" in lab.log() and whole < times
            release()
            lab.await_steps(*names)
        lab.stop()
        output = await_output()
    assert lab.log().count("GPU memory has been offloaded") >= times
    assert all(len(set(lab.pids(name))) == 1 for name in names)
    steps = int(output.split()[0])
    assert output == run_in_plain_python(tmp_path / "plain", torchrun() if kind == "ranks" else [], steps)


@pytest.mark.extended
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("kind", ["notebook", "script", "ranks"])
def test_with_default_options_all_of_fifty_hand_overs_are_partial_and_change_no_weight(gpu_lab, tmp_path, kind):
    """The driver could pause the training. Slow steps let the first turn end and savepoints fall due."""
    lab = OffloadLab(gpu_lab, tmp_path, knobs={"computes": True}, is_eager=False)
    names = ["rank0", "rank1"] if kind == "ranks" else ["rank0"]
    launcher = torchrun() if kind == "ranks" else []
    run = run_in_notebook if kind == "notebook" else run_as_script
    with run(lab, launcher, SLOWLY_UNTIL_STOPPED + TRAINING) as await_output:
        lab.await_steps(*names)
        for number in range(50):
            release = lab.lab.occupy(lab.student, mib=STUDENT_MIB, frees=True)
            [trainer] = [row for name, row in lab.lab.tenants().items() if name != lab.student.kid]
            assert 0 < trainer["offloaded"] <= STUDENT_MIB * MIB, (number, trainer, lab.log())
            assert lab.used_mib() > GPU_MIB * 3 // 4, (number, lab.log())
            release()
            lab.await_steps(*names)
        lab.await_savepoint()
        lab.stop()
        output = await_output()
    assert "cannot offload" not in lab.log()
    assert lab.cuda.checkpoints() == 0 and lab.cuda.shortages() == 0
    assert all(len(set(lab.pids(name))) == 1 for name in names)
    assert output == run_in_plain_python(tmp_path / "plain", launcher, int(output.split()[0]))
