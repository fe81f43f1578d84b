"""The lines of a plan for what an edited set-up changes outside the variables, and for what it cannot reach."""

from __future__ import annotations

import ast
import functools
import os
from collections.abc import Iterator

from reitos.autosave.checks.outputs import is_result
from reitos.autosave.corrections import edits
from reitos.autosave.corrections.running_loops import RunningLoop
from reitos.autosave.files.rewind import shown
from reitos.autosave.planning.changes import Change, Kind, Verdict, words_in
from reitos.autosave.setup.job import Outcome
from reitos.state.common.restored import abridged
from reitos.wording.messages import from_record, message

NAME = "the set-up"  # in the plan


def new_folders(control: Outcome, edited: Outcome) -> Iterator[Change]:
    """Yields a line for the folders that only the edited set-up creates, because the loop may write there."""
    paths = sorted(filter(is_result, edited.folders - control.folders))
    # One inside a folder that is new for the control too, such as a time stamp, is not the saved run's.
    fresh = tuple(path + os.sep for path in control.folders if not os.path.isdir(path))
    for path in paths:
        if not path.startswith(fresh) and not os.path.isdir(path):
            yield Change(Kind.SETTING, shown(path) + os.sep, Verdict.CONFIRM,
                         note=message("set-up-makes-folder"),
                         apply=functools.partial(os.makedirs, path, exist_ok=True),
                         is_in_effect=functools.partial(os.path.isdir, path))


def new_environment(control: Outcome, edited: Outcome) -> Iterator[Change]:
    """Yields a line for each variable that the edited set-up sets differently. Its value may be a secret."""
    for name, value in sorted(edited.environment.items() - control.environment.items()):
        if os.environ.get(name) != value:
            yield Change(Kind.ENVIRONMENT, f"${name}", Verdict.CONFIRM, note=message("set-up-sets-variable"),
                         apply=functools.partial(os.environ.__setitem__, name, value),
                         is_in_effect=functools.partial(os.environ.items().__contains__, (name, value)))


def not_repeated(control: Outcome, edited: Outcome) -> Iterator[Change]:
    """Yields lines for the files and commands that the edit changes only in the scratch process."""
    paths = [path for path, checksum in edited.written.items()
             if control.written.get(path, checksum) != checksum and os.path.isfile(path)]
    if paths:
        yield Change(Kind.SETTING, abridged(sorted(map(shown, paths))), Verdict.CONFIRM,
                     note=message("set-up-keeps-files"))
    if edited.skipped - control.skipped and not control.failure:
        yield Change(Kind.SETTING, NAME, Verdict.CONFIRM, note=message("set-up-skips-programs"))


def unread_inputs(names: list[str]) -> Iterator[Change]:
    """Yields a line for the changed files and variables that only the loop has read."""
    if names:
        listed = abridged([name if name.startswith("$") else shown(name) for name in names])
        yield Change(Kind.SETTING, listed, Verdict.CONFIRM, note=message("input-read-by-loop"))


def unknown_inputs(control: Outcome) -> Iterator[Change]:
    """Yields a line if the control has lacked a saved file, so that only data could be compared."""
    if control.failure:
        note = message("set-up-only-data", why=from_record(control.failure))
        yield Change(Kind.SETTING, NAME, Verdict.CONFIRM, note=note)
    elif control.unknown:
        note = message("set-up-input-not-kept", files=abridged(list(map(shown, control.unknown))))
        yield Change(Kind.SETTING, NAME, Verdict.CONFIRM, note=note)


def outer_loops(loops: list[RunningLoop], changes: list[Change]) -> Iterator[Change]:
    """Yields a line for each of these loops, which keep their items, whose header reads a changed setting."""
    changed = words_in(changes)
    for loop in loops:
        assert isinstance(loop.node, ast.For)
        if changed & edits.names_in([loop.node.iter]):
            yield Change(Kind.CODE, edits.quote(loop.node), Verdict.CONFIRM, note=message("loop-keeps-items"))
