"""A kernel's model follows its queue, also while the running cell is silent."""

from live_notebook import Notebook
from waiting import code_waiting_for, wait_until


def test_cells_that_are_queued_later_are_counted(daemon, tmp_path):
    notebook, flag = Notebook(daemon, "queue.ipynb"), tmp_path / "end"

    def wait_for_model(**fields):
        wait_until(lambda: fields.items() <= notebook.model().items(), str(fields), details=notebook.model)

    running = notebook.c.execute_async(code_waiting_for(flag) + "1 / 0")
    wait_for_model(state="busy", running=running, waiting=0)
    for count in 1, 2, 3:
        notebook.c.execute_async("pass")
        wait_for_model(running=running, waiting=count)
    flag.touch()
    wait_for_model(state="idle", running="", waiting=0)
