"""A version holds the values of its own moment, whatever happens while it is sent in the background.

The daemon is stopped before a cell ends, so its save is in flight while the next cell destroys the arrays.
"""

import contextlib
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from drivers import PlainKernel, ReitosKernel, ReitosServer
from live_notebook import has_exited
from waiting import wait_until

SETUP = """import os, time, zlib, numpy as np
def pause(name):
    open(name, 'w').close()
    while os.path.exists(name): time.sleep(0.005)
def make(seed): return np.resize(np.random.default_rng(seed).random(4096 * 31), (33 << 17) + 1)
def checksums(): return [zlib.crc32(x) for x in (a, b)]
"""
# For each kind of snapshot: the cell before the save, and the one that it saves.
CELLS = {"cloned": ("a = b = np.ones(3)", "a, b = make(1), make(2)"),
         "staged": ("a, b = make(1), make(2)", "a += 1; b *= 3")}
DESTROY = "a[:] = -1; a = a[:9].copy(); b = np.zeros(5)"
ENV = {"REITOS_STATE_COALESCE": "off"}


def run(kernel, cell):
    output = kernel.run(cell)
    assert not output.error, (output.error, kernel.notices)
    return output.text()


@pytest.fixture(scope="module")
def expected(tmp_path_factory):
    """Plain ipykernel's checksums after each of the three cells."""
    with PlainKernel(tmp_path_factory.mktemp("plain")) as plain:
        run(plain, SETUP)
        return {kind: [run(plain, f"{cell}\nchecksums()") for cell in (*cells, DESTROY)]
                for kind, cells in CELLS.items()}


@pytest.fixture(scope="module")
def server():
    with ReitosServer(env=ENV, preload="numpy", spares=0) as started:
        yield started


@pytest.fixture
def kernel(server):
    with ReitosKernel(server, os.urandom(4).hex()) as started:
        yield started


def senders(pid):
    """The sender's thread and its clone."""
    found = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # the thread has ended
            if (task / "comm").read_text() == "reitos-sender\n":
                found += int(task.name), *map(int, (task / "children").read_text().split())
    return found


@contextlib.contextmanager
def save_in_flight(kernel, kind):
    """Version 2 is in flight in the block, which gets the kernel's process and the sender."""
    before, saved = CELLS[kind]
    run(kernel, SETUP + before)
    assert kernel.settle() == 1
    pid, daemon = kernel.pid, kernel.server.pid
    kernel.send(f"{saved}\npause('changed')", True)
    kernel.send(f"{DESTROY}\npause('destroyed')", True)
    kernel.await_queued()
    wait_until((kernel.folder / "changed").exists, "the cell")
    os.kill(daemon, signal.SIGSTOP)
    try:
        (kernel.folder / "changed").unlink()
        wait_until((kernel.folder / "destroyed").exists, "the next cell")
        sending = senders(pid)
        assert len(sending) == 1 + (kind == "cloned")
        yield pid, sending[-1]
    finally:
        if kernel.server.pid == daemon:
            os.kill(daemon, signal.SIGCONT)
    wait_until(lambda: all(map(has_exited, sending)), "the end of the sender, during the cell")
    (kernel.folder / "destroyed").unlink(missing_ok=True)


def checksums_of(kernel, version):
    run(kernel, f"%reitos checkout {version}")
    return run(kernel, "checksums()")


def status_once(kernel, words):
    def status():
        text = kernel.run("%reitos status", history=False).stdout
        return words in text and text

    return wait_until(status, f"a status with {words!r}", interval=0.1)


@pytest.mark.parametrize("kind", CELLS)
def test_arrays_are_overwritten_and_freed(kernel, expected, kind):
    with save_in_flight(kernel, kind):
        pass
    kernel.settle()
    assert [checksums_of(kernel, version) for version in (1, 2, 3)] == expected[kind]


@pytest.mark.parametrize("kind", ["cloned", pytest.param("staged", marks=pytest.mark.extended)])
def test_kernel_is_killed(kernel, expected, kind):
    with save_in_flight(kernel, kind) as (pid, sender):
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: has_exited(sender), "the end of the sender")
    wait_until(lambda: kernel.pid != pid, "a new process")
    assert run(kernel, "checksums()") == expected[kind][0]
    assert any("[2]" in notice.text and "not saved" in notice.text for notice in kernel.notices)


@pytest.mark.parametrize(("victim", "kind", "reason"), [
    ("sender", "cloned", "the process that was sending the save was killed"),
    ("daemon", "cloned", "the daemon was unreachable"),
    pytest.param("daemon", "staged", "the daemon was unreachable", marks=pytest.mark.extended)])
def test_failed_save_is_reported_and_saving_resumes(kernel, expected, victim, kind, reason):
    with save_in_flight(kernel, kind) as (_, sender):
        if victim == "sender":
            os.kill(sender, signal.SIGKILL)
        else:
            kernel.server.kill()
            kernel.server.start()
            kernel.connect()
    status_once(kernel, f"[2] was NOT saved: {reason}")
    run(kernel, "pass")
    status_once(kernel, "On disk as version")
    kernel.kill()
    assert run(kernel, "checksums()") == expected[kind][2]
    assert checksums_of(kernel, 1) == expected[kind][0]


def test_terminated_kernel_finishes_sending(kernel, expected):
    with save_in_flight(kernel, "cloned") as (pid, _):
        os.kill(pid, signal.SIGTERM)
    wait_until(lambda: kernel.pid != pid, "a new process")
    assert checksums_of(kernel, 2) == expected["cloned"][1]


def test_restarted_kernel_finishes_sending(kernel, expected):
    server = kernel.server
    with ThreadPoolExecutor() as pool, save_in_flight(kernel, "cloned") as (_, sender):
        os.kill(sender, signal.SIGSTOP)
        os.kill(server.pid, signal.SIGCONT)
        restart = pool.submit(server.client.api, "POST", f"api/kernels/{kernel.id}/restart", expect=200)
        log = Path(server.data, "run/shim.log")
        wait_until(lambda: "stopping kernel's save" in log.read_text(), "the shim")
        os.kill(sender, signal.SIGCONT)
    restart.result()
    assert checksums_of(kernel, 2) == expected["cloned"][1]


def test_loop_continues_from_a_staged_savepoint(kernel, expected):
    run(kernel, f"{SETUP}from autosave_cues import kill_if, save_if\n{CELLS['staged'][0]}")
    assert kernel.run("for step in range(6):\n    a *= 2; b *= 2\n    save_if(step in (0, 1), step)\n"
                      "    kill_if(step == 4)").error
    assert not kernel.continue_cell().error, kernel.notices
    assert run(kernel, "a /= 64; b /= 64; checksums()") == expected["staged"][0]


def test_full_store_keeps_the_previous_version(expected):
    with ReitosServer(env=ENV, spares=0, state_quota=8) as server, ReitosKernel(server, "full") as kernel:
        run(kernel, SETUP + CELLS["cloned"][0])
        kernel.settle()
        run(kernel, "a = np.arange(9 << 20)")
        status_once(kernel, "the quota of 8 MiB is used up")
        wait_until(lambda: not senders(kernel.pid), "the end of the sender")
        kernel.kill()
        assert run(kernel, "checksums()") == expected["cloned"][0]


def test_snapshot_does_not_count_against_a_memory_request(kernel):
    def anonymous_mib():
        return int(Path(f"/proc/{kernel.pid}/status").read_text().partition("RssAnon:")[2].split()[0]) >> 10

    run(kernel, SETUP + CELLS["staged"][0])
    kernel.settle()
    limit = anonymous_mib() + 15
    run(kernel, CELLS["staged"][1])
    kernel.settle()
    run(kernel, f"%%reitos mem={limit}M\ntime.sleep(0.3)")  # the shim measures every 50 ms
    assert "out of memory" in kernel.run(f"%%reitos mem={limit}M\nc = np.ones(12 << 20); pause('grown')").error


def test_status_gives_the_interval_that_the_last_savepoint_allows(kernel):
    assert "a savepoint every 60 s." in run(kernel, "%reitos status")
    run(kernel, "import autosave_cues as cues\nfor step in range(3):\n    cues.save_if(step == 0)")
    assert "instead of 0.001 s" in run(kernel, "cues.kernel.keeper.autosave.interval = 0.001\n%reitos status")


def test_large_image_is_freed_during_a_cell(kernel):
    cell = """import glob, os, reitos, numpy as np
records = [np.zeros(1 << 13) for _ in range(65 << 4)]
reitos.savepoint(0)
any('memfd:state' in os.path.realpath(fd) for fd in glob.glob('/proc/self/fd/*'))"""
    assert run(kernel, cell) == "False\n"
    kernel.settle()
