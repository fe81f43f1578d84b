"""A kernel that outlived its server keeps its ID when the next one adopts it (src/cli/proxy/unattended.h)."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Any, NamedTuple


class Adoption(NamedTuple):
    kernel_id: str  # the daemon's
    position: int  # in the journal, of the first cell whose output the file may lack


def find_adoption(manager: Any, kernel_id: str) -> Adoption | None:
    """`manager` and `kernel_id` are the server's."""
    if kernel_id not in manager:
        return None
    try:
        adopted, position = Path(f"{manager.get_kernel(kernel_id).connection_file}.adopted").read_text().split()
    except FileNotFoundError:
        return None
    return Adoption(adopted, int(position))


def daemon_id(manager: Any, kernel_id: str) -> str:
    """A kernel that can use workers has an ID of its own too (src/cli/proxy/identity.h)."""
    if adoption := find_adoption(manager, kernel_id):
        return adoption.kernel_id
    if kernel_id in manager:
        with contextlib.suppress(FileNotFoundError):
            return Path(f"{manager.get_kernel(kernel_id).connection_file}.id").read_text()
    return kernel_id


def server_ids(manager: Any) -> dict[str, str]:
    """By the daemon's IDs."""
    return {daemon_id(manager, kernel_id): kernel_id for kernel_id in manager.list_kernel_ids()}
