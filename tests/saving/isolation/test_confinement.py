"""A confined process reaches nothing outside, and keeps working inside, at each simulated version of Landlock.

Every socket, file and process that it aims at is one that the test has made.
"""

import contextlib
import os
import select
import socket
import subprocess
import uuid
from pathlib import Path

import pytest
from cli import BUILD, PYTHON
from cuda_double import ML_PYTHON
from older_isolation import VERSIONS, each_version, simulate
from waiting import scaled

START = """
import ctypes, errno, os, socket, struct, subprocess, sys
if __name__ == "__main__":
    from reitos.isolation.confinement import confine
    enforced = confine(os.environ["TMPDIR"], may_listen=True)
    os.chdir(os.environ["TMPDIR"])
libc = ctypes.CDLL(None, use_errno=True)

def fails(function, *args):
    try:
        function(*args)
    except OSError:
        return True
    return False
"""


def run_confined(folder: Path, system: dict[str, str], code: str, python: object = PYTHON) -> None:
    (folder / "own").mkdir()
    (folder / "main.py").write_text(START + code)
    env = {**os.environ, **system, "TMPDIR": str(folder / "own"), "PYTHONPATH": str(BUILD / "python")}
    subprocess.run([str(python), "main.py"], cwd=folder, env=env, start_new_session=True, check=True,
                   timeout=scaled(300))


@pytest.fixture
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("c")  # short enough for a socket's address


OUTSIDE = """
assert enforced.landlock == int(os.environ["REITOS_TEST_LANDLOCK"])
assert enforced.blocks_connections and enforced.blocks_signals
assert enforced.confines_programs == (enforced.landlock > 0)

def pack(family, address):
    if family == socket.AF_UNIX:
        return struct.pack("H", family) + os.fsencode(address)
    return struct.pack("H", family) + struct.pack("!H4s8x", address[1], socket.inet_aton(address[0]))

for family, kind, address in servers:
    packed = pack(family, address)
    for flags in 0, socket.MSG_FASTOPEN:
        flags |= socket.MSG_NOSIGNAL
        assert libc.sendto(libc.socket(family, kind, 0), b"x", 1, flags, packed, len(packed)) < 0, address
        assert fails(socket.socket(family, kind).sendmsg, [b"x"], [], flags, address), address
    assert libc.connect(libc.socket(family, kind, 0), packed, len(packed)) < 0, address
    assert fails(socket.socket(family, kind).connect, address), address
    if family == socket.AF_INET:
        device = f"/dev/{'tcp' if kind == socket.SOCK_STREAM else 'udp'}/{address[0]}/{address[1]}"
        assert subprocess.call(["bash", "-c", f"echo x >{device}"]), device
assert libc.socket(socket.AF_INET, socket.SOCK_STREAM, 262) < 0  # Landlock does not count MPTCP as TCP
assert libc.syscall(425, 1, ctypes.create_string_buffer(120)) < 0  # io_uring_setup()

assert libc.kill(other, 9) < 0 and fails(os.kill, other, 9) and subprocess.call(f"kill -9 {other}", shell=True)
os.kill(other, 0)
"""
OUTSIDE_FILES = """
assert enforced.protects_files
assert libc.truncate(kept.encode(), ctypes.c_long(0)) < 0
for flags in os.O_WRONLY, os.O_RDONLY | os.O_TRUNC:
    assert libc.open(kept.encode(), flags) < 0
open("mine", "w").close()
assert fails(os.truncate, kept, 0) and fails(os.unlink, kept)
assert fails(os.replace, "mine", kept) and fails(os.rename, kept, "taken")
"""


def check_outside(folder: Path, system: dict[str, str], code: str) -> None:
    kept = folder / "kept"
    kept.write_text("kept")
    with contextlib.ExitStack() as cleanup:
        servers = []
        for kind in socket.SOCK_STREAM, socket.SOCK_DGRAM:
            for address in ("127.0.0.1", 0), f"{folder}/{kind.name}", f"\0{uuid.uuid4()}":
                family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
                servers.append(cleanup.enter_context(socket.socket(family, kind)))
                servers[-1].bind(address)
                if kind == socket.SOCK_STREAM:
                    servers[-1].listen()
        other = cleanup.enter_context(subprocess.Popen(["cat"], stdin=subprocess.PIPE))
        targets = [(int(each.family), int(each.type), each.getsockname()) for each in servers]
        given = f"servers, other, kept = {targets!r}, {other.pid}, {str(kept)!r}"
        run_confined(folder, system, given + code)
        assert select.select(servers, [], [], 0)[0] == []
    assert other.returncode == 0
    assert kept.read_text() == "kept"


@pytest.mark.parametrize("version", VERSIONS)
def test_nothing_outside_is_reached(folder, version):
    check_outside(folder, simulate(version), OUTSIDE + OUTSIDE_FILES)


def test_filter_alone_blocks_connections_and_no_half_built_namespace_is_entered(folder):
    unchanged = f"assert open('/proc/self/uid_map').read() == {Path('/proc/self/uid_map').read_text()!r}"
    check_outside(folder, simulate(0, "mounts"), OUTSIDE + unchanged)


OWN_WORK = """
import asyncio, multiprocessing, pathlib, pwd, signal

def work(shared):
    shared.append(os.getpid())  # connects to the manager
    socket.socket(type=socket.SOCK_DGRAM).close()

if __name__ == "__main__":
    context = multiprocessing.get_context(method)
    with context.Manager() as manager:
        shared = manager.list()
        worker = context.Process(target=work, args=[shared])
        worker.start()
        worker.join()
        assert list(shared) == [worker.pid]
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        child.terminate()
        assert child.wait() == -signal.SIGTERM
    asyncio.run(asyncio.sleep(0))  # its loop has a socket pair
    socket.create_server(("127.0.0.1", 0)).close()
    assert socket.if_nameindex() and pwd.getpwuid(0).pw_name == "root"

    os.makedirs("a/inner")
    os.makedirs("b/full/entry")
    pathlib.Path("a/inner/file").write_text("contents")
    os.symlink("file", "a/inner/link")
    assert fails(os.rename, "a/inner", "b/full")
    os.rename("a/inner", "b/moved")
    assert os.readlink("b/moved/link") == "file"
    os.link("b/moved/file", "a/linked")
    assert fails(os.link, "b/moved/file", "a/linked")
    os.replace("file", "a/last", src_dir_fd=os.open("b/moved", os.O_RDONLY))
    assert pathlib.Path("a/linked").read_text() == "contents"
    os.truncate("a/last", 3)
    assert pathlib.Path("a/last").read_text() == "con"
    assert sorted(map(str, pathlib.Path().glob("[ab]/**/*"))) == [
        "a/last", "a/linked", "b/full", "b/full/entry", "b/moved", "b/moved/link"]
"""


@pytest.mark.parametrize("version", VERSIONS)
def test_own_files_and_forked_workers_work(folder, version):
    run_confined(folder, simulate(version), "method = 'fork'" + OWN_WORK)


@pytest.mark.parametrize("method", ["spawn", "forkserver"])
@pytest.mark.parametrize("version", each_version(1))
def test_workers_in_new_interpreters_work(folder, version, method):
    run_confined(folder, simulate(version), f"method = {method!r}" + OWN_WORK)


LOADER = """
import torch
for strategy in "file_descriptor", "file_system":
    torch.multiprocessing.set_sharing_strategy(strategy)
    loader = torch.utils.data.DataLoader(range(4), 2, num_workers=1, multiprocessing_context="fork")
    assert torch.cat(list(loader)).tolist() == [0, 1, 2, 3]
"""


@pytest.mark.extended
@pytest.mark.parametrize("version", [0, 1, 6, 9])
def test_loader_workers_share_tensors(folder, version):
    run_confined(folder, simulate(version), LOADER, ML_PYTHON)


@pytest.mark.parametrize("version, lacking, claims", [
    (0, "namespaces", (False, True, True, False)),
    (2, "seccomp", (False, False, False, False)),
    (4, "seccomp", (True, False, False, False)),
    (6, "seccomp", (True, False, True, False))])
def test_only_what_is_enforced_is_claimed(folder, version, lacking, claims):
    run_confined(folder, simulate(version, lacking), f"""
assert (enforced.protects_files, enforced.blocks_connections, enforced.blocks_signals,
        enforced.confines_programs) == {claims}""")


WORKER_WITH_PROGRAM = """
import multiprocessing
if __name__ == "__main__":
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        assert fails(pool.apply, subprocess.call, ["true"])
"""


def test_spawned_worker_starts_no_program_that_would_be_unconfined(folder):
    run_confined(folder, simulate(3, "seccomp"), WORKER_WITH_PROGRAM)
