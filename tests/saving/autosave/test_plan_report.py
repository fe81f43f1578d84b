"""How a plan is worded and decided, without a kernel."""

import json
import sys

import pytest
from cli import BUILD

sys.path.insert(0, str(BUILD / "python"))

import reitos.script  # noqa: F401 - the engine then loads without IPython, which this interpreter lacks
from reitos.autosave.planning import changed_lines, consent, report
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.state.frames import NotResumable
from reitos.wording.messages import has_code, reason_of

SIZE = Change(Kind.SETTING, "size", Verdict.CONFIRM, "64", "32")


def test_long_plan_shows_people_its_doubts_and_programs_everything():
    certain = [Change(Kind.VARIABLE, f"v{n}", Verdict.CERTAIN, new="a\n\x1b[2J") for n in range(500)]
    plan = ChangePlan(1, "here", [*certain, SIZE])
    text = report.as_text(plan)
    assert "64 -> 32" in text and "\x1b" not in text and has_code(text, {"plan-abridged"})
    assert len(text.splitlines()) == report.LINES_MAX + 2
    assert len(report.as_record(plan)["changes"]) == 501


def test_rank_without_a_change_stops_with_the_plan_of_the_others():
    def gather(topic, values):
        return values + [json.dumps(report.record_change(SIZE))] * 2 * (topic == "plan")

    with pytest.raises(consent.PlanStopped) as stop:
        consent.require(ChangePlan(1, "here"), consent.Answer(), gather, str)
    assert [change["name"] for change in stop.value.record["changes"]] == ["size"]


def test_changed_lines_are_bounded_and_printable():
    plan = ChangePlan(1, "here", [SIZE])
    new = "\n".join(f"x{number} = 1  # \x1b[2J" + "y " * 500 for number in range(100))
    changed_lines.add(plan, "cell [1]", "", new)
    lines = plan.edits["cell [1]"]
    assert lines[0].startswith("+ x0 = 1") and lines[changed_lines.LINES_MAX:] == ["... 80 more"]
    text = report.as_text(plan)
    assert "\x1b" not in text and max(map(len, text.splitlines())) < changed_lines.WIDTH + 20


@pytest.mark.parametrize(("line", "is_hidden"), [
    ("login('hf_" + "aB3d" * 8 + "')", True), ("api_key: str = 'abc'", True), ("%env HF_TOKEN=abc", True),
    ("!tool --password abc", True), ("url = 'https://ada:abc@host/'", True),
    ("Client('x7Kq2mZ9pL4vB8nR1t')", True),
    ("MIIEvQ2BADANBg9qhkiG9w0BAQEFAASC", True), ("    pass", False), ("token = next(tokens)", False),
    ("model = AutoModelForSeq2SeqLM.from_pretrained('t5-small', max_tokens=5)", False)])
def test_line_that_may_hold_a_secret_is_hidden(line, is_hidden):
    assert changed_lines.masked(line) == (changed_lines.HIDDEN if is_hidden else line)


def test_change_that_fails_is_named():
    plan = ChangePlan(1, "here", [Change(Kind.SETTING, "rate", Verdict.CONFIRM, apply=lambda: 1 / 0)])
    with pytest.raises(NotResumable) as failure:
        plan.apply()
    assert reason_of(failure.value).fields["name"] == "rate"
