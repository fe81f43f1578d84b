"""Tasks of srun and mpirun are ranks. SRUN is a mock of srun; test_slurm_job.py has the real one."""

import json
import os
import shutil
import subprocess
import sys

import fragile
import pytest
from cli import BUILD, PYTHON
from rank_jobs import DDP, RANK_FROM_TASK
from verification_lines import other_lines
from waiting import scaled

sys.path.insert(0, str(BUILD / "python"))

from reitos.script.common import invocation
from reitos.script.steps import job_end
from reitos.script.common.job import Attempt, Member
from reitos.script.ranks import tasks
from reitos.script.exchange.store import LauncherStore
from reitos.script.common.step_command import StepCommand
from reitos.wording.messages import message

SRUN = '''#!/bin/bash
export SLURM_STEP_NUM_TASKS=${TASKS:-2} SLURM_STEP_ID=$$ SLURM_JOB_ID=4815$$ SLURM_NNODES=1 SLURM_NODEID=0
export SLURM_OPEN_MODE=a
export SLURM_NTASKS=$SLURM_STEP_NUM_TASKS SLURM_STEP_TASKS_PER_NODE=$SLURM_STEP_NUM_TASKS
export SLURM_NTASKS_PER_NODE=$SLURM_NTASKS
for (( task = 0; task < SLURM_NTASKS; task++ )); do
    SLURM_PROCID=$task SLURM_LOCALID=$task "$@" &
    pids+=($!)
done
for pid in "${pids[@]}"; do wait $pid || status=$?; done
exit ${status:-0}
'''
# A mock of DeepSpeed's launcher, with its variables and its argument.
DEEPSPEED = f'''#!{PYTHON}
import os, subprocess, sys
shared = dict(os.environ, WORLD_SIZE="2", LOCAL_SIZE="2", CROSS_RANK="0", CROSS_SIZE="1",
              MASTER_ADDR="127.0.0.1", MASTER_PORT=str(os.getpid()))
ranks = [subprocess.Popen([sys.executable, "-u", sys.argv[1], f"--local_rank={{rank}}"],
                          env=dict(shared, RANK=rank, LOCAL_RANK=rank)) for rank in "01"]
sys.exit(any([rank.wait() for rank in ranks]))
'''
# Independent tasks of different lengths. With .cache/stop, each gets SIGTERM in step 2.
COUNT = '''
import os, sys, time

def stop():
    from reitos.autosave import service
    open(f".cache/ready{task}", "w").close()  # the first signal stops both, so the other must be here too
    list(iter(lambda: time.sleep(0.01) or os.path.exists(f".cache/ready{1 - task}"), True))
    os.system(f"kill {os.getpid()}")
    list(iter(lambda: time.sleep(0.01) or service._active.schedule.urgent, True))

task = int(sys.argv[1][-1])
for step in range(5 + task):
    with open(f"log{task}", "a") as log:
        print(step, file=log)
    os.write(1, f"{task}:{step}\\n".encode())
    if step == 2 and os.path.exists(".cache/stop"):
        stop()
        while os.path.exists(".cache/stop"):
            time.sleep(0.01)
'''
LIGHTNING = '''
import lightning

class Model(lightning.LightningModule):
    def __init__(self, folder):
        super().__init__()
        self.net, self.folder = make_net(), folder

    def training_step(self, batch):
        return (self.net(batch[0]) - batch[1]).square().mean()

    def on_train_batch_end(self, outputs, *_):
        record(self.folder, self.global_step - 1, outputs["loss"])

    def configure_optimizers(self):
        return torch.optim.AdamW(self.parameters(), 0.01)

def train(folder):
    model = Model(folder)
    trainer = lightning.Trainer(max_epochs=2, accelerator="cpu", devices=3, strategy="ddp", logger=False,
                                enable_checkpointing=False, enable_progress_bar=False)
    assert type(trainer.strategy.cluster_environment).__name__ == "SLURMEnvironment"
    trainer.fit(model, DataLoader(make_data(4), 8))
    finish(folder, model.net)
'''
TASK_0 = '''
import json, sys
from reitos.script.ranks import roll_call, tasks
print(json.dumps(roll_call._start_store(tasks.Task("srun", 0, 2, 0, True, "1"))))
sys.stdin.read()
'''
RUN = "reitos run --resume --"
MPICH = "mpiexec.mpich -launcher fork -hosts 127.0.0.1 -iface lo"
OPEN_MPI = "mpirun.openmpi --allow-run-as-root --oversubscribe --bind-to none --mca oob_tcp_if_include lo"
STEP = {"SLURM_STEP_NUM_TASKS": "4", "SLURM_PROCID": "3", "SLURM_LOCALID": "1"}


@pytest.fixture
def shell(job):
    """Returns a function that runs a command line to its end."""
    for name, text in ("srun", SRUN), ("deepspeed", DEEPSPEED):
        (job.work / name).write_text(text)
        (job.work / name).chmod(0o755)
    (job.work / "count.py").write_text(COUNT)
    (job.work / "task.sh").write_text(f"export SHARD=$SLURM_PROCID\nexec {PYTHON} count.py $SLURM_PROCID")
    job.env.update(PATH=f"{BUILD}:{os.environ['PATH']}", REITOS_STOP_TIMEOUT="600", REITOS_TASKS_TIMEOUT="600")

    def run(command):
        done = subprocess.run(["bash", "-c", command], cwd=job.work, env=job.env, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=scaled(900), check=False)
        done.out = done.stdout
        done.notices = [line for line in other_lines(done.stderr.splitlines()) if line.startswith("reitos")]
        print(done.stdout, done.stderr)
        return done

    return run


def require(command):
    for program in {"mpiexec.mpich", "mpirun.openmpi"}.intersection(command.split()):
        if not shutil.which(program):
            pytest.skip(f"needs {program}")


def stop_at_step_2(job, shell, command):
    (job.work / ".cache/stop").touch()
    done = shell(command)
    (job.work / ".cache/stop").unlink()
    assert sorted(done.out.split()) == [f"{task}:{step}" for task in range(2) for step in range(3)]


@pytest.mark.parametrize(("variables", "expected"), [
    ({"SLURM_NTASKS": "4", "SLURM_PROCID": "0"}, None),  # the batch script
    (STEP, ("srun", 3, 4, 1)),
    (STEP | {"WORLD_SIZE": "4"}, ("srun", 3, 4, 1)),
    (STEP | {"WORLD_SIZE": "4", "RANK": "3", "PMI_SIZE": "4", "PMI_RANK": "3"}, ("srun", 3, 4, 1)),
    (STEP | {"WORLD_SIZE": "4", "RANK": "3", "TORCHELASTIC_RUN_ID": "none"}, None),
    (STEP | {"WORLD_SIZE": "8", "RANK": "7"}, None),
    (STEP | {"WORLD_SIZE": "8", "RANK": "7", "LOCAL_RANK": "1", "LOCAL_SIZE": "2", "CROSS_SIZE": "4"},
     ("deepspeed", 7, 8, 1)),
    (STEP | {"SLURM_PTY_PORT": "1"}, None),
    (STEP | {"SLURM_PROCID": "x"}, None),
    (STEP | {"OMPI_COMM_WORLD_SIZE": "1", "OMPI_COMM_WORLD_RANK": "0"}, None),
    (STEP | {"PMI_SIZE": "8", "PMI_RANK": "6", "MPI_LOCALNRANKS": "2", "MPI_LOCALRANKID": "0"},
     ("mpirun", 6, 8, 0)),
])
def test_the_innermost_launcher_counts(monkeypatch, variables, expected):
    monkeypatch.setattr(os, "environ", dict(variables))
    task = tasks.find()
    assert (task and (task.launcher, task.rank, task.size, task.local_rank)) == expected


@pytest.mark.extended
def test_all_tasks_start_again_if_one_cannot_load(job, shell):
    job.env["REITOS_CONTINUE"] = "restore"
    fragile.install(job.home / "site-packages")
    (job.work / "count.py").write_text("import fragile\nthing = fragile.Fragile()" + COUNT)
    command = "reitos run --resume -- ./srun bash task.sh"
    stop_at_step_2(job, shell, command)
    fragile.set_failure(job.work, "segfault * 0")
    done = shell(command)
    assert done.returncode == 0 and {"0:0", "1:0"} <= set(done.out.split())
    assert sum("with --kept" in line for line in done.notices) == 1


def test_the_store_admits_only_its_own_attempt():
    with subprocess.Popen([PYTHON, "-uc", TASK_0], cwd=BUILD / "python", stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as owner:
        address = json.loads(owner.stdout.readline())
        with pytest.raises(ConnectionError):
            LauncherStore("127.0.0.1", address["port"], "0" * 32).swap("key", b"", b"old")
        store = LauncherStore("127.0.0.1", address["port"], address["secret"])
        assert store.swap("key", b"", b"new") == b"new"
        store.close()


@pytest.mark.parametrize("command", [f"./srun {RUN} bash task.sh",
                                     pytest.param(f"{RUN} ./srun bash task.sh", marks=pytest.mark.extended),
                                     f"{RUN} ./deepspeed count.py"],
                         ids=["inside", "around", "deepspeed"])
def test_tasks_continue_together(job, shell, command):
    stop_at_step_2(job, shell, command)
    done = shell(command)
    assert done.returncode == 0 and len(done.notices) == 1
    assert sorted(done.out.split()) == ["0:3", "0:4", "1:3", "1:4", "1:5"]
    assert (job.work / "log1").read_text().split() == list("012345")
    assert not list(job.work.glob("*.resume*"))


def test_table_of_runs_refers_to_the_launcher_and_ignores_a_refused_start(job, shell):
    command = f"{RUN} {PYTHON} count.py"
    (job.work / "count.py").write_text(COUNT.replace("sys.argv[1]", "os.environ['SLURM_PROCID']"))
    stop_at_step_2(job, shell, f"./srun {command}")
    refused = shell("reitos runs continue count.py")
    assert refused.returncode == 2 and "tasks of srun" in refused.stderr
    assert shell(command).returncode == 2
    (row,) = json.loads(shell("reitos runs --json").out)["runs"]
    assert (row["launcher"], row["ranks"]) == ("srun", 2)
    assert row["saved_at"]


@pytest.mark.extended
def test_tasks_that_imitate_torchrun_do_not_wait_for_its_result(job, shell):
    done = shell(f"LOCAL_WORLD_SIZE=2 ./srun reitos run --resume --mirror {job.home}/mirror -- bash task.sh")
    assert done.returncode == 0 and len(done.out.split()) == 11
    assert message("result-of-several-launchers") in done.stderr


@pytest.mark.extended
def test_files_that_the_nodes_share_need_not_reach_the_mirror(job, shell):
    options = f"--data {job.home}/node$SLURM_PROCID --mirror {job.home}/mirror"
    done = shell(f"./srun bash -c 'reitos run --resume {options} -- bash task.sh'")
    assert (done.returncode, len(done.out.split()), done.notices) == (0, 11, [])


@pytest.mark.extended
def test_horovod_ends_savepoints_only_once_it_is_started(job, shell):
    (job.work / "horovod/common").mkdir(parents=True)  # a mock of its class
    (job.work / "horovod/common/basics.py").write_text("class HorovodBasics:\n    def init(self): pass")
    for call, count in ("", 0), ("init()", 1):
        (job.work / "count.py").write_text(
            f"from horovod.common.basics import HorovodBasics\ninit = HorovodBasics().init\n{call}")
        done = shell(f"{RUN} ./srun bash task.sh")
        assert done.returncode == 0
        assert done.stderr.count(message("parallelism-unsupported", name="Horovod")) == count


def test_torchruns_under_mpiexec_name_their_step_alike(tmp_path, monkeypatch):
    (tmp_path / "job").write_text("variables=")
    called = invocation.parse(["train.py"])

    def command_on(node, as_released=False, **variables):
        variables = {"TORCHELASTIC_RUN_ID": "none", "WORLD_SIZE": "2", "LOCAL_WORLD_SIZE": "1",
                     "MPI_LOCALRANKID": node, "MPIR_CVAR_CH3_INTERFACE_HOSTNAME": node, **variables}
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        return StepCommand.of_this_process(called, Attempt(str(tmp_path)), as_released)

    assert command_on("0") == command_on("1")
    assert command_on("0", as_released=True).other_variables(command_on("1")) == []
    assert command_on("0", WORLD_SIZE="1") == command_on("0", as_released=True, WORLD_SIZE="1")
    assert command_on("0", RATE="1").exact != command_on("0", RATE="2").exact


@pytest.mark.extended
def test_saved_tasks_are_refused_unless_all_return(job, shell):
    stop_at_step_2(job, shell, f"./srun {RUN} bash task.sh")
    for start in ("TASKS=3 ./srun", "TASKS=1 ./srun",
                  "REITOS_TASKS_TIMEOUT=1 SLURM_STEP_NUM_TASKS=2 SLURM_STEP_TASKS_PER_NODE=2 SLURM_PROCID=0"):
        done = shell(f"{start} {RUN} bash task.sh")
        assert (done.returncode, done.out, len(done.notices)) == (2, "", 1)
    assert len(shell(f"./srun {RUN} bash task.sh").out.split()) == 5
    assert not list(job.work.glob("*.resume*"))


@pytest.mark.extended
def test_a_command_that_has_succeeded_starts_again_from_its_beginning(job, shell):
    (job.work / "job.sh").write_text("./srun bash task.sh && ./srun bash task.sh")
    stop_at_step_2(job, shell, f"{RUN} bash job.sh")
    assert shell(f"{RUN} bash job.sh").returncode == 0
    assert (job.work / "log0").read_text().split() == list("01234" * 2)
    assert not list(job.work.glob("*.resume*"))


def test_an_attempt_on_another_host_stays_even_if_its_lock_does_not_show(tmp_path):
    for name in "other", "own":
        (tmp_path / name).mkdir()
        (tmp_path / name / "job").write_text("pid=1")
    (tmp_path / "other/running").touch()
    os.utime(tmp_path / "other/running", (1, 1))
    own, other = Attempt(f"{tmp_path}/own"), Attempt(f"{tmp_path}/other")
    run_file = tmp_path / "train.rank1.resume"
    other.record(Member("train.rank1", "another-host", 1, "1", "", run_file=str(run_file), size=2))
    assert job_end._is_abandoned(other.path, own)
    run_file.touch()
    assert not job_end._is_abandoned(other.path, own)


@pytest.mark.parametrize(("script", "why"), [
    ("names=(a b); python hello.py ${names[SLURM_PROCID]}; (( SLURM_PROCID )) || python hello.py",
     message("task-differs", task=1)),
    pytest.param("(( SLURM_PROCID )) || for _ in 1 2 3; do REITOS_TASKS_TIMEOUT=1 python hello.py; done",
                 message("task-absent", task=1), marks=pytest.mark.extended),
], ids=["different", "absent"])
def test_tasks_that_do_not_meet_run_with_one_notice(job, shell, script, why):
    (job.work / "hello.py").write_text("print('hello')")
    (job.work / "task.sh").write_text(script.replace("python", str(PYTHON)))
    done = shell(f"{RUN} ./srun bash task.sh")
    assert done.returncode == 0 and done.out.count("hello") == 3
    assert len(done.notices) == 1 and why in done.notices[0]
    assert not list(job.work.glob("*.resume*"))


@pytest.mark.extended
def test_tasks_that_use_mpi_run_with_one_notice(job, shell):
    require(MPICH)
    (job.work / "native.py").write_text('''
import ctypes, time
from reitos.autosave import service
ctypes.CDLL("libmpich.so.12").MPI_Init(None, None)
service._active.schedule.expire()
while not service._active.ranks._obstacle:
    time.sleep(0.01)
ctypes.CDLL("libmpich.so.12").MPI_Finalize()
''')
    done = shell(f"{RUN} {MPICH} -n 2 {PYTHON} native.py")
    assert done.returncode == 0
    assert len(done.notices) == 1 and message("tasks-use-mpi") in done.notices[0]


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("command", "body"), [
    (f"{RUN} {MPICH} -n 3", f"EPOCHS = 2{DDP}"),
    (f"{OPEN_MPI} -n 3 {RUN}", f"EPOCHS = 2{DDP}"),
    (f"{RUN} env TASKS=3 ./srun", LIGHTNING),
], ids=["mpich", "open-mpi", "lightning"])
def test_training_continues_after_a_kill(job, shell, command, body):
    require(command)
    job.write(body, [[["rank", 1, "step", 7]]])
    script = job.work / "train.py"
    script.write_text(RANK_FROM_TASK + script.read_text())
    job.env.update(MASTER_ADDR="127.0.0.1", MASTER_PORT=str(job.port), TORCHELASTIC_RESTART_COUNT="0")
    launches = [shell(f"FIRST_ATTEMPT={attempt} {command} {job.python} train.py") for attempt in range(2)]
    assert job.kills() == [["0", "rank", "step"]]
    job.assert_undisturbed(*launches)
