"""Describes Dask tasks and graphs without their keys, which may be random and ignore file contents."""

from __future__ import annotations

import functools
import inspect
import sys
import types
from collections.abc import Callable, Container, Hashable
from typing import Any

from reitos.analysis.code import VOLATILE_WORDS
from reitos.tasks.fingerprint import Fingerprint, Uncacheable, is_user_module

Key = Hashable
CLOCK_WORDS = {"now", "utcnow", "today"}


def describe_node(node: Any, resolve: Callable[[Key], object], literal: Callable[[Any], object]) -> object:
    """Returns a graph node as nested tuples. `resolve` describes a dependency, and `literal` an argument."""
    spec = sys.modules["dask._task_spec"]
    if isinstance(node, spec.TaskRef):
        return resolve(node.key)
    if isinstance(node, spec.Alias):
        return resolve(node.target)
    if isinstance(node, spec.DataNode):
        return literal(node.value)
    if not isinstance(node, spec.Task):
        return literal(node)
    if node.func is not spec._execute_subgraph:
        return (
            node.func,
            tuple(describe_node(argument, resolve, literal) for argument in node.args),
            tuple((name, describe_node(argument, resolve, literal)) for name, argument in node.kwargs.items()),
        )
    graph, output, keys, *dependencies = node.args
    outer = dict(zip(keys, dependencies))
    steps: list[object] = []

    @functools.cache
    def resolve_fused(key: Key) -> int:
        if key in outer:
            steps.append(describe_node(outer[key], resolve, literal))
        else:
            steps.append(describe_node(graph[key], resolve_fused, literal))
        return len(steps)

    resolve_fused(output)
    return 1, tuple(steps)


class _GraphFingerprint(Fingerprint):
    """A shuffle's tasks share state, but only with each other."""

    def _add_package(self, module: object) -> None:
        if not str(module).startswith("distributed.shuffle."):
            super()._add_package(module)


def _is_users(definition: Any) -> bool:
    if isinstance(definition, types.FunctionType):
        return is_user_module(definition.__globals__.get("__name__", "__main__"))
    return is_user_module(definition.__module__)


class Graph:
    """The part of a submitted graph that has to run. Raises Uncacheable.

    `futures` has the keys whose values the cluster holds or is computing. Dask uses those values even if the
    graph has tasks for them.
    """

    def __init__(self, submitted: Any, keys: list[Key], futures: Container[Key]) -> None:
        if hasattr(submitted, "__dask_graph__"):
            submitted = submitted.__dask_graph__()
        nodes = sys.modules["dask._task_spec"].convert_legacy_graph(
            sys.modules["dask.utils"].ensure_dict(submitted)
        )
        self.outputs = [key for key in dict.fromkeys(keys) if key not in futures]
        self.held: list[Key] = []  # the futures that it reads
        self.tasks: set[Key] = set()
        self._order = list(self.outputs)
        self._numbers = {key: number for number, key in enumerate(self._order)}
        self._shuffle_ids = {node.spec.id for node in nodes.values() if hasattr(node, "spec")}
        self._shuffles: dict[str, int] = {}
        steps: list[object] = [len(self.outputs)]
        for key in self._order:  # it grows as dependencies are found
            if key in futures:
                self.held.append(key)
                steps.append("future")
            elif key in nodes:
                self.tasks.add(key)
                steps.append(self._describe(nodes[key]))
            else:
                raise Uncacheable("uses a future of another client")
        self.description = tuple(steps)
        self.call = _GraphFingerprint(self.description)
        self._reject_volatile_functions()
        self.definitions = list(filter(_is_users, self.call.definitions))

    def _describe(self, node: Any) -> object:
        description = describe_node(node, self._resolve, self._literal)
        if not hasattr(node, "spec"):
            return description
        # The barrier of a shuffle carries its parameters.
        return description, type(node.spec), tuple(map(self._literal, vars(node.spec).values()))

    def _resolve(self, key: Key) -> object:
        if key not in self._numbers:
            self._numbers[key] = len(self._order)
            self._order.append(key)
        return 2, self._numbers[key]

    def _literal(self, value: Any) -> object:
        if type(value) is str and value in self._shuffle_ids:
            return 3, self._shuffles.setdefault(value, len(self._shuffles))
        if type(value) is str and value in CLOCK_WORDS:  # for a constructor of dates
            raise Uncacheable("reads the clock")
        return 0, value

    def _reject_volatile_functions(self) -> None:
        """In `delayed(time.time)()`, no code of the user's makes the call."""
        if "time" in self.call.packages and self._names_of("time") - {"sleep"}:
            raise Uncacheable("reads the clock")
        if found := self._names_of(None) & (VOLATILE_WORDS | CLOCK_WORDS):
            raise Uncacheable(f"uses {min(found)}")

    def _names_of(self, module: str | None) -> set[str]:
        """The functions in the graph that belong to a module, or to any."""
        functions = [value for _, value in self.call.objects.values() if inspect.isroutine(value)]
        if module:
            functions = [value for value in functions if getattr(value, "__module__", None) == module]
        return {getattr(value, "__name__", "") for value in functions}
