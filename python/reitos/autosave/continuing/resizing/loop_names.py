"""Reads from the source which variables and attributes the running loops may have changed.

A variable is known by its name, and an attribute or a constant key by its name after a dot. The owner of an
attribute is not known, so `meter.count += 1` stands for each `.count`.
"""

from __future__ import annotations

import ast
import collections
import linecache
import re
import sys
from collections.abc import Iterable, Iterator

from reitos.autosave.frames.call_stack import Level
from reitos.state.common.user_code import own_modules

MUTATOR = re.compile(r"append|extend|add|update|insert|pop|setdefault|\w*[^_]_")  # the last as in `mul_()`


def _name_of(node: ast.AST) -> str:
    match node:
        case ast.Name(name):
            return name
        case ast.Attribute(_, name) | ast.Subscript(_, ast.Constant(str(name))):
            return f".{name}"
        case ast.Subscript(container):
            return _name_of(container)
    return ""


def _list_changed(nodes: Iterable[ast.AST], is_running: bool) -> Iterator[str]:
    """Yields what the nodes change. A plain variable counts only in a running frame, whose own it is."""
    for node in nodes:
        match node:
            case ast.Global(names) | ast.Nonlocal(names):
                yield from names
            case ast.Call(ast.Attribute(owner, method)) if MUTATOR.fullmatch(method):
                yield _name_of(owner)
            case ast.Attribute(ctx=ast.Store()) | ast.Subscript(ctx=ast.Store()):
                yield _name_of(node)
            case ast.Name(name, ast.Store()) if is_running:
                yield name


def _list_read(nodes: Iterable[ast.AST]) -> set[str]:
    return {_name_of(node).lstrip(".") for node in nodes if isinstance(getattr(node, "ctx", None), ast.Load)}


def _list_settled(level: Level) -> list[ast.expr]:
    """Returns the targets that the set-up has just assigned on its way here, and so has given their values."""
    targets = []
    for parent, child in zip(level.path, level.path[1:], strict=False):
        block = getattr(parent, "body", None)
        for line in block[:block.index(child)] if type(block) is list and child in block else ():
            if isinstance(line, ast.Assign) and _name_of(line.targets[0]) not in _list_read(ast.walk(line)):
                targets += line.targets
    return targets


def list_restarted(level: Level, step_line: int) -> set[str]:
    """Returns the variables that were assigned for the level's loop alone, as the sums of a validation are."""
    *outer, own = (node.lineno for node in level.path if isinstance(node, (ast.For, ast.While)))
    start = step_line if step_line < own else max(outer, default=0)
    nodes = [node for target in _list_settled(level) if target.lineno > start for node in ast.walk(target)]
    return set(_list_changed(nodes, is_running=True))


class LoopNames:
    """`levels` are the frames of a set-up that has come to its loop."""

    def __init__(self, levels: list[Level]) -> None:
        self.of_frames: list[set[str]] = []  # what the loops change, by the names in each frame
        running: list[ast.AST] = []
        for level in levels:
            loops = [node for node in level.path if isinstance(node, (ast.For, ast.While))]
            scope = level.path[:1] if running else loops[:1]  # a loop repeats the functions that it calls
            settled = [node for target in _list_settled(level) for node in ast.walk(target)]
            given = [node for loop in loops if isinstance(loop, ast.For) for node in ast.walk(loop.target)]
            nodes = [node for root in scope for node in ast.walk(root)]
            start = loops[0].lineno if loops else level.frame.f_lineno
            given += (node for node in nodes if isinstance(node, ast.Name) and node.lineno < start)
            names = set(_list_changed(set(nodes).difference(settled, given), is_running=True))
            code = level.frame.f_code
            if self.of_frames:  # as in `best = train(model, best)`
                names |= self.of_frames[-1].intersection(code.co_varnames[:code.co_argcount])
            self.of_frames.append(names)
            running += nodes
        called = self._list_called(running, {level.frame.f_code.co_name for level in levels})
        self.anywhere = {*_list_changed(called, is_running=False),
                         *(name for names in self.of_frames for name in names if name.startswith("."))}

    @staticmethod
    def _list_called(running: list[ast.AST], skipped: set[str]) -> list[ast.AST]:
        """Returns the nodes of the user's functions that the loops name, or that only a library can call."""
        paths = [getattr(sys.modules.get(name), "__file__", None) for name in ("__main__", *own_modules)]
        nodes = [node for path in paths if path and path.endswith(".py")
                 for node in ast.walk(ast.parse("".join(linecache.getlines(path))))]
        functions = collections.defaultdict(list)
        for node in nodes:
            if isinstance(node, ast.FunctionDef) and node.name not in {"__init__", "__post_init__", *skipped}:
                functions[node.name].append(node)
        called: list[ast.AST] = []
        pending = [*_list_read(running), *(functions.keys() - _list_read(nodes))]
        for name in pending:
            body = [node for function in functions.pop(name, ()) for node in ast.walk(function)]
            called += body
            pending += _list_read(body)
        return called
