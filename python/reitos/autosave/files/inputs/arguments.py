"""Compares the arguments of a script with those of its savepoint."""

from __future__ import annotations

import json
import re
import shlex
from dataclasses import dataclass, field
from typing import NamedTuple

from reitos.resources import job_values, known_keys
from reitos.state.process import secret_values
from reitos.wording.messages import message

OPTION = re.compile(r"--?[A-Za-z][\w.-]*")
ASSIGNMENT = re.compile(r"([-+~]*[A-Za-z][\w./@-]*)=(.*)", re.DOTALL)
UNNAMED = "arguments"
ABSENT = "not given"


@dataclass
class CommandLine:
    """A script's arguments, and the values of the job that has started it."""

    words: list[str] = field(default_factory=list)
    job: job_values.Values = field(default_factory=dict)

    def spelled_as(self, other: CommandLine) -> list[str]:
        """Returns the words with the other's job ID, addresses and secrets in place of their own."""
        hidden = masked(other.words)
        words = job_values.translate(masked(self.words), self.job, hidden, other.job)
        secrets: dict[str, list[str]] = {}
        for shown, word in zip(hidden, other.words, strict=True):
            secrets.setdefault(shown, []).append(word)
        return [(secrets.get(word) or [known_keys.show(word)]).pop(0) for word in words]


class Difference(NamedTuple):
    name: str
    old: str
    new: str


given = CommandLine()  # of this process; empty in a notebook
of_run_file: list[str] = []  # the arguments of a savepoint that is too old to have its own


def masked(words: list[str]) -> list[str]:
    """Returns the words without secrets. The words of a run file, which lack some, give the same result."""
    words = list(map(known_keys.show, words))
    return known_keys.hide_arguments(json.loads(secret_values.masked_json(words, {})))


def describe_missing(words: list[str]) -> str:
    """Returns a message if a result of spelled_as() lacks a secret, so that it must not run. Otherwise ""."""
    lacking = [word for word in words if job_values.MASK in word and word not in given.words]
    return message("secret-argument-missing", arguments=shlex.join(masked(words))) if lacking else ""


def _by_option(words: list[str]) -> dict[str, str]:
    """Returns the text of each option's values. The grouping is a guess, and serves only for display."""
    groups: dict[str, list[str]] = {}
    option = UNNAMED
    for word in words:
        if assignment := ASSIGNMENT.fullmatch(word):
            groups.setdefault(assignment[1], []).append(assignment[2])
            option = UNNAMED
        elif OPTION.fullmatch(word):
            option = word
            groups.setdefault(option, [])
        else:
            groups.setdefault(option, []).append(word)
    return {name: shlex.join(values) or "given" for name, values in groups.items()}


def differences(old_words: list[str], new_words: list[str]) -> list[Difference]:
    """Returns the options that differ, without secrets. The list is empty only for equal arguments."""
    if old_words == new_words:
        return []
    old = _by_option(masked(old_words))
    new = _by_option(masked(new_words))
    if old == new:  # the order or the spelling may matter
        return [Difference(UNNAMED, shlex.join(masked(old_words)), shlex.join(masked(new_words)))]
    return [Difference(name, old.get(name, ABSENT), new.get(name, ABSENT))
            for name in old | new if old.get(name) != new.get(name)]
