"""Processes of kernels' Python for the tests of saved state."""

import functools
import json
import os
import subprocess
from pathlib import Path

from waiting import scaled

REPO = Path(__file__).resolve().parents[3]
BUILD = Path(os.environ.get("REITOS_BUILD", REPO / "build")).resolve()
HERE = Path(__file__).parent
PYTHON = os.environ.get("REITOS_STATE_PYTHON", REPO / "build/venv/bin/python")  # another version's, say


def python(*args, check=True, cwd=None, hashseed="7", interpreter=PYTHON, seconds=120, **variables):
    """Runs kernels' Python with the package on its path; the finished process."""
    env = dict(os.environ, PYTHONPATH=str(BUILD / "python"), PYTHONHASHSEED=hashseed,
               OPENBLAS_NUM_THREADS="1", **variables)
    done = subprocess.run([interpreter, *map(str, args)], capture_output=True,
                          text=True, env=env, cwd=cwd, timeout=scaled(seconds))
    if check and done.returncode != 0:
        raise AssertionError(f"exit {done.returncode}: {done.stdout[-2000:]}{done.stderr[-4000:]}")
    return done


@functools.cache
def python_version():
    return tuple(map(int, python("-c", "import sys; print(*sys.version_info[:2])").stdout.split()))


def run_cases(path, folder, interpreter=PYTHON):
    """(report of encode, {report, result} after decode, result without) by case."""
    killed = python(HERE / "worker.py", "save", path, folder, check=False, interpreter=interpreter)
    assert killed.returncode == -9, killed.stderr
    loaded = json.loads(python(HERE / "worker.py", "load", path, folder, interpreter=interpreter).stdout)
    plain = json.loads(python(HERE / "worker.py", "plain", path, folder, interpreter=interpreter).stdout)
    saved = {name: json.loads((Path(folder) / f"{name}.json").read_text()) for name in plain}
    return saved, loaded, plain
