"""Makes and decodes the reasons that images, undo logs and manifests store for single objects and files.

Those formats hold a reason as a plain string, without a code. The spellings here are therefore part of the
formats: every release writes them, and they must never change. To reword a reason, edit the catalogue.
A reason that is not listed, such as an error of a library, has no code and is shown as it was stored.

Decode a reason only to decide or to show something, and never store the result.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable

from reitos.wording.catalogue import TEXTS
from reitos.wording.messages import message

# An object's reason is stored as "PATH: REASON". That syntax and these markers are frozen spellings too.
PART_PREFIX = "part of "  # precedes a variable's name, in place of a path into it
LIBRARY_PREFIX = "library "  # starts the name of an entry that holds a library's state or cache
UNCOPYABLE = "object, which cannot be copied"  # follows a class's name; a cause may follow in parentheses

# Each is a part of a reason, which may also have the path to the object.
OBJECT_SPELLINGS = {
    "object-postponed": r"it took (?P<seconds>\S+) s to save: that is left for when the kernel is idle",
    "object-too-slow": r"it took (?P<seconds>\S+) s to save, which is not done again",
    "object-cyclic": "refers to itself in its constructor's arguments",
    "object-left-out": "value of a name that is left out",
    "object-over-budget": r"its (?P<mib>\S+) MiB do not fit --space-budget",
    "object-stalled": "saving it did not end",
    "object-growing": "saving it took ever more memory",
    "object-interrupted": "saving it was interrupted",
    "object-secret": "secrets are not saved to disk",
    "object-waits-for-gpu": "its latest changes are waiting for the GPU",
    "object-destroyed-on-gpu": "a CUDA error destroyed its data on the GPU",
}
# Each is a whole reason.
FILE_SPELLINGS = {
    "file-other-writer": "changed by something else",
    "file-unseen-writer": "written by native code or another process",
    "file-too-large-to-keep": "too large to keep",
    "file-without-log": "changed, and this host has no record of how",
    "file-not-regular": "not a regular file",
    "file-count-exceeded": r"the run changed over (?P<limit>.+)",
    "file-copy-failed": r"no copy could be kept: (?P<error>.+)",
    "file-original-gone": "it is gone",
    "file-copy-damaged": "its copy is damaged",
    "file-copy-erased": "its copy was erased",
    "file-original-changed": "its earlier content has changed",
    "file-folder-unwritable": "its folder is missing or read-only",
    "file-out-of-reach": "on a network file system, and the hosts do not share the working folder",
    "file-path-not-allowed": "its path is not allowed here",
    "file-behind-link": "its folder is a symbolic link here",
    "file-changed-in-save": "changed or unreadable while it was saved",
    "file-credential": "may hold a credential",
    "file-vanished": "no longer on this disk",
    "file-not-searched": "too many files to search",
    "file-not-observed": "what an unobserved program may have written",
    "file-mirroring-off": "REITOS_MIRROR_FILES was off",
    "file-over-limit": "over the limit of 1 GiB in 10,000 files",
    "file-no-space": "over the free space, quota or space budget",
    "file-not-fetched": "its data is not available from the mirror",
}


def stored_reason(code: str, /, **fields: object) -> str:
    """Returns a reason of messages/unsaveable.toml as an exact str, which can be pickled or passed to C."""
    return TEXTS[code].format(**fields)


@functools.cache
def _object_pattern(code: str, suffix: str = "") -> re.Pattern[str]:
    return re.compile(OBJECT_SPELLINGS[code] + suffix)


def includes(stored: str, codes: Iterable[str]) -> bool:
    """Returns whether any part of an object's stored reason has one of the codes."""
    return any(_object_pattern(code).search(stored) for code in codes)


def ends_with(stored: str, codes: Iterable[str]) -> bool:
    """Returns whether the last part of an object's stored reason has one of the codes."""
    return any(_object_pattern(code, r"\Z").search(stored) for code in codes)


def describe_object(stored: str) -> str:
    """Returns an object's stored reason in the words of the catalogue."""
    for code in OBJECT_SPELLINGS:
        if found := _object_pattern(code).search(stored):
            return stored[:found.start()] + message(code, **found.groupdict()) + stored[found.end():]
    return stored


def describe_file(stored: str) -> str:
    """Returns the catalogue's message for a file's stored reason, or else that reason itself."""
    for code, spelling in FILE_SPELLINGS.items():
        if found := re.fullmatch(spelling, stored):
            return message(code, **found.groupdict())
    return stored
