"""Forks the supervisors of scratch processes from one interpreter, which has already imported their modules.

Imports take most of the time of a small set-up. Only the supervisor's exec() is replaced: it gets the same
descriptors and environment, and the sandbox and the set-up are the real ones. The server is a process of its
own, so that scratch processes and runs do not have each other's modules. It ends with its last client.
"""

import fcntl
import gc
import importlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import types

from reitos.autosave.continuing.setup import pair
from reitos.scratch import process, supervisor

PACKET_MAX = 1 << 17
FILES_MAX = 64
# The cues, which every program imports, need the engine.
PRELOADED = (pair.MODULE, "reitos.launch.spawned", "reitos.autosave.service", "reitos.kernel.saving_modules",
             "ipykernel.kernelapp", "ipykernel.debugger", "IPython.core.debugger", "IPython.core.completerlib",
             "IPython.extensions.storemagic", "sqlite3")
START = """import sys
sys.path.append(sys.argv[1])
from in_memory import scratch_server
sys.path.pop()
scratch_server.serve(int(sys.argv[2]))
"""


class ScratchServer:
    """For the process that forks the runs. At most one of them may be alive at a time."""

    def __init__(self):
        self._client, self._server = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._process = None

    def unattended(self):
        """Returns the sockets that become readable when a run needs start(). Many runs never do."""
        return [] if self._process else [self._server]

    def start(self):
        library = os.path.dirname(os.path.dirname(__file__))
        with self._server:  # so that a run notices the server's death
            self._process = subprocess.Popen(
                [sys.executable, "-c", START, library, str(self._server.fileno())], stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL, pass_fds=[self._server.fileno()],
                env={**os.environ, "PYTHONHASHSEED": pair.read_hash_seed()})

    def use(self):
        """Makes the calling process, which is a run's, get its scratch processes from the server."""
        self._server.close()
        process._state = types.SimpleNamespace(spawn_detached=self._spawn)

    def _spawn(self, arguments, entries, files):
        """Takes the place of _state.spawn_detached(). The first of `files` has the supervisor's request."""
        variables = dict(os.fsdecode(entry).split("=", 1) for entry in entries)
        socket.send_fds(self._client, [json.dumps([variables, files]).encode()], files)
        return int(self._client.recv(PACKET_MAX))


def _become_supervisor(variables, numbers, files):
    """Gives a fork of the server what detached.c gives the program that it starts. Does not return."""
    from reitos.launch.spawned import make_trial_kernel

    os.setsid()
    signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
    os.dup2(1, 2)
    copies = [fcntl.fcntl(fd, fcntl.F_DUPFD, max(numbers) + 1) for fd in files]  # out of the numbers' way
    for copy, number in zip(copies, numbers, strict=True):
        os.dup2(copy, number)
    os.environ.clear()
    os.environ.update(variables)
    tempfile.tempdir = None
    supervisor.main(numbers[0], make_trial_kernel)


def _preload():
    sys.modules["debugpy"] = None  # as in make_trial_kernel()
    for name in PRELOADED:
        importlib.import_module(name)
    del sys.modules["debugpy"]
    gc.freeze()


def serve(fd):
    sys.path[:] = filter(None, sys.path)
    _preload()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # a run polls for its supervisor's end, and nobody waits
    connection = socket.socket(fileno=fd)
    while True:
        request, files, _, _ = socket.recv_fds(connection, PACKET_MAX, FILES_MAX)
        if not request:
            return
        pid = os.fork()
        if not pid:
            try:
                connection.close()
                _become_supervisor(*json.loads(request), files)
            finally:
                os._exit(1)
        for file in files:
            os.close(file)
        connection.send(str(pid).encode())
