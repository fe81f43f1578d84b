"""Under the gate, PyTorch gets the answers that CUDA would give. A GPU has 128 MiB."""

import contextlib

import pytest
from gpu_lab import GpuLab

BLOCK = """import torch
def block(mib, device='cuda'): return torch.empty(mib << 20, dtype=torch.uint8, device=device)"""


@pytest.fixture(scope="module")
def shared_lab(tmp_path_factory, brokered):
    folder = tmp_path_factory.mktemp("gpu")
    with contextlib.closing(GpuLab(folder, torch=True, shared=True, brokered=brokered)) as lab:
        yield lab


@pytest.fixture
def lab(shared_lab):
    yield shared_lab
    shared_lab.cuda.set(init=None)
    shared_lab.stop_kernels()


@pytest.mark.parametrize("expandable", [False, True])
def test_a_kernel_frees_its_own_cache_before_it_evicts(lab, expandable):
    before = lab.cuda.checkpoints()
    lab.notebook("cu.put(b'idle', 40)")
    a = lab.notebook(BLOCK, f"torch._C._accelerator_setAllocatorSettings('expandable_segments:{expandable}')")
    a.run("w = block(1)\nfor mib in 20, 40, 50, 60: block(mib)")
    assert lab.cuda.checkpoints() == before
    a.run("x = block(100)")
    assert lab.cuda.checkpoints() == before + 1


def test_no_allocation_to_a_private_pool_is_failed(lab):
    """The installed PyTorch is treated as an earlier one, which would not try again."""
    lab.notebook("cu.put(b'idle', 40)")
    a = lab.notebook("from reitos.resources import private_pools; private_pools.ALWAYS_RETRIES = (99, 0)",
                     BLOCK)
    a.run("w = block(1)\nwith torch.cuda.use_mem_pool(torch.cuda.MemPool()): block(100)")
    assert a.text("print(torch.cuda.memory_stats()['num_alloc_retries'])") == "0"


def test_a_driver_that_is_too_old_leaves_the_cpu(lab):
    lab.cuda.set(init=35)
    a = lab.notebook("import torch; available = torch.cuda.is_available(); net = torch.nn.Linear(2, 1)",
                     "net(torch.ones(2)).backward(); torch.optim.Adam(net.parameters()).step()")
    assert a.text("print(available)") == "False"
