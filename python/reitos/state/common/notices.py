"""Messages from the state machinery to the user and to the kernel's log.

A notice is display data. Its HTML shows two lines and folds the rest; its plain text leaves out only the
details. src/common/wire/notice.c builds the same output for the shim and the kernel proxy.
"""

from __future__ import annotations

import contextlib
import html
import os
import re
import sys
import traceback
from typing import Any, NamedTuple

from reitos.patches import patching
from reitos.state.common import descriptor_origins
from reitos.state.common.event import Event
from reitos.state.common.host import Host
from reitos.wording import losses
from reitos.wording.details import set_aside
from reitos.wording.messages import to_record

VISIBLE_LINES = 2
DETAILS_HINT = " Details: `%reitos details`"
# Inline and translucent, so that it needs no extension and suits any theme. The classes keep MathJax from
# reading dollar signs in the text.
BOX = ('<div{title} class="reitos-Notice tex2jax_ignore mathjax_ignore" style="border-left: 3px solid '
       'rgb({rgb}); background-color: rgba({rgb}, 0.1); padding: 4px 8px; margin: 2px 0; '
       'font-family: sans-serif; font-size: 13px; text-align: left"><b>REITOS</b> {body}</div>')
COLOURS = {"info": "33, 150, 243", "warning": "245, 124, 0"}
QUOTED_CODE = re.compile(r"`([^`\n]+)`")

warned: Event[[str]] = Event()  # an adapter's warning from any thread, which is shown at once


def _as_html(text: str) -> str:
    return QUOTED_CODE.sub(r"<code>\1</code>", html.escape(text))


def format_error(error: BaseException | None) -> str:
    """Returns a traceback without the marks below its lines, for which Python would parse them."""
    if error is None:
        return ""
    report = traceback.TracebackException.from_exception(error)
    pending = [report]
    while pending:
        each = pending.pop()
        each.stack = traceback.StackSummary.from_list(
            [(frame.filename, frame.lineno or 0, frame.name, frame.line) for frame in each.stack])
        pending += filter(None, [each.__cause__, each.__context__, *(getattr(each, "exceptions", None) or ())])
    return "".join(report.format())


class Notice(NamedTuple):
    """`text` starts with what happened and what to do. A `loud` notice reports a loss or a risk of one.

    If `text` is a losses.Note, the metadata has its variables, and its code, fields and parts.
    """

    text: str
    loud: bool = False
    details: str = ""
    code: str | None = None  # the daemon's, by which a pending notice is withdrawn
    visible_lines: int = VISIBLE_LINES
    display_id: str | None = None  # by which Host.update_in() replaces it

    def in_full(self) -> str:
        return f"{self.text}\n{self.details}".rstrip("\n")

    def content(self) -> dict[str, Any]:
        """Of a display_data message. Its text is empty if all lines are details, which it sets aside."""
        text, aside = set_aside(self.text)
        shown = self._replace(text=text, details=losses.join([*aside, self.details]))
        level = "warning" if self.loud else "info"
        plain = text + DETAILS_HINT * bool(shown.details)
        marker: dict[str, Any] = {"notice": level, "details": shown.details}
        if variables := losses.variables_of(self.text):
            marker["variables"] = variables
        record = to_record(self.text)
        marker.update({key: record[key] for key in ("code", "fields", "parts") if key in record})
        code = losses.code_of(self.text)
        box = BOX.format(title=f' title="{code}"' if code else "", rgb=COLOURS[level], body=shown._html())
        data = {"text/plain": plain, "text/html": box} if text else {"text/plain": ""}
        transient = {"display_id": self.display_id} if self.display_id else {}
        return {"data": data, "metadata": {"reitos": marker}, "transient": transient}

    def _html(self) -> str:
        lines = self.text.split("\n")
        body = "<br>".join(map(_as_html, lines[:self.visible_lines]))
        more = lines[self.visible_lines:]
        folded = "\n".join([*more, self.details]).strip("\n")
        if not folded:
            return body
        title = f"Details and {len(more)} more note{'s' * (len(more) > 1)}" if more else "Details"
        return (f'{body}<details><summary style="cursor: pointer; display: list-item">{title}</summary>'
                '<pre style="white-space: pre-wrap; margin: 4px 0; background-color: transparent">'
                f"{_as_html(folded)}</pre></details>")


class Notices:
    """`last` is the latest notice that had details."""

    def __init__(self, host: Host, log_fd: int) -> None:
        self._host = host
        self._log_fd = log_fd
        descriptor_origins.declare(log_fd)
        self.pending: list[Notice] = []
        self.rounds = 0  # how often pending notices have been shown
        self.round_due: Event[[]] = Event()  # they can still be updated
        self.round_shown: Event[[]] = Event()
        self.last: Notice | None = None
        warned.subscribe(lambda text: self.show(text, loud=True))

    def tell(self, text: str, loud: bool = False, details: str = "", code: str | None = None) -> None:
        """Shows a notice before the output of the next cell."""
        self.pending.append(Notice(text, loud, details, code))
        self.log(self.pending[-1].in_full())

    def withdraw(self, *codes: str) -> None:
        self.pending[:] = [notice for notice in self.pending if notice.code not in codes]

    def show_pending(self) -> None:
        self.show_patch_notices()
        self.round_due.emit()
        self.rounds += 1
        pending, self.pending = self.pending, []
        for notice in pending:
            self.show(notice.text, notice.loud, notice.details)
        self.round_shown.emit()

    def show_patch_notices(self) -> None:
        """Shows, in the current cell, which adapters have stepped aside and which recordings have failed."""
        for text in patching.take_notices():
            self.log(text)
            self.show(text, loud=True)

    def show_pending_in(self, request: dict[str, Any]) -> None:
        """For a request that this process will not run."""
        pending, self.pending = self.pending, []
        for notice in pending:
            self._host.show_in(request, notice)

    def warn_in(self, request: dict[str, Any], text: str) -> None:
        """Adds a warning to the output of a request, which may have finished. From any thread."""
        self._host.show_in(request, Notice(text, loud=True))

    def show(self, text: str, loud: bool, details: str = "", visible_lines: int = VISIBLE_LINES) -> None:
        """Shows a notice in the current cell."""
        notice = Notice(text, loud, details, None, visible_lines)
        if details:
            self.last = notice
        try:
            self._host.show(notice)
        except Exception:
            self.log_error("a notice is not shown")

    def log(self, text: str) -> None:
        """Writes to the kernel's log, because Python's own stderr appears in cells."""
        with contextlib.suppress(OSError):
            if descriptor_origins.is_hosts(self._log_fd, os.fstat(self._log_fd)):  # the program may reuse it
                os.write(self._log_fd, f"reitos: {text}\n".encode("utf-8", "backslashreplace"))

    def log_error(self, text: str) -> None:
        """Logs `text` with the exception that is being handled. For any thread."""
        self.log(f"{text}\n{format_error(sys.exc_info()[1])}")
