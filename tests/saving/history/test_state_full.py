"""No room for versions: cells run, what is refused is named, and the next version that is saved has it all."""

import contextlib
import os
import re
import resource
import sqlite3
import time
from pathlib import Path

import pytest
from daemon import VENV
from live_notebook import Notebook
from waiting import wait_until

PYTHON = str(VENV / "bin/python")
SIZE = 100  # MiB of the data folder's disk

SETUP = """
import os, numpy as np
x = np.zeros(400_000); part = x[1000:]; d = {'k': [0]}; same = d['k']
"""
EDITS = ("part[:50_000] = 1", "same.append(1)", "x[300_000:] = 7; same.append(2)",
         "late = bytearray(b'a' * 2_000_000)", "late[1_000_000] = 98")
CHECK = ("print([float(x.sum()), float(part[0]), np.shares_memory(x, part), d, d['k'] is same,"
         " late.count(b'a'), late[1_000_000]])")
HELD = "[750000.0, 1.0, True, {'k': [0, 1, 2]}, True, 1999999, 98]"


def room(folder):
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize >> 20


def written_mib(daemon):
    """All that it has written so far, even if it was deleted at once."""
    return int(re.search(r"wchar: (\d+)", Path(f"/proc/{daemon.pid}/io").read_text())[1]) >> 20


@pytest.fixture
def small(daemon_factory):
    """A notebook whose versions lie on a small disk, and that disk."""
    if os.geteuid() != 0:
        pytest.skip("needs mount")
    d = daemon_factory(start=False, python=PYTHON, space_budget=0)
    os.makedirs(d.data)
    if os.system(f"mount -t tmpfs -o size={SIZE}m tmpfs {d.data} 2>/dev/null") != 0:
        pytest.skip("mount is not permitted")
    try:
        yield Notebook(d.start()), d.data
    finally:
        d.close()
        os.system(f"umount -l {d.data}")


def refused(nb, why):
    """What is said of the last cell once its save has failed."""
    said = nb.refused()
    assert f"Later changes are NOT saved: {nb.d.data}/store: {why}" in said, said
    assert "On disk as version" not in said


def test_full_disk(small):
    """A state that does not fit takes no room, neither from outputs nor from those that would fit."""
    nb, folder = small
    nb.run(SETUP)
    nb.calm()
    before = room(folder)
    nb.run("huge = np.random.rand(15_000_000)")
    refused(nb, "the disk is full")
    wait_until(lambda: room(folder) > before - 5, "the space of the refused save", details=lambda: room(folder))
    written = written_mib(nb.d)
    for cell in EDITS:
        nb.run(cell)
    refused(nb, "the disk is full")
    assert written_mib(nb.d) - written < 5 and room(folder) > before - 5
    pid = nb.pid()
    nb.kill(pid)
    r = nb.run("print(float(x.sum()), d, 'late' in globals())")
    assert r.text == "0.0 {'k': [0]} False\n"
    assert "were not saved. Run them again" in nb.shown(r)
    nb.run("huge = np.random.rand(15_000_000)")
    for cell in EDITS:
        nb.run(cell)
    refused(nb, "the disk is full")
    nb.run("del huge")
    nb.calm()
    nb.kill(nb.pid())
    r = nb.run(CHECK)
    assert r.text.strip() == HELD


@pytest.mark.parametrize("mib", [50, 70], ids=["image", "stream"])
def test_saving_resumes_once_there_is_space(small, mib):
    nb, folder = small
    pid, other = nb.pid(), Path(folder, "other")
    other.write_bytes(bytes(60 << 20))
    nb.run(f"data = os.urandom({mib} << 20)")
    refused(nb, "the disk is full")
    written = written_mib(nb.d)
    for step in range(2):
        nb.run(f"step = {step}")
        refused(nb, "the disk is full")
    assert written_mib(nb.d) - written < 5
    head = nb.log()["head"]
    other.unlink()
    nb.settle(head + 1)  # without a request to the kernel
    nb.kill(pid)
    assert nb.text("print(len(data) >> 20, step)") == f"{mib} 1"


@pytest.mark.extended
def test_quota(daemon_factory):
    d = daemon_factory(python=PYTHON, state_quota=12)
    nb = Notebook(d)
    nb.run(SETUP)
    nb.run("secret = np.random.rand(400_000)")
    nb.calm()
    nb.run("big = np.random.rand(2_000_000)")
    refused(nb, "the quota of 12 MiB is used up")
    for cell in EDITS:
        nb.run(cell)
    refused(nb, "the quota of 12 MiB is used up")
    d.options["state_quota"] = 100
    d.kill()
    nb.c.drop()
    d.start()
    nb.c = nb.server.connect(nb.kid)
    nb.calm()  # without a cell: it tries again by itself
    nb.kill(nb.pid())
    assert nb.run(CHECK).text.strip() == HELD


def comes_back(d, begin, end, seconds):
    """Between the calls of `begin` and `end`, state cannot be had. A process that follows waits for it, and
    cells for nothing."""
    nb = Notebook(d)
    nb.run(SETUP)
    pid = nb.pid()
    nb.calm()
    begin(nb)
    nb.kill(pid)
    cell = nb.c.execute_async("print(len(x), same is d['k'])")
    time.sleep(seconds)  # the length of the outage; any length must work
    end()
    r = nb.collect(cell)
    assert r.text == "400000 True\n", (r.text, r.reply)


@pytest.mark.extended
def test_daemon_without_descriptors(daemon_factory):
    d = daemon_factory(python=PYTHON)
    limit = resource.prlimit(d.pid, resource.RLIMIT_NOFILE)

    def begin(nb):
        few = len(os.listdir(f"/proc/{d.pid}/fd")), limit[1]
        resource.prlimit(d.pid, resource.RLIMIT_NOFILE, few)
        nb.run("same.append(1)")

    comes_back(d, begin, lambda: resource.prlimit(d.pid, resource.RLIMIT_NOFILE, limit), 2)


@pytest.mark.extended
def test_records_are_locked(daemon_factory):
    """By somebody who makes a backup of them, for longer than the daemon waits for one answer."""
    d = daemon_factory(python=PYTHON)
    with contextlib.closing(sqlite3.connect(f"{d.data}/meta.db", isolation_level=None)) as other:
        comes_back(d, lambda nb: other.execute("BEGIN IMMEDIATE"), lambda: other.execute("COMMIT"), 7)


@pytest.mark.extended
def test_file_size_limit(daemon_factory):
    """As from `ulimit -f`: an error like a full disk."""
    d = daemon_factory(python=PYTHON)
    nb = Notebook(d)
    nb.run(SETUP)
    nb.calm()
    limit = resource.prlimit(d.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(d.pid, resource.RLIMIT_FSIZE, (5_000_000, limit[1]))
    nb.run("more = np.random.rand(800_000)")
    nb.refused()
    resource.prlimit(d.pid, resource.RLIMIT_FSIZE, limit)
    nb.calm()
    nb.kill(nb.pid())
    assert nb.text("print(len(more))") == "800000"


def test_forget_makes_room(daemon_factory):
    """Versions have to be written anew for that, beyond the quota."""
    d = daemon_factory(python=PYTHON, state_quota=12)
    nb = Notebook(d)
    nb.run(SETUP)
    nb.run("old = np.random.rand(800_000)")
    nb.calm()
    nb.run("new = np.random.rand(800_000)")
    refused(nb, "the quota of 12 MiB is used up")
    assert "old" in nb.text("%reitos forget old")
    nb.run("del old")
    nb.calm()
    nb.kill(nb.pid())
    assert nb.text("print(len(new), 'old' in globals())") == "800000 False"
