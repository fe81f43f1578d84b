"""Decisions on stored reasons do not depend on the words of the catalogue."""

import sys

import pytest
from cli import BUILD

sys.path.insert(0, str(BUILD / "python"))

import reitos.script  # noqa: F401 - the engine then loads without IPython, which this interpreter lacks
from reitos.autosave.files import records
from reitos.state.common import restored
from reitos.state.pytorch import device_memory
from reitos.state.saving import watchdog
from reitos.wording import stored_reasons
from reitos.wording.catalogue import TEXTS
from reitos.wording.messages import message


@pytest.mark.parametrize(("stored", "code"), [
    (watchdog.STALLED, "object-stalled"),
    (watchdog.GROWING, "object-growing"),
    (watchdog.INTERRUPTED, "object-interrupted"),
    (device_memory.STRANDED, "object-waits-for-gpu"),
    (device_memory.DESTROYED, "object-destroyed-on-gpu"),
    (restored.SECRET_MISSING, "object-secret"),
    ("its 1.5 MiB do not fit --space-budget", "object-over-budget"),
])
def test_reworded_object_reason_keeps_its_code(monkeypatch, stored, code):
    monkeypatch.setitem(TEXTS, code, "other words")
    reason = f"run.log: {stored}"
    assert stored_reasons.ends_with(reason, [code])
    assert not stored_reasons.includes(reason, stored_reasons.OBJECT_SPELLINGS.keys() - {code})
    assert restored.shortened(reason) == "run.log: other words"


def test_a_reason_to_store_is_an_exact_string():
    reason = stored_reasons.stored_reason("unsaved-cursor-error", error=message("not-in-loop"))
    assert type(reason) is str
    assert TEXTS["not-in-loop"] in reason


@pytest.mark.parametrize("code", ["unsaved-device-size-limit", "unsaved-device-time-limit"])
def test_a_device_limit_is_named_in_its_reason(code):
    assert device_memory.LIMITS in TEXTS[code]


def test_file_reasons_are_decoded():
    assert stored_reasons.describe_file(records.OTHER_WRITER).code == "file-other-writer"
    assert stored_reasons.describe_file("no copy could be kept: {full}").fields == {"error": "{full}"}
    assert stored_reasons.describe_file("Permission denied") == "Permission denied"


def test_failures_of_a_restore_are_found_by_code(monkeypatch):
    monkeypatch.setitem(TEXTS, "part-not-restored", "Lost {name} ({why})")
    notes = [message("part-not-restored", name="locale", why="unknown"), "a is not restored: b.csv"]
    assert restored.failures_in(notes) == {"locale": "unknown"}
