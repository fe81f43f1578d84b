"""Remembers the modules that cannot be preloaded, so that the next zygote does not import them in vain.

Each interpreter and preload list has a file in the user's cache. It applies while the installed packages,
the modules' own files and the relevant variables stay the same. Without it, a zygote only starts more slowly.
"""

from __future__ import annotations

import json
import os
import sys
import zlib
from collections.abc import Mapping
from importlib.machinery import PathFinder

from reitos.launch.installed import Site
from reitos.launch.variables import LIBRARY_PREFIXES, chosen, start_variables


def checksum(*values: object) -> str:
    return f"{zlib.crc32(ascii(values).encode()):08x}"


def locate(name: str) -> tuple[int, int] | None:
    """Identifies the file of a module's top-level package, without importing it."""
    spec = PathFinder.find_spec(name.partition(".")[0])
    return Site.identity(spec.origin) if spec and spec.origin else None


class Rejections:
    def __init__(self, preload: list[str], site: Site, env: Mapping[str, str]) -> None:
        cache = env.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
        self._path = os.path.join(cache, "reitos", "preload", checksum(sys.executable, preload) + ".json")
        variables = sorted({**start_variables(env), **chosen(env, (), LIBRARY_PREFIXES)}.items())
        self._environment = checksum(site.python, site.content, variables, list(map(locate, preload)))
        self.reasons = self._read()  # by module

    def _read(self) -> dict[str, str]:
        try:
            with open(self._path, "rb") as f:
                return dict(json.load(f)[self._environment])
        except (OSError, ValueError, LookupError, TypeError):  # absent, incomplete or outdated
            return {}

    def add(self, name: str, reason: str) -> None:
        self.reasons[name] = reason
        if not os.path.isabs(self._path):  # the user has no home folder
            return
        try:
            os.makedirs(os.path.dirname(self._path), exist_ok=True)
            with open(self._path, "w") as f:
                json.dump({self._environment: self.reasons}, f)
        except OSError as error:
            print(f"zygote: cannot remember that {name} is not preloaded: {error}", file=sys.stderr, flush=True)
