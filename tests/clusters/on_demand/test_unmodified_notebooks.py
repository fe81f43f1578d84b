"""PyTorch notebooks without resource requests under an on-demand server."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from cuda_double import ML_PYTHON, CudaDouble
from gpu_training import FIRST_CELL, RESULT, TRAINING, plain_result
from hpc import Centre, needs_slurm
from jupyter_ws import Result
from on_demand import Facility
from slurm_server import open_notebook, serving
from waiting import scaled, wait_until

pytestmark = [pytest.mark.extended, pytest.mark.timeout(1500)]

WAIT_S = scaled(400)


@pytest.fixture
def centre():
    made = Centre("ada")
    try:
        made.slurm.start()
        yield made
    finally:
        made.close()


@needs_slurm
@pytest.mark.parametrize("kind", TRAINING)
def test_training_outlasts_three_time_limits(centre, kind, tmp_path):
    plain = plain_result(kind, tmp_path)
    home, ended = centre.accounts.home("ada"), set()

    def training_job():
        return {flag.name.removeprefix("in-job-") for flag in home.glob("in-job-*")} - ended

    (home / "slow").touch()
    with serving(centre, "ada", "--time=60", "--notice=10m", "--idle=10s", REITOS_PYTHON=ML_PYTHON) as server:
        nb = open_notebook(server)
        assert nb.run(FIRST_CELL, timeout=WAIT_S).text == "cuda\n" and not centre.slurm.jobs()
        cell = nb.c.execute_async(TRAINING[kind])
        with ThreadPoolExecutor() as pool:  # to notice a cell that ends early
            messages = pool.submit(nb.c.collect, cell, 3 * WAIT_S)
            for limits in range(4):
                wait_until(lambda: training_job() or messages.done(), "training in a new job", WAIT_S)
                assert not messages.done(), [message["content"] for message in messages.result()]
                [job] = training_job()
                ended.add(job)
                if limits < 3:  # Slurm sends the notice at its next check
                    centre.slurm.ask("scontrol", "update", f"JobId={job}", "TimeLimit=10")
            (home / "slow").unlink()
            result = Result(messages.result())
        print(nb.shown(result))
        assert result.status == "ok" and result.text.count("training\n") == 1, result.reply
        wait_until(lambda: not centre.slurm.jobs(), "the last job to end", WAIT_S)
        assert nb.run(RESULT, timeout=WAIT_S).text.splitlines() == [plain]
        assert nb.text("print(job(), len(set(jobs)))") == "None 4" and not centre.slurm.jobs()


@pytest.fixture
def facility(tmp_path):
    cuda = {name: value for name, value in CudaDouble(tmp_path).env.items() if value}
    made = Facility(cuda | {"SLURM_JOB_GPUS": "0"})
    yield made
    made.close()


def test_only_computing_on_the_gpu_needs_a_job(facility):
    nb = facility.serve("--idle=5s", REITOS_PYTHON=str(ML_PYTHON)).open()

    def run(code):
        result = nb.run(code + "\nprint(job())", timeout=WAIT_S)
        print(nb.shown(result))
        wait_until(lambda: not facility.jobs(), "the job to end", WAIT_S)
        return result.text.splitlines()

    assert run(FIRST_CELL) == ["cuda", "None"]
    assert run("""
small = nn.Linear(4, 1); optimizer = torch.optim.Adam(small.parameters())
for batch in torch.utils.data.DataLoader(data, 50, pin_memory=True):
    small(batch["x"]).sum().backward(); optimizer.step()
torch.cuda.manual_seed_all(5); torch.cuda.empty_cache()
print(torch.cuda.device_count())""") == ["1", "None"]
    query = "c = torch.cuda; print(c.get_device_name(), c.get_device_capability(0), c.is_bf16_supported())"
    before, answer, seed, job = run(f"""print("before")\n{query}
x = torch.tensor([[1., 2, 3, 4]], device=device); small = nn.Linear(4, 1, device=device)
print(torch.cuda.initial_seed())""")
    assert (before, seed, job) == ("before", "5", "1") and "NVIDIA Double" in answer
    assert run(f"""{query}
torch.save(small.state_dict(), "small.pt"); text = f"{{small}} {{x}} {{small.weight}}"
copy, part = x.cpu(), x[0, [1, 2]]
print(copy.sum().item(), part.tolist(), sum(p.numel() for p in small.parameters()))
""") == [answer, "10.0 [2.0, 3.0] 5", "None"]
    assert run("print(small(x).device, copy.device, part.device)") == ["cuda:0 cpu cuda:0", "2"]


LIGHTNING = """
import lightning as L
class Lit(L.LightningModule):
    def __init__(self): super().__init__(); self.net = Net()
    def training_step(self, batch, index): return self.net(**batch)
    def configure_optimizers(self): return torch.optim.Adam(self.parameters())
trainer = L.Trainer(max_epochs=1)
trainer.fit(Lit(), torch.utils.data.DataLoader(data, 50))
"""
LOGS_FIRST = """
def train(config):
    print("started", file=open("log", "a"), flush=True)
    for batch in torch.utils.data.DataLoader(data, 50, num_workers=1):
        Net().to(config["device"])(batch["x"].to(config["device"]), batch["labels"])
config = {"device": device}
%time train(config)
assert open("log").read() == "started\\n"
"""


@pytest.mark.parametrize("cell", [LIGHTNING, LOGS_FIRST], ids=["lightning", "function"])
def test_training_that_first_writes_a_log_moves_before_that(facility, cell):
    nb = facility.serve(REITOS_PYTHON=str(ML_PYTHON), REITOS_PRELOAD="torch").open()
    assert nb.run(FIRST_CELL, timeout=WAIT_S).text == "cuda\n"
    assert "before line" in nb.shown(nb.run(cell, timeout=WAIT_S))
    assert nb.text("print(jobs)") == "['1', '1']"
