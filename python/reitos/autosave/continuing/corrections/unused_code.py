"""Recognizes the edits to a module or a cell that cannot reach a running loop, and so need no consent.

Those are edits to comments and docstrings, and to plain top-level functions that nothing refers to. A library
may have called such a function by a name from a settings file, so the caller still runs the set-up again.
In doubt, an edit counts as one that reaches the loop.
"""

from __future__ import annotations

import ast
import gc
import re
import sys
from collections.abc import Iterable

from reitos.analysis.source import parse_cell
from reitos.autosave.continuing.corrections import edits
from reitos.state.process import modules

LOOKUP_FUNCTIONS = {"globals", "eval", "exec", "__import__"}  # these find a function by a computed name
CELL_LOOKUP_WORDS = LOOKUP_FUNCTIONS | {"locals", "vars", "__main__", "user_ns"}
LOOKUP_WORDS = re.compile(r"sys\.modules|import_module")


def _is_plain(node: ast.FunctionDef) -> bool:
    return not node.decorator_list and not node.name.startswith("__")


def _split(text: bytes) -> tuple[set[tuple[str, str]], list[str]]:
    """Returns dumps without docstrings: of the plain functions with their names, and of the other lines."""
    tree = ast.parse(text)
    for node in ast.walk(tree):
        if isinstance(node, (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)):
            node.body = [statement for statement in node.body if not edits.is_text(statement)]
    functions = set()
    others = []
    for node in tree.body:
        if isinstance(node, ast.FunctionDef) and _is_plain(node):
            functions.add((node.name, ast.dump(node)))
        else:
            others.append(ast.dump(node))
    return functions, others


def _may_refer_to(text: str, module_names: set[str], functions: set[str]) -> bool:
    """Returns whether the code names one of the functions, or may look it up, as getattr(module, name) does."""
    tree = parse_cell(text)
    nodes = list(ast.walk(tree))
    used = edits.names_in([tree])
    used.update(node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str))
    aliases = set(module_names)
    for node in nodes:
        if isinstance(node, ast.alias) and node.asname:
            used.add(node.name)
            if node.name.rpartition(".")[2] in aliases:
                aliases.add(node.asname)
    if used & functions or LOOKUP_WORDS.search(text):
        return True
    owners = {node.value for node in nodes if isinstance(node, ast.Attribute) and node.attr != "__dict__"}
    values = [node for node in nodes if node not in owners]
    if any(isinstance(node, ast.Attribute) and node.attr in aliases for node in values):
        return True
    return any(isinstance(node, ast.Name) and node.id in aliases | LOOKUP_FUNCTIONS for node in values)


def _is_held(module: str, name: str) -> bool:
    """Returns whether an object or variable has the function, other than under its own name in a module."""
    function = vars(sys.modules[module]).get(name)
    if function is None:
        return False
    for holder in gc.get_referrers(function):
        if holder is sys._getframe():
            continue
        if not isinstance(holder, dict):
            return True
        for key, value in holder.items():  # keys do not count, because our own tables have every function
            is_import = "__spec__" in holder and key == name
            if value is function and not is_import:
                return True
    return False


def is_out_of_reach(module: str, saved: bytes, sources: Iterable[str]) -> bool:
    """Returns whether no edit since the `saved` text can reach the loop. `sources` are the program's cells."""
    if not modules.known_texts(module):
        return False
    old_functions, old_others = _split(saved)
    new_functions, new_others = _split(modules.known_texts(module)[-1])
    if old_others != new_others:
        return False
    edited = {name for name, _ in old_functions ^ new_functions}
    if not edited:
        return True
    loaded = modules.sums().keys() & sys.modules.keys()
    exporters = {module} | {name for name in loaded if not edited.isdisjoint(vars(sys.modules[name]))}
    last_names = {name.rpartition(".")[2] for name in exporters}
    own = []
    for name in loaded:
        for data in modules.known_texts(name):
            text = data.decode(errors="replace")
            if name in exporters or not last_names.isdisjoint(re.findall(r"\w+", text)):
                own.append(text)
    if any(_may_refer_to(text, last_names, edited) for text in (*sources, *own)):
        return False
    return not any(_is_held(module, name) for name in edited)


def are_unused_functions(nodes: Iterable[ast.AST], sources: Iterable[str]) -> bool:
    """Returns whether a cell's statements only define plain functions that none of the `sources` mentions.

    It compares words, because a magic or a command may hold the call.
    """
    text = re.sub(r"\bdef\s+\w+|\.eval\b|__name__ *== *.__main__.", "", "\n".join(sources))
    words = set(re.findall(r"\w+", text))
    if words & CELL_LOOKUP_WORDS:
        return False
    return all(isinstance(node, ast.FunctionDef) and _is_plain(node) and node.name not in words
               for node in nodes)


def has_edited_functions(module: str, saved: bytes) -> bool:
    """Returns whether more than comments and docstrings differ from the `saved` text."""
    return _split(saved) != _split(modules.known_texts(module)[-1])
