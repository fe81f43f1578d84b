"""Refers to a secret by the file that a library read it from, such as ~/.aws/credentials."""

from __future__ import annotations

import os
import re
import urllib.parse

LABEL = "file "  # prefix of the keys of such secrets (secret_values.py)
LENGTH_MAX = 1 << 20  # characters


def portable(path: str | os.PathLike[str]) -> str:
    """Returns the absolute path with `~` for the home folder, which may differ on the next host."""
    absolute, home = os.path.abspath(os.path.expanduser(path)), os.path.expanduser("~/")
    return "~/" + absolute.removeprefix(home) if absolute.startswith(home) else absolute


def label_of(path: str) -> str:
    return LABEL + urllib.parse.quote(portable(path), errors="surrogateescape")


def path_of(key: str) -> str:
    return urllib.parse.unquote(key.partition("=")[0].removeprefix(LABEL), errors="surrogateescape")


def candidates(path: str, size: int) -> set[str]:
    """Returns the values of `size` bytes in a plain, INI or JSON file; none if it cannot be read."""
    try:
        with open(os.path.expanduser(path), encoding="utf-8", errors="replace") as file:
            words = re.findall(r"""[^\s"']+""", file.read(LENGTH_MAX))
    except OSError:
        return set()
    values = {*words, *(re.split(r"[=:]", word, maxsplit=1)[-1] for word in words)}
    return {value for value in values if len(value.encode()) == size}
