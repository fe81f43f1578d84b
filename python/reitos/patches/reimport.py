"""Imports extension modules a second time, after the zygote's preloaded copies were discarded (zygote.py).

Most extensions can be initialized only once, and dlopen() returns the loaded library if the path or the inode
matches. Each is therefore loaded from an in-memory copy, or from the new file under another spelling of its
path, which keeps $ORIGIN working for the libraries that it bundles. Runs on Python 3.8 too.
"""

from __future__ import annotations

import copy
import ctypes
import itertools
import os
import shutil
from importlib.machinery import ExtensionFileLoader, ModuleSpec, PathFinder
from types import ModuleType
from typing import Any

MFD_CLOEXEC = 1
_spellings = itertools.count(1)


def mapped_inodes() -> set[int]:
    with open("/proc/self/maps", "rb") as f:
        return {int(line.split()[4]) for line in f}


class FreshLoader(ExtensionFileLoader):
    def create_module(self, spec: ModuleSpec) -> ModuleType:
        detour, fresh = "./" * next(_spellings), copy.copy(spec)
        if os.stat(self.path).st_ino not in mapped_inodes():
            fresh.origin = os.path.join(os.path.dirname(self.path), detour + os.path.basename(self.path))
            return self._create(fresh)
        fd = ctypes.CDLL(None).memfd_create(os.fsencode(os.path.basename(self.path)), MFD_CLOEXEC)
        with open(fd, "wb") as target, open(self.path, "rb") as source:
            shutil.copyfileobj(source, target)
            target.flush()
            fresh.origin = f"/proc/self/fd/{detour}{fd}"
            return self._create(fresh)

    def _create(self, spec: ModuleSpec) -> ModuleType:
        module = super().create_module(spec)
        module.__file__ = self.path
        return module


def find_spec(name: str, path: Any) -> ModuleSpec | None:
    """None unless the module is an extension."""
    spec = PathFinder.find_spec(name, path)
    if spec is None or spec.origin is None or not isinstance(spec.loader, ExtensionFileLoader):
        return None
    spec.loader = FreshLoader(name, spec.origin)
    return spec
