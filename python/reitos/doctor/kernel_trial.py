"""Tests whether the kernels of a kernelspec save their state, by running one on a private daemon."""

import itertools
import json
import os
import re
import shlex
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from .server import Server
from .session import require

TIMEOUT_S = 300  # for each step; the kernel may have to compile the extension
# src/kernels/shim/kenv.c has the exact rule.
PROGRAMS = re.compile(r"python(3[.\d]*[td]?)?|uv|conda|mamba|micromamba|pixi|poetry")
MODULES = {("-m", "ipykernel_launcher"), ("-m", "ipykernel")}


def require_known_command(argv: list[str]) -> None:
    """Raises ProbeError for a command that REITOS cannot be loaded into.

    Such a command is not tried, because it may submit a job or log in to another host.
    """
    is_known = PROGRAMS.fullmatch(os.path.basename(argv[0])) and MODULES.intersection(itertools.pairwise(argv))
    require(bool(is_known), f"it runs `{shlex.join(argv)}`. Set argv in its kernel.json to run `python -m "
            "ipykernel_launcher`, either directly or through uv or conda, and put any variables in env")


def _start_server(cleanup: ExitStack) -> Server:
    """A launcher such as uv needs the user's configuration, but the daemon must not get the user's."""
    configuration = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    empty = cleanup.enter_context(tempfile.NamedTemporaryFile(prefix="reitos-"))  # noqa: SIM115
    return Server(cleanup, TIMEOUT_S, XDG_CONFIG_HOME=configuration, REITOS_CONFIG=empty.name)


def try_name(name: str) -> None:
    """Raises ProbeError unless the kernel that `reitos kernel-proxy --kernel NAME` starts can save."""
    with ExitStack() as cleanup:
        _start_server(cleanup).open_notebook(name, cwd=os.getcwd()).save()


def try_spec(spec: dict[str, Any], folder: Path) -> None:
    """Raises ProbeError unless a kernel can save if `spec` is the kernel.json in `folder`."""
    require_known_command(spec["argv"])
    argv = [word.replace("{resource_dir}", str(folder)) for word in spec["argv"]]
    if "/" in argv[0]:
        argv[0] = str(folder / argv[0])
    with ExitStack() as cleanup:
        server = _start_server(cleanup)
        copy = server.home / "trial"
        copy.mkdir()
        (copy / "kernel.json").write_text(json.dumps({"argv": argv, "display_name": "trial"}))
        server.open_notebook(str(copy), spec.get("env"), os.getcwd()).save()
