"""What the analysis of stale cells works on."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field

from reitos.stale.syntax import CellSyntax

# Keys are variables, or names that are not identifiers for state in libraries (settings.py).
Tokens = dict[str, Hashable]


@dataclass(eq=False)
class Execution:
    """One run of a cell, as its versions record it."""

    syntax: CellSyntax
    count: int | None
    cell_id: str  # empty if the client sent none
    succeeded: bool
    assigned: set[str]  # including those in branches that did not run
    rebound: set[str] | None  # those that were seen to refer to another object; None if that is not recorded
    changed: set[str]  # by content, also in place
    removed: set[str]
    unsaved: set[str]  # their content cannot be compared
    settings: dict[str, list[str | None]]  # the old and new tokens of generators and options
    library_state: set[str]  # the entries that changed
    has_effects: bool  # on files, programs or the network
    started: float  # seconds since the epoch
    ended: float
    seconds: float  # including the attempts that it has continued
    parent: int  # the last version before it that has a state; 0 if there is none
    # If it has continued from a savepoint: the runs since then, whose changes its plan has taken over.
    interlude: list[Execution] = field(default_factory=list)
    has_consent: bool = False  # it has continued with `--apply` or `--rerun`


@dataclass(eq=False)
class Cell:
    """A code cell of the notebook. `analyze` fills in the fields that have defaults."""

    id: str
    source: str
    syntax: CellSyntax
    count: int | None
    execution: Execution | None = None
    before_edit: Execution | None = None  # of the cell's earlier code
    before: Tokens = field(default_factory=dict)
    before_interlude: Tokens = field(default_factory=dict)
    outputs: Tokens = field(default_factory=dict)
    constants: set[str] = field(default_factory=set)  # the outputs that keep their token when the cell runs
    overwritten: dict[str, int] = field(default_factory=dict)  # see assignments.Findings
    own: set[str] = field(default_factory=set)  # likewise
    continues: set[str] = field(default_factory=set)  # the settings among them whose old value mattered
    inputs: dict[str, Cell] = field(default_factory=dict)  # the nearest cell above that sets each one
    overwriters: set[Execution] = field(default_factory=set)  # the runs that have replaced its outputs
    cause: str = ""  # empty if the cell is fresh
    reason: str = ""
    must_run: bool = False
    differs_from_fresh_run: bool = False  # for `reason`, even after the stale cells have run
    has_stale_values: bool = False  # and running it does not help

    @property
    def label(self) -> str:
        return f"[{self.count or ' '}]"

    @property
    def last_run(self) -> Execution | None:
        return self.execution or self.before_edit

    def mark(self, cause: str, reason: str, differs: bool = False) -> None:
        if not self.cause:
            self.differs_from_fresh_run = differs
            # Running a cell again does not supply a missing definition.
            self.cause, self.reason, self.must_run = cause, reason, cause != "undefined"


@dataclass
class Namespace:
    """Facts about the kernel's current variables."""

    modules: set[str]
    without_code: set[str]  # known to contain no function of the notebook
    scalars: set[str]  # numbers, text and the like, which refer to no other object
    find_changed_file: Callable[[Cell], str | None]
    was_undone: Callable[[Cell], bool]  # the cell ran, and the kernel has returned to an earlier version
