"""Changes to what libraries hold in their modules and classes (baseline.py), as entries of an image.

An entry is saved like a variable, so it shares objects with variables, and one that cannot be saved is reported
and prevents sleep. Its value is (module, path, operation, *arguments); docs/internals/formats.md
lists them.
"""

from __future__ import annotations

import collections
import contextlib
import contextvars
import functools
import os
import sys
import types
import weakref
from collections.abc import Iterator
from typing import Any

from reitos import _state, adapters
from reitos.state.common.errors import capture_setting
from reitos.state.common.former_value import FORGOTTEN, FormerValue
from reitos.state.common.reflection import ABSENT, class_name, is_a, lookup, originals
from reitos.state.common.restored import abridged
from reitos.state.common.user_code import own_modules
from reitos.state.process import baseline, caches, credentials, registries
from reitos.state.process.baseline import ATTRIBUTES, DICT, SET, SLOTS, Change, Items
from reitos.wording import losses
from reitos.wording.messages import message

PREFIXES = {caches.STATE: "library state ", caches.DERIVED: "library cache "}
STATE, DERIVED = PREFIXES.values()
REPLACED = " (replaced)"
MEMO_MAX = 20_000  # items; a larger memo table is no longer compared or saved

Entry = tuple[Any, ...]

# Entries of context variables and random generators. Reusing one tells the next save that it is unchanged.
_previous: dict[str, Entry] = {}


class ProcessId(int):
    """Restored as the new process's ID, or the library would conclude that it was forked and reset itself."""

    def __reduce__(self) -> tuple[Any, ...]:
        return os.getpid, ()


class Secret(str):
    """The value of an environment variable, which is read again by a restore."""

    variable: str

    def __new__(cls, variable: str) -> Any:
        secret = super().__new__(cls, os.environ[variable])
        secret.variable = variable
        return secret

    def __reduce__(self) -> tuple[Any, ...]:
        return read_secret, (self.variable, credentials.checksum(str(self), self.variable))


def read_secret(variable: str, checksum: str | None = None) -> str:
    """Older images have no checksum."""
    if variable not in os.environ:
        raise LookupError(f"the environment variable {variable} is not set")
    if checksum not in (None, credentials.checksum(os.environ[variable], variable)):
        raise LookupError(f"the environment variable {variable} has changed")
    return os.environ[variable]


def is_entry(name: str) -> bool:
    return name.startswith((STATE, DERIVED))


def may_change_inside(name: str, entry: Any) -> bool:
    """Whether a cell is likely to modify the entry's objects in place. Others wait for the background check."""
    is_patch = type(entry) is tuple and type(entry[-1]) is types.FunctionType
    return name.startswith(STATE) and not is_patch


def entry_name(verdict: str, module: str, path: str) -> str:
    return PREFIXES[verdict] + ".".join(filter(None, (module, path)))


# ---- differences ----


def alike(a: Any, b: Any) -> bool:
    return a is b or (type(a) is type(b) and type(a) in (int, float, str, bytes) and a == b)


def difference(kind: int, before: Items, now: Items) -> tuple[list[Items], list[Any]]:
    """(entries that are new or replaced, keys that were removed) of a mapping or set."""
    old, new = baseline.by_identity(kind, before), baseline.by_identity(kind, now)
    changed = [entry for key, entry in new.items() if key not in old or not alike(old[key][-1], entry[-1])]
    return changed, [entry[0] for key, entry in old.items() if key not in new]


def sequence_difference(before: Items, now: Items) -> tuple[list[Any], list[int] | None] | None:
    """(new members, each member's index in `before` or -1). No indices: the new ones are appended."""
    if len(now) >= len(before) and all(map(alike, before, now)):
        return (list(now[len(before):]), None) if len(now) > len(before) else None
    indices = {id(v): i for i, v in enumerate(before)}
    return [v for v in now if id(v) not in indices], [indices.get(id(v), -1) for v in now]


def is_ours(v: Any) -> bool:
    """Hooks and wrappers that REITOS installs in each process."""
    while type(v) in (functools.partial, types.MethodType):
        v = v.func if type(v) is functools.partial else v.__func__
    module = v.__globals__.get("__name__") if type(v) is types.FunctionType else class_name(type(v))[0]
    return str(module).partition(".")[0] == "reitos"


def without_secret(v: Any) -> Any:
    """Secrets in the environment are never saved, so a library's copy of one is saved as a reference."""
    for name, value in os.environ.items() if type(v) is str and len(v) >= credentials.LENGTH_MIN else ():
        if v == value and credentials.is_credential(name, value):
            return Secret(name)
    return v


def with_process_id(v: Any, module: str, target: Any) -> Any:
    members, pid = v if type(v) is tuple else (v,), os.getpid()
    if not any(type(x) is int and x == pid for x in members):
        return v
    if not any(caches.codes_using("getpid", module, owner) for owner, _, _ in baseline.lineage(target)[1:]):
        return v
    members = tuple(ProcessId(x) if type(x) is int and x == pid else x for x in members)
    return members if type(v) is tuple else members[0]


def note_original(module: str, owner: Any, name: str, value: Any) -> None:
    """A saved reference to the attribute must still mean what an import provides."""
    if is_a(owner, types.ModuleType):
        where = module, "", name
    elif is_a(owner, type):
        where = *class_name(owner), name
    else:
        return
    if originals.get(where, FORGOTTEN) is FORGOTTEN or type(originals[where]) is FormerValue:
        originals[where] = value


def attribute_entries(owner: Any, change: Change, before: Items, now: Items) -> Iterator[tuple[str, Entry]]:
    """Also fills `change.guards` and `change.workers`."""
    module, path = baseline.path_of(owner)
    changed, removed = difference(DICT, before, now)
    old, change.guards, change.workers = baseline.by_identity(DICT, change.before), {}, []
    for name, v in (*changed, *((name, ABSENT) for name in removed)):
        if type(name) is not str:
            continue
        where = (path + baseline.attribute_step(name)).removeprefix(".")
        if adapters.is_process_state(f"{module}.{where}"):
            continue
        original = old.get(name, (ABSENT,))[-1]
        verdict = caches.of_attribute(module, owner, name, original, v)
        if verdict == caches.CACHE and caches.is_worker(v):
            change.workers.append(f"{module}.{where}")
        if verdict == caches.CACHE or is_ours(v):
            continue
        value = with_process_id(without_secret(v), module, owner)
        entry = (module, path, "delete", name) if v is ABSENT else (module, path, "set", name, value)
        if verdict == caches.GUARD:
            guarded = {(module, word) for word in caches.guarded_names(name, module, owner)}
            change.guards[entry_name(caches.DERIVED, module, where)] = entry, guarded
        else:
            note_original(module, owner, name, original)
            yield entry_name(verdict, module, where), entry


def verdict_on(container: Any) -> str:
    kind, holder, name = _state.watch_node(container)
    holder_kind, owner, _ = _state.watch_node(holder)
    is_shared = baseline.state.references.get(id(container)) is not None  # a variable's value is no cache
    if kind != DICT or holder_kind != ATTRIBUTES or is_shared:
        return caches.STATE
    return caches.of_container(baseline.path_of(container)[0], owner, name)


def container_entries(target: Any, kind: int, before: Items, now: Items) -> Iterator[tuple[str, Entry]]:
    module, path = baseline.path_of(target)
    found: Any
    if kind in (DICT, SET):
        changed, removed = difference(kind, before, now)
        changed = [item for item in changed if not (caches.is_transient_key(item[0]) or is_ours(item[-1]))]
        found = [(item[0], without_secret(item[1])) if kind == DICT else item[0] for item in changed], removed
        found = found if changed or removed else None
    else:
        found = sequence_difference(before, now)
    if found:
        values = [item[1] for item in found[0]] if kind == DICT else found[0]
        verdict = caches.DERIVED if values and all(map(is_started_lazily, values)) else verdict_on(target)
        yield entry_name(verdict, module, path), (module, path, "update", *found)


def is_started_lazily(v: Any) -> bool:
    """A library's thread or event loop, as in `loop = [None]`. A new process starts its own."""
    return caches.is_worker(v) and not caches.is_from(caches.POOLS, v)


def weak_entries(container: Any, kind: int, before: Items, now: Items) -> Iterator[tuple[str, Entry]]:
    """What was added to a weak container. The entry must not keep those objects alive."""
    def plain(v: Any) -> Any:
        target = v() if is_a(v, weakref.ref) else None
        return v if target is None else weakref.ref(target)  # without the container's callback

    added = [tuple(map(plain, item)) for item in difference(kind, before, now)[0]]
    if added:
        module, path = baseline.path_of(container)
        yield entry_name(caches.DERIVED, module, path), (module, path, "weak", added)


def is_ignored(target: Any) -> bool:
    module, path = baseline.path_of(target)
    return bool(module in own_modules or adapters.is_process_state(f"{module}.{path}")
                or any(map(caches.is_cache_name, baseline.attribute_names(target))))


def entries_of(change: Change) -> dict[str, Entry]:
    kind, parent, _ = _state.watch_node(change.target)
    is_large = kind == DICT and dict.__len__(change.target) > MEMO_MAX
    if (is_large and verdict_on(change.target) != caches.STATE) or is_ignored(change.target):
        _state.watch_mute(change.target)
        return {}
    now = _state.watch_items(change.target)
    weak = [owner for owner, _, _ in baseline.lineage(change.target) if type(owner) in baseline.WEAK]
    if weak:
        is_contents = change.target is vars(weak[0]).get("data")
        return dict(weak_entries(weak[0], kind, change.before, now)) if is_contents else {}
    before = change.before
    if change.saves_data:  # it may have changed in place, so it must differ from the baseline
        before = tuple(ABSENT if baseline.is_unwatched_data(v) else v for v in before)
    if kind in (ATTRIBUTES, SLOTS):
        return dict(attribute_entries(parent if kind == ATTRIBUTES else change.target, change, before, now))
    return dict(container_entries(change.target, kind, before, now))


def initial_value(variable: contextvars.ContextVar[Any]) -> Any:
    if variable in baseline.state.context:
        return baseline.state.context[variable]
    try:
        return contextvars.Context().run(variable.get)
    except LookupError:
        return ABSENT


def unwatchable_entries() -> Iterator[tuple[str, Entry]]:
    """Context variables and random generators keep their values where a poll does not look."""
    changed: list[tuple[Any, str, Any]] = [
        (variable, "context", value) for variable, value in contextvars.copy_context().items()
        if _state.watch_node(variable) and not alike(value, initial_value(variable))]
    changed += [(generator, "random", now) for generator, initial in baseline.state.generators
                if (now := generator.getstate()) != initial]
    for target, operation, value in changed:
        if not is_ignored(target):
            module, path = baseline.path_of(target)
            name = entry_name(caches.STATE, module, path)
            old = _previous.get(name)
            same = old is not None and (old[-1] == value if operation == "random" else old[-1] is value)
            yield name, old if old and same else (module, path, operation, value)


def adapter_entries() -> Iterator[tuple[str, Entry]]:
    from reitos.state.process import replaced_code
    own = "types", "FunctionType.__code__", replaced_code.capture, replaced_code.restore
    for package, name, read, restore in (own, *adapters.library_states()):
        entry = entry_name(caches.STATE, package, name)
        if (value := capture_setting(entry, read)) is not None:
            yield entry, (package, "", "call", restore, value)
    for key, handler in registries.library_exits.copy().items():
        restore = functools.partial(registries.restore_library_exit, key)
        yield entry_name(caches.DERIVED, "atexit", f"handler_{key}"), ("atexit", "", "call", restore, handler)


def is_abandoned(change: Change) -> bool:
    """Whether the library has replaced this container, and only the baseline still refers to it."""
    holder = baseline.state.changes.get(id(_state.watch_node(change.target)[1]))
    if holder is None or type(change.target) not in baseline.KINDS:
        return False
    key = _state.watch_node(change.target)[2]
    if type(holder.target) is not dict or key is None or holder.target.get(key) is change.target:
        return False
    remembered = [id(v) for v in (*holder.before, *originals.values())].count(id(change.target))
    fixed = 3  # the watch table, `change` and the argument below
    return sys.getrefcount(change.target) == remembered + fixed


def release_abandoned() -> bool:
    """Frees what was put into containers that `cache = {}` has replaced. Returns whether there was any."""
    released = False
    for change in list(baseline.state.changes.values()):
        if not is_abandoned(change):
            continue
        now = _state.watch_items(change.target)
        if len(now) != len(change.before) or not {*map(id, change.before)}.issuperset(map(id, now)):
            update(change.target, (), () if is_a(change.target, dict) else None)
            released = True
    return released


def path_in(name: str) -> str:
    return name.removeprefix(STATE).removeprefix(DERIVED).removesuffix(REPLACED)


def depends_on(name: str, entry: Entry, paths: list[str]) -> bool:
    from reitos.state.process import ties
    return any(ties.is_tied(entry[0], path_in(name), path) for path in paths)


def add_entries(found: dict[str, Entry], entries: dict[str, Entry]) -> None:
    """After `State.shared = {}`, the attribute has the same path as the dict that older instances still use."""
    for name, entry in entries.items():
        by_operation = {each[2]: each for each in (found.get(name, entry), entry)}
        if by_operation.keys() == {"update", "set"}:
            found[name], found[name + REPLACED] = by_operation["update"], by_operation["set"]
        else:
            found[name] = entry


def collect() -> dict[str, Entry]:
    global _previous
    baseline.poll()
    if release_abandoned():
        baseline.poll()
    found: dict[str, Entry] = {}
    guards: dict[str, Any] = {}
    for change in list(baseline.state.changes.values()):
        if change.entries is None:
            where = ".".join(baseline.path_of(change.target))
            change.entries = capture_setting(STATE + where, entries_of, change) or {}
            change.is_state = any(name.startswith(STATE) for name in change.entries)
        add_entries(found, change.entries)
        guards.update(change.guards)
    if guards:
        filled = {(entry[0], name.rpartition(".")[2]) for name, entry in found.items()}
        found.update((name, entry) for name, (entry, guarded) in guards.items() if guarded & filled)
    if workers := [path for change in baseline.state.changes.values() for path in change.workers]:
        flags = [name for name, entry in found.items() if entry[-1] is True or name in guards]
        for name in flags:  # they would claim that the workers are running
            if capture_setting(name, depends_on, name, found[name], workers):
                del found[name]
    found.update(adapter_entries())
    _previous = dict(unwatchable_entries())
    return dict(sorted({**found, **_previous}.items()))


# ---- restoring ----


def withhold(entries: dict[str, Any], lost: list[str]) -> list[str]:
    """Removes the entries that are tied to `lost` ones. Returns sentences for the user.

    A lost cache takes only flags and other caches with it, because the library can rebuild it.
    """
    reset = []
    for name in [name for name in entries if is_entry(name)] if lost else ():
        follows_caches = name.startswith(DERIVED) or entries[name][-1] is True
        paths = [path_in(other) for other in lost if other.startswith(STATE) or follows_caches]
        with contextlib.suppress(ImportError, LookupError, AttributeError):  # place() reports the missing owner
            if depends_on(name, entries[name], paths):
                del entries[name]
                reset += [path_in(name)] * name.startswith(STATE)
    text = message("library-state-reset", names=abridged(reset))
    return [losses.note(text, losses.LOST, [STATE + path for path in reset])] if reset else []


def initial_items(target: Any) -> Items:
    baseline.poll()
    change = baseline.state.changes.get(id(target))
    items: Items | None = change.before if change else _state.watch_items(target)
    if items is None:  # it is not watched in this process
        items = tuple(x for pair in dict.items(target) for x in pair) if is_a(target, dict) else tuple(target)
    return items


def update(target: Any, new: Any, rest: Any) -> None:
    """Resets a container to its baseline and applies a difference, bypassing the methods of subclasses."""
    initial = initial_items(target)
    if is_a(target, dict):
        base: Any = collections.OrderedDict if is_a(target, collections.OrderedDict) else dict
        wanted = dict(zip(initial[::2], initial[1::2]))
        for key in rest:
            wanted.pop(key, None)
        wanted.update(new)
        for key in dict.keys(target) - wanted.keys():
            base.__delitem__(target, key)
        for key, value in wanted.items():
            base.__setitem__(target, key, value)
    elif is_a(target, set):
        set.clear(target)
        set.update(target, set(initial).difference(rest or ()), new)
    else:
        added, order = iter(new), [*range(len(initial)), *[-1] * len(new)] if rest is None else rest
        members = [initial[i] if i >= 0 else next(added) for i in order if i < len(initial)]
        base = list if is_a(target, list) else collections.deque
        base.clear(target)
        base.extend(target, members)


def add_weakly(container: Any, items: list[Items]) -> None:
    weak = -1 if type(container) is weakref.WeakValueDictionary else 0
    for item in map(list, items):
        item[weak] = item[weak]()
        if item[weak] is not None:
            container.add(*item) if type(container) is weakref.WeakSet else container.__setitem__(*item)


def assign(owner: Any, name: str, value: Any) -> None:
    """Stores an attribute, or removes it if `value` is ABSENT, without running the library's code."""
    slot = lookup(type(owner), name)
    if is_a(owner, type):
        if value is not ABSENT:
            type.__setattr__(owner, name, value)
        elif name in vars(owner):
            type.__delattr__(owner, name)
    elif type(slot) is types.MemberDescriptorType:
        slot.__delete__(owner) if value is ABSENT else slot.__set__(owner, value)
    else:
        attributes = _state.watch_child(owner, None)
        attributes = vars(owner) if attributes is None else attributes
        attributes.pop(name, None) if value is ABSENT else attributes.update({name: value})


def initial_attribute(owner: Any, name: str) -> Any:
    is_slot = type(lookup(type(owner), name)) is types.MemberDescriptorType
    holder = owner if is_slot else _state.watch_child(owner, None)
    if holder is None or _state.watch_node(holder) is None:
        return vars(owner).get(name, ABSENT)
    return baseline.by_identity(DICT, initial_items(holder)).get(name, (ABSENT,))[-1]


def place(entry: Entry) -> None:
    from reitos.state.common import context_variables
    module, path, operation, *arguments = entry
    target = baseline.resolve(module, path)
    if operation == "update":
        update(target, *arguments)
    elif operation in ("set", "delete"):
        name, value = arguments[0], arguments[1] if operation == "set" else ABSENT
        note_original(module, target, name, initial_attribute(target, name))
        assign(target, name, value)
    elif operation == "weak":
        add_weakly(target, *arguments)
    elif operation == "context":
        context_variables.assign(target, *arguments)
    elif operation == "random":
        target.setstate(*arguments)
    elif operation == "call":
        arguments[0](arguments[1])
    else:
        raise ValueError(f"unknown operation {operation!r}; a newer version of REITOS saved this state")


def undo(entry: Entry) -> None:
    """Returns to the baseline. Raises LookupError for a context variable that has no value there."""
    module, path, operation, *arguments = entry
    target = baseline.resolve(module, path)
    if operation == "update":
        update(target, (), () if is_a(target, dict) else None)
    elif operation in ("set", "delete"):
        assign(target, arguments[0], initial_attribute(target, arguments[0]))
    elif operation == "random":
        target.setstate(dict(baseline.state.generators)[target])
    elif operation == "call":
        arguments[0](None)
    elif operation == "context":  # a variable cannot be unset without the token of its first assignment
        if (value := initial_value(target)) is ABSENT:
            raise LookupError(target)
        target.set(value)


def place_released(module: str, path: str, change: tuple[Any, Any]) -> None:
    """A `registry MODULE.PATH` entry of an older image."""
    target = baseline.resolve(module, path)
    if is_a(target, (dict, list, set)):
        update(target, *change)
    else:
        target.setstate(change[0][0])
