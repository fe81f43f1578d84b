"""The words in which a batch run's cell refuses an edit. src/cli/runner/nbrun.c recognizes them."""

from __future__ import annotations

import re

from reitos.autosave import NotResumable
from reitos.autosave.corrections.frames import PlaceGone
from reitos.state.common.continue_options import START_AGAIN, VARIABLE

REFUSED = "cannot continue with the edited code"
STARTS_AGAIN = "It starts again."


def in_words_of_commands(text: str) -> str:
    return re.sub(r"first run `%env (\S+)`", r"set \1", text)


def describe_refusal(error: NotResumable) -> str:
    reason = in_words_of_commands(str(error))
    if isinstance(error, PlaceGone):
        return f"{REFUSED} because {reason}. {STARTS_AGAIN}"
    return f"{REFUSED} because {reason}. To start the cell again instead, set {VARIABLE}={START_AGAIN}."
