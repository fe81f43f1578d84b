"""The outcome of a drill, as sentences and as JSON (docs/reference/continuing.md)."""

from __future__ import annotations

import os
import sys
from dataclasses import dataclass, field
from typing import Any

import reitos
from reitos.autosave.records.verification import CLOSE, DIFFERS, NOT_VERIFIED, PENDING, VERIFIED, WORST_FIRST
from reitos.wording import losses, messages
from reitos.wording.messages import message
from reitos.wording.sizes import describe_size

FORMAT = 1
ATTEMPT_HOURS = 6  # before and after the kill; a set-up may download a data set, or wait for a GPU
INCOMPLETE = "incomplete"  # the result of a drill that has not reached the end of the comparison
LIBRARIES = "numpy", "torch", "jax", "tensorflow", "keras", "transformers", "lightning", "pytorch_lightning"

# What has become of the run.
PAUSED, FINISHED, STOPPED, RUNNING = "paused", "finished", "stopped", "running"


def list_versions() -> dict[str, str]:
    """Returns the versions of this Python and of the training libraries that it has imported."""
    versions = {"python": sys.version.split()[0]}
    for name in LIBRARIES:
        version = getattr(sys.modules.get(name), "__dict__", {}).get("__version__")
        if isinstance(version, str):
            versions[name] = str(version)
    return versions


def _describe_seconds(seconds: float) -> str:
    return f"{seconds:.2g} s" if seconds < 10 else f"{seconds:.0f} s"


@dataclass
class Rank:
    """One process that a drill has killed. A script or a cell has one."""

    savepoint: dict[str, Any]  # as in DrillSavepoint
    verification: dict[str, Any] | None = None  # as in a run's status
    return_s: float | None = None

    @property
    def state(self) -> str:
        """The state of its verification."""
        return str(self.verification["state"]) if self.verification else PENDING


@dataclass
class Report:
    """`failure` says why the drill has not reached a result, as a sentence."""

    ranks: list[Rank] = field(default_factory=list)
    versions: dict[str, str] = field(default_factory=dict)
    failure: str = ""
    run: str = STOPPED
    pause_refusal: str = ""

    def _find_worst(self) -> Rank:
        for rank in self.ranks:
            if rank.verification and rank.verification["stopped"]:
                return rank
        return min(self.ranks, key=lambda rank: WORST_FIRST.index(rank.state))

    @property
    def has_result(self) -> bool:
        """Whether the comparison has ended in all ranks, or has found a difference in one."""
        states = {rank.state for rank in self.ranks}
        return DIFFERS in states or (bool(states) and PENDING not in states)

    @property
    def result(self) -> str:
        """The worst rank's verification, or INCOMPLETE."""
        if self.failure or not self.has_result:
            return INCOMPLETE
        return self._find_worst().state

    @property
    def has_passed(self) -> bool:
        return self.result in (VERIFIED, CLOSE)

    def _describe_comparison(self) -> str:
        worst = self._find_worst()
        assert worst.verification is not None
        text = worst.verification["text"] or message("drill-nothing-compared")
        if len(self.ranks) > 1 and worst.state in (DIFFERS, NOT_VERIFIED):
            return message("drill-of-rank", rank=self.ranks.index(worst), text=text)
        return str(text)

    def _find_cause(self) -> str:
        """Returns why the drill has failed, or ""."""
        if self.has_passed:
            return ""
        if self.result == INCOMPLETE:
            return self.failure
        if self.result == DIFFERS:
            return message("drill-differs", comparison=self._describe_comparison())
        return message("drill-not-verified", comparison=self._describe_comparison())

    def _sum_costs(self) -> dict[str, Any] | None:
        """Returns the longest pause and return among the ranks, and the size of all their savepoints."""
        if not self.ranks:
            return None
        returns = [rank.return_s for rank in self.ranks if rank.return_s is not None]
        return {"savepoint_pause_s": max(rank.savepoint["pause_s"] for rank in self.ranks),
                "savepoint_bytes": sum(rank.savepoint["bytes"] for rank in self.ranks),
                "return_s": max(returns) if len(returns) == len(self.ranks) else None}

    def _describe_costs(self) -> list[str]:
        costs = self._sum_costs()
        if costs is None:
            return []
        savepoint = self.ranks[0].savepoint
        lines: list[str] = [message("drill-savepoint-cost", where=savepoint["where"],
                                    pause=_describe_seconds(costs["savepoint_pause_s"]),
                                    size=describe_size(costs["savepoint_bytes"]))]
        if costs["return_s"] is not None:
            lines.append(message("drill-return-cost", time=_describe_seconds(costs["return_s"])))
        if not savepoint["in_training"]:
            lines.append(message("drill-without-training"))
        return lines

    def _describe_run(self) -> str:
        if self.run == PAUSED:
            return message("drill-run-paused")
        if self.run == FINISHED and self.has_result:
            return message("drill-run-finished")
        return self.pause_refusal

    def describe(self) -> str:
        """Returns the result, the costs and what has become of the run, each on a line."""
        if self.has_passed:
            outcome = message("drill-passed", comparison=self._describe_comparison())
        else:
            outcome = message("drill-failed", cause=self._find_cause())
        return losses.join([outcome, *self._describe_costs(), self._describe_run()])

    def to_record(self, wording: messages.Wording) -> dict[str, Any]:
        """Returns what `--json` prints."""
        cause = messages.render(self._find_cause(), wording)
        first = self.ranks[0].savepoint if self.ranks else None
        steps = [rank.verification["steps"] if rank.verification else 0 for rank in self.ranks]
        system = os.uname()
        return {
            "format": FORMAT,
            "result": self.result,
            "cause": {"code": cause.code, "text": str(cause)} if cause else None,
            "steps": min(steps, default=0),
            "savepoint": first and {"where": first["where"], "in_training": first["in_training"]},
            "costs": self._sum_costs(),
            "run": self.run,
            "versions": {"reitos": reitos.__version__, "linux": f"{system.release} {system.machine}",
                         **self.versions},
            "ranks": [{"rank": number, "verification": rank.verification,
                       "savepoint_pause_s": rank.savepoint["pause_s"],
                       "savepoint_bytes": rank.savepoint["bytes"], "return_s": rank.return_s}
                      for number, rank in enumerate(self.ranks)],
        }
