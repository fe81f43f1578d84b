"""Processes and threads that libraries restart on demand: those of DataLoader, joblib and SummaryWriter.

Their owners are saved without them, and they do not prevent sleep while they are idle.
"""

from __future__ import annotations

import os
import sys
import threading
import weakref
from dataclasses import dataclass, field
from typing import Any

from reitos.state.common.errors import restore_notes
from reitos.state.common.heap import find_instances
from reitos.state.objects import open_files
from reitos.state.pytorch import loader_iterators
from reitos.wording.messages import message

# (module, object, attribute with the process ID) of helper processes that outlive the workers they serve
HELPERS = (("multiprocessing.resource_tracker", "_resource_tracker", "_pid"),
           ("multiprocessing.forkserver", "_forkserver", "_forkserver_pid"),
           ("joblib.externals.loky.backend.resource_tracker", "_resource_tracker", "_pid"))

LOADER_ITERATOR = "_MultiProcessingDataLoaderIter"

# Those that a save has reached, and therefore flushes.
event_writers: weakref.WeakSet[Any] = weakref.WeakSet()


@dataclass
class IdleWorkers:
    """None stands for a process or thread that was never started."""

    pids: set[int | None] = field(default_factory=set)
    threads: set[threading.Thread | None] = field(default_factory=set)
    paths: set[str] = field(default_factory=set)  # flushed files that are open for writing


class StoppedWorkers:
    """Replaces the iterator of a DataLoader with persistent workers until its next epoch."""

    def __reduce__(self) -> tuple[Any, ...]:
        return restore_stopped_workers, ()

    def _reset(self, loader: Any) -> None:
        # Starting workers draws a seed; reusing them does not. Drawing from a copy of the generator keeps
        # the shuffle order and later random numbers as they would have been without the restore.
        torch, generator = sys.modules["torch"], loader.generator
        source = torch.default_generator if generator is None else generator
        loader.generator = torch.Generator(source.device).set_state(source.get_state())
        try:
            loader._iterator = loader._get_iterator()
        finally:
            loader.generator = generator


def restore_stopped_workers() -> StoppedWorkers:
    restore_notes.add(message("persistent-workers-restart"))
    return StoppedWorkers()


def loader_attributes(loader: Any) -> dict[str, Any]:
    """Restoring persistent workers repeats their last pass, which is worth its time only for a running cell."""
    attributes = dict(vars(loader))
    iterator = attributes.get("_iterator")
    if open_files.saved is not None and loader_iterators.is_repeatable(iterator):
        return attributes
    if type(iterator).__name__ in (LOADER_ITERATOR, loader_iterators.RestoredLoaderIterator.__name__):
        attributes["_iterator"] = StoppedWorkers()
    return attributes


def summary_writer_attributes(writer: Any) -> dict[str, Any]:
    """As after close(): the next event opens a new file in the same directory."""
    for file_writer in list((writer.all_writers or {}).values()):
        file_writer.flush()  # the events of a saved cell must survive a crash too
        event_writers.add(file_writer.event_writer)
    return {**vars(writer), "file_writer": None, "all_writers": None}


def find_loader_iterators() -> list[Any]:
    """Those with workers. One that a variable can resume prevents sleep anyway, because it is not saved."""
    if not getattr(sys.modules.get("multiprocessing.process"), "_children", None):
        return []
    found = find_instances(("torch.utils.data.dataloader",), (LOADER_ITERATOR,))
    return [iterator for iterator in found if hasattr(iterator, "_workers")]


def find_idle() -> IdleWorkers:
    idle = IdleWorkers()
    for module, name, pid in HELPERS:
        idle.pids.add(getattr(getattr(sys.modules.get(module), name, None), pid, None))
    for iterator in find_loader_iterators():
        idle.pids.update(worker.pid for worker in iterator._workers)
        idle.threads.update(queue._thread for queue in iterator._index_queues)
        idle.threads.add(getattr(iterator, "_pin_memory_thread", None))
    for writer in event_writers:  # the save that precedes sleep flushes them
        idle.threads.add(writer._async_writer._worker)
        idle.paths.add(os.path.realpath(writer._file_name))
    executor = getattr(sys.modules.get("joblib.externals.loky.reusable_executor"), "_executor", None)
    if executor is not None and not executor._pending_work_items:
        idle.pids.update(executor._processes)
        idle.threads.update((executor._executor_manager_thread, getattr(executor._call_queue, "_thread", None)))
    return idle


def unlink_semaphores() -> None:
    """Call just before exiting. The shim kills the resource trackers that would otherwise clean /dev/shm."""
    finalizers = getattr(sys.modules.get("multiprocessing.util"), "_finalizer_registry", {})
    for finalizer in list(finalizers.values()):
        if getattr(finalizer._callback, "__qualname__", "") == "SemLock._cleanup":
            finalizer()
