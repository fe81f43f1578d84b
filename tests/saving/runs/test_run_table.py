"""`reitos runs` and its routes: what they list, and what they pause, export and delete."""

import json
import os
import signal
import socket
import sqlite3
import subprocess
import textwrap
import unicodedata
from contextlib import closing
from pathlib import Path

import pytest
from cli import BUILD, PYTHON, Cli, code
from jupyter_ws import Server
from live_notebook import has_exited
from long_cells import CUES, LongCellNotebook, install_cues, start_daemon
from meta_records import records
from run_status import await_status, read_all
from s3_server import client_env
from variations import quick_and_extended
from waiting import DEADLINE, wait_until

KILLED = -signal.SIGKILL
ROUTE = "reitos/api/runs"
TRAIN = f"""{CUES}
import sys
class Model: pass
model, weights, name = Model(), [], "".join(sys.argv[1:])
for epoch in range(6):
    weights.append(epoch)
    loss = 1 / (epoch + 1)
    print("epoch", epoch)
    save_if(epoch in (1, 3), f"save{{epoch}}{{name}}")
    kill_if(epoch == 4, f"kill{{name}}")
"""
ENDLESS = f"""{CUES}
import time
for step in range(10 ** 6):
    save_if(step == 1, "endless")
    time.sleep(0.02)
"""


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
        made.env.pop("COLUMNS", None)
        (made.work / "train.py").write_text(TRAIN)
        (made.work / "endless.py").write_text(ENDLESS)
        yield made


def rows(cli, *options):
    return {row["name"]: row for row in json.loads(cli("runs", "--json", *options).out)["runs"]}


def states(cli, *options):
    return {name: row["state"] for name, row in rows(cli, *options).items()}


def settle(cli):
    wait_until(lambda: not cli.processes(), "the store's process to exit")


def run_until_killed(cli, *words):
    cli("run", "--resume", *words, rc=KILLED)
    settle(cli)


def edit_status(cli, row, **fields):
    path = cli.data / "run-status" / row["id"]
    path.write_text(json.dumps(json.loads(path.read_bytes().partition(b"\0")[0]) | fields))


def test_a_killed_script_is_listed_exported_and_deleted(cli):
    assert rows(cli) == {} and not cli.data.exists()
    run_until_killed(cli, "train.py", "--", "a")
    row = rows(cli)["train.py"]
    assert (row["state"], row["kind"], row["path"]) == ("killed", "script", str(cli.work / "train.py"))
    assert row["bytes"] == cli.json("store", "du")["histories"][0]["bytes"]
    assert row["saved_at"] == row["durable_at"] is not None and row["mirrored_at"] is None
    for name in "train.py", "./train.resume", row["id"][:6]:
        shown = cli.json("runs", "show", name)
        points = [(each["position"], each["last_line"], each["loss"]["value"]) for each in shown["savepoints"]]
        assert points == [("epoch=1", "epoch 1", 0.5), ("epoch=3", "epoch 3", 0.25)]
    assert shown["command"] == ["reitos", "run", "train.py", "--resume", "--", "a"]
    assert cli.json("log", "train.py") == cli.json("log", "train.resume")

    cli("runs", "export", "train.py", "weights", "last.json")
    cli("runs", "export", "train.py", "weights", "first.json", "--from", shown["savepoints"][0]["version"])
    cli("runs", "export", "train.py", "loss", "last.json", rc=1)
    assert (cli.read("first.json"), cli.read("last.json")) == ([0, 1], [0, 1, 2, 3])
    cli("runs", "export", "train.py", "model", "model.pkl", rc=1)
    assert not (cli.work / "model.pkl").exists()

    cli("runs", "pause", "train.py", rc=1)
    cli("runs", "delete", "train.py", "--dry-run", rc=2)
    for name in "", row["id"][:1], "endless.py":
        cli("runs", "delete", name, rc=1)
    (cli.home / "train.py").touch()
    cli("runs", "delete", "train.py", cwd=cli.home, rc=1)
    cli("tag", "train.py", "best", 1)
    cli("runs", "delete", "train.py", rc=1)
    deleted = cli.json("runs", "delete", "train.py", "--force")
    assert deleted["savepoints"] == 2 and deleted["freed"] > 0
    assert deleted["files"] == [str(cli.work / "train.resume")] and rows(cli) == {}
    again = cli("run", "train.py", "--resume", "--", "a")
    assert again.out.startswith("epoch 0\n") and again.err == ""
    assert states(cli) == {"train.py": "finished"}


def test_beside_a_running_script(cli):
    run_until_killed(cli, "train.py")
    process = cli.start("run", "endless.py", "--resume")
    wait_until(lambda: rows(cli).get("endless.py", {}).get("durable_at"), "its savepoint")
    assert list(states(cli).items()) == [("endless.py", "running"), ("train.py", "killed")]
    cli("runs", "delete", "endless.py", "--force", rc=1)
    assert cli.json("runs", "delete", "train.py")["freed"] is None
    cli("runs", "pause", "endless.py")
    assert states(cli) == {"endless.py": "paused"}
    process.communicate(timeout=DEADLINE)
    settle(cli)
    cli("store", "verify")


def width_of(line):
    return sum(1 + (unicodedata.east_asian_width(character) == "W") for character in line)


def test_odd_text_other_hosts_and_damage(cli):
    odd = os.fsdecode(b"\xff\x1b[2J\n") + "\u202e训练"
    run_until_killed(cli, "train.py", "-o", f"{odd}.resume", "--", "a")
    run_until_killed(cli, "train.py")
    plain, other = rows(cli).values()
    assert other["name"] == "\ufffd" + odd[1:]
    assert cli.json("runs", "show", f"{odd}.resume")["id"] == other["id"]
    line = "\x1b]0;title\x07\x9b1m\r\n\u2066%s" + "损" * 99
    edit_status(cli, other, last_line=line, updated_at=4e9)
    assert rows(cli)[other["name"]]["last_line"] == line and cli("runs", "--json").out.isascii()
    assert len(cli("runs").out.splitlines()) == 3
    narrow = cli("runs", env=cli.env | {"COLUMNS": "80"}).out.splitlines()
    assert all(each.isprintable() and width_of(each) <= 80 for each in narrow)
    assert len({width_of(each) for each in narrow if not each.startswith(" ")}) == 1
    assert cli("runs", "show", other["id"]).out.replace("\n", "").isprintable()

    edit_status(cli, plain, pid=os.getpid())  # another process has its number now
    assert states(cli)["train.py"] == "killed"
    edit_status(cli, plain, host="elsewhere", boot="other")
    assert states(cli)["train.py"] == "unknown"
    cli("runs", "delete", "train.py", rc=1)
    (cli.data / "run-status" / plain["id"]).write_bytes(b'{"format": 1, "\xff')
    assert (states(cli)["train.py"], rows(cli)["train.py"]["position"]) == ("stopped", "epoch=3")

    with records(cli) as kv:
        kv[max(key for key in kv if key.startswith(f"version/{plain['id']}"))]["chunk"] = "b3-" + "1" * 64
    assert [row["damaged"] for row in rows(cli).values()] == [False, True]
    assert [each["damaged"] for each in cli.json("runs", "show", "train.py")["savepoints"]] == [False, True]
    with closing(sqlite3.connect(cli.data / "meta.db")) as db, db:
        for key in f"lineage/{plain['id']}", f"version/{plain['id']}/0000000001":
            db.execute("UPDATE kv SET value = ? WHERE key = ?", (b"\xff{", key.encode()))
    assert [row["damaged"] for row in rows(cli).values()] == [False, True]
    cli("runs", "delete", "train.py")
    cli("store", "verify")
    cli("runs", "delete", other["id"])
    assert not list(cli.work.glob("*.resume"))


def verification(state, text="", stopped=False):
    return {"state": state, "code": None, "text": text, "steps": 3, "stopped": stopped}


def test_the_worst_verification_of_a_jobs_steps(cli):
    (cli.work / "prepare.py").write_text("print('prepared')")
    (cli.work / "job.sh").write_text(f"set -e\n{PYTHON} prepare.py\n{PYTHON} train.py job\n")
    cli("run", "--resume", "--", "sh", "job.sh", rc=128 + signal.SIGKILL)
    settle(cli)
    row = rows(cli)["job"]
    assert row["verification"] is None and "CONTINUED" not in cli("runs").out
    assert "Continued" not in cli("runs", "show", "job").out
    earlier, = ({"id": each} for each in row["histories"] if each != row["id"])

    close = verification("close", "Close.")
    edit_status(cli, earlier, verification=close)
    edit_status(cli, row, verification=verification("verified"))
    assert rows(cli)["job"]["verification"]["state"] == "verified", "that step may be left from another start"
    step, = (status["step"] for status in read_all(cli.data) if status["state"] == "finished")
    Path(f"{step}.done").touch()
    assert rows(cli)["job"]["verification"] == close
    edit_status(cli, row, verification=verification("pending"))  # its process is gone
    assert rows(cli)["job"]["verification"]["code"] == "runs-ended-unverified"
    assert " not verified " in cli("runs").out
    edit_status(cli, row, host="elsewhere", boot="other")
    assert " being compared " in cli("runs").out
    edit_status(cli, row, verification={"state": 7, "text": []})
    assert rows(cli)["job"]["verification"] == close

    damage = verification("differs", "Differs: \x1b[2J%s\n", stopped=True)
    edit_status(cli, row, verification=damage)
    assert cli.json("runs", "show", "job")["verification"] == damage
    header, line, notice = cli("runs").out.splitlines()
    assert line.index("differs, stopped") == header.index("CONTINUED") and notice == "job: Differs: ?[2J%s?"
    assert "Continued differs, stopped\n          Differs: ?[2J%s?\n" in cli("runs", "show", "job").out


def test_steps_are_one_run_and_a_sweep_is_several(cli):
    (cli.work / "prepare.py").write_text("print('prepared')")
    (cli.work / "job.sh").write_text(f"set -e\n{PYTHON} prepare.py\n{PYTHON} train.py job\n")
    cli("run", "--resume", "--", "sh", "job.sh", rc=128 + signal.SIGKILL)
    assert states(cli) == {"job": "killed"}
    assert len(cli.json("runs", "show", "job.sh")["savepoints"]) == 2
    cli("runs", "delete", "job.sh")
    assert not list(cli.work.glob("*.resume*"))

    sweep = [cli.start("run", "--resume", "--", PYTHON, "endless.py", name) for name in "ab"]
    wait_until(lambda: [bool(row["position"]) for row in cli.json("runs")["runs"]] == [True] * 2, "both loops")
    first, second = (row["id"] for row in cli.json("runs")["runs"])
    assert first[:8] in cli("runs", "pause", "endless.py", rc=2).err
    cli("runs", "pause", first)
    cli("runs", "delete", first)
    cli("runs", "pause", "endless.py")
    for process in sweep:
        process.communicate(timeout=DEADLINE)
    left, = cli.json("runs")["runs"]
    assert (left["id"], left["state"]) == (second, "paused") and os.path.exists(left["history_file"])


def check_mirror(cli, mirror, read_files):
    run_until_killed(cli, "train.py", "--mirror", mirror)
    here = rows(cli)["train.py"]
    assert here["mirrored_at"] == here["durable_at"] and not here["only_in_mirror"]
    (cli.work / "train.resume").unlink()
    other = "--data", cli.home / "other", "--mirror", mirror
    before = read_files()
    there = rows(cli, *other)["train.py"]
    assert there["only_in_mirror"] and not there["damaged"] and there["position"] == "epoch=3"
    assert (there["bytes"], there["mirrored_at"]) == (here["bytes"], here["mirrored_at"])
    cli("runs", "export", "train.py", "weights", "weights.json", *other)
    assert cli.read("weights.json") == [0, 1, 2, 3] and read_files() == before
    return other


def test_a_run_that_is_only_in_a_folder(cli):
    mirror = cli.home / "shared"
    other = check_mirror(cli, mirror, lambda: {path: path.stat().st_mtime_ns for path in mirror.rglob("*")})
    mirror.rename(cli.home / "unmounted")
    assert states(cli) == {"train.py": "killed"}
    listed = cli.json("runs", *other)
    assert listed["mirror"]["reason"] and [row["damaged"] for row in listed["runs"]] == [False]
    (cli.home / "unmounted").rename(mirror)
    cli("runs", "delete", "train.py", *other)
    assert rows(cli) == rows(cli, "--data", cli.home / "third", "--mirror", mirror) == {}


def test_reading_a_mirror_changes_neither_it_nor_the_default(cli):
    def read_theirs():
        return {path: path.read_bytes() for path in theirs.rglob("*") if path.is_file()}

    theirs, own = cli.home / "theirs", cli.home / "own"
    (cli.work / "other.py").write_text(TRAIN)
    run_until_killed(cli, "other.py", "--data", cli.home / "colleague", "--mirror", theirs, "--", "other")
    before, run = read_theirs(), rows(cli, "--mirror", theirs)["other.py"]
    assert not (cli.data / "mirror.path").exists()
    run_until_killed(cli, "train.py", "--mirror", own)
    for words in (("runs", "show", run["id"]), ("runs", "export", run["id"], "weights", "weights.json"),
                  ("log", run["id"]), ("show", run["id"], 1), ("store", "du"), ("store", "verify")):
        cli(*words, "--mirror", theirs)
    assert cli.read("weights.json") == [0, 1, 2, 3]
    assert list(rows(cli)) == ["train.py"] and cli("store", "verify")
    for mirror in theirs, "none":
        assert "of epoch 3" in cli("run", "train.py", "--resume", "--dry-run", "--mirror", mirror).out
        settle(cli)
    cli.env["REITOS_MIRROR"] = str(theirs)
    assert "other.py" in rows(cli)
    assert (cli.data / "mirror.path").read_text() == str(own) and read_theirs() == before


@pytest.mark.extended
def test_a_run_that_is_only_in_a_bucket(cli, bucket):
    cli.env.update(bucket.env())
    check_mirror(cli, bucket.url, bucket.sizes)


@pytest.mark.extended
def test_a_silent_bucket_hides_no_local_run(cli):
    run_until_killed(cli, "train.py")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        cli.env.update(client_env(silent.getsockname()[1]))
        cli.env["REITOS_MIRROR"] = "s3://bucket/path"
        listed = cli.json("runs")
    assert listed["mirror"]["reason"] and [row["state"] for row in listed["runs"]] == ["killed"]


@pytest.mark.extended
def test_a_batch_notebook(cli):
    cli.notebook("a.ipynb", code(ENDLESS))
    process = cli.start("run", "a.ipynb", "--resume")
    wait_until(lambda: rows(cli).get("a.out.ipynb", {}).get("unfinished"), "its savepoint")
    assert states(cli) == {"a.out.ipynb": "running"}
    cli("runs", "pause", "a.ipynb")
    process.communicate(timeout=DEADLINE)
    assert states(cli) == {"a.out.ipynb": "paused"}


@pytest.mark.extended
def test_a_script_that_waits_for_cores(cli):
    need = f"--need=cpu={len(os.sched_getaffinity(0))}"
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    first = cli.start("run", "endless.py", "--resume", need, **quiet)
    wait_until(lambda: rows(cli).get("endless.py", {}).get("unfinished"), "its savepoint")
    second = cli.start("run", "train.py", "--resume", need, **quiet)
    wait_until(lambda: states(cli) == {"train.py": "waiting", "endless.py": "running"}, "the queue")
    assert str(second.pid) in cli("runs", "delete", "train.py", rc=1).err
    cli("runs", "pause", "endless.py")
    assert (first.wait(DEADLINE), second.wait(DEADLINE)) == (75, KILLED)


def test_routes_and_notebooks(cli):
    with closing(start_daemon()) as daemon:
        def await_state(name, state):
            def find():
                listed = api("GET", ROUTE, expect=200).json()["runs"]
                return [row for row in listed if (row["name"], row["state"]) == (name, state)]
            return wait_until(find, f"{name} to be {state}")[0]

        cli.env["REITOS_DATA"] = daemon.data
        notebook = LongCellNotebook(daemon, "folder")
        api = notebook.server.api
        notebook.run("kept = 7")
        notebook.calm()
        row = await_state("a.ipynb", "idle")
        assert (row["notebook"], row["kernel"]) == ("folder/a.ipynb", notebook.kid)
        route = f"{ROUTE}/{row['id']}"
        api("POST", f"{route}/pause", expect=409)
        api("GET", f"{ROUTE}/{row['id'][:8]}", expect=404)

        notebook.c.execute_async(ENDLESS)
        wait_until(lambda: api("GET", route).json()["savepoints"], "the savepoint")
        assert states(cli) == {"a.ipynb": "running"}
        wait_until(lambda: api("POST", f"{route}/pause").status_code == 202, "the request")
        await_state("a.ipynb", "paused")
        api("DELETE", route, expect=409)
        notebook.c.execute_async("%reitos continue")
        await_status(Path(daemon.data), state="running")
        os.kill(notebook.model()["pid"], signal.SIGKILL)
        assert states(cli) == {"a.ipynb": "killed"}
        notebook.close()

        cli("run", "train.py", "--resume", rc=KILLED)
        assert await_state("train.py", "killed").keys() - rows(cli)["train.py"].keys() == {"notebook"}
        cli("runs", "delete", "train.py")
        assert not (cli.work / "train.resume").exists()

        wait_until(lambda: not api("GET", route).json()["kernel"], "the kernel to be gone")
        assert api("DELETE", route, expect=200).json()["kept_versions"] >= 2
        assert await_state("a.ipynb", "closed")["savepoint_count"] == 0
        assert len(api("GET", ROUTE).json()["runs"]) == 1
        api("DELETE", route, expect=409)
        cli("runs", "export", "a.ipynb", "kept", "kept.json")
        assert cli.read("kept.json") == 7


@pytest.mark.parametrize("is_server_killed", [True, pytest.param(False, marks=pytest.mark.extended)])
def test_a_cell_that_is_killed_before_its_first_savepoint(cli, is_server_killed):
    with closing(start_daemon()) as daemon:
        cli.env["REITOS_DATA"] = daemon.data
        notebook = LongCellNotebook(daemon, "folder")
        pid = notebook.pid()
        notebook.calm()
        request, _ = notebook.start_blocked()
        await_status(Path(daemon.data), state="running")
        if is_server_killed:
            daemon.kill()
        notebook.kill(pid)
        if is_server_killed:
            wait_until(lambda: states(cli) == {"a.ipynb": "killed"}, "the state without a server")
            daemon.start()
            notebook.c = notebook.server.connect(notebook.kid)
        else:
            notebook.collect(request)
        wait_until(lambda: notebook.model()["state"] == "idle", "the restored kernel")
        row = rows(cli)["a.ipynb"]
        assert (row["state"], row["unfinished"]) == ("killed", False)
        notebook.run("later = 1")
        wait_until(lambda: states(cli) == {"a.ipynb": "idle"}, "the next cell to end that state")


FALLING = """for epoch in range(8):
    loss = 1 / (epoch + 1)
    save_if(epoch == 1)
"""
FINAL_LOSSES = {
    "global": (f"loss = None\n{FALLING}", 0.125),
    "local": (f"def train():\n{textwrap.indent(FALLING, '    ')}train()\nloss = 7.0", None),
    "key": (FALLING.replace("loss = 1 / (epoch + 1)", "out = {'loss': 1 / (epoch + 1)}; out['loss']"), 0.125),
    "validated": (f"{FALLING}for batch in range(2):\n    loss = 7.0", None),
}


@pytest.mark.parametrize("case", quick_and_extended(FINAL_LOSSES, quick=["global", "local"]))
def test_a_finished_script_has_its_last_loss_or_none(cli, case):
    source, expected = FINAL_LOSSES[case]
    (cli.work / "train.py").write_text(f"{CUES}\n{source}")
    cli("run", "train.py", "--resume")
    settle(cli)
    for row in rows(cli)["train.py"], cli.json("runs", "show", "train.py"):
        assert (row["state"], row["position"]) == ("finished", None)
        assert row["loss"] == (expected and {"name": "loss", "value": expected})


def test_a_batch_notebook_keeps_its_last_loss_during_later_cells(cli):
    cells = [{"id": f"c{n}", "cell_type": "code", "metadata": {}, "source": source, "outputs": [],
              "execution_count": None} for n, source in enumerate([CUES, FALLING, "loss = 7.0"])]
    (cli.work / "a.ipynb").write_text(json.dumps({"cells": cells, "metadata": {}, "nbformat": 4,
                                                  "nbformat_minor": 5}))
    cli("run", "a.ipynb", "--resume", "-o", "out.ipynb")
    [row] = rows(cli).values()
    assert (row["state"], row["position"], row["loss"]) == ("finished", None, {"name": "loss", "value": 0.125})


# As Lightning's Trainer does.
EXITS_AT_INTERRUPT = f"""try:
{textwrap.indent(ENDLESS, "    ")}
except KeyboardInterrupt:
    raise SystemExit(1)"""


def test_a_cell_that_exits_because_of_an_interrupt_is_interrupted(cli):
    with closing(start_daemon()) as daemon:
        notebook = LongCellNotebook(daemon, "folder")
        request = notebook.c.execute_async(EXITS_AT_INTERRUPT)
        await_status(Path(daemon.data), lambda status: status.get("saved_at"), state="running")
        notebook.server.api("POST", f"api/kernels/{notebook.kid}/interrupt")
        assert notebook.collect(request).reply["ename"] == "SystemExit"
        ended = await_status(Path(daemon.data), lambda status: status["state"] != "running")
        assert ended["state"] == "interrupted"


def test_a_script_that_exits_because_of_an_interrupt_is_interrupted(cli):
    (cli.work / "train.py").write_text(EXITS_AT_INTERRUPT)
    process = cli.start("run", "train.py", "--resume")
    pid = await_status(cli.data, lambda status: status.get("saved_at"), state="running")["pid"]
    os.kill(pid, signal.SIGINT)
    process.communicate(timeout=DEADLINE)
    settle(cli)
    assert (process.returncode, states(cli)) == (1, {"train.py": "interrupted"})


def press_ctrl_c(daemon):
    os.killpg(daemon.pid, signal.SIGINT)  # as a terminal does
    assert daemon.process.wait(DEADLINE) == 0


STOPS = {"ctrl-c": press_ctrl_c, "sigterm": lambda daemon: daemon.stop(),
         "route": lambda daemon: Server(daemon.url, daemon.token).api("POST", "api/shutdown", expect=200),
         "command": lambda daemon: subprocess.run([BUILD / "reitos", "--data", daemon.data, "kill", "--all"],
                                                  env=daemon.env, check=True, timeout=DEADLINE),
         "kernel": lambda daemon: os.kill(read_all(Path(daemon.data))[0]["pid"], signal.SIGTERM)}


@pytest.mark.parametrize("stop", quick_and_extended(STOPS, quick=["ctrl-c"]))
def test_a_cell_that_finishes_and_one_that_is_stopped_in_order(cli, stop):
    with closing(start_daemon(under=["setsid"])) as daemon:
        cli.env["REITOS_DATA"] = daemon.data
        notebook = LongCellNotebook(daemon, "folder")
        notebook.run(FALLING)
        notebook.calm()
        row = rows(cli)["a.ipynb"]
        assert (row["position"], row["loss"]) == (None, {"name": "loss", "value": 0.125})

        notebook.c.execute_async(ENDLESS)
        pid = await_status(Path(daemon.data), lambda status: status.get("saved_at"), state="running")["pid"]
        STOPS[stop](daemon)
        wait_until(lambda: has_exited(pid) and states(cli) != {"a.ipynb": "running"}, "the kernel to end")
        row = rows(cli)["a.ipynb"]
        assert (row["state"], row["unfinished"]) == ("interrupted", True)
