"""Encodes variables in a worker process, and loads them into another worker's objects, as a savepoint does."""

from __future__ import annotations

import functools
import io
import os
import sys
import types
from typing import Any, NamedTuple

from reitos import _state
from reitos.autosave import NotResumable
from reitos.autosave.walk import graph, loading
from reitos.state.common import continue_options, user_code
from reitos.state.common.reflection import is_a
from reitos.state.common.restored import Report, missing_of
from reitos.state.common.user_code import MAIN_MODULES, own_modules
from reitos.state.objects import findings, gaps, placeholders
from reitos.state.process import secret_values
from reitos.wording.messages import message
from reitos.wording.stored_reasons import PART_PREFIX

IMAGE_MIB_MAX = 512
SPAWNED_MAIN = MAIN_MODULES[1]


class Image(NamedTuple):
    data: bytes
    gaps: list[str]  # the paths of the objects that were not saved, except for files and plumbing


@functools.cache
def find_namespace() -> dict[str, Any]:
    """Returns the globals of the script's functions. In a spawned process, `__main__` has only a copy."""
    namespace = vars(sys.modules["__main__"])
    if namespace.get("__name__") != SPAWNED_MAIN:
        return namespace
    for value in namespace.values():
        for function in vars(value).values() if is_a(value, type) else (value,):
            if type(function) is types.FunctionType and function.__globals__.get("__name__") == SPAWNED_MAIN:
                return function.__globals__
    return namespace


def find_own_modules(library_folders: set[str]) -> None:
    """Notes which modules are the user's. `library_folders` is sys.path as the parent had it at its start."""
    user_code.library_folders = library_folders
    if find_namespace().get("__name__") == SPAWNED_MAIN:
        own_modules.add(SPAWNED_MAIN)
    own_modules.update(name for name in list(sys.modules) if user_code.is_beside(name))


def _may_have_state(gap: findings.Gap) -> bool:
    return not is_a(gap.trail[-1], io.IOBase) and not any(map(gaps.is_plumbing, gap.trail))


def encode(variables: dict[str, Any], ambient: dict[str, Any]) -> Image:
    """Raises NotResumable if a variable is not saved, or would be loaded inexactly."""
    with (open(_state.memory_file("reitos-worker"), "rb") as file, placeholders.keeping_gaps(),
          findings.collecting() as found):
        secrets = secret_values.Concealer(find_namespace()).option()
        options = {"globals": find_namespace(), "ambient": ambient, "lost": {}, "secrets": secrets}
        report = _state.encode(variables, file.fileno(), options)
        for name, why in missing_of(Report(report)).items():
            raise NotResumable(message("worker-variable-unsaved", name=name, why=why))
        if found.inexact and continue_options.INEXACT not in continue_options.chosen():
            raise NotResumable(next(iter(found.inexact.values()))[1])
        if os.fstat(file.fileno()).st_size > IMAGE_MIB_MAX << 20:
            raise NotResumable(message("worker-too-large", size=IMAGE_MIB_MAX))
        paths = [gap.why.partition(": ")[0].removeprefix(PART_PREFIX)
                 for listed in found.gaps.values() for gap in listed if _may_have_state(gap)]
        file.seek(0)
        return Image(file.read(), paths)


def load(data: bytes, live: dict[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Loads an image into the live objects. Returns the variables' new values, and the ambient state."""
    saved = graph.read(data, namespace=find_namespace())
    for name, why in saved.missing.items():
        raise NotResumable(message("worker-variable-unloaded", name=name, why=why))
    return loading.load_into(saved, live, find_namespace()), saved.ambient
