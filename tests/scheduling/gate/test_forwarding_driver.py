"""The gate over a test double of a driver whose libraries only forward to others."""

import subprocess

import pytest
from cuda_double import DOUBLES, MIB
from mock_shim import mock_shim as mock_shim

DRIVER = ("cuInit cuDeviceGetCount cuDevicePrimaryCtxRetain cuCtxSetCurrent cuCtxGetCurrent cuMemAlloc_v2 "
          "cuMemFree_v2 cuMemcpyHtoD_v2 cuMemcpyDtoH_v2 cuMemGetInfo_v2 cuGetProcAddress_v2")
NVML = "nvmlDeviceGetCount_v2 nvmlDeviceGetHandleByIndex_v2 nvmlDeviceGetUUID nvmlDeviceGetMemoryInfo"
FORWARDER = """#include <dlfcn.h>
#define FORWARD(name) int name(void *a, void *b, void *c, void *d, void *e) { \\
    static int (*real)(void *, void *, void *, void *, void *); \\
    if (!real) real = dlsym(dlopen(INNER, RTLD_NOW), #name); \\
    return real(a, b, c, d, e); }
"""


def build_library(path, source, *options):
    path.unlink(missing_ok=True)
    subprocess.run(["cc", "-shared", "-fPIC", "-o", path, *options, "-xc", "-"],
                   input=source, text=True, check=True)


def build_forwarder(path, inner, names):
    build_library(path, FORWARDER + "".join(f"FORWARD({name})\n" for name in names.split()),
                  f'-DINNER="{DOUBLES / inner}"')


@pytest.mark.parametrize("forwarder", ["libcuda.so.1", "libloader.so"])
def test_each_call_counts_once(mock_shim, forwarder):
    shim = mock_shim()
    folder = shim.cuda.folder
    build_forwarder(folder / forwarder, "libcuda.so.1", DRIVER)
    if forwarder != "libcuda.so.1":
        build_library(folder / "libcuda.so.1", "", "-Wl,--no-as-needed", folder / forwarder)
    shim.create_context(metered=1, credit=100 * MIB)
    assert (shim.run("get(p := put(b'mine', 80))"), shim.page.credit) == ("mine", 20 * MIB)
    assert shim.run("free(p)\n"
                    "call('cuGetProcAddress_v2', b'cuMemAlloc', c.byref(f := c.c_void_p()),"
                    "     13000, None, None)\n"
                    "c.CFUNCTYPE(c.c_int)(f.value)(c.byref(c.c_uint64()), c.c_size_t(70 * MIB))") == "0"
    assert shim.page.credit == 30 * MIB


def test_nvml_is_translated_once(mock_shim):
    shim = mock_shim(gpus=2, home=1)
    build_forwarder(shim.cuda.folder / "libnvidia-ml.so.1", "libnvidia-ml.so.1", NVML)
    shim.create_context()
    for _ in range(2):
        assert shim.run("nvml = c.CDLL('libnvidia-ml.so.1')\n"
                        "nvml.nvmlDeviceGetHandleByIndex_v2(0, c.byref(device := c.c_void_p()))\n"
                        "nvml.nvmlDeviceGetMemoryInfo(device, (c.c_uint64 * 3)())\n"
                        "nvml.nvmlDeviceGetUUID(device, uuid := c.create_string_buffer(96), 96)\n"
                        "uuid.value.decode()") == shim.cuda.uuid(1)
