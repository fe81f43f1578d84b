"""Walks a saved graph and live objects from the same variables, and pairs them by path and type.

The walk is breadth-first, so the shortest path to an object decides. Each saved and each live object is in at
most one pair. A saved object without a partner was created by the loop. Nothing is changed here, except
that a fresh generator is started if only it can make the object for a gap, such as its pool of workers.
"""

from __future__ import annotations

import collections
import inspect
import types
from collections.abc import Collection, Iterable
from typing import Any, NamedTuple

from reitos.autosave.walk import protocols
from reitos.autosave.walk.arrays import Memories
from reitos.autosave.walk.graph import ATOMS, Gap, Node, SavedState, children_of, is_made
from reitos.autosave.walk.pairs import Key, Mismatch, Pair
from reitos.state.common.reflection import ABSENT
from reitos.state.common.restored import PATH_MAX
from reitos.wording.messages import message


class Path(NamedTuple):
    """The way to an object. `is_in_library` says that the innermost object around it has a library's class."""

    parent: Path | None
    step: object  # the name of a variable, ".attribute", or the Key of an item
    is_in_library: bool = False

    def __str__(self) -> str:
        steps = []
        path: Path | None = self
        while path is not None:
            steps.append(str(path.step))
            path = path.parent
        text = "".join(reversed(steps))
        return text if len(text) <= PATH_MAX else f"{text[:PATH_MAX // 2]}...{text[-PATH_MAX // 2:]}"


class Pairing:
    """Call add() for each variable, and then complete()."""

    def __init__(self, saved: SavedState | None = None) -> None:
        self.saved = saved or SavedState()
        self.pairs: dict[int, Pair] = {}  # by id() of the saved object; the live ones keep their identity
        self.kept: dict[int, Path] = {}  # by id(): saved objects in whose place a library keeps what it has
        self.gaps: list[Path] = []  # where fresh objects stand for gaps
        self.generators: dict[int, Any] = {}  # by id() of a saved one: the fresh one that it replaces
        self.memories = Memories(self.saved.owners)
        self._roots: list[tuple[Any, Any, str, bool]] = []  # the arguments of add()
        self._taken = set(self.saved.named)  # id() of the live objects that cannot have another partner
        self._seen: dict[int, object] = {}  # by id(): the saved objects whose parts were queued
        self._queue: collections.deque[tuple[Any, Any, Path]] = collections.deque()
        self._waiting: list[tuple[Key, Any, Any, Path]] = []  # items whose keys have no partner yet
        self._slots: list[tuple[Any, Path]] = []  # what the variables and the paired objects hold

    def add(self, saved: Any, live: Any, name: str, is_optional: bool = False) -> None:
        """Adds a variable. `live` may be ABSENT. An optional one may keep its fresh value because of a gap."""
        self._roots.append((saved, live, name, is_optional))
        self._hold(saved, live, Path(None, name, is_optional))

    def identify(self, saved: Any, live: Any) -> None:
        """Lets `live` stand for `saved` wherever that is referred to. Nothing is written into it."""
        self.pairs[id(saved)] = Pair(saved, live)

    def _hold(self, saved: Any, live: Any, path: Path) -> None:
        if type(saved) not in ATOMS:
            self._slots.append((saved, path))
            self._enqueue(saved, live, path)

    def _enqueue(self, saved: Any, live: Any, path: Path) -> None:
        if type(saved) not in ATOMS and live is not ABSENT and saved is not live:
            self._queue.append((saved, live, path))

    def complete(self) -> None:
        """Pairs all that the variables reach. Raises Mismatch."""
        while self._queue:
            while self._queue:
                self._visit(*self._queue.popleft())
            self._resolve_keys()

    def _visit(self, saved: Any, live: Any, path: Path) -> None:
        if id(saved) in self._seen or id(saved) in self.saved.named:
            return
        try:
            pair = protocols.match(saved, live, self.memories, id(live) not in self._taken)
        except Mismatch as error:
            raise Mismatch(message("rebuild-differs-at", path=str(path), why=error)) from None
        if pair is None:
            return
        self._seen[id(saved)] = saved
        pair.is_in_library = path.is_in_library if pair.is_library is None else pair.is_library
        if pair.keeps_identity:
            self.pairs[id(saved)] = pair
            self._taken.add(id(live))
            if isinstance(saved, Gap) and type(live) is not types.GeneratorType:  # a running one loses nothing
                self.gaps.append(path)
        elif type(live) is types.GeneratorType:
            self.generators[id(saved)] = live
        for step, part, partner in pair.parts():
            inner = Path(path, step, pair.is_in_library)
            if isinstance(step, Key) and partner is step:
                self._waiting.append((step, part, live, inner))
                partner = ABSENT
            if pair.keeps_identity:
                self._hold(part, partner, inner)
            else:
                self._enqueue(part, partner, inner)

    def find_live(self, saved: Any) -> Any:
        """Returns the live counterpart of a dict's key, or ABSENT."""
        if type(saved) is tuple:
            parts = tuple(map(self.find_live, saved))
            return ABSENT if any(part is ABSENT for part in parts) else parts
        if is_made(saved, "id"):
            live = self.find_live(saved.args[0])
            return ABSENT if live is ABSENT else id(live)
        if pair := self.pairs.get(id(saved)):
            return pair.live
        return ABSENT if isinstance(saved, Node) else saved

    def _resolve_keys(self) -> None:
        waiting, self._waiting = self._waiting, []
        for key, part, mapping, path in waiting:
            live_key = self.find_live(key.value)
            if live_key is ABSENT:
                self._waiting.append((key, part, mapping, path))
            else:
                self._enqueue(part, dict.get(mapping, live_key, ABSENT), path)

    def _find_holders(self, gaps: Iterable[Gap]) -> dict[int, Gap]:
        """Returns, by id(), the objects without a partner that cannot be built without one of these gaps."""
        holders: dict[int, list[object]] = collections.defaultdict(list)
        pending = [saved for saved, _ in self._slots]
        visited = {*self.pairs, *self.saved.named}
        for value in pending:
            if id(value) in visited:
                continue
            visited.add(id(value))
            for child in children_of(value):
                if type(child) not in ATOMS:
                    holders[id(child)].append(value)
                    pending.append(child)
        found = {id(gap): gap for gap in gaps}
        reached = list(found)
        for key in reached:
            for holder in holders.get(key, ()):
                if id(holder) not in found:
                    found[id(holder)] = found[key]
                    reached.append(id(holder))
        return found

    def _pair_again(self) -> None:
        """Starts the walk over, because the program's code has run, and may have made objects anywhere."""
        roots = self._roots
        vars(self).update(vars(Pairing(self.saved)))
        for root in roots:
            self.add(*root)
        self.complete()

    def settle_gaps(self, needed: Collection[str] | None = None) -> None:
        """Decides on the gaps that have no fresh object. Raises Mismatch if the program needs one of them.

        A library's object keeps what it has in such a place, because libraries make much on first use.
        `needed` has the classes of the gaps that the rest of the program can reach; by default, all count.
        The other gaps become placeholders.
        """
        lacking = [gap for gap in self.saved.gaps if id(gap) not in self.pairs
                   and (needed is None or gap.kind in needed or gap in self.saved.unfound)]
        if not lacking:
            return
        holders = self._find_holders(lacking)
        for key, generator in self.generators.items():  # an outer one comes first, and starts its inner ones
            if key in holders and inspect.getgeneratorstate(generator) == inspect.GEN_CREATED:
                next(generator, None)
                self._pair_again()
                self.settle_gaps(needed)
                return
        for saved, path in self._slots:
            gap = holders.get(id(saved))
            if gap is not None and not path.is_in_library:
                raise Mismatch(message("rebuild-lacks-object", path=str(path), why=gap.why))
            if gap is not None:
                self.kept[id(saved)] = path
