"""The output of a running cell, which its savepoints hold so that a continued cell can show it again.

Messages are set aside as the kernel publishes them, and only parsed for a savepoint or when many have piled up.
They are replayed as ordinary messages, so every client and both servers get one output without knowing of
savepoints. Beyond BYTES_MAX the oldest output is dropped, and the replay says so.
"""

from __future__ import annotations

import collections
import contextlib
import itertools
import json
import os
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

from reitos.autosave.frames import progress
from reitos.patches.patching import Patch
from reitos.state.process import secret_values

Output = dict[str, Any]  # the content of a `stream` message, which has "text", or of `display_data`

DELIMITER = b"<IDS|MSG>"
WIDGET_VIEW = "application/vnd.jupyter.widget-view+json"
BYTES_MAX = 16 << 20
PENDING_BYTES_MAX = 4 << 20
# Jupyter Server discards output beyond 1,000 messages or 1 MB of text a second.
MESSAGE_BYTES, TEXT_MAX, REPLAY_BYTES_PER_S = 1000, 100_000, 600_000
OMITTED: Output = {"name": "stderr", "text": f"[REITOS kept only the last {BYTES_MAX >> 20} MiB of output.]\n"}

OUTPUT = Patch("iopub_thread.send_multipart", "Records a running cell's output, which a savepoint includes.")


def widget_of(output: Output) -> str | None:
    view = output.get("data", {}).get(WIDGET_VIEW)
    return view.get("model_id") if isinstance(view, dict) else None


def display_id_of(output: Output) -> str | None:
    return (output.get("transient") or {}).get("display_id")


def _overwritten(line: str) -> str:
    """Shows the same text, and leaves the cursor in the same place."""
    *earlier, last = line.split("\r")
    shown = ""
    for part in earlier:
        text = part.rstrip("\b")
        shown = text + shown[len(text):]
    return f"{shown}\r{last}" if earlier else last


def _joined(outputs: list[Output]) -> Iterator[Output]:
    for name, group in itertools.groupby(outputs, lambda output: output.get("name")):
        if name is None:
            yield from group
            continue
        text = "".join(output["text"] for output in group)
        if "\r" in text:
            text = "\n".join(map(_overwritten, text.split("\n")))
        yield from ({"name": name, "text": text[at:at + TEXT_MAX]} for at in range(0, len(text), TEXT_MAX))


class Outputs:
    """What a notebook shows for a series of messages, without the notices of REITOS."""

    def __init__(self) -> None:
        self.shown: list[Output] = []
        self.clears = 0
        self._clears_next = False
        self._capturing: set[str] = set()  # Output widgets, which take the messages meanwhile

    def feed(self, kind: str, content: dict[str, Any]) -> None:
        match kind, content:
            case "comm_msg", {"comm_id": widget, "data": {"state": {"msg_id": request}}}:
                (self._capturing.add if request else self._capturing.discard)(widget)
            case "comm_close", {"comm_id": widget}:
                self.shown = [output for output in self.shown if widget_of(output) != widget]
            case "update_display_data", {"data": dict(), "transient": {"display_id": str(display)}}:
                self.shown = [content if display_id_of(output) == display else output for output in self.shown]
            case _ if self._capturing:
                pass
            case "clear_output", {"wait": True}:
                self._clears_next = True
            case "clear_output", _:
                self._clear()
            case _, {"metadata": {"reitos": _}}:
                pass
            case "stream", {"name": str(), "text": str()}:
                self._add(content)
            case "display_data" | "execute_result", {"data": dict()}:
                self._add({key: content.get(key) or {} for key in ("data", "metadata", "transient")})

    def _clear(self) -> None:
        self.shown, self._clears_next = [], False
        self.clears += 1

    def _add(self, output: Output) -> None:
        if self._clears_next:
            self._clear()
        self.shown.append(output)

    def compact(self) -> None:
        self.shown, size = list(_joined(self.shown)), 0
        for index, output in reversed(list(enumerate(self.shown))):
            size += MESSAGE_BYTES + sum(len(str(value)) for value in output.get("data", output).values())
            if size > BYTES_MAX:
                self.shown[:index + 1] = [OMITTED]
                return


class Transcript:
    """One for a kernel. Messages are published on any thread; the methods are for the main thread."""

    def __init__(self, app: Any) -> None:
        self._kernel, self._thread, self._namespace = app.kernel, app.iopub_thread, app.shell.user_ns
        self._streams = sys.stdout, sys.stderr
        self._pid, self._lock = os.getpid(), threading.RLock()
        self._request = b""  # the ID of the one whose output is recorded
        self._pending: collections.deque[tuple[bytes, bytes]] = collections.deque()  # header and content
        self._pending_bytes = 0
        self._outputs = Outputs()
        # The output of forked processes passes through here too.
        self._send = self._thread.send_multipart
        OUTPUT.replace(self._thread, "send_multipart", self._on_send)

    def _on_send(self, frames: list[bytes], *args: Any, **options: Any) -> Any:
        if self._request and os.getpid() == self._pid and DELIMITER in frames:
            header, parent, _, content = frames[frames.index(DELIMITER) + 2:][:4]
            if self._request in parent:
                self._pending.append((header, content))
                self._pending_bytes += len(header) + len(content)
            if self._pending_bytes > PENDING_BYTES_MAX:
                self._pending_bytes = 0
                self._thread.schedule(self._parse_pending)
        return self._send(frames, *args, **options)

    def _parse_pending(self) -> None:
        with self._lock:
            for _ in range(len(self._pending)):
                header, content = (json.loads(raw.decode(errors="replace")) for raw in self._pending.popleft())
                self._outputs.feed(header["msg_type"], content)
            self._outputs.compact()

    def begin(self, request_id: str) -> None:
        with self._lock:
            self._request, self._outputs, self._pending_bytes = request_id.encode(), Outputs(), 0
            self._pending.clear()

    def end(self) -> None:
        self.begin("")

    def _flush(self) -> None:
        for stream in self._streams:
            with contextlib.suppress(OSError, ValueError):  # the cell has closed it
                stream.flush()

    def count_clears(self) -> int:
        self._flush()
        self._parse_pending()
        return self._outputs.clears

    def capture(self) -> bytes:
        """A JSON list of outputs."""
        self._flush()
        with self._lock:
            self._parse_pending()
            return secret_values.masked_output(self._outputs.shown, self._namespace).encode()

    def last_line(self) -> str:
        self._flush()
        with self._lock:
            self._parse_pending()
            return progress.last_line(self._outputs.shown, self._namespace)

    def peek_last_line(self) -> str:
        """Returns the last line of the latest messages, at a bounded cost. For any thread."""
        recent = Outputs()
        recent.shown = self._outputs.shown[-1:]
        for header, content in list(self._pending)[-progress.OUTPUTS_SEARCHED:]:
            if len(content) <= TEXT_MAX:
                # The display that an update belongs to may be older than these messages.
                kind = json.loads(header)["msg_type"].removeprefix("update_")
                recent.feed(kind, json.loads(content.decode(errors="replace")))
        return progress.last_line(list(_joined(recent.shown)))

    def adopt(self, outputs: list[Output]) -> None:
        """They are shown already, and only later savepoints need them."""
        with self._lock:
            self._outputs.shown[:0] = outputs

    def publish(self, kind: str, content: dict[str, Any]) -> None:
        self._kernel.send_response(self._kernel.iopub_socket, kind, content)

    def replay(self, outputs: list[Output]) -> None:
        due = time.monotonic() - 1  # a short log does not wait
        for output in outputs:
            due += (MESSAGE_BYTES + len(output.get("text", "").encode(errors="replace"))) / REPLAY_BYTES_PER_S
            time.sleep(max(0, due - time.monotonic()))
            self.publish("stream" if "text" in output else "display_data", output)
