"""Leads `tf.io.gfile`, `tf.io.write_file` and TensorFlow's summary writers to a set-up's private files."""

from __future__ import annotations

import functools
import os
import pathlib
import shutil
import tempfile
from typing import Any

from reitos.autosave.files.nodes import delete
from reitos.autosave.files.views.file_calls import FileCalls
from reitos.patches import import_hooks
from reitos.patches.patching import Patch

WRITERS = Patch("TensorFlow's file functions, write_file and create_summary_file_writer",
                "Only while a set-up runs again: keeps its changes to files in a scratch folder.")


def _make_folders(path: str | bytes) -> None:
    os.makedirs(path or os.curdir, exist_ok=True)


def _redirect_gfile(files: FileCalls, module: Any) -> None:
    native = module._pywrap_file_io
    replacements = {
        "CreateDir": _make_folders,
        "RecursivelyCreateDir": _make_folders,
        "DeleteFile": os.remove,
        "DeleteRecursively": delete,
        "GetChildren": os.listdir,
        "CopyFile": lambda source, target, overwrite: shutil.copyfile(source, target),
        "RenameFile": lambda source, target, overwrite: os.replace(source, target),
        "WritableFile": files.translated(native.WritableFile, files.overlay.to_change),
        "BufferedInputStream": files.translated(native.BufferedInputStream,
                                                lambda path: files.overlay.to_open(path, os.O_RDONLY)),
    }
    for name in "FileExists", "IsDirectory", "Stat":
        replacements[name] = files.translated(getattr(native, name), files.overlay.to_read)
    for name, replacement in replacements.items():
        WRITERS.replace(native, name, replacement)


def _redirect_write_file(files: FileCalls, operations: Any) -> None:
    write = files.translated(operations.write_file, files.overlay.to_create)

    @functools.wraps(write)
    def write_file(filename: Any, contents: Any, name: str | None = None) -> Any:
        if isinstance(filename, (str, pathlib.Path)):
            _make_folders(os.path.dirname(filename))
        return write(filename, contents, name)

    WRITERS.replace(operations, "write_file", write_file)


def _redirect_summaries(operations: Any) -> None:
    create = operations.create_summary_file_writer

    def create_in_scratch(writer: Any, logdir: Any, *args: Any, **named: Any) -> Any:
        return create(writer, tempfile.mkdtemp(), *args, **named)

    WRITERS.replace(operations, "create_summary_file_writer", create_in_scratch)


def install(files: FileCalls) -> None:
    import_hooks.when_imported("tensorflow.python.lib.io.file_io", functools.partial(_redirect_gfile, files))
    import_hooks.when_imported("tensorflow.python.ops.gen_io_ops",
                               functools.partial(_redirect_write_file, files))
    import_hooks.when_imported("tensorflow.python.ops.gen_summary_ops", _redirect_summaries)
