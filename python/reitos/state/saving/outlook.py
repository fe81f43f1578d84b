"""Estimates how long the next cell will run, so that no earlier cell stays unsaved behind a long one.

Once a cell has started, the state before it cannot be captured any more: the cell may change it, or stay in
native code. Whether to share a save with a cell (coalesce.py) must therefore be decided before it starts.

The cell's last run decides if there is one, and otherwise its code. No code of the notebook is called. A wrong
estimate costs a save, or leaves earlier cells unsaved until the cell ends. A restore then names those cells.
"""

from __future__ import annotations

import ast
import dis
import enum
import re
import types
from collections.abc import Iterable
from typing import Any

from reitos.analysis.names import codes
from reitos.analysis.source import parse
from reitos.state.common.host import Host
from reitos.state.common.reflection import DICT, MRO, is_a
from reitos.state.common.user_code import MAIN_MODULES
from reitos.state.saving.effects import SOURCE_MAX

SOURCES_MAX = 4096  # whose last run is remembered
QUICK_FUNCTIONS = {"abs", "bool", "dict", "dir", "float", "format", "id", "int", "isinstance", "len", "print",
                   "range", "repr", "round", "str", "type"}
CONTAINERS = list, dict, set, tuple, str  # whose methods are quick
# The names of functions that usually train, search, wait or run another program.
LONG_NAME = re.compile(r"(?!train_test_split)(fit|train|finetune|learn|optimize|minimize|tune|solve|simulate"
                       r"|evaluate|generate|cross_val\w*|main|run|launch|sleep|wait|input|system|getoutput)"
                       r"(_\w+)?")
MAGIC_CALLS = {"run_line_magic", "run_cell_magic"}
WRAPPING_MAGICS = {"time", "capture", "reitos", "prun"}  # their last argument is the code that runs
LONG_MAGICS = {"run", "timeit", "bash", "sh", "script", "python", "python3", "sx", "system", "pip", "conda"}
JUMPS = {*dis.hasjrel, *dis.hasjabs}


class Outlook(enum.IntEnum):
    QUICK = 0
    UNKNOWN = 1  # it calls a library
    LONG = 2


def _has_loop(code: types.CodeType) -> bool:
    """Returns whether a function has a loop statement. One that only a comprehension needs does not count."""
    in_comprehension = False
    for step in dis.get_instructions(code):
        if step.opname in ("LIST_APPEND", "SET_ADD", "MAP_ADD"):
            in_comprehension = True
        elif step.opcode in JUMPS and step.argval < step.offset and "NO_INTERRUPT" not in step.opname:
            if not in_comprehension:
                return True
            in_comprehension = False
    return False


def _computes(statements: list[ast.stmt]) -> bool:
    nodes = (node for statement in statements for node in ast.walk(statement))
    return any(isinstance(node, (ast.BinOp, ast.AugAssign, ast.For)) for node in nodes)


class _Reader:
    """Judges the code of one cell, with the notebook's functions that it calls."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._namespace = host.namespace
        self._definitions: dict[str, ast.FunctionDef] = {}  # in the cell, until they are judged
        self._seen: set[types.CodeType] = set()

    def judge_source(self, source: str) -> Outlook:
        tree = parse(self._host.to_python(source))
        return self._judge_all(tree.body) if tree else Outlook.QUICK

    def _judge_all(self, nodes: Iterable[ast.AST]) -> Outlook:
        return max(map(self._judge, nodes), default=Outlook.QUICK)

    def _judge(self, node: ast.AST) -> Outlook:
        if isinstance(node, ast.FunctionDef):
            self._definitions[node.name] = node
            return Outlook.QUICK
        if isinstance(node, (ast.AsyncFunctionDef, ast.Lambda)):
            return Outlook.QUICK
        if isinstance(node, (ast.While, ast.AsyncFor, ast.Await)):
            return Outlook.LONG
        if isinstance(node, ast.For):
            only_inspects = self._judge_all(node.body) is Outlook.QUICK and not _computes(node.body)
            return max(Outlook.UNKNOWN, self._judge(node.iter)) if only_inspects else Outlook.LONG
        inner = self._judge_all(ast.iter_child_nodes(node))
        if isinstance(node, ast.Call):
            return max(inner, self._judge_call(node))
        if isinstance(node, (ast.comprehension, ast.MatMult)):
            return max(inner, Outlook.UNKNOWN)
        return inner

    def _judge_call(self, call: ast.Call) -> Outlook:
        callee = call.func
        if isinstance(callee, ast.Name):
            return self._judge_function(callee.id)
        if not isinstance(callee, ast.Attribute):
            return Outlook.UNKNOWN
        if callee.attr in MAGIC_CALLS:
            return self._judge_magic(call)
        if LONG_NAME.fullmatch(callee.attr):
            return Outlook.LONG
        if not isinstance(callee.value, ast.Name):
            return Outlook.UNKNOWN
        owner = type(self._namespace.get(callee.value.id))
        if any(owner is container for container in CONTAINERS):
            return Outlook.QUICK
        methods = (DICT(base).get(callee.attr) for base in MRO(owner))
        return Outlook.LONG if any(map(self._is_long_function, methods)) else Outlook.UNKNOWN

    def _judge_function(self, name: str) -> Outlook:
        if LONG_NAME.fullmatch(name):
            return Outlook.LONG
        if definition := self._definitions.pop(name, None):
            return self._judge_all(definition.body)
        if name not in self._namespace:
            return Outlook.QUICK if name in QUICK_FUNCTIONS else Outlook.UNKNOWN
        return Outlook.LONG if self._is_long_function(self._namespace[name]) else Outlook.UNKNOWN

    def _judge_magic(self, call: ast.Call) -> Outlook:
        words = [str(argument.value) for argument in call.args if isinstance(argument, ast.Constant)]
        if len(words) < 2:
            return Outlook.UNKNOWN
        if words[0] in WRAPPING_MAGICS:
            return self.judge_source(words[-1])
        return Outlook.LONG if words[0] in LONG_MAGICS else Outlook.UNKNOWN

    def _is_long_function(self, value: Any) -> bool:
        """Returns whether it is a function of the notebook that has a loop or a long call, or reaches one."""
        if not is_a(value, types.FunctionType) or value.__code__ in self._seen:
            return False
        if value.__module__ not in MAIN_MODULES:
            return False
        self._seen.add(value.__code__)
        names = {name for code in codes(value.__code__) for name in code.co_names}
        if _has_loop(value.__code__) or any(map(LONG_NAME.fullmatch, names)):
            return True
        reached = [vars(value).get("__wrapped__"), *map(self._namespace.get, names)]
        return any(map(self._is_long_function, reached))


class Forecaster:
    """Remembers how long the cells of one kernel have run, and estimates that of the next."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._seconds: dict[int, float] = {}  # of each cell's last run, by the hash of its source
        self._repeatable: set[int] = set()  # those that have succeeded since the last new cell

    def note_run(self, source: str, seconds: float, succeeded: bool) -> None:
        key = hash(source)
        if key not in self._seconds:  # a new or edited cell may give others more work, as with `epochs = 90`
            self._repeatable.clear()
            if len(self._seconds) >= SOURCES_MAX:
                self._seconds.clear()
        self._seconds[key] = seconds
        if succeeded:
            self._repeatable.add(key)
        else:
            self._repeatable.discard(key)

    def predict(self, source: str, long_s: float) -> Outlook:
        """Returns whether the cell will run for `long_s` seconds or more."""
        key = hash(source)
        if self._seconds.get(key, 0) >= long_s:
            return Outlook.LONG
        if key in self._repeatable:
            return Outlook.QUICK
        if len(source) > SOURCE_MAX:
            return Outlook.UNKNOWN
        try:
            return _Reader(self._host).judge_source(source)
        except Exception:  # an input transformer may raise anything, which IPython reports when the cell runs
            return Outlook.UNKNOWN
