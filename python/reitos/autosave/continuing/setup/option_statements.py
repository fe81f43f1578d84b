"""Finds the statements of a set-up that hand a value to a library as a whole, and names them in the plan.

    cv2.setNumThreads(n)
    decimal.getcontext().prec = digits
    if args.lenient: ImageFile.LOAD_TRUNCATED_IMAGES = True

Changing the variable does not reach the library. library_options.py carries over the options that it can read,
but nothing tells which statement has set them. Every such statement that reads a changed value gets a line.
"""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from reitos.autosave.continuing.merge.doubts import shown
from reitos.autosave.continuing.merge.statements import Path, Statement, read_paths, variables_in
from reitos.autosave.planning.changes import Change, Kind, Verdict, words_in
from reitos.state.common.user_code import is_own_module, own_modules
from reitos.wording.messages import message

SETTER = re.compile(r"(.*\.)?((set|use|enable|disable)\w*|\w*(seed\w*|[cC]onfig(ure)?|_limits?)|rc|chdir|umask"
                    r"|filterwarnings|simplefilter|(config|rcParams)\.update)")
SETTING_MAGIC = re.compile(r"get_ipython\(\)\.run_line_magic\('(env|set_env|cd)'")
OPTION_HOLDERS = {("decimal", "Context"), ("matplotlib", "RcParams")}


@dataclass
class OptionStatement:
    text: str
    option: str  # the part that it assigns, or the function that it calls
    reads: set[Path]  # the program's values in it, and in the conditions under which it runs
    is_edited: bool = False  # in a cell that has not run since

    def reads_any(self, words: set[str]) -> bool:
        """Returns whether it reads a variable, attribute or item that has one of these names."""
        return any(path[-1] in words for path in self.reads)


def _is_library(value: Any) -> bool:
    """Returns whether a value is a library's module, function, class or table of options."""
    if inspect.ismodule(value):
        return value.__name__ not in own_modules
    if inspect.isroutine(value) or inspect.isclass(value):
        return not is_own_module(getattr(value, "__module__", None))
    return (type(value).__module__, type(value).__name__) in OPTION_HOLDERS


def _target_of(node: ast.AST) -> ast.expr | None:
    """Returns the part that a statement assigns, or the setter that it calls, or None."""
    if isinstance(node, ast.Assign) and not isinstance(node.targets[0], ast.Name):
        return node.targets[0]
    if not isinstance(node, ast.Expr) or not isinstance(node.value, ast.Call):
        return None
    if SETTER.fullmatch(ast.unparse(node.value.func)):
        return node.value.func
    return None


def is_only_setting(statement: Statement) -> bool:
    """Returns whether a statement has no other purpose than to set a value or an option."""
    if statement.only_sets or _target_of(statement.node):
        return True
    return bool(SETTING_MAGIC.match(statement.text))


def _first_variable(target: ast.expr) -> str:
    """Returns "a" for `a.b().c`, and "" for an expression that starts with no variable."""
    while isinstance(target, (ast.Attribute, ast.Subscript, ast.Call)):
        target = target.func if isinstance(target, ast.Call) else target.value
    return str(getattr(target, "id", ""))


def find(nodes: Iterable[ast.AST], namespace: dict[str, Any],
         conditions: tuple[ast.AST, ...] = ()) -> Iterator[OptionStatement]:
    """Yields the statements among and inside these nodes that set an option. `namespace` has their globals."""
    for node in nodes:
        target = _target_of(node)
        if target and _is_library(namespace.get(_first_variable(target))):
            reads = {path for part in (node, *conditions) for path in read_paths(part)
                     if not _is_library(namespace.get(path[0]))}
            yield OptionStatement(ast.unparse(node), ast.unparse(target), reads)
        elif isinstance(node, ast.If):
            yield from find(node.body + node.orelse, namespace, (*conditions, node.test))
        elif not isinstance(node, ast.expr):
            yield from find(ast.iter_child_nodes(node), namespace, conditions)


def lines(found: Iterable[OptionStatement], changes: list[Change]) -> list[Change]:
    """Returns a line for each statement that is edited or reads one of the `changes`, and is not among them."""
    names = {change.name for change in changes}
    words = words_in(changes)
    added = {}
    for each in found:
        name = shown("", each.text)
        if name in names or name.startswith("os.environ"):  # effects.py has the lines for those
            continue
        if each.is_edited or each.reads_any(words) or names & variables_in(each.reads):
            added[name] = Change(Kind.SETTING, name, Verdict.CONFIRM, note=message("library-has-old-value"))
    return list(added.values())
