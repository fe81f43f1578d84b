"""A Python that REITOS brings no extension for: the same one here, with a package from which it was taken."""

import os
import shutil
from pathlib import Path

import pytest

from lib_state import BUILD, PYTHON, python

LOAD = """
import sys; sys.path.insert(0, sys.argv[1])
import zygote
state = zygote.load_launch("package").package.State()
state.load()
print(state.why, getattr(state.modules.get("reitos._state"), "__file__", None))
"""
CALL = "import sys, sysconfig; sys.path.insert(0, sys.argv[1]); import extension; "


@pytest.fixture(autouse=True)
def cache_below_home(monkeypatch):
    """These tests choose the cache folder through HOME, which XDG_CACHE_HOME would override."""
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)


@pytest.fixture
def package(tmp_path):
    without = shutil.ignore_patterns("_state.*")
    return shutil.copytree(BUILD / "python/reitos", tmp_path / "reitos", ignore=without)


@pytest.mark.extended
def test_extension_is_built_once(package, tmp_path):
    home = tmp_path / "home of mine"
    folder = Path(python("-c", CALL + "print(extension.cache())", package, HOME=str(home)).stdout.strip())
    killed, old, new = folder / "building-x", folder.parent / "state-1", folder.parent / "state-2"
    for left in killed, old, new:
        left.mkdir(parents=True)
    os.utime(old, (0, 0))
    found = python("-c", LOAD, package, HOME=str(home)).stdout
    [made] = folder.glob("_state.*")
    assert found == f" {made}\n"
    assert {*folder.parent.iterdir()} == {folder, new} and {*folder.iterdir()} == {made, folder / ".lock"}
    (folder / ".lock").unlink()
    before = made.stat()
    assert python("-c", LOAD, package, HOME=str(home)).stdout == found
    assert made.stat() == before and [*folder.iterdir()] == [made]


@pytest.mark.parametrize("variables, what", [
    ({"PATH": "/nowhere"}, "no C compiler found. Install one"),
    ({"XDG_CACHE_HOME": "/proc"}, "Set XDG_CACHE_HOME to a writable directory"),
    ({"HOME": "here"}, "no home directory found. Set XDG_CACHE_HOME")])
def test_what_is_missing_is_said(package, tmp_path, variables, what):
    said = python("-c", LOAD, package, cwd=tmp_path, **{"HOME": str(tmp_path), **variables}).stdout
    assert "cannot build the state extension" in said and what in said and said.endswith(" None\n")
    assert not (tmp_path / "here").exists()


def test_nothing_is_built_for_nobody(package, tmp_path):
    """`reitos run` without a daemon."""
    said = python("-c", LOAD, package, HOME=str(tmp_path / "home"), REITOS_STATE="/nowhere").stdout
    assert said == "no daemon is listening at /nowhere None\n" and not (tmp_path / "home").exists()


def test_free_threaded_python_stays_so(package):
    """The extension would switch on its lock."""
    change = "sysconfig.get_config_vars()['Py_GIL_DISABLED'] = 1; extension.main()"
    done = python("-c", CALL + change, package, check=False)
    assert done.returncode == 1 and "except free-threaded" in done.stderr


def test_compiler_of_the_environment(tmp_path):
    """conda has installed one, and the environment is not active."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "pyvenv.cfg").write_text("home = /usr/bin\n")
    for name, real in ("python", os.path.realpath(PYTHON)), ("cc", "/usr/bin/cc"):
        (tmp_path / "bin" / name).symlink_to(real)
    found = python("-c", CALL + "print(extension.find_compiler())", BUILD / "python/reitos", PATH="/nowhere",
                   interpreter=tmp_path / "bin/python").stdout
    assert found == f"{tmp_path}/bin/cc\n"
