"""Loads an image into a namespace, together with the state of the process."""

import functools
import sys
from collections.abc import Callable, Sequence
from typing import Any

from reitos.state.common.restored import CARRIED, RUNNING_CELL, Report
from reitos.state.objects import load_notes, open_files, restored_threads
from reitos.state.process import (
    ambient,
    library_state,
    modules,
    packages,
    repeated_imports,
    scratch_folders,
    traits,
)
from reitos.state.pytorch import displaced, process_groups
from reitos.state.restoring import reloaded, starting_values
from reitos.state.restoring.scratch_paths import ScratchPaths

IMPORT_ERRORS = "ImportError: ", "ModuleNotFoundError: ", "AttributeError: "


def _is_addition(name: str) -> bool:
    """Whether it is the entry of a module that a cell made, or of an attribute that a loaded module lacks."""
    path, _, attribute = name.removeprefix(library_state.STATE).rpartition(".")
    module = sys.modules.get(path)
    return name.startswith(modules.MADE) or module is not None and attribute not in vars(module)


def _place_additions(tried: set[str], report: dict[str, Any], made: list[tuple[int, str, Any]]) -> bool:
    """An import may need what the notebook has added to another library, as with `np.float_ = np.float64`.

    Returns whether there was any such addition. load() places them again, and reports failures then.
    """
    if not any(how == "missing" and why.startswith(IMPORT_ERRORS) for how, why in report.values()):
        return False
    additions = {name: value for _, name, value in made if name not in tried and _is_addition(name)}
    tried.update(additions)
    modules.place_all(list(additions), dict(additions), None)
    return bool(additions)


def _follow_scratch(state: dict[str, Any]) -> ScratchPaths | None:
    """Updates the ambient state of a script that continues. Returns what updates its variables, if needed."""
    saved = state.get("starting_values", {}).get("scratch")
    if not saved or open_files.reopening is None:
        return None
    scratch_folders.moves = scratch_folders.find_moves(saved)
    if all(move.new == move.old and move.variable == "TMPDIR" for move in scratch_folders.moves):
        return None  # as outside a cluster; another folder may have been emptied, so its use is noted
    paths = ScratchPaths(scratch_folders.moves)
    for part in state.keys() & ambient.EARLY:
        state[part] = paths.in_plain_data(state[part])
    return paths


def _select_device(state: dict[str, Any]) -> None:
    """Selects a rank's GPU before its groups and pinned tensors are made, which would otherwise use GPU 0.

    load() sets all options afterwards, and reports a failure then.
    """
    if device := state.get("torch_options", {}).get("current device"):
        ambient.restore({"torch_options": {"current device": device}}, parts=("torch_options",))


@restored_threads.deferred()
@repeated_imports.restoring()
def load(source: int | bytes, namespace: dict[str, Any], shell: Any = None, notes: list[str] | None = None,
         into: dict[str, Any] | None = None, packs: Sequence[int] = (), changes: Any = None,
         stay: dict[str, Any] | None = None) -> Report:
    """Binds the names of an image (descriptor or bytes) and sets the ambient state. Sentences on what
    of it could not be set are added to the list `notes`. Names are bound in the dict `into`, where
    given: functions live in `namespace` all the same. `packs`: descriptors of the files that came with the
    image. `changes` (changes.Changes) learns of the state, so that the next save tells differences. `stay`:
    dict of names that are the same already, and share nothing with others."""
    from reitos import _state
    state: dict[str, Any] = {}
    said: list[str] = []
    scratch: ScratchPaths | None = None

    def before(captured: dict[str, Any]) -> Callable[[Any], Any] | None:
        """Restores where modules are found, and what their imports read."""
        nonlocal scratch
        state.update(captured)
        said.extend(starting_values.merge(state))
        if into is not None:
            scratch = _follow_scratch(state)
        said.extend(ambient.restore(state, parts=ambient.EARLY))
        if into is not None:
            ambient.reset(state)
        if process_groups.is_continuing():
            _select_device(state)
        return scratch.translate if scratch else None

    target = namespace if into is None else into
    options: dict[str, Any] = {"globals": namespace, "ambient": before, "packs": tuple(packs),
                               "remedy": functools.partial(_place_additions, set())}
    options["stay"] = {*(stay or ()), *CARRIED}
    if stay:
        _state.forget(changes.buffers, set(stay))
    elif changes is not None:
        changes.forget()
    if changes is not None:
        options.update(buffers=changes.buffers, info={})
    # Only the kernel's own state moves back later. A checkout is a cell, which may wait.
    with displaced.overflowing(changes is not None, may_queue=into is not None):
        report = Report(_state.decode(source, target, options))
    if RUNNING_CELL in report:  # a rank with a group among its variables is already waiting for this one
        process_groups.repeat_calls()
    report.ambient = state
    if changes is not None:
        changes.restored(target, report, options["info"], stay)
        report.failures = {n: why for n, (how, why) in report.items()
                           if how == "missing" and n in options["info"]}
        if scratch and scratch.has_replaced:  # the variables differ from their stored form
            changes.forget()
    said += load_notes.take_notes(target) + ambient.restore(state, parts=ambient.OPTIONS)
    # That has reset the options whose values are objects, and those that stay were not loaded again.
    unchanged = {name: value for name, value in (stay or {}).items() if name.startswith(modules.OPTION)}
    said += modules.place_all(list(unchanged), unchanged, None)
    live = shell or traits.shell_now()
    if into is not None:  # what other cells have left in this process
        kept = {*report, *(stay or ()), *reloaded.added_by_edits(state)}
        said += modules.reset(kept, ambient.libraries(state), namespace, live)
        if RUNNING_CELL in target:  # the cell continues with the modules that this process has
            said += reloaded.keep_new_values(state, target)
    else:
        said += packages.changes_since(state.get("packages")) + reloaded.keep_new_values(state, target)
    said += report.note_unplaced(modules.place_all(list(report), target, live))  # with options that are objects
    said += ambient.restore(state, shell)
    if notes is not None:
        notes += said
    return report
