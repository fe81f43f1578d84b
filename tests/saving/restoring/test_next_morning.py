"""The first visible request of a reopened notebook decides between its saved state and a clean start."""

import json
import os
from pathlib import Path

import pytest
from live_notebook import Notebook
from waiting import wait_until

PROBE = "import json as _probe\ndel _probe\n__vsc_probe__ = 1"


def write(d, *sources, name="a.ipynb", prefix="id-of-cell-x"):
    cells = [{"id": f"{prefix}{n}", "cell_type": "code", "metadata": {}, "source": source, "outputs": [],
              "execution_count": None} for n, source in enumerate(sources)]
    path = Path(d.root, name)
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps({"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 5}))


def reopen(d, name="a.ipynb"):
    return Notebook(d, name, create=False)


def work(d, *sources, name="a.ipynb", prefix="id-of-cell-x"):
    write(d, *sources, name=name, prefix=prefix)
    nb = reopen(d, name)
    for n, source in enumerate(sources):
        nb.run(source, cell_id=f"{prefix}{n}")
    return nb


def night(d):
    assert d.stop() == 0
    return d.start()


def hidden(nb, code):
    return nb.c.execute(code, store_history=False)


def test_hidden_requests_make_no_version(daemon_factory):
    nb = Notebook(daemon_factory(spares=0))
    hidden(nb, PROBE)
    nb.run("x = 1")
    hidden(nb, "print(x)")
    hidden(nb, "y = 2")
    nb.calm()
    assert [version["summary"] for version in nb.log()["versions"]] == ["y = 2", "x = 1"]


def test_the_first_visible_request_decides(daemon_factory):
    d = daemon_factory(spares=0)
    Path(d.root, "noisy.py").write_text("print('imported')\n")
    work(d, "import decimal, noisy", "x = 1; decimal.getcontext().prec = 5")
    nb = reopen(night(d))
    assert hidden(nb, "inspector = 1; print('x' in dir())").text == "False\n"
    result = nb.run("print(x)")
    assert (result.text, result.reply["execution_count"]) == ("1\n", 3)
    assert "The server was stopped" in nb.shown(result)
    assert nb.text("print(decimal.getcontext().prec)") == "5"

    nb = reopen(night(d))
    hidden(nb, PROBE)
    pid = nb.model()["pid"]
    nb.kill(pid)  # the next process has the same choice
    wait_until(lambda: nb.model()["pid"] not in (pid, None, 0), "the next process")
    result = nb.run("import noisy  # edited", cell_id="id-of-cell-x0")
    assert (result.text, result.reply["execution_count"]) == ("imported\n", 1)
    assert "starts clean" in nb.shown(result) and "%reitos checkout" in nb.shown(result)
    assert "x is in version" in nb.shown(nb.run("x", status="error"))
    nb.run("%reitos checkout before-clean-start")
    assert nb.text("print(x)") == "1"


def test_the_option_always_resumes(daemon_factory):
    d = daemon_factory(spares=0, always_resume=True)
    work(d, "print('x' in dir())", "x = 1")
    assert reopen(night(d)).text("print('x' in dir())") == "True"


@pytest.mark.extended
@pytest.mark.parametrize("code, resumes", [("import os, sys, json, re", False), ("y = 2", True)])
def test_an_unused_tab_sleeps_and_vscode_edits_a_cell(daemon_factory, code, resumes):
    d = daemon_factory(spares=0, env={"REITOS_STATE_LATE": "1"})
    work(d, "import os, sys, json", "x = [1]")
    d.options["sleep_after"] = 1
    nb = reopen(night(d))
    wait_until(lambda: nb.model()["state"] == "asleep", "sleep")
    result = nb.run(code, cell_id="vscode-notebook-cell:/a.ipynb#W0sZmlsZQ==")
    assert ("The server was stopped" in nb.shown(result)) == resumes
    assert nb.text("print('x' in dir())") == str(resumes)


def test_a_resume_merges_with_the_new_start_and_names_changes(daemon_factory):
    d = daemon_factory(spares=0, env={"PYTHONPATH": "/old", "TOOLS": "/old/bin", "MODE": "a"})
    root = Path(d.root)
    (root / "data").mkdir()
    for name in "data/sales.txt", "data/same.txt", "rate.txt":
        (root / name).write_text("1")
    (root / "rates.py").write_text("RATE = open('rate.txt').read()\n")
    setup = ("import os, sys; sys.path.insert(0, '/first'); sys.path.append('/last')\n"
             "os.environ['TOOLS'] += ':/mine'; os.environ['MODE'] = 'mine'")
    read = "texts = [open(os.path.join('data', name)).read() for name in ('sales.txt', 'same.txt')]"
    work(d, setup, read, "limit = 1")
    work(d, "x = 1", name="one/b.ipynb")
    work(d, "import os, rates", "os.chdir('data')", name="c.ipynb")
    d.stop()
    d.env.update(PYTHONPATH="/new", TOOLS="/new/bin", MODE="b")
    write(d, setup, read, "limit = 2")
    (root / "data/sales.txt").write_text("2")
    os.utime(root / "data/sales.txt", (1, 1))  # as `cp -p` of an older file
    (root / "data/same.txt").chmod(0o664)  # as a kubelet does for fsGroup
    (root / "one/b.ipynb").rename(root / "data/b.ipynb")
    nb = reopen(d.start())
    result = nb.run("print(sys.path[:2], sys.path[-1], '/old' in sys.path, *map(os.getenv, ['TOOLS', 'MODE']))")
    assert result.text == "['/first', '/new'] /last False /new/bin:/mine mine\n"
    assert "saved: data/sales.txt; cell [3]." in nb.shown(result) and "variables: MODE." in nb.shown(result)
    assert reopen(d, "data/b.ipynb").text("print(x, open('sales.txt').read())") == "1 2"
    assert reopen(d, "c.ipynb").text("print(rates.RATE, open('sales.txt').read())") == "1 2"


def test_deleted_inputs_are_named(daemon_factory):
    d = daemon_factory(spares=0)
    for name in "data/a.txt", "parts/1.txt", "same/1.txt":
        Path(d.root, name).parent.mkdir()
        Path(d.root, name).touch()
    work(d, "from glob import glob", "x = open('data/a.txt').read(), glob('parts/*.txt'), glob('same/*'), '.'")
    d.stop()
    Path(d.root, "data/a.txt").unlink()
    Path(d.root, "parts/1.txt").rename(Path(d.root, "1.txt"))
    nb = reopen(d.start())
    assert "saved: data/a.txt (missing), the list of files in parts. " in nb.shown(nb.run("x"))


def test_run_all_after_a_crash_says_that_it_is_not_clean(daemon_factory):
    nb = work(daemon_factory(spares=0), "import os", "x = 1")
    for code, warns in ("import os", True), ("x = 1", False):
        nb.calm()
        nb.run("os.kill(os.getpid(), 9)", status="error")
        assert ("For a clean run, restart the kernel" in nb.shown(nb.run(code))) == warns


def test_a_glance_claims_nothing_and_competing_work_is_named(daemon_factory):
    d = daemon_factory(spares=0)
    work(d, "score = 0")
    Path(d.root, "link.ipynb").symlink_to("a.ipynb")
    first, second = reopen(d), reopen(d, "link.ipynb")
    first.calm()
    second.run("%reitos checkout 1")
    second.calm(compared=False)
    first.run("score = 97")
    first.calm()
    second.run("score + 1")
    first = reopen(night(d))
    result = first.run("print(score)")
    assert result.text == "97\n" and "Another kernel" not in first.shown(result)
    first.calm()
    displaced = first.log()["head"]
    reopen(d, "link.ipynb").run("score = 5")
    nb = reopen(night(d))
    result = nb.run("print(score)")
    assert result.text == "5\n" and f"`%reitos checkout {displaced}`" in nb.shown(result)


def test_weak_evidence_offers_the_state(daemon_factory):
    d = daemon_factory(spares=0)
    work(d, "df = [1]", "len(df)", prefix="")
    d.stop()
    write(d, "df = 'Oslo'", "len(df)", prefix="")
    hidden(reopen(d.start()), PROBE)  # opening it settles nothing
    nb = reopen(night(d))
    result = nb.run("y = 2; print('df' in dir())")
    assert result.text == "False\n" and "`%reitos checkout 2`" in nb.shown(result)
    assert reopen(night(d)).text("print(y, 'df' in dir())") == "2 False"


def test_a_conflict_copy_is_offered_under_the_original_name(daemon_factory):
    d = daemon_factory(spares=0)
    work(d, "x = 1")
    d.stop()
    Path(d.root, "a.ipynb").rename(Path(d.root, "a (conflict).ipynb"))
    write(d, "x = 1")
    nb = reopen(d.start())
    offer = nb.shown(nb.run("x", status="error"))
    assert "a (conflict).ipynb" in offer
    nb.run(offer.split("`")[1])
    assert reopen(night(d)).text("print(x)") == "1"


def test_a_restart_after_a_rename_has_the_new_session_name(daemon_factory):
    nb = Notebook(daemon_factory(spares=0))
    nb.run("pass")
    nb.server.api("PATCH", "api/contents/a.ipynb", {"path": "b.ipynb"}, expect=200)
    nb.server.api("PATCH", f"api/sessions/{nb.session['id']}", {"path": "b.ipynb"}, expect=200)
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart", expect=200)
    assert nb.text("print(__session__)") == "b.ipynb"


def test_a_command_decides_and_reports_once(daemon_factory):
    d = daemon_factory(spares=0)
    cells = "print(globals().get('x'))", "x = 1", "x = 2"
    for name in "a.ipynb", "b.ipynb":
        work(d, *cells, name=name).run("%reitos undo")
    resumed, fresh = reopen(night(d)), reopen(d, "b.ipynb")
    assert "was restored with 1 variable" in resumed.shown(hidden(resumed, "%reitos resume"))
    assert "you chose to start fresh" in fresh.shown(hidden(fresh, "%reitos fresh"))
    for nb, cell, expected in (resumed, 0, "1\n"), (fresh, 2, "None\n"):
        result = nb.run(cells[0], cell_id=f"id-of-cell-x{cell}")
        assert (result.text, nb.shown(result)) == (expected, "")


def test_a_notebook_that_shared_a_kernel_is_told_where_its_variables_are(daemon_factory):
    d = daemon_factory(spares=0)
    owner = work(d, "model = 1", name="train.ipynb", prefix="id-of-cell-t")
    guest = work(d, "own = 1", name="plots.ipynb")
    guest.server.api("PATCH", f"api/sessions/{guest.session['id']}", {"kernel": {"id": owner.kid}}, expect=200)
    owner.run("figure = model + 2")
    owner.calm()

    guest = reopen(night(d), "plots.ipynb")
    guest.run("import json")
    hint = guest.shown(guest.run("figure", status="error"))
    assert "figure is in train.ipynb, whose kernel this notebook has used" in hint
    guest.run(hint.split("`")[1])
    assert guest.text("print(figure)") == "3"
