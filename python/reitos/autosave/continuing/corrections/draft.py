"""Collects what a correction will change, so that nothing changes until every part has been checked.

    with draft.drafting():
        draft.bind(namespace, "rate", 0.1)  # visible until the block ends
        draft.defer(cache.clear)            # does not run yet
    draft.apply()                           # clears the cache, and assigns `rate`

If drafting raises an exception, the caller drops the draft, and the variables have their earlier values. Other
side effects of run(), such as an import, are not undone. A draft also collects the facts for the notices.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import types
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from reitos.autosave.continuing.corrections import edits
from reitos.autosave.continuing.corrections.library_settings import LibrarySetting
from reitos.autosave.continuing.corrections.revision import Revision
from reitos.autosave.planning.changes import Change
from reitos.state.common.record import text_of
from reitos.state.frames import NotResumable, definitions
from reitos.wording.messages import message

ABSENT = object()  # stands for a variable or value that does not exist
NEVER = -1  # the depth of an edit that neither the set-up nor a later iteration runs


class Binding(NamedTuple):
    """A variable that was assigned while drafting."""

    namespace: dict[str, Any]
    name: str
    earlier: object  # its value before, or ABSENT


class EditedCall(NamedTuple):
    """A running call whose arguments were edited."""

    old: ast.Call
    new: ast.Call
    callee: int  # the index of the function that it has called, among the saved ones
    text: str  # of its line, as in Draft.late


class SkippedLine(NamedTuple):
    """An edited statement that would certainly have run before the outermost loop."""

    text: str
    statement: ast.AST
    namespace: dict[str, Any]  # its globals


class Draft:
    """The pending changes of one attempt to continue, and what to report about them.

    takes_constants: edited constants above the saved place apply, because no other cell can assign them.
    """

    def __init__(self, takes_constants: bool = False) -> None:
        self.takes_constants = takes_constants
        self.revisions: list[Revision] = []  # the first that covers a function decides
        self.changed: list[str] = []  # what to name as changed, such as "train()"
        self.depth = 0  # the running loops of the frames that were corrected so far
        self.late: dict[str, int] = {}  # edits to lines that are behind, each with its depth or NEVER
        self.callable_again: set[str] = set()  # the late edits to functions that a later call would run
        self.constants: list[str] = []  # edits that `takes_constants` has taken
        self.unaccepted: dict[str, tuple[str, ...]] = {}  # edits that need consent, with the words that give it
        self.unbound: dict[str, str] = {}  # needed variables that only a late edit assigns, with that edit
        self.doubts: dict[str, str] = {}  # the notes of further lines that need consent, by their names
        self.overwritten: list[Change] = []  # about variables that a removed assignment may have set
        self.conversions: list[Change] = []  # of the entries that an edited line has appended
        self.last_steps: list[Callable[[], None]] = []  # they read settings, so they follow the plan's writes
        self.provisional: set[tuple[int, str]] = set()  # id() of the globals, and a name that apply() omits
        self.skipped: list[SkippedLine] = []
        self.library_settings: dict[str, LibrarySetting] = {}  # by edit
        self.new_code: dict[types.FunctionType, types.CodeType] = {}  # what apply() gives each function
        self.calls: list[EditedCall] = []
        self.notes: list[str] = []
        self.edits_that_ran: list[str] = []  # to lines of the running frames
        self.edited_names: dict[str, str] = {}  # definitions and imports that run again, with their lines
        self.has_imported = False  # a new or edited import runs before the frames continue
        self.lines_that_ran: list[edits.Line] = []
        self.superseded: set[int] = set()  # id() of functions that get replaced, and of their closure cells
        self.present: dict[int, types.FunctionType] = {}  # by id() of an old function: a later cell's version
        self.edited_functions: set[int] = set()  # id() of those that get other code
        self.classes: dict[type, type] = {}  # the savepoint's class for each of a later cell
        self._actions: list[Callable[[], object]] = []
        self._bindings: list[Binding] = []
        self._drafted: list[tuple[dict[str, Any], str, object]] = []  # the arguments of _assign()

    def defer(self, action: Callable[..., object], *arguments: object) -> None:
        """Queues action(*arguments) for apply(). The action must not fail."""
        self._actions.append(functools.partial(action, *arguments))

    def revision_of(self, namespace: dict[str, Any], code: types.CodeType) -> Revision | None:
        """Returns the first revision that covers a function with these globals and this code, or None."""
        for revision in self.revisions:
            if revision.namespace is namespace and revision.covers(code):
                return revision
        return None

    def bind(self, namespace: dict[str, Any], name: str, value: object) -> None:
        """Assigns a variable for the rest of drafting(), and again in apply(). Call it only while drafting."""
        self._bindings.append(Binding(namespace, name, namespace.get(name, ABSENT)))
        namespace[name] = value

    def has_bound(self, namespace: dict[str, Any], name: str) -> bool:
        """Returns whether the variable has another value than before drafting()."""
        for binding in self._bindings:
            if binding.namespace is namespace and binding.name == name:
                return binding.earlier is not namespace.get(name, ABSENT)
        return False

    def run(self, statement: ast.stmt, namespace: dict[str, Any], like: types.CodeType, where: str) -> None:
        """Runs a new or edited statement now, and records its assignments as bind() does.

        `like` supplies the file name and compiler flags, and `where` completes "line 3". Raises NotResumable if
        the statement fails.
        """
        before = dict(namespace)
        try:
            exec(definitions.compile_quietly(ast.Module([statement], []), like), namespace)  # noqa: S102
        except (Exception, SystemExit) as error:
            raise NotResumable(message("correction-raised", statement=edits.quote(statement), where=where,
                                       error=text_of(error))) from error
        finally:
            for name in namespace.keys() | before.keys():
                if namespace.get(name, ABSENT) is not before.get(name, ABSENT):
                    self._bindings.append(Binding(namespace, name, before.get(name, ABSENT)))

    @contextlib.contextmanager
    def drafting(self) -> Iterator[None]:
        """Allows bind() and run(). On leaving, it undoes their assignments, and queues them for apply()."""
        try:
            yield
        finally:
            for namespace, name, _ in self._bindings:
                if (id(namespace), name) not in self.provisional:
                    self._drafted.append((namespace, name, namespace.get(name, ABSENT)))
            self._undo_bindings()

    @contextlib.contextmanager
    def previewing(self) -> Iterator[None]:
        """Shows the variables that drafting() has added, such as new classes, until the block ends."""
        try:
            for namespace, name, value in self._drafted:
                if name not in namespace and value is not ABSENT:
                    self.bind(namespace, name, value)
            yield
        finally:
            self._undo_bindings()

    def _undo_bindings(self) -> None:
        while self._bindings:
            binding = self._bindings.pop()
            _assign(binding.namespace, binding.name, binding.earlier)

    def apply(self) -> None:
        """Runs the queued actions once, in order, and then assigns the variables."""
        actions = self._actions
        self._actions = []
        for action in actions:
            action()
        while self._drafted:
            _assign(*self._drafted.pop())


def _assign(namespace: dict[str, Any], name: str, value: object) -> None:
    if value is ABSENT:
        namespace.pop(name, None)
    else:
        namespace[name] = value
