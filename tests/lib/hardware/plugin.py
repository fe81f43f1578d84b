"""`pytest -p hardware.plugin` selects the tests that use a GpuLab, and gives them real GPUs."""

import functools
from pathlib import Path

import pytest
from gpu_lab import GpuLab

from hardware.cards import Card, ProbeError, find_gpus
from hardware.real_gpu import RealGpu


def read_exclusions():
    """Reasons by test name."""
    reasons = {}
    for paragraph in Path(__file__).with_name("doubles-only.txt").read_text().split("\n\n"):
        reason, *names = paragraph.splitlines()
        reasons |= dict.fromkeys(names, reason.removeprefix("# "))
    return reasons


def pytest_sessionstart(session):
    if getattr(session.config.option, "numprocesses", None):
        raise pytest.UsageError("tests on real GPUs must run one at a time; omit -n")
    try:
        cards = [Card(gpu["id"]) for gpu in find_gpus()]
    except ProbeError as error:
        pytest.exit(f"no usable NVIDIA GPU: {error}", returncode=1)
    for card in cards:
        session.config.add_cleanup(card.close)
    GpuLab.open_hardware = staticmethod(functools.partial(RealGpu, cards))


def uses_lab(item):
    fixtures = [definitions[-1].func for definitions in item._fixtureinfo.name2fixturedefs.values()]
    return "gpu_lab" in item.fixturenames or any("GpuLab" in function.__code__.co_names
                                                 for function in (item.function, *fixtures))


def pytest_collection_modifyitems(config, items):
    config.hook.pytest_deselected(items=[item for item in items if not uses_lab(item)])
    items[:] = filter(uses_lab, items)
    reasons = read_exclusions()
    for item in items:
        if reason := reasons.get(item.originalname):
            item.add_marker(pytest.mark.skip(reason=reason))


def pytest_configure(config):
    config.option.require_tests = not config.option.collectonly
