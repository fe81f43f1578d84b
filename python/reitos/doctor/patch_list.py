"""Lists the declared patches (reitos.patches) by reading the sources, so that no library has to be installed.

`reitos doctor --patches` runs this module. The manual's generator loads it without the rest of the package.
"""

from __future__ import annotations

import ast
import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

PACKAGE = Path(__file__).parents[1]


class Declaration(NamedTuple):
    adapter: str  # empty for REITOS itself
    target: str
    reason: str
    file: str  # relative to the package


def _literals(call: ast.Call, path: Path) -> list[str]:
    try:
        return [str(ast.literal_eval(argument)) for argument in call.args]
    except ValueError:
        raise ValueError(f"{path}:{call.lineno}: declare patches and adapters with plain strings") from None


def _read_file(path: Path, package: Path) -> Iterator[Declaration]:
    text = path.read_text(encoding="utf-8")
    if "Patch(" not in text and "adapter.patch(" not in text:
        return
    adapter, file = "", str(path.relative_to(package))
    for statement in ast.parse(text).body:
        if isinstance(statement, ast.ImportFrom) and any(name.name == "adapter" for name in statement.names):
            adapter = str(statement.module).rpartition(".")[2]  # an adapter's module has its package's name
        call = getattr(statement, "value", None)
        if not isinstance(call, ast.Call):
            continue
        function = ast.unparse(call.func)
        if function in ("Adapter", "BuiltIn"):
            adapter = _literals(call, path)[0]
        elif function == "adapter.patch":
            assert adapter, f"{path} uses an adapter that it has neither created nor imported"
            target, reason = _literals(call, path)
            yield Declaration(adapter, target, reason, file)
        elif function in ("Patch", "patching.Patch"):
            target, reason, *owner = _literals(call, path)
            yield Declaration("".join(owner), target, reason, file)


def read_declarations(packages: Iterable[Path] = (PACKAGE,)) -> list[Declaration]:
    """Returns REITOS's own patches by file, and then those of the adapters."""
    found: list[Declaration] = []
    for package in packages:
        for path in package.rglob("*.py"):
            found += _read_file(path, package)
    return sorted(found, key=lambda each: (each.adapter.lower(), each.file))


def main() -> None:
    """Prints one of the doctor's results for each patch."""
    from reitos import adapters

    disabled = adapters.disabled_packages()
    for each in read_declarations():
        status = "skipped" if each.adapter in disabled else "ok"
        print(json.dumps({"name": each.adapter or "reitos", "status": status,
                          "message": f"{each.target}: {each.reason}", "details": each._asdict()}))


if __name__ == "__main__":
    main()
