"""Collects the ways in which the present continuation is known not to be exact.

Any part of a load calls report() with a whole sentence. The sentences end the line "Continuing at ...", and one
that comes after that line gets its own. The witness then calls the run neither verified nor different, but
still stops it if its loss is far worse.
"""

from __future__ import annotations

from collections.abc import Callable

_sentences: list[str] = []
_show: Callable[[str], None] | None = None  # set once the line has been shown
files_may_differ = False  # unlike a sentence, this explains no difference, and only rules out "Verified"


def report(sentence: str) -> None:
    """Records a message of the catalogue that says what will differ, and why. A repetition is ignored."""
    if sentence in _sentences:
        return
    _sentences.append(sentence)
    if _show:
        _show(sentence)


def listed() -> list[str]:
    return list(_sentences)


def show_later_ones(show: Callable[[str], None]) -> None:
    """Passes each further sentence to show(). Call it once those so far have been shown."""
    global _show
    _show = show


def clear() -> None:
    """Call it when an attempt to continue starts, and when it ends."""
    global _show, files_may_differ
    files_may_differ = False
    _sentences.clear()
    _show = None
