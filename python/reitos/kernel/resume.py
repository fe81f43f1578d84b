"""For `reitos run --resume`: a fresh kernel goes on where another one of its notebook stood."""

import contextlib
import os
import sys

from reitos.autosave.files.checks import unsaved_time
from reitos.autosave.records.command import Command
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.kernel import current
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.wording import losses
from reitos.wording.messages import BATCH, coded

ARRIVAL_S = 10  # a save that takes longer has arrived, and is completed when the store is closed


def resume(version, autosave=0, earlier_cells=()):
    """Takes over a version: names, In[], Out[], the count of cells, the state of the process. `autosave`: the
    version from which the next cell continues. Either may be 0. `earlier_cells`: corrections to apply to it."""
    keeper = current.keeper
    if keeper is None:
        raise RuntimeError("no state is kept in this kernel: see its stderr.log")
    if autosave:
        keeper.autosave.arm(Autosave.read(keeper.ask, autosave),
                            Command(as_saved=True, earlier_cells=earlier_cells))
    if not version:
        return
    notes = []
    answer, _ = keeper.checkout.load_version(version, keeper.shell, resumes=True, changes=keeper.changes,
                                             notes=notes)
    for note in notes:  # the runner itself reports only the variables that are missing altogether
        if not autosave and losses.PARTIAL in losses.variables_of(note):
            keeper.notices.tell(coded("variable-inexact", note), True)
    keeper.checkout.stand_at(answer["version"])
    if autosave:
        keeper.changes.forget()  # this state is about to be replaced, and must not become a version
    keeper.cells.count = keeper.shell.execution_count


def pass_over(autosave: int) -> None:
    """Keeps a savepoint that has not loaded from displacing what its cell writes when it starts again."""
    keeper = current.keeper
    try:
        if log := keeper.files.find_log(Autosave.read(keeper.ask, autosave).undo_log):
            unsaved_time.mark_superseded(log)
    except (Refusal, Closed, OSError):
        keeper.notices.log_error("cannot mark a savepoint as stale")


def preview(version, autosave, earlier_cells, source):
    """Prints the plan with which the cell `source` would continue after resume(). Saving then stays off."""
    keeper = current.keeper
    with contextlib.redirect_stdout(sys.stderr):  # imports may print
        resume(version, autosave, earlier_cells)
    request = Command(as_saved=True, source=source, earlier_cells=earlier_cells, dry_run=True)
    try:
        result = keeper.autosave.make_preview(Autosave.read(keeper.ask, autosave), request)
    finally:
        keeper.saver.state.switch(on=False)
    print(result.format(BATCH, as_json=os.environ.get("REITOS_DRY_RUN") == "json"))


def finish():
    """After the last cell."""
    if current.keeper is not None:
        current.keeper.queue.flush(ARRIVAL_S)
