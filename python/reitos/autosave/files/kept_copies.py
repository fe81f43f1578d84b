"""Chooses where a file is kept when an attempt would destroy it, or an undo takes it away.

A kept file must not pass for the program's data. It therefore lies in a hidden folder outside the folder of its
original, below a path that repeats the original's, and its name ends differently. The hidden folder is on the
file's own file system if possible, so that keeping is a rename and takes no space.
"""

from __future__ import annotations

import collections
import contextlib
import errno
import itertools
import os
import pathlib
import shutil
import stat
from collections.abc import Iterable, Iterator

from reitos.autosave.files.nodes import free_bytes
from reitos.state.common import mark
from reitos.state.common.ignored_paths import is_shared
from reitos.state.process.moved_folder import is_below

SUFFIX = ".after-savepoint"
NAME_BYTES_MAX = 220  # leaves space for the suffix and a number
FREE_SHARE = 2  # copies take at most half of the free space
REMEMBERED_MAX = 100

# The names that this process has given out last, for the run's status. Some may not have been used after all.
recent: collections.deque[str] = collections.deque(maxlen=REMEMBERED_MAX)


def _can_keep(folder: str, device: int) -> bool:
    return SUFFIX not in folder and os.access(folder, os.W_OK) and os.stat(folder).st_dev == device


def places(path: str) -> Iterator[tuple[str, str]]:
    """Yields each hidden folder that might keep the file, best first, with the folder whose tree it repeats."""
    working = os.path.abspath(mark.script_folder)  # a script may have changed into its output folder
    of_working = os.path.join(working, SUFFIX), working if is_below(path, working) else os.sep
    parents = [str(folder) for folder in pathlib.Path(path).parents if folder.exists()]
    device = os.stat(parents[0]).st_dev
    if _can_keep(working, device):
        yield of_working
    for folder in reversed(parents):
        if not _can_keep(folder, device):
            continue
        # Where the outputs lie at the top of a volume, only a copy on another disk is out of their listing.
        if folder == os.path.dirname(path) and not is_shared(folder) and _fits(path, working):
            break
        yield os.path.join(folder, f"{SUFFIX}-{os.geteuid()}"), folder
    yield of_working


def _fits(path: str, folder: str) -> bool:
    size = os.path.getsize(path) if os.path.isfile(path) else 0
    return os.access(folder, os.W_OK) and size <= free_bytes(folder) // FREE_SHARE


def unused_name(path: str) -> str:
    """Returns a free name beside `path`."""
    folder, name = os.path.split(path)
    name = os.fsdecode(os.fsencode(name)[:NAME_BYTES_MAX])
    first = os.path.join(folder, name + SUFFIX)
    names = itertools.chain([first], (f"{first}-{number}" for number in itertools.count(2)))
    return next(name for name in names if not os.path.lexists(name))


def name_in(place: str, top: str, path: str, label: str = "") -> str:
    """Returns a free name for the file in one of its places(), and makes its folders. Raises OSError."""
    os.makedirs(place, 0o700, exist_ok=True)
    is_public = os.stat(os.path.dirname(place)).st_mode & stat.S_ISVTX
    if is_public and os.lstat(place).st_uid != os.geteuid():
        raise PermissionError(errno.EACCES, f"{place} belongs to another user")
    relative = os.path.relpath(path, top).removeprefix(SUFFIX + os.sep).removesuffix(SUFFIX)
    # Recursive searches enter hidden folders, and find TensorBoard's files and Trainer's folders by name.
    relative = relative.replace("tfevents", "tf-events").replace("checkpoint-", "_checkpoint-")
    kept = unused_name(os.path.join(place, relative + label))
    os.makedirs(os.path.dirname(kept), exist_ok=True)
    recent.append(kept)
    return kept


def name_for(path: str) -> str:
    """Returns a free name in the best place that can be made, perhaps on another disk. Raises OSError."""
    *better, last = places(path)
    for place, top in better:
        with contextlib.suppress(OSError):
            return name_in(place, top, path)
    return name_in(*last, path)


def move_aside(source: str, path: str) -> str:
    """Gives `source`, which has contents that were at `path`, a kept name, and returns it. Raises OSError."""
    return str(shutil.move(source, name_for(path)))


def summarize(names: Iterable[str], count_max: int) -> list[str]:
    """Returns the kept names without repeats. If they are too many, their hidden folders stand for them."""
    unique = list(dict.fromkeys(names))
    if len(unique) <= count_max:
        return unique
    parts = (name.partition(SUFFIX) for name in unique)
    return list(dict.fromkeys(start + suffix + rest.partition(os.sep)[0] for start, suffix, rest in parts))
