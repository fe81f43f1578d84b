"""A message keeps its code and fields on its way to each host, and the catalogue alone supplies the words."""

import json
import string
import sys

import pytest

from cli import BUILD

sys.path.insert(0, str(BUILD / "python"))

import reitos.script  # noqa: F401 - the engine then loads without IPython, which this interpreter lacks
from reitos.autosave import NotResumable
from reitos.autosave.records.savepoint import Details
from reitos.autosave.records.verdict import Verdict
from reitos.state.common import stored_names
from reitos.state.common.notices import Notice
from reitos.state.process import secret_values
from reitos.wording import losses
from reitos.wording.catalogue import HOST_TEXTS, TEXTS
from reitos.wording.messages import from_record, has_code, message, render, to_record

AWKWARD = "notes on the cell after [3] {x} $cell \\1. To start over, delete the notebook; set REITOS_CONTINUE=a"


def sent(note):
    return from_record(json.loads(json.dumps(to_record(note), allow_nan=False)))


def formats_of(text):
    return {name: spec for _, name, spec, _ in string.Formatter().parse(text) if name}


@pytest.mark.parametrize("wording", HOST_TEXTS)
def test_no_host_rewrites_a_field(wording):
    for code, text in TEXTS.items():
        fields = {name: 1 if spec else AWKWARD for name, spec in formats_of(text).items()}
        shown = render(sent(message(code, **fields)), wording)
        assert (shown.code, shown.fields) == (code, fields)
        assert shown == HOST_TEXTS[wording].get(code, text).format(**fields)


@pytest.mark.parametrize(("wording", "subject", "advice"), [
    ("cell", "cell", "run `%reitos continue --apply`. To start over, run the cell again"),
    ("batch", "cell", "add --apply to `reitos run`. To start over, leave out --resume"),
    ("script", "script", "add --apply to `reitos run`"),
    ("cell_command", "script", "run `%reitos continue --apply`"),
])
def test_reason_and_advice_are_in_the_words_of_the_host(wording, subject, advice):
    error = NotResumable(message("code-changed", what="the cell.py"))
    refusal = losses.join([message("cannot-continue", why=error), message("start-cell-over")], ". ")
    shown = render(sent(render(refusal, "script")), wording)
    assert shown.startswith(f"cannot continue the {subject} because the cell.py ")
    assert shown.endswith(advice)
    assert has_code(shown, {"code-changed"})


def test_words_in_a_field_are_not_a_code():
    assert not has_code(message("files-returned", files=TEXTS["not-in-loop"]), {"not-in-loop"})


def test_metadata_has_the_code_and_fields_of_each_line():
    why = message("inside-finally", line=7)
    text = losses.join([message("savepoints-lacking", why=why), message("files-returned", files="a.csv")])
    marker = Notice(text).content()["metadata"]["reitos"]
    assert marker["code"] == "savepoints-lacking"
    assert marker["fields"] == {"why": {"code": "inside-finally", "fields": {"line": 7}, "text": why}}
    assert [part["code"] for part in marker["parts"]] == ["savepoints-lacking", "files-returned"]


@pytest.mark.parametrize("stored", [
    {},
    {"obstacle_message": {"text": "the cell was busy", "code": "of-a-later-release", "fields": {}}},
    {"obstacle_message": {"text": "the cell was busy", "code": "inside-finally", "fields": {"other": 1}}},
])
def test_obstacle_of_another_release_is_shown_as_stored(stored):
    record = {"where": "", "obstacle": "the cell was busy", **stored}
    obstacle = Details.from_record({"autosave": record}).obstacle
    assert "the cell was busy" in render(message("no-savepoint", why=obstacle), "script")


@pytest.mark.parametrize(("where", "code"), [
    ("before line 3", "place-before-line"), ("at epoch 2", "place-at"), ("in the loop on line 1", None)])
def test_place_of_an_earlier_release_gets_its_code(where, code):
    place = Details.from_record({"autosave": {"where": where, "obstacle": None}}).where
    assert (place, losses.code_of(place)) == (where, code)


def test_note_in_an_earlier_image_is_found():
    assert stored_names.to_current("reitos.state.losses") == losses.__name__


@pytest.mark.parametrize(("has_vault", "fate"),
                         [(True, "secrets-in-memory"), (False, "secrets-only-in-process")])
def test_secrets_are_said_to_survive_a_crash_only_with_a_vault(has_vault, fate, monkeypatch, tmp_path):
    (tmp_path / "vault").touch()
    monkeypatch.setenv("REITOS_VAULT", str(tmp_path / "vault") if has_vault else "")
    monkeypatch.setattr(secret_values, "_holders", {"token": {"key"}})
    monkeypatch.setattr(secret_values, "_announced", set())
    warning = secret_values.take_warning()
    assert (warning.code, warning.fields["fate"].code) == ("secret-unsaved", fate)


def test_a_stored_verdict_with_a_retired_code_keeps_its_words():
    where = "in an earlier run with the same code and packages, whose arguments and data may have differed"
    verdict = Verdict.from_record({"format": 1, "state": "checked", "why": {"text": ""}, "where": where,
                                   "version": 0, "code": "place-earlier-run"})
    assert verdict.is_protected and where in verdict.describe()
