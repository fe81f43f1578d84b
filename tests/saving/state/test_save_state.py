"""The saver's state machine, in every order of events."""

import itertools
import re
import runpy

import pytest
from daemon import REPO

SaveState = runpy.run_path(str(REPO / "python/reitos/state/saving/save_state.py"))["SaveState"]


class Kernel:
    """Drives the machine as the saver does, and keeps its own account of the unsaved cells."""

    def __init__(self):
        self.announced, self.unsaved = [False], []
        self.state = SaveState(lambda: self.announced.append(self.state.deferred))

    def end_cell(self):
        self.unsaved.append(object())
        self.state.schedule(self.unsaved[-1])

    def capture(self):
        if self.state.take(may_postpone=False):
            self.savepoint()

    def coalesce(self):
        if cell := self.state.take(may_postpone=True):
            self.state.postpone()
        self.state.end_attempt()
        return cell

    def defer(self):
        if cell := self.coalesce():
            self.state.reschedule(cell)

    def savepoint(self):
        self.state.on_captured(None, is_autosave=False)
        self.unsaved = [cell for cell in self.unsaved if cell is self.state.due]

    def autosave(self):
        self.state.on_captured(None, is_autosave=True)

    def fail(self):
        self.state.on_failure()
        if self.state.due is None:
            self.unsaved = []  # the user has been told


def test_no_order_of_events_forgets_a_cell_or_misinforms_the_daemon():
    phases = set()
    events = "end_cell", "capture", "coalesce", "defer", "savepoint", "autosave", "fail"
    for order in itertools.product(events, repeat=5):
        kernel = Kernel()
        state = kernel.state
        for event in order:
            getattr(kernel, event)()
            assert bool(kernel.unsaved) == (state.deferred or state.due is not None), order
            assert kernel.announced[-1] == state.deferred and not state.attempting, order
        assert all(a != b for a, b in itertools.pairwise(kernel.announced)), order
        phases.add(state.phase)
    assert phases == set(type(state.phase))


def test_cell_of_a_subshell_stays_due_if_it_ends_during_a_capture():
    state = Kernel().state
    state.schedule("main")
    assert state.take(may_postpone=True) == "main" and state.attempting
    state.schedule("subshell")
    state.on_captured(None, is_autosave=False)
    assert state.take(may_postpone=False) == "subshell"


def test_forced_save_cannot_be_postponed():
    state = Kernel().state
    state.schedule("cell")
    state.take(may_postpone=False)
    with pytest.raises(AssertionError):
        state.postpone()


def test_partial_capture_and_checkout_need_a_comparison():
    state = Kernel().state
    state.note_code("x = 1")
    state.on_captured(["x"], is_autosave=False)
    assert not state.covered
    state.on_all_compared()
    assert (state.covered, state.looked, state.ran) == (True, ["x"], ["x = 1"])
    state.on_checkout()
    assert (state.covered, state.looked, state.ran) == (False, [], [])


def test_no_other_part_assigns_the_state():
    assignment = re.compile(r"saver\.state\.\w+ [|+]?= |saver\.(state\.)?ran\.append")
    assert not [path for path in (REPO / "python").rglob("*.py") if assignment.search(path.read_text())]
