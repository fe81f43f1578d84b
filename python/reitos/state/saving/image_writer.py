"""Selects what is saved, and writes a complete image of it."""

from typing import Any

from reitos.state.common.names import user_names
from reitos.state.process import ambient, modules


def collect(namespace: dict[str, Any], shell: Any = None) -> dict[str, Any]:
    """What is saved, as a dict: the user's names but the excluded ones, and what the notebook has left in
    modules."""
    return combine(user_names(namespace, shell), modules.collect(namespace, shell))


def combine(found: dict[str, Any], entries: dict[str, Any]) -> dict[str, Any]:
    """Adds the result of modules.collect() to that of user_names(), and removes what is excluded."""
    found.update(entries)
    for name in found.keys() & ambient.excluded:
        del found[name]
    return found


def save(namespace: dict[str, Any], fd: int, shell: Any = None) -> dict[str, tuple[str, str | None]]:
    """Writes what collect() gives and the ambient state; `shell` is IPython's, if any."""
    from reitos import _state
    return _state.encode(collect(namespace, shell), fd,
                         {"globals": namespace, "ambient": ambient.capture(shell)})
