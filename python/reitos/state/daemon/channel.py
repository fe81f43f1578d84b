"""The transport of the state channel (docs/internals/formats.md): packets of JSON, and files beside them.

Nothing here waits without a deadline, and nothing trusts a descriptor's number: code of the notebook
may have closed it and opened something else.
"""

import contextlib
import errno
import fcntl
import json
import os
import select
import socket
import time

from reitos.resources import known_keys
from reitos.state.common import descriptor_origins, own_time
from reitos.wording.messages import message

PACKET_MAX = 65536
FILES_MAX = 253  # in one packet, as Linux has it
WORKING_MAX_S = 600  # beyond a deadline, for a daemon that waits for a processor or a disk
SEND_S = 5     # for a daemon that reads slowly
PEEKED_MAX = 64  # packets
SO_PEEK_OFF = 42


class Closed(Exception):
    """There is nobody at the other end."""


class Descriptor:
    """One of ours, as long as its number still means what it did."""

    def __init__(self, fd):
        self.fd = fd
        self.identity = self.look()
        descriptor_origins.declare(fd)

    def look(self):
        try:
            st = os.fstat(self.fd)
            return st.st_dev, st.st_ino
        except OSError:
            return None

    def ours(self):
        return self.identity is not None and self.look() == self.identity

    def close(self):
        if self.ours():
            descriptor_origins.close(self.fd)
        self.identity = None


# As of Linux: Pythons that are built for old systems, like conda's, name neither these nor os.memfd_create().
ADD_SEALS, ALL_SEALS = 1033, 0b1111


def memory_file(name):
    from reitos import _state
    return _state.memory_file(name)


def seal(fd):
    """From now on nobody can change it, nor anybody take this back."""
    fcntl.fcntl(fd, ADD_SEALS, ALL_SEALS)


def sealed_json(value):
    fd, data = memory_file("record"), memoryview(json.dumps(value).encode())
    while data:
        data = data[os.write(fd, data):]
    seal(fd)
    return fd


def read_json(fd):
    """What a file holds that came with a packet."""
    try:
        text = os.pread(fd, os.fstat(fd).st_size, 0).decode()
        return json.loads(known_keys.show(text, quote=lambda key: json.dumps(key)[1:-1]))
    finally:
        os.close(fd)


class Channel:
    """One connection. Raises Closed when it has ended."""

    def __init__(self, path):
        """OSError when nobody listens. The path may be longer than a socket's address."""
        folder = os.open(os.path.dirname(path), os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        fd = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET).detach()
        sock = socket.socket(fileno=descriptor_origins.move_up(fd))
        try:
            sock.setblocking(False)
            sock.connect(f"/proc/self/fd/{folder}/{os.path.basename(path)}")
        except BaseException:
            sock.close()
            raise
        finally:
            os.close(folder)
        self.socket = sock
        self.descriptor = Descriptor(sock.fileno())

    def fileno(self):
        return self.descriptor.fd

    def check(self):
        if not self.descriptor.ours():
            raise Closed(message("connection-closed-by-code"))

    def close(self):
        if self.descriptor.ours():
            self.socket.close()
        else:
            self.socket.detach()

    def wait(self, seconds, event=select.POLLIN):
        """Whether something can be received (or sent) within this time."""
        self.check()
        poll = select.poll()
        poll.register(self.fileno(), event)
        return bool(poll.poll(max(0, seconds) * 1000))

    def has_ended(self):
        """Returns whether the other end is closed, even if packets remain. From any thread."""
        try:
            return self.wait(0, select.POLLHUP)
        except Closed:
            return True

    def peer_pid(self):
        """Returns the ID of the daemon's process, or 0 if that is in another namespace."""
        self.check()
        return self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED)  # the first field

    def wait_while_working(self):
        """Extends a wait that has timed out, for as long as the daemon is merely slow. Returns as wait()."""
        pid = self.peer_pid()
        for _ in range(WORKING_MAX_S):
            if pid == os.getpid() or not own_time.is_working(pid):
                break
            if self.wait(1):
                return True
        return self.wait(0)

    def send(self, message, files=()):
        data = json.dumps(message).encode()
        deadline = time.monotonic() + SEND_S
        while True:
            self.check()
            try:
                socket.send_fds(self.socket, [data], files, socket.MSG_NOSIGNAL)
                return
            except BlockingIOError:
                if not self.wait(deadline - time.monotonic(), select.POLLOUT):
                    raise Closed("the daemon does not read") from None
            except (BrokenPipeError, ConnectionError) as e:
                raise Closed(str(e)) from None

    def offer(self, message):
        """Sends a dispensable message unless the daemon is behind. Returns whether it has. From any thread."""
        data = json.dumps(message).encode()
        try:
            # Linux reports POLLOUT while three quarters of the buffer are free, which leaves those to send().
            if len(data) > PACKET_MAX or not self.wait(0, select.POLLOUT):
                return False
            self.socket.send(data, socket.MSG_NOSIGNAL | socket.MSG_DONTWAIT)
        except (OSError, Closed):  # receive() reports a broken connection
            return False
        return True

    def peek(self):
        """The messages that receive() has yet to return, as far as they can be seen. From any thread."""
        messages = []
        # The last packet ends this with BlockingIOError. receive() reports any other problem.
        with contextlib.suppress(OSError, ValueError, Closed):
            self.check()
            with contextlib.suppress(OSError):  # without this option, only the first packet is seen
                self.socket.setsockopt(socket.SOL_SOCKET, SO_PEEK_OFF, 0)
            while len(messages) < PEEKED_MAX:
                messages.append(json.loads(self.socket.recv(PACKET_MAX, socket.MSG_PEEK | socket.MSG_DONTWAIT)))
        return messages

    def receive(self):
        """(message, descriptors) without waiting; None when there is nothing now."""
        self.check()
        try:
            data, files, flags, _ = socket.recv_fds(
                self.socket, PACKET_MAX, FILES_MAX, socket.MSG_DONTWAIT | socket.MSG_CMSG_CLOEXEC)
        except BlockingIOError:
            return None
        except OSError as e:
            if e.errno == errno.ECONNRESET:
                raise Closed(str(e)) from None
            raise
        if not data:
            raise Closed("the daemon closed the connection")
        try:
            if flags & (socket.MSG_TRUNC | socket.MSG_CTRUNC):
                raise ValueError("cut off")
            message = json.loads(data)
            if not isinstance(message, dict):
                raise ValueError("no object")
        except ValueError as e:
            close_all(files)
            raise Closed(f"malformed packet: {e}") from None
        return message, files


def close_all(files):
    for fd in files:
        os.close(fd)
