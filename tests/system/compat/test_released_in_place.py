"""A release's undo log, model reference and protected kernelspec are used. See record_in_place.py."""

import json
import os
import shutil
import sqlite3
from contextlib import closing

import pytest
from cli import BUILD, Cli
from daemon import VENV, Daemon
from live_notebook import Notebook
from model_cache import CHECKSUMS, checksums
from record_in_place import IDLE_CUES, MODEL, PLACE, WEIGHTS, daemon_in_place, extract, extracted_in_place
from record_release import RELEASES, STAGE
from stock_jupyter import ServerNotebook, StockServer, kill_kernel

ARCHIVES = [archive for release in RELEASES for archive in release.glob("in-place.tar.xz")]
with_undo_format_2 = pytest.mark.parametrize(
    "archive", [archive for archive in ARCHIVES if archive.parent.name != "c2e8341a"],
    ids=lambda archive: archive.parent.name)


@pytest.fixture(params=ARCHIVES, ids=lambda archive: archive.parent.name)
def archive(request):
    return request.param


@pytest.fixture
def daemon(archive):
    """A daemon, not yet started, on the release's folders."""
    with extracted_in_place(archive), closing(daemon_in_place(Daemon, IDLE_CUES)) as daemon:
        daemon.env["REITOS_CONTINUE"] = "changed-modules"  # the cues are not the release's
        yield daemon


def test_files_return_to_the_savepoint(daemon):
    def contents():
        return {path.name: path.read_text().split() for path in (PLACE / "root/files").iterdir()
                if not path.match("*.ipynb*") and ".after-savepoint" not in path.name}

    def after(steps):
        rows, totals = list(map(str, range(steps))), [str(sum(range(i + 1))) for i in range(steps)]
        return {"held.log": rows, "reopened.log": rows, "state.txt": totals[-1:],
                **{f"output-{i}.txt": [totals[i]] for i in range(steps)},
                **{f"input-{i}.txt": [str(i)] for i in range(steps, 6)}}

    assert contents() == after(5)
    notebook = Notebook(daemon.start(), "files/a.ipynb", create=False)
    notices = notebook.shown(notebook.run("%reitos continue"))
    assert "Continuing " in notices and "NOT returned" not in notices
    assert contents() == after(6)


@with_undo_format_2
def test_undo_log_has_every_record_of_format_2(archive, tmp_path):
    extract(archive, tmp_path)
    assert not list(tmp_path.glob("data/undo/*/*/*/entries"))  # format 1
    records = [json.loads(line) for log in tmp_path.glob("data/undo/*/*/*/changes")
               for line in log.read_text().splitlines()]
    assert {record["type"] for record in records} == {"Name", "Original", "Run", "Place"}
    assert {record.get("role") for record in records} == {None, "ignored", "argument", "contents", "listed"}
    assert {record["was"]["kind"] for record in records if record.get("was")} == {"file", "folder", "link"}
    for field in "is_held", "is_deleted", "is_database", "copy", "link":
        assert any(record.get(field) for record in records), field


@with_undo_format_2
def test_folders_links_modes_and_databases_return_to_the_savepoint(daemon):
    folder = PLACE / "root/moves"
    assert os.listdir(folder / "inbox") == ["5"]
    notebook = Notebook(daemon.start(), "moves/a.ipynb", create=False)
    notices = notebook.shown(notebook.run("%reitos continue"))
    assert "Files returned to the savepoint" in notices and notices.count("NOT returned") == 1
    assert "any that native code or a child process changed" in notices  # those releases did not observe it
    seen = [(6 - i, f"target-{i}", 0o750, f"tool {i}", str(i - 1)) for i in range(6)]
    assert notebook.text("print(seen)") == str(seen)
    assert [(folder / f"done-{i}/batch/item").read_text() for i in range(6)] == [f"item {i}" for i in range(6)]
    with closing(sqlite3.connect(folder / "rows.db")) as database:
        assert database.execute("select step from rows").fetchall() == [(i,) for i in range(6)]


@pytest.mark.parametrize("source", ["link", "cache"])
def test_referenced_weights_load(daemon, source):
    """The store's chunks lack the weights, so they load only from the remaining source."""
    shutil.rmtree(MODEL if source == "link" else PLACE / "data/store/attached")
    notebook = Notebook(daemon.start(), "model.ipynb", create=False)
    result = notebook.run(CHECKSUMS)
    assert result.text.strip() == checksums(WEIGHTS)
    assert ("no longer in its cache" in notebook.shown(result)) == (source == "link")


@pytest.fixture
def user(archive):
    """`kernelspec` is the file of its python3, which the release protected."""
    with closing(Cli()) as user:
        extract(archive, user.work)
        user.kernelspec = user.home / "path/kernels/python3/kernel.json"
        shutil.copytree(user.work / "kernelspec", user.kernelspec.parent)
        for file in user.kernelspec, user.work / "unprotected.json":  # absolute paths must follow the copy
            text = file.read_text()
            for old, new in ("user", user.home), ("build", BUILD), ("venv-plain", VENV):
                text = text.replace(str(STAGE / old), str(new))
            file.write_text(text)
        user.env |= {"JUPYTER_PATH": str(user.home / "path"), "STEPS": "a"}
        yield user


def test_protected_kernel_survives_a_kill(user):
    user.notebook("a.ipynb")
    server = StockServer(user)
    notebook = ServerNotebook(server, server.start_session("a.ipynb"))
    assert notebook.run("import os; x = 1; print(os.environ['STEPS'])") == "ab"
    kill_kernel(user, notebook)
    assert notebook.run("print(x)") == "1"


@pytest.mark.parametrize("actions", [["unprotect"], ["protect", "unprotect"]], ids="-".join)
def test_unprotect_restores_the_kernelspec(user, actions):
    for action in actions:
        user("kernelspec", action)
    assert json.loads(user.kernelspec.read_text()) == user.read("unprotected.json")
    assert os.listdir(user.kernelspec.parent) == ["kernel.json"]
