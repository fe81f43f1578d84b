"""What a library holds in its modules and classes: one process changes it and saves, another restores."""

import json
import textwrap

import pytest
from lib_state import HERE, python

PRELUDE = f"""
import json, os, sys
sys.path[:0] = [{str(HERE)!r}, os.getcwd()]
import reitos.state
from reitos.state.process import ambient, library_state, modules
from reitos.state.saving.changes import Changes
from reitos.state.common.restored import missing_of
ns = {{"__name__": "__main__"}}
"""
SAVE = """
exec("import sample_library as lib\\n" + sys.argv[1], ns)
changes = Changes(ns)
with open("image", "w+b") as f:
    changes.save(reitos.state.collect(ns), ambient.capture(), f.fileno())
print(json.dumps({"missing": missing_of(changes.report), "entries": list(library_state.collect())}))
"""
LOAD = """
notes = []
with open("image", "rb") as f:
    report = reitos.state.load(f.fileno(), ns, notes=notes)
exec(sys.argv[1], ns)
print(json.dumps({"missing": missing_of(report), "notes": notes}))
"""


@pytest.fixture
def run(tmp_path):
    (tmp_path / "sample_plugin.py").write_text("import sample_library as lib\nlib.REGISTRY['plugin'] = min\n")
    return lambda *args: python("-c", PRELUDE + textwrap.dedent(args[0]), *args[1:], cwd=tmp_path).stdout


@pytest.fixture
def round_trip(run):
    def save_and_load(setup, check):
        saved = json.loads(run(SAVE, textwrap.dedent(setup)))
        return saved, json.loads(run(LOAD, textwrap.dedent(check)))

    return save_and_load


def test_state_is_restored_in_place(round_trip):
    saved, loaded = round_trip("""
        def mine(): return 5
        model, shared = lib.Model(), lib.Shared()
        registry, unset, options = lib.REGISTRY, lib.UNSET, lib.options
        shared.steps, options.precision = 4, 7
        registry["mine"] = mine; del registry["obsolete"]
        lib.HOOKS.insert(0, mine); lib.ORDERED["c"] = 3; lib.RECENT.extend([1, 2, 3])
        lib.TAGS.add("new"); lib.TAGS.remove("old")
        values = lib.NESTED["section"]["values"]; values.append(2); lib.NESTED["rows"][0]["n"] = 9
        lib.NOTES[model] = "note"; lib.MODE.set("fast"); lib.RANDOM.random()
        lib.set_level(3); lib.set_current(model); lib.start_run(model); lib.defaults()["size"] = 8
        lib.debug(); session = lib.session()
        expected = __import__("copy").copy(lib.RANDOM).random()
        """, """
        assert lib.Shared().steps == 4 and vars(shared) is lib.Shared._state and lib.Shared.instances == 2
        assert registry is lib.REGISTRY and registry == {"builtin": len, "mine": mine} and unset is lib.UNSET
        assert options is lib.options and options.precision == 7
        assert lib.HOOKS == [mine, print] and list(lib.ORDERED) == ["a", "b", "c"]
        assert list(lib.RECENT) == [1, 2, 3] and lib.TAGS == {"new", "kept"}
        assert lib.NESTED == {"section": {"values": [1, 2]}, "rows": [{"n": 9}]}
        assert values is lib.NESTED["section"]["values"] and lib.NOTES[model] == "note"
        assert lib.MODE.get() == "fast" and lib.RANDOM.random() == expected
        assert lib.level == 3 and lib.current is model and lib.active_run() is model
        assert lib.defaults() == {"size": 8} and lib.is_debugging() and lib.session() == session
        """)
    assert saved["missing"] == {} and loaded == {"missing": {}, "notes": []}


def test_imports_and_caches_are_not_state(round_trip):
    saved, loaded = round_trip("""
        lib.load_plugins(); lib.square(3); lib.cores(); lib.client(); lib.stream(2)
        """, """
        assert not lib._result_cache and next(lib.client()) == next(lib.stream(2)) == 0
        lib.load_plugins()
        assert lib.REGISTRY["plugin"] is min
        """)
    assert saved["missing"] == {} and loaded == {"missing": {}, "notes": []}
    assert saved["entries"] == ["library cache sample_library._client", "library cache sample_library._streams"]


def test_initialization_that_was_saved_is_not_repeated(round_trip):
    round_trip("lib.formats(); lib.add_format('mine')", "assert lib.formats() == ['png', 'mine']")


def test_import_in_another_thread_hides_no_change(round_trip, tmp_path):
    (tmp_path / "slow.py").write_text("import sample_library\nsample_library.current()\n")
    round_trip("""
        import threading
        importing, changed = threading.Event(), threading.Event()
        lib.set_current(lambda: (importing.set(), changed.wait()))
        thread = threading.Thread(target=__import__, args=("slow",))
        thread.start(); importing.wait(); lib.set_level(9); changed.set(); thread.join()
        lib.set_current(None); del __import__("sys").modules["slow"]
        """, "assert lib.level == 9")


def test_change_before_another_import_is_kept_apart_from_it(round_trip):
    round_trip("lib.REGISTRY['mine'] = max; lib.load_plugins()",
               "assert lib.REGISTRY == {'builtin': len, 'obsolete': abs, 'mine': max}")


@pytest.mark.parametrize(("addition", "source"), [
    ("lib.removed = lambda: 7", "from sample_library import removed"),
    ("lib.removed = lambda: 7", "import sample_library; removed = sample_library.removed"),
    ("_ih = ['sys.modules']; import sys; sys.modules['gone'] = m = type(sys)('gone'); m.removed = lambda: 7",
     "from gone import removed")])
def test_import_that_needs_an_addition_to_another_library(round_trip, tmp_path, addition, source):
    (tmp_path / "outdated.py").write_text(f"{source}\nclass Model: size = removed()\n")
    _, loaded = round_trip(f"{addition}; import outdated; model = outdated.Model()", "assert model.size == 7")
    assert loaded["missing"] == {}


def test_unsaveable_state_is_named(round_trip):
    cell = "lib.set_current(n for n in range(3) for _ in range(1)); lib.set_level(2)"
    for result in round_trip(cell, "assert lib.level == 2"):
        assert result["missing"] == {"library state sample_library.current": "generator"}


def test_changes_that_were_made_together_return_together(round_trip):
    saved, loaded = round_trip("lib.connect('production'); lib.driver.open(); lib.set_level(2)", """
        assert not lib.connected and lib.database is None and not lib.driver.is_open and lib.level == 2
        """)
    assert sorted(saved["missing"]) == [f"library state sample_library.{name}"
                                        for name in ("_connection", "driver.functions")]
    [note] = loaded["notes"]
    assert "sample_library.database" in note and "level" not in note


def test_flag_does_not_outlive_its_thread(round_trip):
    saved, loaded = round_trip("lib.poll()", "assert not lib.polling and lib.loops == [None]")
    assert saved["missing"] == {} and loaded == {"missing": {}, "notes": []}


def test_value_that_depends_on_arguments_is_state(round_trip):
    saved, _ = round_trip("lib.load('production'); lib.named_session('a', 'b')", "")
    assert sorted(saved["missing"]) == [f"library state sample_library.{name}"
                                        for name in ("_default_session", "_sessions")]


def test_environment_values_that_name_the_process_are_not_restored(round_trip):
    round_trip("""
        import os, socket
        pid, server = os.getpid(), socket.socket(socket.AF_UNIX)
        server.bind(f"s{pid}")
        os.environ.update(HELPER=f"unix:{os.getcwd()}/s{pid}", MAIN_PID=str(pid), PIPE=f"/proc/{pid}/fd/1",
                          SIZE=str(pid), OUTPUT=f"/tmp/run-{pid}")
        """, """
        import os
        assert {"HELPER", "MAIN_PID", "PIPE", "SIZE", "OUTPUT"} & set(os.environ) == {"SIZE", "OUTPUT"}
        """)


def test_memo_table_that_a_variable_shares_is_state(run):
    run("""
        import sample_library as lib
        ns["streams"] = lib._streams
        lib.stream(2)
        for _ in range(2):
            with open("image", "w+b") as f:
                report = reitos.state.save(ns, f.fileno())
        assert list(missing_of(report)) == ["library state sample_library._streams"], report
        """)


def test_names_like_pythons_own_do_not_split_an_object(round_trip):
    saved, loaded = round_trip("""
        held = [lib.CONFIG]
        lib.CONFIG["folder"] = "a"; lib.CONFIG["train"]["rate"] = 2; lib.CONFIG["__extra__"].append(3)
        lib.CONFIG.__immutable__ = True; lib.CONFIG["train"].__deprecated_keys__.add("old")
        """, """
        assert held[0] is lib.CONFIG and held[0] == {"train": {"rate": 2}, "__extra__": [3], "folder": "a"}
        assert held[0].__immutable__ is True and held[0]["train"].__deprecated_keys__ == {"old"}
        """)
    assert saved["missing"] == {} and loaded == {"missing": {}, "notes": []}


def test_unwatched_data_does_not_split_an_object(round_trip):
    saved, loaded = round_trip("""
        buffers, statistics, rows, tables = lib.BUFFERS, lib.STATISTICS, lib.TABLES["rows"], lib.TABLES
        weights = buffers["weights"]; weights[0] = 7; statistics.part[1] = 8
        tables["by number"][1].append(1); tables["pair"][0].append(2); tables["pair"][1][0] = 3; rows[0][0] = 4
        """, """
        assert buffers is lib.BUFFERS and weights is buffers["weights"] and list(weights) == [7, 0]
        assert statistics is lib.STATISTICS and list(statistics.part) == [0, 8]
        assert tables is lib.TABLES and rows is tables["rows"]
        assert tables == {"by number": {1: [0, 1]}, "pair": ([0, 2], bytes([3])), "rows": [bytes([4]), 5]}
        """)
    assert saved["missing"] == {} and loaded == {"missing": {}, "notes": []}


def test_object_with_data_inside_a_variable_is_shared_from_the_second_save(run):
    run(SAVE, "held = [lib.BUFFERS]; held[0]['weights'][0] = 7")
    run(LOAD, "assert held[0]['weights'][0] == 7")
    run(SAVE + SAVE, "held = [lib.BUFFERS]; held[0]['weights'][0] = 7")
    run(LOAD, "assert held[0] is lib.BUFFERS and held[0]['weights'][0] == 7")


def test_copy_of_a_modified_object_is_inexact(run):
    run("""
        import sample_library as lib
        from reitos.state.objects import findings
        ns["native"] = lib.NATIVE
        def causes():
            with open("image", "w+b") as f, findings.collecting() as found:
                Changes(ns).save(reitos.state.collect(ns), ambient.capture(), f.fileno())
                return [cause for _, cause in found.inexact.values()]
        assert causes() == []
        lib.NATIVE["folder"] = "a"
        assert causes() == ["dict becomes a separate copy of sample_library.NATIVE"], causes()
        """)


def test_replaced_object_is_still_the_imported_one(round_trip):
    round_trip("old = lib.REGISTRY; new = lib.REGISTRY = {'only': 1}",
               "assert 'builtin' in old and new is lib.REGISTRY and new == {'only': 1}")


def test_copy_of_a_secret_is_read_from_the_environment(run, round_trip, tmp_path, monkeypatch):
    monkeypatch.setenv("API_TOKEN", "hunter2" * 2)
    round_trip("import os; lib.set_current(os.environ['API_TOKEN'])", "assert lib.current == 'hunter2' * 2")
    assert b"hunter2" not in (tmp_path / "image").read_bytes()
    monkeypatch.delenv("API_TOKEN")
    missing = json.loads(run(LOAD, ""))["missing"]
    assert "API_TOKEN is not set" in missing["library state sample_library.current"]


def test_reset_returns_to_the_baseline(run):
    run("""
        import sample_library as lib
        lib.REGISTRY.clear(); lib.HOOKS.append(1); lib.set_level(5); lib.start_run(1); lib.MODE.set(2)
        lib.options.precision = 0; lib.TAGS.clear(); lib.RANDOM.random(); lib.Shared()
        assert len(library_state.collect()) == 9
        assert modules.reset(set(), (), ns, None) == [] and library_state.collect() == {}
        assert len(lib.REGISTRY) == 2 and lib.HOOKS == [print] and lib.level == 1 and lib.active_run() is None
        """)


def test_entries_of_released_images(run):
    run("""
        import random
        entries = {"registry sample_library.REGISTRY": ({"mine": max}, ["obsolete"]),
                   "registry sample_library.HOOKS": ([min], [-1, 0]),
                   "registry sample_library.TAGS": (["new"], ["old"]),
                   "registry sample_library.Shared._state": ({"steps": 4}, []),
                   "registry sample_library.RANDOM": ([random.Random(9).getstate()], ()),
                   "registry copyreg": {Changes: repr}, "sample_library.level": 6}
        assert modules.place_all(list(entries), entries, None) == []
        import copyreg, sample_library as lib
        assert lib.REGISTRY == {"builtin": len, "mine": max} and lib.HOOKS == [min, print]
        assert lib.TAGS == {"new", "kept"} and lib.Shared._state == {"steps": 4} and lib.level == 6
        assert lib.RANDOM.random() == random.Random(9).random() and copyreg.dispatch_table[Changes] is repr
        assert len(library_state.collect()) == 7, "the next save has them all"
        """)


def test_import_hook_is_invisible(run, tmp_path):
    (tmp_path / "failing.py").write_text("import warnings\nwarnings.warn('old', stacklevel=2)\n1 / 0\n")
    run("""
        import traceback, warnings
        with warnings.catch_warnings(record=True) as caught:
            try:
                import failing
            except ZeroDivisionError as error:
                files = [os.path.basename(f.filename) for f in traceback.extract_tb(error.__traceback__)]
        assert files == ["<string>", "failing.py"] and caught[0].filename == "<string>", (files, caught)
        """)


def test_refusing_and_frozen_objects(round_trip):
    saved, loaded = round_trip("m = lib.Model(lib.Refusing([1])); value = m.part.value; f = lib.Frozen(3)",
                               "assert m.part.value is value and f == lib.Frozen(3)")
    assert saved["missing"] == loaded["missing"] == {}


def test_resource_does_not_take_its_owner(round_trip):
    saved, loaded = round_trip("stream = (n for n in range(3) for _ in range(1)); "
                               "model = lib.Model(stream); both = [model]", """
        assert model.weights == [1, 2] and both[0] is model and "stream" not in globals()
        try:
            next(model.part)
        except RuntimeError as error:
            assert "model.part (generator)" in str(error)
        else:
            raise AssertionError
        """)
    assert saved["missing"] == {"stream": "generator", "model.part": "generator"}
    assert loaded["notes"] == ["Restored without model.part (generator); using that part raises an error. "
                               "It is also part of both."]


def test_closed_handles_block_nothing(round_trip):
    saved, loaded = round_trip("""
        import bz2, concurrent.futures as futures, csv, gzip, io, mmap, multiprocessing, socket, sqlite3
        import subprocess, tarfile, tempfile, threading, tqdm, zipfile
        with gzip.open("a.gz", "wt") as text: text.write("x")
        with bz2.open("a.bz2", "wb") as binary: pass
        with zipfile.ZipFile("a.zip", "w") as archive, archive.open("a", "w") as member: pass
        with tarfile.open("a.tgz", "w:gz") as tar: pass
        with tempfile.NamedTemporaryFile() as temporary: pass
        with open("a.csv", "w") as f: writer = csv.DictWriter(f, "ab"); writer.writeheader()
        with open("a.csv", "r+") as f, mmap.mmap(f.fileno(), 0) as mapped: reader = csv.reader(f)
        with io.StringIO() as buffer, socket.socket() as s, multiprocessing.Pool(1) as pool: pass
        with futures.ProcessPoolExecutor(1) as processes, futures.ThreadPoolExecutor(1) as threads:
            done = [processes.submit(abs, -1), threads.submit(abs, -2)]
        database = sqlite3.connect("a.db"); cursor = database.cursor(); database.close()
        thread = threading.Thread(name="worker"); thread.result = 3; thread.start(); thread.join()
        with tqdm.tqdm((n for n in range(9) for _ in range(1)), file=io.StringIO()) as bar: next(iter(bar))
        exhausted = (n for n in range(2) for _ in range(1)); list(exhausted)
        child = subprocess.Popen("echo x; exit 3", shell=True, stdout=subprocess.PIPE); child.communicate()
        """, """
        assert child.wait() == 3 and child.stdout.closed
        assert text.closed and text.name == "a.gz" and binary.closed and buffer.closed and mapped.closed
        assert [future.result() for future in done] == [1, 2] and list(exhausted) == []
        assert (thread.name, thread.result, thread.is_alive(), thread.join()) == ("worker", 3, False, None)
        for use in text.read, cursor.fetchall, writer.writeheader, lambda: pool.map(abs, [1]):
            try:
                use()
            except ValueError as error:
                assert "closed" in str(error)
            else:
                raise AssertionError(use)
        """)
    assert saved["missing"] == loaded["missing"] == {}
    (note,) = loaded["notes"]
    names = note.removeprefix("Closed handles were restored as unusable objects in: ")
    named = set(names.rstrip(".").split(", "))
    assert named >= {"database", "pool", "mapped"} and named.isdisjoint({"f", "buffer", "thread", "exhausted"})


def test_finished_worker_is_not_taken_for_the_thread_that_has_its_ident(round_trip):
    _, loaded = round_trip("""
        import concurrent.futures, threading
        with concurrent.futures.ThreadPoolExecutor(1) as pool: pool.submit(abs, -1)
        for worker in pool._threads: worker._ident = threading.get_ident()  # the C library reuses them
        del worker
        """, "assert pool._shutdown")
    assert loaded == {"missing": {}, "notes": []}


def test_an_exhausted_generator_keeps_its_name(round_trip):
    round_trip("""
        class Table:
            def rows(self): yield 1
        rows = Table().rows(); list(rows)
        """, "assert (rows.__name__, rows.__qualname__, list(rows)) == ('rows', 'Table.rows', [])")


def test_a_restored_figure_notices_changes(round_trip):
    round_trip("""
        from matplotlib.figure import Figure
        figure = Figure(); line, = figure.subplots().plot([1, 2])
        """, "figure.stale = False; line.set_color('red'); assert figure.stale")


def test_a_natively_wrapped_function_is_imported_again(round_trip):
    round_trip("from scipy.fft import fft", "import scipy.fft; assert fft is scipy.fft.fft")


def test_a_label_that_the_reducer_omits_is_kept(round_trip):
    round_trip("import pandas as pd; index = pd.MultiIndex.from_arrays([[1], [2]]); index.name = 'z'",
               "assert index.name == 'z'")


def test_an_object_whose_new_needs_an_argument_is_made_without_it(round_trip):
    saved, loaded = round_trip("net = lib.Configured(3)", "assert 'net' not in globals() or net.size == 3")
    assert saved["missing"] == loaded["missing"] == {}


def test_a_class_that_a_package_builds_is_not_copied(round_trip, tmp_path):
    (tmp_path / "site/built-1.dist-info").mkdir(parents=True)
    (tmp_path / "site/built").mkdir()
    (tmp_path / "site/built/core.py").write_text(
        "class Context:\n    def __init__(self): self.matrix = type('matrix', (), {})\n")
    (tmp_path / "site/built/__init__.py").write_text(
        "from .core import Context\nmatrix, fast = Context().matrix, Context()\n")
    round_trip("import sys; sys.path.append('site'); import built; a, b = built.matrix(), built.fast.matrix()",
               "assert type(a) is built.matrix and type(b) is built.fast.matrix")


def test_array_subclass_runs_no_code_of_the_notebook(round_trip):
    round_trip("""
        import numpy as np
        calls = []
        class Measured(np.ndarray):
            __slots__ = ("unit",)
            def __array_finalize__(self, source): calls.append(1); self.unit = getattr(source, "unit", None)
        class Labelled(Measured): pass
        mass, labelled = np.arange(3).view(Measured), np.ones(2).view(Labelled)
        mass.unit, labelled.label = "kg", "a"
        """, "assert calls == [1, 1] and mass[1:].unit == 'kg' and mass.sum() == 3 and labelled.label == 'a'")
