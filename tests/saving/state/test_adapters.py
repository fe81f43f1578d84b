"""The public adapter API, as a library and a user would use it."""

import re
from pathlib import Path

import pytest
from daemon import REPO, Daemon
from live_notebook import Notebook

LIBRARY = """
import os
__version__ = "{version}"

class Counter:
    def __init__(self, start):
        self.{field} = os.eventfd(start, os.EFD_NONBLOCK)
    def fileno(self):
        return self.{field}
    def value(self):
        os.eventfd_write(self.fileno(), count := os.eventfd_read(self.fileno()))
        return count
    def __reduce__(self):
        raise TypeError("a counter cannot be pickled")
"""
ADAPTER = """
import os
from reitos.adapters import Adapter

adapter = Adapter("{package}", tested="2.1")

@adapter.reducer("{package}.Counter")
def reduce_counter(counter):
    os.fstat(counter._descriptor)
    return type(counter), (counter.value(),)
"""


def install(folder, package, version="2.1.3", field="_descriptor", adapter=None):
    (folder / f"{package}.py").write_text(LIBRARY.format(version=version, field=field))
    metadata = folder / f"{package}-{version}.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text(f"Name: {package}\nVersion: {version}\n")
    if adapter:
        (folder / f"{package}_reitos.py").write_text(adapter.format(package=package))
        (metadata / "entry_points.txt").write_text(f"[reitos.adapters]\n{package} = {package}_reitos\n")


@pytest.fixture(scope="module")
def daemon():
    started = Daemon(env={"REITOS_PRELOAD": "json"})
    folder = Path(started.home, "site-packages")
    folder.mkdir()
    install(folder, "adapted", adapter=ADAPTER)
    install(folder, "upgraded", version="3.0", field="_handle", adapter=ADAPTER)
    install(folder, "broken", adapter="raise RuntimeError('a mistake')")
    install(folder, "bare")
    started.env["PYTHONPATH"] = str(folder)
    try:
        yield started.start()
    finally:
        started.close()


def after_crash(notebook, code):
    notebook.calm()
    notebook.kill(notebook.pid())
    return notebook.run(code)


def test_entry_point_is_loaded_with_its_library(daemon):
    notebook = Notebook(daemon, "adapted.ipynb")
    assert notebook.text("import sys; print('adapted_reitos' in sys.modules)") == "False"
    notebook.run("import adapted\ncounter = adapted.Counter(7)")
    assert after_crash(notebook, "print(counter.value())").text == "7\n"


def test_adapter_in_a_cell_outlives_crashes(daemon):
    notebook = Notebook(daemon, "bare.ipynb")
    notebook.run(ADAPTER.format(package="bare"))
    notebook.run("import bare\ncounter = bare.Counter(7)")
    assert after_crash(notebook, "print(counter.value())\nlater = bare.Counter(8)").text == "7\n"
    assert after_crash(notebook, "print(counter.value(), later.value())").text == "7 8\n"


def test_patch_in_a_cell_is_refused(daemon):
    notebook = Notebook(daemon, "patch.ipynb")
    notebook.run(ADAPTER.format(package="bare"))
    [error] = notebook.run("adapter.patch('bare.Counter.value', 'Counts calls.')", "error").of("error")
    assert "put the adapter in a module" in error["content"]["evalue"]


def test_the_manuals_patching_adapter_outlives_crashes(daemon):
    page = (REPO / "docs/reference/saved-objects.md").read_text()
    blocks = re.findall(r"```python\n(.*?)```", page, re.S)
    option = "    def _set_option(self, name, value):\n        print('set', name, value)\n"
    Path(daemon.home, "site-packages/mylib.py").write_text(blocks[0] + option)
    Path(daemon.home, "site-packages/mylib_reitos.py").write_text(next(b for b in blocks if "OPTIONS" in b))
    notebook = Notebook(daemon, "manual.ipynb")
    notebook.run("import mylib, mylib_reitos\nclient = mylib.Client('host')\nclient._set_option('a', 1)")
    after_crash(notebook, "client._set_option('b', 2)")
    assert after_crash(notebook, "print(client.options)").text.endswith("{'a': 1, 'b': 2}\n")


def test_failure_with_another_version_names_both(daemon):
    notebook = Notebook(daemon, "upgraded.ipynb")
    notebook.run("import upgraded\ncounter = upgraded.Counter(7)")
    assert "the adapter for upgraded 2.1 does not work with version 3.0" in notebook.calm()


def test_broken_adapter_is_reported_and_spares_the_import(daemon):
    notebook = Notebook(daemon, "broken.ipynb")
    notebook.run("import broken\nx = 1")
    result = after_crash(notebook, "print(x)")
    assert result.text == "1\n" and "a mistake" in notebook.shown(result)
