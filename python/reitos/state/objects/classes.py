"""Saves classes, and instances whose class has a builtin or native base."""

from __future__ import annotations

import abc
import builtins
import collections
import copyreg
import functools
import sys
import types
from typing import TYPE_CHECKING, Any

from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import (
    DICT,
    HEAP,
    MRO,
    class_name,
    find,
    is_a,
    lookup,
    python_class,
    slots_of,
    solid_base,
)
from reitos.state.common.saved_as import AS_GLOBAL, AS_REDUCE, BY_HANDLER, How, make
from reitos.state.common.stored_names import to_stored
from reitos.state.objects import class_search, numpy_objects, parts
from reitos.wording.stored_reasons import stored_reason

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers

FROZEN_DICTS = [vars(builtins)["frozendict"]] if sys.version_info >= (3, 15) else []
PICKLING = "__reduce_ex__", "__reduce__", "__getstate__"
NEW_OBJECT = vars(copyreg)["__newobj__"]

_native_places: dict[int, tuple[str, str]] = {}  # by id() of a native class that its own name does not lead to


def _locate_native(c: type, name: str) -> tuple[str, str] | None:
    """NoneType, generator and the like. The search goes through all modules, so its result is kept."""
    if (place := _native_places.get(id(c))) and find(*place) is c:
        return place
    for known, v in vars(types).items():  # ModuleType is called "module"
        if v is c:
            return "types", known
    for known, m in list(sys.modules.items()):
        if isinstance(m, types.ModuleType) and vars(m).get(name) is c and find(known, name) is c:
            return known, name
    return None


def class_object(save: Handlers, c: Any) -> How:
    module, name = class_name(c)
    if find(module, name) is c:
        return AS_GLOBAL, to_stored(module), name
    if not c.__flags__ & HEAP or not python_class(c):
        if place := _locate_native(c, name):
            _native_places[id(c)] = place
            return AS_GLOBAL, *place
        special = {type(None): None, type(...): ..., type(NotImplemented): NotImplemented}
        if c in special:
            return AS_REDUCE, (type, (special[c],))
        raise Unsaveable(stored_reason("unsaved-class-not-importable", name=name))
    if where := class_search.locate(c):
        return AS_GLOBAL, *where
    skip = {"__dict__", "__weakref__", "__module__", "__slots__", "_abc_impl"}
    slots = {n for n, v in DICT(c).items() if is_a(v, types.MemberDescriptorType)}
    state = {n: v for n, v in DICT(c).items() if n not in skip and n not in slots}
    if state.get("__doc__", 0) is None:  # every class gets it
        del state["__doc__"]
    registered = None
    if isinstance(c, abc.ABCMeta):
        weak = abc._get_dump(c)[0] if hasattr(abc, "_get_dump") else ()
        registered = tuple(sorted((r() for r in weak if r() is not None), key=class_name))
    early = {n: state.pop(n) for n in ("__class__",) if n in state}  # cannot be set later
    args = (type(c), type.__dict__["__name__"].__get__(c), name, c.__bases__, module,
            DICT(c).get("__slots__"), early or None)
    first = tuple(t for t in (type(c), *c.__bases__) if find(*class_name(t)) is not t)
    if class_search.is_created_by_import(c):
        cause = f"the class {module}.{name} is a copy, which its library does not recognize"
        return *make("class", args, (state, registered, save.variable, cause)), first
    return *make("class", args, (state, registered)), first


def container(save: Handlers, v: Any) -> How:
    """An instance of a notebook's class that derives from a builtin container or number."""
    tp = type(v)
    base = solid_base(tp)
    value, items = None, None
    if base in (list, set, bytearray):
        items = base(base.__iter__(v))
    elif base is dict:
        items = dict(dict.items(v))
    elif base in (tuple, frozenset):
        value = base(base.__iter__(v))
    elif base in FROZEN_DICTS:
        value = dict(base.items(v))
    elif base is str:
        value = str.__str__(v)
    elif base is bytes:
        value = bytes.__getitem__(v, slice(None))
    else:
        value = base.__pos__(v) if base is not complex else complex(complex.__pos__(v))
    how = make("container", (tp, base, value), (items, save.attributes(v), save.slots(v)))
    return save.wrapping(v, (tp, value), how)


def named_tuple_strategy(save: Handlers) -> How:
    """Returns the strategy for a tuple without attributes, of which a replay buffer has many thousands.

    Its third item lets the encoder write the record of container() by itself.
    """
    return BY_HANDLER, functools.partial(container, save), tuple


def is_pickled_as_named_tuple(tp: type) -> bool:
    """Whether its instances have nothing but their items, and only the pickling methods of namedtuple()."""
    if solid_base(tp) is not tuple or tp.__dictoffset__ or slots_of(tp) or lookup(tp, "__getnewargs_ex__"):
        return False
    if any(lookup(tp, name) is not lookup(object, name) for name in PICKLING):
        return False
    arguments = lookup(tp, "__getnewargs__")
    return type(arguments) is types.FunctionType and arguments.__globals__ is vars(collections)


def importable_named_tuple(v: Any) -> How:
    """What its reducer gives, which takes several times as long."""
    return AS_REDUCE, (NEW_OBJECT, (type(v), *v))


def derived(save: Handlers, v: Any, base: Any) -> How:
    """Of a class whose layout a library decides: that class's reducer, but no constructor of the
    notebook."""
    reduced = parts.DESCRIPTORS[base](v) if base in parts.DESCRIPTORS else base.__reduce_ex__(v, 4)
    if not isinstance(reduced, tuple) or len(reduced) < 2:
        raise Unsaveable(stored_reason("unsaved-base-class", kind=type(v).__qualname__))
    function, args, state, items, pairs, *_ = (*reduced, None, None, None)
    if function is type(v):
        inner: How = state, list(items or ()), list(pairs or ())
        return make("derived", (type(v), base, args), (save.attributes(v), save.slots(v), *inner))
    if numpy_objects.generic() in MRO(base):  # its reducer forgets the class, unless the dtype has it
        plain = function(*args)
        if type(plain) is not type(v):
            return make("derived", (type(v), base, (plain,)), (save.attributes(v), save.slots(v)))
    return AS_REDUCE, reduced
