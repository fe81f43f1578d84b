"""`--fork RUN` starts a new run at another's savepoint, as plain Python would if it changed its rate there."""

import json
import shutil
import signal
import subprocess
import time
from contextlib import closing

import pytest
from cli import REPO
from rented_machine import RentedMachine, tree
from waiting import DEADLINE, wait_until

KILLED = -signal.SIGKILL
ML_PYTHON = REPO / "build/venv-ml/bin/python"
ARGUMENTS = """\
import argparse, json, os, random
from pathlib import Path
import fork_cues
parser = argparse.ArgumentParser()
parser.add_argument("--lr", type=float)
parser.add_argument("--out")
args = parser.parse_args()
"""
TRAIN = ARGUMENTS + """\
out = Path(args.out)
out.mkdir(parents=True)
(out / "config.json").write_text(json.dumps({"lr": args.lr}))
random.seed(1)
loss, kept, words = 1.0, [], "a b c d e f g h"
with open(out / "steps.log", "w") as log:
    for step in range(8):
        loss = loss * args.lr + random.random()
        print(step, loss, file=log)
        with open(out / "rows.csv", "a") as rows:
            print(step, *set(words.split()), file=rows)
        (out / "last.txt").write_text(str(loss))
        kept.append(f"{args.out}/step{step}.txt")
        Path(kept[-1]).write_text(str(loss))
        if len(kept) > 3:
            os.remove(kept.pop(0))
        print(step, flush=True)
        fork_cues.end_of(step)
(out / "model.txt").write_text(str([loss, Path(kept[0]).read_text(), kept]))
"""
TORCH = ARGUMENTS + """\
import logging, torch
from torch.utils.tensorboard import SummaryWriter
torch.set_num_threads(1)
os.makedirs(args.out, exist_ok=True)
logging.basicConfig(filename=f"{args.out}/train.log", level=logging.INFO, format="%(message)s")

def main():
    torch.manual_seed(0)
    data = torch.utils.data.TensorDataset(torch.randn(32, 4), torch.randn(32, 1))
    loader = torch.utils.data.DataLoader(data, batch_size=8, shuffle=True)
    model = torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.Dropout(), torch.nn.Linear(8, 1))
    optimizer = torch.optim.Adam(model.parameters(), lr=args.lr)
    previous, writer = None, SummaryWriter(args.out)
    for step in range(5):
        for x, y in loader:
            loss = (model(x) - y).square().mean()
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
        logging.info("%d %r", step, loss.item())
        writer.add_scalar("loss", loss.item(), step)
        if previous:
            os.remove(previous)
        previous = os.path.join(args.out, f"epoch{step}.pt")
        torch.save(model.state_dict(), previous)
        print(step, flush=True)
        fork_cues.end_of(step)
    Path(args.out, "weights.txt").write_text(str([each.tolist() for each in torch.load(previous).values()]))

main()
"""
CUES = """\
import os, time
from autosave_cues import kill_now, save_now

def end_of(step):
    cue = os.environ.get("REITOS_TEST_CUE")
    if cue == f"kill {step}":
        kill_now()
    if cue == f"hold {step}":
        release = os.environ["REITOS_TEST_RELEASE"]
        os.mknod(os.path.join(os.path.dirname(release), "held"))  # it raises no audit event, so it is no output
        wait_for(release)
    save_now()

def wait_for(path):
    while not os.path.exists(path):
        time.sleep(0.05)
"""


def loop(body, before="", after=""):
    """Returns a script with six steps."""
    return f"{ARGUMENTS}{before}\nfor step in range(6):\n    {body}\n    fork_cues.end_of(step)\n{after}\n"


def without(files, part):
    return {path: content for path, content in files.items() if part not in path}


class Project(RentedMachine):
    def __init__(self, image):
        super().__init__(image, TRAIN)
        with open(f"{self.env['PYTHONPATH']}/fork_cues.py", "w") as file:
            file.write(CUES)

    def use(self, script):
        self.script = script
        (self.work / "train.py").write_text(script)

    def words(self, name, lr, *options, out=None):
        return ("run", "--resume", "--name", name, *options, "--", self.env["REITOS_PYTHON"], "train.py",
                "--lr", lr, "--out", out or f"runs/{name}")

    def train(self, name, lr, *options, kill=None, rc=0, out=None, **env):
        """It is killed in the step `kill`, before that step's savepoint."""
        env = {**self.env, "REITOS_TEST_CUE": f"kill {kill}", **env}
        done = self(*self.words(name, lr, *options, out=out), env=env, rc=rc if kill is None else KILLED)
        print(done.err)
        return done

    def fork(self, *options, **named):
        return self.train("b", 0.25, "--fork", "a", *options, **named)

    def state_of(self, name):
        """Returns the run's outputs, run files, undo logs and savepoints, without what forks record there."""
        run = self.json("runs", "show", name)
        folders = self.work / "runs" / name, run["run_file"], self.data / "undo" / run["lineage"]
        trees = [without(without(tree(folder), ".forks"), "writes") for folder in folders]
        kept = [{path: data for path, data in each.items() if ".shown-" not in path} for each in trees]
        return [*kept, run["savepoints"]]

    def run_twin(self, name, change="pass"):
        """Returns the outputs of plain Python, which starts at 0.5 and runs `change` after each step."""
        folder = self.image / "plain"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        twin = self.script.replace("import fork_cues", "").replace("fork_cues.end_of(step)", change)
        subprocess.run([self.env["REITOS_PYTHON"], "-c", twin, "--lr", "0.5", "--out", f"runs/{name}"],
                       cwd=folder, check=True, timeout=DEADLINE)
        return tree(folder / "runs" / name)

    def assert_outputs(self, name, changed_after=None):
        """Compares the outputs of TRAIN with those of plain Python, whose sets have another order."""
        found = without(tree(self.work / "runs" / name), "after-savepoint")
        expected = self.run_twin(name, f"args.lr = 0.25 if step == {changed_after} else args.lr")
        rows = [row.split(maxsplit=1) for row in found.pop("rows.csv").decode().splitlines()]
        assert [step for step, _ in rows] == list("01234567") and len({order for _, order in rows}) == 1
        del expected["rows.csv"]
        if changed_after is not None:
            expected["config.json"] = b'{"lr": 0.25}'
        assert found == expected


def first_step(done):
    return int(done.out.split()[0])


@pytest.fixture
def project(tmp_path):
    with closing(Project(tmp_path)) as made:
        yield made


def test_fork_takes_a_new_rate_and_leaves_the_original(project):
    project.train("a", 0.5, kill=5)
    original, files = project.state_of("a"), tree(project.work)
    plan = json.loads(project.fork("--dry-run", "--json").out)
    assert plan["outcome"] == "needs-consent"
    assert ("runs/a", "runs/b") in [(change["old"], change["new"]) for change in plan["changes"]]
    asked, refused = project.fork(rc=2).err, project.fork("--apply", out="runs/a", rc=2).err
    assert "--apply" in asked and "would write these files of a" in refused
    assert "repeat the command" in refused and "--as-saved" not in asked + refused
    assert tree(project.work) == files and [run["name"] for run in project.json("runs")["runs"]] == ["a"]
    assert first_step(project.fork("--apply")) == 5
    project.assert_outputs("b", changed_after=4)
    assert project.state_of("a") == original
    assert "exist already" in project.fork("--apply", rc=2).err
    assert first_step(project.train("a", 0.5)) == 5
    project.assert_outputs("a")


@pytest.mark.extended
def test_set_up_of_a_fork_writes_an_hdf5_file(project):
    [libraries] = (REPO / "build/venv-objects/lib").glob("*/site-packages")
    project.env["PYTHONPATH"] += f":{libraries}"
    project.use(loop("print(step)", before="import h5py\nos.makedirs(args.out)\n"
                     "with h5py.File(f'{args.out}/rate.h5', 'w') as file: file['lr'] = args.lr\ndel file",
                     after="print(h5py.File(f'{args.out}/rate.h5')['lr'][()])"))
    project.train("a", 0.5, kill=3)
    assert project.fork("--apply").out.split() == ["3", "4", "5", "0.25"]


def test_apply_accepts_nothing_newer_than_the_plan_of_a_fork(project):
    project.train("a", 0.5, kill=5)
    project.train("b", 0.1, "--fork", "a", rc=2)
    assert "were not shown before" in project.fork("--apply", rc=2).err
    assert first_step(project.fork("--apply")) == 5


def test_fork_before_the_first_savepoint_says_so(project):
    project.train("a", 0.5, kill=0)
    assert "it has no savepoint" in project.fork(rc=2).err


def test_finished_run_is_forked_at_an_earlier_savepoint(project):
    project.train("a", 0.5)
    original = project.state_of("a")
    assert "no such savepoint" in project.fork("--from", 99, rc=2).err
    assert first_step(project.fork("--from", 4, "--apply")) == 4
    project.assert_outputs("b", changed_after=3)
    assert project.state_of("a") == original
    fork = project.json("runs", "show", "b")["forked_from"]
    assert (fork["name"], fork["version"], fork["position"]) == ("a", 4, original[-1][3]["position"])
    assert "b was forked at savepoint 4 of a (step=" in project("runs").out
    assert "savepoint 4 of a" in project("runs", "show", "b").out


def test_killed_fork_continues_after_the_original_is_deleted(project):
    project.train("a", 0.5, kill=3)
    project.fork("--apply", kill=6)
    project("runs", "delete", "a")  # it also collects the garbage
    shutil.rmtree(project.work / "runs/a")
    assert first_step(project.fork("--apply")) == 6
    project.assert_outputs("b", changed_after=2)
    assert not (project.work / "runs/a").exists()


def test_original_continues_after_the_fork_is_deleted(project):
    project.train("a", 0.5, kill=3)
    project.fork("--apply", kill=6)
    project("runs", "delete", "b")
    assert first_step(project.train("a", 0.5)) == 3
    project.assert_outputs("a")


def test_fork_and_original_return_their_files_although_the_other_has_written_meanwhile(project):
    project.train("a", 0.5, kill=3)
    project.fork("--apply", kill=6)
    assert "NOT returned" not in project.train("a", 0.5, kill=5).err
    assert "NOT returned" not in project.fork().err
    project.train("a", 0.5)
    project.assert_outputs("a")
    project.assert_outputs("b", changed_after=2)


def test_runs_share_their_stored_data(project):
    project.use(loop("rate = args.lr + data[step]", before="random.seed(1); data = random.randbytes(8 << 20)"))
    project.train("a", 0.5, kill=2)
    project.fork("--apply", kill=4)
    project.await_exit()
    stored = sum(path.stat().st_blocks * 512 for path in (project.data / "store").rglob("*"))
    assert 8 << 20 < stored < 12 << 20
    project("runs", "delete", "a")
    project.fork()


def test_fork_that_is_killed_before_its_first_savepoint_forks_at_the_same_place(project):
    project.train("a", 0.5, kill=3)
    project.fork("--apply", kill=3)
    project.train("a", 0.5, kill=5)
    assert first_step(project.fork("--apply")) == 3
    project.assert_outputs("b", changed_after=2)


def test_running_run_is_forked(project):
    release = project.image / "release"
    env = {**project.env, "REITOS_TEST_CUE": "hold 4", "REITOS_TEST_RELEASE": str(release)}
    original = project.start(*project.words("a", 0.5), env=env)
    wait_until(lambda: (project.work / "runs/a/step4.txt").exists(), "the original's fifth step")
    wait_until(lambda: project.json("runs", "show", "a")["version"] == 4, "its fourth savepoint")
    assert first_step(project.fork("--apply")) == 4
    release.touch()
    assert original.wait(DEADLINE) == 0
    project.assert_outputs("a")
    project.assert_outputs("b", changed_after=3)


def test_outputs_follow_a_value_in_their_names(project):
    project.use(loop('print(step, args.lr, file=open(f"log_{args.lr}.txt", "a"), flush=True)'))
    project("run", "train.py", "--resume", "--", "--lr", 0.5, env={**project.env, "REITOS_TEST_CUE": "kill 2"},
            rc=KILLED)
    project("run", "train.py", "--resume", "--name", "b", "--fork", "train.py", "--apply", "--", "--lr", 0.25)
    assert (project.work / "log_0.25.txt").read_text().split()[1::2] == ["0.5"] * 2 + ["0.25"] * 4
    assert (project.work / "log_0.5.txt").read_text().split()[1::2] == ["0.5"] * 3


def test_fork_gets_a_cache_in_the_output_folder(project):
    project.use(loop('Path(f"{args.out}/.cache/{step}").write_text(str(args.lr))',
                     before='os.makedirs(f"{args.out}/.cache")'))
    project.train("a", 0.5, kill=3)
    project.fork("--apply")
    assert tree(project.work / "runs/b/.cache") == {str(n): b"0.5" if n < 3 else b"0.25" for n in range(6)}


@pytest.mark.parametrize("name, rates, named", [
    ("recall_{1 / 2}.txt", (0.5, 0.25), "runs/b/recall_0.25.txt"),
    ("log{args.lr:g}.txt", (7, 8), "runs/b/log7.txt"), ("epoch{step}.txt", (1, 2), None)])
def test_name_with_a_changed_value_is_reported(project, name, rates, named):
    project.use(loop(f'print(args.lr, file=open(f"{{args.out}}/{name}", "a"), flush=True)',
                     before="os.makedirs(args.out)"))
    project.train("a", rates[0], kill=3)
    errors = project.train("b", rates[1], "--fork", "a", "--apply").err
    assert f"earlier results are in {named}." in errors if named else "earlier results" not in errors


@pytest.mark.parametrize("rates", ["chain(repeat(0.3, 4), repeat(args.lr))",
                                   "chain(repeat(0.3, 1), repeat(args.lr))", "repeat(args.lr)"])
def test_plan_names_an_iterator_that_keeps_the_old_value(project, rates):
    project.use(loop("print(next(rates), args.lr)", f"from itertools import chain, repeat\nrates = {rates}"))
    project.train("a", 0.5, kill=3)
    assert "rates" in project.fork("--apply", rc=2).err


def test_plan_names_copies_that_keep_the_old_value(project):
    project.use(loop("agents.append(copy.deepcopy(template)); print(agents[0].rate)",
                     "import copy\nclass Agent: pass\ntemplate, agents = Agent(), []\ntemplate.rate = args.lr"))
    project.train("a", 0.5, kill=3)
    assert "they keep the old value" in project.fork(rc=2).err


def test_path_in_a_class_attribute_moves(project):
    project.use(loop('Best.path = Best.path or f"{args.out}/best"; Path(Best.path).write_text(str(args.lr))',
                     before="os.makedirs(args.out)\nclass Best: path = None"))
    project.train("a", 0.5, kill=2)
    said = project.fork("--apply").err
    assert "stores savepoints" not in said and "has read" not in said
    assert tree(project.work / "runs/b") == {"best": b"0.25"}


def test_unforeseen_write_stops_the_fork(project):
    project.use(loop("rate = args.lr", after='Path("model.txt").write_text(str(rate))'))
    project.train("a", 0.5, kill=2)
    project.fork("--apply", kill=4)
    project.train("a", 0.5)
    assert "model.txt exists" in project.fork(rc=1).err
    assert (project.work / "model.txt").read_text() == "0.5"
    assert "would write these files of a" in project.train("c", 0.1, "--fork", "a", "--apply", rc=2).err


def test_child_of_a_fork_cannot_follow_a_path_within_a_text(project):
    project.use(loop('command = command or f"echo RATE > {args.out}/last"\n'
                     '    os.system(command.replace("RATE", str(args.lr)))',
                     before="os.makedirs(args.out)\ncommand = ''"))
    project.train("a", 0.5, kill=2)
    assert "runs/a/last belongs to a" in project.fork("--apply", rc=1).err
    assert (project.work / "runs/a/last").read_text() == "0.5\n"


def test_later_result_of_the_original_is_safe_from_a_child_of_the_fork(project):
    project.use(loop("rate = args.lr", after='os.system(f"echo {rate} > model.txt")'))
    project.train("a", 0.5, kill=2)
    project.fork("--apply", kill=4)
    project.train("a", 0.5)
    assert "model.txt exists" in project.fork(rc=1).err
    assert (project.work / "model.txt").read_text() == "0.5\n"
    assert "would write these files of a" in project.train("c", 0.1, "--fork", "a", "--apply", rc=2).err


def test_running_original_keeps_the_result_of_its_fork(project):
    after = 'os.makedirs(args.out, exist_ok=True); Path(args.out, "result.txt").write_text(str(rate))'
    project.use(loop("rate = args.lr", after=after))
    release = project.image / "release"
    env = {**project.env, "REITOS_TEST_CUE": "hold 2", "REITOS_TEST_RELEASE": str(release)}
    with open(project.image / "errors", "w") as errors:
        original = project.start(*project.words("a", 0.5), env=env, stderr=errors)
    wait_until((project.image / "held").exists, "the original's third step")
    wait_until(lambda: project.json("runs", "show", "a")["version"] == 2, "its second savepoint")
    assert "may write the same files as a" in project.fork(out="runs/a", rc=2).err
    assert "may write the same files as a" in project.fork("--apply", out="runs/a").err
    release.touch()
    assert original.wait(DEADLINE) == 0
    assert tree(project.work / "runs/a") == {"result.txt": b"0.5"}
    kept = ".after-savepoint/runs/a/result.txt.fork-b.after-savepoint"
    assert (project.work / kept).read_text() == "0.25"
    assert f"is kept as {kept}" in (project.image / "errors").read_text()


def test_child_of_the_original_keeps_the_result_of_its_fork(project):
    after = 'os.makedirs(args.out, exist_ok=True); os.system(f"echo {rate} > {args.out}/result.txt")'
    project.use(loop("rate = args.lr", after=after))
    project.train("a", 0.5, kill=2)
    project.fork("--apply", out="runs/a")
    kept = ".after-savepoint/runs/a/result.txt.fork-b.after-savepoint"
    assert f"is kept as {kept}" in project.train("a", 0.5).err
    assert tree(project.work / "runs/a") == {"result.txt": b"0.5\n"}
    assert (project.work / kept).read_text() == "0.25\n"


def test_child_of_a_running_original_keeps_a_file_that_is_newer_than_its_savepoint(project):
    after = 'os.makedirs(args.out, exist_ok=True); os.system(f"echo {rate} > {args.out}/result.txt")'
    project.use(loop("rate = args.lr", after=after))
    release = project.image / "release"
    env = {**project.env, "REITOS_TEST_CUE": "hold 2", "REITOS_TEST_RELEASE": str(release)}
    with open(project.image / "errors", "w") as errors:
        original = project.start(*project.words("a", 0.5), env=env, stderr=errors)
    wait_until((project.image / "held").exists, "the original's third step")
    time.sleep(6)  # beyond CLOCK_SKEW_S of keeping.c, within which no file counts as new
    project.fork("--apply", out="runs/a")
    release.touch()
    assert original.wait(DEADLINE) == 0
    assert tree(project.work / "runs/a") == {"result.txt": b"0.5\n"}
    [kept] = project.work.glob(".after-savepoint/**/*.after-savepoint")
    assert kept.read_text() == "0.25\n" and kept.name in (project.image / "errors").read_text()


def test_fork_stops_at_a_path_that_the_original_has_taken_over(project):
    project.use(loop('rate = args.lr; step < 3 or Path("best.txt").write_text(str(rate))'))
    project.train("a", 0.5, kill=2)
    release = project.image / "release"
    env = {**project.env, "REITOS_TEST_CUE": "hold 3", "REITOS_TEST_RELEASE": str(release)}
    fork = project.start(*project.words("b", 0.25, "--fork", "a", "--apply"), env=env)
    best = project.work / "best.txt"
    wait_until(lambda: best.exists() and best.read_text(), "the fork's file")
    project.train("a", 0.5)
    release.touch()
    assert fork.wait(DEADLINE) == 1
    [kept] = project.work.glob(".after-savepoint/best.txt.fork-b*")
    assert (best.read_text(), kept.read_text()) == ("0.5", "0.25")


def test_stopped_fork_continues_with_another_output_setting(project):
    after = 'os.makedirs(args.out, exist_ok=True); Path(args.out, "result.txt").write_text(str(rate))'
    project.use(loop("rate = args.lr", after=after))
    project.train("a", 0.5, kill=2)
    project.fork("--apply", out="runs/a", kill=4)
    project.train("a", 0.5)
    stopped = project.fork(out="runs/a", rc=1).err
    assert "change the fork's output setting" in stopped and "Traceback" not in stopped
    project.fork("--apply")
    assert [(project.work / "runs" / name / "result.txt").read_text() for name in "ab"] == ["0.5", "0.25"]


def test_folder_with_a_time_stamp_gets_the_new_settings(project):
    before = """\
import time
folder = os.path.join(args.out, str(time.time_ns()))
os.makedirs(folder)
Path(folder, "dated.json").write_text(json.dumps([args.lr, time.time()]))
with open(folder + "/config.json", "w") as file:
    json.dump(args.lr, file)"""
    project.use(loop('Path(folder, "last.txt").write_text(str(args.lr))', before=before))
    project.train("a", 0.5, kill=2)
    (stamp,) = (path.name for path in (project.work / "runs/a").iterdir())
    plan = project.fork(rc=2).err
    assert f"'runs/b/{stamp}'" in plan and "has no effect" not in plan and "is open" not in plan
    assert f"runs/b/{stamp}/dated.json" in plan and "keep what the set-up of a wrote" in plan
    assert "dated.json keeps what the set-up of a wrote" in project.fork("--apply").err
    assert [path.name for path in (project.work / "runs/b").iterdir()] == [stamp]
    found = tree(project.work / "runs/b" / stamp)
    assert without(found, "dated") == {"config.json": b"0.25", "last.txt": b"0.25"}


def test_path_within_a_text_cannot_reach_the_original(project):
    body = 'note = note or f"in {args.out}/x"; Path(note[3:]).write_text(str(step))'
    project.use(loop(body, before='os.makedirs(args.out); note = ""'))
    project.train("a", 0.5, kill=2)
    assert "runs/a/x belongs to a" in project.fork("--apply", rc=1).err
    assert (project.work / "runs/a/x").read_text() == "2"


def test_read_through_a_path_in_a_copied_file_is_named(project):
    body = 'best = Path(args.out, "best"); best.write_text(str(args.lr)); step or card.write_text(str(best))'
    project.use(loop(body, before='os.makedirs(args.out); card = Path(args.out, "card")',
                     after="print(*(Path(card.read_text()).read_text() for _ in range(2)))"))
    project.train("a", 0.5, kill=2)
    done = project.fork("--apply")
    assert done.out.split() == ["0.5", "0.5"]
    assert done.err.count("has read runs/a/best, which belongs to a") == 1


def test_shared_temporary_folder_is_refused(project):
    project.use(loop("rate = args.lr", before="import tempfile; folder = tempfile.TemporaryDirectory(dir='.')"))
    project.train("a", 0.5, kill=2)
    files = tree(project.work)
    assert "which both runs would share" in project.fork("--apply", rc=2).err
    assert tree(project.work) == files


def test_requests_that_cannot_work_are_refused(project):
    project.train("a", 0.5, kill=2)
    original = project.state_of("a")
    (project.work / "other.py").write_text("print('started')")
    python, fork = project.env["REITOS_PYTHON"], ("--resume", "--name", "b", "--fork", "a")
    for words, why in ((("--resume", "--fork", "a", "--", python, "train.py"), "needs --name"),
                       ((*fork[:-1], "none", "--", python, "train.py"), "cannot fork none"),
                       ((*fork, "--", "sh", "-c", "echo started"), "single Python script"),
                       ((*fork, "--", python, "-m", "this"), "single Python script"),
                       ((*fork, "--", python, "other.py"), "another script")):
        done = project("run", *words, rc=2)
        assert why in done.err and not done.out
    assert "Choose another name" in project.train("a", 0.25, "--fork", "a", "--apply", rc=2).err
    assert project.state_of("a") == original


def test_pytorch_fork_equals_plain_python(project):
    project.env["REITOS_PYTHON"] = str(ML_PYTHON)
    project.use(TORCH)
    project.train("a", 0.5, kill=3)
    original = project.state_of("a")
    assert first_step(project.fork("--apply")) == 3
    expected = project.run_twin("b", "optimizer.param_groups[0]['lr'] = 0.25 if step >= 2 else 0.5")
    found = tree(project.work / "runs/b")
    assert sum("tfevents" in name for name in found) == 2  # the copy, and the fork's own
    assert without(found, "tfevents") == without(expected, "tfevents")
    assert project.state_of("a") == original
