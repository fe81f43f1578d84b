"""What the engine knows of the process that it runs in: a notebook kernel, a script or a guest kernel.

The implementations are kernel/kernel_host.py, script/running/host.py and guest/host.py. To the engine, a script
is one long cell. Methods are for the main thread, except where noted.
"""

from __future__ import annotations

import ast
import os
import signal
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from types import CodeType
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

if TYPE_CHECKING:
    import asyncio

    from reitos.state.common.notices import Notice

Request = dict[str, Any]  # a message of the Jupyter protocol
RunCommand = Callable[[str], int]  # runs a line in the system's shell, and returns its exit code


class Timer(Protocol):
    """A thread that keeps time while the main thread runs the user's code. Callbacks must not block it."""

    def call_soon(self, function: Callable[..., object], *args: object) -> None:
        """Runs a function or a coroutine function on the timer's thread. Any thread may call it."""

    def schedule(self, function: Callable[[], object]) -> None:
        """Runs a function on the timer's thread, after any output that waits there. Any thread may call it."""

    def call_later(self, seconds: float, function: Callable[..., object], *args: object) -> None:
        """Runs a function after a delay. Only the timer's thread may call it."""

    def add_reader(self, fd: int, on_readable: Callable[[], object]) -> None:
        """Calls on_readable() whenever `fd` has input. Only the timer's thread may call it."""

    def remove_reader(self, fd: int) -> None:
        """Undoes add_reader(). Only the timer's thread may call it."""


@dataclass
class CellInfo:
    """What the engine reads about a starting cell. A kernel passes IPython's record, which has these fields."""

    raw_cell: str
    store_history: bool = True
    cell_id: str | None = None


class CompilationHooks(NamedTuple):
    """The engine's part in compiling a cell."""

    on_tree: Callable[[ast.Module], ast.Module]  # returns the tree to compile
    on_code: Callable[[ast.AST, CodeType], CodeType]  # returns the code to run
    on_copy: Callable[[CodeType, CodeType], None]  # the first code runs in place of the second


def die_of_sigterm() -> None:
    """Ends the process. The first SIGTERM has restored the signal's default action."""
    os.kill(os.getpid(), signal.SIGTERM)


class Host(ABC):
    """The engine's view of where it runs."""

    is_script = False  # there are no earlier or later cells, and nobody can type a magic
    is_guest = False  # another program has started the kernel, so it has no shim
    ipython: Any = None  # the shell, if any, whose history, magics and hooks are part of the saved state
    execution_count: int

    def __init__(self, loop: asyncio.AbstractEventLoop, timer: Timer, exit_process: Callable[[], None]) -> None:
        self.loop = loop  # runs on the main thread between cells
        self.timer = timer
        self.exit_process = exit_process  # follows the save that SIGTERM causes, on either thread

    @property
    @abstractmethod
    def namespace(self) -> dict[str, Any]:
        """The user's global variables."""

    # ---- compilation ----

    @abstractmethod
    def to_python(self, source: str) -> str:
        """Returns the source of a cell with its magics translated to Python. May raise SyntaxError."""

    @abstractmethod
    def transform_tree(self, tree: ast.Module) -> ast.Module:
        """Applies the user's transformers of syntax trees, without the engine's hook."""

    @abstractmethod
    def compiler_flags(self) -> int:
        """Returns the flags that compile() needs for a cell, beyond those that its own source sets."""

    @abstractmethod
    def register_source(self, python: str, source: str) -> str:
        """Returns the file name under which tracebacks find the cell that is about to run."""

    @abstractmethod
    def is_builtin_magic(self, name: str, kind: str) -> bool:
        """Returns whether a magic is IPython's own. `kind` is "line" or "cell"."""

    @abstractmethod
    def observe_compilation(self, hooks: CompilationHooks) -> None:
        """Passes later cells through the hooks. Call it once."""

    @abstractmethod
    def can_observe(self, info: CellInfo) -> bool:
        """Returns whether the starting cell will pass through the hooks."""

    @abstractmethod
    def intercept_commands(self, run: RunCommand) -> RunCommand | None:
        """Makes `!command` call run(). Returns the function that it replaces, or None if there is none."""

    # ---- output and notices ----

    @abstractmethod
    def request(self) -> Request:
        """Returns the request that is executing, which is empty in a script."""

    @abstractmethod
    def await_output(self, seconds: float) -> None:
        """Lets other threads send the last reply and output. Waits at most `seconds` for each."""

    @abstractmethod
    def filter_displays(self, hook: Callable[..., object]) -> Callable[[], None]:
        """Passes each display message through hook(). Returns a function that removes the hook."""

    @abstractmethod
    def show(self, notice: Notice) -> None:
        """Shows a notice in the current cell. `notice.text` is the sender's own object, with its code."""

    @abstractmethod
    def show_in(self, request: Request, notice: Notice, metadata: dict[str, Any] | None = None) -> None:
        """Adds a notice to the output of a request, which may have finished. Any thread may call it."""

    def update_in(self, request: Request, notice: Notice) -> None:
        """Replaces the notice that has the same `display_id`. Only a kernel can. Any thread may call it."""
        raise NotImplementedError
