"""A continued or paused run destroys no file, and its undo logs leave the disk to the user's files."""

import os
import re
import shutil
import tempfile
from contextlib import closing
from pathlib import Path

import pytest
import small_disk
from long_cells import LongCellNotebook, install_cues, start_daemon
from variations import quick_and_extended

small_home = small_disk.small_home  # a fixture
MIB = 1 << 20
SETUP = """
import argparse, os, shutil, subprocess, tempfile
from pathlib import Path
from autosave_cues import pause_now
word = 'first'
def write(path, mib=0, mode='w'):
    with open(path, mode) as file:
        file.write(word.ljust(mib << 20))
"""


@pytest.fixture
def nb(cue_daemon, request):
    with closing(LongCellNotebook(cue_daemon, re.sub(r"\W", "-", request.node.name))) as notebook:
        notebook.run(SETUP)
        yield notebook


@pytest.fixture
def small(small_home):
    """A notebook on a disk of 48 MiB, which also has the data folder."""
    small_home.env.update(REITOS_STATE_AUTOSAVE="1000000", PYTHONPATH=install_cues(Path(small_home.home)))
    with closing(LongCellNotebook(small_home.start(), "small")) as notebook:
        notebook.run(SETUP)
        yield notebook


@pytest.fixture
def elsewhere():
    """A folder on another file system."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        yield Path(folder)
    shutil.rmtree(kept_for(Path(folder)), ignore_errors=True)


def kept_for(elsewhere):
    """Returns where the files of that folder are kept."""
    return elsewhere.parent / f".after-savepoint-{os.geteuid()}" / elsewhere.name


def loop(body="pass", after=""):
    return f"for i in range(6):\n    {body}\n    save_if(i in (1, 3), f'{{word}}{{i}}')\n{after}"


def prepare_going_back(nb, loses_logs=True):
    """Returns the command that goes back to the first savepoint."""
    nb.run("word = 'other'")
    nb.calm(compared=False)
    if loses_logs:
        shutil.rmtree(Path(nb.d.data, "undo"))
    return f"%reitos continue {min(each['version'] for each in nb.timeline())}"


def holding(folder, word):
    """Returns the files that start with the word."""
    return [path for path in folder.rglob("*") if path.is_file() and path.read_bytes()[:5] == word.encode()]


def codes(result):
    return [each["content"]["metadata"].get("reitos", {}).get("code") for each in result.of("display_data")]


WRITES = {
    "overwritten": "write(path)",
    "replaced": "write(path + '.new'); os.replace(path + '.new', path)",
    "deleted": "Path(path).unlink(True); write(path)",
    "folder_removed": "n or (shutil.rmtree(args.out), os.mkdir(args.out)); write(path)",
    "in_place": "Path(path).touch(); write(path, mode='r+')",
    "by_child": "os.system(f'echo {word} > {path}')",
    "removed_by_child": "n or os.system(f'rm -r {args.out}; mkdir {args.out}'); write(path)",
}


@pytest.mark.parametrize("name", quick_and_extended(WRITES, ["overwritten", "removed_by_child", "by_child"]))
def test_going_back_without_a_log_keeps_every_result_once(nb, elsewhere, name):
    nb.run(f"args = argparse.Namespace(out='{elsewhere}/run'); os.mkdir(args.out)\n"
           f"def save(n):\n    path = f'{{args.out}}/{{n}}'; {WRITES[name]}")
    nb.run(loop(after="for n in range(120): save(n)"))
    nb.run(prepare_going_back(nb))
    assert len(holding(kept_for(elsewhere), "first")) == 120
    assert len(holding(elsewhere, "other")) == len(list((elsewhere / "run").iterdir())) == 120


@pytest.mark.parametrize("killed_at", [2, 5], ids=["before_a_savepoint", "after_one"])
def test_results_stay_protected_after_a_further_crash(nb, killed_at):
    nb.run("Path('best').write_text('first')")
    nb.run(loop(f"kill_if(word == 'other' and i == {killed_at})",
                "write('model')\nif word == 'other': write('best')"))
    inodes = {(nb.folder / name).stat().st_ino for name in ("best", "model")}
    nb.run_until_killed(prepare_going_back(nb))
    assert "later-file-kept" in codes(nb.run("%reitos continue"))
    assert {path.stat().st_ino for path in holding(nb.folder, "first")} == inodes
    assert len(holding(nb.folder, "other")) == 2


def test_large_file_of_another_program_is_kept_before_an_update(nb):
    nb.run(loop("assert i < 4 or word == 'other'", "write('array', mode='r+')"), "error")
    with open(nb.folder / "array", "w") as file:
        file.write("users")
        file.truncate(70 * MIB)
    nb.run("word = 'other'")
    assert "later-file-kept" in codes(nb.run("%reitos continue --apply"))
    [kept] = (nb.folder / ".after-savepoint").glob("array*")
    assert kept.read_bytes().startswith(b"users")


def test_cell_that_runs_again_keeps_the_files_of_its_unfinished_execution(nb):
    cell = loop("write(f'check{i}'); kill_if(i == 4)")
    nb.run_until_killed(cell)
    nb.run("word = 'other'")
    assert codes(nb.run(cell)).count("later-file-kept") == 1
    nb.run(cell)
    assert (len(holding(nb.folder, "first")), len(holding(nb.folder, "other"))) == (5, 6)


def test_going_back_keeps_a_childs_result_below_a_prefix(nb, elsewhere):
    nb.run(f"args = argparse.Namespace(out='{elsewhere}/run-')")
    nb.run(loop(after="os.system(f'mkdir -p {args.out}1; echo {word} > {args.out}1/model')"))
    nb.run(prepare_going_back(nb))
    assert len(holding(kept_for(elsewhere), "first")) == len(holding(elsewhere, "other")) == 1


def test_outermost_folder_can_be_removed_with_a_later_file_in_it(nb, elsewhere):
    nb.run_until_killed(loop("kill_if(i == 4)", f"shutil.rmtree('{elsewhere}')"))
    nb.run(f"write('{elsewhere}/notes')")
    nb.run("%reitos continue")
    assert not elsewhere.exists() and len(holding(kept_for(elsewhere), "first")) == 1


def test_listing_of_an_output_folder_finds_no_kept_file(nb, elsewhere):
    nb.run(f"folders = ['out', '../{nb.folder.name}-out', '{elsewhere}']")
    nb.run_until_killed(loop("for f in folders: os.makedirs(f, exist_ok=True); write(f'{f}/{i}')\n"
                             "    kill_if(i == 5)"))
    nb.run("%reitos continue")
    assert nb.value("[len(os.listdir(f)) for f in folders]") == "[6, 6, 6]"
    assert len(holding(nb.folder / ".after-savepoint", "first")) == 4
    assert len(holding(kept_for(elsewhere), "first")) == 2


CLEAN_UPS = {
    "removes": "shutil.rmtree(folder)",
    "overwrites": "open(folder + '/check', 'w').close()",
    "child_removes": "subprocess.run(['rm', '-r', folder])",
    "heartbeat_sees_it": "subprocess.run(f'rm -r {folder}; sleep 1', shell=True)",
}


@pytest.mark.parametrize("name", CLEAN_UPS)
def test_pause_returns_a_large_file_on_another_file_system(nb, elsewhere, name):
    nb.run(f"folder = '{elsewhere}/work'; os.mkdir(folder)\n"
           "write(folder + '/check'); os.truncate(folder + '/check', 70 << 20)")
    paused = nb.run("try:\n    for i in range(4):\n        if i == 1: pause_now()\n"
                    f"    found = open(folder + '/check').read(5)\nfinally:\n    {CLEAN_UPS[name]}", "error")
    assert "paused-file-kept" in codes(paused)
    nb.run("%reitos continue")
    assert nb.value("found") == "'first'"
    assert not list(elsewhere.rglob("*after-savepoint*"))
    assert not kept_for(elsewhere).exists()


def test_pause_returns_the_files_of_a_temporary_directory(nb):
    nb.run("with tempfile.TemporaryDirectory(dir='/dev/shm') as folder:\n"
           "    write(folder + '/check'); os.truncate(folder + '/check', 70 << 20)\n"
           "    for i in range(4):\n        if i == 1: pause_now()\n"
           "    found = open(folder + '/check').read(5)", "error")
    nb.run("%reitos continue")
    assert nb.value("found") == "'first'"
    folder = Path(nb.value("folder")[1:-1])
    assert not folder.exists() and not kept_for(folder).exists()


def test_going_back_keeps_a_childs_result_that_could_not_be_copied(small):
    small.run(loop(after="write('new', 30 * (word == 'first')); os.system('mv new model')"))
    small.run(prepare_going_back(small))
    assert [path.stat().st_size for path in holding(small.folder, "first")] == [30 * MIB]
    assert holding(small.folder, "other") == [small.folder / "model"]


def test_run_stops_before_it_changes_a_file_that_cannot_be_kept(small):
    small.run(loop(after="Path('model').touch(); write('model', 30, 'r+')"))
    stopped = small.run(prepare_going_back(small), "error")
    assert [each["content"]["ename"] for each in stopped.of("error")] == ["FileNotKept"]
    assert holding(small.folder, "first") == [small.folder / "model"]


def test_repeated_checkpoint_is_not_kept_if_the_run_needs_its_space(small):
    small.run_until_killed(loop("write('last', 25); kill_if(i == 4)"))
    assert "later-file-not-kept" in codes(small.run("%reitos continue"))


@pytest.mark.parametrize("first", ["pass", "os.system('echo unseen > other')"], ids=["undone", "not-undone"])
def test_kept_checkpoints_give_way_but_a_file_of_the_user_does_not(small, first):
    small.run(f"for i in range(9):\n    save_if(i == 0)\n    {first}\n    write(f'check{{i}}', 4)\n"
              "    if word == 'other': Path(f'check{i - 1}').unlink(True)\n"
              "    assert i < 7 or word == 'other'\nwrite('model', 22)", "error")
    small.run("word = 'other'; Path('model').write_text('users')")
    assert "kept-file-removed" in codes(small.run("%reitos continue --apply"))
    assert (small.folder / "model").stat().st_size == 22 * MIB
    assert holding(small.folder, "users")


def test_final_save_fits_after_rotating_checkpoints(small):
    small.run(loop("write(f'check{i}', 5); Path(f'check{i - 1}').unlink(True)", "write('model', 36)"))
    assert (small.folder / "model").stat().st_size == 36 * MIB


def held_bytes(daemon):
    files = [path.stat() for path in Path(daemon.data, "undo").glob("*/*/*/*")
             if path.name not in ("changes", "witness", "state-files")]
    return sum({status.st_ino: status.st_size for status in files}.values())


@pytest.mark.parametrize("status", ["ok", "error"])
def test_logs_of_an_earlier_cell_give_way_when_the_disk_fills(small, status):
    small.run("Path('input').write_bytes(bytes(500_000))")
    small.run(loop("if i == 4: os.remove('input')", f"assert {status == 'ok'}"), status)
    assert held_bytes(small.d) == 500_000
    small.run("write('large', 35); write('next')")
    assert held_bytes(small.d) == 0


def test_logs_stay_within_the_budget_and_the_last_one_still_works():
    with closing(start_daemon(space_budget=20)) as daemon, closing(LongCellNotebook(daemon, "a")) as nb:
        nb.run(SETUP)
        nb.run("for i in range(9):\n    word = f'step{i}'; write('last', 4)\n"
               "    assert i < 8 or os.path.exists('go')\n    save_if(True, word)", "error")
        [recorded] = Path(daemon.data, "undo").glob("*/*/.bytes")
        assert int(recorded.read_text()) == held_bytes(daemon) == 8 * MIB
        (nb.folder / "go").touch()
        assert "Files returned" in nb.shown(nb.run("%reitos continue"))
