"""Classifies what a cell sets in a library where library_state.py cannot see it: in C, in a closure, or on an
object that only a function returns. Such state cannot be read, so it is found in the cell's source.

A top-level statement with constant arguments is repeated by a restore (native_settings.py) if it assigns to a
native object, or if an adapter or the function's name marks it as a setting. Any other such call into native
code, and whatever else looks like a setting, is named in the restore's notice.
"""

import ast
import contextlib
import gc
import os
import re
import sys
import types
from collections.abc import Iterator

from reitos import _state, adapters
from reitos.analysis.names import ATTRIBUTE_LOADS, GLOBAL_LOADS, instructions
from reitos.analysis.source import parse_cell
from reitos.state.common import reflection, user_code
from reitos.state.common.names import cell_sources
from reitos.state.common.reflection import MRO, class_name, find, is_a, lookup, python_class, solid_base
from reitos.state.process import caches, patches, traits

Namespace = dict[str, object]
# (source code, {first name of each dotted name in it: (module, path)})
Statement = tuple[str, dict[str, tuple[str, str]]]

CHAIN = re.compile(r"(?<![\w.\"'])[^\W\d]\w*(?:\.[^\W\d]\w*)*(?=\s*\(|\s*$)", re.M)
OPTION_TEXT = re.compile(r"[\w*+,:-]*(\.\*|\.\w{5,})?")  # no path, file name or command
# Names, in snake case, that mark a setting. Repeating a seed would repeat the numbers that were drawn since.
REPEATED = re.compile(r"(?!.*(seed|rand|rng))(((un)?set|enable|disable|use|register|config(ure)?)(_.*)?"
                      r"|\w+_set_num_threads|(reset|restore)_(defaults?|options?|config|settings))")
# Names that suggest a setting, and so get a notice.
SETTER = re.compile(r"_*(un|de|re)?(set|add|register|enable|disable|install|config|activate|use|define|extend"
                    r"|insert|append|update|remove|clear|init|bind|listen|output|seed|start)"
                    r"|.*(config|options)$")
SETTER_IN_C = re.compile(r"(?i)_*((un)?(set|register|enable|disable|config|seed|start$)|[a-z]+_set_)")
# Calls that a restore names like any other, but that are no reason to keep a kernel awake.
PLAIN_ACTION = re.compile("close|commit|destroy|exec|flush|get|print|run|save|show|sleep|sql|sync|wait", re.I)
# What these keep is known to others: ambient.py, registries, traits.
KNOWN = {"IPython", "atexit", "builtins", "copyreg", "csv", "decimal", "ipykernel", "jax", "logging",
         "matplotlib", "matplotlib_inline", "mimetypes", "numpy", "os", "pandas", "random", "reitos", "sklearn",
         "sqlite3", "sys", "torch", "traitlets", "warnings"}
KNOWN_IN_C = KNOWN | {"_csv", "_decimal", "_locale", "_signal", "_socket", "_sqlite3", "_thread", "_warnings",
                      "gc", "resource", "time"}


class Start:
    """How the process began."""

    def __init__(self):
        self.unkept = {}   # calls whose effect is not saved -> number of the cell
        self.gone = {}     # the same, of processes before this one, as long as they have not run again
        self.first = None  # number of the first cell that has not been examined


start = Start()


def said(unkept):
    """(what has set something that is not kept, cell)"""
    return [(name if "(" in name else f"{name}()", cell) for name, cell in unkept.items()]


def begin():
    start.__init__()


def package(module):
    return str(module).partition(".")[0]


def resolve(chain, namespace):
    """What `a.b.c` stands for, without running anything; None if that is not known."""
    first, *rest = chain.split(".")
    v = namespace.get(first)
    for name in rest:
        if is_a(v, types.ModuleType):
            v = patches.member(v, name)
        elif is_a(v, type):
            v = lookup(v, name)
        elif type(v) is types.FunctionType:
            v = vars(v).get(name)
        else:
            v = lookup(type(v), name) if patches.variable(v) else None
    return v.__func__ if type(v) in (types.MethodType, staticmethod, classmethod) else v


def is_native_function(f: object) -> bool:
    """Built-in, or made by Cython, Boost.Python or nanobind."""
    names = "cython_function_or_method", "function", "nb_func"
    is_wrapped = type(f) is not types.FunctionType and type(f).__name__ in names and not python_class(type(f))
    return is_wrapped or type(f) is types.BuiltinFunctionType


def is_known(module: object) -> bool:
    return package(module) in KNOWN or package(module) in sys.stdlib_module_names


def is_setter_in_c(f: object, module: object = None) -> bool:
    """`module` stands in for that of a function which has none."""
    if not is_native_function(f):
        return False
    return bool(SETTER_IN_C.match(f.__name__)) and package(f.__module__ or module) not in KNOWN_IN_C


def wraps_setter_in_c(function: object) -> bool:
    """Whether a Python function calls a setter in C, as the methods of polars.Config do."""
    if not isinstance(function, types.FunctionType) or package(function.__module__) in KNOWN:
        return False
    value: object = None
    for operation, name in instructions(function.__code__):
        if operation in GLOBAL_LOADS:
            value = function.__globals__.get(str(name))
        elif operation in ATTRIBUTE_LOADS and isinstance(value, types.ModuleType):
            value = vars(value).get(str(name))
        else:
            value = None
        if isinstance(value, types.BuiltinFunctionType) and is_setter_in_c(value, function.__module__):
            return True
    return False


def sets_in_c(f: object) -> bool:
    """A wrapper that writes to the environment does not count, because the environment is saved."""
    return is_setter_in_c(f) or (wraps_setter_in_c(f) and "environ" not in f.__code__.co_names)


# ---- statements that a restore could repeat ----


def origin(v: object) -> tuple[str, str] | None:
    """(module, path) of a library's module, class or native function."""
    where = patches.owner(v) if is_a(v, (type, types.ModuleType)) else None
    if is_native_function(v):
        module, name = getattr(v, "__module__", None), getattr(v, "__name__", None)
        where = (str(module), str(name)) if find(module, name) is v else None
    return None if where is None or where[0] in user_code.own_modules or is_known(where[0]) else where


def is_native_object(v: object) -> bool:
    """SWIG's proxies are Python objects that hold a pointer in `this`."""
    if is_a(v, (type, types.ModuleType)) or is_known(class_name(type(v))[0]):
        return False
    return not is_known(class_name(solid_base(type(v)))[0]) or any(
        "__swig_destroy__" in vars(t) or "thisown" in vars(t) for t in MRO(type(v)))


def is_in_native_object(node: ast.expr, namespace: Namespace) -> bool:
    """Whether the dotted name leads through a native object that a library's module holds."""
    while isinstance(node, ast.Attribute):
        node = node.value
        if is_native_object(patches.resolve(node, namespace)):
            return True
    return False


def is_constant(node: ast.AST | None, namespace: Namespace) -> bool:
    if isinstance(node, ast.Constant):
        text = node.value
        return not isinstance(text, bytes) and (
            not isinstance(text, str) or (bool(OPTION_TEXT.fullmatch(text)) and not os.path.lexists(text)))
    if isinstance(node, (ast.Tuple, ast.List, ast.Set, ast.Dict, ast.UnaryOp, ast.BinOp, ast.keyword)):
        parts = (part for part in ast.iter_child_nodes(node) if isinstance(part, ast.expr))
        return all(is_constant(part, namespace) for part in parts)
    if not isinstance(node, ast.Attribute) or node.attr in reflection.set_names:
        return False
    v = patches.resolve(node, namespace)
    is_member = type(v) is patches.resolve(node.value, namespace)  # of a native enumeration
    return v is not None and not is_a(v, (str, bytes)) and (is_member or is_a(v, caches.CONSTANTS))


def as_statement(node: ast.stmt, namespace: Namespace) -> Statement | None:
    """Returns None unless it is a call or an assignment that needs only constants and libraries."""
    match node:
        case ast.Assign(targets=[target], value=value):
            values = [value]
        case ast.Expr(value=ast.Call(func=target, args=arguments, keywords=keywords)):
            values = [*arguments, *keywords]
        case _:
            return None
    roots = {part.id: origin(namespace.get(part.id)) for part in ast.walk(node) if type(part) is ast.Name}
    if not all(roots.values()) or not CHAIN.fullmatch(ast.unparse(target)):
        return None
    return (ast.unparse(node), roots) if all(is_constant(value, namespace) for value in values) else None


def target_of(statement: Statement) -> str:
    return re.split(r"[( ]", statement[0], maxsplit=1)[0]


def is_marked_by_adapter(chain: str, root: tuple[str, str] | None) -> bool:
    """`root` is the origin() of the first name in `chain`."""
    return root is not None and adapters.is_setting(".".join(filter(None, [*root, *chain.split(".")[1:]])))


def is_marked(statement: Statement) -> bool:
    """Whether a restore may repeat it. This looks at no object, so it also applies to stored statements."""
    chain = target_of(statement)
    if statement[0].startswith(f"{chain} = "):
        return True
    name = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", chain.rpartition(".")[2]).lower().strip("_")
    return bool(REPEATED.fullmatch(name)) or is_marked_by_adapter(chain, statement[1][chain.partition(".")[0]])


def classify(node: ast.stmt, namespace: Namespace, cell: int, has_result: bool,
             repeated: list[Statement]) -> None:
    """Adds a top-level statement that has run to `repeated`, or names it, if it may change native state."""
    statement = as_statement(node, namespace)
    if statement is None:
        return
    if isinstance(node, ast.Assign):
        if is_in_native_object(node.targets[0], namespace):
            repeated.append(statement)
        return
    chain = target_of(statement)
    owner, _, name = chain.rpartition(".")
    f = resolve(chain, namespace)
    is_native = is_native_function(f) and not is_known(f.__module__)
    is_native = is_native or is_in_native_object(node.value.func, namespace)
    is_reset = re.search("(?i)reset|restore", name) and any(s.startswith(f"{owner}.") for s, _ in repeated)
    if is_marked(statement):
        root = statement[1][chain.partition(".")[0]]
        if is_native or is_reset or sets_in_c(f) or is_marked_by_adapter(chain, root):
            repeated.append(statement)
    elif is_reset or (is_native and not has_result):
        (start.gone if PLAIN_ACTION.match(name) else start.unkept)[chain] = cell
        repeated[:] = [other for other in repeated if other != statement]  # as an earlier release recorded it


# ---- what else a restore names ----


def setters(source: str, namespace: Namespace) -> dict[str, object]:
    """The functions and classes that a cell calls and that may set something, by their names in the cell."""
    found = {}
    for chain in set(CHAIN.findall(source)):
        f, name = resolve(chain, namespace), chain.rpartition(".")[2]
        is_function = is_a(f, (type, types.FunctionType, types.BuiltinFunctionType))
        if is_setter_in_c(f) or (is_function and (SETTER.match(name) or "_set_" in name)):
            found[chain] = f
        elif callable(f) and is_marked_by_adapter(chain, origin(namespace.get(chain.partition(".")[0]))):
            found[chain] = f
    return found


def is_setting_call(call: ast.Call, f: object, is_statement: bool, namespace: Namespace) -> bool:
    """C++ libraries also modify an object with such a function, as in `SetAromaticity(molecule)`."""
    chain = ast.unparse(call.func)
    if is_marked_by_adapter(chain, origin(namespace.get(chain.partition(".")[0]))):
        return True
    if not sets_in_c(f) or (is_native_function(f) and not is_statement):
        return False
    first = call.args[0] if call.args and chain.rpartition(".")[2][0].isupper() else None
    if isinstance(first, ast.Name):
        return is_a(namespace.get(first.id, object()), (int, float, str, tuple, types.FunctionType))
    return not isinstance(first, (ast.Call, ast.Subscript))


def is_held(f, namespace):
    """Whether others than the notebook refer to a function."""
    if type(f) is not types.FunctionType or sys.getrefcount(f) <= 3:  # the namespace, `f` and an argument
        return False
    ours = {id(namespace), *map(id, _state.without_inputs(namespace).values())}
    return any(id(x) not in ours for x in gc.get_referrers(f) if type(x) is not types.FrameType)


def unkept_in(tree: ast.Module, namespace: Namespace, calls: dict[str, object], kept: set[str],
              repeated: list[Statement]) -> Iterator[str]:
    """Yields what has set something that is lost. `calls`: see setters(). `kept`: packages with saved state."""
    nodes = list(ast.walk(tree))
    packages = {chain: package(getattr(f, "__module__", None))
                for chain, f in calls.items() if not is_setter_in_c(f)}
    sources = {source for source, _ in repeated}
    covered = {node.value for node in tree.body if type(node) is ast.Expr and ast.unparse(node) in sources}
    discarded = {node.value for node in nodes if type(node) is ast.Expr}
    for node in nodes:
        given = []  # (function, name of what it is given)
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                given = [(ast.unparse(getattr(d, "func", d)), node.name) for d in node.decorator_list]
            case ast.Call(func=ast.Name() | ast.Attribute()) if node not in covered:
                chain = ast.unparse(node.func)
                given = [(chain, a.id) for a in node.args if isinstance(a, ast.Name)]
                if chain in calls and is_setting_call(node, calls[chain], node in discarded, namespace):
                    yield chain
            case ast.Attribute(ctx=ast.Store(), value=ast.Call(func=function)):  # curdoc().theme = ...
                f = patches.resolve(function, namespace)
                if type(f) is types.FunctionType and package(f.__module__) not in kept:
                    yield ast.unparse(node)
        for chain, name in given:  # @event.listens_for(...)
            if packages.get(chain, "__main__") not in kept and is_held(namespace.get(name), namespace):
                yield chain
    shell = traits.shell_now()
    for formatter in shell.display_formatter.formatters.values() if shell else ():  # rich.pretty.install()
        if (maker := package(type(formatter).__module__)) != "IPython":
            yield from (chain for chain, of in packages.items() if of == maker)


def about_to_run(source, host):
    if start.first is None:
        start.first = 1 if host.is_script else len(cell_sources(host.namespace))


def examine(namespace, saved, repeated):
    """Examines the cells that have run since the last call. `saved`: packages with saved library state."""
    from reitos.state.process import unseen
    first, start.first = start.first, None
    sources = cell_sources(namespace)
    if first is None or not isinstance(sources, list):
        return
    for cell, source in enumerate(sources[first:], first):
        with contextlib.suppress(Exception):  # an odd object, or a cell that is no Python
            calls = setters(source, namespace)
            for chain in calls:
                if not PLAIN_ACTION.match(chain.rpartition(".")[2]):
                    start.gone.pop(chain, None)
            if calls or ")." in source:
                found = unkept_in(parse_cell(source), namespace, calls, saved | KNOWN | {"__main__"}, repeated)
                start.unkept.update((name, cell) for name in found)
            start.unkept.update((name, cell) for name in unseen.in_duckdb(source, namespace))
