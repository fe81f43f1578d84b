"""Which paths may travel. The same rules apply when a version is saved and when its files are put back."""

from __future__ import annotations

import os
import re
import sys
import tempfile

from reitos.demand import mounts
from reitos.demand.mounts import is_below
from reitos.state.common.ignored_paths import (
    NOT_THE_CELLS,
    SERVICE_FOLDERS,
    SYSTEM,
    TEMPORARY,
    is_cached_data,
    is_followed,
    is_tools_own,
)
from reitos.state.process.secret_files import CREDENTIAL, named_by_environment

# A run file, an unfinished copy of file_transfer.py, and SQLite's shared memory.
OF_ONE_PROCESS = re.compile(r"\.resume$|/\.reitos-[0-9a-f]{16}$|\.\w+-shm$")
# The part of a path that keeps a result from being an ordinary file. `wandb sync` needs no logs.
RESULT_MARK = re.compile(r"\.ipynb$|(?<=/nohup)\.out$|/wandb(?=/offline-run-[^/]+($|/files|/run-))")


def is_mapped_data(path: str) -> bool:
    """A table in the cache of Hugging Face Datasets, to which variables refer by its path."""
    return path.endswith(".arrow") and is_cached_data(path)


class PathRules:
    """Paths are absolute and resolved. `folder`: where the process started. `data`: the data folder."""

    def __init__(self, folder: str, data: str) -> None:
        self._folder, self._home = folder, os.path.realpath(os.path.expanduser("~"))
        self._mounts = mounts.read_own()
        others = data, *SERVICE_FOLDERS, sys.prefix, sys.base_prefix
        self._skipped = [path for path in map(os.path.realpath, others) if not is_below(folder, path)]
        self._named_credentials: set[str] = set()

    def read_environment(self) -> None:
        """A cell may have set a variable, or mounted a drive."""
        self._mounts = mounts.read_own()
        self._named_credentials = named_by_environment()

    def is_credential(self, path: str) -> bool:
        """Of a file."""
        return path in self._named_credentials or CREDENTIAL.search(self._own_part(path)) is not None

    def is_shared(self, path: str) -> bool:
        """A sandbox may have its own root on a file system that is otherwise a network's."""
        mount = mounts.mount_of(path, self._mounts)
        return mount is not None and mount.point != os.sep and bool(mounts.NETWORK_TYPES.fullmatch(mount.kind))

    def is_temporary(self, path: str) -> bool:
        """Returns whether it is in a temporary folder other than one that holds the process's own folder."""
        folders = map(os.path.realpath, (*TEMPORARY, tempfile.gettempdir()))
        return any(is_below(path, folder) and not is_below(self._folder, folder) for folder in folders)

    def _own_part(self, path: str) -> str:
        """The folder of the process may itself lie where nothing else travels."""
        if self._folder not in (os.sep, self._home) and is_below(path, self._folder):
            return path.removeprefix(self._folder)
        return path

    def is_hidden_data(self, path: str) -> bool:
        """Returns whether it may be a download or a result, in a cache or a hidden folder of the home."""
        if is_cached_data(path):
            return True
        return path.startswith(f"{self._home}/.") and not is_tools_own(path)

    def may_travel(self, path: str) -> bool:
        """Also true for notebooks and offline W&B runs, which are results if the run has written them."""
        return self.is_ordinary(RESULT_MARK.sub("", path))

    def is_ordinary(self, path: str) -> bool:
        """False for the system's files, settings, caches, environments and notebooks."""
        if is_mapped_data(path):
            return True
        if any(is_below(path, folder) for folder in self._skipped) or OF_ONE_PROCESS.search(path):
            return False
        own_part = self._own_part(path)
        if own_part == path and (SYSTEM.match(path) or path.startswith(os.path.join(self._home, "."))):
            return False
        if any(NOT_THE_CELLS.search(name) and "tfevents" not in name for name in own_part.split(os.sep)):
            return False
        return is_followed(path)

    def is_carried(self, path: str) -> bool:
        return not self.is_shared(path) and self.may_travel(path)
