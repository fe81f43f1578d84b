"""What REITOS says of the cells before a long one is what a restore returns.

The seeded test draws a session, an event, a delay and a fault. CHECK_SEED selects other sessions, and
REITOS_RANDOM_SESSIONS sets their number. No rule depends on the length of a delay.
"""

import os
import random
import time
from contextlib import closing
from pathlib import Path

import pytest
from daemon import Daemon
from kernel_faults import DELAYS_S
from live_notebook import Notebook
from set_up_sessions import FAULTS, FORESEEN, INTERVAL_S, LONG, SET_UP, WITH_SAVEPOINTS, Session
from variations import SEED, quick_and_extended
from waiting import code_setting_timers, wait_until

CELLS = ["large", "small", "large-call", "small"]  # the first defers its save, and so do all after it
SESSIONS = list(range(int(os.environ.get("REITOS_RANDOM_SESSIONS", 24))))
SLOW_LIBRARY = """import time
class Tokenizer:
    def __reduce__(self):
        end = time.thread_time() + 0.05
        while time.thread_time() < end: pass
        return Tokenizer, ()
"""
CRASHING_LIBRARY = """import os
class Bomb:
    def __reduce__(self):
        os.kill(os.getpid(), 9)
"""


@pytest.fixture
def server():
    with closing(Daemon(preload="numpy", spares=0, env={"REITOS_STATE_AUTOSAVE": str(INTERVAL_S)})) as daemon:
        yield daemon.start()


@pytest.mark.parametrize("long", quick_and_extended(list(FORESEEN), ["sleep"]))
def test_earlier_cells_are_saved_before_a_long_one(server, long):
    session = Session(server, "a", CELLS, long, precaution_s=0)
    session.run_all()
    session.wait_logged()
    assert sum("coalesced" in version for version in session.nb.log()["versions"]) == len(CELLS) - 1
    session.kill_then_restart()
    assert session.check_promises() == []


def test_a_cheap_save_precedes_an_unknown_call(server):
    session = Session(server, "a", CELLS, "native", precaution_s=600)
    session.run_all()
    session.wait_logged()
    session.kill_kernel()
    assert session.check_promises() == []


@pytest.mark.parametrize("case", quick_and_extended(
    [(long, fault) for long in ("hidden-loop", "native") for fault in FAULTS],
    [("hidden-loop", "kill_then_restart"), ("native", "lose_machine")]), ids="-".join)
def test_cells_behind_an_unforeseen_long_one_are_named(server, case):
    long, fault = case
    session = Session(server, "a", CELLS, long, precaution_s=0)
    session.run_all()
    if long in WITH_SAVEPOINTS:
        session.wait_savepoint()
    else:
        session.wait_logged()
    getattr(session, fault)()
    assert session.check_promises() == [2, 3, 4, 5]
    assert "Cells [2] to [" in session.status and "the results of cells [2] to [5]." in session.table
    assert not session.error or "lack the results of cells [2] to [5]" in session.error


def test_an_object_that_is_slow_to_save_does_not_wait_behind_a_long_cell(server):
    Path(server.root, "tokens.py").write_text(SLOW_LIBRARY)
    nb = Notebook(server)
    pid = nb.pid()
    timers = code_setting_timers(slow_reducer_s=0.01, slow_reducer_max_s=600, check_delay_s=600,
                                 slow_save_s=600, save_budget_s=600)
    nb.run(f"{timers}\nimport tokens\ntrainer = {{'tokenizer': tokens.Tokenizer()}}")
    nb.run("trainer['rate'] = 0.1")
    request, _ = nb.start_blocked()
    wait_until(lambda: any("autosave" in version for version in nb.log()["versions"]), "a savepoint")
    nb.kill(pid)
    nb.collect(request)
    assert nb.text("print(trainer['rate'])") == "0.1"


def test_a_long_cell_does_not_run_after_a_crash_in_the_save_before_it(server):
    Path(server.root, "bombs.py").write_text(CRASHING_LIBRARY)
    session = Session(server, "a", [], "sleep", precaution_s=0)
    session.nb.run(f"x += 1; os.sys.path.append({server.root!r})")
    session.nb.run("import bombs; bomb = bombs.Bomb()")
    reply = session.nb.run("for epoch in range(3): x += 1", status="error").reply
    assert reply["ename"] == "KernelDied" and "lack the results of cell" in reply["evalue"]


def test_status_does_not_say_all_while_a_variable_has_not_returned(server):
    library = Path(server.root, "models.py")
    library.write_text("class Model: pass")
    nb = Notebook(server)
    pid = nb.pid()
    nb.run("model, a, b = __import__('models').Model(), 1, 2")
    assert nb.calm().startswith("All ")
    library.write_text("")
    nb.kill(pid)
    for source in "a += 1", "model = 3":
        status = nb.calm(compared=False)
        assert not status.startswith("All ") and "model" in status
        nb.run(source)
    assert nb.calm().startswith("All ")


@pytest.mark.parametrize("number", quick_and_extended(SESSIONS, SESSIONS[:3]))
def test_random_kills(server, number):
    draw = random.Random(f"{SEED}/{number}")
    set_up = draw.choices(draw.choice([["small"], list(SET_UP), list(SET_UP)]), k=draw.randint(1, 6))
    long = draw.choice(list(LONG))
    timers = {"precaution_s": draw.choice([0, 0, 1]), "defer_s": draw.choice([0.001, 0.25, 600])}
    event = draw.choice(["started", "started", "logged"] + ["savepoint"] * 2 * (long in WITH_SAVEPOINTS))
    count = draw.randint(2, len(set_up) + 2)
    delay = draw.choice([*DELAYS_S, INTERVAL_S])
    fault = draw.choice(FAULTS)
    print(set_up, long, timers, f"{fault} {delay} s after {event}", count)

    session = Session(server, "a", set_up, long, **timers)
    session.run_all()
    if event == "started":
        session.wait_started(count)
    else:
        getattr(session, f"wait_{event}")()
    time.sleep(delay)
    getattr(session, fault)()
    missing = session.check_promises()
    if long in FORESEEN and event != "started":
        assert not missing
