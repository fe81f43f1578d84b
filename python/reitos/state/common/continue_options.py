"""REITOS_CONTINUE, a list of words that each relax one rule of `%reitos continue`."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator

VARIABLE = "REITOS_CONTINUE"
KEEP_FILES = "keep-files"  # files are not returned to the savepoint
OTHER_BATCHES = "other-batches"  # a DataLoader continues although its workers produce other values
CHANGED_MODULES = "changed-modules"  # the user's modules may differ, except in the running functions
CHANGED_CODE = "changed-code"  # a script or batch notebook takes edits to code that has run, and to modules
CHANGED_INPUTS = "changed-inputs"  # a step continues although its command has rewritten what it read
CHANGED_OUTPUTS = "changed-outputs"  # a run continues although its earlier outputs were replaced or erased
STALE = "stale"  # a run continues although it has written files long after its savepoint
IF_SAVED = "if-saved"  # having no savepoint is not an error
INEXACT = "inexact"  # objects that are not restored exactly are no obstacle
START_AGAIN = "start-again"  # a batch notebook's edited cell does not continue; the runner acts on it
APPLY = "apply"  # the changes of the plan are accepted
AS_SAVED = "as-saved"  # the run continues without them
WORDS = (KEEP_FILES, OTHER_BATCHES, CHANGED_MODULES, CHANGED_CODE, CHANGED_INPUTS, CHANGED_OUTPUTS, STALE,
         IF_SAVED, INEXACT, START_AGAIN, APPLY, AS_SAVED)


def chosen() -> set[str]:
    return set(os.environ.get(VARIABLE, "").replace(",", " ").split())


@contextlib.contextmanager
def preserved() -> Iterator[None]:
    """Loading a savepoint restores its environment, but the user may have set this variable since."""
    value = os.environ.get(VARIABLE)
    try:
        yield
    finally:
        if value is not None:
            os.environ[VARIABLE] = value
