"""Protects files from native code through the preloaded library, where Linux cannot.

The library takes its orders from a journal (src/common/audit/changes.h). Nobody reads this one, and it asks for
no file to be kept. Direct system calls pass, and so do changes in site-packages.
"""

import os
import struct
from pathlib import Path

from reitos.isolation.landlock import SHARED_MEMORY

HEADER = struct.pack("68xi1024x", True)  # struct journal_header, in which only `has_marks` is set


def apply(folder: str) -> None:
    """Makes each change fail, except in this resolved folder and in /dev/shm. Raises OSError."""
    journal = Path(folder, "writes")
    for path, answer in ("", "refused"), (folder, "allowed"), (SHARED_MEMORY, "allowed"):
        mark = Path(f"{journal}/marks/{path}.mark")
        mark.parent.mkdir(parents=True, exist_ok=True)
        mark.symlink_to(answer)
    (journal / "journal").write_bytes(HEADER)
    os.environ["REITOS_WRITES"] = str(journal)
