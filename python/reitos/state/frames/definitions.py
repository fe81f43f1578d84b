"""Finds the source of a function, checks it against the running code, and compiles variants of it."""

from __future__ import annotations
import __future__

import ast
import bisect
import collections
import contextlib
import functools
import inspect
import io
import itertools
import linecache
import os
import re
import sys
import tokenize
import types
from collections.abc import Iterator, Sequence

from reitos.analysis import parsing
from reitos.analysis.names import GLOBAL_LOADS, codes, instructions
from reitos.analysis.own_warnings import ignoring_warnings
from reitos.state.common import generated_code
from reitos.state.frames import NotResumable
from reitos.state.frames.code_map import CodeMap, disassemble
from reitos.state.frames.syntax import Body, clone, located, replaced, walk_scope
from reitos.wording.messages import message

CACHED = 256  # functions
INNER_NAME = "<function>"
LAMBDA = "<lambda>"
STACK_GUIDELINE = 30  # the compiler's: a call that needs more slots packs its arguments
VARIABLE_LOADS = {*GLOBAL_LOADS, "LOAD_FAST", "LOAD_FAST_CHECK", "LOAD_DEREF", "LOAD_CLASSDEREF"}
INDENTED_FUNCTION = re.compile(r"[ \t]+(def\b|@)")
MANGLED = re.compile(r"_([^\W_]\w*?)(__\w+)")

_unnamed_sources: collections.deque[str] = collections.deque(maxlen=64)


def compile_quietly(tree: ast.Module, like: types.CodeType, flags: int = 0) -> types.CodeType:
    flags |= like.co_flags & __future__.annotations.compiler_flag
    with ignoring_warnings():
        code: types.CodeType = compile(tree, like.co_filename, "exec", flags, dont_inherit=True)
    return code


def parameters(names: Sequence[str]) -> ast.arguments:
    return ast.arguments([], [ast.arg(name) for name in names], None, [], [], None, [])


def behaviour(code: types.CodeType, with_inner: bool = True) -> list[object]:
    """Its instructions, without the differences that come from the code around the function.

    with_inner: also those of the named functions and classes that it defines.
    """
    items = [item for item in disassemble(code) if item.name not in ("NOP", "PUSH_NULL")]
    starts = [item.start for item in items]
    found: list[object] = []
    for item in items:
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


def _imported_receivers(node: ast.AST, code: types.CodeType) -> list[str]:
    """Returns each `name` of a long call `name.function(...)` that `code` was compiled to treat as a module.

    From Python 3.11, such a call is no method call if the code around the function imports `name`. Only a
    method call keeps 16 to 28 keywords on the stack, so the instructions then differ throughout the call.
    """
    receivers = set()
    for call in ast.walk(node):
        if not isinstance(call, ast.Call) or len(call.args) + 2 * len(call.keywords) <= STACK_GUIDELINE:
            continue
        if isinstance(call.func, ast.Attribute) and isinstance(call.func.value, ast.Name):
            receivers.add(call.func.value.id)
    if not receivers:
        return []
    for inner in codes(code):
        for (load, name), (following, _) in itertools.pairwise(instructions(inner)):
            if following == "LOAD_METHOD" and load in VARIABLE_LOADS:
                receivers.discard(str(name))
    return sorted(name for name in receivers if not name.startswith("__"))  # the code has those mangled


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


def _as_function(node: ast.Lambda) -> ast.FunctionDef:
    [function] = parsing.parse("def _(): pass").body
    assert isinstance(function, ast.FunctionDef)
    result = located(ast.Return(node.body), node.body)
    return located(replaced(function, name=LAMBDA, args=node.args, body=[result]), node)


class Definition:
    """`text` is the `def` statement of `code`, or its lambda in parentheses. Raises SyntaxError otherwise.

    A lambda counts as a function that returns its expression.
    """

    def __init__(self, code: types.CodeType, text: str) -> None:
        self.code, self.text = code, text
        header = "if 1:\n" * text[:1].isspace()  # dedenting would change columns and string literals
        tree = parsing.parse(header + text)
        ast.increment_lineno(tree, code.co_firstlineno - 1 - bool(header))
        node = next((node for node in ast.walk(tree) if isinstance(node, (ast.FunctionDef, ast.Lambda))), None)
        if isinstance(node, ast.Lambda) and code.co_name == LAMBDA:
            node = _as_function(node)
        if not isinstance(node, ast.FunctionDef):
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

    @functools.cached_property
    def _imports(self) -> list[ast.stmt]:
        """The statements that make the compiler treat long calls as it did in the function's module."""
        names = _imported_receivers(self.node, self.code)
        return parsing.parse("".join(f"import {name}\n" for name in names)).body

    def compile(self, arguments: ast.arguments, free: Sequence[str], body: list[ast.stmt]) -> types.CodeType:
        inner = replaced(self.node, name=INNER_NAME, args=arguments, body=body, decorator_list=[], returns=None,
                         type_params=[])
        outer = replaced(inner, name="<closure>", args=parameters(free), body=[inner])
        owner = replaced(parsing.parse("class _: pass").body[0], name=self._class_name, body=[outer])
        module = compile_quietly(ast.Module([*self._imports, located(owner, self.node)], []), self.code)
        code = next(code for code in codes(module) if code.co_name == INNER_NAME)
        name = self.code.co_name
        code = _requalified(code, getattr(self.code, "co_qualname", name)).replace(co_name=name)
        if origin := generated_code.origin_of(self.code):  # for the functions that a re-entered frame defines
            generated_code.keep(codes(code)[1:], self.text, False, origin.is_from_library)
        return code

    def _compile_original(self, body: list[ast.stmt]) -> types.CodeType:
        return self.compile(self.node.args, self.code.co_freevars, body)

    def matches_code(self) -> bool:
        return behaviour(self._compile_original(self.node.body)) == behaviour(self.code)

    @functools.cached_property
    def map(self) -> CodeMap:
        code = self.code
        if generated_code.origin_of(code) and any(isinstance(path[-1], ast.While) for path in self.body.paths):
            code = self._with_lines_of_text()
        return CodeMap(code, self.body, self.node.body, self._compile_original)

    def _with_lines_of_text(self) -> types.CodeType:
        """Lines locate the iterations of a `while` loop. Code from a syntax tree has others than its text."""
        again = self._compile_original(self.node.body)
        if again.co_code == self.code.co_code:
            return again
        if _lines_of_jumps(again) == _lines_of_jumps(self.code):
            return self.code
        raise NotResumable(message("lines-differ-from-source", function=self.code.co_name))


def _lines_of_jumps(code: types.CodeType) -> list[int]:
    return [item.line for item in disassemble(code) if item.is_jump]


@functools.lru_cache(CACHED)
def _parse(code: types.CodeType, _file: str, text: str) -> Definition:
    """Code objects from different files can be equal."""
    return Definition(code, text)


def from_text(code: types.CodeType, text: str) -> Definition:
    return _parse(code, code.co_filename, text)


@functools.lru_cache(1)  # a save asks for the functions of one text in turn
def _index(source: str | ast.AST) -> tuple[list[str], dict[str, list[ast.FunctionDef | ast.Lambda]]]:
    """The lines of a text, and its functions by name."""
    functions: dict[str, list[ast.FunctionDef | ast.Lambda]] = {}
    try:
        text = source if isinstance(source, str) else ast.unparse(source)
        if INDENTED_FUNCTION.match(text):  # the excerpt of a method, after a restore
            text = "if 1:\n" + text
        tree = parsing.parse(text)
    except (SyntaxError, ValueError, AttributeError, RecursionError):  # or the tree was changed afterwards
        return [], functions
    for node in ast.walk(tree):
        if isinstance(node, (ast.FunctionDef, ast.Lambda)):
            functions.setdefault(getattr(node, "name", LAMBDA), []).append(node)
    return io.StringIO(text, newline=None).readlines(), functions


def _first_line(node: ast.FunctionDef | ast.Lambda) -> int:
    return min(part.lineno for part in (node, *getattr(node, "decorator_list", ())))


def _text_of(node: ast.FunctionDef | ast.Lambda, lines: list[str]) -> str:
    text = "".join(lines[_first_line(node) - 1:node.end_lineno])
    if isinstance(node, ast.FunctionDef):
        return text
    data = text.encode()  # columns count bytes
    end = len(data) - len(lines[(node.end_lineno or 0) - 1].encode()) + (node.end_col_offset or 0)
    return "(".ljust(node.col_offset) + data[node.col_offset:end].decode(errors="replace") + ")"


def _namesakes(code: types.CodeType, source: str | ast.AST, must_keep_line: bool = False) -> Iterator[str]:
    """The texts of the functions in `source` that have the name of `code`. Those on its line come first."""
    lines, functions = _index(source)
    nodes = sorted(functions.get(code.co_name, []), key=lambda node: _first_line(node) != code.co_firstlineno)
    if must_keep_line:
        nodes = [node for node in nodes if _first_line(node) == code.co_firstlineno]
    return (_text_of(node, lines) for node in nodes)


def _matching(code: types.CodeType, text: str) -> Definition | None:
    with contextlib.suppress(SyntaxError):  # it is not its source
        definition = from_text(code, text)
        if definition.matches_code():
            return definition
    return None


def excerpt_of(code: types.CodeType, origin: generated_code.Origin) -> str:
    """The source of a generated function, without the text around it, which may hold excluded values.

    Empty if it is not found. A function that has no namesake is not compiled again here, which would be slow.
    """
    if origin.excerpt is None:
        texts = _namesakes(code, origin.source)
        if len(_index(origin.source)[1].get(code.co_name, ())) == 1:
            origin.excerpt = next(texts)
        else:
            origin.excerpt = next((text for text in texts if _matching(code, text)), "")
    return origin.excerpt


def _source_file(file: str) -> str:
    """The code of a frozen module, such as os.walk(), does not name its file."""
    if match := re.fullmatch(r"<frozen ([\w.]+)>", file):
        return getattr(sys.modules.get(match[1]), "__file__", None) or file
    return file


def _written_texts(code: types.CodeType) -> Iterator[str]:
    """What files and cells have at the line of `code`."""
    candidates = [linecache.getlines(_source_file(code.co_filename))]
    if not os.path.exists(code.co_filename):
        candidates += [source.splitlines(True) for source in reversed(_unnamed_sources)]
    for lines in candidates:
        if code.co_name == LAMBDA:
            yield from _namesakes(code, "".join(lines), must_keep_line=True)
            continue
        with contextlib.suppress(SyntaxError, tokenize.TokenError):  # these lines are not its source
            yield "".join(inspect.getblock(lines[code.co_firstlineno - 1:]))


@functools.lru_cache(CACHED)
def _search(code: types.CodeType, _file: str, _lines: tuple[object, ...], excerpt: str) -> Definition | None:
    if excerpt and (definition := _matching(code, excerpt)):
        return definition
    for text in _written_texts(code):
        if definition := _matching(code, text):
            return definition
    for source in generated_code.recent_sources(code):  # as for code that was compiled, but never executed
        for text in _namesakes(code, source):
            if definition := _matching(code, text):
                generated_code.keep(codes(code), text, False, False)
                if origin := generated_code.origin_of(code):  # it may have been paired with another text
                    origin.excerpt = text
                return definition
    return None


def add_source(source: str) -> None:
    """Code that linecache does not have, such as the body of %%time."""
    if source not in _unnamed_sources:
        _unnamed_sources.append(source)
        _search.cache_clear()


def find(code: types.CodeType) -> Definition:
    if code.co_name.startswith("<") and code.co_name != LAMBDA:
        raise NotResumable(message("top-level-code-running", path=code.co_filename))
    origin = generated_code.origin_of(code)
    excerpt = excerpt_of(code, origin) if origin else ""
    definition = _search(code, code.co_filename, tuple(code.co_lines()), excerpt)
    if definition is None:
        raise NotResumable(message("source-missing", function=code.co_name, path=code.co_filename,
                                   line=code.co_firstlineno))
    return definition
