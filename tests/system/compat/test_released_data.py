"""A data folder that a release wrote before it was killed opens whole. record_release.py has its cells."""

import json
import subprocess
from pathlib import Path

import pytest

from daemon import BUILD, REPO, Daemon
from interface import run_command
from jupyter_ws import Server
from record_release import RELEASES, STAGE
from released_data import move_metadata, without_new_fields
from waiting import scaled

CHECK_HEAD = """
assert step == 4 and type(point) is Point and point.double() == 42 and color is Color.RED and add5(1) == 6
assert cycle[:4] == ["größe", b"\\0", 2**80, {1, 2}] and cycle[4] is cycle is values["cycle"]
assert (values["day"], str(values["price"])) == (datetime.date(2020, 2, 29), "1.10")

expected = np.arange(300_000.0) % 256; expected[200_000] = -1
assert np.array_equal(array, expected) and np.shares_memory(array, view) and view[0] == 10
with pd.option_context("mode.string_storage", STRINGS):
    pd.testing.assert_frame_equal(frame, pd.DataFrame(
        {"n": pd.array([1, None], dtype="Int64"), "s": ["a", "b"], "c": pd.Categorical(["x", "y"])},
        index=pd.date_range("2020-01-01", periods=2, tz="UTC")))
assert pd.get_option("display.max_rows") == 7

assert random.random() == random.Random(7).random() and np.random.rand() == np.random.RandomState(7).rand()
assert rng.random() == np.random.default_rng(1).random()
assert torch.rand(1) == torch.rand(1, generator=torch.Generator().manual_seed(7))

row[0] = 9
assert tensor.dtype == torch.bfloat16 and tensor.tolist() == [[0, 1, 2], [9, 4, 5]]
reference = make_model(); train(*reference); train(*reference); train(model, optimizer)
torch.testing.assert_close(model.state_dict(), reference[0].state_dict())
torch.testing.assert_close(optimizer.state_dict()["state"], reference[1].state_dict()["state"])
step = 5
"""


@pytest.fixture(params=RELEASES, ids=lambda release: release.name)
def daemon(request):
    """A daemon, not yet started, on a copy of the folder. `recorded` holds the release's answers."""
    daemon = Daemon(python=REPO / "build/venv-ml/bin/python", spares=0, preload="json", simulated_devices=1)
    home = Path(daemon.home)
    subprocess.run(["tar", "-xf", request.param / "data.tar.xz", "--no-same-owner", "-C", home], check=True)
    daemon.release = request.param.name
    daemon.strings = "python" if request.param.name == "0.1.0" else "pyarrow"  # as installed when recording
    daemon.recorded = json.loads((home / "recorded.json").read_text())
    # A real upgrade happens in place. Here the absolute paths must follow the copy.
    (home / "venv").symlink_to(REPO / "build/venv-ml")
    for path in [home / "data/served", *home.glob("data/kernels/*/*.json")]:
        path.write_text(path.read_text().replace(str(STAGE), str(home)))
    if request.param.name not in ("0.1.0", "ec243ac"):  # these name notebooks by relative paths
        move_metadata(STAGE, home)
    yield daemon
    daemon.close()


def ask(daemon, command):
    done = run_command(BUILD, daemon, *command.split(), "-o", "json")
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_versions_tags_and_usage_are_unchanged(daemon):
    daemon.start()
    for query, released in daemon.recorded["answers"].items():
        assert without_new_fields(json.loads(ask(daemon, query)), released) == released, query


def test_store_is_readable_without_a_daemon(daemon):
    verified = json.loads(ask(daemon, "store verify"))
    assert verified["chunks"] > 0 and verified["faults"] == []
    assert json.loads(ask(daemon, "log a.ipynb"))["tags"] == daemon.recorded["answers"]["log a.ipynb"]["tags"]


def test_session_and_journal_survive(daemon):
    server = Server(daemon.start().url, daemon.token)
    recorded = daemon.recorded
    assert [(s["id"], s["path"], s["kernel"]["id"]) for s in server.api("GET", "api/sessions").json()] == [
        (recorded["session"], "a.ipynb", recorded["kernel"])]
    messages = list(map(json.loads, ask(daemon, f"log {recorded['kernel']} --messages").splitlines()))
    assert messages[:len(recorded["messages"])] == recorded["messages"]
    cells = server.api("GET", "api/contents/a.ipynb", expect=200).json()["content"]["cells"]
    assert [cells[i]["outputs"][-1]["text"] for i in (0, 3)] == ["first cell\n", "last cell\n"]


def test_kernel_resumes_and_saves_on_top(daemon):
    client = Server(daemon.start().url, daemon.token).connect(daemon.recorded["kernel"])

    def run(*cells):
        for cell in cells:
            result = client.execute(cell, timeout=scaled(150))
            assert result.status == "ok", (cell, [m["content"] for m in result.messages])

    run(CHECK_HEAD.replace("STRINGS", repr(daemon.strings)), "%reitos tag upgraded")
    ask(daemon, "store gc --exact")
    run("%reitos checkout side", "assert step == 2 and array[200_000] == 64 and 'model' not in globals()",
        "%reitos checkout upgraded", "assert step == 5 and array[200_000] == -1 and tensor[1, 0] == 9")
    assert json.loads(ask(daemon, "store verify"))["faults"] == []


def test_repair_recovers_versions_after_the_index_is_lost(daemon):
    assert json.loads(ask(daemon, "store repair")) == {
        "packs": 0, "index": False, "recovered": [], "lost": [], "kept": None}
    chunks = json.loads(ask(daemon, "store verify"))["chunks"]
    versions = sum(history["versions"] for history in json.loads(ask(daemon, "store du"))["histories"])
    for file in Path(daemon.data).glob("meta.db*"):
        file.unlink()
    daemon.start()
    assert "reitos store repair" in run_command(BUILD, daemon, "store", "gc", "--exact").stderr
    assert daemon.stop() == 0
    assert json.loads(ask(daemon, "store du"))["chunks"] == chunks

    histories = json.loads(ask(daemon, "store repair"))["recovered"]
    assert sum(history["versions"] for history in histories) >= versions
    if daemon.release in ("0.1.0", "ec243ac", "d2ba73c7", "c2e8341a"):  # their versions name no notebook
        (recovered,) = histories
    else:
        assert [history["attached"] for history in histories] == [True, True]
        (recovered,) = (history for history in histories if history["notebook"].endswith("/a.ipynb"))
    daemon.start()
    ask(daemon, "store gc --exact")
    assert daemon.stop() == 0
    ask(daemon, f"store attach {recovered['lineage']} a.ipynb")
    assert json.loads(ask(daemon, "log a.ipynb"))["count"] == recovered["versions"]
    assert json.loads(ask(daemon, "store verify"))["faults"] == []


def test_program_built_with_released_headers(daemon):
    client, library = Path(daemon.home, "client"), BUILD / "src/saving/store"
    subprocess.run(["gcc", "-I.", "store.c", library / "libreitos-store.so.0", f"-Wl,-rpath,{library}",
                    "-o", "keep"], cwd=client, check=True)
    keep = [client / "keep", Path(daemon.data, "store")]
    chunk = subprocess.check_output([*keep, "put", client / "store.c"]).strip()
    assert subprocess.check_output([*keep, "get", chunk]) == (client / "store.c").read_bytes()
