"""The checkpointer and reitos-gpu-helper, without a scheduler, on the CUDA test doubles."""

import contextlib
import json
import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest
from cuda_client import cuda_clients
from cuda_double import MIB, CudaDouble
from daemon import BUILD
from live_notebook import has_exited
from waiting import DEADLINE, assert_holds, wait_until

RESULTS = ("done", "refused", "unusable", "broken", "no room", "not moved")
HELPER = BUILD / "reitos-gpu-helper"
READ = "cu.cuMemcpyDtoH_v2(out, p, 4), out.raw"
DRIVER_575 = 12090


class Checkpointer:
    def __init__(self, cuda, timeout):
        self.cuda = cuda
        self.socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self.socket.settimeout(DEADLINE)
        with theirs:
            self.process = subprocess.Popen(
                [BUILD / "tests/checkpointer_tool", HELPER, str(timeout), cuda.folder],
                stdin=theirs, env=cuda.environ())

    def close(self):
        self.socket.close()
        assert self.process.wait(DEADLINE) == 0

    def send(self, op, target=None, mib=0, **gpus):
        request = {"op": op, "pid": target and target.pid, "bytes": mib * MIB}
        self.socket.send(json.dumps(request | {k: self.cuda.uuid(gpu) for k, gpu in gpus.items()}).encode())

    def receive(self):
        self.reply = json.loads(self.socket.recv(4096))
        return RESULTS[self.reply["result"]]

    def __call__(self, *args, **options):
        self.send(*args, **options)
        return self.receive()

    def status(self):
        self.send("status")
        return json.loads(self.socket.recv(4096))

    def helpers(self):
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text()
        return [pid for pid in map(int, children.split()) if not has_exited(pid)]


@pytest.fixture
def cuda(tmp_path):
    return CudaDouble(tmp_path, gpus=3, memory_mib=100)


@pytest.fixture
def start(cuda):
    with cuda_clients(cuda) as start_client:
        yield start_client


@pytest.fixture
def new_checkpointer(cuda):
    with contextlib.ExitStack() as stack:
        yield lambda timeout=DEADLINE: stack.enter_context(contextlib.closing(Checkpointer(cuda, timeout)))


@pytest.fixture
def run(new_checkpointer):
    return new_checkpointer()


def test_restore_waits_for_room(cuda, start, run):
    target = start(60, gpu=1)
    assert run("release", target, gpu=1) == "done" and run.reply["bytes"] == 68 * MIB
    cuda.set(foreign_mib={1: 33})
    assert run("restore", target, 68, gpu=1) == "no room" and "67 MiB are free" in run.reply["reason"]
    cuda.set(foreign_mib={1: 32})
    assert run("restore", target, 68, gpu=1) == "done"
    assert run("restore", target, 68, gpu=1) == "done"  # a command may be repeated
    assert (cuda.checkpoints(), cuda.attempts("restore"), cuda.probes()) == (1, 1, 2)


@pytest.mark.parametrize("hide_pids", [0, 1])
def test_process_moves_and_is_verified(cuda, start, run, hide_pids):
    cuda.set(nvml={"hide_pids": hide_pids})
    target = start(60, gpu=2)
    assert target("cu.cuMemcpyHtoD_v2(p, b'data', 4)") == 0
    assert not run.status()["can_move"]
    for old, new in (2, 0), (0, 1):
        assert run("release", target, gpu=old) == "done" and run.status()["can_move"]
        cuda.set(foreign_mib={new: 50})
        assert run("restore", target, 68, gpu=old, move_to=new) == "no room"
        cuda.set(foreign_mib={old: 50})
        assert run("restore", target, 68, gpu=old, move_to=new) == "done"
        assert cuda.processes(new) == [target.pid] and target(READ) == (0, b"data")
    for moves in "ignored", "refused":
        cuda.set(moves=moves, foreign_mib={})
        assert run("release", target, gpu=1) == "done"
        assert run("restore", target, 68, gpu=1, move_to=2) == "not moved"
        assert cuda.state(target.pid) == "checkpointed" and not run.status()["can_move"]
        assert run("restore", target, 68, gpu=1) == "done"
        assert cuda.processes(1) == [target.pid] and target(READ) == (0, b"data")


def test_process_without_a_context_moves(cuda, start, run):
    target = start(gpu=0)
    assert run("release", target, gpu=0) == "done" and run.reply["bytes"] == 0
    assert run("restore", target, gpu=0, move_to=2) == "done"
    assert target("cu.cuCtxCreate_v4(byref(context), None, 0, 0)") == 0
    assert cuda.processes(2) == [target.pid]


@pytest.mark.parametrize("knobs", [{"moves": "ignored"}, {"cuda_version": DRIVER_575}], ids=str)
def test_self_test_finds_that_processes_cannot_move(cuda, start, run, knobs):
    cuda.set(**knobs)
    assert run("release", start(1)) == "done"
    assert run.status() == {"can_move": False, "unavailable": None}


@pytest.mark.parametrize("fault", [{"lock": "crash"}, {"checkpoint": "refuse"}, {"restore": "fail"}], ids=str)
def test_failed_self_test_protects_tenants(cuda, start, run, fault):
    cuda.set(probe=fault)
    assert run("release", start(1)) == "unusable"
    assert f"self-test failed: the driver's {next(iter(fault))} failed" in run.status()["unavailable"]
    assert cuda.attempts("lock") == 0


def test_a_fault_is_remembered_for_its_driver(cuda, start, new_checkpointer):
    target = start(1)
    for corrupts in True, False:
        cuda.set(corrupt_restore=corrupts)
        run = new_checkpointer()
        assert run("release", target) == "unusable" and "changed the test data" in run.reply["reason"]
    assert (cuda.attempts("lock"), cuda.probes()) == (0, 2)
    cuda.set(nvml={"version": 600})
    assert new_checkpointer()("release", target) == "done"


def test_an_untested_driver_is_not_trusted(cuda, start, run):
    target = start(90)
    assert run("release", target) == "refused" and "self-test could not run" in run.reply["reason"]
    assert target("cu.cuMemFree_v2(p)") == 0
    assert run("release", target) == "done"


@pytest.mark.parametrize(("fault", "victims"), [("fail", 1), ("crash", 2)])
def test_failed_restores_end_checkpoints(cuda, start, run, fault, victims):
    cuda.set(restore=fault)
    for _ in range(victims):
        target = start(1)
        assert [run(step, target, gpu=0) for step in ("release", "restore")] == ["done", "broken"]
    assert run("release", start(1)) == "unusable"


def test_hang_on_one_gpu_does_not_delay_another(cuda, start, run):
    stuck, queued, other = start(1, gpu=0), start(1, gpu=0), start(1, gpu=1)
    assert run("release", other, gpu=1) == "done"
    cuda.set(checkpoint="hang")
    run.send("release", stuck, gpu=0)
    run.send("release", queued, gpu=0)
    wait_until(lambda: cuda.attempts("checkpoint") == 2, "the hang")
    assert run("restore", other, 9, gpu=1) == "done" and run.reply["pid"] == other.pid
    assert cuda.state(queued.pid) == "running"
    cuda.set(checkpoint=None)
    assert [(run.receive(), run.reply["pid"]) for _ in range(2)] == [("done", stuck.pid), ("done", queued.pid)]


def test_releases_share_the_host_memory(cuda, start, run):
    first, second, third = (start(1, gpu=gpu) for gpu in range(3))
    cuda.set(checkpoint="hang")
    run.send("release", first, 1, gpu=0)
    run.send("release", second, 1 << 30, gpu=1)  # waits for the memory that the first may not need
    run.send("release", third, 1, gpu=2)
    wait_until(lambda: cuda.attempts("checkpoint") == 2, "two concurrent checkpoints")
    cuda.set(checkpoint=None)
    assert [run.receive() for _ in range(3)] == ["done", "done", "refused"]
    assert "of host memory" in run.reply["reason"]


@pytest.mark.parametrize(("version", "result"), [(13010, "unusable"), (DRIVER_575, "broken")])
def test_interrupted_command_is_undone_only_if_the_driver_allows(cuda, start, run, version, result):
    cuda.set(cuda_version=version, checkpoint="hang")
    target = start(1)
    run.send("release", target)
    wait_until(lambda: cuda.attempts("checkpoint"), "the hang")
    [helper] = run.helpers()
    os.kill(helper, signal.SIGKILL)
    wait_until(lambda: has_exited(helper), "the helper to exit")
    cuda.set(checkpoint=None)
    assert run.receive() == result
    assert cuda.restores() == (result == "unusable")


@pytest.mark.extended
def test_old_driver_gets_a_second_period(cuda, start, new_checkpointer):
    cuda.set(cuda_version=DRIVER_575, checkpoint_ms=5500)
    period = 5
    assert new_checkpointer(timeout=period)("release", start(1)) == "done"


def test_helpers_stop_for_hot_plug(cuda, start, run):
    busy, other = start(1, gpu=0), start(1, gpu=1)
    assert run("release", other, gpu=1) == "done"
    cuda.set(checkpoint="hang")
    run.send("release", busy, gpu=0)
    assert run("restore", other, gpu=1) == "done" and len(run.helpers()) == 2
    run.send("stop_idle")
    wait_until(lambda: len(run.helpers()) == 1, "the idle helper to exit")
    cuda.set(checkpoint=None)
    assert run.receive() == "done"
    wait_until(lambda: not run.helpers(), "the other helper to exit")
    assert run("restore", busy, gpu=0) == "done"


@pytest.mark.extended
def test_idle_helper_exits(start, run):
    target = start(1)
    assert run("release", target) == "done"
    assert_holds(run.helpers, "the helper to stay for the next command", 1)
    wait_until(lambda: not run.helpers(), "the helper to exit")
    assert run("restore", target) == "done"
