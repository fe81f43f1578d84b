"""GPU state that PyTorch keeps outside tensors and generators. The GPU and cuDNN are test doubles."""

import contextlib
import subprocess

import pytest
from cli import BUILD, Cli
from cuda_double import ML_PYTHON, CudaDouble
from doctor_command import attach_gpus
from gpu_lab import GpuLab
from long_cells import CUES, install_cues
from waiting import DEADLINE, scaled

pytestmark = pytest.mark.timeout(900)

SETUP = """import torch
from torch import nn
from reitos.doctor.in_kernel import find_doubts
x = torch.ones(3, 2, 4).cuda()
def count_passes(layer):  # see tests/lib/doubles/cudnn_rnn.c
    return layer(x)[0].detach().cpu().view(torch.uint8)[0, 0, 0].item()
"""
MODELS = """class Own(nn.GRU): pass
lstm, own = nn.LSTM(4, 8, 2, dropout=0.5).cuda(), [Own(4, 8, 2, dropout=0.5, bidirectional=True).cuda()]
plain, on_cpu, resting = nn.LSTM(4, 8, 2).cuda(), nn.GRU(4, 8, 2, dropout=0.5), nn.RNN(4, 8, 2, dropout=0.5)
resting.cuda().eval()
graph, y = torch.cuda.CUDAGraph(), x.clone()
with torch.cuda.graph(graph):
    y.copy_(x)
graphs = {'step': graph.replay}"""
LOOP = """for step in range(3):
    {}
    save_if(step == 1, 'save-{}')
print(*find_doubts())"""
DOUBTS = {
    "count_passes(lstm)": "lstm has a recurrent layer",
    "count_passes(own[0])": "own has a recurrent layer",
    "count_passes(resting.train()); resting.eval()": "resting has a recurrent layer",
    "count_passes(nn.GRU(4, 8, 2, dropout=0.5).cuda())": "its next recurrent layer",
    "count_passes(plain); count_passes(resting); on_cpu(x.cpu())": "",
    "graph.replay()": "captured GPU graph",
    "graphs['step']()": "captured GPU graph",
}


def test_only_a_loop_that_needs_hidden_state_is_told_so(tmp_path):
    env = {"PYTHONPATH": f"{tmp_path}:{install_cues(tmp_path)}", "REITOS_STATE_AUTOSAVE": "1000000",
           "REITOS_CONTINUE": "restore"}
    with contextlib.closing(GpuLab(tmp_path, torch=True, lend_gpus=False, env=env)) as lab:
        nb = lab.notebook(CUES, SETUP, MODELS)
        nb.calm()
        for number, (body, expected) in enumerate(DOUBTS.items()):
            found = nb.text(LOOP.format(body, number))
            assert expected in found and bool(found) == bool(expected), body
        nb.run("del graph, graphs")
        nb.calm()
        nb.kill(nb.pid())
        assert "cuDNN's dropout state cannot be restored" in nb.shown(nb.run("pass"))


SCRIPT = f"""{SETUP}
from autosave_cues import kill_if, save_if, service
model = nn.LSTM(4, 8, 2, dropout=0.5).cuda()
for step in range(5):
    print(step, count_passes(model), flush=True)
    save_if(step == 1)
    if step == 3:
        print(service._active.execution.verdict.why.code, end=" ")
        print(service._active.preemption._find_doubt().code, flush=True)
    kill_if(step == 3)
"""


def test_script_with_recurrent_dropout_continues_only_with_consent():
    with contextlib.closing(Cli()) as cli:
        attach_gpus(cli)
        cli.env.update(PYTHONPATH=str(install_cues(cli.home)), REITOS_STATE_AUTOSAVE="1000000",
                       REITOS_PYTHON=str(ML_PYTHON))
        (cli.work / "train.py").write_text(SCRIPT)
        command = "run", "train.py", "--resume"
        doubts = "cudnn-dropout-unsaved cudnn-dropout-unsaved"
        out, err = cli.start(*command).communicate(timeout=DEADLINE)
        assert out.splitlines() == ["0 1", "1 2", "2 3", "3 4", doubts], err
        assert "only if you add --apply" in err

        assert "cuDNN's dropout state" in cli(*command, rc=2).err
        plan = cli.start(*command, "--dry-run").communicate(timeout=DEADLINE)
        assert "cuDNN's dropout state" in "".join(plan)

        cli.env["REITOS_CONTINUE"] = "inexact"
        continued = cli(*command)
        assert continued.out.splitlines() == ["2 1", "3 2", doubts, "4 3"]  # the state has started again
        assert "cuDNN's dropout state" in continued.err


FULL_GPU = """import contextlib, torch, torch.distributed as dist
from reitos.state.pytorch import replicas
dist.init_process_group('gloo', store=dist.HashStore(), rank=0, world_size=1)
net = torch.nn.Sequential(*(torch.nn.Linear(1024, 1024) for _ in range(3))).cuda()
model = torch.nn.parallel.DistributedDataParallel(net, init_sync=False, bucket_cap_mb=1,
                                                  find_unused_parameters=True)
wiring = replicas.Wiring('0 1', list(net.parameters()), [False] * 6)
expected = [list(map(id, bucket.parameters())) for bucket in model.reducer._get_zeros_like_grad_buckets()]
ballast = []
with contextlib.suppress(torch.OutOfMemoryError):
    while True:
        ballast.append(torch.empty(2 << 20, dtype=torch.uint8, device='cuda'))
allocations = torch.cuda.memory_stats()['allocation.all.allocated']
layout = replicas._read_layout(model, wiring)
assert len(layout) > 1 and [[id(wiring.parameters[i]) for i in bucket] for bucket in layout] == expected
assert torch.cuda.memory_stats()['allocation.all.allocated'] == allocations
dist.destroy_process_group()
"""


def test_buckets_are_read_on_a_full_gpu(tmp_path):
    cuda = CudaDouble(tmp_path, memory_mib=128)
    env = cuda.environ(PYTHONPATH=str(BUILD / "python"), GLOO_SOCKET_IFNAME="lo")
    done = subprocess.run([ML_PYTHON, "-c", FULL_GPU], env=env, capture_output=True, text=True, check=False,
                          timeout=scaled(300))
    assert done.returncode == 0, done.stderr
