"""Gives torchrun the time that a stop allows. It kills its ranks 30 s after SIGTERM, whatever the job has."""

from __future__ import annotations

import contextlib
import importlib.util
import os

VARIABLE = "TORCH_ELASTIC_SHUTDOWN_TIMEOUT"  # the ranks plan with it (kernel/final_save.py)
OPTIONS = "--shutdown-timeout", "--shutdown_timeout"
DEFAULT_S = 30
JOB_NOTICE_MAX_S = 900  # as in kernel/final_save.py


def _reads_variable() -> bool:
    """Returns whether the installed torchrun knows the variable. PyTorch is not imported."""
    with contextlib.suppress(ImportError, ValueError, OSError):
        spec = importlib.util.find_spec("torch")
        if spec and spec.origin:
            with open(f"{os.path.dirname(spec.origin)}/distributed/launcher/api.py", "rb") as file:
                return VARIABLE.encode() in file.read()
    return False


def _find_option(arguments: list[str]) -> str:
    for word, following in zip(arguments, [*arguments[1:], ""], strict=False):
        name, equals, value = word.partition("=")
        if name in OPTIONS:
            return value if equals else following
        if word.endswith(".py"):  # the script's own arguments follow
            break
    return ""


def find_allowed_seconds() -> int:
    """Returns the longest time that a run may need after SIGTERM."""
    allowed = os.environ.get("REITOS_STOP_TIMEOUT") or ""
    if not allowed and "SLURM_JOB_ID" in os.environ:  # Slurm ends the job in time itself
        allowed = str(JOB_NOTICE_MAX_S)
    return max(int(allowed), DEFAULT_S) if allowed.isdecimal() else DEFAULT_S


def extend(arguments: list[str]) -> None:
    """Leaves the launcher's real deadline in the environment. The user's own choice stays."""
    seconds = find_allowed_seconds()
    allowed = str(seconds) if seconds > DEFAULT_S else ""
    chosen = _find_option(arguments) or os.environ.get(VARIABLE) or allowed
    if chosen and _reads_variable():
        os.environ[VARIABLE] = chosen
    elif chosen:
        os.environ.pop(VARIABLE, None)
