"""A pause waits for a savepoint, up to a deadline."""

from pathlib import Path

from live_notebook import Notebook
from long_cells import pause
from waiting import code_setting_timers, wait_until

# The limits do not depend on the machine's speed. The timer is restarted with a short period.
SETUP = f"""from reitos.autosave import service
import gc
service.POLLS_PER_INTERVAL = 10 ** 7
{code_setting_timers(pause_unsaved_min_s=0, pause_finish_s=30)}
get_ipython().kernel.iopub_thread.schedule(
    next(each for each in gc.get_objects() if type(each) is service.Autosaver)._set_timer)"""
LOOP = """p = cu.put(b'long', 80)
print('started')
while not os.path.exists('done'):
    if service._active.pause_delay.is_requested:
        open('ready', 'w').close()
        {step}
    time.sleep(0.01)
print('finished', service._active.execution.describe())"""


def pause_a_loop(gpu_lab, reach_s, step):
    """Returns the paused notebook, its process and its cell. No savepoint is due by the interval."""
    lab = gpu_lab(shared=True, lend_preempt=1, env={"REITOS_STATE_AUTOSAVE": str(10 ** 6)})
    long, short = lab.notebook(SETUP, code_setting_timers(pause_reach_s=reach_s)), lab.notebook()
    pid = long.pid()
    long.calm()
    cell = long.c.execute_async(LOOP.format(step=step))
    wait_until(Path(lab.daemon.root, "ready").exists, "the cell to request a delay")
    assert not savepoints(long)
    assert short.text("print(cu.get(cu.put(b'mine', 80)))") == "mine"
    return long, pid, cell


def savepoints(notebook):
    return [version for version in notebook.log()["versions"] if version["kind"] != "cell"]


def test_a_cell_continues_from_its_pause(gpu_lab):
    long, pid, cell = pause_a_loop(gpu_lab, reach_s=30, step="cu.get(p)")
    wait_until(lambda: savepoints(long), "the savepoint")
    long.kill(pid)
    long.collect(cell)
    Path(long.d.root, "done").touch()
    output = long.text("%reitos continue")
    assert "finished" in output and "started" not in output


def test_a_cell_that_reaches_no_iteration_is_paused_anyway(gpu_lab):
    endless = "all(cu.get(p) for _ in iter(lambda: time.sleep(0.01), 1))"
    long, pid, _ = pause_a_loop(gpu_lab, reach_s=0.1, step=endless)
    assert not savepoints(long)
    long.kill(pid)


def test_the_pause_button_releases_the_gpu(gpu_lab):
    lab = gpu_lab(env={"REITOS_STATE_AUTOSAVE": str(10 ** 6)})
    long, short = lab.notebook(), lab.notebook()
    cell = long.c.execute_async("p = cu.put(b'long', 80)\nwhile not os.path.exists('done'):\n"
                                "    cu.get(p); os.path.exists('ready') or os.mkdir('ready'); time.sleep(0.01)")
    wait_until(Path(lab.daemon.root, "ready").exists, "the loop")
    assert lab.states() == ["runs"]
    assert pause(long, cell).reply["ename"] == "CellPaused"
    wait_until(lambda: "runs" not in lab.states(), "the lease to end", details=lab.states)
    assert short.text("print(cu.get(cu.put(b'mine', 80)))") == "mine"
    Path(lab.daemon.root, "done").touch()
    long.run("%reitos continue")


# The delay ends when the save reaches its first tensor.
SLOW_SAVE = """import torch
from reitos.resources import gate
from reitos.state.pytorch import device_memory
def outlast(check=device_memory.require_time):
    if gate.pause_is_pending():
        gate.set_pause_delay(0)
        while gate.pause_is_pending(): time.sleep(0.01)
    check()
device_memory.require_time = outlast
state = torch.ones(4).cuda(), torch.ones(1 << 19).cuda()"""


def test_a_save_that_outlasts_the_delay_is_abandoned(gpu_lab):
    lab = gpu_lab(shared=True, torch=True, lend_preempt=1, env={"REITOS_STATE_AUTOSAVE": str(10 ** 6)})
    long, other = lab.notebook(SETUP, code_setting_timers(pause_reach_s=30), SLOW_SAVE), lab.notebook()
    pid = long.pid()
    long.calm()
    cell = long.c.execute_async(LOOP.format(step="state[0].copy_(torch.full([4], 2.0))"))
    wait_until(Path(lab.daemon.root, "ready").exists, "the cell to request a delay")
    other.run("cu.put(b'mine', 80)")
    Path(lab.daemon.root, "done").touch()
    assert "has no savepoint" in long.collect(cell).text
    long.run("state[0].cpu()")
    long.calm()
    long.kill(pid)
    assert long.text("print(state[0][0].item(), state[1][0].item())") == "2.0 1.0"


def test_a_stop_saves_a_paused_loop_once_its_gpu_is_free(gpu_lab):
    """As for a large model, there is no savepoint before the pause. The neighbour is slow to stop."""
    lab = gpu_lab(shared=True, lend_preempt=1, env={"REITOS_STOP_TIMEOUT": "45"})
    long = lab.notebook(code_setting_timers(pause_cost_max_s=0))
    other, root = lab.notebook(), Path(lab.daemon.root)
    long.c.execute_async("p = cu.put(b'long', 80); print('started')\n"
                         "while True:\n"
                         "    if os.path.exists('done'): break\n"
                         "    os.close(os.open('ready', os.O_CREAT)); cu.get(p); time.sleep(0.01)\n"
                         "print('finished')")
    wait_until((root / "ready").exists, "the loop to start")
    other.c.execute_async("p = cu.put(b'mine', 80)\n"  # managed memory keeps it from being paused in turn
                          "cu.call('cuMemAllocManaged', cu.c.byref(cu.c.c_uint64()), cu.c.c_size_t(1), 1)\n"
                          "open('taken', 'w').close()\n"
                          "all(cu.get(p) for _ in iter(lambda: time.sleep(0.01), 1))")
    wait_until((root / "taken").exists, "the loop to be paused")
    assert not savepoints(long)
    lab.daemon.stop()
    (root / "done").touch()
    output = Notebook(lab.daemon.start(), long.name, create=False).text("%reitos continue")
    assert "finished" in output and "started" not in output
