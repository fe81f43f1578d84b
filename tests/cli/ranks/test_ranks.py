"""A job of three ranks continues exactly. With two, a sum would not depend on its order."""

import random

import pytest
from rank_jobs import DDP, LIGHTNING, TRAINER
from verification_lines import verifications_in

FEATURES = '''
import contextlib, copy
from torch.distributed.algorithms.ddp_comm_hooks import default_hooks

dist.init_process_group("gloo")
pair = dist.new_group([0, 2])

class Branches(nn.Module):
    """The order of its gradients depends on the step."""

    def __init__(self):
        super().__init__()
        self.layers = nn.ModuleList(nn.Linear(8, 8) for _ in range(4))

    def forward(self, x, step, used):
        for index in range(used):
            x = self.layers[(index + step) % 4](x).tanh()
        return x.square().mean()

def train(folder):
    DDP = nn.parallel.DistributedDataParallel
    net, data = make_net(), make_data(18)
    model = DDP(net, gradient_as_bucket_view=True)
    model.register_comm_hook(None, default_hooks.fp16_compress_hook)
    unused = DDP(Branches())
    kept = copy.deepcopy(unused) if RANK == 0 else unused  # it must not shift the names of later modules
    varying, sparse = DDP(Branches(), bucket_cap_mb=0.0005), DDP(Branches(), find_unused_parameters=True)
    compiled = torch.compile(DDP(Branches()), backend="aot_eager")
    nets, step = nn.ModuleList([model, varying, sparse, compiled]), 0
    optimizer = torch.optim.SGD(nets.parameters(), 0.01, momentum=0.9)
    torch.manual_seed(2 + RANK)
    for x, y in DataLoader(data, 8, sampler=DistributedSampler(data), num_workers=1):
        with contextlib.nullcontext() if step % 2 else model.no_sync():
            loss = (model(x) - y).square().mean()
            loss.backward()
        (varying(x, step, 4) + sparse(x, step + RANK, 1) + compiled(x, 0, 4)).backward()
        if step % 2:
            optimizer.step()
            optimizer.zero_grad()
        loss = loss.detach()
        if RANK != 1:
            dist.all_reduce(loss, group=pair, async_op=True).wait()
        record(folder, step, loss)
        step += 1
    finish(folder, nets, kept)
'''
FSDP2 = '''
from torch.distributed.fsdp import fully_shard

dist.init_process_group("gloo")

def train(folder):
    net, data = make_net(), make_data(18)
    for part in net[0], net[3], net:
        fully_shard(part)
    torch.manual_seed(2 + RANK)
    optimizer, step = torch.optim.AdamW(net.parameters(), 0.01), 0
    for x, y in DataLoader(data, 8, sampler=DistributedSampler(data)):
        net.set_requires_gradient_sync(step % 2 == 1)
        loss = (net(x) - y).square().mean()
        loss.backward()
        if step % 2:
            nn.utils.clip_grad_norm_(net.parameters(), 0.5)
            optimizer.step()
            optimizer.zero_grad()
        record(folder, step, loss.detach())
        step += 1
    finish(folder, net)
'''
HYBRID_AND_UNEVEN = '''
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard

dist.init_process_group("gloo")
mesh = init_device_mesh("cpu", (3, 1), mesh_dim_names=("replicate", "shard"))

def train(folder):
    net, (x, y) = make_net(), make_data(1).tensors
    policy = MixedPrecisionPolicy(torch.bfloat16, torch.float32)
    sharded = [fully_shard(nn.Linear(8, 9), mesh=each, mp_policy=policy) for each in (mesh, None)]
    model = nn.parallel.DistributedDataParallel(net, process_group=dist.new_group())
    nets = nn.ModuleList([net, *sharded])
    optimizer = torch.optim.SGD(nets.parameters(), 0.01, momentum=0.9, foreach=False)
    torch.manual_seed(2 + RANK)
    with model.join():
        for step in range(12 + RANK):
            loss = (model(x) - y).square().mean()
            loss.backward()
            for part in sharded * (step < 12):
                part(torch.randn(4, 8)).float().square().mean().backward()
            optimizer.step()
            optimizer.zero_grad()
            if step < 12:
                record(folder, step, loss.detach())
    finish(folder, nets)
'''
ACCELERATE = '''
from accelerate import Accelerator

def train(folder):
    accelerator, net, step = Accelerator(cpu=True, gradient_accumulation_steps=2), make_net(), 0
    model, optimizer, loader = accelerator.prepare(net, torch.optim.AdamW(net.parameters(), 0.01),
                                                   DataLoader(make_data(6), 8, shuffle=True))
    assert isinstance(model, nn.parallel.DistributedDataParallel)
    for epoch in range(3):
        for x, y in loader:
            with accelerator.accumulate(model):
                loss = (model(x) - y).square().mean()
                accelerator.backward(loss)
                optimizer.step()
                optimizer.zero_grad()
            record(folder, step, accelerator.gather(loss.detach()).sum())
            step += 1
    finish(folder, net)
'''
KILL_IN_SAVEPOINT = [["rank", 1, "encoded", 3]]  # the others store a generation that rank 1 lacks


def assert_continued_once(done):
    assert [notice.split()[1] for notice in done.notices] == ["Continuing"]
    assert len(verifications_in(done.err.splitlines())) <= 1  # the ranks agree on one line


def test_ddp_continues_after_a_rank_is_killed_in_a_savepoint(job):
    job.write_beside_plain_torchrun("EPOCHS = 4" + DDP, [KILL_IN_SAVEPOINT])
    done = job.launch(job.torchrun(restarts=1))
    job.assert_undisturbed(done)
    assert_continued_once(done)
    assert [done.out.count(f"step {step} of rank 1") for step in (5, 6)] == [1, 2]


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("body", [FEATURES, HYBRID_AND_UNEVEN, TRAINER, LIGHTNING],
                         ids=["features", "hybrid-and-uneven", "trainer", "lightning"])
def test_training_continues_under_torchrun(job, body):
    job.write(body, [KILL_IN_SAVEPOINT])
    done = job.launch(job.torchrun(restarts=1))
    job.assert_undisturbed(done)
    assert_continued_once(done)


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_fsdp2_continues_and_equals_plain_torchrun(job):
    job.write_beside_plain_torchrun(FSDP2, [KILL_IN_SAVEPOINT])
    done = job.launch(job.torchrun(restarts=1))
    job.assert_undisturbed(done)
    assert_continued_once(done)


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_a_toolkit_that_calls_torchrun_as_a_function_continues(job):
    (job.work / "toolkit.py").write_text("import glob\nfrom torch.distributed.run import main\n"
                                         "main()\nprint('left', glob.glob('*.resume*/*.rank*.resume'))")
    job.write("EPOCHS = 4" + DDP, [[["stop", 1, "step", 5]], [["rank", 0, "step", 5]]])
    launches = [job.launch(["toolkit.py", *job.torchrun()[2:]]) for _ in range(3)]
    job.assert_undisturbed(*launches)
    assert [done.returncode != 0 for done in launches] == [True, True, False]
    assert launches[-1].out.endswith("left []\n")


@pytest.mark.timeout(1800)
def test_accelerate_continues(job):
    """Only --multi_gpu makes it start several ranks without MPI; they run on the CPU."""
    job.write(ACCELERATE, [KILL_IN_SAVEPOINT])
    done = job.launch(["-m", "accelerate.commands.launch", "--multi_gpu", "--num_processes=3",
                       "--max_restarts=1", "--main_process_ip=127.0.0.1",
                       f"--main_process_port={job.port}"])
    job.assert_undisturbed(done)
    assert_continued_once(done)


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_a_stopped_job_is_refused_with_other_or_missing_ranks_and_then_continues(job):
    header = "EPOCHS = 3; torch.manual_seed(0); replica = torch.rand(4 << 20)"
    job.write(header + DDP, [[["stop", 0, "step", 5]]])
    stopped = job.launch(job.torchrun())
    assert len(stopped.notices) == 1 and "The same command continues at the savepoint" in stopped.notices[0]
    stored = sum(path.stat().st_blocks * 512 for path in job.data.rglob("*") if path.is_file())
    assert 12 << 20 < stored < 28 << 20, "three equal tensors of 16 MiB are stored once"

    for ranks in 2, 1:
        refused = job.launch(job.torchrun(ranks))
        assert refused.returncode != 0 and "Nothing has changed yet" in refused.notices[-1]
        assert f"3 -> {ranks}" in refused.notices[1]
    run_file, = job.work.glob("*/*.rank1.resume")
    run_file.rename(job.home / "away")
    job.env["REITOS_CONTINUE"] = "kept"
    refused = job.launch(job.torchrun())
    assert refused.returncode != 0 and len(refused.notices) == 1
    assert "the savepoint of rank 1 is missing" in refused.notices[0]
    assert job.load(refused.notices[0].split('"')[1], "model", "[*value.state_dict()][0]") == "module.0.weight"
    (job.home / "away").rename(run_file)

    done = job.launch(job.torchrun())
    job.assert_undisturbed(stopped, done)
    assert (stopped.out + done.out).count("step") == 3 * 12


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_one_rank_continues_and_its_shards_can_be_loaded(job):
    job.write(FSDP2.replace("make_data(18)", "make_data(4)"), [[["rank", 0, "step", 8]]])
    killed = job.launch(job.torchrun(ranks=1))
    run_file, = job.work.glob("*/*.resume")
    assert job.load(str(run_file), "net", "tuple(value[0].weight.to_local().shape)") == "(64, 8)"
    done = job.launch(job.torchrun(ranks=1))
    assert done.returncode == 0 and (killed.out + done.out).count("step 0 of") == 1
    assert job.results("run") == job.results("plain")


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_ranks_load_one_generation_after_a_kill_in_a_savepoint(job):
    job.write("EPOCHS = 4" + DDP, [KILL_IN_SAVEPOINT])
    assert job.launch(job.torchrun()).returncode != 0
    files = sorted(job.work.glob("*/*.rank*.resume"))
    assert [job.load(str(file), "step", "value") for file in files] == ["6"] * 3


def plan_kills(rng, total):
    """A job outlives its daemon and its launcher, so the kill of a rank ends each attempt."""
    plan = [[["rank", 1, "step", 8]], [["rank", 0, "undo", 2]], [["rank", 2, "sent", 2]]]
    while (left := total - sum(map(len, plan))) > 0:
        victims = rng.choice([[], ["daemon"], ["daemon"], ["launcher"], ["daemon", "launcher"]])[:left - 1]
        kills = [[victim, rng.randrange(3), rng.choice(["step", "meeting", "encoded", "sent"]), 1]
                 for victim in victims]
        last = ["step", rng.randint(5, 6)]
        if not victims:
            last = [rng.choice(["meeting", "encoded", "sent"]), rng.randint(1, 2)]
        if "daemon" in victims:  # without it, no round gets as far as saving
            kills[1:] = [["launcher", rng.randrange(3), "step", 4]] * len(kills[1:])
        plan.append([*kills, ["rank", rng.randrange(3), *last]])
    return plan


@pytest.mark.extended
@pytest.mark.timeout(3600)
def test_thirty_kills_leave_the_undisturbed_weights_and_logs(job):
    plan = plan_kills(random.Random(1), 30)
    job.write(f"EPOCHS = {2 * len(plan)}" + DDP, plan)
    launches = []
    while len(launches) < len(plan) and not (launches and launches[-1].returncode == 0):
        launches.append(job.launch(job.torchrun(restarts=len(plan))))
    job.assert_undisturbed(*launches)
    assert len(job.kills()) == 30
    assert {victim for _, victim, _ in job.kills()} == {"rank", "launcher", "daemon"}
    assert not [notice for each in launches for notice in each.notices if "NOT returned" in notice]
