"""tensorboardX. A writer is saved as if it were closed, so that its next event starts a new file."""

from __future__ import annotations

import functools
import os
import socket
import threading
import time
from typing import Any

from reitos.adapters import Adapter, Unsaveable
from reitos.state.common import departure, waiting
from reitos.state.common.timers import timers
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("tensorboardX", tested="2.6")
adapter.needs("tensorboardX.event_file_writer", "EventsWriter.write_event", "EventFileWriter.add_event")
EVENTS = adapter.patch("tensorboardX's EventsWriter.__init__, write_event; EventFileWriter.add_event",
                       "Counts queued events, so that a save waits for them, and never reuses a file's name.")

departure.thread_modules.append("tensorboardX")  # each save flushes its writers


class Progress:
    """Counts the events that are queued for one file. The library's flush() does not wait for them."""

    def __init__(self) -> None:
        self.queued, self.changed = 0, threading.Condition()

    def add(self, count: int) -> None:
        with self.changed:
            self.queued += count
            self.changed.notify_all()


def is_taken(folder: str, name: str, suffix: str) -> bool:
    """A file is named after the current second, and would overwrite that of a kernel that has just crashed."""
    return os.path.exists(f"{folder}/{name}.out.tfevents.{int(time.time())}.{socket.gethostname()}{suffix}")


def count_queued(_: None, writer: Any, event: Any) -> None:
    writer._ev_writer._progress.add(not writer._closed)


@adapter.on_import("tensorboardX.event_file_writer")
def count_events(module: Any) -> None:
    init, write_event = module.EventsWriter.__init__, module.EventsWriter.write_event

    @functools.wraps(init)
    def create(file: Any, file_prefix: str, filename_suffix: str = "") -> None:
        with EVENTS.recording(file):
            file._progress = Progress()
            file._progress.add(1)  # the constructor writes a header
            folder, name = os.path.split(file_prefix)
            if is_taken(folder, name, filename_suffix):
                filename_suffix = f".{os.getpid()}{filename_suffix}"
        init(file, file_prefix, filename_suffix)

    @functools.wraps(write_event)
    def write(file: Any, event: Any) -> None:
        try:
            write_event(file, event)
        finally:
            with EVENTS.recording(file):
                file._progress.add(-1)

    EVENTS.replace(module.EventsWriter, "__init__", create)
    EVENTS.replace(module.EventsWriter, "write_event", write)
    EVENTS.observe(module.EventFileWriter, "add_event", after=count_queued)


def flush(writer: Any) -> None:
    progress = writer._ev_writer._progress
    with progress.changed:
        await_written = functools.partial(progress.changed.wait_for, lambda: progress.queued <= 0)
        if not waiting.wait(await_written, timers.flush_s):
            raise Unsaveable(stored_reason("unsaved-events-pending", seconds=timers.flush_s))
    writer.flush()


@adapter.attributes("tensorboardX.writer.SummaryWriter")
def closed_writer(writer: Any) -> dict[str, Any]:
    for file_writer in list((writer.all_writers or {}).values()):
        if hasattr(file_writer, "event_writer"):  # the events of a saved cell must survive a crash too
            flush(file_writer.event_writer)
    # Purging again would hide what has been logged since.
    return {**vars(writer), "file_writer": None, "all_writers": None, "purge_step": None, "_comet_logger": None}
