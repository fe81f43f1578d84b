"""Sharing by memory, with default options. A GPU has 128 MiB, and a context takes 8 MiB of it."""

import contextlib
import getpass
import time

import pytest
from gpu_lab import GpuLab, await_notice
from variations import with_broker, without_broker
from waiting import DEADLINE, wait_until

MIB = 1 << 20
MANAGED = "cu.call('cuMemAllocManaged', cu.c.byref(cu.c.c_uint64()), cu.c.c_size_t(1 << 20), 1)"


@pytest.fixture(scope="module")
def shared_lab(tmp_path_factory, brokered):
    with contextlib.closing(GpuLab(tmp_path_factory.mktemp("gpu"), shared=True, brokered=brokered)) as lab:
        yield lab


@pytest.fixture
def lab(shared_lab):
    shared_lab.checkpoints_before = shared_lab.cuda.checkpoints()
    yield shared_lab
    shared_lab.stop_kernels()
    wait_until(lambda: not shared_lab.tenants(), "the tenants to be gone")
    assert shared_lab.cuda.failed_restores() == 0


def checkpoints(lab):
    return lab.cuda.checkpoints() - lab.checkpoints_before


def state(lab, notebook):
    return lab.tenants()[notebook.kid]["state"]


def error_of(notebook, code):
    return notebook.run(code, status="error").of("error")[0]["content"]["evalue"]


@pytest.mark.quick_with_broker
def test_tenants_that_fit_run_together_and_split_the_time(lab):
    a, b = lab.notebook(), lab.notebook()
    finish_a, finish_b = lab.occupy(a, mib=30), lab.occupy(b, mib=40)
    wait_until(lambda: [lab.tenants()[n.kid]["memory"] // MIB for n in (a, b)] == [38, 48], "both sizes")
    assert all(row["running"] and row["state"] == "resident" for row in lab.tenants().values())
    finish_b()
    finish_a()
    for notebook in (a, b) * 3:
        assert notebook.text("print(cu.get(p))") == "busy"
    assert checkpoints(lab) == 0
    first_lease = wait_until(lambda: next((e for e in lab.usage_entries() if e["kernel"] == b.kid), None),
                             "the usage entry")
    assert first_lease["share"] == 500


@pytest.mark.quick_with_broker
def test_a_large_tenant_swaps_out_only_the_longest_idle(lab):
    old, recent = (lab.notebook("p = cu.put(b'kept', 30)") for _ in range(2))
    large = lab.notebook("p = cu.put(b'huge', 70)")
    assert [state(lab, n) for n in (old, recent, large)] == ["swapped", "resident", "resident"]
    assert checkpoints(lab) == 1
    assert old.text("print(cu.get(p))") == "kept"
    assert large.text("print(cu.get(p))") == "huge"


def test_a_tenant_gets_what_it_would_get_alone_and_no_more(lab):
    other = lab.notebook("p = cu.put(b'kept', 30)")
    greedy = lab.notebook("cu.put(b'tiny')")
    assert "error 2" in error_of(greedy, "cu.put(b'x', 200)")
    assert checkpoints(lab) == 0
    assert greedy.text("print(cu.get(cu.put(b'full', 119)))") == "full"
    assert "error 2" in error_of(greedy, "cu.put(b'x', 1)")
    assert other.text("print(cu.get(p))") == "kept"


def test_memory_that_is_not_accounted_for_causes_no_error(lab):
    other = lab.notebook("p = cu.put(b'kept', 40)")
    lab.cuda.set(foreign_mib={0: 30})
    try:
        late = lab.notebook("p = cu.put(b'late', 60)")
        assert state(lab, other) == "swapped"
        assert other.text("print(cu.get(p))") == "kept"
        assert late.text("print(cu.get(p))") == "late"
    finally:
        lab.cuda.set(foreign_mib={})


@pytest.mark.quick_with_broker
def test_two_growing_cells_do_not_deadlock(lab):
    notebooks = [lab.notebook() for _ in range(2)]
    flags = [str(lab.folder / f"{n.name}.started") for n in notebooks]
    cells = [n.c.execute_async(f"p = cu.put(b'base', 40); open({flag!r}, 'w').close()\n"
                               f"while not all(map(os.path.exists, {flags})): cu.get(p); time.sleep(0.01)\n"
                               "for _ in range(6): cu.put(b'more', 10)\n"
                               "print(cu.get(p))") for n, flag in zip(notebooks, flags, strict=True)]
    assert [n.collect(cell).text for n, cell in zip(notebooks, cells, strict=True)] == ["base\n"] * 2
    assert checkpoints(lab) <= 3


@pytest.mark.quick_with_broker
def test_a_waiting_allocation_says_why_and_can_be_interrupted(lab):
    a, b = lab.notebook(), lab.notebook("p = cu.put(b'mine')")
    finish = lab.occupy(a, mib=80)
    cell = b.c.execute_async("cu.put(b'more', 60)")
    notice = await_notice(b, "of GPU memory")
    assert f"GPU 0 is in use by {getpass.getuser() if lab.broker else a.name}." in notice
    assert "69 MiB of GPU memory" in lab.text("devices") and "gpu=1" not in lab.text("devices")
    b.server.api("POST", f"api/kernels/{b.kid}/interrupt")
    assert b.collect(cell).status == "error"
    assert b.text("print(cu.get(p))") == "mine"
    finish()
    assert checkpoints(lab) == 0


@pytest.mark.quick_with_broker
def test_a_whole_gpu_is_exclusive_only_while_its_cell_runs(lab):
    a, b = lab.notebook(), lab.notebook("p = cu.put(b'kept')")
    finish = lab.occupy(a, "%%reitos gpu=1\n")
    assert state(lab, b) == "swapped"
    cell = b.c.execute_async("print(cu.get(p))")
    await_notice(b, "Waiting for")
    finish()
    assert b.collect(cell).text == "kept\n"
    assert [state(lab, a), state(lab, b)] == ["resident"] * 2


@pytest.mark.parametrize(("request_line", "allowed_mib"), [("gpu=0.5", 56), ("gpu-mem=40M", 40)])
def test_a_request_limits_the_cell(lab, request_line, allowed_mib):
    notebook = lab.notebook(f"%%reitos {request_line}\np = cu.put(b'fits', {allowed_mib})")
    assert "error 2" in error_of(notebook, f"%%reitos {request_line}\ncu.put(b'x', 1)")
    assert notebook.text("print(cu.get(cu.put(b'free', 50)))") == "free"


RETRIES = """%%reitos gpu-mem=8M
for _ in range(3):
    try: cu.put(b'x', 9)
    except RuntimeError: pass"""


def test_a_refusal_is_explained_once_in_each_cell(lab):
    notebook = lab.notebook()
    for count in 1, 2:
        notebook.run(f"{RETRIES}\nos.write(2, b'end of cell {count}\\n')")
        notebook.wait_log(f"end of cell {count}")
        assert notebook.file("stderr.log").read_text().count("limited to 8 MiB") == count


def test_impossible_memory_requests_are_refused(lab):
    notebook = lab.notebook()
    assert "the GPU has only 128 MiB" in error_of(notebook, "%%reitos gpu-mem=1G\npass")
    assert "omit gpu=" in error_of(notebook, "%%reitos gpu=2 gpu-mem=8M\npass")


def test_managed_memory_is_never_checkpointed(lab):
    attempts = lab.cuda.attempts("lock")
    pinned = lab.notebook("p = cu.put(b'held', 20)", MANAGED)
    ordinary = lab.notebook("p = cu.put(b'kept', 30)")
    wait_until(lambda: not lab.tenants()[pinned.kid]["checkpointable"], "the hazard to be reported")
    lab.notebook("cu.put(b'huge', 70)")
    assert [state(lab, pinned), state(lab, ordinary)] == ["resident", "swapped"]
    assert lab.cuda.attempts("lock") == attempts + 1


def test_a_poisoned_context_frees_its_gpu(lab):
    a = lab.notebook("p = cu.put(b'held', 80)")
    pid = a.pid()
    a.calm()
    lab.cuda.poison(pid)
    assert "error 710" in error_of(a, "x = 42; cu.get(p)")
    assert lab.notebook().text("print(cu.get(cu.put(b'mine', 80)))") == "mine"
    result = a.run("print(x)")
    assert result.text == "42\n" and "a CUDA error had invalidated it" in a.shown(result)
    assert checkpoints(lab) == 0


def test_a_users_limit_covers_all_kernels(gpu_lab):
    lab = gpu_lab(shared=True, user_limit="gpu-mem=50M")
    a = lab.notebook("p = cu.put(b'kept', 30)")
    wait_until(lambda: lab.tenants()[a.kid]["memory"] == 38 * MIB, "the allocation to be reported")
    b = lab.notebook("cu.put(b'fits', 20)")
    assert "error 2" in error_of(b, "cu.put(b'x', 1)")
    a.run("cu.free(p)")
    wait_until(lambda: lab.tenants()[a.kid]["memory"] == 8 * MIB, "the memory to be freed")
    assert b.text("print(cu.get(cu.put(b'more', 30)))") == "more"


@pytest.mark.quick_with_broker
def test_a_long_cell_is_paused_for_a_short_one(gpu_lab):
    lab = gpu_lab(shared=True, lend_preempt=1)
    long, short = lab.notebook(), lab.notebook()
    start = time.monotonic()
    finish = lab.occupy(long, mib=80)
    assert short.text("print(cu.get(cu.put(b'mine', 80)))") == "mine"
    finish()
    turns = int(time.monotonic() - start) + 1  # on a busy machine, the short cell outlasts its turn too
    assert 2 <= lab.cuda.checkpoints() <= 2 * turns

    long.run("%reitos hold 10m gpu=1\ncu.get(p)")
    cell = short.c.execute_async("print(cu.get(cu.put(b'late')))")
    wait_until(lambda: any(loan["state"] == "waits" and loan["seconds"] > 1.5
                           for loan in lab.json("devices")["loans"]), "a wait that outlasts the turn")
    long.run("%reitos hold off")
    assert short.collect(cell).text == "late\n"


@with_broker
def test_shares_outlive_the_broker(gpu_lab):
    lab = gpu_lab(shared=True)
    idle, running = lab.notebook("p = cu.put(b'kept', 30)"), lab.notebook()
    step = lab.folder / "step"
    cell = running.c.execute_async(f"p = cu.put(b'runs', 10); open({str(step)!r}, 'w').close()\n"
                                   f"while os.path.exists({str(step)!r}): cu.get(p); time.sleep(0.01)\n"
                                   "print(cu.get(cu.put(b'more', 20)))")
    wait_until(step.exists, "the cell to start")
    lab.broker.kill()
    step.unlink()
    assert running.collect(cell).text == "more\n"
    lab.broker.start()
    assert lab.notebook().text("print(cu.get(cu.put(b'fits', 20)))") == "fits"
    assert lab.cuda.checkpoints() == 0
    assert lab.notebook().text("print(cu.get(cu.put(b'huge', 110)))") == "huge"
    assert idle.text("print(cu.get(p))") == "kept" and lab.cuda.failed_restores() == 0


@with_broker
@pytest.mark.extended
def test_a_restarted_broker_counts_swapped_out_memory(gpu_lab):
    lab = gpu_lab(shared=True, user_limit="gpu-mem=150M")
    swapped, resident = lab.notebook("cu.put(b'x', 70)"), lab.notebook("cu.put(b'x', 70)")
    lab.broker.kill()
    lab.broker.start()
    wait_until(lambda: {row["kernel"]: row["state"] for row in lab.broker.json("devices")["tenants"]}
               == {swapped.kid: "swapped", resident.kid: "resident"}, "both tenants to be listed")
    assert "error 2" in error_of(resident, "cu.put(b'x', 20)")


def strand(lab):
    """Returns a notebook that is swapped out of a busy GPU, and the function that frees that GPU."""
    stranded = lab.notebook("p = cu.put(b'kept', 60); x = 42")
    neighbour = lab.notebook("cu.put(b'next', 60)")
    finish_neighbour = lab.occupy(neighbour)
    large = lab.notebook()
    finish = lab.occupy(large, "%%reitos gpu=1\n")
    finish_neighbour()
    assert state(lab, stranded) == "swapped"
    return stranded, finish


def test_a_swapped_out_process_moves_to_an_idle_gpu(gpu_lab):
    lab = gpu_lab(shared=True, gpus=2)
    notebook, finish = strand(lab)
    pid = notebook.pid()
    assert notebook.text("print(cu.get(p))") == "kept"
    assert notebook.pid() == pid and pid in lab.cuda.processes(1)
    assert lab.tenants()[notebook.kid]["devices"] == [lab.cuda.uuid(1)]
    finish()


def test_without_the_drivers_help_a_kernel_moves_through_its_saved_state(gpu_lab):
    lab = gpu_lab(shared=True, gpus=2, knobs={"moves": "refused"})
    notebook, finish = strand(lab)
    assert notebook.text("print(x, cu.get(cu.put(b'mine', 60)))") == "42 mine"
    assert notebook.pid() in lab.cuda.processes(1)
    finish()


@pytest.mark.extended
@without_broker
def test_a_move_that_the_driver_ignores_is_noticed(gpu_lab):
    lab = gpu_lab(shared=True, gpus=2)
    notebook, finish = strand(lab)
    lab.cuda.set(moves="ignored")
    attempts = lab.cuda.attempts("restore")
    cell = notebook.c.execute_async("print(cu.get(p))")
    wait_until(lambda: lab.cuda.attempts("restore") > attempts, "the attempt to move")
    finish()
    assert notebook.collect(cell).text == "kept\n"
    assert lab.cuda.moves() == 0


@pytest.mark.extended
@without_broker
def test_a_cell_that_blocks_outside_the_gate_is_restored(gpu_lab):
    lab = gpu_lab(shared=True, torch=True, knobs={"private_calls_block": True})
    a = lab.notebook("import torch; t = torch.arange(3).cuda()")
    lab.notebook("%%reitos gpu=1\ncu.put(b'mine')")
    assert a.run("print(t.tolist())", timeout=DEADLINE).text == "[0, 1, 2]\n"


@pytest.mark.quick_with_broker
def test_a_devices_used_memory_follows_its_tenants(lab):
    a = lab.notebook()
    for step, total in (10, 18), (60, 78):
        a.run(f"cu.put(b'data', {step})")

        def report(total=total):
            model = lab.json("devices")
            return model if [row["memory"] // MIB for row in model["tenants"]] == [total] else None
        assert wait_until(report, "the tenant's size")["devices"][0]["used"] // MIB == total


# The error must leave a C function directly, as PyTorch's do, while the signal is still pending.
RAISING_CLIENT = """import contextlib
log = []
def note(text): log.append(text)
class Mode:
    def __enter__(self): pass
    def __exit__(self, *error): note('restored')
alloc = cu.c.CDLL('libcuda.so.1').cuMemAlloc_v2
alloc.restype = {0: None}.__getitem__
def wait(): alloc(cu.c.byref(cu.c.c_uint64()), cu.c.c_size_t(60 << 20))"""


def test_an_interrupted_wait_lets_cleanup_finish(lab):
    b = lab.notebook("p = cu.put(b'mine')", RAISING_CLIENT)
    finish = lab.occupy(lab.notebook(), mib=80)
    for code, status, log in (
        ("with Mode(): wait()", "error", ["restored"]),
        ("try: wait()\nfinally: note(1); note(2)", "error", [1, 2]),
        ("try:\n  with Mode(): wait()\nexcept KeyboardInterrupt: note(1)", "ok", ["restored", 1]),
        ("try: wait()\nexcept Exception: note(1)\nnote('continued')", "error", [1]),
        ("wait()", "error", []),
    ):
        cell = b.c.execute_async(f"log.clear()\n{code}")
        await_notice(b, "of GPU memory")
        b.server.api("POST", f"api/kernels/{b.kid}/interrupt")
        result = b.collect(cell)
        errors = [message["content"]["ename"] for message in result.of("error")]
        assert errors == (["KeyboardInterrupt"] if status == "error" else []), code
        assert b.text("import sys; print(log, sys.gettrace())") == f"{log} None", code
    finish()

    cell, _ = b.start_blocked()
    b.server.api("POST", f"api/kernels/{b.kid}/interrupt")
    [error] = b.collect(cell).of("error")
    assert error["content"]["ename"] == "KeyboardInterrupt" and "gate_interrupt" not in str(error["content"])


def test_an_interrupt_skips_calls_that_only_order_work(lab):
    b = lab.notebook("p = cu.put(b'mine', 60); cu.call('cuEventCreate', cu.c.byref(e := cu.c.c_void_p()), 0)")
    finish = lab.occupy(lab.notebook(), mib=80)
    cell = b.c.execute_async("try: cu.call('cuEventRecord', e, None)\n"
                             "finally: cu.call('cuEventQuery', e); cu.call('cuStreamWaitEvent', None, e, 0)")
    await_notice(b, "of GPU memory")
    b.server.api("POST", f"api/kernels/{b.kid}/interrupt")
    [error] = b.collect(cell).of("error")
    assert error["content"]["ename"] == "KeyboardInterrupt" and state(lab, b) == "swapped"

    cell = b.c.execute_async("cu.free(p)")
    assert "cancelled" not in await_notice(b, "of GPU memory")
    b.server.api("POST", f"api/kernels/{b.kid}/interrupt")
    await_notice(b, "cannot be cancelled")
    finish()
    assert b.collect(cell).reply["ename"] == "KeyboardInterrupt"


def test_a_cell_reports_only_its_own_wait(lab):
    b = lab.notebook("p = cu.put(b'mine')")
    finish = lab.occupy(lab.notebook(), mib=80)
    b.run("import threading; thread = threading.Timer(0.2, cu.put, (b'more', 60)); thread.start()")
    wait_until(lambda: any(loan["kernel"] == b.kid and "why" in loan and loan["seconds"] > 1.5
                           for loan in lab.json("devices")["loans"]), "a long wait between cells")
    start = time.monotonic()
    cell = b.c.execute_async("thread.join()")
    await_notice(b, "of GPU memory")
    finish()
    waited = float(await_notice(b, "Waited").split()[1])
    assert waited <= time.monotonic() - start + 0.05  # it is rounded
    assert b.collect(cell).status == "ok"


@pytest.mark.quick_with_broker
def test_a_call_can_decline_to_wait_for_running_cells(lab):
    b = lab.notebook("from reitos.resources import gate")
    attempt = "with gate.without_queueing(): print(cu.get(cu.put(b'mine', 60)))"
    for request, call in ("%%reitos gpu=1\n", "CtxRetain"), ("", "cuMemAlloc_v2"):
        finish = lab.occupy(lab.notebook(), request, mib=80)
        assert f"{call}: CUDA error 2" in error_of(b, attempt)
        finish()
        wait_until(lambda: "runs" not in lab.states(), "the lease to end")
    assert b.text(attempt) == "mine"


@pytest.mark.quick_with_broker
def test_fixed_costs_favour_large_victims_and_early_eviction(gpu_lab):
    lab = gpu_lab(shared=True, knobs={"checkpoint_ms": 350})
    small, medium, large = (lab.notebook(f"p = cu.put(b'kept', {mib})") for mib in (1, 14, 23))
    lab.notebook("cu.put(b'huge', 62)")  # lacks 4 MiB, and then leaves too little for `large` to return
    wait_until(lambda: state(lab, medium) == "swapped", "an eviction ahead of demand")
    assert [state(lab, small), state(lab, large), lab.cuda.checkpoints()] == ["resident", "swapped", 2]
    assert large.text("print(cu.get(p))") == "kept"


def test_eviction_by_idle_time_on_request(gpu_lab):
    lab = gpu_lab(shared=True, knobs={"checkpoint_ms": 350}, env={"REITOS_GPU_EVICTION": "idle"})
    notebooks = [lab.notebook(f"p = cu.put(b'kept', {mib})") for mib in (1, 14, 23)]
    lab.notebook("cu.put(b'huge', 62)")
    assert [state(lab, notebook) for notebook in notebooks] == ["swapped", "resident", "resident"]


NVML_MEMORY = """cu.put(b'data', 10)
nvml, old, new = cu.c.CDLL('libnvidia-ml.so.1'), (cu.c.c_uint64 * 3)(), (cu.c.c_uint64 * 5)(0x2000028)
nvml.nvmlDeviceGetHandleByIndex_v2(0, cu.c.byref(gpu := cu.c.c_void_p()))
nvml.nvmlDeviceGetMemoryInfo(gpu, old); nvml.nvmlDeviceGetMemoryInfo_v2(gpu, new)
print(*(size >> 20 for size in [*old, *new[1:]]))"""


def test_nvml_reports_a_limit_too(lab):
    notebook = lab.notebook()
    assert notebook.text(f"%%reitos gpu-mem=40M\n{NVML_MEMORY}") == "40 30 10 40 0 30 10"
    assert notebook.text(NVML_MEMORY) == "116 84 32 116 0 84 32"  # less the room for idle contexts
