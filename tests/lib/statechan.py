"""A kernel process as the daemon sees it on the state channel (docs/internals/formats.md): for tests that
need to say what a real kernel never would."""

import array
import fcntl
import json
import os
import secrets
import socket
import sys

from daemon import REPO
from waiting import DEADLINE

sys.path.insert(0, str(REPO / "build" / "python"))  # never a sanitized one
from reitos import _state  # noqa: E402

SEALS = fcntl.F_SEAL_WRITE | fcntl.F_SEAL_GROW | fcntl.F_SEAL_SHRINK | fcntl.F_SEAL_SEAL


def memfd(data=b"", seal=True):
    fd = os.memfd_create("test", os.MFD_ALLOW_SEALING)
    os.write(fd, data)
    if seal:
        fcntl.fcntl(fd, fcntl.F_ADD_SEALS, SEALS)
    return fd


def image(names, seal=True):
    fd = memfd(seal=False)
    _state.encode(names, fd, {"globals": names})
    if seal:
        fcntl.fcntl(fd, fcntl.F_ADD_SEALS, SEALS)
    return fd


def names_in(fd, packs=()):
    names = {}
    report = _state.decode(fd, names, {"globals": names, "packs": tuple(packs)})
    return names, report


def record(source="a = 1", status="ok", **more):
    cell = dict({"source": source, "execution_count": 1, "status": status}, **more)
    return {"kind": "cell", "started": "2026-01-01T00:00:00.000000Z", "seconds": 0.5, "cell": cell}


class Peer:
    def __init__(self, data, timeout=DEADLINE):
        self.s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.s.settimeout(timeout)
        folder = os.open(os.path.join(data, "run"), os.O_PATH)
        self.s.connect(f"/proc/self/fd/{folder}/state.sock")
        os.close(folder)
        self.seq = 0

    def send(self, fds=(), **message):
        self.s.sendmsg([json.dumps(message).encode()],
                       [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else [])
        for fd in fds:
            os.close(fd)

    def recv(self):
        """(message, descriptors); (None, []) at the end."""
        data, control, _, _ = self.s.recvmsg(1 << 16, socket.CMSG_SPACE(253 * 4))
        fds = array.array("i")
        for level, kind, part in control:
            if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
                fds.frombytes(part[:len(part) - len(part) % 4])
        message = json.loads(data) if data else None
        return message, list(fds)

    def hello(self, kernel, process=None, restore=False, head=0):
        self.process = process or secrets.token_hex(16)
        self.send(op="hello", kernel=kernel, process=self.process, pid=os.getpid(), restore=restore,
                  head=head, python="3.11.2", abi="cpython-311", format=1)
        return self.recv()

    def save_later(self, names, source="a = 1", **more):
        self.seq += 1
        self.send([memfd(json.dumps(record(source, **more)).encode()), image(names)], op="save",
                  seq=self.seq)
        return self.seq

    def save(self, names, source="a = 1", **more):
        """The number of the new version."""
        seq = self.save_later(names, source, **more)
        answer, _ = self.recv()
        assert answer["op"] == "saved" and answer["seq"] == seq, answer
        return answer["version"]

    def ask(self, what, **arguments):
        """(answer, image descriptor or None); an answer that is refused is raised."""
        self.send(op="ask", id=7, what=what, **arguments)
        reply, fds = self.recv()
        assert reply["op"] == "answer" and reply["id"] == 7, reply
        if not reply["ok"]:
            raise LookupError(reply["reason"])
        with open(fds[0], "rb") as f:
            f.seek(0)
            return json.load(f), (fds[1] if len(fds) > 1 else None)

    def close(self):
        self.s.close()
