"""Restores the saved state into a process that replaces one that crashed or slept, and reports the result."""

from __future__ import annotations

import contextlib
import datetime
import os
import sys
import time
import types
from collections.abc import Collection
from typing import TYPE_CHECKING, Any, Protocol

from reitos import _state
from reitos.resources import gate
from reitos.state.common.errors import capture_setting
from reitos.state.common.event import Event
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.host import Host
from reitos.state.common.mark import Mark
from reitos.state.common.names import user_names
from reitos.state.common.notices import Notice, Notices
from reitos.state.common.record import text_of
from reitos.state.common.restored import (
    EDITOR_VARIABLE,
    Restored,
    abridged,
    describe_time,
    describe_unsaved,
    shown,
    woken,
)
from reitos.state.daemon.channel import Closed, close_all, read_json
from reitos.state.daemon.link import Link, Refusal
from reitos.state.daemon.mirror_status import MirrorStatus
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.objects import load_notes
from reitos.state.process import ambient, moved_folder, secret_values
from reitos.state.process.packages import ImportWatch
from reitos.state.restoring import other_histories, placement, reloaded, starting_values
from reitos.state.restoring.deferral import Deferral
from reitos.state.restoring.late import OBJECTS_MIN, Late
from reitos.state.restoring.recovery_state import RecoveryState
from reitos.state.restoring.unloaded import Unloaded
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver
from reitos.wording import losses
from reitos.wording.messages import coded, message

if TYPE_CHECKING:
    from reitos.state.restoring import recompute_risks

RESTORE_S = 60  # for a daemon that may be starting, too, and has what is to be restored
DECLINED_TAG = "before-clean-start"
BRANCHES_MAX = 8  # that are searched for an undefined variable
SLICE_PAUSE_S = 0.005  # for requests and threads, between slices of lazy loading
ERROR_PAUSE_S = 300
MARK_RESUMING = "resuming"  # as in src/kernels/shim/kernel_life.c
# What the daemon concludes from a run without a recorded end, also if only its process crashed.
CAUSES_OF_ANY_CRASH = "server-killed", "host-lost", "job-ended"
CAUSES_WITHOUT_RECORD = *CAUSES_OF_ANY_CRASH, "host-restarted"  # of the last cell that ran
PYTHON = "{}.{}".format(*sys.version_info)


class SavepointOffer(Protocol):
    count: int
    source: str
    needs_number: bool
    first_unsaved: int | None

    def offer(self) -> str: ...


class SavepointFinder(Protocol):
    """Implemented by reitos.autosave."""

    def on_crash(self, crashed_ns: int | None) -> None: ...

    def find_interrupted(self, version: int) -> SavepointOffer | None: ...

    def find_offer(self, lost: tuple[int, int, str], version: int | None) -> SavepointOffer | None: ...

    def find_unfinished(self, version: int | None) -> SavepointOffer | None: ...


def _saved_at(run: dict[str, Any]) -> float:
    return datetime.datetime.fromisoformat(run["saved"].replace("Z", "+00:00")).timestamp()


class Recovery:
    """Acts on the decisions of `state`. `restored` is the report; None if nothing was restored."""

    def __init__(self, host: Host, link: Link, queue: SaveQueue,
                 changes: Changes, cells: CellTracker, mark: Mark, notices: Notices, saver: Saver,
                 replaces_process: bool) -> None:
        self._host, self._loop, self._link = host, host.loop, link
        self._queue, self._changes, self._cells = queue, changes, cells
        self._mark, self._notices, self._saver = mark, notices, saver
        resume = os.environ.pop("REITOS_STATE_RESUME", None)
        self._deferral = Deferral(mark.path, notices)
        self.state = RecoveryState(replaces_process, resume, self._deferral.take())
        # Set only after a crash in native code, and empty if its place is unknown (shim/kernel_crash.c).
        self._crashed_at = os.environ.pop("REITOS_STATE_CRASHED_AT", None)
        self._cause = os.environ.pop("REITOS_STATE_CAUSE", None)  # why that ended, if the shim knows
        if self.state.load_crashed:
            notices.tell(message("restore-crashed"), True)
        self.slept = os.environ.pop("REITOS_SLEPT", None)  # see woken(); None after a crash
        if self.state.record:  # the last process had no state, so its end is of no interest
            self.slept = self._cause = None
        self.restored: Any = None
        self._notice = ""
        self._untold: list[str] = []  # the missing variables that a withdrawn notice had
        self._image: list[int] | None = None  # descriptors of the image and of its packs
        self._looked: list[str] | None = None  # variables that the image's save compared; None for all
        self._last_coalesced = 0  # the last cell with a log entry, if the image lacks its results
        self._read_error: str | None = None  # why the daemon could not read the version
        self._fallback: dict[str, int] | None = None  # the damaged version that an earlier one replaces
        self._mismatch: str | None = None  # the last report that the store and its index do not match
        self._lazy_objects_min = int(os.environ.pop("REITOS_STATE_LATE", OBJECTS_MIN))
        self.mirror = MirrorStatus(notices)
        self.unloaded = Unloaded(host, link, queue, changes, notices, saver, self.mirror)
        saver.capture_extras = self.capture
        self.imports = ImportWatch()
        self.before_load: Event[[list[int]]] = Event()  # an image that the kernel resumes or continues from
        self.advisor: recompute_risks.Advisor | None = None  # until the notice is shown
        self.expects_return = False  # of a cell that has stepped aside
        notices.round_due.subscribe(self._finish_advice)
        notices.round_due.subscribe(self._offer_other_path)

    def capture(self) -> dict[str, Any]:
        """Additions to the ambient state, with which the next restore detects what changed on disk."""
        readers = {"packages": self.imports.capture, "module_summaries": reloaded.capture,
                   "folder_identity": moved_folder.identity, "unloaded": self.unloaded.capture,
                   "stranded": self.unloaded.capture_stranded, "gpu_error": self.unloaded.capture_gpu_error,
                   "python": lambda: PYTHON, "starting_values": starting_values.capture}
        return {name: part for name, read in readers.items() if (part := capture_setting(name, read))}

    # ---- messages from the daemon ----

    def on_welcome(self, reply: dict[str, Any], files: list[int]) -> None:
        """Removes the descriptors that it keeps from `files`."""
        self._read_error = reply.get("failed")
        self.mirror.on_welcome(reply)
        self.on_mismatch(reply)
        if self.state.pending and (evicted_us := reply.get("evicted")):
            self._notices.tell(message("state-evicted", time=describe_time(evicted_us / 1e6)), True)
        if self.state.pending and self._cause == "host-lost" and reply.get("copy_files"):
            self._notices.tell(message("last-files-not-replicated"), True)
        if self.state.pending:
            self.state.on_welcome(reply)
            self._fallback = reply.get("damaged")
        if len(files) > 1 and self.state.pending:
            record = read_json(files.pop(0))
            self._image = files[:]
            files.clear()
            self._looked = None if reply.get("covered") else record.get("looked")
            self._last_coalesced = record["cell"]["execution_count"] if record.get("coalesced") else 0

    def _offer_other_path(self) -> None:
        if self._notices.rounds or not self.mirror.is_used or self._queue.version or self.state.last_run:
            return
        if self._link.welcomed and not self._host.is_script:  # see script/recovery/other_machine.py
            with contextlib.suppress(Refusal, Closed):
                if offer := other_histories.offer_other_path(self._link.ask):
                    self._notices.tell(offer, True)

    def on_mismatch(self, reply: dict[str, Any]) -> None:
        before, self._mismatch = self._mismatch, reply.get("mismatch")
        if self._mismatch and not before:
            self._notices.tell(message("store-mismatch", problem=self._mismatch), True)

    def on_saved(self) -> None:
        if self.restored is not None:
            self.restored.past = True

    def on_checkout(self) -> None:
        if self.restored is not None:
            self.restored.past, self.restored.report = True, {}

    # ---- a deferred resume ----

    @property
    def deferred(self) -> bool:
        return self.state.deferred

    @property
    def last_run(self) -> dict[str, Any]:
        return self.state.last_run or {}

    def _defer(self, savepoints: SavepointFinder) -> None:
        self._deferral.write(**self.state.record)
        version = self._queue.version
        assert version is not None
        if not savepoints.find_unfinished(version) and self.last_run.get("cell"):
            savepoints.find_interrupted(version)

    def resume(self, savepoints: SavepointFinder) -> None:
        """Asks for the state as a new process would, so it is the latest even if the tab was open for long."""
        self.state.on_resume()
        self._link.disconnect()
        with contextlib.suppress(Closed):  # restore() reports it
            self._link.arrive(time.monotonic() + RESTORE_S)
        self._deferral.write(**self.state.record, loading=True)
        try:
            self.restore(savepoints)
        finally:
            self._deferral.take()
        self._saver.state.on_restore()
        self._loop.call_later(SLICE_PAUSE_S, self.load_slice)

    def start_over(self) -> None:
        """A kernel that has saved nothing will connect again, and ask for the state of the notebook's last."""
        assert not self._queue.seq and not self._link.welcomed
        self.state, self._queue.version = RecoveryState(False, "wanted", {}), None

    def decline(self) -> str:
        """The kernel stays empty. Returns a sentence that offers the saved state."""
        self.state.on_decline()
        version, when = self._queue.version, ""
        try:
            self._link.ask("tag", name=DECLINED_TAG, version=version)
        except (Refusal, Closed) as error:
            self._notices.log(f"cannot protect version {version} from pruning: {error}")
        self._queue.move_to(0)
        self._deferral.take()
        if self.last_run:
            when = f" from {describe_time(_saved_at(self.last_run))}"
        return f"To get the saved variables{when}, run `%reitos checkout {version}`."

    # ---- restoring ----

    def restore(self, savepoints: SavepointFinder) -> None:
        self.state.on_restore()
        if self.deferred:
            self._defer(savepoints)
            return
        gate.set_save_pending(True)
        try:
            self._restore(savepoints)
        finally:
            gate.set_save_pending(False)

    def _restore(self, savepoints: SavepointFinder) -> None:
        host = self._host
        crashed_ns = None
        with contextlib.suppress(FileNotFoundError):  # the shim renames the mark when it replaces a process
            crashed_ns = os.stat(self._mark.path + ".old").st_ctime_ns
        savepoints.on_crash(crashed_ns)
        if self._image is None and self._queue.version is None and self._link.welcomed and not self._read_error:
            if self.state.resuming:
                self._offer_first_cell(savepoints)
            elif self.state.continues and self.slept is None:
                self._tell_empty(savepoints)
            return
        if self.state.resuming:
            self._mark.set_request(MARK_RESUMING)
        restored = self.restored = self._load()
        self._mark.set_request("-")
        # Only a savepoint holds the source of a cell that the saved execution count does not include.
        if len(host.namespace.get("_ih", ())) > host.execution_count:
            restored.savepoint_cell = host.execution_count
        if self.state.resuming:
            self._find_unfinished_cell(restored, savepoints)
        restored.lost = self._cells.adopt_lost_cells()
        if restored.lost and (autosave := savepoints.find_offer(restored.lost, restored.version)):
            if autosave.needs_number:
                restored.notes.append(message("earlier-savepoint-offered", offer=autosave.offer()))
            else:
                restored.offer = autosave.offer()
                if autosave.count != restored.lost[1]:
                    restored.offer += f" (taken in run [{autosave.count}])"
        self._set_cause(restored)
        if self._fallback and not restored.error:
            restored.fall_back(self._fallback["version"], self._fallback["fallback_time"] / 1e6)
        if ambient.excluded:
            restored.notes.append(message("excluded-from-saving", names=", ".join(sorted(ambient.excluded))))
        self._notice = restored.summary()
        self._tell_outcome(Notice(self._notice, restored.is_loss(), restored.details()))
        if self.has_resumed() and (gap := self.mirror.describe_gap(self.last_run, bool(restored.missing()))):
            self.add_warning(gap)
        if restored.error:
            self._queue.notes.append(f"the state before could not be restored: {restored.error}")
        elif missing := restored.missing():
            self._queue.notes.append("missing since the process was restored: " + ", ".join(sorted(missing)))
        self._plan_advice(restored)

    def _plan_advice(self, restored: Any, returned: Collection[str] = ()) -> None:
        """`returned` names the missing variables that have been loaded since the restore."""
        from reitos.state.restoring import recompute_risks
        needs_no_plan = {*restored.statements, *returned}
        lost = [name for name in restored.rebuildable() if name not in needs_no_plan]
        partial = losses.variables_of(self._notice).get(losses.PARTIAL, [])
        if restored.left:  # a variable that is not loaded yet may belong to the plan
            return
        try:
            self.advisor = recompute_risks.Advisor(lost, partial, self._link.ask, self._host.ipython)
        except Exception:
            self._notices.log_error("cannot tell whether the missing variables can be recomputed")

    def _finish_advice(self) -> None:
        """Input files are compared when the notice is shown, which may be long after the restore."""
        advisor, self.advisor = self.advisor, None
        if advisor and (advice := advisor.advice()):
            self.restored.remedy = advice
            self._update_notice(loud=False)

    def _set_cause(self, restored: Any) -> None:
        run = self.last_run
        if self._cause == "out-of-memory":
            restored.cause_detail = "out of memory"
        elif self._crashed_at is not None:
            restored.is_native_crash = True
            restored.cause_detail = "in native code"
            if self._crashed_at:
                restored.cause_detail += f", called from {self._crashed_at}"
        elif self._cause:
            restored.cause = self._cause
        elif self.slept is not None:
            restored.how = woken(self.slept)
        elif run and (self.state.follows_stop or run["cause"] not in CAUSES_OF_ANY_CRASH):
            restored.cause = run["cause"]
            if self.state.resuming and restored.cause == "host-lost":  # we know only that no end is recorded
                restored.cause_detail = "or the notebook is still open there"
        if run and self.slept is None:
            restored.saved_at = _saved_at(run)
        if run and run.get("rival") and self.has_resumed():
            restored.notes.append(message("other-branch-saved", version=run["rival"]))

    def _find_unfinished_cell(self, restored: Any, savepoints: SavepointFinder) -> None:
        """Notes the cell that the last kernel was running, as a process that crashed would have."""
        run, saved = self.last_run, self._host.execution_count
        interrupted = run.get("cell") or 0
        last = max(interrupted or run.get("last_cell") or 0, self._last_coalesced)
        self._mark.before = None
        if restored.error:
            return
        if autosave := savepoints.find_unfinished(restored.version):
            first = saved if self._last_coalesced else autosave.count  # for a savepoint of an earlier release
            first = autosave.first_unsaved or first
            self._mark.before = autosave.count, [first], autosave.count, autosave.source
            if last == autosave.count + 1:
                restored.notes.append(message("later-cell-unsaved", count=last))
            elif last > autosave.count:
                restored.notes.append(message("later-cells-unsaved", first=autosave.count + 1, last=last))
            return
        if run.get("cause") in CAUSES_WITHOUT_RECORD and not (interrupted or run.get("last_cell")):
            restored.notes.append(message("later-cells-unknown", count=max(last, saved - 1)))
        if last >= saved:
            self._mark.before = last, [saved], last, ""
        elif interrupted:
            note = message("interrupted-cell-included", count=interrupted)
            if autosave := savepoints.find_interrupted(restored.version):
                note = losses.join([note, " ", autosave.offer(), "."], "")
            restored.notes.append(note)

    def _offer_first_cell(self, savepoints: SavepointFinder) -> None:
        if self.last_run and (autosave := savepoints.find_unfinished(None)):
            self._notice = f"The last kernel ended during its first cell. {autosave.offer()}."
            if first := autosave.first_unsaved:
                self._notice = f"{describe_unsaved(first, autosave.count)}. {autosave.offer()}."
            self._notices.tell(coded("nothing-restored", self._notice))

    def would_hide_state(self, result: Any) -> bool:
        """Whether a cell has only found that the kernel is empty. Saved, it would replace the notebook's
        useful state as `head`."""
        has_saved = self._queue.version or self._queue.seq > self._queue.checked_out
        if has_saved or not (result and isinstance(result.error_in_exec, NameError)):
            return False
        variables = user_names(self._host.namespace, self._host.ipython)
        variables.pop(EDITOR_VARIABLE, None)
        return all(isinstance(value, types.ModuleType) for value in variables.values())

    def _tell_empty(self, savepoints: SavepointFinder) -> None:
        self._notice = "The kernel crashed before any of its state was saved. It starts empty."
        before = self._mark.before
        autosave = before and savepoints.find_offer((before[2], before[2], before[3]), None)
        if before and 0 < before[1][0] < before[2]:
            self._notice += f" {describe_unsaved(before[1][0], before[2])}."
        elif autosave:
            self._notice = "The kernel crashed during its first cell, and starts empty."
        if autosave:
            self._notice += f" {autosave.offer()}."
        self._tell_outcome(Notice(coded("nothing-restored", self._notice), True))

    def _tell_outcome(self, notice: Notice) -> None:
        """Queues the notice of the restore. A cell that has stepped aside withdraws it when it returns."""
        self._notices.pending.append(notice)
        has_failed = self.restored is not None and self.restored.error
        if self.expects_return and not has_failed:
            self._notices.log("this process continues a cell that has stepped aside")
        else:
            self._notices.log(notice.in_full())

    def has_resumed(self) -> bool:
        """Whether the state was loaded after a stop of the kernel, as opposed to a crash or sleep."""
        return self.restored is not None and not self.restored.error and self.state.follows_stop

    def follows_crash(self) -> bool:
        """Whether an interactive kernel has state where plain Jupyter would have restarted it empty."""
        if self.restored is None or self.restored.error or not self.last_run:
            return False
        return self.slept is None and self.restored.cause == "crash"

    def add_warning(self, line: str) -> None:
        """To the notice of the restore, before it is shown."""
        self.restored.notes.insert(0, line)
        self._update_notice(loud=True)

    def _update_notice(self, loud: bool) -> None:
        before, self._notice = self._notice, self.restored.summary()
        for n, notice in enumerate(self._notices.pending):
            if notice.text == before:
                self._notices.pending[n] = Notice(self._notice, loud or notice.loud, self.restored.details())

    def withdraw_notice(self) -> None:
        """The state that it describes is about to be replaced."""
        pending = self._notices.pending
        count = len(pending)
        pending[:] = [notice for notice in pending if notice[0] != self._notice]
        if len(pending) < count:
            secret_values.repeat_notes()  # variables that stay in place are not loaded again
        self._untold = list(self.restored.missing()) if self.restored and len(pending) < count else []

    def report_untold(self) -> None:
        """Names the missing variables of a withdrawn notice. Call it if the state stays after all."""
        if names := self._untold:
            text = message("not-in-savepoint", names=abridged(names))
            self._notices.show(losses.note(text, losses.LOST, names), True)

    def _load(self) -> Any:
        from reitos.state.objects import native_types
        from reitos.state.restoring import creating_statement, image_loader
        version = self._queue.version
        image, self._image = self._image, None
        if image is None:
            why = self._read_error or "the daemon sent no state"
            return Restored(version, error=why if self._link.welcomed else "the daemon does not answer")
        notes: list[str] = []
        try:
            self.before_load.emit(image)
            late = self._load_lazily(image, notes)
            if late:
                report = late.report
            else:
                report = image_loader.load(image[0], self._host.namespace, self._host.ipython, notes,
                                           packs=image[1:], changes=self._changes)
            if self.state.resuming:
                notes += starting_values.follow_notebook(report.ambient, self._host.ipython)
            notes += placement.describe_waiting() + placement.describe_unused_gpu(self._host.namespace)
            restored = Restored(version, report, notes)
            restored.native = native_types.held_by(report)
            restored.statements = creating_statement.for_connections(restored.missing(),
                                                                     self._host.namespace.get("_ih", ()))
            if late:
                restored.left, late.made = late.left, self._on_loaded
            if self._looked is not None:
                restored.doubt(self._looked)
            self._keep_unloaded(restored, report)
            return restored
        except BaseException as error:
            self._notices.log_error("the state is not restored")
            return Restored(version, error=text_of(error))
        finally:
            close_all(image)

    def _keep_unloaded(self, restored: Any, report: Any) -> None:
        self.unloaded.adopt(restored.version, report)
        if (saved_by := report.ambient.get("python", PYTHON)) != PYTHON:
            restored.notes.append(message("saved-by-other-python", saved=saved_by, here=PYTHON))
        if kept := {name: why for name, why in self.unloaded.reasons().items() if name.isidentifier()}:
            restored.report.update({name: ("missing", why) for name, why in kept.items()})
            restored.notes.append(message("variables-still-saved", names=abridged(list(kept))))

    # ---- lazy loading of a large state (late.py) ----

    def _load_lazily(self, image: list[int], notes: list[str]) -> Any:
        """Returns a Late that has started, or None if the state is small."""
        held = _state.late(image[0], self._host.namespace, tuple(image[1:]), self._changes.buffers,
                           self._lazy_objects_min)
        if held is None:
            return None
        late = Late(held, self._host.ipython, self._changes)
        try:
            late.begin(notes)
        except BaseException:
            late.close()
            raise
        return late

    def load_slice(self) -> None:
        """Loads some variables if the kernel is idle, and schedules the next slice."""
        late = self._changes.late
        if late is None:
            return
        pause = SLICE_PAUSE_S
        if not self._cells.busy and self._saver.due is None:
            with shielded():
                try:
                    late.some()
                except BaseException:
                    self._notices.log_error("cannot load part of the restored state")
                    pause = ERROR_PAUSE_S
        self._loop.call_later(pause, self.load_slice)

    def _on_loaded(self, name: str, value: Any, why: str | None) -> None:
        notes = [coded("variable-inexact", note) for note in load_notes.take_notes()]
        if why is None:
            self._cells.watch.restored(name, value)
        elif shown(name):
            why = why.removeprefix(f"{name}: ")
            self.unloaded.add(self.restored.version, name, why, self.restored.report, self._host.namespace)
            text = message("variable-missing", name=name, why=why)
            notes.append(losses.note(text, losses.LOST, [name]))
            self._queue.notes.append(f"missing since the process was restored: {name}")
        for text in notes:
            if self._cells.busy:
                self._notices.show(text, False)
            else:
                self._notices.tell(text)

    # ---- variables that are missing ----

    def load_kept(self, code: str) -> None:
        """Before a cell: tries again what a restore could not load."""
        try:
            loaded = self.unloaded.before_cell(code)
        except Exception:
            self._notices.log_error("cannot load the variables that a restore left out")
            return
        if loaded and self.advisor:  # while the report still says why they were missing
            self._plan_advice(self.restored, loaded)
            self._finish_advice()
        for name in filter(self._host.namespace.__contains__, loaded):
            self._cells.watch.restored(name, self._host.namespace[name])
            if self.restored is not None:
                self.restored.report[name] = "exact", None
        placement.before_cell(self._host, self._changes, self._notices, code)

    def on_recomputed(self, names: list[str], cells: list[int], verdicts: dict[str, str]) -> None:
        for name in names:
            if self.restored is not None and name in self.restored.report:
                self.restored.report[name] = "recomputed-" + verdicts[name], None
            self._queue.notes.append(f"{name} was recomputed ({verdicts[name]}) by the cells {cells}")

    def explain_name_error(self, name: str | None) -> None:
        """The variable may be in the state of an earlier run of this notebook's kernel."""
        late = self._changes.late
        if late is not None and name in late.left:
            late.all()  # it was accessed in a way that lazy loading does not foresee
            self._notices.show(message("variable-late", name=name), True)
            return
        if self._saver.writing_large():
            return  # the hint is not worth the wait
        with contextlib.suppress(Refusal, Closed):
            log = self._saver.ask("log", limit=1)[0]
            tips = {v for branch, v in log["branches"].items() if branch != log["branch"]}
            tips.update(v for tag, v in log["tags"].items() if tag == DECLINED_TAG)
            for version in sorted(tips, reverse=True)[:BRANCHES_MAX]:
                if any(entry["name"] == name for entry in self._saver.ask("show", version=version)[0]["names"]):
                    self._notices.show(message("variable-in-other-run", name=name, version=version), False)
                    return
        with contextlib.suppress(Closed):
            if offer := other_histories.offer_variable(self._saver.ask, name):
                self._notices.show(offer, False)
