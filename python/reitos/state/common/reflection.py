"""Inspects classes and modules without running any code that they define."""

from __future__ import annotations

import contextlib
import functools
import gc
import sys
import types
from collections.abc import Callable, Mapping
from typing import Any

from reitos.state.common.former_value import FORGOTTEN, recall
from reitos.state.common.generated_code import is_made_after_import
from reitos.state.common.user_code import MAIN_MODULES, is_own_module

HEAP, IMMUTABLE = 1 << 9, 1 << 8  # type flags
POINTER = tuple.__itemsize__
MRO: Callable[[type], tuple[type, ...]] = type.__dict__["__mro__"].__get__
DICT: Callable[[type], Mapping[str, Any]] = type.__dict__["__dict__"].__get__
ABSENT = object()

# (module, class or object in it or "", attribute) that was replaced -> its value after the import, or ABSENT.
# Data is wrapped in a FormerValue.
originals: dict[tuple[str, str, str], Any] = {}
set_names: set[str] = set()  # attributes that the notebook's code assigns on any object (patches.py)

# (class, module) -> (size of the module, its variables that are instances of the class)
_instance_names: dict[tuple[type, str], tuple[int, list[str]]] = {}


def lookup(tp: type, name: str) -> Any:
    """The class attribute as it is stored, without descriptors or metaclass."""
    for t in MRO(tp):
        if name in DICT(t):
            return DICT(t)[name]
    return None


def ahead() -> dict[str, Any]:
    """Preloaded modules that no cell has imported yet (reitos.zygote)."""
    return next((vars(f)["hidden"] for f in sys.meta_path if type(f).__name__ == "Stash"), {})


def is_a(v: object, kinds: Any) -> bool:
    """Unlike isinstance(), never runs the notebook's code: v.__class__ may be a property."""
    return issubclass(type(v), kinds)


def is_ndarray(value: object) -> bool:
    """Returns whether the value is a NumPy array. A subclass, which may have more state, does not count."""
    return type(value) is getattr(sys.modules.get("numpy"), "ndarray", None)


def find(module: object, qualname: object) -> Any:
    """What a fresh import would provide, whatever has replaced it since; None if nothing."""
    if module in MAIN_MODULES or not isinstance(module, str) or not isinstance(qualname, str):
        return None
    v: Any = sys.modules.get(module) or ahead().get(module)  # another module may have exposed its contents
    if v is None or (module != "builtins" and vars(v).get("__spec__") is None):
        return None
    at = ""
    for part in qualname.split("."):
        in_class = is_a(v, type)
        v = lookup(v, part) if in_class else vars(v).get(part) if is_a(v, types.ModuleType) else None
        if originals:
            v = recall(originals.get((module, at, part), v))
            at = f"{at}.{part}" if at else part
        if in_class and is_a(v, (classmethod, staticmethod)):
            v = v.__func__ if is_a(v, staticmethod) else None
        if v is None or v is ABSENT or v is FORGOTTEN:
            return None
    if type(v) is types.FunctionType and is_made_after_import(v):
        return None
    return v


def class_name(tp: type) -> tuple[str, str]:
    """(module, qualified name)"""
    module = DICT(tp).get("__module__", "builtins") if tp.__flags__ & HEAP else tp.__module__
    name = type.__dict__["__qualname__"].__get__(tp)
    if type(module) is str and "." in module and name not in vars(
            sys.modules.get(module) or ahead().get(module, types)):
        above = module.rpartition(".")[0]  # mpmath.ctx_mp_python.mpf exists only as mpmath.mpf
        if vars(sys.modules.get(above, types)).get(name) is tp:
            return above, name
    return module, name


def is_library_class(tp: type) -> bool:
    """Returns whether a library manages the fields of its instances, unlike those of plain containers."""
    module = class_name(tp)[0]
    return not is_own_module(module) and module not in ("types", "argparse", "builtins", "collections")


def python_class(tp: Any) -> bool:
    """Made by a class statement: it adds nothing to its instances but a dict and slots."""
    if not tp.__flags__ & HEAP or tp.__flags__ & IMMUTABLE:
        return False
    if isinstance(DICT(tp).get("__new__"), types.BuiltinFunctionType):
        return False
    more: int = tp.__basicsize__ - tp.__base__.__basicsize__ - 2 * POINTER  # beyond a dict and weak references
    return more <= 0 or more <= POINTER * sum(is_a(v, types.MemberDescriptorType) for v in DICT(tp).values())


def solid_base(tp: Any) -> Any:
    """The class that decides the layout of instances."""
    while python_class(tp):
        tp = tp.__base__
    return tp


def slots_of(tp: type) -> tuple[tuple[str, Any], ...] | None:
    """(name, descriptor) of all slots, the most derived class first; None if there are none."""
    found: dict[str, Any] = {}
    for t in MRO(tp):
        if t.__base__ and t.__basicsize__ > t.__base__.__basicsize__ and python_class(t):
            for name, v in DICT(t).items():
                if type(v) is types.MemberDescriptorType:
                    found.setdefault(name, v)
    return tuple(found.items()) or None


def instances(tp: type) -> dict[int, tuple[str, str]]:
    """{id: (module, name)} of those that are variables of the class's module, or of an enclosing package."""
    found: dict[int, tuple[str, str]] = {}
    module = class_name(tp)[0]
    while type(module) is str and not is_own_module(module) and module not in ("", "builtins"):
        content = vars(sys.modules.get(module) or ahead().get(module, types))
        size, names = _instance_names.get((tp, module), (0, []))
        if size != len(content):
            names = [n for n, v in list(content.items()) if type(v) is tp]
            _instance_names[tp, module] = len(content), names
        for n in names:
            if type(content.get(n)) is tp:
                found.setdefault(id(content[n]), (module, n))
        module = module.rpartition(".")[0]
    return found


def attribute(module: str, name: str) -> Any:
    """Of an object in a library's module, like mock.sentinel.DEFAULT."""
    v: Any = sys.modules.get(module)
    if module in MAIN_MODULES or "." not in name or getattr(v, "__spec__", None) is None:
        return None
    with contextlib.suppress(AttributeError):
        return functools.reduce(getattr, name.split("."), v)
    return None


def cell_content(cell: types.CellType) -> tuple[Any, ...]:
    try:
        return (cell.cell_contents,)
    except ValueError:
        return ()


def closure_values(function: types.FunctionType) -> list[Any]:
    """Returns the contents of a function's closure cells, without those that are empty."""
    return [value for cell in function.__closure__ or () for value in cell_content(cell)]


def list_live_classes() -> list[str]:
    """Returns the classes that have instances in this process, spelled as in Findings.kinds."""
    classes = {id(each): each for each in map(type, gc.get_objects())}  # a metaclass may forbid hashing
    return sorted({str(class_name(each)) for each in classes.values()})
