"""Observes imports. A module outside the installed packages is local, and is identified by its syntax tree."""

from __future__ import annotations

import ast
import contextlib
import functools
import importlib.metadata
import sys
from dataclasses import dataclass
from importlib.machinery import FileFinder, SourceFileLoader
from types import CodeType, FunctionType, ModuleType
from typing import Any

from reitos.analysis.cell import DEFINITIONS
from reitos.analysis.code import Facts, analyze_code
from reitos.analysis.names import NAMESPACE_ATTRIBUTES
from reitos.analysis.source import parse
from reitos.audit import events
from reitos.audit.cache import digest
from reitos.audit.import_searches import find_spec_narrowly, narrow_metadata_searches
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.state.common.user_code import own_modules
from reitos.state.process import modules

IMPORTS = Patch("importlib's FileFinder.find_spec, SourceFileLoader.get_code",
                "Under reitos repeat, records the user's modules and bypasses their cached bytecode.")


@dataclass
class LocalModule:
    name: str
    token: str
    may_patch: bool  # importing it may change other modules
    top_level: CodeType  # its code without the bodies of functions and classes


def may_patch_others(tree: ast.Module) -> bool:
    """Whether the module's top level calls something for its effect, or assigns to an attribute or item."""
    nodes: list[ast.AST] = list(tree.body)
    for node in nodes:
        if isinstance(node, DEFINITIONS) or (isinstance(node, ast.If) and "__main__" in ast.dump(node.test)):
            continue
        if isinstance(node, ast.Expr) and not isinstance(node.value, ast.Constant):
            return True
        if isinstance(node, (ast.Attribute, ast.Subscript)) and not isinstance(node.ctx, ast.Load):
            return True
        nodes += ast.iter_child_nodes(node)
    return False


class ImportAudit:
    def __init__(self, libraries: tuple[str, ...]) -> None:
        self.sources: dict[str, CodeType] = {}  # of all local modules, by path
        self.searched: set[str] = set()  # top-level names, whether or not they were found
        self.distributions: set[str] = set()  # whose metadata was requested
        self._loaded: list[LocalModule] = []
        find_spec, get_code = FileFinder.find_spec, SourceFileLoader.get_code

        def find_without_listing(finder: FileFinder, name: str, target: Any = None) -> Any:
            if f"{finder.path}/".startswith(libraries):
                self.searched.add(name.partition(".")[0])
                return find_spec(finder, name, target)
            return find_spec_narrowly(finder, name, target)

        def compile_local(loader: SourceFileLoader, name: str) -> CodeType | None:
            """Bypasses cached bytecode, which misses an edit that keeps the size and the second."""
            if str(loader.path).startswith(libraries) or events.is_ignored(str(loader.path)):
                return get_code(loader, name)
            source = loader.get_data(loader.path)
            code = self.sources[str(loader.path)] = loader.source_to_code(source, loader.path)
            tree = parse(source)
            assert tree is not None, "it has just been compiled"
            top_level = code.replace(
                co_consts=tuple(None if isinstance(c, CodeType) else c for c in code.co_consts)
            )
            self._loaded.append(
                LocalModule(name, digest(name, ast.dump(tree)), may_patch_others(tree), top_level)
            )
            return code

        IMPORTS.replace(FileFinder, "find_spec", find_without_listing)
        IMPORTS.replace(SourceFileLoader, "get_code", compile_local)
        watch = functools.partial(narrow_metadata_searches, on_search=self.distributions.add)
        watch(importlib.metadata)
        import_hooks.when_imported("importlib_metadata", watch)

    def has_loaded(self) -> bool:
        """Returns whether take_loaded() has something to return."""
        return bool(self._loaded)

    def take_loaded(self) -> list[LocalModule]:
        """The local modules loaded since the last call. Their variables are tracked from now on."""
        loaded, self._loaded = self._loaded, []
        for module in loaded:
            if module.name in sys.modules:
                modules.start.own[module.name] = sys.modules[module.name]
                own_modules.add(module.name)
        return loaded

    def find_function_state(self) -> dict[str, tuple[object, str]]:
        """Closures and mutable defaults in local modules, which reitos.state.process.modules does not collect.

        Maps a name for each to the object and attribute that hold it.
        """
        found: dict[str, tuple[object, str]] = {}
        todo = [
            (f"{name}.{attribute}", value)
            for name, module in sorted(modules.start.own.items())
            for attribute, value in vars(module).items()
            if modules.by_reference(value) and not isinstance(value, ModuleType) and value.__module__ == name
        ]
        todo += [
            (f"{name}.{attribute}", value)
            for name, owner in todo
            if isinstance(owner, type)
            for attribute, value in vars(owner).items()
        ]
        seen = set()
        for name, function in todo:
            if (
                type(function) is not FunctionType
                or function in seen
                or (function.__code__.co_filename not in self.sources)
            ):
                continue
            seen.add(function)
            for attribute, values in (
                ("__defaults__", function.__defaults__ or ()),
                ("__kwdefaults__", (function.__kwdefaults__ or {}).values()),
            ):
                if any(type(value).__hash__ is None for value in values):
                    found[f"{name} {attribute}"] = function, attribute
            for variable, cell in zip(function.__code__.co_freevars, function.__closure__ or ()):
                with contextlib.suppress(ValueError):  # it is not assigned yet
                    if isinstance(cell.cell_contents, (FunctionType, type)):
                        todo.append((f"{name} {variable}", cell.cell_contents))
                    else:
                        found[f"{name} {variable}"] = cell, "cell_contents"
        return found

    def analyze_sources(self, words: set[str]) -> Facts:
        """Facts about the local functions and classes that `words` lead to."""
        facts = Facts()
        waiting = [
            constant
            for code in self.sources.values()
            for constant in code.co_consts
            if isinstance(constant, CodeType)
        ]
        while reached := [code for code in waiting if code.co_name in words or code.co_name in facts.words]:
            for code in reached:
                waiting.remove(code)
                facts.add(analyze_code(code))
        facts.reads, facts.may_assign = set(), set()  # they are the module's globals, not the notebook's
        facts.reads_all = bool(facts.words & NAMESPACE_ATTRIBUTES)
        return facts
