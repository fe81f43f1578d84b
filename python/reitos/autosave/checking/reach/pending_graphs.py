"""Finds autograd graphs that await backward(). They are not saved, so a cell could not continue with one.

Many graphs are never differentiated, such as that of a validation loss. Only variables whose values can flow
into a call of backward() or grad() therefore count. In a library's code, any value may.

The rest is observed. If the graphs that were found at a boundary have been freed without being differentiated
when the loop is next examined there, their successors are leftovers too, such as activations that a model keeps
for plots. If that is wrong, backward() raises an error in the continued run (state/pytorch/autograd.py).
"""

from __future__ import annotations

import ast
import functools
import gc
import sys
import types
import weakref
from collections.abc import Iterator, Set
from typing import Any

from reitos.analysis.names import codes
from reitos.autosave.frames.boundaries import Site
from reitos.autosave.frames.call_stack import Level, is_library, is_toolkit
from reitos.state.common import user_code
from reitos.state.common.own_time import unqueued_clock
from reitos.state.common.reach import Traversal, data_in
from reitos.state.common.reflection import is_a
from reitos.state.frames import frame_reader
from reitos.state.frames.syntax import BEFORE, Body, number_of
from reitos.state.pytorch import autograd
from reitos.state.saving.changes import package_of
from reitos.state.saving.effects import Walk

DIFFERENTIATES = {"backward", "manual_backward", "grad"}
OBJECTS_MAX = 20_000  # visited in one search
ITEMS_MAX = 200  # of one container, from each end
NODES_CACHED = 1024
ABANDONED_S = 60  # a graph that has waited this long is taken to be a leftover


def _may_differentiate_anything(frame: types.FrameType) -> bool:
    """Returns whether all values of the frame count. A checkout's code that calls backward() is analysed."""
    if is_library(frame.f_code):
        return True
    return is_toolkit(frame) and "backward" not in frame.f_code.co_names


class Reach(Walk):
    """What a variable's code reads, and whether it may differentiate."""

    def __init__(self, value: object, namespace: dict[str, object]) -> None:
        super().__init__(namespace)
        # Walk does not enter modules, so an own module or a checkout may do anything.
        self.differentiates = user_code.source_folder(str(package_of(value))) is not None
        self.value(value)

    def code(self, code: types.CodeType) -> None:
        if any(DIFFERENTIATES.intersection(inner.co_names) for inner in codes(code)):
            self.differentiates = True
        super().code(code)


@functools.lru_cache(NODES_CACHED)  # each savepoint asks about the same statements
def _names(*nodes: ast.AST) -> Set[str]:
    return {inner.id for node in nodes for inner in ast.walk(node) if isinstance(inner, ast.Name)}


def _flows(level: Level) -> Iterator[tuple[ast.AST, Set[str]]]:
    """(code, the variables that it may change)"""
    for *_, node in level.map.body.paths:
        if isinstance(node, ast.For):
            yield node.iter, _names(node.target)
        elif isinstance(node, ast.Assign):
            yield node, _names(*node.targets)
        elif isinstance(node, (ast.AugAssign, ast.AnnAssign)):
            yield node, _names(node.target)
        elif isinstance(node, ast.Return):
            yield node, set()
        elif isinstance(node, ast.Expr):
            yield node, _names(getattr(getattr(node.value, "func", node), "value", ast.Pass()))


def _differentiated_values(level: Level, caller_differentiates: bool) -> list[object] | None:
    """None if neither this code nor its caller differentiates."""
    frame, flows = level.frame, list(_flows(level))
    values = {name: frame_reader.value_of(frame, name) for name in _names(level.map.body.root)}
    reach = {name: Reach(value, frame.f_globals) for name, value in values.items()}
    relevant: set[str] = set()
    if caller_differentiates:
        relevant.update(frame.f_code.co_varnames[:frame.f_code.co_argcount])
    for node, _ in flows:
        words = {getattr(inner, "attr", "") for inner in ast.walk(node)} | _names(node)
        is_result = caller_differentiates and isinstance(node, ast.Return)
        if is_result or words & DIFFERENTIATES or any(reach[name].differentiates for name in _names(node)):
            relevant |= _names(node)
    if not relevant and not caller_differentiates:
        return None
    while more := _names(*(node for node, changed in flows if changed & relevant)) - relevant:
        relevant |= more
    relevant &= level.live_variables() & values.keys()
    read = {other for name in relevant for other in reach[name].names}
    return [values[name] for name in relevant] + [frame.f_globals[name] for name in read]


def _tensors_in(roots: list[object], tensor_type: type) -> list[object]:
    def parts_of(value: object) -> Iterator[object]:
        parts = [] if is_a(value, tensor_type) else data_in(value)
        del parts[ITEMS_MAX:-ITEMS_MAX]
        return filter(gc.is_tracked, parts)

    return [value for value in Traversal(parts_of, OBJECTS_MAX).visit(*roots) if is_a(value, tensor_type)]


class Fate:
    """Observes what becomes of the graphs of some tensors, without keeping them alive."""

    def __init__(self, tensors: list[Any]) -> None:
        def note_backward(gradients: object) -> None:
            self.was_differentiated = True

        self.was_differentiated = False
        self.count = len(tensors)
        # Only the graphs' nodes hold the hook. They may outlive their tensors, as parts of a later graph.
        self._hook = weakref.ref(note_backward)
        for tensor in tensors:
            tensor.grad_fn.register_prehook(note_backward)

    def is_open(self) -> bool:
        return self._hook() is not None


class PendingGraphs:
    def __init__(self) -> None:
        self._fates: dict[Site, Fate] = {}
        self._first_seen: dict[int, tuple[weakref.ref[object], float, int | None]] = {}

    def exist(self, levels: list[Level], site: Site | None = None) -> bool:
        """Returns whether a graph awaits backward(). `site` is the boundary, if the levels are at one."""
        torch = sys.modules.get("torch")
        if torch is None or not hasattr(torch, "Tensor"):
            return False
        roots: list[object] = []
        differentiates = False
        for level in levels:
            if _may_differentiate_anything(level.frame):
                variables = frame_reader.read_variables(level.frame)
                roots += [variables[name] for name in level.live_variables() & variables.keys()]
                roots += level.stack().values
                differentiates = True
            elif (values := _differentiated_values(level, differentiates)) is not None:
                roots += values + level.stack().values
                differentiates = True
        with torch._C.DisableTorchFunction():
            tensors = [tensor for tensor in _tensors_in(roots, torch.Tensor)
                       if autograd.graph_status(tensor) == autograd.LIVE and not self._is_abandoned(tensor)]
            return bool(tensors) and not (site and self._are_leftovers(tensors, site))

    def _are_leftovers(self, tensors: list[object], site: Site) -> bool:
        fate = self._fates.get(site)
        if fate and fate.was_differentiated:
            return False
        is_freed = fate is not None and not fate.is_open()
        if fate is None or is_freed or len(tensors) < fate.count:  # the last if one counts as abandoned by now
            self._fates[site] = Fate(tensors)
        return fate is not None and is_freed and len(tensors) <= fate.count  # another one has no known fate

    @staticmethod
    def find_at_top_level(body: Body, statement: ast.stmt, namespace: dict[str, object]) -> list[str]:
        """The variables with a graph that the cell may differentiate from `statement` on."""
        later = [node for *_, node in body.paths if getattr(node, "lineno", 0) >= statement.lineno]
        words = {getattr(node, "attr", "") for node in later}
        words |= _names(*(node.func for node in later if isinstance(node, ast.Call)))
        if "torch" not in sys.modules or DIFFERENTIATES.isdisjoint(words):
            return []
        live = frame_reader.live_at(body, (BEFORE, number_of(statement)))
        return [name for name in autograd.variables_with_live_graphs(namespace) if name in live]

    def _is_abandoned(self, tensor: Any) -> bool:
        """Returns whether the graph has waited for long, or has outlived an update of its parameter.

        torch-ema keeps p.clone() from each evaluation to the next, and a stop cannot wait for that.
        """
        key, table, now = id(tensor), self._first_seen, unqueued_clock()
        leaf = getattr(tensor.grad_fn.next_functions[0][0], "variable", None)
        version = getattr(leaf, "_version", None)
        if key not in table:
            table[key] = weakref.ref(tensor, lambda _: table.pop(key)), now, version
        _, first_seen, first_version = table[key]
        return now - first_seen >= ABANDONED_S or version != first_version
