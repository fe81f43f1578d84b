"""State from a saved version of the running notebook."""

from __future__ import annotations

import dataclasses
import functools
import os
import sys
from collections.abc import Callable
from typing import Any

from reitos.contexts import errors, frames, serialize
from reitos.contexts.backend import Settings
from reitos.contexts.local import LocalBackend, Reply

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
    """Holds the files of a version open, so that workers can load it even after it has been pruned."""

    def __init__(self, version: int | str) -> None:
        keeper = getattr(sys.modules.get("reitos.state.kernel"), "keeper", None)
        if keeper is None:
            raise RuntimeError("version= needs a notebook that REITOS saves; in a script, pass a function")
        from reitos.state.channel import Closed
        from reitos.state.checkout import settled
        from reitos.state.link import Refusal

        try:
            if str(version).startswith("head"):  # the previous cell's save may still be on its way
                settled(keeper)
            answer, self._files = keeper.ask("checkout", version=str(version), here=None)
        except (Refusal, Closed) as error:
            raise errors.SetupError(f"cannot load version {version}: {error}") from None
        self.identity = answer["version"], answer["started"]

    def __enter__(self) -> SavedVersion:
        return self

    def __exit__(self, *_: object) -> None:
        while self._files:
            os.close(self._files.pop())

    def local_setup(self, setup: Setup) -> Callable[[], Any]:
        """Workers map the store's files, so they share the memory of large arrays."""
        paths = [f"/proc/{os.getpid()}/fd/{number}" for number in self._files]
        return functools.partial(_load_files, paths, _pickle_setup(setup))

    def portable_setup(self, setup: Setup, settings: Settings) -> Callable[[], Any]:
        """For other hosts: a temporary worker turns the version into one self-contained image."""
        loader = serialize.dump(self.local_setup(None), "the version")
        backend = LocalBackend(dataclasses.replace(settings, setup=loader, workers=1, gpus=0, timeout=None))
        try:
            backend.submit(serialize.dump_function(_export_image, is_raw=True), b"", reply := Reply())
            kind, value, payload = reply.wait()
        finally:
            backend.close()
        if kind != frames.RESULT:
            raise errors.decode(payload) if kind == frames.ERROR else errors.decode_failure(value, payload)
        return functools.partial(_load_image, payload, [], _pickle_setup(setup))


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
    from reitos.state.restored import missing_of

    variables = vars(sys.modules["__main__"])
    notebook = NotebookState(variables, missing_of(state.load(image, variables, packs=packs)))
    function = serialize.load(setup, "the set-up function")
    return notebook if function is None else function(notebook)


def _export_image(notebook: NotebookState, _: bytes) -> bytes:
    from reitos import state

    with open(os.memfd_create("reitos-version"), "rb") as file:
        state.save(vars(notebook), file.fileno())
        file.seek(0)
        return file.read()
