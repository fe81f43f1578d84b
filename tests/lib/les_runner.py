"""Runs reitos-les and its Python binding."""

import json
import os
import subprocess
import textwrap

from cli import REPO

SOLVER = REPO / "build/reitos-les"
# Tests share the CPU, so waiting threads and ranks yield it.
ENV = {
    **os.environ,
    "OMP_WAIT_POLICY": "passive",
    "OMPI_MCA_mpi_yield_when_idle": "1",
    "OPENBLAS_NUM_THREADS": "1",
    "OMPI_ALLOW_RUN_AS_ROOT": "1",
    "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM": "1",
    "OMPI_MCA_pml": "ob1",
    "OMPI_MCA_osc": "sm",
    "HWLOC_COMPONENTS": "-gl,-opencl",
    "PYTHONPATH": str(REPO / "build/les/python"),
}


def mpirun(ranks):
    """A launcher that uses only shared memory and loopback."""
    return [
        "mpirun",
        "-n",
        ranks,
        "--oversubscribe",
        "--bind-to",
        "none",
        "--mca",
        "plm",
        "isolated",
        "--mca",
        "btl",
        "self,vader",
        "--mca",
        "btl_vader_single_copy_mechanism",
        "none",
        "--mca",
        "oob_tcp_if_include",
        "lo",
    ]


def run(*command, status=0):
    done = subprocess.run(
        list(map(str, command)), env=ENV, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=900
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done


def solve(words, *more, launcher=()):
    return json.loads(run(*launcher, SOLVER, *words.split(), *more, "-o", "json").stdout)


def solver_error(words, *more, status=1, launcher=()):
    return run(*launcher, SOLVER, *words.split(), *more, status=status).stderr


def run_python(code, *arguments):
    """Run code in an environment with NumPy, xarray and the binding."""
    prelude = "import sys\nimport numpy as np\nfrom reitos_les import Simulation\n"
    return run(REPO / "build/venv-les/bin/python", "-c", prelude + textwrap.dedent(code), *arguments).stdout
