"""Shows a continued cell's progress. Its code only updates displays, which the interrupted run created.

| Display                | Shown again by                         | Caller                              |
| One with a display ID  | FirstUpdates, at its next update       | continued_output.py                 |
| A replayed tqdm widget | with_new_bars(), in its old place      | continued_output.py                 |
| Any other tqdm widget  | show_bars(), which skips replayed ones | running_cell.py, rebuild/attempt.py |
| A live display of Rich | start_live_displays()                  | running_cell.py                     |

Callers surround these functions with guarded().
"""

from __future__ import annotations

import contextlib
import html
import sys
import weakref
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from reitos.autosave.frames.transcript import WIDGET_VIEW, Output, widget_of
from reitos.state.common.notices import Notices

_replayed: set[str] = set()  # widgets of with_new_bars(), until show_bars()
_shown: list[Any] = []  # the widgets of all bars that the cell has shown again; their IDs name their displays
BAR_WIDTH = 10  # characters of a bar's text form, as in tqdm; test_autosave_training.py expects that text


@contextlib.contextmanager
def guarded(notices: Notices) -> Iterator[None]:
    """Surrounds the work on a display, whose failure must not fail the cell."""
    try:
        yield
    except Exception:
        notices.log_error("a progress display is not shown again")


class FirstUpdates:
    """A hook of ipykernel's display publisher: an update of a display that this cell lacks creates it."""

    def __init__(self) -> None:
        self._shown: set[str] = set()

    def mark_shown(self, display_ids: Iterable[str | None]) -> None:
        self._shown.update(filter(None, display_ids))

    def __call__(self, message: dict[str, Any]) -> dict[str, Any]:
        display_id = message["content"].get("transient", {}).get("display_id")
        if display_id is not None and display_id not in self._shown:
            self._shown.add(display_id)
            message["msg_type"] = message["header"]["msg_type"] = "display_data"
        return message


def _running_bars() -> list[Any]:
    """The tqdm widgets that are neither finished nor interrupted, oldest first."""
    kind = getattr(sys.modules.get("tqdm.notebook"), "tqdm", None)
    if kind is None:
        return []
    bars = [bar for bar in list(kind._instances) if isinstance(bar, kind) and vars(bar).get("displayed")
            and not bar.disable and bar.n != bar.total and bar.container.children[1].bar_style != "danger"]
    return sorted(bars, key=lambda bar: bar.start_t)


def _renew(bar: Any) -> None:
    """Gives a bar new widgets, because a client may have discarded the old ones."""
    colour, total = bar.colour, bar.total and bar.container.children[1].max
    bar.container = bar.status_printer(bar.fp, total, bar.desc, bar.ncols)
    bar.container.pbar, bar.colour = weakref.proxy(bar), colour
    bar.refresh()
    _shown.append(bar.container)


def _display_of(container: Any, is_live: bool = True) -> Output:
    """Returns the output that shows a bar as text, and also as a widget if it `is_live`."""
    left, progress, right = container.children
    filled = round(BAR_WIDTH * progress.value / (progress.max or 1))
    text = html.unescape(f"{left.value}|{'█' * filled:{BAR_WIDTH}}|{right.value}").replace("\u2007", " ")
    data: dict[str, Any] = {"text/plain": text}
    if is_live:
        data[WIDGET_VIEW] = {"version_major": 2, "version_minor": 0, "model_id": container.model_id}
    return {"data": data, "metadata": {}, "transient": {"display_id": container.model_id}}


def with_new_bars(outputs: list[Output]) -> list[Output]:
    """Returns the outputs to replay, with a new widget in the place of each running bar's old one."""
    views = {}
    for bar in _running_bars():
        if (old := bar.container.model_id) in map(widget_of, outputs):
            _renew(bar)
            _replayed.add(bar.container.model_id)
            views[old] = _display_of(bar.container)
    return [views.get(widget_of(output), output) for output in outputs]


def show_bars() -> None:
    """Shows the running bars that with_new_bars() has not put into a replay."""
    for bar in _running_bars():
        if bar.container.model_id not in _replayed:
            _renew(bar)
            sys.modules["IPython.display"].display(bar.container, display_id=bar.container.model_id)
    _replayed.clear()


def start_live_displays(is_reached: Callable[[object], bool]) -> None:
    """Starts Rich's displays that were running at the savepoint.

    It skips those that the cell does not reach, because nothing would ever stop them.
    """
    interrupted = getattr(sys.modules.get("reitos.state.adapters.rich"), "interrupted", {})
    for live in sorted(filter(is_reached, list(interrupted)), key=interrupted.__getitem__):
        del interrupted[live]
        live.start(refresh=True)


def take_final_bars() -> list[Output]:
    """Returns a last update for each bar that was shown again, and forgets the bars. For the cell's end.

    A notebook that is reopened has only a widget's text, which would still show the savepoint. A bar that has
    ended becomes text, because its widget does not outlast the kernel.
    """
    remaining = [container for container in _shown if container.comm is not None]
    _shown.clear()
    return [_display_of(container, is_live=container.children[1].bar_style not in ("success", "danger"))
            for container in remaining]
