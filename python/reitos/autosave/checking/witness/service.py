"""Connects a running cell to the recorder of its last savepoint, and to the verifier of its continuation."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from reitos.autosave.checking.witness.training import Training
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.context import CellContext
from reitos.autosave.records.verification import DIFFERS, PENDING, WORST_FIRST, Verification
from reitos.state.common.event import Event
from reitos.state.daemon.witness_store import WitnessStore
from reitos.state.saving.saver import Saver
from reitos.wording import messages

if TYPE_CHECKING:
    from reitos.autosave.checking.witness.recorder import Recorder
    from reitos.autosave.checking.witness.verifier import Verifier
    from reitos.autosave.continuing.continued_output import ContinuedOutput


def _rank_of(record: dict[str, Any]) -> tuple[int, int]:
    """Returns the key by which the worst result, and among equal ones the shortest, comes first."""
    return WORST_FIRST.index(record["state"]), record["steps"]


class Witnessing:
    """Of one cell. For the main thread."""

    def __init__(self, context: CellContext, saver: Saver) -> None:
        self._context = context  # for the recorders
        self._execution = context.execution
        self._saver = saver
        self.store = WitnessStore(saver)
        self.training = Training()
        self.is_thorough = False  # a drill or a stop waits for the first steps, whatever they cost
        self.differed: Event[[Verification]] = Event()  # a subscriber may replace the process
        self._recorder: Recorder | None = None
        self._verifier: Verifier | None = None
        self._output: ContinuedOutput | None = None  # set with the verifier
        self._is_recordable = False  # the loop of the savepoint that is being taken can have a witness

    # ---- recording ----

    def approach(self, levels: list[Level]) -> None:
        """Records the boundary of the next savepoint."""
        from reitos.autosave.checking.witness import places
        self._is_recordable = not places.is_adapted(levels[-1])

    def is_expected(self) -> bool:
        """Returns whether the loop is to go on after the savepoint that is being taken."""
        schedule = self._context.schedule
        is_at_boundary = self._execution.counters is not None and self._is_recordable
        return is_at_boundary and not schedule.urgent and not schedule.may_stop_cell()

    def on_savepoint(self) -> None:
        """Ends the witness of the previous savepoint."""
        if self._recorder is not None:
            self._recorder.close()
        self._recorder = None
        self._execution.witnessed_steps = 0

    def after_savepoint(self, levels: list[Level]) -> Recorder | None:
        """Starts the witness of the savepoint at this boundary, if it can have one."""
        from reitos.autosave.checking.witness import places
        from reitos.autosave.checking.witness.recorder import Recorder
        folder = self._execution.unsaved.log
        if folder is None or not self._is_recordable or places.is_polling(levels):
            return None
        store = self.store if self._execution.files.is_mirrored else None
        self._recorder = Recorder(self._context, folder, store, self.training, lambda: self.is_thorough)
        self._recorder.start(levels)
        return self._recorder

    def mark_final(self) -> None:
        """Records that the run is to stop at the savepoint. The request may have come while that was taken."""
        from reitos.autosave.checking.witness import steps
        folder = self._execution.unsaved.log
        if folder is None:
            return
        text = steps.header_line() + steps.mark_line(steps.FINAL)
        self.store.send(os.path.basename(folder), text)  # another machine must say that it is not verified
        try:
            steps.append(self._execution.files, folder, text)
        except OSError as error:
            self._context.notices.log(f"cannot record that the run stops at its savepoint: {error}")

    def on_optimizer_step(self) -> None:
        if self._recorder is not None:
            self._recorder.on_optimizer_step()
        if self._verifier is not None:
            self._verifier.on_optimizer_step()

    def suspend(self) -> None:
        """Gives up the trace function, for a savepoint. That ends a comparison."""
        if self._recorder is not None:
            self._recorder.suspend()
        if self._verifier is not None:
            self._verifier.finish(is_quiet=True)

    def close(self) -> None:
        self.suspend()
        if self._recorder is not None:
            self._recorder.close()

    # ---- comparing ----

    def verify(self, verifier: Verifier, output: ContinuedOutput, is_expected: bool, has_changes: bool,
               running: Sequence[Level] = ()) -> None:
        """Compares the steps that the cell is about to repeat. Verifier.start() describes the last three."""
        self._verifier = verifier
        self._output = output
        output.requests.watch(lambda: self.is_repeating)
        verifier.start(is_expected, has_changes, running)

    @property
    def is_repeating(self) -> bool:
        """Whether the cell has yet to come as far as its first attempt."""
        return self._verifier is not None and self._verifier.is_active

    def on_error(self, error: BaseException) -> None:
        """Call it before close() if an exception has ended the cell."""
        if self._verifier is not None:
            self._verifier.on_error(error)

    def report(self, result: Verification, is_shown: bool) -> None:
        """Stores a result and shows it. Ranks show a difference at once, and otherwise the worst of all."""
        if result.is_decisive:
            self.differed.emit(result)
        self._execution.verification = result
        self._saver.status_changed.emit()
        if result.state == PENDING:
            return
        text = result.text if is_shown else ""
        if ranks := self._execution.ranks:
            results = ranks.share_verification({**result.to_record(), "notice": messages.to_record(text)})
            if result.state != DIFFERS:
                text = messages.from_record(min(results, key=_rank_of)["notice"]) if results else ""
        if text:
            assert self._output is not None
            self._output.show_verification(text, is_warning=result.state == DIFFERS)
