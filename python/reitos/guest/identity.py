"""Which notebook a kernel belongs to. Only the environment is consulted, and nothing is guessed."""

from __future__ import annotations

import os
import urllib.parse
from typing import Any, NamedTuple

from reitos.ipython_api import UsageError
from reitos.state.common.restored import EDITOR_VARIABLE
from reitos.wording.messages import message

VARIABLE = "REITOS_NOTEBOOK"
NAMED = "/reitos-notebooks/"  # no such folder exists, so a name means the same on every machine
NAME_BYTES_MAX = 240  # once quoted


class Notebook(NamedTuple):
    title: str
    path: str  # to which the saved state belongs; the file need not exist


def _named(name: str) -> Notebook:
    quoted = urllib.parse.quote(os.fsencode(name), safe="")
    if len(quoted) > NAME_BYTES_MAX or not quoted.strip("."):
        raise UsageError(message("extension-bad-name", variable=VARIABLE))
    return Notebook(name, NAMED + quoted)


def find(shell: Any) -> Notebook:
    """Raises UsageError if the user has to name it."""
    if name := os.environ.get(VARIABLE, "").strip():
        return _named(name)
    path = shell.user_ns.get(EDITOR_VARIABLE)
    if isinstance(path, str) and path.endswith(".ipynb"):
        if os.path.isabs(path):
            return Notebook(os.path.basename(path), path)
        if "\\" in path:  # a remote kernel of an editor on Windows
            return _named(path)
    if name := os.environ.get("COLAB_NOTEBOOK_ID", ""):
        return _named(name)
    session = os.environ.get("JPY_SESSION_NAME", "")
    path = session if os.path.isabs(session) else os.path.join(shell.starting_dir, os.path.basename(session))
    is_kaggle = "KAGGLE_KERNEL_RUN_TYPE" in os.environ  # where all notebooks have one file name
    if path.endswith(".ipynb") and os.path.isfile(path) and not is_kaggle:
        return Notebook(os.path.basename(path), path)
    raise UsageError(message("extension-needs-name"))
