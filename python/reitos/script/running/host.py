"""The Host of a script. state/common/host.py describes its methods.

The main thread runs the script and no event loop, so the store's answers are read at each savepoint. One
other thread keeps time.
"""

from __future__ import annotations

import _thread
import ast
import asyncio
import contextlib
import errno
import inspect
import signal
from collections.abc import Callable
from types import CodeType
from typing import Any, cast

from reitos.state.common.event_loop import MainThread
from reitos.state.common.host import CellInfo, CompilationHooks, Host, Request, RunCommand
from reitos.state.common.notices import Notice


class OwnLoop(asyncio.SelectorEventLoop):
    """finalizers.py tells our objects from those of libraries by their class."""

    def __del__(self) -> None:
        """Closes nothing. The loop stops only if its descriptors are gone, or have become the script's."""


class TimerThread:
    """A Timer with a thread of its own, which the threading module does not list.

    The thread calls on_closed() and exits if native code has closed its descriptors.
    """

    def __init__(self, on_closed: Callable[[], None] = lambda: None) -> None:
        self._on_closed = on_closed
        self._loop = OwnLoop()
        self._loop.set_exception_handler(self._on_error)
        self._tasks: list[asyncio.Task[None]] = []
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # they are the script's
        try:
            _thread.start_new_thread(self._run, ())
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _run(self) -> None:
        """Runs the loop. state/idling/activity.py recognizes our threads by their outermost function."""
        with contextlib.suppress(OSError):  # the selector's descriptor has been closed
            self._loop.run_forever()
        self._on_closed()

    @staticmethod
    def _on_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Stops the loop if a descriptor was closed, or reused, after the selector had found it readable."""
        if getattr(context.get("exception"), "errno", None) in (errno.EBADF, errno.ENOTSOCK):
            loop.stop()
        else:
            loop.default_exception_handler(context)

    def call_soon(self, function: Callable[..., object], *args: object) -> None:
        def call() -> None:
            if inspect.iscoroutine(result := function(*args)):
                self._tasks.append(self._loop.create_task(result))

        self._loop.call_soon_threadsafe(call)

    def schedule(self, function: Callable[[], object]) -> None:
        self.call_soon(function)

    def call_later(self, seconds: float, function: Callable[..., object], *args: object) -> None:
        self._loop.call_later(seconds, function, *args)

    def add_reader(self, fd: int, on_readable: Callable[[], object]) -> None:
        self._loop.add_reader(fd, on_readable)

    def remove_reader(self, fd: int) -> None:
        self._loop.remove_reader(fd)


class ScriptHost(Host):
    """show() gets each notice."""

    is_script = True

    def __init__(self, namespace: dict[str, Any], show: Callable[[Notice], None],
                 exit_process: Callable[[], None], on_closed: Callable[[], None]) -> None:
        super().__init__(cast(asyncio.AbstractEventLoop, MainThread()), TimerThread(on_closed), exit_process)
        self.execution_count = 1
        self._namespace = namespace
        self._show = show
        self._hooks: CompilationHooks | None = None

    @property
    def namespace(self) -> dict[str, Any]:
        return self._namespace

    # ---- compilation ----

    def parse(self, text: str, path: str) -> ast.Module:
        """Returns the tree of the script, or of its remainder if it continues."""
        assert self._hooks is not None
        return self._hooks.on_tree(ast.parse(text, path))

    def compile(self, tree: ast.Module, path: str, flags: int) -> CodeType:
        """Returns the code to run for a tree from parse()."""
        assert self._hooks is not None
        return self._hooks.on_code(tree, compile(tree, path, "exec", flags, dont_inherit=True))

    def to_python(self, source: str) -> str:
        return source

    def transform_tree(self, tree: ast.Module) -> ast.Module:
        return tree

    def compiler_flags(self) -> int:
        return 0

    def register_source(self, python: str, source: str) -> str:
        return str(self._namespace["__file__"])

    def is_builtin_magic(self, name: str, kind: str) -> bool:
        return False

    def observe_compilation(self, hooks: CompilationHooks) -> None:
        self._hooks = hooks

    def can_observe(self, info: CellInfo) -> bool:
        return True

    def intercept_commands(self, run: RunCommand) -> RunCommand | None:
        return None

    # ---- output and notices ----

    def request(self) -> Request:
        return {}

    def await_output(self, seconds: float) -> None:
        """Returns at once, because a script writes its output itself."""

    def filter_displays(self, hook: Callable[..., object]) -> Callable[[], None]:
        return lambda: None  # a script publishes no displays

    def show(self, notice: Notice) -> None:
        self._show(notice)

    def show_in(self, request: Request, notice: Notice, metadata: dict[str, Any] | None = None) -> None:
        self._show(notice)
