"""Finds native code that may open files which used_paths.py cannot list. Such a cell stays on its node.

Nothing reports those reads, so the presence of the code counts. A wrong suspicion only prevents a move.
"""

from __future__ import annotations

import os
import re

from reitos.autosave.files import module_files
from reitos.autosave.saving.running_cell import RunningCell
from reitos.state.common.user_code import is_users_file

# Programs import these in order to read files.
PACKAGES = {"cv2", "lmdb", "netCDF4", "tables", "rasterio", "osgeo", "decord", "av", "torchcodec", "soundfile",
            "SimpleITK", "itk", "openslide", "pyvips", "pysam", "duckdb", "ffcv", "tensorstore", "ROOT",
            "array_record", "mujoco", "pybullet", "open3d"}
# Many libraries import these, so they count only where the user's code names them.
CALLS = re.compile(r"\b(CDLL|cdll|dlopen|load_library|cpp_extension|h5py|pyarrow|polars|safetensors|torchaudio"
                   r"|nvidia\.dali|torchvision\.io|read_image|decode_image|read_video|tf\.io|tfds|from_file"
                   r"|TFRecordDataset|TextLineDataset|\w+_dataset_from_directory)\b")
SOURCE_MAX = 1 << 20


def find(cell: RunningCell) -> str | None:
    """Returns the name of such a package or call, or None. Raises OSError."""
    sources = [cell.source, *cell.host.ipython.history_manager.input_hist_raw]
    for package, path in module_files.imported():
        if package in PACKAGES:
            return package
        if not is_users_file(path):
            continue
        if path.endswith(".so"):
            return package
        if os.path.isfile(path):  # some modules of PyTorch name no real file
            with open(path, errors="replace") as file:
                sources.append(file.read(SOURCE_MAX))
    found = CALLS.search("\n".join(sources))
    return found[0] if found else None
