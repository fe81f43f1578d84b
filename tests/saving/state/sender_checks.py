"""Checks of the background sender, which test_sender.py runs in a kernel's Python. They read the stream
themselves, so a save stays in flight for as long as they need."""

import array as arrays
import errno
import mmap
import os
import re
import resource
import signal
import socket
import sys
import tempfile
import time
import types
from pathlib import Path

import numpy as np
from reitos import _state
from reitos.autosave.saving.timing import rewrites
from reitos.state.daemon import sender, snapshot_plan
from reitos.state.daemon.snapshot_plan import Buffer, Process, choose

MIB = 1 << 20


class Policy:
    """In place of Streaming. It plans as for a process that holds nothing else."""

    def __init__(self, available=1 << 40, timeout_ms=100_000, may_clone=True):
        self.available, self.timeout_ms, self.may_clone = available, timeout_ms, may_clone
        self.buffers = _state.buffers()
        self.options = {}

    def in_loop(self, addresses=()):
        self.options = {"rewritten": arrays.array("Q", sorted(addresses)).tobytes()}
        return self

    def save(self, **variables):
        options = {"buffers": self.buffers, "info": {}, "streaming": self, **self.options}
        _state.encode(variables, _state.memory_file("image"), options)
        return self

    def begin(self, size, held):
        ours, self.socket = socket.socketpair()
        ours.setblocking(False)
        self.fd = ours.detach()
        return self.fd, self.timeout_ms, -1

    def plan(self, buffers):
        process = snapshot_plan.survey(self.may_clone)._replace(available=self.available, resident=0)
        self.chosen = choose([Buffer(*each) for each in buffers], process)
        return self.chosen

    def receive(self):
        """The data, or None if the stream has no end."""
        frames = []
        with self.socket, self.socket.makefile("rb") as stream:
            while (header := stream.read(8)) and any(header):
                frames.append(stream.read(int.from_bytes(header, "little")))
        _state.await_sender(-1)
        assert not clones()
        return b"".join(frames) if header else None

    def fails_with(self, error):
        _state.await_sender(-1)
        assert _state.sender_status() == error, _state.sender_status()
        assert self.receive() is None and not staging()


def clones():
    found = []
    for task in os.listdir("/proc/self/task"):
        try:
            found += map(int, Path(f"/proc/self/task/{task}/children").read_text().split())
        except OSError:
            continue  # the thread has ended
    return found


def staging():
    """The area's address range, if it exists."""
    mappings = re.findall(r"^(\w+-\w+) .*?^VmFlags:(.*?)$", Path("/proc/self/smaps").read_text(), re.M | re.S)
    return [addresses for addresses, flags in mappings if "dc" in flags and "wf" in flags]


def data(mib=9):
    return np.random.default_rng(mib).random((mib << 17) + 1)


def faults_of(action):
    before = resource.getrusage(resource.RUSAGE_THREAD).ru_minflt
    action()
    return resource.getrusage(resource.RUSAGE_THREAD).ru_minflt - before


def area_once(condition):
    deadline = time.monotonic() + 100
    while not condition(area := sender.staging_area()):
        assert time.monotonic() < deadline, area
        time.sleep(0.001)
    return area


def lazily_freed_kib():
    return int(re.search(r"LazyFree: +(\d+)", Path("/proc/self/smaps_rollup").read_text())[1])


def check_first_save_in_a_loop_neither_clones_nor_tracks_what_it_rewrites():
    constant, weights = data(3), data(12)
    earlier = rewrites.take_sample()
    weights += 1
    policy = Policy().in_loop(rewrites.find_rewritten(earlier, rewrites.take_sample()))
    expected = constant.tobytes() + weights.tobytes()
    policy.save(constant=constant, weights=weights)
    assert not clones() and faults_of(lambda: np.add(weights, 1, out=weights)) < 100
    assert policy.receive() == expected
    assert policy.in_loop().save(constant=constant, weights=weights).receive() == weights.tobytes()
    _state.release_staging()


def check_data_that_a_loop_allocates_anew_counts_as_rewritten():
    policy, generations = Policy().in_loop(), [data(), data() + 1]
    policy.save(weights=generations[0]).receive()
    assert policy.save(weights=generations[1]).receive() == generations[1].tobytes()
    assert policy.chosen.cloned == b"\0" and policy.chosen.keeps_staging
    _state.release_staging()


def check_edits_between_the_samples_of_a_rewritten_buffer_are_saved():
    for stays_in_loop in False, True:
        array, policy = data(2), Policy(may_clone=False).in_loop()
        for _ in range(3):
            array += 1
            assert policy.save(array=array).receive() == array.tobytes()
        if not stays_in_loop:
            policy.options = {}
        array[0] = -1
        assert policy.save(array=array).receive().startswith(array[:4096].tobytes())
        array[4096] = -1
        assert policy.save(array=array).receive() == array[4096:8192].tobytes()
    _state.release_staging()


def check_copies_are_exact_at_any_alignment():
    whole = np.random.default_rng(0).integers(256, size=40 * MIB, dtype="u1")
    ends = [1, MIB + 4, 2 * MIB + 37, 40 * MIB - 3]
    parts = {f"part{start}": _state.memory(whole.ctypes.data + start, end - start, whole, False, whole.dtype)
             for start, end in zip(ends, ends[1:])}
    assert Policy(may_clone=False).save(**parts).receive() == whole[1:-3].tobytes()


def check_held_area_outlasts_a_save_and_gives_way_to_the_notebook():
    array = data()
    assert _state.hold_staging(12 * MIB, 64 * MIB)
    held = area_once(lambda area: area.resident == 12 * MIB)
    assert held.is_held and not sender.is_busy() and snapshot_plan.survey(False).held == 12 * MIB
    assert not any(held.address <= at < held.address + held.size for at in rewrites.take_sample())
    policy = Policy().save(array=array)
    assert not clones() and not _state.hold_staging(MIB, 0) and sender.staging_area() is None
    assert policy.receive() == array.tobytes()
    assert sender.staging_area() == held and not lazily_freed_kib()
    with mmap.mmap(-1, 128 * MIB, mmap.MAP_PRIVATE | mmap.MAP_POPULATE):
        area_once(lambda area: not area.is_held and not area.resident)
    assert _state.release_staging() and not staging()


def check_save_may_start_while_the_area_is_prepared_or_given_up():
    array = data(2)
    for ends_hold in False, True:
        assert _state.hold_staging(64 * MIB, 1 << 40)
        _state.hold_staging(0 if ends_hold else 32 * MIB, 1 << 40)
        assert Policy(may_clone=False).save(array=array).receive() == array.tobytes()
        assert sender.staging_area().is_held != ends_hold
        assert _state.release_staging() and not staging()


def check_hold_gives_way_to_other_processes_of_a_control_group():
    for is_v2, usage, prefix in (True, "memory.current", ""), (False, "memory.usage_in_bytes", "total_"):
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "memory.stat").write_text(f"x 1\n{prefix}inactive_file 30\n{prefix}active_file 30\n")
            Path(folder, usage).write_text("950\n")
            assert _state.hold_staging(8 * MIB, 1 << 40, [(folder.encode(), is_v2, 1000)])
            assert area_once(lambda area: area.resident == area.size).is_held
            Path(folder, usage).write_text("970\n")
            area_once(lambda area: not area.is_held and not area.resident)
            assert _state.release_staging()


def check_hold_follows_the_loop():
    due_in, sizes, recoveries = [0], [], []
    schedule = types.SimpleNamespace(interval=6000, seconds_until_due=lambda: due_in[0],
                                     recover=lambda: recoveries.append(True))

    def hold(size):
        sizes.append(size)
        return size > 0 and _state.hold_staging(size, 1 << 40)

    def is_held_after_poll(in_loop=True):
        loop._polls_at = 0
        loop.poll(lambda: in_loop)
        return sender.staging_area().is_held

    streaming = types.SimpleNamespace(recurring=MIB, hold_staging=hold, write_deferred=sender.write_deferred,
                                      end_hold=lambda: _state.hold_staging(0, 0))
    loop = rewrites.Rewrites(schedule, streaming, types.SimpleNamespace(), print)
    loop.save(int, loop_goes_on=True)
    assert is_held_after_poll() and not recoveries
    area_once(lambda area: area.resident == area.size)
    assert is_held_after_poll() and is_held_after_poll() and len(recoveries) == 1
    _state.hold_staging(0, 0)  # as if memory were short
    assert not is_held_after_poll() and not is_held_after_poll()
    loop._holds_at = 0
    assert is_held_after_poll()
    due_in[0] = -12_001  # a slow disk or a long iteration
    assert is_held_after_poll() and not is_held_after_poll(in_loop=False) and is_held_after_poll()
    loop.close()
    assert not is_held_after_poll()
    assert set(sizes) == {MIB} and _state.release_staging()


def check_estimates():
    earlier = {1: 0, 2: 0, 3: 0}
    assert rewrites.find_rewritten(earlier, {1: 0, 2: 7, 3: 0, 4: 0}) == {2}  # more data was loaded
    assert rewrites.find_rewritten(earlier, {1: 0, 4: 0, 5: 0}) == {4, 5}
    assert rewrites.first_staging_bytes(100, resident=150, saved=0) == 150
    assert rewrites.first_staging_bytes(100, resident=350, saved=340) == 110
    assert rewrites.first_staging_bytes(100, resident=1000, saved=0) == 100


def check_cloned_and_shared_data_keep_their_values():
    private, memory = data(), mmap.mmap(-1, 2 * MIB)
    view = np.frombuffer(memory, "u1")
    shared = _state.memory(view.ctypes.data, len(view), memory, False, view.dtype)
    expected, signals = private.tobytes() + bytes(memory), []
    signal.signal(signal.SIGCHLD, lambda *_: signals.append(1))
    policy = Policy().save(shared=shared, private=private)
    assert policy.chosen.cloned == b"\0\1" and len(clones()) == 1
    private[:] = view[:] = 7
    del private
    assert policy.receive() == expected and not signals and not staging()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)


def check_overlapping_buffers_are_both_sent():
    whole = data(13)
    part = _state.memory(whole.ctypes.data + MIB, 2 * MIB, whole, True, np.dtype("u1"))
    assert Policy().save(whole=whole, part=part).receive() == whole.tobytes() + part.tobytes()


def check_clone_releases_what_was_read():
    array = data(17)
    policy = Policy().save(array=array)
    policy.socket.recv(13 * MIB, socket.MSG_WAITALL)
    bounds = snapshot_plan.clonable_ranges(Path(f"/proc/{clones()[0]}/maps").read_bytes())
    is_mapped = [sum(bound <= array.ctypes.data + mib * MIB for bound in bounds) % 2 for mib in (1, 4, 7, 14)]
    assert is_mapped == [0, 0, 0, 1]
    policy.socket.close()
    _state.await_sender(-1)
    assert _state.sender_status() in (errno.EPIPE, errno.ECONNRESET) and not clones()


def check_rewritten_data_reuses_the_staging_area_without_faults():
    array, policy, areas = data(), Policy(), []
    for _ in range(4):
        expected = array.tobytes()
        policy.save(array=array)
        before = resource.getrusage(resource.RUSAGE_THREAD).ru_minflt
        array += 1
        faults = resource.getrusage(resource.RUSAGE_THREAD).ru_minflt - before
        assert not _state.release_staging() and policy.receive() == expected
        areas.append(staging())
    assert faults < array.nbytes / 4096 / 2
    assert [] == areas[0] != areas[1] == areas[3]
    assert _state.release_staging() and not staging()


def check_edits_are_found_while_tracking_stops_and_resumes():
    array, policy = data(2), Policy(may_clone=False)
    for _ in range(2):
        array += 1
        policy.save(array=array).receive()
    for piece in range(2, 50, 4):
        array[piece * 4096 + 2000] = -1
        assert policy.save(array=array).receive() == array[piece * 4096:][:4096].tobytes()
    _state.release_staging()


def check_notebook_may_reuse_the_descriptor_and_fork():
    policy = Policy(may_clone=False).save(array=data())
    with tempfile.TemporaryFile() as file:
        os.dup2(file.fileno(), policy.fd)
        if (child := os.fork()) == 0:
            os._exit(_state.sender_status() or len(staging()))
        assert os.wait() == (child, 0)
        assert policy.receive() == data().tobytes() and not os.fstat(policy.fd).st_size


def check_save_gives_way_to_the_notebooks_memory():
    for may_clone in False, True:
        resident = snapshot_plan.survey(False).resident
        policy = Policy(available=may_clone * resident + 24 * MIB, may_clone=may_clone).save(array=data(2))
        with mmap.mmap(-1, 64 * MIB, mmap.MAP_PRIVATE | mmap.MAP_POPULATE):
            policy.fails_with(errno.ENOMEM)


def check_stalled_daemon_ends_the_sender():
    for may_clone in False, True:
        Policy(timeout_ms=20, may_clone=may_clone).save(array=data()).fails_with(errno.ETIMEDOUT)


def check_killed_clone_leaves_the_stream_without_an_end():
    policy = Policy().save(array=data())
    os.kill(clones()[0], signal.SIGKILL)
    policy.fails_with(errno.ESRCH)


def check_memory_that_is_kept_from_forks_fails_the_save():
    memory = mmap.mmap(-1, 2 * MIB, mmap.MAP_PRIVATE)
    memory.madvise(mmap.MADV_DONTFORK)
    view = np.frombuffer(memory, "u1")
    array = _state.memory(view.ctypes.data, len(view), memory, True, view.dtype)
    Policy().save(array=array).fails_with(errno.EFAULT)


def check_plans():
    def plan(*buffers, available=1000, resident=150, held=0):
        chosen = choose(buffers, Process(available, resident, [1000, 2000], held))
        return chosen and (list(chosen.cloned), chosen.staged, chosen.keeps_staging)

    new, rewritten = Buffer(1000, 100, 100, False), Buffer(1500, 200, 200, True)
    assert plan(new) == ([1], 0, False)
    assert plan(new, Buffer(1995, 10, 10, False)) == ([1, 0], 10, False)  # partly shared
    assert plan(new, rewritten) == ([0, 0], 300, True)  # gradients beside parameters
    assert plan(Buffer(0, 100, 100, False)) == ([0], 100, True)
    assert plan(new, resident=600, available=10_000) == ([1], 0, False)
    assert plan(new, resident=1200, available=10_000) == ([0], 100, False)
    assert plan(new, available=250) == ([0], 100, False)  # a second copy of the process would not fit
    assert plan(new, available=199) is None
    assert plan(new, held=100) == plan(new, available=100, held=100) == ([0], 100, False)
    assert plan(new, available=99, held=100) is None


def check_only_private_anonymous_memory_of_a_process_without_devices_is_clonable():
    maps = (b"10-20 rw-p 00000000 00:00 0    [heap]\n20-30 rw-p 00000000 00:00 0 \n"
            b"30-40 rw-s 00000000 00:01 7    /dev/zero (deleted)\n40-50 rw-p 00000000 fe:00 9    /model.pt\n")
    assert snapshot_plan.clonable_ranges(maps) == [0x10, 0x30]
    for device in b"nvidiactl", b"kfd", b"dri/renderD128", b"infiniband/uverbs0":
        assert not snapshot_plan.clonable_ranges(maps + b"60-70 rw-s 00000000 00:05 3    /dev/" + device)


for name in sys.argv[1:] or [name for name in globals() if name.startswith("check_")]:
    globals()[name]()
    print(name)
