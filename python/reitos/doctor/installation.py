"""Checks that Jupyter finds REITOS, and that a kernel survives SIGKILL. See docs/administration/doctor.md."""

import json
import os
import queue
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from dataclasses import asdict
from importlib import metadata
from pathlib import Path
from typing import Any

from jupyter_client import KernelManager
from jupyter_client.kernelspec import KernelSpecManager
from jupyter_core.paths import jupyter_path

from reitos.programs import find_program

from .child import ProbeError, exit_with_parent
from .probes import Result, require


def check_kernelspec() -> Result:
    commands = {name: found["spec"]["argv"] for name, found in KernelSpecManager().get_all_specs().items()}
    proxies = {name: argv[0] for name, argv in commands.items() if "kernel-proxy" in argv}
    for name, program in proxies.items():
        if program != "python" and not shutil.which(program):
            return Result("failed", f"{name} runs {program}, which does not exist; "
                          f"run `jupyter kernelspec remove {name}`")
    if not proxies:
        return Result("warning", "other Jupyter clients have no REITOS kernel; run `reitos kernelspec protect`")
    return Result("ok", ", ".join(sorted(proxies)))


def check_jupyterlab() -> Result:
    try:
        version = metadata.version("jupyterlab")
    except metadata.PackageNotFoundError:
        return Result("warning", "not installed for this Python, so reitosd serves no notebook pages; "
                      "run `pip install jupyterlab`")
    if not version.startswith("4."):
        return Result("warning", f"the REITOS extension needs JupyterLab 4, not {version}")
    if any(map(os.path.exists, jupyter_path("labextensions/@reitos/labextension/package.json"))):
        return Result("ok", f"JupyterLab {version} with the REITOS extension")
    return Result("ok", f"JupyterLab {version}; `jupyter lab` needs the pip package for the extension")


def stop_daemon(data: Path, timeout: int) -> None:
    address = data / "run/reitosd.json"
    with suppress(FileNotFoundError, ProcessLookupError):  # it never started, or has already exited
        os.kill(json.loads(address.read_text())["pid"], signal.SIGTERM)
        deadline = time.monotonic() + timeout
        while address.exists():
            require(time.monotonic() < deadline, "the test daemon did not stop")
            time.sleep(0.02)


def start_kernel(cleanup: ExitStack, timeout: int) -> Any:
    """Return a client of a kernel that has default options and a temporary data folder."""
    # Not in TMPDIR, which may be on a network file system or too long for a socket's path.
    home = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="reitos-doctor-", dir="/tmp")))
    (home / "test").mkdir()
    argv = [find_program("reitos"), "kernel-proxy", "-f", "{connection_file}", "--kernel", "@python"]
    (home / "test/kernel.json").write_text(json.dumps({"argv": argv, "display_name": "test"}))
    env = {name: value for name, value in os.environ.items() if not name.startswith(("REITOS_", "JPY_"))}
    env |= {"REITOS_DATA": str(home / "data"), "REITOS_PYTHON": sys.executable, "REITOS_PRELOAD": "",
            "REITOS_MIRROR": "none",
            "REITOS_BROKER": "none", "XDG_CONFIG_HOME": str(home), "IPYTHONDIR": str(home),
            "PYDEVD_DISABLE_FILE_VALIDATION": "1"}
    manager = KernelManager(kernel_name="test", kernel_spec_manager=KernelSpecManager(kernel_dirs=[str(home)]),
                            transport="ipc", ip=str(home / "kernel"))
    cleanup.callback(stop_daemon, home / "data", timeout)
    manager.start_kernel(env=env, cwd=home, stdout=subprocess.DEVNULL)
    cleanup.callback(manager.shutdown_kernel, now=True)
    client = manager.client()
    client.start_channels()
    cleanup.callback(client.stop_channels)
    client.wait_for_ready(timeout)
    return client


def run_cell(client: Any, code: str, timeout: int) -> str:
    """Return the cell's printed text and error message."""
    seen: list[dict[str, Any]] = []
    client.execute_interactive(code, output_hook=seen.append, timeout=timeout, allow_stdin=False)
    return "".join(m["content"].get("text") or m["content"].get("evalue", "") for m in seen).strip()


def check_recovery(timeout: int) -> Result:
    value = os.urandom(8).hex()
    try:
        with ExitStack() as cleanup:
            client = start_kernel(cleanup, timeout)
            status = run_cell(client, "%reitos status", timeout)
            saved = run_cell(client, f"import os, reitos; x = {value!r}; reitos.savepoint({timeout}); print(x)",
                             timeout)
            require(saved.endswith(value), f"cannot save a variable: {saved}. {status}")
            run_cell(client, "x = None; os.kill(os.getpid(), 9)", timeout)
            restored = run_cell(client, "print(x)", timeout)
            require(restored.endswith(value), f"a variable was not restored: {restored}")
    except (ProbeError, OSError, RuntimeError, queue.Empty) as error:
        return Result("failed", str(error) or "the kernel did not answer")
    return Result("ok", "a test kernel was killed, and restored with its variables")


def report(name: str, result: Result) -> None:
    print(json.dumps({"name": name, **asdict(result)}), flush=True)


def main() -> None:
    exit_with_parent()
    report("kernelspec", check_kernelspec())
    report("jupyterlab", check_jupyterlab())
    report("recovery", check_recovery(int(sys.argv[1])))
