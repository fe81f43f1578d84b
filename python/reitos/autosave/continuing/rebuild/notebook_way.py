"""Asks the ladder how a notebook's cell continues, and remembers which ways have failed for its savepoint.

Each failure, and the *advice* to rebuild a run that has differed, is stored like a verdict under a name of its
own, so that it outlasts the process. If all ways have failed, a batch starts the cell again. If the last one
did not load, the savepoint is no longer offered, and only a command with its number tries the ways again,
because the cause may be gone. After an exception of the run itself, any command takes the first way again.
"""

from __future__ import annotations

from reitos.autosave import NotResumable
from reitos.autosave.files.checks import evidence
from reitos.autosave.records import ladder, verdict, ways
from reitos.autosave.records.verification import Verification
from reitos.autosave.records.ways import FLOOR
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline.execution import key_of
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.state.common.continue_options import REBUILD, RESTORE
from reitos.state.common.record import text_of
from reitos.wording import losses
from reitos.wording.messages import message


def _store(cell: RunningCell, suffix: str, why: str) -> None:
    try:
        with cell.files.unobserved():
            verdict.stored.write(f"{cell.execution.key}-{suffix}",
                                 verdict.Verdict(verdict.UNCHECKED, why, rebuilds=True))
    except OSError as error:
        cell.notices.log(f"cannot store how the run is to continue: {error}")


def note_failure(cell: RunningCell, why: str) -> None:
    """Keeps the next attempts from taking the cell's present way for this savepoint."""
    reason = cell.rebuilding.reason
    way = FLOOR if ways.is_floor(reason) else REBUILD if reason else RESTORE
    _store(cell, f"{cell.execution.continued_from}-{way}", why)


def list_failures(autosave: Autosave) -> dict[str, str]:
    found = {way: verdict.stored.read(f"{key_of(autosave.name)}-{autosave.version}-{way}")
             for way in ladder.RUNGS}
    return {way: failure.why for way, failure in found.items() if failure}


def list_ways(autosave: Autosave, failed: dict[str, str], is_batch: bool = False) -> ladder.Ladder:
    advice = verdict.stored.read(f"{key_of(autosave.name)}-way") or autosave.find_verdict()
    doubt = ways.split_cells(advice.why)[0] if advice and advice.rebuilds else ""
    return ladder.list_ways(autosave, doubt, failed, is_batch and not autosave.accepts_inexact, evidence.alone)


def follow_restored(cell: RunningCell) -> None:
    """Advises to rebuild if the repeated steps of a restored cell differ, although nothing was changed."""
    def on_difference(result: Verification) -> None:
        if not cell.applied_changes and not cell.execution.inexact:
            _store(cell, "way", message("restoring-differs", result=result.text.rstrip(".")))

    cell.witness.differed.subscribe(on_difference)


def review_error(cell: RunningCell, error: BaseException | None) -> None:
    """Holds it against its way if a continued cell has raised an exception before its next savepoint."""
    execution = cell.execution
    if not isinstance(error, Exception) or type(error).__name__ in ("MemoryError", "OutOfMemoryError"):
        return
    if execution.has_progressed or execution.inexact or cell.applied_changes or cell.rebuilding.is_setting_up:
        return
    if not cell.rebuilding.reason:
        note_failure(cell, message("restoring-raised", error=text_of(error)))
    elif not isinstance(error, OSError | ImportError):  # the floor would only cost exactness
        note_failure(cell, message("rebuilt-run-raised", error=text_of(error)))


def find_reason(autosave: Autosave, cell: RunningCell, is_batch: bool, number: str | None) -> str:
    """Returns why to rebuild the savepoint, or an empty string to restore it. Raises NotResumable.

    `number` is that of the savepoint, if the user has given it.
    """
    if autosave.inexact and ways.is_allowed(RESTORE):
        return ""
    found = list_ways(autosave, list_failures(autosave), is_batch)
    if not found.ways and is_batch:
        raise NotResumable(message("no-way-left", why=found.why))
    if not found.ways and autosave.find_failure():
        if not number:
            raise NotResumable(message("every-way-failed", why=found.why, version=autosave.version))
        with cell.files.unobserved():
            for way in ladder.RUNGS:
                verdict.stored.remove(f"{key_of(autosave.name)}-{autosave.version}-{way}")
    return (found if found.ways else list_ways(autosave, {})).rebuilds_because


def describe_ways_out(autosave: Autosave) -> str:
    """Returns what the user can still do with a savepoint that was not rebuilt."""
    failed = list_failures(autosave)
    left = list_ways(autosave, failed).ways
    if failed and FLOOR in left:
        return message("rebuild-try-floor")
    if autosave.gaps is None:
        return message("rebuild-try-restoring") if RESTORE in left else ""
    sentences = [message("rebuild-try-opening", version=autosave.version)]
    if autosave.gaps.is_inexact:
        sentences.insert(0, message("rebuild-try-inexact"))
    return losses.join(sentences, ". ")
