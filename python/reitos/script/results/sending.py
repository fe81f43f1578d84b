"""What scripts and batch notebooks both do to send a result."""

from __future__ import annotations

import re
from collections.abc import Callable

from reitos.autosave.files import events
from reitos.carry.service import Carrier
from reitos.kernel.keeper import Keeper
from reitos.script.common import mirror_wait
from reitos.script.results.inputs import InputWatch
from reitos.wording.messages import message

STORE_S = 300  # for the version to become durable on this machine
NEEDS_CLOSING = re.compile(r"\.(gz|bz2|xz|zst|zip|npz|tar|tgz|h5|hdf5|nc|parquet|arrow|mp4)$")
NOT_CLOSED = "still open when the run ended"


def follow_inputs(keeper: Keeper, code: str, arguments: list[str], ignored: set[str]) -> InputWatch:
    """Makes each version from here on list the run's inputs."""
    watch = InputWatch(keeper.require_carrier().rules, code, arguments, ignored)
    keeper.require_carrier().describe_inputs = watch.update
    keeper.require_carrier().inputs_loaded.subscribe(watch.on_continued)
    return watch


def list_files(carrier: Carrier, outputs: set[str], say: Callable[[str], None], *logs: str) -> None:
    """Captures the finished run's files with `outputs`, after writing what Python would write as it exits.

    Files in caches are only named, because most are downloads, which must not make the run fail.
    So are the console `logs` that are not among `outputs`.
    """
    paths = events.open_for_writing()
    events.flush(paths)
    carrier.finish(outputs, dict.fromkeys(filter(NEEDS_CLOSING.search, paths), NOT_CLOSED))
    if hidden := carrier.describe_hidden(set(logs)):
        say(message("files-not-mirrored", files=hidden))


def await_arrival(keeper: Keeper, say: Callable[[str], None]) -> str:
    """Waits until the mirror has the last version. Returns why it lacks the run's files, or ""."""
    def show_progress(seconds: int) -> None:
        megabytes = sum(item.size for item in keeper.require_carrier().manifest.items) / 1e6
        say(message("result-copying", size=f"{megabytes:,.1f} MB", seconds=seconds, limit=mirror_wait.RESULT_S))

    if not keeper.flush(STORE_S) or keeper.store_error:
        return keeper.store_error or mirror_wait.TIMED_OUT
    absent, lacks_results = keeper.require_carrier().describe_absent()
    if absent and not lacks_results:
        say(message("files-not-mirrored", files=absent))
    why = mirror_wait.await_copy(keeper.ask, mirror_wait.RESULT_S, mirror_wait.OUTAGE_S, show_progress)
    if lacks_results and not why:
        return absent
    return why
