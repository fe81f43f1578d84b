"""Saves native objects that have no export, by a journal of the library calls that made them.

An adapter names a class's constructor or factories, the methods that change an instance, and those that return
an iterator. Recorders in C (call_recorder.h) report these calls; other methods are not wrapped. An iterator's
items are only counted. A restore repeats the calls, skips the items, and sets the writable properties.
No cell runs, and nothing is written.

The object is unsaveable from the moment a restore might give another one: an argument cannot be copied, an
input has changed or is not a file, a method has run whose effect cannot be repeated, or a bound is exceeded.
Recording never fails the user's call, and keeps no recorded object alive. It runs in the calling thread.
Stored states name replay() and replay_iterator().
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import inspect
import itertools
import operator
import pkgutil
import re
import sys
import types
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from reitos import _state
from reitos.adapters import Unsaveable
from reitos.patches.patching import Patch
from reitos.state.common.reflection import is_a
from reitos.state.objects import call_arguments, findings, native_properties, substitutes
from reitos.state.objects.call_arguments import Reducer, checked, reducers
from reitos.state.objects.column_memory import Call
from reitos.state.objects.round_trip import SCALARS
from reitos.wording.stored_reasons import stored_reason

CALLS_MAX = 100
SECONDS_MAX = 30  # spent in an object's recorded calls; a restore would wait as long. Not for savepoints.
NOTHING = "(?!)"

Step = tuple[str, list[Any], dict[str, Any]]  # a function or method, and its arguments
Freeze = Callable[[str, object, Any], Any]  # (function, position or keyword, argument) -> see call_arguments.py
Hook = Callable[[Any, tuple[Any, ...], dict[str, Any], float], object]  # (result, args, named, seconds)

GENERATORS = Patch("Cython's generator type",
                   "Counts the items that a recorded reader's generator yields, and notices its end.")


def by_value(function: str, position: object, value: Any) -> Any:
    return call_arguments.freeze(value)


def with_inputs(is_file: Callable[[str, object, Any], bool]) -> Freeze:
    """is_file(function, position or keyword, value): whether the argument must name an unchanged file."""
    def freeze(function: str, position: object, value: Any) -> Any:
        if is_file(function, position, value):
            return call_arguments.freeze_input(value)
        return call_arguments.freeze(value)

    return freeze


@dataclass
class Journal:
    module: str  # in which the first step's function is found
    steps: dict[object, Step] = field(default_factory=dict)  # a later step replaces one with the same key
    seconds: float = 0
    obstacle: str = ""
    attributes: tuple[str, ...] = ()  # those that repeating the steps makes again
    extra: Any = None  # the adapter's; for an iterator, the journal or the object whose method made it

    def spoil(self, obstacle: str) -> None:
        self.obstacle = self.obstacle or obstacle
        self.steps.clear()
        self.extra = None

    def add(self, freeze: Freeze, name: str, args: Sequence[Any], named: dict[str, Any],
            seconds: float) -> None:
        if self.obstacle:
            return
        try:
            step = (name, [freeze(name, i, x) for i, x in enumerate(args)],
                    {key: freeze(name, key, x) for key, x in named.items()})
        except Exception as error:  # the next save reports it
            self.spoil(f"{name}() was given {error}" if is_a(error, Unsaveable) else f"{name}(): {error}")
            return
        key = _key(name, args, named) if self.steps else None
        if self.steps.pop(key, None) is None:
            self.seconds += seconds
        self.steps[key] = step
        if len(self.steps) > CALLS_MAX:
            self.spoil(stored_reason("unsaved-too-many-calls", limit=CALLS_MAX))

    def checked_steps(self, kind: str, more_seconds: float = 0) -> list[Step]:
        """What a save writes. Raises Unsaveable with the reason why a `kind` cannot be made from them."""
        if self.obstacle:
            raise refusal(kind, self.obstacle)
        if self.seconds + more_seconds > SECONDS_MAX and not findings.are_wanted():
            raise refusal(kind, f"its calls took more than {SECONDS_MAX} s")
        try:
            return [(name, list(map(checked, args)), {key: checked(x) for key, x in named.items()})
                    for name, args, named in self.steps.values()]
        except (OSError, ValueError) as error:
            raise refusal(kind, str(error)) from None


def _key(name: str, args: Sequence[Any], named: dict[str, Any]) -> object:
    """A setter's call supersedes an earlier one for the same setting, as in set(WIDTH, 640)."""
    if named or not name.lower().startswith("set"):
        return object()
    selectors = [x for x in args if type(x) in SCALARS]
    return name, *(selectors[:-1] if len(selectors) == len(args) else selectors)


def refusal(kind: str, reason: str) -> Unsaveable:
    return Unsaveable(stored_reason("unsaved-not-repeatable", kind=kind, reason=reason))


def entry_of(v: object) -> Any:
    """See call_entries.h. Raises Unsaveable if the object has none."""
    entry = _state.find_call_entry(v)
    if entry is None or entry.journal is None:
        raise refusal(type(v).__name__, "its library made it")
    return entry


def journal_of(v: object) -> Journal:
    journal: Journal = entry_of(v).journal
    return journal


# ---- recording ----


def _replace(patch: Patch, owner: Any, name: str, value: object) -> None:
    if not isinstance(owner, type):
        patch.replace(owner, name, value)
        return
    was_immutable = _state.set_immutable(owner, False)
    try:
        patch.replace(owner, name, value)
    finally:
        _state.set_immutable(owner, was_immutable)


def _accept_arguments(self: object, *args: object, **named: object) -> None:
    """Stands for object.__init__(), which refuses arguments in a class that overrides it."""


def wrap(patch: Patch, owner: Any, name: str, mode: str, hook: Callable[..., object]) -> None:
    """Replaces a function or method by a recorder (call_recorder.h)."""
    original = inspect.getattr_static(owner, name)
    is_static = isinstance(original, staticmethod)
    if is_static:
        original = original.__func__
    if original is object.__init__:
        original = _accept_arguments
    reduced: tuple[Any, ...] = getattr, (owner, name)
    if not isinstance(owner, type):
        reduced = pkgutil.resolve_name, (f"{owner.__name__}:{name}",)
    recorder = _state.recorder(original, mode, hook, name, reduced)
    _replace(patch, owner, name, staticmethod(recorder) if is_static else recorder)


def after(patch: Patch, cls: type, method: str, hook: Hook, mode: str = "entered") -> None:
    """Calls the hook after each successful call on an instance with a journal, or with "always" on any."""
    def guarded(result: Any, args: tuple[Any, ...], named: dict[str, Any], seconds: float) -> None:
        if args:
            with patch.recording(args[0]):
                hook(result, args, named, seconds)

    wrap(patch, cls, method, mode, guarded)


@dataclass
class Watched:
    """See watch()."""

    patch: Patch
    module: str
    cls: type
    freeze: Freeze
    skips_own: bool

    def on_creation(self, name: str, is_constructor: bool, result: Any, args: tuple[Any, ...],
                    named: dict[str, Any], seconds: float) -> None:
        made, given = (args[0], args[1:]) if is_constructor and args else (result, args)
        if type(made) is not self.cls:
            return
        with self.patch.recording(made):
            caller = sys._getframe().f_back
            package = caller and str(caller.f_globals.get("__name__")).partition(".")[0]
            if self.skips_own and package == self.module.partition(".")[0]:
                return
            journal = Journal(self.module)
            if not self.skips_own:
                journal.attributes = tuple(getattr(made, "__dict__", ()))
            journal.add(self.freeze, name, given, named, seconds)
            _state.add_call_entry(made).journal = journal

    def on_change(self, name: str, result: Any, args: tuple[Any, ...], named: dict[str, Any],
                  seconds: float) -> None:
        journal_of(args[0]).add(self.freeze, name, args[1:], named, seconds)


def _on_spoiling(name: str, result: Any, args: tuple[Any, ...], *_: object) -> None:
    journal_of(args[0]).spoil(stored_reason("unsaved-changed-by-call", name=name))


def watch(patch: Patch, module: types.ModuleType, name: str | type, factories: Sequence[str] = (), *,
          repeats: str = "[Ss]et.*", spoils: str = NOTHING, freeze: Freeze = by_value,
          reducer: Reducer | None = None, skips_own: bool = True) -> None:
    """Records and saves the instances of a class, or of the one of this name in `module`.

    What this version of the library lacks is skipped.
    factories: dotted names in the module that return an instance; without any, the constructor is recorded.
    repeats, spoils: patterns for the methods that are repeated, and for those with an effect that cannot be.
    reducer: replaces reduce(), usually to add a position.
    skips_own: the instances that the library makes are temporary, or changed by private methods. Otherwise
    it may make them, and the attributes that the constructor sets are handles, which are not saved.
    """
    cls = getattr(module, name, None) if isinstance(name, str) else name
    if cls is None:
        return
    watched = Watched(patch, module.__name__, cls, freeze, skips_own)
    for path in factories or (str(name),):
        hook = functools.partial(watched.on_creation, path, path == name)
        *inner, last = path.split(".")
        if path == name:
            wrap(patch, cls, "__init__", "always", hook)
            continue
        with contextlib.suppress(AttributeError):
            wrap(patch, functools.reduce(getattr, inner, module), last, "always", hook)
    for method in dir(cls):
        if is_a(inspect.getattr_static(cls, method, None), staticmethod):
            continue
        if re.fullmatch(spoils, method):
            after(patch, cls, method, functools.partial(_on_spoiling, method))
        elif re.fullmatch(repeats, method):
            after(patch, cls, method, functools.partial(watched.on_change, method))
    reducers[cls] = reducer or reduce


def reduce(v: object) -> tuple[Any, ...]:
    if substitutes.is_closed(v):
        raise Unsaveable(stored_reason("unsaved-closed-object",
                                       kind=type(v).__name__))  # substitutes.py replaces it
    journal = journal_of(v)
    steps = journal.checked_steps(type(v).__name__)
    attributes = {name: x for name, x in getattr(v, "__dict__", {}).items() if name not in journal.attributes}
    return replay, (journal.module, steps, native_properties.read(v)), attributes or None


def remade(journal: Journal, kind: str) -> Call:
    """Is restored as another object with this journal, whose own object may be gone."""
    return Call(replay, (journal.module, journal.checked_steps(kind), {}))


# ---- iterators ----


def _on_close(result: Any, args: tuple[Any, ...], *_: object) -> None:
    entry_of(args[0]).has_ended = True


def enter_generator(generator: Any, journal: Journal) -> Any:
    """Starts to count the items of a Cython generator, and returns its entry."""
    cls = type(generator)
    if cls not in reducers:
        GENERATORS.install(_state.count_items, cls)
        after(GENERATORS, cls, "close", _on_close)
        for method in "send", "throw":
            after(GENERATORS, cls, method, functools.partial(_on_spoiling, method))
        reducers[cls] = _reduce_generator
    entry = _state.add_call_entry(generator)
    entry.journal = journal
    return entry


def watch_generator(patch: Patch, cls: type, method: str, owner_of: Callable[[Any], Any] = journal_of) -> None:
    """Records a method that returns a generator, whose items depend on nothing but its owner and arguments.

    owner_of(self) returns the journal from which a restore makes another owner, or frozen arguments
    (owner, *inputs). It may raise Unsaveable.
    """
    def record(generator: Any, args: tuple[Any, ...], named: dict[str, Any], seconds: float) -> None:
        if type(generator) is types.GeneratorType or type(generator).__name__ != "generator":
            return  # the former is saved as a frame
        journal = Journal("")
        try:
            journal.extra = owner_of(args[0])
        except Unsaveable as error:
            journal.spoil(str(error))
        journal.add(by_value, method, args[1:], named, seconds)
        enter_generator(generator, journal)

    after(patch, cls, method, record, "always")


def _reduce_generator(generator: Any) -> tuple[Any, ...]:
    entry = _state.find_call_entry(generator)
    if entry is None:
        raise Unsaveable(stored_reason("unsaved-generator"))
    if entry.has_ended:
        return substitutes.finished_generator, ()
    journal: Journal = entry.journal
    steps = journal.checked_steps("generator", entry.seconds)
    if callable(journal.extra):  # the adapter's reducer
        reduced: tuple[Any, ...] = journal.extra(entry)
        return reduced
    if type(journal.extra) is Journal:
        return replay_iterator, ([remade(journal.extra, "generator")], *steps, entry.items)
    if substitutes.is_closed(journal.extra[0]):
        raise refusal("generator", stored_reason("unsaved-source-closed", kind=type(journal.extra[0]).__name__))
    try:
        return replay_iterator, (list(map(checked, journal.extra)), *steps, entry.items)
    except ValueError as error:
        raise refusal("generator", str(error)) from None


def skip(iterator: Any, items: int) -> None:
    if sum(1 for _ in itertools.islice(iterator, items)) != items:
        raise ValueError(f"its input no longer has {items} items")


# ---- called by images ----


def replay(module: str, steps: list[Step], properties: native_properties.Properties) -> Any:
    (path, args, named), *calls = steps
    v = operator.attrgetter(path)(importlib.import_module(module))(*args, **named)
    for name, args, named in calls:
        getattr(v, name)(*args, **named)
    native_properties.assign(v, properties)
    return v


def replay_iterator(owner_and_inputs: list[Any], step: Step, items: int) -> Any:
    name, args, named = step
    iterator = getattr(owner_and_inputs[0], name)(*args, **named)
    skip(iterator, items)
    return iterator
