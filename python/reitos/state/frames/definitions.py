"""Finds the source of a function, checks it against the running code, and compiles variants of it."""

from __future__ import annotations
import __future__

import ast
import bisect
import collections
import contextlib
import functools
import inspect
import linecache
import os
import re
import tokenize
import types
import warnings
from collections.abc import Sequence

from reitos.analysis.names import codes
from reitos.state.frames import NotResumable
from reitos.state.frames.code_map import CodeMap, disassemble
from reitos.state.frames.syntax import Body, clone, located, replaced, walk_scope

CACHED = 256  # functions
INNER_NAME = "<function>"
MANGLED = re.compile(r"_([^\W_]\w*?)(__\w+)")

_unnamed_sources: collections.deque[str] = collections.deque(maxlen=64)


def compile_quietly(tree: ast.Module, like: types.CodeType, flags: int = 0) -> types.CodeType:
    flags |= like.co_flags & __future__.annotations.compiler_flag
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # the first compilation has shown them
        code: types.CodeType = compile(tree, like.co_filename, "exec", flags, dont_inherit=True)
    return code


def parameters(names: Sequence[str]) -> ast.arguments:
    return ast.arguments([], [ast.arg(name) for name in names], None, [], [], None, [])


def behaviour(code: types.CodeType, with_inner: bool = True) -> list[object]:
    """Its instructions, without the differences that come from the code around the function.

    with_inner: also those of the named functions and classes that it defines.
    """
    instructions = [item for item in disassemble(code) if item.name not in ("NOP", "PUSH_NULL")]
    starts = [item.start for item in instructions]
    found: list[object] = []
    for item in instructions:
        argument = item.argument
        if item.is_jump:
            argument = bisect.bisect_left(starts, argument)
        elif isinstance(argument, types.CodeType):
            argument = behaviour(argument, with_inner) if with_inner or argument.co_name[0] == "<" else None
        elif isinstance(argument, str):
            argument = argument.rpartition("<locals>.")[2]
        elif not isinstance(argument, frozenset):
            argument = repr(argument)
        found.append((item.name.replace("LOAD_METHOD", "LOAD_ATTR").replace("_BORROW", ""), argument))
    return found


def _requalified(code: types.CodeType, name: str) -> types.CodeType:
    """Gives nested functions and classes the qualified names that they have in the original."""
    def rename(value: object) -> object:
        if isinstance(value, types.CodeType):
            return _requalified(value, name)
        if isinstance(value, str) and f"<locals>.{INNER_NAME}" in value:
            return name + value.partition(INNER_NAME)[2]
        return value

    changes: dict[str, object] = {"co_consts": tuple(map(rename, code.co_consts))}
    if hasattr(code, "co_qualname"):
        changes["co_qualname"] = rename(code.co_qualname)
    return code.replace(**changes)  # type: ignore[arg-type]


class Definition:
    """`text` is the `def` statement of `code`. Raises SyntaxError if it is none."""

    def __init__(self, code: types.CodeType, text: str) -> None:
        self.code, self.text = code, text
        header = "if 1:\n" * text[:1].isspace()  # dedenting would change columns and string literals
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(header + text)
        ast.increment_lineno(tree, code.co_firstlineno - 1 - bool(header))
        node = next((node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)), None)
        if node is None:
            raise SyntaxError("not a function definition")
        self.node = node
        self.body = Body(node.body)

    @functools.cached_property
    def _class_name(self) -> str:
        """The name with which the compiler has mangled private names."""
        words = set(re.findall(r"\w+", self.text))
        for code in codes(self.code):
            for name in (*code.co_names, *code.co_varnames, *code.co_cellvars, *code.co_freevars):
                if name not in words and (match := MANGLED.fullmatch(name)):
                    return match[1]
        return "_"

    @functools.cached_property
    def variables(self) -> list[str]:
        """Its own local variables. From Python 3.12, the code also lists those of its comprehensions."""
        body = clone(self.body.root)
        for node in walk_scope(body):
            if isinstance(node, ast.comprehension):
                node.target = ast.Tuple([], ast.Store())
        code = self._compile_original(body.body)
        own = {*code.co_varnames, *code.co_cellvars}
        return [name for name in dict.fromkeys(self.code.co_varnames + self.code.co_cellvars) if name in own]

    def compile(self, arguments: ast.arguments, free: Sequence[str], body: list[ast.stmt]) -> types.CodeType:
        inner = replaced(self.node, name=INNER_NAME, args=arguments, body=body, decorator_list=[], returns=None,
                         type_params=[])
        outer = replaced(inner, name="<closure>", args=parameters(free), body=[inner])
        owner = replaced(ast.parse("class _: pass").body[0], name=self._class_name, body=[outer])
        module = compile_quietly(ast.Module([located(owner, self.node)], []), self.code)
        code = next(code for code in codes(module) if code.co_name == INNER_NAME)
        name = self.code.co_name
        return _requalified(code, getattr(self.code, "co_qualname", name)).replace(co_name=name)

    def _compile_original(self, body: list[ast.stmt]) -> types.CodeType:
        return self.compile(self.node.args, self.code.co_freevars, body)

    def matches_code(self) -> bool:
        return behaviour(self._compile_original(self.node.body)) == behaviour(self.code)

    @functools.cached_property
    def map(self) -> CodeMap:
        return CodeMap(self.code, self.body, self.node.body, self._compile_original)


@functools.lru_cache(CACHED)
def _parse(code: types.CodeType, _file: str, text: str) -> Definition:
    """Code objects from different files can be equal."""
    return Definition(code, text)


def from_text(code: types.CodeType, text: str) -> Definition:
    return _parse(code, code.co_filename, text)


@functools.lru_cache(CACHED)
def _search(code: types.CodeType, file: str, _lines: tuple[object, ...]) -> Definition | None:
    candidates = [linecache.getlines(file)]
    if not os.path.exists(file):
        candidates += [source.splitlines(True) for source in reversed(_unnamed_sources)]
    for lines in candidates:
        with contextlib.suppress(SyntaxError, tokenize.TokenError):  # these lines are not its source
            definition = from_text(code, "".join(inspect.getblock(lines[code.co_firstlineno - 1:])))
            if definition.matches_code():
                return definition
    return None


def add_source(source: str) -> None:
    """Code that linecache does not have, such as the body of %%time."""
    if source not in _unnamed_sources:
        _unnamed_sources.append(source)
        _search.cache_clear()


def find(code: types.CodeType) -> Definition:
    if code.co_name.startswith("<"):
        raise NotResumable("a lambda, a comprehension or another file's top-level code was running")
    definition = _search(code, code.co_filename, tuple(code.co_lines()))
    if definition is None:
        raise NotResumable(f"the source of {code.co_name}() is missing or has changed")
    return definition
