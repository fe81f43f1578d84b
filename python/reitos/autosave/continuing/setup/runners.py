"""Runs a script or cells in a scratch process, with their top-level code compiled by a LoopStop."""

from __future__ import annotations

import ast
import builtins
import importlib.util
import io
import linecache
import os
import sys
from typing import Any

from reitos import random_generators
from reitos.autosave.continuing.setup.loop_stop import LoopStop
from reitos.autosave.continuing.setup.program import CellProgram, ScriptProgram
from reitos.patches.patching import Patch
from reitos.resources import known_keys
from reitos.state.common import names
from reitos.state.frames import definitions
from reitos.state.restoring import image_loader

# They install packages, start programs, or talk to a server or the user.
SKIPPED_MAGICS = {"pip", "uv", "conda", "mamba", "micromamba", "reitos", "tensorboard", "bash", "sh", "script",
                  "timeit", "debug", "pdb", "pinfo", "pinfo2", "wandb"}

SHELL = Patch("shell.system, run_line_magic, run_cell_magic, safe_execfile",
              "Only while a set-up runs again: skips commands, and follows the code under %%time and %run.")


def _run_file(text: str, path: str, namespace: dict[str, Any], follower: LoopStop) -> None:
    linecache.cache[path] = len(text), None, io.StringIO(text).readlines(), path
    exec(follower.compile(ast.parse(text, path), path), namespace)  # noqa: S102


def run_script(program: ScriptProgram, follower: LoopStop) -> None:
    """Runs the script as this process's main module."""
    namespace = vars(sys.modules["__main__"])
    for name in [name for name in namespace if not name.startswith("__")]:
        del namespace[name]
    namespace.update(__file__=program.path, __builtins__=builtins)
    sys.argv[:] = program.argv
    names.script_sources[:] = "", program.text
    if not program.module:
        sys.path.insert(0, os.path.dirname(os.path.realpath(program.path)))
    else:
        sys.path.insert(0, os.getcwd())
        package = program.module.rpartition(".")[0]
        namespace.update(__spec__=importlib.util.spec_from_file_location(program.module, program.path),
                         __package__=package)
        if package:
            importlib.import_module(package)
    follower.is_following = True
    follower.start()
    _run_file(program.text, program.path, namespace, follower)


class CellRunner:
    """Loads `image` into the shell of a kernel that serves no requests, and runs cells there."""

    def __init__(self, shell: Any, image: list[int], follower: LoopStop) -> None:
        self._follower = follower
        self._shell = shell
        self._run_line_magic = shell.run_line_magic
        self._run_cell_magic = shell.run_cell_magic
        SHELL.replace(shell, "system", lambda command: os.system(shell.var_expand(command, depth=1)))
        SHELL.replace(shell, "run_line_magic", self._on_line_magic)
        SHELL.replace(shell, "run_cell_magic", self._on_cell_magic)
        SHELL.replace(shell, "safe_execfile", self._on_file)
        if image:
            image_loader.load(image[0], shell.user_ns, shell, [], packs=image[1:])

    def run(self, program: CellProgram) -> None:
        self._follower.start()
        for number, cell in enumerate(program.cells, 1):
            for module, state in cell.generators.items():
                random_generators.GENERATORS[module].restore(state)
            self._follower.is_following = number == len(program.cells)
            try:
                with self._shell.builtin_trap:
                    self._run_source(cell.source)
            except Exception:
                if not cell.may_fail:
                    raise

    def _run_source(self, source: str) -> None:
        shell = self._shell
        text = shell.transform_cell(known_keys.require(source))
        definitions.add_source(text)
        path = shell.compile.cache(text, 0, raw_code=source)
        tree = shell.transform_ast(ast.parse(text, path))
        shell.compile(tree, path, "exec")  # remembers `from __future__` imports for later cells
        exec(self._follower.compile(tree, path, shell.compile.flags), shell.user_ns)  # noqa: S102

    def _on_line_magic(self, name: str, line: str, _stack_depth: int = 1) -> object:
        if name in SKIPPED_MAGICS:
            return None
        if name == "time" and self._follower.expects_top_level():
            self._run_source(line)
            return None
        return self._run_line_magic(name, line, _stack_depth + 1)

    def _on_cell_magic(self, name: str, line: str, cell: str) -> object:
        if name in SKIPPED_MAGICS:
            return None
        if name in ("time", "capture"):
            self._run_source(cell)
            return None
        return self._run_cell_magic(name, line, cell)

    def _on_file(self, path: str, namespace: dict[str, Any], *_: object, **options: object) -> None:
        """Runs the script of a `%run`."""
        path = os.path.abspath(os.path.expanduser(path))
        with open(path, "rb") as file:
            text = importlib.util.decode_source(file.read())
        sys.path.insert(0, os.path.dirname(path))
        try:
            _run_file(text, path, namespace, self._follower)
        except SystemExit as error:
            if error.code:
                raise
