"""What a statement may read and change, according to its syntax. This only serves to choose what to run.

A *path* names a variable or a part of one: `config["lr"]` is ("config", "lr"). The key ANY stands for a
computed one, as in `samples[index]`.
"""

from __future__ import annotations

import ast
import textwrap
from collections.abc import Iterable, Iterator
from typing import Any

from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.autosave.continuing.merge.loop_code import parse, source_of, stored_by
from reitos.state.common.host import Host
from reitos.state.frames.syntax import called_name, walk_scope

Path = tuple[str, ...]

ANY = "*"
DEFINITIONS = ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef
TRANSPARENT_MAGICS = "time", "capture"


def path_of(node: ast.AST) -> Path:
    """Returns the path of an expression, or () if the expression does not start with a variable."""
    if isinstance(node, ast.Name):
        return (node.id,)
    if isinstance(node, ast.Attribute):
        key = node.attr
    elif isinstance(node, ast.Subscript):
        key = str(node.slice.value) if isinstance(node.slice, ast.Constant) else ANY
    else:
        return ()
    holder = path_of(node.value)
    return (*holder, key) if holder else ()


def path_of_field(field: FieldPath) -> Path:
    """Returns the path by which source text would reach an observed field."""
    return tuple(map(str, field.public().names))


def overlap(first: Iterable[Path], second: Iterable[Path]) -> bool:
    """Returns whether a path of either set may lie inside one of the other."""
    return any(all(a == b or ANY in (a, b) for a, b in zip(one, other, strict=False))
               for one in first for other in second)


def _evaluated_parts(node: ast.AST) -> Iterable[ast.AST]:
    """Returns the children of a node, without the body of a `def`."""
    if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
        return [*node.decorator_list, node.args]
    return ast.iter_child_nodes(node)


def read_paths(node: ast.AST) -> Iterator[Path]:
    """Yields what a node reads when it runs. A method may read all of its object."""
    if isinstance(node, ast.AugAssign) and path_of(node.target):
        yield path_of(node.target)
    parts = _evaluated_parts(node)
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
        parts = [node.func.value, *node.args, *node.keywords]
    elif path := path_of(node):
        if isinstance(getattr(node, "ctx", None), ast.Load):
            yield path
        parts = [part.slice for part in ast.walk(node) if isinstance(part, ast.Subscript)]
    own = stored_by(each.target for each in getattr(node, "generators", ()))
    if isinstance(node, ast.For):
        own = stored_by([node.target])
    for part in parts:
        yield from (path for path in read_paths(part) if path[0] not in own)


class Statement:
    """A statement, or the expression in the header of a running loop."""

    def __init__(self, node: Any) -> None:
        parts = list(walk_scope(node))
        self.node = node
        self.text = source_of(node)
        self.is_code = isinstance(node, (*DEFINITIONS, ast.Import, ast.ImportFrom))
        self.calls = [part for part in parts if isinstance(part, ast.Call)]
        self.words = {part.id for part in ast.walk(node) if isinstance(part, ast.Name)}  # also in its functions
        self.reads = set(read_paths(node))
        self.binds = stored_by([node])
        self.stores: set[Path] = {(name,) for name in self.binds}  # with the attributes and items that it sets
        self.receivers: set[Path] = set()  # the objects whose methods it calls for their effect
        arguments: set[Path] = set()
        for part in reversed(parts):
            if isinstance(part, (ast.Attribute, ast.Subscript)) and not isinstance(part.ctx, ast.Load):
                self.stores.add(path_of(part))
            elif isinstance(part, ast.Expr) and isinstance(part.value, ast.Call):
                self.receivers.add(path_of(part.value.func)[:-1])
                arguments.update(map(path_of, part.value.args))
            elif isinstance(part, ast.For):
                holders = variables_in(path for path in self.stores if len(path) > 1)
                if holders & stored_by([part.target]):  # setting a part of an item changes what has the item
                    self.stores.update((*path, ANY) for path in read_paths(part.iter))
        self.stores.discard(())
        self.receivers.discard(())
        self.targets = (self.stores | self.receivers | arguments) - {()}  # all that it may change

    @property
    def names(self) -> set[str]:
        """The variables that must exist before it runs."""
        return variables_in(self.reads) | (variables_in(self.stores) - self.binds)

    @property
    def only_sets(self) -> bool:
        """Whether it is a definition, or sets values without using any other, as `rate /= 2` does."""
        if self.is_code:
            return True
        if self.calls or not isinstance(self.node, (ast.Assign, ast.AnnAssign, ast.AugAssign, ast.Delete)):
            return False
        return variables_in(self.reads) <= variables_in(self.stores)


def variables_in(paths: Iterable[Path]) -> set[str]:
    """Returns the variables with which the paths start."""
    return {path[0] for path in paths}


def _magic_body(node: ast.stmt) -> str | None:
    """Returns the code that a magic such as %%time runs in the notebook's namespace, or None."""
    call = getattr(node, "value", None)
    if not isinstance(node, ast.Expr) or not isinstance(call, ast.Call):
        return None
    if called_name(call) not in ("run_cell_magic", "run_line_magic"):
        return None
    words = [getattr(argument, "value", None) for argument in call.args]
    if words and words[0] in TRANSPARENT_MAGICS:
        return textwrap.dedent(str(words[-1]))
    return None


def _separated(node: ast.stmt) -> list[ast.stmt]:
    """Returns `a, b = 1, 2` as two statements, so that an edit of one value leaves the other unchanged."""
    if isinstance(node, ast.Import):
        return [ast.Import([alias]) for alias in node.names]
    if isinstance(node, ast.ImportFrom):
        return [ast.ImportFrom(node.module, [alias], node.level) for alias in node.names]
    if not isinstance(node, ast.Assign) or len(node.targets) != 1:
        return [node]
    target = node.targets[0]
    if not isinstance(target, ast.Tuple) or not isinstance(node.value, ast.Tuple):
        return [node]
    if len(target.elts) != len(node.value.elts):
        return [node]
    if any(isinstance(part, ast.Starred) for part in target.elts + node.value.elts):
        return [node]
    assigned = {part.id for part in ast.walk(target) if isinstance(part, ast.Name)}
    if assigned & variables_in(read_paths(node.value)):
        return [node]
    return [ast.copy_location(ast.Assign([left], right), node)
            for left, right in zip(target.elts, node.value.elts, strict=True)]


def of_cell(source: str, host: Host) -> list[Statement]:
    """Returns the top-level statements of a cell, including those under %%time and %%capture."""
    found: list[Statement] = []
    for node in parse(source, host):
        body = _magic_body(node)
        if body is None:
            found += map(Statement, _separated(node))
        else:
            found += of_cell(body, host)
    return found
