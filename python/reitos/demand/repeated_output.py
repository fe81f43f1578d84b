"""Keeps a statement that is repeated in a job from showing its output twice."""

from __future__ import annotations

import functools
import hashlib
import threading
from typing import Any

from ipykernel.iostream import OutStream

from reitos.patches.patching import Patch

RECORDED_MAX = 10_000

Digests = dict[str, list[str]]  # of each write, by stream; displays count as one stream

REPEATS = Patch("ipykernel.iostream.OutStream.write; the display publisher's hooks",
                "With GPU jobs on demand, drops output that a cell repeats after its move.")


class RepeatedOutput:
    """Follows the main thread. Output is dropped only while it equals what was shown, write for write."""

    def __init__(self) -> None:
        self.recorded: Digests | None = None  # None: not recording
        self._expected: Digests = {}  # last first
        write = OutStream.write

        @functools.wraps(write)
        def write_once(stream: Any, string: str) -> Any:
            if self._is_repeat(stream.name, string):
                return len(string)
            return write(stream, string)

        REPEATS.replace(OutStream, "write", write_once)

    def watch_displays(self, publisher: Any) -> None:
        def display_once(message: dict[str, Any]) -> dict[str, Any] | None:
            if self._is_repeat("display", message["content"]):
                return None
            return message

        REPEATS.install(publisher.register_hook, display_once)

    def is_complete(self) -> bool:
        return all(len(digests) < RECORDED_MAX for digests in (self.recorded or {}).values())

    def expect(self, shown: Digests) -> None:
        self._expected = {stream: digests[::-1] for stream, digests in shown.items()}

    def _is_repeat(self, stream: str, output: object) -> bool:
        expected = self._expected.get(stream)
        records = self.recorded is not None and len(self.recorded.get(stream, ())) < RECORDED_MAX
        if not (expected or records) or threading.current_thread() is not threading.main_thread():
            return False
        digest = hashlib.blake2b(str(output).encode(errors="surrogatepass"), digest_size=8).hexdigest()
        if self.recorded is not None:
            self.recorded.setdefault(stream, []).append(digest)
        if expected and expected.pop() == digest:
            return True
        self._expected.pop(stream, None)
        return False
