"""Chooses the family of a seed, and runs a session of any family."""

import functools

from drivers import REBUILD, RESTORE

from repairs import habit_runner, habit_sessions, runner, sessions
from repairs.outcomes import Failure, Outcome, Result

FAMILIES = {
    "cell-settings": habit_sessions.generate,
    "script-settings": functools.partial(habit_sessions.generate, is_script=True),
    "script-back": habit_sessions.generate_going_back,
    "cell-looks": habit_sessions.generate_looking,
    "cell-scratch": habit_sessions.generate_scratch,
    "cell-unedited": functools.partial(habit_sessions.generate, is_edited=False),
    "script-unedited": functools.partial(habit_sessions.generate, is_script=True, is_edited=False),
    "cell-code": sessions.generate,
    "script-code": sessions.generate_script,
}
MIX = ["cell-settings"] * 5 + ["script-settings"] * 2 + ["cell-code"] * 2 + ["script-code"]
UNEDITED = "cell-unedited", "script-unedited"
REBUILT = *UNEDITED, "script-code", "script-settings"  # a rebuilt cell takes no changes


def family_of(seed, way=RESTORE):
    mix = UNEDITED if way == REBUILD else MIX
    return mix[seed % len(mix)]


def judge(session, outcomes):
    """Raises Failure if an everyday change was stopped, or a doubtful one was applied without a question."""
    for number, outcome in outcomes.items():
        if outcome not in session.allowed(number):
            allowed = sorted(each.value for each in session.allowed(number))
            raise Failure(f"round {number + 1} is {outcome.value}, but must be one of {allowed}")


def run(users, session):
    """Returns the session's Result. A failure counts for the last round that has continued or stopped."""
    perform = runner.perform if isinstance(session, sessions.Session) else habit_runner.perform
    outcomes = {}
    reason = ""
    with users.new(session.is_script) as user:
        try:
            perform(user, session, outcomes)
            judge(session, outcomes)
            user.require_no_alarm()
        except Failure as failure:
            outcomes[max(outcomes, default=0)] = Outcome.FAILED
            reason = str(failure)
    return Result(tuple(outcomes.values()), "\n".join(filter(None, [reason, *user.log])))
