#!/usr/bin/env python3
"""Checks the message catalogue, its uses and the files that are generated from it; --write updates those.

messages/README.md describes the catalogue.
"""

import ast
import json
import re
import string
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import tomllib

FOLDER = Path("messages")
BANNER = "Generated from the folder messages by scripts/lint/messages.py --write. Do not edit."
SOURCES = {"kernel": "python/*.py", "shim": "src/*.[ch]", "extension": "web/*.ts*"}
COMPUTED_PREFIX = "ended-"  # a stop cause completes these codes
FIRST_SECTIONS = "Why a kernel stopped", "Unfinished cells", "Restoring and resuming", "Saving"
JARGON = re.compile(r"\b(daemon|durable|unverified|shim|zygote|spare|journal|lineage|chunk)s?\b", re.I)
INTRODUCTION = """# Messages

Search this page for the words of a message, or for its code. Point at a notice in a cell to see its code;
programs find it in the output's `metadata.reitos.code`. The wording may change between releases, but a code
keeps its meaning.

These lines have no code of their own:

- [Restored without NAME](saved-objects.md#parts-that-cannot-be-saved) and
  [Not restored exactly](saved-objects.md#library-objects), after a restore
- [Native types that are not known to be restored exactly](saved-objects.md#native-objects), in its details
- [Files returned to the savepoint](../guides/long-cell-files.md) and
  [Files NOT returned](continuing.md#changes-that-cannot-be-reversed), when a cell continues
- [The kernel cannot sleep](sleep.md#what-prevents-sleep), in `%reitos status`
- [Stale](../guides/repeat.md#stale-cells-in-a-live-notebook), below a cell
- [Received SIGTERM and Resuming inside cell](../guides/running-notebooks.md#resuming-a-run), from `reitos run`
- The texts in [JupyterLab's status bar](../guides/jupyterlab-extension.md#status-item)
"""


@dataclass
class Entry:
    code: str
    title: str
    shown_by: list[str]
    cause: str
    remedy: str
    text: str = ""
    example: str = ""

    @property
    def macro(self) -> str:
        return "MSG_" + self.code.upper().replace("-", "_")

    @property
    def fields(self) -> list[str]:
        return list(dict.fromkeys(name for _, name, _, _ in string.Formatter().parse(self.text) if name))

    def with_fields(self, pattern: str) -> str:
        """`pattern` replaces each field; \\1 is its name."""
        return re.sub(r"\{(\w+)[^}]*\}", pattern, self.text)


def read_entries() -> Iterator[Entry]:
    for path in sorted(FOLDER.glob("*.toml")):
        try:
            tables = tomllib.loads(path.read_text())
            title = tables.pop("title")
            yield from (Entry(code, title, **table) for code, table in tables.items())
        except (tomllib.TOMLDecodeError, KeyError, TypeError) as error:
            sys.exit(f"{path}: {error}; see {FOLDER}/README.md")


def internal_variables() -> str:
    lines = (FOLDER / "internal-variables.txt").read_text().splitlines()
    return json.dumps("^(" + "|".join(line for line in lines if line and line[0] != "#") + ")$")


def select(entries: list[Entry], program: str) -> list[Entry]:
    return sorted((entry for entry in entries if program in entry.shown_by), key=lambda entry: entry.code)


def generate_python(entries: list[Entry]) -> Iterator[str]:
    yield f'"""{BANNER}"""\n# ruff: noqa: E501\n\nINTERNAL_VARIABLES = {internal_variables()}\n\nTEXTS = {{'
    yield from (f'    "{e.code}": {json.dumps(e.text)},' for e in select(entries, "kernel") if e.text)
    yield "}"


def generate_c(entries: list[Entry]) -> Iterator[str]:
    yield f"/* {BANNER}\n * MSG_X is a code, and MSG_X_TEXT its text as a format for printf(). */"
    yield "#ifndef REITOS_BASE_MESSAGES_H\n#define REITOS_BASE_MESSAGES_H\n\n/* clang-format off */"
    yield f"#define INTERNAL_VARIABLES {internal_variables()}\n"
    for entry in select(entries, "shim"):
        yield f'#define {entry.macro} "{entry.code}"'
        if entry.text:
            text = re.sub(r"\{\w+:?([^}]*)\}", lambda m: "%" + (m[1] or "s"), entry.text.replace("%", "%%"))
            yield f"#define {entry.macro}_TEXT {json.dumps(text)}"
    yield "/* clang-format on */\n\n#endif"


def generate_typescript(entries: list[Entry]) -> Iterator[str]:
    yield f"/** {BANNER} */\nexport const TEXTS = {{"
    for entry in select(entries, "extension"):
        if text := entry.with_fields(r"{\1}"):
            yield f"  '{entry.code}': {json.dumps(text)},"
    yield "} as const;"


def generate_page(entries: list[Entry]) -> Iterator[str]:
    yield f"{INTRODUCTION}\n<!-- {BANNER} -->"
    for title in dict.fromkeys([*FIRST_SECTIONS, *(entry.title for entry in entries)]):
        yield f"\n## {title}\n\n| Code and message | Cause | Remedy |\n|---|---|---|"
        for entry in (entry for entry in entries if entry.title == title):
            text = re.sub(r"\{(\w+)\}", lambda m: m[1].upper(), entry.with_fields(r"{\1}")) or entry.example
            cells = f"`{entry.code}`\n{text}", entry.cause, entry.remedy
            yield "| " + " | ".join(cell.replace("|", "\\|").replace("\n", "<br>") for cell in cells) + " |"


GENERATED = {
    "python/reitos/state/common/catalogue.py": generate_python,
    "src/common/base/messages.h": generate_c,
    "web/common/catalogue.ts": generate_typescript,
    "docs/reference/messages.md": generate_page,
}


def read_sources(pattern: str) -> dict[str, str]:
    listed = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard", pattern], text=True)
    return {p: Path(p).read_text() for p in listed.splitlines() if p not in GENERATED and Path(p).is_file()}


def check_entries(entries: list[Entry]) -> Iterator[str]:
    sources = {program: "".join(read_sources(pattern).values()) for program, pattern in SOURCES.items()}
    for entry in entries:
        if sum(other.code == entry.code for other in entries) > 1:
            yield f"{entry.code}: the code is used twice"
        if not (entry.cause and entry.remedy and entry.shown_by) or bool(entry.text) == bool(entry.example):
            yield f"{entry.code}: needs shown_by, a cause, a remedy, and either a text or an example"
        if found := JARGON.search(entry.text + entry.example):
            yield f'{entry.code}: users do not know the word "{found[0]}"'
        spellings = f'"{entry.code}"', f"'{entry.code}'", entry.macro
        for program in entry.shown_by if not entry.code.startswith(COMPUTED_PREFIX) else ():
            if not any(spelling in sources.get(program, "") for spelling in spellings):
                yield f"{entry.code}: the {program} does not show it"


def check_python_calls(entries: list[Entry]) -> Iterator[str]:
    """The compilers check the calls in C and TypeScript."""
    known = {entry.code: entry for entry in select(entries, "kernel")}
    for path, source in read_sources(SOURCES["kernel"]).items():
        for node in ast.walk(ast.parse(source)) if "common.messages import" in source else ():
            match node:
                case ast.Call(ast.Name("message" | "coded" as function), [ast.Constant(str(code)), *_]):
                    entry = known.get(code)
                    if entry is None or (function == "message" and not entry.text):
                        yield f"{path}:{node.lineno}: the kernel has no message {code}"
                    elif function == "message" and {k.arg for k in node.keywords} != set(entry.fields):
                        yield f"{path}:{node.lineno}: {code} takes the fields {entry.fields}"


def main() -> int:
    entries = list(read_entries())
    problems = [*check_entries(entries), *check_python_calls(entries)]
    for name, generate in GENERATED.items():
        path, wanted = Path(name), "\n".join(generate(entries)) + "\n"
        if path.exists() and path.read_text() == wanted:
            continue
        if "--write" in sys.argv:
            path.write_text(wanted)
        else:
            problems.append(f"{path}: out of date; run scripts/lint/messages.py --write")
    for problem in problems:
        print(problem)
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
