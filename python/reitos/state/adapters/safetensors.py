"""safetensors. Newer versions rename a temporary file by a direct system call, which nothing can observe."""

from __future__ import annotations

from typing import Any

from reitos.state.common import native_writes
from reitos.state.objects.built_in import BuiltIn

adapter = BuiltIn("safetensors", tested="0.8")
FILES = adapter.patch("safetensors.*.serialize_file",
                      "Announces the file, so that it can return to a savepoint.")

FRAMEWORKS = "torch", "numpy", "paddle"  # the modules for the others call numpy's


def announce_files(module: Any) -> None:
    native_writes.announce(FILES, module, "serialize_file", "filename")


for framework in FRAMEWORKS:
    adapter.on_import(f"safetensors.{framework}")(announce_files)
