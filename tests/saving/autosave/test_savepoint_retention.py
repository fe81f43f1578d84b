"""How long an unfinished cell's savepoint and undo logs stay."""

from contextlib import closing
from pathlib import Path

from clock import Clock
from long_cells import LongCellNotebook, start_daemon
from mirrored_home import Opened
from version_history import collect_garbage
from waiting import wait_until

LOOP = "for i in range(12):\n    seen.append(i); save_if(i == 3); kill_if(i == 8)"


def test_savepoint_is_offered_after_a_holiday_and_its_undo_logs_go_last(tmp_path):
    clock = Clock(tmp_path)
    with closing(start_daemon(env=clock.env, spares=0)) as daemon:
        nb = LongCellNotebook(daemon, "work")
        nb.run("seen = []")
        nb.run_until_killed(LOOP)
        logs = Path(daemon.data, "undo", nb.log()["lineage"])
        daemon.stop()
        clock.later(40 * 86400)
        other = LongCellNotebook(daemon.start(), "other")
        collect_garbage(other)
        assert logs.is_dir()

        nb = Opened(daemon, nb.name)
        assert "%reitos continue" in nb.shown(nb.run("len(seen)"))
        nb.run("%reitos continue")
        assert nb.text("print(seen)") == str(list(range(12)))
        nb.calm()
        collect_garbage(other)
        assert logs.is_dir()
        nb.server.stop_kernel(nb.kid)
        collect_garbage(other)
        assert logs.is_dir()  # for the timeline
        daemon.stop()
        clock.later(2 * 86400)
        other = Opened(daemon.start(), other.name)
        wait_until(lambda: collect_garbage(other) or not any(logs.parent.iterdir()), "the removal of the logs")
