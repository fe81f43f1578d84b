"""A tracker ends with each step once, or a notice names the steps. The clients are the real ones.

Each script saves after step 2, and is killed after step 5 once the tracker has that step.
"""

import contextlib
import json
import signal
import subprocess
import urllib.parse

import pytest
from cli import BUILD, Cli
from http_mock import serving
from long_cells import install_cues
from scenario import OFFLINE, PYTHON
from scenarios import wandb_runs

RUN = "run", "train.py", "--resume"
LOOP = """
import json, os, time
from autosave_cues import kill_if, save_if
for step in range(8):
    loss = {loss}
    {log}
    save_if(step == 2); kill_if(step == 5)
"""
SAME = "float(step)"
SHIFT = "0.5 * (step > 3 and os.path.exists('cue-kill'))"
CHANGED = f"step + {SHIFT}"
ONCE = [[step, step] for step in range(8)]
EARLIER, LATER = ONCE[:6], [[step, step + 0.5] for step in range(4, 8)]


@pytest.fixture
def cli():
    with contextlib.closing(Cli()) as made:
        made.env.update(OFFLINE, PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000",
                        REITOS_PYTHON=PYTHON, REITOS_PROTECTION_CHECKS="off")
        yield made


def add_libraries(cli):
    [overlay] = BUILD.glob("venv-libraries/lib/*/site-packages")
    cli.env["PYTHONPATH"] += f":{overlay}"


def kill(cli, start, log, loss=SAME, end=""):
    (cli.work / "train.py").write_text(start + LOOP.format(loss=loss, log=log) + end)
    with open(cli.home / "first", "w") as output:  # a helper process would keep a pipe open
        cli(*RUN, rc=-signal.SIGKILL, stdout=output, stderr=subprocess.STDOUT)


def resume(cli, *options):
    """Returns the script's last line as JSON, and the notices."""
    done = cli(*RUN, *options)
    assert "Continuing" in done.err and "could not record" not in done.err, done.err
    return json.loads(done.out.splitlines()[-1]), done.err


# ---- MLflow ----

MLFLOW = "import mlflow\nrun_id = mlflow.start_run().info.run_id"
MLFLOW_END = """mlflow.flush_async_logging()
history = mlflow.MlflowClient().get_metric_history
assert len(history(run_id, "step_time")) in (0, 8)
print(json.dumps([[row.step, row.value] for row in history(run_id, "loss")]))
"""


@pytest.fixture
def mlflow_server(cli):
    """A mock of the REST endpoints that RestStore calls. It gives a history in pages of two rows."""
    rows = []

    def reply(request, body):
        url = urllib.parse.urlsplit(request.path)
        if url.path.endswith(("log-metric", "log-batch")):
            sent = json.loads(body)
            rows.extend([sent] if "key" in sent else sent.get("metrics", []))
        if url.path.endswith("get-history"):
            query = dict(urllib.parse.parse_qsl(url.query))
            start = int(query.get("page_token", 0))
            rest = [row for row in rows if row["key"] == query["metric_key"]][start:]
            if server.damaged_replies:
                return server.damaged_replies.pop()
            return {"metrics": rest[:2], "next_page_token": str(start + 2) if rest[2:] else ""}
        info = {"run_id": "1" * 32, "experiment_id": "0", "status": "RUNNING", "lifecycle_stage": "active"}
        return {"run": {"info": info}, "run_info": info}

    with serving(reply) as server:
        server.damaged_replies = []
        cli.env.update(MLFLOW_TRACKING_URI=server.url, MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT="true")
        yield server


@pytest.mark.parametrize("log, expected", [
    ("mlflow.log_metrics({'loss': loss, 'step_time': time.time()}, step, synchronous=False).wait()", ONCE),
    ("mlflow.log_metric('loss', 1)", [[0, 1]] * 8),
    ("step > 3 and mlflow.log_metric('loss', loss, step)", ONCE[4:]),
], ids=["asynchronous", "equal rows without steps", "first row after the savepoint"])
def test_mlflow_server_has_each_row_once(cli, mlflow_server, log, expected):
    kill(cli, MLFLOW, log, end=MLFLOW_END)
    rows, notices = resume(cli)
    assert rows == expected
    assert "twice" not in notices and "contacted" not in notices


def test_mlflow_keeps_other_values_and_names_their_steps(cli, mlflow_server):
    """The difference also makes the script run its set-up again, after it has logged step 4."""
    kill(cli, MLFLOW, "mlflow.log_metric('loss', loss, step)", CHANGED, MLFLOW_END)
    rows, notices = resume(cli)
    assert rows == EARLIER + LATER
    assert notices.count("MLflow has steps 4 to 5 twice") == 1, notices


def test_mlflow_gets_every_row_if_its_history_cannot_be_read(cli, mlflow_server):
    kill(cli, MLFLOW, "mlflow.log_metric('loss', loss, step)", end=MLFLOW_END)
    mlflow_server.damaged_replies.append(b"no JSON")
    done = cli(*RUN)
    assert json.loads(done.out.splitlines()[-1]) == EARLIER + ONCE[3:]
    assert done.err.count("its history could not be read") == 1, done.err


@pytest.mark.extended
def test_mlflow_database_that_no_undo_reaches_has_each_step_once(cli):
    add_libraries(cli)
    (cli.home / ".cache").mkdir(exist_ok=True)
    cli.env["MLFLOW_TRACKING_URI"] = f"sqlite:///{cli.home}/.cache/runs.db"
    kill(cli, MLFLOW, "mlflow.log_metric('loss', loss, step)", end=MLFLOW_END)
    assert resume(cli)[0] == ONCE


# ---- W&B ----

WANDB = wandb_runs.READER + """
run = wandb.init(project="p", id="online", settings=wandb.Settings(x_file_stream_transmit_interval=0.05))
def arrived(step):
    if step == 5 and not os.path.exists("cue-kill"):
        written("online", step)
        deadline = time.monotonic() + 60
        while not run.offline and requests.get(os.environ["WANDB_BASE_URL"] + "/rows").json() <= step:
            assert time.monotonic() < deadline
            time.sleep(0.05)
import requests
"""
WANDB_END = """wandb.finish()
print(json.dumps([[row["_step"], row["loss"]] for row in rows_of("online")]))
"""
COUNTED = ("wandb.log({'loss': loss, 'more': {'nan': float('nan')}}, commit=False); "
           "wandb.log({'step_time': time.time(), 'at': run.step}); "
           "assert run.summary['loss'] == loss; arrived(step)")
NUMBERED = "wandb.log({'loss': loss}, step=step, commit=True); arrived(step)"
# These change a value that no variable holds, so the run goes on without running its set-up again.
IN_PARTS = f"wandb.log(dict(loss=loss), commit=False); wandb.log(dict(other={SHIFT})); arrived(step)"
SHIFTED = NUMBERED.replace(": loss", f": loss + {SHIFT}")


@pytest.fixture
def offline(cli):
    add_libraries(cli)
    cli.env.update(wandb_runs.ENV)


@pytest.fixture
def online(cli, offline):
    """Gives a function that returns the server's rows."""
    with wandb_runs.server() as server:
        cli.env.update(WANDB_MODE="online", WANDB_API_KEY="0" * 40, NETRC="netrc", WANDB_BASE_URL=server.url)
        yield lambda: [[step, loss] for _, step, loss in server.requests]


@pytest.mark.extended
@pytest.mark.parametrize("log, expected, notice", [
    (COUNTED, ONCE, ""),
    (SHIFTED, EARLIER + LATER, "W&B has steps 4 to 5 twice. Use the later rows, which start at step 4"),
], ids=["same", "changed"])
def test_offline_wandb_run(cli, offline, log, expected, notice):
    kill(cli, WANDB, log, end=WANDB_END)
    rows, notices = resume(cli)
    assert rows == expected
    assert notice in notices and notices.count("W&B has") == bool(notice), notices


@pytest.mark.extended
@pytest.mark.parametrize("log, expected, notice", [
    (COUNTED, ONCE, ""),
    (IN_PARTS, EARLIER + [[step + 2, step] for step in range(4, 8)],
     "W&B has steps 4 to 5 twice. Use the later rows, which start at step 6"),
    (SHIFTED, EARLIER + LATER[2:], "W&B keeps its earlier values for steps 4 to 5"),
], ids=["same", "changed", "changed with steps"])
def test_online_wandb_run(cli, online, log, expected, notice):
    kill(cli, WANDB, log, end="wandb.finish()\nprint(0)")
    notices = resume(cli)[1]
    assert online() == expected
    assert notice in notices and notices.count("reitos: W&B") == bool(notice), notices
    assert "contacted" not in notices


@pytest.mark.extended
def test_wandb_server_gets_the_rows_that_only_the_earlier_file_has(cli, online):
    start = WANDB.replace("interval=0.05", "interval=1000").replace("not run.offline", "False")
    kill(cli, start, NUMBERED, end="wandb.finish()\nprint(0)")
    resume(cli)
    assert [row for row in online() if row[0] > 2] == ONCE[3:]


@pytest.mark.extended
def test_finished_wandb_run_that_goes_back(cli, offline):
    kill(cli, WANDB, NUMBERED, end=WANDB_END)
    resume(cli)
    assert resume(cli, "--from", "1")[0] == ONCE


@pytest.mark.extended
def test_open_wandb_row_is_sent_although_the_run_is_not_used_again(cli, offline):
    start = wandb_runs.READER + "wandb.init(id='open')\nwandb.log({'loss': 1}, step=7)"
    kill(cli, start, "pass", end="print(0)")
    resume(cli)
    reader = wandb_runs.READER + "print(json.dumps(final('open')))"
    rows = subprocess.check_output([PYTHON, "-c", reader], cwd=cli.work, env=cli.env)
    assert json.loads(rows) == {"7": {"loss": 1}}


@pytest.mark.extended
def test_unsent_row_of_another_wandb_run_is_named(cli, offline):
    start = "import wandb\nrun = wandb.init(id='other', reinit='create_new')\nrun.log({'loss': 1}, step=7)"
    kill(cli, start, "pass", end="print(0)")
    assert "may lack the last row of the restored run other" in resume(cli)[1]


TWO_SEEDS = wandb_runs.READER + """
import os
from autosave_cues import kill_if, save_if
def train(seed):
    run = wandb.init(project="p")
    run.config.update({"seed": seed})
    for step in range(8):
        (run if step % 2 else wandb).log({"loss": float(step)}, step=step, commit=True)
        written(run.id, step)
        save_if((seed, step) == (0, 2)); kill_if((seed, step) == (0, 5))
    assert wandb.config.seed == seed and wandb.run is run
    run.finish()
    return [[row["_step"], row["loss"]] for row in rows_of(run.id)]
histories = []
for seed in range(2):
    histories.append(train(seed))
print(json.dumps(histories))
"""


@pytest.mark.extended
def test_wandb_run_of_a_repeated_set_up_gives_way_to_the_saved_one(cli, offline):
    (cli.work / "train.py").write_text(TWO_SEEDS)
    with open(cli.home / "first", "w") as output:
        cli(*RUN, rc=-signal.SIGKILL, stdout=output, stderr=subprocess.STDOUT)
    cli.env["REITOS_CONTINUE"] = "rebuild"
    histories, notices = resume(cli)
    assert histories == [ONCE, ONCE] and "The set-up ran again" in notices, notices


# ---- other requests ----


@pytest.mark.parametrize("when, count", [("True", 1), ("step == 7", 0)], ids=["repeated", "only later"])
def test_hosts_of_repeated_requests_are_named_once(cli, when, count):
    with serving(lambda *_: {}) as server:
        url = server.url.replace("127.0.0.1", "localhost")
        kill(cli, "import requests\nsession = requests.Session()", f"{when} and session.post({url!r})",
             end="print(0)")
        notices = resume(cli)[1]
    assert notices.count("contacted") == notices.count("contacted localhost again") == count, notices
