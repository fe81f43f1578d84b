"""The images, caches, logs and other files that a release wrote open whole. See record_files.py."""

import hashlib
import json
import os
import shutil
import struct
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from broker import Broker
from cli import text_of
from daemon import BUILD, REPO, VENV
from record_files import BOOT_ID, HASH_SEED, LEASE_UID, RECORDED_BOOT_ID, SOLVER_RUN, Installation
from record_release import RELEASES, STAGE
from released_data import move_metadata, without_new_fields
from waiting import scaled, wait_until

WORKER = REPO / "tests/saving/state/worker.py"
ML_PYTHON = REPO / "build/venv-ml/bin/python"
# Formats 2 and 3 of tools/impact/trace/format.h
TRACE_HEADER_SIZE, TRACE_PEEKED = 256, 5
TRACE_FUNCTION, TRACE_CHANNEL, TRACE_TRANSFER, TRACE_CALL, TRACE_HOST, TRACE_SAMPLE = range(1, 7)


@pytest.fixture(params=[release for release in RELEASES if (release / "files.tar.xz").exists()],
                ids=lambda release: release.name)
def release(request):
    return request.param


@pytest.fixture
def reitos(release, tmp_path_factory):
    """This build, on a copy of the release's files. `recorded` holds the release's answers."""
    home = tmp_path_factory.mktemp("r")  # short, for the sockets in it
    subprocess.run(["tar", "-xf", release / "files.tar.xz", "--no-same-owner", "-C", home], check=True)
    reitos = Installation(BUILD, home, VENV / "bin/python")
    reitos.recorded = json.loads((home / "recorded.json").read_text())
    # A real upgrade happens in place. Here the absolute paths must follow the copy.
    (cache,) = home.glob("data/repeat/*")
    cache.rename(cache.with_name(hashlib.sha256(bytes(reitos.work / "study.ipynb")).hexdigest()))
    move_metadata(STAGE / "files", home)
    yield reitos
    reitos.close()


def reused(notebook):
    return [cell["metadata"]["reitos"]["reused"] for cell in notebook["cells"]]


def within_rounding(value):
    """The recorded models were trained on a CPU whose vector instructions may round differently."""
    if isinstance(value, list):
        return [within_rounding(item) for item in value]
    if isinstance(value, float):
        return pytest.approx(value, abs=2e-4)
    return value


@pytest.mark.parametrize("cases,python", [
    ("cases", VENV / "bin/python"), pytest.param("torch_cases", ML_PYTHON, marks=pytest.mark.extended),
], ids=["cases", "torch_cases"])
def test_images_restore(release, cases, python, tmp_path):
    """Each gives the same result as the code that made its variables, and lacks only what the release did."""
    subprocess.run(["tar", "-xf", release / "images.tar.xz", "--no-same-owner", "-C", tmp_path], check=True)
    source, folder = tmp_path / "selected.py", tmp_path / cases
    names = sorted(os.listdir(folder))
    source.write_text(f"import json, sys\nsys.path.insert(0, {str(tmp_path)!r})\n"  # the release's own cases
                      f"import {cases}\nCASES = [c for c in {cases}.CASES if c.name in {names}]\n"
                      "with open(__file__ + '.json', 'w') as f:\n"
                      "    json.dump({case.name: case.missing for case in CASES}, f)")
    env = {**os.environ, "PYTHONPATH": f"{BUILD}/python:{tmp_path}", "PYTHONHASHSEED": HASH_SEED}
    loaded, plain = (
        json.loads(subprocess.check_output([python, WORKER, mode, source, folder],
                                           env=env, timeout=scaled(300)))
        for mode in ("load", "plain"))
    unsaved = json.loads(Path(f"{source}.json").read_text())
    assert names and sorted(loaded) == names
    for name in names:
        missing = {variable for variable, (how, _) in loaded[name]["report"].items() if how != "exact"}
        expected = plain[name]
        if cases == "torch_cases" and name.startswith(("module", "training")):
            expected = within_rounding(expected)
        assert (loaded[name]["result"], missing) == (expected, set(unsaved[name])), name


def test_repeat_cache_is_reused(reitos):
    (reitos.work / "output.txt").unlink()
    notebook = reitos.read("study.ipynb")
    notebook["cells"][-1]["source"] = "print(total() + 1)"
    reitos.notebook("study.ipynb", *notebook["cells"])
    reitos("repeat", "study.ipynb", "-o", "new.ipynb")
    assert reused(reitos.read("new.ipynb")) == [True, True, True, False]
    assert text_of(reitos.read("new.ipynb")["cells"][-1]) == "13\n"
    assert (reitos.work / "output.txt").read_text() == "12\n"


def test_package_is_reused(reitos):
    shutil.rmtree(reitos.data / "repeat")
    reitos("unpack", "package.ipynb", "--trust")
    reitos("repeat", "package/study.ipynb", "-o", "new.ipynb")
    assert reused(reitos.read("new.ipynb")) == [True] * 4
    assert text_of(reitos.read("new.ipynb")["cells"][-1]) == "12\n"


def test_task_cache_is_reused(reitos):
    assert reitos.python("tasks.py") == "3 {'reused': 1}\n"


def test_killed_run_resumes(reitos):
    assert "Resuming after cell 2" in reitos("run", "long.ipynb", "--resume").err
    outputs = [text_of(cell) for cell in reitos.read("long.out.ipynb")["cells"][1:]]
    assert outputs == ["first\n", "second\n", "[1, 2, 3]\n"]


def test_run_records_trace_and_package_give_the_same_reports(reitos):
    for query, released in reitos.recorded["answers"].items():
        current = json.loads(reitos(*query.split(), rc=1 if query.startswith("compare") else 0).out)
        assert without_new_fields(current, released) == released, query


def test_trace_gives_a_table(reitos):
    lines = reitos("impact", "normalize", "--trace", "trace").out.splitlines()
    assert lines[1].split()[:2] == ["normalize", "0"] and "  Received in: forward" in lines
    assert lines[-1] == "Affected: 7 of 8 functions, in 3 of 3 processes."


def trace_records(path, version):
    """Yields the type and the bytes of each."""
    data, offset = path.read_bytes(), TRACE_HEADER_SIZE
    magic, length = struct.unpack_from("<8sQ", data)
    assert magic == f"RTRACE{version}\0".encode()
    while offset < length:
        kind, size = struct.unpack_from("<HH", data, offset)
        yield kind, data[offset:offset + size]
        offset += size


@pytest.mark.parametrize("release, version, added_kinds", [
    (Path(__file__).with_name("53f30a77"), 2, []), (Path(__file__).with_name("1f9231c4"), 3, [TRACE_SAMPLE]),
], ids=["format-2", "format-3"])
def test_trace_is_followed_across_hosts(reitos, version, added_kinds):
    records = [record for path in reitos.work.glob("*/*.trace") for record in trace_records(path, version)]
    kinds = {kind for kind, _ in records}
    assert kinds == {TRACE_FUNCTION, TRACE_CHANNEL, TRACE_TRANSFER, TRACE_CALL, TRACE_HOST, *added_kinds}
    assert any(kind == TRACE_TRANSFER and data[28] == TRACE_PEEKED for kind, data in records)
    assert any(kind == TRACE_CHANNEL and data[7] and b"tcp" in data for kind, data in records)  # spans_hosts

    report = reitos.json("impact", "change", "--trace", "hosts")
    affected = {process["host"]: {each["name"] for each in process["functions"] if not each["widened"]}
                for process in report["processes"]}
    assert affected == {"server": {"<module>", "serve", "change"}, "client": {"<module>", "ask", "after_peek"}}


@pytest.mark.extended
def test_data_order_is_replayed(reitos):
    reitos.env["REITOS_PYTHON"] = str(ML_PYTHON)
    reitos("run", "shuffled.ipynb", "new.ipynb", "--record", "--seed", 2, "--replay-order", "a.ipynb",
           timeout=scaled(300))
    a, b, new = (text_of(reitos.read(f"{name}.ipynb")["cells"][-1]) for name in ("a", "b", "new"))
    assert new == a != b


def test_broker_restores_its_ledger_and_pool(reitos):
    ledger, journal = reitos.home / "broker/leases", reitos.home / "broker/pool-simulated.json"
    ledger.write_bytes(ledger.read_bytes().replace(RECORDED_BOOT_ID, BOOT_ID))  # other boots are ignored
    with closing(Broker(pool="simulated")) as broker:
        broker.data = str(journal.parent)
        broker.start()
        released = reitos.recorded["pool"]
        assert without_new_fields(broker.json("pool", "list"), released) == released
        # The lease's owner has exited, so the restored lease ends and is logged.
        wait_until(lambda: any(log.stat().st_size for log in journal.parent.glob("usage/*.jsonl")), "the lease")
        (lease,) = map(json.loads, next(journal.parent.glob("usage/*.jsonl")).read_text().splitlines())
        assert (lease["user"], lease["kernel"], lease["devices"]) == (str(LEASE_UID), "recorded", 2)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can apply the compositions of another user")
def test_pool_snapshot_applies(reitos):
    layout = json.loads((reitos.home / "layout.json").read_text())
    with closing(Broker(pool="simulated")) as broker:
        broker.start().json("pool", "apply", reitos.home / "layout.json")
        assert without_new_fields(json.loads(broker.run("pool", "snapshot").stdout), layout) == layout


def test_solver_resumes(reitos):
    command = [BUILD / "reitos-les", *SOLVER_RUN, "--until", "20"]
    resumed, fresh = (json.loads(subprocess.check_output([*command, *out], cwd=reitos.work))
                      for out in ([], ["--out", "fresh"]))
    assert 0 < resumed["first_step"] < resumed["steps"] == fresh["steps"]
    # The initial state depends on the last bit of the machine's math library.
    assert resumed["w_max"] == pytest.approx(fresh["w_max"], rel=1e-9)
