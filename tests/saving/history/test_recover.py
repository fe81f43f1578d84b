"""A deleted notebook's name leads to its history, and `reitos recover` writes that history's cells."""

import json
import subprocess
from pathlib import Path

import nbformat
import pytest
from daemon import BUILD, VENV
from live_notebook import Notebook
from simulated_sleep import ENVIRONMENT, with_simulated_sleep
from waiting import DEADLINE, wait_until

PYTHON = str(VENV / "bin/python")


def reitos(notebook, *words, rc=0, cwd=None):
    daemon = notebook.d
    done = subprocess.run([BUILD / "reitos", *words, "--data", daemon.data], env=daemon.env, text=True,
                          capture_output=True, cwd=cwd or daemon.root, timeout=DEADLINE)
    assert done.returncode == rc, (done.stdout, done.stderr)
    return done


def delete(notebook):
    """Deletes it as the file browser does, and returns its history's short ID."""
    notebook.calm(store_history=False)
    history = notebook.log()["lineage"][:8]
    notebook.server.stop_kernel(notebook.kid)
    notebook.server.api("DELETE", f"api/contents/{notebook.name}", expect=204)
    return history


def read_cells(notebook, name):
    content = json.loads(Path(notebook.d.root, name).read_text())
    nbformat.validate(content)
    return [(cell["id"], "".join(cell["source"])) for cell in content["cells"]]


@pytest.fixture
def work(daemon_factory):
    notebook = Notebook(daemon_factory(python=PYTHON, preload="", spares=0, env=ENVIRONMENT), "work.ipynb")
    notebook.run("rate = 0.1", cell_id="settings")
    return notebook


def test_cells_return_as_they_last_ran(work):
    work.run("def precious(x):\n    return 41 * y", cell_id="recovered-1")
    work.run("precious(2)", "error", cell_id="call")
    work.run("def precious(x):\n    return 41 * x  # é", cell_id="recovered-1")
    work.run("precious(2)", cell_id="same-call")
    for source in "a = 1", "b = 2", "a = 1":
        work.run(source, cell_id="vscode-notebook-cell:/work.ipynb#W0s")
    work.run("%reitos undo", cell_id="undo")
    history = delete(work)
    said = reitos(work, "recover", "work.ipynb").stdout
    assert read_cells(work, "work.ipynb") == [
        ("settings", "rate = 0.1"), ("recovered-1", "def precious(x):\n    return 41 * x  # é"),
        ("call", "precious(2)"), ("same-call", "precious(2)"), ("recovered-2", "a = 1"),
        ("recovered-3", "b = 2")]
    assert "Wrote 6 cells" in said and said.endswith(f"reitos store attach {history} work.ipynb\n")
    reitos(work, "store", "attach", history, "work.ipynb")
    reopened = Notebook(work.d, "work.ipynb", create=False)
    reopened.run("%reitos checkout head")
    assert reopened.text("print(precious(2))") == "82"


def test_a_continued_cell_returns_once(work):
    loop = with_simulated_sleep("for epoch in range(5):\n    time.sleep(25)", 110)
    work.run(loop, "error", cell_id="training")
    status = f"reitos/api/kernels/{work.kid}/status"
    wait_until(lambda: (work.server.api("GET", status).json()["report"] or {}).get("recovery"), "the recovery")
    reitos(work, "recover", "work.ipynb", "killed.ipynb")
    work.run("%reitos continue", cell_id="command")
    delete(work)
    reitos(work, "recover", "work.ipynb")
    for name in "killed.ipynb", "work.ipynb":
        assert read_cells(work, name) == [("settings", "rate = 0.1"), ("training", loop)]


def test_no_file_is_overwritten(work):
    work.run("token = 'secret'", cell_id="secret")
    work.run("steps = 5", cell_id="steps")
    work.settle(3)
    root = Path(work.d.root)
    before = (root / "work.ipynb").read_bytes()
    (root / "link.ipynb").symlink_to("elsewhere")
    for words in [], ["link.ipynb"]:
        assert "exists and was not changed" in reitos(work, "recover", "work.ipynb", *words, rc=2).stderr
    assert (root / "work.ipynb").read_bytes() == before and not (root / "elsewhere").exists()
    assert "ends in .ipynb" in reitos(work, "recover", work.kid, rc=2).stderr
    assert "cannot create" in reitos(work, "recover", "work.ipynb", "no/a.ipynb", rc=1).stderr
    assert "no saved versions" in reitos(work, "recover", "other.ipynb", rc=1).stderr
    assert not (root / "other.ipynb").exists()
    reitos(work, "forget", "2", "work.ipynb")
    done = reitos(work, "recover", "work.ipynb", "copy.ipynb")
    assert "pruned or erased" in done.stderr and "attach" not in done.stdout
    assert read_cells(work, "copy.ipynb") == [("settings", "rate = 0.1"), ("steps", "steps = 5")]


@pytest.mark.parametrize("has_daemon", [True, False])
def test_all_commands_accept_the_name_of_a_deleted_notebook(work, has_daemon):
    work.run("token = 'secret'")
    history = delete(work)
    if not has_daemon:
        work.d.stop()
    for folder in work.d.root, work.d.home:
        assert history in reitos(work, "runs", "show", "work.ipynb", "--json", cwd=folder).stdout
        for verb, *rest in ["log"], ["show"], ["diff"], ["why", "rate"], ["verify"], ["tag", "last"]:
            note = reitos(work, verb, "work.ipynb", *rest, cwd=folder).stderr
            assert note == f"This is history {history}, which was saved for {work.d.root}/work.ipynb.\n"
    assert "rate = 0.1" in reitos(work, "show", "work.ipynb:1").stdout
    assert "no version 9" in reitos(work, "show", "work.ipynb", "9", rc=1).stderr
    for erasure in ["forget", "token", "work.ipynb"], ["store", "delete", "work.ipynb"]:
        assert f"give its ID, {history}" in reitos(work, *erasure, rc=1, cwd=work.d.home).stderr
        reitos(work, *erasure)
    assert "no saved versions" in reitos(work, "log", "work.ipynb", rc=1).stderr


def test_namesakes_are_not_confused(work):
    first = delete(work)
    Path(work.d.root, "work.ipynb").write_text("{}")
    assert f"give its ID, {first}" in reitos(work, "show", "work.ipynb", rc=1).stderr
    successor = Notebook(work.d, "work.ipynb")
    successor.run("steps = 5", cell_id="steps")
    second = delete(successor)
    refusal = reitos(work, "recover", "work.ipynb", rc=2).stderr
    assert first in refusal and second in refusal
    reitos(work, "recover", first, "work.ipynb")
    assert read_cells(work, "work.ipynb") == [("settings", "rate = 0.1")]


def test_load_takes_only_the_notebook_at_its_path(work):
    delete(work)
    env = {**work.d.env, "REITOS_DATA": work.d.data, "PYTHONPATH": str(BUILD / "python"),
           "PATH": f"{BUILD}:{work.d.env['PATH']}"}
    command = [PYTHON, "-c", "import reitos; print(reitos.load('work.ipynb', 'rate'))"]
    here, elsewhere = (subprocess.run(command, env=env, cwd=folder, capture_output=True, text=True,
                                      timeout=DEADLINE) for folder in (work.d.root, work.d.home))
    assert here.stdout == "0.1\n", here.stderr
    assert "LookupError" in elsewhere.stderr
