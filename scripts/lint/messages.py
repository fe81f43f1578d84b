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
from dataclasses import dataclass, field
from pathlib import Path

import tomllib

FOLDER = Path("messages")
BANNER = "Generated from the folder messages by scripts/lint/messages.py --write. Do not edit."
SOURCES = {"kernel": "python/*.py", "shim": "src/*.[ch]", "extension": "web/*.ts*",
           "encoder": "python/reitos_state/*.c"}
COMPUTED_PREFIX = "ended-"  # a stop cause completes these codes
FIRST_SECTIONS = "Why a kernel stopped", "Unfinished cells", "Restoring and resuming", "Saving"
# Calls that must not be given a bare sentence.
NEED_CODES = "NotResumable", "Unprotected", "Unsaveable", "ReadFailed", "Refused", "GpuNeeded", "report"
FORK_SERVER = "python/reitos/launch/fork_server.py"  # its own Refused answers the shim, not a user
JARGON = re.compile(r"\b(daemon|durable|unverified|shim|zygote|spare|journal|lineage|chunk)s?\b", re.I)
HOSTS = "cell", "batch", "script", "cell_command"
APPLY_IN_CELL, APPLY_IN_SHELL = "run `%reitos continue --apply`", "add --apply to `reitos run`"
TERMS = {  # what each of HOSTS calls it
    r"\$cell\b": ("cell", "cell", "script", "script"),
    r"\$notebook\b": ("notebook", "notebook", "script", "script"),
    r"\$apply\b": (APPLY_IN_CELL, APPLY_IN_SHELL, APPLY_IN_SHELL, APPLY_IN_CELL),
}
# A text offers --apply, --as-saved or a command. These only quote what the user has set.
MAY_NAME_WORDS = {"rebuilding-chosen", "reserve-without-log", "unknown-continue-option"}
INTRODUCTION = """# Messages

Search this page for the words of a message, or for its code. Point at a notice in a cell to see its code.
The wording may change between releases, but a code keeps its meaning.
A *detail* asks nothing of you, and is not printed: `reitos runs show` and `%reitos details` list it.

Programs find the code in the output's `metadata.reitos.code`, and the values that are in capitals here in
`metadata.reitos.fields`. A value that is itself a message, as WHY often is, has its own `code`, `fields` and
`text`. A notice that consists of several messages lists them in `metadata.reitos.parts`.

These lines have no code of their own in the metadata, although this page lists some of them:

- The reason why a particular [object cannot be saved](saved-objects.md), or a particular
  [file cannot be returned](continuing.md#changes-that-cannot-be-reversed)
- [Native types that are not known to be restored exactly](saved-objects.md#native-objects), and the other
  details of a restore
- The lines of `%reitos status`, and errors of the operating system or the store that another message quotes
- [The kernel cannot sleep](gpu-sharing.md#what-prevents-sleep), in `%reitos status`
- [Stale](../tools/repeat.md#stale-cells-in-a-live-notebook), below a cell
- [Received SIGTERM and Resuming inside cell](../guides/scripts.md#notebooks-from-the-command-line), from
  `reitos run`
- The texts in [JupyterLab's status bar](../guides/notebooks.md#the-status-bar)
"""


def fields_of(text: str) -> list[str]:
    return list(dict.fromkeys(name for _, name, _, _ in string.Formatter().parse(text) if name))


@dataclass
class Entry:
    code: str
    title: str
    shown_by: list[str]
    remedy: str
    cause: str = ""
    introduction: str = ""  # of its section, whose texts then state their own causes
    hosts: dict[str, str] = field(default_factory=dict)  # texts that replace `text`
    text: str = ""
    example: str = ""
    is_detail: bool = False  # it is stored, and not printed

    @property
    def macro(self) -> str:
        return "MSG_" + self.code.upper().replace("-", "_")

    @property
    def fields(self) -> list[str]:
        return fields_of(self.text)

    def text_for(self, host: str) -> str:
        """Returns the text in the words of a host, with its fields still in braces."""
        text = self.text
        if host == "cell_command":
            text = self.hosts.get("script", text)
        text = self.hosts.get(host, text)
        for term, words in TERMS.items():
            text = re.sub(term, words[HOSTS.index(host)], text)
        return text

    def with_fields(self, pattern: str, host: str = "cell") -> str:
        """Returns the text with `pattern` in place of each field; \\1 is the field's name."""
        return re.sub(r"\{(\w+)[^}]*\}", pattern, self.text_for(host))


def read_entries() -> Iterator[Entry]:
    for path in sorted(FOLDER.glob("*.toml")):
        try:
            tables = tomllib.loads(path.read_text())
            title = tables.pop("title")
            shared = {key: tables.pop(key) for key in ("shown_by", "introduction") if key in tables}
            yield from (Entry(code, title, **(shared | table)) for code, table in tables.items())
        except (tomllib.TOMLDecodeError, KeyError, TypeError) as error:
            sys.exit(f"{path}: {error}; see {FOLDER}/README.md")


def internal_variables() -> str:
    lines = (FOLDER / "internal-variables.txt").read_text().splitlines()
    return json.dumps("^(" + "|".join(line for line in lines if line and line[0] != "#") + ")$")


def key_formats() -> list[list[str]]:
    lines = (FOLDER / "key-formats.txt").read_text().splitlines()
    formats = [line.split(" ", 1) for line in lines if line and line[0] != "#"]
    return [[name, pattern.replace("\\n\\r", "\n\r")] for name, pattern in formats]  # POSIX has no such escapes


def select(entries: list[Entry], program: str) -> list[Entry]:
    return sorted((entry for entry in entries if program in entry.shown_by), key=lambda entry: entry.code)


def generate_python(entries: list[Entry]) -> Iterator[str]:
    yield f'"""{BANNER}"""\n# ruff: noqa: E501\n\nINTERNAL_VARIABLES = {internal_variables()}\n'
    shown = [entry for entry in select(entries, "kernel") if entry.text]
    yield f"DETAILS = {json.dumps([entry.code for entry in shown if entry.is_detail])}\n"
    yield f"KEY_FORMATS = {json.dumps(key_formats())}\n\nTEXTS = {{"
    yield from (f'    "{entry.code}": {json.dumps(entry.text_for("cell"))},' for entry in shown)
    yield "}\n\nHOST_TEXTS: dict[str, dict[str, str]] = {"
    for host in HOSTS:
        yield f'    "{host}": {{'
        for entry in shown:
            if entry.text_for(host) != entry.text_for("cell"):
                yield f'        "{entry.code}": {json.dumps(entry.text_for(host))},'
        yield "    },"
    yield "}"


def generate_c(entries: list[Entry]) -> Iterator[str]:
    yield f"/* {BANNER}\n * MSG_X is a code that C uses, and MSG_X_TEXT a text as a format for printf(). */"
    yield "#ifndef REITOS_BASE_MESSAGES_H\n#define REITOS_BASE_MESSAGES_H\n\n/* clang-format off */"
    yield f"#define KEY_FORMATS {json.dumps('|'.join(pattern for _, pattern in key_formats()))}"
    yield f"#define INTERNAL_VARIABLES {internal_variables()}\n"
    used = set(re.findall(r"MSG_\w+", "".join(read_sources("*.[ch]").values())))
    for entry in select(entries, "shim"):
        if entry.macro in used:
            yield f'#define {entry.macro} "{entry.code}"'
        if entry.text:
            text = entry.text_for("cell").replace("%", "%%")
            text = re.sub(r"\{\w+:?([^}]*)\}", lambda m: "%" + (m[1] or "s"), text)
            yield f"#define {entry.macro}_TEXT {json.dumps(text)}"
    yield "/* clang-format on */\n\n#endif"


def generate_typescript(entries: list[Entry]) -> Iterator[str]:
    yield f"/** {BANNER} */\nexport const TEXTS = {{"
    for entry in select(entries, "extension"):
        if text := entry.with_fields(r"{\1}"):
            yield f"  '{entry.code}': {json.dumps(text)},"
    yield "} as const;"


def describe_texts(entry: Entry) -> str:
    """Returns the code and each wording of an entry, on separate lines."""
    texts = dict.fromkeys(entry.with_fields(r"{\1}", host) for host in HOSTS)
    listed = "\n*or:* ".join(filter(None, texts))
    listed = re.sub(r"\{(\w+)\}", lambda match: match[1].upper(), listed)
    return f"`{entry.code}`{' (detail)' * entry.is_detail}\n{listed or entry.example}"


def table_row(*cells: str) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|").replace("\n", "<br>") for cell in cells) + " |"


def generate_page(entries: list[Entry]) -> Iterator[str]:
    yield f"{INTRODUCTION}\n<!-- {BANNER} -->"
    for title in dict.fromkeys([*FIRST_SECTIONS, *(entry.title for entry in entries)]):
        section = [entry for entry in entries if entry.title == title]
        yield f"\n## {title}\n"
        if section and section[0].introduction:
            yield f"{section[0].introduction}\n\n| Code and message | Remedy |\n|---|---|"
            yield from (table_row(describe_texts(entry), entry.remedy) for entry in section)
        else:
            yield "| Code and message | Cause | Remedy |\n|---|---|---|"
            yield from (table_row(describe_texts(entry), entry.cause, entry.remedy) for entry in section)


GENERATED = {
    "python/reitos/wording/catalogue.py": generate_python,
    "src/common/base/messages.h": generate_c,
    "web/common/catalogue.ts": generate_typescript,
    "docs/reference/messages.md": generate_page,
}


def read_sources(pattern: str) -> dict[str, str]:
    listed = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard", pattern], text=True)
    return {p: Path(p).read_text() for p in listed.splitlines() if p not in GENERATED and Path(p).is_file()}


def check_wordings(entry: Entry) -> Iterator[str]:
    for host in entry.hosts.keys() - HOSTS:
        yield f"{entry.code}: there is no host {host}"
    for host in HOSTS:
        text = entry.text_for(host)
        if unknown := set(fields_of(text)) - set(entry.fields):
            yield f"{entry.code}: only the text for {host} has the field {min(unknown)}"
        if term := re.search(r"\$[a-z]+", text):
            yield f"{entry.code}: there is no term {term[0]}"
        names_word = "REITOS_CONTINUE" in text + entry.example
        if names_word and entry.code not in MAY_NAME_WORDS and entry.shown_by != ["retired"]:
            yield f"{entry.code}: offer --apply, --as-saved or a command instead of REITOS_CONTINUE"


def check_entries(entries: list[Entry]) -> Iterator[str]:
    sources = {program: "".join(read_sources(pattern).values()) for program, pattern in SOURCES.items()}
    for entry in entries:
        if sum(other.code == entry.code for other in entries) > 1:
            yield f"{entry.code}: the code is used twice"
        yield from check_wordings(entry)
        has_cause = entry.cause or entry.introduction
        if not (has_cause and entry.remedy and entry.shown_by) or bool(entry.text) == bool(entry.example):
            yield f"{entry.code}: needs shown_by, a cause, a remedy, and either a text or an example"
        if found := JARGON.search(" ".join([entry.text, entry.example, *entry.hosts.values()])):
            yield f'{entry.code}: users do not know the word "{found[0]}"'
        spellings = [f'"{entry.code}"', f"'{entry.code}'", entry.macro]
        if "encoder" in entry.shown_by:  # it has the words, and no codes
            spellings = [json.dumps(entry.example)]
        if entry.shown_by == ["retired"] or entry.code.startswith(COMPUTED_PREFIX):
            continue
        for program in entry.shown_by:
            if not any(spelling in sources.get(program, "") for spelling in spellings):
                yield f"{entry.code}: the {program} does not show it"


def has_literal_words(node: ast.expr) -> bool:
    """Returns whether an expression makes its text from words that are written in it."""
    match node:
        case ast.Constant(str(text)):
            return any(character.isalpha() for character in text)
        case ast.JoinedStr(parts) | ast.BoolOp(_, parts):
            return any(map(has_literal_words, parts))
        case ast.BinOp(first, _, second) | ast.IfExp(_, first, second):
            return has_literal_words(first) or has_literal_words(second)
        case ast.Call(ast.Attribute(template, "format")):
            return has_literal_words(template)
    return False


def check_python_calls(entries: list[Entry]) -> Iterator[str]:
    """The compilers check the calls in C and TypeScript."""
    known = {entry.code: entry for entry in select(entries, "kernel")}
    for path, source in read_sources(SOURCES["kernel"]).items():
        if not any(word in source for word in ("reitos.wording", "_CODES", *NEED_CODES)):
            continue
        for node in ast.walk(ast.parse(source)):
            match node:
                case ast.Call(ast.Name("message" | "coded" | "stored_reason" as function),
                              [ast.Constant(str(code)), *_]):
                    entry = known.get(code)
                    if entry is None or (function != "coded" and not entry.text):
                        yield f"{path}:{node.lineno}: the kernel has no message {code}"
                    elif function != "coded" and {k.arg for k in node.keywords} != set(entry.fields):
                        yield f"{path}:{node.lineno}: {code} takes the fields {entry.fields}"
                case ast.Call(ast.Name("Unsaveable"), [ast.Call(ast.Name("message" | "coded"))]):
                    yield f"{path}:{node.lineno}: Unsaveable() takes stored_reason(), because it is stored"
                case ast.Call(ast.Name(name) | ast.Attribute(_, name), [text, *_]) if name in NEED_CODES:
                    is_other_report = name == "report" and len(node.args) > 1  # the doctor's
                    if path != FORK_SERVER and not is_other_report and has_literal_words(text):
                        yield f"{path}:{node.lineno}: {name}() takes a message of the catalogue"
                case ast.Assign([ast.Name(name)], ast.Set(codes)) if name.endswith("_CODES"):
                    for unknown in {each.value for each in codes if isinstance(each, ast.Constant)} - {*known}:
                        yield f"{path}:{node.lineno}: the kernel has no message {unknown!s}"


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
