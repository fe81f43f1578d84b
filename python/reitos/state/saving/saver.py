"""Captures the state after a cell or at a savepoint, and decides when a capture can wait (coalesce.py)."""

from __future__ import annotations

import contextvars
import functools
import os
import threading
import time
import types
from collections.abc import Callable, Collection
from typing import Any

from reitos.analysis.mentions import MAY_LOOK, Looks
from reitos.analysis.source import compiled
from reitos.resources import gate
from reitos.state.common.errors import SaveTooLarge
from reitos.state.common.event import Event
from reitos.state.common.event_loop import runs_on, wakeup_fd
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.host import Host
from reitos.state.common.mark import Mark
from reitos.state.common.names import user_names
from reitos.state.common.notices import Notices
from reitos.state.common.record import text_of
from reitos.state.common.timers import timers
from reitos.state.daemon.channel import Closed, memory_file, seal
from reitos.state.daemon.link import Link, Refusal
from reitos.state.daemon.save_queue import WAITING_MAX, SaveQueue
from reitos.state.daemon.sender import STALLED
from reitos.state.daemon.streaming import CannotReplace, StreamError, Streaming
from reitos.state.pytorch import device_barrier, device_digest, device_memory
from reitos.state.pytorch.device_barrier import Outcome
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.coalesce import Coalescer
from reitos.state.saving.health import Health
from reitos.state.saving.held import Held
from reitos.state.saving.image_writer import collect, combine
from reitos.state.saving.model_files import ModelFiles
from reitos.state.saving.outlook import Forecaster, Outlook
from reitos.state.saving.oversized import Oversized
from reitos.state.saving.save_state import SaveState
from reitos.state.saving.stranded import StrandedWork
from reitos.state.saving.time_budget import SaveTooSlow, TimeBudget
from reitos.state.saving.unsaved import UnsavedNotice
from reitos.wording.messages import message, reason_of

REPLY_S = 0.1  # for ipykernel's threads to send a cell's output and reply
QUICK_SAVE_S = 0.002  # a save that takes no longer does not wait for them
LARGE_S = 300  # for a large save to become durable
DEFER_POLL_S = 0.02  # between checks whether a deferred save must be captured
DEFERRED_BUDGET_S = 0.02  # a deferred save that turns out to be quick is not abandoned


class GpuFailed(StreamError):
    """The capture lacks the GPU's data, and does not refer to the version that has it."""


class Saver:
    """Runs on the kernel's loop, or in a cell of the main thread."""

    def __init__(self, host: Host, link: Link, queue: SaveQueue,
                 changes: Changes, cells: CellTracker, mark: Mark, notices: Notices) -> None:
        self._host = host
        self._loop = loop = host.loop
        self._link, self._queue, self._changes = link, queue, changes
        self._cells, self._mark, self._notices = cells, mark, notices
        self.state = SaveState(self._on_deferred)
        self.held = Held()
        self.coalescer = Coalescer()
        self.forecaster = Forecaster(host)
        self.streaming = self._changes.streaming = Streaming(link, queue, os.path.dirname(mark.path))
        self.model_files = ModelFiles(loop, changes, notices)
        self.streaming.make_offer = self.model_files.make_offer
        self.unsaved = UnsavedNotice(host, changes, notices)
        self.oversized = Oversized(queue, changes, self.streaming, notices, self.model_files.referenced)
        self.health = Health(link, queue, cells, notices, self.oversized.explain, host.is_script)
        self._may_coalesce = os.environ.pop("REITOS_STATE_COALESCE", "") != "off"
        self.stranded = StrandedWork(loop, queue, cells)
        self.keeps_witnesses = False  # the store does; see daemon/witness_store.py
        self._needs_gpu = False  # the last capture was abandoned for lack of the GPU
        self.capture_extras: Callable[[], dict[str, Any]] = dict  # additions to the state of the process
        self.capture_files: Callable[[], dict[str, Any]] = dict  # additions to the variables; see reitos.carry
        self.cell_saved: Event[[]] = Event()  # a cell or a savepoint was captured
        self.version_captured: Event[[]] = Event()  # any capture other than an autosave
        self.savepoint_requested: Event[[]] = Event()  # before savepoint() captures anything
        self.status_changed: Event[[]] = Event()
        changes.watchdog.connect(mark.interrupt_file, lambda: self.stopping or self.streaming.is_final,
                                 notices.log)
        changes.watchdog.gave_up.subscribe(self.health.report_once)
        queue.dropped.subscribe(changes.forget)
        queue.failed.subscribe(self._on_failure)
        queue.became_durable.subscribe(self._on_durable)
        self.stranded.gpu_failed.subscribe(self.unsaved.on_gpu_failure)
        device_digest.fell_back.subscribe(notices.log)

    # ---- the state, for reading ----

    @property
    def link(self) -> Link:
        return self._link

    @property
    def due(self) -> Any:
        return self.state.due

    @property
    def deferred(self) -> bool:
        return self.state.deferred

    @property
    def last(self) -> Any:
        return self.state.last

    @property
    def context(self) -> contextvars.Context:
        return self.state.context

    @property
    def ran(self) -> list[str | None]:
        return self.state.ran

    @property
    def covered(self) -> bool:
        return self.state.covered

    @property
    def off(self) -> bool:
        return self.state.off

    @property
    def stopping(self) -> bool:
        return self.state.stopping

    # ---- events ----

    def on_welcome(self, message: dict[str, Any]) -> None:
        self.coalescer.enabled = self._may_coalesce and message.get("coalesce", False)
        self.oversized.on_welcome(message)
        self.streaming.supported = message.get("stream", False)
        self.streaming.can_share = message.get("shared_stream", False)
        self.streaming.takes_successors = message.get("successors", False)
        self.keeps_witnesses = message.get("witnesses", False)
        self.model_files.on_welcome(message.get("model_files"))
        if self.deferred and self.coalescer.enabled:
            self._queue.send({"op": "deferred", "active": True})

    def on_checkout(self) -> None:
        self.state.on_checkout()
        self.stranded.end_omission()

    def on_flush_request(self) -> None:
        self.coalescer.urgent = self.deferred

    def _on_failure(self, count: int, why: str, code: str | None) -> None:
        self.state.on_failure()

    def _on_durable(self, seq: int, count: int) -> None:
        self._cells.on_durable(count)
        self.coalescer.note_durable(seq)

    def predict(self, source: str) -> Outlook:
        """Returns the outlook of the cell that is about to run, or QUICK if no work is waiting for a save."""
        if self.due is None and not self.deferred and not self._changes.slow:
            return Outlook.QUICK
        return self.forecaster.predict(source, self.coalescer.long_cell_s(self._changes.costs.total()))

    def before_request(self, can_share_save: bool, outlook: Outlook) -> None:
        """Saves what the previous cell left, or coalesces it with the cell that is about to run."""
        device_memory.reset_limits()
        if self.due is not None:
            self.save_due(self._coalesce if can_share_save else None, outlook=outlook)
        request = self._host.request()
        self.unsaved.on_request(request)
        self.health.on_request(request)
        self.stranded.before_cell(all_captured=not self.deferred)

    # ---- capturing ----

    def save_due(self, postpone: Callable[[Any], None] | None = None, until_request: bool = False,
                 outlook: Outlook = Outlook.QUICK) -> None:
        """postpone(cell) is called instead of a large or slow save that may be deferred.

        until_request: the kernel is idle, so postpone the save only if a request arrives meanwhile.
        outlook: that of the cell that is about to run.
        """
        can_save = not self._link.refused and self._link.mine()
        cell = self.state.take(may_postpone=can_save and postpone is not None)
        gate.request_restore(False)
        if cell is None or not can_save:
            gate.set_save_pending(False)
            return
        with shielded():
            try:
                self._let_reply_go()
                attempt: Callable[[Any], bool] = self._save_until_request
                if not until_request:
                    attempt = functools.partial(self._save_unless_deferrable, outlook=outlook)
                if not postpone:
                    self.save(cell)
                elif not attempt(cell):
                    self.state.postpone()
                    postpone(cell)
                    return
                device_memory.refresh_mirrors()
            except BaseException as error:  # a reducer of the notebook may raise anything
                self._notices.log_error(f"cell [{cell.count}] is not saved")
                self._queue.record_failure(cell, text_of(error))
            finally:
                self.state.end_attempt()
                gate.set_save_pending(self.due is not None)
                self.stranded.watch()
                self.status_changed.emit()

    def _save_unless_deferrable(self, cell: Any, outlook: Outlook) -> bool:
        if self.stranded.is_overdue():
            return self.save(cell)
        if self.stranded.exists() and self._can_coalesce():
            return False
        with device_memory.queueing(not self.coalescer.enabled or self.stopping):
            if outlook is Outlook.LONG:
                return self.save(cell)
            if self._save_if_cheap(cell):
                return True
            return outlook is Outlook.UNKNOWN and self._save_as_precaution(cell)

    def _save_if_cheap(self, cell: Any) -> bool:
        may_defer = self._may_defer()
        if may_defer and self.deferred:
            return False
        budget = None
        if self._may_yield():
            stop_fd = None if self._cells.busy else wakeup_fd(self._loop)
            budget = TimeBudget(timers.save_budget_s, stop_fd, timers.slow_save_s)
        return self.save(cell, timers.large_save_bytes if may_defer else None, budget)

    def _save_as_precaution(self, cell: Any) -> bool:
        """Saves within the allowance for precautions. Returns whether that was enough."""
        coalescer = self.coalescer
        allowance = coalescer.precaution_allowance()
        if allowance < timers.slow_save_s:
            return False
        started = coalescer.clock()
        try:
            if self.writing_large() and not self._queue.wait_until_durable(self._queue.seq, allowance):
                return False  # the save would wait for the rest of that stream
            left = allowance - (coalescer.clock() - started)
            return self.save(cell, timers.precaution_bytes, TimeBudget(left, None, left))
        finally:
            coalescer.note_precaution(started)

    def _save_until_request(self, cell: Any) -> bool:
        stop_fd = wakeup_fd(self._loop)
        if stop_fd is None:
            return self.save(cell)
        self.streaming.stop_fd = stop_fd
        try:
            return self.save(cell, budget=TimeBudget(DEFERRED_BUDGET_S, stop_fd))
        finally:
            self.streaming.stop_fd = -1

    def _let_reply_go(self) -> None:
        """Waits for the threads that send the reply and the output, which need the GIL that encoding holds."""
        if not self._cells.is_plain or self._changes.whole or self._changes.costs.total() > QUICK_SAVE_S:
            self._host.await_output(REPLY_S)

    def _code_since_last_save(self) -> types.CodeType | None:
        """What may have changed the state, as one code object; None if that is unknown.

        Printing a value may run code of the notebook. The background check finds what that changes, except in
        variables that were restored and never compared.
        """
        if None in self.ran or self.stranded.omitted:
            return None
        try:
            source = "\n".join(map(self._cells.watch.transformed, self.ran))
            looks = MAY_LOOK.search(source) and False not in self._changes.foreign.values()
            return compiled(source, Looks(self._host.namespace)) if looks else compiled(source)
        except (SyntaxError, ValueError, TypeError, RecursionError):  # of an input transformer, too
            return None

    def variables(self) -> dict[str, Any]:
        return self._with_unloaded(collect(self._host.namespace, self._host.ipython))

    def _with_unloaded(self, found: dict[str, Any]) -> dict[str, Any]:
        late = self._changes.late
        return found if late is None else late.among(found)

    def captured(self, may_reuse: bool = False) -> tuple[dict[str, Any], dict[str, Any]]:
        """The variables and the state of the process, once libraries have flushed their files.

        may_reuse: skip the libraries and settings if nothing can have changed them (surroundings.py).
        """
        from reitos.state.saving.flushing import flush_libraries
        surroundings = self._cells.surroundings
        last = surroundings.find_current() if may_reuse else None
        if last is None:
            self._cells.note_other_code()
            flush_libraries(self.unsaved.show)
        names = user_names(self._host.namespace, self._host.ipython)
        found = surroundings.renew(last) if last else surroundings.examine()
        variables = self.oversized.substitute(self._with_unloaded(combine(names, found.entries)))
        variables.update(self.capture_files())
        return variables, {**self.capture_extras(), **found.settings}

    def withdraw_deferred(self) -> bool:
        """Gives up the deferred savepoint, which is not needed any more. Returns False if too late."""
        if not self._queue.withdraw_deferred():
            return False
        self._changes.withdraw()
        return True

    def _settle_deferred(self, cell: Any) -> None:
        """Writes the deferred savepoint unless `cell` is its successor, and decides whether the save is shared.

        The caller of save() chooses between the two with SaveQueue.end_replacement(), if both are complete.
        """
        if cell.replaces_deferred and not self._changes.whole and self._queue.begin_replacement():
            self._changes.withdraw()
        else:
            self._queue.write_deferred()
        # A successor must outlive the process as well, because the last durable savepoint may be old.
        is_wanted = cell.may_defer or self._queue.is_replacing
        self.streaming.wants_sharing = cell.autosave and is_wanted and not self._changes.whole

    def save(self, cell: Any, max_bytes: int | None = None, budget: TimeBudget | None = None) -> bool:
        """Returns False, having done nothing, if `max_bytes` or more have changed or it was abandoned."""
        extra_bytes = self.coalescer.size if max_bytes or self.stopping else 0
        if not self._queue.wait_for_capacity(extra_bytes, self._changes.watchdog.is_interrupted):
            self._queue.record_failure(cell, STALLED)
            return True
        if device_barrier.wait() is Outcome.CAPTURING:
            self._queue.record_failure(cell, device_memory.CAPTURING)
            self._queue.can_retry.emit()  # the background check saves it once the graph is complete
            return True
        self.model_files.before_save()
        self.stranded.detect_failure(after_capture=False)
        self.streaming.can_repeat = bool(cell.done or cell.autosave) and not self.stopping
        omits_gpu = cell.done and self.stranded.must_omit()
        image, whole, started = memory_file("state"), self._changes.whole, time.monotonic()
        self._needs_gpu = False
        if cell.autosave:  # the kernel may not be idle for hours, and the cell's schedule bounds the cost
            self._changes.forget_slow()
        try:
            self._settle_deferred(cell)
            with self._changes.watchdog.watching():
                may_reuse = self._cells.is_plain and cell.done and not self.stopping
                variables, process = self.captured(may_reuse)
                cell.names = self._cells.watch.fields(process, self._cells.is_plain)
                with device_memory.omitting(omits_gpu), device_barrier.passed():
                    looked = self._changes.save(variables, process, image, self._code_since_last_save(),
                                                None if whole else max_bytes, None if whole else budget)
            cell.unchanged = cell.done and self._changes.unchanged
            self.send(cell, image, whole, looked, started)
        except CannotReplace:
            os.close(image)
            self._changes.forget()
        except SaveTooLarge as error:
            os.close(image)
            self._needs_gpu = isinstance(error, device_memory.GpuReleased)
            if isinstance(error, SaveTooSlow):
                self.coalescer.note_yielded()
            return False
        except BaseException as error:
            os.close(image)
            try:
                gpu_failed = isinstance(error, GpuFailed) or self.stranded.detect_failure(after_capture=True)
            finally:
                self._changes.forget()
            if gpu_failed and not cell.autosave:
                return self.save(cell)
            if not isinstance(error, StreamError):
                raise
            self._queue.record_failure(cell, reason_of(error), error.code)  # the background check tries again
        finally:
            self.streaming.end_save()
        self.state.on_cell_saved(cell)
        self.cell_saved.emit()
        return True

    def send(self, cell: Any, image: int, whole: bool, looked: Collection[str] | None, started: float) -> None:
        """Takes ownership of `image`. whole: it is no delta. looked: the variables compared; None for all."""
        if self.stranded.detect_failure(after_capture=True):  # CUDA reports errors asynchronously
            raise GpuFailed("a CUDA error interrupted the save")
        seal(image)
        self.held.saw(self._changes.missing, self._host.namespace, cell)
        if not cell.autosave:
            self.stranded.on_captured(self._changes.missing)
            self.version_captured.emit()
        if cell.done:
            self.unsaved.after_capture()
        notes = [] if cell.autosave else self._queue.take_notes()
        record = {**cell.record(notes), **cell.names}
        if looked is not None:
            record["looked"] = sorted({*looked, *self._not_loaded()})
        if self._changes.again:
            record["restored"] = sorted(self._changes.again)
        if self.coalescer.cells:
            record["includes"] = self.coalescer.cells
        if self.streaming.offer and not self.streaming.streamed:
            record["model_files"] = self.streaming.offer
        self.model_files.after_save()
        save = self._queue.add(cell, notes, record, image, whole, looked is None, self.streaming.last_stream())
        self.oversized.note_captured(max(save.bytes, self.streaming.size))
        if not cell.autosave:  # otherwise the cell's own save still has to account for coalesced cells
            self.coalescer.note_captured(save.seq, max(save.bytes, self.streaming.size), started)
        self.state.on_captured(record.get("looked"), cell.autosave)

    def save_nothing(self, cell: Any) -> None:
        """A version without variables, for its record's sake."""
        image = memory_file("state")
        self._changes.forget()
        self._changes.save({}, {}, image, None, None, None)
        self.send(cell, image, True, None, time.monotonic())

    def savepoint(self, wait: float) -> int | None:
        """See reitos.savepoint()."""
        if not self._link.mine() or threading.current_thread() is not threading.main_thread():
            raise RuntimeError(message("savepoint-needs-main-thread"))
        self.savepoint_requested.emit()
        if self.off:
            raise RuntimeError(message("saving-is-off"))
        queue, cells = self._queue, self._cells
        queue.catch_up()
        seq, failures = queue.seq + 1, queue.failures
        self.state.note_code(cells.source)
        with cells.unfinished(), shielded(in_cell=cells.busy):
            self.save(cells.savepoint_record())
        self.status_changed.emit()
        if wait and not queue.wait_until_durable(seq, wait):
            raise RuntimeError("the version is not durable yet: the daemon does not answer")
        if queue.failures is not failures:
            raise RuntimeError(message("version-not-saved", why=queue.failures[-1][1]))
        return self._queue.version if wait else None

    def store_pid(self) -> int:
        """Returns the ID of the process that holds the store, or 0 if it is unknown."""
        try:
            return int(self._link.channel.peer_pid()) if self._link.channel else 0
        except (Closed, OSError):
            return 0

    def can_autosave(self, waiting_max: float) -> bool:
        """Whether a running cell can save without waiting for the daemon or for its GPU.

        waiting_max: how many earlier saves the daemon may still be writing.
        """
        in_main_thread = self._link.mine() and threading.current_thread() is threading.main_thread()
        if not in_main_thread or self.off or self._link.refused:
            return False
        self._queue.catch_up()
        self.health.check_connection()
        if len(self._queue.waiting) > waiting_max:
            return False
        is_stranded = self.stranded.exists() and not gate.is_offloaded()
        is_ready = self._link.welcomed and not self._link.stalled and not is_stranded
        return is_ready and device_barrier.wait() is Outcome.QUIET

    def _not_loaded(self) -> list[str]:
        """Restored variables that cannot have changed, because they are not loaded yet."""
        late = self._changes.late
        return [name for name in late.left if late.report[name][0] == "exact"] if late else []

    # ---- deferring and coalescing ----

    def _may_defer(self) -> bool:
        if self.deferred:
            self._link.take_in()  # the daemon may have asked for a flush, or reported a failure
        if self.deferred and self.coalescer.yielded_at is not None:
            return self._may_yield()
        return self.coalescer.may_defer() and self._can_coalesce() and not gate.wanted()

    def _may_yield(self) -> bool:
        allowed = self.coalescer.may_yield(self._changes.costs.total())
        return allowed and self._can_coalesce() and not gate.wanted()

    def _can_coalesce(self) -> bool:
        if self._queue.after_autosave:  # the log entry would get the state from the middle of the cell
            return False
        return (self.coalescer.enabled and self._link.welcomed and not self._changes.whole
                and len(self._queue.waiting) < WAITING_MAX and not self.stopping)

    def _awaits_gpu(self) -> bool:
        """Whether the save is deferred because it would block the kernel in the GPU queue."""
        return self._needs_gpu or self.stranded.exists() and self._can_coalesce()

    def _on_deferred(self) -> None:
        self._mark.set_deferred(self.deferred)
        self._queue.send({"op": "deferred", "active": self.deferred})

    def defer(self, cell: Any, patience: int = 1) -> None:
        """Saves the cell unless another one starts within a moment, or before its GPU is back."""
        loop = self._loop

        def poll() -> None:
            if self.due is not cell:
                return
            queued = gate.restore_requested() and gate.released() and not self.stranded.is_overdue()
            may_defer = not queued and self._may_defer()
            if queued or may_defer and time.monotonic() < deadline:
                loop.call_later(DEFER_POLL_S, poll)
            elif may_defer:  # each abandoned attempt doubles the delay, which bounds the wasted work
                self.save_due(functools.partial(self.defer, patience=2 * patience), until_request=True)
            else:
                self.save_due()

        deadline = time.monotonic() + patience * timers.defer_s
        self.state.reschedule(cell)
        gate.request_restore(self._awaits_gpu())
        loop.call_soon(poll)

    def _coalesce(self, cell: Any) -> None:
        """Logs the cell and leaves its changes to the next save."""
        if self._changes.whole:  # there is no state that its log entry could refer to
            self._queue.record_failure(cell, "the save is waiting for the GPU")
            return
        cell.coalesced, cell.names = True, self._cells.watch.fields()
        record = {**cell.record(["no saved state: coalesced with a later cell"]), **cell.names,
                  "coalesced": True}
        if self.state.looked is not None:  # a crash restores the last state with this record
            record["looked"] = self.state.looked
        self._queue.add(cell, [], record, memory_file("state"), False, self.covered)
        self.coalescer.cells.append(cell.count)

    def writing_large(self) -> bool:
        return self.coalescer.seq in self._queue.waiting or self._queue.has_background_save()

    def flush_large_saves(self) -> bool:
        """Captures a deferred save now. Returns whether a large save is still being written."""
        if self.deferred and runs_on(self._loop):
            if self.due is not None:
                self.context.copy().run(self.save_due)
            elif not self.off:
                self.savepoint(0)
        return self.writing_large()

    def ask(self, what: str, **arguments: Any) -> tuple[dict[str, Any], list[int]]:
        """Link.ask(), after any large save that is in flight."""
        if not runs_on(self._loop):
            raise Refusal(message("command-needs-cell"))
        self._queue.write_deferred()
        if self.writing_large():  # the daemon answers in order, which may exceed the usual timeout
            self._queue.wait_until_durable(self._queue.seq, LARGE_S)
        return self._link.ask(what, **arguments)
