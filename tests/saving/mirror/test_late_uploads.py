"""A mirror on a mount that uploads late and deletes at once.

A local folder stands in for the bucket: when a machine is lost, the test removes its latest files.
"""

import random

import pytest
from clock import Clock
from live_notebook import Notebook
from long_cells import LongCellNotebook, install_cues
from mirrored_home import MIB, Home, Opened, api, attempt, flush, save, size
from variations import quick_and_extended
from waiting import wait_until

FUSE = {"NETWORK_FS_TYPE": "0x65735546"}
UPLOAD_S = 15 * 60


@pytest.fixture
def home(tmp_path, daemon_factory):
    return Home(tmp_path, daemon_factory)


def machine_with(home, env, **options):
    daemon = home.machine(start=False, **options)
    preloaded = " ".join(each.get("LD_PRELOAD", "") for each in (daemon.env, env))
    daemon.env |= env | {"LD_PRELOAD": preloaded.strip()}
    return daemon.start()


def lose(home, daemon, uploaded, is_pending=lambda path: True):
    """`uploaded`: the files that are certain to have arrived."""
    daemon.lose()
    for path in home.listed(""):
        if path not in uploaded and is_pending(path):
            path.unlink()


@pytest.mark.parametrize("pending", quick_and_extended([".manifest", ".pack", "all", "some"], [".manifest"]))
def test_quick_cells_leave_the_uploaded_versions_whole(home, tmp_path, pending):
    clock, rng = Clock(tmp_path), random.Random(1)
    first = machine_with(home, clock.env)
    nb = Notebook(first)
    save(nb, "result, n = 42, 0")
    flush(first)
    uploaded = home.listed("")
    clock.later(10 * 86400)
    for _ in range(4 if pending == ".manifest" else 20):  # sixteen small packs are merged
        save(nb, "n += 1")
        flush(first)
    lose(home, first, uploaded,
         lambda path: rng.random() < 0.5 if pending == "some" else pending in ("all", path.suffix))

    second = machine_with(home, clock.env)
    nb = Opened(second)
    result = nb.run("print(result)")
    assert result.text == "42\n" and "older values" in nb.shown(result)
    if pending == ".manifest":
        assert "has no manifest" in attempt(second)["notice"]


def test_packs_without_any_manifest_are_reported(home):
    first = home.machine()
    save(Notebook(first), "x = 1")
    flush(first)
    lose(home, first, home.listed(".pack"))
    nb = Opened(home.machine())
    assert "No earlier work can be restored" in nb.shown(nb.run("y = 1"))


@pytest.mark.extended
def test_a_pruned_savepoint_returns_if_its_successor_was_not_uploaded(home, tmp_path):
    clock = Clock(tmp_path)
    env = clock.env | {"PYTHONPATH": install_cues(tmp_path), "REITOS_STATE_AUTOSAVE": "1000000"}
    first = machine_with(home, env)
    nb = LongCellNotebook(first, "work")
    nb.run("seen = []")
    nb.run_until_killed("for i in range(12):\n    seen.append(i); save_if(i in (2, 6, 7, 8), i)\n"
                        "    kill_if(i in (4, 10), i)")
    nb.calm()
    flush(first)
    uploaded, savepoints = home.listed(""), nb.autosaves()
    clock.later(3600)
    nb.run_until_killed("%reitos continue")
    nb.calm()
    wait_until(lambda: nb.server.api("POST", "reitos/api/store/gc", {}).ok, "garbage collection")
    assert savepoints and savepoints[0]["version"] not in [each["version"] for each in nb.autosaves()]
    flush(first)
    lose(home, first, uploaded, lambda path: path.suffix == ".pack")

    (nb.folder / "undisturbed").touch()
    nb = Opened(machine_with(home, env), nb.name)
    assert "These are older values" in nb.shown(nb.run("len(seen)"))
    nb.run("%reitos continue")
    assert nb.text("print(seen)") == str(list(range(12)))


@pytest.mark.extended
def test_fallbacks_are_few_and_expire(home, tmp_path):
    clock = Clock(tmp_path)
    daemon = machine_with(home, clock.env)
    nb = Notebook(daemon)
    for n in range(40):
        save(nb, f"n = {n}")
        flush(daemon)
        clock.later(10)
    assert 2 < len(home.listed(".manifest")) < 20
    for _ in range(2):
        clock.later(UPLOAD_S)
        flush(daemon)
    wait_until(lambda: len(home.listed(".manifest")) == 2, "the fallbacks to expire")


@pytest.mark.extended
@pytest.mark.parametrize("is_lost", [False, True])
def test_forget_on_a_fuse_mount_waits_for_the_uploads(home, tmp_path, is_lost):
    clock = Clock(tmp_path)
    first = machine_with(home, clock.env | FUSE, faulty=True)
    nb = Notebook(first)
    save(nb, "import os; kept, private = 42, os.urandom(2 << 20)")
    save(nb, "del private")
    flush(first)
    clock.later(UPLOAD_S)
    flush(first)
    uploaded = home.listed("")
    api(first, "POST", f"kernels/{nb.kid}/versions", {"what": "forget", "name": "private"})
    flush(first)
    if is_lost:
        lose(home, first, uploaded, lambda path: path.suffix == ".pack")
        assert Opened(machine_with(home, clock.env)).text("print(kept)") == "42"
    else:
        clock.later(UPLOAD_S)
        flush(first)
        assert first.stop() == 0 and size(home.files) < MIB
