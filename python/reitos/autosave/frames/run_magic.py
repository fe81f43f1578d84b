"""Lets a cell continue inside the script of a `%run FILE.py`.

The script's top-level code counts as the body of a magic, as under %%time, but has its own globals. They are
saved with the position. On continuing, the cell calls the magic again, which then runs the rest of the script
in the restored globals.
"""

from __future__ import annotations

import ast
import contextlib
import importlib.util
import os
import sys
import types
import warnings
import zlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, TypedDict

from reitos.autosave import NotResumable
from reitos.autosave.frames.call_stack import Level
from reitos.patches.patching import Patch
from reitos.state.frames import definitions, frame_reader
from reitos.wording.messages import message

MAGICS_MODULE = "IPython.core.magics.execution"

RUN = Patch("shell.safe_execfile, shell.compile", "Lets a script under %run take savepoints.")


class ScriptText(TypedDict, total=False):
    text: str  # for corrections; older savepoints lack it


class SavedScript(ScriptText):
    path: str
    sum: int
    owner: types.FunctionType  # has the script's globals, which its other functions share
    plot_settings: dict[str, Any]  # see _plot_settings(); older savepoints lack it


def read_script(script: SavedScript) -> bytes:
    """Returns the present contents of a running script's file. Raises NotResumable."""
    try:
        with open(script["path"], "rb") as file:
            return file.read()
    except OSError as error:
        raise NotResumable(message("script-unreadable", path=script["path"], why=error.strerror)) from error


@dataclass
class Running:
    data: bytes
    argv: list[str]  # the notebook's, which the magic has replaced
    caller: types.FrameType  # of safe_execfile()


class MainModule:
    """A module cannot adopt an existing dict."""


_running: dict[str, Running] = {}  # by path, outermost first


def _read(path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read()


def _plot_settings(caller: types.FrameType) -> dict[str, Any]:
    """After %matplotlib, a script runs within rc_context(). This is the dict that its exit puts back."""
    if caller.f_code.co_name != "mpl_execfile":
        return {}
    definition, code_map = frame_reader.source_of(caller.f_code)
    manager = Level(caller, code_map, definition).stack().values[0].__self__
    settings: dict[str, Any] = manager.gen.gi_frame.f_locals["orig"]
    return settings


def capture(frame: types.FrameType) -> SavedScript | None:
    """None unless it is a script's top-level code."""
    path = frame.f_code.co_filename
    if path not in _running:
        return None
    owner, data = types.FunctionType(compile("", path, "exec"), frame.f_globals), _running[path].data
    return {"path": path, "sum": zlib.crc32(data), "text": importlib.util.decode_source(data), "owner": owner,
            "plot_settings": _plot_settings(_running[path].caller)}


@contextlib.contextmanager
def as_outside_scripts(own_main: types.ModuleType) -> Iterator[None]:
    """For a save. Its state is loaded before the magic runs, and the magic puts back what it finds.

    `own_main` is the module of the cell's variables. The magic, and runpy too, give its name to their script.
    """
    main, argv = sys.modules["__main__"], sys.argv
    sys.modules["__main__"] = own_main
    if outermost := next(iter(_running.values()), None):
        sys.argv = outermost.argv
    try:
        yield
    finally:
        sys.modules["__main__"], sys.argv = main, argv


class RunMagic:
    """Wraps the shell's safe_execfile(). For the main thread, if is_wanted() says so.

    next_script(): the saved script that the cell is about to re-enter, if any. transform() and on_compiled()
    are those through which the cell's own code passes.
    """

    def __init__(self, shell: Any, is_wanted: Callable[[], bool], next_script: Callable[[], SavedScript | None],
                 transform: Callable[[ast.Module], ast.Module],
                 on_compiled: Callable[[ast.AST, types.CodeType], types.CodeType]) -> None:
        self._shell, self._is_wanted, self._next_script = shell, is_wanted, next_script
        self._transform, self._on_compiled = transform, on_compiled
        self._execute = shell.safe_execfile
        RUN.replace(shell, "safe_execfile", self._on_execute)

    def _on_execute(self, name: str, *namespaces: dict[str, Any], **options: Any) -> None:
        magic = caller = sys._getframe(1)
        while magic.f_back and magic.f_back.f_globals.get("__name__") == MAGICS_MODULE:
            magic = magic.f_back
        if not self._is_wanted() or magic.f_code.co_name != "run" or "save_argv" not in magic.f_locals:
            self._execute(name, *namespaces, **options)
            return
        path, saved = os.path.realpath(os.path.expanduser(name)), self._next_script()
        if saved and saved["path"] != path:
            raise NotResumable(message("run-names-other-script", path=path, saved=saved["path"]))
        try:
            data = _read(path)
            with warnings.catch_warnings():
                warnings.simplefilter("ignore")  # _compile() shows them
                whole = compile(ast.parse(data, path), path, "exec", dont_inherit=True)
        except (OSError, SyntaxError, ValueError, RecursionError):  # IPython reports it, or copes
            self._execute(name, *namespaces, **options)
            return
        if saved:
            _plot_settings(caller).update(saved.get("plot_settings", {}))
        _running[path] = Running(data, magic.f_locals["save_argv"], caller)
        try:
            with self._globals(namespaces[0], saved) as namespace, self._compiling(data, whole, bool(saved)):
                self._execute(path, namespace, namespace, **{**options, "shell_futures": True})
        finally:
            _running.pop(path, None)

    @contextlib.contextmanager
    def _globals(self, fresh: dict[str, Any], saved: SavedScript | None) -> Iterator[dict[str, Any]]:
        restored = saved["owner"].__globals__ if saved else fresh
        if restored is fresh:  # also under `%run -i`
            yield fresh
            return
        module: Any = MainModule()
        module.__dict__ = restored
        sys.modules[fresh["__name__"]] = module  # the magic puts the earlier one back
        try:
            yield restored
        finally:
            fresh.update(restored)  # from which the magic copies the variables to the notebook

    @contextlib.contextmanager
    def _compiling(self, data: bytes, whole: types.CodeType, continues: bool) -> Iterator[None]:
        """With `shell_futures`, IPython passes the file to the shell's compiler."""
        shell, compiler = self._shell, self._shell.compile

        def compile_script(*_: object) -> types.CodeType:
            shell.compile = compiler
            tree = self._transform(ast.parse(data, whole.co_filename))
            if continues:
                return self._on_compiled(tree, definitions.compile_quietly(tree, whole))
            return self._on_compiled(tree, compile(tree, whole.co_filename, "exec", dont_inherit=True))

        RUN.replace(shell, "compile", compile_script)
        try:
            yield
        finally:
            shell.compile = compiler
