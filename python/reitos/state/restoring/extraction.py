"""Takes variables out of an image, with the globals that their code reads and nothing else.

The functions and classes get a namespace of their own, so the caller's variables are neither read nor changed.
Each variable is decoded when some code turns out to read it, from one decoder, so shared objects stay shared.
A wanted variable that cannot be made raises Unavailable. A global that cannot is left unbound and reported,
because often only a method that is never called reads it.
"""

from __future__ import annotations

import builtins
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from reitos import _state
from reitos.state.common.restored import ALL_VARIABLES, CARRIED, RUNNING_CELL, abridged, counted
from reitos.state.objects import load_notes, restored_threads, substitutes
from reitos.state.process import repeated_imports
from reitos.state.restoring import saved_locals
from reitos.state.restoring.detached_context import DetachedContext
from reitos.state.restoring.global_reads import GlobalReads
from reitos.state.restoring.saved_modules import SavedModules, import_submodules

SLICE_S = 0.1  # between two chances for an interrupt
NOT_EXPORTED = "it was not exported"  # as in tree_select() of src/saving/state/tree_diff.c


class Incomplete(Exception):
    """`reitos export --for` has left out a variable that turns out to be needed."""


class Unavailable(Exception):
    """`why` completes "Cannot load NAME from the version: "."""

    def __init__(self, name: str, why: str, is_absent: bool = False) -> None:
        super().__init__(name, why)
        self.name, self.why, self.is_absent = name, why, is_absent


@dataclass
class Extracted:
    values: dict[str, Any] = field(default_factory=dict)
    globals: dict[str, Any] = field(default_factory=dict)  # the variables that came along
    notes: list[str] = field(default_factory=list)


def describe_absence(variables: Sequence[str], local_paths: Sequence[str] = ()) -> str:
    listed = ", ".join(name for name in variables if name.isidentifier() and counted(name))
    text = f"it has no such variable (it has {listed or 'none'}"
    if local_paths:
        text += f"; and the local variables {', '.join(local_paths)}"
    return text + ")"


class _Extraction:
    def __init__(self, image: Sequence[int], namespace: dict[str, Any], folder: str | None,
                 imported: set[str] | None = None) -> None:
        self._namespace = namespace
        self.context = DetachedContext(namespace)
        self.reads = GlobalReads(namespace, self.context.adopt)
        self._decoder = _state.late(image[0], namespace, tuple(image[1:]), None, 0, self.context)
        segments = _state.contents(self._decoder)[0]
        self.numbers = {name: number for number, (name, *_) in enumerate(segments)}
        self._failures = {name: why for name, *_, why in segments if why is not None}
        self._values: dict[str | None, Any] = {}
        self._names = [name for name in self.numbers if name is not None and name not in CARRIED]
        self._globals: set[str] = set()  # those that are bound, or have failed
        self._applied: set[str] = set()  # variables of modules
        self.notes_on_locals: list[str] = []
        self.modules = SavedModules(self._values[None] if self._decode(None) else {}, folder, imported)
        self.context.modules.clear()

    def _decode(self, name: str | None) -> bool:
        if self._failures.get(name) == NOT_EXPORTED:
            self.context.disarm(self._values, {})  # these copies are dropped
            raise Incomplete(name)
        if name not in self.numbers or name in self._failures:
            return False
        while name not in self._values and name not in self._failures:
            if (found := _state.bring(self._decoder, self.numbers[name], SLICE_S)) is None:
                continue
            value, why, _ = found
            if why is None:
                self._values[name] = value
            else:
                self._failures[name] = why
        return name in self._values

    def _why_missing(self, name: str) -> str:
        return str(self._failures[name]).removeprefix(f"{name}: ").removeprefix("Unsaveable: ")

    def _is_users(self, namespace: dict[str, Any]) -> bool:
        return namespace is self._namespace or self.modules.is_own(namespace.get("__name__"))

    def _load_all(self) -> dict[str, Any]:
        found = {name: self._values[name] for name in self._names if name.isidentifier() and self._decode(name)}
        if self._decode(RUNNING_CELL):
            saved = saved_locals.read_all(self._values[RUNNING_CELL], self._is_users)
            found.update((local.path, local.value) for local in saved if local.is_users)
        return found

    def value_of(self, name: str, only_local: bool) -> Any:
        if name == ALL_VARIABLES:
            return self._load_all()
        if name.isidentifier() and name in self.numbers and not only_local:
            if not self._decode(name):
                raise Unavailable(name, self._why_missing(name))
            return self._values[name]
        if RUNNING_CELL not in self.numbers:
            raise Unavailable(name, describe_absence(self._names), is_absent=True)
        if not self._decode(RUNNING_CELL):
            raise Unavailable(name, "it is no global variable, and the local ones cannot be loaded "
                                    f"({self._why_missing(RUNNING_CELL)})")
        saved = list(saved_locals.read_all(self._values[RUNNING_CELL], self._is_users))
        self.notes_on_locals = saved_locals.describe_unsaved(
            {local.path: local.value for local in saved if local.is_users})
        found = saved_locals.find(saved, name)
        if len(found) > 1:
            choices = " or ".join(local.path for local in found)
            raise Unavailable(name, f"several functions have such a variable; use {choices}", is_absent=True)
        if not found:
            paths = list(dict.fromkeys(local.path for local in saved if local.is_users))
            raise Unavailable(name, describe_absence(self._names, paths), is_absent=True)
        value = found[0].value
        if type(value) is substitutes.Lost:
            raise Unavailable(name, value._lost_reason)
        if type(value) is not saved_locals.LeftOut:
            return value
        if value.alias is None:
            raise Unavailable(name, f"it was not saved, because {found[0].function}() no longer needed it")
        return self.value_of(value.alias, only_local=False)

    def bind_globals(self, values: list[Any], names: Sequence[str] = ()) -> None:
        """Binds `names`, and whatever they and `values` read, directly or not."""
        values, wanted = list(values), set(names)
        while True:
            for name in sorted(wanted.intersection(self._names) - self._globals):
                self._globals.add(name)
                if self._decode(name):
                    self._namespace[name] = self._values[name]
                    values.append(self._values[name])
            values += self._apply_module_variables()
            if not values or not self.context.has_code:
                return
            while values:
                self.reads.add(values.pop())
            wanted = set(filter(str.isidentifier, self._names)) if self.reads.reads_any else self.reads.names
            wanted = wanted - {RUNNING_CELL}

    def _apply_module_variables(self) -> list[Any]:
        values = []
        for name in self.modules.variables(self._names, self.context.modules):
            if name in self._applied:
                continue
            self._applied.add(name)
            if self._decode(name) and type(self._values[name]) is not substitutes.Lost:
                self.modules.apply(name, self._values[name])
                values.append(self._values[name])
        return values

    def drop_frames(self) -> None:
        if RUNNING_CELL in self._values:
            self.context.disarm(self._values[RUNNING_CELL], self.reads.traversal.seen)

    def finish(self, values: dict[str, Any]) -> Extracted:
        bound = {name: self._values[name] for name in sorted(self._globals) if name in self._values}
        import_submodules(bound, self.reads.paths)
        restored_threads.start()
        notes = load_notes.take_notes({**bound, **values}) + self.notes_on_locals
        if failed := sorted(name for name in self._globals | self._applied if name in self._failures):
            reasons = abridged([f"{name} ({self._why_missing(name)})" for name in failed])
            notes.append(f"Its code may read these variables, which could not be loaded: {reasons}.")
        return Extracted(values, bound, notes + self.modules.describe(self._names, self.context.modules))


def new_namespace() -> dict[str, Any]:
    return {"__name__": "__main__", "__builtins__": builtins}


@repeated_imports.restoring(is_lazy=True)
def extract(image: Sequence[int], names: Sequence[str], namespace: dict[str, Any], folder: str | None = None,
            only_locals: bool = False, imported: set[str] | None = None) -> Extracted:
    """`image`: its descriptor and those of its packs. `namespace`, from new_namespace(), gets the globals.

    `folder` is searched for the user's modules. A name that is no variable is looked for in the saved frames.
    Raises Incomplete if the image is partial. `imported` is as for SavedModules.
    """
    first: list[str] = []
    while True:
        extraction = _Extraction(image, namespace, folder, imported)
        try:
            with extraction.modules.searched():
                extraction.bind_globals([], first)
                values = {name: extraction.value_of(name, only_locals) for name in names}
                extraction.bind_globals(list(values.values()))
                if not _add_unbound(extraction, first):
                    return extraction.finish(values)
        except Unavailable:
            if not _add_unbound(extraction, first):
                raise
        finally:
            extraction.drop_frames()


def _add_unbound(extraction: _Extraction, first: list[str]) -> bool:
    """Filling a set runs __hash__, which may read a global. Returns whether to try again with those first."""
    unbound = [name for name in extraction.context.unbound if name in extraction.numbers and name not in first]
    first += unbound
    return bool(unbound)


@repeated_imports.restoring(is_lazy=True)
def extract_locals(image: Sequence[int], names: Sequence[str], namespace: dict[str, Any],
                   notes: list[str]) -> dict[str, Any]:
    """For a savepoint of this notebook, whose code reads the live `namespace`."""
    extraction = _Extraction(image, namespace, None)
    try:
        values = {name: extraction.value_of(name, only_local=True) for name in names}
        extraction.reads.add(values)
        notes += extraction.notes_on_locals
        return values
    finally:
        extraction.drop_frames()
