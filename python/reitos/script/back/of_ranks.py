"""Takes all ranks of a job back to the same round.

Each rank numbers its own versions, and --from names one of rank 0. That rank announces the savepoint's
generation, and each of the others looks for it in its own timeline. If any rank cannot take its part, all are
refused with its reason, before anything is loaded.

A kill while the ranks record their choice may leave them without a common last savepoint. The plain command is
then refused, and the same command goes back again.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

from reitos.autosave.files.checks.evidence import Gather
from reitos.autosave.records.savepoint import Details
from reitos.autosave.saving.timeline.savepoints import ANCESTORS_MAX, Autosave
from reitos.script import Refused
from reitos.script.back.choice import SavepointChoice
from reitos.script.common.launch import Job
from reitos.wording.messages import from_record, message, reason_of, to_record


def _take_part(choice: SavepointChoice, job: Job, version: int, label: dict[str, Any] | None) -> Autosave:
    """Returns this rank's savepoint of the round that rank 0 has as `version`. Raises Refused."""
    if label and label["size"] != job.size:
        raise choice.refuse(message("savepoint-of-other-ranks", saved=label["size"], size=job.size))
    if job.rank == 0:
        found = choice.take(version)
        if label is None:
            raise choice.refuse(message("savepoint-of-other-ranks", saved=1, size=job.size))
        return found
    for entry in choice.read_log(ANCESTORS_MAX).get("versions", ()):
        own = Details.from_record(entry)
        if own and own.ranks and label and own.ranks["generation"] == label["generation"]:
            return choice.take(entry["version"])
    raise choice.refuse(message("round-not-kept", rank=job.rank))


def agree(choice: SavepointChoice, job: Job, gather: Gather) -> Autosave | None:
    """Returns this rank's part of the chosen round, or None if the job continues at its last one.

    All ranks must call it. Raises Refused, NotResumable, Refusal or Closed.
    """
    announced = []
    if job.rank == 0 and (version := choice.resolve(is_restarted=job.restarts > 0)):
        announced.append(json.dumps([version, choice.read_round(version)]))
    announced = gather("chosen round", announced)
    if not announced:
        return None
    version, label = json.loads(announced[0])
    refusals = []
    found = None
    try:
        found = _take_part(choice, job, version, label)
    except Refused as error:
        refusals.append(json.dumps(to_record(reason_of(error))))
    refusals = gather("refused round", refusals)
    if refusals:
        raise Refused(from_record(json.loads(refusals[0])))
    assert found is not None
    return replace(found, is_earlier=True)  # all must take the same path, even if it is one rank's last
