"""A cell that was continued is as fresh as one that ran through."""

import itertools
import json
import re
from contextlib import closing

import pytest
from jupyter_ws import Result
from long_cells import CUES, LongCellNotebook, start_daemon
from stale_editor import Editor
from variations import quick_and_extended
from waiting import code_setting_timers

COALESCE = code_setting_timers(large_save_bytes=1 << 20, defer_s=600, cooldown_max_s=600, cooldown_factor=1e9)
COALESCE += "\n__import__('autosave_cues').misjudge_long_cells()"
SETUP = f"{COALESCE}\nimport numpy as np\nx = np.arange(500_000.)", "x += 1; rate = 2", "steps = 6"
LOOP = "for i in range(steps):\n    x *= rate; save_if(i == 2); kill_if(i == 4)"


def test_cells_that_only_the_savepoint_includes_count_as_run():
    with closing(start_daemon(preload="numpy")) as daemon:
        nb = LongCellNotebook(daemon, "training")
        for source in SETUP:
            nb.run(source)
        nb.run_until_killed(LOOP)
        assert sorted(v["execution_count"] for v in nb.log()["versions"] if v.get("coalesced")) == [3, 4]
        nb.run("%reitos continue")
        cells = [{"id": f"c{n}", "cell_type": "code", "metadata": {}, "source": source, "outputs": [],
                  "execution_count": None} for n, source in enumerate([CUES, *SETUP, LOOP])]
        path = nb.folder / "a.ipynb"
        path.write_text(json.dumps({**json.loads(path.read_text()), "cells": cells}))
        assert ": 0 of 5." in nb.text("%reitos stale")


def test_the_failed_run_of_a_corrected_cell_is_not_its_input():
    typo = "for i in range(6):\n    seen.append(i); save_if(i == 2)\n    if i == 4: lenn(seen)"
    corrected = "%reitos continue\n" + typo.replace("lenn", "len")
    with closing(start_daemon(preload="json")) as daemon:
        nb = LongCellNotebook(daemon, "training")
        nb.run("seen = []")
        nb.run(typo, "error")
        nb.run(corrected.replace("len(", "size("), "error")
        nb.run(corrected)
        nb.run("total = sum(seen)")
        cells = [{"id": f"c{n}", "cell_type": "code", "metadata": {}, "source": source, "outputs": [],
                  "execution_count": None}
                 for n, source in enumerate([CUES, "seen = []", corrected, "total = sum(seen)"])]
        path = nb.folder / "a.ipynb"
        path.write_text(json.dumps({**json.loads(path.read_text()), "cells": cells}))
        assert ": 0 of 4." in nb.text("%reitos stale")


def test_a_failed_cell_is_not_edited_by_correcting_a_copy():
    typo = "for i in range(6):\n    seen.append(i); save_if(i == 2)\n    if i == 4: lenn(seen)"
    sources = [CUES, "seen = []", typo, "%reitos continue\n" + typo.replace("lenn", "len")]
    with closing(start_daemon(preload="json")) as daemon:
        nb = LongCellNotebook(daemon, "training")
        cells = [{"id": f"c{n}", "cell_type": "code", "metadata": {}, "source": source, "outputs": [],
                  "execution_count": None} for n, source in enumerate(sources)]
        path = nb.folder / "a.ipynb"
        path.write_text(json.dumps({**json.loads(path.read_text()), "cells": cells}))
        for cell in cells:
            nb.run(cell["source"], "error" if cell["source"] == typo else "ok", cell_id=cell["id"])
        shown = nb.text("%reitos stale")
        assert "no run is recorded" in shown and "edited" not in shown


SET_UP = [
    "import random, types\nrandom.seed(0)",
    "size = 64",
    "print(size)",
    "loader = types.SimpleNamespace(batch_size=size)\nweight = random.random()",
]
TRAINING = """for epoch in range(6):
    weight += random.random(); save_if(epoch == 2)
    if epoch == 4 and loader.batch_size > 32:
        raise MemoryError"""


@pytest.fixture(scope="module")
def long_daemon():
    with closing(start_daemon(preload="json")) as daemon:
        yield daemon


@pytest.fixture
def prepared(long_daemon, request):
    with closing(LongCellNotebook(long_daemon, request.node.name.replace("[", "-").strip("]"))) as nb:
        yield Editor(nb, [CUES, *SET_UP])


@pytest.fixture
def failed(prepared):
    """A tab whose training, cell 5, has run out of memory."""
    prepared.add(TRAINING, "error")
    return prepared


def finish(tab):
    path = tab.notebook.folder / "a.ipynb"
    path.write_text(json.dumps({**json.loads(path.read_text()), "cells": tab.cells}))
    tab.notebook.run("%reitos continue --apply")
    tab.add("print(weight, loader.batch_size)")


@pytest.mark.parametrize("rerun", [[2, 4], [2], []], ids=["all", "first", "none"])
def test_set_up_that_a_plan_has_absorbed_is_current(failed, rerun):
    failed.cell(2)["source"] = "size = 32"
    for number in rerun:
        failed.run(number)
    finish(failed)
    assert failed.causes() == {3: "input"}  # it still shows 64
    assert failed.run_stale() == [3]
    failed.cell(2)["source"] = "size = 64"
    failed.run(2)
    assert failed.causes().keys() == {3, 4, 5, 6}


def test_adjustment_below_the_training_is_current(failed):
    failed.add("loader.batch_size = 32")
    finish(failed)
    assert (failed.causes(), failed.ask()["run"]) == ({}, [])
    del failed.cells[6]
    assert failed.causes() == {} and "a change to loader that no cell above" in failed.ask()["differences"][0]


def test_set_up_that_was_stale_before_the_training_stays_stale(prepared):
    prepared.cell(2)["source"] = "size = 48"
    prepared.run(2)
    prepared.add(TRAINING, "error")
    prepared.add("loader.batch_size = 32")
    finish(prepared)
    assert prepared.causes().keys() >= {4, 5}


def test_duration_includes_the_attempt_that_was_killed(prepared):
    source = "import time\nfor i in range(size):\n    time.sleep(i == 0); save_if(i == 1); kill_if(i == 2)"
    prepared.notebook.run_until_killed(source)
    prepared.notebook.run("%reitos continue")
    prepared.cells.append({"id": f"{prepared.prefix}5", "source": source})
    assert prepared.causes() == {}
    prepared.cell(2)["source"] = "size = 32"
    assert re.search(r"\(\d+ s\)$", prepared.ask()["plan"][-1])


def test_plan_that_was_shown_first_and_a_kill_change_nothing(failed):
    failed.cell(4)["source"] = SET_UP[3].replace("size)", "size // 2)")
    failed.run(4)
    failed.notebook.run("%reitos continue", "error")
    pid = failed.notebook.pid()
    failed.notebook.calm()
    failed.notebook.kill(pid)
    finish(failed)
    assert (failed.causes(), failed.ask()["run"]) == ({}, [])


# Stop n comes in iteration 4n + 2. A "kill" has no savepoint of its own attempt, and a "saved-kill" has one.
STOPS = {
    "pause": "if i == {i} and cues.first_time('pause{i}'): cues.pause_now()",
    "kill": "kill_if(i == {i}, 'kill{i}')",
    "saved-kill": "save_if(i == {i} - 2, 'save{i}'); kill_if(i == {i}, 'kill{i}')",
    "interrupt": "save_if(i == {i} - 2, 'save{i}'); "
                 "signal.raise_signal(signal.SIGINT if i == {i} and cues.first_time('interrupt{i}') else 0)",
    "error": "save_if(i == {i} - 2, 'save{i}'); assert i != {i} or not cues.first_time('error{i}')",
}
SEQUENCES = [" ".join(each) for each in itertools.product(STOPS, repeat=2) if each[0] != "kill"]
SEQUENCES += ["pause saved-kill pause saved-kill", "saved-kill pause kill pause", "error saved-kill saved-kill"]
# The client sends no cell IDs, and the user looks at a variable after each stop.
SEQUENCES += ["pause saved-kill, by hand", "saved-kill pause kill, by hand"]


@pytest.mark.parametrize("case", quick_and_extended(SEQUENCES, quick=["pause saved-kill"]))
def test_stops_and_continuations_leave_an_unedited_cell_fresh(prepared, case):
    stops, _, by_hand = case.partition(", ")
    lines = [STOPS[stop].format(i=4 * number + 2) for number, stop in enumerate(stops.split())]
    source = "\n    ".join(["for i in range(20):", "weight += random.random(); seen.append(i)", *lines])
    prepared.add("import autosave_cues as cues, signal\nseen = []")
    cell = {"id": f"{prepared.prefix}6", "source": source}
    prepared.cells.append(cell)
    metadata = {} if by_hand else {"cellId": cell["id"]}
    client = prepared.notebook.c
    result = client.execute(source, cell_id=metadata.get("cellId"))
    for _ in lines:
        assert result.status != "ok"
        if by_hand:
            prepared.notebook.run("print(len(seen))")
        content = {"code": "%reitos continue", "silent": False, "store_history": True, "allow_stdin": False}
        request = client.request("execute_request", content, metadata={**metadata, "reitos_source": source})
        result = Result(client.collect(request))
    assert result.status == "ok", result.text
    cell["execution_count"] = result.reply["execution_count"]
    prepared.add("assert seen == list(range(20)) and weight")
    assert (prepared.causes(), prepared.ask()["run"]) == ({}, [])
    prepared.cell(5)["source"] += "\nseen = [0]"
    prepared.run(5)
    assert prepared.causes().keys() == {6, 7}
