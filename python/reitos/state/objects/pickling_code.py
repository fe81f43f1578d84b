"""Reads the pickling methods of a class, without running them, to tell whether its attributes are its state.

They are not if unpickling looks an object up, registers it or acquires something from the process, or if an
attribute holds a number that is valid only in this process. Whatever is in doubt is left to the reducer.

A reducer that runs a pickler of its own separates the attributes from all that shares them. Its buffers and its
choice of a device serve only that pickler, and are no reason to use it.
"""

from __future__ import annotations

import builtins
import copyreg
import functools
import itertools
import sys
import types
import weakref
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, TypeVar

from reitos.analysis.names import codes, decode, has_operation
from reitos.state.common.reflection import ABSENT, DICT, MRO, class_name, is_a, lookup, python_class
from reitos.state.common.reflection import closure_values
from reitos.state.process.caches import CONSTANTS, packages

REDUCERS = "__reduce_ex__", "__reduce__"
SAVING_METHODS = *REDUCERS, "__getstate__", "__getnewargs__", "__getnewargs_ex__"
CALL_DEPTH = 3
TABLE_SAMPLE = 64  # values of a table that are searched for an instance
CACHED_FUNCTION = type(functools.cache(len))
# What these return has no meaning in another process.
PROCESS_CALLS = frozenset({"id", "hash", "open", "getpid", "get_ident", "fileno", "addressof", "data_ptr",
                           "mkstemp", "dup", "pipe"})
PROCESS_MODULES = packages("""
    _ctypes _io _signal _socket _sqlite3 asyncio atexit concurrent ctypes dbm fcntl ftplib http importlib io
    locale mmap multiprocessing os pathlib posix shelve shutil signal smtplib socket sqlite3 ssl subprocess
    tempfile urllib.request
""")
PICKLERS = packages("_pickle cloudpickle dill joblib pickle torch")
PICKLER_CALLS = frozenset({"dump", "dumps", "save", "Pickler", "CloudPickler"})
BUFFERS = packages("_io io tempfile")
TABLES = dict, list, set, weakref.WeakValueDictionary, weakref.WeakKeyDictionary, weakref.WeakSet

Function = types.FunctionType
Result = TypeVar("Result")


@dataclass(frozen=True)
class Pickling:
    """What the code of one class reveals. It holds no reference to the class."""

    needs_reducer: bool
    runs_pickler: bool  # saving calls pickle.dumps(), torch.save() or the like
    handles: frozenset[str]  # attributes in which an integer is an address, descriptor or hash
    mentioned: frozenset[str]  # names in the code that pickling runs
    omissible: frozenset[str] | None  # attributes that pickling may leave out; None: any


@dataclass(frozen=True)
class Assignment:
    attribute: str
    sources: frozenset[str]  # the names that the value was computed from
    constant: object  # ABSENT unless the value is a literal


def functions_of(member: object) -> Iterator[Function]:
    """The Python functions behind a method, property or decorated function."""
    for _ in range(CALL_DEPTH + 1):
        if type(member) in (staticmethod, classmethod, types.MethodType):
            member = object.__getattribute__(member, "__func__")
        elif type(member) is property:
            member = member.fget
        elif type(member) is functools.cached_property:
            member = member.func
        if type(member) is Function:
            yield member
        elif type(member) is not CACHED_FUNCTION:
            return
        member = vars(member).get("__wrapped__")


def methods(tp: type, names: Iterable[str]) -> list[Function]:
    """Including overridden ones, which super() may reach."""
    return [f for name in names for t in MRO(tp) if name in DICT(t) for f in functions_of(DICT(t)[name])]


def all_methods(tp: type) -> Iterator[Function]:
    for t in MRO(tp)[:-1]:
        for member in list(DICT(t).values()):
            yield from functions_of(member)


def names_in(f: Function) -> set[str]:
    return {name for code in codes(f.__code__) for name in code.co_names}


def words_in(f: Function) -> set[str]:
    """Names, and the strings that may stand for names."""
    constants = [c for code in codes(f.__code__) for c in code.co_consts]
    constants += [item for c in constants if type(c) in (tuple, frozenset) for item in c]
    return names_in(f) | {c for c in constants if type(c) is str and c.isidentifier()}


@functools.lru_cache(1024)
def operations(code: types.CodeType) -> tuple[tuple[str, object], ...]:
    return tuple((i.opname, i.argval) for i in decode(code) if i.opname != "EXTENDED_ARG")


def operands(f: Function, *opnames: str) -> set[str]:
    candidates = [code for code in codes(f.__code__) if has_operation(code, *opnames)]
    return {str(arg) for code in candidates for op, arg in operations(code) if op in opnames}


def attributes_read(f: Function) -> Iterator[tuple[str, bool]]:
    """(name, whether it may be read from the instance or its class). `state.get` is not the class's get()."""
    receivers = (*f.__code__.co_varnames[:1], "__class__", "cls", "self")
    for code in codes(f.__code__):
        for (previous, owner), (op, name) in itertools.pairwise(operations(code)):
            if op not in ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR"):
                continue
            if type(owner) is tuple and "FAST" in previous:
                owner = owner[-1]
            if not str(name).startswith("__") or name in ("__init__", "__new__"):
                yield str(name), owner in receivers or previous.startswith("CALL")  # super() or type()


def members(tp: type, names: set[str]) -> list[Any]:
    return [DICT(t)[name] for t in MRO(tp) for name in names if name in DICT(t)]


def referents(f: Function, names: set[str] | frozenset[str], tp: type = object) -> list[Any]:
    """What `names` may denote in `f`: globals, members of those modules and classes, and members of `tp`."""
    loaded = names & operands(f, "LOAD_GLOBAL")
    found: list[Any] = [f.__globals__.get(name, vars(builtins).get(name)) for name in loaded]
    used = [(name, is_own) for name, is_own in attributes_read(f) if name in names]
    foreign = {name for name, is_own in used if not is_own}
    expanded = set()
    for owner in found:
        if id(owner) in expanded:
            continue
        expanded.add(id(owner))
        if is_a(owner, types.ModuleType):
            found += [vars(owner)[name] for name in foreign if name in vars(owner)]
        elif is_a(owner, type):
            found += members(owner, foreign)
    return found + members(tp, {name for name, is_own in used if is_own})


def module_of(v: Any) -> str:
    if type(v) in (Function, types.BuiltinFunctionType):
        return str(v.__module__ or "builtins")
    if is_a(v, type):
        return str(class_name(v)[0])
    return str(class_name(type(v))[0])


def is_self_contained(module: str) -> bool:
    """Whether the module only computes values."""
    package = module.partition(".")[0]
    return package == "numpy" or (package in sys.stdlib_module_names and not PROCESS_MODULES.match(module))


def is_pickler(v: object) -> bool:
    if type(v) not in (Function, types.BuiltinFunctionType, type):
        return False
    module = module_of(v)
    if module.startswith("torch") and module != "torch.serialization":  # torch.jit.save() saves native state
        return False
    return bool(PICKLERS.match(module)) and getattr(v, "__name__", "") in PICKLER_CALLS


def runs_pickler(tp: type) -> bool:
    """Whether a saving method does, or a function that it calls."""
    if PICKLERS.match(module_of(tp)):
        return False
    functions = methods(tp, SAVING_METHODS)
    helpers = [g for f in functions for x in referents(f, names_in(f), tp) for g in functions_of(x)]
    for f in functions + [g for g in helpers if not PICKLERS.match(module_of(g))]:
        names = names_in(f)
        if any(map(is_pickler, referents(f, names, tp))):
            return True
        if any(map(PICKLERS.match, operands(f, "IMPORT_NAME"))) and names & PICKLER_CALLS:
            return True
    return False


def serves_pickler(module: str) -> bool:
    return bool(PICKLERS.match(module) or BUFFERS.match(module))


def involves_process(roots: Iterable[object], tp: type,
                     is_harmless: Callable[[str], bool] = lambda module: False) -> bool:
    """Whether using these objects may read or change anything but the instance of `tp` and its arguments."""
    todo, seen = [(root, 0) for root in roots], set()
    for v, depth in todo:
        if id(v) in seen:
            continue
        seen.add(id(v))
        if v is id or v is hash or type(v) is CACHED_FUNCTION or is_a(v, (tp, *TABLES)):
            return True
        if v is not open and is_harmless(module_of(v)):
            continue
        functions = list(functions_of(v))
        if not functions and is_process_object(v):
            return True
        for f in functions:
            if is_self_contained(module_of(f)) or depth > CALL_DEPTH:
                continue
            if PROCESS_MODULES.match(module_of(f)) or operands(f, "STORE_GLOBAL"):
                return True
            if not all(map(is_harmless, operands(f, "IMPORT_NAME"))):
                return True
            todo += [(x, depth + 1) for x in referents(f, names_in(f), tp) + closure_values(f)]
    return False


def is_process_object(v: object) -> bool:
    """Whether it is native code, or an object such as a registry that a library keeps for the whole process."""
    if is_a(v, (*CONSTANTS, tuple, types.ModuleType)) or is_self_contained(module_of(v)):
        return False
    if is_a(v, type) and python_class(v):
        return bool(PROCESS_MODULES.match(module_of(v)))
    return True


def new_interns(tp: type) -> bool:
    """Whether __new__ can reach existing instances. A bounded cache promises no identity, and is ignored."""
    functions = methods(tp, ["__new__"])
    reached = [x for f in functions for x in referents(f, names_in(f), tp) + closure_values(f)]
    helpers = {f for x in reached for f in functions_of(x) if f.__module__ == module_of(tp)}
    reached += [x for f in helpers for x in referents(f, names_in(f), tp)]
    reached.append(tp.__new__)
    for x in reached:
        if type(x) is CACHED_FUNCTION and x.cache_parameters()["maxsize"] is None:
            return True
        if type(x) is tp or is_a(x, weakref.WeakValueDictionary):
            return True
        if is_a(x, dict) and any(type(v) in MRO(tp) for v in itertools.islice(dict.values(x), TABLE_SAMPLE)):
            return True
    return False


def may_look_up(reducer: Function) -> bool:
    """Whether it may return the name of a global, or a callable that its code does not reveal."""
    if operands(reducer, "IMPORT_NAME") or "getattr" in names_in(reducer):
        return True
    delegates = not names_in(reducer).isdisjoint(REDUCERS)
    for (previous, _), (op, _) in itertools.pairwise(operations(reducer.__code__)):
        is_known = previous == "BUILD_TUPLE" or (delegates and previous.startswith("CALL"))
        if op == "RETURN_CONST" or (op == "RETURN_VALUE" and not is_known):
            return True
    return False


def needs_reducer(tp: type) -> bool:
    reducers = methods(tp, REDUCERS)
    if methods(type(tp), ["__call__"]) or any(map(may_look_up, reducers)) or new_interns(tp):
        return True
    rebuilding: list[object] = [*methods(tp, ["__setstate__"])]
    if lookup(tp, "__eq__") is DICT(object)["__eq__"]:  # a duplicate would not even be equal
        rebuilding += methods(tp, ["__new__"])
    for f in reducers:
        rebuilding += [x for x in referents(f, names_in(f)) if not is_a(x, TABLES)]
        rebuilding += [x for x in referents(f, names_in(f), tp) if type(x) in (classmethod, staticmethod)]
        if names_in(f).isdisjoint(REDUCERS):
            rebuilding += methods(tp, ["__init__"])
    if runs_pickler(tp):
        return involves_process(rebuilding, tp, serves_pickler)
    return involves_process(rebuilding, tp)


def assignments(f: Function) -> Iterator[Assignment]:
    """The attributes that `f` assigns. Values are followed through local variables, in source order."""
    if not has_operation(f.__code__, "STORE_ATTR"):
        return
    sources: set[str] = set()
    variables: dict[object, set[str]] = {}
    steps = operations(f.__code__)
    is_chained = False  # as in a = b = value
    for i, (op, arg) in enumerate(steps):
        args = arg if type(arg) is tuple else (arg,)  # Python 3.13 fuses two operations on variables
        if op == "STORE_ATTR":
            is_literal = steps[i - 2][0] in ("LOAD_CONST", "LOAD_SMALL_INT")
            yield Assignment(str(arg), frozenset(sources), steps[i - 2][1] if is_literal else ABSENT)
        elif op.startswith("STORE_FAST"):
            variables[args[0]] = set(sources)
        elif op in ("LOAD_GLOBAL", "LOAD_ATTR", "LOAD_METHOD"):
            sources.add(str(arg))
        elif op in ("COPY", "DUP_TOP"):
            is_chained = True
        if op.startswith(("STORE_", "POP_")):
            is_unpacking = any(later.startswith("STORE_ATTR") for later, _ in steps[i + 1:i + 3])
            if not is_chained and not is_unpacking:
                sources = set()
            is_chained = False
        if "LOAD_FAST" in op:
            sources.update(*(variables.get(name, ()) for name in args))


def handles(tp: type, mentioned: set[str]) -> frozenset[str]:
    found: set[str] = set()
    special = {name for name in mentioned if not name.startswith("__") and not methods(tp, [name])}
    special -= {*vars(builtins), *vars(dict)}
    for f in all_methods(tp):
        names = f.__code__.co_names
        is_direct = not PROCESS_CALLS.isdisjoint(names)
        if not is_direct and special.isdisjoint(names):
            continue
        if is_direct:
            found.add(f.__name__)  # a cached property
            if "__setattr__" in names or "__dict__" in names:  # a frozen class
                found |= words_in(f) - set(names)
        for a in assignments(f):
            if a.sources & PROCESS_CALLS or (
                    a.attribute in special and involves_process(referents(f, a.sources), tp)):
                found.add(a.attribute)
    return frozenset(found)


def mentioned_by_reducer(tp: type) -> set[str]:
    found = set(SAVING_METHODS).union(*map(words_in, functions_of(copyreg.dispatch_table.get(tp))))
    for _ in range(CALL_DEPTH):
        found = found.union(*map(words_in, methods(tp, found)))
    return found


def omissible(tp: type) -> frozenset[str] | None:
    """Code that copies the whole dict, without a loop, can leave out only the attributes that it names."""
    functions = methods(tp, [*REDUCERS, "__getstate__"])
    if tp in copyreg.dispatch_table:
        return None
    for f in functions:
        if names_in(f).isdisjoint({"__dict__", "vars", "__getstate__"}) or operands(f, "FOR_ITER"):
            return None
        called = {g for x in referents(f, names_in(f), tp) for g in functions_of(x)}
        if any(g.__code__.co_argcount > g.__code__.co_varnames.count("self") for g in called):
            return None  # a helper may be given the state
    return frozenset().union(*map(words_in, functions))


def once_per_class(analyse: Callable[[type], Result]) -> Callable[[type], Result]:
    """Caches by identity, because a metaclass may define equality, and only while the class lives."""
    known: dict[int, tuple[weakref.ref[type], Result]] = {}

    @functools.wraps(analyse)
    def cached(tp: type) -> Result:
        key = id(tp)
        if key not in known:
            known[key] = weakref.ref(tp, lambda _: known.pop(key)), analyse(tp)
        return known[key][1]
    return cached


@once_per_class
def read(tp: type) -> Pickling:
    named = set().union(*map(words_in, methods(tp, ["__getstate__", "__setstate__"])))
    return Pickling(needs_reducer(tp), runs_pickler(tp), handles(tp, named),
                    frozenset(mentioned_by_reducer(tp)), omissible(tp))


@once_per_class
def cached_hashes(tp: type) -> dict[str, object]:
    """{attribute in which __hash__ keeps its result: the value before the first call, or ABSENT}"""
    found: dict[str, object] = {a.attribute: ABSENT for f in methods(tp, ["__hash__"]) for a in assignments(f)
                                if a.sources & {"hash", "id", "__hash__"}}
    if found:
        setters = (f for f in all_methods(tp) if not found.keys().isdisjoint(f.__code__.co_names))
        for a in itertools.chain(*map(assignments, setters)):
            if a.attribute in found and a.constant is not ABSENT:
                found[a.attribute] = a.constant
        if not any(names_in(f) & {"AttributeError", "hasattr", "getattr"} for f in methods(tp, ["__hash__"])):
            defaults = {name: DICT(t)[name] for t in MRO(tp) for name in found if name in DICT(t)}
            return {name: initial for name, initial in found.items()  # the others must not be absent
                    if initial is not ABSENT or is_a(defaults.get(name, ABSENT), CONSTANTS)}
    return found
