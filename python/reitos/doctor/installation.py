"""Checks that Jupyter finds REITOS, and that a kernel survives SIGKILL. See docs/administration/doctor.md."""

import json
import os
import shutil
import sys
from contextlib import ExitStack
from dataclasses import asdict
from importlib import metadata

from jupyter_client.kernelspec import KernelSpecManager
from jupyter_core.paths import jupyter_path

from .child import ProbeError, unwind_with_parent
from .server import Server
from .session import Result, require


def check_kernelspec() -> Result:
    commands = {name: found["spec"]["argv"] for name, found in KernelSpecManager().get_all_specs().items()}
    proxies = {name: argv[0] for name, argv in commands.items() if "kernel-proxy" in argv}
    for name, program in proxies.items():
        if program != "python" and not shutil.which(program):
            return Result("failed", f"{name} runs {program}, which does not exist; "
                          f"run `jupyter kernelspec remove {name}`")
    if not proxies:
        return Result("warning", "other Jupyter clients have no REITOS kernel; run `reitos kernelspec protect`")
    text = ", ".join(sorted(proxies))
    if "python3" not in proxies:
        text += "; if Jupyter's python3 is not saved, run `reitos kernelspec protect`"
    return Result("ok", text)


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


def check_recovery(timeout: int) -> Result:
    value, status = os.urandom(8).hex(), ""
    try:
        with ExitStack() as cleanup:
            notebook = Server(cleanup, timeout).open_notebook()
            status = notebook.run("%reitos status", "read the kernel's status")
            notebook.run(f"import os, reitos; x = {value!r}; reitos.savepoint({timeout})", "save a variable")
            status = ""  # it explains only a failed save
            notebook.run_until_killed("x = None; os.kill(os.getpid(), 9)", "kill the kernel")
            require(notebook.evaluate("x", "restore a variable") == value, "a variable was not restored")
    except (ProbeError, OSError) as error:
        return Result("failed", f"{error} {status}".strip())
    return Result("ok", "a test kernel was killed, and restored with its variables")


def report(name: str, result: Result) -> None:
    print(json.dumps({"name": name, **asdict(result)}), flush=True)


def main() -> None:
    unwind_with_parent()
    report("kernelspec", check_kernelspec())
    report("jupyterlab", check_jupyterlab())
    report("recovery", check_recovery(int(sys.argv[1])))
