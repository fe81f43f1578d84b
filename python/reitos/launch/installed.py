"""Detects that packages were installed, removed or upgraded."""

from __future__ import annotations

import os
import sys


class Site:
    """The packages installed when the zygote started."""

    def __init__(self) -> None:
        names = ("site-packages", "dist-packages")
        self.dirs = [p for p in sys.path if os.path.basename(p.rstrip("/")) in names]
        self.python = self.identity(sys.executable)
        self.times = self.read_times()
        self.content = self.read_content()

    @staticmethod
    def identity(path: str) -> tuple[int, int] | None:
        try:
            st = os.stat(path)
            return st.st_ino, st.st_mtime_ns
        except OSError:
            return None

    def read_times(self) -> list[tuple[int, int] | None]:
        return [self.identity(d) for d in self.dirs]

    def read_content(self) -> list[tuple[str, int, int]]:
        """Whatever installs, removes or upgrades a package changes one of these."""
        ends = (".dist-info", ".egg-info", ".egg-link", ".pth")
        found = []
        for d in self.dirs:
            if os.path.isdir(d):
                found += [(e.path, e.stat().st_ino, e.stat().st_mtime_ns) for e in os.scandir(d)
                          if e.name.endswith(ends)]
        return sorted(found)

    def changed(self) -> bool:
        if self.identity(sys.executable) != self.python:
            return True
        times = self.read_times()
        if times == self.times:
            return False
        if self.read_content() != self.content:
            return True
        self.times = times  # something else, such as __pycache__
        return False
