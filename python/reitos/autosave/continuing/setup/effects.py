"""The lines of a plan for what an edited set-up changes outside the variables, and for what it cannot reach."""

from __future__ import annotations

import ast
import functools
import os
import re
from collections.abc import Iterator

from reitos.autosave.continuing.corrections import edits
from reitos.autosave.continuing.corrections.running_loops import RunningLoop
from reitos.autosave.continuing.first_start.first_view import RunOutputs
from reitos.autosave.continuing.setup.job import Outcome
from reitos.autosave.files.checks.outputs import is_result
from reitos.autosave.files.rewind import shown
from reitos.autosave.files.views.overlay import checksum_of
from reitos.autosave.planning.changes import Change, Kind, Verdict, words_in
from reitos.state.common.restored import abridged
from reitos.wording.messages import from_record, in_file, message

NAME = "the set-up"  # in the plan
LOGS = re.compile(r"\.log$|log\.txt$|/mlruns/|/mlflow\.db|/\.hydra/|/hparams\.yaml$")


def _has_contents(path: str, checksum: int | None) -> bool:
    return os.path.isfile(path) and checksum_of(path) == checksum


def list_changed(control: Outcome, edited: Outcome) -> set[str]:
    """Returns the files and folders that the edited set-up writes differently, apart from logs."""
    paths = {path for path, _ in edited.written.items() - control.written.items() if not LOGS.search(path)}
    paths.update(filter(is_result, edited.folders - control.folders))
    # A path that is new for the control too, such as one with a time stamp, is not the saved run's.
    fresh = tuple(path + os.sep for path in (*control.folders, *control.written) if not os.path.lexists(path))
    return {path for path in paths if not (path + os.sep).startswith(fresh)}


def find_products(control: Outcome, outputs: RunOutputs) -> set[str]:
    """Returns the files that still have exactly what the saved set-up writes."""
    paths = control.written.keys() - set(outputs.logged)
    return {path for path in paths if _has_contents(path, control.written[path])}


def find_caches(control: Outcome, outputs: RunOutputs) -> list[str]:
    """Returns the products that the saved set-up looks for before it creates them, such as a vocabulary."""
    if control.sees_outputs:
        return []
    return sorted(find_products(control, outputs).intersection(control.probed, outputs.list_created()))


def list_outdated(control: Outcome, edited: Outcome) -> set[str]:
    """Returns those of list_changed() that are not yet as the edited set-up leaves them."""
    return {path for path in list_changed(control, edited)
            if not os.path.isdir(path) and not _has_contents(path, edited.written.get(path))}


def of_files(paths: set[str], note: str) -> Iterator[Change]:
    """Yields one line for all of these paths, if there are any."""
    if paths:
        yield Change(Kind.SETTING, abridged(sorted(map(shown, paths))), Verdict.CONFIRM, note=note)


def new_environment(control: Outcome, edited: Outcome) -> Iterator[Change]:
    """Yields a line for each variable that the edited set-up sets differently. Its value may be a secret."""
    for name, value in sorted(edited.environment.items() - control.environment.items()):
        if os.environ.get(name) != value:
            yield Change(Kind.ENVIRONMENT, f"${name}", Verdict.CONFIRM, note=message("set-up-sets-variable"),
                         apply=functools.partial(os.environ.__setitem__, name, value),
                         is_in_effect=functools.partial(os.environ.items().__contains__, (name, value)))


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
            line = in_file(edits.quote(loop.node), loop.frame.namespace.get("__file__") or "")
            yield Change(Kind.CODE, line, Verdict.CONFIRM, note=message("loop-keeps-items"))
