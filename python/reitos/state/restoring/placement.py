"""Decides when tensors that did not fit on their GPU return to it, and tells the user where they are."""

from __future__ import annotations

import re
import sys
import traceback
import warnings
from typing import Any

from reitos.analysis.mentions import mentions
from reitos.analysis.source import compiled
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.host import Host
from reitos.state.common.notices import Notices
from reitos.state.pytorch import displaced
from reitos.state.saving.changes import OUTPUT, Changes, reached
from reitos.state.saving.image_writer import collect
from reitos.wording.messages import message


def describe_waiting() -> list[str]:
    """A sentence, if any tensors are waiting for GPU memory."""
    storages = displaced.waiting()
    if not storages:
        return []
    devices = ", ".join(sorted({str(displaced.home_device(storage)) for storage in storages}))
    mib = sum(storage.nbytes() for storage in storages) / (1 << 20)
    return [message("tensors-on-cpu", mib=mib, devices=devices)]


def describe_unused_gpu(namespace: dict[str, Any]) -> list[str]:
    """A sentence, if a cell chose the CPU after asking for a GPU, and this kernel has one."""
    torch = sys.modules.get("torch")
    if torch is None:
        return []
    cells = "\n".join(cell for cell in namespace.get("_ih", ()) if ".is_available(" in cell)
    assigned = {name: namespace.get(name) for name in re.findall(r"(\w+)\s*=", cells)}
    names = [name for name, value in assigned.items()
             if type(value) in (str, torch.device) and str(value) == "cpu"]
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # that NVML is absent
        # Unlike device_count(), this never initializes CUDA.
        if not names or getattr(torch.cuda, "_device_count_nvml", int)() <= 0:
            return []
    return [message("device-still-cpu", name=names[0])]


def may_use(host: Host, changes: Changes, source: str, only_waiting: bool = False) -> bool:
    """Whether a cell may use a GPU tensor that is on the host."""
    if all(line.startswith("%reitos") for line in source.strip().splitlines()):
        return False
    code = compiled(host.to_python(source))
    if code is None:
        return False
    names, variables = mentions([code]), collect(host.namespace, host.ipython)
    if names is not None:
        names = changes.closed(reached(names, variables), variables)
    if names is None:
        return True
    return displaced.holds_displaced(map(variables.get, names), host.namespace, only_waiting) is not False


def before_cell(host: Host, changes: Changes, notices: Notices, source: str) -> None:
    """Tries to move the waiting tensors if the cell may use one. Other cells never wait for the GPU."""
    if not displaced.waiting() or not may_use(host, changes, source, only_waiting=True):
        return
    with shielded(in_cell=True):
        displaced.move_home(host.namespace)
    if left := describe_waiting():
        notices.tell(left[0], loud=True)
    else:
        notices.tell(message("tensors-on-gpu"))


def after_checkout(host: Host) -> list[str]:
    """Gives the waiting tensors the memory of the replaced variables. Returns describe_waiting()."""
    with displaced.retrying_denied():
        if displaced.waiting():
            if host.ipython is not None:
                _drop_replaced_values(host.ipython)
            displaced.move_home(host.namespace)
    return describe_waiting()


def _drop_replaced_values(shell: Any) -> None:
    """IPython keeps the results of cells, and the frames of the last error."""
    namespace, hidden = shell.user_ns, shell.user_ns_hidden
    for name in list(filter(OUTPUT.fullmatch, hidden)):
        hidden[name] = namespace.get(name)
    results = {id(value) for value in namespace.get("_oh", {}).values()}
    for name in "_", "__", "___":
        if id(value := getattr(shell.displayhook, name)) not in results:
            setattr(shell.displayhook, name, "")
            hidden[name] = ""
            if namespace.get(name) is value:
                namespace[name] = ""
    shell.last_execution_result = None
    drop_locals_of_last_error()


def drop_locals_of_last_error() -> None:
    error, seen = getattr(sys, "last_value", None), set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        traceback.clear_frames(error.__traceback__)
        for frame, _ in traceback.walk_tb(error.__traceback__):
            _ = frame.f_locals  # before Python 3.13, this updates a snapshot of the variables
        error = error.__context__
