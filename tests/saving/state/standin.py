"""Stands for the daemon at its end of the state channel (docs/internals/formats.md): a double for tests of the
kernel's end, which keeps images in memory and can be told to fail, to be silent and to go away."""

import contextlib
import fcntl
import json
import os
import select
import socket
import subprocess
import threading
import time

from lib_state import BUILD
from waiting import DEADLINE, wait_until

ALL_SEALS = 0xf
TOOL = BUILD / "tests" / "state_tool"


class Daemon:
    def __init__(self, folder):
        self.welcome_fields = {}
        self.folder = folder
        self.path = os.path.join(folder, "state.sock")
        self.hellos, self.saves, self.asks, self.covered = [], [], [], []
        self.versions = []            # images, in order
        self.lineage = "L1"
        self.refuse = None            # a reason
        self.image = None             # to be restored; None: the last version
        self.policy = lambda save: "saved"  # or a reason, or None: no answer for now
        self.durable = {}             # process -> last seq
        self.trees, self.records = [], []  # of versions
        self.all_compared = False     # in the last one
        self.answers = {}             # what -> (JSON, image or None) or a reason
        self.broken = []              # what a real daemon would not have accepted
        self.thread = None

    def start(self):
        if os.path.exists(self.path):
            os.unlink(self.path)
        here = os.getcwd()
        os.chdir(self.folder)  # its path is longer than a socket's address may be
        try:
            self.listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            self.listener.bind("state.sock")
        finally:
            os.chdir(here)
        self.listener.listen(16)
        self.peers, self.stopping = {}, False
        self.thread = threading.Thread(target=self.serve, daemon=True)
        self.thread.start()
        return self

    def stop(self):
        """As a daemon that is killed: the socket's file stays."""
        self.stopping = True
        if self.thread:
            self.thread.join(DEADLINE)
            self.thread = None

    def serve(self):
        while not self.stopping:
            ready, _, _ = select.select([self.listener, *self.peers], [], [], 0.02)
            for sock in ready:
                if sock is self.listener:
                    self.peers[sock.accept()[0]] = None
                else:
                    self.read(sock)
        for sock in [self.listener, *self.peers]:
            sock.close()

    def read(self, sock):
        try:
            data, files, _, _ = socket.recv_fds(sock, 1 << 17, 8)
        except ConnectionError:
            data, files = b"", []
        if not data:
            sock.close()
            del self.peers[sock]
            return
        message = json.loads(data)
        getattr(self, "on_" + message["op"])(sock, message, files)
        for fd in files:
            os.close(fd)

    def send(self, sock, message, contents=()):
        files = [memory_file(c) for c in contents]
        try:
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # killed meanwhile
                socket.send_fds(sock, [json.dumps(message).encode()], files)
        finally:
            for fd in files:
                os.close(fd)

    def on_hello(self, sock, message, files):
        self.hellos.append(message)
        self.peers[sock] = message["process"]
        if self.refuse:
            self.send(sock, {"op": "refused", "reason": self.refuse})
            return
        image = self.image or (self.versions[-1] if self.versions else None)
        record = json.dumps(self.records[-1] if self.records else {}).encode()
        self.send(sock, {"op": "welcome", "lineage": self.lineage, "head": len(self.versions) or None,
                         "seq": self.durable.get(message["process"], 0), "covered": self.all_compared,
                         "autosave_interval": 0, **self.welcome_fields},
                  [record, image] if message["restore"] and image else [])

    def on_save(self, sock, message, files):
        save = {"seq": message["seq"], "process": self.peers[sock], "at": time.monotonic(), "sock": sock}
        if len(files) != 2 or any(fcntl.fcntl(fd, fcntl.F_GET_SEALS) != ALL_SEALS for fd in files):
            self.broken.append(message)
        save["record"] = json.loads(content(files[0]))
        save["size"] = os.fstat(files[1]).st_size
        save["covered"] = message["covered"]
        save["base"], save["file"] = message.get("base"), content(files[1])
        answer = self.policy(save)
        self.take(save)
        self.saves.append(save)
        if answer is not None:
            self.answer(save, answer)

    def take(self, save):
        """Makes the whole state, as soon as the one that it differs from is there. False: it is not."""
        if "image" not in save and save["base"] in (None, self.durable.get(save["process"], 0)):
            save["tree"], save["image"] = self.lay(save["file"], save["base"] is not None)
        return "image" in save

    def on_covered(self, sock, message, files):
        self.covered.append(message["seq"])
        self.all_compared = True

    def lay(self, image, differs):
        """(id of its tree, the whole state)"""
        path, out = os.path.join(self.folder, "image"), os.path.join(self.folder, "whole")
        with open(path, "wb") as f:
            f.write(image)
        command = [TOOL, os.path.join(self.folder, "store"), path, out]
        done = subprocess.run(command + self.trees[-1:] * differs, capture_output=True, text=True,
                              timeout=DEADLINE)
        assert done.returncode == 0, done.stderr
        with open(out, "rb") as f:
            return done.stdout.strip(), f.read()

    def answer(self, save, answer="saved"):
        if answer == "saved" and not self.take(save):
            answer = "the base version was not saved"
        if answer != "saved":
            self.send(save["sock"], {"op": "failed", "seq": save["seq"], "reason": answer})
            return
        self.versions.append(save["image"])
        self.trees.append(save["tree"])
        self.all_compared = save["covered"]
        self.records.append(save["record"])
        self.durable[save["process"]] = save["seq"]
        self.send(save["sock"], {"op": "saved", "seq": save["seq"], "version": len(self.versions)})

    def on_ask(self, sock, message, files):
        self.asks.append(message)
        answer = self.answers.get(message["what"], "unknown")
        if isinstance(answer, str):
            self.send(sock, {"op": "answer", "id": message["id"], "ok": False, "reason": answer})
        else:
            value, image = answer
            self.send(sock, {"op": "answer", "id": message["id"], "ok": True},
                      [json.dumps(value).encode()] + ([image] if image is not None else []))

    def wait(self, test, timeout=DEADLINE):
        """Until test() is true; its value."""
        return wait_until(test, timeout=timeout, interval=0.005,
                          details=lambda: (self.hellos, [s["record"] for s in self.saves]))

    def saved(self, n):
        """The first n saves."""
        self.wait(lambda: len(self.saves) >= n)
        return self.saves[:n]


def memory_file(data):
    fd = os.memfd_create("answer")
    os.write(fd, data)
    return fd


def content(fd):
    return os.pread(fd, os.fstat(fd).st_size, 0)
