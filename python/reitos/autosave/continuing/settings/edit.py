"""The draft of what an edit does to a savepoint. Rules inspect it, change it and add to it."""

from __future__ import annotations

import contextlib
import enum
import functools
import gc
import types
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.continuing.comparing import containers, fields, iterators, kinds, outline
from reitos.autosave.continuing.comparing.differences import Difference, Differences
from reitos.autosave.continuing.comparing.fields import Place
from reitos.autosave.continuing.comparing.scopes import Frame, Scopes
from reitos.state.common import reach, reflection
from reitos.state.common.reflection import ABSENT
from reitos.state.objects.weights import is_weight
from reitos.wording.messages import message

LONG = 5000  # items; a longer container holds samples, and is not searched for loaders and iterators


class State(enum.Enum):
    WRITE = "write"
    CONFLICT = "conflict"  # the savepoint has neither the old value nor the new one, and no rule has decided
    KEEP = "keep"  # the saved value stays, and the plan says so
    RULE = "rule"  # a rule makes the change in its own way
    DROP = "drop"  # it is noise, or no longer needed
    REFUSE = "refuse"


@dataclass(eq=False)
class Write:
    """A new value for a field. One without a `difference` follows from others, and has no line in the plan."""

    place: Place
    saved: Any
    value: Any
    difference: Difference | None = None
    state: State = State.WRITE
    is_in_place: bool = False
    keeps_order: bool = False  # a rule has arranged the new samples like the saved ones
    rows: tuple[list[bytes], list[bytes]] | None = None  # its old and new samples, if an adapter knows them
    is_doubtful: bool = False  # it needs consent, however plain it is
    notes: list[str] = field(default_factory=list)

    @property
    def field_name(self) -> Any:
        return self.place.key[1]

    @property
    def target(self) -> Any:
        """The object that the write changes."""
        return self.saved if self.is_in_place else self.place.holder

    @property
    def factor(self) -> float | None:
        """The factor by which the edit changes a number in the set-up, if there is one."""
        old, new = (node.value for node in self.nodes)
        if kinds.is_number(old) and kinds.is_number(new) and old:
            return float(new / old)
        return None

    @property
    def nodes(self) -> tuple[outline.Node, outline.Node]:
        """The value as the old and the new set-up have built it."""
        missing = outline.Node(outline.Form.PLAIN, "", "")
        if self.difference is None:
            return missing, missing
        return self.difference.old or missing, self.difference.new or missing

    @property
    def lengths(self) -> tuple[int, ...]:
        """The old and the new number of samples, or 0 for a value that has none."""
        return tuple((node.shape or (0,))[0] for node in self.nodes)

    def is_within(self, *classes: str) -> bool:
        return any(kinds.is_a(place.holder, *classes) for place in self.place.chain())

    def decide(self, state: State, note: str = "") -> None:
        self.state = state
        self.notes = [note] if note else []

    def scale(self, factor: float) -> None:
        """Drafts a multiple of the number that the loop has reached."""
        self.value = self.saved * factor
        self.decide(State.WRITE, message("setting-rate-scaled", rate=f"{self.value:.3g}"))

    def perform(self) -> Callable[[], None]:
        """Writes the value, and returns a function that undoes that. Weights cannot be undone."""
        if not self.is_in_place:
            before = self.place.get()
            self.place.set(self.value)
            return functools.partial(self.place.set, before)
        before = None if is_weight(self.saved) else _contents(self.saved)
        _fill(self.saved, self.value)
        return functools.partial(_fill, self.saved, before)

    def is_in_effect(self) -> bool:
        if not self.is_in_place:
            return self.place.get() is self.value
        if kinds.is_a(self.saved, "keras.Variable"):
            found = self.saved.numpy()
            return bool((found == found.dtype.type(self.value)).all())
        if is_weight(self.saved):
            return bool(self.saved.detach().equal(self.value.to(self.saved)))
        return bool(_contents(self.saved) == self.value)  # identical items are not compared


def _contents(container: Any) -> Any:
    return containers.of(container).contents(container)


def _fill(target: Any, contents: Any) -> None:
    if kinds.is_a(target, "keras.Variable"):
        target.assign(contents)
    elif is_weight(target):
        target.data.copy_(contents)
    else:
        containers.of(target).fill(target, contents)


@dataclass(frozen=True)
class Remark:
    """A line of the plan that is about no single field."""

    name: str
    note: str
    is_refusal: bool = False


def _referents(value: Any) -> Iterable[Any]:
    if reflection.is_a(value, (type, types.ModuleType, types.FunctionType)):
        return fields.read(value).values()
    if reflection.is_a(value, (list, tuple, dict, set)) and len(value) > LONG:
        return ()
    if fields.is_opaque(value) and not kinds.is_iterator(value):
        return fields.read(value).values() if fields.wraps_own_code(value) else ()
    if type(value) is types.FrameType:  # of a generator, before Python 3.11
        return [each for each in gc.get_referents(value)
                if each is not value.f_globals and each is not value.f_builtins]
    return gc.get_referents(value)


def reachable(roots: Iterable[object], stop_at: tuple[str, ...] = ()) -> dict[int, Any]:
    """Returns, by id(), the objects that the roots lead to, without passing through the classes `stop_at`."""
    def may_enter(value: object) -> bool:
        return type(value) not in kinds.SCALARS and not kinds.is_a(value, *stop_at)

    traversal = reach.Traversal(lambda value: filter(may_enter, _referents(value)), outline.NODES_MAX)
    return {id(value): value for value in traversal.visit(*filter(may_enter, roots))}


class Edit:
    """Nothing changes for good before apply()."""

    def __init__(self, saved: Scopes, differences: Differences) -> None:
        self.saved = saved
        self.writes: list[Write] = []
        self.nodes = differences.reference.nodes  # the outline of the saved set-up
        self.has_other_draws = differences.has_other_draws
        self.places: dict[int, Place] = {}  # by id(): where the set-up's objects are in the savepoint
        self.starts: dict[int, tuple[Any, outline.Node]] = {}  # by id(): each of them, and how it started
        self.passes: list[Any] = []  # of loaders: one adapter moves them, and the trainers' adapters count them
        self.split_lengths: set[int] = set()  # of the data sets that an adapter has found split by indices
        self.remarks: list[Remark] = []
        self.rebuilder = iterators.Rebuilder()
        # By a data set's old and new length: the indices of the deleted samples, or None if they are unknown.
        self.deleted: dict[tuple[int, int], list[int] | None] = {}
        self.deleted_from: dict[int, list[int]] = {}  # the same by the id() of a subset
        self.followed: set[Frame] = set()  # the frames that were brought up to date
        self.drained: set[int] = set()  # the id() of the iterators inside the passes that get a new order
        self.before_writes: list[Callable[[], object]] = []
        self.after_writes: list[Callable[[], object]] = []
        self.checks: list[Callable[[], bool]] = []
        self._is_applied = False
        self._described: dict[int, tuple[object, outline.Node]] = {}

    def _roots(self) -> list[object]:
        roots: list[object] = []
        for scope in fields.read(self.saved).values():
            if type(scope) in (Frame, types.ModuleType):
                roots += fields.read(scope).values()
        return roots + [frame.stack for frame in self.saved.frames]

    @functools.cached_property
    def objects(self) -> dict[int, Any]:
        """The savepoint's objects by id(), including those that the loop has made."""
        return reachable(self._roots())

    def instances(self, *classes: str) -> list[Any]:
        return [value for value in self.objects.values() if kinds.is_a(value, *classes)]

    def describe(self, value: object) -> outline.Node:
        """Returns the node of a saved value. Its data is read only once."""
        if id(value) not in self._described:
            self._described[id(value)] = value, outline.describe(value)
        return self._described[id(value)][1]

    def has_changed(self, value: Any) -> bool:
        """Returns whether the loop has changed an array or a list that the set-up has built."""
        if id(value) not in self.starts:
            return False
        parts = [value]
        if isinstance(value, list):  # the rows of a short table have their own nodes
            parts += [row for row in value[:outline.SHORT_LIST] if id(row) in self.starts]
        return any(not self.describe(part).equals(self.starts[id(part)][1]) for part in parts)

    def having(self, *states: State) -> list[Write]:
        return [write for write in self.writes if write.state in states]

    def find(self, holder: object, name: object) -> Write | None:
        """Returns the write to a field, in whatever state."""
        return next((write for write in self.writes
                     if write.place.holder is holder and write.field_name == name), None)

    def within(self, value: object, stop_at: tuple[str, ...] = ()) -> list[Write]:
        """Returns the writes that change the value, or anything that it holds."""
        held = reachable([value], stop_at)
        return [write for write in self.having(State.WRITE) if id(write.target) in held]

    def put(self, holder: object, name: Any, value: object) -> Write:
        """Drafts a value for a variable, item or attribute, instead of any that was drafted before."""
        write = self.find(holder, name)
        if write is None:
            how = fields.ITEM if isinstance(holder, (dict, list)) else fields.ATTRIBUTE
            if type(holder) is Frame:
                how = fields.VARIABLE
            place = Place(holder, (how, name), self.places.get(id(holder)))
            write = Write(place, place.get(), value)
            self.writes.append(write)
        if type(holder) is Frame:
            self.rebuilder.edited.add(holder)
        write.value = value
        write.is_in_place = False
        write.state = State.WRITE
        return write

    @contextlib.contextmanager
    def trial(self) -> Iterator[None]:
        """Gives existing fields their new values for a moment, for example to ask a loader for its length."""
        with contextlib.ExitStack() as undo:
            for write in self.having(State.WRITE):
                is_writable = write.is_in_place or write.place.is_writable()
                if is_writable and write.value is not ABSENT and not is_weight(write.saved):
                    undo.callback(write.perform())
            yield

    @functools.cached_property
    def _iterator_places(self) -> list[Place]:
        holders = [*self.saved.frames, *(value for value in self.objects.values()
                                         if any(map(kinds.is_iterator, _referents(value))))]
        places = [Place(holder, key) for holder in holders if not fields.is_opaque(holder)
                  for key, value in fields.read(holder).items() if kinds.is_iterator(value)]
        return [place for place in places if place.is_writable()]

    @functools.cached_property
    def replaceable(self) -> set[int]:
        """The id() of each iterator that the rebuilder can exchange."""
        return set(map(id, self.rebuilder.walk(*(place.get() for place in self._iterator_places))))

    def apply(self) -> None:
        """Makes all changes at its first call, since they depend on each other."""
        if self._is_applied:
            return
        self._is_applied = True
        assert not self.having(State.CONFLICT, State.REFUSE)
        places = self._iterator_places
        for action in self.before_writes:
            action()
        for write in self.having(State.WRITE):
            write.perform()
        for action in self.after_writes:
            action()
        for place in places:
            new = self.rebuilder.rebuilt(place.get())
            if new is not place.get():
                place.set(new)

    def is_in_effect(self) -> bool:
        """Returns whether the rules' changes have reached the frames that will run."""
        running = self.rebuilder.walk(*(place.get() for place in self._iterator_places))
        if not self._is_applied or any(map(self.rebuilder.is_replaced, running)):
            return False
        return all(check() for check in self.checks)
