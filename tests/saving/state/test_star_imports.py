"""After `from M import *` the next cell runs, and after a kill each variable returns or is named.

M is each module of the standard library, and each top-level package of the ML environment. CI runs a few of
both, which REITOS_STAR_SEED chooses.
"""

import os
import pkgutil
import random
import sys

import pytest
from daemon import REPO, Daemon
from live_notebook import Notebook
from ml_sessions import ENVIRONMENT
from variations import quick_and_extended
from waiting import scaled

ML = REPO / "build/venv-ml"
OPENS_BROWSER = {"antigravity"}
# The import may replace any built-in function, such as print() or dir().
LIST_VARIABLES = "__import__('builtins').print('variables:', *get_ipython().user_ns)"


def choose(names, count, always=()):
    public = sorted(name for name in set(names) - OPENS_BROWSER if name.isidentifier() and name[0] != "_")
    if not public:  # the environment is not installed
        return []
    drawn = random.Random(int(os.environ.get("REITOS_STAR_SEED", 1))).sample(public, count)
    return quick_and_extended(public, [*always, *drawn])


def ml_packages():
    return [module.name for module in pkgutil.iter_modules(map(str, ML.glob("lib/*/site-packages")))]


@pytest.fixture(scope="module")
def server():
    daemon = Daemon(python=ML / "bin/python", env=ENVIRONMENT)
    try:
        yield daemon.start()
    finally:
        daemon.close()


def variables(result):
    return {name for name in result.text.rpartition("variables:")[2].split() if not name.startswith("_")}


def check(server, module):
    nb = Notebook(server, f"star-{module}/a.ipynb")
    try:
        pid = nb.pid()
        imported = nb.c.execute(f"from {module} import *", timeout=scaled(300))
        # A module for another system fails as in plain Python, and keeps what it has bound so far.
        assert imported.reply.get("ename") != "KernelDied"
        before = variables(nb.run(LIST_VARIABLES))
        assert "saving it " not in nb.calm(), "the watchdog had to give a variable up"
        nb.kill(pid)
        after = nb.run(LIST_VARIABLES, timeout=scaled(300))
        marks = [message["content"]["metadata"]["reitos"] for message in after.of("display_data")]
        assert marks, "the restore has no notice"
        named = {name for mark in marks for name in mark.get("variables", {}).get("lost", ())}
        assert before - variables(after) - named == set()
    finally:
        nb.server.stop_kernel(nb.kid)


@pytest.mark.parametrize("module", choose(sys.stdlib_module_names, 3, always=["ctypes"]))
def test_standard_library(server, module):
    check(server, module)


@pytest.mark.parametrize("module", choose(ml_packages(), 2))
def test_ml_environment(server, module):
    check(server, module)
