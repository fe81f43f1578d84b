"""Estimates which files a cell gave to native code, from the strings in its code and variables.

No code of the notebook runs, and the work is bounded. A path that a library derives by itself is missed.
"""

from __future__ import annotations

import itertools
import os
import pathlib
import re
import types
from collections.abc import Iterable, Iterator
from typing import Any

from reitos.state.common.reflection import class_name, is_a, python_class
from reitos.state.objects.attributes import instance_dict

VISITS_MAX = 500  # objects, nearest first
ITEMS_MAX = 50  # of a container, and files of a folder
TEXTS_MAX = 100
FOLDERS_MAX = 4
LISTED_MAX = 1000  # entries of a folder
LENGTH_MAX = 1000  # characters
FILE_ENDING = re.compile(r"[\w-]*(\.[A-Za-z]\w{0,11})+$")  # also of f"model_{n}.onnx" and "*.nc"
EMBEDDED = re.compile(r"""['"]([^'"\n]+\.\w+)['"]|^\w+:(?:///)?(?!//)([^?\s]+)""")  # in SQL or a file's URL


def _children(v: Any) -> Iterable[object]:
    if type(v) is types.CodeType:
        return v.co_consts
    if type(v) is types.FunctionType:
        return (v.__code__, v.__defaults__) if v.__module__ == "__main__" else ()
    if is_a(v, dict):
        return itertools.islice(dict.values(v), ITEMS_MAX)
    if type(v) is list or type(v) is tuple:
        return v[:ITEMS_MAX]
    if is_a(v, type):
        return vars(v).values() if class_name(v)[0] == "__main__" else ()
    if type(v) is types.SimpleNamespace:
        return [vars(v)]
    if python_class(type(v)) and class_name(type(v))[0] in ("__main__", "argparse"):
        return [instance_dict(v), type(v)]
    return ()


def _texts(roots: Iterable[object]) -> Iterator[str]:
    queue = list(roots)
    for v in itertools.islice(queue, VISITS_MAX):
        if type(v) is pathlib.PosixPath:
            yield str(v)
        elif type(v) is not str:
            queue.extend(_children(v))
        elif 0 < len(v) <= LENGTH_MAX and "\0" not in v:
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


def find(roots: Iterable[object]) -> tuple[set[str], list[str]]:
    """Returns the absolute paths of the existing (files, folders) that these code objects and values name."""
    texts = list(dict.fromkeys(_texts(roots)))
    texts.sort(key=lambda text: "." not in text and "/" not in text)
    del texts[TEXTS_MAX:]
    files = set(filter(os.path.isfile, texts))
    rest = [text for text in texts if text not in files and text.strip("./")]
    named = [text for text in rest if os.path.isdir(text)][:FOLDERS_MAX]
    parents = [parent for parent in dict.fromkeys(map(os.path.dirname, rest)) if parent.strip("/")]
    folders = list(dict.fromkeys([*named, *filter(os.path.isdir, parents)]))[:FOLDERS_MAX]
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
    return set(map(os.path.abspath, files)), list(map(os.path.abspath, folders))


def writable_maps(values: Iterable[object]) -> Iterator[str]:
    """Yields the files behind writable numpy.memmap arrays, which change without a system call."""
    for v in values:
        if class_name(type(v)) == ("numpy", "memmap"):
            held = instance_dict(v)
            if held.get("mode") in ("r+", "w+") and held.get("filename"):
                yield str(held["filename"])
