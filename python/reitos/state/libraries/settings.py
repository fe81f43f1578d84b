"""Settings that libraries keep inside of them, and that cells change without an assignment that says so:
`calendar.setfirstweekday(6)`, `yaml.add_constructor('!x', f)`, `jinja2.filters.FILTERS['x'] = f`.

When a cell names an object or a table of a library for the first time, or calls a function of which its name or
its code says that it sets something, then what this may change is noted, just before that statement runs.
What differs from it later is a setting: an attribute (reitos.state.patches), or some entries of a table. What
looks like a cache, or like a note of what the library has done, is none: to set it would not do it.
"""

import contextlib
import dis
import gc
import logging
import operator
import random
import re
import sys
import threading
import types
from functools import cached_property

from reitos import _state
from reitos.state import jax_parts, patches, unseen
from reitos.state.mentions import codes
from reitos.state.save import ABSENT, MRO, class_name, find, has_attributes, is_a, lookup, own_modules, shared

CHAIN = re.compile(r"(?<![\w.\"'])[^\W\d]\w*(?:\.[^\W\d]\w*)*")
# Names of functions that are there to set something; in C, where nothing tells what, only the plainest.
SETTER = re.compile(r"_*(un|de|re)?(set|add|register|enable|disable|install|config|activate|use|define|extend"
                    r"|insert|append|update|remove|clear|init|bind|listen|output|seed)|.*(config|options)$")
SETTER_IN_C = re.compile(r"_*(un)?(set|register|enable|config|start$)")
# Attributes in which libraries note what they have done.
NOTES = re.compile(r"__|.*(^|_)(init\w*|load(ed)?|ready|cached?|caches|count(er)?|r?locks?|started|running"
                   r"|installed|patched|seen|last|handles?|pid|threads?|local|stats?|uids|warned)(_|$)")
# What these keep is known to others: reitos.state.ambient, registries, traits.
KNOWN = {"IPython", "atexit", "builtins", "copyreg", "csv", "decimal", "ipykernel", "jax",
         "keras.src.backend.common.global_state.GLOBAL_STATE_TRACKER.dtype_policy", "logging",
         "matplotlib", "matplotlib_inline", "mimetypes", "numpy", "os", "pandas", "random", "reitos", "sklearn",
         "sqlite3", "sys", "tensorflow.python.eager.context", "tensorflow.python.framework.ops", "torch",
         "traitlets", "warnings"}
KNOWN_IN_C = KNOWN | {"_csv", "_decimal", "_locale", "_signal", "_socket", "_sqlite3", "_thread", "_warnings",
                      "gc", "resource", "time"}
STORES = {dis.opmap["STORE_GLOBAL"], dis.opmap["STORE_ATTR"]}
# To which others may refer: they come back as what an import gives, or are equal to that.
SHARED = (type, types.FunctionType, types.BuiltinFunctionType, types.ModuleType, types.CodeType, str, bytes,
          int, float, complex, type(None), type(...), re.Pattern, frozenset)
TABLES = dict, list, set, random.Random
DEPTH, ITEMS = 3, 1000  # of what is compared in a table or list
FUNCTIONS = 50          # that one calls, and those call, that are looked at


class Start:
    """How the process began."""

    def __init__(self):
        self.owners = {}      # (module, name of a class or object in it or "") -> Owner
        self.objects = {}     # id -> object of a library that is an owner
        self.states = {}      # id of a generator of random numbers -> its state
        self.entries = {}     # (module, class or object, table) -> what cells have entered there
        self.looked = {}      # id of a function's code -> that code
        self.values = {}      # (place, key in a table) -> (what is new there, whether that can be kept)
        self.older = {}       # the same, as it was found before
        self.calls = {}       # functions that set something, as the cell that runs calls them -> their package
        self.unseen = []      # those in C, which do not tell where
        self.unkept = {}      # those of which something is not kept -> number of the cell
        self.gone = {}        # the same, of processes before this one, as long as they have not run again
        self.waiting = ()     # chains of names whose module is not loaded yet
        self.shell = None     # whose statements are looked at
        self.touched = True   # the cells since the last look used more than data
        self.cells = 0


start = Start()


def said(unkept):
    """(what has set something that is not kept, cell)"""
    return [(name if "(" in name else f"{name}()", cell) for name, cell in unkept.items()]


def begin():
    at_rest()
    start.__init__()


# ---- what is there ----


def attributes(v):
    """The dict of a module, class or object; of what belongs to each thread, this one's."""
    plain = is_a(v, (types.ModuleType, type, threading.local))
    return vars(v) if plain else object.__getattribute__(v, "__dict__")


def is_object(v):
    return is_a(v, threading.local) or has_attributes(v)


def inside(v):
    """What a table, list, generator of random numbers or object holds; None: nothing that can change."""
    for base in TABLES[:3]:
        if type(v) is base:
            return v
        if is_a(v, base):
            return dict(dict.items(v)) if base is dict else base(base.__iter__(v))
    if is_a(v, random.Random):
        state = v.getstate()
        if start.states.get(id(v)) != state:  # else the same object
            start.states[id(v)] = state
        return [start.states[id(v)]]
    return attributes(v) if is_object(v) else None


def identical(a, b):
    """Without asking the objects in them."""
    return (len(a) == len(b) and all(map(operator.is_, a, b))
            and (type(a) is not dict or all(map(operator.is_, a.values(), b.values()))))


def alike(a, b):
    return a is b or type(a) is type(b) and type(a) in (bool, int, float, str, bytes) and a == b


class Copy:
    """What was in a table or list, and in what that holds."""

    __slots__ = "value", "content", "inner"

    def __init__(self, v, depth=DEPTH, left=None):
        left, content = left or [ITEMS], inside(v)
        self.value, self.content, self.inner = v, None, {}
        if len(content) <= left[0]:
            left[0] -= len(content)
            self.content = content.copy()
            for x in self.content.values() if type(content) is dict else self.content:
                if depth and inside(x) is not None:
                    self.inner[id(x)] = Copy(x, depth - 1, left)

    def same(self):
        return self.content is None or (
            identical(inside(self.value), self.content) and all(x.same() for x in self.inner.values()))

    def changed(self):
        """None: nothing. Else what is new, and of a dict or set what is gone; of a list, which member is which:
        numbers of old ones, -1 for the next new one."""
        if self.same():
            return None
        now = inside(self.value)
        if is_a(self.value, random.Random):
            return now, ()
        if type(now) is dict:
            before = {id(k): x for k, x in self.content.items()}
            new = {k: x for k, x in list(now.items()) if not alike(before.pop(id(k), ABSENT), x)
                   or id(x) in self.inner and not self.inner[id(x)].same()}
            return new, [k for k in self.content if id(k) in before]
        numbers = {id(x): i for i, x in enumerate(self.content) if id(x) not in self.inner
                   or self.inner[id(x)].same()}
        new = [x for x in now if id(x) not in numbers]
        if type(now) is set:
            here = set(map(id, now))
            return new, [x for x in self.content if id(x) not in here]
        return new, [numbers.get(id(x), -1) for x in now]

    def put(self, found):
        """Enters what changed() gave."""
        v, (new, rest) = self.value, found
        if is_a(v, random.Random):
            v.setstate(new[0])
        elif is_a(v, list):
            old, new = list(v), iter(new)
            list.__setitem__(v, slice(None), [old[i] if i >= 0 else next(new) for i in rest if i < len(old)])
        elif is_a(v, set):
            set.difference_update(v, rest)
            set.update(v, new)
        else:
            dict.update(v, new)
            for key in rest:
                dict.pop(v, key, None)

    def take_back(self):
        v, content = self.value, self.content
        if is_a(v, random.Random):
            v.setstate(content[0])
        elif is_a(v, list):
            list.__setitem__(v, slice(None), content)
        else:
            base = set if is_a(v, set) else dict
            base.clear(v)
            base.update(v, content)


class Owner:
    """A module, class or object, and what its attributes were. Of a module only some count."""

    def __init__(self, at):
        self.at, self.before, self.tables = at, {}, {}
        self.whole = not is_a(at, types.ModuleType)
        if self.whole:
            self.note(attributes(at))

    def note(self, names):
        now = attributes(self.at)
        for name in [n for n in names if n not in self.before]:
            v = self.before[name] = now.get(name, ABSENT)
            if is_a(v, TABLES):
                self.tables[name] = Copy(v)
                if is_a(v, random.Random) and not self.whole:
                    shared[id(v)] = v, self.at.__name__, name

    def changed(self):
        """Names of attributes that are other ones than before."""
        now = attributes(self.at)
        if not self.whole:
            now = {n: now.get(n, ABSENT) for n in self.before}
        if len(now) == len(self.before) and all(map(operator.is_, now.values(), self.before.values())):
            return []
        return [n for n, v in list(now.items()) if not alike(v, self.before.get(n, ABSENT))]


# ---- what a cell may set ----


def package(module):
    return module.partition(".")[0]


def is_known(module):
    """What it keeps is seen elsewhere, or is the notebook's."""
    return (module == "__main__" or module in own_modules
            or not KNOWN.isdisjoint((module, package(module))) and module != "matplotlib.font_manager")


def note(module, inner, at, names=()):
    """`names`: attributes of a module that count."""
    if is_known(module):
        return
    owner = start.owners.get((module, inner))
    if owner is None or owner.at is not at:
        owner = start.owners[module, inner] = Owner(at)
    owner.note(names)


def note_variable(module, name, v):
    """Of a library's module: a table, or an object and those that it has as attributes."""
    if is_known(module) or is_a(v, logging.Filterer):
        return
    if is_a(v, TABLES):
        note(module, "", patches.loaded(module), [name])
    elif is_object(v) and id(v) not in start.objects and len(attributes(v)) <= ITEMS:
        start.objects[id(v)] = v
        note(module, name, v)
        for attribute, x in list(attributes(v).items()) if "." not in name else ():
            if is_a(attribute, str):
                note_variable(module, f"{name}.{attribute}", x) if is_object(x) else None


def stored(f):
    """Names that the code of a function sets, of variables or attributes."""
    return {c.co_names[n] for c in codes(f.__code__) for op, n in zip(c.co_code[::2], c.co_code[1::2])
            if op in STORES and n < len(c.co_names)}


def note_function(f):
    """What a library's function may set: variables of its module and, if that is what it is there for, whatever
    it uses, and those of the same library that it calls."""
    todo, setter, known = [f], SETTER.match(f.__name__), len(start.looked)
    while todo and len(start.looked) - known < FUNCTIONS:
        f = todo.pop(0)
        f = getattr(f, "__wrapped__", getattr(f, "__func__", f))
        module = getattr(f, "__module__", None)
        at = patches.loaded(module)
        if (type(f) is not types.FunctionType or id(f.__code__) in start.looked or is_known(module)
                or at is None or vars(at) is not f.__globals__):
            continue
        start.looked[id(f.__code__)] = f.__code__
        for name in {module, package(module)}:
            v = patches.loaded(name)
            note(name, "", v, stored(f) & vars(v).keys())
        if setter:
            words = {n for c in codes(f.__code__) for n in c.co_names}
            for name in words & vars(at).keys():
                todo += note_used(module, name, vars(at)[name], words)
            for v in f.__defaults__ or ():
                todo += note_used(module, "", v, words) if is_a(v, type) else ()


def note_used(module, name, v, words):
    """What a function uses that mentions `words`. Returns functions that it may call."""
    if is_a(v, types.ModuleType) and package(v.__name__) == package(module):
        return [f for n in words & vars(v).keys() if not is_a(vars(v)[n], types.ModuleType)
                for f in note_used(v.__name__, n, vars(v)[n], words)]
    if is_a(v, type):
        where = class_name(v)
        if package(where[0]) == package(module) and find(*where) is v:
            note(*where, v)
            return [f for t in MRO(v) for n in words & vars(t).keys() for f in [vars(t)[n]]]
        return []
    if type(v) is types.FunctionType:
        return [v] if package(v.__module__) == package(module) else []
    note_variable(module, name, v)
    return [lookup(type(v), n) for n in words] if is_object(v) else []


def look(chain, names):
    """Notes what `a.b.c` in a cell's code may set. False: that is not known yet; None: nothing."""
    first, *rest = chain.split(".")
    v = names.get(first)
    if v is None:
        return False
    if is_object(v):
        where = patches.variable(v)
        if where is None:
            return None
        note_variable(*where, v)
    for name in rest:
        if is_a(v, types.ModuleType):
            module, v = v.__name__, patches.member(v, name)
            if v is None:
                return False
            note_variable(module, name, v)
        elif is_a(v, type):
            if SETTER.match(name) and find(*class_name(v)) is v:
                note(*class_name(v), v)
            v = lookup(v, name)
        elif is_object(v):
            v = attributes(v).get(name, lookup(type(v), name))
    if type(v) is types.FunctionType and v.__module__ == "__main__":
        if id(v.__code__) not in start.looked:
            start.looked[id(v.__code__)] = v.__code__
            for used in chains(v.__code__, names):
                look(used, names)
        return True
    return called(v, chain)


def chains(code, names):
    """As they may stand in the code of a function of the notebook."""
    words = {n for c in codes(code) for n in c.co_names}
    found = [(n, names.get(n)) for n in words if names.get(n) is not None]
    for chain, v in found:
        if is_a(v, types.ModuleType) and chain.count(".") < DEPTH:
            found += [(f"{chain}.{n}", vars(v)[n]) for n in words & vars(v).keys()]
    return [chain for chain, _ in found]


def called(v, chain):
    """As look(), for what its last name stands for."""
    if is_a(v, types.MethodType):
        where = patches.variable(v.__self__)
        if where is not None:
            note_variable(*where, v.__self__)
    if is_a(v, type) and SETTER.match(v.__name__):
        for name in vars(v).keys() & {"__init__", "__call__", "__enter__"}:
            note_function(vars(v)[name])
    f = v.__func__ if type(v) in (types.MethodType, staticmethod, classmethod) else v
    if type(f) is types.FunctionType:
        note_function(f)
    in_c = type(f) is types.BuiltinFunctionType or type(f).__name__ == "cython_function_or_method"
    if in_c and SETTER_IN_C.match(f.__name__) and package(str(f.__module__)) not in KNOWN_IN_C:
        start.unseen.append(chain)
    elif callable(f) and SETTER.match(chain.rpartition(".")[2]):
        start.calls[chain] = package(str(f.__module__))
    return is_a(v, (types.FunctionType, types.MethodType, types.ModuleType, type)) or None


def about_to_run(source, shell):
    jax_parts.watch()
    names = patches.read(source, shell.user_ns)[1]
    start.calls, start.unseen = {}, []
    found = {chain: look(chain, names) for chain in set(CHAIN.findall(source))}
    start.touched = start.touched or True in found.values()
    imports = patches.binds(source) if "import" in source else ()
    start.waiting = [c for c, known in found.items() if known is False and c.partition(".")[0] in imports]
    if start.waiting and "run_code" not in vars(shell):
        start.touched, start.shell, run = True, shell, shell.run_code

        def run_code(*args, **named):
            with contextlib.suppress(Exception):
                jax_parts.watch()
                start.waiting = [chain for chain in start.waiting if look(chain, shell.user_ns) is False]
            return run(*args, **named)

        shell.run_code = run_code  # IPython calls it with each statement of a cell


def at_rest():
    """The cell has ended."""
    if start.shell is not None:
        del start.shell.run_code
        start.shell = None


# ---- what is set ----


def alone(box, others, named):
    """Whether nobody else refers to the objects that make up the value in the list `box`. Else others may
    compare with them, and a copy is another object. `others`: how many places have the value itself; `named`:
    ids of what the notebook has by name, which comes back as one object."""
    counts, found = {id(box[0]): others}, []
    while box:
        v = box.pop()
        if is_a(v, SHARED) or id(v) in named or has_attributes(v) and patches.variable(v):
            continue
        found.append(v)
        for x in gc.get_referents(v):
            if id(x) not in counts:
                box.append(x)
            counts[id(x)] = counts.get(id(x), 0) + 1
        if len(found) > ITEMS:
            return False
    v = x = None
    mine = 3  # `found`, `v` and an argument
    return all(sys.getrefcount(v) <= counts[id(v)] + mine or type(v) is tuple or (
        type(v) is dict and all(is_a(x, SHARED) for x in v.values())) for v in found)


def kept(where, key, value, others, namespace):
    """Whether a value that is new at a place can be set there in another process."""
    known = start.older.get((where, key))
    if known is None or known[0] is not value:
        named = set(map(id, _state.without_inputs(namespace).values()))
        box = [value]
        del value
        fine = alone(box[:], others + 1, named)
        known = box[0], fine
        if not fine:
            cell = len(namespace.get("_ih", "1")) - 1
            start.unkept.update((name, cell) for name, of in start.calls.items() if of == package(where[0]))
    start.values[where, key] = known
    return known[1]


def entered(where, copy, namespace):
    """The same objects as before if nothing has changed: then they are not written again."""
    now, known = copy.changed(), start.entries.get(where)
    if now is not None and type(now[0]) is dict:
        for key in list(now[0]):
            if not kept(where, id(key), now[0][key], 3, namespace):
                del now[0][key]
    elif now is not None and not all([kept(where, i, now[0][i], 3, namespace) for i in range(len(now[0]))]):
        now = None
    if None in (now, known) or not identical(now[0], known[0]) or len(now[1]) != len(known[1]) or (
            not all(map(alike, now[1], known[1]))):
        start.entries[where] = now


def compare(where, owner, namespace):
    now, tp, changed = attributes(owner.at), type(owner.at), []
    for name in owner.changed():
        before, copy = owner.before.get(name, ABSENT), owner.tables.get(name)
        remembered = before is ABSENT and (name.startswith("_") or type(lookup(tp, name)) is cached_property)
        known = ".".join((*where, name)) in KNOWN or is_a(now.get(name), logging.Handler)
        if name not in now or remembered or known or NOTES.match(name):
            continue
        if copy and type(now[name]) is type(copy.value) and not any(now[name] is v for v in namespace.values()):
            copy.value = now[name]  # the library has put another table in its place
        else:
            changed.append(name)
    if all([kept((*where, name), "", now[name], 2, namespace) for name in changed]):  # half of it is worse
        for name in changed:
            patches.patch((*where, name), owner.before.get(name, ABSENT))
    for name, copy in owner.tables.items():
        if now.get(name) is copy.value and not NOTES.match(name):
            entered((*where, name), copy, namespace)


def collect(namespace):
    """(name of a table, what cells have entered in it). Attributes are handed to reitos.state.patches."""
    at_rest()
    cells = len(namespace.get("_ih", ()))
    if start.touched or cells == start.cells:  # threads may have set something, too
        start.older, start.values = start.values, {}
        for where, owner in start.owners.items():
            with contextlib.suppress(Exception):  # an odd object, or a thread changes it just now
                compare(where, owner, namespace)
    for chain in start.unseen:
        if re.search(rf"^[ \t]*{re.escape(chain)} *\(", namespace["_ih"][-1], re.M):  # its result is not why
            start.unkept[chain] = cells - 1
    for chain in (*start.calls, *start.unseen):
        start.gone.pop(chain, None)
    if cells != start.cells:
        kept = {package(where[0]) for (where, _), (_, fine) in start.values.items() if fine} | KNOWN
        with contextlib.suppress(Exception):  # an odd object, or a cell that has emptied the list of cells
            found = unseen.look(namespace["_ih"][-1], namespace, start.calls, kept | {"__main__"})
            start.unkept.update(dict.fromkeys(found, cells - 1))
    start.touched, start.cells, start.unseen = False, cells, []
    yield from ((".".join(filter(None, where)), found) for where, found in start.entries.items()
                if found and (found[0] or found[1]))


def put(module, inner, name, found):
    """Enters in a table what collect() gave."""
    if (module, inner, name) in start.entries:  # of another state
        take_back(module, inner, name)
    note(module, inner, patches.holder(module, inner), [name])
    start.owners[module, inner].tables[name].put(found)
    start.entries[module, inner, name] = found


def take_back(module, inner, name):
    """The table is as it was before the first cell that could change it."""
    start.owners[module, inner].tables[name].take_back()
    del start.entries[module, inner, name]
