"""Finds the position at which a loop over changed data goes on, or finds that there is none.

`for start in range(0, n, size)` goes on at the same sample. So does `for batch in range(n // size)` with
`batch * size` in its body, if a batch of the new size starts there. `for item in items` goes on at the same
item.
"""

from __future__ import annotations

import ast
import bisect
import dis
import functools
from collections.abc import Iterator
from typing import Any

from reitos.autosave.continuing.comparing import iterators, kinds
from reitos.autosave.continuing.settings import expressions, samples
from reitos.autosave.continuing.settings.derived import Derivation
from reitos.autosave.continuing.settings.edit import Edit, State
from reitos.state.common.reflection import ABSENT
from reitos.state.common.user_code import is_own
from reitos.wording.messages import message


def _deleted_places(edit: Edit, value: object) -> list[int] | None:
    """Returns the places that a sequence loses, or None if they are unknown or its items are rearranged."""
    write = next((each for each in edit.having(State.WRITE) if each.saved is value), None)
    if write is None or not hasattr(write.value, "__len__") or not hasattr(value, "__len__"):
        return []
    if len(write.saved) == len(write.value):
        return None if samples.is_reordered(write) else []
    deleted = edit.deleted.get((len(write.saved), len(write.value)))
    if deleted and samples.is_numbering(write.saved) and samples.is_numbering(write.value):
        gone = set(deleted)
        return [place for place, index in enumerate(samples.as_indices(value)) if index in gone]
    own = samples.find_deleted(samples.rows_of(write.saved), samples.rows_of(write.value))
    return own or deleted


class CountingLoop:
    """A running loop over a range, whose variable may be a position in the data."""

    def __init__(self, derivation: Derivation, loop: ast.For) -> None:
        self._derivation = derivation
        self._nodes = [node for statement in loop.body for node in ast.walk(statement)]
        self._counters = {node.id for node in ast.walk(loop.target) if isinstance(node, ast.Name)}
        self._positions = set(self._counters)  # and what is computed from them, such as `start`
        for node in self._nodes:
            is_sum = isinstance(node, ast.Assign) and not any(
                isinstance(each, ast.Subscript) for each in ast.walk(node.value))
            if isinstance(node, ast.Assign) and is_sum and self._is_position(node.value):
                self._positions.update(each.id for each in ast.walk(node.targets[0])
                                       if isinstance(each, ast.Name))

    def _is_position(self, node: ast.AST) -> bool:
        if isinstance(node, ast.Name):
            return node.id in self._positions
        if isinstance(node, ast.Subscript) or isinstance(getattr(node, "op", None), ast.Mod):
            return False
        return any(map(self._is_position, ast.iter_child_nodes(node)))

    def subscripts(self) -> list[ast.Subscript]:
        return [node for node in self._nodes
                if isinstance(node, ast.Subscript) and self._is_position(node.slice)]

    def _batch_sizes(self) -> tuple[int, int]:
        """Returns the old and the new number by which the body multiplies the counter to slice its data."""
        if not any(isinstance(each, ast.Slice) for node in self.subscripts() for each in ast.walk(node.slice)):
            return 1, 1
        changed = []
        unchanged = []
        for _, factor in self._products():
            old, new = self._derivation.values(factor)
            if type(old) is not int or type(new) is not int or new <= 0:
                continue
            if old != new:
                changed.append((old, new))
            elif new > 1:
                unchanged.append((old, new))
        if changed:
            return changed[-1]
        if unchanged:
            return unchanged[0]
        return 1, 1

    def _products(self) -> Iterator[tuple[int, ast.expr]]:
        """Yields (0, size) for each `counter * size` in the body, and (1, size) for `(counter - 1) * size`."""
        offsets = dict.fromkeys(self._counters, 0) | {f"{name} - 1": 1 for name in self._counters}
        for node in self._nodes:
            if not (isinstance(node, ast.BinOp) and isinstance(node.op, ast.Mult)):
                continue
            for counter, factor in ((node.left, node.right), (node.right, node.left)):
                if ast.unparse(counter) in offsets:
                    yield offsets[ast.unparse(counter)], factor

    def may_number_hidden_batches(self) -> bool:
        """Returns whether the counter goes to code that slices with a changed setting, as in get(b, size).

        What such a counter stands for is unknown, unless the body itself slices with it.
        """
        if len(set(self._batch_sizes())) > 1:
            return False
        for node in self._nodes:
            if isinstance(node, ast.Call):
                called = node.func
                arguments = [*node.args, *node.keywords]
            elif isinstance(node, ast.Subscript):
                called = node.value
                arguments = [node.slice]
            else:
                continue
            if any(map(self._is_position, arguments)) and self._slices(called):
                if self._derivation.depends_on_edit(node):
                    return True
        return False

    def _slices(self, called: ast.expr) -> bool:
        """Returns whether it is a function, method or container of the user's that takes a slice."""
        value = expressions.evaluate(called, self._derivation.frame)
        if kinds.is_a(value, "builtins.method"):
            value = value.__func__
        function = getattr(type(value), "__getitem__", value)
        if not kinds.is_a(function, "builtins.function") or not is_own(function):
            return False
        return any(each.opname.endswith("_SLICE") for each in dis.get_instructions(function))

    def next_value(self, value: int) -> int | None:
        """Returns the counter's value that stands for the same sample after the edit, if there is one."""
        derivation = self._derivation
        old_size, new_size = self._batch_sizes()
        first = 0  # the number of the first batch
        if (old_size, new_size) != (1, 1):
            first = max(offset for offset, factor in self._products()
                        if derivation.values(factor)[0] == old_size)
        value -= first
        shifts = set()
        for node in self.subscripts():
            data = node.value
            if isinstance(data, ast.Attribute) and data.attr == "iloc":
                data = data.value
            if derivation.reads_stale(data) and any(derivation.edit.deleted.values()):
                return None
            deleted = self._deleted_from(expressions.evaluate(data, derivation.frame))
            if deleted is None:
                return None
            if deleted:
                shifts.add(bisect.bisect_left(deleted, value * old_size))
        position, rest = divmod(value * old_size - sum(shifts), new_size)
        return None if rest or len(shifts) > 1 else position + first

    def _deleted_from(self, data: Any) -> list[int] | None:
        edit = self._derivation.edit
        if not is_own(type(data)) or not hasattr(type(data), "__len__"):
            return _deleted_places(edit, data)
        with edit.trial():
            length = len(data)
        return [] if length == len(data) else edit.deleted.get((len(data), length))


def iterator_at(whole: range, start: int) -> Any:
    """Returns an iterator that goes on at `start`, and that still tells how many items came before."""
    taken = max(0, (start - whole.start) // whole.step)
    iterator: Any = iter(range(start - taken * whole.step, whole.stop, whole.step))
    iterator.__setstate__(taken)
    return iterator


def follow_sequence(edit: Edit, iterator: Any) -> None:
    """Moves the iterator of a changed list, tuple or array to the same item."""
    sequence, index = iterators.position_of(iterator)
    writes = [write for write in edit.having(State.WRITE) if write.saved is sequence]
    if not writes:
        return
    write = writes[0]
    done = samples.rows_of(sequence)[:index]
    is_ahead = len(done) == index and done == samples.rows_of(write.value)[:index]
    deleted = _deleted_places(edit, sequence)
    if deleted is None and is_ahead and len(set(samples.rows_of(sequence))) == len(sequence):
        deleted = []
    is_movable = write.is_in_place or (id(iterator) in edit.replaceable and type(write.value) is type(sequence))
    if deleted is None or not is_movable:
        write.decide(State.REFUSE, message("setting-position-unknown"))
        return
    index -= bisect.bisect_left(deleted, index)
    write.notes.append(message("setting-items-go-on", count=f"{index:,}"))
    if not write.is_in_place:
        edit.rebuilder.replace(iterator, iter(write.value))
    edit.after_writes.append(functools.partial(edit.rebuilder.rebuilt(iterator).__setstate__, index))
    for each in writes:
        if not each.is_in_place and not each.place.is_writable():
            each.state = State.RULE


def guard_mappings(edit: Edit) -> None:
    """Refuses to add or remove the keys of a dictionary or set while a loop runs over it."""
    running = edit.instances("builtins.dict_keyiterator", "builtins.dict_valueiterator",
                             "builtins.dict_itemiterator", "builtins.set_iterator",
                             "collections._deque_iterator", "_collections._deque_iterator")
    held = {id(source) for iterator in running for source in iterators.sources(iterator)}
    for write in edit.having(State.WRITE):
        is_resized = id(write.place.holder) in held and (write.saved is ABSENT or write.value is ABSENT)
        if is_resized or id(write.saved) in held:
            write.decide(State.REFUSE, message("setting-in-iterator"))
