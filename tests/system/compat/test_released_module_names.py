"""Modules that have moved keep their released names in images."""

import os
import subprocess

from daemon import BUILD, VENV

CHECK = """
import sys
import reitos.state
assert not [name for name in sys.modules if name.startswith(("reitos.kernel", "reitos.autosave"))]

from reitos.kernel import kernel, resume
from reitos.state.common.stored_names import to_current, to_stored
for name in "cell_events final_save first_request kernel kernel_hooks resume status_file".split():
    assert to_current(f"reitos.state.{name}") in sys.modules
    assert to_stored(f"reitos.kernel.{name}") == f"reitos.state.{name}"
"""

CHECK_PYTORCH = """
from reitos.state.common.stored_names import to_stored
from reitos.state.objects.load import Context

RELEASED = {
    "common": "tensor_bytes",
    "process": "cuda_random device_barrier loader_passes plain_data stream_pool torch_options worker_random",
    "objects": "autograd device_digest device_handles device_memory displaced dlpack_capsules loader_iterators "
               "pinned_memory saved_as tensors workers wrapper_tensors",
}
context = Context({})
for package, names in RELEASED.items():
    for name in names.split():
        stored = f"reitos.state.{name}"
        module = context.module(stored)
        assert to_stored(module.__name__) == stored
        assert context.module(f"reitos.state.{package}.{name}") is module
        for attribute, value in vars(module).items():
            if getattr(value, "__module__", None) == module.__name__:
                assert context.find(stored, attribute) is value
"""

CHECK_RUNS = """
from reitos.state.objects.load import Context

for stored, name in [("shell_command", "Repeat"), ("script.shell_command", "Repeat"),
                     ("script.children.runs", "Runs"), ("script.ranks.launch", "Job"),
                     ("script.children.child", "ParentQueue"), ("autosave.constants", "Constants"),
                     ("autosave.legacy.positions", "LegacyResumption"), ("autosave", "NotResumable")]:
    assert Context({}).find(f"reitos.{stored}", name).__name__ == name
"""


def run(code):
    subprocess.run([VENV / "bin/python", "-c", code], check=True,
                   env={**os.environ, "PYTHONPATH": str(BUILD / "python")})


def test_kernel_modules_keep_their_names():
    run(CHECK)


def test_pytorch_modules_keep_their_names():
    run(CHECK_PYTORCH)


def test_modules_of_runs_are_found_after_their_move():
    run(CHECK_RUNS)
