"""The offer to resume or continue what an earlier kernel of the notebook has saved.

While the user only sets the kernel up, its resume stays deferred and nothing is saved. Any other cell, as with
"Run all", starts a new line of versions. First, what was offered gets a tag, which keeps it from being pruned.
Each later kernel offers the tagged states too, and takes none by default if there are several. The tags go when
the user resumes, continues or starts fresh. If they cannot be written, saving is turned off.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
import types
from typing import Any, NamedTuple

from reitos.autosave.records import command
from reitos.autosave.records.history import sources_up_to, started_at
from reitos.autosave.saving.timeline.savepoints import Autosave, find_all
from reitos.ipython_api import UsageError
from reitos.kernel.first_request import ACTS_ON_STATE, FirstRequest
from reitos.kernel.guest_keeper import GuestKeeper
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.names import user_names
from reitos.state.common.restored import counted, describe_time, plural
from reitos.state.common.visibility import is_hidden
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.process import shell_state
from reitos.state.restoring.recovery import DECLINED_TAG
from reitos.wording.messages import coded, message

TAG = "unanswered-"
LISTED_MAX = 8
WORK_S = 60  # a cell that loads the extension, and then runs this long, has done more than set up
DURABLE_S = 300
SETUP_LINE = re.compile(r"\s*(#.*|[%!](pip|uv|conda|mamba|apt|apt-get)\s.*|%(env|cd|matplotlib|\w*load_ext)\s.*"
                        r"|%reitos(\s+(status|details|log|show|diff|why|verify|help|usage|fresh|resume)\b.*)?"
                        r"|(import|from)\s[\w\s.,*]+(#.*)?)?\s*")
ANSWERS = re.compile(r"^%reitos[ \t]+(resume|fresh)\b", re.MULTILINE)


class Saved(NamedTuple):
    version: int
    text: str
    savepoint: Autosave | None
    is_latest: bool  # the notebook's last kernel has left it


def is_setup(source: str) -> bool:
    return all(SETUP_LINE.fullmatch(line) for line in source.splitlines())


def _is_imported(value: object) -> bool:
    if issubclass(type(value), types.ModuleType):
        return True
    is_code = issubclass(type(value), (type, types.FunctionType, types.BuiltinFunctionType))
    return is_code and value.__module__ != "__main__"


class Offer(FirstRequest):
    """Replaces the rules by which a REITOS kernel resumes unasked. For the kernel's loop."""

    def __init__(self, keeper: GuestKeeper) -> None:
        super().__init__(*keeper.first_request_arguments())
        self._keeper = keeper
        self._saved: list[Saved] = []  # latest first; empty once the user has answered
        self._tags: dict[str, int] = {}
        self._has_moved_on = False  # the kernel has other work than what is offered
        self._made_at = 0.0
        self.has_earlier_variables = False  # from cells before the one that loaded the extension
        self._savepoints.name_default = self._name_default_savepoint
        keeper.set_resume_policy(self, self._is_worthless, self._move_on)

    @property
    def is_open(self) -> bool:
        return bool(self._saved)

    # ---- making it ----

    def make(self) -> None:
        """Once the store has welcomed a kernel that has saved nothing."""
        variables = user_names(self._shell.user_ns, self._shell)
        self.has_earlier_variables = self._cells.count > 1 and any(
            counted(name) and not _is_imported(value) for name, value in variables.items())
        self._saved, self._tags, self._has_moved_on, self._made_at = [], {}, False, time.monotonic()
        self._recovery.withdraw_notice()
        try:
            self._find_saved()
        except (Refusal, Closed) as error:
            is_new_notebook = isinstance(error, Refusal) and error.is_absence
            if self._recovery.deferred or not is_new_notebook:
                self._stop_saving(error)
        if self.is_open:
            self._show()
        if self.has_earlier_variables:
            self._move_on()

    def _find_saved(self) -> None:
        tags = self._keeper.ask("log", limit=0)[0]["tags"]
        self._tags = {name: version for name, version in tags.items() if name.startswith(TAG)}
        version = self._keeper.version if self._recovery.deferred else None
        savepoint = self._savepoints.find_unfinished(version)
        if version and not savepoint:
            savepoint = self._savepoints.find_interrupted(version)
        latest = [number for number in (savepoint and savepoint.version, version) if number]
        others = set(self._tags.values())
        if version and (rival := self._recovery.last_run.get("rival")):  # as after work without the mirror
            others.update(self._with_savepoint(rival))
        earlier = sorted(others - set(latest), reverse=True)
        self._saved = [self._read(number, number in latest) for number in (*latest, *earlier)]

    def _with_savepoint(self, version: int | None, above: int = 0) -> list[int]:
        """Adds the savepoint of an unfinished cell that started from it."""
        for savepoint in find_all(self._keeper.ask, set()):
            if savepoint.version > above and (savepoint.parent or None) == version:
                return [savepoint.version, version] if version else [savepoint.version]
        return [version] if version else []

    def add_from_mirror(self, newest_own: int) -> None:
        """For a kernel that had saved before it got its mirror, whose versions then take higher numbers."""
        try:
            log = self._keeper.ask("log", limit=0)[0]
            tags = {name: version for name, version in log["tags"].items() if name.startswith(TAG)}
            tips = [tip for tip in log["branches"].values() if tip > newest_own and tip != log["head"]]
            found = {*self._with_savepoint(max(tips, default=None), newest_own), *tags.values()}
            added = sorted(found - {saved.version for saved in self._saved}, reverse=True)
            self._saved += [self._read(version, False) for version in added]
        except (Refusal, Closed) as error:
            self._stop_saving(error)
            return
        if added:
            self._tags, self._has_moved_on = tags, False
            self._move_on()
            self._show()

    def _show(self) -> None:
        self._notices.show(coded("extension-offer", self.describe()), False, visible_lines=LISTED_MAX + 2)

    def _read(self, version: int, is_latest: bool) -> Saved:
        try:
            shown = self._keeper.ask("show", version=version)[0]
            if "autosave" in shown:
                found = Autosave.read(self._keeper.ask, version)
                text = message("guest-offer-savepoint", count=found.count, place=found.describe())
                return Saved(version, text, found, is_latest)
        except Refusal as error:  # resuming falls back to an earlier version
            return Saved(version, message("guest-offer-unreadable", error=error), None, is_latest)
        count = sum(entry["kind"] == "name" and counted(entry["name"]) for entry in shown["names"])
        when = describe_time(started_at(shown) + shown["seconds"])
        text = message("guest-offer-state", variables=plural(count, "variable"), when=when)
        return Saved(version, text, None, is_latest)

    def _of_kind(self, savepoints: bool) -> list[Saved]:
        return [saved for saved in self._saved if bool(saved.savepoint) == savepoints]

    def _line(self, saved: Saved, with_number: bool) -> str:
        number = f" {saved.version}" * with_number
        if saved.savepoint is None:
            return message("guest-offer-resume", number=number, state=saved.text)
        if saved.savepoint.inexact:
            return message("guest-offer-inexact", number=number, flag=command.INEXACT, state=saved.text,
                           why=saved.savepoint.inexact)
        if saved.savepoint.obstacle:
            return message("guest-offer-variables", argument=number, state=saved.text)
        return message("guest-offer-continue", number=number, state=saved.text)

    def describe(self) -> str:
        lines: list[str] = [message("guest-offer-heading")]
        for saved in self._saved[:LISTED_MAX]:
            lines.append(self._line(saved, len(self._of_kind(bool(saved.savepoint))) > 1))
        if len(self._saved) > LISTED_MAX:
            lines[-1] += " " + message("guest-offer-earlier", tag=TAG)
        return "\n".join([*lines, message("guest-offer-fresh")])

    # ---- cells that do not answer it ----

    def on_request(self, request: dict[str, Any]) -> None:
        code = (request.get("content") or {}).get("code")
        if not self.is_open or self._has_moved_on or not isinstance(code, str) or self._keeper.refusal:
            return
        if is_hidden(request) and not ACTS_ON_STATE.match(code):
            return
        with shielded():
            try:
                if continued := command.parse(code):
                    self._prepare_to_continue(continued.version, request)
                elif not is_setup(code) and not ANSWERS.search(code):
                    self._move_on()
                    self._notices.tell(message("extension-unanswered"))
            except Exception:  # noqa: BLE001 - the request must be answered
                self._notices.log_error("cannot resume")
                self._notices.tell(message("resume-failed"), True)

    def before_cell_is_saved(self, result: Any) -> None:
        if result is None or not self.is_open or self._keeper.refusal or self._cells.began is None:
            return
        has_loaded = self._made_at >= self._cells.began[1]
        if has_loaded and time.monotonic() - self._made_at > WORK_S and not is_setup(result.info.raw_cell):
            self._move_on()

    def _is_worthless(self, source: str) -> bool:
        """Whether a version would hold no work. It would still become the latest, hiding any in a mirror that
        the user has yet to set."""
        if self._keeper.has_version or self.has_earlier_variables:
            return False
        if self.is_open and not self._has_moved_on:
            return True
        return is_setup(source) and not self._has_moved_on

    def _move_on(self) -> None:
        if self._has_moved_on or not self.is_open:
            return
        self._has_moved_on = True
        try:
            for version in {saved.version for saved in self._saved} - set(self._tags.values()):
                name = TAG + os.urandom(4).hex()  # numbers differ between machines
                self._keeper.ask("tag", name=name, version=version)
                self._tags[name] = version
            if carrier := self._keeper.carrier:
                for saved in self._saved[:LISTED_MAX]:
                    with contextlib.suppress(Refusal):  # it cannot be read, and the offer says so
                        carrier.repeats.sources |= sources_up_to(self._keeper.ask, saved.version)
        except (Refusal, Closed) as error:
            self._stop_saving(error)
        self._start_empty()

    def _start_empty(self) -> None:
        if self._recovery.deferred:
            self._recovery.decline()
        self._savepoints.offered = None
        self._status_file.record_restore(starts_clean=True)

    def _stop_saving(self, error: Exception) -> None:
        self._keeper.stop_saving()
        self._notices.tell(message("extension-cannot-keep", why=error), True)
        self._start_empty()

    # ---- answers ----

    def _close(self) -> None:
        tags, self._tags, self._saved = self._tags, {}, []
        if carrier := self._keeper.carrier:
            carrier.repeats.sources.clear()
        try:
            for name in tags:
                self._keeper.ask("tag", name=name)
        except (Refusal, Closed) as error:
            self._notices.log(f"the next kernel repeats an offer that was answered: {error}")

    def _refuse_choice(self, lines: list[str]) -> Refusal:
        return Refusal("\n".join([message("guest-offer-ambiguous"), *lines]))

    def _name_default_savepoint(self) -> str | None:
        """For a bare `%reitos continue`. None leaves the choice to the usual rules. Raises Refusal."""
        found = self._of_kind(savepoints=True)
        lines = [self._line(saved, True) for saved in found[:LISTED_MAX]]
        own = self._status_file.unfinished.stopped_here() if self._savepoints.unfinished else None
        if own and found:
            lines.append(message("guest-offer-own-cell", version=own.version, place=own.describe()))
        if len(lines) > 1:
            raise self._refuse_choice(lines)
        if not found:
            return None
        usual = self._savepoints.offered
        if usual and usual.version == found[0].version and not usual.needs_number:
            return None  # which also knows of a later, inexact one
        return str(found[0].version)

    def _prepare_to_continue(self, version: str | None, request: dict[str, Any]) -> None:
        found = self._of_kind(savepoints=True)
        if version is None and len(found) != 1:
            return  # the magic explains
        if not any(saved.is_latest and version in (None, str(saved.version)) for saved in found):
            self._move_on()
        elif self._recovery.deferred:
            self._resume(request, self._shell.execution_count)

    def after_cell_has_started(self, info: Any) -> None:
        cell = self._keeper.running_cell
        if cell is None or self._keeper.continue_error:
            return
        if cell.execution.continued_from in [saved.version for saved in self._saved]:
            self._close()

    def _resume(self, request: dict[str, Any], count: int) -> None:
        """`count` is that of the request. It never goes back, because IPython's history file has used it."""
        with self._apart_from(request):
            self._recovery.resume(self._savepoints)
        self._cells.count = self._shell.execution_count = max(self._shell.execution_count, count)
        shell_state.number_inputs(self._shell, 0, "")
        self._status_file.record_restore()
        if self._recovery.has_resumed():
            self._report_changes((request.get("content") or {}).get("code", ""))
        else:
            self._move_on()

    def choose_version(self, version: str | None) -> int | None:
        """For `%reitos resume [VERSION]`. None if nothing is offered. Raises Refusal."""
        found = self._of_kind(savepoints=False)
        if version is not None:
            found = [saved for saved in found if str(saved.version) == version]
            if not found:
                raise UsageError(message("version-not-offered", version=version))
        if len(found) > 1:
            raise self._refuse_choice([self._line(saved, True) for saved in found[:LISTED_MAX]])
        if self.is_open and not found:
            raise UsageError(message("only-savepoint-offered", offer=self.describe()))
        return found[0].version if found else None

    def resume_in_cell(self, version: int) -> bool:
        """Resumes as a reopened notebook does. False if it is too late for that, or another version."""
        if not self._recovery.deferred or version != self._keeper.version:
            return False
        shell, cells = self._shell, self._cells
        ahead = shell.execution_count - cells.count  # IPython 9 counts a cell before it runs
        histories = shell.user_ns["_ih"], shell.history_manager.input_hist_raw
        with shielded(in_cell=True):
            self._resume(shell.kernel.get_parent("shell"), cells.count)
            for inputs in histories:
                inputs[cells.count:] = [cells.source]
            shell.execution_count += ahead
        self._notices.show_pending()
        if not self._recovery.has_resumed():  # the queued cells must not go on without it
            raise UsageError(message("offered-state-not-loaded"))
        self._close()
        return True

    def set_aside(self) -> int | None:
        """Before a checkout. Returns the version that has this kernel's own variables, if it has any."""
        has_work = self._has_moved_on
        self._move_on()
        keeper = self._keeper
        if not has_work or keeper.is_off:
            return None
        try:
            return keeper.secure_variables(DURABLE_S)
        except RuntimeError as error:
            raise UsageError(message("current-variables-unsaved", why=error)) from None

    def close_at(self, version: int) -> list[str]:
        """After a checkout. Returns lines that offer the savepoints of cells that started from there."""
        lines = [f"  {self._line(saved, True)}\n" for saved in self._saved
                 if saved.savepoint and saved.savepoint.parent == version]
        self._close()
        return lines

    def decline(self) -> str:
        if not self.is_open:
            return message("guest-no-offer")
        has_version = any(saved.is_latest for saved in self._of_kind(savepoints=False))
        self._start_empty()
        self._close()
        text: str = message("guest-offer-declined")
        if has_version:
            text += " " + message("guest-offer-still-stored", tag=DECLINED_TAG)
        return text
