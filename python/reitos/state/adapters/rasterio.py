"""rasterio. A data set that is being read knows its files and options, so opening one is not recorded."""

from __future__ import annotations

import os
from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.objects import call_arguments, call_journal
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("rasterio", tested="1.4")
WINDOWS = adapter.patch("rasterio.io.DatasetReader.block_windows",
                        "Records how a generator of windows was made.")

adapter.process_state("rasterio._env._have_registered_drivers", "rasterio._err._ERROR_STACK")


@adapter.exact_reducer("rasterio.io.DatasetReader")
def reduce_dataset(dataset: Any) -> tuple[Any, ...]:
    if dataset.closed:
        raise Unsaveable(stored_reason("unsaved-closed-raster"))  # substitutes.py replaces it
    if dataset.driver != "VRT":  # which is read once, and closed
        call_arguments.require_open(dataset.name)
    files = [os.path.abspath(file) for file in dataset.files]
    path = call_arguments.checked(call_arguments.freeze_input(dataset.name, lambda _: files))
    return reopen, (path, dataset.driver, dict(dataset.options)), dict(vars(dataset)) or None


def reopen(path: str, driver: str, options: dict[str, Any]) -> Any:
    import rasterio
    return rasterio.open(path, driver=driver, **options)


@adapter.on_import("rasterio.io")
def record_windows(module: Any) -> None:
    call_journal.watch_generator(WINDOWS, module.DatasetReader, "block_windows", lambda dataset: [dataset])
