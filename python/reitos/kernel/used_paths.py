"""Lists the files and folders that a running cell may use, so that it moves only to a node that has them.

The list goes into the ticket of a cell that steps aside. The daemons of both nodes compare the paths
(src/clusters/cluster/cell_files.h). A needless path can only keep the cell on its node.

The list is bounded, so a few files stand for a large data set. It misses a path that native code derives by
itself and does not keep open; see native_readers.py.
"""

from __future__ import annotations

import collections
import itertools
import os
from collections.abc import Iterable, Iterator

from reitos.autosave.files import events, module_files, named_files
from reitos.autosave.files.inputs import recorder
from reitos.autosave.saving.running_cell import RunningCell
from reitos.state.common import ignored_paths
from reitos.state.common.disk_walk import DiskWalk
from reitos.state.common.user_code import is_users_file
from reitos.state.process import packages

PATHS_PER_KIND = 500
VARIABLES_MAX = 500
FOLDERS_MAX = 50  # that are searched
ENTRIES_PER_FOLDER = 20
ENTRIES_PER_SEARCH = 60
TREE_DEPTH = 4  # paths that agree in so many components count as one data set


def _take_turns(groups: Iterable[Iterable[str]]) -> Iterator[str]:
    """Yields the first path of each group, then the second of each, and so on."""
    return filter(None, itertools.chain.from_iterable(itertools.zip_longest(*groups)))


def _spread(paths: Iterable[str]) -> Iterator[str]:
    """Yields the paths in an order in which no large folder or tree crowds out the others."""
    folders = collections.defaultdict(list)
    for path in dict.fromkeys(paths):
        folders[path.rpartition(os.sep)[0]].append(path)
    trees = collections.defaultdict(list)
    for folder, members in folders.items():
        trees[tuple(folder.split(os.sep)[:TREE_DEPTH])].append(members)
    return _take_turns(map(_take_turns, trees.values()))


def _held_files() -> Iterator[str]:
    """Yields the files that are open or mapped, other than programs and their libraries."""
    yield from (path for _, path, _ in events.file_descriptors())
    with open("/proc/self/maps", errors="surrogateescape") as maps:
        rows = [line.rstrip("\n").split(maxsplit=5) for line in maps]
    programs = {row[-1] for row in rows if "x" in row[1]}
    yield from (row[-1] for row in rows if row[-1].startswith(os.sep) and row[-1] not in programs)


def _named_paths(cell: RunningCell) -> list[str]:
    """Returns what the cell's code and the notebook's variables name, and the folders of future files."""
    values = [value for name, value in dict(cell.namespace).items()
              if not str(name).startswith("_") and name not in ("In", "Out")]
    paths = named_files.patterns_in(cell.source) + named_files.paths_in_variables(cell.namespace)
    for value in [sorted(named_files.words_in_code(cell.source)), *values[-VARIABLES_MAX:]]:
        files, places = named_files.find([value])
        paths += [*files, *places]
    return list(dict.fromkeys(path if os.path.exists(path) else os.path.dirname(path) for path in paths))


def _sample_entries(paths: Iterable[str]) -> Iterator[str]:
    """Yields some of what lies below each folder, since another node may have an empty one of that name."""
    folders = [path for path in paths if os.path.isdir(path) and not ignored_paths.is_shared(path)]
    for folder in folders[:FOLDERS_MAX]:
        if os.path.join(os.getcwd(), "").startswith(os.path.join(folder, "")):
            continue  # other notebooks write there
        walk = DiskWalk([folder], ENTRIES_PER_SEARCH, ENTRIES_PER_FOLDER)
        for _, entries in walk:
            for entry in entries:
                if ignored_paths.is_incidental(entry.path) or entry.name.startswith("."):
                    continue
                yield entry.path
                if entry.is_dir(follow_symlinks=False):
                    walk.enter(entry.path)


def _is_users(path: str) -> bool:
    """Returns False for the files of the system, of libraries and of REITOS."""
    folder, name = os.path.split(path)
    if folder in ignored_paths.TEMPORARY and ignored_paths.RUNTIME_FILE.match(name):
        return False
    if ignored_paths.SYSTEM.match(path) and not path.startswith(os.path.join(os.getcwd(), "")):
        return False
    return ignored_paths.is_followed(path) or ignored_paths.is_cached_data(path)


def _printable(path: str) -> str:
    """Returns the path, or the nearest folder above it that JSON can represent."""
    while not path.isprintable():
        path = os.path.dirname(path)
    return path


def find(cell: RunningCell, earlier: Iterable[str]) -> list[str]:
    """Returns absolute paths. `earlier` has those that the cell's previous process found. Raises OSError."""
    assert recorder.current is not None
    data = os.path.join(cell.files.data, "")
    named = list(filter(_is_users, _named_paths(cell)))
    kinds: list[Iterable[str]] = [
        filter(ignored_paths.is_followed, reversed(cell.files.recent_paths())),
        _held_files(),
        (path for _, path in module_files.imported() if is_users_file(path)),
        recorder.current.read_paths(),
        named,
        _sample_entries(named),
        earlier,
    ]
    found = [os.getcwd()]
    for paths in kinds:
        wanted = (path for path in _spread(paths) if _is_users(path) and not path.startswith(data))
        found += itertools.islice(map(os.path.abspath, wanted), PATHS_PER_KIND)
    # The name of such a folder includes its package's version.
    found += (each.metadata for each in packages.list_distributions(packages.site_stamp()).values()
              if os.path.isdir(each.metadata))
    return list(dict.fromkeys(map(_printable, found)))
