"""Every order of events that a kernel process can meet before it has loaded or declined its state."""

import itertools
import sys

import pytest

from lib_state import BUILD

sys.path.insert(0, str(BUILD / "python"))

from reitos.state.restoring.recovery_state import Phase, RecoveryState

YESTERDAY = {"cause": "shutdown"}
OFFER = {"deferred": True, "resumed": True, "last_run": YESTERDAY}
EVENTS = {
    "welcome": lambda state: state.on_welcome({}),
    "offer": lambda state: state.on_welcome(OFFER),
    "restore": RecoveryState.on_restore,
    "resume": RecoveryState.on_resume,
    "decline": RecoveryState.on_decline,
}


def wishes(state):
    return {name for name, wish in state.request().items() if wish}


def deferred():
    state = RecoveryState(False, "wanted", {})
    state.on_welcome(OFFER)
    state.on_restore()
    assert state.phase is Phase.DEFERRED
    return state


@pytest.mark.parametrize(("replaces", "resume", "expected", "follows_stop"), [
    (False, None, set(), False),
    (False, "crashed", set(), False),
    (False, "wanted", {"resume", "defer"}, True),
    (True, None, {"restore"}, False),
    (True, "wanted", {"restore", "resume", "defer"}, True),
])
def test_first_request(replaces, resume, expected, follows_stop):
    state = RecoveryState(replaces, resume, {})
    assert (wishes(state), state.follows_stop) == (expected, follows_stop)


def test_a_resume_is_not_deferred_again():
    state = deferred()
    state.on_resume()
    assert wishes(state) == {"restore", "resume"}


def test_a_deferral_survives_sleep():
    woken = RecoveryState(True, None, deferred().record)
    assert wishes(woken) == {"restore", "defer"}
    woken.on_welcome({"deferred": True, "last_run": {"cause": "crash"}})
    assert (woken.deferred, woken.resuming, woken.last_run) == (True, True, YESTERDAY)


def test_a_later_kernel_replaces_the_deferred_run():
    woken = RecoveryState(True, None, deferred().record)
    woken.on_welcome({**OFFER, "last_run": {"cause": "culled"}})
    assert woken.last_run == {"cause": "culled"}


def test_a_restart_forgets_the_deferral():
    assert RecoveryState(False, None, deferred().record).record == {}


def test_a_load_that_crashed_is_not_repeated():
    state = RecoveryState(True, None, {**deferred().record, "loading": True})
    assert (state.phase, state.load_crashed, wishes(state)) == (Phase.SETTLED, True, set())


def test_no_order_of_events_loads_over_live_variables():
    accepted = set()
    for order in itertools.product(EVENTS, repeat=5):
        state = RecoveryState(False, "wanted", {})
        for event in order:
            before = dict(vars(state))
            try:
                EVENTS[event](state)
            except AssertionError:
                assert vars(state) == before
                continue
            accepted.add(event)
            assert before["phase"] is not Phase.SETTLED
            assert state.pending or not wishes(state)
    assert accepted == set(EVENTS)
