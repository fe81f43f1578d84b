"""What scripts and batch notebooks both do to send a result."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from reitos.autosave.files import events
from reitos.script import mirror_wait
from reitos.script.results.inputs import InputWatch
from reitos.state.common.messages import message

STORE_S = 300  # for the version to become durable on this machine
NEEDS_CLOSING = re.compile(r"\.(gz|bz2|xz|zst|zip|npz|tar|tgz|h5|hdf5|nc|parquet|arrow|mp4)$")
NOT_CLOSED = "still open when the run ended"


def follow_inputs(keeper: Any, code: str, arguments: list[str], ignored: set[str]) -> InputWatch:
    """Makes each version from here on list the run's inputs."""
    watch = InputWatch(keeper.carrier.rules, code, arguments, ignored)
    keeper.carrier.describe_inputs = lambda: watch.update(keeper.cells.watch.notes)
    keeper.carrier.inputs_loaded.subscribe(watch.on_continued)
    return watch


def flush_open_files() -> dict[str, str]:
    """Writes what Python would write as it exits. Returns the files that are still incomplete, and why."""
    paths = events.open_for_writing()
    events.flush(paths)
    return dict.fromkeys(filter(NEEDS_CLOSING.search, paths), NOT_CLOSED)


def await_arrival(keeper: Any, say: Callable[[str], None]) -> None:
    """Waits until the mirror has the last version, and says what it lacks."""
    def show_progress(seconds: int) -> None:
        megabytes = sum(item.size for item in keeper.carrier.manifest.items) / 1e6
        say(message("result-copying", size=f"{megabytes:,.1f} MB", seconds=seconds, limit=mirror_wait.RESULT_S))

    if not keeper.queue.flush(STORE_S) or keeper.queue.complaint:
        say(message("result-not-mirrored", why=keeper.queue.complaint or mirror_wait.TIMED_OUT))
        return
    if absent := keeper.carrier.describe_absent():
        say(message("files-not-mirrored", files=absent))
    if why := mirror_wait.await_copy(keeper.ask, mirror_wait.RESULT_S, mirror_wait.OUTAGE_S, show_progress):
        say(message("result-not-mirrored", why=why))
