"""Environment variables that are read before a notebook's code runs, so that a fork cannot change them."""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Mapping

# Read by the interpreter, the loader, the C library or IPython before user code runs.
START_VARIABLES = {"HOME", "LANG", "LANGUAGE", "LOCPATH", "GLIBC_TUNABLES", "VIRTUAL_ENV",
                   "IPYTHON_SUPPRESS_CONFIG_ERRORS"}
START_PREFIXES = ("PYTHON", "PYDEVD_", "LC_", "LD_", "MALLOC_")
START_EXCEPT = {"PYTHONHASHSEED", "PYTHONSTARTUP", "PYTHONBREAKPOINT", "PYTHONINSPECT"}
SEED_GIVEN = "REITOS_HASH_SEED_GIVEN"  # see src/kernels/shim/kenv.h
# Read while a spare initialises.
SPARE_VARIABLES = {"IPYTHONDIR", "XDG_CONFIG_HOME", "XDG_DATA_HOME"}
SPARE_PREFIXES = ("JUPYTER_",)
# Read by numeric libraries when they are loaded. Thread counts can be set later as well.
LIBRARY_PREFIXES = ("OPENBLAS_", "GOTO_", "OMP_", "GOMP_", "KMP_", "MKL_", "BLIS_", "NPY_",
                    "NUMPY_", "PANDAS_")
THREADS = {"openblas": ("OPENBLAS_NUM_THREADS", "GOTO_NUM_THREADS", "OMP_NUM_THREADS"),
           "mkl": ("MKL_NUM_THREADS", "OMP_NUM_THREADS"),
           "blis": ("BLIS_NUM_THREADS", "OMP_NUM_THREADS"),
           "omp": ("OMP_NUM_THREADS",)}
# Set by scikit-learn as it is imported, for Intel's OpenMP.
SET_BY_LIBRARIES = {"KMP_DUPLICATE_LIB_OK", "KMP_INIT_AT_FORK"}
THREAD_VARIABLES = {name for names in THREADS.values() for name in names}


def chosen(env: Mapping[str, str], names: Collection[str], prefixes: tuple[str, ...]) -> dict[str, str]:
    return {k: v for k, v in env.items() if k in names or k.startswith(prefixes)}


def start_variables(env: Mapping[str, str]) -> dict[str, str]:
    found = chosen(env, START_VARIABLES, START_PREFIXES)
    return {k: v for k, v in found.items() if k not in START_EXCEPT}


def fixed_library_variables(env: Mapping[str, str]) -> dict[str, str]:
    found = chosen(env, (), LIBRARY_PREFIXES)
    return {k: v for k, v in found.items() if k not in THREAD_VARIABLES | SET_BY_LIBRARIES}


def given_environment() -> dict[str, str]:
    """What this process was started with: without the LC_CTYPE that Python sets where no locale is
    configured (PEP 538)."""
    with open("/proc/self/environ", "rb") as f:
        given = dict(entry.split(b"=", 1) for entry in f.read().split(b"\0") if b"=" in entry)
    env = dict(os.environ)
    if b"LC_CTYPE" not in given:
        env.pop("LC_CTYPE", None)
    return env


def differing(a: Mapping[str, str], b: Mapping[str, str]) -> list[str]:
    return sorted(k for k in a.keys() | b.keys() if a.get(k) != b.get(k))


def set_environment(env: Mapping[str, str]) -> None:
    wanted = dict(env)
    if not wanted.pop(SEED_GIVEN, None):  # child processes inherit only a seed that the user chose
        wanted.pop("PYTHONHASHSEED", None)
    for name in [n for n in os.environ if n not in wanted]:
        del os.environ[name]
    for name, value in wanted.items():
        if os.environ.get(name) != value:
            os.environ[name] = value
    time.tzset()
