"""Hands a savepoint's witness to the store, which keeps it in the metadata that a mirror carries.

A witness is named after its savepoint's undo log, because the savepoint may have no version yet. It is sent in
one packet, which is not answered. If the store is away or behind, the packet is dropped: a later one has the
whole text again, and a run without a witness still continues. A store whose welcome does not offer `witnesses`
is sent nothing, since it would end the connection. See docs/internals/formats.md.
"""

from __future__ import annotations

from typing import Any, Protocol

from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Link, Refusal
from reitos.wording.messages import reason_of

TEXT_MAX = 32768  # bytes of ASCII


class Connected(Protocol):
    """The part of the Saver that is needed here."""

    keeps_witnesses: bool

    @property
    def link(self) -> Link: ...


class WitnessStore:
    def __init__(self, saver: Connected) -> None:
        self._saver = saver
        self._link: Any = saver.link

    def send(self, name: str, text: str) -> None:
        """Replaces the store's witness of this name. It never waits or raises, and any thread may call it."""
        link = self._link
        channel = link.channel
        if channel is None or not link.welcomed or not link.mine() or not self._saver.keeps_witnesses:
            return
        is_valid = len(text) <= TEXT_MAX and text.isascii()  # the store would end the connection otherwise
        if not is_valid or not channel.offer({"op": "witness", "name": name, "text": text}):
            link.log(f"the witness {name} ({len(text)} bytes) was not sent to the store")

    def fetch(self, name: str) -> str | None:
        """Returns the store's witness of this name, or None if it has none. For the main thread."""
        if not self._saver.keeps_witnesses:
            return None
        try:
            answer, _ = self._link.ask("witness", name=name)
        except (Refusal, Closed, OSError) as error:
            self._link.log(f"cannot read the witness {name}: {reason_of(error)}")
            return None
        text: str | None = answer.get("text")
        return text
