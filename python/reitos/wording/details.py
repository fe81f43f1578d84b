"""Keeps the messages that ask nothing of the user out of a run's output.

The catalogue marks them. `%reitos details` prints the recent ones, and a run's status has them for
`reitos runs show`.
"""

import collections

from reitos.wording import catalogue, losses

recent: collections.deque[str] = collections.deque(maxlen=10)  # they must fit into the status file


def _is_detail(line: str) -> bool:
    own = losses.Note(line).fields.get("text", line)  # a cell quotes the notices of its programs
    return getattr(own, "code", None) in catalogue.DETAILS


def set_aside(text: str) -> tuple[str, list[str]]:
    """Keeps the lines of a notice that are details. Returns the rest, and those lines. For any thread."""
    lines = losses.lines_of(text)
    found = list(filter(_is_detail, lines))
    recent.extend([line for line in found if line not in recent])
    return losses.join(line for line in lines if line not in found), found
