"""Finds the lines in which an edited cell or script differs from its saved text, for the plan.

The lines only inform. What an edit does to the run is decided by the plan's changes.
"""

from __future__ import annotations

import re

from reitos.autosave.planning.changes import ChangePlan
from reitos.state.process import credentials, secret_values

LINES_MAX = 20  # of one cell
WIDTH = 200  # characters of a line
HIDDEN = "(hidden)"
URL_SECRET = re.compile(r"://[^/\s]*@|[?&]\w*(token|key|sig|secret)\w*=", re.I)
KEY_LIKE = re.compile(r"""(?:^|['"])([\w+/-]+)""")  # the start of a string, or of a line within one
LITERAL = re.compile(r"""['"]|=\s*\d|^\s*[!%]""")  # the arguments of a magic or command need no quotes


def masked(line: str) -> str:
    """Returns a line of source, or HIDDEN if a secret may have been typed in it."""
    if secret_values.contains_secret(line) or any(map(credentials.looks_random, KEY_LIKE.findall(line))):
        return HIDDEN
    if credentials.KNOWN_FORMAT.search(line) or URL_SECRET.search(line):
        return HIDDEN
    if LITERAL.search(line) and any(map(credentials.is_secret_attribute, re.findall(r"\w+", line))):
        return HIDDEN
    return line


def add(plan: ChangePlan, name: str, old: str, new: str) -> None:
    """Gives the plan the removed and the added lines of the text `name`, with the signs of a diff."""
    import difflib  # a script starts without it

    diff = list(difflib.unified_diff(old.splitlines(), new.splitlines(), n=0))[2:]  # without the file names
    changed = [line for line in diff if line[0] != "@" and line[1:].strip()]
    lines = []
    for line in changed[:LINES_MAX]:
        text = masked(line[1:])
        lines.append(f"{line[0]} {text[:WIDTH]}" + "..." * (len(text) > WIDTH))
    if len(changed) > LINES_MAX:
        lines.append(f"... {len(changed) - LINES_MAX} more")
    if lines:
        plan.edits[name] = lines
