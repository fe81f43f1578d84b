"""Native objects whose reducer no test or adapter vouches for.

Their state cannot be inspected, so a reducer that omits some goes unnoticed, even in a trial restore. Their
writable properties are saved beside the reducer's result. A restore lists their types in its details, and the
kernel does not sleep merely because it is idle. Stored states name set_with_properties().
"""

from __future__ import annotations

import builtins
import copyreg
import sys
from collections.abc import Callable, Collection
from typing import Any

from reitos import adapters
from reitos.state.common.reflection import DICT, HEAP, MRO, class_name, lookup, python_class, solid_base
from reitos.state.common.restored import abridged, shown
from reitos.state.objects import guarded_reducer, mypyc_objects, native_properties, pickling_code, round_trip

# Packages without an adapter that vouches, whose native types the tests save and compare.
TESTED = frozenset("""
    PIL contourpy google jax jaxlib kiwisolver matplotlib ml_dtypes multidict numba numpy optree pandas polars
    pyarrow pydantic pydantic_core regex reitos rpds scipy sklearn statsmodels tensorflow tokenizers torch
    """.split())
# pybind11 and Boost.Python create classes as a class statement would, and fill them with these.
BOUND_FUNCTIONS = {("builtins", "instancemethod"), ("Boost.Python", "function")}

_held: dict[str, set[str]] = {}  # variable -> its unverified types, when it was last saved or restored


def _is_native(tp: type) -> bool:
    if not python_class(tp) or "thisown" in DICT(tp):  # the latter is a proxy of SWIG's
        return True
    return type(tp) is not type and any(class_name(type(f)) in BOUND_FUNCTIONS for f in DICT(tp).values())


def _is_tested(tp: type) -> bool:
    module, name = class_name(tp)
    if module == "builtins":  # also where PyO3 puts a class that names no module
        return not tp.__flags__ & HEAP or hasattr(builtins, name)
    if type(module) is not str:  # Cython's function type, which is saved by name
        return True
    spec = getattr(sys.modules.get(module), "__spec__", None)  # Cython may have left out the package
    package = getattr(spec, "name", module).partition(".")[0]
    return package in TESTED or package in sys.stdlib_module_names


def _has_generated_reducer(tp: type) -> bool:
    """Cython and mypyc write one that has every field. The member of an enumeration is only a number."""
    is_cythons = getattr(lookup(tp, "__reduce__"), "__name__", "") == "__reduce_cython__"
    return is_cythons or mypyc_objects.is_compiled(tp) or lookup(tp, "__members__") is not None


@pickling_code.once_per_class
def _unverified_base(tp: type) -> str:
    if solid_base(tp) is object and lookup(tp, "thisown") is None:
        return ""
    native = next(filter(_is_native, MRO(tp)))
    return "" if _is_tested(native) or _has_generated_reducer(tp) else ".".join(class_name(native))


def unverified_kind(tp: type) -> str:
    """The name of the class's unverified native base; empty if it has none."""
    kind = _unverified_base(tp)
    return "" if not kind or any(map(adapters.is_vouched_for, MRO(tp))) else kind


def lacks_reducer(tp: type) -> bool:
    """Returns whether it is an unverified native class that has nothing to save its memory with."""
    if not unverified_kind(tp) or adapters.rule_for(tp) or tp in copyreg.dispatch_table:
        return False
    return all(lookup(tp, name) is lookup(object, name) for name in pickling_code.SAVING_METHODS)


def forget(variable: str) -> None:
    """Before the variable is saved again."""
    _held.pop(variable, None)


def reduce(v: Any) -> Any:
    """The result always has a state, or the encoder might write it without asking complete()."""
    reduced = guarded_reducer.call_reducer(v)
    return (*reduced, None) if type(reduced) is tuple and len(reduced) == 2 else reduced


def complete(v: object, variable: str, kind: str, state: Any, setter: Callable[..., Any]) -> tuple[Any, Any]:
    """Returns the state and setter that replace those of the object's reducer."""
    _held.setdefault(variable, set()).add(kind)
    return (state, setter, native_properties.read(v), variable, kind), set_with_properties


def set_with_properties(v: object, saved: tuple[Any, ...]) -> None:
    state, setter, properties, variable, kind = saved
    if state is not None:
        setter(v, state)
    _held.setdefault(variable, set()).add(kind)
    if refused := native_properties.try_assign(v, properties):
        round_trip.note_loss(variable, f"{type(v).__name__} does not accept its former {abridged(refused)}")


def held_by(variables: Collection[str]) -> list[str]:
    """A phrase for each of these variables that has unverified objects."""
    return [f"{name} ({abridged(sorted(kinds))})" for name, kinds in sorted(_held.items())
            if name in variables and name.isidentifier() and shown(name)]
