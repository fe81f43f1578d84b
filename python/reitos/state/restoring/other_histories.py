"""Histories that were recorded for the notebook's path and do not belong to its file, and those of its copies.

They are used only on request. `ID:VERSION` names a version in one of them. Functions raise Refusal or Closed.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Iterator
from typing import Any

from reitos.state.daemon.link import Refusal
from reitos.wording.messages import message

Ask = Callable[..., tuple[dict[str, Any], list[int]]]

ID_SHOWN = 8  # as in `reitos store du`


def _ask_each(ask: Ask, what: str, **arguments: object) -> Iterator[tuple[dict[str, Any], dict[str, Any]]]:
    """Yields each history that has an answer, and the answer."""
    others = []
    with contextlib.suppress(Refusal):  # by a daemon of an earlier release
        others = ask("notebook")[0]["others"]
    for other in others:
        with contextlib.suppress(Refusal):  # it has no such version
            yield other, ask(what, lineage=other["lineage"], **arguments)[0]


def _describe(other: dict[str, Any]) -> str:
    if other["moved_to"]:
        return f"the history of {other['moved_to']}, which had this notebook's name"
    return "a history that was recorded for this path and is not attached to this file"


def logs(ask: Ask, limit: int | None) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields a heading and the log of each."""
    for other, log in _ask_each(ask, "log", limit=limit):
        if log["versions"]:
            yield f"In {_describe(other)} (`%reitos checkout {other['lineage'][:ID_SHOWN]}:VERSION`):", log


def find_version(ask: Ask, name: str) -> tuple[str, int] | None:
    """The lineage and number of a version that the kernel's own history lacks."""
    prefix, _, version = name.rpartition(":")
    found = [(other["lineage"], shown["version"]) for other, shown in _ask_each(ask, "show", version=version)
             if other["lineage"].startswith(prefix) and (prefix or not other["moved_to"])]
    if len(found) > 1:
        choices = " or ".join(f"{lineage[:ID_SHOWN]}:{version}" for lineage, _ in found)
        raise Refusal(f"several histories of this path have that version; use {choices}")
    return found[0] if found else None


def offer_variable(ask: Ask, name: str | None) -> str | None:
    for other, shown in _ask_each(ask, "show"):
        if any(entry["name"] == name for entry in shown["names"]):
            return message("variable-in-other-history", name=name, history=_describe(other),
                           version=f"{other['lineage'][:ID_SHOWN]}:head")
    return _offer_from_relative(ask, name)


def offer_other_path(ask: Ask) -> str | None:
    """For a notebook without a history, which may have had another path on the last machine."""
    notebook = ask("notebook")[0]
    copies = {copy["lineage"] for copy in notebook.get("copies", ())}
    for other in notebook.get("namesakes", ()):
        if other["lineage"] in copies:
            return message("notebook-had-other-path", path=other["path"])
    return None


def find_other_run(ask: Ask) -> int | None:
    """The latest version of this history that ends another branch."""
    log = ask("log", limit=1)[0]
    return max({tip for branch, tip in log["branches"].items() if branch != log["branch"]} - {log["head"]},
               default=None)


def _offer_from_relative(ask: Ask, name: str | None) -> str | None:
    notebook = {}
    with contextlib.suppress(Refusal):  # by a daemon of an earlier release
        notebook = ask("notebook")[0]
    relatives = [(copy, "which shares its cells with this notebook") for copy in notebook.get("copies", ())]
    if "shared" in notebook:
        relatives.insert(0, (notebook["shared"], "whose kernel this notebook has used"))
    for relative, relation in relatives:
        with contextlib.suppress(Refusal):  # it has saved nothing
            shown = ask("show", version=f"{relative['lineage']}:head")[0]
            if any(entry["name"] == name for entry in shown["names"]):
                path = os.path.relpath(relative["path"], os.path.realpath(os.path.dirname(notebook["path"])))
                is_plain = re.fullmatch(r"[\w./-]+\.ipynb", path)  # IPython expands $ and {} even in quotes
                prefix = path if is_plain else relative["lineage"][:ID_SHOWN]
                return message("variable-in-other-history", name=name, version=f"{prefix}:{shown['version']}",
                               history=f"{path}, {relation}")
    return None
