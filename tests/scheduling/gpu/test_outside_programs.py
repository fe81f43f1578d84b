"""GPUs that also run programs outside the queue. A GPU has 128 MiB, and a context takes 8 MiB of it."""

import sys

import pytest
from cuda_client import cuda_clients
from gpu_lab import await_notice
from waiting import DEADLINE, wait_until

FREE = """cu.call('cuMemGetInfo_v2', cu.c.byref(free := cu.c.c_size_t()), cu.c.byref(total := cu.c.c_size_t()))
print(free.value >> 20, total.value >> 20)"""


def await_outsider(lab, gpu=0):
    wait_until(lambda: lab.json("devices")["devices"][gpu]["foreign"], "the program to be seen")


@pytest.mark.quick_with_broker
def test_kernels_share_what_other_programs_leave(gpu_lab):
    lab = gpu_lab(shared=True, gpu_idle_contexts=0, knobs={"foreign_mib": {0: 10}})
    with cuda_clients(lab.cuda) as start:
        start(22)
        await_outsider(lab)
        a = lab.notebook("p = cu.put(b'kept', 30)")
        assert a.text(FREE) == "50 128"
        b = lab.notebook("cu.put(b'tiny')", daemon=lab.add_daemon() if lab.broker else None)
        wait_until(lambda: b.text(FREE) == "79 128", "the idle kernel's memory to count as free")
        assert b.text("print(cu.get(cu.put(b'full', 79)))") == "full"
        assert a.text(FREE) == "50 128"
        assert a.text("%%reitos gpu=1\nprint(cu.get(p))") == "kept"
        assert lab.cuda.shortages() == 0
        assert "error 2" in a.run("cu.put(b'x', 51)", "error").reply["evalue"]
    assert a.text("print(cu.get(cu.put(b'more', 80)))") == "more"


def notices_of_failures(lab, notebook, mib):
    """Returns the codes and the text that a cell shows when it twice fails to allocate `mib`."""
    flag = f"{notebook.d.home}/allocate"
    cell = notebook.c.execute_async(f"cu.put(b'x'); print(flush=True)\n"
                                    f"while not os.path.exists({flag!r}): time.sleep(0.01)\n"
                                    f"os.unlink({flag!r})\n"
                                    f"try: cu.put(b'x', {mib})\nfinally: cu.put(b'x', {mib})")
    while notebook.c.recv(DEADLINE)["header"]["msg_type"] != "stream":  # the shim has then seen the cell start
        pass
    lab.json("devices")  # polls the GPU while the cell's lease covers all programs of its user
    open(flag, "w").close()
    result = notebook.collect(cell)
    assert "error 2" in result.reply["evalue"]
    codes = [m["content"]["metadata"]["reitos"].get("code", "") for m in result.of("display_data")]
    return [code for code in codes if code.startswith("gpu-memory-outside")], notebook.shown(result)


@pytest.mark.quick_with_broker
def test_failed_allocation_names_the_program_that_has_the_memory(gpu_lab):
    lab = gpu_lab(shared=True)
    a = lab.notebook()
    with cuda_clients(lab.cuda) as start:
        name = f"(pid {start(70).pid})"
        await_outsider(lab)
        codes, text = notices_of_failures(lab, a, 70)
        assert codes == ["gpu-memory-outside"] and name in text and "78 MiB" in text
        assert notices_of_failures(lab, a, 125)[0] == []  # that would not fit an empty GPU
        job = lab.start("exec", "--", sys.executable, "-c", "import cu; cu.put(b'x', 70)")
        assert name in job.communicate(timeout=DEADLINE)[1]


def test_failed_allocation_reports_the_memory_of_hidden_programs(gpu_lab):
    lab = gpu_lab(shared=True, knobs={"foreign_mib": {0: 70}})
    assert notices_of_failures(lab, lab.notebook(), 70)[0] == ["gpu-memory-outside-unnamed"]


def test_a_restore_says_that_it_waits_for_another_program(gpu_lab):
    lab = gpu_lab(shared=True)
    a = lab.notebook("p = cu.put(b'kept', 60)")
    lab.notebook("%%reitos gpu=1\npass")
    with cuda_clients(lab.cuda) as start:
        start(100)
        cell = a.c.execute_async("print(cu.get(p))")
        await_notice(a, "a program outside the queue")
    assert a.collect(cell).text == "kept\n"


def test_a_filled_gpu_is_avoided(gpu_lab):
    lab = gpu_lab(shared=True, gpus=2)
    a = lab.notebook("p = cu.put(b'kept', 60)")
    lab.notebook("%%reitos gpu=2\npass")
    with cuda_clients(lab.cuda) as start:
        start(100, gpu=0)
        await_outsider(lab)
        assert a.text("print(cu.get(p))") == "kept"
        for request in "%%reitos gpu=1\n", "":
            assert lab.notebook(request + "cu.put(b'mine', 60)").pid() in lab.cuda.processes(1)


def test_free_memory_is_reported_for_each_gpu(gpu_lab):
    a = gpu_lab(shared=True, gpus=2).notebook("%%reitos gpu=2\ncu.put(b'most', 100)")
    assert a.text(FREE) == "20 128"
    a.run("cu.call('cuCtxCreate_v4', cu.c.byref(cu.c.c_void_p()), None, 0, 1)")
    assert a.text(FREE) == "120 128"
