"""Time in the GPU queue does not make a savepoint overdue. The GPU is a test double."""

from aside_lab import AsideLab, codes_of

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


def test_a_queued_cell_is_not_called_unprotected(gpu_lab, tmp_path):
    aside = AsideLab(gpu_lab, tmp_path, lend_savepoints="off")
    aside.train()
    request = aside.student.c.execute_async(WAITS_FOR_AN_HOUR)
    aside.wait_for("polled")
    aside.reset()
    result = aside.student.collect(request)
    assert result.status == "ok", result.reply
    assert "savepoints-lacking" not in codes_of(result)
