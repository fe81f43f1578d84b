"""Has libraries flush their open files before a save, so that a durable version's writes survive a crash."""

from __future__ import annotations

from collections.abc import Callable

from reitos import adapters
from reitos.state.common.errors import capture_errors, capture_setting
from reitos.wording.messages import message


def flush_libraries(warn: Callable[[str], None]) -> None:
    """A failure does not stop the save. It is reported once, and by a restore while it lasts."""
    for package, flush in adapters.flushers():
        name = f"the open files of {package}"
        has_failed = name in capture_errors
        capture_setting(name, flush)
        if name in capture_errors and not has_failed:
            warn(message("flush-failed", files=name, why=capture_errors[name]))
