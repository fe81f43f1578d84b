"""Hugging Face's kernels, through which Transformers gives a model on a GPU its layers from the Hub.

The library imports each kernel by its path, and records that in native objects. A restore lets it do so again.
Releases without this importer keep no such record, and their kernels follow the general rules.
"""

from __future__ import annotations

import importlib
import os
import pathlib
from types import ModuleType
from typing import Any

from reitos.adapters import Adapter
from reitos.state.process import library_modules
from reitos.wording.messages import message

IMPORTER = "kernels._internals.importer"

adapter = Adapter("kernels", tested="0.19")
adapter.process_state(f"{IMPORTER}._loaded_kernels", f"{IMPORTER}._loaded_kernel_metadata")
IMPORTS = adapter.patch("kernels._internals.importer._import_from_path_uncached",
                        "Records where each kernel came from, so that the library can load it again.")


def _note_import(variant_path: Any, metadata: Any, deps: dict[str, ModuleType], repo_info: Any) -> None:
    library_modules.note(metadata.id, adapter.package, folder=os.path.abspath(variant_path),
                         dependencies={name: module.__name__ for name, module in deps.items()},
                         repository=repo_info and (repo_info.repo_id, str(repo_info.revision)))


@adapter.on_import(IMPORTER)
def _record_imports(importer: Any) -> None:
    IMPORTS.observe(importer, "_import_from_path_uncached", before=_note_import)


def load_module(name: str, folder: str, dependencies: dict[str, str],
                repository: tuple[str, str] | None) -> ModuleType:
    """Returns the kernel `name`, for library_modules.py. Raises ImportError if that build is not available."""
    importer = importlib.import_module(IMPORTER)
    module: ModuleType | None = None
    if os.path.isdir(folder):
        origin = None
        if repository:
            revision = importlib.import_module("kernels._rust").Oid.from_str(repository[1])
            origin = importer.RepoInfo(repository[0], revision)
        needed = {key: importlib.import_module(each) for key, each in dependencies.items()}
        module = importer._import_from_path(pathlib.Path(folder), needed, origin)
    elif repository:  # this machine's cache lacks it
        module = importlib.import_module("kernels").get_kernel(repository[0], revision=repository[1])
    if module is None or module.__name__ != name:
        raise ImportError(message("hub-kernel-missing", name=name, folder=folder), name=name)
    return module
