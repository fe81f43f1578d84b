"""What running a plan of `%reitos recompute` would do outside the kernel, and whether a notice may advise it.

A notice advises only a plan that was made and has no risk. Whatever is unknown counts as a risk.
"""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import Callable, Collection, Iterable
from typing import Any

from reitos.state.common.restored import abridged
from reitos.state.restoring import recompute
from reitos.wording.messages import message

ADVISED_MAX = 20  # variables for which a restore makes a plan
PAGES_MAX = 3  # of history that a restore reads
EFFECTS = {"files": "wrote, created or removed", "programs": "started", "network": "connected to"}


def _has_changed(path: str, signature: list[int]) -> bool:
    try:
        status = os.stat(path)
    except OSError:
        return True
    return [status.st_size, status.st_mtime_ns] != signature


def describe(plan: recompute.Plan, listed: Callable[[list[str]], str] = ", ".join) -> list[str]:
    """Returns a sentence about the plan's cells for each kind of risk, the gravest first."""
    written: set[str] = set()
    changed: set[str] = set()
    unknown = []
    for cell in plan.cells:
        files = cell.files
        if files is None:
            files = {"written": cell.effects.get("files", ()), "incomplete": True}
        written.update(files.get("written", ()))
        changed.update(path for path, then in files.get("inputs", {}).items() if _has_changed(path, then))
        if files.get("incomplete"):
            unknown.append(f"[{cell.count}]")
    effects = {**plan.effects, "files": sorted(written)}
    risks = [f"They {verb}: {listed(list(effects[kind]))}"
             for kind, verb in EFFECTS.items() if effects.get(kind)]
    if inputs := sorted(changed - written):
        risks.insert(bool(written), message("recompute-inputs-changed", files=listed(inputs)))
    if unknown:
        risks.append(message("recompute-files-unknown", cells=listed(unknown)))
    return risks


class Advisor:
    """Plans the rebuilding of the `lost` and `partial` variables of a restore. Raises what `ask` raises."""

    def __init__(self, lost: Iterable[str], partial: Collection[str], ask: Callable[..., Any],
                 shell: Any) -> None:
        self._partial, self._shell = partial, shell
        self._ask = functools.cache(ask)
        self._pages: set[object] = set()
        self._plans: list[recompute.Plan] = []
        for name in sorted({*lost, *partial})[:ADVISED_MAX]:
            if not any(name in plan.names for plan in self._plans):
                self._plans += self._plan([name])
        # Together, variables can need cells that none of them needs alone.
        names = {name for plan in self._plans if not describe(plan) for name in plan.names}
        self._joint = self._plan(sorted(names)) if names else []

    def _history(self, what: str, version: object, limit: int) -> Any:
        if version not in self._pages and len(self._pages) == PAGES_MAX:
            raise recompute.NoPlan(message("recompute-too-old"))
        self._pages.add(version)
        return self._ask(what, version=version, limit=limit)[0]

    def _plan(self, names: list[str]) -> list[recompute.Plan]:
        """Returns the plan in a list, which is empty if the magic would refuse."""
        with contextlib.suppress(recompute.NoPlan):
            plan = recompute.plan(names, self._history, self._partial)
            recompute.check(plan, self._shell)
            return [plan]
        return []

    def safe_names(self) -> list[str]:
        """Returns the variables that can be rebuilt without a risk, given the files as they are now."""
        return [name for plan in self._joint if not describe(plan) for name in plan.names]

    def advice(self) -> str:
        """Returns one line for a notice, which may be empty."""
        sentences = []
        if names := self.safe_names():
            which = "it" if len(names) == 1 else "them"
            sentences.append(f"Run `%reitos recompute {' '.join(names)}` to rebuild {which}.")
        cells = {cell.version: cell for plan in self._plans if describe(plan) for cell in plan.cells}
        if cells:
            names = sorted({name for plan in self._plans if describe(plan) for name in plan.names})
            risks = describe(recompute.Plan(names, list(cells.values()), None, set(), set(), []), abridged)
            sentences.append(message("recompute-check-cells", names=abridged(names), risk=risks[0]))
        return " ".join(sentences)
