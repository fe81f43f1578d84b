"""Names the outcomes of a session, and compares what its runs have printed."""

import enum
import json
from dataclasses import dataclass

from verdicts import compare


class Outcome(enum.Enum):
    EQUAL = "equal"  # to plain Python with the change, without a question
    APPLIED = "applied"  # the same, with --apply
    DECLINED = "declined"  # it asked, the user chose --as-saved, and the result is the undisturbed one
    STOPPED = "stopped"  # the same, but --apply was tried and refused
    FAILED = "failed"


# What a change may require of its round.
UNASKED = frozenset({Outcome.EQUAL})
CONTINUES = UNASKED | {Outcome.APPLIED, Outcome.DECLINED}
ANY = CONTINUES | {Outcome.STOPPED}
ASKS = ANY - UNASKED
STOPS = ASKS - {Outcome.APPLIED}


@dataclass(frozen=True)
class Result:
    outcomes: tuple  # of each round that was reached
    detail: str = ""

    @property
    def outcome(self):
        """Returns the outcome of the session, which is the least favourable one of its rounds."""
        return max(self.outcomes, key=list(Outcome).index)


class Failure(Exception):
    """REITOS has done something that the oracle does not allow."""


def printed(stdout):
    return [line for line in stdout.splitlines() if line.startswith("out ")]


def reported(stdout):
    return json.loads(stdout.rpartition("report ")[2])


def require_same(expected, actual, heading):
    if differences := compare(expected, actual):
        raise Failure("\n".join([heading, *map(str, differences)]))
