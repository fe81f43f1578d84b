"""Audits and restores random streams and library settings, as reitos.state.ambient captures them."""

from __future__ import annotations

import hashlib
import importlib
import io
import linecache
import os
import pickle
import re
import sys
from dataclasses import dataclass, field
from typing import Any

from reitos.repeat.cache import Cache, Json, digest
from reitos.repeat.images import RestoreError
from reitos.state import ambient
from reitos.state.errors import capture_setting

# Input key -> the parts of the ambient state behind it, in the order in which they are restored.
PARTS = {
    **{
        f"setting:{part}": (part,)
        for part in (
            "path",
            "folder",
            "backend",
            *ambient.OPTIONS,
            "warnings",
            "logging",
            "decimal",
            "interpreter",
            "process",
            "nested_loops",
        )
    },
    "random:python": ("random",),
    "random:numpy": ("numpy_random",),
    "random:torch": ("torch_random",),
    "random:cuda": ("cuda_random", "cuda_seeds"),
    "random:tensorflow": ("tensorflow_random",),
}
# Captured as None while they have their default, rather than until a library is imported.
ALWAYS_READ = {f"setting:{part}" for part in ("path", "backend", "process", "nested_loops", "jax")}
NOT_RESTORED = {
    "setting:path": "changes sys.path",
    "setting:folder": "changes the working folder",
    "setting:process": "changes process settings",
}
PLOT_SETTINGS = {"setting:backend", "setting:figures", "setting:matplotlib"}
# Imports change these all the time, so a change counts only if the cell's code has a matching word.
CHANGED_BY_IMPORTS = {
    "setting:warnings": re.compile("warn|simplefilter"),
    "setting:logging": re.compile("[lL]ogg|verbos|setLevel|basicConfig"),
}
# Code with these words can depend on a stream, or set it, and still leave it unchanged.
SEEDS = re.compile("seed|[gs]et_?state|rng_state|fork_rng")


def serialize(value: object) -> bytes:
    pickler = pickle.Pickler(data := io.BytesIO(), 4)
    pickler.fast = True  # without the memo, equal values give equal bytes
    pickler.dump(value)
    return data.getvalue()


def capture() -> dict[str, bytes]:
    found = {}
    for key, parts in PARTS.items():
        values = {part: capture_setting(part, ambient.CAPTURES[part]) for part in parts}
        if shell := values.get("ipython"):  # the first displayed value adds an empty entry
            shell["traits"] = {name: traits for name, traits in shell["traits"].items() if traits}
        if values := {part: value for part, value in values.items() if value is not None}:
            found[key] = serialize(values)
    return found


def is_unseeded(key: str, words: str) -> bool:
    """For the stream of a library that the cell has imported."""
    if key == "random:numpy":  # seeding discards the sequence that was drawn from the system
        generator = sys.modules["numpy.random"].mtrand._rand._bit_generator
        return getattr(generator, "_seed_seq", None) is not None and not re.search("set_(state|bit)", words)
    if key in ("random:torch", "random:cuda"):  # manual_seed() also queues a seed for CUDA
        cuda = sys.modules["torch"].cuda
        return not (
            cuda.is_initialized() or ambient.capture_cuda_seeds() or re.search("manual_seed|rng_state", words)
        )
    return False


@dataclass
class ProcessChanges:
    reads: set[str] = field(default_factory=set)
    tokens: dict[str, str] = field(default_factory=dict)
    pieces: dict[str, list[str]] = field(default_factory=dict)
    setup: str = ""  # why the changes cannot be restored


class ProcessAudit:
    """Create it just before a cell runs."""

    forked = False  # a child can draw from a copy of any stream

    def __init__(self) -> None:
        ProcessAudit.forked = False
        self._before = capture()
        self._plots = False
        self._rc_class: Any = getattr(sys.modules.get("matplotlib"), "RcParams", None)
        if self._rc_class:
            self._get_rc = self._rc_class.__getitem__

            def note_plotting(params: object, key: str) -> Any:
                self._plots, self._rc_class.__getitem__ = True, self._get_rc
                return self._get_rc(params, key)

            self._rc_class.__getitem__ = note_plotting

    def finish(self, words: set[str], libraries: set[str], cache: Cache, folder: str) -> ProcessChanges:
        if self._rc_class:
            self._rc_class.__getitem__ = self._get_rc
        after, text = capture(), " ".join(words)
        seeds = bool(SEEDS.search(text)) or ProcessAudit.forked
        changes = ProcessChanges(
            {
                key
                for key in PARTS
                if (seeds if key.startswith("random:") else key in after or key in ALWAYS_READ)
            }
        )
        if not self._plots and not re.search(
            "matplotlib|seaborn|pylab|plt|rcParams", " ".join(words | libraries)
        ):
            changes.reads -= PLOT_SETTINGS
        for key in PARTS:
            data = after.get(key)
            if data == self._before.get(key) or (
                key in CHANGED_BY_IMPORTS and not CHANGED_BY_IMPORTS[key].search(text)
            ):
                continue
            changes.reads.add(key)
            if key not in self._before and is_unseeded(key, text):
                continue
            if data is None or key in NOT_RESTORED:
                changes.setup = NOT_RESTORED.get(key, "resets a library setting")
                changes.tokens[key] = digest(repr(data and pickle.loads(data)).replace(folder, "."))
            else:
                changes.tokens[key], changes.pieces[key] = hashlib.sha256(data).hexdigest(), cache.put(data)
        return changes


os.register_at_fork(before=lambda: setattr(ProcessAudit, "forked", True))


def restore(record: Json, cache: Cache) -> None:
    """Repeats a reused cell's effects on the process. Raises RestoreError or DamagedObject."""
    assert not record["setup"], "such a cell runs whenever a later one does"
    for name, value in record["environment"].items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value
    importlib.invalidate_caches()
    for name in record["imports"]:
        try:
            importlib.import_module(name)
        except Exception as error:
            raise RestoreError(f"importing {name} failed ({error})") from error
    object_options = list(ambient.object_options())  # restoring the plain options resets these
    for pieces in record["process"].values():
        parts = pickle.loads(cache.join(pieces))
        if errors := ambient.restore(parts, parts=tuple(parts)):
            raise RestoreError(errors[0])
    for option, value in object_options:
        ambient.set_option(*option, value)
    for name, source in record["sources"].items():  # for tracebacks and TorchScript
        linecache.cache[name] = len(source), None, source.splitlines(True), name
