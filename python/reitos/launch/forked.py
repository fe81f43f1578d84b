"""Turns a child of the zygote into a kernel, at once or, for a spare, when a notebook takes it."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import sys
from typing import Any

from reitos.launch.application import look_launched, make_app
from reitos.launch.package import SCRIPT
from reitos.launch.preload import Zygote
from reitos.launch.stash import stash_module
from reitos.launch.variables import SPARE_PREFIXES, SPARE_VARIABLES, chosen, differing, set_environment


def make_kernel(zygote: Zygote, request: dict[str, Any]) -> Any:
    """Returns the application, ready to start."""
    args = become(request, zygote.options, zygote.set_by_ipykernel)
    log = os.dup(2)  # before ipykernel takes it
    app = make_app(args, zygote.sys)
    if request.get("go"):
        wait_for_go(zygote, request, app)
    if zygote.state.attach is None and os.environ.get("REITOS_STATE"):
        zygote.state.load()  # what it lacked, a compiler, say, may be there by now
    zygote.state.keep(app, log)
    return app


def become(request: dict[str, Any], options: list[str], environ: dict[str, str]) -> list[str]:
    """Makes this process like one that was just started for the request."""
    redirect(os.devnull, os.O_RDONLY, (0,))
    make_room()
    redirect(request["stderr"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, (1, 2))
    signal.signal(signal.SIGINT, signal.default_int_handler)
    set_environment({**environ, **request["env"]})
    os.chdir(request["cwd"])
    random = sys.modules.get("numpy.random.mtrand") or stash_module("numpy.random.mtrand")
    if random is not None:
        random.seed()  # Python's own generator is seeded by fork itself
    args = ["-f", request["connection_file"]] + request["args"]
    look_launched(options, args)
    return args


def redirect(path: str, flags: int, targets: tuple[int, ...]) -> None:
    fd = os.open(path, flags, 0o600)
    for target in targets:
        os.dup2(fd, target)
    os.close(fd)


def make_room() -> None:
    """For 256 open files. A kernel has more than the 64 of the first table, and a process with threads waits
    some 10 ms for Linux when it gets a larger one."""
    with contextlib.suppress(OSError):  # there is a lower limit
        os.dup2(0, 255)
        os.close(255)


def wait_for_go(zygote: Zygote, request: dict[str, Any], app: Any) -> None:
    """A spare: waits for the directory and environment of the notebook that it will serve."""
    before = dict(os.environ)
    with open(request["go"], "rb", buffering=0) as fifo:
        line = b""
        while not line.endswith(b"\n"):
            part = fifo.read(1 << 16)
            if not part:
                os._exit(0)
            line += part
    go = json.loads(line)
    own = {k: v for k, v in before.items() if request["env"].get(k) != v}
    late = differing(chosen(request["env"], SPARE_VARIABLES, SPARE_PREFIXES),
                     chosen(go["env"], SPARE_VARIABLES, SPARE_PREFIXES))
    if late or zygote.misfits(go["env"]):
        start_plainly(zygote.options, request, go)
    set_environment(go["env"])
    for name, value in own.items():  # set by ipykernel: MPLBACKEND as a default, the rest always
        if name != "MPLBACKEND" or not os.environ.get(name):
            os.environ[name] = value
    at = os.getcwd()
    os.chdir(go["cwd"])
    sys.path[:] = [os.getcwd() if p == at else p for p in sys.path]
    move_shell(app.shell)


def move_shell(shell: Any) -> None:
    from pathlib import Path

    shell.starting_dir = os.getcwd()
    history = shell.history_manager
    history.dir_hist[:] = [type(d)(os.getcwd()) for d in history.dir_hist[:1]] or [Path.cwd()]
    if kernel_names_session() and os.environ.get("JPY_SESSION_NAME"):
        shell.user_ns["__session__"] = os.environ["JPY_SESSION_NAME"]


def kernel_names_session() -> bool:
    """Whether this version of ipykernel sets __session__."""
    from ipykernel.ipkernel import IPythonKernel

    return "JPY_SESSION_NAME" in IPythonKernel.__init__.__code__.co_consts


def start_plainly(options: list[str], request: dict[str, Any], go: dict[str, Any]) -> None:
    """Same process, same connection file, new interpreter."""
    redirect(request["stderr"], os.O_WRONLY | os.O_APPEND, (1, 2))  # ipykernel captures these
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    os.chdir(go["cwd"])
    os.execve(sys.executable, [sys.executable] + options + [SCRIPT, "--kernel"] + sys.argv[1:], go["env"])
