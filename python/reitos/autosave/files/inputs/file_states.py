"""Describes an input file or folder, so that a later process can tell whether it has changed.

Secrets are never kept. The digest of a settings file leaves them out too, so a rotated key is no change.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from dataclasses import dataclass

from reitos.autosave.files.checks import outputs
from reitos.autosave.files.inputs.sites import SET_UP, Site
from reitos.state.common import fingerprints, ignored_paths
from reitos.state.common.fingerprints import Fingerprint, Match
from reitos.state.common.user_code import PYTHON_FOLDER, REITOS_FOLDER
from reitos.state.process import credentials, secret_files
from reitos.state.process.moved_folder import is_below

SETTINGS_NAME = re.compile(r"\.(ya?ml|json[c5]?|toml|ini|cfg|conf|gin|properties|env)$|/\.env\.[^/]+$", re.I)
DOTENV_NAME = re.compile(r"\.env$|/\.env\.[^/]+$")
NOT_INPUT = re.compile(r"\.(pyc|resume|log|pid)$|/\.git/|\.(egg|dist)-info/")
ENTRY = re.compile(r"""(?<![\w.-])([\w.-]{1,80})["']?[ \t]{0,40}[:=][ \t]{0,40}["']?([^\s"',{}]+)""")
SMALL_BYTES = 256 << 10
KEY_FILE_BYTES = 200
HEADER_BYTES = 1024
TEXT = "text"  # the method of a digest that leaves out secrets


@dataclass(slots=True)
class FileState(Fingerprint):
    contents: bytes | None = None
    sites: tuple[Site, ...] = (SET_UP,)


@dataclass(slots=True)
class FolderState:
    mtime_ns: int
    names: list[str] | None = None  # filled in by the first savepoint
    sites: tuple[Site, ...] = (SET_UP,)


def is_input_folder(path: str) -> bool:
    """Returns False for the folders of the system, of Python, of caches and of temporary files."""
    inside = os.path.join(path, "")
    if inside.startswith((PYTHON_FOLDER, REITOS_FOLDER)) or NOT_INPUT.search(inside):
        return False
    if not is_below(path, os.getcwd()) or os.getcwd() == os.sep:
        if ignored_paths.SYSTEM.match(path) or inside.startswith(("/var/run/", sys.prefix + os.sep)):
            return False
    return outputs.is_result(path)


def is_input_name(path: str) -> bool:
    """Returns False for logs, credentials and the files of editors."""
    name = path.rpartition(os.sep)[2]
    if NOT_INPUT.search(name) or ignored_paths.NOT_THE_CELLS.search(name):
        return False
    return not secret_files.CREDENTIAL.search(path) or bool(DOTENV_NAME.search(path))


def _hide_secret(entry: re.Match[str]) -> str:
    name, value = entry.groups()
    if credentials.PASSWORD_NAME.search(name) or credentials.is_credential(name.replace("-", "_"), value):
        return name
    return entry[0]


def read_small(path: str) -> bytes | None:
    """Returns the contents of a small regular file, or None if it cannot be read."""
    with contextlib.suppress(OSError):
        return fingerprints.read(path, 0, SMALL_BYTES + 1)
    return None


def is_text(path: str) -> bool:
    """Returns whether a person may have edited the file, unlike a checkpoint or a database."""
    with contextlib.suppress(OSError):
        return os.path.isfile(path) and b"\0" not in fingerprints.read(path, 0, HEADER_BYTES)
    return False


def digest_contents(path: str, contents: bytes) -> tuple[str, bool]:
    """Returns the digest of a small file, and whether the file may hold a secret."""
    text = public = os.fsdecode(contents)
    if SETTINGS_NAME.search(path):
        public = ENTRY.sub(_hide_secret, text)
    elif len(text) <= KEY_FILE_BYTES and len(text.split()) == 1 and credentials.KNOWN_FORMAT.search(text):
        public = ""
    signs = [public != text, DOTENV_NAME.search(path), credentials.KNOWN_FORMAT.search(text),
             len(text) <= KEY_FILE_BYTES and credentials.looks_random(text)]
    return f"{TEXT} {fingerprints.of_text(public)}", any(signs)


def compare(path: str, saved: FileState) -> Match:
    """Compares a file with its recorded state, whose digest may leave out secrets."""
    if not saved.digest.startswith(TEXT) or not os.path.isfile(path):
        return saved.compare(path)
    contents = read_small(path)
    if contents is not None and digest_contents(path, contents)[0] == saved.digest:
        return Match.SAME
    return Match.CHANGED


def folder_time(path: str) -> int | None:
    with contextlib.suppress(OSError, ValueError):
        return os.stat(path).st_mtime_ns
    return None
