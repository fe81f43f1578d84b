"""Tells the user, once for each data folder, that it ends with its container."""

from __future__ import annotations

import contextlib
import os

from reitos.state.common.notices import Notices
from reitos.wording.messages import message

MARK = "container-notice"  # in the data folder; see src/common/base/config/data_folder.c


def warn_once(notices: Notices, data: str) -> None:
    """The first process that shows any notices shows this one. A short script shows none."""
    is_due = True

    def add_notice() -> None:
        nonlocal is_due
        if not is_due:
            return
        is_due = False
        with contextlib.suppress(OSError):  # another process was faster, or saving fails too and says so
            os.mkdir(os.path.join(data, MARK))
            notices.tell(message("data-in-container", folder=data), True)

    notices.round_due.subscribe(add_notice)
