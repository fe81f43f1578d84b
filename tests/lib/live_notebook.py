"""A notebook with a kernel in a daemon of a test, and the questions that tests of state ask."""

import json
import os
import signal
import time
from pathlib import Path

from jupyter_ws import Result, Server
from waiting import DEADLINE, wait_until


def notice_in_full(content):
    details = content["metadata"].get("reitos", {}).get("details")
    text = content["data"]["text/plain"]
    return text.removesuffix(" Details: `%reitos details`") + "\n" + details if details else text


def has_exited(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


def wait_until_saved(channels, ask, compared=True, timeout=DEADLINE):
    """Returns the text of `%reitos status` once all is durable and, with `compared`, checked in the background.

    ask() runs that magic, and returns the request's ID and the text. The first request wakes or restores the
    kernel and captures a deferred save. A request also interrupts the check, so the next one is sent only when
    the kernel's status file shows no more work. Only the magic's answer ends the wait, never the file.
    """
    started = time.monotonic()

    def is_working(request, said):
        reply = channels.server.api("GET", f"reitos/api/kernels/{channels.kid}/status", timeout=timeout)
        status = reply.json() if reply.ok else {}
        report = status.get("report") or {}
        if status.get("state") not in ("idle", "busy") or report.get("request") != request:
            return False  # the process that answered has ended, or its file is on another host
        if report["failure"] and "are NOT saved:" not in said:
            return False  # ask() may not accept a failure
        return not report["durable"] or compared and not report["compared"]

    while True:
        request, said = ask()
        asked = time.monotonic()
        if "On disk as version" in said and not (compared and "to be compared" in said):
            return said
        left = started + timeout - asked
        assert left > 0, f"timed out after {timeout} s waiting for the save\n{said}"
        wait_until(lambda: not is_working(request, said), "the save", left, lambda: ask()[1],  # noqa: B023
                   interval=0.03)
        # Without a usable file, ever longer pauses let the check finish.
        time.sleep(max(0, asked + max(0.03, (asked - started) / 4) - time.monotonic()))


class Notebook:
    def __init__(self, daemon, name="a.ipynb", cells=0, create=True):
        """`cells`: so many empty ones, c0 and on. Without `create` the file must exist."""
        self.d, self.name = daemon, name
        path = os.path.join(daemon.disk, name)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        if create:
            empty = [{"id": f"c{i}", "cell_type": "code", "metadata": {}, "source": "", "outputs": [],
                      "execution_count": None} for i in range(cells)]
            with open(path, "w") as f:
                json.dump({"cells": empty, "metadata": {}, "nbformat": 4, "nbformat_minor": 5}, f)
        self.server = Server(daemon.url, daemon.token)
        self.session = self.server.start_session(name)
        self.kid = self.session["kernel"]["id"]
        self.c = self.server.connect(self.kid)

    def run(self, code, status="ok", **kw):
        r = self.c.execute(code, **kw)
        assert r.status == status, (code, r.status, [m["content"] for m in r.messages])
        return r

    def start_blocked(self, code="pass"):
        """Starts a cell that runs `code` and then blocks. Returns its id and a function that releases it."""
        flag = Path(self.d.home, f"blocked-{self.kid}")
        request = self.c.execute_async(f"{code}\nimport os, time\nopen({str(flag)!r}, 'w').close()\n"
                                       f"while os.path.exists({str(flag)!r}): time.sleep(0.01)")
        wait_until(flag.exists, "the start of the cell")
        return request, flag.unlink

    def text(self, code):
        return self.run(code).text.strip()

    def shown(self, r):
        """The notices in a cell's output, with their details."""
        return "\n".join(notice_in_full(m["content"]) for m in r.of("display_data"))

    def pid(self):
        return int(self.text("import os; print(os.getpid())"))

    def model(self):
        models = self.server.api("GET", "reitos/api/kernels").json()["kernels"]
        return next(m for m in models if m["id"] == self.kid)

    def log(self, limit=1000):
        r = self.server.api("GET", f"reitos/api/kernels/{self.kid}/versions?limit={limit}")
        return r.json() if r.ok else {"head": 0, "count": 0}

    def saved_names(self, version):
        """As one string, with those that `%reitos show` hides."""
        r = self.server.api("GET", f"reitos/api/kernels/{self.kid}/versions?what=show&version={version}")
        return " ".join(entry["name"] for entry in r.json()["names"])

    def collect(self, msg_id):
        return Result(self.c.collect(msg_id))

    def settle(self, version, limit=1000):
        """Until this version is durable."""
        wait_until(lambda: (self.log(limit)["head"] or 0) >= version, f"version {version}", details=self.log,
                   interval=0.02)

    def calm(self, compared=True, **options):
        """See wait_until_saved(). The options are those of run()."""
        def ask():
            result = self.run("%reitos status", **options)
            return result.messages[0]["parent_header"]["msg_id"], result.text.strip()

        return wait_until_saved(self.c, ask, compared)

    def refused(self):
        """Until the daemon has answered all saves, and not saved the last one. What is said of that."""
        def refusal():
            said = self.text("%reitos status")
            return "NOT saved:" in said and "is being saved" not in said and said

        return wait_until(refusal, "a refused save", details=lambda: self.text("%reitos status"))

    def file(self, name):
        """In the kernel's folder."""
        return Path(self.d.data, "kernels", self.kid, name)

    def wait_queued(self):
        """Until the shim has all requests sent so far: it answers kernel_info itself, in order. Messages of
        other requests that arrive meanwhile are discarded."""
        request = self.c.request("kernel_info_request")
        while self.c.recv(DEADLINE)["parent_header"].get("msg_id") != request:
            pass

    def wait_log(self, text):
        log = self.file("stderr.log")
        wait_until(lambda: log.exists() and text in log.read_text(), f"{text} in the kernel's log")

    def kill(self, pid, sig=signal.SIGKILL):
        os.kill(pid, sig)
        if sig == signal.SIGTERM:  # the process saves first, and could still take a request
            wait_until(lambda: has_exited(pid), "the end of the process")
