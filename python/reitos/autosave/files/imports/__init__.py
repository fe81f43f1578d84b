"""Keeps a restore from repeating what the user's modules do to files (docs/internals/design.md).

A restore imports the user's modules again, and one of them may open its log with "w" or clear a folder. Such a
module runs in a Session, which shows it a private view of the files. This file only recognizes those imports,
so that a process which restores none does not load the rest of the package.
"""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import Callable, Iterator
from importlib.machinery import ModuleSpec, SourceFileLoader, SourcelessFileLoader
from types import ModuleType

from reitos.patches import import_hooks
from reitos.random_generators import GENERATORS
from reitos.state.common import native_files, user_code
from reitos.state.common.errors import capture_setting
from reitos.state.process import repeated_imports


def is_users(spec: ModuleSpec) -> bool:
    """Returns whether a module is Python code that belongs to no installed package."""
    if not isinstance(spec.loader, (SourceFileLoader, SourcelessFileLoader)) or not spec.origin:
        return False
    if not user_code.is_users_file(spec.origin):
        return False
    root = os.path.dirname(spec.origin)
    for _ in range(spec.name.count(".") + (spec.submodule_search_locations is not None)):
        root = os.path.dirname(root)
    return not user_code.is_installed(root)


def _is_diverted(name: str) -> bool:
    return repeated_imports.is_repeated(name) and not native_files.is_trial  # a trial diverts everything


@contextlib.contextmanager
def _keeping_generators() -> Iterator[None]:
    """Surrounds an import that follows its restore, and would otherwise seed the restored generators again."""
    generators = () if repeated_imports.is_restoring() else GENERATORS.values()
    states = [(generator, capture_setting(generator.image_key, generator.capture)) for generator in generators]
    try:
        yield
    finally:
        for generator, state in states:
            if state is not None:
                generator.restore(state)


def _execute(execute: Callable[[ModuleType], None], module: ModuleType) -> None:
    from reitos.autosave.files.imports import session
    name = module.__name__
    with _keeping_generators(), repeated_imports.restoring(is_lazy=True):
        session.current().run(execute, module)
    repeated_imports.note_imported(name)


def _wrap(spec: ModuleSpec) -> Callable[..., None] | None:
    return _execute if is_users(spec) else None


@functools.cache
def install() -> None:
    """Diverts the repeated imports of this process from now on."""
    import_hooks.before_search(repeated_imports.note_search)
    import_hooks.set_executor(_is_diverted, _wrap)
