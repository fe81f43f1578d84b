"""Kernels that are requested before the zygote is ready. Most other tests make them wait for it."""

import json
from contextlib import closing
from pathlib import Path

import pytest
from daemon import VENV
from jupyter_ws import Server
from live_notebook import Notebook
from waiting import code_waiting_for, wait_until
from zygoteshim import Shim, kernel_env

PYTHON = VENV / "bin/python"
CONDITIONS = """
import gc, os, sys
print(hash('x'), sorted(os.environ), sys.path, sys.argv[0], sys._xoptions, gc.isenabled(),
      get_ipython().history_manager.hist_file, get_ipython().kernel.parent.init_iopub.__qualname__)
"""
STARTS_THREAD = "import threading; threading.Thread(target=threading.Event().wait, daemon=True).start()"


def wait_for(daemon, what):
    server = Server(daemon.url, daemon.token)
    wait_until(lambda: server.api("GET", "reitos/api/stats").json()[what] == 1, f"one of the {what}")


def start_with_held_import(daemon_factory, folder, wait):
    """The zygote appends a line to `imports`, and is not ready until `release` exists."""
    (folder / "held.py").write_text(f"with open({str(folder / 'imports')!r}, 'a') as f: print(file=f)\n"
                                    + code_waiting_for(folder / "release"))
    daemon = daemon_factory(start=False, preload="held", spares=0, default_kernel="python3",
                            env={"REITOS_ZYGOTE_WAIT": wait, "PYTHONPATH": str(folder)})
    spec = Path(daemon.jupyter_data, "kernels/python3/kernel.json")
    spec.parent.mkdir(parents=True)
    argv = [str(PYTHON), "-X", "utf8", "-m", "ipykernel", "-f", "{connection_file}"]
    spec.write_text(json.dumps({"argv": argv, "display_name": "Python", "language": "python"}))
    return daemon.start()


def test_early_kernel_works_like_a_forked_one(daemon_factory, tmp_path):
    daemon = start_with_held_import(daemon_factory, tmp_path, wait=None)
    nb = Notebook(daemon)
    conditions = nb.text(CONDITIONS)
    nb.run("x = [1]")
    assert nb.model()["via"] == "spawn"
    wait_until((tmp_path / "imports").exists, "the zygote to start")
    nb.calm()
    nb.kill(nb.model()["pid"])
    assert nb.text("x.append(2); print(x)") == "[1, 2]"
    assert nb.model()["via"] == "spawn"
    (tmp_path / "release").touch()
    wait_for(daemon, "zygotes")
    nb.calm()
    nb.kill(nb.model()["pid"])
    assert nb.text("print(x)") == "[1, 2]"
    assert nb.model()["via"] == "zygote"
    assert Notebook(daemon, "forked.ipynb").text(CONDITIONS) == conditions


def test_idle_server_prepares_a_spare(daemon_factory):
    wait_for(daemon_factory(env={"REITOS_ZYGOTE_WAIT": None}), "spares")


@pytest.mark.extended
def test_slow_zygote_outlasts_a_request_that_waits_for_it(daemon_factory, tmp_path):
    daemon = start_with_held_import(daemon_factory, tmp_path, wait="1")
    nb = Notebook(daemon)
    nb.run("pass")
    assert nb.model()["via"] == "spawn"
    (tmp_path / "release").touch()
    wait_for(daemon, "zygotes")
    assert (tmp_path / "imports").read_text() == "\n"


@pytest.mark.parametrize("change", ["packages", *(pytest.param(change, marks=pytest.mark.extended)
                                                  for change in ("module", "damaged file"))])
def test_rejected_module_is_remembered_until_a_change(tmp_path, change):
    site = tmp_path / "site-packages"
    site.mkdir()
    (site / "library.py").write_text("import dependency")
    (site / "dependency.py").write_text(STARTS_THREAD)

    def start():
        with closing(Shim(PYTHON, "library,colorsys", kernel_env(tmp_path, PYTHONPATH=str(site)))) as shim:
            return shim.ready["preloaded"], "library is not preloaded" in shim.log.read_text()

    assert start() == (["colorsys"], True)
    (site / "dependency.py").write_text("")  # another attempt would succeed
    assert start() == (["colorsys"], True)
    if change == "packages":
        (site / "dependency-2.dist-info").mkdir()
    elif change == "module":
        (site / "library.py").write_text("")
    else:
        next(tmp_path.glob(".cache/reitos/preload/*")).write_text("[")
    assert start() == (["library", "colorsys"], False)
