"""Environments with conda-forge's packages, cached for all clones."""

import shutil
import subprocess
from pathlib import Path

import pytest
from cli import REPO


def require_conda_client():
    client = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
    if not client:
        pytest.skip("needs micromamba, mamba or conda")
    return client


def conda_env(name, *packages):
    require_conda_client()
    return Path(subprocess.check_output([REPO / "scripts/conda-env.sh", name, *packages], text=True).strip())


def conda_tools():
    return conda_env("launchers", "conda=26.7.3", "uv=0.12.21", "rattler-build=0.63.0") / "bin"
