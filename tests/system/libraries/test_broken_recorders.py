"""An error in an adapter's recording never changes the result of the user's code."""

import json
import os
import runpy
import subprocess

import broken_recorders
import pytest
from broken_recorders import USES
from daemon import BUILD, REPO
from scenario import OFFLINE, PYTHON
from scenarios.wandb_runs import ENV as OFFLINE_WANDB


def run(mode, environment, folder):
    folder.mkdir()
    venv = "ml" if environment == "launchers" else environment  # they fork, so they get a process of their own
    path = [BUILD / "python", *(BUILD / f"venv-{venv}/lib").glob("*/site-packages")]
    env = {**os.environ, **OFFLINE, **OFFLINE_WANDB, "PYTHONPATH": os.pathsep.join(map(str, path)),
           "HOME": str(folder), "HF_HOME": str(folder / "hub"), "NO_GCE_CHECK": "true", "OMP_NUM_THREADS": "1",
           "GLOO_SOCKET_IFNAME": "lo",
           "AWS_SHARED_CREDENTIALS_FILE": str(folder / "credentials")}
    names = [name for name, use in USES.items() if use.environment == environment]
    done = subprocess.run([PYTHON, broken_recorders.__file__, mode, *names], cwd=folder, env=env,
                          capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


@pytest.mark.parametrize("environment", ["ml", "objects", *(
    pytest.param(name, marks=pytest.mark.extended)
    for name in ("libraries", "tensorflow", "aiobotocore", "readers", "launchers"))])
def test_results_equal_plain_python(environment, tmp_path):
    plain, broken = (run(mode, environment, tmp_path / mode) for mode in ("plain", "broken"))
    assert plain and broken == {name: [result, True] for name, (result, _) in plain.items()}


def test_every_adapter_that_patches_is_broken_here():
    declarations = runpy.run_path(str(REPO / "python/reitos/doctor/patch_list.py"))["read_declarations"]()
    # Their patches only register the library's own exit handler, bind a native method, and drop a cache.
    without_recorder = {"trackio", "numpy", "tokenizers"}
    assert {each.adapter for each in declarations if each.adapter} == set(USES) | without_recorder
