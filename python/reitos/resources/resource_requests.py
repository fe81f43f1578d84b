"""The kernel's side of resource requests (`%%reitos`, `%reitos need`, `%reitos hold`).

The shim grants a request before the cell starts and names the accepted line in the message
metadata. Any other request that the kernel executes was not granted and raises an error.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from typing import Any, NoReturn

from reitos.ipython_api import UsageError, get_ipython
from reitos.patches.patching import Patch

# Matches the line that src/scheduling/sched/request.c accepts.
_SPACE = r"[ \t\v\f\xa0\u2000-\u200f\u202f\u205f\u2060\u3000\ufeff]"
_REQUEST = re.compile(
    rf"(?:{_SPACE}*(?:(?:#|%%(?:time|timeit|capture|prun|bash|sh|script|python3?)\b)[^\r\n]*)?[\r\n])*"
    rf"(?P<line>{_SPACE}*(?:%%reitos|%reitos{_SPACE}+(?:need|hold))\b[^\r\n]*)",
    re.IGNORECASE,
)

REQUESTS = Patch("shell.input_transformers_cleanup, IPython's magics",
                 "Removes a granted %%reitos line from its cell, and explains a misplaced one.")


def without_request(source: str) -> str:
    """Returns the source of an earlier cell with its request line blanked, for running it again."""
    found = _REQUEST.match(source)
    return source[: found.start("line")] + source[found.end("line") :] if found else source


def request_line(source: str) -> str | None:
    """Returns the line with which a cell requests resources for itself."""
    found = _REQUEST.match(source)
    return found["line"].strip() if found else None


def _granted_request() -> dict[str, str]:
    """Returns the accepted `line` of the running cell and its `magic`, or an empty dict."""
    kernel = getattr(get_ipython(), "kernel", None)
    message = kernel.get_parent("shell") if kernel is not None else {}
    return dict(message.get("metadata", {}).get("reitos_request", {}))


def _reject_request(*_arguments: str) -> NoReturn:
    """Requests resources for this cell, as in `%%reitos gpu=1`. Must precede all code in the cell."""
    raise UsageError(
        "This resource request was not granted. Resources are allocated before a cell starts, so a request "
        "cannot follow code or come from a function, %run or a subshell. Move it to the first line of the cell."
    )


def require_granted(command: str, words: Sequence[str]) -> None:
    """Raises UsageError unless the shim granted `%reitos COMMAND WORDS` to the running cell."""
    if shlex.split(_granted_request().get("magic", ""))[1:] != [command, *words]:
        _reject_request()


def _replace_granted_line(lines: list[str]) -> list[str]:
    """Input transformer: replaces the accepted line with its canonical form, keeping line numbers."""
    granted = _granted_request()
    if not granted:
        return lines
    source = "".join(lines)
    found = _REQUEST.match(source)
    if not found or found["line"] != granted["line"]:
        return lines
    before, after = source[: found.start("line")], source[found.end("line") :]
    # The body of a cell magic may not be Python.
    magic = "" if re.search(r"^[ \t]*%%", before, re.MULTILINE) else granted["magic"]
    # IPython accepts a cell that is indented as a whole.
    indent = re.search(r"^[ \t]*(?=\S)", after, re.MULTILINE)
    return (before + (indent[0] if indent and magic else "") + magic + after).splitlines(keepends=True)


def register(shell: Any) -> None:
    """Installs the handling of requests in an IPython shell."""
    # First, so that it runs before cell magics are detected.
    REQUESTS.install(shell.input_transformers_cleanup.insert, 0, _replace_granted_line)
    REQUESTS.install(shell.register_magic_function, _reject_request, "cell", "reitos")
    # Below the first line, IPython reads `%%reitos` as a line magic named "%reitos".
    REQUESTS.install(shell.register_magic_function, _reject_request, "line", "%reitos")
