"""Time in the GPU queue does not make a savepoint overdue. The GPU is a test double."""

from aside_lab import AsideLab, codes_of
from waiting import wait_until

WAITS_FOR_AN_HOUR = """import threading
from reitos.resources import gate
def let_an_hour_pass():
    while not gate.is_waiting() or not aside_cues.is_set('queued'):
        time.sleep(0.01)
    protection = aside_cues.service._active.protection
    aside_cues.timers.set(overdue_min_s=1800)
    protection._saved_at -= 3600
    protection.poll()
    aside_cues.signal('polled')
threading.Thread(target=let_an_hour_pass).start()
cu.free(cu.put(b'mine', 100))"""


def test_a_queued_cell_is_not_called_unprotected(gpu_lab, tmp_path):
    aside = AsideLab(gpu_lab, tmp_path, lend_savepoints="off")
    aside.train()
    request = aside.student.c.execute_async(WAITS_FOR_AN_HOUR)
    wait_until(lambda: "waits" in aside.lab.states(), "the student's request")
    aside.set("queued")
    aside.wait_for("polled")
    aside.reset()
    result = aside.student.collect(request)
    assert result.status == "ok", result.reply
    assert "savepoints-lacking" not in codes_of(result)
