"""A cell that was continued is as fresh as one that ran through."""

import json
from contextlib import closing

from long_cells import CUES, LongCellNotebook, start_daemon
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
