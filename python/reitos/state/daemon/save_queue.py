"""Saves that were captured and are not durable yet, and the daemon's answers to them.

The last save may be a *deferred* savepoint: it is complete in memory that the daemon shares, and is not being
written. Anything that depends on it has it written first, and it then waits for its answer like any other save.
The daemon also writes it without being asked, when this process dies, the connection ends or the disk is
getting full. If the daemon is killed, it fails after the reconnection.

The next savepoint can be its *successor*, which has the same number and base. The daemon holds both, until
end_replacement() chooses one. If the choice comes too late or never, the daemon writes the deferred savepoint.
"""

from __future__ import annotations

import functools
import math
import os
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from reitos.resources.cgroup import memory_limit
from reitos.state.common.event import Event
from reitos.state.common.notices import Notices
from reitos.state.common.record import GAP_MARK
from reitos.state.daemon import sender
from reitos.state.daemon.channel import Closed, Descriptor, sealed_json
from reitos.state.daemon.link import PAUSE_S, WELCOME_S, Link
from reitos.wording.messages import message, reason_of

UNREACHABLE = "the daemon was unreachable"
HANDOVER_S = 60
CAPACITY_WAIT_S = 30  # for a daemon that does not keep up
INTERRUPT_POLL_S = 1  # during that wait
WAITING_MAX = 64  # saves
MEMORY_SHARE = 0.05  # of the memory limit, for the images of waiting saves
SMALL_BYTES = 64 << 20  # a larger image is not kept once the daemon has it
FAILURES_MAX = 100
NOTES_MAX = 20  # sentences in a record


class Stream(NamedTuple):
    size: int  # in bytes, at most
    in_background: bool
    is_shared: bool  # the daemon reads it from the staging area


class Save:
    """A version that the daemon has not confirmed. It owns the descriptors of its record and image.

    base: the save that it is a delta of; 0 for the restored state, None if it is complete.
    covered: all variables were compared.
    stream: what the image refers to. It is then of use only on the connection that carried that.
    """

    def __init__(self, seq: int, base: int | None, covered: bool, cell: Any, notes: list[str], record: int,
                 image: int, stream: Stream | None) -> None:
        self.streamed, self.can_resend = stream is not None, stream is None
        self.in_background = stream is not None and stream.in_background
        self.seq, self.base, self.covered, self.cell, self.notes = seq, base, covered, cell, notes
        self.captured_at = time.monotonic()
        self.files = Descriptor(record), Descriptor(image)
        self.image_bytes = os.fstat(image).st_size
        self.bytes = self.image_bytes + (stream.size if stream else 0)

    def close(self) -> None:
        self.can_resend = False
        for file in self.files:
            file.close()


class SaveQueue:
    """Sends saves in order, again after a reconnection, and records which version is durable."""

    def __init__(self, link: Link, notices: Notices) -> None:
        self._link: Any = link
        self._notices = notices
        self.seq = 0  # of the last save
        self.waiting: dict[int, Save] = {}  # by seq, oldest first
        self.deferred: Save | None = None  # it follows those that are waiting
        self.is_replacing = False  # between begin_replacement() and end_replacement()
        self.successor: Save | None = None  # during that time, once it is complete
        self.free_bytes: float = math.inf  # for further saves, when the last one became durable
        self.saved_bytes = 0, 0  # that the daemon has received for the last two durable saves
        self.version: int | None = None  # the last durable one
        self.durable_cell: int | None = None  # the last cell whose changes are all durable
        self.alone = False  # no other node had a replica of the version when it was saved
        self.checked_out = 0  # seq of the last checkout, until a later save is durable
        self.after_autosave = False  # the last save was one, so the variables are not those of `version`
        self.failures: list[tuple[int, str]] = []  # (execution count, reason)
        self.complaint: str | None = None  # why saves fail; the user has been told
        self.unread_failure: str | None = None  # the same, before the main thread has read it; see health.py
        self.loss_reason = UNREACHABLE  # of a save that is lost with the daemon
        self.notes: list[str] = []  # for the next record
        self.dropped: Event[[]] = Event()  # the next save must be complete
        self.failed: Event[int, str, str | None] = Event()  # (cell, reason, code), before `complaint` changes
        self.can_retry: Event[[]] = Event()  # the daemon is back after a failure
        self.became_durable: Event[int, int] = Event()  # (seq, last cell that it has whole)
        self.write_started: Event[Save] = Event()  # it has entered `waiting`
        self.written: Event[Save] = Event()  # it is durable
        self.outcome: Event[Save, bool] = Event()  # whether it is stored; from any thread, and perhaps repeated

    @functools.cached_property
    def capacity(self) -> float:
        """Bytes of waiting images."""
        return memory_limit() * MEMORY_SHARE

    def is_durable(self) -> bool:
        """Whether `version` exists and has all that was captured. A subshell may call this."""
        if not self.version or self.complaint or self.deferred:
            return False
        return all(save.cell.coalesced for save in list(self.waiting.values()))

    def take_notes(self) -> list[str]:
        notes, self.notes = self.notes, []
        return notes

    def add(self, cell: Any, notes: list[str], record: dict[str, Any], image: int, whole: bool,
            covered: bool, stream: Stream | None = None) -> Save:
        """Takes ownership of `image`."""
        if self.is_replacing:
            return self._add_successor(Save(self.seq, self.seq - 1, covered, cell, notes, sealed_json(record),
                                            image, stream))
        self.write_deferred()
        sealed = sealed_json(record)
        base, self.seq = None if whole else self.seq, self.seq + 1
        self.after_autosave = cell.autosave
        save = Save(self.seq, base, covered, cell, notes, sealed, image, stream)
        if stream is not None and stream.is_shared:
            self.deferred = save
            self._transmit(save)
            save.close()
            if whole or not cell.may_defer or not self._link.welcomed:
                self.write_deferred()
        else:
            self._await_answer(save)
            self._transmit(save)
        self._link.reach()
        return save

    def _add_successor(self, save: Save) -> Save:
        self.successor = save
        if save.streamed:
            self._transmit(save)
        save.close()
        return save

    def begin_replacement(self) -> bool:
        """Returns whether the next save is the deferred savepoint's successor. Changes.withdraw() follows."""
        self.is_replacing = self.deferred is not None and sender.begin_replacement()
        return self.is_replacing

    def end_replacement(self, is_accepted: bool) -> bool:
        """Returns whether the successor has taken the deferred savepoint's place. If not, that is written."""
        successor, self.successor = self.successor, None
        self.is_replacing = False
        is_replaced = sender.end_replacement(is_accepted and successor is not None and self._link.welcomed)
        if successor is None or not is_replaced:
            self.write_deferred()
            self.dropped.emit()
            return False
        self.deferred = successor
        if not successor.cell.may_defer:
            self.write_deferred()
        return True

    def unconfirmed(self) -> list[Save]:
        """Returns the waiting saves and the deferred one, oldest first. For any thread."""
        deferred = self.deferred
        return [*self.waiting.copy().values(), *([deferred] if deferred else [])]

    def _await_answer(self, save: Save) -> None:
        self.waiting[save.seq] = save
        self.write_started.emit(save)

    def write_deferred(self) -> None:
        """Makes the daemon write the deferred savepoint, if there is one. Does not wait."""
        save, self.deferred = self.deferred, None
        if save is not None:
            sender.write_deferred()
            self._await_answer(save)

    def withdraw_deferred(self) -> bool:
        """Returns whether a deferred savepoint was taken back. Changes.withdraw() must then follow."""
        save = self.deferred
        if save is None or not sender.withdraw_deferred():
            self.write_deferred()
            return False
        assert save.seq == self.seq and save.base == self.seq - 1
        self.deferred = None
        self.seq -= 1
        return True

    def review_deferred(self) -> None:
        """Notices that the daemon or another thread has started to write the deferred savepoint."""
        if self.deferred is not None and not sender.is_parked():
            self.write_deferred()

    def _transmit(self, save: Save) -> None:
        if not self._link.welcomed:
            return  # it is sent after the next welcome
        if not all(file.ours() for file in save.files):
            self.drop(save.seq, message("save-closed-by-code"))
            return
        request = {"op": "save", "seq": save.seq, "covered": save.covered, "streamed": save.streamed}
        if save.cell.autosave or save.cell.autosave_names:
            request.update(autosave=save.cell.autosave, autosaves=save.cell.autosave_names)
        if save.cell.timeline_name:
            request["timeline"] = save.cell.timeline_name
        if save.cell.undo_log:
            request["undo_log"] = save.cell.undo_log
        if save.cell.drops_timeline:
            request["script"] = True
        if save.cell.unchanged:
            request["unchanged"] = True
        if save is self.deferred or save is self.successor:
            request.update(size=save.bytes, replaces=save is self.successor)
        if save.base is not None:
            request["base"] = save.base
        self.send(request, [file.fd for file in save.files])
        if save.image_bytes > SMALL_BYTES and self._link.welcomed:
            save.close()  # a running cell would not read the confirmation

    def send(self, message: dict[str, Any], files: list[int] | None = None) -> None:
        """Sends a message if the daemon is connected."""
        if self._link.welcomed:
            try:
                self._link.channel.send(message, files or ())
            except (Closed, OSError) as error:
                self._link.lose(error)

    def move_to(self, version: int) -> None:
        """After a checkout: the next save is a delta of `version`."""
        self.write_deferred()
        self.seq += 1
        self.version, self.checked_out, self.durable_cell = version or None, self.seq, None
        self.after_autosave = False
        self.send({"op": "at", "version": version, "seq": self.seq})

    def catch_up(self) -> None:
        """For a running cell, during which the loop neither reads the daemon's answers nor reconnects."""
        link = self._link
        self.review_deferred()
        link.take_in()
        was_lost = link.channel is None
        if was_lost and link.reach() and link.channel.wait(WELCOME_S):
            link.take_in()

    def wait_until_durable(self, seq: int, seconds: float) -> bool:
        """Returns whether the save is durable or has failed."""
        if seq == self.seq:
            self.write_deferred()
        deadline = time.monotonic() + seconds
        while seq in self.waiting:
            if not self._link.reach() or not self._link.channel.wait(deadline - time.monotonic()):
                return False
            self._link.take_in()
        return True

    def flush(self, seconds: float) -> bool:
        """wait_until_durable() for the last save, also while the store passes from one process to another."""
        for _ in range(round(HANDOVER_S / PAUSE_S)):
            if self.wait_until_durable(self.seq, seconds):
                return True
            if self._link.channel is not None or self._link.refused:  # connected: the save itself timed out
                break
            time.sleep(PAUSE_S)
        return False

    def wait_for_capacity(self, extra: int = 0, is_interrupted: Callable[[], bool] = bool) -> bool:
        """Waits until one more save fits, or drops the oldest while there is no daemon.

        extra: bytes allowed beyond the limit, so that a small or final save need not wait for a large one.
        """
        deadline, link = time.monotonic() + CAPACITY_WAIT_S, self._link
        while self.waiting and (len(self.waiting) >= WAITING_MAX
                                or self.waiting_bytes() >= self.capacity + extra):
            if not link.welcomed:
                self.drop(next(iter(self.waiting)), self.loss_reason)
                continue
            try:
                if link.stalled:
                    return False
                if not link.channel.wait(min(deadline - time.monotonic(), INTERRUPT_POLL_S)):
                    link.stalled = time.monotonic() >= deadline
                    if link.stalled or is_interrupted():
                        return False
            except Closed as error:
                link.lose(reason_of(error))
                continue
            link.take_in()
        return True

    def waiting_bytes(self) -> int:
        return sum(save.image_bytes for save in self.waiting.values())

    def has_background_save(self) -> bool:
        return any(save.in_background for save in self.waiting.values())

    def drop(self, seq: int, why: str, code: str | None = None) -> None:
        """A save has failed, and so have those based on it. The next one is complete."""
        self.write_deferred()
        newer_notes = self.take_notes()
        save = self.waiting.get(seq)
        if save is not None and save.in_background and code is None:
            why = sender.failure() or why
        while save is not None:
            self.waiting.pop(save.seq).close()
            self.notes += save.notes
            self.outcome.emit(save, False)
            self.record_failure(save.cell, why, code)
            save = next((other for other in self.waiting.values() if other.base == save.seq), None)
        self.notes += newer_notes
        self.dropped.emit()

    def record_failure(self, cell: Any, why: str, code: str | None = None) -> None:
        self.failed.emit(cell.count, why, code)
        self.complaint = why
        self.failures = [*self.failures[1 - FAILURES_MAX:], (cell.count, why)]
        self.notes = [*self.notes[1 - NOTES_MAX:], f"the state after [{cell.count}]{GAP_MARK}{why}"]

    def close_files(self) -> None:
        for save in self.waiting.values():
            save.close()

    # ---- messages from the daemon ----

    def on_welcome(self, message: dict[str, Any]) -> None:
        self.write_deferred()
        self.unread_failure = None
        received = message.get("seq") or 0
        if received < self.checked_out:  # a new daemon, which has not heard of the checkout
            self._link.channel.send({"op": "at", "version": self.version or 0, "seq": self.checked_out})
        else:
            self.version = message.get("head")
            if received != self.checked_out:
                self.checked_out = 0
        for save in list(self.waiting.values()):
            if save.seq <= received:
                self._finish(save.seq)
            elif not save.can_resend:
                self.drop(save.seq, self.loss_reason)
            elif save.seq in self.waiting:  # not dropped with its base
                self._transmit(save)
        if self.complaint:
            self.can_retry.emit()

    def on_saved(self, message: dict[str, Any]) -> None:
        self.complaint, self.checked_out = None, 0
        self.unread_failure = None
        self.free_bytes = message.get("free", math.inf)
        self.saved_bytes = self.saved_bytes[1], message.get("bytes", 0)
        if not self.waiting[message["seq"]].cell.autosave:
            self.version, self.alone = message.get("version"), message.get("alone", False)
        self._finish(message["seq"])

    def on_refused(self) -> None:
        self.close_files()
        self.waiting.clear()
        self.deferred = None
        self.complaint = self._link.refused
        self._notices.tell(message("saving-stopped", why=self.complaint), True)

    def _finish(self, seq: int) -> None:
        save = self.waiting.pop(seq)
        save.close()
        if not save.cell.coalesced and not save.cell.autosave:
            self.durable_cell = save.cell.count - (not save.cell.done)
            self.became_durable.emit(seq, self.durable_cell)
        self.outcome.emit(save, True)
        self.written.emit(save)
