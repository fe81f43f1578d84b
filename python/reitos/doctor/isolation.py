"""Confines a child process as plans and trials do, and reports what this machine enforces."""

from __future__ import annotations

import os
import tempfile

from reitos.doctor.child import Child, ProbeError
from reitos.doctor.session import Result
from reitos.isolation.confinement import Enforced, confine

CLAIMS = "protects_files", "blocks_connections", "blocks_signals", "confines_programs"


def confine_child(folder: str) -> Enforced:
    """Confines the process that calls it."""
    os.chdir("/")  # the result must not depend on where the command is run
    return confine(folder)


def _name_mechanisms(enforced: Enforced) -> str:
    files = "no Landlock, no user namespace"
    if enforced.landlock:
        files = f"Landlock {enforced.landlock}"
    elif enforced.has_read_only_mounts:
        files = "no Landlock, but a user namespace"
    return f"{files} and {'a' if enforced.has_filter else 'no'} seccomp filter"


def _list_consequences(enforced: Enforced) -> list[str]:
    found: list[str] = []
    if not enforced.protects_files:
        found += ('savepoints get no trial, so runs stay "not checked" and never step aside',
                  "a plan cannot list new settings before you accept it",
                  "direct system calls of native code can change your files in the trial restore before sleep")
    if not enforced.blocks_connections:
        found.append("native code in a plan or a trial can reach servers")
    if not enforced.blocks_signals:
        found.append("it can also signal other processes")
    if not enforced.confines_programs:
        found.append("plans and trials start no programs, so a set-up that reads one's output has no preview")
    return found


def check_isolation(timeout: int) -> Result:
    with tempfile.TemporaryDirectory(prefix="reitos-") as folder:
        child = Child(timeout, dict(os.environ))
        try:
            enforced = Enforced(*child.call(confine_child, folder))
        except ProbeError as error:
            return Result("failed", f"cannot confine a test process: {error}")
        finally:
            child.close()
    details = enforced._asdict() | {claim: getattr(enforced, claim) for claim in CLAIMS}
    mechanisms = _name_mechanisms(enforced)
    if consequences := _list_consequences(enforced):
        return Result("warning", f"{mechanisms}: {'; '.join(consequences)}", details)
    return Result("ok", f"{mechanisms}: plans and trials cannot write your files, reach servers or signal "
                        "other processes", details)
