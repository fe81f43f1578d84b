"""The savepoints of a finished script, and those of a deleted notebook's programs, free their space."""

import signal
from contextlib import closing
from pathlib import Path

import pytest
from cli import PYTHON, Cli
from long_cells import CUES, LongCellNotebook, install_cues, start_daemon
from meta_records import records
from variations import quick_and_extended
from version_history import collect_garbage
from waiting import wait_until

STATE_BYTES = 1 << 20
TRAIN = f"""\
import os
{CUES}
for step in range(8):
    weights = os.urandom({STATE_BYTES})
    with open("steps.log", "a") as log:
        print(step, file=log)
    save_if(step < 5, step)
    kill_if(step == 6)
"""
COMMANDS = {"script": ["train.py", "--resume"], "step": ["--resume", "--", PYTHON, "train.py"]}


def bytes_in(folder):
    return sum(path.stat().st_size for path in Path(folder).rglob("*") if path.is_file())


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
        (made.work / "train.py").write_text(TRAIN)
        yield made


def run_to_exit(cli, words, status):
    cli("run", *words, rc=status)
    wait_until(lambda: not cli.processes(), "the store's process to exit")


def collect_a_day_later(cli):
    with records(cli) as edited:
        for key in edited:
            if key.startswith("lineage/"):
                finished = edited[key]["finished"]
                finished.update({run: time_us - 86401 * 10 ** 6 for run, time_us in finished.items()})
    (cli.work / "other.py").write_text("")
    run_to_exit(cli, ["other.py", "--resume"], 0)


@pytest.mark.parametrize("kind", quick_and_extended(COMMANDS, ["script"]))
def test_finished_run_keeps_only_its_last_version_after_a_day(cli, kind):
    run_to_exit(cli, COMMANDS[kind], -signal.SIGKILL)
    assert bytes_in(cli.data / "store") > 4 * STATE_BYTES
    run_to_exit(cli, COMMANDS[kind], 0)
    assert [history["versions"] for history in cli.json("store", "du")["histories"]] == [7]
    collect_a_day_later(cli)
    assert [history["versions"] for history in cli.json("store", "du")["histories"]] == [1]
    assert bytes_in(cli.data / "store") < STATE_BYTES
    assert not list(cli.data.glob("undo/*"))


def test_large_store_is_pruned_only_by_a_run_that_saves(cli):
    (cli.work / "other.py").write_text("")
    run_to_exit(cli, ["other.py", "--resume"], 0)
    garbage = cli.data / "store/packs/0000000001.pack"
    with garbage.open("xb") as pack:
        pack.truncate(512 << 20)
    run_to_exit(cli, ["other.py", "--resume"], 0)
    assert garbage.exists()
    run_to_exit(cli, COMMANDS["script"], -signal.SIGKILL)
    assert not garbage.exists()
    assert bytes_in(cli.data / "store") > 4 * STATE_BYTES


def test_finished_run_has_only_its_last_version_in_the_mirror_after_a_day(cli):
    cli.env["REITOS_MIRROR"] = str(cli.home / "mirror")
    (cli.home / "mirror").mkdir()
    run_to_exit(cli, COMMANDS["script"], -signal.SIGKILL)
    run_to_exit(cli, COMMANDS["script"], 0)
    collect_a_day_later(cli)
    cli.env["REITOS_DATA"] = str(cli.home / "other-data")
    assert [history["versions"] for history in cli.json("store", "du")["histories"]] == [1]


@pytest.mark.extended
def test_timelines_of_finished_runs_stay_within_the_limit(cli):
    cli.env["REITOS_HISTORY_LIMIT"] = "4"
    for number in range(4):
        folder = cli.work / str(number)
        folder.mkdir()
        (folder / "cue-kill").touch()
        cli("run", "../train.py", "--resume", cwd=folder)
    savepoints = sum(history["versions"] - 1 for history in cli.json("store", "du")["histories"])
    assert 0 < savepoints <= 4


@pytest.fixture
def daemon():
    with closing(start_daemon(spares=0, preload="json")) as started:
        yield started


def close_with_unfinished_command(daemon, name):
    notebook = LongCellNotebook(daemon, name)
    (notebook.folder / "train.py").write_text(TRAIN)
    notebook.run(f"!{PYTHON} train.py")
    notebook.calm()
    assert notebook.autosaves()
    notebook.lineage = notebook.log()["lineage"]
    notebook.close()
    return notebook


@pytest.mark.parametrize("removal", ["store delete", "expiry"])
def test_commands_go_with_their_notebook(daemon, cli, removal):
    deleted = close_with_unfinished_command(daemon, "deleted")
    kept = close_with_unfinished_command(daemon, "kept")
    cli.env["REITOS_DATA"] = daemon.data
    before = bytes_in(f"{daemon.data}/store")
    if removal == "store delete":
        cli("store", "delete", deleted.folder / "a.ipynb")
    else:
        deleted.server.api("DELETE", "api/contents/deleted/a.ipynb", expect=204)
        collect_garbage(kept)
        assert len(cli.json("store", "du")["histories"]) == 4
        with records(daemon) as edited:
            edited[f"lineage/{deleted.lineage}"]["deleted"] -= 31 * 86400 * 10 ** 6
        collect_garbage(kept)

    left = cli.json("store", "du")["histories"]
    assert len(left) == 2 and all(kept.lineage in history["lineage"] + history["path"] for history in left)
    assert bytes_in(f"{daemon.data}/store") < before - 4 * STATE_BYTES
    assert [path.name for path in Path(daemon.data).glob("children/*")] == [kept.lineage]
    assert {path.name for path in Path(daemon.data).glob("undo/*")} <= {history["lineage"] for history in left}
