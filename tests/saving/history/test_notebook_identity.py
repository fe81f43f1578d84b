"""A history belongs to a notebook's file, whatever its path, root folder, server or machine."""

import json
import shutil
import subprocess
import uuid
from pathlib import Path

import pytest
from daemon import BUILD, VENV, Daemon
from jupyter_ws import Server
from meta_records import records
from waiting import DEADLINE, wait_for_file_clock

PYTHON = str(VENV / "bin/python")


def content(*sources):
    cells = [{"id": uuid.uuid4().hex[:8], "cell_type": "code", "metadata": {}, "source": source, "outputs": [],
              "execution_count": None} for source in sources]
    return {"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 5}


def create(path, *sources):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(content(*sources)))
    return path


def save_by_rename(path):
    notebook = json.loads(path.read_text())
    notebook["cells"] += content("edited = True")["cells"]
    temporary = path.with_name("saving.tmp")
    temporary.write_text(json.dumps(notebook))
    temporary.replace(path)
    wait_for_file_clock()


def reitos(daemon, *words):
    env = {**daemon.env, "REITOS_DATA": daemon.data, "REITOS_PYTHON": PYTHON, "REITOS_PRELOAD": ""}
    return subprocess.run([BUILD / "reitos", *map(str, words)], env=env, capture_output=True, text=True,
                          timeout=DEADLINE)


def history(daemon, path):
    """The lineage of a notebook according to the command line, or None."""
    done = reitos(daemon, "log", path, "-o", "json")
    assert done.returncode == 0 or "no saved versions" in done.stderr or "not in the served" in done.stderr
    is_own = done.returncode == 0 and "This is history" not in done.stderr
    return json.loads(done.stdout)["lineage"] if is_own else None


def work(daemon, name, *cells):
    """Runs cells in a new kernel of a notebook, and returns the output of the last."""
    server = Server(daemon.url, daemon.token)
    kernel = server.start_session(name)["kernel"]["id"]
    client = server.connect(kernel)
    for cell in cells:
        result = client.execute(cell)
        assert result.status == "ok", [m["content"] for m in result.messages]
    server.stop_kernel(kernel)
    return result.text.strip()


@pytest.fixture(scope="module")
def origin():
    """A stopped daemon whose store has one history, for tests that need no kernel."""
    daemon = Daemon(python=PYTHON, preload="", spares=0)
    try:
        create(Path(daemon.root, "train.ipynb"), "rate = 0.1", "steps = 5")
        work(daemon.start(), "train.ipynb", "rate = 0.1", "steps = 5", "%reitos tag best")
        daemon.stop()
        yield daemon
    finally:
        daemon.close()


class Project:
    """A copy of the store, whose history an earlier release has kept for thesis/train.ipynb."""

    def __init__(self, origin, daemon):
        self.daemon, self.home = daemon, Path(daemon.home)
        shutil.copytree(origin.data, daemon.data, symlinks=True,
                        ignore=shutil.ignore_patterns("run", "kernels"))
        self.notebook = create(self.home / "thesis/train.ipynb", "import os", "rate = 0.1", "steps = 5")
        Path(daemon.data, "served").write_text(str(self.notebook.parent))
        with records(daemon) as kv:
            key, = (key for key in kv if key.startswith("file/"))
            self.lineage = key.removeprefix("file/")
            del kv[key]
            kv["notebook/train.ipynb"] = {"lineage": self.lineage}

    def has_history(self, path):
        found = history(self.daemon, path)
        assert found in (None, self.lineage)
        return found is not None

    def edit_record(self, **fields):
        with records(self.daemon) as kv:
            kv[f"file/{self.lineage}"].update(fields)


@pytest.fixture
def released(origin, daemon_factory):
    return Project(origin, daemon_factory(start=False, python=PYTHON, spares=0))


@pytest.fixture(params=["local", "no birth times"])
def project(released, request):
    """The second kind is a substitute for NFS: the record lacks what such a client cannot report."""
    assert released.has_history(released.notebook)
    if request.param != "local":
        released.edit_record(birth=0, folder_birth=0)
    wait_for_file_clock()
    return released


@pytest.mark.parametrize("edited", [False, True], ids=["", "saved by rename"])
@pytest.mark.parametrize("source, target, notebook", [
    ("thesis/train.ipynb", "thesis/final.ipynb", "thesis/final.ipynb"),
    ("thesis/train.ipynb", "a/b/c/final.ipynb", "a/b/c/final.ipynb"),
    ("thesis", "a/b/phd", "a/b/phd/train.ipynb")])
def test_history_follows_a_move(project, edited, source, target, notebook):
    if edited:
        save_by_rename(project.notebook)
    (project.home / target).parent.mkdir(parents=True, exist_ok=True)
    (project.home / source).rename(project.home / target)
    assert project.has_history(project.home / notebook)
    assert not project.has_history(create(project.notebook, "rate = 0.1", "steps = 5"))


def test_history_survives_editors_and_merge_conflicts(project):
    save_by_rename(project.notebook)
    assert project.has_history(project.notebook)
    text = project.notebook.read_text()
    project.notebook.rename(project.notebook.with_name("train.ipynb~"))
    project.notebook.write_text("<<<<<<< HEAD\n" + text)
    assert project.has_history(project.notebook)


def test_move_to_another_file_system(project):
    moved = project.home / "moved.ipynb"
    shutil.copy2(project.notebook, moved)
    project.notebook.unlink()
    assert project.has_history(moved)


def test_copies_start_their_own(project):
    folder = project.notebook.parent
    shutil.copytree(folder, project.home / "backup")
    for name in "first", "second":
        shutil.copy2(project.notebook, folder / f"{name}.ipynb")
    subprocess.run(["cp", project.notebook, folder / "third.ipynb"], check=True)
    assert not project.has_history(project.home / "backup/train.ipynb")
    assert not project.has_history(folder / "first.ipynb")
    project.notebook.rename(folder / "final.ipynb")
    assert not project.has_history(folder / "second.ipynb")
    (folder / "final.ipynb").unlink()
    assert not project.has_history(folder / "third.ipynb")


@pytest.mark.parametrize("moved", ["thesis/train.ipynb", "thesis"])
def test_copy_at_the_old_path_starts_its_own(project, moved):
    old = project.home / moved
    new = old.with_stem("kept")
    old.rename(new)
    subprocess.run(["cp", "-r", new, old], check=True)
    assert not project.has_history(project.notebook)
    assert project.has_history(new if new.is_file() else new / "train.ipynb")


def test_another_notebook_at_the_same_path(project):
    """As when git switches to another branch and back."""
    text = project.notebook.read_text()
    project.notebook.unlink()
    wait_for_file_clock()
    assert not project.has_history(create(project.notebook, "import os", "other = 1"))
    project.notebook.unlink()
    project.notebook.write_text(text)
    assert project.has_history(project.notebook)


def test_links_lead_to_the_same_history(project):
    (project.home / "shortcut").symlink_to("thesis")
    (project.home / "link.ipynb").symlink_to(project.notebook)
    assert project.has_history(project.home / "shortcut/train.ipynb")
    assert project.has_history(project.home / "link.ipynb")


def test_home_under_another_path_with_other_inodes(project):
    project.edit_record(home="/gone/ada", path="/gone/ada/thesis/train.ipynb", inode=1, folder_inode=2)
    assert project.has_history(project.notebook)


def test_released_history_is_not_given_to_another_project(released):
    """The last root was course/, but the cells of the history ran in thesis/."""
    course = create(released.home / "course/train.ipynb", "import os", "answer = 42")
    Path(released.daemon.data, "served").write_text(str(course.parent))
    assert not released.has_history(course)
    assert released.has_history(released.notebook)


def test_released_history_of_a_rewritten_notebook_is_reachable(released):
    daemon, notebook = released.daemon, create(released.notebook, "rewritten = True")
    assert "best" in reitos(daemon, "log", notebook).stdout
    assert reitos(daemon, "store", "delete", notebook).returncode != 0
    daemon.root = str(notebook.parent)
    assert "best" in work(daemon.start(), "train.ipynb", "%reitos log")
    assert work(daemon, "train.ipynb", "%reitos checkout best", "mine = 1; print(steps)") == "5"
    own = history(daemon, notebook)
    assert own not in (None, released.lineage)
    assert "no such notebook" in reitos(daemon, "store", "attach", own, notebook.with_stem("no")).stderr
    assert reitos(daemon, "store", "attach", released.lineage[:8], notebook).returncode == 0
    assert released.has_history(notebook)
    assert work(daemon, "train.ipynb", f"%reitos checkout {own[:8]}:head", "print(mine)") == "1"


def test_upgrade_under_another_root(released):
    daemon = released.daemon
    daemon.root = str(create(released.home / "course/train.ipynb").parent)
    assert work(daemon.start(), "train.ipynb", "project = 'course'", "%reitos tag best", "print(1)") == "1"
    daemon.stop()
    (released.home / "thesis").rename(released.home / "phd")
    daemon.root = daemon.home
    daemon.start()
    assert work(daemon, "phd/train.ipynb", "%reitos checkout best", "print(steps)") == "5"
    assert work(daemon, "course/train.ipynb", "%reitos checkout best", "print(project)") == "course"
    server = Server(daemon.url, daemon.token)
    server.api("DELETE", "api/contents/course/train.ipynb", expect=204)
    server.api("GET", "reitos/api/versions?notebook=course/train.ipynb", expect=404)
    server.api("GET", "reitos/api/versions?notebook=phd/train.ipynb", expect=200)

    # A save through the server may change every cell, and gives the file a new inode.
    server.api("PUT", "api/contents/phd/train.ipynb", {"type": "notebook", "content": content()}, expect=200)
    daemon.stop()
    (released.home / "phd/train.ipynb").rename(released.home / "final.ipynb")
    assert released.has_history(released.home / "final.ipynb")


def test_released_histories_of_both_servers_are_kept(released):
    with records(released.daemon) as kv:
        for key in [key for key in kv if released.lineage in key]:
            kv[key.replace(released.lineage, "older")] = {**kv[key], "time": 1}
        kv[f"notebook/{released.notebook}"] = {"lineage": "older"}
    assert released.has_history(released.notebook)
    server = Server(released.daemon.start().url, released.daemon.token)
    assert "best" in server.api("GET", "reitos/api/versions?lineage=older", expect=200).json()["tags"]


@pytest.mark.extended
def test_run_resumes_after_a_move_and_shares_the_history(daemon_factory):
    daemon = daemon_factory(start=False, python=PYTHON, spares=0)
    root = Path(daemon.root)
    source = create(root / "job/in.ipynb", "import os; token = os.urandom(8).hex(); print(token)",
                    f"assert os.path.exists('{root}/go')")
    assert reitos(daemon, "run", source, root / "job/out.ipynb", "--resume").returncode == 1
    token = "".join(json.loads((root / "job/out.ipynb").read_text())["cells"][0]["outputs"][0]["text"])
    (root / "job").rename(root / "moved")
    (root / "moved/out.ipynb").rename(root / "moved/result.ipynb")
    (root / "go").touch()
    done = reitos(daemon, "run", root / "moved/in.ipynb", root / "moved/result.ipynb", "--resume")
    assert done.returncode == 0, done.stderr
    assert work(daemon.start(), "moved/result.ipynb", "%reitos checkout 3", "print(token)") == token.strip()


@pytest.mark.parametrize("move", ["rename", pytest.param("copy and delete", marks=pytest.mark.extended)])
def test_working_directory_moves_with_the_notebook(daemon_factory, move):
    daemon = daemon_factory(python=PYTHON, spares=0)
    old, new = Path(daemon.root, "a/draft"), Path(daemon.root, "b/final")
    create(old / "n.ipynb", "x = 1")
    (old / "data").mkdir()
    (old / "data/text").write_text("mine")
    work(daemon, "a/draft/n.ipynb", "import os; os.chdir('data')", "%reitos tag here")
    new.parent.mkdir()
    if move == "rename":
        old.rename(new)
    else:
        shutil.copytree(old, new)
        shutil.rmtree(old)
    assert work(daemon, "b/final/n.ipynb", "%reitos checkout here", "print(open('text').read())") == "mine"


def test_sessions_that_survive_a_crash_stay_with_their_files(daemon_factory):
    daemon = daemon_factory(start=False, python=PYTHON, spares=0)
    top = Path(daemon.root)
    for name in "thesis", "course":
        create(top / name / "train.ipynb")

    def serve(root):
        daemon.root = str(root)
        return Server(daemon.start().url, daemon.token)

    def sessions(server):
        return {s["path"]: s["kernel"]["id"] for s in server.api("GET", "api/sessions").json()}

    server = serve(top / "thesis")
    thesis = server.start_session("train.ipynb")["kernel"]["id"]
    assert server.connect(thesis).execute("project = 'thesis'").status == "ok"
    daemon.kill()
    server = serve(top / "course")
    assert sessions(server) == {}
    course = server.start_session("train.ipynb")["kernel"]["id"]
    assert server.connect(course).execute("print('project' in dir())").text == "False\n"
    daemon.kill()
    server = serve(top)
    assert sessions(server) == {"thesis/train.ipynb": thesis, "course/train.ipynb": course}
    assert server.connect(thesis).execute("print(project)").text == "thesis\n"
