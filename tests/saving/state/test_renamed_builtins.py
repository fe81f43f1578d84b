"""A native function is restored although its package offers it only under another name."""

import os
import subprocess

from cuda_double import ML_PYTHON
from daemon import BUILD
from waiting import DEADLINE

CHECK = """
import tempfile, torch, reitos.state

saved = {"norm": torch.linalg.norm, "expm1": torch.special.expm1, "fft": torch.fft.fft}
loaded = {}
with tempfile.TemporaryFile() as image:
    reitos.state.save(saved, image.fileno())
    reitos.state.load(image.fileno(), loaded)
assert {name: loaded.get(name) for name in saved} == saved, loaded
"""
UFUNCS = """
import tempfile, numpy, scipy.special, reitos.state
from reitos.state.objects import save

saved = {name: value for name, value in vars(scipy.special).items() if type(value) is numpy.ufunc}
loaded = {}
with tempfile.TemporaryFile() as image:
    reitos.state.save(saved, image.fileno())
    reitos.state.load(image.fileno(), loaded)
assert {name: loaded.get(name) for name in saved} == saved, loaded
assert len(save.found_in) < len(saved) / 10, "each of these has cost a search of all modules"
"""


def test_functions_of_pytorchs_submodules():
    subprocess.run([ML_PYTHON, "-c", CHECK], check=True, timeout=DEADLINE,
                   env={**os.environ, "PYTHONPATH": str(BUILD / "python")})


def test_globals_without_a_module_are_found_beside_each_other():
    subprocess.run([ML_PYTHON, "-c", UFUNCS], check=True, timeout=DEADLINE,
                   env={**os.environ, "PYTHONPATH": str(BUILD / "python")})
