"""The code cells of the kernel's notebook, from its file or from the client, whichever is newer."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from typing import Any

from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Link, Refusal
from reitos.state.process import moved_folder

Entry = dict[str, Any]  # a cell in notebook format

FROM_CLIENT = "the open notebook"
FROM_FILE = "{} as last saved"
VSCODE_CELL = "vscode-notebook-cell:"  # starts the IDs that VS Code sends, which are not those of the file


def source_of(entry: Entry) -> str:
    return "".join(entry["source"]).replace("\r\n", "\n").strip()


def is_first(entries: list[Entry], code: str, cell_id: str) -> bool:
    """Whether a request runs the first cell that has code. The user may have edited it without saving."""
    ids, sources = [entry["id"] for entry in entries], [source_of(entry) for entry in entries]
    if not any(sources):
        return False
    if cell_id and cell_id in ids:
        return not any(sources[:ids.index(cell_id)])
    code, sources = source_of({"source": code}), list(filter(None, sources))
    if code in sources or not cell_id.startswith(VSCODE_CELL):
        return code == sources[0]
    words = [source.split() for source in sources]
    import difflib  # a plain kernel starts without it
    return difflib.get_close_matches(code.split(), words, n=1) == words[:1]


def _locate(path: str) -> Path:
    if os.path.isabs(path):
        return Path(path)
    return Path(moved_folder.start_folder(), Path(path).name)


class NotebookCells:
    """Runs on the kernel's loop. Methods raise Refusal if the cells cannot be read, and Closed."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._client_cells: list[Entry] = []
        self._client_time = 0.0

    def on_client_cells(self, entries: list[Entry]) -> None:
        self._client_cells, self._client_time = entries, time.time()

    def path(self, may_be_old: bool = False) -> Path:
        """`may_be_old`: the name at the kernel's start will do, which spares a wait for the daemon."""
        session = os.environ.get("JPY_SESSION_NAME", "")
        if may_be_old and (not self._link.welcomed or os.path.isfile(_locate(session))):
            return _locate(session)
        try:
            path = self._link.ask("notebook")[0]["path"]
        except Refusal:  # by a daemon of an earlier release
            path = None
        return _locate(path or session)

    def _is_client_newer(self, path: Path) -> bool:
        return self._client_time > (path.stat().st_mtime if path.is_file() else 0)

    def describe_origin(self) -> str:
        """Returns where read() takes the cells from."""
        path = self.path()
        return FROM_CLIENT if self._is_client_newer(path) else FROM_FILE.format(path.name)

    def read_if_newer(self, than: float) -> list[Entry]:
        """The cells, unless they were last saved or sent before the time.time() `than`."""
        path = self.path()
        if max(self._client_time, path.stat().st_mtime if path.is_file() else 0) <= than:
            return []
        return self.read()[0]

    def read_sources(self) -> list[str]:
        """Returns the code of the cells, or nothing if they cannot be read."""
        try:
            return [entry["source"] for entry in self.read(may_be_old=True)[0]]
        except (Refusal, Closed):
            return []

    def read(self, name: str | None = None, may_be_old: bool = False) -> tuple[list[Entry], str]:
        """Returns the cells and a description of where they come from. `name`: of another file."""
        path = Path(name or self.path(may_be_old))
        try:
            if not name and self._is_client_newer(path):
                return self._client_cells, FROM_CLIENT
            cells = json.loads(path.read_bytes())["cells"]
            entries = [{"id": "", **c, "source": "".join(c["source"])}
                       for c in cells if c["cell_type"] == "code"]
        except OSError as error:
            raise Refusal(f"cannot read {path}: {error.strerror}; use %reitos stale NOTEBOOK") from None
        except (ValueError, KeyError, TypeError, RecursionError) as error:
            raise Refusal(f"{path} is not a valid version 4 notebook: {error}") from None
        return entries, FROM_FILE.format(path.name)
