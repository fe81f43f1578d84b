"""Objects of libraries that can be made again exactly, though their own reducers refuse or leave something out:
what each is made of. reitos.state.objects.load makes them."""

import contextlib
import contextvars
import functools
import gc
import itertools
import sys
import threading
import types

from reitos.analysis.names import codes, has_operation, instructions
from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import cell_content
from reitos.wording.stored_reasons import stored_reason

# Of notebook classes that derive from these: what a reducer would give.
DESCRIPTORS = {property: lambda v: (type(v), (v.fget, v.fset, v.fdel, v.__doc__)),
               staticmethod: lambda v: (type(v), (v.__func__,)),
               classmethod: lambda v: (type(v), (v.__func__,))}


class Matches:
    """Matches of regular expressions. Python makes none from numbers: the search is done once more, and was
    tried when the match was saved. Those of one text, as finditer() gives them, are found in one go."""

    def __init__(self):
        self.scans = {}  # (pattern, text, pos, endpos) by identity -> (iterator, {match: number})

    @staticmethod
    def looks(m):
        return m.regs, m.lastindex

    def number(self, m, wanted, place):
        """Among all matches in the text; None when it is not one of them."""
        key = id(m.re), id(m.string), m.pos, m.endpos
        scan, known = self.scans.setdefault(key, (m.re.finditer(*place), {}))
        while wanted not in known:
            found = next(scan, None)
            if found is None:
                return None
            known[self.looks(found)] = len(known)
            if found.start() > m.start():
                break
        return known.get(wanted)

    def parts(self, m):
        """Arguments of make_match()."""
        wanted, place = self.looks(m), (m.string, m.pos, m.endpos)
        number = self.number(m, wanted, place)
        if number is not None:
            return m.re, *place, "finditer", number
        for how in ("match", "fullmatch"):
            found = getattr(m.re, how)(*place)
            if found is not None and self.looks(found) == wanted:
                return m.re, *place, how, 0
        raise Unsaveable(stored_reason("unsaved-regex-match"))


def compares(key):
    """The function that functools.cmp_to_key() was given."""
    found = [x for x in gc.get_referents(key) if x is not type(key)]
    if len(found) != 1:
        raise Unsaveable(stored_reason("unsaved-comparison-key"))
    return tuple(found)


def waiting(q):
    """What is in a SimpleQueue; what was taken out of it may still be before that."""
    found = gc.get_referents(q)[:-1]  # the last one is its type
    if sys.version_info < (3, 13):
        found = found[0]
    return found[len(found) - q.qsize():]


def context_variable(v):
    """(name and default, what it is set to). The image format has the name twice."""
    try:
        default = [contextvars.Context().run(v.get)]
    except LookupError:
        default = []
    context = contextvars.copy_context()
    return (v.name, v.name, *default), [context[v]] if v in context else []


def thread_local(v):
    """((class, with what it was made, which it is made with again in each thread), what it has in this one)"""
    here = threading.local.__getattribute__(v, "__dict__")
    args, *dicts = itertools.dropwhile(lambda x: type(x) is not tuple, gc.get_referents(v))
    dicts = [x for x in dicts if type(x) is dict]  # the last one is of its threads
    return (type(v), args, dicts[0] if len(dicts) > 1 else {}), here


def waits_for_work(frame):
    """Where a thread is: a worker of a pool that has none."""
    return (frame.f_globals.get("__name__"), frame.f_code.co_name) == ("concurrent.futures.thread", "_worker")


def vectorized(f):
    """Arguments of make_vectorized(): a function that np.frompyfunc() or np.vectorize() has made."""
    inner = [x for x in gc.get_referents(f) if callable(x)]
    if len(inner) != 1 + callable(f.identity) or not f.__name__.endswith(" (vectorized)"):
        return None
    return inner[0], f.nin, f.nout, f.identity


def cache_of(f):
    """(what lies before its dict, that, the function that is called, what begins named arguments in a key)"""
    refs, attributes = gc.get_referents(f), vars(f)
    at = max(i for i, x in enumerate(refs) if type(x) is dict and x is not attributes)
    return refs[1:at], *refs[at:at + 3]


NAMED = cache_of(functools.lru_cache(len))[3]  # one object for all functions of a process


def calls_of(f):
    """What a function with functools.lru_cache has kept: {key: result}, its own; with a limit, [keys, results],
    the oldest first."""
    links, cache, *_ = cache_of(f)
    if not cache or f.cache_parameters()["maxsize"] is None:
        return cache
    each = len(links) // len(cache)  # a link has key, result and, in some versions of Python, its type
    return [links[::each], links[1::each]]


def call_of(key, typed):
    """(arguments, named ones) from the key of a call."""
    if type(key) is not tuple:
        return (key,), {}
    n = next((i for i, x in enumerate(key) if x is NAMED), None)
    if n is None:
        return key[:len(key) // 2] if typed else key, {}
    rest = key[n + 1:]  # names and values; then, with `typed`, types of all
    if typed:
        rest = rest[:(len(rest) - n) // 3 * 2]
    return key[:n], dict(zip(rest[::2], rest[1::2]))


def remember(f, calls):
    """The other half of calls_of(). The function itself does not run: another code stands in for its own."""
    _, cache, inner, _ = cache_of(f)
    f.cache_clear()
    if type(calls) is dict:
        cache.update(calls)
        return
    keys, results = calls
    code, stand_in = inner.__code__, (lambda *args, **named: "results".pop()).__code__
    constants = tuple(results[::-1] if c == "results" else c for c in stand_in.co_consts)
    inner.__code__ = stand_in.replace(co_consts=constants, co_freevars=code.co_freevars)
    try:
        for key in keys:
            args, named = call_of(key, f.cache_parameters()["typed"])
            f(*args, **named)
    finally:
        inner.__code__ = code


def sets(code, name):
    """Does a function assign this global?"""
    candidates = (c for c in codes(code) if name in c.co_names and has_operation(c, "STORE_GLOBAL"))
    return any(("STORE_GLOBAL", name) in instructions(c) for c in candidates)


@functools.cache
def is_set_later(module, name):
    """Does a function in the module assign this variable of it, so that an import alone may not give it?"""
    todo = list(vars(sys.modules[module]).values())
    visited = set()  # a class may refer to itself, as ctypes.c_byte does through __ctype_le__
    for v in todo:
        if type(v) is types.FunctionType and v.__module__ == module and sets(v.__code__, name):
            return True
        if isinstance(v, type) and v.__module__ == module and id(v) not in visited:
            visited.add(id(v))
            todo += type.__dict__["__dict__"].__get__(v).values()
    return False


def type_parameter(v):
    """Arguments of make_typing() for what typing.TypeVar() and the like have made."""
    kind, options = type(v).__name__, {}
    for name in ("bound", "covariant", "contravariant", "infer_variance", "default"):
        value = getattr(v, f"__{name}__", None)
        if value and not (name == "default" and getattr(v, "has_default", bool)() is False):
            options[name] = value
    if kind == "NewType":
        return kind, (v.__name__, v.__supertype__), {}
    return kind, (v.__name__, *getattr(v, "__constraints__", ())), options


def members(v):
    """What an exception of Python's holds beside its arguments: the file of an OSError, the name of a
    NameError. Not the object of an AttributeError: it may be anything, and is there to guess what was meant."""
    found = {}
    for t in type(v).__mro__:
        if t.__module__ == "builtins" and t is not BaseException and t.__name__ != "BaseExceptionGroup":
            for name, d in vars(t).items():
                if isinstance(d, types.MemberDescriptorType) and name != "obj":
                    with contextlib.suppress(AttributeError):
                        found[name] = d.__get__(v)
    return {name: x for name, x in found.items() if x is not None}


def known_to(cls):
    """Names that code of a class and of those above it mentions."""
    found = set()
    for t in cls.__mro__:
        for f in vars(t).values():
            f = getattr(f, "fget", None) or getattr(f, "func", None) or getattr(f, "__func__", f)
            code = getattr(f, "__code__", None)
            if code is not None:
                found.update(code.co_names)
    return found


# ---- cells of functions ----


def class_content(cell):
    """As cell_content(), of one that has the dict of a class, or one that a class was made of."""
    found = cell_content(cell)
    for name in "__dict__", "__weakref__":
        if found and name in found[0]:
            return (ClassDict(found[0][name].__objclass__),)
    return found


# ---- what stands for something else while it is saved ----


class PandasRefs:
    """Stands for pandas' record of the blocks that share one memory. They enter themselves."""

    def __init__(self, of):
        self.of = of


class ClassDict:
    """Stands for the dict of a class itself, to which its annotations refer from Python 3.14 on."""

    def __init__(self, of):
        self.of = of


class Globals:
    """Stands for the globals of a function that belong to no module and not to the notebook: made empty,
    since they may hold the function, and filled with it. `of`: a dict, or a module without a file."""

    def __init__(self, of):
        self.of = of
