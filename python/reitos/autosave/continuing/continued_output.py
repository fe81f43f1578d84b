"""Gives a continued cell one output: a line that says what happened, the log up to its savepoint, the rest."""

from __future__ import annotations

import json
import os
import time
from typing import Any

from reitos import _state
from reitos.autosave.continuing.repeated_requests import RepeatedRequests
from reitos.autosave.frames import displays
from reitos.autosave.frames.transcript import Transcript, display_id_of, widget_of
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.state.common import deviations, late_checks
from reitos.state.common.host import Host
from reitos.state.common.notices import Notice, Notices
from reitos.wording import details, losses
from reitos.wording.losses import code_of
from reitos.wording.messages import message

AUTOMATIC = "reitos_automatic"  # in a request's metadata; see src/kernels/shim/kernel_continue.c
IN_PLACE = "reitos_in_place"  # likewise, from the JupyterLab extension
SUSPENDED = "reitos_suspended"  # likewise; see src/kernels/shim/suspended.h
VISIBLE_LINES = 40  # a new value, an edit or a change that has no effect must not be folded away
ROUTINE_CODES = {"configuration-changed"}  # a cell that has stepped aside goes on as if it had not


def read_preemption_ticket(metadata: dict[str, Any]) -> dict[str, Any]:
    """Returns the ticket of a request whose cell has stepped aside, or an empty dictionary."""
    ticket = metadata.get(SUSPENDED)
    return ticket if isinstance(ticket, dict) and "preemptions" in ticket else {}


def _end_line(line: str, sentences: list[str]) -> str:
    return losses.join([line, *sentences], " ") if sentences else line


class ContinuedOutput:
    """For one run, on the main thread. A script has no transcript."""

    def __init__(self, host: Host, notices: Notices, transcript: Transcript | None,
                 metadata: dict[str, Any], source_note: str) -> None:
        self.requests = RepeatedRequests()
        self._notices = notices
        self._source_note = source_note
        self._transcript, self._metadata = transcript, metadata
        self._updates = displays.FirstUpdates()
        self._report: list[str] = []  # the lines about an automatic continuation
        self._heading: list[str] = []  # the lines about one that JupyterLab has requested
        self._report_id = os.urandom(8).hex()
        self._clears = 0  # when that was shown
        self._stop_filtering = host.filter_displays(self._updates)
        deviations.clear()
        if transcript:
            details.recent.clear()  # those of earlier cells

    def _is_in_place(self, autosave: Autosave) -> bool:
        """A command in another cell leaves the earlier output where it is, and so does a move to a job."""
        metadata = self._metadata
        if metadata.get(SUSPENDED, {}).get("has_just_stopped"):
            return False
        is_same_cell = bool(autosave.cell_id) and metadata.get("cellId") == autosave.cell_id
        return is_same_cell or AUTOMATIC in metadata or IN_PLACE in metadata

    def begin(self, autosave: Autosave, saved: bytes | None, notes: list[str]) -> None:
        """`saved`: from Transcript.capture(), which older savepoints lack."""
        transcript, outputs = self._transcript, json.loads(saved or "[]")
        has_stepped_aside = bool(read_preemption_ticket(self._metadata))
        has_dead_widgets = has_stepped_aside and any(map(widget_of, outputs))
        if transcript and saved and (has_dead_widgets or self._is_in_place(autosave)):
            transcript.publish("clear_output", {"wait": False})
            self._announce(autosave, notes)
            with displays.guarded(self._notices):
                outputs = displays.with_new_bars(outputs)
            transcript.replay(outputs)
            self._updates.mark_shown(map(display_id_of, outputs))
            return
        self._announce(autosave, notes)
        if transcript:
            transcript.adopt(outputs)
        if has_stepped_aside:
            self._updates.mark_shown(map(display_id_of, outputs))

    def _announce(self, autosave: Autosave, notes: list[str]) -> None:
        inexact = deviations.listed()
        deviations.show_later_ones(lambda sentence: self._notices.show(sentence, False))
        if read_preemption_ticket(self._metadata):  # the shim shows that
            if notes := [note for note in inexact + notes if code_of(note) not in ROUTINE_CODES]:
                self._notices.show(losses.join(notes), False, visible_lines=VISIBLE_LINES)
            return
        if "rebuilding" in map(code_of, notes):  # its output may have looked like that of a new start
            inexact.insert(0, message("set-up-ran-again"))
        crash = self._metadata.get(AUTOMATIC)
        if not crash or not self._transcript:
            line = message("continuing", count=autosave.count, savepoint=autosave.describe())
            if code_of(autosave.where) == "place-at":
                line = message("continuing-at", place=autosave.where, time=autosave.time)
            elif IN_PLACE in self._metadata:  # the cell has a new number
                line = message("continuing-in-place", savepoint=autosave.describe())
            text = losses.join([_end_line(line, inexact), *notes, self._source_note])
            if IN_PLACE in self._metadata and self._transcript:
                self._heading = [text]
                self._publish_heading("display_data")
            else:
                self._notices.show(text, False, visible_lines=VISIBLE_LINES)
            return
        when = time.strftime("at %H:%M", time.localtime(crash["time"]))
        if crash["crashes"] > 1:
            when = f"{crash['crashes']} times, last {when}"
        line = message("cell-continued-automatically", when=when, reason=crash["reason"], saved=autosave.time)
        self._report = [_end_line(line, inexact), *notes]
        self._clears = self._transcript.count_clears()
        self._publish_report("display_data")

    def _publish_heading(self, kind: str) -> None:
        assert self._transcript is not None
        text = self._heading[0] if len(self._heading) == 1 else losses.join(self._heading)
        content = Notice(text, visible_lines=VISIBLE_LINES).content()
        content["transient"] = {"display_id": self._report_id}
        self._transcript.publish(kind, content)

    def _publish_report(self, kind: str) -> None:
        assert self._transcript is not None
        content = Notice(losses.join(self._report)).content()
        del content["metadata"]["reitos"]["notice"]  # nobody may have seen it, so a save must keep it
        content["transient"] = {"display_id": self._report_id}
        self._transcript.publish(kind, content)

    def show_verification(self, text: str, is_warning: bool) -> None:
        """Shows the result of the repeated steps, in the first notice if possible, so that it splits no log."""
        if self._report:
            self._report.insert(1, text)
            self._publish_report("update_display_data")
        elif self._heading and not is_warning:
            self._heading.append(text)
            self._publish_heading("update_display_data")
        if is_warning or not (self._report or self._heading):
            self._notices.show(text, is_warning)
        self.requests.report(self._notices)

    def end(self) -> None:
        _state.watch_connections(None)
        self.requests.report(self._notices)
        self._stop_filtering()
        deviations.clear()
        late_checks.current.trains = False  # a later cell's loader must report for itself
        with displays.guarded(self._notices):
            for bar in displays.take_final_bars():
                if self._transcript:
                    self._transcript.publish("update_display_data", bar)
        if self._report and self._transcript and self._transcript.count_clears() > self._clears:
            self._publish_report("display_data")
