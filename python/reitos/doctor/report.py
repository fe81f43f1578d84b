"""What the GPU report adds to the checks' results, and what it leaves out."""

import os
import pwd
import re
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from .session import Result

# What the test doubles assume (tests/lib/doubles/README.md), and the check that observes it.
ASSUMPTIONS = (
    ("A copy to pinned memory has arrived once the device is synchronized", "training"),
    ("The digest kernel's PTX computes what its C source does", "digest"),
    ("A graph capture can be detected without invalidating it", "graph"),
    ("Setting the GPU's generator does not restore the dropout of a recurrent layer", "recurrent"),
    ("cuInit takes no device memory, and NVML lists only processes that have a context", "init"),
    ("Device and context queries block while a process is checkpointed", "queries"),
    ("The runtime's calls through an export table do not block while a process is checkpointed", "pytorch"),
    ("The runtime tries again after context creation has failed", "pytorch"),
    ("A process without a context can be checkpointed and restored", "selftest"),
    ("A restore needs as much memory as NVML listed for the process", "memory"),
    ("Concurrent checkpoints and restores do not affect each other", "sharing"),
    ("A restore on another GPU ignores CUDA_VISIBLE_DEVICES", "remap"),
    ("A process can move without a context, and a later restore keeps it on its new GPU", "moves"),
    ("Calls wait for a stopped process", "kill"),
    ("A trap instruction invalidates the context with error 719", "trap"),
    ("NVML reports the utilization of each working process under its own ID", "energy"),
    ("Reserving, creating and mapping virtual memory needs no current context", None),
    ("A checkpoint of an invalid context returns that context's error", None),
    ("A checkpoint of a dead process, or before cuInit, returns CUDA_ERROR_NOT_INITIALIZED", None),
    ("After a failed checkpoint, or on a lost GPU, calls return CUDA_ERROR_UNKNOWN", None),
    ("Launches of several processes take turns at no cost", None),
)
DEVICE_ID = re.compile(r"(?:GPU|MIG)-[0-9a-f]{8}[-0-9a-f]*|\b[0-9a-f]{4,8}:[0-9a-f]{2}:[0-9a-f]{2}\.\d", re.I)
PATH = re.compile(r"""(?<=["'])/[^"'\n]+(?=["'])|(?<!\w)/[^\s"',;:()]+""")


def verdict(results: dict[str, Result], decisive: str) -> dict[str, str]:
    """Unless a check has failed, there is no verdict without the `decisive` one."""
    names = {status: ", ".join(name for name, result in results.items() if result.status == status)
             for status in ("failed", "warning", "skipped")}
    if names["failed"]:
        cause = next(result.message for result in results.values() if result.status == "failed")
        return {"status": "failed", "message": f"{cause} (failed checks: {names['failed']})"}
    if decisive not in results or results[decisive].status == "skipped":
        return {"status": "skipped", "message": f"not established, because '{decisive}' did not run"}
    remarks = "".join(f"; {status}: {names[status]}" for status in ("warning", "skipped") if names[status])
    return {"status": "warning" if names["warning"] else "ok", "message": "no check failed" + remarks}


def compare_assumptions(results: dict[str, Result]) -> list[dict[str, str | None]]:
    observed: dict[str | None, str] = {name: result.message for name, result in results.items()
                                       if result.status != "skipped"}
    return [{"assumed": text, "check": check, "observed": observed.get(check)} for text, check in ASSUMPTIONS]


def _shorten_path(match: re.Match[str]) -> str:
    """Keeps the names of source files, libraries and device files, which explain a failure."""
    if re.search(r"^/dev/(nvidia|dri|dxg)|\.(py|so[.\d]*)$", match[0]):
        return os.path.basename(match[0])
    return "<path>"


def _redact_text(text: str) -> str:
    folders = {os.path.expanduser("~"), sys.prefix, sys.executable, str(Path(__file__).parents[3])}
    for folder in sorted(folders, key=len, reverse=True):
        text = text.replace(folder, re.sub(r"[^\w/]", "_", folder))  # so that PATH matches all of it
    text = PATH.sub(_shorten_path, DEVICE_ID.sub("<device>", text))
    names = [socket.gethostname()]
    with suppress(KeyError):  # a container's user may have no name
        names.append(pwd.getpwuid(os.getuid()).pw_name)
    # Only as values in a log's fields: a host called "gpu" must not disappear from every sentence.
    return re.sub(rf"""(?<=[="'@])(?:{"|".join(map(re.escape, names))})\b""", "<name>", text)


def redact(value: Any) -> Any:
    """A copy of a JSON value without paths and device IDs."""
    if isinstance(value, dict):
        return {key: redact(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [redact(item) for item in value]
    return _redact_text(value) if isinstance(value, str) else value
