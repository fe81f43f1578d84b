"""Writes the lines of the plan that say what another number of ranks changes.

`--elastic` accepts them all, except the loss of weights.
"""

from __future__ import annotations

import math

from reitos.autosave.continuing.resizing import passes, trainers
from reitos.autosave.continuing.resizing.slots import Slot, fields_of
from reitos.autosave.continuing.resizing.transfer import RATE, Transfer
from reitos.autosave.files.checks.evidence import Gather
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.saving.timeline.savepoints import Resize
from reitos.autosave.walk.graph import SavedState
from reitos.state.common.continue_options import ELASTIC
from reitos.state.common.restored import abridged
from reitos.wording.messages import message

Batch = tuple[int, int]  # the samples in one rank's batch, or 0 if that is unknown, and the batches in a step


def ask(plan: ChangePlan, name: str, old: object = "", new: object = "", note: str = "",
        words: tuple[str, ...] = (ELASTIC,)) -> None:
    plan.add(Change(Kind.SETTING, name, Verdict.CONFIRM, str(old), str(new), note, notice=note,
                    words=words, is_unavoidable=True))


def read_batches(saved: SavedState, walked: list[Slot], running: passes.Pass | None) -> list[Batch]:
    """Returns the old and the new job's. Between two epochs, the longest loader counts as the training's."""
    loaders = [slot for slot in passes.list_loaders(walked) if not running or slot.fresh is running.loader]
    sizes = 0, 0
    if slot := max(loaders, key=lambda slot: passes.count_batches(slot.fresh), default=None):
        sizes = (passes.read_batch_size(fields_of(fields_of(slot.saved).get("batch_sampler"))),
                 passes.read_batch_size(getattr(slot.fresh.batch_sampler, "__dict__", {})))
    return list(zip(sizes, trainers.read_accumulation(saved, walked), strict=True))


def add_batch(plan: ChangePlan, resize: Resize, old: Batch, new: Batch) -> None:
    before, after = math.prod(old) * len(resize.parts), math.prod(new) * resize.size
    if not before or not after:
        ask(plan, "effective batch", note=message("ranks-batch-unknown"))
        return
    advice = message("ranks-keep-by-division")
    for code, count in ("ranks-keep-by-batch", new[0]), ("ranks-keep-by-accumulation", new[1]):
        if count * before % after == 0:
            advice = message(code, count=count * before // after)
            break
    note = message("ranks-batch-changes", before=before, advice=advice)
    ask(plan, "effective batch", before, after, note if before != after else "")


def add_state(plan: ChangePlan, transfer: Transfer, is_first: bool, gather: Gather) -> None:
    """All ranks must call it. Only the first lists its numbers, since the others' may depend on their rank."""
    for code, paths in (("ranks-own-state", transfer.own_to_rank), ("ranks-data-as-saved", transfer.as_saved),
                        ("objects-left-fresh", transfer.left_out)):
        if names := [f"`{path}`" for path in dict.fromkeys(gather(code, paths))]:
            ask(plan, "state", note=message(code, names=abridged(names)))
    if transfer.lacks_weights:
        ask(plan, "weights", note=message("ranks-layer-left-out"), words=())
    for slot in transfer.kept if is_first else ():
        if slot.path.endswith(RATE):
            ask(plan, "learning rate", note=message("ranks-rate-stays", old=slot.saved, new=slot.fresh))
        else:
            ask(plan, slot.path, slot.saved, slot.fresh)
