"""The buffers of Arrow, Polars and pandas are saved once, incrementally and exactly."""

import pytest

from cuda_double import ML_PYTHON
from lib_state import HERE, python

CHECKS = ["arrow_types", "pandas_views", "aliases_of_numpy", "incremental_saves", "memory_is_freed",
          "groups_of_repeat", "mapped_files", "polars_types", "polars_views", "polars_alone",
          "named_differences", "mapped_again", "dlpack", "blocks_from_arrow"]


@pytest.mark.parametrize("check", CHECKS)
def test_columns(check, tmp_path):
    python(HERE / "column_checks.py", check, cwd=tmp_path, interpreter=ML_PYTHON)
