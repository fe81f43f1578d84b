"""Operators and kernels that were registered through torch.library, and that no import registers again.

The dispatcher holds them in native code. An operator from custom_op() knows its own functions, and the calls on
any other Library are recorded. Loading an object only defines the operators that this process lacks, so a trial
load changes nothing. The kernels are registered when the library state is placed. No operator is unregistered,
because an OpOverload would be left with a dangling handle; a notice names what stays.

Recorders run in the registering thread, and everything else on the main thread.
"""

from __future__ import annotations

import functools
import importlib
import inspect
import itertools
import sys
import types
import warnings
import weakref
from collections.abc import Callable
from typing import Any

from reitos.adapters import Unsaveable
from reitos.patches import patching
from reitos.state.common.user_code import MAIN_MODULES, frame_module
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

CUSTOM_OPS = "torch._library.custom_ops"
FAKE_IMPL = "torch._library.fake_impl"
METHODS = ("define", "impl", "fallback", "_register_fake", "_register_torch_dispatch_rule",
           "_register_effectful_op", "register_symm_mem_args")
EXCLUSIVE_METHODS = "_register_fake", "_register_torch_dispatch_rule"  # these may refuse a second function
GO_BETWEENS = "torch.library", "torch._library.", "functools", "typing_extensions", "warnings"

Key = tuple[str, str, str, int]  # namespace, kind, dispatch key, and a number among those that are equal
Call = tuple[str, tuple[Any, ...], dict[str, Any]]  # a method or function, and its arguments

_plain: dict[str, Callable[..., Any]] = {}  # Library's own methods
_records: dict[Key, Record] = {}
_importers: weakref.WeakKeyDictionary[Any, str] = weakref.WeakKeyDictionary()  # by Library
_providers: dict[str, str] = {}  # operator -> the module whose import defines it
_custom: set[str] = set()  # the operators from custom_op() that no import defines


class Record:
    """What was registered with one Library outside of imports. It ends with the Library."""

    def __init__(self, key: Key, library: Any) -> None:
        self.key, self.library = key, weakref.ref(library, lambda _: self.close())
        self.definitions: list[Call] = []
        self.kernels: list[Call] = []
        self.held: Any = None  # a restored Library, until a variable takes it
        self._handles: dict[tuple[object, ...], Any] = {}  # by method, and arguments other than the function
        _records[key] = self

    def close(self) -> None:
        if _records.get(self.key) is self:
            del _records[self.key]

    def is_open(self) -> bool:
        library = self.library()
        return library is not None and library.m is not None

    def keep_handle(self, library: Any, call: Call) -> None:
        """Keeps the handle that undoes `call`, which has just returned, if replay() will need it."""
        name, args, _ = call
        if name in EXCLUSIVE_METHODS:
            self._handles[name, args[:-1]] = library._registration_handles[-1]

    def replay(self, library: Any, call: Call) -> None:
        """Registers a saved kernel, in place of the one that this process has for the same purpose."""
        name, args, named = call
        if name in EXCLUSIVE_METHODS and (handle := self._handles.pop((name, args[:-1]), None)):
            handle.destroy()
            library._registration_handles.remove(handle)
            if "allow_override" in named:  # these versions keep a fake implementation's Meta kernel
                named = {**named, "allow_override": True}
        _plain[name](library, *args, **named)
        self.keep_handle(library, call)


def _open_records() -> list[Record]:
    return [record for record in list(_records.values()) if record.is_open()]


def _find_record(library: Any) -> Record | None:
    return next((record for record in _open_records() if record.library() is library), None)


def _new_record(library: Any) -> Record:
    taken = {record.key for record in _open_records()}
    keys = ((library.ns, library.kind, library.dispatch_key, number) for number in itertools.count())
    return Record(next(key for key in keys if key not in taken), library)


# ---- recording ----


def _provider(frame: types.FrameType | None) -> str | None:
    """The module that makes a registration again in a new process: one that is being imported, or PyTorch."""
    while frame is not None and frame_module(frame).startswith(GO_BETWEENS):
        frame = frame.f_back
    is_internal = frame is not None and frame_module(frame).partition(".")[0] == "torch"
    while frame is not None:
        if frame.f_back is not None and frame.f_back.f_code.co_filename.startswith("<frozen importlib"):
            return frame_module(frame)
        frame = frame.f_back
    return "torch" if is_internal else None


def _note(library: Any, call: Call, result: object, caller: types.FrameType) -> None:
    is_definition, is_custom = call[0] == "define", frame_module(caller) == CUSTOM_OPS
    if is_custom and not is_definition:
        return
    if frame_module(caller) == FAKE_IMPL:  # part of _register_fake(), which repeats it
        return
    provider, name = _provider(caller), f"{library.ns}::{result}".partition(".")[0]
    if provider is not None:
        _importers.setdefault(library, provider)
        if is_definition:
            _providers[name] = provider
            _custom.discard(name)
    elif is_custom:
        _custom.add(name)
    else:
        record = _find_record(library) or _new_record(library)
        (record.definitions if is_definition else record.kernels).append(call)
        record.keep_handle(library, call)


def _recorded(patch: patching.Patch, name: str, plain: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(plain)
    def method(library: Any, *args: Any, **named: Any) -> Any:
        if name == "_register_fake" and len(args) == 2:  # PyTorch checks which module is at that level
            level = named.pop("_stacklevel", 1)
            result = plain(library, *args, _stacklevel=level + 1, **named)
        else:
            result = plain(library, *args, **named)
        with patch.recording(library):
            _note(library, (name, args, named), result, sys._getframe(1))
        return result

    return method


def record_calls(patch: patching.Patch, library_class: type) -> None:
    for name in METHODS:
        if name in vars(library_class):
            _plain[name] = vars(library_class)[name]
            patch.replace(library_class, name, _recorded(patch, name, _plain[name]))


# ---- libraries ----


def reduce_record(record: Record) -> tuple[Any, ...]:
    return open_record, (record.key, tuple(record.definitions))


def open_record(key: Key, definitions: tuple[Call, ...]) -> Record:
    record = _records.get(key)
    if record is None or not record.is_open():
        namespace, kind, dispatch_key, _ = key
        # A namespace has only one DEF library, which an import may have created.
        library = _torch().library.Library(namespace, kind.replace("DEF", "FRAGMENT"), dispatch_key)
        library.kind = kind
        record = Record(key, library)
        record.held = library
    for call in definitions:
        if call not in record.definitions:
            _plain["define"](record.library(), *call[1], **call[2])
            record.definitions.append(call)
    return record


def reduce_library(library: Any) -> tuple[Any, ...]:
    module = _importers.get(library)
    if module in sys.modules:
        for name, value in list(vars(sys.modules[module]).items()):
            if value is library:
                return imported_library, (module, name)
    if library.m is None:
        return destroyed_library, (library.ns, library.kind, library.dispatch_key)
    record = _find_record(library)
    if module is not None or (record is None and (library._op_defs or library._op_impls)):
        raise Unsaveable(stored_reason("unsaved-operator-library"))
    return take_library, (record or _new_record(library),)


def imported_library(module: str, name: str) -> Any:
    return getattr(importlib.import_module(module), name)


def destroyed_library(namespace: str, kind: str, dispatch_key: str) -> Any:
    library = _torch().library.Library(namespace, "FRAGMENT", dispatch_key)
    library.kind = kind
    library._destroy()
    return library


def take_library(record: Record) -> Any:
    """Deleting the variable unregisters its kernels, as before."""
    library, record.held = record.library(), None
    return library


def _register_kernels(record: Record, kernels: list[Call]) -> None:
    library = record.library()
    if library is None or [id(call) for call in kernels] == [id(call) for call in record.kernels]:
        return
    _torch().library._impls.difference_update(library._op_impls)  # or it may refuse to replace them
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # about overriding a kernel
        for call in kernels:
            record.replay(library, call)
    record.kernels = list(kernels)


# ---- custom_op() ----


def _torch() -> Any:
    """Also fills `_plain`, for a restore in a process whose adapter is off."""
    torch = importlib.import_module("torch")
    for name in METHODS:
        if name in vars(torch.library.Library):
            _plain.setdefault(name, vars(torch.library.Library)[name])
    return torch


def _custom_operators() -> dict[str, Any]:
    return dict(getattr(sys.modules.get(CUSTOM_OPS), "OPDEFS", {}))


def _given_kernel(function: Any) -> Any:
    """PyTorch wraps the user's function twice."""
    while type(function) is types.FunctionType and function.__globals__["__name__"].startswith("torch."):
        if function.__code__.co_name == "wrapped_fn":
            return inspect.getclosurevars(function).nonlocals["fn"]
        if "__wrapped__" not in vars(function):
            break
        function = function.__wrapped__  # type: ignore[attr-defined]
    return function


def _calls_of(operator: Any) -> list[Call]:
    """Those that give an operator its functions."""
    held = vars(operator)
    calls: list[Call] = [("register_kernel", (device, _given_kernel(function)), {})
                         for device, function in operator._backend_fns.items()]
    calls += [("register_torch_dispatch", item, {}) for item in held.get("_torch_dispatch_fns", {}).items()]
    calls += [("register_fake", (operator._abstract_fn,), {}), ("register_vmap", (held.get("_vmap_fn"),), {}),
              ("register_autograd", (operator._backward_fn,), {"setup_context": operator._setup_context_fn})]
    dtypes = {device: held.get(f"_autocast_{device}_dtype") for device in ("cpu", "cuda")}  # older versions
    calls += [("register_autocast", item, {}) for item in held.get("_autocast_dtype", dtypes).items()]
    calls = [call for call in calls if call[1][-1] is not None]
    if operator._qualname in _custom:
        return calls
    return [call for call in calls if getattr(call[1][-1], "__module__", None) in MAIN_MODULES]


def _contents(operator: Any) -> tuple[Any, list[Call], set[str]]:
    function = operator._init_fn if operator._qualname in _custom else None
    return function, _calls_of(operator), set(vars(operator).get("_disabled_kernel", ()))


def reduce_custom(operator: Any) -> tuple[Any, ...]:
    name = operator._qualname
    is_current = _custom_operators().get(name) is operator
    if not is_current:
        raise Unsaveable(stored_reason("unsaved-operator-redefined", name=name))
    if name not in _custom:
        return imported_custom, (_providers.get(name, "torch"), name)
    arguments = name, operator._schema, tuple(vars(operator).get("_tags") or ())
    return define_custom, arguments, _contents(operator), None, None, fill_new_custom


def imported_custom(module: str, name: str) -> Any:
    importlib.import_module(module)
    return _custom_operators()[name]


def define_custom(name: str, schema: str, tags: tuple[Any, ...]) -> Any:
    """If this process has another operator of that name, the result replaces it only when it is placed."""
    present = _custom_operators().get(name)
    if present is not None and present._schema == schema:
        return present
    operator = object.__new__(_torch().library.CustomOpDef)
    operator._namespace, operator._name = name.split("::")
    operator._schema, operator._tags = schema, tags
    if present is None:
        _register_custom(operator)
    return operator


def _register_custom(operator: Any) -> None:
    tags = [operator._tags] if operator._tags else []  # older versions take none
    type(operator).__init__(operator, operator._namespace, operator._name, operator._schema, None, *tags)
    _custom.add(operator._qualname)


def fill_new_custom(operator: Any, contents: tuple[Any, list[Call], set[str]]) -> None:
    """A variable may be loaded without the library state."""
    if "_lib" in vars(operator) and operator._init_fn is None:
        _fill_custom(operator, contents)


def _fill_custom(operator: Any, contents: tuple[Any, list[Call], set[str]]) -> None:
    function, calls, disabled = contents
    if _custom_operators().get(operator._qualname) is not operator:
        _register_custom(operator)
    if function is not None:
        operator._init_fn = function
    operator._disabled_kernel = set(disabled)
    present = _calls_of(operator)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # the first registration has shown them
        for name, args, named in calls:
            if (name, args, named) not in present:
                getattr(operator, name)(*args, **named)


# ---- torch.ops ----


def _definers(name: str) -> tuple[object, ...]:
    """What must be loaded before the operator can be looked up: a module's name, or objects."""
    if name in _custom and name in _custom_operators():
        return (_custom_operators()[name],)
    found: list[object] = [record for record in _open_records() if record.definitions and any(
        defined.partition(".")[0] == name for defined in vars(record.library())["_op_defs"])]
    package = name.partition("::")[0]  # as for torchvision's, which native code defines
    if name in _providers or package in sys.modules:
        found.append(_providers.get(name, package))
    return tuple(found)


def reduce_packet(packet: Any) -> tuple[Any, ...]:
    return look_up, (packet._qualified_op_name, None, _definers(packet._qualified_op_name))


def reduce_overload(overload: Any) -> tuple[Any, ...]:
    name = overload._schema.name
    return look_up, (name, overload._schema.overload_name or "default", _definers(name))


def look_up(name: str, overload: str | None, definers: tuple[object, ...]) -> Any:
    for module in definers:
        if type(module) is str:
            importlib.import_module(module)
    path = name.split("::") + ([overload] if overload else [])
    return functools.reduce(getattr, path, _torch().ops)


# ---- the library state ----


def capture() -> Any:
    libraries = [(record, list(record.kernels)) for record in _open_records()]
    operators = [(operator, _contents(operator)) for _, operator in sorted(_custom_operators().items())]
    operators = [(operator, contents) for operator, contents in operators if contents[1]]
    if not libraries and not operators:
        return None
    return libraries, operators


def restore(saved: Any) -> None:
    libraries, operators = saved or ([], [])
    counts = {record.key: len(kernels) for record, kernels in libraries}
    later = {record.key[0] for record in _open_records() if len(record.kernels) > counts.get(record.key, 0)}
    for operator, contents in operators:
        _fill_custom(operator, contents)
    for record, kernels in libraries:
        _register_kernels(record, kernels)
    if later:
        patching.notify(message("operators-stay-registered", names=", ".join(sorted(later))))
