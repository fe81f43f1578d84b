"""The task cache as seen by a caller whose workers may have no access to its folder.

The caller looks each call up before sending it, and stores each pickled result as it arrives. A result
depends on code, arguments, packages, the files that are declared or named, and what the workers report.
"""

from __future__ import annotations

import contextlib
import functools
import os
import pickle
import sys
import threading
import warnings
import weakref
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from reitos.audit.cache import digest
from reitos.audit.host import KEYED_RELEASES
from reitos.tasks import accesses, store
from reitos.tasks.cache import FORMAT, REUSED, STORED, Paths, TaskCache, _named_files
from reitos.tasks.fingerprint import Fingerprint, Uncacheable
from reitos.tasks.map_inputs import ContextStart, MapInputs
from reitos.tasks.worker_reads import UNOBSERVED, Report, call_and_report

EARLY_BYTES_MAX = 256 << 20


def _warn(text: str) -> None:
    """It cannot raise, whatever the filters say."""
    warnings.showwarning(text, RuntimeWarning, "reitos", 0, line="")


class MapCache:
    """The results of one function with one state. Raises ValueError if those cannot be identified."""

    def __init__(
        self,
        cache: TaskCache | str | os.PathLike[str],
        identity: object,
        inputs: Paths,
        start: ContextStart | None,
    ) -> None:
        """`start` is None if the workers are not audited."""
        if isinstance(inputs, (str, os.PathLike)):
            raise TypeError("inputs must be a list of paths")
        inputs = list(inputs)
        if missing := [path for path in inputs if not os.path.exists(path)]:
            raise FileNotFoundError(f"inputs names a file that does not exist: {os.fspath(missing[0])}")
        try:
            # The caller has asked for reuse, so code that merely reads the clock does not prevent it.
            code = Fingerprint(identity, may_assign_globals=True, may_be_volatile=True)
        except Uncacheable as error:
            raise ValueError(f"cannot cache this map: its set-up or function {error}") from None
        if not isinstance(cache, TaskCache):
            cache = TaskCache(cache)
            weakref.finalize(self, cache.close)
        self.cache = cache
        self._host = accesses.host_for(cache.root, str(cache.folder))
        self._has_warned = False
        python, packages, files = sys.implementation.cache_tag, self._host.packages, self._file_tokens(inputs)
        edits = sorted(filter(None, packages.imported(code.packages).values()))
        self._keys = [
            digest(FORMAT, "map", (python, packages.identity(release)), cache.context, code.digest, files,
                   *edits)
            for release in (None, *KEYED_RELEASES)
        ]
        self._inputs: MapInputs | None = None
        self._failure: Exception | None = None  # from then on, the list of inputs is incomplete
        self._warns_of_unobserved = not inputs
        self._lock = threading.Lock()
        self._received: dict[bytes, int] = {}  # the number of reads, by worker
        self._early: list[tuple[Report, Path, bytes]] = []  # results that have overtaken a report
        if start:
            self._open_inputs(start)

    def _open_inputs(self, start: ContextStart) -> None:
        path = self.cache.folder / "tasks" / self.cache.scope / f"{self._keys[0]}.inputs"
        try:
            self._inputs = MapInputs(path, self._host, start)
        except OSError as error:
            self._failure = error
        else:
            self._keys = [digest(self._keys[0], self._inputs.generation)]

    def wrap(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """The function to run for the calls that have an entry."""
        if self._inputs:
            return functools.partial(call_and_report, os.urandom(8), function)
        return function

    def unwrap(self, reply: Any) -> Any:
        """The result within what that function has returned."""
        if not self._inputs:
            return reply
        with contextlib.suppress(OSError):  # it only affects the order of pruning
            self._inputs.touch()
        return reply[0]

    def store(self, path: Path, reply: Any, pickled: bytes) -> None:
        """A result is written only after everything that its worker had read is in the list of inputs."""
        if not self._inputs:
            self._write(path, pickled)
            return
        with self._lock:
            waiting, self._early = [*self._early, (reply[1], path, pickled)], []
            for report, target, data in sorted(waiting, key=lambda item: item[0].first):
                if self._failure or report.first <= self._received.get(report.worker, 0):
                    self._add_report(report)
                    self._write(target, data)
                else:
                    self._early.append((report, target, data))
            if sum(len(data) for _, _, data in self._early) > EARLY_BYTES_MAX:
                self._failure = Uncacheable("follows one whose list of inputs was lost")

    def _add_report(self, report: Report) -> None:
        assert self._inputs is not None
        self._received[report.worker] = self._received.get(report.worker, 0) + len(report.reads)
        try:
            for read in report.reads:
                if read.kind != UNOBSERVED:
                    self._inputs.add(read)
                elif self._warns_of_unobserved:
                    self._warns_of_unobserved = False
                    _warn(f"the cache cannot detect a change in every input: a worker {read.name}")
        except (Uncacheable, OSError) as error:
            self._failure = error

    def _write(self, path: Path, pickled: bytes) -> None:
        if self._failure:
            self.report_failure(self._failure)
            return
        try:
            store.write_entry(path, {}, pickled, self.cache.margin)
        except (Uncacheable, OSError) as error:
            self.report_failure(error)
        else:
            self.cache.note(STORED)

    def _file_tokens(self, paths: Paths) -> dict[str, str | None]:
        keys = [
            f"{accesses.KEY_KINDS[event.kind]}:{self._host.portable(event.text)}"
            for event in accesses.declare_reads(paths)
        ]
        return {key: accesses.current_token(self._host, key) for key in sorted(keys)}

    def find(self, args: tuple[Any, ...]) -> Entry | None:
        """None if the call cannot be cached."""
        if self._failure:
            self.report_failure(self._failure)
            return None
        try:
            call = Fingerprint(args).digest, self._file_tokens(_named_files(args))
            key, *older = (digest(key, *call) for key in self._keys)
            occurrence = store.append(self.cache.run_folder / f"{self.cache.scope}-{key}", b".")
        except (Uncacheable, OSError) as error:
            self.report_failure(error)
            return None
        folder = self.cache.folder / "tasks" / self.cache.scope
        paths = [folder / f"{name}-{occurrence}" for name in (key, *older)]
        return Entry(self, next(filter(os.path.exists, paths), paths[0]))

    def report_failure(self, error: Exception) -> None:
        """A failing cache must not fail the map."""
        self.cache.note_failure(error)
        if not self._has_warned:
            self._has_warned = True
            reason = f"the call {error}" if isinstance(error, Uncacheable) else error
            _warn(f"a result is not cached: {reason}")


class Entry:
    def __init__(self, owner: MapCache, path: Path) -> None:
        self._owner, self._path = owner, path

    def reuse(self) -> Future[Any] | None:
        """A finished future, if a result is stored."""
        found = None if self._owner.cache.refresh else store.read_entry(self._path)
        if found is None:
            return None
        future = Future[Any]()
        try:
            os.utime(self._path)
            future.set_result(self._owner.unwrap(pickle.loads(found[1])))
        except Exception:  # a class has been renamed, for example; the call runs again
            return None
        self._owner.cache.note(REUSED)
        return future

    def store(self, reply: Any, pickled: bytes) -> Any:
        """Returns the call's result."""
        self._owner.store(self._path, reply, pickled)
        return self._owner.unwrap(reply)
