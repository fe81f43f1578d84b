"""Guesses which paths a program gave to native code or other programs, from its strings.

`torch.save()` and `!wget` raise no audit event for their files, so the paths that code mentions stand in.

| The caller has                   | Function             | Result                                      |
| Any text, such as a command      | paths_in()           | Paths outside the working directory         |
| A cell, which need not be Python | patterns_in()        | The same, with wildcards for format fields  |
| Python source                    | strings_in()         | All its strings                             |
| Code, which need not be Python   | words_in_code()      | Its quoted texts and the words of commands  |
| A settings file or command line  | words_in()           | Its words                                   |
| A namespace                      | paths_in_variables() | The absolute paths that its variables hold  |
| Code objects and values          | find()               | Existing files, also from parts of a path   |
| Values                           | writable_maps()      | The files of writable numpy.memmap arrays   |

No code of the notebook runs, and the work is bounded. A path that a library derives by itself is missed.
"""

from __future__ import annotations

import ast
import itertools
import os
import pathlib
import re
import tempfile
import types
from collections.abc import Iterable, Iterator
from typing import Any

from reitos.analysis import parsing
from reitos.state.common import reach
from reitos.state.common.reflection import class_name, is_a, python_class
from reitos.state.common.user_code import MAIN_MODULES
from reitos.state.objects.attributes import instance_dict

VISITS_MAX = 500  # objects, nearest first
ITEMS_MAX = 50  # of a container, and files of a folder
TEXTS_MAX = 100
FOLDERS_MAX = 4
LISTED_MAX = 1000  # entries of a folder
LENGTH_MAX = 1000  # characters
PATH_MAX = 4096
GUESSES_MAX = 2000  # from one cell or namespace
OUTSIDE_PATH = re.compile(r"""(?:^|(?<=[\s'"=>]))(?:~|\.\.)?/[^\s'"{};|&<>\0]+""")
FIELD = re.compile(r"\{[^{}'\"\n]*\}|%0?\d*[ds]")  # of a format string
FILE_NAME = re.compile(r"""["'](?:\*?/)?([\w-][\w*./-]*)["']""")
USES_TEMPORARY_FOLDER = re.compile(r"""gettempdir|TMPDIR|["']/tmp/?["']""")
FILE_ENDING = re.compile(r"[\w-]*(\.[A-Za-z]\w{0,11})+$")  # also of f"model_{n}.onnx" and "*.nc"
EMBEDDED = re.compile(r"""['"]([^'"\n]+\.\w+)['"]|^\w+:(?:///)?(?!//)([^?\s]+)""")  # in SQL or a file's URL
WORD = re.compile(r"""[^\s"'=,:\[\]{}]+""")
QUOTED = re.compile(r"""(?<=["'])[^"'\n]{1,1000}(?=["'])""")
MAGIC_LINE = re.compile(r"^[ \t]*[!%].*", re.MULTILINE)
WORD_FIELD = re.compile(r"\{[^{}]*\}|%\d*[sd]")  # unlike FIELD, it need not stop at the end of a string
VARIABLE_NAME = re.compile(r"[A-Za-z_]\w{0,99}", re.ASCII)  # of the environment; its value may be a path
SETTINGS_SUFFIXES = ".yaml", ".yml", ".json", ".toml", ".ini", ".cfg", ".gin"


def paths_in(text: str) -> list[str]:
    """Returns the absolute forms of the words that start like a path outside the working directory."""
    return [os.path.abspath(os.path.expanduser(word)) for word in OUTSIDE_PATH.findall(text)]


def patterns_in(source: str) -> list[str]:
    """Returns patterns for glob() that match what a cell names outside the working directory."""
    source = FIELD.sub("*", os.path.expandvars(source))
    found = paths_in(source)
    if USES_TEMPORARY_FOLDER.search(source):
        for name in FILE_NAME.findall(source):
            found += [os.path.join(folder, name) for folder in {tempfile.gettempdir(), "/tmp"}]
    # `/tmp/*` would match the files of other programs. Its folder is searched if it is the notebook's own.
    return [pattern.partition("/*")[0] or os.sep for pattern in found[:GUESSES_MAX]]


def paths_in_variables(namespace: dict[str, Any]) -> list[str]:
    """Returns the values of the public variables that are absolute paths."""
    paths = []
    for name, value in dict(namespace).items():  # another thread may assign a variable
        if str(name).startswith("_") or type(value) not in (str, pathlib.PosixPath):
            continue
        text = str(value)
        if text.startswith("/") and len(text) < PATH_MAX and text.isprintable():
            paths.append(text)
    return paths[:GUESSES_MAX]


def strings_in(source: str) -> Iterator[str]:
    """Yields the string constants of Python code, and a pattern for each f-string that starts with text."""
    for node in ast.walk(parsing.parse(source)):
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value
        if isinstance(node, ast.JoinedStr):
            parts = [str(part.value) if isinstance(part, ast.Constant) else "*" for part in node.values]
            if parts and parts[0] != "*":
                yield "".join(parts)


def words_in(text: str) -> set[str]:
    """Returns the words of a settings file or a command line, without quotes and separators."""
    return set(WORD.findall(text))


def words_in_code(code: str) -> set[str]:
    """Returns the texts between quotes, and the words of magics and shell commands."""
    commands = " ".join(MAGIC_LINE.findall(code)).replace("$", " ")
    return {*QUOTED.findall(code), *words_in(commands)}


def has_name(text: str) -> bool:
    """Returns whether the text is more specific than "..", "~" or "./*", which stand for unrelated files."""
    return bool(text.strip("./~*"))


def _children(v: Any) -> Iterable[object]:
    """Returns the parts of a value that may hold a path of the user's."""
    if type(v) is types.CodeType:
        return v.co_consts
    if type(v) is types.FunctionType:
        return (v.__code__, v.__defaults__) if v.__module__ in MAIN_MODULES else ()
    if is_a(v, dict):
        return itertools.islice(dict.values(v), ITEMS_MAX)
    if type(v) is list or type(v) is tuple:
        return v[:ITEMS_MAX]
    if is_a(v, type):
        return vars(v).values() if class_name(v)[0] in MAIN_MODULES else ()
    if type(v) is types.SimpleNamespace:
        return [vars(v)]
    if python_class(type(v)) and class_name(type(v))[0] in (*MAIN_MODULES, "argparse"):
        return [instance_dict(v), type(v)]
    return ()


def _texts(roots: Iterable[object]) -> Iterator[str]:
    """Yields the strings that the roots reach, nearest first, and the paths that those strings refer to."""
    for v in itertools.islice(reach.Traversal(_children, VISITS_MAX).visit(*roots), VISITS_MAX):
        if type(v) is pathlib.PosixPath:
            yield str(v)
        elif type(v) is str and 0 < len(v) <= LENGTH_MAX and "\0" not in v:
            yield os.path.expanduser(v) if v.startswith("~/") else v
            yield from map("".join, EMBEDDED.findall(v))
            if v.isascii() and v.isupper() and os.path.isfile(os.environ.get(v, "")):
                yield os.environ[v]


def _files_in(folder: str, endings: tuple[str, ...]) -> list[str]:
    try:
        with os.scandir(folder) as scan:
            return [entry.path for entry in itertools.islice(scan, LISTED_MAX)
                    if entry.name.endswith(endings) and entry.is_file()][:ITEMS_MAX]
    except OSError:  # unreadable, or just removed
        return []


def _is_missing_from_folder(text: str) -> bool:
    """Returns whether the text is the path of an existing folder, followed by a name that is not in it."""
    parent = os.path.dirname(text)
    if not parent.strip("/"):
        return False
    return os.path.isdir(parent) and not os.path.exists(text)


def find(roots: Iterable[object]) -> tuple[set[str], list[str]]:
    """Returns the absolute paths that these code objects and values name, as (files, places).

    The files exist. A place is an existing folder, or a missing name in one, which may be a prefix.
    """
    texts = list(dict.fromkeys(_texts(roots)))
    texts.sort(key=lambda text: "." not in text and "/" not in text)
    del texts[TEXTS_MAX:]
    files = set(filter(os.path.isfile, texts))
    rest = [text for text in texts if text not in files and text.strip("./")]
    named = [text for text in rest if os.path.isdir(text)]
    prefixes = [text for text in rest if _is_missing_from_folder(text)]
    folders = list(dict.fromkeys([*named, *map(os.path.dirname, prefixes)]))[:FOLDERS_MAX]
    endings = tuple(found[0] for text in rest if (found := FILE_ENDING.search(text[-64:])))
    for folder in folders:  # grows by the folders that it finds, as in root / "models" / "best.onnx"
        joined = [os.path.join(folder, text.lstrip("/")) for text in rest]
        inside = list(filter(os.path.exists, joined))
        if not inside and endings:
            inside = _files_in(folder, endings)
        if not inside and folder in named:  # a model or data set of several files
            inside = _files_in(folder, ("",))
        for path in inside:
            if os.path.isfile(path):
                files.add(path)
            elif len(folders) < FOLDERS_MAX:
                folders.append(path)
                named.append(path)
    if endings:
        files.update(_files_in(".", endings))
    return set(map(os.path.abspath, files)), list(map(os.path.abspath, [*named, *prefixes]))


def writable_maps(values: Iterable[object]) -> Iterator[str]:
    """Yields the files behind writable numpy.memmap arrays, which change without a system call."""
    for v in values:
        if class_name(type(v)) == ("numpy", "memmap"):
            held = instance_dict(v)
            if held.get("mode") in ("r+", "w+") and held.get("filename"):
                yield str(held["filename"])
