"""`--from VERSION` takes a script or a step back, as plain Python would if it changed its rate at that step."""

import json
import os
import re
import shutil
import signal
import subprocess
import time
from contextlib import closing

import pytest
from cli import PYTHON, REPO, code
from rented_machine import RentedMachine
from waiting import DEADLINE

KILLED = -signal.SIGKILL
STEPS = 9
BACK = "--from", 2  # the savepoint after step 1
TRAIN = f"""\
import random, sys
import back_cues
rate = float(sys.argv[1]) * float(open("scale.ini").read())
random.seed(1)
loss = 1.0
with open("steps.log", "w") as log:
    for step in range({STEPS}):
        loss = float("nan") if step > 3 and rate > 1 else loss * rate + random.random()
        print(step, loss, file=log, flush=True)
        print(step, loss, flush=True)
        back_cues.end_of(step)
with open("model.txt", "w") as model:
    print(loss, file=model)
"""
CUES = """\
import os
from autosave_cues import kill_now, save_now

def end_of(step):
    if os.environ.get("REITOS_TEST_KILL") == str(step):
        kill_now()
    save_now()
"""


class Project(RentedMachine):
    def __init__(self, image, **env):
        super().__init__(image, TRAIN, **env)
        with open(f"{self.env['PYTHONPATH']}/back_cues.py", "w") as file:
            file.write(CUES)
        self.set_scale(1)

    def set_scale(self, scale):
        before = time.time() - 86400  # a write within two seconds of a kill could be the run's own
        (self.work / "scale.ini").write_text(str(scale))
        os.utime(self.work / "scale.ini", (before, before))

    def train(self, rate, *options, kill=None, rc=0, command=(), **env):
        """Runs the script, or else `command`. It is killed in the step `kill`, before that step's savepoint."""
        words = ["--resume", *options, "--", *command] if command else ["train.py", "--resume", *options, "--"]
        env = {**self.env, "REITOS_TEST_KILL": str(kill), **env}
        done = self("run", *words, rate, env=env, rc=rc or (0 if kill is None else KILLED))
        print(done.err)
        return done

    def files(self):
        return {path.name: path.is_file() and path.read_bytes() for path in self.work.iterdir()}

    def assert_changed_after(self, step, rate):
        """Compares the files with those of plain Python, which starts with the rate 2."""
        folder = self.image / "plain"
        folder.mkdir(exist_ok=True)
        (folder / "scale.ini").write_text("1")
        twin = TRAIN.replace("import back_cues", "")
        twin = twin.replace("back_cues.end_of(step)", f"rate = {rate} if step == {step} else rate")
        subprocess.run([PYTHON, "-c", twin, "2"], cwd=folder, check=True, timeout=DEADLINE)
        for name in "steps.log", "model.txt":
            assert (self.work / name).read_text() == (folder / name).read_text()
        assert not list(self.work.glob("*.resume*"))


def first_step(done):
    return int(done.out.split()[0])


@pytest.fixture
def project(tmp_path):
    with closing(Project(tmp_path)) as made:
        yield made


def test_finished_script_goes_back_with_a_lower_rate(project):
    project.train(2)
    before = project.files()
    assert before["model.txt"] == b"nan\n" and "train.resume" not in before
    assert [(run["state"], run["position"]) for run in project.json("runs")["runs"]] == [("finished", None)]
    assert json.loads(project.train(0.5, *BACK, "--dry-run", "--json").out)["outcome"] == "needs-consent"
    assert "--apply" in project.train(0.5, *BACK, rc=2).err
    assert "no such savepoint" in project.train(0.5, "--from", 99, rc=2).err
    assert project.files() == before
    assert first_step(project.train(0.5, *BACK, "--apply")) == 2
    project.assert_changed_after(1, 0.5)
    kept = [path.read_bytes() for path in project.work.glob(".after-savepoint/**/*") if path.is_file()]
    assert b"nan\n" in kept and any(content.endswith(b"8 nan\n") for content in kept)
    assert first_step(project.train(0.5)) == 0


def test_repeated_command_keeps_its_progress(project):
    project.train(2, kill=8)
    project.train(2, *BACK, kill=2)
    assert first_step(project.train(2, kill=2)) == 2
    assert first_step(project.train(0.5, *BACK, "--apply", kill=5)) == 2
    repeated = project.train(0.5, *BACK, "--apply")
    assert first_step(repeated) == 5 and "already gone back" in repeated.err
    project.assert_changed_after(1, 0.5)


@pytest.mark.extended
def test_second_attempt_from_the_same_savepoint(project):
    project.train(2)
    project.train(1.5, *BACK, "--apply", kill=6)
    assert "To go back again" in project.train(1.25, *BACK, "--apply", rc=2, SLURM_JOB_ID="48151").err
    assert first_step(project.train(1.25, *BACK, "--apply", kill=6)) == 2
    project.set_scale(0.5)
    assert "To go back again" in project.train(1.25, *BACK, "--apply", rc=2).err
    assert first_step(project.train(1.25, *BACK, "--apply", kill=6, REITOS_CONTINUE="back-again")) == 2
    requeued = project.train(1.25, *BACK, "--apply", REITOS_CONTINUE="back-again", SLURM_RESTART_COUNT="1")
    assert first_step(requeued) == 6
    project.assert_changed_after(1, 0.625)


@pytest.mark.parametrize("command", [(), pytest.param((PYTHON, "train.py"), marks=pytest.mark.extended)],
                         ids=["script", "command"])
def test_job_goes_back_again_as_its_notice_says(project, command):
    job = {"command": command, "SLURM_JOB_ID": "48151"}
    project.train(2, **job)
    project.train(1.5, *BACK, "--apply", kill=6, **job)
    refused = project.train(0.5, *BACK, "--apply", rc=2, **job)
    [path] = re.findall(r"To go back again, delete (\S+) and repeat the command", refused.err)
    subprocess.run(["sh", "-c", f"rm {path}"], cwd=project.work, check=True)
    assert first_step(project.train(0.5, *BACK, "--apply", **job)) == 2
    project.assert_changed_after(1, 0.5)


@pytest.mark.extended
def test_earlier_run_returns_after_a_start_from_the_beginning(project):
    project.train(2)
    project.train(3, kill=3)
    (project.work / "train.py").write_text(TRAIN.replace("rate = ", "rate = 0.25 * "))
    assert "earlier run" in project.train(2, *BACK, "--apply").err
    project.assert_changed_after(1, 0.5)


@pytest.mark.extended
def test_mirror_follows(tmp_path):
    (tmp_path / "mirror").mkdir()
    with closing(Project(tmp_path, REITOS_MIRROR=str(tmp_path / "mirror"))) as project:
        def move():
            project.await_exit()
            project.replace()
            project.set_scale(1)

        project.train(2)
        move()
        assert first_step(project.train(2, "--from", 6, kill=8)) == 6
        project.train(2, *BACK, kill=2)
        move()
        assert first_step(project.train(0.5, "--apply", kill=2)) == 2
        project.train(0.5, *BACK, "--apply", kill=6)
        move()
        assert first_step(project.train(0.5, *BACK, "--apply")) == 6
        project.assert_changed_after(1, 0.5)


@pytest.mark.extended
def test_written_savepoints_stay_while_others_are_deferred(project):
    shutil.copy(REPO / "tests/lib/deferral_cues.py", project.env["PYTHONPATH"])
    project.env.update(REITOS_STATE_AUTOSAVE="600", REITOS_WRITE_BUDGET="1")
    source = TRAIN.replace("back_cues.end_of", "weights += 1; deferral_cues.step")
    source = source.replace("back_cues", "deferral_cues, numpy\nweights = numpy.arange(9 << 20)")
    (project.work / "train.py").write_text(source)
    plan = {step: ["save"] for step in range(STEPS)}
    plan[3] = ["is_deferred", "pass_half_an_hour", "save"]
    (project.work / ".cache").mkdir()
    (project.work / ".cache/steps.json").write_text(json.dumps(plan))
    project.train(2)
    (project.work / ".cache/steps.json").write_text("{}")
    assert first_step(project.train(0.5, *BACK, "--apply")) == 3
    project.assert_changed_after(2, 0.5)


def test_bad_uses_of_the_option(project):
    for version in "", "0", "-1", "two", "1" * 30:
        assert "number of a savepoint" in project.train(2, f"--from={version}", rc=2).err
    assert "needs --resume" in project("run", "train.py", *BACK, rc=2).err
    notebook = project.notebook("a.ipynb", code("1"))
    assert "for scripts" in project("run", notebook, "--resume", *BACK, rc=2).err


def test_step_of_a_finished_command_goes_back(project):
    command = PYTHON, "train.py"
    project.train(2, command=command)
    before = project.files()
    assert "no such savepoint" in project.train(0.5, "--from", 99, command=command, rc=2).err
    assert project.files() == before
    done = project("runs", "continue", "train.py", *BACK, "--apply", "--", 0.5)
    assert first_step(done) == 2
    project.assert_changed_after(1, 0.5)


@pytest.mark.extended
def test_requeued_shell_script_does_not_go_back_again(project):
    (project.work / "job.sh").write_text(f'set -e\n{PYTHON} train.py $1\nexit ${{REITOS_TEST_EXIT:-0}}\n')
    job = {"command": ("bash", "job.sh")}
    project.train(2, **job, rc=7, REITOS_TEST_EXIT="7")
    project.set_scale(0.25)
    before = project.files()
    assert json.loads(project.train(2, *BACK, "--dry-run", "--json", **job).out)["outcome"] == "needs-consent"
    project.train(2, *BACK, **job, rc=2)
    assert project.files() == before
    assert first_step(project.train(2, *BACK, "--apply", **job, kill=5, rc=128 + signal.SIGKILL)) == 2
    assert first_step(project.train(2, *BACK, "--apply", **job, rc=7, REITOS_TEST_EXIT="7")) == 5
    assert project.train(2, *BACK, "--apply", **job).out == ""
    project.assert_changed_after(1, 0.5)


def test_runs_continue_repeats_the_command_in_its_folder(project):
    def resume(*words, **options):
        return project("runs", "continue", "work/train.py", *words, cwd=project.home, **options)

    project.train(2, kill=6)
    assert "after --" in resume(0.5, rc=2).err
    resume(*BACK, "--", 0.5, rc=2)
    assert first_step(resume()) == 6
    assert "--from" in resume(rc=2).err
    assert first_step(resume(*BACK, "--apply", "--", 0.5)) == 2
    project.assert_changed_after(1, 0.5)


@pytest.mark.extended
def test_runs_continue_a_batch_notebook(project):
    loop = "import back_cues\nfor step in range(size):\n    print('step', step)\n    back_cues.end_of(step)"
    project.notebook("a.ipynb", code(loop))
    project("run", "a.ipynb", "--resume", "-p", "size", 4, env=project.env | {"REITOS_TEST_KILL": "2"}, rc=1)
    assert "for scripts" in project("runs", "continue", "a.out.ipynb", *BACK, rc=2).err
    assert "Resuming inside" in project("runs", "continue", "a.out.ipynb").err
    assert "step 3" in (project.work / "a.out.ipynb").read_text()


@pytest.mark.extended
def test_one_of_a_sweeps_commands_takes_new_arguments(project):
    command = PYTHON, "train.py"
    project.train(3, command=command, kill=5)
    other = project.json("runs")["runs"][0]["id"]
    project.train(2, command=command, kill=2)
    assert "2 runs" in project.train(0.5, *BACK, command=command, rc=2).err
    own = next(row["id"] for row in project.json("runs")["runs"] if row["id"] != other)
    assert "--apply" in project("runs", "continue", own, "--", 0.5, rc=2).err
    assert first_step(project("runs", "continue", own, "--apply", "--", 0.5)) == 2
    project("runs", "delete", other)
    project.assert_changed_after(1, 0.5)
