"""Keeps the status of one attempt of a run up to date.

The host calls tick() on its timer's thread, publish() after a savepoint, and end() once. A tick samples the
counters and the output, looks for a stall, takes a request to pause,
and writes the record if it has changed.

No failure reaches the program. The first one is logged, and each tick tries again, so a run appears in the list
once a full disk has space.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator

from reitos import _state
from reitos.autosave.files import kept_copies
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.frames import live_counters, progress
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.status import record_file
from reitos.autosave.saving.status.attempts import Attempts
from reitos.autosave.saving.status.launch_command import as_text
from reitos.autosave.saving.status.pause_answer import PauseAnswer
from reitos.autosave.saving.status.record_file import Record, RecordFile
from reitos.autosave.saving.status.stall_report import StallReport
from reitos.patches.patching import is_from_signal_handler
from reitos.resources import gate
from reitos.scratch.session import birth_of
from reitos.state.common import continue_options, cuda_driver
from reitos.state.common.notices import Notices
from reitos.state.process.secret_values import masked_text
from reitos.wording.details import recent
from reitos.wording.losses import code_of
from reitos.wording.messages import CELL, SCRIPT, message, render

FORMAT = 1
TICK_S = 1
HELD_TICKS = 2  # where a position lasts this long, the last sample says at which step a kill came
HEARTBEAT_S = 30  # readers on other hosts cannot look for the process
LOCK_S = 5  # a stalled disk may hold up the other thread
KEPT_MAX = 10  # names of kept files; they must fit into the status file
NOTE_MAX = 500  # characters of each detail, likewise
GPU_LIBRARIES = "torch", "jax", "tensorflow", "cupy", "numba"


def _identify_process() -> Record:
    with open("/proc/sys/kernel/random/boot_id", "rb") as file:
        boot = file.read().decode().strip()
    return {"host": os.uname().nodename, "boot": boot, "pid": os.getpid(),
            "birth": int(birth_of(os.getpid()) or 0)}


def _count_gpus(is_rank: bool) -> int:
    if not gate.is_loaded():
        return cuda_driver.count_used_devices() if sys.modules.keys() & GPU_LIBRARIES else 0
    if gate.released():
        return 0
    return min(gate.count_devices(), 1) if is_rank else gate.count_devices()  # each rank sees the whole lease


def _describe_verification(cell: RunningCell) -> Record | None:
    """Returns the field `verification`, whose advice differs for a script."""
    verification = cell.execution.verification
    if verification is None:
        return None
    text = render(verification.text, SCRIPT if cell.host.is_script else CELL)
    return verification._replace(text=text).to_record()


class Publisher:
    """`fields` are those that the host knows, and read_output() returns its last line. For any thread."""

    def __init__(self, files: WrittenFiles, notices: Notices, fields: Record, read_output: Callable[[], str],
                 pause: PauseAnswer) -> None:
        self.folder = f"{files.data}/{record_file.FOLDER}"
        self.pause = pause
        self.cell: RunningCell | None = None
        self.can_save: Callable[[], bool] = lambda: True
        self.alert: Callable[[str, str], None] = lambda event, text: notices.show(text, loud=True)
        self.stalls = StallReport(self.folder, self._unobserved, lambda text: self.alert("stalled", text))
        self.attempts: Attempts | None = None  # of a script
        self._files = files
        self._notices = notices
        self._read_output = read_output
        self._pid = os.getpid()
        self._lock = threading.RLock()  # never take that of `files` while holding it
        self._file: RecordFile | None = None
        self._record = {"format": FORMAT, "state": "running", "started_at": time.time(), "verification": None,
                        **fields}
        self._written: Record = {}
        self._written_at = 0.0
        self._last_taken_at = 0.0
        self._kept: list[str] = []
        self._has_ended = False
        self._has_logged = False
        self._ticked_at = time.monotonic()
        self._reported_divergence: object = None
        self._positions: deque[str] = deque(maxlen=2 * HELD_TICKS - 1)  # at the last ticks

    @property
    def is_active(self) -> bool:
        """Whether this process still publishes. A forked child does not."""
        return not self._has_ended and os.getpid() == self._pid

    @contextlib.contextmanager
    def _guarded(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            if is_from_signal_handler(error.__traceback__):
                raise
            if not self._has_logged:
                self._has_logged = True
                self._notices.log(f"cannot publish the run's status: {error!r}")

    # ---- the file ----

    @contextlib.contextmanager
    def _unobserved(self) -> Iterator[None]:
        """Keeps this thread's use of files out of the undo log, and out of the cell's side effects."""
        was_muted = _state.mute_effects(True)
        try:
            with self._files.unobserved():
                yield
        finally:
            _state.mute_effects(was_muted)

    def _open(self) -> RecordFile:
        if self._file is not None and self._file.is_open():
            return self._file
        with self._unobserved():  # its lock also keeps two threads from opening the file
            if self._file is None or not self._file.is_open():
                self._record.update(_identify_process())
                self._file = RecordFile(f"{self.folder}/{self._files.lineage}")
                self._take_over(self._file)
            return self._file

    @property
    def earlier(self) -> Record:
        """The status that this attempt has replaced."""
        return self._file.earlier if self._file else {}

    def _take_over(self, file: RecordFile) -> None:
        earlier = file.earlier
        is_same_process = all(earlier.get(field) == self._record[field] for field in ("boot", "pid", "birth"))
        if not is_same_process or earlier.get("state") != "stepped-aside":
            file.take_request()  # it was meant for an earlier attempt
        self._kept += filter(os.path.exists, earlier.get("kept", ()))
        if self.attempts and not self._written:
            self.attempts.take_over(earlier, is_same_process)

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        if not self._lock.acquire(timeout=LOCK_S):
            raise TimeoutError("another thread is still writing it")
        try:
            yield
        finally:
            self._lock.release()

    def _write(self, file: RecordFile, **changes: object) -> None:
        record = {**self._record, "pause": self.pause.describe(), "kept": self._kept, **changes}
        now = time.time()
        if record != self._written or abs(now - self._written_at) >= HEARTBEAT_S:
            stamped = {**record, "updated_at": now}
            if self.attempts:
                stamped["attempts"] = self.attempts.describe(stamped)
            file.write(stamped)
            self._written = record
            self._written_at = now

    # ---- sampling ----

    def _sample_savepoint(self, cell: RunningCell, is_last: bool) -> None:
        record = self._record
        execution = cell.execution
        record["execution"] = execution.key
        verdict = execution.verdict
        record["protection"] = {"state": verdict.state, "code": code_of(verdict.why)} if verdict else None
        if verdict and verdict.rebuilds:
            record["protection"]["way"] = continue_options.REBUILD
        if verification := _describe_verification(cell):  # it outlasts its cell in a batch notebook
            record["verification"] = verification
        record["witnessed_steps"] = execution.witnessed_steps
        record["divergence"] = execution.divergence
        # Each change rewrites the file, so this has no more digits than are shown.
        record["overhead"] = round(cell.context.activity.measure_overhead(), 3)
        if self.attempts:
            if execution.loaded_work is not None:
                self.attempts.on_continued(execution.loaded_attempts, execution.loaded_work)
            record["saved_work"] = round(execution.saved_work, 1)
            record["obstacle"] = render(cell.protection.obstacle, SCRIPT)[:NOTE_MAX]
            self.attempts.note_work(execution.saved_work)
            if is_last and not record.get("stall"):
                self.attempts.note_work(execution.work.read())
        if execution.last_taken is None:
            return
        saved_at, details = execution.last_taken
        if saved_at != self._last_taken_at:
            self._last_taken_at = saved_at
            record.update(position=details.get("counters"), loss=details.get("loss"))
        if is_last or not cell.saving:  # a savepoint that is being taken may yet be dropped
            record["saved_at"] = saved_at
        if not cell.durability.is_in_memory():  # readers then go by the store
            record["durable_at"] = record.get("saved_at")

    def _note_position(self, position: str) -> None:
        """Keeps the last position while the code is outside its inner loops."""
        if position and not str(self._record.get("position")).startswith(f"{position} "):
            self._record["position"] = position

    def _sample(self, is_last: bool = False) -> None:
        with self._guarded():
            if cell := self.cell:
                self._sample_savepoint(cell, is_last)
            if line := self._read_output():
                self._record["last_line"] = line
            self._sample_kept()
            self._record["notes"] = [masked_text(line)[:NOTE_MAX] for line in list(recent)]

    def _sample_kept(self) -> None:
        """Adds the files that have been kept since the last sample to those of this and earlier attempts."""
        names = []
        while kept_copies.recent:
            names.append(as_text(kept_copies.recent.popleft()))
        self._kept = kept_copies.summarize([*self._kept, *names], KEPT_MAX)

    def _find_state(self) -> str:
        cell = self.cell
        if self.pause.is_pending or (cell is not None and cell.pause.is_pending):
            return "pausing"
        return "waiting" if gate.is_waiting() else "running"

    def _watch(self, cell: RunningCell | None, position: str) -> None:
        """Follows the run's progress, and reports a stall or a diverged loss."""
        now = time.monotonic()
        self._record["state"] = self._find_state()
        has_moved = self.stalls.update(cell, self._record, position)
        if self.attempts and cell is not None:
            if self._record["state"] == "waiting":
                self.attempts.note_wait(now - self._ticked_at)
            if has_moved or not self.stalls.watch.quiet_seconds:
                self.attempts.note_work(cell.execution.work.read())
        self._ticked_at = now
        self._positions.append(position)
        self._record["is_position_exact"] = any(
            each and self._positions.count(each) >= HELD_TICKS for each in self._positions)
        cause = self._record.get("divergence")
        if cause and cause != self._reported_divergence and not self.stalls.find_membership().rank:
            self._reported_divergence = cause
            self.alert("diverged", message("run-diverged", cause=cause))

    def _follow_pause(self) -> None:
        file = self._open()
        with self._locked():
            token = file.take_request() if self.is_active else ""
        if token:
            self.pause.accept(token)
        if not self.can_save():
            self.pause.refuse(message("savepoints-off"))
        if self.pause.is_pending:
            self.pause.poll(self.cell)

    # ---- events ----

    def tick(self) -> None:
        """Samples the running code, answers a request, and publishes. For the timer's thread."""
        if not self.is_active:
            return
        with self._guarded():
            self._follow_pause()
        cell = self.cell
        with self._guarded():
            if cell is not None:
                cell.protection.review_saves()
        self._sample()
        position = ""
        with self._guarded():
            if cell is not None and not cell.saving:
                position = live_counters.of_main_thread(cell.code)
                self._note_position(position)
        with self._guarded():
            self._watch(cell, position)
        with self._guarded():
            self._record["gpus"] = _count_gpus(self._record.get("ranks", 1) > 1)
        self._write_live()

    def publish(self, **fields: object) -> None:
        """Writes the status now, with these changes."""
        if self.is_active:
            self._record.update(fields)
            self._sample()
            self._write_live()

    def _write_live(self) -> None:
        if not self.is_active:
            return
        with self._guarded():
            file = self._open()
            with self._locked():
                if self.is_active:
                    self._write(file, state=self._find_state())

    def capture_attempts(self) -> Record | None:
        """Returns the run's attempts, for the savepoint that is being taken."""
        cell = self.cell
        if self.attempts is None or cell is None:
            return None
        is_last = cell.schedule.urgent or cell.schedule.pausing
        record = {**self._record, "updated_at": time.time()}
        return self.attempts.capture(record, cell.execution.work.seconds, is_last)

    def note_error(self, error: BaseException, text: str) -> None:
        """Records where an exception has ended the run. `text` is empty if that is no failure."""
        self._sample()
        with self._guarded():
            self._record["error"] = progress.last_line_in(text.partition("\n")[0]) or None
            self._note_position(live_counters.of_traceback(error.__traceback__))

    def note_completion(self) -> None:
        """Replaces the samples of code that has run to its end, which would pass for its last values."""
        self._record["position"] = None
        cell = self.cell
        if cell is None or cell.code.root is None or not cell.execution.loss_name:
            return  # a batch notebook keeps the loss of its training
        self._record["loss"] = None
        with self._guarded():
            from reitos.autosave.frames import loss
            self._record["loss"] = loss.find_final(cell.code.root, cell.namespace, cell.execution.loss_name)

    def end(self, state: str) -> None:
        """Publishes the last status of this attempt. Later calls do nothing."""
        if not self.is_active:
            return
        self._sample(is_last=True)
        if state == "finished":
            self.note_completion()
        self._record["stall"] = None
        if state == "paused":
            self.pause.confirm()
        self.pause.refuse(message("run-ended-before-pause"))
        self._has_ended = True
        self.cell = None
        with self._guarded():
            file = self._open()
            with self._locked(), contextlib.closing(file):
                self._write(file, state=state, gpus=0)

    def withdraw(self) -> None:
        """Puts the status of the last attempt back, because this one was refused."""
        if not self.is_active:
            return
        self._has_ended = True
        with self._guarded(), self._unobserved(), self._locked():
            if self._file is not None and self._file.is_open():
                with contextlib.closing(self._file):
                    self._file.revert()

    def remove_expired(self) -> None:
        """Removes the records of runs that ended long ago. For the main thread, once the run has ended."""
        with self._guarded(), self._unobserved():
            record_file.remove_expired(self.folder)
