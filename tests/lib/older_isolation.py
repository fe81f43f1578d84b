"""Simulates systems with an older Landlock or none (older_isolation.c). The Linux is still this machine's."""

import ctypes
import subprocess

import pytest
from cli import BUILD

NEWEST = max(ctypes.CDLL(None).syscall(444, None, ctypes.c_size_t(0), 1), 0)  # this machine's Landlock
VERSIONS = range(NEWEST + 1)  # 0 stands for none


def simulate(version: int, *lacking: str) -> dict[str, str]:
    """Returns variables for a system with this Landlock, which may lack "namespaces", "mounts" or "seccomp".

    Skips the test if this machine cannot stand in for that system.
    """
    if version > NEWEST:
        pytest.skip(f"this machine lacks Landlock {version}")
    if not version and "namespaces" not in lacking and subprocess.call(["unshare", "-Urm", "true"]):
        pytest.skip("this system forbids user namespaces")
    return {"LD_PRELOAD": str(BUILD / "tests/older_isolation.so"), "REITOS_TEST_LANDLOCK": str(version),
            "REITOS_TEST_LACKS": " ".join(lacking)}


def each_version(*quick: int) -> list[object]:
    """Returns the versions as parameters, of which only the given ones are not extended."""
    return [pytest.param(each, marks=() if each in quick else pytest.mark.extended) for each in VERSIONS]
