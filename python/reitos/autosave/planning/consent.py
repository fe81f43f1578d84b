"""Decides whether a run may continue with its plan.

Certain changes need no answer. Any other stops the run before its code runs, and the message names the choices.
The savepoint stays, so the user can then accept the plan, continue as saved, or start over.
"""

from __future__ import annotations

from reitos.autosave.planning import report
from reitos.autosave.planning.changes import ChangePlan, Verdict
from reitos.state.frames import NotResumable
from reitos.wording import losses
from reitos.wording.messages import message


class PlanStopped(NotResumable):
    """The run has not continued. The message has the plan and the user's choices."""

    def __init__(self, plan: ChangePlan, choices: str) -> None:
        super().__init__(losses.join([report.as_text(plan), choices]))
        self.plan = plan


def require(plan: ChangePlan, is_accepted: bool) -> None:
    """Raises PlanStopped unless the run may continue with all of the plan's changes."""
    if plan.has(Verdict.REFUSED):
        raise PlanStopped(plan, message("plan-refused", version=plan.version))
    if plan.has(Verdict.CONFIRM) and not is_accepted:
        raise PlanStopped(plan, message("plan-needs-consent", version=plan.version))
