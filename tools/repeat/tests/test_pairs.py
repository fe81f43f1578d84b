"""After an edit, a repeat must end with the outputs, files and state of a clean run."""

import hashlib
import datetime
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from cli import BUILD, PYTHON
from clocks import CLOCKS, FILES, random_clocks
from draws import CREATE, DRAWS, NUMPY, OBJECT, notebook, random_draws
from edit_pairs import PAIRS
from loop_pairs import CONTINUING, RUN_FOLDERS, STARTING_OVER, in_library_folder, random_loops
from random_pairs import random_pair
from variations import quick_and_extended
from waiting import DEADLINE

RANDOM_PAIRS = int(os.environ.get("REITOS_RANDOM_PAIRS", 50))


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    libraries = tmp_path_factory.mktemp("libraries") / "site-packages"
    libraries.mkdir()
    (libraries / "run_folders.py").write_text(RUN_FOLDERS)
    env = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path_factory.mktemp("home")),
        "PYTHONHASHSEED": "0",
        "PYTHONPATH": f"{BUILD / 'python'}:{libraries}",
        "LD_PRELOAD": str(BUILD / "libreitos-audit.so"),
        "OPENBLAS_NUM_THREADS": "1",
    }
    with subprocess.Popen(
        [os.environ.get("REITOS_STATE_PYTHON", PYTHON), Path(__file__).with_name("pair_worker.py")],
        env=env,
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as worker:

        def request(cells, folder, cache=None, seed=0):
            """`folder + ".start"` receives the files as they were before the run."""
            shutil.rmtree(f"{folder}.start", ignore_errors=True)
            shutil.copytree(folder, f"{folder}.start")
            reply = {}
            for restarts in range(4):
                job = {
                    "cells": cells,
                    "folder": str(folder),
                    "cache": cache and str(cache),
                    "seed": seed,
                    "restarts": restarts,
                    "irreversible": reply.get("irreversible", {}),
                }
                print(json.dumps(job), file=worker.stdin, flush=True)
                reply = json.loads(worker.stdout.readline())
                if "crash" in reply:
                    pytest.fail(reply["crash"], pytrace=False)
                if not reply.get("restart"):
                    files = {str(p): p.is_dir() or p.read_bytes() for p in folder.rglob("*")
                             if ".after-savepoint" not in str(p)}
                    return reply | {"files": files, "restarts": restarts}
            raise AssertionError(f"restarts do not end: {reply}")

        yield request


def write_files(folder, files):
    for name, text in files.items():
        path = folder / name
        path.parent.mkdir(exist_ok=True)
        if text is None:
            path.unlink(missing_ok=True)
        else:
            path.write_text(text)


def repeat_and_compare(run, pair, tmp_path):
    folder, cache = tmp_path / "work", tmp_path / "cache"
    folder.mkdir()
    write_files(folder, pair.files)
    assert run(pair.before, folder, cache)["restarts"] == 0
    write_files(folder, pair.edits)
    return compare_with_clean_run(run, pair.after, folder, cache)


def compare_with_clean_run(run, cells, folder, cache):
    repeated = run(cells, folder, cache)
    shutil.rmtree(folder)
    os.rename(f"{folder}.start", folder)
    clean = run(cells, folder)
    for aspect in "outputs", "state", "files":
        assert repeated[aspect] == clean[aspect], f"{aspect} differ; ran {repeated['ran']} of {cells}"
    return repeated


@pytest.mark.parametrize("name", quick_and_extended(list(PAIRS), list(PAIRS)[::5]))
def test_written_pair(run, name, tmp_path):
    pair = PAIRS[name]
    repeated = repeat_and_compare(run, pair, tmp_path)
    assert sum(len(outputs) > 1 for outputs in repeated["outputs"]) == pair.errors, repeated["outputs"]
    assert repeated["ran"] == pair.runs


@pytest.mark.parametrize("seed", quick_and_extended(range(RANDOM_PAIRS), range(2)))
def test_random_pair(run, seed, tmp_path):
    pair = random_pair(seed)
    assert len(repeat_and_compare(run, pair, tmp_path)["ran"]) < len(pair.after) or "lib.py" in pair.edits


def raise_count(run, versions, tmp_path):
    """Compares each version, and then the last one again, with a clean run. Returns which have continued."""
    folder, cache = tmp_path / "work", tmp_path / "cache"
    folder.mkdir()
    write_files(folder, versions.files)
    replies = [compare_with_clean_run(run, cells, folder, cache) for cells in versions.notebooks]
    again = compare_with_clean_run(run, versions.notebooks[-1], folder, cache)
    write_files(folder, versions.edits)
    compare_with_clean_run(run, versions.notebooks[-1], folder, cache)
    assert versions.may_fail or all(len(outputs) == 1 for outputs in again["outputs"]), again["outputs"]
    return [[note for note in reply["notes"] if "continues after" in note] for reply in replies], again["ran"]


@pytest.mark.parametrize("name", quick_and_extended(list(CONTINUING), list(CONTINUING)[:4]))
def test_a_longer_loop_continues(run, name, tmp_path):
    notes, ran_again = raise_count(run, CONTINUING[name], tmp_path)
    cell = len(CONTINUING[name].notebooks[0]) - 1
    assert notes == [[], *([f"Cell {cell} continues after {n} iterations."] for n in ("2 of 3", "3 of 5"))]
    assert ran_again == list(CONTINUING[name].runs_again)


@pytest.mark.parametrize("name", quick_and_extended(list(STARTING_OVER), list(STARTING_OVER)[:4]))
def test_a_longer_loop_that_may_differ_starts_over(run, name, tmp_path):
    assert raise_count(run, STARTING_OVER[name], tmp_path)[0] == [[], [], []]


@pytest.mark.parametrize("is_in_earlier_cell", [False, True])
@pytest.mark.parametrize("function", ["numbered", "first_free", "replaced", "emptied"])
def test_a_longer_loop_in_the_folder_of_a_library(run, function, is_in_earlier_cell, tmp_path):
    (tmp_path / "work").mkdir()
    for cells in in_library_folder(function, is_in_earlier_cell).notebooks:
        reply = compare_with_clean_run(run, cells, tmp_path / "work", tmp_path / "cache")
        assert all(len(outputs) == 1 for outputs in reply["outputs"]), reply["outputs"]


@pytest.mark.parametrize("seed", quick_and_extended(range(RANDOM_PAIRS), range(1)))
def test_random_longer_loops(run, seed, tmp_path):
    raise_count(run, random_loops(seed), tmp_path)


@pytest.fixture
def run_unseeded(run, tmp_path):
    """Its result also has the `lines` that the last cell printed."""
    (tmp_path / "work").mkdir()

    def request(cells, cache=tmp_path / "cache"):
        reply = run(cells, tmp_path / "work", cache, seed=None)
        assert all(len(outputs) == 1 for outputs in reply["outputs"]), reply["outputs"]
        return reply | {"lines": reply["outputs"][-1][0]["text"].splitlines()}

    return request


def compare_draws(run_unseeded, cells):
    """A line that differs between clean runs must be new in every repeat, and any other must be equal."""
    clean = [run_unseeded(cells, None) for _ in range(2)]
    repeats = [run_unseeded(cells) for _ in range(3)]
    for versions in zip(*(reply["lines"] for reply in clean + repeats), strict=True):
        assert len(set(versions)) in (1, len(versions)), cells
    return repeats[-1]


@pytest.mark.parametrize("name", quick_and_extended(list(DRAWS), list(DRAWS)[:3]))
def test_written_draws(run_unseeded, name):
    cells, runs = DRAWS[name]
    assert compare_draws(run_unseeded, cells)["ran"] == runs


@pytest.mark.parametrize("seed", quick_and_extended(range(RANDOM_PAIRS // 2), range(1)))
def test_random_draws(run_unseeded, seed):
    compare_draws(run_unseeded, random_draws(seed))


def compare_clocks(run_unseeded, cells, folder):
    """The last cell prints the time, so every repeat must print another."""
    write_files(folder, {**FILES, "start.txt": str(datetime.datetime.now())})
    assert run_unseeded(cells)["lines"] != run_unseeded(cells)["lines"], cells


@pytest.mark.parametrize("name", quick_and_extended(list(CLOCKS), list(CLOCKS)[:5]))
def test_written_clocks(run_unseeded, name, tmp_path):
    compare_clocks(run_unseeded, CLOCKS[name], tmp_path / "work")


@pytest.mark.parametrize("seed", quick_and_extended(range(RANDOM_PAIRS), range(2)))
def test_random_clocks(run_unseeded, seed, tmp_path):
    compare_clocks(run_unseeded, random_clocks(seed), tmp_path / "work")


def test_released_records_near_a_clock_run_once_more(run_unseeded, tmp_path):
    write_files(tmp_path / "work", FILES)
    timed = "t = time.time()\nprint(time.time() - t < 1e9)"
    cells = ["import time", "time.sleep(0)\nx = 1", timed, "import lib", "f = lib.since", "print(x)"]
    run_unseeded(cells)
    for path in list(tmp_path.glob("cache/records/*/*.json")):
        record = json.loads(path.read_bytes())
        del record["readings"]
        data = json.dumps(record).encode()
        path.unlink()
        path.with_stem(hashlib.sha256(data).hexdigest()).write_bytes(data)
    assert [run_unseeded(cells)["ran"] for _ in range(2)] == [[2, 3, 4], []]


def test_a_new_tag_takes_effect_at_once(run_unseeded):
    cells = notebook(CREATE, NUMPY, f"{OBJECT}, {NUMPY}")
    untagged, tagged = run_unseeded([cell.removesuffix("# volatile") for cell in cells]), run_unseeded(cells)
    assert set(untagged["lines"]).isdisjoint(tagged["lines"]) and "may repeat" not in str(tagged["notes"])


def test_a_reused_random_seed_is_reported(run_unseeded):
    cells = notebook("seed = random.getrandbits(64)", "rng = random.Random(seed)", OBJECT)
    first, second = run_unseeded(cells), run_unseeded(cells)
    assert "may repeat" not in str(first["notes"])
    assert "Cell 4 may repeat its random numbers: variable rng continues from cell 3" in str(second["notes"])


def test_a_tagged_cell_that_does_not_draw_leaves_the_stream(run_unseeded):
    cells = ["import os, numpy as np", NUMPY, "pass  # volatile", f"os.getpid()\na = {NUMPY}", "print(a)"]
    run_unseeded(cells)
    assert run_unseeded(cells)["ran"] == [2, 3]


REPEATED_IMPORTS = """
import importlib, numpy
from reitos.repeat.library_use import LibraryUse

use = LibraryUse()
for cell in range(2):
    for importer in "first", "second":
        exec("import numpy", {"__name__": importer})
    assert use.take_imported() == {"numpy"}
for importer in "third", "fourth":
    exec("load('numpy')", {"__name__": importer, "load": importlib.import_module})
assert use.find_callers("numpy") == {"numpy", "first", "second", "third", "fourth"}
"""


def test_a_repeated_import_counts_for_each_cell_and_importer():
    environment = {**os.environ, "PYTHONPATH": str(BUILD / "python")}
    subprocess.run([PYTHON, "-c", REPEATED_IMPORTS], env=environment, check=True, timeout=DEADLINE)
