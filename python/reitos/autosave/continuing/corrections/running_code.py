"""Corrects the top-level frames of a position: the cell, the bodies of its magics, and a script under %run.

A cell that starts with `%%time` has two such frames, or *levels*: the cell, which waits in the call of the
magic, and the magic's body. Each level has a *point*, at which it stopped, and a *shape*, which shows whether
its old text still parses as it did when it was saved. This file parses the old and new text of each level, and
units.py moves the point from one to the other.
"""

from __future__ import annotations

import ast
import importlib.util
import linecache
import os
import zlib
from collections.abc import Callable
from dataclasses import dataclass

from reitos.autosave.continuing.corrections.draft import Draft
from reitos.autosave.continuing.corrections.units import Correction, Unit
from reitos.autosave.frames.cell_code import shape_of
from reitos.autosave.frames.position import SavedTopLevel
from reitos.autosave.frames.run_magic import SavedScript, read_script
from reitos.state.common.host import Host
from reitos.state.frames import NotResumable, definitions
from reitos.state.frames.syntax import Body, Point
from reitos.wording.messages import message


@dataclass
class ParsedScript:
    """The saved and the present version of a running script."""

    old: Unit
    new: Unit
    saved: SavedScript  # with the present text and checksum


def _magic_body(unit: Unit, point: Point) -> str:
    """Returns the last argument of the magic's call at `point`: a cell magic's body, or else its line."""
    call = Body(unit.tree.body).paths[point[1]][-1]
    assert isinstance(call, ast.Call)
    return str(getattr(call.args[-1], "value", ""))


def _magic_name(unit: Unit, point: Point) -> object:
    """Returns the name of the magic that is called at `point`, such as "time"."""
    call = Body(unit.tree.body).paths[point[1]][-1]
    assert isinstance(call, ast.Call)
    return getattr(call.args[0], "value", None)


class RunningCode:
    """Parses and corrects top-level code.

    transform(tree) applies the host's own transformers of syntax trees.
    """

    def __init__(self, host: Host, transform: Callable[[ast.Module], ast.Module], draft: Draft) -> None:
        self._host = host
        self._transform = transform
        self._draft = draft

    def parse_cell(self, source: str, is_about_to_run: bool = False) -> Unit:
        """Parses and compiles a cell as the host would. Raises NotResumable for invalid code.

        With `is_about_to_run`, its functions get the cell's file name, under which tracebacks find their
        source.
        """
        host = self._host
        if host.is_script:
            path = host.namespace["__file__"]
            return Unit.parse(source, path, f" in {os.path.basename(path)}")
        try:
            text = host.to_python(source)
        except SyntaxError as error:
            raise NotResumable(message("running-code-syntax-error", line=error.lineno,
                                       why=error.msg)) from error
        definitions.add_source(text)
        file = "<cell>"
        if is_about_to_run:
            file = host.register_source(text, source)
        flags = host.compiler_flags()
        return Unit.parse(text, file, "", flags, self._transform)

    def _parse_script(self, script: SavedScript) -> ParsedScript:
        """Parses both versions of a script. Raises NotResumable if it changed and its text was not saved."""
        path = script["path"]
        data = read_script(script)
        if zlib.crc32(data) != script["sum"] and "text" not in script:
            raise NotResumable(message("script-changed", path=path))
        linecache.checkcache(path)
        where = f" of {os.path.basename(path)}"
        new = Unit.parse(data, path, where)
        text = importlib.util.decode_source(data)
        old = Unit.parse(script.get("text", text), path, where)
        return ParsedScript(old, new, {**script, "sum": zlib.crc32(data), "text": text})

    def correct(self, top_levels: list[SavedTopLevel], old_source: str, source: str) -> list[SavedTopLevel]:
        """Returns the levels, from the outermost, with their points in the new code. Raises NotResumable.

        `old_source` and `source` are the saved and the present text of the cell.
        """
        corrected: list[SavedTopLevel] = []
        namespace = self._host.namespace
        # A plan lays out its table before a host chooses the wording.
        label: str = "the script" if self._host.is_script else message("whole-cell")
        where = ""
        for index, level in enumerate(top_levels):
            result: SavedTopLevel = {**level}
            if "script" in level:
                script = self._parse_script(level["script"])
                old = script.old
                new = script.new
                result["script"] = script.saved
                namespace = level["script"]["owner"].__globals__
                label = os.path.basename(level["script"]["path"])
                where = f" of {label}"
            else:
                old = self.parse_cell(old_source)
                new = self.parse_cell(source, is_about_to_run=index == 0)
            if shape_of(Body(old.tree.body)) != level["shape"]:
                raise NotResumable(message("compiled-differently"))
            is_magic = index + 1 < len(top_levels)  # every level but the last waits for a magic
            correction = Correction(old, new, namespace, where, self._draft)
            point = correction.continue_at(level["point"], level["stack"], label, is_magic)
            result["point"] = point
            result["shape"] = shape_of(Body(new.tree.body))
            corrected.append(result)
            if is_magic:
                old_source = _magic_body(old, level["point"])
                source = _magic_body(new, point)
                runs_other = "script" in top_levels[index + 1] and old_source != source
                if _magic_name(old, level["point"]) != _magic_name(new, point) or runs_other:
                    raise NotResumable(message("magic-line-changed"))
        return corrected
