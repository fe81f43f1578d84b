"""Looks up a local variable in the frames of a savepoint, as NAME or FUNCTION.NAME."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from reitos.state.common.restored import abridged, shortened
from reitos.state.objects.substitutes import IN_FRAMES, Lost, find_partial
from reitos.wording.messages import message
from reitos.wording.stored_reasons import PART_PREFIX


class LeftOut(NamedTuple):
    """In place of a value that the function no longer needed."""

    alias: str | None  # a global variable that has it


class Local(NamedTuple):
    function: str
    name: str
    value: object
    is_users: bool  # and not in a library's frame

    @property
    def path(self) -> str:
        return f"{self.function}.{self.name}"


def read_all(running_cell: dict[str, Any], is_users: Callable[[dict[str, Any]], bool]) -> Iterator[Local]:
    """Outermost first. `is_users` takes a function's globals. Savepoints of release 0.2.0 have no frames."""
    for frame in running_cell.get("frames", {}).get("functions", ()):
        function, variables = frame["function"], dict(frame["variables"])
        for name in set(frame.get("dropped", ())).difference(variables):
            variables[name] = LeftOut(frame.get("aliases", {}).get(name))
        for name, cell in frame["cells"].items():
            with contextlib.suppress(ValueError):  # it is not bound yet
                variables[name] = cell.cell_contents
        for name in filter(str.isidentifier, variables):
            yield Local(function.__code__.co_name, name, variables[name], is_users(function.__globals__))
    for function, variables in running_cell.get("returned", {}).items():  # of a finished script
        for name in variables:
            yield Local(function, name, variables[name], True)


def find(found: list[Local], name: str) -> list[Local]:
    """The distinct objects that `name` may mean. The user's frames hide those of libraries."""
    matches = [local for local in found if name in (local.name, local.path)]
    if any(local.is_users for local in matches):
        matches = [local for local in matches if local.is_users]
    innermost = {local.path: local for local in matches}  # of a recursive function
    return list({id(local.value): local for local in innermost.values()}.values())


def describe_unsaved(values: dict[str, object]) -> list[str]:
    """A note on those of the local variables that could not be saved, if any."""
    partial, unsaved = find_partial(values), []
    for path, value in values.items():
        reached = [value] if type(value) is Lost else partial.get(path, [])
        if reasons := [lost._lost_reason for lost in reached if lost._lost_path == IN_FRAMES]:
            what = path if type(value) is Lost else f"{PART_PREFIX}{path}"
            unsaved.append(f"{what} ({shortened(reasons[0])})")
    return [message("locals-unsaved", names=abridged(unsaved))] if unsaved else []
