"""Keeps the later changes to settings of the process: the environment, sys.path, the folder, library options.

Random generators and the modes of PyTorch's `with` blocks always stay as saved, so that drawing a number or
evaluating a model does not alter the continued run.
"""

from __future__ import annotations

import contextlib
import gc
import os
from collections.abc import Iterator
from typing import Any

from reitos.state.common.reflection import ABSENT
from reitos.state.objects.attributes import instance_dict
from reitos.state.process import ambient, baseline
from reitos.state.pytorch import torch_options
from reitos.state.restoring import starting_values
from reitos.wording.messages import message

PARTS = {"path": "sys.path", "elsewhere": "", "folder": "the working directory", "backend": "",
         "numpy_options": "NumPy options", "pandas_options": "pandas options",
         "matplotlib": "Matplotlib options", "sklearn": "scikit-learn options",
         "torch_options": "PyTorch options", "jax": "JAX options", "ipython": "", "warnings": "", "logging": "",
         "decimal": "the decimal context", "interpreter": "the recursion limit", "process": "process limits",
         "excluded": "", "included": "", "kept": ""}  # without a label: imports change it too, or it is ours
RESULT_PARTS = "folder", "numpy_options", "pandas_options", "sklearn", "torch_options", "jax", "decimal"
COUNTERS = "next hook"  # among PyTorch's options: it must pass the hooks of both states
# These start the names of options that only format output, or that the run never takes from a later cell.
HARMLESS_OPTIONS = "print", "display.", COUNTERS, *torch_options.SCOPED


def _variables(state: dict[str, Any]) -> dict[str, object]:
    """Returns the environment variables that the process has changed. A secret is given by its checksum."""
    saved = state.get("environment", {})
    return {**dict.fromkeys([*saved.get("removed", ()), *saved.get("secret", ())]), **saved.get("held", {}),
            **saved.get("changed", {})}


def list_settings(state: dict[str, Any], code: str) -> dict[str, list[object]]:
    """Returns the settings that may change a run's results, by the labels in ProcessMerge.kept.

    An environment variable counts if the code names it. Libraries set others when they are imported or used.
    """
    settings = {f"os.environ[{name!r}]": [value] for name, value in _variables(state).items() if name in code}
    for part in RESULT_PARTS:
        value = state.get(part) or {}
        if type(value) is dict:
            value = {name: each for name, each in value.items() if not name.startswith(HARMLESS_OPTIONS)}
        settings[PARTS[part]] = [value]
    return settings


def note_reset(entry: Any, notes: list[str]) -> None:
    """Names the library of an entry of library state, once."""
    note = message("setting-reset-ignored", package=entry[0].partition(".")[0])
    if note not in notes:
        notes.append(note)


@contextlib.contextmanager
def keeping_attributes(entry: Any, notes: list[str]) -> Iterator[None]:
    """Puts back the keys that placing an entry of library state removes from a shared `__dict__`.

    A library clears that dict to start again with new instances, but a continued cell still uses the old ones.
    """
    module, path, operation, *_ = entry
    target: Any = baseline.resolve(module, path) if operation == "update" else None
    before = target.copy() if type(target) is dict else {}
    yield
    removed = {key: value for key, value in before.items() if key not in target}
    if removed and any(instance_dict(holder) is target for holder in gc.get_referrers(target)):
        target.update(removed)
        note_reset(entry, notes)


class ProcessMerge:
    """Merges the settings of the process. Create it before the savepoint is loaded."""

    def __init__(self) -> None:
        self._environment = dict(os.environ)  # no version has the secrets
        self.kept: list[str] = []
        self.conflicts: list[str] = []
        self.notes: list[str] = []

    def apply(self, base: dict[str, Any], new: dict[str, Any]) -> None:
        """Applies what differs between the states that later cells found and left."""
        old_variables = _variables(base)
        new_variables = _variables(new)
        for name in old_variables | new_variables:
            if old_variables.get(name, ABSENT) != new_variables.get(name, ABSENT):
                self._set_variable(name)
        for part in PARTS:
            if base.get(part) != new.get(part):
                self._apply_part(part, base.get(part), new.get(part))

    def _set_variable(self, name: str) -> None:
        value = self._environment.get(name)
        if os.environ.get(name) == value:
            return
        if value is None:
            del os.environ[name]
        else:
            os.environ[name] = value
        self.kept.append(f"os.environ[{name!r}]")

    def _apply_part(self, part: str, base: Any, new: Any) -> None:
        saved = ambient.CAPTURES[part]()
        label = PARTS[part]
        merged: Any
        if part == "path":
            start = [entry for entry in ambient.environment.start["path"] if isinstance(entry, str)]
            merged = starting_values.merge_path(base or start, new or start, saved or start)
        elif part == "torch_options" and saved and new:
            merged = self._merge(label, saved, base or {}, new)
            merged.update({name: saved[name] for name in torch_options.SCOPED if name in saved})
            merged[COUNTERS] = max(saved.get(COUNTERS, 0), new.get(COUNTERS, 0))
        elif part in ("pandas_options", "matplotlib"):  # these list only what is not the default
            merged = self._merge(label, saved or {}, base or {}, new or {})
        else:
            merged = self._merge(label, saved, base, new)
        if merged is None and part in ("excluded", "included", "kept"):
            merged = ()
        if merged is None or merged == saved:
            return
        self.notes += ambient.restore({part: merged}, parts=(part,))
        if part == "torch_options" and saved and {**merged, COUNTERS: 0} == {**saved, COUNTERS: 0}:
            return
        if label and (base is not None or part == "path"):  # otherwise the library was only imported
            self.kept.append(label)

    def _merge(self, label: str, saved: Any, base: Any, new: Any) -> Any:
        """Returns `saved` with the changes from `base` to `new`. Where both have changed, `saved` wins."""
        if base == new or saved == new:
            return saved
        if type(saved) is dict and type(new) is dict:
            base = base if type(base) is dict else {}
            merged = {key: saved.get(key, ABSENT) if key in (*torch_options.SCOPED, COUNTERS) else
                      self._merge(label, saved.get(key, ABSENT), base.get(key, ABSENT), new.get(key, ABSENT))
                      for key in saved | new}
            return {key: value for key, value in merged.items() if value is not ABSENT}
        if saved == base:
            return new
        if type(saved) is list and type(base) is list and type(new) is list and not label:  # warning filters
            added = [item for item in new if item not in base and item not in saved]
            return added + [item for item in saved if item in new or item not in base]
        if label:
            self.conflicts.append(label)
        return saved
