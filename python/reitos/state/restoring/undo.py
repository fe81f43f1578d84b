"""`%reitos undo`: return to before the last cell.

A cell may have several versions: its savepoints, its own, and those of changes that were found afterwards.
An undo steps over all of them with an ordinary checkout, so nothing is erased. It is refused if it would lose
unsaved values, or revert more than one cell. Functions return what to print, and raise Refusal or Closed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from reitos.state.common.record import GAP_MARK
from reitos.state.common.restored import abridged, counted, excerpt
from reitos.state.daemon.link import Refusal
from reitos.state.process import ambient
from reitos.state.restoring import lasting_effects
from reitos.state.restoring.checkout import Checkout
from reitos.state.restoring.other_histories import Ask
from reitos.wording.messages import message

Version = dict[str, Any]  # of the query "history"

PAGE_VERSIONS = 4
COMMAND = re.compile(r"\s*%reitos[ \t][^\n]*\s*")


def ancestors(ask: Ask, number: int | None) -> Iterator[Version]:
    while number:
        page = ask("history", version=number, limit=PAGE_VERSIONS)[0]["versions"]
        yield from page
        number = page[-1]["parent"]


def is_between_cells(version: Version) -> bool:
    """A command saves what has changed since the last cell as a savepoint of its own."""
    is_command = version["kind"] == "savepoint" and COMMAND.fullmatch(version["cell"]["source"])
    return version["kind"] == "idle" or bool(is_command)


def _find_last_cell(ask: Ask, head: int) -> tuple[Version, int]:
    """The cell, and the version from before it."""
    cell, is_exact = None, True
    for version in ancestors(ask, head):
        if cell and version["started"] != cell["started"]:
            if is_exact and not version.get("coalesced"):
                return cell, version["version"]
            raise Refusal(message("undo-no-version", count=cell["execution_count"]))
        if not cell and not is_between_cells(version):
            cell = version
            if re.search(r"^\s*%reitos[ \t]+forget\b", cell["cell"]["source"], re.M):
                raise Refusal(message("undo-forget", count=cell["execution_count"]))
        if version.get("gap") or any(GAP_MARK in note for note in version.get("notes", ())):
            is_exact = False
    raise Refusal(message("undo-nothing"))


def _differing(ask: Ask, old: int, new: int) -> list[str]:
    diff = ask("diff", **{"from": old, "to": new})[0]
    return [row["name"] for change in ("changed", "added", "removed") for row in diff[change] if row["name"]]


def undo_cell(checkout: Checkout) -> list[str]:
    ask, head = checkout.saver.ask, checkout.settled()
    if head is None or checkout.queue.complaint:
        is_empty = not checkout.queue.version and not checkout.queue.complaint and not checkout.saver.off
        raise Refusal(message("undo-nothing") if is_empty else message("undo-unsaved"))
    cell, before = _find_last_cell(ask, head)
    changed = list(filter(counted, _differing(ask, before, head)))
    missing, _, notes = checkout.run(before)
    reverted, lasting = lasting_effects.describe(cell, changed, checkout.host.namespace)
    lines: list[str] = [message("undone", count=cell["execution_count"], source=excerpt(cell["cell"]["source"]),
                                names=abridged(reverted) or "none", version=head)]
    lines += lasting
    if excluded := sorted(ambient.excluded.intersection(checkout.host.namespace)):
        lines.append(message("undo-excluded", names=abridged(excluded)))
    lines += [message("undo-missing", name=name or "The state of the process", why=why)
              for name, why in missing.items()]
    return lines + notes
