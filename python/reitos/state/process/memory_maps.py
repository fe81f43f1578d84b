"""Lists the data files that this process has mapped into its memory."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import NamedTuple

from reitos.state.common import departure
from reitos.state.common.ignored_paths import is_output

MAPPING = re.compile(rb"^\S+ (\S+) \S+ \S+ ([1-9]\d*) +(/.*?)( \(deleted\))?$", re.MULTILINE)
# Shared memory, devices, and what the system's own updates replace, such as locales and fonts.
NOT_DATA = "/memfd:", "/dev/", "/SYSV", "/anon_hugepage", "/[", "/usr/lib", "/usr/share/", "/var/cache/"
WORKER_MEMORY = re.compile(r".*/pym-\d+-[^/]+")  # of multiprocessing, if /dev/shm is full


class MappedFile(NamedTuple):
    path: str
    inode: int
    is_deleted: bool  # or another file has replaced it


def find_data_files() -> list[MappedFile]:
    """Returns each file once. It omits code, and private writable maps, whose content is saved as memory."""
    lines = MAPPING.findall(Path("/proc/self/maps").read_bytes())
    programs = {inode for access, inode, _, _ in lines if b"x" in access}
    files = [MappedFile(os.fsdecode(path), int(inode), bool(deleted)) for access, inode, path, deleted in lines
             if inode not in programs and access != b"rw-p"]
    return [file for file in dict.fromkeys(files) if _is_data(file.path)]


def find_written_files(pid: int | str = "self") -> set[str]:
    """Returns the files that are mapped shared and writable, and so can change without a system call."""
    paths = map(os.fsdecode, re.findall(rb" rw.s [^/\n]*(/.*)", Path(f"/proc/{pid}/maps").read_bytes()))
    return {path for path in paths if os.path.isfile(path) and is_output(path)}


def _is_data(path: str) -> bool:
    return not (path.startswith(NOT_DATA) or WORKER_MEMORY.fullmatch(path) or departure.is_own_file(path))
