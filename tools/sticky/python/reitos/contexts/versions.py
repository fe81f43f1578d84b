"""State from a saved version of a notebook."""

from __future__ import annotations

import functools
import hashlib
import mmap
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from reitos.contexts import errors, frames, serialize
from reitos.programs import find_program

EXPORT_TIMEOUT_S = 600

Setup = Callable[..., Any] | None


class NotebookState:
    """The variables of a version, as attributes."""

    __slots__ = "__dict__", "__missing"

    def __init__(self, variables: dict[str, Any], missing: dict[str, str]) -> None:
        self.__dict__, self.__missing = variables, missing

    def __getattr__(self, name: str) -> Any:
        if name in self.__missing:
            raise AttributeError(f"the variable {name} was not restored: {self.__missing[name]}")
        raise AttributeError(f"the version has no variable {name}")


class SavedVersion:
    """Holds the files of a version open, so that workers can load it even after it has been pruned.

    `notebook` None is the running one. Raises SetupError if the version cannot be read.
    """

    def __init__(self, notebook: str | os.PathLike[str] | None, version: int | str, is_portable: bool) -> None:
        self._is_portable = is_portable
        self._files: list[int] = []  # the image, then the store's files that it refers to
        self.identity: object  # for the task cache
        keeper = getattr(sys.modules.get("reitos.kernel.current"), "keeper", None)
        options = ["--data", str(Path(keeper.link.path).parents[1])] if keeper else []
        if notebook is not None:
            self._export(options, os.path.abspath(notebook), version)
            return
        if keeper is None:
            raise RuntimeError(
                "version= needs notebook= here, because this is not a notebook that REITOS saves"
            )
        number = self._check_out(keeper, version)
        if is_portable:
            self.close()
            self._export(options, keeper.kernel, number)

    def _check_out(self, keeper: Any, version: int | str) -> int | str:
        """Workers will map the store's files, so they share the memory of large arrays."""
        from reitos.state.daemon.channel import Closed
        from reitos.state.daemon.link import Refusal

        try:
            if str(version).startswith("head"):  # the previous cell's save may still be on its way
                keeper.checkout.settled()
            answer, self._files = keeper.ask("checkout", version=str(version), here=None)
        except (Refusal, Closed) as error:
            raise errors.SetupError(f"cannot load version {version}: {error}") from None
        self.identity = answer["version"], answer["started"]
        if "other_lineage" in answer:
            return f"{answer['other_lineage']}:{answer['version']}"
        return answer["version"]

    def _export(self, options: list[str], source: str, version: int | str) -> None:
        with tempfile.TemporaryFile(prefix="reitos-version-") as image:
            command = [find_program("reitos"), *options, "export", "--", source, str(version)]
            done = subprocess.run(command, stdout=image, stderr=subprocess.PIPE, timeout=EXPORT_TIMEOUT_S)
            if done.returncode:
                reason = done.stderr.decode(errors="replace").strip()
                raise errors.SetupError(f"cannot load version {version}: {reason}")
            with mmap.mmap(image.fileno(), 0, access=mmap.ACCESS_READ) as content:
                self.identity = hashlib.sha256(content).digest()
            self._files = [os.dup(image.fileno())]

    def close(self) -> None:
        while self._files:
            os.close(self._files.pop())

    def make_setup(self, setup: Setup) -> Callable[[], Any]:
        """Returns the function that workers run: it loads the version and passes it to `setup`, if any."""
        paths = [f"/proc/{os.getpid()}/fd/{number}" for number in self._files]
        if not self._is_portable:
            return functools.partial(_load_files, paths, _pickle_setup(setup))
        if (size := os.stat(paths[0]).st_size) > frames.PAYLOAD_MAX:
            raise errors.SerializationError(
                f"the version has {size >> 20} MiB, too much to send to Dask; load a file in the set-up"
            )
        image = Path(paths[0]).read_bytes()
        self.close()
        return functools.partial(_load_image, image, [], _pickle_setup(setup))


def _pickle_setup(setup: Setup) -> bytes:
    """It is loaded after the version, whose search path it may need."""
    return serialize.dump(setup, "the set-up function, or a variable that it uses,")


def _load_files(paths: list[str], setup: bytes) -> Any:
    files = [os.open(path, os.O_RDONLY) for path in paths]
    try:
        return _load_image(files[0], files[1:], setup)
    finally:
        for number in files:
            os.close(number)


def _load_image(image: int | bytes, packs: list[int], setup: bytes) -> Any:
    from reitos import state
    from reitos.state.common.restored import missing_of

    variables = vars(sys.modules["__main__"])
    notebook = NotebookState(variables, missing_of(state.load(image, variables, packs=packs)))
    function = serialize.load(setup, "the set-up function")
    return notebook if function is None else function(notebook)
