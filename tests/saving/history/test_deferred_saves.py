"""Savepoints that stay in the staging area, which the kernel shares with the daemon."""

import json
import os
import shutil
import socket
import struct
import uuid
from pathlib import Path

import pytest
from long_cells import LongCellNotebook, start_daemon
from statechan import Peer, image, memfd, record
from waiting import scaled, wait_until

IMPORT = "import numpy as np, deferral_checks as checks"


@pytest.fixture(scope="module")
def server():
    daemon = start_daemon(preload="numpy")
    shutil.copy(Path(__file__).with_name("deferral_checks.py"), daemon.env["PYTHONPATH"])
    yield daemon
    daemon.close()


@pytest.fixture
def notebook(server, tmp_path):
    notebook = LongCellNotebook(server, tmp_path.name)
    notebook.run(IMPORT)
    yield notebook
    notebook.close()


@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 30), marks=pytest.mark.extended)])
def test_changes_in_withdrawn_savepoints_reach_the_next(notebook, seeds):
    for seed in seeds:
        notebook.run(f"checks.check_random_edits({seed})", timeout=scaled(300))


def test_memory_is_given_back(notebook, server):
    notebook.run("checks.check_nothing_is_written_until_the_hold_ends()")
    notebook.run("checks.check_data_that_stops_changing_is_no_longer_staged()")
    notebook.run("checks.check_child_inherits_nothing()")
    notebook.run(f"checks.check_full_control_group_gets_the_memory({server.pid})")


@pytest.mark.parametrize(("is_copying", "stored"), [(False, "[3]"), (True, "[3]")])
def test_killed_kernel_leaves_a_whole_savepoint(notebook, server, is_copying, stored):
    notebook.run_until_killed(f"checks.die_after_two_deferred({is_copying})")
    notebook.run(IMPORT)
    assert notebook.value("np.unique(checks.load()['weights'] - np.arange(1 << 18)).tolist()") == stored
    assert not [path for path in Path(f"/proc/{server.pid}/fd").iterdir() if "staging" in str(path.resolve())]


def test_kernel_outlives_the_daemon(notebook, server):
    notebook.run("checks.check_end_of_connection_writes()")
    notebook.c.execute_async("checks.check_crash_of_daemon()")
    wait_until((notebook.folder / "deferred").exists, "a deferred savepoint")
    server.kill()
    server.start()
    (notebook.folder / "restarted").touch()
    wait_until((notebook.folder / "passed").exists, "the checks to pass")


def test_malformed_areas_are_refused(server):
    peer = Peer(server.data)
    peer.hello(str(uuid.uuid4()))
    cases = {(): "failed", (7,): "failed", (8, 0): "failed", (7, 99, 0): "failed", (7, 1 << 63): "failed",
             (7, 8, 1, 0): "saved"}
    for seq, (words, outcome) in enumerate(cases.items(), 1):
        ours, theirs = socket.socketpair()
        peer.send([theirs.detach(), memfd(struct.pack(f"<{len(words)}Q", *words))], op="stream", shared=7)
        peer.send([memfd(json.dumps(record()).encode()), image({})], op="save", seq=seq, streamed=True)
        ours.close()
        if outcome == "failed":
            assert peer.recv()[0]["op"] == "stream_failed"
        assert peer.recv()[0]["op"] == outcome
    peer.send(os.pipe(), op="stream", shared=7)
    assert peer.recv() == (None, [])
    peer.close()
