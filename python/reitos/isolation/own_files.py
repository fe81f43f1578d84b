"""Lets confined Python code move, link and truncate its own files under the first versions of Landlock.

Each replacement reaches the same result through calls that Landlock does check, so it can change no other file.
A file that is moved or linked into another folder is copied, so what is then written through an older
descriptor, or through the other link, does not reach it.
"""

from __future__ import annotations

import errno
import functools
import os
import shutil
import tempfile
from collections.abc import Callable
from typing import Any

from reitos.patches.patching import Patch
from reitos.isolation import landlock

OWN_FILES = Patch("os.rename, replace, link, truncate",
                  "Only in a scratch process before Linux 6.2: replaces calls that its isolation denies.")


def _absolute(path: Any, folder_fd: int | None) -> str:
    folder = "." if folder_fd is None else f"/proc/self/fd/{folder_fd}"
    parent, name = os.path.split(os.path.join(folder, os.fsdecode(path)).rstrip("/"))
    return os.path.join(os.path.realpath(parent), name)


def _is_folder(path: str) -> bool:
    return os.path.isdir(path) and not os.path.islink(path)


def _remove(path: str) -> None:
    if _is_folder(path):
        shutil.rmtree(path)
    elif os.path.lexists(path):
        os.unlink(path)


def _transfer_copy(plain: Callable[..., None], source: str, target: str) -> None:
    """Renames or links a copy that lies beside the target, so that Linux checks the target as usual."""
    copy = tempfile.mktemp(dir=os.path.dirname(target))  # noqa: S306 - the folder is private
    try:
        if _is_folder(source):
            shutil.copytree(source, copy, symlinks=True)
        else:
            shutil.copy2(source, copy, follow_symlinks=False)
        plain(copy, target)
    finally:
        _remove(copy)


def _copying(plain: Callable[..., None], keeps_source: bool) -> Callable[..., None]:
    @functools.wraps(plain)
    def transfer(src: Any, dst: Any, **named: Any) -> None:
        try:
            plain(src, dst, **named)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            source = _absolute(src, named.get("src_dir_fd"))
            target = _absolute(dst, named.get("dst_dir_fd"))
            if os.lstat(os.path.dirname(source)).st_dev != os.lstat(os.path.dirname(target)).st_dev:
                raise  # it fails without Landlock too
            _transfer_copy(plain, source, target)
            if not keeps_source:
                _remove(source)
    return transfer


def _through_descriptor(plain: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(plain)
    def truncate(path: Any, length: int) -> None:
        if isinstance(path, int):
            plain(path, length)
            return
        fd = os.open(path, os.O_WRONLY | os.O_NONBLOCK)
        try:
            plain(fd, length)
        finally:
            os.close(fd)
    return truncate


def install(landlock_version: int) -> None:
    """Replaces the functions that fail under this version, which is 0 for none."""
    if 0 < landlock_version < landlock.MOVES_SINCE:
        for name in "rename", "replace", "link":
            OWN_FILES.replace(os, name, _copying(getattr(os, name), keeps_source=name == "link"))
    if 0 < landlock_version < landlock.TRUNCATION_SINCE:
        OWN_FILES.replace(os, "truncate", _through_descriptor(os.truncate))
