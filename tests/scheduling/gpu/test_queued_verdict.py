"""Time in the GPU queue makes a savepoint neither overdue nor costly. The GPU is a test double."""

import time

import pytest

from aside_lab import AsideLab, codes_of
from gpu_lab import await_notice
from offload_lab import STUDENT_MIB, OffloadLab
from waiting import wait_until

WAITS_FOR_AN_HOUR = """import threading
from reitos.resources import gate
def let_an_hour_pass():
    while not gate.is_waiting():
        time.sleep(0.01)
    protection = aside_cues.service._active.protection
    aside_cues.timers.set(overdue_min_s=1800)
    protection._saved_at -= 3600
    protection.poll()
    aside_cues.signal('polled')
cu.put(b'mine')  # this fits, so that the only wait from here on is the long one
threading.Thread(target=let_an_hour_pass).start()
cu.call('cuMemAlloc_v2', cu.c.byref(cu.c.c_uint64()), cu.c.c_size_t(100 << 20))"""
POLLS_WHILE_PARKED = """import pathlib, sys
from reitos.autosave.checking.protection import Protection
from reitos.resources import gate
sys.modules['reitos.state.common.timers'].timers.set(parking_reach_s=30, overdue_min_s=1800)
def poll_after_an_hour(self, poll=Protection.poll):
    if not (gate.is_offloaded() and self._activity.is_engaged):
        return poll(self)
    self._saved_at -= 3600
    poll(self)
    pathlib.Path(os.environ['REITOS_TEST_CUES'], 'overdue').write_text(str(self._is_overdue()))
Protection.poll = poll_after_an_hour"""
# The first savepoint of the loop allocates memory that another cell has.
WAITS_IN_A_SAVEPOINT = """from reitos.autosave.saving.running_cell import RunningCell
def allocate_and_capture(self, *args, capture=RunningCell._capture_progress):
    cu.free(cu.put(b'more', 60))
    return capture(self, *args)
def save_and_measure(self, *args, save=RunningCell._save):
    started = time.monotonic()
    is_resumable = save(self, *args)
    uncharged.append(time.monotonic() - started - self.schedule.last_cost)
    return is_resumable
uncharged = []
cu.put(b'fits')
RunningCell._capture_progress, RunningCell._save = allocate_and_capture, save_and_measure
while not uncharged:
    time.sleep(0.01)
print(uncharged[0])"""


def test_a_queued_cell_is_not_called_unprotected(gpu_lab, tmp_path):
    aside = AsideLab(gpu_lab, tmp_path, lend_savepoints="off")
    aside.train()
    request = aside.student.c.execute_async(WAITS_FOR_AN_HOUR)
    aside.wait_for("polled")
    aside.reset()
    result = aside.student.collect(request)
    assert result.status == "ok", result.reply
    assert "savepoints-lacking" not in codes_of(result)


@pytest.mark.extended
def test_a_loop_that_is_offloaded_at_a_boundary_is_not_overdue(gpu_lab, tmp_path):
    offload = OffloadLab(gpu_lab, tmp_path, env={"REITOS_STATE_AUTOSAVE": "0.5"})
    trainer = offload.lab.notebook("import training\nmodel = training.Model(140)", POLLS_WHILE_PARKED)
    cell = trainer.c.execute_async("while training.report():\n    model.step()")
    offload.await_savepoint()
    release = offload.lab.occupy(offload.student, mib=STUDENT_MIB)
    verdict = offload.cues / "overdue"
    wait_until(lambda: verdict.exists() and verdict.read_text(), "the loop to be parked", details=offload.log)
    release()
    offload.stop()
    assert trainer.collect(cell).status == "ok" and verdict.read_text() == "False"


def test_a_wait_for_the_gpu_is_no_cost_of_a_savepoint(gpu_lab):
    lab = gpu_lab(shared=True, env={"REITOS_STATE_AUTOSAVE": "0.5"})
    holder, trainer = lab.notebook(), lab.notebook()
    finish = lab.occupy(holder, mib=80)
    cell = trainer.c.execute_async(WAITS_IN_A_SAVEPOINT)
    await_notice(trainer, "of GPU memory")
    time.sleep(2)  # the usage report would also count earlier waits, such as that for the self-test
    finish()
    assert float(trainer.collect(cell).text) > 1.5
