"""Keeps the reads of a site that opens many files out of Python, until their record is needed.

Most such files are a loop's samples, which the next savepoint drops from the record. So once a site has read
READS_MIN files with one suffix, the audit hook only logs each further file with its size and time
(reitos_state/deferred_reads.h). The recorder takes a file from that log before it handles any other use of the
file, and takes all of them at a savepoint.

The hook passes on every read that it cannot log: that of another thread, of a missing file, or with a full log.
"""

from __future__ import annotations

import collections
import os
from collections.abc import Callable
from typing import Any

from reitos import _state
from reitos.autosave.files.inputs.sites import Site

READS_MIN = 200  # more than the recorder copies small files of one kind, so those copies are not delayed
COUNTS_MAX = 5000
LOG_MAX = 250_000

Entry = list[Any]  # a file's size and modification time at its first read, and then the sites that have read it


class DeferredReads:
    """The rules and the log of the running cell. For any thread."""

    def __init__(self) -> None:
        self.log: dict[str, Entry] = {}  # by absolute path, in the order of the first reads
        self._rules: dict[bytes, tuple[Site, tuple[bytes, ...]] | None] = {}
        self._counts: collections.Counter[tuple[Site, bytes]] = collections.Counter()

    def install(self) -> None:
        """Makes the audit hook follow these rules."""
        _state.defer_reads(self._rules, self.log, LOG_MAX)

    def count(self, site: Site, path: str | bytes) -> None:
        """Counts a read that the recorder has handled, and defers the following ones once there are many."""
        _, dot, ending = os.fsencode(path).rpartition(b"/")[2].rpartition(b".")
        suffix = dot + ending if dot else b""
        if not site.key or (len(self._counts) >= COUNTS_MAX and (site, suffix) not in self._counts):
            return
        self._counts[site, suffix] += 1
        if self._counts[site, suffix] != READS_MIN:
            return
        if rule := self._rules.get(site.key, (site, ())):
            self._rules[site.key] = site, (*rule[1], suffix)

    def has_no_space_for(self, site: Site) -> bool:
        """Returns whether the site's reads would be logged, if the log were not full."""
        return len(self.log) >= LOG_MAX and site.key in self._rules

    def ignore(self, site: Site) -> None:
        """Makes the audit hook drop the site's further reads."""
        if site.key:
            self._rules[site.key] = None

    def ignore_where(self, is_needless: Callable[[Site], bool]) -> None:
        """Makes the audit hook drop the further reads of those deferred sites that is_needless() accepts."""
        for rule in list(self._rules.values()):
            if rule and is_needless(rule[0]):
                self.ignore(rule[0])

    def clear(self) -> None:
        """Forgets the log, and passes all further reads to the recorder again."""
        self._rules.clear()
        self._counts.clear()
        self.log.clear()
