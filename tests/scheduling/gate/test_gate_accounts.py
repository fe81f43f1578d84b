"""The process's side of the gate's protocol, against a mock shim and the CUDA test doubles."""

import pytest
from cuda_double import MIB
from mock_shim import CANCEL, CHANGED, DENIED, DRIVER_FAILED, GRANTED, GROW, INTERRUPTIBLE, NO_MEMORY
from mock_shim import mock_shim as mock_shim

FREE = "call('cuMemFree_v2', c.c_uint64(p))"
FROM_POOL = "call('cuMemAllocFromPoolAsync', c.byref(p := c.c_uint64()), c.c_size_t(1 << 20), pool, None)"
MEMORY = """call('cuMemGetInfo_v2', c.byref(free := c.c_size_t()), c.byref(total := c.c_size_t()))
free.value >> 20, total.value >> 20"""


def accounts(shim):
    return shim.page.allocated / MIB, shim.page.credit / MIB


def test_allocations_use_credit_and_ask_for_more(mock_shim):
    shim = mock_shim().create_context(metered=1, credit=10 * MIB, obtainable=50 * MIB, limit=64 * MIB)
    shim.run("p = put(b'x', 6)")
    assert (accounts(shim), shim.run(MEMORY)) == ((6, 4), "(44, 64)")
    shim.start("q = put(b'y', 20)")
    assert (shim.request(), shim.page.demand) == ((GROW, INTERRUPTIBLE), 20 * MIB)
    shim.answer(GRANTED)  # the shim may have taken the credit back
    assert shim.request()[0] == GROW
    shim.set(credit=21 * MIB, flags=0)  # and it may have ended the lease
    shim.answer(GRANTED)
    shim.grant_lease()
    assert (shim.result(), accounts(shim)) == ("None", (26, 1))
    shim.start("put(b'z', 2)")
    assert shim.request()[0] == GROW
    shim.answer(NO_MEMORY)
    assert shim.result().endswith("CUDA error 2")
    shim.run(FREE)
    assert "CUDA error 1" in shim.run(FREE)
    assert accounts(shim) == (20, 7)
    shim.run("for _ in range(3): call('cuDevicePrimaryCtxRelease_v2', 0)")
    assert accounts(shim) == (20, 7)
    shim.run("call('cuDevicePrimaryCtxRelease_v2', 0)")
    assert accounts(shim) == (0, 27)


def test_memory_is_counted_without_credit(mock_shim):
    shim = mock_shim().create_context()
    shim.run("p = put(b'x', 100)")
    assert (accounts(shim), shim.run(MEMORY)) == ((100, 0), "(20, 128)")
    assert shim.run("put(b'x', 100)").endswith("CUDA error 2")
    shim.run("call('cuCtxCreate_v2', c.byref(other := c.c_void_p()), 0, 0)\n"
             "call('cuMemAlloc_v2', c.byref(c.c_uint64()), c.c_size_t(1 << 20))\n"
             "call('cuMemAllocAsync', c.byref(pooled := c.c_uint64()), c.c_size_t(2 << 20), None)")
    assert accounts(shim) == (103, 0)
    shim.run("call('cuMemFreeAsync', pooled, None); call('cuCtxDestroy_v2', other)")
    assert accounts(shim) == (100, 0)


def test_pitched_pooled_and_virtual_memory(mock_shim):
    shim = mock_shim().create_context(metered=1, credit=10 * MIB)
    shim.run("size, p, handle = c.c_size_t(2 << 20), c.c_uint64(), c.c_uint64(); zero = c.c_uint64(0)")
    steps = [
        ("'cuMemAllocPitch_v2', c.byref(p), c.byref(c.c_size_t()), c.c_size_t(1000), c.c_size_t(1024), 4", 1),
        ("'cuMemFree_v2', p", 0),
        ("'cuDeviceGetDefaultMemPool', c.byref(pool := c.c_void_p()), 0", 0),
        ("'cuMemPoolSetAttribute', pool, 4, c.byref(c.c_uint64(2 ** 64 - 1))", 0),
        ("'cuMemAllocFromPoolAsync', c.byref(p), size, pool, None", 2),
        ("'cuMemFreeAsync', p, None", 2),
        ("'cuMemPoolTrimTo', pool, zero", 0),
        ("'cuMemCreate', c.byref(handle), size, (c.c_int * 8)(1, 0, 1), zero", 2),
        ("'cuMemAddressReserve', c.byref(p), size, zero, zero, zero", 2),
        ("'cuMemMap', p, size, zero, handle, zero", 2),
        ("'cuMemRelease', handle", 2),
        ("'cuMemUnmap', p, size", 0)]
    for arguments, mib in steps:
        assert (shim.run(f"call({arguments})"), accounts(shim)) == ("None", (mib, 10 - mib)), arguments


@pytest.mark.parametrize(("arguments", "demand"), [
    ("'cuArrayCreate_v2', handle, struct.pack('NNII', 100, 10, 0x20, 4)", 16000),
    ("'cuArray3DCreate_v2', handle, struct.pack('NNNIII', 100, 10, 3, 0x10, 1, 0)", 6000),
    ("'cuMipmappedArrayCreate', handle, struct.pack('NNNIII', 30, 30, 0, 1, 1, 0), 5", 1200),
    ("'cuArrayCreate_v2', handle, struct.pack('NNII', 1 << 40, 1 << 40, 1, 1)", 2 ** 64 - 1)])
def test_arrays_need_credit(mock_shim, arguments, demand):
    shim = mock_shim().create_context(metered=1)
    shim.start(f"import struct; handle = c.byref(c.c_void_p()); call({arguments})")
    assert (shim.request()[0], shim.page.demand) == (GROW, demand)


def test_call_is_repeated_when_the_driver_lacks_memory(mock_shim):
    shim = mock_shim(context=2)
    shim.start("put(b'x', 125)")
    shim.accept()
    shim.welcome(metered=1, credit=200 * MIB)
    shim.grant_lease()
    assert (shim.request(), shim.page.demand) == ((GROW, INTERRUPTIBLE | DRIVER_FAILED), 0)
    shim.cuda.set(context=None)
    shim.answer(GRANTED)
    assert (shim.request(), shim.page.demand) == ((GROW, INTERRUPTIBLE | DRIVER_FAILED), 125 * MIB)
    shim.answer(NO_MEMORY)
    assert (shim.result(), accounts(shim)) == ("RuntimeError: cuMemAlloc_v2: CUDA error 2", (0, 200))


def test_interrupt_cancels_the_wait_for_memory(mock_shim):
    shim = mock_shim().create_context(metered=1)
    shim.start("put(b'x')")
    assert shim.request()[0] == GROW
    shim.interrupt()
    assert shim.request()[0] == CANCEL
    shim.answer(DENIED)
    assert (shim.result(), accounts(shim)) == ("KeyboardInterrupt: ", (0, 0))


def test_resident_process_continues_without_the_shim(mock_shim):
    shim = mock_shim().create_context(metered=1)
    shim.connection.close()
    assert shim.run("get(put(b'mine'))") == "mine"


def test_managed_memory_is_a_hazard_until_it_is_freed(mock_shim):
    shim = mock_shim().create_context(metered=1)
    shim.run("call('cuMemAllocManaged', c.byref(p := c.c_uint64()), c.c_size_t(1 << 20), 1); p = p.value")
    assert (shim.page.hazards, accounts(shim)) == (1, (0, 0))
    shim.run(FREE)
    assert shim.page.hazards == 0


@pytest.mark.parametrize("source", [
    "'cuMemGetDefaultMemPool', c.byref(pool), (c.c_int * 2)({location}), {type}",
    "'cuMemGetMemPool', c.byref(pool), (c.c_int * 2)({location}), {type}",
    "'cuMemPoolCreate', c.byref(pool), (c.c_int * 22)({type}, 0, {location})"])
@pytest.mark.parametrize(("allocation_type", "location", "hazards", "mib"), [
    pytest.param(2, 1, 1, 0, id="managed"), pytest.param(1, 2, 0, 0, id="host"),
    pytest.param(1, 1, 0, 1, id="device")])
def test_pool_is_counted_by_its_type(mock_shim, source, allocation_type, location, hazards, mib):
    shim = mock_shim().create_context(metered=1, credit=mib * MIB)
    shim.run(f"pool = c.c_void_p(); call({source.format(type=allocation_type, location=location)})")
    assert shim.page.hazards == 0
    assert shim.run(FROM_POOL) == "None"
    assert (shim.page.hazards, accounts(shim)) == (hazards, (mib, 0))
    assert shim.run("c.CDLL(None).reitos_gate_host_memory_mapped()") == str(1 - mib)
    shim.run("call('cuMemPoolTrimTo', pool, None); call('cuMemFreeAsync', p, None)")
    assert shim.page.hazards == hazards  # the pool may keep the memory
    shim.run("call('cuMemPoolTrimTo', pool, None)")
    assert (shim.page.hazards, accounts(shim)) == (0, (0, mib))


def test_managed_memory_outlives_its_pool(mock_shim):
    shim = mock_shim().create_context()
    shim.run("call('cuMemPoolCreate', c.byref(pool := c.c_void_p()), (c.c_int * 22)(2, 0, 1))")
    for code, hazards in [("call('cuDeviceSetMemPool', 0, pool)", 1), (FROM_POOL, 1),
                          ("call('cuMemPoolDestroy', pool)", 1), ("free(p.value)", 0)]:
        assert (shim.run(code), shim.page.hazards) == ("None", hazards)


def test_shared_memory_is_a_hazard(mock_shim):
    shim = mock_shim().create_context()
    export = "call('cuIpcGetMemHandle', c.create_string_buffer(64), c.c_uint64({}))"
    assert "CUDA error" in shim.run("call('cuCtxSetCurrent', None); " + export.format(1))
    assert shim.page.hazards == 0
    assert (shim.run(export.format("put(b'x')")), shim.page.hazards) == ("None", 2)


def test_fatal_error_is_reported(mock_shim):
    shim = mock_shim().create_context()
    shim.run("p = put(b'mine')")
    shim.cuda.poison(shim.process.pid, 710)
    assert shim.run("get(p)").endswith("CUDA error 710")
    assert (shim.request()[0], shim.page.fatal_error) == (CHANGED, 710)
