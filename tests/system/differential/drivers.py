"""Runs cells in a REITOS kernel or in plain ipykernel, through one interface.

A kernel belongs to one thread. Use it as a context manager, so that its process ends.
"""

import json
import os
import re
import signal
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from daemon import VENV, Daemon, home_variables
from jupyter_ws import Server
from live_notebook import has_exited, notice_in_full, wait_until_saved
from long_cells import install_cues
from waiting import scaled, wait_until

PYTHON = os.environ.get("REITOS_STATE_PYTHON", str(VENV / "bin/python"))
TIMEOUT_S = scaled(300)
HASH_SEED = "1"
EMPTY_NOTEBOOK = json.dumps({"cells": [], "metadata": {}, "nbformat": 4, "nbformat_minor": 5})
# The notices of the result `differs`.
ALARMS = "witness-differs", "witness-other-result", "witness-other-file", "witness-damage", "witness-raised"
RESTORE, REBUILD = WAYS = "restore", "rebuild"
LOOP_RESUMES, SET_UP_RAN = "Continuing ", "The set-up ran again"  # words of the same notice


def environment_for(way):
    """Returns the variables that make a kernel take this way. One that is left alone restores if it can."""
    return {"REITOS_CONTINUE": REBUILD} if way == REBUILD else {}


@dataclass
class Output:
    """What a cell showed, without notices. The streams are apart because their order depends on timing."""

    stdout: str = ""
    stderr: str = ""
    displays: tuple = ()  # the MIME bundle of each result and display
    error: str = ""  # "Type: message"
    way: str = ""  # in which the cell has continued, if it has
    set_up: str | None = None  # what a set-up that ran again has printed; the streams start after it

    @classmethod
    def of_script(cls, stdout, stderr, error):
        """Returns the output of `reitos run`. Its streams include those of a set-up, and the notices."""
        announced = cls()
        for line in stderr.splitlines():
            announced.follow(line.removeprefix("reitos: "))
        return cls(stdout, stderr, error=error, way=announced.way)

    def follow(self, notice):
        """Takes note of the notices with which a cell continues."""
        if notice.startswith(LOOP_RESUMES) and SET_UP_RAN not in notice:
            self.way = RESTORE
        elif notice.startswith(LOOP_RESUMES):
            self.way, self.set_up = REBUILD, self.stdout
            self.stdout = self.stderr = ""

    def require_way(self, way):
        """Call it for a cell that has continued. Unless it is forced, REITOS may choose either way.

        A kernel's thread sends the notice, so a cell that is killed again at once may not have shown it.
        """
        if not self.way and self.error.startswith("KernelDied"):
            return
        assert self.way == way or (self.way and way == RESTORE), f"the cell did not {way}: {self}"

    def text(self):
        shown = "".join(bundle.get("text/plain", "") + "\n" for bundle in self.displays)
        return self.stdout + self.stderr + shown + self.error


@dataclass(frozen=True)
class Notice:
    text: str  # with its details
    warning: bool
    variables: dict = field(default_factory=dict, compare=False)  # {kind of loss: names}


class Kernel:
    """Subclasses provide `pid`, `home`, send(), receive() and close().

    `verifications` has the code and the text of each notice about a witness, and `notices` has all the others.
    A comparison with a witness reports no loss, so it must not excuse a difference from plain Python.
    """

    def __init__(self, folder):
        self.folder = Path(folder)
        self.folder.mkdir(parents=True, exist_ok=True)
        self.notices = []
        self.verifications = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def run(self, code, history=True):
        """Without `history` the cell gets no number, and REITOS holds pending notices back."""
        return self.collect(self.send(code, history))

    def collect(self, request, with_reply=False):
        """Waits for the end of a cell that was sent. with_reply: see ReitosKernel.continue_cell()."""
        output, is_idle, awaits_reply = Output(), False, with_reply
        while awaits_reply or not is_idle:
            message = self.receive()
            kind, content = message["header"]["msg_type"], message["content"]
            if kind == "display_data" and (marker := content["metadata"].get("reitos")):
                self._add_notice(notice_in_full(content), marker)
                output.follow(notice_in_full(content))
            elif message["parent_header"].get("msg_id") != request:
                continue
            elif kind == "stream":
                setattr(output, content["name"], getattr(output, content["name"]) + content["text"])
            elif kind in ("execute_result", "display_data"):
                output.displays += (content["data"],)
            elif kind == "error":
                output.error = f"{content['ename']}: {content['evalue']}"
            elif kind == "status" and content["execution_state"] == "idle":
                is_idle = True
            elif kind == "execute_reply" and with_reply:
                awaits_reply = False
                if content["status"] != "ok" and not output.error:
                    output.error = f"{content.get('ename', content['status'])}: {content.get('evalue', '')}"
        return output

    def _add_notice(self, text, marker):
        if marker.get("code", "").startswith("witness-"):
            self.verifications.append((marker["code"], text))
        else:
            self.notices.append(Notice(text, marker.get("notice") == "warning", marker.get("variables", {})))

    def alarms(self):
        """Returns the notices which say that a continued cell differs from its first attempt."""
        return [text for code, text in self.verifications if code in ALARMS]

    def cpu_seconds(self):
        """Of the current process, without its children."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def peak_bytes(self):
        """The largest resident size of the current process."""
        return int(Path(f"/proc/{self.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024


class PlainKernel(Kernel):
    """`python -m ipykernel_launcher` in `folder`."""

    def __init__(self, folder, python=PYTHON, env=None):
        from jupyter_client import BlockingKernelClient, write_connection_file  # slow to import

        super().__init__(folder)
        self._home = tempfile.TemporaryDirectory(prefix="reitos-plain-")
        home = self._home.name
        file, _ = write_connection_file(f"{home}/kernel.json", ip=f"{home}/k", transport="ipc", key=b"test")
        self.home = home
        env = {**os.environ, **home_variables(home), "PYTHONHASHSEED": HASH_SEED, **(env or {})}
        self._process = subprocess.Popen([python, "-m", "ipykernel_launcher", "-f", file], cwd=folder, env=env,
                                         stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        self.pid = self._process.pid
        self._client = BlockingKernelClient(connection_file=file)
        try:
            self._client.load_connection_file()
            self._client.start_channels(hb=False)
            self._client.wait_for_ready(TIMEOUT_S)
        except BaseException:
            self.close()
            raise

    def run(self, code, history=True):
        """Also waits for the reply: ipykernel 7.3 can overlook a request that arrives while it sends one."""
        request = self.send(code, history)
        output = self.collect(request)
        while self._client.get_shell_msg(timeout=TIMEOUT_S)["parent_header"]["msg_id"] != request:
            pass
        return output

    def send(self, code, history):
        return self._client.execute(code, store_history=history, allow_stdin=False, stop_on_error=False)

    def receive(self):
        return self._client.get_iopub_msg(timeout=TIMEOUT_S)

    def close(self):
        self._process.kill()
        self._process.wait()
        self._client.stop_channels()
        self._home.cleanup()


class ReitosServer(Daemon):
    """A daemon for any number of kernels, which can import autosave_cues. It runs inside a `with` block."""

    def __init__(self, python=PYTHON, env=None, **options):
        env = {"PYTHONHASHSEED": HASH_SEED, **(env or {})}
        super().__init__(env=env, python=python, broker="none", **options)
        self.libraries = Path(install_cues(Path(self.home)))
        self.env["PYTHONPATH"] = ":".join(filter(None, [str(self.libraries), self.env.get("PYTHONPATH")]))
        os.mkdir(self.data, 0o700)
        Path(self.data, "hashseed").write_text(HASH_SEED)
        self.client = Server(self.url, self.token)

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_):
        self.close()

    def restart(self):
        """Stops every kernel. Each resumes with ReitosKernel.connect()."""
        assert self.stop(TIMEOUT_S) == 0, self.log
        self.start(TIMEOUT_S)


class ReitosKernel(Kernel):
    """The kernel of a new notebook in `folder`, which is relative to the server's root and may hold files."""

    def __init__(self, server, folder):
        super().__init__(Path(server.root, folder))
        self.server, self._path = server, f"{folder}/differential.ipynb"
        self.home = server.home
        Path(server.root, self._path).write_text(EMPTY_NOTEBOOK)
        self._channels = None
        self.connect()

    def connect(self):
        if self._channels:
            self._channels.ws.shutdown()
        self.id = self.server.client.start_session(self._path)["kernel"]["id"]
        self._channels = self.server.client.connect(self.id, timeout=TIMEOUT_S)

    def send(self, code, history):
        cell_id = os.urandom(4).hex()
        return self._channels.execute_async(code, cell_id, store_history=history, stop_on_error=False)

    def receive(self):
        return self._channels.recv()

    def continue_cell(self, *options):
        """Runs `%reitos continue`. The output has an `error` unless the reply's status is "ok".

        A refusal is a UsageError, which IPython only prints: no error message is published for it.
        """
        return self.collect(self.send(" ".join(["%reitos continue", *options]), history=True), with_reply=True)

    def run_as(self, cell_id, code, **metadata):
        """Runs the notebook's cell `cell_id`. The output is as that of continue_cell()."""
        content = {"code": code, "silent": False, "store_history": True, "user_expressions": {},
                   "allow_stdin": False, "stop_on_error": False}
        request = self._channels.request("execute_request", content, metadata={"cellId": cell_id, **metadata})
        return self.collect(request, with_reply=True)

    def write_notebook(self, sources):
        """Saves the notebook, with code cells by ID."""
        cells = [{"cell_type": "code", "id": cell_id, "source": source, "metadata": {}, "outputs": [],
                  "execution_count": None} for cell_id, source in sources.items()]
        content = {**json.loads(EMPTY_NOTEBOOK), "cells": cells}
        Path(self.server.root, self._path).write_text(json.dumps(content))

    def await_queued(self):
        """Until the shim has the cells that were sent: it answers kernel_info itself, in order."""
        request = self._channels.request("kernel_info_request")
        while self.receive()["parent_header"].get("msg_id") != request:
            pass

    def model(self):
        models = self.server.client.api("GET", "reitos/api/kernels", expect=200).json()["kernels"]
        return next(model for model in models if model["id"] == self.id)

    @property
    def pid(self):
        return wait_until(lambda: self.model()["pid"], "the kernel's process", TIMEOUT_S)

    def settle(self, compared=True):
        """Returns the current version once it is durable and, with `compared`, checked in the background."""
        def ask():
            request = self.send("%reitos status", history=False)
            status = self.collect(request).stdout
            assert "NOT saved:" not in status, status
            return request, status

        status = wait_until_saved(self._channels, ask, compared, TIMEOUT_S)
        return int(re.search(r"On disk as version (\d+)", status)[1])

    def savepoints(self):
        """{number: details} of the recent versions that were taken inside a cell."""
        log = self.server.client.api("GET", f"reitos/api/kernels/{self.id}/versions", expect=200).json()
        return {version["version"]: version["autosave"] for version in log["versions"] if "autosave" in version}

    def kill(self):
        """SIGKILL, at once: call settle() first, or the last cells may be lost."""
        pid = self.pid
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: has_exited(pid) and self.model()["pid"] != pid, "the end of the process", TIMEOUT_S)

    def stop(self):
        """Stops the server, starts it again and resumes the notebook."""
        self.server.restart()
        self.connect()

    def close(self):
        self._channels.ws.shutdown()
        self.server.client.stop_kernel(self.id)
