"""The status of a finished cell has the last line that the cell has printed."""

from contextlib import closing
from pathlib import Path

from cli import Cli, code
from long_cells import LongCellNotebook, start_daemon
from run_status import await_status


def test_a_cell_s_unflushed_result_is_its_last_line():
    with closing(start_daemon()) as daemon:
        nb = LongCellNotebook(daemon, "a")
        nb.run("import sys\nsys.stdout.flush_interval = 1e6")
        nb.run("for epoch in range(3):\n    print('epoch', epoch, flush=True)\n    save_if(epoch == 1)\n"
               "print('accuracy 0.93')")
        assert await_status(Path(daemon.data), state="finished")["last_line"] == "accuracy 0.93"


def test_a_batch_notebook_has_the_line_of_its_short_last_cell():
    with closing(Cli()) as cli:
        cli.notebook("a.ipynb", code("print('training')"), code("print('accuracy 0.93')"))
        cli("run", "a.ipynb", "--resume")
        assert await_status(cli.data, state="finished")["last_line"] == "accuracy 0.93"
