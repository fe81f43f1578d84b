"""Decides from the weights and results of each step which result a verification must have."""

import enum
import itertools
from typing import NamedTuple

VERIFIED, DIFFERS = "witness-verified", "witness-differs"
DAMAGE, UNCHECKED = "witness-damage", "witness-unchecked"
OTHER_RESULT, OTHER_FILE = "witness-other-result", "witness-other-file"


class Outcome(enum.Enum):
    VERIFIED = "verified"  # the program has no hidden state
    REPORTED = "reported"  # hidden state has changed the weights or the result of a recorded step
    EARLY = "reported early"  # it has not, but the witness has shown another value that it has changed
    UNSEEN = "unseen"  # it has changed no recorded weight, and the run was verified
    UNCHECKED = "unchecked"  # the recorded steps are equal, but a gap's state is unknown
    FAILED = "failed"


class Traced(NamedTuple):
    """One line of a trace of step_cues.py."""

    step: int
    weights: list  # and then the step's result, if it has one
    witnessed: int


class Attempts(NamedTuple):
    first: list  # of Traced
    second: list
    codes: list  # of the second attempt's notices about its witness


def recorded_steps(first):
    """Returns the steps at whose end the first attempt has added to its witness."""
    return [one.step for one, later in itertools.pairwise(first) if later.witnessed > one.witnessed]


def differing_steps(plain, trace):
    expected = {each.step: each.weights for each in plain}
    return [each.step for each in trace if each.weights != expected[each.step]]


def find_fault_in_runs(program, plain, attempts):
    """Returns why the attempts cannot test the verification, or ""."""
    if differing := differing_steps(plain, attempts.first):
        return f"the first attempt differs from plain Python in step {differing[0]}"
    repeated = [each.step for each in attempts.second]
    last = repeated[-1] if repeated and DAMAGE in attempts.codes else plain[-1].step
    if repeated != list(range(program.saved + 1, last + 1)):
        return f"the savepoint followed step {program.saved}, but the run continued with {repeated}"
    if not recorded_steps(attempts.first):
        return "no step was recorded"
    if not program.hidden and (differing := differing_steps(plain, attempts.second)):
        return f"the unchanged program differs from plain Python in step {differing[0]}"
    return ""


def judge(program, plain, attempts):
    """Returns the outcome, and for a failure its reason."""
    if fault := find_fault_in_runs(program, plain, attempts):
        return Outcome.FAILED, fault
    is_reported = attempts.codes in ([DIFFERS], [DIFFERS, DAMAGE], [DAMAGE], [OTHER_RESULT], [OTHER_FILE])
    seen = sorted(set(differing_steps(plain, attempts.second)).intersection(recorded_steps(attempts.first)))
    if seen and is_reported:
        return Outcome.REPORTED, ""
    if seen:
        return Outcome.FAILED, f"the recorded steps {seen} differ, which was not reported"
    if program.has_gap and attempts.codes == [UNCHECKED]:
        return Outcome.UNCHECKED, ""
    if program.has_gap and attempts.codes == [VERIFIED]:
        return Outcome.FAILED, "the state of a gap is unknown, but the run was verified"
    if attempts.codes == [VERIFIED]:
        return Outcome.UNSEEN if program.hidden else Outcome.VERIFIED, ""
    if program.hidden and is_reported:
        return Outcome.EARLY, ""
    return Outcome.FAILED, "the weights of all recorded steps are equal, but the run was not verified"
