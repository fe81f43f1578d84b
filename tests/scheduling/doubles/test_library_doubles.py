"""Transformers, cuDNN layers and pynvml run unchanged on the test doubles, whose launches are empty here."""

import subprocess

import pytest
from cuda_double import ML_PYTHON, NVML_PACKAGES, CudaDouble
from waiting import DEADLINE

PYNVML = """
import ctypes as c, os, pynvml as nvml
cu = c.CDLL("libcuda.so.1")
assert not cu.cuInit(0) and not cu.cuDevicePrimaryCtxRetain(c.byref(c.c_void_p()), 1)
nvml.nvmlInit()
gpu = nvml.nvmlDeviceGetHandleByIndex(1)
assert nvml.nvmlDeviceGetIndex(nvml.nvmlDeviceGetHandleByUUID(nvml.nvmlDeviceGetUUID(gpu))) == 1
assert nvml.nvmlDeviceGetIndex(nvml.nvmlDeviceGetHandleByPciBusId(nvml.nvmlDeviceGetPciInfo(gpu).busId)) == 1
assert [(p.pid, p.usedGpuMemory) for p in nvml.nvmlDeviceGetComputeRunningProcesses(gpu)] == [
    (os.getpid(), 8 << 20)]
print(nvml.nvmlDeviceGetCount(), nvml.nvmlDeviceGetName(gpu), nvml.nvmlDeviceGetMemoryInfo(gpu).free >> 20,
      nvml.nvmlDeviceGetUtilizationRates(gpu).gpu, nvml.nvmlDeviceGetPowerUsage(gpu))
nvml.nvmlShutdown()
"""
MODELS = """
import torch
from torch import nn
from torch.nn.attention import SDPBackend, sdpa_kernel
from transformers import LlamaConfig, LlamaForCausalLM

config = LlamaConfig(num_hidden_layers=1, hidden_size=128, intermediate_size=64, num_attention_heads=2,
                     vocab_size=99)
model, ids = LlamaForCausalLM(config).to("cuda", torch.bfloat16), torch.ones(1, 8).long().cuda()
model(ids, labels=ids).loss.backward()
torch.optim.AdamW(model.parameters()).step()
with torch.no_grad():
    cache = model(ids, use_cache=True).past_key_values
    assert model(ids[:, :1], past_key_values=cache).logits.shape == (1, 1, 99)
for backend in SDPBackend.FLASH_ATTENTION, SDPBackend.EFFICIENT_ATTENTION, SDPBackend.CUDNN_ATTENTION:
    q = torch.ones(2, 2, 16, 64, dtype=torch.half).cuda().requires_grad_()
    with sdpa_kernel(backend):
        nn.functional.scaled_dot_product_attention(q, q, q, is_causal=True).sum().backward()
    assert q.grad.shape == q.shape
net = nn.Sequential(nn.Conv2d(3, 4, 3), nn.BatchNorm2d(4), nn.MaxPool2d(2)).cuda()
net(torch.ones(2, 3, 8, 8).cuda()).sum().backward()
assert net[0].weight.grad.is_cuda and torch.cuda.utilization() == 50
assert torch.arange(4).cuda().tolist() == [0, 1, 2, 3]
"""


def run(cuda, code, **env):
    prelude = f"import sys; sys.path.append({str(NVML_PACKAGES)!r})"
    return subprocess.check_output([ML_PYTHON, "-c", prelude + code], env=cuda.environ(**env), text=True,
                                   timeout=DEADLINE)


def test_pynvml(tmp_path):
    cuda = CudaDouble(tmp_path, gpus=2, nvml={"busy:1": 50})
    assert run(cuda, PYNVML) == "2 NVIDIA Double 1016 50 180000\n"


@pytest.mark.extended
@pytest.mark.parametrize("allocator", ["backend:native", "expandable_segments:True", "backend:cudaMallocAsync"])
def test_transformers_attention_and_convolutions(tmp_path, allocator):
    cuda = CudaDouble(tmp_path, nvml={"busy:0": 50})
    run(cuda, MODELS, PYTORCH_CUDA_ALLOC_CONF=allocator)
    assert (cuda.used(), cuda.peak_processes()) == (0, 1)
