"""Releases an idle kernel's memory while its process keeps running (src/kernels/shim/kernel_reclaim.c asks for
it).

Each large buffer is copied to an unnamed file, which is then mapped over it (reitos_state/remap.h). The store's
packs cannot serve for this: their data starts on a page boundary, and malloc()'s does not. The file disappears
with the buffer or the process.
"""

from __future__ import annotations

import asyncio
import ctypes
import mmap
import os
import re
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from reitos import _state
from reitos.state.common import descriptor_origins, host_memory
from reitos.state.common.mark import Mark
from reitos.state.common.notices import Notices
from reitos.state.daemon.link import Link
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.idling.activity import Activity
from reitos.state.saving.background_check import BackgroundCheck
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver

REQUEST, REPLY = "reitos_reclaim_request", "reitos_reclaim_reply"
PAGE = mmap.PAGESIZE
STEP_BYTES = 32 << 20  # the process is stopped while so much is compared
CPU_SHARE_MAX = 0.25  # above this, threads are probably using the buffers
PRIVATE_SHARE_MIN = 1 / 8  # of a buffer's pages, for a copy to be worth its disk space
DISK_RESERVE_BYTES, DISK_RESERVE_SHARE = 2 << 30, 0.05
SHORTAGE_SHARE = 0.1  # with less free memory, idle kernels are asked to exit
MADV_PAGEOUT = 21
# In the top byte of an entry of /proc/self/pagemap.
PRESENT, FILE_PAGE, EXCLUSIVE = 0x80, 0x20, 0x01
IS_PRIVATE = bytes(flags & (PRESENT | FILE_PAGE | EXCLUSIVE) == PRESENT | EXCLUSIVE for flags in range(256))
# Transfers that write to memory without a thread of this process, and so cannot be paused.
ASYNCHRONOUS_IO = re.compile(r"\[aio\]|\[io_uring\]|/libmpi")
PINNED_PAGES = re.compile(r"^Vm(Pin|Lck):\s*[1-9]", re.M)


def read_text(path: str) -> str:
    return Path(path).read_text(errors="replace")


def private_share(start: int, end: int) -> float:
    """Of the pages in a range, those that are resident and that only this process has."""
    private = 0
    with Path("/proc/self/pagemap").open("rb", buffering=0) as f:
        for at in range(start, end, STEP_BYTES):
            entries = os.pread(f.fileno(), min(STEP_BYTES, end - at) // PAGE * 8, at // PAGE * 8)
            private += entries[7::8].translate(IS_PRIVATE).count(1)
    return private * PAGE / (end - start)


def protected_ranges(maps: str) -> list[tuple[int, int]]:
    """Mappings that are shared, executable or not writable. A replacement would change that."""
    found = re.findall(r"^(\w+)-(\w+) (?!rw-p)", maps, re.M)
    return [(int(start, 16), int(end, 16)) for start, end in found]


def is_file_backed(maps: str, start: int, end: int) -> bool:
    """Whether private mappings of files cover the range. Transformers loads weights in this way."""
    for low, high in re.findall(r"^(\w+)-(\w+) rw-p \S+ \S+ \d+ +/(?!dev/)", maps, re.M):
        if int(low, 16) <= start < int(high, 16):
            start = int(high, 16)
    return start >= end


def is_memory_backed(folder: str) -> bool:
    device = os.stat(folder).st_dev
    mount = rf"^\S+ \S+ {os.major(device)}:{os.minor(device)} .* - (tmpfs|ramfs) "
    return bool(re.search(mount, read_text("/proc/self/mountinfo"), re.M))


def has_disk_space(folder: str, size: int) -> bool:
    """Saves and the user's own files matter more than our copies."""
    disk = os.statvfs(folder)
    reserve = max(DISK_RESERVE_BYTES, disk.f_blocks * disk.f_frsize * DISK_RESERVE_SHARE)
    return disk.f_bavail * disk.f_frsize - size >= reserve


def copy_to_disk(fd: int, address: int, size: int, offset: int) -> None:
    """Linux reads the memory, so a buffer that was freed meanwhile causes an error, not a crash."""
    data = memoryview((ctypes.c_char * size).from_address(address))
    done = 0
    while done < size:
        done += os.pwrite(fd, data[done:], offset + done)
    os.fdatasync(fd)  # the memory is dropped only after the disk has accepted it


async def in_thread(function: Callable[..., None], *args: Any) -> None:
    """Unlike asyncio.to_thread(), leaves no worker behind in the notebook's executor."""
    loop = asyncio.get_running_loop()
    done: asyncio.Future[OSError | None] = loop.create_future()

    def run() -> None:
        error = None
        try:
            function(*args)
        except OSError as e:
            error = e
        loop.call_soon_threadsafe(done.set_result, error)

    threading.Thread(target=run, name="reitos-reclaim", daemon=True).start()
    if error := await done:
        raise error


class Reclaimer:
    """Reclaims once per idle period. All but on_request() runs on the kernel's loop."""

    def __init__(self, kernel: Any, loop: asyncio.AbstractEventLoop, link: Link, queue: SaveQueue,
                 changes: Changes, cells: CellTracker, mark: Mark, notices: Notices, saver: Saver,
                 background: BackgroundCheck, activity: Activity) -> None:
        self._kernel, self._loop, self._link = kernel, loop, link
        self._queue, self._changes, self._cells = queue, changes, cells
        self._mark, self._notices, self._saver = mark, notices, saver
        self._background, self._activity = background, activity
        self.task: asyncio.Task[None] | None = None
        self.finished = False
        self.interrupted = False
        self.clocks = time.monotonic(), time.process_time()

    async def on_request(self, stream: Any, ident: Any, parent: dict[str, Any]) -> None:
        """On the loop of the control channel."""
        short = False
        try:
            self._loop.call_soon_threadsafe(self.start)
            short = self.finished and host_memory.free_share() < SHORTAGE_SHARE
        finally:  # the shim asks again only after a reply
            self._kernel.session.send(stream, REPLY, {"short_of_memory": short}, parent, ident=ident)

    def cancel(self) -> None:
        """The notebook is about to run code. The task ends after its current step."""
        self.finished, self.interrupted = False, True

    def is_settled(self) -> bool:
        is_saving = self._saver.due is not None or self._queue.waiting and self._link.welcomed
        return not (self._cells.busy or is_saving or self._changes.late is not None)

    def start(self) -> None:
        before, self.clocks = self.clocks, (time.monotonic(), time.process_time())
        computes = self.clocks[1] - before[1] > CPU_SHARE_MAX * (self.clocks[0] - before[0])
        if self.task is None and not self.finished and not computes and self.is_settled():
            self.interrupted = False
            self.task = self._loop.create_task(self.run())

    async def run(self) -> None:
        try:
            # The periodic comparison of all variables would read the buffers back in.
            if not self._activity.has_background_work():
                self._background.check_and_pause()
            _state.release_staging()
            await self.release_buffers()
        except OSError as e:
            self._notices.log(f"cannot release the memory of large buffers: {e}")
        except Exception:  # noqa: BLE001 - asyncio would print it in a cell
            self._notices.log_error("cannot release the memory of large buffers")
        if not self.interrupted and (trim := getattr(ctypes.CDLL(None), "malloc_trim", None)):
            trim(ctypes.c_size_t(0))
        self.task, self.finished = None, not self.interrupted

    def obstacle(self, folder: str, maps: str) -> str | None:
        """Why no buffer may be copied."""
        if self._saver.off:
            return "saving is off"
        if not folder or is_memory_backed(folder):
            return "the data folder is not on a disk"
        if ASYNCHRONOUS_IO.search(maps) or PINNED_PAGES.search(read_text("/proc/self/status")):
            return "the process uses locked memory, MPI or asynchronous I/O"
        return None

    async def release_buffers(self) -> None:
        folder, maps = os.path.dirname(self._mark.path), read_text("/proc/self/maps")
        obstacle, protected, moved = self.obstacle(folder, maps), protected_ranges(maps), 0
        for address, size, remappable in _state.host_buffers(self._changes.buffers):
            start, end = -(-address // PAGE) * PAGE, (address + size) // PAGE * PAGE
            if self.interrupted:
                return
            file_backed = not remappable and is_file_backed(maps, start, end)
            if not (remappable or file_backed) or any(low < end and start < high for low, high in protected):
                continue
            if private_share(start, end) < PRIVATE_SHARE_MIN:  # mapped from a file already
                ctypes.CDLL(None).madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), MADV_PAGEOUT)
                await asyncio.sleep(0)
            elif obstacle or not has_disk_space(folder, size):
                why = obstacle or "the disk is nearly full"
                self._notices.log(f"{size >> 20} MiB stay in memory: {why}")
            else:
                moved += await self.move_to_file(folder, start, end, file_backed)
        self._notices.log(f"idle: moved {moved >> 20} MiB of buffers from memory to disk")

    async def move_to_file(self, folder: str, start: int, end: int, file_backed: bool) -> int:
        """Returns the bytes that were moved: fewer than all if something is writing to them."""
        with tempfile.TemporaryFile(dir=folder, buffering=0) as f:
            fd = f.fileno()
            descriptor_origins.declare(fd)
            try:
                for at in range(start, end, STEP_BYTES):
                    step = at, min(STEP_BYTES, end - at)
                    await in_thread(copy_to_disk, fd, *step, at - start)
                    if self.interrupted or not _state.remap(self._changes.buffers, *step, fd,
                                                            at - start, file_backed):
                        return at - start
            finally:
                descriptor_origins.forget(fd)
        return end - start
