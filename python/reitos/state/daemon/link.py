"""The kernel's connection to the daemon: made, and made anew when it is lost.

See docs/internals/formats.md."""

import errno
import os
import time

from reitos.state.common.event import Event
from reitos.state.daemon import codes
from reitos.state.daemon.channel import Channel, Closed, close_all, read_json

NO_ANSWER = "the daemon does not answer"
WELCOME_S = 3      # for a daemon that is there
ASK_S = 10
FORGET_S = 600     # the disk is cleaned meanwhile
DOWNLOAD_S = 20    # since the daemon last reported data from a bucket, which it does each second
RETRY_S = 1
PAUSE_S = 0.05     # between attempts that a kernel's start waits for
DENIALS = errno.EPERM, errno.EACCES, errno.ENOSYS, errno.EOPNOTSUPP, errno.ESOCKTNOSUPPORT


class Refusal(Exception):
    """The daemon has said no to a question; its text says why."""

    def __init__(self, text, code=None):
        super().__init__(text)
        self.is_absence = code == codes.NO_VERSION  # the version does not exist, as opposed to being unreadable


class Link:
    """`hello()` gives the first message of a connection. `hear(message, files)` is given what the daemon says
    but its answers, and owns the descriptors. Everything runs on `loop`, or in a cell of the main thread."""

    def __init__(self, path, loop, hello, hear, log):
        self.path, self.loop, self.hello, self.hear, self.log = path, loop, hello, hear, log
        self.pid = os.getpid()
        self.channel, self.welcomed = None, False
        self.refused = None    # why the daemon wants nothing from us; it is not tried again
        self.accepted = False  # a daemon has accepted a connection; its welcome may come later
        self.first_accepted = Event()
        self.outage = None     # while the daemon is away: (since which monotonic time, why)
        self.denied = Event()  # (OSError): the system forbids the connection, so waiting is of no use
        self.timer = None      # of the next attempt
        self.stalled = False   # the daemon did not keep up: not waited for again until it says something
        self.asked, self.answer = 0, None
        self.patient_until = 0.0  # monotonic; no wait ends before, because the state is being downloaded

    def mine(self):
        """False in a process that the notebook has forked."""
        return os.getpid() == self.pid

    def connect(self):
        """Says hello; what follows is read as it comes."""
        self.channel = Channel(self.path)
        self.channel.send(self.hello())
        self.loop.add_reader(self.channel.fileno(), self.on_readable)
        if not self.accepted:
            self.accepted = True
            self.first_accepted.emit()

    def reach(self, but=()):
        """Connects if that is possible at once, to be welcomed later. Errors of the kind `but` are raised."""
        if self.channel is None and not self.refused:
            try:
                self.connect()
            except but:
                raise
            except (OSError, Closed) as e:
                self.lose(e)
        return self.channel is not None

    def arrive(self, deadline):
        """Waits until the daemon has welcomed us, also while nobody listens. Closed: it has not."""
        while not self.welcomed:
            if self.refused:
                raise Closed(self.refused)
            left = max(deadline, self.patient_until) - time.monotonic()
            if left < 0 and not (self.channel and self.channel.wait_while_working()):
                raise Closed(NO_ANSWER)
            if not self.reach():
                time.sleep(PAUSE_S)
            elif self.channel.wait(left):
                self.take_in()
                if self.channel is None:
                    time.sleep(PAUSE_S)

    def disconnect(self):
        if self.channel is not None:
            self.loop.remove_reader(self.channel.fileno())
            self.channel.close()
        self.channel, self.welcomed = None, False

    def lose(self, why):
        """The connection is of no use; another one is tried for by and by. `why`: a text or an exception."""
        self.disconnect()
        if self.refused:
            return
        if not self.outage:
            self.log(f"no connection to the daemon: {why}")
            self.outage = time.monotonic(), str(why)
        if isinstance(why, OSError) and why.errno in DENIALS:
            self.denied.emit(why)
        self.retry_later()

    def retry_later(self):
        if self.timer is None:
            self.timer = self.loop.call_later(RETRY_S, self.retry)

    def retry(self):
        """Every second until the daemon has welcomed us."""
        self.timer = None
        if self.outage and self.mine():
            self.reach()
            self.retry_later()

    def on_readable(self):
        if self.mine():
            self.take_in()

    def take_in(self):
        """All that has arrived."""
        try:
            while self.channel is not None:
                received = self.channel.receive()
                if received is None:
                    return
                self.stalled = False
                self.handle(*received)
        except (Closed, OSError) as e:
            self.lose(e)

    def handle(self, message, files):
        op = message.get("op")
        if op == "answer" and message.get("id") == self.asked and self.answer is None:
            self.answer = message, files
            return
        if op == "welcome":
            if self.outage:
                self.log("connected to the daemon")
            self.welcomed, self.outage = True, None
        elif op == "downloading":
            self.patient_until = time.monotonic() + DOWNLOAD_S
        elif op == "refused":
            self.refused = message.get("reason") or "the daemon keeps no state for this kernel"
            self.log(f"no state is kept: {self.refused}")
            self.lose(self.refused)
        self.hear(message, files)

    def ask(self, what, **arguments):
        """(answer, descriptors of an image and of the files that it needs, or none); the caller closes them.
        Raises Refusal, or Closed when the daemon is not there."""
        self.arrive(time.monotonic() + WELCOME_S)
        deadline = time.monotonic() + (FORGET_S if what == "forget" else ASK_S)
        self.asked, self.answer = self.asked + 1, None
        self.channel.send({"op": "ask", "id": self.asked, "what": what, **arguments})
        while self.answer is None:
            left = max(deadline, self.patient_until) - time.monotonic()
            if not self.channel.wait(left) and not self.channel.wait_while_working():
                raise Closed(NO_ANSWER)
            self.take_in()
            if self.channel is None:
                raise Closed("the daemon closed the connection")
        message, files = self.answer
        if not message.get("ok") or not files:
            close_all(files)
            raise Refusal(message.get("reason") or "the daemon rejected the request", message.get("code"))
        return read_json(files[0]), files[1:]
