"""Splits the parameters of a test between CI and `make check-all`."""

import os
import random

import pytest

SEED = os.environ.get("CHECK_SEED", "1")  # decides which tests CI draws, here and in ci_share.py

# For GPU tests that concern only one lender; the others run with both.
with_broker = pytest.mark.parametrize("brokered", [True], ids=["broker"])
without_broker = pytest.mark.parametrize("brokered", [False], ids=["local"])


def draw_one(values):
    """Returns the element of the list `values` that the seed chooses for CI."""
    return random.Random(SEED).choice(values)


def one_quick(cases):
    """Returns the list `cases` of pytest.param(), with all but a seeded one marked extended."""
    quick = draw_one(cases)
    return [case if case is quick else pytest.param(*case.values, id=case.id,
                                                    marks=[*case.marks, pytest.mark.extended])
            for case in cases]


def quick_and_extended(values, quick):
    """Return `values` for pytest.mark.parametrize, with those not in `quick` marked extended."""
    assert quick and all(value in values for value in quick), "`quick` must be a non-empty subset"
    return [value if value in quick else pytest.param(value, marks=pytest.mark.extended) for value in values]
