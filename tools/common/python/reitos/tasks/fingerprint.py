"""Identifies a call by content: its arguments, its code, and every value that the code can reach.

Unlike a pickle, the digest covers the bodies of the user's functions and classes, and does not depend on
file names, line numbers or memory addresses.
"""

from __future__ import annotations

import copyreg
import functools
import hashlib
import importlib.util
import logging
import marshal
import os
import pickle
import sys
import time
import types
from pathlib import Path
from typing import Any

from reitos.analysis.clock_aliases import clock_kind, find_readings
from reitos.analysis.code import VOLATILE_WORDS, Facts, analyze_code
from reitos.analysis.names import NAMESPACE_ATTRIBUTES, NAMESPACE_FUNCTIONS, codes
from reitos.audit.host import find_library_folders

SCALARS = {type(None), type(...), bool, int, float, complex, str, bytes}
ROUTINES = {types.FunctionType, types.MethodType, types.BuiltinFunctionType}
MARSHAL_VERSION = 2  # later versions depend on reference counts
# Their objects are handles to state in other threads or processes.
SHARED_STATE = {
    "_thread",
    "asyncio",
    "concurrent",
    "distributed",
    "IPython",
    "ipywidgets",
    "multiprocessing",
    "partd",
    "queue",
    "ray",
    "socket",
    "threading",
    "tqdm",
}
INTERACTIVE = {"display", "input"}
DYNAMIC_IMPORTS = {"__import__", "import_module"}
ANY_ATTRIBUTE = {"getattr", "hasattr", "vars", "dir", "__dict__"}
WORKING_FOLDER = {"getcwd", "cwd", "abspath", "realpath", "resolve", "absolute"}
CLASS_BOOKKEEPING = {"__dict__", "__weakref__", "__slotnames__", "__firstlineno__", "_abc_impl"}


class Uncacheable(Exception):
    """The task must run every time. The text completes "the task ..."."""

    in_library_code = False  # raised by a Fingerprint that had met none of the user's code


def working_folder() -> str:
    """Empty if it has been deleted."""
    try:
        return os.getcwd()
    except FileNotFoundError:
        return ""


@functools.cache
def library_folders() -> tuple[str, ...]:
    return find_library_folders(working_folder())


def is_user_module(name: object) -> bool:
    """Whether a module is the notebook or a local file, whose content no package version stands for.

    This is not user_code.is_users_module(). It must agree with the audit log, which omits the reads in
    library_folders(), and it runs in workers that do not load reitos.state.
    """
    module = sys.modules.get(str(name))
    if module is None or name in ("__main__", "__mp_main__"):
        return name is not None
    location = vars(module).get("__file__") or next(iter(vars(module).get("__path__", ())), "")
    return os.path.isabs(location) and not f"{location}/".startswith(library_folders())


def is_library_definition(value: Any) -> bool:
    return not is_user_module(value.__module__) and "<" not in value.__qualname__


def scan_code(code: types.CodeType, may_assign_globals: bool, may_be_volatile: bool) -> Facts:
    """Raises Uncacheable if the facts do not account for what the code does."""
    facts = analyze_code(code)
    if facts.may_assign and not may_assign_globals:
        raise Uncacheable(f"assigns the global variable {min(facts.may_assign)}")
    if facts.reads_all:
        words = facts.words & (NAMESPACE_FUNCTIONS | NAMESPACE_ATTRIBUTES)
        raise Uncacheable(f"uses {min(words, default='all global variables')}")
    if found := (facts.reads - facts.text_reads) & INTERACTIVE or facts.words & DYNAMIC_IMPORTS:
        raise Uncacheable(f"uses {min(found)}")
    if not may_be_volatile and (reason := facts.volatile()):
        raise Uncacheable(reason)
    return facts


def reject_shared_state(module: object) -> None:
    if (package := str(module).partition(".")[0]) in SHARED_STATE:
        raise Uncacheable(f"uses {package}")


class Fingerprint:
    """Raises Uncacheable if some part of `value` cannot be compared."""

    def __init__(self, value: object, may_assign_globals: bool = False, may_be_volatile: bool = False) -> None:
        self._may_assign_globals, self._may_be_volatile = may_assign_globals, may_be_volatile
        self.definitions: list[Any] = []  # functions and classes that were hashed by content
        self.has_user_code = False
        self.packages: set[str] = set()  # top-level names of the libraries that it refers to
        self.objects: dict[int, tuple[int, object]] = {}  # by id; the reference keeps the id from being reused
        self._modules: dict[types.ModuleType, set[str]] = {}  # with the attributes already hashed
        self._words: set[str] = set()
        self._analyzed_clocks: set[int] = set()  # ids of those that the user's code only measures with
        self._hash = hashlib.sha256()
        try:
            self._add(value)
            while self._add_module_attributes():
                pass
            self._add(working_folder() if self._words & WORKING_FOLDER else None)
        except Exception as error:  # reducers can raise anything
            is_known = isinstance(error, Uncacheable)
            failure = Uncacheable(str(error) if is_known else f"uses a value that cannot be compared ({error})")
            failure.in_library_code = not self.has_user_code
            raise failure from error
        self.digest = self._hash.hexdigest()

    def _add(self, value: Any) -> None:
        kind = type(value)
        if kind in SCALARS:
            self._hash.update(marshal.dumps(value, MARSHAL_VERSION))
        elif kind is tuple:
            if SCALARS.issuperset(map(type, value)):
                self._hash.update(marshal.dumps(value, MARSHAL_VERSION))
            else:
                self._hash.update(b"(" + len(value).to_bytes(4, "little"))
                for item in value:
                    self._add(item)
        elif kind is pickle.PickleBuffer:
            self._add_node("buffer", value.raw().nbytes)
            self._hash.update(value.raw())
        elif kind.__module__ == "numpy.dtypes":  # equal ones are not shared after unpickling
            self._add_node("dtype", repr(value))
        elif id(value) in self.objects:
            self._add_node("reference", self.objects[id(value)][0])
        else:
            self.objects[id(value)] = len(self.objects), value
            self._add_node(*self._describe(value))

    def _add_package(self, module: object) -> None:
        reject_shared_state(module)
        self.packages.add(str(module).partition(".")[0])

    def _add_node(self, *parts: object) -> None:
        self._hash.update(b"@")  # no marshalled value starts with it
        self._add(parts)

    def _describe(self, value: Any) -> tuple[object, ...]:
        kind = type(value)
        if kind is list:
            return "list", tuple(value)
        if kind in (dict, types.MappingProxyType):
            return kind.__name__, tuple(value), tuple(value.values())
        if kind in (set, frozenset):  # the order of strings differs between processes
            return kind.__name__, tuple(sorted(value) if set(map(type, value)) == {str} else value)
        if kind is types.CodeType:
            return (
                "code",
                value.co_code,
                value.co_consts,
                value.co_names,
                value.co_varnames,
                value.co_freevars,
                value.co_argcount,
                value.co_posonlyargcount,
                value.co_kwonlyargcount,
                value.co_flags,
                getattr(value, "co_exceptiontable", None),
            )
        if (kind in ROUTINES or value is time.time or value is time.time_ns) and not self._may_be_volatile:
            self._reject_volatile_routine(value)
        if kind is types.FunctionType:
            return self._describe_function(value)
        if kind is types.MethodType:
            return "method", value.__func__, value.__self__
        if kind in (staticmethod, classmethod):
            return kind.__name__, value.__func__
        if kind is property:
            return "property", value.fget, value.fset, value.fdel
        if kind is functools.cached_property:
            return "cached property", value.func
        if isinstance(value, types.ModuleType):
            self._add_package(value.__name__)
            self._modules.setdefault(value, set())
            return "module", value.__name__, self._source_of(value.__name__)
        if isinstance(value, type):
            self._add_package(value.__module__)
            if is_library_definition(value):
                return "library", value.__module__, value.__qualname__
            self.definitions.append(value)
            members = [item for item in sorted(vars(value).items()) if item[0] not in CLASS_BOOKKEEPING]
            return "class", value.__name__, kind, value.__bases__, *members
        return self._describe_instance(value)

    def _reject_volatile_routine(self, routine: object) -> None:
        """In `submit(time.time)`, no code of the user's makes the call."""
        name = getattr(routine, "__name__", "")
        if clock_kind(routine) and id(routine) not in self._analyzed_clocks:
            raise Uncacheable("reads the clock")
        if name in VOLATILE_WORDS and not is_user_module(getattr(routine, "__module__", None)):
            raise Uncacheable(f"uses {name}")

    def _describe_instance(self, value: Any) -> tuple[object, ...]:
        kind = type(value)
        self._add_package(kind.__module__)
        if value is os.environ:
            return ("environment",)  # reads of it are observed
        if (torch := sys.modules.get("torch")) and isinstance(value, torch.Tensor):  # its pickle has addresses
            if value.grad_fn is not None:
                raise Uncacheable("uses a tensor in an autograd graph")
            data = value.detach().cpu().contiguous().reshape(-1).view(torch.uint8).numpy()
            return (
                "tensor",
                kind,
                str(value.dtype),
                str(value.device),
                tuple(value.shape),
                value.stride(),
                value.requires_grad,
                value.grad,
                vars(value),
                pickle.PickleBuffer(data),
            )
        if isinstance(value, logging.Logger):
            if any(
                type(handler) not in (logging.StreamHandler, logging.NullHandler) for handler in value.handlers
            ):
                raise Uncacheable("writes to a log")
            return "logger", value.name, value.level, value.parent
        reducer = copyreg.dispatch_table.get(kind)
        reduced: Any = reducer(value) if reducer else value.__reduce_ex__(5)
        if isinstance(reduced, str):
            module = getattr(value, "__module__", None)
            if is_user_module(module):  # such as functools.cache, which also hides file reads
                self.has_user_code = True
                raise Uncacheable(f"uses {reduced}, whose state cannot be compared")
            self.packages.add(str(module).partition(".")[0])
            return "library", module, reduced
        hidden = getattr(value, "__dict__", None) if is_user_module(kind.__module__) else None
        return "object", kind, *reduced[:3], *(tuple(items or ()) for items in reduced[3:5]), hidden

    def _describe_function(self, function: types.FunctionType) -> tuple[object, ...]:
        scope = function.__globals__
        is_users = is_user_module(scope.get("__name__", "__main__"))
        self._add_package(function.__module__)
        exported = getattr(sys.modules.get(function.__module__), function.__qualname__, None) is function
        if not is_users and is_library_definition(function) and (exported or not function.__closure__):
            # Dask imports these late. Such a task sends its partition to other workers and returns a receipt.
            for name in function.__code__.co_names:
                if name.startswith("distributed.shuffle."):
                    self._add_package(name)
            return "library", function.__module__, function.__qualname__
        self.definitions.append(function)
        parts = (
            "function",
            function.__name__,
            function.__code__,
            function.__defaults__,
            function.__kwdefaults__,
            vars(function),
            tuple(cell.cell_contents for cell in function.__closure__ or ()),
        )
        if not is_users:
            return *parts, scope["__name__"]
        self.has_user_code = True
        facts = scan_code(function.__code__, self._may_assign_globals, self._may_be_volatile)
        readings = find_readings(facts.clock, facts.words, [scope])
        if not self._may_be_volatile and (readings.shows_time or readings.needs_marks):
            raise Uncacheable("reads the clock")
        self._words.update(*(code.co_names for code in codes(function.__code__)))
        self.packages.update(name.partition(".")[0] for name in facts.modules)
        reads = [(name, scope[name]) for name in sorted(facts.reads) if name in scope]
        self._analyzed_clocks.update(id(value) for _, value in reads if clock_kind(value))
        return (
            *parts,
            self._source_of(scope.get("__name__", "__main__")),
            *reads,
            *(self._find_local_import(name, scope.get("__package__")) for name in sorted(facts.modules)),
        )

    def _source_of(self, module: str) -> bytes | None:
        """Covers what a local module does when it is imported."""
        if module in ("__main__", "__mp_main__") or not is_user_module(module):
            return None
        path = getattr(sys.modules.get(module), "__file__", None)
        return Path(path).read_bytes() if path else None

    def _find_local_import(self, name: str, package: str | None) -> object:
        name = importlib.util.resolve_name(name, package)
        top = name.partition(".")[0]
        reject_shared_state(top)
        if top in sys.modules:
            return (sys.modules[top], sys.modules.get(name)) if is_user_module(top) else None
        return None  # if the task imports a local module, the fingerprint changes and the result is not stored

    def _add_module_attributes(self) -> bool:
        """Hashes the attributes that the code names. Returns whether there were new ones."""
        found = False
        for module, done in list(self._modules.items()):
            attributes, is_users = vars(module), is_user_module(module.__name__)
            names = self._words & attributes.keys()
            if is_users and self._words & ANY_ATTRIBUTE:
                names |= {name for name in attributes if not name.startswith("__")}
            if module is sys and "modules" in names:
                raise Uncacheable("uses sys.modules")
            for name in sorted(names - done):
                value, found = attributes[name], True
                done.add(name)
                is_patch = isinstance(value, types.FunctionType) and is_user_module(
                    value.__globals__.get("__name__")
                )
                if is_users or is_patch or type(value) in SCALARS:
                    self._add_node("attribute", module.__name__, name, value)
                elif isinstance(value, types.ModuleType):
                    self._modules.setdefault(value, set())
            if module is logging and "root" not in done:
                done.add("root")
                self._add(logging.root)
        return found
