"""Reports state that is not saved, once, in the output of the cell that made it so.

A save follows its cell's reply, so the notice is late output, like that of a background thread. Notebook
clients add it to the cell; programs that run notebooks have moved on and ignore it. Some ZeroMQ clients
reject late output, so if the request names no cell, `reitos kernel-proxy` shows the notice with the next one.
"""

from __future__ import annotations

from typing import Any

from reitos.state.common.host import Host
from reitos.state.common.notices import Notice, Notices
from reitos.state.common.restored import abridged, internal_cause, missing_of, shortened, shortened_path
from reitos.state.process import secret_values
from reitos.state.saving.changes import Changes
from reitos.wording import stored_reasons
from reitos.wording.messages import coded, message
from reitos.wording.stored_reasons import PART_PREFIX

# The object is saved in a moment, or the watchdog reports it.
UNREPORTED_CODES = {"object-postponed", "object-stalled", "object-growing", "object-interrupted"}
GPU_FAILURE_CODES = {"object-destroyed-on-gpu"}  # on_gpu_failure() reports it


def recurring_cause(name: str, why: str) -> str | None:
    """A library's internal obstacle recurs in every object that is built on it, so it is reported once."""
    return shortened(why) if name.startswith(PART_PREFIX) else internal_cause(why)


def describe(missing: dict[str, str]) -> str:
    by_cause: dict[str, list[str]] = {}
    for name, why in missing.items():
        by_cause.setdefault(shortened(why), []).append(name)
    listed = abridged([f"{abridged(names)} ({cause})" for cause, names in by_cause.items()])
    text = f"Not saved: {listed}. A crash would lose {'it' if len(missing) == 1 else 'them'}."
    if any(recurring_cause(name, why) for name, why in missing.items()):
        text += " Further variables with this cause are listed only by `%reitos status`."
    return coded("variable-unsaved", text, variables=listed)


class UnsavedNotice:
    """A variable is reported again only if it was saved or deleted in between."""

    def __init__(self, host: Host, changes: Changes, notices: Notices) -> None:
        self._host, self._changes, self._notices = host, changes, notices
        self._request: dict[str, Any] | None = None  # of the last cell whose output the user can see
        self._reported: set[str] = set()

    def on_request(self, request: dict[str, Any]) -> None:
        """Call once the previous cell has been saved or coalesced."""
        content = request.get("content") or {}
        if not content.get("silent") and content.get("store_history", True):
            self._request = request

    def after_capture(self) -> None:
        from reitos.state.objects.placeholders import Vital
        if self._request is not None and (warning := secret_values.take_warning()):
            self.show(warning)
        missing = {name: why for name, why in missing_of(self._changes.missing).items()
                   if name in self._host.namespace and not stored_reasons.includes(why, GPU_FAILURE_CODES)}
        missing.update((shortened_path(path), why) for name, parts in self._changes.lost.items()
                       for path, why in parts.items() if type(why) is Vital and name in self._host.namespace)
        self._reported &= missing.keys()
        new = [name for name, why in missing.items()
               if name not in self._reported and not stored_reasons.ends_with(why, UNREPORTED_CODES)]
        if not new or self._request is None:
            return
        known = {recurring_cause(name, missing[name]) for name in self._reported} - {None}
        self._reported.update(new)
        new = [name for name in new if recurring_cause(name, missing[name]) not in known]
        if new:
            self.show(describe({name: missing[name] for name in new}))

    def on_gpu_failure(self, error: str) -> None:
        self.show(message("gpu-data-destroyed", error=error))

    def show(self, text: str) -> None:
        """Adds a warning to the last visible cell or, if there was none, to the next."""
        if self._request is None:
            self._notices.tell(text, loud=True)
            return
        metadata = {} if "cellId" in (self._request.get("metadata") or {}) else {"reitos_stray": True}
        self._host.show_in(self._request, Notice(text, loud=True), metadata)
