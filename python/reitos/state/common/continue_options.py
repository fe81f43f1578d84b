"""REITOS_CONTINUE, a list of words that answer the plan for continuing, or some of its lines, in advance."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection, Iterator

VARIABLE = "REITOS_CONTINUE"
KEEP_FILES = "keep-files"  # files are not returned to the savepoint
OTHER_BATCHES = "other-batches"  # a DataLoader continues although its workers produce other values
CHANGED_MODULES = "changed-modules"  # the user's modules may differ, except in the running functions
CHANGED_CODE = "changed-code"  # a script or batch notebook takes edits to code that has run, and to modules
CHANGED_INPUTS = "changed-inputs"  # a step continues although its command has rewritten what it read
CHANGED_OUTPUTS = "changed-outputs"  # a run continues although its earlier outputs were replaced or erased
CHANGED_PLAN = "changed-plan"  # APPLY also accepts the lines that no plan has shown
STALE = "stale"  # a run continues although it has written files long after its savepoint
KEPT = "kept"  # a command returns to the savepoint that did not load, and does not run without it
IF_SAVED = "if-saved"  # having no savepoint is not an error
INEXACT = "inexact"  # objects that are not restored exactly are no obstacle
START_AGAIN = "start-again"  # a batch notebook's edited cell does not continue; the runner acts on it
UNPROTECTED = "unprotected"  # a set-up may run outside the sandbox
BACK_AGAIN = "back-again"  # a script goes back although it has done so with the same --from before
APPLY = "apply"  # the changes of the plan are accepted
AS_SAVED = "as-saved"  # the run continues without them
ELASTIC = "elastic"  # a job continues on another number of ranks
RESTORE = "restore"  # a run is never rebuilt, and takes no savepoints with gaps
REBUILD = "rebuild"  # a run is never restored
WORDS = (KEEP_FILES, OTHER_BATCHES, CHANGED_MODULES, CHANGED_CODE, CHANGED_INPUTS, CHANGED_OUTPUTS, STALE,
         IF_SAVED, INEXACT, START_AGAIN, UNPROTECTED, BACK_AGAIN, APPLY, AS_SAVED, KEPT, ELASTIC, RESTORE,
         REBUILD, CHANGED_PLAN)
SHOWN_PLAN = "REITOS_SHOWN_PLAN"  # for a cell's programs: the ID of the only plan that APPLY accepts
EARLIER_PLAN = "earlier"  # as that ID: only what was accepted before a kill; see continuing/acceptance.py
UNKNOWN_VARIABLES = "REITOS_UNKNOWN_VARIABLES"  # names that a dry run takes from the savepoint; see dry_job.py


def chosen() -> set[str]:
    return set(os.environ.get(VARIABLE, "").replace(",", " ").split())


def has_just_accepted() -> bool:
    """Returns whether APPLY is the answer to this attempt, and not one that was carried over a kill."""
    return APPLY in chosen() and os.environ.get(SHOWN_PLAN) != EARLIER_PLAN


def wants_saved_modules() -> bool:
    """Returns whether a notebook's edited modules are to get their saved code and variables back."""
    return chosen() & {AS_SAVED, CHANGED_CODE, CHANGED_MODULES} == {AS_SAVED}


@contextlib.contextmanager
def answering(answer: str, shown_plan: str, without: Collection[str] = ()) -> Iterator[None]:
    """Makes the answer the choice of this process and of those that it starts, within the context."""
    assert answer in (APPLY, AS_SAVED, KEPT)
    overruled = () if answer == KEPT else (APPLY, AS_SAVED)  # KEPT says nothing about the plan
    words = chosen() - {*overruled, *without} | {answer}
    values = {VARIABLE: ",".join(sorted(words)), SHOWN_PLAN: shown_plan}
    before = {name: os.environ[name] for name in values if name in os.environ}
    os.environ.update(values)
    try:
        yield
    finally:
        for name, value in values.items():
            if os.environ.get(name) != value:  # the cell has set it
                continue
            del os.environ[name]
            if name in before:
                os.environ[name] = before[name]


@contextlib.contextmanager
def preserved() -> Iterator[None]:
    """Loading a savepoint restores its environment, but the user may have set this variable since."""
    value = os.environ.get(VARIABLE)
    try:
        yield
    finally:
        if value is not None:
            os.environ[VARIABLE] = value
