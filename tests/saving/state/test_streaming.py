"""Saves that exceed the snapshot limit are streamed to the daemon."""

import os
import signal
from pathlib import Path

import pytest
from daemon import Daemon
from live_notebook import Notebook
from waiting import code_setting_timers, wait_until

KEEPER = "__import__('sys').modules['reitos.kernel.current'].keeper"
ENV = {"REITOS_SNAPSHOT_MIB": "2", "REITOS_STATE_COALESCE": "off"}
# Odd lengths end in short pieces, and `large` spans two of the daemon's windows.
DATA = """import hashlib, os, numpy as np, reitos
rng = np.random.default_rng(1)
large, small, odd = rng.random(5_000_001), rng.random(150_000), bytearray(rng.bytes(3_000_001))
def checksum(): return hashlib.sha1(b"".join(map(bytes, (large, small, odd)))).hexdigest()"""
# Sends the daemon a signal once it has read the start of the stream, and long before the end.
DISTURB = f"""
def disturb(pid, number, then=int):
    import fcntl, os, termios
    streaming = {KEEPER}.saver.streaming
    def begin(size, held):
        del streaming.begin
        plan = streaming.begin(size, held)
        os.write(plan[0], (1 << 15).to_bytes(8, "little") + bytes(1 << 15))
        while any(fcntl.ioctl(plan[0], termios.TIOCOUTQ, bytes(4))): pass
        os.kill(pid, number)
        then()
        return plan
    streaming.begin = begin
"""


@pytest.fixture(scope="module")
def shared():
    daemon = Daemon(preload="numpy", env=ENV)
    try:
        yield daemon.start()
    finally:
        daemon.close()


@pytest.fixture
def nb(shared, request):
    notebook = Notebook(shared, request.node.name + ".ipynb")
    yield notebook
    notebook.server.stop_kernel(notebook.kid)


def assert_survives_a_crash(nb):
    pid, checksum = nb.text("print(os.getpid(), checksum())").split()[-2:]
    nb.calm()
    nb.kill(int(pid))
    assert nb.text("print(checksum())") == checksum


def stored_bytes(nb):
    return nb.server.api("GET", "reitos/api/store").json()["bytes"]


def test_whole_and_edited_buffers(nb):
    nb.run(DATA)
    assert nb.text(f"print({KEEPER}.saver.streaming.streamed)") == "True"
    nb.calm()
    before = stored_bytes(nb)
    nb.run("large[::40_000] = 2; large[-1] = 3; small[9] = 4; odd[-2_500_000:] = rng.bytes(2_500_000)")
    assert nb.text(f"print({KEEPER}.saver.streaming.streamed)") == "True"
    nb.run("large[7] = 5")
    assert nb.text(f"print({KEEPER}.saver.streaming.streamed)") == "False"
    assert_survives_a_crash(nb)
    assert 6 << 20 < stored_bytes(nb) - before < 8 << 20


@pytest.mark.parametrize(("count", "copied"), [(1, 1), (4, 0)])
def test_image_stays_within_the_limit(nb, count, copied):
    size = nb.text(f"import numpy as np, reitos; arrays = [np.arange(150_000.) for _ in range({count})]\n"
                   f"reitos.savepoint(0); print(*(s.image_bytes for s in {KEEPER}.queue.waiting.values()))")
    assert int(size) // 1_200_000 == copied


def test_savepoint_is_a_snapshot_despite_later_writes_and_threads(nb):
    """The thread changes two arrays in one step, so every state that Python can see has equal counters."""
    nb.run("""import collections, operator, threading, numpy as np, reitos
first, filler, last = bytearray(3 << 20), np.arange(4e6), bytearray(3 << 20)
running = True
def count():
    while running:
        collections.deque(map(operator.setitem, (first, last), (0, -1), [(first[0] + 1) % 256] * 2), 0)
threading.Thread(target=count).start()
for _ in range(3):
    reitos.savepoint(0)
    filler += 1; first[1:] = last[:-1] = bytes([int(filler[0])]) * (len(first) - 1)
running = False""")
    nb.calm()
    for version in 1, 2, 3:
        nb.run(f"%reitos checkout {version}")
        found = nb.text("print(first[0] == last[-1], *np.unique(filler - np.arange(4e6)))")
        assert found == f"True {version - 1}.0"


def test_daemon_killed_in_mid_stream(daemon_factory):
    nb = Notebook(daemon_factory(preload="numpy", env=ENV))
    nb.run(DISTURB)
    nb.calm()
    # The save follows the reply, which the daemon may not live to pass on.
    nb.c.execute_async(f"{DATA}\ndisturb({nb.d.pid}, {signal.SIGKILL.value})")
    nb.wait_log("]: the daemon was unreachable")
    nb.d.kill()
    nb.d.start()
    nb.settle(2)  # without another cell
    nb.c = nb.server.connect(nb.kid)
    assert_survives_a_crash(nb)


def test_daemon_stalled_in_mid_stream(nb):
    nb.run(f"{DISTURB}\n{KEEPER}.saver.streaming.timeout = 0.2")
    nb.calm()
    reasons = nb.text(f"""{DATA}
disturb({nb.d.pid}, {signal.SIGSTOP.value})
try:
    for timeout in 0.2, 600:  # a daemon that is known to be stalled is not waited for again
        {KEEPER}.saver.streaming.timeout = timeout
        try: reitos.savepoint(0)
        except RuntimeError as error: print(error)
finally:
    os.kill({nb.d.pid}, {signal.SIGCONT.value})
assert {KEEPER}.link.channel.wait(60)""")
    assert reasons.splitlines() == ["the version was not saved: the daemon does not keep up"] * 2
    assert_survives_a_crash(nb)


def test_request_abandons_a_deferred_save(nb):
    """The stopped daemon can neither finish the save nor pass on a request. A callback stands in for that."""
    policy = code_setting_timers(large_save_bytes=1 << 20, cooldown_max_s=600, cooldown_factor=1e9)
    nb.run(f"{DISTURB}\n{DATA}\n{policy}\n{KEEPER}.saver.coalescer.enabled = True\n"
           f"{KEEPER}.saver.streaming.timeout = 600")
    nb.calm()
    resumed = Path(nb.d.home, "resumed")
    nb.c.execute_async(f"""large += 1
def resume(): os.kill({nb.d.pid}, {signal.SIGCONT.value}); open({str(resumed)!r}, "w").close()
disturb({nb.d.pid}, {signal.SIGSTOP.value}, lambda: {KEEPER}.loop.call_soon_threadsafe(resume))""")
    try:
        wait_until(resumed.exists, "the callback")
    finally:
        os.kill(nb.d.pid, signal.SIGCONT)
    nb.settle(2)  # without another cell
    assert "NOT" not in nb.calm()
    assert_survives_a_crash(nb)


def test_kernel_killed_in_mid_stream(nb):
    nb.run(f"{DISTURB}\n{DATA}")
    checksum = nb.text("print(checksum())")
    nb.calm()
    nb.run(f"large += 1; disturb(os.getpid(), {signal.SIGKILL.value}); reitos.savepoint()", status="error")
    assert nb.text("print(checksum())") == checksum
    nb.run("large += 2")
    assert_survives_a_crash(nb)


def test_running_cell_reconnects_to_a_new_daemon(daemon_factory):
    nb = Notebook(daemon_factory(preload="numpy", env=ENV))
    flag, result = Path(nb.d.home, "waiting"), Path(nb.d.home, "version")
    nb.c.execute_async(f"{DATA}\nopen({str(flag)!r}, 'w').close()\nimport time\n"
                       f"while os.path.exists({str(flag)!r}): time.sleep(0.01)\n"
                       f"os.symlink(str(reitos.savepoint()), {str(result)!r})")
    wait_until(flag.exists, "the cell")
    nb.d.kill()
    nb.d.start()
    flag.unlink()
    wait_until(result.is_symlink, "the savepoint")
    assert os.readlink(result) == "1"


@pytest.mark.parametrize("overlaps", [False, True])
def test_full_store_is_reported_and_left_as_it_was(daemon_factory, overlaps):
    nb = Notebook(daemon_factory(preload="numpy", env=ENV, state_quota=36))
    if overlaps:  # beside another stream, a failed one cannot simply be cut off
        _, release = Notebook(nb.d, "other.ipynb").start_blocked(f"{KEEPER}.saver.streaming.begin(1 << 30, 0)")
    nb.run(DATA)
    assert "the quota of 36 MiB is used up" in nb.refused()
    if overlaps:
        release()
    nb.run("large = large[:500_000].copy()")
    assert_survives_a_crash(nb)
    assert stored_bytes(nb) < 10 << 20


def test_daemon_without_streams_gets_the_whole_image(nb):
    nb.run(f"{KEEPER}.saver.on_welcome({{}})\n{DATA}")
    assert nb.text(f"print({KEEPER}.saver.streaming.streamed)") == "False"
    assert_survives_a_crash(nb)


def test_invalid_limit_is_reported(nb):
    nb.run(f"{DATA}\nos.environ['REITOS_SNAPSHOT_MIB'] = '1G'")
    assert "REITOS_SNAPSHOT_MIB is '1G'; set it to a whole number" in nb.refused()
    nb.run("del os.environ['REITOS_SNAPSHOT_MIB']")
    assert_survives_a_crash(nb)
