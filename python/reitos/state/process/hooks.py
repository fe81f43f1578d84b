"""Functions of the notebook that others call by themselves: after each cell, to show a value, for a module that
is imported; its classes that libraries' abstract ones have been told of; and what libraries remember of classes
that their metaclasses have made. No name leads to them.

They are saved in one list or dict for each place: "called by event post_run_cell", "called by text/html".
"""

import abc
import contextlib
import functools
import re
import sys
import types
import weakref

from reitos import _state
from reitos.state.common.mark import import_module
from reitos.state.common.names import cell_sources
from reitos.state.common.reflection import class_name, find
from reitos.state.common.user_code import MAIN_MODULES

CALLED, KNOWN, REMEMBERED = "called by ", "known to ", "remembered by "
LISTS = "input_transformers_cleanup", "input_transformers_post", "ast_transformers"
PRINTERS = "type_printers", "deferred_printers"
ERRORS = CALLED + "errors"
FORMATTERS = {"IPython", "matplotlib", "matplotlib_inline"}  # enter theirs by themselves
# An abstract class of another one. Only from where a name begins: a long text takes no longer for its length.
TELLS = re.compile(r"(?<![\w.])([\w.]{1,200})\.register\b")


class Start:
    """Sources that were looked at, and classes of libraries that they have called register() of."""

    def __init__(self):
        self.cells, self.classes = 0, {}
        self.tables = {}  # id of a weak dict or set of a library -> (it, where it is)


start = Start()


def begin():
    start.__init__()


def is_ours(f, namespace):
    while type(f) in (functools.partial, types.MethodType):
        f = f.func if type(f) is functools.partial else f.__func__
    if type(f) is types.FunctionType:
        return f.__globals__ is namespace
    cls = f if isinstance(f, type) else type(f)
    return cls.__module__ in MAIN_MODULES and any(  # the zygote's, too
        type(x) is types.FunctionType and x.__globals__ is namespace for x in vars(cls).values())


def shows_for_notebook(f, namespace):
    """The notebook's, or made for it by a function of a library, as sympy.init_printing() does."""
    made = type(f) is types.FunctionType and "<locals>" in f.__qualname__
    return is_ours(f, namespace) or made and str(f.__module__).partition(".")[0] not in FORMATTERS


def lists(shell):
    """(name, list of functions)"""
    yield "sys.meta_path", sys.meta_path
    yield "sys.path_hooks", sys.path_hooks
    if shell is not None:
        yield from ((f"event {name}", found) for name, found in shell.events.callbacks.items())
        yield from ((name, getattr(shell, name)) for name in LISTS if hasattr(shell, name))


def printers(shell):
    """(name, (dict of functions by type, dict of functions by its name)); None where nobody has asked for one,
    which would make it."""
    for name, formatter in shell.display_formatter.formatters.items() if shell is not None else ():
        yield name, [*map(formatter._trait_values.get, PRINTERS)]


def on_errors(shell):
    """What set_custom_exc() was given; it wraps the function."""
    if shell is not None and shell.custom_exceptions:
        inner = [c.cell_contents for c in getattr(shell.CustomTB, "__closure__", None) or ()]
        handler = next((f for f in inner if is_ours(f, shell.user_ns)), None)
        if handler is not None:  # a host such as Colab installs its own in each process
            yield ERRORS, (shell.custom_exceptions, handler)


def resolve(chain, namespace):
    """What `a.b.c` stands for, if that is a class of a library's; None for all else."""
    first, *rest = chain.split(".")
    v = namespace.get(first)
    for name in rest:
        v = vars(v).get(name) if isinstance(v, (type, types.ModuleType)) else None
    return v if isinstance(v, type) and find(*class_name(v)) is v else None


def classes(namespace):
    """(name, classes of the notebook that the library's class of this name counts as its own)"""
    sources = cell_sources(namespace)
    if isinstance(sources, list):
        for chain in TELLS.findall("\n".join(sources[start.cells:])):
            cls = resolve(chain, namespace)
            if isinstance(cls, abc.ABCMeta):
                start.classes[" ".join(class_name(cls))] = cls
        start.cells = len(sources)
    for name, cls in start.classes.items():
        found = [c for r in abc._get_dump(cls)[0] if (c := r()) is not None and c.__module__ in MAIN_MODULES]
        if found:
            yield KNOWN + name, sorted(found, key=class_name)


def place_of(table, package):
    """(module, name) of a variable of a library."""
    if id(table) not in start.tables:
        where = next(((module, name) for module, m in list(sys.modules.items())
                      if module.partition(".")[0] == package and isinstance(m, types.ModuleType)
                      for name, v in list(vars(m).items()) if v is table), None)
        start.tables[id(table)] = table, where
    return start.tables[id(table)][1]


def tables_of(cls):
    """Weak dicts and sets that refer to a class. They are told when it ends, and that function knows them."""
    for r in weakref.getweakrefs(cls):
        if getattr(r.__callback__, "__module__", None) in ("weakref", "_weakrefset"):
            table = r.__callback__.__defaults__[0]()
            if isinstance(table, (weakref.WeakKeyDictionary, weakref.WeakSet)):
                yield table


def memories(namespace):
    """(name, {class of the notebook: what a library remembers of it})"""
    found = {}
    for cls in [v for v in _state.classes_in(namespace) if class_name(v)[0] in MAIN_MODULES]:
        package = str(type(cls).__module__).partition(".")[0]
        with contextlib.suppress(Exception):  # an odd class of a library: its own code compares them
            for table in tables_of(cls) if package not in ("builtins", "abc", *MAIN_MODULES) else ():
                where = place_of(table, package)
                if where:
                    of = None if isinstance(table, weakref.WeakSet) else table[cls]
                    found.setdefault(REMEMBERED + " ".join(where), {})[cls] = of
    return found.items()


def collect(namespace, shell):
    for name, found in lists(shell):
        ours = [f for f in found if name == "ast_transformers" or is_ours(f, namespace)]
        if ours:
            yield CALLED + name, ours
    for name, tables in printers(shell):
        ours = [{k: f for k, f in table.items() if shows_for_notebook(f, namespace)} if table else {}
                for table in tables]
        if any(ours):
            yield CALLED + name, ours
    yield from on_errors(shell)
    yield from classes(namespace)
    yield from memories(namespace)


def place(name, value, shell, namespace):
    """Puts in place what collect() gave; None: takes away what is there."""
    if name == ERRORS:
        shell.set_custom_exc(*value or ((), None))
    elif name.startswith(KNOWN):
        cls = find(*name[len(KNOWN):].split(" "))
        for c in value or ():
            cls.register(c)
        start.classes[name[len(KNOWN):]] = cls
    elif name.startswith(REMEMBERED):
        module, variable = name[len(REMEMBERED):].split(" ")
        table = vars(import_module(module))[variable]
        for cls, of in (value or {}).items():
            table.add(cls) if isinstance(table, weakref.WeakSet) else table.update({cls: of})
    else:
        name = name[len(CALLED):]
        for found in [v for n, v in lists(shell) if n == name]:
            others = [f for f in found if name != "ast_transformers" and not is_ours(f, namespace)]
            found[:] = others + (value or [])
        for formatter in [f for n, f in shell.display_formatter.formatters.items() if n == name]:
            for kind, ours in zip(PRINTERS, value or ({}, {})):
                table = getattr(formatter, kind)
                for key in [k for k, f in table.items() if shows_for_notebook(f, namespace)]:
                    del table[key]
                table.update(ours)
