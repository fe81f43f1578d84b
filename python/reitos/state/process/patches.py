"""Attributes of libraries' modules and classes that the notebook has set, and what was there before. Code of
cells sets them, or a function that was given the module. Unlike library_state.py, this also covers
modules that are not watched, and objects that store an attribute elsewhere.

Cells are looked at before they run and after it.
"""

import ast
import builtins
import contextlib
import functools
import re
import sys
import types
from collections import ChainMap

from reitos import _state
from reitos.analysis.source import parse_cell
from reitos.state.common.former_value import FORGOTTEN, FormerValue, is_same, recall
from reitos.state.common.names import cell_sources
from reitos.state.common.reflection import (
    ABSENT,
    IMMUTABLE,
    ahead,
    attribute,
    class_name,
    find,
    instances,
    is_a,
    lookup,
    originals,
    python_class,
    set_names,
)
from reitos.state.common.user_code import MAIN_MODULES, own_modules

SETS = re.compile(r"\.\s*\w+\s*([-+*/%&|^@]|//|\*\*|<<|>>)?=(?!=)|setattr")
MENTIONS = re.compile(r"[^\W\d]\w*(?:\.\w+)*")
# In sys. IPython puts the excepthook back after each cell.
OF_THE_PROCESS = {"stdin", "stdout", "stderr", "path", "modules", "meta_path", "excepthook",
                  "last_type", "last_value", "last_traceback", "last_exc"}
WITHOUT_DATA = {type(None), bool, int, float, complex, object, type, property, classmethod, staticmethod,
                types.FunctionType, types.BuiltinFunctionType, types.ModuleType, re.Pattern}
SMALL_ITEMS, SMALL_TEXT = 64, 1 << 16


class Start:
    """What has been looked at. An attribute is (module, name of a class in it or "", name)."""

    def __init__(self):
        self.patched = set()  # attributes that were set
        self.before = originals  # attribute -> what was there
        self.names = set_names
        originals.clear()
        set_names.clear()
        self.seen = ()        # (module or class, its content) before the cell that runs
        self.builtins = {*vars(builtins), "get_ipython"}  # which is there while a cell runs
        self.built_in_functions = {name: v for name, v in vars(builtins).items() if callable(v)}
        self.cells = 0
        self.argv = sys.argv[:]


start = Start()


def begin():
    start.__init__()


# ---- what source code says ----


def set_at(node):
    """(object, attribute) of `object.attribute = ...` and of setattr(), as source code."""
    if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
        return node.value, node.attr
    if (isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "setattr"
            and len(node.args) == 3 and isinstance(getattr(node.args[1], "value", None), str)):
        return node.args[0], node.args[1].value
    return None


def resolve(node, namespace):
    """What `a.b.c` stands for, without running anything."""
    if isinstance(node, ast.Name):
        return namespace.get(node.id)
    if not isinstance(node, ast.Attribute):
        return None
    v = resolve(node.value, namespace)
    return member(v, node.attr) if is_a(v, (types.ModuleType, type)) else None


def member(v, name):
    """Of a module or class. Some modules import what is in them when they are asked."""
    if type(v) is types.ModuleType and name not in vars(v) and "__getattr__" in vars(v):
        with contextlib.suppress(Exception):
            return getattr(v, name)
    return vars(v).get(name)


def value_at(at, name):
    """An attribute as it is stored; of an object, as it is read: setting it may have done more."""
    if is_a(at, (types.ModuleType, type)):
        return vars(at).get(name, ABSENT)
    try:
        return getattr(at, name, ABSENT)
    except Exception:
        return ABSENT


def loaded(module):
    return sys.modules.get(module) or ahead().get(module)


def holder(module, inner):
    """The module, or what lies in it under a name: a class or an object."""
    return (find(module, inner) or attribute(module, inner)) if inner else sys.modules.get(module)


def variable(v):
    """(module, name) where an object lies in its class's module, or in a package around that."""
    return instances(type(v)).get(id(v))


def owner(v):
    """(module, name in it) of a module, class or object that an import would give; None for all else."""
    if is_a(v, types.ModuleType):
        name = vars(v).get("__name__")
        if type(name) is not str:  # TensorFlow's lazy loader of Keras has none
            return None
        return (name, "") if name not in MAIN_MODULES and sys.modules.get(name, v) is v else None
    if is_a(v, type):
        return class_name(v) if find(*class_name(v)) is v else None
    return variable(v)


@functools.lru_cache(2)
def parsed(source):
    """([set_at()], imports) of a cell, once before it runs and once after it."""
    nodes = list(ast.walk(parse_cell(source)))
    return [*filter(None, map(set_at, nodes))], [n for n in nodes if type(n) in (ast.Import, ast.ImportFrom)]


def imported(nodes):
    """Names that a cell is about to import, as far as those modules are there."""
    found = {}
    for node in nodes:
        if type(node) is ast.Import:
            for a in node.names:
                name = a.name if a.asname else a.name.partition(".")[0]
                found[a.asname or name] = sys.modules.get(name) or ahead().get(name)
        else:
            module = sys.modules.get(node.module) or ahead().get(node.module)
            found.update((a.asname or a.name, vars(module).get(a.name)) for a in node.names if module)
    return found


def read(source, namespace):
    """(what it sets, as of set_at(); names as its code sees them)"""
    if not SETS.search(source) and "import" not in source:
        return [], namespace
    found, imports = parsed(source.rstrip("\n"))
    return found, ChainMap(imported(imports), namespace) if imports else namespace


def set_by(found, names):
    """(object, attribute) of what a cell has set, or is going to."""
    for node, name in found:
        start.names.add(name)
        at = resolve(node, names)
        where = owner(at)
        if where is not None:
            yield at, (*where, name)


def mentioned(source, names):
    """Modules and classes of libraries that a cell names, by id."""
    found = {}
    for chain in set(MENTIONS.findall(source)):
        at = None
        for name in chain.split("."):
            at = names.get(name) if at is None else vars(at).get(name)
            if not is_a(at, (types.ModuleType, type)):
                break
            found[id(at)] = at
    return found


# ---- before a cell, and after it ----


def is_data(v, depth=2):
    """Whether freeing it could release memory or run a finalizer, unlike code and small constants."""
    tp = type(v)
    if type(tp) is type and tp in WITHOUT_DATA:
        return False
    if tp is str or tp is bytes:
        return len(v) > SMALL_TEXT
    if type(tp) is type and tp in (tuple, list, set, frozenset, dict):
        if depth == 0 or len(v) > SMALL_ITEMS:
            return True
        items = [*v, *v.values()] if tp is dict else [*v]
        return any(is_data(item, depth - 1) for item in items)
    is_code = lookup(tp, "__get__") is not None or callable(v) and not python_class(tp)
    return not (is_code or is_a(v, (type, types.ModuleType)))


def remember(v):
    """What to keep of a value that a cell may replace. The watch table holds its objects anyway."""
    if type(v) is FormerValue or not is_data(v) or _state.watch_node(v):
        return v
    return FormerValue(v)


def original(where):
    """What an attribute held before the notebook set it. KeyError: it is unknown or has been freed."""
    value = recall(start.before[where])
    if value is FORGOTTEN:
        raise KeyError(where)
    return value


def note_original(where, v):
    if where in start.before:
        return
    if where[0] in own_modules and type(v) in (list, dict, set):  # it may grow before it is replaced
        v = FormerValue(v)
    start.before[where] = remember(v)


def snapshot(at):
    """For compare(). Data matters only if the notebook's code may assign it through another name."""
    content = vars(at).copy()
    for name, v in content.items():
        tp = type(v)
        if v is None or tp is types.FunctionType or tp is type or tp is property:
            continue
        if callable(v):
            if not tp.__flags__ & IMMUTABLE:
                content[name] = remember(v)
        elif name in start.names or code_of(v) is not None:
            content[name] = remember(v)
        else:
            content[name] = FORGOTTEN
    return content


def about_to_run(source, namespace):
    """What a cell is going to set is there for the last time."""
    compare()  # of the previous cell, if it has had no save of its own
    found, names = read(source, namespace)
    for at, where in set_by(found, names):
        note_original(where, value_at(at, where[2]))
    start.seen = [(at, snapshot(at)) for at in mentioned(source, names).values() if owner(at)]


def patch(where, before):
    start.patched.add(where)
    note_original(where, before)


def code_of(v):
    """The function or class that an attribute is made of; None for all else."""
    if type(v) in (staticmethod, classmethod):
        v = v.__func__
    elif type(v) is property:
        v = v.fget
    elif type(v).__name__ in ("Accessor", "CachedAccessor"):  # pandas'
        v = vars(v).get("_accessor")
    return v if type(v) is types.FunctionType or issubclass(type(v), type) else None


def of_notebook(v):
    return getattr(code_of(v), "__module__", None) in MAIN_MODULES


def foreign(v, package):
    """Is it of the notebook, or has a function of another package made it?"""
    code = code_of(v)
    return of_notebook(v) or code is not None and "<locals>" in code.__qualname__ and (
        str(code.__module__).partition(".")[0] != package)


def compare():
    """Functions may have set attributes of what the last cell has named."""
    for at, before in start.seen:
        where = owner(at)
        for name, v in list(vars(at).items()) if where else ():
            old = before.get(name, ABSENT)
            if v is old or is_same(old, v):
                continue
            is_replaced = old is not FORGOTTEN and (type(old) is not FormerValue or old.is_tracked)
            if (is_replaced and name in start.names) or foreign(v, where[0].partition(".")[0]):
                patch((*where, name), old)


def compare_new(source, names, compared):
    """Of modules that the cell itself has loaded, it is not known what was there."""
    seen = {id(at) for at, _ in compared}
    for i, at in mentioned(source, names).items():
        where = i not in seen and owner(at)
        if where:
            start.patched.update((*where, name) for name, v in list(vars(at).items()) if of_notebook(v))


def extended():
    """Attributes that others add to builtins, as gettext.install() does."""
    for name in vars(builtins).keys() - start.builtins:
        if not name.startswith("__"):  # pybind11 keeps its memory there
            patch(("builtins", "", name), ABSENT)


def replaced_builtins() -> None:
    """Notes the built-in functions that the user's modules have replaced, as ranks do to silence print()."""
    for name, plain in start.built_in_functions.items():
        where = "builtins", "", name
        now = vars(builtins).get(name, plain)
        if where in start.patched:
            note_original(where, plain)  # a new process has not seen the assignment
        elif now is not plain and (name == "print" or getattr(code_of(now), "__module__", None) in own_modules):
            patch(where, plain)


def patched(namespace):
    """(name to save it under, value)"""
    sources = cell_sources(namespace)
    if isinstance(sources, list):
        for count, source in enumerate(sources[start.cells:], start.cells + 1):
            found, names = read(source, namespace)
            start.patched.update(where for _, where in set_by(found, names))
            if "import" in source:
                compare_new(source, names, start.seen if count == len(sources) else ())
        start.cells = len(sources)
    compare()
    extended()
    replaced_builtins()
    start.seen = ()
    if sys.argv != start.argv:  # also changed in place
        patch(("sys", "", "argv"), start.argv)
    for where in sorted(start.patched):
        module, name, attribute = where
        at = holder(module, name)
        v = ABSENT if at is None else value_at(at, attribute)
        if v is ABSENT or (module == "sys" and attribute in OF_THE_PROCESS):
            continue
        if (module, name) == ("torch.backends.cuda", "matmul") and attribute.startswith(("allow_", "fp32_")):
            continue  # they overwrite each other; torch_options.py restores them in the right order
        before = start.before.get(where, start)
        if not is_same(before, v) or type(v) in (list, dict, set):  # `module.names += [1]`
            yield ".".join(filter(None, where)), v
