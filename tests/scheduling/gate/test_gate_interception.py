"""What the gate intercepts and how it presents the GPUs, against a mock shim and the CUDA test doubles."""

import re
import subprocess

import pytest
from cuda_double import DOUBLES
from daemon import BUILD
from mock_shim import ACQUIRE, DENIED
from mock_shim import mock_shim as mock_shim

NVML = """nvml = c.CDLL('libnvidia-ml.so.1'); nvml.nvmlInit_v2()
def nvml_order():
    order, device, index, uuid = '', c.c_void_p(), c.c_uint(), c.create_string_buffer(96)
    for i in range(3):
        assert not nvml.nvmlDeviceGetHandleByIndex_v2(i, c.byref(device))
        assert not nvml.nvmlDeviceGetUUID(device, uuid, 96)
        assert not nvml.nvmlDeviceGetIndex(device, c.byref(index)) and index.value == i
        order += chr(uuid.value[4] - 1)
    return order
def cuda_gpu():
    call('cuDeviceGetUuid_v2', uuid := c.create_string_buffer(16), 0)
    return uuid.raw[0] // 16 - 1"""


def exported_functions(library):
    return set(re.findall(r" [TW] (cu[A-Z]\w+)", subprocess.check_output(["nm", "-D", library], text=True)))


def test_every_function_of_the_headers_is_exported(mock_shim):
    mock_shim()  # builds the doubles
    functions = exported_functions(DOUBLES / "libcuda.so.1")
    assert len(functions) > 600 and not functions - exported_functions(BUILD / "libreitos-gate.so")


@pytest.mark.parametrize("function", ["cuGLCtxCreate_v2", "cuVDPAUCtxCreate_v2"])
def test_graphics_contexts_need_a_lease(mock_shim, function):
    shim = mock_shim()
    # CDLL(None) binds like a program that is linked with the driver.
    shim.start(f"count(); c.CDLL(None).{function}(c.byref(c.c_void_p()), 0, 0, 0, None)")
    shim.accept()
    shim.welcome()
    assert shim.request()[0] == ACQUIRE
    shim.answer(DENIED)
    assert (shim.result(), shim.cuda.used()) == ("46", 0)


def test_indexes_and_uuid_follow_the_process(mock_shim):
    shim = mock_shim(gpus=3, home=1)
    assert shim.run(f"{NVML}\nnvml_order()") == "012"
    shim.create_context()
    assert shim.run("nvml_order(), cuda_gpu()") == "('102', 1)"
    shim.set(flags=0, moved_to=shim.cuda.uuid(2).encode(), moves=1)
    assert shim.run("nvml_order(), cuda_gpu(), count()") == "('210', 2, 1)"


def test_context_is_selected_without_a_lease(mock_shim):
    """XLA selects its context before every operation, and aborts if that fails."""
    shim = mock_shim().create_context()
    shim.run("p = put(b'mine'); call('cuCtxSetCurrent', None)")
    shim.set(flags=0)
    assert shim.run("call('cuCtxSetCurrent', context); call('cuCtxGetCurrent', c.byref(now := c.c_void_p()))\n"
                    "now.value == context.value") == "True"
    shim.start("get(p)")
    shim.grant_lease()
    assert shim.result() == "mine"


def test_deeply_bound_library_bypasses_the_gate(mock_shim, tmp_path):
    """Outside a kernel or protected script, such a library keeps the C library's dlsym."""
    source = """#include <dlfcn.h>
        int init(void) { return ((int (*)(int))dlsym(dlopen("libcuda.so.1", RTLD_NOW), "cuInit"))(0); }"""
    library = tmp_path / "deep.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=source, text=True, check=True)
    deep, ordinary = mock_shim(), mock_shim()
    assert deep.run(f"import os; c.CDLL({str(library)!r}, os.RTLD_DEEPBIND).init()").isdigit()
    ordinary.start(f"c.CDLL({str(library)!r}).init()")
    ordinary.accept()
    ordinary.welcome()
    assert ordinary.result() == "0"
