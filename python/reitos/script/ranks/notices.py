"""What the notices of a job are about, so that it prints each once, and how they name its ranks."""

from __future__ import annotations

from reitos.autosave.checking import protection
from reitos.wording.losses import Note
from reitos.wording.messages import message

CONTINUING_CODES = {"continuing", "continuing-at"}  # only rank 0 prints these
# A job prints one message on each of these topics, whatever its fields are. The keys are codes.
TOPICS = {
    "savepoint-kept": "kept",
    "previous-savepoint-tried": "previous",
    "next-attempt-starts-plainly": "next attempt",
    "next-attempt-rebuilds": "next attempt",
    "command-continues": "continues",
    "run-paused": "continues",
    "savepoint-not-mirrored": "not mirrored",
    "ranks-not-mirrored": "not mirrored",
    "ranks-unsaved": "unsaved",
    "ranks-saving-stopped": "unsaved",
    "stop-without-savepoint": "stop",
    "stop-while-storing": "stop",
    "stop-while-copying": "stop",
    "run-starts-over": "starts over",
    "run-starts-over-because": "starts over",
    "ranks-start-over": "starts over",
    "savepoint-superseded": "starts over",
    "unfinished-run-elsewhere": "starts over",
    "witness-differs": "differs",
    "witness-changed": "differs",
    "witness-other-result": "differs",
    "witness-other-file": "differs",
    "witness-damage": "damage",
    "witness-raised": "raised",
}


def name_ranks(ranks: list[int] | tuple[int, ...]) -> str:
    return "rank" + "s" * (len(ranks) > 1) + " " + ", ".join(map(str, ranks))


def topic_of(line: str) -> str:
    """Returns what a notice is about. Each cause of a missing savepoint is a topic of its own."""
    note = Note(line)
    why = note.fields.get("why")
    if note.code in ("no-savepoint", "savepoint-overdue") and isinstance(why, str):
        return protection.topic_of(why)
    return TOPICS.get(note.code or "", line)


def describe_absence(late: list[int], size: int) -> str:
    """Of the ranks that a round has waited for in vain. It completes "because"."""
    if size == 1:
        return message("iteration-not-ended")
    if len(late) == size:
        return message("ranks-not-aligned")
    return message("ranks-late", ranks=name_ranks(late))
