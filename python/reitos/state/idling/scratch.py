"""The scratch process of restore_check.py: restores a state as a new kernel would, and describes the result.

It initializes a real kernel, because restoring configures the shell, but never serves requests. What widgets
and other comms send goes to sockets that nobody reads.
"""

from __future__ import annotations

import gc
import os
import sys
from typing import Any

from reitos.scratch.process import NO_GPU
from reitos.scratch.supervisor import StartKernel
from reitos.state.common import native_files
from reitos.state.common.restored import failures_in, missing_of
from reitos.state.idling.sandbox import Sandbox
from reitos.state.objects import restored_threads
from reitos.state.objects.fingerprint import Fingerprint
from reitos.state.process import ambient, secret_values
from reitos.state.restoring import image_loader


def hide_gpus() -> None:
    """Also if the notebook has selected some in its environment."""
    restore_environment = ambient.RESTORES["environment"]

    def restore_without_gpus(saved: dict[str, Any]) -> None:
        restore_environment(saved)
        os.environ.update(NO_GPU)

    ambient.RESTORES["environment"] = restore_without_gpus


def kernel_arguments(folder: str) -> list[str]:
    """The sockets are abstract, because the folder's path may be too long for an address."""
    ports = [f"--{channel}={n}" for n, channel in enumerate(("shell", "iopub", "stdin", "control", "hb"), 1)]
    return ["-f", os.path.join(folder, "connection.json"), "--transport=ipc",
            f"--ip=@reitos-trial-{os.urandom(8).hex()}", *ports]


def restore(job: dict[str, Any], shell: Any) -> dict[str, Any]:
    notes: list[str] = []
    image, *packs = job["image"]
    restored_threads.never_start()
    report = image_loader.load(image, shell.user_ns, shell, notes, packs=packs)
    values = shell.user_ns
    skipped = {path for paths in job["names"].values() for path in paths}
    fingerprints = {name: Fingerprint(name, values[name], skip=lambda path, _: path in skipped).tables()
                    for name in job["names"] if name in values}
    return {"missing": missing_of(report) | failures_in(notes), "fingerprints": fingerprints}


def run_job(job: dict[str, Any], folder: str, start_kernel: StartKernel) -> dict[str, Any]:
    """Returns the description of the restored state, or the "error" that has prevented it."""
    try:
        gc.disable()  # imports create little garbage
        secret_values.begin()  # the sandbox cannot reach the shim's files
        native_files.is_trial = True
        Sandbox(folder).enter()
        app = start_kernel(kernel_arguments(folder))
        gc.freeze()
        gc.enable()
        hide_gpus()
        sys.path[:] = job["path"]
        ambient.begin()
        return restore(job, app.shell)
    except BaseException as e:  # noqa: BLE001 - unpickling code may raise anything
        return {"error": f"{type(e).__name__}: {e}"}
