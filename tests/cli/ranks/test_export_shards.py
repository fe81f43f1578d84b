"""`reitos runs export` joins the shards of a job. Each result is compared with the library's own gathering."""

import contextlib
import subprocess

import pytest
from child_jobs import ChildJob
from cli import REPO
from waiting import scaled

START = '''
import os, torch, torch.distributed as dist, child_cues
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard

def make_net():
    """Its sizes do not divide evenly, one weight has fewer rows than there are ranks, and two are tied."""
    torch.manual_seed(0)
    net = nn.Sequential(nn.Linear(8, 7), nn.Linear(7, 7), nn.Linear(7, 7), nn.Linear(7, 1))
    net[2].weight = net[1].weight
    return net

def keep(value, name):
    if dist.get_rank() == 0:
        torch.save(value, f".cache/{name}.pt")

def gather(net):
    return {name: each.full_tensor() for name, each in net.state_dict().items()}
'''
FSDP2 = START + '''
def main(rank=-1, address=None):
    dist.init_process_group("gloo", address, rank=rank, world_size=2 if address else -1)
    mesh = init_device_mesh("cpu", MESH, mesh_dim_names=("copies", "shards")[-len(MESH):])
    model = make_net()
    for part in model[0], model:
        fully_shard(part, mesh=mesh, mp_policy=MixedPrecisionPolicy(torch.bfloat16))
    optimizer = torch.optim.AdamW(model.parameters(), 0.01)
    for step in range(5):
        model(torch.randn(4, 8)).square().mean().backward()
        optimizer.step()
        optimizer.zero_grad()
        keep(gather(model), f"step{step}")
        child_cues.step(dist.get_rank(), step)
    keep([each["exp_avg"].full_tensor() for each in optimizer.state.values()], "moments")
    with torch.no_grad():  # it leaves rounded copies in place of the root's shards
        keep(model(torch.ones(1, 8)), "output")
    dist.destroy_process_group()
'''
SAME = '''
import importlib.util, safetensors.torch, torch
assert not importlib.util.find_spec("reitos")
def assert_same(found, name):
    torch.testing.assert_close(found, torch.load(f".cache/{name}.pt"), rtol=0, atol=0)
'''


class ExportedJob(ChildJob):
    def train(self, source, ranks=2, stop=""):
        (self.work / "train.py").write_text(source)
        launcher = self.torchrun(ranks) if ranks else []
        words = "--resume", "--name", "job", "--", self.python, *launcher, "train.py"
        assert (self.launch(stop, words).returncode == 0) == (not stop)

    def export(self, *words, rc=0):
        before = set(self.work.iterdir())
        done = self("runs", "export", "job", *words, rc=rc, timeout=scaled(600))
        assert rc == 0 or set(self.work.iterdir()) == before
        return done

    def check_without_reitos(self, source):
        subprocess.run([self.python, "-c", SAME + source], cwd=self.work, check=True, timeout=scaled(600),
                       env={"HOME": str(self.home), "HF_HUB_OFFLINE": "1"})


@pytest.fixture
def job():
    with contextlib.closing(ExportedJob()) as made:
        yield made


def test_a_finished_fsdp2_model_gives_the_same_outputs_without_reitos(job):
    job.train(f"MESH = (2,){FSDP2}main()")
    job.export("model", "model.safetensors")
    job.check_without_reitos('''
from torch import nn
weights = safetensors.torch.load_file("model.safetensors")
assert_same(weights, "step4")
net = nn.Sequential(nn.Linear(8, 7), nn.Linear(7, 7), nn.Linear(7, 7), nn.Linear(7, 1))
net.load_state_dict(weights)
assert_same(net.bfloat16()(torch.ones(1, 8).bfloat16()), "output")
''')


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("mesh", "ranks"), [((3,), 3), ((2, 2), 4)], ids=["uneven", "hybrid"])
def test_a_killed_job_and_its_end(job, mesh, ranks):
    source = f"MESH = {mesh}{FSDP2}main()"
    job.train(source, ranks, stop="4 SIGKILL rank")
    assert [line.split()[:2] for line in job.export().out.splitlines()] == [
        ["main.model", "model"], ["main.part", "model"], ["main.optimizer", "optimizer"]]
    job.export("model", "killed.pt")
    job.check_without_reitos("assert_same(torch.load('killed.pt'), 'step2')")
    job.train(source, ranks)
    job.export("model", "model.pt")
    job.export("optimizer", "optimizer.pt")
    job.check_without_reitos('''
assert_same(torch.load("model.pt"), "step4")
assert_same([each["exp_avg"] for each in torch.load("optimizer.pt")["state"].values()], "moments")
''')
    assert "cannot be joined" in job.export("model", "model.pkl", rc=1).err
    run = job.json("runs", "show", "job")
    for history in set(run["histories"]) - {run["lineage"]}:
        job("store", "delete", history)
    assert "rank 1 are missing" in job.export("model", "partial.pt", rc=1).err


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_ranks_that_the_script_has_started(job):
    start = f"torch.multiprocessing.spawn(main, ('tcp://127.0.0.1:{job.port}',), 2)"
    job.train(f"MESH = (2,){FSDP2}if __name__ == '__main__':\n    {start}", ranks=0, stop="4 SIGKILL job")
    job.export("model", "killed.pt")
    job.check_without_reitos("assert_same(torch.load('killed.pt'), 'step2')")


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_pretrained_models_under_fsdp2_and_ddp(job):
    job.train(START + '''
import transformers
from torch.distributed.optim import ZeroRedundancyOptimizer
from torch.distributed.tensor import DTensor, Partial
dist.init_process_group("gloo")
config = transformers.GPT2Config(vocab_size=9, n_positions=8, n_embd=8, n_layer=1, n_head=1)
sharded, ids = transformers.GPT2LMHeadModel(config), torch.tensor([[1, 2, 3]])
for part in sharded.transformer.h[0], sharded:
    fully_shard(part)
replicated = nn.parallel.DistributedDataParallel(transformers.GPT2LMHeadModel(config))
zero = ZeroRedundancyOptimizer(replicated.parameters(), torch.optim.Adam)
optimizers = torch.optim.SGD(sharded.parameters(), 0.1), zero
partial = DTensor.from_local(torch.ones(2), init_device_mesh("cpu", (2,)), [Partial()])
for step in range(4):
    for net, optimizer in zip((sharded, replicated), optimizers):
        net(ids, labels=ids).loss.backward()
        optimizer.step()
        optimizer.zero_grad()
    child_cues.step(dist.get_rank(), step)
keep(gather(sharded), "sharded")
keep(replicated.module.state_dict(), "replicated")
dist.destroy_process_group()
''')
    for name in "sharded", "replicated":
        job.export(name, name)
    for name in "zero", "partial":
        assert "cannot be joined" in job.export(name, "refused.pt", rc=1).err
    job.check_without_reitos('''
import transformers
for name in "sharded", "replicated":
    model = transformers.AutoModelForCausalLM.from_pretrained(name)
    assert model.config.architectures == ["GPT2LMHeadModel"]
    assert_same(model.state_dict(), name)
''')


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("stage", [1, 2, 3])
def test_deepspeed(job, stage):
    command = REPO / "scripts/testenv.sh", "parallel", "tests/envs/parallel-requirements.txt"
    subprocess.run(command, check=True)
    [packages] = REPO.glob("build/venv-parallel/lib/*/site-packages")
    job.env.update(PYTHONPATH=f"{job.env['PYTHONPATH']}:{packages}", DS_ACCELERATOR="cpu")
    job.train(f"STAGE = {stage}{START}" + '''
import deepspeed
deepspeed.ops.__compatible_ops__["deepspeed_shm_comm"] = False  # it is for inference, and compiles for minutes
dist.init_process_group("gloo")
net = make_net()
config = {"train_micro_batch_size_per_gpu": 4,
          "zero_optimization": {"stage": STAGE, "reduce_bucket_size": 1000, "allgather_bucket_size": 1000,
                                "stage3_param_persistence_threshold": 10}}
engine, optimizer, *_ = deepspeed.initialize(model=net, optimizer=torch.optim.AdamW(net.parameters(), 0.01),
                                             config=config)
for step in range(5):
    engine.backward(engine(torch.randn(4, 8)).square().mean())
    engine.step()
    with deepspeed.zero.GatheredParameters(list(net.parameters())):
        keep({name: each.clone() for name, each in net.state_dict().items()}, f"step{step}")
    child_cues.step(dist.get_rank(), step)
dist.destroy_process_group()
''')
    job.export("engine", "final.safetensors")
    job.export("net", "earlier.pt", "--from", job.json("runs", "show", "job")["savepoints"][0]["version"])
    job.export("optimizer", "optimizer.pt", rc=1)
    job.check_without_reitos('''
assert_same(safetensors.torch.load_file("final.safetensors"), "step4")
assert_same(torch.load("earlier.pt"), "step2")
''')
