"""Registries that library_state.py cannot save, because they lie in C or must be changed through the
library: matplotlib's colour names, dialects of csv, adapters of sqlite3, types of files, and exit handlers.

What it has entered in one table is saved as one dict, under the name that the table has here.
"""

import atexit
import csv
import functools
import importlib
import os
import sys
import time

from reitos.patches.patching import Patch
from reitos.state.common.errors import capture_setting
from reitos.state.common.generated_code import is_importing
from reitos.state.common.user_code import MAIN_MODULES, is_own_at_import
from reitos.state.process import baseline, jax_parts

DIALECT = ("delimiter", "doublequote", "escapechar", "lineterminator", "quotechar", "quoting",
           "skipinitialspace", "strict")

EXITS = Patch("atexit.register, unregister",
              "Records the exit handlers that cells add, and those of a script's libraries,"
              " which Python does not reveal.")


def module_of(v):
    return str(getattr(v, "__module__", None) or type(v).__module__)


def of_libraries(m, key, v):
    """Notebooks enter their own functions and classes here, and libraries theirs when they are loaded."""
    package = module_of(v).partition(".")[0]
    if package != "sqlite3" and package in sys.stdlib_module_names:  # register_adapter(np.int64, int)
        return False
    return {module_of(v), *map(module_of, key if type(key) is tuple else (key,))}.isdisjoint(MAIN_MODULES)


def is_color(m, key, v):
    names = key, key.replace("grey", "gray"), key.replace("gray", "grey")
    return any(colors.get(n) == v for n in names for colors in (
        m.BASE_COLORS, m.TABLEAU_COLORS, m.CSS4_COLORS, m.XKCD_COLORS))


# name: (module, its table, whether an entry is the library's own)
TABLES = {
    "matplotlib.colors": ("matplotlib.colors", lambda m: m._colors_full_map, is_color),
    "sqlite3.adapters": ("sqlite3", lambda m: m.adapters, of_libraries),
    "sqlite3.converters": ("sqlite3", lambda m: m.converters, of_libraries),
}
# Tables in older images: name -> (module, path)
RELEASED = {
    "matplotlib.units": ("matplotlib.units", "registry"),
    "matplotlib.scale": ("matplotlib.scale", "_scale_mapping"),
    "matplotlib.projections": ("matplotlib.projections", "projection_registry._all_projection_types"),
    "matplotlib.style": ("matplotlib.style", "library"),
    "matplotlib.color_sequences": ("matplotlib", "color_sequences._color_sequences"),
    "flax": ("flax.serialization", "_STATE_DICT_REGISTRY"),
    "copyreg": ("copyreg", "dispatch_table"),
}
_seen = {}  # name -> (the table when it was looked at, what in it is the notebook's)


# ---- those that are no dict ----


def dialects():
    found = {n: csv.get_dialect(n) for n in csv.list_dialects() if n not in ("excel", "excel-tab", "unix")}
    return {n: {a: getattr(d, a) for a in DIALECT} for n, d in found.items()}


def file_types():
    mimetypes = sys.modules.get("mimetypes")
    if getattr(mimetypes, "_db", None) is None:  # nobody has asked yet
        return {}
    now, known = mimetypes.types_map, _seen.get("mimetypes")
    if known is None or known[0] != now:
        system = mimetypes.MimeTypes(filter(os.path.isfile, mimetypes.knownfiles)).types_map[True]
        known = _seen["mimetypes"] = dict(now), {k: v for k, v in now.items() if system.get(k) != v}
    return known[1]


exits = []  # (function, arguments, named ones) that cells have given to atexit.register(); Python tells of none

# The same for the calls of a script's libraries, by their time. library_state.py saves each one if it can.
library_exits = {}
saves_library_exits = False


def is_lost_with_process(caller):
    """Whether it is the user's code, and not part of an import, which a new process repeats."""
    name = caller.f_globals.get("__name__")
    if name in MAIN_MODULES:
        return True
    if not is_own_at_import(name):
        return False
    return not is_importing(caller)


def is_library_call(caller):
    """Whether a library registers a handler outside an import. Python's own modules do so again when needed."""
    package = str(caller.f_globals.get("__name__")).partition(".")[0]
    if not saves_library_exits or package == "reitos" or package in sys.stdlib_module_names:
        return False
    return not is_importing(caller)


def run_library_exit(key):
    if entry := library_exits.pop(key, None):
        f, args, named = entry
        f(*args, **named)


def restore_library_exit(key, entry):
    """Registers a saved handler, or withdraws it if `entry` is None."""
    library_exits.pop(key, None)
    if entry and not (is_bare(entry) and find_library_exits(entry[0])):  # a restored object may register it
        library_exits[key] = entry
        atexit.register(run_library_exit, key)


def is_bare(entry):
    """Only calls without arguments are compared, because comparing those could run any code."""
    return not entry[1] and not entry[2]


def find_library_exits(f):
    return [key for key, entry in library_exits.copy().items() if entry[0] == f]


def forget_library_exits(f):
    for key in find_library_exits(f):
        library_exits.pop(key, None)


def begin():
    exits.clear()
    if hasattr(atexit.register, "__wrapped__"):
        return
    register, unregister = atexit.register, atexit.unregister

    @functools.wraps(register)
    def noted(f, /, *args, **named):
        with EXITS.recording():
            if is_lost_with_process(sys._getframe(1)):
                exits.append((f, args, named))
            elif is_library_call(sys._getframe(1)):
                if is_bare((f, args, named)):  # a library that starts afresh replaces its restored handler
                    forget_library_exits(f)
                library_exits[time.time_ns()] = f, args, named
        return register(f, *args, **named)

    @functools.wraps(unregister)
    def forgotten(f, /):
        with EXITS.recording():
            exits[:] = [e for e in exits if e[0] != f]
            forget_library_exits(f)
        return unregister(f)

    EXITS.replace(atexit, "register", noted)
    EXITS.replace(atexit, "unregister", forgotten)


def add_type(end, kind):
    importlib.import_module("mimetypes").add_type(kind, end)


def call_no_more(_):
    if exits:  # with one function go all its calls
        atexit.unregister(exits[0][0])


def call_at_exit(_, entry):
    f, args, named = entry
    atexit.register(f, *args, **named)
    exits.append(entry)


# name: (what the notebook has entered, how to enter one, how to take one out)
OTHERS = {
    "csv": (dialects, lambda name, options: csv.register_dialect(name, **options), csv.unregister_dialect),
    "mimetypes": (file_types, add_type, lambda end: sys.modules["mimetypes"].types_map.pop(end)),
    "atexit": (lambda: dict(enumerate(exits)), call_at_exit, call_no_more),
    "jax": (lambda: jax_parts.trees, jax_parts.add_tree, lambda cls: None),
}


# ---- all ----


def own(name):
    module, table, is_own = TABLES[name]
    m = sys.modules.get(module)
    if m is None or getattr(m.__spec__, "_initializing", False):
        return {}
    now = table(m)
    known = _seen.get(name)
    if known is None or not dict.__eq__(known[0], now):
        known = _seen[name] = dict(now), {k: v for k, v in now.items() if not is_own(m, k, v)}
    return known[1]


def entries():
    """(name, dict) of those that there are."""
    for name in TABLES:
        if found := capture_setting(f"registry {name}", own, name):
            yield name, found
    for name, (look, _, _) in OTHERS.items():
        if found := capture_setting(f"registry {name}", look):
            yield name, found


def knows(name):
    return name in TABLES or name in OTHERS or name in RELEASED or name == "pandas"


def put(name, found):
    if name == "pandas":  # in older images
        for cls in found:
            importlib.import_module("pandas.api.extensions").register_extension_dtype(cls)
        return
    if name in RELEASED:
        baseline.resolve(*RELEASED[name]).update(found)
        return
    if name in OTHERS:
        for key, v in found.items():
            OTHERS[name][1](key, v)
        return
    module, table, _ = TABLES[name]
    target = table(importlib.import_module(module))
    for key, f in found.items():
        target[key] = f  # update() would not invalidate matplotlib's colour cache
        if name == "sqlite3.adapters":
            sys.modules[module].register_adapter(key[0], f)


def take_back(name):
    """The notebook's entries; those of the library that they had replaced are not known."""
    if name in OTHERS:
        look, _, take_out = OTHERS[name]
        for key in look():
            take_out(key)
        return
    for key in list(own(name)):
        m = sys.modules[TABLES[name][0]]
        table = TABLES[name][1](m)
        del table[key]
        if name == "matplotlib.colors" and key in m.BASE_COLORS:  # seaborn redefines these
            table[key] = m.BASE_COLORS[key]
