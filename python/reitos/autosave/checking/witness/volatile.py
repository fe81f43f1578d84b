"""Finds the variables that hold times, memory sizes or identifiers, which differ between any two processes.

With `dt = time.time() - start` and `times.append(dt)`, the names `start`, `dt` and `times` are volatile. The
analysis connects variables, attributes, keys, parameters and results by name alone, over all of the user's
source. It therefore finds too many, which is why it never excuses a parameter or the loss (comparison.py).
Only a function's parameters are kept apart from the same names outside it.

A measurement spreads through any expression, and to what an `if` statement assigns if its test has one. An
identifier, such as a process ID, spreads only by being copied: a number that is computed from one, or looked up
by one, is state that a restore has got wrong.

Two kinds of result share their names with times, and are told from them. A *meter* is given values by a method
such as update(), and is volatile only if those are. A field of a *record* is volatile only if its own value is.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from reitos.analysis import clock_functions, parsing

MEASURES = re.compile("|".join(clock_functions.NAMES) +
                      r"|times|timestamp|timeit|\w*elapsed\w*|\w*memory_\w+|mem_get_info"
                      r"|getrusage|getloadavg|psutil|pynvml|nvml\w+|tracemalloc|gc|getrefcount|getsizeof"
                      r"|format_dict|qsize|st_[acm]time(_ns)?|get[acm]time|disk_usage|statvfs")
IDENTIFIERS = {"getpid", "getppid", "get_ident", "get_native_id", "fileno", "getsockname", "id", "uuid1",
               "uuid4", "pid", "st_ino", "mkstemp", "open", "dup"}
STORING_METHODS = {"append", "appendleft", "extend", "insert", "add", "put", "update", "setdefault"}
COPYING_NODES = ast.Tuple, ast.List, ast.Dict, ast.Set, ast.IfExp, ast.keyword, ast.Starred
COPYING_CALLS = {"dict", "list", "tuple", "int", "float"}
SCOPE_MARK = "@"  # as in value@update, for a parameter of update()


class Flow(NamedTuple):
    target: str
    value: ast.AST
    is_store: bool = False  # the value is put into a container, which it is not computed from
    is_fed: bool = False  # the target is a parameter of a meter's method


class Volatile(NamedTuple):
    names: set[str]
    containers: set[str]  # those among them into which a volatile value is stored
    threaded: set[str]  # the shared names that the function of a thread assigns
    meters: set[str]  # that are given no volatile value
    own: set[str]  # the names that are volatile whatever a meter is given
    fields: set[str]  # the names and keys that are assigned, but never a volatile value
    handles: set[str]  # the names that are volatile only as results of open() or id(), and are not printed
    nodes: list[ast.AST]  # of all sources

    def excuses(self, words: list[str], is_record: bool) -> bool:
        """Returns whether the value at this path may be volatile. `is_record`: it is in a list's last item."""
        if is_record and words[-1] in self.fields:
            return False
        if self.meters.isdisjoint(words[-2:-1]):
            return not self.names.isdisjoint(words)
        return not self.own.isdisjoint(words) or not self.names.isdisjoint(words[:-1])

    def only_sets_sleep(self, name: str) -> bool:
        """Returns whether the program reads this variable, or environment variable, only to call sleep()."""
        paced = {each for node in self.nodes if isinstance(node, ast.Call) and name_of(node.func) == "sleep"
                 for each in ast.walk(node)}
        uses = {node for node in self.nodes if getattr(node, "value", None) == name
                or (_unscoped(name_of(node)) == name and isinstance(getattr(node, "ctx", None), ast.Load))}
        return bool(uses) and uses <= paced

    def _is_in(self, node: ast.AST) -> bool:
        return _measures(node) or bool(set(map(_unscoped, _names_in(node))) & self.names - self.handles)

    def list_calls(self) -> Iterator[ast.Call]:
        """Yields the calls that have a volatile argument, or are made only if a volatile test holds."""
        for node in self.nodes:
            if isinstance(node, ast.If) and self._is_in(node.test):
                yield from (each for each in ast.walk(node) if isinstance(each, ast.Call))
            elif isinstance(node, ast.Call) and self._is_in(node):
                yield node


def name_of(node: ast.AST) -> str:
    """Returns the last name in `a`, `x.a`, `x["a"]` or `a[i]`."""
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(value=str(name))):
            return name
        case ast.Subscript(value=inner) | ast.Starred(value=inner):
            return name_of(inner)
    return ""


def _unscoped(name: str) -> str:
    return name.partition(SCOPE_MARK)[0]


def _scope_parameters(function: ast.FunctionDef) -> None:
    """Renames the parameters, so that a time passed as `value` does not make every `value` volatile."""
    scoped = {each.arg: f"{each.arg}{SCOPE_MARK}{function.name}" for each in function.args.args
              if each.arg not in ("self", "cls")}
    for each in function.args.args:
        each.arg = scoped.get(each.arg, each.arg)
    for statement in function.body:
        for node in ast.walk(statement):
            if isinstance(node, ast.Name):
                node.id = scoped.get(node.id, node.id)


def _names_in(node: ast.AST) -> set[str]:
    return {name_of(each) for each in ast.walk(node)} - {""}


def _measures(node: ast.AST) -> bool:
    """Returns whether the expression calls a clock or a similar function, or reads such an attribute."""
    for each in ast.walk(node):
        if isinstance(each, ast.Call) and MEASURES.fullmatch(_unscoped(name_of(each.func))):
            return True
        if isinstance(each, ast.Attribute):
            if MEASURES.fullmatch(each.attr) or MEASURES.fullmatch(_unscoped(name_of(each.value))):
                return True
    return False


def _copied_names(node: ast.AST) -> Iterator[str]:
    """Yields the variables and called functions whose values are part of the expression's value."""
    if isinstance(node, COPYING_NODES):
        for child in ast.iter_child_nodes(node):
            yield from _copied_names(child)
    elif not isinstance(node, ast.Call):
        yield name_of(node)
    elif name_of(node.func) in COPYING_CALLS:
        for argument in *node.args, *node.keywords:
            yield from _copied_names(argument)
    else:
        yield name_of(node.func)


def _assignments(target: ast.AST, value: ast.AST) -> Iterator[Flow]:
    if not isinstance(target, (ast.Tuple, ast.List)):
        name = name_of(target)
        yield Flow(name, value, isinstance(target, ast.Subscript) and name not in _names_in(value))
    elif isinstance(value, ast.Tuple) and len(value.elts) == len(target.elts):
        for part, source in zip(target.elts, value.elts, strict=True):
            yield from _assignments(part, source)
    else:
        for part in target.elts:
            yield from _assignments(part, value)


def _arguments(call: ast.Call, parameters: dict[str, list[str]]) -> Iterator[Flow]:
    function = name_of(call.func)
    is_fed = function in STORING_METHODS
    if isinstance(call.func, ast.Attribute) and is_fed:
        for argument in *call.args, *call.keywords:
            yield Flow(name_of(call.func.value), argument, is_store=True)
    for name, argument in zip(parameters.get(function, ()), call.args, strict=False):
        yield Flow(name, argument, is_fed=is_fed)
    for keyword in filter(lambda keyword: keyword.arg, call.keywords):
        yield Flow(str(keyword.arg), keyword.value)
        yield Flow(f"{keyword.arg}{SCOPE_MARK}{function}", keyword.value)


def _changed_names(statement: ast.AST) -> Iterator[str]:
    """Yields the names that are assigned within the statement, and the containers that are added to."""
    for node in ast.walk(statement):
        if isinstance(getattr(node, "ctx", None), ast.Store):
            yield name_of(node)
        elif isinstance(node, ast.Attribute) and node.attr in STORING_METHODS:
            yield name_of(node.value)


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
                yield Flow(name_of(target), ast.UnaryOp(ast.UAdd(), value))
            case (ast.AnnAssign(target=target, value=ast.AST() as value) | ast.For(target=target, iter=value)
                  | ast.NamedExpr(target=target, value=value)):
                yield from _assignments(target, value)
            case ast.If(test=test):
                condition = ast.UnaryOp(ast.Not(), test)  # this copies no identifier
                yield from (Flow(name, condition) for name in set(_changed_names(node)))
            case ast.Call():
                yield from _arguments(node, parameters)
            case ast.Dict(keys=keys, values=values):
                yield from map(Flow, (str(getattr(key, "value", "")) for key in keys), values)
            case ast.alias(name=original, asname=str(alias)):
                yield Flow(alias, ast.Call(ast.Name(original), [], []))


def _spread(flows: list[tuple[str, set[str]]], start: set[str]) -> set[str]:
    """Returns the names that `start` leads to. Each flow is a target and its sources."""
    found = set(start)
    while new := {target for target, sources in flows if not sources.isdisjoint(found)} - found:
        found |= new
    return found


def _find_threaded(nodes: list[ast.AST]) -> set[str]:
    """Returns the attributes, containers and outer variables that the function of a thread assigns."""
    calls = [node for node in nodes if isinstance(node, ast.Call) and name_of(node.func) == "Thread"]
    targets = {name_of(each.value) for call in calls for each in call.keywords if each.arg == "target"}
    targets.update(name_of(node.args[0]) for node in nodes
                   if isinstance(node, ast.Call) and name_of(node.func) == "submit" and node.args)
    functions = [node for node in nodes if isinstance(node, ast.FunctionDef) and node.name in targets]
    for node in nodes:
        if isinstance(node, ast.ClassDef) and "Thread" in map(name_of, node.bases):
            methods = [each for each in node.body if isinstance(each, ast.FunctionDef)]
            functions += [method for method in methods if method.name == "run"]
    found = set()
    for node in (node for function in functions for node in ast.walk(function)):
        if isinstance(node, (ast.Global, ast.Nonlocal)):
            found.update(node.names)
        elif isinstance(node, (ast.Attribute, ast.Subscript)) and isinstance(node.ctx, ast.Store):
            found.add(_unscoped(name_of(node)))
        elif isinstance(node, ast.Attribute) and node.attr in STORING_METHODS:
            found.add(_unscoped(name_of(node.value)))
    return found


def find(sources: Iterable[str]) -> Volatile:
    """Analyzes these texts, and skips those that are not valid Python. For the main thread."""
    nodes: list[ast.AST] = []
    for source in sources:
        try:
            nodes += ast.walk(parsing.parse(source))
        except (SyntaxError, ValueError):
            continue  # such a cell has never run
    for node in reversed(nodes):  # inner functions first, because their parameters hide the outer ones
        if isinstance(node, ast.FunctionDef):
            _scope_parameters(node)
    flows = [flow for flow in _flows(nodes) if flow.target]
    # A container that was passed in is the caller's, which often has the same name there.
    flows += [flow._replace(target=_unscoped(flow.target)) for flow in flows
              if flow.is_store and SCOPE_MARK in flow.target]
    links = [(flow.target, _names_in(flow.value)) for flow in flows]
    readings = [flow for flow in flows if _measures(flow.value)]
    measured = _spread(links, {flow.target for flow in readings})
    own = _spread([link for link, flow in zip(links, flows, strict=True) if not flow.is_fed],
                  {flow.target for flow in readings if not flow.is_fed})
    copies = [(flow.target, set(_copied_names(flow.value))) for flow in flows]
    identifying = _spread(copies, IDENTIFIERS)
    handles = set(map(_unscoped, _spread(copies, {"open", "id"}) - measured))
    containers = set()
    for flow in filter(lambda flow: flow.is_store, flows):
        is_measured = _measures(flow.value) or not measured.isdisjoint(_names_in(flow.value))
        if is_measured or not identifying.isdisjoint(_copied_names(flow.value)):
            containers.add(flow.target)
    names = set(map(_unscoped, measured | identifying))
    meters = {flow.target for flow in flows if flow.is_store} - names - {"self"}
    return Volatile(names, containers, _find_threaded(nodes), meters, set(map(_unscoped, own | identifying)),
                    {flow.target for flow in flows} - names, handles, nodes)
