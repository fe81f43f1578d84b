"""A release's timeline, `!python` command and carried files are used by a notebook. See record_cells.py."""

from contextlib import closing

import pytest
from daemon import BUILD, Daemon
from live_notebook import Notebook
from record_cells import make_daemon
from record_in_place import PLACE, extracted_in_place
from record_jobs import installed_in_place, take_steps
from released_data import results_in, with_archives
from version_history import collect_garbage

TIMELINE = PLACE / "work/timeline"


@pytest.fixture
def daemon(archive):
    """A daemon, not yet started, on the release's folders."""
    with (extracted_in_place(archive), installed_in_place(BUILD, "venv") as reitos,
          closing(make_daemon(Daemon, reitos)) as daemon):
        yield daemon


def assert_continues(notebook, command, first_step):
    notices = notebook.shown(notebook.run(command))
    assert take_steps(TIMELINE) == {"cell": list(range(first_step, 12))}, notices
    assert notebook.text("print(done)") == str(list(range(12)))
    assert (TIMELINE / "steps.log").read_text().split() == list(map(str, range(12))), notices
    assert (TIMELINE / "prepared.txt").read_text() == "prepared"


@with_archives("cells")
def test_run_goes_back_in_its_timeline(daemon):
    notebook = Notebook(daemon.start(), "timeline/a.ipynb", create=False)
    notebook.run("pass")
    collect_garbage(notebook)
    points = {each["autosave"]["counters"]: each for each in notebook.log()["versions"] if "autosave" in each}
    assert set(points) == {f"step={step}" for step in (0, 1, 3, 4, 5, 6, 7, 8)}
    assert points["step=3"]["autosave"]["output"] == "loss 97"
    assert_continues(notebook, f"%reitos continue {points['step=3']['version']}", 4)


@with_archives("carried-cell")
def test_cell_gets_its_files_on_a_new_machine(daemon):
    daemon.options["mirror"] = PLACE / "mirror"
    for name in "steps.log", "prepared.txt":
        (TIMELINE / name).unlink()
    assert_continues(Notebook(daemon.start(), "timeline/a.ipynb", create=False), "%reitos continue", 9)


@with_archives("cells")
def test_cell_continues_in_its_command(daemon):
    folder = PLACE / "work/command"
    notebook = Notebook(daemon.start(), "command/a.ipynb", create=False)
    collect_garbage(notebook)
    notices = notebook.shown(notebook.run("%reitos continue"))
    assert take_steps(folder) == {"killed": [3, 4, 5]}, notices
    for name in "first", "killed":
        assert results_in(folder / "out" / name) == results_in(PLACE / "plain/out" / name), notices
    assert not list(PLACE.glob("data/children/*/*"))
