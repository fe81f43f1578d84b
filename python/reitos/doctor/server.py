"""A private daemon with default options and a temporary data folder, and notebooks on it."""

import json
import os
import queue
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from reitos.programs import find_program
from reitos.wording.catalogue import TEXTS

from .child import CallError, CallTimeout, ProbeError
from .session import Skipped, require

LOG_LINES = 20
# The kernel's proxy sends this message as a stream output, which has no metadata for a code.
NO_DAEMON = TEXTS["server-not-started"].partition("{why}")[0]


def find_obstacle(output: dict[str, Any]) -> str | None:
    """If this output of a cell says that nothing can be saved, returns the cause without the advice."""
    notice = output.get("metadata", {}).get("reitos", {})
    if notice.get("code") == "cannot-save":
        if why := notice.get("fields", {}).get("why"):
            return str(why["text"] if isinstance(why, dict) else why)
        # The server is of a release that sends no fields.
        return str(output["data"]["text/plain"]).partition(": ")[2].rpartition(". ")[0]
    text: str = output.get("text", "")
    if text.startswith(NO_DAEMON):
        return text.removeprefix(NO_DAEMON).splitlines()[0]
    return None


def name_cause(error: str) -> str:
    """One line. A DataLoader quotes the error of its worker or thread below a traceback."""
    quoted = error.rpartition("Traceback (most recent call last):\n")[2]
    return next((line for line in quoted.splitlines() if line[:1].strip()), error.partition("\n")[0])


class Notebook:
    """`timeout` is in seconds per cell."""

    def __init__(self, client: Any, timeout: int) -> None:
        self._client, self._timeout = client, timeout
        self._notices: list[str] = []

    def run(self, code: str, purpose: str) -> str:
        """Returns the printed text, or raises ProbeError. `purpose` completes "cannot ..."."""
        seen: list[dict[str, Any]] = []
        try:
            reply = self._client.execute_interactive(code, output_hook=seen.append, timeout=self._timeout,
                                                     allow_stdin=False, stop_on_error=False)["content"]
        except (TimeoutError, queue.Empty):
            raise CallTimeout(f"cannot {purpose} within {self._timeout} s; raise --timeout if the machine is "
                              "slow") from None
        for message in seen:
            if obstacle := find_obstacle(message["content"]):
                raise ProbeError(f"cannot {purpose}: {obstacle}")
        self._notices += [m["content"]["data"].get("text/plain", "") for m in seen
                          if m["msg_type"] == "display_data"]
        if reply["status"] != "ok":
            cause = name_cause(f"{reply.get('ename')}: {reply.get('evalue')}").removeprefix("ProbeError: ")
            raise CallError(" ".join([f"cannot {purpose}: {cause.rstrip('.')}.", *self._notices[-2:]]))
        return "".join(m["content"]["text"] for m in seen if m["content"].get("name") == "stdout").strip()

    def evaluate(self, expression: str, purpose: str) -> Any:
        """Its value must be a JSON value."""
        return json.loads(self.run(f"import json; print(json.dumps({expression}))", purpose).splitlines()[-1])

    def run_until_killed(self, code: str, purpose: str) -> None:
        try:
            self.run(code, purpose)
        except CallError as error:
            if "KernelDied" not in str(error):
                raise
        else:
            raise ProbeError(f"cannot {purpose}: the cell finished before it was killed")

    def save(self) -> None:
        self.run(f"import reitos; reitos.savepoint({self._timeout});", "save the variables")

    def kill(self) -> None:
        self.run_until_killed("import os; os.kill(os.getpid(), 9)", "kill the kernel")


class Server:
    """Starts with its first notebook, and stops with `cleanup`. A ProbeError that unwinds it gets its logs."""

    def __init__(self, cleanup: ExitStack, timeout: int, **env: str) -> None:
        self._cleanup, self._timeout, self._notebooks = cleanup, timeout, 0
        # Not in TMPDIR, which may be on a network file system or too long for a socket's path.
        folder = tempfile.TemporaryDirectory(prefix="reitos-doctor-", dir="/tmp", ignore_cleanup_errors=True)
        self.home = home = Path(cleanup.enter_context(folder))
        (home / "test").mkdir()
        self.env = {key: text for key, text in os.environ.items() if not key.startswith(("REITOS_", "JPY_"))}
        self.env["REITOS_GATE_INHERIT"] = "off"  # in a cell, the gate would put its variables back
        self.env |= {"REITOS_DATA": str(home / "data"), "REITOS_PYTHON": sys.executable, "REITOS_PRELOAD": "",
                     "REITOS_MIRROR": "none", "REITOS_BROKER": "none", "REITOS_LEND_GPUS": "off",
                     "REITOS_SPARES": "0", "XDG_CONFIG_HOME": str(home), "IPYTHONDIR": str(home),
                     "PYDEVD_DISABLE_FILE_VALIDATION": "1", **env}
        cleanup.callback(self._stop)

    def open_notebook(self, kernel: str = "@python", env: dict[str, str] | None = None,
                      cwd: str | None = None) -> Notebook:
        """`kernel` is the name or the folder of a kernelspec, and `env` that kernelspec's variables."""
        try:
            from jupyter_client import KernelManager
            from jupyter_client.kernelspec import KernelSpecManager
        except ImportError:
            raise Skipped("needs ipykernel") from None
        self._notebooks += 1
        argv = [find_program("reitos"), "kernel-proxy", "-f", "{connection_file}", "--kernel", kernel]
        env = {key: text for key, text in (env or {}).items() if not key.startswith("REITOS_")}
        spec = {"argv": argv, "display_name": "test", "env": env}
        (self.home / "test/kernel.json").write_text(json.dumps(spec))
        specs = KernelSpecManager(kernel_dirs=[str(self.home)])
        manager = KernelManager(kernel_name="test", kernel_spec_manager=specs, transport="ipc",
                                ip=str(self.home / f"kernel{self._notebooks}"))
        manager.start_kernel(env=self.env, cwd=cwd or self.home, stdout=subprocess.DEVNULL)
        self._cleanup.callback(manager.shutdown_kernel, now=True)
        client = manager.client()
        client.start_channels()
        self._cleanup.callback(client.stop_channels)
        self._cleanup.push(self._attach_logs)  # a kernel's log is deleted with the kernel
        try:
            client.wait_for_ready(self._timeout)
        except RuntimeError as error:
            raise ProbeError(f"cannot start a kernel: {error}") from error
        return Notebook(client, self._timeout)

    def _attach_logs(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if not isinstance(error, ProbeError) or error.log:
            return
        for name in "stderr.log", "shim.log", "gpu-helper.log":
            for path in (self.home / "data").rglob(name):
                error.log += tuple(path.read_text(errors="replace").splitlines()[-LOG_LINES:])

    def _stop(self) -> None:
        address = self.home / "data/run/reitosd.json"
        with suppress(FileNotFoundError, ProcessLookupError):  # it never started, or has already exited
            os.kill(json.loads(address.read_text())["pid"], signal.SIGTERM)
            deadline = time.monotonic() + self._timeout
            while address.exists():
                require(time.monotonic() < deadline, "the test daemon did not stop")
                time.sleep(0.02)
