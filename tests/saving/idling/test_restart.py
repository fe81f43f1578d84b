"""`%reitos restart`: a new process with the same variables."""

import contextlib
from pathlib import Path

import pytest
from daemon import Daemon
from live_notebook import Notebook


@pytest.fixture(scope="module")
def daemon():
    with contextlib.closing(Daemon(preload="json", spares=0)) as started:
        yield started.start()


@pytest.fixture
def nb(daemon, request):
    notebook = Notebook(daemon, f"{request.node.name}.ipynb")
    yield notebook
    notebook.server.stop_kernel(notebook.kid)


@pytest.mark.parametrize("command", ["%reitos restart", "get_ipython().kernel.do_shutdown(True)"],
                         ids=["magic", "do_shutdown"])
def test_queued_cells_get_the_new_package_and_the_variables(nb, command):
    module = Path(nb.d.root, "package.py")
    module.write_text("VERSION = 1\n")
    nb.run("import package\nx = [package.VERSION]")
    pid = nb.pid()
    module.write_text("VERSION = 20\n")
    restart = nb.c.execute_async(f"x.append(2)\n{command}")
    queued = nb.c.execute_async("print(x, package.VERSION)")
    assert nb.collect(restart).status == "ok"
    result = nb.collect(queued)
    assert result.text == "[1, 2] 20\n"
    assert nb.shown(result).startswith("The kernel was restarted and restored with ")
    assert nb.pid() != pid


def test_what_would_be_lost_needs_force(nb):
    nb.run("import socket, threading\nx, link = 1, socket.socket()\n"
           "threading.Thread(target=threading.Event().wait, name='watcher').start()")
    pid = nb.pid()
    refusal = nb.run("%reitos restart", "error").reply["evalue"]
    assert "link is not saved" in refusal and "thread watcher" in refusal
    assert nb.pid() == pid
    nb.run("%reitos restart --force")
    result = nb.run("print(x)")
    assert result.text == "1\n" and "Not restored: link" in nb.shown(result)


def test_the_status_file_of_a_long_cell_is_no_obstacle(nb):
    pid = nb.pid()
    nb.run("""
import glob, os, time
while not any("/run-status/" in os.path.realpath(path) for path in glob.glob("/proc/self/fd/*")):
    time.sleep(0.1)
x = 1
%reitos restart""")
    assert nb.run("print(x)").text == "1\n"
    assert nb.pid() != pid


def test_the_process_stays_if_nothing_can_be_saved(nb):
    pid = nb.pid()
    nb.run("%reitos restart\n%reitos off\nx = 1")
    result = nb.run("print(x)")
    assert result.text == "1\n" and "The kernel was not restarted: saving is off" in nb.shown(result)
    assert "saving is off" in nb.run("%reitos restart --force", "error").reply["evalue"]
    assert nb.pid() == pid


def test_checkout_of_head_names_the_variables_from_before_a_plain_restart(nb):
    nb.run("x = 42")
    nb.calm()
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart", expect=200)
    nb.run("import json")
    nb.run(nb.text("%reitos checkout head").split("`")[1])
    assert nb.text("print(x)") == "42"


def test_clients_do_not_hear_of_a_start_once_the_process_is_ready(nb):
    """A new process's own "starting" can be overtaken by its first reply. No other status would follow it."""
    result = nb.run("kernel = get_ipython().kernel\nkernel._publish_status('starting', 'shell')\ndel kernel")
    assert [status["content"]["execution_state"] for status in result.of("status")] == ["busy", "idle"]
