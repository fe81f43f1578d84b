"""Decides from the text of a `!command` whether its Python programs take savepoints.

Continuing runs the whole line again, so everything up to its last program must be safe to repeat. A line that
is not understood is left alone.
"""

from __future__ import annotations

import ast
import os
import re
import shlex
import sys
import warnings
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from reitos.script.common import invocation
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.script.common.installed_commands import Search

TOKEN = re.compile(r"""(?P<skipped>[ \t]+|\\\n|\#.*)
                      |(?P<redirection>[0-9]*[<>]&[0-9-]+|(&|[0-9]*)>>?|[0-9]*<(?!<))
                      |(?P<separator>&&|\|\||\|&?|[;\n])
                      |(?P<word>(\$\([^()]*\)|`[^`]*`|'[^']*'|"([^"\\]|\\.)*"|\\.|[^\s'"\\`;&|<>()])+)""",
                   re.VERBOSE)
ASSIGNMENT = re.compile(r"[A-Za-z_]\w*=.*", re.DOTALL)
PYTHON = re.compile(r"python[\d.]*")
PREFIXES = "time", "env", "exec", "nice", "nohup"
RUNNERS = "uv", "poetry", "pdm", "hatch", "pipenv", "conda", "mamba", "micromamba"  # before `run`
REPEATABLE = "cd", "pushd", "export", "set", "unset", "ulimit", "echo", "date", "pwd", "ls", "nvidia-smi"
ACTIVATES = re.compile(r"(source|\.) \S*(activate|conda\.sh)\b.*"
                       r"|(conda|mamba|micromamba) activate\b.*|mkdir -p .*")
SETS_PATH = "PYTHONPATH="
IGNORES_PATH = re.compile(r"\S*python[\d.]*( -[BOPbdqsuv]+)* -[BOPbdqsuv]*[EIS]|unset .*PYTHONPATH")
SMALL_BYTES = 1 << 16
RUNS_OTHER_CODE = re.compile(rb"exec|eval|__import__|importlib|pickle|sys\.path")


@dataclass
class Part:
    """A simple command."""

    words: list[str] = field(default_factory=list)
    starts: list[int] = field(default_factory=list)
    ends: list[int] = field(default_factory=list)  # of the words, in the line
    overwrites: list[int] = field(default_factory=list)  # the ends of its `>` operators
    outputs: list[str] = field(default_factory=list)  # the files to which it is redirected
    is_piped: bool = False  # its input is the previous part's output
    program: str = ""  # the name of the Python program that it starts

    @property
    def command(self) -> list[str]:
        words = list(self.words)
        while words and (words[0] in PREFIXES or ASSIGNMENT.fullmatch(words[0])):
            del words[0]
        return words


@dataclass
class ParsedLine:
    title: str  # the name of its last program
    obstacle: str = ""  # why it cannot continue; it completes "because"
    continuation: str = ""  # the line that continues it, which appends to its logs
    logs: list[str] = field(default_factory=list)  # as the line names them
    has_own_code: bool = False  # its exit code is that of its only program
    script: str = ""  # its path, if `python FILE` starts the line and is its only program


def _split(line: str) -> list[Part] | None:
    """None for subshells, background jobs, here-documents and unbalanced quotes."""
    parts, offset, redirection = [Part()], 0, ""
    while offset < len(line):
        token = TOKEN.match(line, offset)
        if token is None:
            return None
        offset, part = token.end(), parts[-1]
        if token["separator"]:
            parts.append(Part(is_piped=token[0] in ("|", "|&")))
        elif token["redirection"]:
            redirection = token[0] if token[0][-1] in "<>" else ""
            redirection_end = offset
        elif token["word"] and redirection:
            if ">" in redirection and token[0] != os.devnull:
                part.outputs += shlex.split(token[0])
                part.overwrites += [redirection_end] * (">>" not in redirection)
            redirection = ""
        elif token["word"]:
            part.words.append(" ".join(shlex.split(token[0])))
            part.starts.append(token.start())
            part.ends.append(offset)
    return parts


def _find_program(words: list[str], search: Search | None) -> str:
    """The name of the script or module that they start, or "" for a tool and for any other program."""
    name = os.path.basename(words[0]) if words else ""
    if name in RUNNERS and words[1:2] == ["run"]:
        programs = (_find_program(words[index:], search) for index in range(2, len(words)))
        return next(filter(None, programs), "")
    if name in ("torchrun", "deepspeed") or name == "accelerate" and words[1:2] == ["launch"]:
        return next((os.path.basename(word) for word in words if word.endswith(".py")), name)
    if name.endswith(".py"):
        return name
    if not PYTHON.fullmatch(name):
        return name if name and search and search.is_program(words[0]) else ""
    try:
        called = invocation.parse(words[1:])
    except IndexError:  # an option lacks its value
        return ""
    if called.kind == "other" or called.is_tool():
        return ""
    if called.is_launcher():
        return next((os.path.basename(word) for word in words if word.endswith(".py")), called.name)
    return called.name


def _is_repeatable(part: Part) -> bool:
    words = part.command
    return not words or words[0] in REPEATABLE or bool(ACTIVATES.fullmatch(" ".join(words)))


def _find_obstacle(parts: list[Part]) -> str:
    """`parts` end with the last program."""
    for part in parts[:-1]:
        if part.outputs or not (part.program or _is_repeatable(part)):
            return message("command-would-repeat", program=os.path.basename((part.command or [">"])[0]))
    if any(IGNORES_PATH.match(" ".join(part.command)) for part in parts):
        return message("command-ignores-pythonpath")
    if any(part.is_piped for part in parts):
        return message("command-reads-pipe")
    if parts[-1].overwrites and sum(bool(part.program) for part in parts) > 1:
        return message("command-overwrites-log")
    return ""


def _appending(line: str, pipeline: list[Part]) -> str:
    insertions = [(end, ">") for part in pipeline for end in part.overwrites]
    for part in pipeline:
        if part.words[:1] == ["tee"]:
            insertions.append((part.ends[0], " -a"))
    for offset, text in sorted(insertions, reverse=True):
        line = line[:offset] + text + line[offset:]
    return line


def parse(line: str) -> ParsedLine | None:
    """None if it starts no Python program that is worth a savepoint, or is not understood."""
    from reitos.script.common.installed_commands import Search
    try:
        parts = _split(line) or []
    except ValueError:  # shlex does not know the quotes of a command substitution
        return None
    with_installed = _parse_parts(line, parts, Search())
    if with_installed is None or not with_installed.obstacle:
        return with_installed
    # In `python train.py | colorize`, the second program must not cost the first its savepoints.
    return _parse_parts(line, parts, None) or with_installed


def _parse_parts(line: str, parts: list[Part], search: Search | None) -> ParsedLine | None:
    """Returns the parsed line. Without `search`, programs are recognized only by their names."""
    for part in parts:
        if search:
            search.follow(part.words)
        part.program = _find_program(part.command, search)
    found = [index for index, part in enumerate(parts) if part.program]
    if not found:
        return None
    last = end = found[-1]
    while end + 1 < len(parts) and parts[end + 1].is_piped:
        end += 1
    title = parts[last].program
    pipeline = parts[last:end + 1]
    logs = [path for part in pipeline for path in part.outputs]
    logs += [word for part in pipeline if part.words[:1] == ["tee"] for word in part.words[1:]
             if not word.startswith("-")]
    words, script = parts[0].words, ""
    if found == [0] and PYTHON.fullmatch(os.path.basename(words[0])):
        called = invocation.parse(words[1:])
        script = called.target if called.kind == "file" else ""
    has_own_code = len(found) == 1 and not any(part.words for part in parts[last + 1:])
    return ParsedLine(title, _find_obstacle(parts[:last + 1]), _appending(line, pipeline), logs, has_own_code,
                      script)


def with_hook(line: str, hook: str) -> str:
    """For a line that parse() accepts: puts the folder first wherever it replaces PYTHONPATH."""
    for part in reversed(_split(line) or []):
        settings = part.words[:len(part.words) - len(part.command)]
        if part.words[:1] == ["export"]:
            settings = part.words
        for word, start in reversed(list(zip(settings, part.starts, strict=False))):
            if line.startswith(SETS_PATH, start) and word.count("PYTHONPATH") == 1:
                value = start + len(SETS_PATH)
                line = f"{line[:value]}{shlex.quote(hook)}:{line[value:]}"
    return line


def _is_standard(module: str, beside: str) -> bool:
    top = module.partition(".")[0]
    path = os.path.join(os.path.dirname(os.path.realpath(beside)), top)
    return top in sys.stdlib_module_names and not os.path.exists(path) and not os.path.exists(path + ".py")


def is_loop_free(script: str) -> bool:
    """Whether it can never take a savepoint: it has no loop, and uses only the standard library."""
    try:
        if not os.path.isfile(script) or os.path.getsize(script) > SMALL_BYTES:
            return False
        with open(script, "rb") as file, warnings.catch_warnings():
            warnings.simplefilter("ignore")  # Python shows them when it runs the script
            source = file.read()
            tree = ast.parse(source)
    except (OSError, SyntaxError, ValueError, RecursionError, MemoryError):  # its Python may be another
        return False
    modules = []
    for node in ast.walk(tree):
        if isinstance(node, (ast.For, ast.While)):
            return False
        if isinstance(node, ast.Import):
            modules += [alias.name for alias in node.names]
        if isinstance(node, ast.ImportFrom):
            modules.append("." * node.level + (node.module or ""))
    return all(_is_standard(module, script) for module in modules) and not RUNS_OTHER_CODE.search(source)
