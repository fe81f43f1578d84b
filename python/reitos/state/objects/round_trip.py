"""Checks what a reducer's round trip loses, puts back plain data and names the rest.

The save records the attributes beside the reducer's result, and the restore compares them with the
rebuilt object. A trial in the kernel would run constructors and finalizers, which may have any effect.
"""

from __future__ import annotations

import copyreg
import itertools
import re
import threading
import types
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection
from typing import Any

from reitos.state.common import reach
from reitos.state.common.names import user_names
from reitos.state.common.reflection import ABSENT, DICT, MRO, class_name, is_a, lookup, solid_base
from reitos.state.common.restored import RUNNING_CELL, abridged, counted, shown
from reitos.state.objects import attributes, findings, pickling_code
from reitos.state.objects.attributes import Attributes
from reitos.state.objects.guarded_reducer import StreamGuard
from reitos.state.process.caches import ADDRESSES, is_cache_name, is_resource
from reitos.wording import losses
from reitos.wording.messages import message

SCALARS = frozenset({type(None), bool, int, float, complex, str, bytes})
MAPPINGS = frozenset({dict, OrderedDict, defaultdict, Counter})
CONTAINERS = MAPPINGS | {list, tuple, set, frozenset, deque}
VALUE_MODULES = "datetime", "decimal", "fractions", "pathlib", "uuid"
PARTS_MAX = 10_000  # of one attribute, other than scalars; a larger one is only checked for presence
TOKEN = re.compile(r"[0-9a-f-]{32,}")
# In an instance, unlike a module, a name such as `seen` or `loaded_rows` is usually data.
RECOMPUTED = re.compile(r"cache|memo|lock|warned|(loaded|imported|initiali[sz]ed)_*$", re.I)
STATELESS = frozenset({type, types.FunctionType, types.BuiltinFunctionType, types.MethodType, types.ModuleType,
                       re.Pattern})
WRAPPERS = {("functools", "partial"), ("functools", "_lru_cache_wrapper"), ("numpy", "vectorize")}
# Their output ends with the process.
DISPLAYS = {("rich.console", "Console"), ("rich.progress", "Progress"), ("rich.live", "Live"),
            ("rich.status", "Status"), ("IPython.core.display_functions", "DisplayHandle"),
            ("keras.src.utils.progbar", "Progbar")}
BAR = "tqdm.std", "tqdm"  # likewise, unless it also holds the data of a loop
BOOKKEEPING = re.compile(r"^_+(cache|memo)_(hits|misses|info|stats|size|count)$")
PROTOCOLS = {"__call__", "__iter__", "__next__", "__getitem__", "__getattr__", "__enter__", "__index__"}
MODE = "training"  # of a layer, which a __setstate__() that calls the constructor resets
WEIGHT_TABLES = "_parameters", "_buffers", "_modules"  # of a layer; its state_dict() reads them
COMPARED_DEPTH = 4
FIELDS_MAX = 200  # a longer container in a reducer's result is data, not a list of attributes

# Plain data; {other attribute: whether the class has a default for it}; attributes that are known to be lost.
Record = tuple[Attributes, dict[str, bool], tuple[str, ...]]

_losses: dict[str, set[str]] = {}  # cause -> variables, since the last take_notes()
_incomplete: dict[int, tuple[object, str]] = {}  # id() -> (object, cause), likewise


def is_handle(name: str, value: object, handles: Collection[str]) -> bool:
    return type(value) is int and (name in handles or value in ADDRESSES)


def is_data(value: object) -> bool:
    """Whether it can always be saved, and means the same in another process."""
    todo: list[Any] = [value]
    for v in todo:
        tp = type(v)
        module, name = class_name(tp)
        if tp in CONTAINERS:
            items = [*v, *v.values()] if tp in MAPPINGS else v
            if is_handle("", next(iter(v), None), ()):
                return False
            if not SCALARS.issuperset(map(type, items)):
                todo += itertools.islice((x for x in items if type(x) not in SCALARS), PARTS_MAX)
        elif module == "numpy" and name != "memmap" and lookup(tp, "dtype"):
            if v.dtype.hasobject or type(v.base).__name__ in ("mmap", "memmap"):
                return False
        elif tp not in SCALARS and module not in VALUE_MODULES:
            return False
        if len(todo) > PARTS_MAX:
            return False
    return True


def is_blank(v: Any) -> bool:
    return v is ABSENT or v is None or (type(v) in CONTAINERS and not v)


def passed_on(reduced: tuple[Any, ...]) -> set[int]:
    """The id() of the arguments and fields in a reducer's result, valid while that lives."""
    level, found = list(reduced[1:3]), set[int]()
    for _ in range(3):
        found.update(id(x.guarded_stream if type(x) is StreamGuard else x) for x in level)
        groups = [x for x in level if type(x) in (tuple, list, dict) and len(x) <= FIELDS_MAX]
        level = [item for x in groups for item in (x.values() if type(x) is dict else x)]
    return found


def is_mapped_data(v: object) -> bool:
    """Its owner maps it from a file again. Arrow's is immutable, and changes to a map are in the file."""
    module, name = class_name(type(v))
    return module == "pyarrow.lib" or (module, name) == ("numpy", "memmap")


@pickling_code.once_per_class
def _base_names(tp: type) -> frozenset[tuple[str, str]]:
    return frozenset(map(class_name, MRO(tp)))


def is_display(v: object) -> bool:
    names = _base_names(type(v))
    if BAR in names:
        return vars(v).get("iterable") is None
    return not DISPLAYS.isdisjoint(names)


def is_synchronizer(name: str, value: object) -> bool:
    """A private lock or thread-local, which the library creates again when it needs one."""
    return name.startswith("_") and (is_a(value, threading.local) or class_name(type(value))[0] == "_thread")


@pickling_code.once_per_class
def _has_public_members(tp: type) -> bool:
    return any(not str(member).startswith("_") for t in MRO(tp)[:-1] for member in DICT(t))


def is_token(name: str, value: object) -> bool:
    """A private object that can only be compared, like the trace in which a Flax module was created."""
    if _has_public_members(type(value)):
        return False
    members = {*attributes.snapshot(value), *(member for t in MRO(type(value))[:-1] for member in DICT(t))}
    return (name.startswith("_") and "__eq__" in members and members.isdisjoint(PROTOCOLS)
            and all(str(member).startswith("_") for member in members))


def is_delegate(v: object, held: Attributes) -> bool:
    """Whether it has only attributes of its owner, and so no state of its own."""
    own = attributes.snapshot(v)
    return bool(own) and solid_base(type(v)) is object and all(held.get(n, ABSENT) is x for n, x in own.items())


def is_dropped(name: str, held: Attributes, reduced: tuple[Any, ...]) -> bool:
    """Whether the reducer has no trace of an attribute with state, so a restore can only make a new one.

    A PyTorch layer's weights count even if it exports them in another form. Its __setstate__() would make
    copies, which the optimizer does not train, and if that call fails, nothing else can read the export.
    """
    value, state = held[name], next(iter(reduced[2:]), None)
    is_omitted = type(state) is dict and state.keys() <= held.keys() and is_blank(state.get(name))
    has_weights = name in WEIGHT_TABLES and "_forward_hooks" in held
    if not is_omitted and not has_weights:
        return False
    if reduced[0] is not vars(copyreg)["__newobj__"] or len(reduced[1]) > 1 or id(value) in passed_on(reduced):
        return False
    return has_state(value, held)


def is_made_anew(v: object, name: str, held: Attributes, reduced: tuple[Any, ...]) -> bool:
    """Whether the reducer only repeats the constructor, which resets a native attribute."""
    value, own = held[name], set(map(id, held.values()))
    if reduced[0] is not type(v) or any(part is not None for part in reduced[2:]):
        return False
    is_native = solid_base(type(value)) not in (object, *CONTAINERS)
    return (is_native and own.issuperset(map(id, reduced[1])) and id(value) not in passed_on(reduced)
            and has_state(value, held))


def has_state(value: Any, held: Attributes) -> bool:
    """For one of the attributes `held`."""
    if type(value) is list and all(map(is_mapped_data, value)):
        return False
    can_close = any(lookup(type(value), method) is not None for method in ("close", "dispose"))
    if can_close or is_resource(value) or is_mapped_data(value):  # the restore opens it again
        return False
    if type(value) in STATELESS or class_name(type(value)) in WRAPPERS:
        return False
    return not is_delegate(value, held)


def record(v: object, held: Attributes, handles: Collection[str], reduced: tuple[Any, ...],
           withheld: Collection[str], select: Callable[[list[str]], Attributes]) -> tuple[Record, Attributes]:
    """Returns what a restore is to compare, and the dropped attributes that select() has chosen to save.

    `held`: the attributes of `v`. Caches and handles are expected to differ. `withheld` are only named.
    """
    data, others = {}, {}
    lost = [name for name in withheld if not is_display(held[name])]
    for name, value in held.items():
        if type(name) is not str or name in withheld or is_handle(name, value, handles):
            continue
        if (is_cache_name(name) and RECOMPUTED.search(name)) or BOOKKEEPING.search(name):
            continue
        if "cached" in type(lookup(type(v), name)).__name__.lower():  # a property that is computed again
            continue
        if is_data(value):
            data[name] = value  # what is passed on costs only a reference, and __setstate__ may drop it
        elif is_display(value) or is_synchronizer(name, value):
            continue
        elif is_token(name, value):
            others[name] = False
        elif is_dropped(name, held, reduced) or is_made_anew(v, name, held, reduced):
            lost.append(name)
        else:
            others[name] = lookup(type(v), name) is not None
    kept = select([name for name in lost if name not in withheld])
    lost = [name for name in lost if name not in kept]
    if findings.are_wanted():
        if pickling_code.read(type(v)).runs_pickler:
            _report_copies(v, held, [*data, *others], reduced)
        _report(v, [name for name in lost if name not in withheld])
    return (data, others, tuple(lost)), kept


def _can_change(value: object, held: Attributes) -> bool:
    if type(value) in SCALARS or (type(value) in (tuple, frozenset) and is_blank(value)):
        return False
    return type(value) is list or has_state(value, held)


def _report_copies(v: object, held: Attributes, names: list[str], reduced: tuple[Any, ...]) -> None:
    """What a reducer has pickled by itself is no longer shared with a variable or a running frame."""
    passed = passed_on(reduced)
    copied = [name for name in names if id(held[name]) not in passed and _can_change(held[name], held)]
    if copied:
        findings.report_inexact(v, f"pickles a separate copy of its {abridged(sorted(copied))}",
                                [held[name] for name in copied])


def _report(v: object, lost: list[str]) -> None:
    if lost:
        findings.report_trimmed(v, f"does not pickle its {abridged(sorted(lost))}")


def differs(saved: Any, rebuilt: Any, depth: int = COMPARED_DEPTH) -> bool:
    """Compares plain data: types, sizes and the first items."""
    tp = type(saved)
    if saved is rebuilt or depth == 0:
        return False
    if tp is not type(rebuilt):
        return True
    if lookup(tp, "dtype"):
        one, other = ((x.dtype, x.shape, x.flat[:PARTS_MAX].tobytes()) for x in (saved, rebuilt))
        return one != other
    if tp not in CONTAINERS or tp in (set, frozenset):
        return saved != rebuilt and repr(saved) != repr(rebuilt)  # NaN differs from itself
    if len(saved) != len(rebuilt):
        return True
    if tp in MAPPINGS:
        saved, rebuilt = saved.items(), rebuilt.items()
    return any(differs(a, b, depth - 1) for a, b in itertools.islice(zip(saved, rebuilt), FIELDS_MAX))


def are_tokens(name: str, *values: object) -> bool:
    """Whether the library has replaced one private digest or UUID by another."""
    return name.startswith("_") and all(type(v) is str and TOKEN.fullmatch(v) for v in values)


def keep_fresh(v: object, recorded: Record, fresh: Attributes) -> Record:
    """Gives an object of a repeated set-up what its reducer's state, which has just been set, has left out.

    That is the saved value of plain data, and otherwise the `fresh` one. Returns what remains to be compared.
    """
    data, others, dropped = recorded
    now = attributes.snapshot(v)
    for name in data.keys() & fresh.keys():
        if now.get(name, ABSENT) is fresh[name] or not differs(data[name], fresh[name]):
            attributes.assign(v, name, data[name])
    for name in fresh.keys() & {*others, *dropped}:
        if name in dropped or is_blank(now.get(name)):
            attributes.assign(v, name, fresh[name])
    return data, others, tuple(name for name in dropped if name not in fresh)


def complete(v: object, variable: str, kind: str, recorded: Record, assigned: Collection[str]) -> None:
    """`v` has been rebuilt from an instance of the class named `kind`, and given the attributes `assigned`.

    A value that the library has chosen stays, because it may describe a resource that was opened again.
    """
    if type(v).__name__ != kind:
        note_loss(variable, f"{kind} became {type(v).__name__}")
        return
    data, others, dropped = recorded
    rebuilt = attributes.snapshot(v)
    lost = [name for name in dropped if name not in assigned]
    for name, had_default in others.items():
        is_in_class = not had_default and lookup(type(v), name) is not None  # a class made for that value
        if is_blank(rebuilt.get(name)) and not is_in_class:
            lost.append(name)
    for name, saved in data.items():
        now = rebuilt.get(name, ABSENT)
        if now is ABSENT or (is_blank(now) and not is_blank(saved)):
            attributes.assign(v, name, saved)
        elif is_blank(saved) or not differs(saved, now) or are_tokens(name, saved, now):
            continue
        elif type(saved) is type(now) and (name == MODE or lookup(type(saved), "dtype")):
            attributes.assign(v, name, saved)  # an array was rounded or normalized
        else:
            lost.append(name)
    _report(v, [name for name in lost if name in data])  # the save has judged the others
    if lost:
        note_omitted(v, variable, kind, lost)


def note_omitted(v: object, variable: str, kind: str, names: list[str]) -> None:
    """`v`, of the class named `kind`, was restored without the earlier values of the attributes `names`."""
    cause = f"{kind} does not pickle its {abridged(sorted(names))}"
    note_loss(variable, cause)
    if variable.isidentifier():
        _incomplete[id(v)] = v, cause


def note_loss(variable: str, cause: str) -> None:
    if variable == RUNNING_CELL:
        variable = message("local-variable")
    if shown(variable) and not variable.startswith(("library state ", "open comm")):
        _losses.setdefault(cause, set()).add(variable)


def with_loss(v: object, variable: str, cause: str) -> object:
    """An image calls this for a value that was known to be inexact when it was saved."""
    note_loss(variable, cause)
    return v


def take_notes(namespace: dict[str, Any] | None = None) -> list[str]:
    """An object is saved with one variable. The others in `namespace` that lead to it are named, too."""
    if _incomplete and namespace:
        variables = {name: v for name, v in user_names(namespace, None).items()
                     if counted(name) and name != "Out"}
        for name, reached in reach.find(variables, _incomplete).items():
            for key in reached:
                note_loss(name, _incomplete[key][1])
    _incomplete.clear()
    notes: list[str] = [
        losses.note(message("not-restored-exactly", names=abridged(sorted(names)), why=cause), losses.INEXACT,
                    names)
        for cause, names in _losses.items()]
    _losses.clear()
    return notes
