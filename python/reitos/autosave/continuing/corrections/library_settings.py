"""Finds new lines above the saved place that configure a library, and runs them when the cell continues.

    ImageFile.LOAD_TRUNCATED_IMAGES = True
    torch.multiprocessing.set_sharing_strategy("file_system")

No variable shows their effect, so comparing two runs of the set-up would miss it. A line qualifies only if it
consists of libraries' names and literals, which makes it independent of the program's state.
"""

from __future__ import annotations

import ast
import re
import types
from dataclasses import dataclass
from typing import Any

from reitos.state.common.user_code import own_modules

SETTER = re.compile(r"set_\w+|setNumThreads|setrlimit|setrecursionlimit|use|switch_backend|filterwarnings"
                    r"|use_deterministic_algorithms|enable_\w+_sdp|seterr")
# These would rewind a generator, or concern objects and processes that exist already.
TOO_LATE = re.compile(r"seed|state|set_default_|start_method|interop|set_device|policy|floatx|determinism")


@dataclass
class LibrarySetting:
    statement: ast.Assign | ast.Expr
    modules: dict[str, Any]  # by the names that it uses

    def apply(self) -> None:
        exec(compile(ast.Module([self.statement], []), "<correction>", "exec"), self.modules)  # noqa: S102


def _has_form(statement: ast.Assign | ast.Expr) -> bool:
    calls = [node for node in ast.walk(statement) if isinstance(node, ast.Call)]
    if isinstance(statement, ast.Assign):
        return not calls and all(isinstance(each, (ast.Attribute, ast.Subscript)) for each in statement.targets)
    if calls != [statement.value]:
        return False
    name = getattr(calls[0].func, "attr", "")
    return bool(SETTER.fullmatch(name)) and not TOO_LATE.search(name)


def find(statement: ast.AST, namespace: dict[str, Any]) -> LibrarySetting | None:
    """Returns the setting that a statement with these globals makes, or None if it does something else."""
    if not isinstance(statement, (ast.Assign, ast.Expr)) or not _has_form(statement):
        return None
    names = {node.id for node in ast.walk(statement) if isinstance(node, ast.Name)}
    modules = {name: namespace.get(name) for name in names}
    for module in modules.values():
        if not isinstance(module, types.ModuleType) or module.__name__ in own_modules:
            return None
    return LibrarySetting(statement, modules)
