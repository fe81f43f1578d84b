"""Tells a library's caches and bookkeeping from its state. Whatever is in doubt counts as state."""

from __future__ import annotations

import dis
import enum
import functools
import inspect
import logging
import re
import sys
import threading
import types
import weakref
from collections.abc import Iterator
from typing import Any

from reitos.analysis.names import codes, decode, has_operation
from reitos.state.common import lazy_imports
from reitos.state.common.reflection import ABSENT, DICT, MRO, class_name, is_a, lookup, set_names

# STATE is saved or reported. DERIVED is bookkeeping, or is rebuilt on demand but may have been modified: it is
# saved if possible and never reported. CACHE is not saved. A GUARD says that some initialization is done: it is
# saved only together with what that has filled, because restoring it skips the work.
STATE, DERIVED, CACHE, GUARD = "state", "derived", "cache", "guard"


def packages(names: str) -> re.Pattern[str]:
    """Matches these modules and their submodules. `*` stands for any text."""
    patterns = (re.escape(name).replace(r"\*", ".*") for name in names.split())
    return re.compile(rf"({'|'.join(patterns)})(\.|$)")


# These describe the process, serve the kernel or mirror state in C. A new process builds its own.
MACHINERY = packages("""
    _* abc asyncio atexit builtins codecs concurrent ctypes encodings enum functools gc getpass importlib
    importlib_metadata inspect io linecache multiprocessing os pkg_resources platform posix re selectors
    setuptools signal site socket ssl subprocess sys sysconfig tempfile threading typing typing_extensions
    unittest uuid weakref zipimport
    IPython comm debugpy executing ipykernel ipywidgets jedi jupyter_client jupyter_core matplotlib_inline
    nest_asyncio* parso prompt_toolkit psutil pydevd* pygments reitos stack_data tornado tqdm traitlets zmq
    cloudpickle dill distributed filelock joblib.externals multiprocess sqlalchemy threadpoolctl
    llvmlite numba.core numba.cpython numba.cuda numba.np numba_cuda
    triton jax._src jaxlib tensorflow.python google.protobuf
    matplotlib._pylab_helpers matplotlib.backends matplotlib.pyplot
    torch._* torch.ao torch.cuda torch.distributed torch.export torch.fx torch.jit torch.library
    torch.multiprocessing torch.testing torch.utils._* torch.xpu cupy._* cupy.cuda cupy_backends
""")
# reitos.state.process.ambient and registries save these through the library's own interface.
SAVED_ELSEWHERE = packages("""
    csv decimal locale logging mimetypes numpy pandas._config random sklearn._config sqlite3 warnings
    torch.backends torch.utils.hooks
""")
CONFIGURATION = packages("""
    sqlalchemy.orm.session torch.*config torch.utils._config_module torch._weights_only_unpickler
""")
# Machinery adds objects from these modules to other libraries' classes, and does so again in a new process.
INSTRUMENTATION = packages("sqlalchemy.orm.attributes")

CONSTANT_CLASSES = (enum.EnumMeta,)
CONSTANTS = enum.Enum, str, bytes, int, float, complex, frozenset, type(None)
CACHE_NAME = re.compile(r"(?i)(cache[sd]?|(^|_)(memo|memoi[sz]ed?|seen|r?lock)|warned)"
                        r"(_?(dict|map|set|table|keys))?_*$"
                        r"|^_*(warned|seen|loaded|imported|initiali[sz]ed)(_|$)|(^|_)cached_")
DONE_FLAG = re.compile(r"(?i)((^|_)init(iali[sz]ed|ed|_done)?|loaded|patched|installed|registered|imported"
                       r"|started|ready|checked|available|warned|shown|logged|dirty)_*$"
                       r"|^_*(warned|has_warned|shown)_")
IRREPRODUCIBLE = re.compile(r"^(uuid|u?rand|secrets$|time$|now$|mk[ds]temp$|input$)")
PYTHONS_NAME = re.compile(r"__.*__$|_abc_|__pybind11|__pyx_")  # not absl's `__flags_parsed`
COUNTER = re.compile(r"(?i)(count(er)?|uid)_*$")
SETTER = re.compile(r"_*(un|de|re)?(set(?!_?up)|add|enable|disable|activate|use|switch|seed|start|begin|enter)")
REGISTRAR = re.compile(r"(?i).*(regist|install|define|config|hook|decorat|wrap|setitem|init_subclass)")
# Threads, processes and connections that still matter prevent sleep by themselves (idling/activity.py).
RESOURCES = packages("_thread threading concurrent multiprocessing subprocess asyncio logging")
POOLS = packages("concurrent multiprocessing subprocess")  # these are state if the caller has configured them
CALL_DEPTH = 2
ADDRESSES = range(1 << 46, 1 << 48, 8)


@functools.cache
def is_ignored(module: str) -> bool:
    if CONFIGURATION.match(module):
        return False
    return bool(MACHINERY.match(module) or SAVED_ELSEWHERE.match(module))


def is_ignored_class(module: object) -> bool:
    """Whether instances of a class from this module are not watched, wherever they are found."""
    return not isinstance(module, str) or (module not in ("abc", "typing") and is_ignored(module))


def is_cache_name(name: str) -> bool:
    return CACHE_NAME.search(name) is not None


# ---- what a library's code does with a name ----


def functions_in(namespace: Any, module: str) -> Iterator[types.FunctionType]:
    for v in list(namespace.values()):
        if is_a(v, type):
            if class_name(v)[0] == module and "__name__" in namespace:
                yield from functions_in(DICT(v), module)
            continue
        if type(v) in (staticmethod, classmethod):
            v = v.__func__
        for f in (v.fget, v.fset) if type(v) is property else (v,):
            if type(f) is types.FunctionType or type(f).__name__ == "_lru_cache_wrapper":
                inner = vars(f).get("__wrapped__")
                yield from (x for x in (f, inner) if type(x) is types.FunctionType and x.__module__ == module)


@functools.cache
def module_codes(module: str) -> list[types.CodeType]:
    namespace = vars(sys.modules.get(module, types))
    return [code for f in functions_in(namespace, module) for code in codes(f.__code__)]


def codes_using(name: str, module: str, owner: Any) -> list[types.CodeType]:
    """Functions that mention `name`, in the module and in those that define the owner's class."""
    classes = MRO(owner if is_a(owner, type) else type(owner))
    modules = {module, *(str(class_name(t)[0]) for t in classes)} - {"builtins"}
    return [code for m in sorted(modules) for code in module_codes(m) if name in code.co_names]


def argument_flow(code: types.CodeType) -> Iterator[tuple[dis.Instruction, set[str], set[str]]]:
    """Each instruction, with the parameters that its statement has used so far, and those in its last load.

    A local variable stands for the parameters from which it was computed. A test counts as part of the next
    statement.
    """
    variadic = bool(code.co_flags & inspect.CO_VARARGS) + bool(code.co_flags & inspect.CO_VARKEYWORDS)
    parameters = code.co_varnames[:code.co_argcount + code.co_kwonlyargcount + variadic]
    sources = {name: {name} for name in parameters if name not in ("self", "cls")}
    used: set[str] = set()
    last: set[str] = set()
    has_stored = False
    for x in dis.get_instructions(code):
        names = [*x.argval] if type(x.argval) is tuple else [x.argval]
        if x.opname.startswith(("STORE_FAST", "STORE_DEREF")):
            for name in names[:1] if "LOAD" in x.opname else names:
                sources[name] = sources.get(name, set()) | used
            has_stored = True
        if has_stored and "LOAD" in x.opname:
            used, has_stored = set(), False
        if re.search("LOAD_(FAST|DEREF|CLOSURE)", x.opname):
            used = used.union(*(sources.get(name, ()) for name in names[x.opname.startswith("STORE"):]))
            last = sources.get(names[-1], set())
        yield x, used, last
        has_stored |= x.opname.startswith(("STORE_GLOBAL", "STORE_ATTR", "STORE_SUBSCR", "RETURN", "RAISE"))


def stores_arguments(code: types.CodeType, name: str) -> bool:
    """Whether a value that the function assigns to `name` depends on its arguments."""
    return any(used and x.argval == name and x.opname in ("STORE_GLOBAL", "STORE_ATTR")
               for x, used, _ in argument_flow(code))


def stores_only_by_key(code: types.CodeType) -> bool:
    """Whether in each `d[key] = value`, the value depends on no arguments but those in the key."""
    return all(used <= key for x, used, key in argument_flow(code) if x.opname == "STORE_SUBSCR")


def is_helper(code: types.CodeType) -> bool:
    """A private function without parameters: nothing that it stores can come from the user."""
    takes_more = code.co_flags & (inspect.CO_VARARGS | inspect.CO_VARKEYWORDS)
    return code.co_name.startswith("_") and not (code.co_argcount or code.co_kwonlyargcount or takes_more)


def is_setter(code: types.CodeType) -> bool:
    return bool(SETTER.match(code.co_name)) and not is_helper(code)


def assignments(code: types.CodeType, name: str, is_shared: bool) -> Iterator[bool]:
    """For each assignment to `name`, whether it has the form `if not name: name = compute()`.

    Omits resets and the initialization of new instances. `is_shared`: `name` belongs to a module or class.
    """
    if not has_operation(code, "STORE_GLOBAL", "STORE_ATTR"):
        return
    instructions, tested = decode(code), False
    makes_instance = code.co_name in ("__init__", "__post_init__", "__setstate__") or "__new__" in code.co_names
    for i, instruction in enumerate(instructions):
        if instruction.argval != name:
            continue
        if instruction.opname.startswith("LOAD_"):
            tested = tested or any("JUMP" in x.opname and "IF" in x.opname for x in instructions[i:i + 5])
        elif instruction.opname in ("STORE_GLOBAL", "STORE_ATTR"):
            operands = instructions[i - 1 - (instruction.opname == "STORE_ATTR"):i]
            is_reset = operands[0].opname == "LOAD_CONST" and operands[0].argval is None
            initializes = makes_instance and instruction.opname == "STORE_ATTR" and not (is_shared and tested)
            if not is_reset and not initializes:
                is_derived = tested or (is_helper(code) and operands[0].opname != "LOAD_CONST")
                yield is_derived and not stores_arguments(code, name)


def is_lazy(name: str, module: str, owner: Any) -> bool:
    """Whether the library assigns the attribute only to initialize it on first use."""
    found = [lazy and not is_setter(code) for code in codes_using(name, module, owner)
             for lazy in assignments(code, name, is_a(owner, (type, types.ModuleType)))]
    return bool(found) and all(found)


def is_assigned_in(code: types.CodeType, name: str) -> bool:
    return any(x.opname.startswith("STORE_") and x.argval == name for x in dis.get_instructions(code))


def returns_a_value(instructions: list[dis.Instruction]) -> bool:
    return any(second.opname == "RETURN_VALUE" and first.opname != "LOAD_CONST"
               for first, second in zip(instructions, instructions[1:]))


def is_memo(name: str, module: str, owner: Any) -> bool:
    """Whether only getters add to the dict, in the form `if key not in d: d[key] = compute()`."""
    found = []
    for code in codes_using(name, module, owner):
        instructions = decode(code)
        uses = [instructions[i + 1:i + 3] for i, x in enumerate(instructions)
                if x.argval == name and x.opname.startswith("LOAD_")]
        looks_up = len(uses) > 1 and returns_a_value(instructions)
        is_getter = looks_up and not is_setter(code) and not REGISTRAR.match(code.co_name)
        for use in uses:
            if use[0].argval in ("update", "setdefault"):
                found.append(False)
            elif use[-1].opname == "STORE_SUBSCR":
                found.append(is_getter and use[0].opname != "LOAD_CONST" and stores_only_by_key(code))
    return bool(found) and all(found)


def guarded_names(name: str, module: str, owner: Any) -> set[str]:
    """What the functions that set a guard mention, with the functions of their module that they call."""
    setters = [code for code in codes_using(name, module, owner) if is_assigned_in(code, name)]
    words = {word for code in setters for word in code.co_names}
    for _ in range(CALL_DEPTH):
        words |= {word for code in module_codes(module) if code.co_name in words for word in code.co_names}
    return words - {name}


# ---- verdicts ----


def is_resource(v: Any) -> bool:
    return not is_a(v, (threading.local, logging.Logger)) and is_from(RESOURCES, v)


def is_from(modules: re.Pattern[str], v: Any) -> bool:
    return any(modules.match(str(class_name(t)[0])) for t in MRO(type(v)))


def is_worker(v: Any) -> bool:
    """A resource that does work for its library, unlike a lock."""
    return is_a(v, threading.Thread) or is_from(POOLS, v) or hasattr(type(v), "run_forever")


def is_lazy_import(owner: Any, name: str, before: Any, v: Any) -> bool:
    """A submodule, the value of a `lazy import`, or what a module's __getattr__() has stored."""
    if not is_a(owner, types.ModuleType):
        return False
    if lazy_imports.has_resolved(before, v):
        return True
    modules = [x for x in (before, v) if is_a(x, types.ModuleType)]
    if any(str(vars(x).get("__name__")).endswith(f".{name}") for x in modules):
        return True
    return before is ABSENT and ("__getattr__" in vars(owner) or lookup(type(owner), "__getattr__") is not None)


def of_lazy_attribute(module: str, owner: Any, name: str, v: Any) -> str:
    """A computed constant often describes the host, and another host must compute its own."""
    users = codes_using(name, module, owner)
    if v is True:  # a flag that other functions consult is a switch
        return GUARD if all(is_assigned_in(code, name) for code in users) else STATE
    is_reproducible = not any(IRREPRODUCIBLE.search(word) for code in users if is_assigned_in(code, name)
                              for word in code.co_names)
    return CACHE if is_reproducible and (is_a(v, CONSTANTS) or type(v) is tuple) else DERIVED


def of_attribute(module: str, owner: Any, name: str, before: Any, v: Any) -> str:
    """`before` and `v` are ABSENT if the attribute did not or does not exist."""
    constant = is_a(v, CONSTANTS)
    if is_from(POOLS, v) and any(stores_arguments(code, name) for code in codes_using(name, module, owner)):
        return STATE
    # An instance's own attribute may look like one of Python's, as yacs's `__immutable__` does.
    may_be_special = before is ABSENT or is_a(owner, (type, types.ModuleType))
    if may_be_special and PYTHONS_NAME.match(name):
        return CACHE
    if is_resource(v) or is_lazy_import(owner, name, before, v):
        return CACHE
    if name in set_names:
        return STATE
    if INSTRUMENTATION.match(str(class_name(type(v))[0])):
        return CACHE
    if type(v) in (bool, int) and DONE_FLAG.search(name):
        return GUARD
    if class_name(type(owner))[1].endswith("Cache"):
        return CACHE
    if is_cache_name(name) and (not constant or before is None or before is ABSENT):
        return CACHE
    if before is ABSENT and type(lookup(type(owner), name)).__name__.lower().endswith("property"):
        return CACHE
    if is_lazy(name, module, owner):
        return of_lazy_attribute(module, owner, name, v)
    if type(v) is int and COUNTER.search(name):
        return DERIVED
    is_new_and_private = before is ABSENT and name.startswith("_")
    if is_new_and_private and not is_a(owner, threading.local):
        return STATE if any(stores_arguments(c, name) for c in codes_using(name, module, owner)) else DERIVED
    return STATE


def of_container(module: str, owner: Any, name: str) -> str:
    """For the attribute `name` of `owner`, whose contents have changed."""
    return DERIVED if name not in set_names and is_memo(name, module, owner) else STATE


def is_transient_key(key: Any) -> bool:
    """An address, a thread's identifier or a weak reference means nothing in another process."""
    return (type(key) is int and key in ADDRESSES) or is_a(key, weakref.ref)
