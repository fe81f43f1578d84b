"""The frames of ours that lie between the user's, in a parent and in its ranks. All can be re-entered.

Savepoints store the text of these functions, so the names that they use must keep their meaning.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

from reitos.patches.patching import Patch

_patches: dict[str, Patch] = {}
plain_launchers: dict[str, Callable[..., Any]] = {}  # by qualified name
find_part: Callable[[str], Any] | None = None  # set by the host; without one, launchers run as in plain Python


def part(name: str) -> Any:
    """Returns the host's code for one role in a launch: "parent", "child" or "same_script"."""
    assert find_part is not None
    return find_part(name)


def take_savepoint(wait: Any) -> None:
    while wait.is_pending():
        wait.pause()


def begin(name: str, args: tuple[Any, ...], named: dict[str, Any]) -> Any:
    """Returns a parent.Launch, or None if the launcher is to run as in plain Python."""
    if find_part is None:
        return None
    with _patches[name].recording():
        return part("parent").begin(name, args, named)
    return None


def wrap_launcher(patch: Patch, plain: Callable[..., Any]) -> Callable[..., Any]:
    """`plain` starts ranks, and returns once they have ended."""
    name = f"{plain.__module__}.{plain.__qualname__}"
    plain_launchers[name], _patches[name] = plain, patch

    @functools.wraps(plain)
    def launcher(*args: Any, **named: Any) -> Any:
        launch = begin(name, args, named)
        if launch is not None:
            take_savepoint(launch.before)
        if launch is None or not launch.is_saved():
            return plain_launchers[name](*args, **named)
        result = launch.call(args, named)
        take_savepoint(launch.after)
        launch.finish()
        return result

    return launcher


def run_rank() -> None:
    """The last statement of a rank's code. Its first savepoint precedes its arguments, which are sent again."""
    take_savepoint(part("child").await_others())
    function, args, shared = part("child").load_call()
    part("child").end_call(function(*args), shared)
