"""Gives both runs of a set-up the same clocks, entropy, seeds and process ID.

The control records each reading of a clock under its *site*, which is the text of the line that asks. The
edited run gets the same readings at the same sites, so an added or removed line shifts no other. At a new site,
the clock goes on from its last reading. Entropy is a hash of the site and a count. Other threads, forked
workers and native code see the real sources.
"""

from __future__ import annotations

import collections
import ctypes
import datetime
import functools
import gc
import hashlib
import linecache
import os
import random
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from typing import Any

from reitos import random_generators
from reitos.analysis import clock_functions
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.state.common.user_code import is_users_frame

Readings = dict[str, collections.deque[int]]  # nanoseconds, by clock and site

READINGS_MAX = 100_000  # for one site
INTERMEDIARIES = {__name__, "random", "secrets", "uuid", "tempfile"}  # the site is their caller
SEED = 0x5E1705  # unlike those that programs choose, and fixed so that a plan is the same each time
VARIED_OFFSET_NS = (400 * 86400 + 3661) * 10**9  # changes every field of a date

NOISE = Patch("The clocks of time and datetime, os.urandom, os.getpid, random.seed",
              "Only while a set-up runs again: gives its two runs the same values.")

_getpid = os.getpid


def _site() -> str:
    frame = sys._getframe(1)
    while frame.f_back is not None and frame.f_globals.get("__name__") in INTERMEDIARIES:
        frame = frame.f_back
    code = frame.f_code
    if not is_users_frame(frame):  # it is not edited
        return f"{code.co_filename}:{frame.f_lineno}"
    line = linecache.getline(code.co_filename, frame.f_lineno or 0)
    return f"{code.co_name}:{line.partition('=')[0].strip()}"  # an assignment stays the same site if edited


class Noise:
    """Call install() before libraries are imported, and begin() in the process of each run."""

    def __init__(self) -> None:
        self.readings: Readings = {}
        self.pid = _getpid()  # that the runs see
        self.salt = b""  # of their entropy
        self._is_replaying = False
        self._is_varied = False
        self._owner = 0, 0  # the run's process and main thread
        self._offsets: dict[str, int] = {}  # of the replayed clocks from the real ones
        self._draws: collections.Counter[str] = collections.Counter()

    def vary(self) -> None:
        """Gives this run another date, entropy, seed and process ID than the others. Call it before begin()."""
        self._is_varied = True
        self._offsets["time"] = VARIED_OFFSET_NS

    def begin(self, readings: Readings | None) -> None:
        """Starts to replay the control's readings, or to record if there are none."""
        self._is_replaying = readings is not None
        self.readings = readings or {}
        self._owner = _getpid(), threading.get_ident()
        vars(tempfile)["_name_sequence"] = None  # it has a generator of its own
        for generator in random_generators.PYTHON, random_generators.NUMPY, random_generators.TORCH:
            import_hooks.when_imported(generator.module, self._seed)

    def _seed(self, module: Any) -> None:
        random_generators.GENERATORS[module.__name__].seed(SEED + self._is_varied)

    def _applies(self) -> bool:
        return self._owner == (_getpid(), threading.get_ident())

    def _read(self, clock: str, plain: Callable[[], int]) -> int:
        now = plain()
        if not self._applies():
            return now
        readings = self.readings.setdefault(f"{clock} {_site()}", collections.deque())
        if self._is_replaying and readings:
            self._offsets[clock] = readings.popleft() - now
        elif not self._is_replaying and len(readings) < READINGS_MAX:
            readings.append(now)
        return now + self._offsets.get(clock, 0)

    def _draw(self, plain: Callable[[int], bytes], size: int) -> bytes:
        if not self._applies():
            return plain(size)
        site = _site()
        self._draws[site] += 1
        draw = repr((site, self._draws[site], self._is_varied))
        return hashlib.shake_128(self.salt + draw.encode()).digest(size)

    def install(self) -> None:
        for clock in clock_functions.BASES:
            self._replace_clock(clock)
        _derive_dates()
        replace(os, "urandom", self._draw)
        NOISE.replace(random, "_urandom", os.urandom)
        replace(os, "getpid",
                lambda plain: self.pid if self._owner[0] == plain() and not self._is_varied else plain())
        seed = random.Random.seed

        @functools.wraps(seed)
        def seed_alike(generator: random.Random, a: Any = None, version: int = 2) -> None:
            seed(generator, os.urandom(16) if a is None else a, version)

        NOISE.replace(random.Random, "seed", seed_alike)
        NOISE.replace(random, "seed", vars(random)["_inst"].seed)

    def _replace_clock(self, clock: str) -> None:
        read = functools.partial(self._read, clock, getattr(time, f"{clock}_ns"))
        replace(time, f"{clock}_ns", lambda plain: read())
        replace(time, clock, lambda plain: read() / 1e9)


class Builtin:
    """Stands for a built-in function: it is pickled by name, and does not become a method in a class."""

    def __init__(self, module: Any, name: str, answer: Callable[..., object]) -> None:
        self._call = functools.partial(answer, getattr(module, name))
        self.__module__ = module.__name__
        self.__name__ = self.__qualname__ = name

    def __call__(self, *args: object) -> object:
        return self._call(*args)

    def __reduce__(self) -> str:
        return self.__name__


def replace(module: Any, name: str, answer: Callable[..., object]) -> None:
    """Replaces a built-in function by answer(that function, *arguments)."""
    NOISE.replace(module, name, Builtin(module, name, answer))


def _derive_dates() -> None:
    """Makes the functions that give the present date call time.time()."""
    for name in "localtime", "gmtime", "ctime":
        replace(time, name, lambda plain, seconds=None: plain(time.time() if seconds is None else seconds))
    replace(time, "asctime", lambda plain, moment=None: plain(moment or time.localtime()))
    replace(time, "strftime", lambda plain, form, moment=None: plain(form, moment or time.localtime()))

    def now(cls: Any, tz: datetime.tzinfo | None = None) -> Any:
        return cls.fromtimestamp(time.time(), tz)

    def utcnow(cls: Any) -> Any:
        return now(cls, datetime.timezone.utc).replace(tzinfo=None)

    # The class is immutable, and a subclass in its place would change the type of the program's values.
    [attributes] = gc.get_referents(vars(datetime.datetime))
    NOISE.replace(attributes, "now", classmethod(now))
    NOISE.replace(attributes, "utcnow", classmethod(utcnow))
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(datetime.datetime))
