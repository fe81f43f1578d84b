"""The undo logs of several ranks are merged into one undo, which keeps all that it removes."""

import os
import sys

import pytest
from cli import BUILD

sys.path.insert(0, str(BUILD / "python"))

from reitos.autosave.files import file_clock
from reitos.autosave.files.events import ALL_BYTES
from reitos.autosave.files.undo_steps import StepFinder
from reitos.autosave.files.rewind import Rewind
from reitos.autosave.files.undo_log import UndoLog
from reitos.script.ranks.shared_undo import merge


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setattr(UndoLog, "notes_times", True)
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    (tmp_path / "work/log").write_text("saved\n")
    return tmp_path.resolve() / "work/log"


def start_log(file, rank):
    return UndoLog.create(str(file.parents[1] / f"undo/cell/rank{rank}"), file_clock.barrier())


def write(log, file, text, mode):
    log.before_write(str(file), ALL_BYTES * (mode == "a"))
    with open(file, mode) as opened:
        opened.write(text)


def undo(file, logs):
    """Returns the obstacles, and the texts of the files by name."""
    changes = merge([(log.folder, log.changes) for log in logs])
    plan = StepFinder(changes, logs[0].folder, {}).run()
    Rewind(plan, changes, logs[0].folder, lambda change: None).run()
    texts = {path.name: path.read_text() for path in file.parent.rglob("*") if path.is_file()}
    return list(plan.obstacles.values()), texts


def end(logs):
    for log in logs:
        log.end_run(file_clock.barrier())


@pytest.mark.parametrize(("first", "second", "kept"),
                         [("a", "a", "1\n0\n"), ("w", "a", "1\n0\n"), ("w", "w", "0\n")])
def test_a_file_of_two_ranks_returns_to_what_the_first_saw(file, first, second, kept):
    logs = [start_log(file, rank) for rank in (0, 1)]
    write(logs[1], file, "1\n", first)
    write(logs[0], file, "0\n", second)
    end(logs)
    assert undo(file, logs) == ([], {"log": "saved\n", "log.after-savepoint": kept})


def test_a_file_that_one_rank_deletes_and_another_creates_comes_back(file):
    logs = [start_log(file, rank) for rank in (0, 1)]
    logs[1].before_remove(str(file))
    os.unlink(file)
    write(logs[0], file, "new\n", "w")
    end(logs)
    assert undo(file, logs) == ([], {"log": "saved\n", "log.after-savepoint": "new\n"})


def test_rows_that_a_slower_rank_flushes_for_the_savepoint_stay(file):
    logs = [start_log(file, 0)]
    logs[0].hold(str(file), in_place=False)
    file.write_text("saved\nflushed\n")
    logs.append(start_log(file, 1))
    logs[1].hold(str(file), in_place=False)
    write(logs[0], file, "later\n", "a")
    end(logs)
    assert undo(file, logs) == ([], {"log": "saved\nflushed\n", "log.after-savepoint": "later\n"})


def test_a_shared_file_that_was_edited_after_the_job_is_left_alone(file):
    logs = [start_log(file, rank) for rank in (0, 1)]
    for log in logs:
        write(log, file, "row\n", "a")
    end(logs)
    file.write_text("saved\nmy own notes\n")
    assert undo(file, logs) == (["changed by something else"], {"log": "saved\nmy own notes\n"})
