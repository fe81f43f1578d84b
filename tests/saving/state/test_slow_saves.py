"""A save that exceeds its time budget yields to the next request."""

from pathlib import Path

import pytest
from daemon import Daemon
from live_notebook import Notebook
from waiting import code_setting_timers, wait_until

POLICY = "__import__('sys').modules['reitos.kernel.current'].keeper.saver.coalescer"
LIBRARY = """
import os, time
class Record:
    def __reduce__(self):
        end = time.thread_time() + 0.01
        while time.thread_time() < end:
            pass
        open("reduced", "w").close()
        return Record, ()
"""


@pytest.fixture(scope="module")
def shared():
    daemon = Daemon()
    try:
        daemon.start()
        Path(daemon.root, "records.py").write_text(LIBRARY)
        yield daemon
    finally:
        daemon.close()


@pytest.fixture
def nb(shared, request):
    """Cell [1] is a slow save. Timers are too long to expire, so machine load decides nothing."""
    nb = Notebook(shared, request.node.name + ".ipynb")
    timers = code_setting_timers(defer_s=600, cooldown_max_s=600, precaution_s=0)
    nb.process = int(nb.text(f"{timers}\nimport os, records\n"
                             "rows = [records.Record() for _ in range(15)]\nprint(os.getpid())"))
    nb.settle(1)
    yield nb
    nb.server.stop_kernel(nb.kid)


def coalesced(nb):
    return sorted(v["execution_count"] for v in nb.log()["versions"] if v.get("coalesced"))


def test_only_slow_saves_wait_for_an_idle_kernel(nb):
    for source in "small = 1", "small += 1", "rows.append(small)", code_setting_timers(defer_s=0.01):
        nb.run(source)
    nb.settle(5)
    assert coalesced(nb) == [4]
    nb.kill(nb.process)
    assert nb.text("print(rows[15:])") == "[2]"


@pytest.mark.parametrize("only_marks", [False, True])
def test_run_stale_cells_makes_a_deferred_save_urgent(nb, only_marks):
    nb.run("rows.append(1)")
    request = nb.c.request("reitos_stale_request", {"cells": []}, metadata={"reitos_no_wake": only_marks})
    assert nb.collect(request).of("reitos_stale_reply")[0]["content"]["pending"]
    nb.run("rows.append(2)")
    nb.run("%reitos status")
    nb.settle(3)
    assert coalesced(nb) == ([2] if only_marks else [])


def test_a_request_stops_a_save_that_has_started(nb):
    started = Path(nb.d.root, "reduced")
    nb.run(f"{code_setting_timers(defer_s=0.01)}; rows = None")
    nb.settle(2)
    started.unlink()
    nb.run("rows = [records.Record() for _ in range(100_000)]")  # a quarter of an hour to save
    wait_until(started.exists, "the save")
    nb.run("del rows[1:]")
    nb.settle(4)
    assert coalesced(nb) == [3]
    nb.kill(nb.process)
    assert nb.text("print(len(rows))") == "1"


def test_loss_is_bounded_and_reported(nb):
    nb.run("rows.append(2)")
    nb.run(f"rows.append(3); {POLICY}.clock = lambda: __import__('time').monotonic() + 601")
    nb.run("rows.append(4)")
    nb.run("rows.append(5)")
    nb.settle(4)
    assert coalesced(nb) == [2, 4]
    nb.kill(nb.process)
    reply = nb.run("print(rows[15:])")
    assert "[2, 3]" in reply.text and "Cells [4] to [5] were not saved" in nb.shown(reply)


def test_a_long_cell_is_saved_before_the_next(nb):
    nb.run(f"rows.append(2); {POLICY}.note_cell(601)")
    nb.run("small = 1")
    nb.settle(3)
    assert coalesced(nb) == []
