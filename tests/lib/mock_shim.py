"""A mock of the shim's side of src/scheduling/gate/protocol.h, and one gated process on the CUDA test
doubles."""

import ctypes
import mmap
import os
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from cuda_double import CudaDouble
from daemon import BUILD
from gpu_lab import CLIENT
from waiting import DEADLINE, wait_until

HELLO, ACQUIRE, CANCEL, SAVED, WELCOME, GRANTED, DENIED, STATUS, GROW, NO_MEMORY, CHANGED = range(1, 12)
OPEN, RESIDENT, USED, DIRTY = 1, 2, 4, 8
INTERRUPTIBLE, DRIVER_FAILED = 1, 2
MESSAGE = struct.Struct("=HHI4096s")
# Runs each line of its input, and replies with the value of the last expression or the exception.
INTERPRETER = """
import ast, signal, socket, sys
signal.signal(signal.SIGINT, signal.default_int_handler)
channel = socket.socket(fileno=int(sys.argv[1]))
while code := channel.recv(1 << 16):
    try:
        tree = ast.parse(code)
        last = tree.body.pop().value if isinstance(tree.body[-1], ast.Expr) else ast.parse("None").body[0].value
        try:
            exec(compile(tree, "cell", "exec"))
            reply = eval(compile(ast.Expression(last), "cell", "eval"))
        finally:
            signal.pthread_sigmask(signal.SIG_BLOCK, [])  # runs pending signal handlers
    except BaseException as error:
        reply = f"{type(error).__name__}: {error}"
    channel.send(str(reply).encode())
"""


def _fields(kind, names):
    return [(name, kind) for name in names.split()]


class Page(ctypes.Structure):
    """Mirrors struct gate_page."""

    _fields_ = (*_fields(ctypes.c_uint32, "flags wanted save_pending restore_requested yield_request"),
                ("padding", ctypes.c_uint32 * 11), ("calls", ctypes.c_uint32 * 1024),
                ("metered", ctypes.c_uint32),
                *_fields(ctypes.c_uint64, "allocated credit demand obtainable limit"),
                *_fields(ctypes.c_uint32, "can_trim trims_requested trims_done hazards fatal_error moves"),
                ("moved_to", ctypes.c_char * 96))


class MockShim:
    """The process has the names of gpu_lab.CLIENT, and sees GPU number `home`."""

    def __init__(self, folder, python=sys.executable, gpus=1, home=0, env=None, **knobs):
        self.cuda = CudaDouble(folder, gpus=gpus, memory_mib=128, **knobs)
        self.home, self.connection, self.page = home, None, None
        self.folder = tempfile.TemporaryDirectory(dir="/tmp")  # a socket's path must be short
        self.listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.listener.bind(f"{self.folder.name}/gate")
        self.listener.listen()
        self.listener.settimeout(DEADLINE)
        self.channel, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self.channel.settimeout(DEADLINE)
        environ = self.cuda.environ(
            LD_PRELOAD=f"{BUILD}/libreitos-gate.so:{self.cuda.env['LD_PRELOAD']}", CUDA_VISIBLE_DEVICES="00",
            REITOS_GATE_SOCKET=self.listener.getsockname(), PYTHONPATH=str(BUILD / "python"), **(env or {}))
        with theirs:
            self.process = subprocess.Popen([python, "-c", CLIENT + INTERPRETER, str(theirs.fileno())],
                                            env=environ, pass_fds=[theirs.fileno()])

    def close(self):
        self.process.kill()
        self.process.wait()
        for resource in filter(None, (self.connection, self.listener, self.channel)):
            resource.close()
        self.folder.cleanup()

    def start(self, code):
        self.channel.send(code.encode())

    def result(self):
        return self.channel.recv(1 << 16).decode()

    def run(self, code):
        """For code that makes no request."""
        self.start(code)
        return self.result()

    def accept(self):
        """Receives the greeting, and returns the size of the page's file."""
        self.connection = self.listener.accept()[0]
        self.connection.settimeout(DEADLINE)
        packet, (fd,), _, _ = socket.recv_fds(self.connection, MESSAGE.size, 1)
        assert MESSAGE.unpack(packet)[1] == HELLO
        memory = mmap.mmap(fd, 0)
        os.close(fd)
        # The file is shorter than the structure.
        self.page = ctypes.cast((ctypes.c_char * 0).from_buffer(memory), ctypes.POINTER(Page)).contents
        return len(memory)

    def welcome(self, **fields):
        self.set(**fields)
        self.answer(WELCOME, self.cuda.uuid(self.home))

    def set(self, **fields):
        for name, value in fields.items():
            setattr(self.page, name, value)

    def request(self):
        """The operation and the value of the next message."""
        return MESSAGE.unpack(self.connection.recv(MESSAGE.size))[1:3]

    def answer(self, op, text=""):
        self.connection.send(MESSAGE.pack(1, op, 0, text.encode()))

    def interrupt(self):
        """Sends SIGINT once the process waits for an answer, with its other signals blocked."""
        status = Path(f"/proc/{self.process.pid}/status")
        wait_until(lambda: "SigBlk:\t0000" not in status.read_text(), "the process to wait")
        self.process.send_signal(signal.SIGINT)

    def grant_lease(self):
        """Returns the value of the request: whether it was interruptible."""
        op, value = self.request()
        assert op == ACQUIRE
        self.page.flags |= OPEN | RESIDENT
        self.answer(GRANTED)
        return value

    def create_context(self, **fields):
        """Leaves the process with a lease, and with its primary context in `context`."""
        self.start("count(); call('cuDevicePrimaryCtxRetain', c.byref(context := c.c_void_p()), 0)\n"
                   "call('cuCtxSetCurrent', context)")
        self.accept()
        self.welcome(**fields)
        self.grant_lease()
        assert self.result() == "None"
        return self


@pytest.fixture
def mock_shim(tmp_path):
    """A call starts a MockShim, which stops with the test."""
    shims = []

    def start(**options):
        shims.append(MockShim(tmp_path / str(len(shims)), **options))
        return shims[-1]
    yield start
    for shim in shims:
        shim.close()
