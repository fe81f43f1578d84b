"""What the text of a statement shows about the variables that it reads, assigns and changes.

A *path* names a variable or a part of one: `config["lr"]` is ("config", "lr"). The key ANY stands for parts
that the text does not name, so `samples.remove(3)` changes ("samples", ANY).
"""

from __future__ import annotations

import ast
import functools
import re
import textwrap
from collections.abc import Iterable, Iterator

from reitos.autosave.merge.loop_code import parse, source_of, stored_by
from reitos.state.common.host import Host
from reitos.state.frames.syntax import walk_scope

Path = tuple[str, ...]

ANY = "*"
DEFINITIONS = ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef
ASSIGNMENTS = ast.Assign, ast.AnnAssign, ast.AugAssign
TRANSPARENT_MAGICS = "time", "capture"
# Methods that are called in order to change their object. PyTorch ends their names with an underscore.
EDITING_METHOD = re.compile(r"append|extend|insert|remove|pop\w*|clear|update|add(_\w+)?|discard|sort|reverse"
                            r"|fill|assign\w*|set_\w+|setdefault|load_\w+|remove_\w+|(un)?freeze\w*|\w*[a-z]_")
TRAINING_CALL = re.compile(r"backward|step|fit|fit_one_cycle|fine_tune|apply_gradients|learn"
                           r"|train(ing)?(_(model|loop|step|epochs?|one_epoch|on_batch))?")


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


def overlap(first: Path, second: Path) -> bool:
    """Returns whether one path may lie inside the other."""
    return all(a == b or ANY in (a, b) for a, b in zip(first, second, strict=False))


def called_name(call: ast.Call) -> str:
    """Returns the name of the called function or method, or "" if it has none."""
    return str(getattr(call.func, "attr", getattr(call.func, "id", "")))


def is_training(call: ast.Call) -> bool:
    """Returns whether a call has the name of one that trains a model."""
    return bool(TRAINING_CALL.fullmatch(called_name(call)))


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
    for part in parts:
        yield from (path for path in read_paths(part) if path[0] not in own)


def _edited_object(node: ast.AST) -> Path:
    """Returns the part that a node sets, deletes or edits with a method, or ()."""
    if isinstance(node, (ast.Attribute, ast.Subscript)) and not isinstance(node.ctx, ast.Load):
        return path_of(node)
    if not isinstance(node, ast.Call):
        return ()
    holder: Path = ()
    if called_name(node) in ("setattr", "set_value", "shuffle") and node.args:
        holder = path_of(node.args[0])
    elif isinstance(node.func, ast.Attribute):
        if EDITING_METHOD.fullmatch(node.func.attr) or any(each.arg == "inplace" for each in node.keywords):
            holder = path_of(node.func.value)
    return (*holder, ANY) if holder else ()


class Statement:
    """A statement, or the expression in the header of a running loop."""

    def __init__(self, node: ast.AST) -> None:
        self.node = node
        self.text = source_of(node)
        self.binds = stored_by([node])
        self.reads = set(read_paths(node))
        self.calls = [part for part in walk_scope(node) if isinstance(part, ast.Call)]
        self.is_code = isinstance(node, (*DEFINITIONS, ast.Import, ast.ImportFrom))

    @functools.cached_property
    def edits(self) -> set[Path]:
        """The parts that it changes on purpose. Editing an item in a `for` loop edits what the loop is over."""
        found = set(filter(None, map(_edited_object, walk_scope(self.node))))
        loops = [node for node in walk_scope(self.node) if isinstance(node, ast.For)]
        for loop in reversed(loops):
            if stored_by([loop.target]) & variables_in(found):
                found.update((*path, ANY) for path in read_paths(loop.iter))
        items = stored_by(loop.target for loop in loops)
        return {path for path in found if path[0] not in items}

    @functools.cached_property
    def targets(self) -> set[Path]:
        """All that it may assign or change, including the object in `model.compile(...)`."""
        found = self.edits | {(name,) for name in self.binds}
        for node in walk_scope(self.node):
            if isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):
                if holder := path_of(node.value.func)[:-1]:
                    found.add((*holder, ANY))
        return found

    @functools.cached_property
    def words(self) -> set[str]:
        """All variables that it mentions, also in the functions that it defines."""
        return {node.id for node in ast.walk(self.node) if isinstance(node, ast.Name)}

    @property
    def names(self) -> set[str]:
        """The variables that must exist before it runs."""
        return variables_in(self.reads | self.edits)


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
