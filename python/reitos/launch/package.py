"""Loads `reitos` into an environment where it is not installed, and attaches it to a kernel."""

from __future__ import annotations

import builtins
import contextlib
import importlib.util
import os
import sys
import traceback
from collections.abc import Callable
from types import ModuleType
from typing import Any

FOLDER = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
SCRIPT = os.path.join(FOLDER, "zygote.py")
OLDEST_PYTHON = 3, 10


class State:
    """The package, loaded ahead and out of sight until a kernel keeps its state."""

    def __init__(self) -> None:
        self.modules: dict[str, ModuleType] = {}
        self.attach: Callable[[Any, str, bool, int], str | None] | None = None
        self.why = ""  # it could not be loaded

    def load(self) -> None:
        if sys.version_info < OLDEST_PYTHON:
            self.why = f"REITOS needs Python 3.10 or later, and this is {sys.version.split()[0]}"
            return
        before = set(sys.modules)
        try:
            self.attach = self.load_package().attach
        except Exception as e:  # an interpreter that the extension was not built for, as a rule
            self.why = str(e) if isinstance(e, ImportError) else f"{type(e).__name__}: {e}"
        self.modules = {n: sys.modules.pop(n) for n in set(sys.modules) - before
                        if n.partition(".")[0] == "reitos"}
        # The package adds its finder again when a kernel attaches it.
        sys.meta_path[:] = [finder for finder in sys.meta_path if type(finder).__module__ not in self.modules]

    @staticmethod
    def load_package() -> ModuleType:
        """Not by way of sys.path, which is the user's."""
        spec = importlib.util.spec_from_file_location(
            "reitos", os.path.join(FOLDER, "__init__.py"), submodule_search_locations=[FOLDER])
        assert spec and spec.loader
        sys.modules["reitos"] = package = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(package)
        if importlib.util.find_spec("reitos._state") is None:
            package.__path__.append(build_extension(FOLDER))
        importlib.import_module("reitos._state")
        kernel = importlib.import_module("reitos.kernel.kernel")
        importlib.import_module("reitos.script.children.child_programs").install()
        return kernel

    def keep(self, app: Any, log: int) -> None:
        """`log`: descriptor of the kernel's log, taken. What the kernel starts is not to know of this."""
        path = os.environ.pop("REITOS_STATE", "")
        restore = os.environ.pop("REITOS_RESTORE", "") == "1"
        mark = os.environ.get("REITOS_BEGAN")
        if path:
            obstacle = self.join(app, path, restore, log)
            if obstacle is None:
                return
            if mark:
                report_obstacle(mark, obstacle)
        os.close(log)

    def join(self, app: Any, path: str, restore: bool, log: int) -> str | None:
        """Returns why the kernel cannot save its state, or None."""
        why = self.why
        if self.attach is not None:
            sys.modules.update(self.modules)
            expose_shell(app.shell)
            try:
                return self.attach(app, path, restore, log)
            except Exception as error:
                why = f"{type(error).__name__}: {error}"
                os.write(log, traceback.format_exc().encode("utf-8", "backslashreplace"))
        os.write(log, f"reitos: state is not saved: {why}\n".encode("utf-8", "backslashreplace"))
        app.shell.register_magic_function(
            lambda line: print(f"State is not saved in this kernel: {why}"), magic_name="reitos")
        return why


def report_obstacle(mark: str, obstacle: str) -> None:
    """Leaves the cause for the shim, which shows it in the first cell (src/kernels/shim/kernel_loss.c)."""
    # On a full disk the kernel must still start. Its log and `%reitos` have the cause too.
    with contextlib.suppress(OSError), open(mark + ".obstacle", "wb") as file:
        file.write(obstacle.rstrip(".").encode("utf-8", "backslashreplace"))


def expose_shell(shell: Any) -> None:
    """IPython provides this builtin only during a cell. Libraries that a restore imports look for it, too."""
    vars(builtins)["get_ipython"] = shell.get_ipython


def build_extension(folder: str) -> str:
    """For a Python that REITOS has brought none for, in another process. Returns the folder where it is."""
    path = os.environ.get("REITOS_STATE")
    if path and not os.path.exists(path):  # `reitos run` without a daemon: it would be built for nothing
        raise ImportError(f"no daemon is listening at {path}")
    r, w = os.pipe()
    words = [sys.executable, "-E", os.path.join(folder, "extension.py")]
    actions = [(os.POSIX_SPAWN_DUP2, w, 1), (os.POSIX_SPAWN_DUP2, w, 2), (os.POSIX_SPAWN_CLOSE, r)]
    pid = os.posix_spawn(sys.executable, words, os.environ, file_actions=actions)
    os.close(w)
    with open(r, encoding="utf-8", errors="replace") as f:
        said = f.read().strip()
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    if status:
        why = said or f"the build exited with status {status}"
        raise ImportError(f"cannot build the state extension for Python {sys.version.split()[0]}: {why}")
    return said.splitlines()[-1]  # after warnings
