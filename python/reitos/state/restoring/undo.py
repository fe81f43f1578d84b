"""`%reitos undo`: return to before the last cell, or to before the last one that changed a variable.

A cell may have several versions: its savepoints, its own, and those of changes that were found afterwards.
An undo steps over all of them with an ordinary checkout, so nothing is erased. It is refused if it would lose
unsaved values, or revert the variables of more than one cell. Functions raise Refusal or Closed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from reitos.state.common.record import GAP_MARK
from reitos.state.common.restored import abridged, counted, excerpt
from reitos.state.daemon.link import Refusal
from reitos.state.process import ambient
from reitos.state.restoring import lasting_effects
from reitos.state.restoring.checkout import Checkout
from reitos.state.restoring.other_histories import Ask
from reitos.wording import losses
from reitos.wording.messages import message

Version = dict[str, Any]  # of the query "history"

PAGE_VERSIONS = 4
COMMAND = re.compile(r"\s*%reitos[ \t][^\n]*\s*")
FORGET = re.compile(r"^\s*%reitos[ \t]+forget\b", re.MULTILINE)


def ancestors(ask: Ask, number: int | None, after: int = 0) -> Iterator[Version]:
    """Yields a version and its ancestors whose numbers are above `after`, newest first.

    Raises Refusal at one that cannot be read. In a cluster, old versions may be lost with their nodes.
    """
    while number and number > after:
        page = ask("history", version=number, limit=PAGE_VERSIONS)[0]["versions"]
        yield from (version for version in page if version["version"] > after)
        number = page[-1]["parent"]


def is_between_cells(version: Version) -> bool:
    """A command saves what has changed since the last cell as a savepoint of its own."""
    is_command = version["kind"] == "savepoint" and COMMAND.fullmatch(version["cell"]["source"])
    return version["kind"] == "idle" or bool(is_command)


@dataclass
class Step:
    """A cell with all its versions, newest first, and the version from before it."""

    cell: Version
    versions: list[Version]
    before: Version

    @property
    def count(self) -> int:
        return int(self.cell["execution_count"])

    @property
    def excerpt(self) -> str:
        return str(excerpt(self.cell["cell"]["source"]))

    def is_exact(self) -> bool:
        """Returns whether `before` has the state from just before this cell, and not an older one."""
        if self.before.get("coalesced"):
            return False
        if any(version.get("gap") for version in self.versions):
            return False
        return not any(GAP_MARK in note for version in self.versions for note in version.get("notes", ()))

    def has_changes(self) -> bool:
        """Returns whether the cell has assigned, modified or deleted one of the user's variables."""
        for version in self.versions:
            names = {*version["changed"], *version["removed"]}.difference(version.get("restored", ()))
            if any(map(counted, names)):
                return True
        return False


def _steps(line: Iterable[Version]) -> Iterator[Step]:
    """Yields the cells of a line of versions, newest first. Nothing precedes the first, so it is left out."""
    cell = None
    versions: list[Version] = []
    for version in line:
        if cell and version["started"] != cell["started"]:
            yield Step(cell, versions, version)
            cell = None
            versions = []
        versions.append(version)
        if not cell and not is_between_cells(version):
            cell = version
            if FORGET.search(cell["cell"]["source"]):
                raise Refusal(message("undo-forget", count=cell["execution_count"]))


def _choose(line: Iterable[Version], skips_unchanged: bool) -> tuple[Step, list[Step]]:
    """Returns the cell to undo, and the later ones that changed no variable, in the order in which they ran."""
    skipped: list[Step] = []
    for step in _steps(line):
        if skips_unchanged and not step.has_changes():
            skipped.append(step)
            continue
        if not step.is_exact():
            raise Refusal(message("undo-no-version", count=step.count))
        return step, skipped[::-1]
    raise Refusal(message("undo-nothing"))


def find_last_change(line: Iterable[Version]) -> Step | None:
    """Returns the cell that `--last-change` would undo, or None if it would be refused."""
    try:
        return _choose(line, skips_unchanged=True)[0]
    except Refusal:
        return None


def _differing(ask: Ask, old: int, new: int) -> list[str]:
    diff = ask("diff", **{"from": old, "to": new})[0]
    return [row["name"] for change in ("changed", "added", "removed") for row in diff[change] if row["name"]]


def undo_cell(checkout: Checkout, skips_unchanged: bool) -> list[str]:
    """Undoes the last cell, or the last one that changed a variable. Returns the lines to print."""
    ask, head = checkout.saver.ask, checkout.settled()
    if head is None or checkout.queue.complaint:
        is_empty = not checkout.queue.version and not checkout.queue.complaint and not checkout.saver.off
        raise Refusal(message("undo-nothing") if is_empty else message("undo-unsaved"))
    step, skipped = _choose(ancestors(ask, head), skips_unchanged)
    before = step.before["version"]
    changed = list(filter(counted, _differing(ask, before, head))) if step.has_changes() else []
    earlier = None if step.has_changes() else find_last_change(ancestors(ask, before))
    missing, _, notes = checkout.run(before)
    cells = [each.cell for each in (step, *skipped)]
    reverted, lasting = lasting_effects.describe(cells, changed, checkout.host.namespace)
    undone = message("undone", count=step.count, source=step.excerpt, names=abridged(reverted) or "none",
                     version=head)
    if skipped:
        counts = abridged([f"[{each.count}]" for each in skipped])
        undone = losses.join([undone, message("undo-skipped", cells=counts)], " ")
    lines: list[str] = [undone, *lasting]
    if earlier:
        lines.append(message("undo-earlier-change", count=earlier.count, source=earlier.excerpt))
    if excluded := sorted(ambient.excluded.intersection(checkout.host.namespace)):
        lines.append(message("undo-excluded", names=abridged(excluded)))
    lines += [message("undo-missing", name=name or "The state of the process", why=why)
              for name, why in missing.items()]
    return lines + notes
