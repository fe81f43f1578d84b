"""Loads a savepoint and rebuilds the frames of its functions, with the tests of continuation.py.

This process is isolated like a set-up that runs again: its writes go to a scratch folder, and it has no network
or GPU. Tensors of a GPU stay on the host, and large buffers are mapped from the store. No frame is entered.
"""

from __future__ import annotations

import errno
import functools
import importlib
import os
import re
import sys
import tempfile
from typing import Any, NoReturn

from reitos.autosave import NotResumable
from reitos.autosave.checking.reach.needs import Needs
from reitos.autosave.checking.rehearsal.blame import Blame, describe_doubt
from reitos.autosave.checking.rehearsal.job import Job
from reitos.autosave.files.views import tensorflow_files
from reitos.autosave.files.views.file_calls import FileCalls
from reitos.autosave.files.views.overlay import Overlay
from reitos.autosave.frames.constants import Constants
from reitos.autosave.frames.position import Resumption
from reitos.autosave.records.savepoint import SavedCell
from reitos.autosave.records.verdict import CHECKED, FAILED, UNCHECKED, UNPROTECTED, Verdict
from reitos.autosave.sandbox import devices, offline
from reitos.isolation.confinement import confine
from reitos.patches.patching import Patch
from reitos.scratch.supervisor import StartKernel
from reitos.state.common import names, native_files
from reitos.state.common.record import text_of
from reitos.state.common.reflection import list_live_classes
from reitos.state.common.restored import RUNNING_CELL, missing_of
from reitos.state.idling import sandbox, scratch
from reitos.state.objects import findings, open_files, restored_threads
from reitos.state.process import ambient, secret_values
from reitos.state.restoring import image_loader
from reitos.wording.messages import message, reason_of, to_record

SHARED_MEMORY = Patch("_posixshmem.shm_open, shm_unlink",
                      "Only in a rehearsal: keeps it away from the shared memory of the run.")


def _refuse(name: str, *args: object, **named: object) -> NoReturn:
    raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), name)


def _isolate(job: Job) -> bool:
    """Returns False if native code could still write the run's files."""
    secret_values.begin()  # the sandbox cannot reach the shim's files
    native_files.is_trial = True
    devices.hide()
    enforced = confine(job.folder)
    if not enforced.protects_files:
        return False
    offline.install(job.folder, enforced)
    files = FileCalls(Overlay(job.folder, os.path.join(job.folder, "upper")))
    files.install()
    tensorflow_files.install(files)
    for name in "shm_open", "shm_unlink":
        SHARED_MEMORY.replace(importlib.import_module("_posixshmem"), name, _refuse)
    return True


def _become_host(job: Job, start_kernel: StartKernel) -> tuple[dict[str, Any], Any]:
    """Returns the namespace to load into, and its shell unless the run is a script."""
    if job.script is None:
        shell = start_kernel(scratch.kernel_arguments(job.folder)).shell
        return shell.user_ns, shell
    namespace = vars(sys.modules["__main__"])
    for name in [name for name in namespace if not name.startswith("__")]:
        del namespace[name]
    namespace["__file__"] = job.file
    names.script_sources[:] = "", job.script
    return namespace, None


def _locate(job: Job, content: open_files.Content) -> str:
    """Returns the file to reopen. One that the run writes is replaced with a file of its size and start."""
    path, size = content[:2]
    if path not in job.writable or path == os.devnull:
        return path
    with tempfile.NamedTemporaryFile(dir=job.folder, delete=False) as copy:
        if os.path.isfile(path):
            sandbox.Sandbox.copy_start(path, copy.name)
        copy.truncate(size)
    return copy.name


def _describe_lost_frames(job: Job, missing: dict[str, str]) -> str:
    """Returns why the frames did not load. They are one value, so only the error points to a variable."""
    why = missing.get(RUNNING_CELL, "")
    words = re.findall(r"\w+", why)
    for name in words:
        if name in missing:  # a global variable that they share objects with
            return message("needed-variable-not-restored", name=name, why=missing[name])
    for name, kind in job.local_classes.items():
        if kind in words:
            return message("needed-variable-not-restored", name=name, why=why)
    return message("loops-not-restored", why=why)


def _rebuild(job: Job, namespace: dict[str, Any], missing: dict[str, str],
             found: findings.Findings) -> str | None:
    """Returns why continuing would be inexact, if so. Raises NotResumable."""
    running = namespace.pop(RUNNING_CELL, None)
    if running is None:
        raise NotResumable(_describe_lost_frames(job, missing))
    frames = SavedCell.from_record(running).position
    needs = Needs(frames, namespace, found, [])
    if name := needs.find_missing(missing):
        raise NotResumable(message("needed-variable-not-restored", name=name, why=missing[name]))
    inexact = needs.find_inexact()
    Resumption(frames, Constants())
    return inexact


def _describe_unloaded(job: Job, missing: dict[str, str]) -> str:
    """Names a saved variable that has not loaded, and that the run itself does not need; or returns ""."""
    for name, why in missing.items():
        if name not in job.unsaved:
            return message("stay-for-variable", name=name, why=why)
    return ""


def _rehearse(job: Job, start_kernel: StartKernel) -> Verdict:
    blame = Blame(job)  # its audit hook must precede those that refuse
    if not _isolate(job):
        return Verdict(UNCHECKED, message("check-lacks-sandbox"))
    namespace, shell = _become_host(job, start_kernel)
    sys.path[:] = job.path
    sys.argv[:] = job.argv
    ambient.begin()
    restored_threads.never_start()
    open_files.reopening = open_files.Reopening(functools.partial(_locate, job))
    with findings.collecting() as found:
        with blame.watching():
            missing = missing_of(image_loader.load(job.image[0], namespace, shell, packs=job.image[1:]))
        try:
            inexact = _rebuild(job, namespace, missing, found)
        except NotResumable as error:
            if blame.is_on_savepoint([why for name, why in missing.items() if name not in job.unsaved]):
                return Verdict(FAILED, reason_of(error))
            return Verdict(UNCHECKED, describe_doubt(reason_of(error)))
    if inexact is None:
        return Verdict(CHECKED, _describe_unloaded(job, missing))
    if job.lacks_surroundings or blame.has_reached_outside():
        return Verdict(UNCHECKED, describe_doubt(inexact))
    return Verdict(UNPROTECTED, inexact)


def run_job(job: Job, folder: str, start_kernel: StartKernel) -> dict[str, Any]:
    """Returns the outcome of the rehearsal. The process is of no other use afterwards."""
    classes = []
    try:
        verdict = _rehearse(job, start_kernel)
        classes = list_live_classes()  # also those that earlier cells have saved, and the run has not seen
    except BaseException as error:  # noqa: BLE001 - unpickling code may raise anything
        verdict = Verdict(UNCHECKED, message("check-not-run", why=text_of(error)))
    return {"state": verdict.state, "why": to_record(verdict.why), "classes": classes}
