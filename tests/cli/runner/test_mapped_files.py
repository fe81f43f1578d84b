"""A file that the run changes through a memory map returns to the savepoint, and is never called replaced."""

import contextlib
import ctypes
import mmap
import os

import pytest
from logging_programs import KILLED, LoggingRun, program

# As in a native library, no object holds the map, and no descriptor leads to its file.
BUFFER = """
import ctypes
def create(size):
    pathlib.Path("buffer").touch()
    os.truncate("buffer", size)
    add(0)
def add(amount):
    with open("/proc/self/maps") as maps:
        addresses = [int(line.split("-")[0], 16) for line in maps if line.endswith("/buffer\\n")]
    if not addresses:
        libc = ctypes.CDLL(None)
        libc.mmap.restype = ctypes.c_void_p
        descriptor = libc.open(b"buffer", os.O_RDWR)
        addresses = [libc.mmap(None, ctypes.c_size_t(4096), 3, 1, descriptor, ctypes.c_long(0))]
        os.close(descriptor)
    ctypes.c_int.from_address(addresses[0]).value += amount
def await_heartbeats():
    # Heartbeats record the files that the run no longer uses.
    files = sys.modules["reitos.autosave.files.written_files"].WrittenFiles
    plain, beats = files._on_heartbeat, []
    files._on_heartbeat = lambda self: (plain(self), beats.append(1))
    deadline = time.monotonic() + 60
    while len(beats) < 3:
        assert time.monotonic() < deadline
        time.sleep(0.05)
    files._on_heartbeat = plain
"""
WAYS = pytest.mark.parametrize("way", ["restore", "rebuild"])


@pytest.fixture
def run():
    with contextlib.closing(LoggingRun()) as made:
        yield made


@WAYS
def test_hidden_map_returns_after_each_kill(run, way):
    run.write(program("create(4096)", """
        if step == 4 and "reitos" in sys.modules and not os.access("cue-kill", os.F_OK):
            await_heartbeats()
        add(step)
        if step == 3 and os.access(".cache/again", os.F_OK):
            os.kill(os.getpid(), signal.SIGKILL)
    """, definitions=BUFFER))
    run.attempt(rc=KILLED)
    run.attempt(way, rc=KILLED, cue="again")
    run.finish(way)
    run.assert_plain_files()


@contextlib.contextmanager
def mapped_without_descriptor(path):
    libc = ctypes.CDLL(None)
    libc.mmap.restype = ctypes.c_void_p
    size = ctypes.c_size_t(4096)
    descriptor = os.open(path, os.O_RDWR)
    address = libc.mmap(None, size, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_SHARED, descriptor,
                        ctypes.c_long(0))
    os.close(descriptor)
    try:
        yield ctypes.c_int.from_address(address)
    finally:
        libc.munmap(ctypes.c_void_p(address), size)


@pytest.mark.parametrize("since", ["start", "kill"])
def test_map_that_another_process_shares_is_not_rewound(run, since):
    run.write(program("add(0)", "add(1)", definitions=BUFFER, files={"buffer": "\0" * 4096}))
    if since == "kill":
        run.attempt(rc=KILLED)
    with mapped_without_descriptor(run.work / "buffer") as counter:
        if since == "start":
            run.attempt(rc=KILLED)
        said = run.attempt("restore").err
        assert counter.value == 5 + 5
    assert ("NOT returned" in said) == (since == "kill"), said


def test_map_with_a_locked_byte_is_not_rewound(run):
    lock = "import fcntl; add(0); fcntl.lockf(os.open('buffer', os.O_RDONLY), fcntl.LOCK_SH, 1)"
    run.write(program(lock, "add(1)", definitions=BUFFER, files={"buffer": "\0" * 4096}))
    run.attempt(rc=KILLED)
    run.finish("restore")
    assert (run.work / "buffer").read_bytes()[0] == 5 + 5


@WAYS
def test_map_that_is_too_large_is_named_before_and_after_the_kill(run, way):
    run.write(program("create(65 << 20)", "add(step); save_if(step == 0, 'early')", definitions=BUFFER))
    assert run.attempt(rc=KILLED).err.count("cannot keep a copy of the memory-mapped file buffer") == 1
    said = run.attempt(way).err
    assert "buffer (too large to keep)" in said and "replaced" not in said


@WAYS
def test_large_map_that_is_only_read_gets_no_notice(run, way):
    run.write(program("create(65 << 20)", "save_if(step == 0, 'early')", definitions=BUFFER))
    said = run.attempt(rc=KILLED).err + run.finish(way).err
    assert "buffer" not in said, said


def test_write_to_a_dirty_page_of_a_large_map_is_noticed(run):
    run.write(program("create(65 << 20)", "step == 3 and add(1)", definitions=BUFFER))
    run.attempt(rc=KILLED)
    assert "buffer (too large to keep)" in run.attempt("restore").err


@WAYS
def test_file_that_the_run_overwrote_just_before_the_kill_does_not_block(run, way):
    run.write(program("""
        os.dup2(os.open("table", os.O_RDWR | os.O_CREAT), 20)
        os.write(20, b"-")
    """, """
        if step == 4 and "reitos" in sys.modules and not os.access("cue-kill", os.F_OK):
            pathlib.Path("cue-kill").touch()
            time.sleep(0.05)  # file times are coarse, and the write must follow the undo log's last record
            os.pwrite(20, b"+", 0)
            os.kill(os.getpid(), signal.SIGKILL)
    """))
    run.attempt(rc=KILLED)
    done = run.attempt(way)
    assert "step 2" not in done.out and "step 7" in done.out and "replaced" not in done.err
