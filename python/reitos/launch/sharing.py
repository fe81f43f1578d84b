"""Keeps a forked kernel from writing to, and so copying, the pages that it shares with the zygote."""

from __future__ import annotations

import itertools
import os
import sys
import tempfile
from typing import Any


def fill_pools() -> list[object]:
    """Takes every free block of Python's small-object allocator; the result is kept.

    A kernel's own objects then lie together in new memory, instead of in the gaps of pages that it
    would have shared with the zygote.
    """
    saved = os.dup(2)
    sys.stderr.flush()
    with tempfile.TemporaryFile() as f:
        os.dup2(f.fileno(), 2)
        try:
            sys._debugmallocstats()
        finally:
            os.dup2(saved, 2)
            os.close(saved)
        f.seek(0)
        rows = [line.split() for line in f.read().decode("ascii", "replace").splitlines()]
    tempfile.tempdir = None  # cached by now, but each kernel may have its own TMPDIR
    filling: list[object] = []
    for row in rows:  # class, size, pools, blocks in use, free blocks
        if len(row) == 5 and all(word.isdigit() for word in row):
            size, free = int(row[1]), int(row[4])
            if size >= 48:
                filling += [bytes(size - 40) for _ in range(free)]
            else:
                filling += [float(i) if size == 32 else object() for i in range(free)]
    return filling


def twin(text: str) -> str:
    """An equal string that lies beside what is made at the same time."""
    return os.fsdecode(os.fsencode(text))


class ModuleFile:
    """Stands for a module where only its file is asked for."""

    __slots__ = ("__file__",)

    def __init__(self, file: str) -> None:
        self.__file__ = twin(file)


class Sys:
    """The module sys, but for `modules`.

    A kernel asks each module for its file, for the debugger. That writes to the modules' reference
    counts, and so copies pages all over the memory that it would share with the zygote.
    """

    def __init__(self, hidden: dict[str, Any]) -> None:
        self.files, self.hidden = self.files_of(sys.modules), self.files_of(hidden)
        self.last = next(reversed(sys.modules))

    @staticmethod
    def files_of(modules: dict[str, Any]) -> dict[str, ModuleFile]:
        return {twin(name): ModuleFile(m.__file__) for name, m in modules.items()
                if getattr(m, "__file__", None)}

    def __getattr__(self, name: str) -> Any:
        return getattr(sys, name)

    @property
    def modules(self) -> dict[str, object]:
        later = list(itertools.takewhile(self.last.__ne__, reversed(sys.modules)))
        return {**self.files, **{n: self.hidden.get(n) or sys.modules[n] for n in later}}
