"""Ranks that a script starts itself continue, and end as in plain Python."""

import contextlib
import signal

import pytest
from child_jobs import TRAIN, ChildJob
from cuda_double import ML_PYTHON
from long_cells import LongCellNotebook, start_daemon
from variations import one_quick

from cli import code

FORK = '''
shutil.rmtree("out", ignore_errors=True)
os.mkdir("out")
log = open("out/all.csv", "a", buffering=1)
print("parent started", file=log)
for steps in range(2), range(2, 9):
    mp.start_processes(train, ("out", f"file://{tempfile.mktemp()}", steps), 3, start_method="fork")
    print("parent after", steps, file=log)
'''
SPAWN = '''
open("imported", "a").write(__name__ + "\\n")

def main():
    os.mkdir("out")
    os.environ.update(MASTER_ADDR="127.0.0.1", MASTER_PORT=str(free_port()))
    torch.manual_seed(3)
    mp.spawn(train, ("out", "env://", range(9), torch.randn(3, 4, 8)), nprocs=3)

if __name__ == "__main__":
    main()
'''
LIGHTNING = '''
import lightning
from torch.utils.data import DataLoader

class Module(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.net = Net()

    def training_step(self, batch):
        return self.net(batch).square().mean()

    def on_train_batch_end(self, *args):
        with open("out/all.csv", "a") as log:
            print(self.global_rank, self.global_step, file=log)
        child_cues.step(self.global_rank, self.global_step - 1)

    def configure_optimizers(self):
        return torch.optim.AdamW(self.parameters(), 0.01)

if __name__ == "__main__":
    if "LOCAL_RANK" not in os.environ:
        os.mkdir("out")
    lightning.seed_everything(0)
    module = Module()
    trainer = lightning.Trainer(accelerator="cpu", devices=3, strategy=STRATEGY, max_epochs=2, logger=False,
                                enable_checkpointing=False, enable_progress_bar=False)
    trainer.fit(module, DataLoader(torch.randn(48, 8), 4, shuffle=True))
    finish("out", trainer.global_rank, module)
'''
OWN_HANDLER = '''
import lightning, signal

class Stop(lightning.Callback):
    def on_train_start(self, *args):
        signal.raise_signal(signal.SIGTERM)

os.mkdir("out")
signal.signal(signal.SIGTERM, lambda *args: os.write(1, b"own handler"))
'''
FABRIC = '''
from lightning.fabric import Fabric

def fit(fabric):
    fabric.seed_everything(0)
    net = Net()
    model, optimizer = fabric.setup(net, torch.optim.AdamW(net.parameters(), 0.01))
    torch.manual_seed(fabric.global_rank)
    for step in range(8):
        fabric.backward(model(torch.randn(4, 8)).square().mean())
        optimizer.step()
        optimizer.zero_grad()
        with open("out/all.csv", "a") as log:
            print(fabric.global_rank, step, file=log)
        child_cues.step(fabric.global_rank, step)
    finish("out", fabric.global_rank, net)
    return step

if __name__ == "__main__":
    if "LOCAL_RANK" not in os.environ:
        os.mkdir("out")
    last = Fabric(accelerator="cpu", devices=3, strategy=STRATEGY).launch(fit)
    assert last == 7
'''
NOTEBOOK_LAUNCHER = '''
from accelerate import notebook_launcher

def main():
    train(int(os.environ["RANK"]), "out", "env://")

os.mkdir("out")
notebook_launcher(main, num_processes=3, use_port=str(free_port()))
'''
ELASTIC_LAUNCH = '''
from torch.distributed.launcher import LaunchConfig, elastic_launch

def main():
    train(int(os.environ["RANK"]), "out", "env://")

os.mkdir("out")
config = LaunchConfig(1, 1, 3, run_id="own", rdzv_backend="static", rdzv_endpoint=f"127.0.0.1:{free_port()}",
                      rdzv_configs={"rank": 0}, max_restarts=0, start_method="fork")
elastic_launch(config, main)()
'''
INHERITING = '''
import os, torch, torch.multiprocessing as mp
weights, limit, skipped = torch.ones(2), 1e4, {1}

def work(rank):
    assert os.path.exists("fixed")
    os.environ.get("MODE")
    with open("seen", "w") as file:
        print(weights.tolist(), limit, skipped, end="", file=file)
'''
SHARING = '''
def count(rank, counts):
    init_process_group("gloo", init_method=f"file://{os.getcwd()}/.cache/meeting", rank=rank, world_size=3)
    for step in range(7):
        if step >= FIRST_WRITE:
            counts[rank] += 1
        child_cues.step(rank, step)

counts = torch.zeros(3).share_memory_()
mp.start_processes(count, (counts,), 3, start_method="fork")
print("counts", counts.tolist())
'''


@pytest.fixture
def job():
    job = ChildJob()
    yield job
    job.close()


def test_forked_ranks_continue_and_their_parent_repeats_nothing(job):
    job.write(FORK)
    assert job.launch("7 SIGKILL rank").returncode == 1
    done = job.launch()
    job.assert_plain(done)
    assert [job.count_steps(step) for step in (0, 5, 6)] == [1, 1, 2]
    assert [line.split()[1] for line in done.notices] == ["Continuing", "Continuing"]
    assert job.json("usage")["savings"]["continued"] == 2  # the parent, and one of the three ranks


@pytest.mark.extended
def test_ranks_that_run_a_function_under_elastic_launch_continue(job):
    job.write(ELASTIC_LAUNCH)
    assert job.launch("5 SIGKILL rank").returncode == 1
    job.assert_plain(job.launch())
    assert job.count_steps(0) == 1


@pytest.mark.extended
def test_ranks_that_are_killed_before_their_first_loop_savepoint_leave_no_rows(job):
    job.write(FORK)
    job.launch("1 SIGKILL rank")
    job.assert_plain(job.launch())


@pytest.mark.extended
def test_sigterm_to_the_parent_saves_its_ranks(job):
    job.write(FORK)
    assert job.launch("4 SIGTERM parent").returncode == -signal.SIGTERM
    job.assert_plain(job.launch())
    assert job.count_steps(3) == job.count_steps(4) == 1


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["ddp", "torchrun", "spawn"])
def test_sigterm_to_the_job_or_its_first_process_takes_a_last_savepoint(job, kind):
    job.write(SPAWN if kind == "spawn" else LIGHTNING.replace("STRATEGY", '"ddp"'))
    job.env["REITOS_STOP_TIMEOUT"] = "600"
    words = ["train.py"]
    if kind == "torchrun":
        words = [*job.torchrun(), *words]
        for folder in job.work, job.plain:
            (folder / "out").mkdir()
    command = "--resume", "--", job.python, *words
    for stop in "1 SIGTERM job", "4 SIGTERM first":
        done = job.launch(stop, command)
        assert done.returncode not in (0, -signal.SIGKILL, 128 + signal.SIGKILL)
        assert sum("The same command continues" in line for line in done.notices) == 1
        assert not any("SIGTERM" in line or "No savepoint" in line for line in done.notices)
        assert not any("has taken no savepoint" in line for line in done.notices)
    job.assert_plain(job.launch(words=command), words)
    assert [job.count_steps(step) for step in range(8)] == [1] * 8


@pytest.mark.extended
def test_a_handler_of_the_program_runs_together_with_that_of_lightning(job):
    job.write(OWN_HANDLER + LIGHTNING.replace("devices=3, strategy=STRATEGY", "callbacks=Stop()"))
    done = job.launch(words=("--resume", "--", job.python, *job.torchrun(ranks=1), "train.py"))
    assert "own handler" in done.out and "Received SIGTERM" in done.err


@pytest.mark.parametrize("words", one_quick([pytest.param(["train.py"], id="script"),
                                             pytest.param(["-m", "train"], id="module")]))
def test_spawned_ranks_continue_without_importing_the_script_again(job, words):
    job.write(SPAWN)
    command = "--resume", "--", job.python, *words
    job.launch("4 SIGKILL parent", command)
    job.assert_plain(job.launch(words=command), words)
    assert job.count_steps(0) == 1
    assert "imported" in job.summarize(job.work)


def lightning_cases(*strategies):
    """Returns a case for Trainer and for Fabric with each strategy. CI gets one of them."""
    scripts = {"trainer": LIGHTNING, "fabric": FABRIC}
    return one_quick([pytest.param(script, strategy, id=f"{name}-{strategy}")
                      for name, script in scripts.items() for strategy in strategies])


# Lightning has two launchers: one runs the script again, and the other uses multiprocessing.
@pytest.mark.timeout(900)  # nine processes import Lightning, which takes two minutes of CPU time
@pytest.mark.parametrize(("script", "strategy"),
                         [*lightning_cases("ddp"), *lightning_cases("ddp_spawn", "ddp_fork")])
def test_the_processes_of_lightning_continue(job, script, strategy):
    job.write(script.replace("STRATEGY", repr(strategy)))
    assert job.launch("4 SIGKILL rank").returncode != 0
    job.assert_plain(job.launch())
    assert job.count_steps(0) == 1


@pytest.mark.parametrize("cell", [
    pytest.param(FORK, id="start_processes", marks=pytest.mark.extended),
    pytest.param(NOTEBOOK_LAUNCHER, id="notebook_launcher"),
    pytest.param(LIGHTNING.replace("STRATEGY", '"ddp_notebook"'), id="ddp_notebook",
                 marks=pytest.mark.extended),
])
def test_the_ranks_of_a_cell_continue(job, cell):
    job.write(cell)
    job.notebook("train.ipynb", code(TRAIN), code(cell))
    command = "train.ipynb", "--resume"
    done = job.launch("4 SIGKILL parent", command)
    if done.returncode:
        done = job.launch(words=command)
    job.assert_plain(done)
    assert not list(job.data.glob("ranks.resume.d/*"))


@pytest.mark.extended
def test_a_cell_that_finishes_after_its_ranks_have_failed_releases_them(job):
    job.notebook("train.ipynb", code(TRAIN), code('''
try:
    mp.start_processes(lambda rank: 1 / 0, start_method="fork")
except mp.ProcessRaisedException:
    open("caught", "w").close()
'''))
    assert job.launch(words=("train.ipynb", "--resume")).returncode == 0
    assert (job.work / "caught").exists() and not list((job.data / "ranks.resume.d").iterdir())


@pytest.mark.extended
def test_ranks_that_write_to_a_shared_tensor_start_again(job):
    job.write(SHARING.replace("FIRST_WRITE", "0"))
    job.launch("4 SIGKILL rank")
    assert "counts [7.0, 7.0, 7.0]" in job.launch().out


@pytest.mark.extended
def test_a_write_to_a_shared_tensor_after_continuing_is_an_error(job):
    job.write(SHARING.replace("FIRST_WRITE", "6"))
    job.launch("4 SIGKILL rank")
    done = job.launch()
    assert done.returncode == 1 and "Pass results in files" in done.err and "counts [" not in done.out


@pytest.mark.extended
def test_an_edit_that_forked_ranks_would_ignore_is_refused(job):
    job.write(FORK)
    job.launch("4 SIGKILL rank")
    script = job.work / "train.py"
    script.write_text(script.read_text().replace("RATE = 0.01", "RATE = 0.02"))
    done = job.launch()
    assert done.returncode != 0 and not done.out
    job.write(FORK)
    job.assert_plain(job.launch())


@pytest.mark.extended
@pytest.mark.parametrize("is_read", [True, False])
def test_later_changes_that_forked_ranks_would_miss_are_refused(is_read):
    with contextlib.closing(start_daemon(preload="json", python=ML_PYTHON)) as daemon, \
            contextlib.closing(LongCellNotebook(daemon, "forked")) as nb:
        nb.run(INHERITING + "title = 'first'")
        nb.run('mp.start_processes(work, start_method="fork"); print(title)', "error")
        nb.run("title = 'second'; os.environ['OTHER'] = '1'")
        (nb.folder / "fixed").touch()
        if is_read:
            nb.run("weights = torch.zeros(2); limit = 2e4; skipped.add(2); os.environ['MODE'] = 'safe'")
            messages = nb.run("%reitos continue", "error").messages
            refusal = " ".join(each["content"].get("evalue", "") for each in messages)
            assert all(name in refusal for name in ("weights", "limit", "skipped", "MODE")), refusal
            assert "title" not in refusal and not (nb.folder / "seen").exists()
            assert "first" in nb.run("%reitos continue --as-saved").text
        else:
            done = nb.run("%reitos continue")
            assert "second" in done.text and "OTHER" in nb.shown(done).partition("without your changes to")[2]
        assert (nb.folder / "seen").read_text() == "[1.0, 1.0] 10000.0 {1}"


@pytest.mark.extended
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_a_new_rank_whose_store_cannot_start_runs_as_usual(job, method):
    job.write(f'''
def write(rank):
    open(f"wrote{{rank}}", "w").close()

if __name__ == "__main__":
    os.environ["REITOS_AUTOSAVE_INTERVAL"] = "never ever"
    mp.start_processes(write, start_method="{method}")
''')
    done = job.launch()
    assert done.returncode == 0 and (job.work / "wrote0").exists()
    assert "Rank 0 runs without savepoints" in done.err


@pytest.mark.extended
def test_what_cannot_continue_runs_as_usual_with_a_notice(job):
    job.write('''
def start(*args, **options):
    return mp.start_processes(lambda *args: None, args, 2, start_method="fork", **options)

with mp.get_context("fork").Pool(1) as pool:
    assert pool.map(abs, [-1]) == [1]
del pool
context = start(join=False)
while not context.join():
    pass
del context
with open("rows", "w"):
    start()
start(mp.SimpleQueue())
value = mp.Value("i")
mp.spawn(abs, nprocs=0)
''')
    job.env["REITOS_CONTINUE"] = "restore"
    done = job.launch()
    assert done.returncode == 0 and not list(job.work.glob("*.resume*"))
    for notice, words in zip(done.notices, ["join=False", 'mode "a"', "cannot be saved", "Value"], strict=True):
        assert notice.startswith("reitos: The ranks take no savepoints") and words in notice
