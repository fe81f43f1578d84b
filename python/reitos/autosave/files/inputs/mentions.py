"""Finds the files and environment variables that a program's arguments, code and settings name.

A finished run is skipped only if running it again would change nothing. The recorder cannot show that alone: it
sees neither os.stat() nor what other programs read. So steps and results also count whatever is named. A wrong
guess only makes a finished run run again. The plan uses none of this.
"""

from __future__ import annotations

import enum
import fnmatch
import itertools
import os
from collections.abc import Callable, Iterable, Iterator

from reitos.autosave.files import named_files
from reitos.resources import job_values
from reitos.state.common import fingerprints, ignored_paths

SETTINGS_BYTES_MAX = 1 << 16


class Mention(enum.Enum):
    VARIABLE = enum.auto()  # of the environment, whether or not it is set
    PATH = enum.auto()  # as it is spelled out, whether or not it exists
    FOLDER = enum.auto()  # whose entries are searched, in a named tree or for a pattern
    FILE = enum.auto()  # also one that matches a pattern, or lies in a searched folder
    TOO_MANY = enum.auto()  # a path with more entries below it than the limit


def is_source(path: str) -> bool:
    """Returns whether a file has code or settings, which may name other inputs."""
    return path.endswith((".py", *named_files.SETTINGS_SUFFIXES))


def words_of_file(path: str, words_of_code: Callable[[str], Iterable[str]]) -> Iterable[str]:
    is_code = path.endswith(".py")
    try:
        contents = fingerprints.read(path, 0, os.path.getsize(path) if is_code else SETTINGS_BYTES_MAX)
    except OSError:  # its fingerprint reflects that
        return ()
    text = contents.decode("utf-8-sig", errors="replace")
    return words_of_code(text) if is_code else named_files.words_in(text)


class Mentions:
    """Searches from `folder`, through the paths that `admits` accepts and up to `limit` entries for a word."""

    def __init__(self, folder: str, admits: Callable[[str], bool], limit: int) -> None:
        self._folder = folder
        self._admits = admits
        self._limit = limit
        self._words: set[str] = set()
        self._searched: set[str] = set()

    def find(self, words: Iterable[str]) -> Iterator[tuple[Mention, str]]:
        """Yields what the new ones of these words name, in the same order on every machine."""
        for word in sorted(set(words) - self._words):
            self._words.add(word)
            if named_files.VARIABLE_NAME.fullmatch(word) and not job_values.PLACEMENT.fullmatch(word):
                yield Mention.VARIABLE, word
                yield from self._find_paths(os.environ.get(word, ""))
            yield from self._find_paths(word)

    def _find_paths(self, word: str) -> Iterator[tuple[Mention, str]]:
        if not word or len(word) > named_files.LENGTH_MAX or not word.isprintable():
            return
        path = os.path.normpath(os.path.join(self._folder, os.path.expanduser(word)))
        found = self._expand(path)
        yield from itertools.islice(found, self._limit)
        if next(found, None):
            yield Mention.TOO_MANY, path

    def _expand(self, pattern: str) -> Iterator[tuple[Mention, str]]:
        start, wildcard, _ = pattern.partition("*")
        if not wildcard:
            yield Mention.PATH, pattern
            yield from self._walk(pattern)
            return
        folder = os.path.dirname(start)
        if not self._is_data_folder(folder):
            if folder == self._folder:
                yield from ((Mention.FILE, path) for path in fnmatch.filter(self._list(folder), pattern))
            return
        yield Mention.FOLDER, folder
        top = start + pattern.removeprefix(start).partition(os.sep)[0]
        for path in fnmatch.filter(self._list(folder), top):
            yield from self._walk(path)

    def _list(self, folder: str) -> list[str]:
        names = sorted(name.rstrip(os.sep) for name in fingerprints.list_folder(folder) or ())
        return [os.path.join(folder, name) for name in names]

    def _walk(self, path: str) -> Iterator[tuple[Mention, str]]:
        if os.path.isfile(path):
            yield Mention.FILE, path
        elif self._is_data_folder(path) and os.path.realpath(path) not in self._searched:
            self._searched.add(os.path.realpath(path))
            entries = self._list(path)
            is_ours = not ignored_paths.OUR_FOLDER_MARKS.isdisjoint(map(os.path.basename, entries))
            if path == self._folder or not is_ours:
                yield Mention.FOLDER, path
                for entry in filter(self._admits, entries):
                    yield from self._walk(entry)

    def _is_data_folder(self, path: str) -> bool:
        if not os.path.isdir(path) or ignored_paths.is_shared(path):
            return False
        return self._admits(path) and not self._folder.startswith(os.path.join(path, ""))
