"""Compares what the repeated steps have written with what the undo has kept of the first attempt's files.

Logs hold times and speeds, so equal bytes would be too much to ask. Text is compared line by line, without:

- lines that name a measurement, and files whose header does;
- lines that a call with a volatile argument may have written (volatile.py);
- all but the decimal fractions of a line that has a date or an identifier, as a logger's lines do.

Binary formats often hold a time or an identifier, so only NumPy's is compared.
"""

from __future__ import annotations

import ast
import os
import re
import zlib
from collections.abc import Callable, Iterator

from reitos.autosave.checking.witness.volatile import Volatile, name_of
from reitos.autosave.files.rewind import TakenBack
from reitos.state.common.measurements import MEASUREMENT
from reitos.state.process import memory_maps, modules

BYTES_MAX = 1 << 18  # of each file
STAMP = re.compile(r"\d+:\d\d[:.,\d]*|\d{4}[-/]\d\d[-/]\d\d|(?<![\d.])[\da-f]{8,}[.\d]*")
FRACTION = re.compile(r"\d+\.\d+")
WORD = re.compile(r"(?<![%{(\w])[A-Za-z]{3,}")  # of a format, without its fields
LOGGING = "debug", "info", "warning", "error"
WRITING = re.compile(r"print|write|dump|save|log|to_|debug|info|warning|error")
# These may write a bare number. The others, such as a tracker's log(), write a value under its name.
UNLABELLED = re.compile(r"print|write(lines|rows?|_text)?|dump|savetxt|to_(csv|json)")
CONSOLES = "print", "stdout", "stderr", "tqdm"  # as receivers; print() is its own unless it is given a file


def _format_of(node: ast.AST | None) -> str:
    """Returns text that the value of the expression is certain to contain."""
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.JoinedStr(values=parts):
            return " ".join(map(_format_of, parts))
        case ast.BinOp(left=inner) | ast.Call(func=ast.Attribute(value=inner, attr="format")):
            return _format_of(inner)
    return ""


def _list_volatile_formats(path: str, volatile: Volatile) -> Iterator[list[str]]:
    """Yields the words of each line with a volatile value that the program may write to this file.

    A call without words yields an empty list, which stands for any line, if it can reach the file.
    """
    labels = re.findall(r"[\w/]+", " ".join([os.path.basename(path), *_read_lines(path, 0, False)]))
    volatile_labels = volatile.names.intersection(labels) - volatile.handles
    opened: dict[str, bool] = {}  # whether a variable that gets the result of open() may be this file
    is_named = False
    for node in volatile.nodes:
        match node:
            case ast.withitem(ast.Call(ast.Name("open"), [name, *_]), ast.Name(variable)) | ast.Assign(
                    [ast.Name(variable)], ast.Call(ast.Name("open"), [name, *_])):
                text = _format_of(name) if isinstance(name, ast.Constant) else ""
                is_this = path.endswith(os.path.basename(text))
                opened[variable] = is_this or opened.get(variable, False)
                is_named |= is_this and bool(text)
    for call in volatile.list_calls():
        function = name_of(call.func)
        files = [each.value for each in call.keywords if each.arg == "file"]
        receiver = name_of(files[0] if files else getattr(call.func, "value", call.func))
        is_given = [opened[name] for name in (receiver, *map(name_of, call.args)) if name in opened]
        if not call.args or not WRITING.search(function) or (is_given and not any(is_given)):
            continue
        formats = list(filter(None, map(WORD.findall, _format_of(call.args[0]).splitlines())))
        yield from formats
        if formats or receiver in CONSOLES:
            continue
        if is_given or UNLABELLED.fullmatch(function) or (function == "save" and ".npy" in path):
            yield []
        elif not is_named and (function in LOGGING or volatile_labels):  # a library has chosen the file
            yield []


def _read_lines(path: str, start: int, is_whole: bool) -> list[str]:
    """Returns the complete lines from byte `start` on, or none if the file cannot be compared."""
    try:
        with open(path, "rb") as file:
            header = file.readline(BYTES_MAX).decode("latin-1")
            file.seek(start)
            text = file.read(BYTES_MAX).decode("latin-1")
    except (FileNotFoundError, IsADirectoryError, NotADirectoryError, PermissionError):
        return []  # the steps have not written it again, or the user has removed the copy
    if ".npy" in path:
        return [f"0.{zlib.crc32(text.encode())}"]  # as one line that no filter removes
    if "\0" in header + text or MEASUREMENT.search(text if is_whole else header):
        return []
    *lines, rest = text.split("\n")
    return lines or [rest] * is_whole


def _list_compared(lines: list[str], path: str, formats: list[list[str]]) -> list[object]:
    """Returns the part of each line that two exact runs have in common."""
    kept = [line for line in lines if not MEASUREMENT.search(line)
            if not any(all(word in line or word in path for word in words) for words in formats)]
    return [tuple(FRACTION.findall(STAMP.sub("", line))) if STAMP.search(line) else line for line in kept]


def differs(taken: TakenBack, until: float, find_volatile: Callable[[], Volatile]) -> bool:
    """Returns whether the file differs from its kept copy. Raises OSError.

    A file that is not appended to counts only if it had its last contents by `until`, the time since the epoch
    at which the first attempt had come as far as this one.
    """
    is_whole = taken.changed_at is not None
    if taken.changed_at is not None and taken.changed_at > until:
        return False
    if taken.path in memory_maps.find_written_files():  # the time of a mapped file misses most writes
        return False
    for _, logger in modules.loggers():
        for handler in logger.handlers:
            if hasattr(handler, "doRollover") and taken.path.startswith(os.path.realpath(handler.baseFilename)):
                return False  # the attempts may have rotated their logs a different number of times
    old_lines, new_lines = _read_lines(taken.kept, 0, is_whole), _read_lines(taken.path, taken.start, is_whole)
    if all(map(str.__eq__, old_lines, new_lines)):
        return False
    formats = list(_list_volatile_formats(taken.path, find_volatile()))
    old, new = (_list_compared(lines, taken.path, formats) for lines in (old_lines, new_lines))
    # Either attempt may have come further, and threads may write their lines in another order.
    common = set(old) & set(new)
    return any(map(common.isdisjoint, zip(old, new, strict=False)))
