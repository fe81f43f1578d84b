"""Finds the messages that are on their way in the pipes and queues of a program with workers.

A worker's reply that the program has yet to read, as after step_async(), becomes part of the savepoint. Any
other message must arrive first. The functions that look at pipes are called while all workers are held.
"""

from __future__ import annotations

import ctypes
import itertools
import os
import select
import socket
import struct
import weakref
from collections.abc import Collection, Iterator
from typing import Any

from reitos.autosave.saving.workers import worker_registry
from reitos.autosave.saving.workers.worker_link import count_unread
from reitos.patches.patching import Patch

LENGTH = struct.Struct("!i")  # in front of each message
# A message that names one of these refers to a descriptor or to memory of its sender.
PROCESS_BOUND = (b"multiprocessing.resource_sharer", b"multiprocessing.reductions",
                 b"multiprocessing.shared_memory")
SPLICE_F_NONBLOCK = 2

PIPES = Patch("multiprocessing.connection.Pipe, multiprocessing.queues.Queue.__init__",
              "In a script, notes the pipes in which a savepoint may find unread messages.")

Unread = dict[int, bytes]  # by position in list_directions()


class End:
    """One of the connections that Pipe() has returned."""

    def __init__(self, connection: Any) -> None:
        self.connection = weakref.ref(connection)
        self.inode = os.fstat(connection.fileno()).st_ino

    @property
    def descriptor(self) -> int | None:
        """None if this process has closed it."""
        connection = self.connection()
        return None if connection is None or connection.closed else int(connection.fileno())


def _count_messages(data: bytes) -> int | None:
    """Returns None if the last one is incomplete."""
    count = offset = 0
    while offset + LENGTH.size <= len(data):
        offset += LENGTH.size + abs(LENGTH.unpack_from(data, offset)[0])
        count += 1
    return count if offset == len(data) else None


class Direction:
    """A pipe, or one direction of a pair of sockets."""

    def __init__(self, reader: End, writer: End) -> None:
        self.reader, self.writer = reader, writer
        self.queue: Any = lambda: None  # a weak reference to the queue that has the pipe

    @property
    def is_open(self) -> bool:
        return self.reader.descriptor is not None or self.writer.descriptor is not None

    @property
    def _is_socket(self) -> bool:
        return self.reader.inode != self.writer.inode

    def _count_queued(self) -> int | None:
        """Returns the messages of a queue, with those that a thread has yet to write. None for a plain pipe."""
        queue = self.queue()
        return None if queue is None else int(queue.qsize())

    def is_empty(self) -> bool:
        if (reader := self.reader.descriptor) is not None:
            return not count_unread(reader) and not self._count_queued()
        writer = self.writer.descriptor
        assert writer is not None
        poller = select.poll()
        poller.register(writer, 0)
        has_no_reader = bool(poller.poll(0))
        return has_no_reader or not count_unread(writer, self._is_socket)

    def peek(self) -> bytes | None:
        """Returns the unread messages, or None if a savepoint cannot hold them."""
        reader = self.reader.descriptor
        if reader is None:
            return None
        # A JoinableQueue also counts its unfinished tasks, in a semaphore that discard() and reserve() do not
        # adjust. With a wrong count, task_done() would raise an error, or join() would never return.
        if hasattr(self.queue(), "task_done"):
            return None
        size = count_unread(reader)
        data = _peek_socket(reader, size) if self._is_socket else _peek_pipe(reader, size)
        count = _count_messages(data)
        # Wait if a message is only partly written, or if a queue's thread has yet to write one.
        if not count or len(data) != size or self._count_queued() not in (None, count):
            return None
        return None if any(name in data for name in PROCESS_BOUND) else data

    def discard(self, data: bytes) -> None:
        """Removes the messages that peek() has returned."""
        assert self.reader.descriptor is not None
        left = len(data)
        while left:
            left -= len(os.read(self.reader.descriptor, left))
        if queue := self.queue():  # its semaphore counts the free places, and get() would release one
            for _ in range(_count_messages(data) or 0):
                queue._sem.release()

    def reserve(self, data: bytes) -> bool:
        """Prepares a queue for messages that are written to its pipe. Returns False if they do not fit."""
        queue = self.queue()
        return queue is None or all(queue._sem.acquire(False) for _ in range(_count_messages(data) or 0))


def _peek_socket(descriptor: int, size: int) -> bytes:
    # With a default timeout, a socket object would make the program's descriptor non-blocking.
    buffer = ctypes.create_string_buffer(size)
    count = ctypes.CDLL(None).recv(descriptor, buffer, ctypes.c_size_t(size),
                                   socket.MSG_PEEK | socket.MSG_DONTWAIT)
    return buffer.raw[:max(count, 0)]


def _peek_pipe(descriptor: int, size: int) -> bytes:
    reader, writer = os.pipe()
    try:
        count = ctypes.CDLL(None).tee(descriptor, writer, ctypes.c_size_t(size), SPLICE_F_NONBLOCK)
        return os.read(reader, count) if count > 0 else b""
    finally:
        os.close(reader)
        os.close(writer)


# By connection: the directions of its pipe, each with its number.
_directions: weakref.WeakKeyDictionary[Any, list[tuple[int, Direction]]] = weakref.WeakKeyDictionary()
_numbers = itertools.count()


def list_directions() -> list[Direction]:
    """Returns those that are open in this process, in their order of creation."""
    connections = filter(None, (reference() for reference in _directions.keyrefs()))  # threads may add some
    numbered = dict(pair for connection in connections for pair in _directions[connection])
    return [numbered[number] for number in sorted(numbered) if numbered[number].is_open]


def find_unread(written: Collection[int], read: Collection[int]) -> Iterator[tuple[int, bytes | None]]:
    """Yields the position and the messages of each direction that has any. None stands for those in transit.

    `written`, `read`: the inodes that the workers have used.
    """
    for position, direction in enumerate(list_directions()):
        if not direction.is_empty():
            is_reply = direction.writer.inode in written and direction.reader.inode not in read
            yield position, direction.peek() if is_reply else None


def _note_pipe(connections: tuple[Any, Any], *args: object, **options: object) -> None:
    if worker_registry.is_called_by_owner():
        return
    first, second = map(End, connections)
    pairs = [(first, second), (second, first)] if connections[0].writable else [(first, second)]
    numbered = [(next(_numbers), Direction(*pair)) for pair in pairs]
    for connection in connections:
        _directions[connection] = numbered


def _note_queue(result: None, queue: Any, *args: object, **options: object) -> None:
    for _, direction in _directions.get(queue._reader, ()):
        direction.queue = weakref.ref(queue)


def watch_pipes(module: Any) -> None:
    """Patches multiprocessing.connection."""
    PIPES.observe(module, "Pipe", after=_note_pipe)


def watch_queues(module: Any) -> None:
    """Patches multiprocessing.queues."""
    PIPES.observe(module.Queue, "__init__", after=_note_queue)
