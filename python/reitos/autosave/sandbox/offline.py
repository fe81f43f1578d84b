"""Keeps a scratch process from contacting servers, trackers and other processes.

Libraries are put into their offline modes, so that they succeed from their caches. Any other connection fails
as without a network, and a datagram is dropped. A program whose output nobody reads, such as `wget`, is not
started, and appears to succeed. Others run only where Linux keeps them from writing, connecting and signalling
(reitos.isolation).
"""

from __future__ import annotations

import errno
import functools
import inspect
import os
import socket
import subprocess
import sys
from typing import Any

from reitos.autosave.sandbox import denials
from reitos.isolation.confinement import Enforced
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.state.common.event import Event
from reitos.state.common.user_code import frame_module, is_users_frame

HUB_VARIABLES = {"HF_HUB_OFFLINE": "1", "HF_DATASETS_OFFLINE": "1", "HF_EVALUATE_OFFLINE": "1",
                 "TRANSFORMERS_OFFLINE": "1"}
VARIABLES = {"WANDB_MODE": "disabled", "WANDB_ERROR_REPORTING": "false",
             "COMET_START_ONLINE": "0", "NEPTUNE_MODE": "debug", "CLEARML_OFFLINE_MODE": "1",
             "MLFLOW_ALLOW_FILE_STORE": "true", "MLFLOW_DISABLE_TELEMETRY": "true", "MPLBACKEND": "agg"}
LOGINS = {"wandb": ["login"], "huggingface_hub._login": ["login", "notebook_login", "interpreter_login"]}
STARTERS = __name__, "subprocess", "os", "reitos.patches.patching"
NO_COMMAND = "exit 0"  # runs in place of a skipped program

OFFLINE = Patch("subprocess.Popen, os.system, socket.sendto, trackers' logins and stores; an audit hook",
                "Only while a set-up runs again: keeps it from contacting anything.")

skipped: set[str] = set()  # the commands that this process has not run
skipping: Event[[]] = Event()
queries: list[tuple[subprocess.Popen[Any], str]] = []  # the programs that the user's code reads, and where


def _skip(command: object) -> int:
    """Notes a command, and returns the status of success."""
    skipped.add(str(command))
    skipping.emit()
    return 0


def _disable_wandb(wandb: Any) -> None:
    """Disables each run, because an argument of init() would override the environment."""
    if init := getattr(wandb, "init", None):  # its folder of logs can be imported too
        OFFLINE.replace(wandb, "init", lambda *args, **named: init(*args, **{**named, "mode": "disabled"}))


def _skip_logins(module: Any) -> None:
    for name in LOGINS[module.__name__]:
        OFFLINE.replace(module, name, lambda *args, **named: True)


def _skip_repository(module: Any) -> None:
    """Keeps Trainer from creating a repository for `push_to_hub`, which is an error in offline mode."""
    OFFLINE.replace(module.Trainer, "init_hf_repo", lambda *args, **named: None)


def _keep_mlflow_local(folder: str, utils: Any) -> None:
    def open_store(**options: object) -> object:
        return utils._get_file_store(os.path.join(folder, "mlruns"))

    for scheme in "http", "https", "databricks", "postgresql", "mysql":
        OFFLINE.install(utils._tracking_store_registry.register, scheme, open_store)


def _is_started_by_user() -> bool:
    """Returns False for a library's queries, such as `uname` or `ldconfig`."""
    frame = sys._getframe()
    while frame.f_back is not None and frame.f_globals.get("__name__") in STARTERS:
        frame = frame.f_back
    return is_users_frame(frame) or frame_module(frame).startswith("IPython.")


def _skip_programs(enforced: Enforced) -> None:
    start = subprocess.Popen.__init__
    signature = inspect.signature(start)

    @functools.wraps(start)
    def start_if_read(*args: Any, **named: Any) -> None:
        call = signature.bind(*args, **named)
        if call.arguments.get("stdout") != subprocess.PIPE:
            _skip(call.arguments["args"])
            call.arguments.update(args=NO_COMMAND, shell=True, executable=None, cwd=None)
        elif not enforced.confines_programs:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(call.arguments["args"]))
        call.arguments["start_new_session"] = False  # it must end with the others
        start(*call.args, **call.kwargs)
        if call.arguments["args"] != NO_COMMAND and _is_started_by_user():
            queries.append((args[0], denials.find_place() or "its start"))

    OFFLINE.replace(subprocess.Popen, "__init__", start_if_read)
    OFFLINE.replace(os, "system", _skip)


def _audit(enforced: Enforced, event: str, args: tuple[Any, ...]) -> None:
    """Denies looking up other hosts, and starting programs in other ways than through Popen."""
    if event in ("socket.getaddrinfo", "socket.gethostbyname"):
        if args[0] not in denials.LOCAL_HOSTS:
            raise socket.gaierror(socket.EAI_NONAME, os.strerror(errno.ENETUNREACH))
    elif event == "os.exec":
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
    elif event == "os.posix_spawn" and not enforced.confines_programs and args[1][-1] != NO_COMMAND:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), args[0])


def disable_trackers(folder: str) -> None:
    """Keeps this process from starting a second run in a tracker. `folder` is its temporary folder."""
    os.environ.update(VARIABLES)
    import_hooks.when_imported("wandb", _disable_wandb)
    import_hooks.when_imported("transformers.trainer", _skip_repository)
    for module in LOGINS:
        import_hooks.when_imported(module, _skip_logins)
    import_hooks.when_imported("mlflow.tracking._tracking_service.utils",
                               functools.partial(_keep_mlflow_local, folder))


def install(folder: str, enforced: Enforced) -> None:
    """Cuts this process off for good, after confine(). `folder` is its temporary folder."""
    os.environ.update(HUB_VARIABLES)
    disable_trackers(folder)
    _skip_programs(enforced)
    OFFLINE.replace(socket.socket, "sendto", lambda self, data, *rest: len(data))
    OFFLINE.install(sys.addaudithook, functools.partial(_audit, enforced))
