"""Runs an object's reducer, and adds the attributes that it leaves out."""

from __future__ import annotations

import copyreg
import dataclasses
import functools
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
    set_names,
    solid_base,
)
from reitos.state.common.saved_as import AS_FIELDS, AS_GLOBAL, AS_REDUCE, How
from reitos.state.objects import attributes as stored
from reitos.state.objects import (
    built_in,
    by_attributes,
    dropped_attributes,
    gaps,
    guarded_reducer,
    native_types,
    parts,
    pickling_code,
    round_trip,
)
from reitos.state.process import credentials
from reitos.state.process.caches import is_cache_name
from reitos.wording.stored_reasons import stored_reason

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers


def attributes_without_handles(layout: by_attributes.Layout, handles: frozenset[str], v: Any) -> How:
    """For a notebook's class with pickling methods. They may replace a handle, but no restore runs them."""
    held = layout.snapshot(v)
    if held and not layout.is_whole_state(held, handles):
        raise Unsaveable(stored_reason("unsaved-process-address"))
    return AS_FIELDS, *layout.fields(v)


def attributes_or_reducer(save: Handlers, known: dict[int, tuple[str, str]],
                          layout: by_attributes.Layout | None, handles: frozenset[str], v: Any) -> How:
    if id(v) in known:
        return AS_GLOBAL, *known[id(v)]
    held = (layout or stored).snapshot(v)
    is_plain = layout and layout.is_whole_state(held, handles) and not save.fallbacks.applies_to(v)
    secrets = save.credentials.find(v, held, is_reduced=not is_plain)
    if layout and is_plain and not secrets:
        return AS_FIELDS, *layout.fields(v)
    reduced: Any = guarded_reducer.reduce(v, held)
    if complete := built_in.completions.get(class_name(type(v))):
        reduced = complete(v, reduced)
    withheld = save.credentials.left_out(v, held, secrets, reduced)
    if layout and is_plain and not withheld:
        return AS_FIELDS, *layout.fields(v)
    if isinstance(reduced, str):
        return save.named(v, reduced)
    if not held or not isinstance(reduced, tuple) or not 2 <= len(reduced) <= 6:
        return AS_REDUCE, reduced
    function, args, state, items, pairs, setter = reduced + (None,) * (6 - len(reduced))
    is_default = function is vars(copyreg)["__newobj__"] and lookup(type(v), "__setstate__") is None
    if is_default and is_whole(state, held):
        return AS_REDUCE, reduced
    select = functools.partial(dropped_attributes.select, save.placeholders, v, held)
    recorded, kept = round_trip.record(v, held, handles, reduced, withheld, select)
    expected = save.variable, type(v).__name__, recorded
    assigned = left_out(save, v, state) or {}
    for name in withheld:
        assigned.pop(name, None)
    if kept:
        state, setter = (state, setter, kept), set_and_put_back
    state = state, setter, assigned or None, expected
    return AS_REDUCE, (function, args, state, items, pairs, set_and_check)


@pickling_code.once_per_class
def _lacks_arguments(tp: type) -> bool:
    """Returns whether the class's __new__() needs arguments, although object.__new__() could replace it."""
    function = getattr(lookup(tp, "__new__"), "__func__", None)
    if type(function) is not types.FunctionType or solid_base(tp) is not object:
        return False
    code = function.__code__
    if code.co_kwonlyargcount > len(function.__kwdefaults__ or ()):
        return True
    return code.co_argcount - len(function.__defaults__ or ()) > 1


def encoder_parts(save: Handlers, v: Any, reduced: Any) -> tuple[Any, ...]:
    """What a reducer gave: (flags, items, pairs, (function, arguments), all that follows)."""
    if not isinstance(reduced, tuple) or not 2 <= len(reduced) <= 6 or not isinstance(reduced[1], tuple):
        raise Unsaveable(stored_reason("unsaved-invalid-reduce"))
    may_call(save, reduced[0])
    is_bare = reduced[0] is vars(copyreg)["__newobj__"] and len(reduced[1]) == 1 and reduced[1][0] is type(v)
    if is_bare and _lacks_arguments(type(v)):  # pickle could not load it
        reduced = vars(copyreg)["_reconstructor"], (type(v), object, None), *reduced[2:]
    if len(reduced) == 2 and not type(v).__dictoffset__ and id(type(v)) not in save.unverified:
        return 0, 0, 0, (reduced[0], reduced[1]), ()  # there is nothing to add
    function, args, state, items, pairs, setter = reduced + (None,) * (6 - len(reduced))
    is_gap = function is gaps.gap  # its state is complete, and only rebuilding reads it
    extra = setter is not set_and_check and not is_gap and left_out(save, v, state)
    if setter is None and (dropped := cleared_callbacks(v, state) or dropped_labels(v, args, state)):
        extra = extra or {}
        extra.update(dropped | extra)
    if extra and (omitted := [name for name, x in extra.items() if is_recreated(save, function, name, x)]):
        for name in omitted:
            del extra[name]
        state, setter = (state, setter, save.variable, type(v).__name__, omitted), set_and_note_omitted
    if extra:
        state, setter = (state, setter, extra), set_with_attributes
    if not is_gap and (kind := save.unverified.get(id(type(v)))):
        state, setter = native_types.complete(v, str(save.variable), kind, state, setter or set_state)
    rest = [item for item in items or ()]  # noqa: C416 - list() would keep the watchdog from an endless iterator
    count = len(rest)
    for key, value in pairs or ():
        rest += key, value
    npairs = (len(rest) - count) // 2
    flags = (state is not None) + 2 * (setter is not None)
    rest += [x for x in (state, setter) if x is not None]
    return flags, count, npairs, (function, args), tuple(rest)


@pickling_code.once_per_class
def words_of(tp: type) -> set[str] | None:
    """The attributes that the class knows, and that its reducer may therefore omit on purpose.

    None if instances have no others. Types of C may get a dict by being asked for it, and are reduced with it.
    """
    if not tp.__dictoffset__ or not python_class(tp) or type in MRO(tp):
        return None
    named = map(pickling_code.words_in, pickling_code.methods(tp, by_attributes.METHODS))
    return parts.known_to(tp).union(*named)


def is_annotation(tp: type, name: object, value: object) -> bool:
    """For an attribute that the class's code does not mention: whether another library has set it."""
    if type(name) is not str or (name.startswith("_") and name.endswith("_")) or is_cache_name(name):
        return False
    is_secret = type(value) is str and credentials.is_held_credential(name, value)
    return not is_secret and not any(name in DICT(t) for t in MRO(tp))  # a descriptor has stored its result


def is_recreated(save: Handlers, function: Any, name: str, value: object) -> bool:
    """Whether an attribute cannot be saved, and the function that rebuilds its object sets it again."""
    return (type(function) is types.FunctionType and name in function.__code__.co_names
            and name not in set_names and save.placeholders.may_omit(value, (function, name, type(value))))


def left_out(save: Handlers, v: Any, state: Any) -> dict[str, Any] | None:
    """Attributes that the notebook or another library has given to `v`, and that its reducer does not tell.

    Another library's count only for `save.annotated`: a handler or round_trip.py takes care of other classes.
    """
    tp = type(v)
    if not tp.__dictoffset__:
        return None
    is_annotated = id(tp) in save.annotated
    words = words_of(tp) if set_names or is_annotated else None
    if words is None or (found := stored.instance_dict(v)) is state or words.issuperset(found):
        return None
    names = found.keys() - words - (state.keys() if type(state) is dict else set())
    if not names:
        return None
    extra = {name: x for name, x in found.items() if name in names and (
        name in set_names or is_annotated and is_annotation(tp, name, x))}
    if extra:
        save.placeholders.additions[id(extra)] = extra
    return extra or None


def may_call(save: Handlers, function: Any) -> None:
    """Restoring calls importable functions only."""
    if id(function) not in save.importable:
        require_importable(function)
        save.importable[id(function)] = function


def require_importable(function: Any) -> None:
    if isinstance(function, types.MethodType):
        cls: Any = function.__self__
        function = function.__func__
        made: Any = is_a(cls, type) and find(*class_name(cls)) is cls and lookup(cls, function.__name__)
        if is_a(made, classmethod) and made.__func__ is function:
            return
    if isinstance(function, types.FunctionType):
        own = find(function.__module__, function.__qualname__) is not function
    else:
        own = isinstance(function, type) and bool(function.__flags__ & HEAP) and find(
            *class_name(function)) is not function
    if own:
        raise Unsaveable(stored_reason("unsaved-would-run-function", function=function.__qualname__))


def dropped_labels(v: Any, args: Any, state: Any) -> dict[str, Any]:
    """Optional strings that a reducer without state leaves out, like the name of a pandas MultiIndex."""
    tp = type(v)
    if state is not None or not tp.__dictoffset__ or not python_class(tp) or is_a(v, type):
        return {}
    labels = {name: x for name, x in stored.instance_dict(v).items()
              if type(x) is str and any(DICT(t).get(name, x) is None for t in MRO(tp))}
    if not labels:
        return {}
    passed = round_trip.passed_on((None, args))
    return {name: x for name, x in labels.items()
            if id(x) not in passed and not credentials.is_held_credential(name, x)}


def cleared_callbacks(v: Any, state: Any) -> dict[str, Any]:
    """Importable functions that a reducer replaces with None, like those that redraw a changed figure."""
    if type(state) is not dict or not python_class(type(v)):
        return {}
    return {name: x for name, x in stored.instance_dict(v).items() if type(x) is types.FunctionType
            and state.get(name, x) is None and find(x.__module__, x.__qualname__) is x}


def is_whole(state: Any, held: dict[str, Any]) -> bool:
    return type(state) is dict and all(name in state and state[name] is x for name, x in held.items())


# ---- called by images ----


def set_with_attributes(v: Any, state: Any) -> None:
    """Gives a restored object its state, and what its reducer had left out."""
    inner, setter, attributes = state
    if setter is not None:
        setter(v, inner)
    elif inner is not None:
        set_state(v, inner)
    object.__getattribute__(v, "__dict__").update(attributes)


def set_and_note_omitted(v: Any, state: Any) -> None:
    """Gives a restored object its state, and reports the attributes that were recreated instead of saved."""
    inner, setter, variable, kind, omitted = state
    set_with_attributes(v, (inner, setter, ()))
    round_trip.note_omitted(v, variable, kind, omitted)


def set_and_put_back(v: Any, state: Any) -> None:
    """Gives a restored object its state, and then the saved attributes that its reducer had dropped."""
    inner, setter, kept = state
    with dropped_attributes.putting_back(v, kept):
        if inner is not None:
            (setter or set_state)(v, inner)


def set_and_check(v: Any, state: Any, fresh: stored.Attributes | None = None) -> None:
    """As set_with_attributes(), and then compares the object with what it was.

    `fresh` has the attributes that a repeated set-up has given to `v`, if the run is being rebuilt.
    """
    inner, setter, assigned, expected = state
    if inner is not None:
        (setter or set_state)(v, inner)
    stored.instance_dict(v).update(assigned or ())
    variable, kind, recorded = expected
    if fresh is not None:
        recorded = round_trip.keep_fresh(v, recorded, fresh)
    round_trip.complete(v, variable, kind, recorded, assigned or ())


def set_state(v: Any, state: Any) -> None:
    """As pickle does."""
    setter = getattr(v, "__setstate__", None)
    if setter is not None:
        try:
            setter(state)
        except dataclasses.FrozenInstanceError:  # its __setstate__() assigns like any other code
            if type(state) is not dict:
                raise
            for name, value in state.items():
                stored.assign(v, name, value)
        return
    slots = None
    if isinstance(state, tuple) and len(state) == 2:
        state, slots = state
    if state:
        object.__getattribute__(v, "__dict__").update(state)
    for name, value in (slots or {}).items():
        object.__setattr__(v, name, value)
