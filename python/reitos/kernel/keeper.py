"""The engine that saves and restores the state of one process, whichever Host it runs in.

The Keeper creates the parts that do the work, and passes each one the earlier parts that it needs. No part
refers to the Keeper; it notifies later parts through events (state/common/event.py).

A script or a guest uses the methods and properties below, and `host`, `notices`, `files` and `carrier`.
scripts/lint/layers.py rejects their use of any other part. Methods are for the main thread. A failed save
raises nothing, and leaves its reason in `store_error`.
"""

from __future__ import annotations

import os
import sys
import time
from typing import TYPE_CHECKING, Any, cast

from reitos.autosave.files import imports
from reitos.autosave.files.activity import FileActivity
from reitos.autosave.records.command import Command
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline.execution import Execution
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.autosave.service import Autosaver
from reitos.kernel.final_save import FinalSave, StopTerms
from reitos.resources import known_keys
from reitos.state.common import departure
from reitos.state.common.event_loop import runs_on
from reitos.state.common.host import CellInfo, Host
from reitos.state.common.mark import Mark
from reitos.state.common.names import cell_sources
from reitos.state.common.notices import Notices
from reitos.state.common.record import Cell
from reitos.state.common.restored import missing_of
from reitos.state.daemon.channel import close_all, memory_file, read_json
from reitos.state.daemon.link import Link
from reitos.state.daemon.save_queue import HANDOVER_S, SaveQueue
from reitos.state.restoring.checkout import Checkout
from reitos.state.restoring.notebook_cells import NotebookCells
from reitos.state.restoring.recovery import Recovery
from reitos.state.saving.background_check import BackgroundCheck
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.files.checks.evidence import Gather
    from reitos.autosave.planning.report import Preview
    from reitos.carry.service import Carrier


class Keeper:
    """`path` is the store's socket, and `log` a descriptor. With `restore`, the process replaces another."""

    def __init__(self, host: Host, path: str, restore: bool, log: int) -> None:
        self.host = host
        self.loop = host.loop
        self.kernel = os.environ.get("REITOS_KERNEL_ID", "")
        self.process = os.urandom(16).hex()
        self.lineage: str | None = None
        self.notices = Notices(host, log)
        data = os.path.dirname(os.path.dirname(path))
        departure.own_prefixes.append(os.path.join(os.path.realpath(data), ""))
        self.link = Link(path, self.loop, self.hello, self.hear, self.notices.log)
        self.changes = Changes(host.namespace, os.environ.pop("REITOS_STATE_PAGES", "") != "off")
        self.mark = Mark(os.environ.pop("REITOS_BEGAN", ""), restore)
        self.queue = SaveQueue(self.link, self.notices)
        self.cells = CellTracker(host, self.mark)
        self.saver = Saver(host, self.link, self.queue, self.changes, self.cells, self.mark, self.notices)
        self.background = BackgroundCheck(self.loop, self.link, self.queue, self.changes, self.cells,
                                          self.notices, self.saver)
        self.recovery = Recovery(host, self.link, self.queue, self.changes, self.cells, self.mark, self.notices,
                                 self.saver, restore)
        self.checkout = Checkout(host, self.link, self.queue, self.changes, self.cells, self.saver,
                                 self.background, self.recovery)
        self.notebook = NotebookCells(self.link)
        known_keys.folder = f"{os.path.dirname(os.path.dirname(self.link.path))}/keys"
        known_keys.read_sources = lambda: [*cell_sources(host.namespace), *self.notebook.read_sources()]
        self.autosave = Autosaver(host, self.link, self.queue, self.changes, self.cells, self.notices,
                                  self.saver, self.recovery, self.checkout, self.notebook)
        self.final_save = FinalSave(host, self.cells, self.notices, self.saver, self.autosave, self.changes)
        self.autosave.write_terms.job_end = lambda: self.stop_terms.job_end
        self.files = self.autosave.savepoints.files  # the undo log of the files that a cell writes
        imports.install()
        self.carrier: Carrier | None = None  # with a mirror
        self.may_carry = True  # false if its files travel with GPU jobs

    def on_loop(self) -> bool:
        """Returns whether the caller runs on the host's main loop."""
        return runs_on(self.loop)

    def status(self) -> dict[str, Any]:
        """Returns what `%reitos status` reports about saving."""
        if self.on_loop():
            self.link.take_in()
        queue = self.queue
        return {"lineage": self.lineage, "version": self.version, "connected": self.link.welcomed,
                "under_way": [(s.cell.count, s.bytes) for s in queue.waiting.values() if not s.cell.coalesced],
                "durable_cell": queue.durable_cell,
                "unsaved": list(queue.failures), "complaint": queue.complaint, "off": self.saver.off,
                "covered": self.saver.covered, "alone": queue.alone, "missing": missing_of(self.changes.report)}

    # ---- the store ----

    @property
    def version(self) -> int | None:
        """The last durable version."""
        return self.queue.version

    @property
    def is_connected(self) -> bool:
        """Whether the store has welcomed this process."""
        return bool(self.link.welcomed)

    @property
    def is_mirrored(self) -> bool:
        """Whether the store copies versions to a mirror."""
        return self.recovery.mirror.is_used

    @property
    def is_off(self) -> bool:
        """Whether saving is turned off."""
        return self.saver.off

    @property
    def is_forked(self) -> bool:
        """Whether this process is a forked child of the one that saves."""
        return not self.link.mine()

    @property
    def has_sent(self) -> bool:
        """Whether this process has sent any save."""
        return bool(self.queue.seq)

    @property
    def is_storing(self) -> bool:
        """Whether a save has been sent, and is not durable yet."""
        return bool(self.queue.waiting)

    @property
    def store_error(self) -> str | None:
        """Why saves are failing, if they are."""
        return self.queue.complaint

    def identify(self, kernel_id: str, data: str) -> None:
        """Sets what a shim would supply: the kernel's ID and the data folder. Call it before connect()."""
        self.kernel = kernel_id
        self.saver.streaming.spill_folder = f"{data}/run"

    def connect(self, seconds: float = HANDOVER_S) -> None:
        """Waits for the store's welcome. Raises Closed."""
        self.link.arrive(time.monotonic() + seconds)

    def check_store(self) -> None:
        """Starts to watch the health of saving, and waits until the store has tried a write."""
        self.saver.health.start()
        self.saver.health.await_probe()

    def name_store_loss(self, reason: str) -> None:
        """Sets the reason that is given for saves that are lost with the store's process."""
        self.queue.loss_reason = reason

    def note_store_death(self) -> None:
        """Reports the saves that a killed store's process has taken with it. For any thread."""
        self.saver.health.review_saves(has_store_died=True)

    def poll(self) -> None:
        """Handles the messages that the store has sent."""
        self.link.take_in()

    def ask(self, what: str, **arguments: Any) -> tuple[dict[str, Any], list[int]]:
        """Returns the store's answer and its descriptors. Raises Refusal or Closed."""
        return self.saver.ask(what, **arguments)

    def ask_about_stored(self, what: str, **arguments: Any) -> tuple[dict[str, Any], list[int]]:
        """Returns what ask() does, but leaves a deferred savepoint in memory, and out of the answer."""
        if self.queue.deferred is None:
            return self.ask(what, **arguments)
        return self.link.ask(what, **arguments)

    def flush(self, seconds: float) -> bool:
        """Waits for the store's answers to all saves. Returns whether they came in time."""
        return self.queue.flush(seconds)

    def await_last_save(self, seconds: float) -> None:
        """Waits until the last save is durable, for at most `seconds`."""
        self.queue.wait_until_durable(self.queue.seq, seconds)

    def detach_child(self) -> None:
        """Closes the descriptors that a forked child has inherited."""
        if self.link.channel is not None:
            self.link.channel.close()
        self.queue.close_files()

    def require_carrier(self) -> Carrier:
        """Returns `carrier`, for a caller that knows that the run's files go to a mirror."""
        assert self.carrier is not None
        return self.carrier

    # ---- the running cell ----

    @property
    def interval(self) -> float:
        """The seconds between savepoints, or 0 if there are none."""
        return self.autosave.interval

    @property
    def running_cell(self) -> RunningCell | None:
        """The cell that is taking savepoints, if any."""
        return self.autosave.running

    @property
    def execution(self) -> Execution | None:
        """The record of the running cell's savepoints."""
        return self.autosave.savepoints.running

    @property
    def continue_error(self) -> str | None:
        """Why the running cell cannot continue from its savepoint, if it cannot."""
        return self.autosave.failure

    @property
    def cell_began(self) -> tuple[float, float] | None:
        """time.time() and time.monotonic() at the start of the running or last cell."""
        return self.cells.began

    @property
    def file_activity(self) -> FileActivity:
        """The process's record of the files that cells use."""
        recorder = self.cells.watch.files
        assert recorder is not None  # Autosaver has created it
        return cast(FileActivity, recorder.activity)

    def _note_cell_start(self, source: str) -> None:
        self.cells.source = source
        self.cells.began = time.time(), time.monotonic()
        self.cells.busy = True

    def begin_script(self, source: str, savepoint: Autosave | None, rebuilds_because: str = "") -> None:
        """Starts the only cell of a script, and loads `savepoint`. A failure sets `continue_error`."""
        if savepoint:
            self.autosave.arm(savepoint, Command(source=source, rebuilds_because=rebuilds_because))
        self._note_cell_start(source)
        self.autosave.install()
        self.autosave.on_cell_start(CellInfo(source))

    def preview_script(self, source: str, savepoint: Autosave) -> Preview:
        """Returns the plan with which begin_script() would continue, in place of that call."""
        self._note_cell_start(source)
        self.autosave.install()
        why = savepoint.gaps.why if savepoint.gaps else ""
        if savepoint.resize:
            why = message("ranks-differ")
        return self.autosave.make_preview(savepoint, Command(source=source, dry_run=True, rebuilds_because=why))

    def watch_script(self) -> None:
        """Starts to record the script's effects, and to save on SIGTERM. Call it just before the code runs."""
        self.cells.start_watching(CellInfo(self.cells.source))
        self.final_save.install()

    def end_script(self, is_finished: bool) -> None:
        """Ends the cell that begin_script() has started, if it has started one."""
        self.autosave.end_cell(is_finished)

    @property
    def gather(self) -> Gather:
        """What exchanges texts with the other ranks of the job, if there are any."""
        return self.autosave.savepoints.gather

    def share_undo(self, ranks: Any) -> None:
        """Makes this process check and return files together with the other ranks of its job."""
        self.files.ranks = ranks
        self.autosave.savepoints.gather = ranks.gather

    @property
    def stop_terms(self) -> StopTerms:
        """What decides how long a stop may take."""
        return self.final_save.terms

    def catch_sigterm(self) -> None:
        """Installs the handler of SIGTERM again, in case a library has removed it."""
        self.final_save.catch_sigterm()

    def request_stop(self) -> None:
        """Saves and exits as if another process had sent SIGTERM."""
        self.final_save.request()

    def is_stopping(self) -> bool:
        """Returns whether SIGTERM has arrived, or request_stop() was called."""
        return self.final_save.is_requested()

    # ---- the last version of a run ----

    @property
    def last_saved_cell(self) -> Cell | None:
        """The record of the last cell that was saved."""
        return cast("Cell | None", self.saver.last)

    def save_record(self, record: Cell) -> None:
        """Saves a version without variables or files."""
        self.saver.save_nothing(record)

    def save_files(self, record: Cell) -> None:
        """Saves a version with the carried files and no variables. The process is about to end."""
        self.saver.streaming.is_final = True
        image = memory_file("state")
        self.changes.forget()
        self.changes.save(dict(self.require_carrier().capture()), {}, image, None, None, None)
        self.saver.send(record, image, True, None, time.monotonic())

    def save_all(self, record: Cell) -> None:
        """Saves a version for which every variable is compared."""
        self.saver.state.note_code(None)
        self.saver.save(record)

    # ---- callbacks of the link ----

    def hello(self) -> dict[str, Any]:
        """Returns the first message of a connection."""
        version = ".".join(map(str, sys.version_info[:3]))
        return {"op": "hello", "kernel": self.kernel, "process": self.process, "pid": os.getpid(),
                **self.recovery.state.request(),
                "head": self.version or 0, "python": version,
                "abi": sys.implementation.cache_tag, "format": 1, "fallback": True,
                "guest": self.host.is_guest}

    def _follow_disks(self, welcome: dict[str, Any]) -> None:
        files = self.files
        setting = os.environ.get("REITOS_MIRROR_FILES")
        is_wanted = setting == "on" or not welcome.get("home_mirror")  # nobody has asked for that one
        if welcome.get("mirror") and is_wanted and self.may_carry and self.carrier is None:
            from reitos.carry.service import Carrier
            self.carrier = Carrier(self.host, self.queue, self.cells, self.notices, self.recovery, files,
                                   sends_files=setting != "off")
            self.saver.capture_files = self.carrier.capture
        if welcome.get("container_layer") and self.may_carry:
            from reitos.state.daemon import container_layer
            container_layer.warn_once(self.notices, files.data)

    def hear(self, message: dict[str, Any], files: list[int]) -> None:
        """Passes a message of the store to the parts that it concerns, and closes its descriptors."""
        op, seq = message.get("op"), message.get("seq")
        self.queue.review_deferred()
        if op == "welcome":
            self.lineage = message.get("lineage")
            self.saver.on_welcome(message)
            self.autosave.on_welcome(message)
            self.files.lineage = self.lineage or "unnamed"
            self._follow_disks(message)
            self.recovery.on_welcome(message, files)
            self.queue.on_welcome(message)
            self.saver.health.on_welcome(message)
        elif op == "probed":
            self.saver.health.on_probed(message.get("reason"))
        elif op == "refused":
            self.queue.on_refused()
        elif op == "saved" and seq in self.queue.waiting:
            self.recovery.on_saved()
            self.queue.on_saved(message)
        elif op == "referenced" and files:
            self.saver.model_files.on_referenced(read_json(files.pop()))
        elif op == "flush":
            self.saver.on_flush_request()
        elif op == "failed" and seq in self.queue.waiting:
            self.queue.drop(seq, message.get("reason", ""), message.get("code"))
        elif op == "mirror":
            self.recovery.mirror.on_status(message)
        elif op == "mirror_overdue":
            self.saver.health.mirror_lag.on_overdue(message)
        elif op == "mirror_caught_up":
            self.saver.health.mirror_lag.on_caught_up()
        elif op == "space":
            self.saver.oversized.on_space(message["free"])
        elif op == "notice":
            self.saver.oversized.on_notice(message["text"], message.get("code"))
        elif op == "mismatch":
            self.recovery.on_mismatch(message)
        elif op == "rewritten":  # a name was erased from the versions
            self.changes.forget()
        close_all(files)
