"""The floor: loads only what a hand-written checkpoint has, and leaves the rest as the set-up made it.

| The fresh value                                                  | Gets                                   |
| An iterator, loader, queue, environment or progress bar          | Only the learned parts that it holds   |
| Values, records, arrays, weights, optimizers, random generators  | The saved value                        |
| Another object with attributes                                   | These, by the same rules               |
| A PyTorch layer with pickling methods of its own                 | Its weights, even if these fail        |
| A model or a writer that cannot be filled in place               | A copy of the saved one                |
| Any other object                                                 | Nothing, and is named                  |

floor_route.py advances the iterators. One that has an optimizer is a trainer, and counts as another object.

What fails to pair or load stays fresh too, and is named. Only a weight, an optimizer or one of a model's
or an optimizer's own tensors fails the way, with a Mismatch: a run must never go on from its old position
without what it has learned.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import io
import re
from collections.abc import Iterable, Iterator
from typing import Any

from reitos.autosave import NotResumable
from reitos.autosave.continuing.corrections.running_loops import INDEXED_ITERATORS
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.walk import protocols
from reitos.autosave.walk.arrays import Memories, Storage
from reitos.autosave.walk.graph import ATOMS, Call, Gap, Node, SavedState, children_of, is_made
from reitos.autosave.walk.loading import Loader
from reitos.autosave.walk.pairing import PATH_MAX, Pairing, Path
from reitos.autosave.walk.pairs import Attributes, Builder, Mismatch, Pair, Refilled
from reitos.autosave.walk.protocols import Imported
from reitos.state.common import deviations
from reitos.state.common.reach import VISITS_MAX, Traversal, data_in
from reitos.state.common.record import text_of
from reitos.state.common.reflection import ABSENT, is_a, lookup
from reitos.state.common.restored import abridged
from reitos.state.frames import frame_reader
from reitos.state.objects import attributes, reducers, round_trip
from reitos.wording.messages import message

# Each entry lists the attributes by which a kind of class is known.
SOURCES = ("__iter__ multiprocessing_context", "__iter__ set_epoch dataset", "reset step render")
DISPLAYS = "__iter__ set_description", "is_started refresh", "set_live"  # which the set-up has started
# A queue is no source, since it may hold anything. One that a thread fills is named as a feeder.
FRESH = *SOURCES, *DISPLAYS, "__next__", "put_nowait"
LEARNERS = "state_dict", "predict", "getrandbits", "random_raw"  # their own __setstate__() is trusted
TRAINED = "state_dict forward", "state_dict step", "state_dict update"  # unlike a sampler with a state_dict()
LAYERS = ("state_dict register_buffer",)
REPLACED = *LEARNERS, "close"
DATA = {*ATOMS, list, dict, set, frozenset}


@functools.cache
def _is_one_of(kind: type, entries: tuple[str, ...]) -> bool:
    return any(all(lookup(kind, name) is not None for name in entry.split()) for entry in entries)


def _is(value: object, entries: tuple[str, ...]) -> bool:
    kind: Any = type(value)
    return _is_one_of(kind, entries)


def is_display(value: object) -> bool:
    return _is(value, DISPLAYS)


def _stays_fresh(value: object) -> bool:
    if not _is(value, FRESH) or is_a(value, io.IOBase):
        return False
    return not any(_is(part, ("zero_grad add_param_group",)) for part in attributes.snapshot(value).values())


def _list_samples(level: Level) -> Iterator[object]:
    """Yields all that belongs to the present items of a frame's loops, unless an item holds a model or loader.

    The set-up gives a loop over a list the item that was running, and its list is loaded too.
    """
    for loop, iterator in level.stack().iterators.items():
        if isinstance(loop, ast.For) and type(iterator) not in INDEXED_ITERATORS:
            names = [node.id for node in ast.walk(loop.target) if isinstance(node, ast.Name)]
            items = [frame_reader.value_of(level.frame, name) for name in names]
            parts = list(Traversal(data_in, VISITS_MAX).visit(*items))
            if not any(_is(part, (*LEARNERS, *SOURCES)) for part in parts):
                yield from parts


def _find_fields(saved: Call, live: object) -> dict[str, Any] | None:
    """Returns the attributes in a reducer's state and beside it.

    If that state is something else, it returns None or, for a layer, only those beside it.
    """
    state, setter = saved.state, saved.setter
    beside: dict[str, Any] = {}
    while any(setter is wrapper for wrapper in (*protocols.STATE_WRAPPERS, reducers.set_and_put_back)):
        state, setter, added, *_ = state
        if type(added) is dict:
            beside = added | beside
    if state is None:
        return beside
    if type(state) is not dict or (state and state.keys().isdisjoint(attributes.snapshot(live))):
        return beside if _is(live, LAYERS) else None
    return state | beside


def _name_own(paths: list[Path]) -> str:
    """Lists the paths, except for those within a library's objects, which mean nothing to the user.

    A variable that the loop does not need counts as a library's, but the user knows its name.
    """
    own = [_describe(path) for path in paths if not path.is_in_library or not path.parent]
    names: str = abridged(list(dict.fromkeys(own)))
    return names


def _describe(path: Path) -> str:
    """Names a variable or one of its own parts. For a deeper part, it names only the variable."""
    text = re.sub(r"\._modules\['(\w+)'\]", r".\1", str(path))
    if len(text) <= PATH_MAX and text.count(".") + text.count("[") <= 1:
        return f"`{text}`"
    while path.parent:
        path = path.parent
    return f"parts of `{path}`"


class Layer(Refilled):
    """A PyTorch layer that takes its reducer's state. It keeps the weights that the optimizer refers to."""

    def __init__(self, saved: Call, live: Any) -> None:
        super().__init__(saved, live, ())
        fields = _find_fields(saved, live) or {}
        # ABSENT if the savepoint has a table only in the form that __setstate__() reads.
        self.tables = {name: fields.get(name, ABSENT) for name in round_trip.WEIGHT_TABLES
                       if not round_trip.is_data(vars(live).get(name))}

    def write(self, builder: Builder) -> None:
        tables = {name: builder.value(saved) for name, saved in self.tables.items() if saved is not ABSENT}
        contents = {name: dict(table) for name, table in tables.items()}
        before = dict(vars(self.live))
        try:
            super().write(builder)
        except Exception as error:
            if len(tables) < len(self.tables):
                raise Mismatch(message("load-raised", error=text_of(error))) from error
            vars(self.live).update(before)  # __setstate__() may have run a part of the constructor
            raise
        finally:
            for name, table in tables.items():  # and may have put new layers into the same table
                table.update(contents[name])
            vars(self.live).update(tables)


class FloorPairing(Pairing):
    def __init__(self, saved: SavedState, levels: Iterable[Level] = ()) -> None:
        super().__init__(saved)
        # The saved batch has other samples than the fresh one. Writing it in place would change the data set.
        for level in levels:
            self._taken.update(map(id, _list_samples(level)))
        self.sources: list[Path] = []  # of the loaders and environments
        self.fresh: list[Any] = []  # the saved objects whose partners are not written
        self.left_out: set[int] = set()  # by id(): those of them that the user is told of
        self.weights = set(map(id, saved.parameters))
        self._searched: set[int] = set()  # by id(): the parts of `fresh`

    def _hold_learned(self, *root: Any) -> None:
        """Has the models, optimizers and running statistics paired that lie in an object which stays fresh."""
        memories = Memories(self.saved.owners)  # of its own, because the arrays on the way are not loaded
        pending = [root]
        for saved, live, path in pending:
            if live is ABSENT or id(saved) in self._searched or id(saved) in self._seen:
                continue
            self._searched.add(id(saved))
            has_statistics = {"mean", "var"} <= attributes.snapshot(live).keys()
            if not _stays_fresh(live) and (id(saved) in self.weights or _is(live, TRAINED) or has_statistics):
                self._hold(saved, live, path)
            elif pair := protocols.match(saved, live, memories, True):
                pending += [(part, partner, Path(path, step, True)) for step, part, partner in pair.parts()]

    def _visit(self, saved: Any, live: Any, path: Path) -> None:
        if id(saved) in self.pairs or id(saved) in self.saved.named:
            return
        try:
            if _stays_fresh(live):
                self.pairs[id(saved)] = Pair(saved, live)
                self.fresh.append(saved)
                self.sources += [path] * _is(live, SOURCES)
                self._hold_learned(saved, live, path)
                return
            super()._visit(saved, live, path)
        except Mismatch:
            raise
        except Exception:  # noqa: BLE001 - it or a part has no partner then, and FloorLoader decides
            return
        if type(self.pairs.get(id(saved))) is not Refilled:
            return
        if _is(live, LAYERS):
            layer = self.pairs[id(saved)] = Layer(saved, live)
            # The tables are paired first, because the reducer's state may have incomplete copies of them.
            for name, table in layer.tables.items():
                self._queue.appendleft((table, vars(live)[name], Path(path, f".{name}", path.is_in_library)))
        elif not _is(live, LEARNERS):
            fields = _find_fields(saved, live)
            self.pairs[id(saved)] = Attributes(saved, live, fields or {})
            if fields is None:
                self.fresh.append(saved)
                self.left_out.add(id(saved))

    def list_paths(self, keys: set[int]) -> list[Path]:
        """Returns a path for each of the saved objects with these id()."""
        return list({id(saved): path for saved, path in reversed(self._slots) if id(saved) in keys}.values())


class FloorLoader(Loader):
    def __init__(self, pairing: Pairing, namespace: dict[str, Any]) -> None:
        assert isinstance(pairing, FloorPairing)
        super().__init__(pairing, namespace)
        self._walk = pairing
        self._left_out = pairing.left_out  # by id(): the saved objects in whose place the fresh ones stay
        self._broken: set[int] = set()  # likewise: those that may be half built
        self._weights = pairing.weights
        self._owner: object = None  # the innermost live object that is being filled, other than a container

    @contextlib.contextmanager
    def loading(self) -> Iterator[None]:
        for saved in self._walk.fresh:
            if any(is_made(part, "optimizer") for part in self._list_unpaired(saved)):
                raise Mismatch(message("floor-lacks-object"))
            if self._holds_weights(saved):  # no optimizer has them, so they may be those of a frozen encoder
                self._left_out.add(id(saved))
        with super().loading():
            yield
        if self._weights and self._weights.isdisjoint(self._loaded):
            raise Mismatch(message("floor-lacks-weights"))

    def report(self, has_named_feeders: bool) -> None:
        """Says what is not exact. Call it after loading()."""
        if not has_named_feeders and self._walk.sources:
            names = _name_own(self._walk.sources) or message("data-pipeline")
            deviations.report(message("feeders-start-again", names=names))
        elif not has_named_feeders:
            deviations.report(message("only-learned-state"))
        if names := _name_own(self._walk.list_paths(self._left_out)):
            if self._weights:  # or a model's name would suggest that its training is lost
                deviations.report(message("objects-beside-weights-left-fresh", names=names))
            else:
                deviations.report(message("objects-left-fresh", names=names))

    def _list_unpaired(self, saved: Any) -> Iterator[Any]:
        def parts_of(value: object) -> Iterable[object]:
            return [part for part in children_of(value) if id(part) not in self._pairing.pairs]

        return Traversal(parts_of).visit(saved)

    def _holds_weights(self, saved: Any) -> bool:
        """Returns whether a weight or an optimizer without a partner would be lost with this object."""
        return any(id(part) in self._weights or is_made(part, "optimizer")
                   for part in self._list_unpaired(saved))

    def _may_replace(self, saved: Any, fresh: Any) -> bool:
        if _stays_fresh(fresh):
            return False
        if fresh is ABSENT or type(fresh) in DATA or is_a(fresh, tuple) or _is(fresh, ("shape",)):
            return True
        if saved is None:  # as from a reducer that drops an attribute
            return False
        if id(saved) in self._pairing.pairs or id(saved) in self._pairing.saved.named:
            return True
        if type(saved) is type(fresh) or _is(fresh, REPLACED) or self._holds_weights(saved):
            return True
        if lookup(type(fresh), "__hash__") not in (None, object.__hash__) and not callable(fresh):
            return True  # it is a value, such as a path or a date
        if isinstance(saved, Node) and not callable(fresh):
            self._left_out.add(id(saved))
        return False

    def slot(self, saved: Any, fresh: Any) -> Any:
        if not self._may_replace(saved, fresh):
            return fresh
        try:
            new = super().slot(saved, fresh)
        except Mismatch:
            raise
        except Exception as error:
            if self._holds_weights(saved):
                raise Mismatch(message("load-raised", error=text_of(error))) from error
            self._left_out.add(id(saved))
            return fresh
        return None if fresh is None and _stays_fresh(new) else new  # the program makes it on first use

    def value(self, saved: Any) -> Any:
        pair, owner = self._pairing.pairs.get(id(saved)), self._owner
        if pair and not is_a(pair.live, (dict, list)):
            self._owner = pair.live
        try:
            if pair is None and (isinstance(saved, Gap) or id(saved) in self._broken):
                raise NotResumable(message("floor-lacks-object"))
            return super().value(saved)
        except Mismatch:
            raise
        except Exception as error:
            is_learned = id(saved) in self._weights or (is_made(saved, "tensor") and _is(owner, TRAINED))
            # A native model takes its weights as a whole, and a storage may be that of a weight.
            if is_learned or isinstance(pair, (Imported, Storage)) or is_made(saved, "optimizer"):
                raise Mismatch(message("load-raised", error=text_of(error))) from error
            if pair is None:
                self._broken.add(id(saved))
                raise
            self._left_out.add(id(saved))
            return pair.live
        finally:
            self._owner = owner
