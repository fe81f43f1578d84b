"""Decides which of the programs that a repeated import starts are really run.

No view can divert a program, and the first import has run it already. So a program is skipped, and appears to
succeed, with these exceptions: it only asks something, as `which` does, or the module reads its output,
leaves it running, or lacks a file that the command mentions. The folders of a skipped `mkdir` are made.
What a program overwrites or removes before the import ends is put back (repairs.py).
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import os
import re
import shlex
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

from reitos.autosave.files.imports.view import View

SCRIPT_BYTES_MAX = 1 << 16
SEPARATOR = re.compile(r"[;&|()\n]+")
REDIRECTION = re.compile(r"&?>+\|?")
PREFIXES = {"sudo", "env", "nohup", "exec", "xargs", "then", "do", "else", "{", "!"}
ONLY_ASKING = {"which", "type", "command", "hash", "test", "[", "grep", "pgrep", "ls", "cmp", "nvidia-smi"}


def _simple_commands(text: str) -> Iterator[list[str]]:
    """Yields the words of each command in a shell's text, as far as they can be split."""
    for line in text.replace("\\\n", " ").splitlines():
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words: list[str] = []
        with contextlib.suppress(ValueError):  # a quotation goes on in the next line
            for word in lexer:
                if SEPARATOR.fullmatch(word):
                    yield words
                    words = []
                elif words or word not in PREFIXES:
                    words.append(word)
        yield words


def _read_script(path: str) -> str:
    """Returns the text of a small file, or an empty string."""
    with contextlib.suppress(OSError, ValueError):  # also if it is binary
        if os.path.isfile(path) and os.path.getsize(path) <= SCRIPT_BYTES_MAX:
            with open(path, encoding="utf-8") as file:
                return file.read()
    return ""


class Command:
    """What the text of a command shows, with that of the scripts which it names."""

    def __init__(self, text: str, folder: str) -> None:
        self.text = text
        self.folders: list[str] = []  # the operands of mkdir
        self.only_asks = all(words[0] in ONLY_ASKING or "--version" in words
                             for words in filter(None, _simple_commands(text)))  # its status is the answer
        self._scripts: set[str] = set()
        self._examine(text, folder)

    def _examine(self, text: str, folder: str) -> None:
        for program, *words in filter(None, _simple_commands(text)):
            if program == "cd" and words:
                folder = os.path.join(folder, os.path.expanduser(words[-1]))
            elif os.path.basename(program) == "mkdir" and text is self.text:
                self._note_folders(words, folder)
            names = [word for word in (program, *words) if word.endswith((".sh", ".py"))]
            for name in names + ["Makefile"] * (program == "make"):
                path = os.path.join(folder, name)
                if path not in self._scripts:
                    self._scripts.add(path)
                    self._examine(_read_script(path) if name.endswith(".sh") else "", folder)

    def _note_folders(self, words: list[str], folder: str) -> None:
        for before, word in zip(["", *words], words):
            if word.isdigit() or REDIRECTION.match(word) or REDIRECTION.match(before) or before == "-m":
                continue
            path = os.path.expanduser(os.path.expandvars(word))
            if not re.search(r"^-|[$`{*]", path):
                self.folders.append(os.path.join(folder, path))

    def mentions(self, name: str) -> bool:
        pattern = re.compile(rf"(?<!\w){re.escape(name)}(?!\w)")
        return any(pattern.search(text) for text in (self.text, *map(_read_script, self._scripts)))


def _text_of(command: Any, is_shell: bool) -> str:
    if isinstance(command, (str, bytes, os.PathLike)):
        command = [command]
    words = [os.fsdecode(word) for word in command]
    return words[0] if is_shell and words else shlex.join(words)


class Programs:
    """Call its methods with the plain file functions in effect."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._skipped: list[Command] = []
        self._lacking: set[str] = set()  # the names of files and modules for want of which an import failed

    def _is_needed(self, command: Command) -> bool:
        missing = {os.path.basename(path) for path in self._view.missed if not os.path.lexists(path)}
        return any(map(command.mentions, missing | self._lacking))

    def _may_run(self, text: str, folder: Any, is_used: bool) -> bool:
        """`is_used`: the module reads the program's output, or leaves it running."""
        folder = self._view.shown(os.path.abspath(os.fsdecode(folder or os.curdir)))
        command = Command(text, folder)
        if is_used or command.only_asks or self._is_needed(command):
            return True
        self._skipped.append(command)
        for path in command.folders:
            self._make_folders(os.path.realpath(path))
        return False

    def _make_folders(self, path: str) -> None:
        if not os.path.lexists(self._view.to_read(path)):
            self._make_folders(os.path.dirname(path))
            with contextlib.suppress(OSError):  # mkdir would have failed too
                self._view.make_folder(path)

    def may_help(self, error: BaseException) -> bool:
        """Returns whether a skipped command mentions what an import has lacked. The next try runs it."""
        if isinstance(error, ImportError) and error.name:
            self._lacking.add(error.name.rpartition(".")[2])
        elif isinstance(error, OSError):  # ctypes has the name only in its text
            self._lacking.add(os.path.basename(str(error.filename or str(error).partition(":")[0])))
        self._lacking.discard("")
        skipped, self._skipped = self._skipped, []
        return any(map(self._is_needed, skipped))

    def wrap_system(self, plain: Callable[[Any], int]) -> Callable[..., int]:
        @functools.wraps(plain)
        def system(command: Any) -> int:
            text = os.fsdecode(command)
            return plain(command) if self._may_run(text, None, text.rstrip().endswith("&")) else 0
        return system

    def start(self, plain: Callable[..., None], is_awaited: bool, args: tuple[Any, ...],
              named: dict[str, Any]) -> None:
        """Calls Popen.__init__(), which is `plain`, with this command or with one that does nothing."""
        call = inspect.signature(plain).bind(*args, **named)
        given = call.arguments
        if "args" in given:  # else the program has wrapped Popen
            text = _text_of(given["args"], given.get("shell", False))
            is_used = not is_awaited or text.rstrip().endswith("&") or given.get("stdout") == subprocess.PIPE
            if not self._may_run(text, given.get("cwd"), is_used):
                given.update(args="exit 0", shell=True, executable=None, cwd=None)
        plain(*call.args, **call.kwargs)
