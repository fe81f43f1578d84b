"""Loads what a savepoint has outside its variables: modules' state, random generators and modes.

The set-up has installed its own handlers, hooks and registrations, so these stay, and those that the loop has
added join them. Objects that they share with the variables are written all the same.
"""

from __future__ import annotations

from typing import Any

from reitos.autosave.continuing.rebuild import environment
from reitos.autosave.walk.graph import SavedState
from reitos.autosave.walk.loading import Loader
from reitos.autosave.walk.pairing import Pairing
from reitos.state.common.reflection import ABSENT
from reitos.state.process import ambient, interpreter, library_state, modules, repeated_imports
from reitos.state.restoring import reloaded

# The parts of the ambient state that a loop changes. The folder matters if its name has a time stamp.
AMBIENT_PARTS = ("folder", "import_folders", "import_place", "numpy_options", "pandas_options", "matplotlib",
                 "sklearn", "torch_options", "jax", "logging", "interpreter", "process", "decimal",
                 *ambient.STREAMS, "cuda_random", "cuda_seeds", "xpu_random", "cudnn_dropout")
REGISTRATIONS = "call", "weak"  # operations of library state that must not be repeated
REGISTRIES = {"registry atexit", "registry csv"}
PROGRESS = ".loop_progress"  # an adapter's library state of this name replaces what the set-up has made


class ProcessState:
    """Of one attempt to pair. `shell` is None in a script."""

    def __init__(self, saved: SavedState, namespace: dict[str, Any], shell: Any) -> None:
        self._saved = {name: value for name, value in saved.variables.items()
                       if not modules.is_variable(name) and not name.startswith(library_state.DERIVED)}
        if modules.others(saved.ambient.get("own_modules", {})):
            # What an edited module defines differently stays, as in a restore. The plan names those modules.
            reloaded.keep_new_values(saved.ambient, self._saved)
        self._ambient = saved.ambient
        self._shell = shell
        self._live = {name: value for name, value in modules.collect(namespace, shell).items()
                      if not name.endswith(PROGRESS)}
        self._changed: dict[str, Any] = {}

    def add_to(self, pairing: Pairing) -> None:
        for name, saved in self._saved.items():
            pairing.add(saved, self._live.get(name, ABSENT), name, is_optional=" " in name)

    def _is_assigned(self, name: str) -> bool:
        if name.startswith(library_state.STATE):
            return name not in self._live or self._saved[name][2] not in REGISTRATIONS
        if name.startswith(modules.SIGNAL):
            return name not in self._live
        if modules.LOGGER in name:
            return len(self._saved[name]) > len(self._live.get(name, ()))
        return " " not in name

    def load(self, loader: Loader) -> None:
        """Writes the paired objects. Call it within Loader.loading()."""
        # A module that the loop had imported is imported again on its next use, and must change no file then.
        repeated_imports.note_saved(loader.value(self._ambient.get("own_modules", {})),
                                    ambient.listed(self._ambient.get("modules", ())))
        for name in filter(self._is_assigned, self._saved):
            fresh = self._live.get(name, ABSENT)
            value = loader.slot(self._saved[name], fresh)
            if value is not fresh or modules.LOGGER in name:  # that list is no logger's own
                self._changed[name] = value
        for name in REGISTRIES & self._saved.keys():
            known = set(self._live.get(name, ()))  # first, because loading writes into that dict
            entries = loader.slot(self._saved[name], self._live.get(name, ABSENT))
            self._changed[name] = {key: entry for key, entry in entries.items() if key not in known}
        self._ambient = {part: loader.value(self._ambient[part])
                         for part in (*AMBIENT_PARTS, "environment", "warnings") if part in self._ambient}

    def assign(self) -> list[str]:
        """Assigns the modules' variables, and the libraries' state. Returns notices."""
        notes: list[str] = modules.place_all(list(self._changed), self._changed, self._shell)
        return notes

    def restore_ambient(self) -> list[str]:
        """Sets the random generators and the modes. Call it last, since a reducer may draw. Returns notices."""
        object_options = list(ambient.object_options())  # the plain ones lack them, and would reset them
        notes: list[str] = ambient.restore(self._ambient, parts=AMBIENT_PARTS)
        for (library, name), value in object_options:
            ambient.set_option(library, name, value)
        if "environment" in self._ambient:
            notes += environment.restore(self._ambient["environment"])
        return notes

    def restore_warnings(self) -> None:
        """Sets the filters of warnings. Call it outside saving_quietly(), which would undo that."""
        if filters := self._ambient.get("warnings"):
            interpreter.restore_warnings(filters)
