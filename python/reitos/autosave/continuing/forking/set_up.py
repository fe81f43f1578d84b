"""Compares the set-ups for a fork. Both run only in the sandbox.

A real run could write the original's files, or put back those that it has changed meanwhile. The files that
the edited set-up writes come back in its outcome instead, and layout.py places them.
"""

from __future__ import annotations

import ast
import pickle
import re
from dataclasses import replace

from reitos.autosave.continuing.comparing.outline import Form, Node
from reitos.autosave.continuing.corrections.verdicts import SetUpResult
from reitos.autosave.continuing.setup.effects import NAME
from reitos.autosave.continuing.setup.job import Job, Outcome, Side
from reitos.autosave.continuing.setup.rerun import SetUp, describe_unseen
from reitos.autosave.planning.changes import Change, Kind, Verdict
from reitos.wording.messages import message

TEXT = re.compile(r"""(?:\w*Path\()?('[^']*'|"[^"]*")\)?""")  # the repr() of a string or a path
ONLY_MAKES_FOLDER = re.compile(r"(\S*sh -c )?'?mkdir [^;&|<>`$\n]*")


def read_quoted(text: str) -> str:
    """Returns what is between the quotes of a string or a path in a line of the plan, or an empty string."""
    match = TEXT.fullmatch(text)
    return match[1][1:-1] if match else ""


def _read_text(node: Node | None) -> str:
    """Returns a plain value as it would appear in a file's name, or an empty string.

    A node comes from a scratch process, and has a string or a path only as the repr() that the plan shows.
    """
    if node is None or node.form is not Form.PLAIN:
        return ""
    if match := TEXT.fullmatch(node.text):
        return str(ast.literal_eval(match[1]))
    # A whole number in a name may as well be an epoch, as in model-3.pt, so moves.py never replaces one.
    return node.text if type(node.value) is float else ""


def list_changed_texts(edited: Outcome) -> set[tuple[str, str]]:
    """Returns the old and the new text of each string, path and float that the edit changes."""
    comparisons = map(pickle.loads, edited.differences)
    return {(_read_text(each.old), _read_text(each.new)) for found in comparisons for each in found.found}


class ForkSetUp(SetUp):
    """`outcomes` has those of the control and of the edited side, if they have run and can be trusted."""

    outcomes: tuple[Outcome, Outcome] | None = None

    def _make_job(self, control: Side, edited: Side) -> Job:
        return replace(super()._make_job(control, edited), is_fork=True)

    def _draft(self, before: Outcome, after: Outcome, changes: list[Change]) -> None:
        if why := describe_unseen(before, after, bool(changes)):
            self._on_unseen(why, [])
            return
        others = {command for command in after.skipped if not ONLY_MAKES_FOLDER.fullmatch(command)}
        if self._needs_programs(before, replace(after, skipped=others)):
            self._on_unseen(message("fork-set-up-starts-programs"), [])
            return
        self.outcomes = before, after
        self._corrections.set_up = SetUpResult(len(self._outer_loops), has_changes=bool(changes))
        self._add(changes + self._list_doubts(before, after))

    def _on_unseen(self, why: str, preview: list[Change]) -> None:
        note = message("fork-needs-real-set-up", why=why)
        self._add([Change(Kind.SETTING, NAME, Verdict.REFUSED, note=note)])
