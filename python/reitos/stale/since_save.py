"""Names the input files and cells that changed between the last save and a resume."""

from __future__ import annotations

import contextlib
import glob
import hashlib
import itertools
import json
import os
import stat
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path, PurePath

from reitos.autosave.records.history import started_at
from reitos.stale.matching import match_executions
from reitos.stale.service import StaleCells
from reitos.state.common import model_caches
from reitos.state.common.restored import abridged
from reitos.state.daemon.link import Refusal
from reitos.state.process import modules, moved_folder

PATHS_MAX = 2000  # each costs a round trip on a network file system
PATH_LENGTH_MAX = 4096
MODULES_MAX = 50
PLACEHOLDERS = frozenset("*?[{%")  # of patterns and format strings


def _strings(stale: StaleCells) -> list[str]:
    """Of the variables, the cells that ran and the user's modules."""
    namespace = stale.shell.user_ns
    sources = list(namespace["_ih"])
    for module in list(modules.start.own.values())[:MODULES_MAX]:
        with contextlib.suppress(OSError, KeyError, TypeError, ValueError):  # it has no source file
            sources.append(Path(vars(module)["__file__"]).read_text(encoding="utf-8"))
    found = [str(value) for name, value in list(namespace.items())
             if issubclass(type(value), (str, PurePath)) and not str(name).startswith("_")]
    for source in sources:
        found += sorted(stale.parse(source).strings)
    usable = (text for text in found if len(text) < PATH_LENGTH_MAX and text.isprintable() and text.strip("/*"))
    return [os.path.expanduser(text) for text in dict.fromkeys(usable)][:PATHS_MAX]


def _paths(strings: list[str]) -> Iterator[str]:
    """What the strings name alone, as patterns, or below one of them that is a folder."""
    yield from strings
    for folder in "", *filter(os.path.isdir, strings):
        for text in strings:
            path = os.path.join(folder, text.lstrip("/")) if folder else text
            if "*" in text:
                yield from glob.iglob(path)
            elif folder:
                yield path


def _changed_folders(strings: list[str], saved: float, files: list[str]) -> list[str]:
    """A deleted file leaves no trace but its folder's time. `files` are reported already."""
    busy = os.getcwd(), moved_folder.start_folder() or "/", tempfile.gettempdir(), os.path.expanduser("~")
    explained, found = {os.path.dirname(file) for file in files}, set()
    for path in map(os.path.normpath, strings):
        folder = path
        if not os.path.exists(path):
            folder = os.path.dirname(path)
        real = os.path.realpath(folder)
        # These change every day, for example when the notebook is saved.
        if real.startswith(("/dev", "/proc", "/sys")) or any(Path(each).is_relative_to(real) for each in busy):
            continue
        if not os.path.isdir(folder) or not saved < os.path.getmtime(folder) <= time.time():
            continue
        if folder != path and PurePath(path).suffix and PLACEHOLDERS.isdisjoint(path):
            found.add(f"{path} (missing)")
        elif folder not in explained:
            found.add(f"the list of files in {folder}")
    return sorted(found)


def _is_linked_model(stale: StaleCells, path: str) -> bool:
    """The store links a model file after the save, which sets the file's change time."""
    links = [file.path for file in model_caches.dependencies.copy()]
    if stale.keeper.changes.late is not None:  # not all files have been read yet
        links += map(str, Path(stale.keeper.link.path).parents[1].glob("store/attached/*"))
    return any(os.path.exists(link) and os.path.samefile(link, path) for link in links)


def _data_files(strings: list[str]) -> Iterator[tuple[str, os.stat_result]]:
    for path in itertools.islice(_paths(strings), PATHS_MAX):
        if not path.startswith(("/proc/", "/sys/")) and not path.endswith(".ipynb"):
            with contextlib.suppress(OSError):  # most strings are not paths
                if stat.S_ISREG((status := os.stat(path)).st_mode):
                    yield path, status


def _content_key(path: str, status: os.stat_result) -> str:
    """A digest, because the path may be the value of a variable that is erased later."""
    return hashlib.sha256(ascii((path, status.st_ino, status.st_size, status.st_mtime_ns)).encode()).hexdigest()


def _record_path(stale: StaleCells) -> Path:
    return Path(stale.keeper.link.path).parents[1] / "input-files" / f"{stale.keeper.lineage}.json"


def _recorded_files(stale: StaleCells) -> dict[str, float]:
    """Maps _content_key() to the earliest change time that was seen with it."""
    try:
        return {key: float(since) for key, since in json.loads(_record_path(stale).read_bytes()).items()}
    except (OSError, ValueError, TypeError, AttributeError):  # the kernel was killed before or while writing
        return {}


def record_files(stale: StaleCells) -> None:
    """Before the process exits. Kubernetes sets each file's group and mode when a pod starts, which only this
    record can tell from a replacement."""
    found = {_content_key(path, status): status.st_ctime for path, status in _data_files(_strings(stale))}
    if found and not stale.keeper.recovery.deferred:
        known, record = _recorded_files(stale), _record_path(stale)
        record.parent.mkdir(exist_ok=True)
        record.write_text(json.dumps({key: known.get(key, since) for key, since in found.items()}))


def _changed_files(stale: StaleCells) -> list[str]:
    version = stale.keeper.ask("show")[0]
    saved = started_at(version) + version["seconds"]
    strings, found = _strings(stale), {}
    known = _recorded_files(stale)
    brought = stale.keeper.carrier.brought if stale.keeper.carrier else {}
    for path, status in _data_files(strings):
        if brought and brought.get(os.path.realpath(path)) == [status.st_size, status.st_mtime_ns]:
            continue
        # Unlike the modification time, this also shows a replacement by an older file.
        if saved < known.get(_content_key(path, status), status.st_ctime) <= time.time():
            if status.st_mtime > saved or not _is_linked_model(stale, path):
                found[status.st_dev, status.st_ino] = os.path.normpath(path)
    files = sorted(found.values())
    if brought:
        strings = [text for text in strings if os.path.realpath(text) not in brought]
    return files + _changed_folders(strings, saved, files)


def _edited_cells(stale: StaleCells, running: str) -> list[str]:
    try:
        cells = stale.parse_cells(stale.keeper.notebook.read()[0])
    except Refusal as error:
        stale.keeper.notices.log(f"cannot look for edited cells: {error}")
        return []
    known = {stale.parse(source).key for source in [*stale.shell.user_ns["_ih"], running]}
    if all(cell.syntax.key in known for cell in cells):
        return []  # without reading the history, which may be long and on a mirror
    match_executions(cells, stale.fetch_history())
    return [f"cell [{cell.before_edit.count}]" for cell in cells if cell.before_edit and cell.source != running]


def describe(stale: StaleCells, running: str) -> str:
    """One line; empty if nothing has changed. `running`: the code of the cell that is about to run."""
    lists = [abridged(names) for names in (_changed_files(stale), _edited_cells(stale, running)) if names]
    if not lists:
        return ""
    return f"Changed since the state was saved: {'; '.join(lists)}. The variables do not reflect this."
