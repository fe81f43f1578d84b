"""A script or cell continues CatBoost's fit() from the library's own snapshot."""

import json
import signal
import subprocess
from contextlib import closing

import pytest
from cli import REPO, Cli
from cuda_double import ML_PYTHON
from drivers import ReitosKernel, ReitosServer
from scenario import CUES, run_all
from waiting import scaled

pytestmark = pytest.mark.extended

# The stream stops the first attempt without giving the training a callback. That fit() is of a fitted model.
TRAIN = """
import functools, json, os, time, catboost, numpy as np

class Stream:
    has_saved = False

    def write(self, text):
        if not text[:1].isdigit():
            return
        iteration = int(text.partition(":")[0])
        print("iteration", iteration, flush=True)
        if os.path.exists("../stop") and not os.path.exists("../stopped"):
            self.stop_after_savepoint(iteration)

    def stop_after_savepoint(self, iteration):
        from reitos.autosave import service
        cell = service._active
        if iteration == 0:
            cell.saved.subscribe(functools.partial(setattr, self, "has_saved", True))
            cell.schedule.expire()
            time.sleep(1.1)  # CatBoost's own timer for snapshots
        elif self.has_saved:
            os.system(f"touch ../stopped; kill {{os.getpid()}}")

class Count:
    def after_iteration(self, info):
        seen.append(info.iteration)
        return True

rng, seen = np.random.default_rng(0), []
X, y = rng.random((8000, 10)), rng.integers(2, size=8000)
model = catboost.CatBoostClassifier(iterations=200, thread_count=1, use_best_model=False, {options})
model.fit(X[:20], y[:20], eval_set=(X[:20], y[:20]), verbose=False)
model.fit(X, y, eval_set=(X[:20], y[:20]), log_cout=Stream(), {arguments})
recorded = [json.loads(model.get_metadata()[key]) for key in ("params", "output_options")]
print(json.dumps([model.get_leaf_values().tolist(), model.evals_result_, recorded, seen], sort_keys=True))
"""
CELL = """import time, catboost, numpy as np
from reitos.autosave import service
class Pace:
    def after_iteration(self, info):
        seen.append(info.iteration)
        if info.iteration == 5:
            service._active.schedule.expire()
            time.sleep(1.1)  # CatBoost's own timer for snapshots
        kill_if(info.iteration == 8)
        return True
X, y, seen = np.random.default_rng(0).random((300, 5)), np.arange(300) % 2, []
def make(): return catboost.CatBoostClassifier(iterations=10, thread_count=1)
model = make()"""


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        [libraries] = (REPO / "build/venv-libraries/lib").glob("*/site-packages")
        (made.home / "tmp").mkdir()
        made.env.update(REITOS_PYTHON=str(ML_PYTHON), PYTHONPATH=str(libraries), TMPDIR=str(made.home / "tmp"),
                        REITOS_STATE_AUTOSAVE="1", REITOS_STOP_TIMEOUT="600")
        yield made


def run_plainly(cli, text):
    """Returns the result, and the names in its folder."""
    folder = cli.home / "plain"
    folder.mkdir()
    (folder / "train.py").write_text(text)
    output = subprocess.check_output([ML_PYTHON, "train.py"], cwd=folder, env=cli.env, timeout=scaled(300))
    return json.loads(output.splitlines()[-1]), list_files(folder)


def list_files(folder):
    """A killed CatBoost leaves a file in its own tmp, as it does under plain Python."""
    return sorted(str(path.relative_to(folder)) for path in folder.rglob("*") if path.parent.name != "tmp")


def stop_after_savepoint(cli, text):
    (cli.work / "train.py").write_text(text)
    (cli.work.parent / "stop").touch()
    stopped = cli("run", "train.py", "--resume", rc=-signal.SIGTERM)
    assert "The same command continues" in stopped.err, stopped.err


@pytest.mark.parametrize(("options", "arguments"),
                         [("", ""), ("allow_writing_files=False", "callbacks=[Count()]")],
                         ids=["no-callback", "callback-and-no-files"])
def test_fit_continues_and_leaves_no_trace(cli, options, arguments):
    text = TRAIN.format(options=options, arguments=arguments)
    stop_after_savepoint(cli, text)
    done = cli("run", "train.py", "--resume")
    assert "in CatBoost's fit()" in done.err and "iteration 0\n" not in done.out
    assert (json.loads(done.out.splitlines()[-1]), list_files(cli.work)) == run_plainly(cli, text)
    assert not list(cli.home.glob("tmp/reitos-snapshot-*"))


def test_refused_snapshot_starts_the_call_over(cli):
    text = TRAIN.format(options="", arguments="").replace("model.fit(X, y, eval_set=(X[:20], y[:20]),", """
np.savetxt("../rows.tsv", np.column_stack([y, X]), "%g", "\\t")
model.fit("../rows.tsv",""")
    stop_after_savepoint(cli, text)
    rows = cli.work.parent / "rows.tsv"
    rows.write_text("".join(rows.read_text().splitlines(True)[:500]))
    done = cli("run", "train.py", "--resume")
    assert "the library refused its snapshot" in done.err and "iteration 0\n" in done.out


def test_cell_continues_after_a_kill(cli):
    env = {name: cli.env[name] for name in ("PYTHONPATH", "TMPDIR", "REITOS_STATE_AUTOSAVE")}
    with ReitosServer(python=str(ML_PYTHON), env=env) as server, ReitosKernel(server, "run") as kernel:
        run_all(kernel, [CUES, CELL])
        assert kernel.run("model.fit(X, y, callbacks=[Pace()])").error.startswith("KernelDied")
        output = kernel.continue_cell()
        assert not output.error and "9:\tlearn" in output.stdout and "4:\tlearn" not in output.stdout, output
        compared = "print(seen, make().fit(X, y, silent=True).get_leaf_values().tolist() == leaves)"
        printed = run_all(kernel, ["leaves = model.get_leaf_values().tolist()", compared])
        assert printed[-1] == f"{list(range(1, 11))} True\n"
