"""Settings inside native libraries, which cannot be read. A restore repeats the statements that made them.

    rdDepictor.SetPreferCoordGen(True)
    IPythonConsole.drawOptions.addStereoAnnotation = True

settings.py decides which statements of a cell are recorded, once they have run. Earlier releases also recorded
calls that nothing marks as settings. Those stay in the log, and each restore names them instead.
"""

from __future__ import annotations

import ast
import re
import sys
import types
from dataclasses import dataclass, field
from typing import Any

from reitos.analysis.names import is_top_level
from reitos.analysis.source import parse_cell
from reitos.state.common.mark import import_module
from reitos.state.common.reflection import find
from reitos.state.process import settings
from reitos.state.process.settings import Statement, target_of
from reitos.wording.messages import message

CANDIDATE = re.compile(r"(^|; *)[^\W\d]\w*((\.\w+)*\(|(\.\w+)+ *=)", re.M)  # spares most cells a parse


@dataclass
class Log:
    statements: list[Statement] = field(default_factory=list)  # in effect in this process, in order
    pending: list[ast.stmt] = field(default_factory=list)  # of the running cell, not examined yet
    namespace: dict[str, Any] = field(default_factory=dict)
    cell: int = 0


log = Log()


# ---- following cells ----


def begin_cell(code: str, namespace: dict[str, Any], cell: int) -> None:
    log.namespace, log.cell = namespace, cell
    log.pending = parse_cell(code).body[:] if CANDIDATE.search(code) else []


def advance(line: float, has_result: bool = False) -> None:
    """Examines the statements that end before `line`. `has_result`: the cell's last one has shown a value."""
    while log.pending and (log.pending[0].end_lineno or line) < line:
        node = log.pending.pop(0)
        settings.classify(node, log.namespace, log.cell, has_result and not log.pending, log.statements)


def is_cell(frame: types.FrameType) -> bool:
    return frame.f_globals is log.namespace and is_top_level(frame.f_code)


def end_cell(result: Any) -> None:
    if result is not None and result.success:
        advance(float("inf"), result.result is not None)
    elif result is not None:
        traceback = getattr(result.error_in_exec, "__traceback__", None)
        while traceback and not is_cell(traceback.tb_frame):
            traceback = traceback.tb_next
        advance(traceback.tb_lineno if traceback else 0)
    log.pending = []


def catch_up() -> None:
    """For a save inside a cell."""
    frame: types.FrameType | None = sys._getframe() if log.pending else None
    line = 0
    while frame:
        line = frame.f_lineno if is_cell(frame) else line
        frame = frame.f_back
    advance(line)


# ---- the part `native_settings` of the ambient state ----


def capture_native_settings() -> list[Statement] | None:
    return log.statements[:] or None


def restore_native_settings(statements: list[Statement]) -> str | None:
    """In a process that has run cells, a setting that the saved state does not mention stays in effect."""
    if statements == log.statements:
        return None
    mentioned, failed = set(map(target_of, statements)), []
    log.statements = [statement for statement in log.statements if target_of(statement) not in mentioned]
    for source, roots in statements:
        try:
            names = {name: find(module, path) if path else library
                     for name, (module, path) in roots.items() for library in [import_module(module)]}
            if settings.is_marked((source, roots)):  # after the import, which loads the library's adapter
                exec(source, {"__name__": __name__, **names})
            else:
                failed.append(f"{source} (not repeated, since it may be an action)")
        except Exception as e:  # noqa: BLE001 - the library may have changed
            failed.append(f"{source} ({type(e).__name__}: {e})")
        log.statements.append((source, roots))
    return message("library-settings-lost", settings=", ".join(failed)) if failed else None
