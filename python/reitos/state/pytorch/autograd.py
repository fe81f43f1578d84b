"""Tensors that have an autograd graph. The value is saved; the graph is not.

A restored tensor gets a placeholder graph that raises in backward(). Detaching it instead would make later
gradients silently incomplete. The autograd engine skips nodes that do not lead to the requested inputs, so
calls that name their inputs are checked before it runs.
"""

from __future__ import annotations

import collections
import functools
import gc
import sys
import weakref
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from reitos.state.common import reach
from reitos.state.common.names import user_names
from reitos.wording import losses
from reitos.wording.messages import message

LIVE, FREED = "live", "freed"  # stored in images: whether backward() could still run through the graph
UNNAMED = "LostGraphBackward"  # the node of a tensor from an image that lacks its name
NEAREST_NODES, MAX_NODES = 32, 1000  # inspected per tensor
INTACT_NODES = 4  # that show a graph to be live; fewer may be operations on a finished loss
MAX_OBJECTS = 200_000  # visited to find the variables that contain a tensor
MAX_NAMES = 5  # listed in the notice
ENGINE_ARGUMENTS = "tensors", "grad_tensors", "keep_graph", "create_graph", "inputs"
BACKWARD_ERROR = message("backward-without-graph")

# Both are keyed by id(), because tensors compare elementwise.
saved_live: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()
restored_live: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()  # not yet reported
lost_nodes: weakref.WeakSet[Any] = weakref.WeakSet()  # placeholder graphs that are still in use
lost_node_types: set[type] = set()


@functools.lru_cache(1024)
def saved_tensor_attributes(node_type: type) -> list[str]:
    return [name for name in dir(node_type) if name.startswith("_raw_saved_")]


def node_status(node: Any) -> str | None:
    """LIVE or FREED. None if it holds no tensor that would tell, like the node of a sum or a cast."""
    node_type: type = type(node)
    if node_type in lost_node_types:
        return FREED
    status = None
    try:
        for name in saved_tensor_attributes(node_type):
            raw = getattr(node, name)  # a freed list raises here, a single tensor when it is unpacked
            if isinstance(raw, tuple):
                status = LIVE if raw else status
            # An unpack hook runs arbitrary code: activation checkpointing repeats the forward pass.
            elif getattr(raw, "unpack_hook", None) is None:
                status = status if getattr(node, name.removeprefix("_raw"), None) is None else LIVE
    except RuntimeError:
        return FREED
    return status


def graph_status(tensor: Any) -> str | None:
    """LIVE, FREED, or None for a leaf. Call with __torch_function__ disabled.

    backward() frees every node, so a few that hold tensors decide. The nearest nodes come first. The search
    then goes deep, because a loss of many terms is wide before it reaches any such node.
    """
    try:
        root = tensor.grad_fn
    except RuntimeError:  # a view that autograd rejects because its base was modified in place
        return FREED
    if root is None:
        return None
    pending, seen, intact = collections.deque([root]), {root}, 0
    for count in range(MAX_NODES):
        if not pending or (count >= NEAREST_NODES and intact >= INTACT_NODES):
            break
        node = pending.popleft() if count < NEAREST_NODES else pending.pop()
        status = node_status(node)
        if status == FREED:
            return FREED
        intact += status == LIVE
        for child, _ in node.next_functions:
            if child is not None and child not in seen:
                seen.add(child)
                pending.append(child)
    return LIVE


def node_name(tensor: Any) -> str:
    """As repr() shows it, for a tensor that has a graph."""
    try:
        node = tensor.grad_fn
    except RuntimeError:  # see graph_status()
        return "Invalid"
    name = type(node).__name__
    return sys.intern(node.name().rpartition("::")[2] if name == "CppFunction" else name)


@functools.cache
def lost_graph_function(name: str) -> Any:
    """Its nodes print as those that they replace. Following their edges raises an error."""

    def forward(context: Any, tensor: Any, _anchor: Any) -> Any:
        context.mark_dirty(tensor)  # attaches the node in place, so identity and subclass are preserved
        lost_nodes.add(context)
        return tensor

    def backward(context: Any, *_gradients: Any) -> tuple[None, None]:
        if not vars(context).pop("is_excused", False):
            raise RuntimeError(BACKWARD_ERROR)
        return None, None

    base = sys.modules["torch"].autograd.Function
    methods = {"forward": staticmethod(forward), "backward": staticmethod(backward)}
    function = type(base)("LostGraph", (base,), methods)
    node_type = function._backward_cls
    node_type.__name__ = node_type.__qualname__ = name
    node_type.next_functions = property(backward)
    lost_node_types.add(node_type)
    return function


def excuse_lost_graphs() -> None:
    """Lets one gradient end at each restored tensor. A second one raises, since its inputs would stay fixed."""
    for node in lost_nodes:
        node.is_excused = True


def node_of(value: Any) -> Any:
    """The graph node of a tensor or a GradientEdge; None for a leaf tensor."""
    return value.grad_fn if isinstance(value, sys.modules["torch"].Tensor) else getattr(value, "node", None)


def crosses_lost_graph(outputs: Iterable[Any], inputs: Sequence[Any]) -> bool:
    """Whether the gradients of `inputs` may depend on a graph that was not restored."""
    traversal = reach.Traversal(lambda node: [child for child, _ in node.next_functions])
    # The gradient of a restored tensor itself is complete, but it may lead to any other input.
    end = node_of(inputs[0]) if len(inputs) == 1 else None
    traversal.seen = {id(None): None, id(end): end}
    return any(type(node) in lost_node_types for node in traversal.visit(*map(node_of, outputs)))


@functools.cache
def install_engine_check() -> None:
    """autograd.grad() and backward() both call this engine, however they were imported."""
    variable = sys.modules["torch"].autograd.Variable
    base: Any = type(variable._execution_engine)

    def run_backward(engine: Any, *args: Any, **kwargs: Any) -> Any:
        given = dict(zip(ENGINE_ARGUMENTS, args, strict=False), **kwargs)
        if lost_nodes and given.get("inputs") and crosses_lost_graph(given["tensors"], given["inputs"]):
            raise RuntimeError(BACKWARD_ERROR)
        return base.run_backward(engine, *args, **kwargs)

    variable._execution_engine = type("CheckedEngine", (base,), {"run_backward": run_backward})()


def attach_lost_graph(tensor: Any, status: str, name: str) -> None:
    torch = sys.modules["torch"]
    assert not tensor.requires_grad
    install_engine_check()
    with torch.inference_mode(False), torch.enable_grad():
        lost_graph_function(name).apply(tensor, torch.empty(0, device="cpu", requires_grad=True))
    if status == LIVE:
        restored_live[id(tensor)] = tensor


def find_variables(tensors: Iterable[Any], namespace: dict[str, Any]) -> list[str]:
    """The nearest variable that contains each tensor. IPython's output history does not count."""
    wanted = set(map(id, tensors))
    if not wanted:
        return []
    owners: dict[int, str] = {}  # by id() of an object, the variable that has led to it first
    roots = []
    for name, value in user_names(namespace, None).items():
        if name.strip("_0123456789") and name not in ("Out", "_oh", "get_ipython"):
            owners.setdefault(id(value), name)
            roots.append(value)

    def parts_of(holder: object) -> Iterator[object]:
        for part in filter(gc.is_tracked, reach.data_in(holder)):
            owners.setdefault(id(part), owners[id(holder)])
            yield part

    traversal = reach.Traversal(parts_of, MAX_OBJECTS)
    traversal.seen[id(namespace)] = namespace
    found = set()
    for value in traversal.visit(*roots):
        if id(value) in wanted:
            wanted.remove(id(value))
            found.add(owners[id(value)])
        if not wanted:
            return sorted(found)
    return sorted(found) + ([] if traversal.is_complete else ["a deeply nested tensor"])


def variables_with_live_graphs(namespace: dict[str, Any]) -> list[str]:
    """Saved variables on which backward() works now, but would not after a restore."""
    if not saved_live:
        return []
    with sys.modules["torch"]._C.DisableTorchFunction():
        return find_variables([t for t in saved_live.values() if graph_status(t) == LIVE], namespace)


def take_notes(namespace: dict[str, Any]) -> list[str]:
    names = find_variables(restored_live.values(), namespace)
    restored_live.clear()
    if not names:
        return []
    more = f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else ""
    text = message("autograd-graph-lost", names=", ".join(names[:MAX_NAMES]), more=more)
    return [losses.Aside(losses.note(text, losses.INEXACT, names))]
