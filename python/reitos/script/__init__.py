"""`reitos run SCRIPT.py --resume`: a script as one long cell, in a process without IPython or a kernel.

job.py describes `reitos run --resume -- COMMAND`, which makes such a run of each Python program.
"""

import contextlib
import json
import os
from collections.abc import Callable

from reitos.wording import losses, messages
from reitos.wording.messages import render, to_record


class Refused(Exception):
    """The script cannot start or continue. Its message says why, and what to do."""


def _is_any_line(line: str) -> bool:
    return True


is_news: Callable[[str], bool] = _is_any_line  # a rank replaces it, so that its job prints each notice once
end_line: Callable[[], str] = str  # returns what ends the program's unfinished line (running/status.py)
notices_file = ""  # replaces stderr if a cell waits for this process (in_cell.py)


def report(text: str) -> None:
    """Shows a message in the words of a script, or passes it to the cell that waits for this process.

    It writes to the process's stderr, even if the script has replaced sys.stderr.
    """
    notes = [note for note in losses.lines_of(render(text, messages.SCRIPT)) if note and is_news(note)]
    with contextlib.suppress(OSError):  # the script has closed it
        if notices_file:
            with open(notices_file, "ab") as file:
                file.write("".join(json.dumps(to_record(note)) + "\n" for note in notes).encode())
            return
        lines = "".join(f"reitos: {line}\n" for note in notes for line in note.splitlines())
        if lines:
            os.write(2, (end_line() + lines).encode("utf-8", "backslashreplace"))
