"""With auto-continue, a busy kernel outlives a Jupyter Server that has lost its terminal, and a crash."""

import json
import signal
import types

import pytest
from cli import code, text_of
from long_cells import CUES, install_cues, pause
from nbclient.exceptions import CellExecutionError
from nbclient_notebook import NbclientNotebook
from stock_jupyter import StockServer
from waiting import DEADLINE, code_waiting_for, wait_until

LOOP = "for i in range(6):\n    print(i)\n    save_if(i == 1); kill_if(i == 3)"

# A configuration file with which Jupyter Server loses its terminal in the middle of a save.
HANG_UP_IN_SAVE = """
import signal, nbformat
def write(notebook, file, **options):
    file.write({written!r})
    file.flush()
    signal.raise_signal(signal.SIGHUP)
nbformat.write = write
"""


def run_all(user, auto_continue="on", options=()):
    user.env |= {"REITOS_AUTO_CONTINUE": auto_continue, "REITOS_STATE_AUTOSAVE": "1000000"}
    sources = [f"import sys\nsys.path.append({install_cues(user.home)!r})\n{CUES}\n"
               + code_waiting_for(user.work / "night") + LOOP, "print('last', i)"]
    user.notebook("a.ipynb", *(code(source, id=f"c{n}") for n, source in enumerate(sources)))
    server = StockServer(user, options=options)
    notebook = server.open("a.ipynb")
    for n, source in enumerate(sources):
        notebook.channels.execute_async(source, f"c{n}")
    wait_until(lambda: any(kernel["running"] and kernel["waiting"] for kernel in
                           server.api("GET", "reitos/api/kernels").json()["kernels"]), "the queue")
    return notebook


def run_all_and_lose_the_server(user):
    notebook = run_all(user)
    notebook.server.process.send_signal(signal.SIGHUP)
    wait_until_unattended(user, notebook)


def run_all_and_lose_the_server_in_a_save(user, written, auto_continue="on"):
    config = user.work / "hang_up.py"
    config.write_text(HANG_UP_IN_SAVE.format(written=written))
    notebook = run_all(user, auto_continue, [f"--config={config}"])
    notebook.channels.close()  # the server then saves the running cell's output
    assert notebook.server.process.wait(DEADLINE) == -signal.SIGHUP
    return notebook


def wait_until_unattended(user, notebook):
    notebook.server.process.wait(DEADLINE)
    record = user.data / "kernels" / notebook.kid / "kernel.json"
    wait_until(lambda: "unattended" in json.loads(record.read_text())["annotation"], "the proxy to notice")


def finish(user):
    def texts():
        try:
            return [text_of(cell) for cell in user.read("a.ipynb")["cells"]]
        except json.JSONDecodeError:  # Jupyter Server writes in place
            return []

    (user.work / "night").touch()
    log, _ = wait_until(lambda: "last 5\n" in (now := texts()) and now, "the last cell", details=texts)
    assert log.startswith("The kernel crashed at") and log.endswith(".0\n1\n2\n3\n4\n5\n")


def test_notebook_is_finished_without_a_server(user):
    run_all_and_lose_the_server(user)
    finish(user)
    wait_until(lambda: not list((user.data / "kernels").iterdir()), "the kernel to stop")
    assert StockServer(user).open("a.ipynb").run("print(i)") == "5"


def test_notebook_is_finished_although_the_server_died_in_a_save(user):
    wait_until_unattended(user, run_all_and_lose_the_server_in_a_save(user, written=""))
    finish(user)
    assert [path.name for path in user.work.glob("*a.ipynb*")] == ["a.ipynb"]


def test_half_written_notebook_is_set_aside_when_the_kernel_stops_with_its_server(user):
    run_all_and_lose_the_server_in_a_save(user, written='{"cells": [', auto_continue="off")
    wait_until(lambda: not (user.work / ".~a.ipynb").exists(), "the backup to return")
    assert [cell["id"] for cell in user.read("a.ipynb")["cells"]] == ["c0", "c1"]
    assert (user.work / "a.ipynb.invalid").read_text() == '{"cells": ['


def test_backup_does_not_replace_a_complete_notebook(user):
    user.notebook(".~a.ipynb", code("older"))
    run_all_and_lose_the_server(user)
    finish(user)
    assert (user.work / ".~a.ipynb").exists()


@pytest.mark.extended
def test_next_server_adopts_the_running_kernel(user):
    run_all_and_lose_the_server(user)
    server = StockServer(user)
    notebook = server.open("a.ipynb")
    assert server.api("GET", f"reitos/api/kernels/{notebook.kid}/status").json()["state"] == "busy"
    finish(user)
    assert notebook.run("print(i)") == "5" and len(user.json("ps")) == 1
    notebook.close()
    wait_until(lambda: not list((user.data / "kernels").iterdir()), "the kernel to stop")


def import_cues(user):
    user.env["REITOS_STATE_AUTOSAVE"] = "1000000"
    return f"import sys\nsys.path.append({install_cues(user.home)!r})\n{CUES}"


@pytest.mark.extended
def test_nbclient_reports_how_to_continue_a_failed_cell(user):
    setup = import_cues(user)
    with NbclientNotebook(user, "a.ipynb") as notebook:
        notebook.run(setup)
        with pytest.raises(CellExecutionError, match="did not finish. Run `%reitos continue`"):
            notebook.run(LOOP.replace("kill_if(i == 3)", "assert i < 3"))


@pytest.mark.extended
def test_pause_passes_through_jupyter_server(user):
    setup = import_cues(user)
    notebook = StockServer(user).open("a.ipynb")
    notebook.run(setup)
    request = notebook.channels.execute_async(LOOP.replace("kill_if", "hold_if"))
    wait_until((user.work / "cue-hold").exists, "the cell to wait")
    assert pause(types.SimpleNamespace(c=notebook.channels), request).reply["ename"] == "CellPaused"
    assert notebook.run("%reitos continue") == "4\n5"
