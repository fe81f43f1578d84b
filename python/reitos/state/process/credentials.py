"""Decides whether an environment variable or attribute holds a credential, or a setting such as SORT_KEY."""

from __future__ import annotations

import functools
import os
import re

from reitos.resources import known_keys
from reitos.state.common.errors import SECRET_NAME, SECRET_VALUE

LENGTH_MIN = 8  # characters; a shorter value may match data by chance. See enc_secrets.c.
WORD_MAX = 15  # characters
OPTION = "REITOS_STATE_WITHHOLD"

# An environment variable is also withheld for text that would be ordinary in code.
KNOWN_FORMAT = re.compile("|".join([*known_keys.PATTERNS,
                                    r"://[^/@\s:]*:[^/@\s]+@|PRIVATE KEY-----|\beyJ[\w-]+\.[\w-]+\."
                                    r"|\b(gh[pousr]_|sk-|xox[abprs]-|hf_|glpat-|AIza)[\w-]{0,40}[A-Za-z0-9]{16}"
                                    r"|(?i:\b(password|pwd|accountkey)=[^\s;&])"]))
PASSWORD_NAME = re.compile(r"PASSW(OR)?D|PASSPHRASE|_PWD$|_PASS$", re.I)
TOKEN_NAME = re.compile(r"(TOKEN|SECRET|CREDENTIALS?|(API|ACCESS|SECRET|PRIVATE)_?KEY|_PAT)(?![A-Z])", re.I)
SETTING_NAME = re.compile(
    r"_(NAME|FILE|PATH|DIR|COL|COLUMN|FIELD|TABLE|TYPE|MODE|MODEL|HEADER|PREFIX|LENGTH|LIMIT|ADDRESS)$"
    r"|(^|_)((SORT|PARTITION|CACHE|JOIN|ROW|OBJECT|PUBLIC)_KEY|(PAD|[BE]OS|UNK|SEP|CLS|MASK)_TOKEN)$"
    r"|^_fs_token_$",  # the key of fsspec's instance cache
    re.I,
)
# A flag, a date, a tokenizer's symbol or a URL.
SETTING_VALUE = re.compile(r"|[01]|true|false|\d{4}-\d\d-\d\d([T ][\d:.+Z-]+)?|<.*>|\[\w+\]|\w+://.*", re.I)
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.I)
SECRET_ATTRIBUTE = re.compile(
    r"(^|[_-])(pwd?|pass|pin|auth|authorization|bearer|cookies?|creds|jwt|secrets|api-key"
    r"|(signing|encryption|license|session|master)_key)$",
    re.I,
)


def is_broad() -> bool:
    """Whether a name such as SORT_KEY suffices to withhold a value."""
    return os.environ.get(OPTION) == "broad"


def looks_random(value: str) -> bool:
    """Whether a long run changes between digits, upper and lower case more often than words do."""
    for run in re.findall(r"[A-Za-z0-9]{16,}", value):
        if 4 * len(re.findall(r"[A-Z]?[a-z]+|[A-Z]+|\d+", run)) > len(run):
            return True
    return UUID.fullmatch(value) is not None


def is_withheld(name: str, value: str) -> bool:
    """Whether the environment variable itself is left out of saved state."""
    if KNOWN_FORMAT.search(value) or name == "SSH_AUTH_SOCK":
        return True
    if is_broad() and (SECRET_NAME.search(name) or SECRET_VALUE.search(value)):
        return True
    is_named = PASSWORD_NAME.search(name) or TOKEN_NAME.search(name)
    if not (is_named or SECRET_NAME.search(name)) or SETTING_NAME.search(name):
        return False
    if ("/" in value or "." in value) and os.path.exists(value):
        return False
    return looks_random(value) or bool(is_named and not SETTING_VALUE.fullmatch(value))


def is_credential(name: str, value: str) -> bool:
    """Whether the value is also left out of the Python objects that contain it."""
    if len(value) < LENGTH_MIN or name == "SSH_AUTH_SOCK" or not is_withheld(name, value):
        return False
    if is_broad():
        return not (value.startswith("/") and os.path.exists(value))
    is_words = len(value) <= WORD_MAX and re.fullmatch(r"([A-Z]?[a-z]*[ _.-]?){1,4}", value)
    return not is_words or PASSWORD_NAME.search(name) is not None


@functools.lru_cache(4096)
def is_secret_attribute(name: str) -> bool:
    is_named = PASSWORD_NAME.search(name) or TOKEN_NAME.search(name) or SECRET_ATTRIBUTE.search(name)
    return bool(is_named) and not SETTING_NAME.search(name)


def is_held_credential(name: str, value: str) -> bool:
    """For an attribute or dict entry. It matters only if the owner's class does not pickle it."""
    if is_secret_attribute(name):
        return True
    if len(value) < LENGTH_MIN:
        return False
    return name.lower().strip("_") == "key" or is_withheld(name, value)


checksum = functools.lru_cache(256)(known_keys.checksum)
