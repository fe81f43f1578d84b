"""The part of `reitos kernelspec unprotect` that says how much saved data stays, and where."""

import os

from reitos.wording.sizes import describe_size

BLOCK_BYTES = 512  # the unit of st_blocks
KEPT = """\
Saved data stays in {folder} ({size}), also if you uninstall REITOS.
`reitos store du` lists it by notebook, and `reitos store delete NOTEBOOK` erases one history."""


def measure(folder: str) -> tuple[int, list[OSError]]:
    """Returns the bytes that a folder's files take on disk, and the errors that have hidden some of them."""
    sizes: dict[tuple[int, int], int] = {}  # by inode, so that hard links count once
    errors: list[OSError] = []
    for parent, _, names in os.walk(folder, onerror=errors.append):
        for name in names:
            try:
                status = os.lstat(os.path.join(parent, name))
            except OSError as error:
                errors.append(error)
            else:
                sizes[status.st_dev, status.st_ino] = status.st_blocks * BLOCK_BYTES
    # A running daemon removes files meanwhile, and a new user has no data folder.
    return sum(sizes.values()), [error for error in errors if not isinstance(error, FileNotFoundError)]


def describe(folder: str, mirror: str) -> str:
    """Returns the lines for the user. `mirror` is empty if none is configured."""
    size, errors = measure(folder)
    if errors:
        text = KEPT.format(folder=folder, size=f"at least {describe_size(size)}; {errors[0]}")
    elif size:
        text = KEPT.format(folder=folder, size=describe_size(size))
    else:
        text = f"There is no saved data in {folder}."
    return f"{text}\nThe mirror {mirror} keeps its copy." if mirror else text
