"""What libraries hold in their modules and classes after import, and which of it has changed since.

When a module has been imported, the watch table (reitos_state/watch.h) takes a shallow snapshot of its
variables, its classes and the containers and objects that they lead to. A poll compares them all. Changes made
during an import become part of the baseline, because importing the same module repeats them.

A watched object has a path from its module, such as `PartialState._shared_state` or `_config['a'].default`.
"""

from __future__ import annotations

import ast
import collections
import contextvars
import functools
import gc
import keyword
import random
import sys
import threading
import types
import weakref
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from reitos import _state, adapters
from reitos.patches import import_hooks
from reitos.state.common.errors import capture_setting
from reitos.state.common.mark import import_module
from reitos.state.common.reflection import ABSENT, MRO, class_name, is_a, lookup, slots_of, solid_base
from reitos.state.common.user_code import Owner, is_own_at_import, own_modules, owner_of_file
from reitos.state.process import caches

OPAQUE, DICT, LIST, SET, DEQUE, SLOTS, CLASS, SPECIAL, ATTRIBUTES = range(9)  # as in watch.c
MAPPINGS = DICT, SLOTS, ATTRIBUTES
KINDS = {dict: DICT, collections.OrderedDict: DICT, collections.defaultdict: DICT, list: LIST, set: SET,
         collections.deque: DEQUE}
WEAK = weakref.WeakKeyDictionary, weakref.WeakValueDictionary, weakref.WeakSet
ARRAYS = ("builtins", "bytearray"), ("numpy", "ndarray"), ("torch", "Tensor")
CONTENTS_MAX = 5000  # objects inspected to decide whether a reference loses nothing

Items = tuple[Any, ...]  # keys and values alternate in a mapping


@dataclass
class Change:
    """A watched object that has changed at least once outside an import, or whose data may have."""

    target: Any
    before: Items
    entries: dict[str, Any] | None = None  # library_state.py's; None after each further change
    guards: dict[str, Any] = field(default_factory=dict)  # likewise; valid as long as `entries` is
    workers: list[str] = field(default_factory=list)  # likewise: paths of unsaved threads and pools
    is_state: bool = False  # likewise: the latest entries were more than caches
    saves_data: bool = False  # its unwatched data counts as changed; see include_data()


@dataclass
class Baseline:
    changes: dict[int, Change] = field(default_factory=dict)
    context: dict[contextvars.ContextVar[Any], Any] = field(default_factory=dict)  # values set by imports
    context_before_import: contextvars.Context = field(default_factory=contextvars.Context)
    generators: list[tuple[random.Random, Any]] = field(default_factory=list)  # with their initial states
    references: dict[int, tuple[str, str] | None] = field(default_factory=dict)
    imported_names: dict[str, set[str]] = field(default_factory=dict)  # by module that is not installed
    pending: set[int] = field(default_factory=set)  # ids of objects whose data only the next save includes
    has_begun: bool = False
    on_import: Callable[[], None] = lambda: None


state = Baseline()


# ---- taking the baseline ----


def thread_attributes(local: threading.local) -> Any:
    return threading.local.__getattribute__(local, "__dict__")


def layout_of(tp: type) -> tuple[int, Any, tuple[Any, ...]] | None:
    """How instances are watched: (kind, how to get their attributes, slots). None: they are not."""
    mro = MRO(tp)
    if type in mro:
        return None if issubclass(tp, caches.CONSTANT_CLASSES) else (CLASS, True, ())
    if tp is object or tp is contextvars.ContextVar:
        return OPAQUE, False, ()
    if tp is random.Random:
        return SPECIAL, False, ()
    if tp in WEAK:
        return OPAQUE, True, ()
    if tp is threading.local:
        return OPAQUE, thread_attributes, ()
    if tp in KINDS:
        return KINDS[tp], False, ()
    # Its instances stay the user's if an import takes one, as from a replaced sys.stdout.
    if is_own_at_import(class_name(tp)[0]):
        return None
    if any(caches.is_ignored_class(class_name(t)[0]) for t in mro[:-1] if t not in (*KINDS, threading.local)):
        return None
    base, has_dict = solid_base(tp), tp.__dictoffset__ != 0
    if base is threading.local:
        return OPAQUE, thread_attributes, ()
    if base in KINDS:
        return KINDS[base], has_dict, ()
    if base not in (object, types.SimpleNamespace) or lookup(tp, "__get__") is not None:
        return None
    slots = slots_of(tp)
    return SLOTS if slots else OPAQUE, has_dict, slots or ()


def note_generators(found: list[random.Random]) -> None:
    state.generators += [(generator, generator.getstate()) for generator in found]


def add_module(module: Any) -> None:
    if not is_a(module, types.ModuleType):
        return
    name = object.__getattribute__(module, "__dict__").get("__name__")
    if type(name) is not str or sys.modules.get(name) is not module:
        return
    content = object.__getattribute__(module, "__dict__")
    file = content.get("__file__")
    owner = owner_of_file(file) if type(file) is str else None
    if owner is Owner.USER:
        state.imported_names[name] = set(content)
    # A package is watched only once its import has ended, and is_own_at_import() is slow for each module.
    package = sys.modules.get(name.partition(".")[0])
    in_library = "." in name and (owner is Owner.LIBRARY or _state.watch_node(package))
    if in_library or not is_own_at_import(name):
        note_generators(_state.watch_module(module, name, caches.is_ignored(name), layout_of))


def poll() -> None:
    """Records what has changed since the last call."""
    for target, before in _state.watch_poll():
        state.changes.setdefault(id(target), Change(target, before)).entries = None


def absorb() -> None:
    """Makes what has changed since the last poll part of the baseline."""
    for target, previous in _state.watch_poll():
        change = state.changes.get(id(target))
        if change is None:
            note_generators(_state.watch_additions(target, layout_of))
        else:
            change.before, change.entries = rebased(target, change.before, previous), None
    for variable, value in contextvars.copy_context().items():
        if state.context_before_import.get(variable, ABSENT) is not value:
            state.context[variable] = value


def by_identity(kind: int, items: Items) -> dict[Any, Items]:
    """Each entry as (key, value) or (member,), indexed without calling a __hash__ of the notebook."""
    entries = zip(items[::2], items[1::2]) if kind in MAPPINGS else zip(items)
    return {entry[0] if type(entry[0]) in (str, int) else (id(entry[0]),): entry for entry in entries}


def rebased(target: Any, baseline: Items, previous: Items) -> Items:
    """`baseline` with the changes from `previous` to the current contents."""
    kind = _state.watch_node(target)[0]
    merged, old, new = (by_identity(kind, items) for items in (baseline, previous, _state.watch_items(target)))
    for key in old.keys() - new.keys():
        merged.pop(key, None)
    merged.update((key, entry) for key, entry in new.items() if key not in old or old[key][-1] is not entry[-1])
    return tuple(item for entry in merged.values() for item in entry)


def is_main_thread() -> bool:
    """Absorbing after an import in another thread would hide what the cell has changed meanwhile."""
    return threading.get_ident() == threading.main_thread().ident


def before_import() -> None:
    if is_main_thread():
        poll()
        state.context_before_import = contextvars.copy_context()


def after_import(module: Any, outermost: bool) -> None:
    add_module(module)
    if outermost and is_main_thread():
        state.on_import()
        absorb()
        if import_hooks.call_overdue():
            absorb()


def begin(on_import: Callable[[], None]) -> None:
    """The current state of all loaded modules is the baseline. Later imports extend it.

    `on_import` is called after each outermost import.
    """
    first = not state.has_begun
    state.has_begun, state.on_import = True, on_import
    if first:
        hooks = [functools.partial(capture_setting, "library state", hook)  # an import must not fail with us
                 for hook in (before_import, after_import)]
        import_hooks.around_execution(*hooks)
        adapters.install()
        for module in list(sys.modules.values()):  # in order of completion: a definition precedes its aliases
            add_module(module)
    on_import()
    import_hooks.call_overdue()
    state.changes.clear()
    state.references.clear()
    state.context_before_import = contextvars.Context()
    absorb()


# ---- paths ----


def lineage(v: Any) -> list[tuple[Any, int, Any]]:
    """(object, kind, key in its parent) from a module down to the watched object `v`."""
    found = []
    while v is not None:
        kind, parent, key = _state.watch_node(v)
        found.append((v, kind, key))
        v = parent
    return found[::-1]


def attribute_step(name: str) -> str:
    return f".{name}" if name.isidentifier() and not keyword.iskeyword(name) else f".__dict__[{name!r}]"


def path_of(v: Any) -> tuple[str, str]:
    """(module, path in it); the path of a module is empty."""
    nodes, path = lineage(v), ""
    for (_, parent_kind, _), (_, _, key) in zip(nodes, nodes[1:]):
        if key is not None:
            path += attribute_step(key) if parent_kind in (ATTRIBUTES, SLOTS) else f"[{key!r}]"
    if nodes[-1][1] == ATTRIBUTES:
        path += ".__dict__"
    return nodes[0][2], path.removeprefix(".")


def attribute_names(v: Any) -> Iterator[str]:
    nodes = lineage(v)
    for (_, parent_kind, _), (_, _, key) in zip(nodes, nodes[1:]):
        if parent_kind in (ATTRIBUTES, SLOTS) and key is not None:
            yield key


def attribute_of(owner: Any, name: str) -> Any:
    attributes = _state.watch_child(owner, None)
    if name == "__dict__" and attributes is not None:
        return attributes
    found = _state.watch_child(owner if attributes is None else attributes, name)
    return getattr(owner, name) if found is None else found


def follow(node: ast.expr, module: Any) -> Any:
    if isinstance(node, ast.Name):
        return module
    if not isinstance(node, (ast.Attribute, ast.Subscript)):
        raise ValueError("invalid path")
    parent = follow(node.value, module)
    if isinstance(node, ast.Subscript):
        key = ast.literal_eval(node.slice)
        found = _state.watch_child(parent, key)
        return parent[key] if found is None else found
    return attribute_of(parent, node.attr)


def resolve(module: str, path: str) -> Any:
    """The object that the import put there, even if it has been replaced since."""
    root = import_module(module)
    if "[" in path:
        return follow(ast.parse(f"module.{path}", mode="eval").body, root)
    return functools.reduce(attribute_of, path.split("."), root) if path else root


# ---- objects that variables share with a library ----


def is_constant_type(tp: type) -> bool:
    """Whether instances have no data that a notebook would modify."""
    package = str(class_name(tp)[0]).partition(".")[0]
    if lookup(tp, "__call__") or lookup(tp, "__get__") or "dtype" in tp.__name__.lower():
        return True
    constant = issubclass(tp, (*caches.CONSTANTS, types.ModuleType))
    return constant or (package in sys.stdlib_module_names and lookup(tp, "__hash__") is not None)


@dataclass
class Examination:
    """What one save has learnt about libraries' objects, which may all lead to each other."""

    has_polled: bool = False
    watched: dict[int, Any] = field(default_factory=dict)  # by id(): those for which is_fully_watched() holds
    unwatched: dict[int, Any] = field(default_factory=dict)  # likewise, does not


def is_unwatched_data(v: Any) -> bool:
    """Whether `v` is an array or a plain container whose changes a poll misses, or a tuple that holds one."""
    if is_a(v, tuple):
        return any(map(is_unwatched_data, tuple.__iter__(v)))
    return (type(v) in KINDS or class_name(type(v)) in ARRAYS) and not _state.watch_node(v)


def include_data(contents: list[Any]) -> bool:
    """Makes the unwatched data in these objects library state. Returns whether the current save has it all."""
    if not any(map(is_unwatched_data, contents)):
        return True
    for item in filter(_state.watch_node, contents):
        change = state.changes.get(id(item)) or Change(item, _state.watch_items(item))
        if not change.saves_data and any(map(is_unwatched_data, change.before)):
            change.saves_data, change.entries = True, None
            state.changes[id(item)] = change
            state.pending.add(id(item))
    return state.pending.isdisjoint(map(id, contents))


def prepare_references(values: list[Any]) -> None:
    """Examines the libraries' objects among the variables' values. Call it before collecting library state.

    The encoder finds those that lie deeper too late for its own save, which has a copy if they hold data.
    """
    for v in filter(_state.watch_node, values):
        if not is_a(v, (type, types.ModuleType)):
            reference(v, Examination())  # a shared one would end the search at an object that is pending
    if state.pending:
        state.pending.clear()
        state.references = {key: where for key, where in state.references.items() if where}


def is_modified(v: Any) -> bool:
    """Whether the items or attributes of `v` are library state, so that a copy would soon differ from it."""
    changes = (state.changes.get(id(part)) for part in (v, _state.watch_child(v, None)))
    return any(change and change.is_state for change in changes)


def is_fully_watched(v: Any, known: Examination) -> bool:
    """Whether library state has every change to `v`. It would miss one to a native object, for example."""
    if id(v) not in known.watched:
        if (contents := watched_contents(v, known)) and include_data(contents):
            known.watched.update(zip(map(id, contents), contents))
        else:
            known.unwatched[id(v)] = v
    return id(v) in known.watched


def watched_contents(v: Any, known: Examination) -> list[Any] | None:
    """`v` and all that it leads to; None if a poll misses a part that is not plain data."""
    found, seen = [v], {id(v)}
    for item in found:
        if id(item) in known.unwatched:
            return None
        if is_a(item, (type, *WEAK)):
            continue
        if is_a(item, tuple):
            inner = tuple(tuple.__iter__(item))
        elif _state.watch_node(item):
            change, attributes = state.changes.get(id(item)), _state.watch_child(item, None)
            inner = (*(change.before if change else _state.watch_items(item)), attributes)
        elif type(item) in KINDS:
            inner = tuple(gc.get_referents(item))
        elif is_constant_type(type(item)) or is_unwatched_data(item):
            continue
        else:
            return None
        for child in inner:
            if type(child) is not str and id(child) not in seen:
                seen.add(id(child))
                found.append(child)
        if len(found) > CONTENTS_MAX:
            return None
    return found


def reference(v: Any, known: Examination) -> tuple[str, str] | None:
    """(module, path) if `v` may be saved as a reference, because changes to it are saved as library state."""
    if id(v) not in state.references:
        if not known.has_polled:
            poll()
            known.has_polled = True
        is_state = not any(map(caches.is_cache_name, attribute_names(v)))
        state.references[id(v)] = path_of(v) if is_state and is_fully_watched(v, known) else None
        if id(v) in state.changes:
            state.changes[id(v)].entries = None  # it may have been taken for a cache
    found = state.references[id(v)]
    return None if found is None or found[0] in own_modules else found


def constant_reference(v: Any) -> tuple[str, str] | None:
    """(module, path) of an object that is hashed by value, and hence immutable.

    A library's tables must refer to it, because each import may create another value, like a unique symbol.
    """
    if type(lookup(type(v), "__hash__")) is not types.FunctionType:
        return None
    found = path_of(v)
    if found[0] in own_modules or any(map(caches.is_cache_name, attribute_names(v))):
        return None
    return found
