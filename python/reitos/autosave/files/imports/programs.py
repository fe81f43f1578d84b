"""Starts the programs of a repeated import or set-up. No view can divert a program.

In a set-up, a program really runs, and repairs.py puts back what it destroys. Two programs need help:

- `mkdir` would fail at a folder that is only hidden, and leave it so. The view makes or shows the folder.
- A `tee` that keeps running would write into a log that has been put back. It appends instead.

An import may be repeated while its run still works, by a fork or reitos.load(), and a repair would come too
late. A program would also find the files that the module has removed only in the view. So there it is skipped,
and appears to succeed, with these exceptions: it only asks something, as `which` does, or the module reads its
output, leaves it running, or lacks a file that the command mentions.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import os
import re
import shlex
import subprocess
import sys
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


class Programs:
    """Those of a set-up. Call its methods with the plain file functions in effect."""

    def __init__(self, view: View) -> None:
        self._view = view

    def _skips(self, command: Command, is_used: bool) -> bool:
        """`is_used`: the caller reads the program's output, or leaves it running."""
        return bool(command.folders and re.fullmatch(r"\s*mkdir [^;&|\n]*", command.text))

    def _may_run(self, text: str, folder: Any, is_used: bool = False) -> bool:
        command = Command(text, self._view.shown(os.path.abspath(os.fsdecode(folder or os.curdir))))
        skips = self._skips(command, is_used or text.rstrip().endswith("&"))
        for path in map(os.path.realpath, command.folders):
            if skips:
                self._make_folders(path)
            else:
                self._view.reveal(path)
        return not skips

    def _make_folders(self, path: str) -> None:
        if not os.path.lexists(self._view.to_read(path)):
            self._make_folders(os.path.dirname(path))
            with contextlib.suppress(OSError):  # mkdir would have failed too
                self._view.make_folder(path)

    def wrap_system(self, plain: Callable[[Any], int]) -> Callable[..., int]:
        @functools.wraps(plain)
        def system(command: Any) -> int:
            return plain(command) if self._may_run(os.fsdecode(command), None) else 0
        return system

    def start(self, plain: Callable[..., None], args: tuple[Any, ...], named: dict[str, Any]) -> None:
        """Calls Popen.__init__(), which is `plain`, for the wrapper that has taken its place."""
        is_awaited = sys._getframe(2).f_globals.get("__name__") == "subprocess"  # by run() or call()
        call = inspect.signature(plain).bind(*args, **named)
        given = call.arguments
        command = given.get("args", "")  # it is missing if the program has wrapped Popen
        if given.get("shell") and isinstance(command, (list, tuple)) and len(command) == 1:
            command = command[0]
        is_list = isinstance(command, (list, tuple))
        text = shlex.join(map(os.fsdecode, command)) if is_list else str(command)
        is_used = not is_awaited or given.get("stdout") == subprocess.PIPE
        if not is_awaited and text.startswith("tee "):
            given["args"] = ["tee", "-a", *command[1:]] if is_list else text.replace("tee", "tee -a", 1)
        elif text and not self._may_run(text, given.get("cwd"), is_used):
            given.update(args="exit 0", shell=True, executable=None, cwd=None)
        plain(*call.args, **call.kwargs)


class ImportPrograms(Programs):
    """Those of a repeated import."""

    def __init__(self, view: View) -> None:
        super().__init__(view)
        self._skipped: list[Command] = []
        self._lacking: set[str] = set()  # the names of files and modules for want of which an import failed

    def _is_needed(self, command: Command) -> bool:
        missing = {os.path.basename(path) for path in self._view.missed if not os.path.lexists(path)}
        return any(map(command.mentions, missing | self._lacking))

    def _skips(self, command: Command, is_used: bool) -> bool:
        if is_used or command.only_asks or self._is_needed(command):
            return super()._skips(command, is_used)
        self._skipped.append(command)
        return True

    def may_help(self, error: BaseException) -> bool:
        """Returns whether a skipped command mentions what an import has lacked. The next try runs it."""
        if isinstance(error, ImportError) and error.name:
            self._lacking.add(error.name.rpartition(".")[2])
        elif isinstance(error, OSError):  # ctypes has the name only in its text
            self._lacking.add(os.path.basename(str(error.filename or str(error).partition(":")[0])))
        self._lacking.discard("")
        skipped, self._skipped = self._skipped, []
        return any(map(self._is_needed, skipped))
