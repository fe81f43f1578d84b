"""Keeps a file that is too large to copy from being overwritten in place.

A new empty file takes its name just before the cell would truncate it. The undo log then keeps the old one by a
hard link, as it does a deleted file. Only the inode number differs from plain Python.
"""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
from collections.abc import Callable


def replace_by_empty(path: str, data_folder: str, own_links: int, announce: Callable[[], None]) -> None:
    """Does nothing if more than that would differ, or if no link can keep the file. Raises OSError.

    own_links: how many of the file's names are in undo logs, as after an undo has brought it back.
    announce() is called just before the file loses its name.
    """
    status, folder = os.lstat(path), os.path.dirname(path)
    if not stat.S_ISREG(status.st_mode) or status.st_nlink > 1 + own_links or status.st_uid != os.geteuid():
        return
    if status.st_dev != os.stat(data_folder).st_dev:
        return
    if not os.access(path, os.W_OK) or not os.access(folder, os.W_OK):
        return
    descriptor, empty = tempfile.mkstemp(dir=folder, prefix=".reitos-")
    os.close(descriptor)
    try:
        os.chown(empty, -1, status.st_gid)
        shutil.copystat(path, empty)  # with its access control list
        announce()
        os.replace(empty, path)
    except BaseException:
        if os.path.lexists(empty):
            os.unlink(empty)
        raise
