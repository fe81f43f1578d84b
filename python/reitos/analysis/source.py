"""Parses and compiles the source of cells without showing warnings or raising errors."""

from __future__ import annotations

import ast
import contextlib
import functools
import re
from typing import Any

from reitos.analysis import parsing
from reitos.analysis.own_warnings import ignoring_warnings


def compile_quietly(source: Any, mode: str = "exec", flags: int = 0) -> Any:
    """Returns None if `source` is not valid Python."""
    alone = parsing.exclusively() if flags & ast.PyCF_ONLY_AST else contextlib.nullcontext()
    try:
        with ignoring_warnings(), alone:
            return compile(source, "<cell>", mode, flags | ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return None


def parse(source: str | bytes) -> ast.Module | None:
    tree: ast.Module | None = compile_quietly(source, flags=ast.PyCF_ONLY_AST)
    return tree


def parse_cell(source: str) -> ast.Module:
    """The tree of a transformed cell, which is empty if that is not valid. It is shared; do not modify it."""
    return _parse_cell(source.rstrip("\n"))  # as in IPython's history


@functools.lru_cache(2)
def _parse_cell(source: str) -> ast.Module:
    return parse(source) or ast.Module([], [])


@functools.lru_cache(2)  # each cell is asked for twice
def compiled(source: str, change: ast.NodeTransformer | None = None) -> Any:
    """The code of a transformed cell, or None if it is not valid."""
    if change is None:
        return compile_quietly(source)
    tree = parse(source)
    return tree and compile_quietly(change.visit(tree))


def canonical_source(source: str) -> str:
    """Equal for cells that differ only in comments and layout."""
    tree = parse(source)
    if tree is None and not re.search(r"^\s*%%(?!time\b|capture|reitos)|\\\r?$", source, re.M):
        tree = parse(re.sub(r"(?m)^([ \t]*)([%!].*)", lambda m: f"{m[1]}_magic_{m[2].encode().hex()}", source))
    last_line = "".join([line for line in source.splitlines() if line.strip()[:1] not in ("", "#")][-1:])
    try:  # a final semicolon hides the cell's result
        return ast.dump(tree) + (last_line if ";" in last_line else "") if tree else source
    except RecursionError:
        return source
