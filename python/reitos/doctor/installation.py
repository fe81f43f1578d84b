"""Checks that Jupyter finds REITOS, and that a kernel survives SIGKILL.

See docs/administration/operations.md.
"""

import json
import os
import shutil
import sys
from contextlib import ExitStack
from dataclasses import asdict
from importlib import metadata

from jupyter_client.kernelspec import KernelSpecManager
from jupyter_core.paths import jupyter_path

from reitos import adapters

from .child import ProbeError, unwind_with_parent
from .isolation import check_isolation
from .kernel_encryption import describe_remedy, lost_encryption
from .kernel_trial import require_known_command
from .patch_list import read_declarations
from .server import Server
from .session import Result, require

# More than 64 MiB, so that the save is streamed. Both types are restored by mapping the store's files, and
# NumPy's array stays mapped.
VARIABLES = """\
import importlib.util, os, zlib
x, large = 'saved', bytearray(os.urandom(4 << 20)) * 17
if importlib.util.find_spec('numpy'):
    import numpy
    large = numpy.array(large)"""
CHANGE = "large[100_000] ^= 1"  # the array then lies in several extents, which need not start at a page
CHECKSUM = "zlib.crc32(large)"


def check_kernelspec() -> Result:
    specs = {name: found["spec"] for name, found in KernelSpecManager().get_all_specs().items()}
    proxies = {name: spec["argv"][0] for name, spec in specs.items() if "kernel-proxy" in spec["argv"]}
    for name, program in proxies.items():
        if program != "python" and not shutil.which(program):
            return Result("failed", f"{name} runs {program}, which does not exist; "
                          f"run `jupyter kernelspec remove {name}`")
        if protection := specs[name]["metadata"].get("reitos_protection"):
            try:
                require_known_command(protection["original"]["argv"])
            except ProbeError as error:
                return Result("failed", f"{name} is protected, but its state cannot be saved: {error}")
    for name in proxies:
        if lost_encryption(specs[name]["argv"], specs[name]["metadata"]):
            return Result("warning", f"{name} lacks supported_encryption, so clients may not encrypt it; "
                          f"{describe_remedy(name, specs[name]['metadata'])}")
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


def check_patches() -> Result:
    text = f"{len(read_declarations())} changes to Python and libraries; `reitos doctor --patches` lists them"
    disabled = adapters.disabled_packages()
    known = adapters.built_in_packages() | metadata.entry_points(group=adapters.ENTRY_POINTS).names
    if unknown := ", ".join(name for name in disabled if name not in known):
        return Result("warning", f"{adapters.DISABLED} names {unknown}, for which there is no adapter")
    if disabled:
        return Result("warning", f"disabled adapters: {', '.join(disabled)}; {text}")
    return Result("ok", text)


def check_recovery(timeout: int) -> Result:
    try:
        with ExitStack() as cleanup:
            notebook = Server(cleanup, timeout).open_notebook()
            notebook.run(VARIABLES, "save variables")
            notebook.save()
            notebook.run(CHANGE, "change a large array")
            expected = notebook.evaluate(CHECKSUM, "read a large array")
            notebook.save()
            notebook.run_until_killed("x = large = None; os.kill(os.getpid(), 9)", "kill the kernel")
            require(notebook.evaluate("x", "restore a variable") == "saved", "a variable was not restored")
            require(notebook.evaluate(CHECKSUM, "restore a large array") == expected,
                    "a large array was restored with other contents")
    except (ProbeError, OSError) as error:
        return Result("failed", str(error))
    return Result("ok", "a test kernel was killed, and restored with its variables")


def report(name: str, result: Result) -> None:
    print(json.dumps({"name": name, **asdict(result)}), flush=True)


def main() -> None:
    unwind_with_parent()
    report("kernelspec", check_kernelspec())
    report("jupyterlab", check_jupyterlab())
    report("patches", check_patches())
    report("isolation", check_isolation(int(sys.argv[1])))
    report("recovery", check_recovery(int(sys.argv[1])))
