"""Cells that change large data in quick succession share saves."""

import contextlib
import json
import sqlite3
import subprocess
from pathlib import Path

import pytest
from daemon import BUILD, Daemon
from live_notebook import Notebook
from waiting import DEADLINE, code_setting_timers, wait_until

POLICY = "__import__('sys').modules['reitos.kernel.current'].keeper.saver.coalescer"


def open_notebook(daemon, name="a.ipynb"):
    """Cell [1] is a large save. Timers are too long to expire, so machine load decides nothing."""
    nb = Notebook(daemon, name)
    policy = code_setting_timers(large_save_bytes=1 << 20, defer_s=600, cooldown_max_s=600, cooldown_factor=1e9,
                                 precaution_s=0)
    nb.process = int(nb.text(f"{policy}\nimport numpy as np, os\nx = np.arange(500_000.)\nprint(os.getpid())"))
    nb.settle(1)
    return nb


def train(nb, steps=3):
    for _ in range(steps):
        nb.run("x += 1")
    wait_until(Path(nb.d.data, "kernels", nb.kid, "began.deferred").exists, "a deferred save")


def reitos(daemon, *args):
    return subprocess.check_output([BUILD / "reitos", *args, "--data", daemon.data], cwd=daemon.root,
                                   env=daemon.env, timeout=DEADLINE)


def coalesced(nb):
    return sorted(v["execution_count"] for v in nb.log()["versions"] if v.get("coalesced"))


def steps_done(nb):
    return nb.text("print(*np.unique(x - np.arange(500_000.)))")


@pytest.fixture(scope="module")
def shared():
    d = Daemon(preload="numpy")
    try:
        yield d.start()
    finally:
        d.close()


@pytest.fixture
def nb(shared, request):
    notebook = open_notebook(shared, request.node.name + ".ipynb")
    yield notebook
    notebook.server.stop_kernel(notebook.kid)


def test_every_cell_is_logged_and_an_idle_kernel_saves(nb):
    nb.run("x += 1; early = [1]")
    train(nb, 2)
    nb.run(code_setting_timers(defer_s=0.05))
    nb.settle(5)
    assert coalesced(nb) == [2, 3, 4]
    assert nb.text("%reitos log").count("ok, saved together") == 3
    assert "x += 1; early = [1]" in nb.text("%reitos show 2")
    assert "from 1 to 5" in nb.text("%reitos diff")
    assert "or by a coalesced cell" in nb.text("%reitos why early")
    for command in "checkout 3", "tag t 3", "diff 3", "verify 3":
        assert "version 3 has no saved state" in nb.run(f"%reitos {command}", status="error").text
    nb.kill(nb.process)
    r = nb.run("print(early)")
    assert r.text == "[1]\n" and "not saved" not in nb.shown(r)
    assert steps_done(nb) == "3.0"


def test_small_cells_after_a_large_save_keep_their_versions(nb):
    for i in range(3):
        nb.run(f"x[0] = {i + 5}")
    nb.settle(4)
    assert coalesced(nb) == []


def test_crash_names_the_cells_that_were_not_durable(nb):
    train(nb)
    nb.settle(3)
    nb.kill(nb.process)
    assert "Cells [2] to [4] were not saved" in nb.shown(nb.run("%reitos tag restored"))
    assert nb.log()["tags"] == {"restored": 1}
    assert steps_done(nb) == "0.0"
    assert "NOT" not in nb.calm()


def test_uninterrupted_cells_are_saved_when_the_cooldown_ends(nb):
    train(nb, 2)
    nb.run(f"x += 1; {POLICY}.clock = lambda: __import__('time').monotonic() + 601")
    train(nb, 2)
    nb.settle(5)
    assert coalesced(nb) == [2, 3, 5]
    nb.kill(nb.process)
    assert steps_done(nb) == "3.0"


def test_status_shows_the_durable_cell(nb):
    with contextlib.closing(sqlite3.connect(f"{nb.d.data}/meta.db", isolation_level=None)) as metadata:
        metadata.execute("BEGIN IMMEDIATE")  # nothing can be published
        train(nb, 2)
        status = nb.text("%reitos status")
    assert "Last saved cell: [1]" in status and "On disk as version" not in status


@pytest.mark.parametrize("how", ["magic", "command", "savepoint", "gpu_wanted", "restart", "shutdown"])
def test_saves_at_once(nb, how):
    train(nb)
    version = 4
    if how == "magic":
        nb.run("%reitos tag t")
        version = "t"
    elif how == "command":
        reitos(nb.d, "tag", nb.name, "t")
        version = "t"
    elif how == "savepoint":
        version = nb.text("import reitos; print(reitos.savepoint())")
    elif how == "gpu_wanted":  # only after the save was deferred
        nb.run("__import__('reitos').resources.gate.wanted = __import__('pathlib').Path('wanted').exists")
        Path(nb.d.root, "wanted").touch()
        nb.settle(version := 5)
    elif how == "restart":
        nb.server.api("POST", f"api/kernels/{nb.kid}/restart", expect=200)
    else:
        nb.server.stop_kernel(nb.kid)
        nb.settle(4)
        nb.__init__(nb.d, nb.name)
    nb.run("x = None")
    nb.run(f"%reitos checkout {version}")
    assert steps_done(nb) == "3.0"


@pytest.mark.extended
def test_daemon_shutdown_saves_cells_before_the_running_one(daemon_factory):
    nb = open_notebook(daemon_factory())
    train(nb)
    nb.start_blocked()
    assert nb.d.stop() == 0
    nb = Notebook(nb.d.start())
    nb.run("%reitos checkout 5")
    assert steps_done(nb) == "3.0"


def test_sleep_saves_at_once(daemon_factory):
    nb = open_notebook(daemon_factory(sleep_after=1))
    for request in [nb.c.execute_async("x += 1") for _ in range(3)]:
        assert nb.collect(request).status == "ok"
    wait_until(lambda: nb.server.api("GET", "reitos/api/kernels").json()["kernels"][0]["state"] == "asleep",
               "sleep")
    assert steps_done(nb) == "3.0"


def test_recompute_starts_before_the_coalesced_cells(nb):
    train(nb, 2)
    nb.run("g = (v for v in x[:3].tolist() for _ in range(1))")
    nb.run("x += 1")
    nb.calm()
    nb.kill(nb.process)
    nb.run("%reitos recompute g --yes")
    assert nb.text("print(list(g))") == "[2.0, 3.0, 4.0]"
    assert steps_done(nb) == "3.0"


@pytest.mark.parametrize("options", [{"save_every_cell": True}, {"env": {"REITOS_STATE_COALESCE": "off"}}])
def test_coalescing_can_be_disabled(daemon_factory, options):
    nb = open_notebook(daemon_factory(**options))
    for _ in range(3):
        nb.run("x += 1")
    nb.run("%reitos checkout 3")
    assert coalesced(nb) == [] and steps_done(nb) == "2.0"


def test_resumable_run_saves_every_cell(shared):
    policy = code_setting_timers(large_save_bytes=1 << 20, defer_s=600, cooldown_factor=1e9)
    sources = f"{policy}; import numpy as np; x = np.arange(500_000.)", "x += 1", "x += 2", "x += 3"
    cells = [{"cell_type": "code", "metadata": {}, "source": source, "outputs": [], "execution_count": None}
             for source in sources]
    Path(shared.root, "run.ipynb").write_text(
        json.dumps({"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 4}))
    reitos(shared, "run", "run.ipynb", "--resume")
    for version in "2", "3":  # refused for a coalesced version
        assert f"version {version}:" in reitos(shared, "verify", "run.out.ipynb", version).decode()
