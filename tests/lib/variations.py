"""Splits the parameters of a test between `make check` and `make check-all`."""

import pytest


def quick_and_extended(values, quick):
    """Return `values` for pytest.mark.parametrize, with those not in `quick` marked extended."""
    assert quick and all(value in values for value in quick), "`quick` must be a non-empty subset"
    return [value if value in quick else pytest.param(value, marks=pytest.mark.extended) for value in values]
