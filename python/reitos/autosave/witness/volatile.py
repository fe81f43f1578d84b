"""Finds the variables that hold times, memory sizes or identifiers, which differ between any two processes.

With `dt = time.time() - start` and `times.append(dt)`, the names `start`, `dt` and `times` are volatile. The
analysis connects variables, attributes, keys, parameters and results by name alone, over all of the user's
source. It therefore finds too many, which is why it never excuses a parameter or the loss (comparison.py).

A measurement spreads through any expression. An identifier, such as a process ID, spreads only by being copied:
a number that is computed from one, or looked up by one, is state that a restore has got wrong.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from reitos.analysis import parsing

MEASURES = re.compile(r"(time|monotonic|perf_counter|process_time|thread_time|clock_gettime)(_ns)?|times|now"
                      r"|utcnow|today|timestamp|timeit|default_timer|\w*elapsed\w*|\w*memory_\w+|mem_get_info"
                      r"|getrusage|getloadavg|psutil|pynvml|nvml\w+|tracemalloc|gc|getrefcount|getsizeof"
                      r"|format_dict|qsize|st_[acm]time(_ns)?|get[acm]time")
IDENTIFIERS = {"getpid", "getppid", "get_ident", "get_native_id", "fileno", "getsockname", "id", "uuid1",
               "uuid4", "pid", "st_ino"}
STORING_METHODS = {"append", "appendleft", "extend", "insert", "add", "put", "update", "setdefault"}
COPYING_NODES = ast.Tuple, ast.List, ast.Dict, ast.Set, ast.IfExp, ast.keyword, ast.Starred
COPYING_CALLS = {"dict", "list", "tuple", "int", "float"}


class Flow(NamedTuple):
    target: str
    value: ast.AST
    is_store: bool = False  # the value is put into a container, which it is not computed from


class Volatile(NamedTuple):
    names: set[str]
    containers: set[str]  # those among them into which a volatile value is stored


def _name_of(node: ast.AST) -> str:
    """Returns the last name in `a`, `x.a`, `x["a"]` or `a[i]`."""
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(value=str(name))):
            return name
        case ast.Subscript(value=inner) | ast.Starred(value=inner):
            return _name_of(inner)
    return ""


def _names_in(node: ast.AST) -> set[str]:
    return {_name_of(each) for each in ast.walk(node)} - {""}


def _measures(node: ast.AST) -> bool:
    """Returns whether the expression calls a clock or a similar function, or reads such an attribute."""
    for each in ast.walk(node):
        if isinstance(each, ast.Call) and MEASURES.fullmatch(_name_of(each.func)):
            return True
        if isinstance(each, ast.Attribute) and any(map(MEASURES.fullmatch, (each.attr, _name_of(each.value)))):
            return True
    return False


def _copied_names(node: ast.AST) -> Iterator[str]:
    """Yields the variables and called functions whose values are part of the expression's value."""
    if isinstance(node, COPYING_NODES):
        for child in ast.iter_child_nodes(node):
            yield from _copied_names(child)
    elif not isinstance(node, ast.Call):
        yield _name_of(node)
    elif _name_of(node.func) in COPYING_CALLS:
        for argument in *node.args, *node.keywords:
            yield from _copied_names(argument)
    else:
        yield _name_of(node.func)


def _assignments(target: ast.AST, value: ast.AST) -> Iterator[Flow]:
    if not isinstance(target, (ast.Tuple, ast.List)):
        name = _name_of(target)
        yield Flow(name, value, isinstance(target, ast.Subscript) and name not in _names_in(value))
    elif isinstance(value, ast.Tuple) and len(value.elts) == len(target.elts):
        for part, source in zip(target.elts, value.elts, strict=True):
            yield from _assignments(part, source)
    else:
        for part in target.elts:
            yield from _assignments(part, value)


def _arguments(call: ast.Call, parameters: dict[str, list[str]]) -> Iterator[Flow]:
    function = _name_of(call.func)
    if isinstance(call.func, ast.Attribute) and function in STORING_METHODS:
        for argument in *call.args, *call.keywords:
            yield Flow(_name_of(call.func.value), argument, is_store=True)
    yield from map(Flow, parameters.get(function, ()), call.args)
    yield from (Flow(keyword.arg, keyword.value) for keyword in call.keywords if keyword.arg)


def _flows(nodes: list[ast.AST]) -> Iterator[Flow]:
    functions = [node for node in nodes if isinstance(node, ast.FunctionDef)]
    parameters = {node.name: [each.arg for each in node.args.args if each.arg not in ("self", "cls")]
                  for node in functions}
    for function in functions:
        for node in ast.walk(function):
            if isinstance(node, (ast.Return, ast.Yield)) and node.value:
                yield Flow(function.name, node.value)
    for node in nodes:
        match node:
            case ast.Assign(targets=targets, value=value):
                for target in targets:
                    yield from _assignments(target, value)
            case ast.AugAssign(target=target, value=value):
                yield Flow(_name_of(target), ast.UnaryOp(ast.UAdd(), value))
            case (ast.AnnAssign(target=target, value=ast.AST() as value) | ast.For(target=target, iter=value)
                  | ast.NamedExpr(target=target, value=value)):
                yield from _assignments(target, value)
            case ast.Call():
                yield from _arguments(node, parameters)
            case ast.alias(name=original, asname=str(alias)):
                yield Flow(alias, ast.Call(ast.Name(original), [], []))


def _spread(flows: list[tuple[str, set[str]]], start: set[str]) -> set[str]:
    """Returns the names that `start` leads to. Each flow is a target and its sources."""
    found = set(start)
    while new := {target for target, sources in flows if not sources.isdisjoint(found)} - found:
        found |= new
    return found


def find(sources: Iterable[str]) -> Volatile:
    """Analyzes these texts, and skips those that are not valid Python. For the main thread."""
    nodes: list[ast.AST] = []
    for source in sources:
        try:
            nodes += ast.walk(parsing.parse(source))
        except (SyntaxError, ValueError):
            continue  # such a cell has never run
    flows = [flow for flow in _flows(nodes) if flow.target]
    measured = _spread([(flow.target, _names_in(flow.value)) for flow in flows],
                       {flow.target for flow in flows if _measures(flow.value)})
    identifying = _spread([(flow.target, set(_copied_names(flow.value))) for flow in flows], IDENTIFIERS)
    containers = set()
    for flow in filter(lambda flow: flow.is_store, flows):
        is_measured = _measures(flow.value) or not measured.isdisjoint(_names_in(flow.value))
        if is_measured or not identifying.isdisjoint(_copied_names(flow.value)):
            containers.add(flow.target)
    return Volatile(measured | identifying, containers)
