"""The Host of a notebook kernel, built on IPython and ipykernel. state/common/host.py describes its methods."""

from __future__ import annotations
import __future__

import ast
import asyncio
import sys
import threading
from collections.abc import Callable
from types import CodeType
from typing import Any

from reitos.kernel.hosted_commands import HostedCommands
from reitos.patches.patching import Patch
from reitos.state.common.host import CompilationHooks, Host, Request, RunCommand, die_of_sigterm
from reitos.state.common.notices import Notice
from reitos.wording.details import set_aside

REPLY_PASSES = 4  # in ipykernel 7, a reply passes three times through the loop of the shell channel's thread

COMPILER = Patch("The class of shell.compile", "Maps a cell's compiled code to its statements.")
TREES = Patch("shell.transform_ast", "Keeps a cell's syntax tree, and replaces it when the cell continues.")
COMMANDS = Patch("ipykernel.zmqshell.system", "Lets the Python programs of a `!command` take savepoints.")
RENAMED_CODE = Patch("shell._update_code_co_name",
                     "Follows a cell's code to the renamed copy that IPython 7.34 runs, to find its loops.")
DISPLAYS = Patch("The display publisher's hooks",
                 "In a continued cell, an update creates a display that the cell lacks.")


def _pass_through(loop: Any, times: int, passed: threading.Event) -> None:
    """Sets the event once the loop has turned so many times."""
    if times:
        loop.add_callback(_pass_through, loop, times - 1, passed)
    else:
        passed.set()


class OutputThreadTimer:
    """A Timer on the thread with which ipykernel sends output."""

    def __init__(self, thread: Any) -> None:
        self._thread = thread

    def call_soon(self, function: Callable[..., object], *args: object) -> None:
        self._thread.io_loop.add_callback(function, *args)

    def schedule(self, function: Callable[[], object]) -> None:
        self._thread.schedule(function)

    def call_later(self, seconds: float, function: Callable[..., object], *args: object) -> None:
        self._thread.io_loop.call_later(seconds, function, *args)

    def add_reader(self, fd: int, on_readable: Callable[[], object]) -> None:
        loop = self._thread.io_loop
        loop.add_handler(fd, lambda fd, events: on_readable(), loop.READ)

    def remove_reader(self, fd: int) -> None:
        self._thread.io_loop.remove_handler(fd)


class KernelHost(Host):
    """`app` is ipykernel's initialized application."""

    def __init__(self, app: Any, loop: asyncio.AbstractEventLoop,
                 exit_process: Callable[[], None] = die_of_sigterm) -> None:
        super().__init__(loop, OutputThreadTimer(app.iopub_thread), exit_process)
        self.app = app
        self.ipython = app.shell
        self._publisher = app.shell.display_pub  # %%capture replaces the shell's for a while
        self._plain_transform: Callable[[ast.Module], ast.Module] = app.shell.transform_ast
        self._observed_compiler: object = None

    @property
    def namespace(self) -> dict[str, Any]:
        namespace: dict[str, Any] = self.ipython.user_ns
        return namespace

    @property
    def execution_count(self) -> int:
        return int(self.ipython.execution_count)

    @execution_count.setter
    def execution_count(self, count: int) -> None:
        self.ipython.execution_count = count

    # ---- compilation ----

    def to_python(self, source: str) -> str:
        return str(self.ipython.transform_cell(source))

    def transform_tree(self, tree: ast.Module) -> ast.Module:
        return self._plain_transform(tree)

    def compiler_flags(self) -> int:
        inherited: int = self.ipython.compile.flags & __future__.annotations.compiler_flag
        return ast.PyCF_ALLOW_TOP_LEVEL_AWAIT | inherited

    def register_source(self, python: str, source: str) -> str:
        return str(self.ipython.compile.cache(python, self.execution_count, raw_code=source))

    def is_builtin_magic(self, name: str, kind: str) -> bool:
        magic = self.ipython.find_magic(name, kind)
        return str(getattr(magic, "__module__", "")).startswith("IPython.")

    def observe_compilation(self, hooks: CompilationHooks) -> None:
        assert self._observed_compiler is None
        shell = self.ipython
        base = type(shell.compile)

        def compile_tree(this: object, tree: ast.AST, *args: object, **options: object) -> CodeType:
            return hooks.on_code(tree, base.__call__(this, tree, *args, **options))

        # Python looks __call__ up on the class, so this one compiler gets a class of its own.
        COMPILER.replace(shell.compile, "__class__", type(base.__name__, (base,), {}))
        COMPILER.replace(type(shell.compile), "__call__", compile_tree)
        self._observed_compiler = shell.compile
        self._plain_transform = shell.transform_ast  # a restored extension may have replaced it
        TREES.replace(shell, "transform_ast", lambda tree: hooks.on_tree(self._plain_transform(tree)))
        if hasattr(shell, "_update_code_co_name"):
            RENAMED_CODE.observe(shell, "_update_code_co_name", after=hooks.on_copy)

    def can_observe(self, info: Any) -> bool:
        if not info.shell_futures:  # IPython makes a new compiler for such a cell
            return False
        return self.ipython.compile is self._observed_compiler

    def intercept_commands(self, run: RunCommand) -> RunCommand | None:
        if getattr(self.ipython.system, "__module__", None) != "ipykernel.zmqshell":
            return HostedCommands(self.ipython, run)
        module = sys.modules.get("ipykernel.zmqshell")
        plain: RunCommand | None = getattr(module, "system", None)
        if plain is not None:
            COMMANDS.replace(module, "system", run)
        return plain

    # ---- output and notices ----

    def request(self) -> Request:
        request: Request = self.app.kernel.get_parent("shell")
        return request

    def await_output(self, seconds: float) -> None:
        sent = threading.Event()
        self.timer.schedule(sent.set)
        thread = getattr(self.app, "shell_channel_thread", None)
        if thread is not None:
            passed = threading.Event()
            _pass_through(thread.io_loop, REPLY_PASSES, passed)
            passed.wait(seconds)
        sent.wait(seconds)

    def filter_displays(self, hook: Callable[..., object]) -> Callable[[], None]:
        DISPLAYS.install(self._publisher.register_hook, hook)
        return lambda: self._publisher.unregister_hook(hook)

    def show(self, notice: Notice) -> None:
        kernel = self.app.kernel
        if set_aside(notice.text)[0]:
            kernel.send_response(kernel.iopub_socket, "display_data", notice.content())

    def show_in(self, request: Request, notice: Notice, metadata: dict[str, Any] | None = None) -> None:
        kernel = self.app.kernel
        if set_aside(notice.text)[0]:
            kernel.session.send(kernel.iopub_socket, "display_data", notice.content(), request,
                                metadata=metadata)

    def update_in(self, request: Request, notice: Notice) -> None:
        kernel = self.app.kernel
        kernel.session.send(kernel.iopub_socket, "update_display_data", notice.content(), request)
