"""What kernels and jobs do under the gate, on the CUDA test doubles."""

import re
import subprocess
import sys

import pytest
from gpu_lab import await_notice
from terminal_client import open_terminal
from waiting import UNTIL_INTERRUPTED, wait_until

DEFAULTS = ("import os; print(*map(os.getenv, ['XLA_PYTHON_CLIENT_PREALLOCATE', 'TF_FORCE_GPU_ALLOW_GROWTH', "
            "'PYTORCH_NVML_BASED_CUDA_CHECK']))")


def test_libraries_grow_unless_the_user_decides(gpu_lab):
    lab = gpu_lab(env={"TF_FORCE_GPU_ALLOW_GROWTH": "false"})
    assert lab.notebook().text(DEFAULTS) == "false false None"
    assert lab.text("exec", "--", sys.executable, "-c", DEFAULTS) == "false false None\n"
    terminal = open_terminal(lab)
    terminal.run(f'{sys.executable} -c "{DEFAULTS}"')
    terminal.until("false false None")


def test_deeply_bound_library_passes_the_gate(gpu_lab):
    """The gate presents one GPU of the two."""
    lab = gpu_lab(gpus=2)
    source = """#include <dlfcn.h>
        int count(void) {
            void *driver = dlopen("libcuda.so.1", RTLD_NOW);
            int n = 0;
            ((int (*)(int))dlsym(driver, "cuInit"))(0);
            ((int (*)(int *))dlsym(driver, "cuDeviceGetCount"))(&n);
            return n;
        }"""
    library = lab.folder / "deep.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=source, text=True, check=True)
    assert lab.notebook().text(f"print(cu.c.CDLL({str(library)!r}, os.RTLD_DEEPBIND).count())") == "1"


# Like the arrays of CuPy and JAX, it holds a pointer and reads the GPU when it is pickled.
ARRAY = """import ctypes, cu
class Array:
    def __init__(self, text): self.data = ctypes.c_void_p(cu.put(text.encode()))
    def __reduce__(self): return Array, (cu.get(self.data.value),)"""


@pytest.mark.parametrize("code", ["cu.get(weights.data.value)", "weights.data"], ids=["in a cell", "in a save"])
def test_saves_continue_after_a_fatal_error(gpu_lab, code):
    lab = gpu_lab(env={"REITOS_STATE_LOOK": "1000000"})
    (lab.folder / "arrays.py").write_text(ARRAY)
    a = lab.notebook("from arrays import Array; weights = Array('mine')")
    pid = a.pid()
    a.calm(compared=False)
    lab.cuda.poison(pid)
    a.c.execute_async(f"x = 1; {code}")
    assert "`%reitos checkout head`" in await_notice(a, "CUDA error 710 has")
    a.calm(compared=False)
    a.server.api("POST", f"api/kernels/{a.kid}/restart")
    assert "weights returns with the next cell" in a.text("%reitos checkout head")
    result = a.run("print(x, cu.get(weights.data.value), type(weights) is Array)")
    assert result.text == "1 mine True\n" and "from before the CUDA error" in a.shown(result)


@pytest.mark.extended
def test_tensors_are_recovered_after_a_fatal_error(gpu_lab):
    lab = gpu_lab(torch=True)
    a = lab.notebook("import torch; x = torch.full((4,), 7).cuda()")
    pid = a.pid()
    a.calm()
    # The cell succeeds, so its save is the first to see the error.
    cell, finish = a.start_blocked("x.fill_(7)")
    lab.cuda.poison(pid)
    finish()
    assert a.collect(cell).status == "ok"
    a.run("y = 1")
    a.calm()
    a.server.api("POST", f"api/kernels/{a.kid}/restart")
    a.run("%reitos checkout head")
    assert a.text("print(x.tolist(), x.device, y)") == "[7, 7, 7, 7] cuda:0 1"


def test_memory_is_shown_by_tenant(gpu_lab):
    lab = gpu_lab(shared=True)
    swapped, resident = lab.notebook("cu.put(b'x', 70)"), lab.notebook("cu.put(b'x', 80)")
    wait_until(lambda: not any(row["running"] for row in lab.tenants().values()), "the leases to end")
    table = lab.text("devices")
    for notebook, mib, state, label in [(swapped, 70, "swapped", "on the host"),
                                        (resident, 80, "resident", "resident, idle")]:
        tenant = notebook.server.api("GET", f"reitos/api/kernels/{notebook.kid}/status").json()["tenant"]
        assert tenant["state"] == state and tenant["memory"] >= mib << 20
        assert re.search(rf"{notebook.name} +{tenant['memory'] >> 20} .*{label} +{lab.cuda.uuid()}", table)


@pytest.mark.extended
def test_cached_blocks_make_room_without_a_checkpoint(gpu_lab):
    lab = gpu_lab(shared=True, torch=True)
    fill = "x = torch.empty(80 << 20, dtype=torch.uint8, device='cuda'); del x"
    a = lab.notebook("import torch; kept = torch.ones(1).cuda()", fill)
    b = lab.notebook("import torch", fill)
    cell, finish = b.start_blocked()
    a.run(fill)  # b is inside a cell this time
    finish()
    assert b.collect(cell).status == "ok"
    assert (a.text("print(kept.item())"), lab.cuda.checkpoints()) == ("1.0", 0)


@pytest.mark.extended
def test_interrupt_while_freeing_a_tensor(gpu_lab):
    lab = gpu_lab(torch=True)
    a = lab.notebook("import torch; x = torch.ones(4).cuda(); x.record_stream(torch.cuda.Stream())")
    pid = a.pid()
    finish = lab.occupy(lab.notebook())
    cell = a.c.execute_async(f"del x; {UNTIL_INTERRUPTED}")
    await_notice(a, "position 1")
    a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
    finish()
    assert (a.collect(cell).reply["ename"], a.pid()) == ("KeyboardInterrupt", pid)
