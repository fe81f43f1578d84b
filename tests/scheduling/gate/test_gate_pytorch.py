"""PyTorch under the gate, with a mock shim and the CUDA test doubles."""

import select
import subprocess

import pytest
from cuda_double import MIB, ML_PYTHON
from mock_shim import ACQUIRE, CANCEL, CHANGED, DENIED, GROW, NO_MEMORY, OPEN, RESIDENT, MockShim
from waiting import DEADLINE

QUERIES = """torch.manual_seed(1); torch.cuda.manual_seed_all(2); torch.seed(); transformers.set_seed(3)
cuda = torch.cuda
cuda.memory_allocated(), cuda.memory_reserved(), cuda.max_memory_allocated(), cuda.reset_peak_memory_stats()
cuda.current_device(), cuda.get_device_capability(), cuda.is_bf16_supported(), cuda.initial_seed()
(cuda.is_available(), cuda.device_count(), cuda.get_device_name(),
 cuda.get_device_properties(0).total_memory >> 20, [size >> 20 for size in cuda.mem_get_info()])"""
ANSWERS = "(True, 1, 'NVIDIA Double', 100, [{}, 100])"


def without_request(shim, code):
    shim.start(code)
    ready = select.select([shim.channel, shim.connection or shim.listener], [], [], DEADLINE)[0]
    assert ready == [shim.channel], f"the gate contacted the shim for {code}"
    return shim.result()


def trim(shim):
    shim.page.trims_requested += 1
    assert shim.request()[0] == CHANGED and shim.page.trims_done == shim.page.trims_requested


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    """One process for all tests, because PyTorch is slow to import. Also checks it before it has a context."""
    shim = MockShim(tmp_path_factory.mktemp("gate"), python=ML_PYTHON,
                    env={"PYTORCH_NVML_BASED_CUDA_CHECK": "1"})
    try:
        assert without_request(shim, "import torch, transformers; from reitos.resources import gate\n"
                                     "gate.trim_on_request(print); transformers.set_seed(0)\n"
                                     "torch.cuda.is_available(), torch.cuda.device_count()") == "(True, 1)"
        shim.start("torch.cuda.init()")
        shim.accept()
        shim.welcome(metered=1, obtainable=90 * MIB, limit=100 * MIB)
        assert shim.result() == "None"
        assert (without_request(shim, QUERIES), shim.cuda.used()) == (ANSWERS.format(90), 0)
        shim.set(credit=90 * MIB)
        shim.start("kept = torch.ones(4).cuda()")
        shim.grant_lease()
        assert shim.result() == "None"
        yield shim
    finally:
        shim.close()


@pytest.fixture
def shim(started):
    started.set(flags=OPEN | RESIDENT)
    assert started.run("x = y = None; torch.cuda.synchronize(); torch.cuda.empty_cache()") == "None"
    assert (started.page.allocated, started.page.credit) == (2 * MIB, 88 * MIB)
    return started


def test_queries_and_seeding_while_swapped_out(shim):
    shim.set(flags=0)
    assert without_request(shim, QUERIES) == ANSWERS.format(88)
    # The runtime double answers this with another function of the driver.
    assert without_request(shim, "call('cuStreamGetCaptureInfo_v3', None, c.byref(status := c.c_int(1)), "
                                 "*[None] * 5); status.value") == "0"


def test_refused_memory_is_an_ordinary_error(shim):
    shim.start("x = torch.empty(95 << 20, dtype=torch.uint8, device='cuda')")
    for _attempt in "first", "after PyTorch has freed its cache":
        assert shim.request()[0] == GROW
        shim.answer(NO_MEMORY)
    assert shim.result().startswith("OutOfMemoryError: CUDA out of memory")
    assert shim.run("kept.tolist()") == "[1.0, 1.0, 1.0, 1.0]"


def test_cached_blocks_are_freed_without_a_lease(shim, tmp_path):
    fill = "x = torch.empty(40 << 20, dtype=torch.uint8, device='cuda'); del x"
    shim.run(fill)
    assert (shim.page.can_trim, shim.page.allocated) == (1, 42 * MIB)
    shim.set(flags=0)
    trim(shim)  # a checkpointed process cannot free anything
    assert shim.page.allocated == 42 * MIB
    shim.set(flags=RESIDENT)
    shim.start(f"import os\nwhile not os.path.exists({str(tmp_path / 'done')!r}): pass")
    trim(shim)
    (tmp_path / "done").touch()
    assert (shim.result(), shim.page.allocated, shim.page.flags) == ("None", 2 * MIB, RESIDENT)
    assert shim.run("import threading; len(sys._current_frames()), threading.active_count()") == "(1, 1)"


def test_cupy_is_trimmed_too(shim):
    """With a mock of CuPy, which does not run on the doubles."""
    shim.run("from unittest.mock import Mock; sys.modules['cupy'] = Mock()")
    trim(shim)
    assert shim.run("sys.modules.pop('cupy').get_default_memory_pool().free_all_blocks.call_count") == "1"


def test_interrupt_does_not_fail_a_destructor(shim):
    """PyTorch records an event when it frees such a tensor, and aborts if that fails."""
    shim.run("x = torch.ones(4).cuda(); x.record_stream(torch.cuda.Stream())")
    shim.set(flags=0)
    shim.start("kept.cpu()")
    assert shim.request() == (ACQUIRE, 1)
    shim.interrupt()
    assert shim.request()[0] == CANCEL
    shim.answer(DENIED)
    assert shim.result().startswith("KeyboardInterrupt")
    shim.start("del x")
    shim.interrupt()
    assert shim.grant_lease() == 0
    assert shim.result().startswith("KeyboardInterrupt")
    assert shim.run("kept.tolist()") == "[1.0, 1.0, 1.0, 1.0]"


# A double of NCCL, which looks up the driver at its first use. The real one contains NVIDIA's runtime.
NCCL = """#include <dlfcn.h>
int ncclCommInitAll(void **communicators, int count, const int *devices)
{
    void *driver = dlopen("libcuda.so.1", RTLD_NOW);
    return !driver || !dlsym(driver, "cuGetProcAddress_v2");
}"""


def load_nccl(shim, folder):
    folder.mkdir()
    library = folder / "libnccl.so.2"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=NCCL, text=True, check=True)
    assert shim.run(f"nccl = c.CDLL({str(library)!r})") == "None"


def test_the_libraries_of_nvidias_wheels_find_no_driver(shim, tmp_path):
    load_nccl(shim, tmp_path / "nvidia")
    assert shim.run("nccl.ncclCommInitAll(c.byref(c.c_void_p()), 1, None)") == "1"


def test_nccl_is_a_hazard_once_it_is_used(shim, tmp_path):
    load_nccl(shim, tmp_path / "double")
    assert shim.page.hazards == 0
    assert shim.run("nccl.ncclCommInitAll(c.byref(c.c_void_p()), 1, None)") == "0"
    assert shim.page.hazards == 4
