"""What a correction will change. Nothing is changed until every part of it has been checked."""

from __future__ import annotations

import ast
import contextlib
import functools
import types
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from reitos.autosave.corrections import edits
from reitos.autosave.corrections.revision import Revision
from reitos.state.common.record import text_of
from reitos.state.frames import NotResumable, definitions

ABSENT = object()


class EditedCall(NamedTuple):
    """One that is running."""

    old: ast.Call
    new: ast.Call
    callee: int  # the index of the function that it has called, among the saved ones
    text: str  # of its line, as in Plan.ineffective


class Plan:
    """takes_constants: edited constants above the saved place apply, because no other cell can assign them."""

    def __init__(self, takes_constants: bool = False) -> None:
        self.takes_constants = takes_constants
        self.revisions: list[Revision] = []  # the first that covers a function decides
        self.changed: list[str] = []  # what to name as changed, such as "train()"
        self.ineffective: list[str] = []  # edits to lines that will not run again
        self.calls: list[EditedCall] = []
        self.notes: list[str] = []
        self.edits_that_ran: list[str] = []  # to lines of the running frames
        self.edited_names: dict[str, str] = {}  # definitions and imports that run again, with their lines
        self.lines_that_ran: list[edits.Line] = []
        self.lines_to_run: list[edits.Line] = []
        self.superseded: set[int] = set()  # id() of functions that get replaced, and of their closure cells
        self.present: dict[int, types.FunctionType] = {}  # by id() of an old function: a later cell's version
        self.edited_functions: set[int] = set()  # id() of those that get other code
        self.classes: dict[type, type] = {}  # the savepoint's class for each of a later cell
        self._actions: list[Callable[[], object]] = []
        self._bindings: list[tuple[dict[str, Any], str, object]] = []  # with the earlier value

    def defer(self, action: Callable[..., object], *arguments: object) -> None:
        """The action must not fail."""
        self._actions.append(functools.partial(action, *arguments))

    def revision_of(self, namespace: dict[str, Any], code: types.CodeType) -> Revision | None:
        for revision in self.revisions:
            if revision.namespace is namespace and revision.covers(code):
                return revision
        return None

    def bind(self, namespace: dict[str, Any], name: str, value: object) -> None:
        """Only within drafting(). The binding is visible to the rest of it."""
        self._bindings.append((namespace, name, namespace.get(name, ABSENT)))
        namespace[name] = value

    def has_bound(self, namespace: dict[str, Any], name: str) -> bool:
        """Whether the variable has another value than before drafting()."""
        earlier = [value for bound, key, value in self._bindings if bound is namespace and key == name]
        return bool(earlier) and earlier[0] is not namespace.get(name, ABSENT)

    def run(self, statement: ast.stmt, namespace: dict[str, Any], like: types.CodeType, where: str) -> None:
        """Runs a new or edited line, as bind() would assign. `like` has its file name and compiler flags."""
        before = dict(namespace)
        try:
            exec(definitions.compile_quietly(ast.Module([statement], []), like), namespace)  # noqa: S102
        except (Exception, SystemExit) as error:
            raise NotResumable(f"{edits.quote(statement)}{where} raised {text_of(error)}") from error
        finally:
            for name in namespace.keys() | before.keys():
                if namespace.get(name, ABSENT) is not before.get(name, ABSENT):
                    self._bindings.append((namespace, name, before.get(name, ABSENT)))

    @contextlib.contextmanager
    def drafting(self) -> Iterator[None]:
        """On leaving, the bindings are taken back until apply()."""
        try:
            yield
        finally:
            for namespace, name, _ in self._bindings:
                self.defer(_assign, namespace, name, namespace.get(name, ABSENT))
            while self._bindings:
                _assign(*self._bindings.pop())

    def apply(self) -> None:
        actions, self._actions = self._actions, []
        for action in actions:
            action()


def _assign(namespace: dict[str, Any], name: str, value: object) -> None:
    if value is ABSENT:
        namespace.pop(name, None)
    else:
        namespace[name] = value
