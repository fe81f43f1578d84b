"""The wording and the two forms of a notice."""

import sys
import time
from html.parser import HTMLParser

import pytest
from lib_state import BUILD

sys.path.insert(0, str(BUILD / "python"))

from reitos.wording import losses
from reitos.state.common.notices import Notice  # noqa: E402
from reitos.state.common.restored import Restored  # noqa: E402


class Page(HTMLParser):
    def __init__(self, source):
        super().__init__()
        self.tags, self.visible, self.folded = set(), "", ""
        self.feed(source)

    def handle_starttag(self, tag, _attributes):
        self.tags.add(tag)

    def handle_data(self, data):
        if "pre" in self.tags:
            self.folded += data
        elif "details" not in self.tags:
            self.visible += data


def test_text_stays_text_and_only_two_lines_are_visible():
    content = Notice("a <i>{b}</i>\n&lt;\n<u>third", details="x < y</pre><img src=x>").content()
    page = Page(content["data"]["text/html"])
    assert page.tags == {"div", "b", "br", "details", "summary", "pre"}
    assert page.visible == "REITOS a <i>{b}</i>&lt;" and page.folded == "<u>third\nx < y</pre><img src=x>"
    assert content["data"]["text/plain"] == "a <i>{b}</i>\n&lt;\n<u>third Details: `%reitos details`"


def test_commands_are_shown_as_code():
    page = Page(Notice("Run `%reitos checkout <1>`, not ` this.").content()["data"]["text/html"])
    assert "code" in page.tags and page.visible == "REITOS Run %reitos checkout <1>, not ` this."


@pytest.mark.parametrize("cause, start", [
    ("crash", "The kernel crashed and was restored"),
    ("job-ended", "The job ended. The kernel was restored"),
    ("from-a-later-release", "The kernel stopped. The kernel was restored")])
def test_headline_has_the_cause(cause, start):
    restored = Restored(3, {"a": ("exact", None), "_1": ("exact", None)})
    restored.cause, restored.saved_at = cause, time.mktime((2020, 5, 4, 18, 12, 0, 0, 0, -1))
    assert restored.text() == f"{start} with 1 variable from 2020-05-04 18:12."


def test_metadata_lists_every_affected_variable():
    notes = ["A remark.", losses.note("Not restored exactly: a and 1 more.", losses.INEXACT, "ba")]
    restored = Restored(3, {f"v{i}": ("missing", "socket") for i in range(9)}, notes)
    assert Notice(restored.summary()).content()["metadata"]["reitos"]["variables"] == {
        "inexact": ["a", "b"], "lost": [f"v{i}" for i in range(9)]}
    assert Notice(Restored(3).summary()).content()["metadata"] == {
        "reitos": {"notice": "info", "details": "", "code": "restored",
                   "fields": {"version": 3, "cause": "crash"}, "parts": [{"text": Restored(3).headline()}]}}


def test_only_variables_are_offered_for_recomputing():
    report = {"library state pool._shared": ("missing", "socket")}
    assert Restored(3, report).advice() == ""
    assert Restored(3, {**report, "conn": ("missing", "socket")}).rebuildable() == ["conn"]


def test_long_parts_go_to_the_details():
    restored = Restored(3, {f"v{i}": ("missing", "socket") for i in range(9)})
    restored.lost = 4, 4, "first()\nsecond()"
    headline, advice = restored.summary().split("\n")
    assert headline.endswith("v4 (socket) and 4 more.")
    assert advice == "Cell [4] was not saved. Run it again: first() ..."
    assert "v8 is not restored: socket" in restored.details() and "    second()" in restored.details()


@pytest.mark.parametrize("reason, shown", [
    ("Token object, which cannot be copied (TypeError: " + "no " * 90 + ")",
     "Token object, which cannot be copied"),
    ("x" + "['key']" * 30 + ": socket", "contains: socket"),
    ("ImportError: " + "word " * 40, "ImportError: " + "word " * 21 + "...")])
def test_a_long_reason_keeps_its_start(reason, shown):
    restored = Restored(3, {"x": ("missing", reason)})
    assert restored.headline().endswith(f"Not restored: x ({shown}).") and reason in restored.details()


def test_starting_again_includes_every_lost_cell():
    restored = Restored(3)
    restored.lost, restored.offer = (10, 11, "train()"), "Run `%reitos continue`"
    assert restored.advice().endswith("or start again from cell [10].")
