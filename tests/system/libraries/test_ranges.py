"""An adapter claims only versions that the tests install, and steps aside where a needed name is gone."""

import os
import shutil
import subprocess

import pytest
import ranges
from daemon import BUILD
from drivers import ReitosKernel, ReitosServer
from library_table import PAGE, paragraph_of_ranges
from scenario import BASE, CUES, OFFLINE, PYTHON, USES_OLDEST, run_all
from scenarios.wandb_runs import ENV as OFFLINE_WANDB

STANDARD_LIBRARY = "sqlite3", "ssl"
IMPORT_ALL = """import contextlib, importlib
from reitos import adapters
from reitos.patches import patching
needed, needs = [], adapters.Adapter.needs
def record(adapter, module, *names):
    needed.append(module)
    needs(adapter, module, *names)
adapters.Adapter.needs = record
adapters.install()
packages = sorted(adapters.NAMESPACE_MEMBERS.get(name, name) for name in adapters.built_in_packages())
for names in packages, needed:
    for name in names:
        with contextlib.suppress(ImportError):  # this environment lacks the library
            importlib.import_module(name)
adapters.is_process_state("google.protobuf")  # loads the adapter, also without google-auth
notices = patching.take_notices()
assert needed and not notices, notices
"""


def packages_of(environment):
    [folder] = (BUILD / f"venv-{environment}/lib").glob("*/site-packages")
    return folder


def test_declared_ranges_are_the_pinned_versions():
    oldest, newest = ranges.oldest_pins(), ranges.newest_pins()
    declared = ranges.declared_ranges()
    pinned = dict.fromkeys(STANDARD_LIBRARY, ranges.Range(None, None))
    for package in declared.keys() - pinned.keys():
        name = ranges.distribution_of(package)
        pinned[package] = ranges.Range(ranges.release(oldest.get(name)), ranges.release(newest[name]))
    assert declared == pinned
    assert oldest.items() <= ranges.frozen("oldest").items()


def test_manual_shows_the_declared_ranges():
    assert paragraph_of_ranges() in PAGE.read_text(), "run library_table.py"


@pytest.mark.extended
@pytest.mark.parametrize("overlay", [BASE] if USES_OLDEST else ["libraries", "tensorflow", "aiobotocore"])
def test_tested_versions_have_every_needed_name(overlay):
    path = os.pathsep.join(map(str, [BUILD / "python", packages_of(overlay)]))
    done = subprocess.run([PYTHON, "-c", IMPORT_ALL], capture_output=True, text=True,
                          env={**os.environ, **OFFLINE, "PYTHONPATH": path})
    assert done.returncode == 0, done.stderr


def other_version(package, environment, folder, old, new):
    """A working copy of the package, in which a private name is different. Returns the kernels' variables."""
    copy = shutil.copytree(packages_of(environment) / package, folder / package,
                           ignore=shutil.ignore_patterns("__pycache__"))
    for file in copy.rglob("*.py"):
        if old in (source := file.read_bytes()):
            file.write_bytes(source.replace(old, new))
    path = os.pathsep.join(map(str, [folder, packages_of(environment)]))
    return {**OFFLINE, **OFFLINE_WANDB, "REITOS_PRELOAD": "json", "PYTHONPATH": path}


def test_adapter_steps_aside_once_and_the_call_works(tmp_path):
    env = other_version("joblib", BASE, tmp_path, b"_get_outputs", b"_collect_outputs")
    call = "print(joblib.Parallel(2, 'threading')(joblib.delayed(abs)(-i) for i in range(3)))"
    with ReitosServer(PYTHON, env) as server, ReitosKernel(server, "run") as kernel:
        printed = run_all(kernel, ["import joblib", call, call,
                                   "print(joblib.Parallel.__call__.__code__.co_filename)"])
        [notice] = kernel.notices
    assert printed == ["", "[0, 1, 2]\n", "[0, 1, 2]\n", f"{tmp_path}/joblib/parallel.py\n"]
    assert notice.warning and notice.text.startswith("The adapter for joblib is off")
    assert "no joblib.parallel.Parallel._get_outputs" in notice.text


@pytest.mark.extended
def test_loop_does_not_continue_without_the_run_that_it_logs_to(tmp_path):
    env = other_version("wandb", BASE if USES_OLDEST else "libraries", tmp_path,
                        b"_metric_callback", b"_on_metric")
    env["REITOS_STATE_AUTOSAVE"] = "1000000"
    with ReitosServer(PYTHON, env) as server, ReitosKernel(server, "run") as kernel:
        run_all(kernel, [CUES, "import wandb", "wandb.init(); wandb.define_metric('loss');"])
        kernel.settle()
        killed = kernel.run("for i in range(6):\n    wandb.log({'loss': i}); save_if(i == 2); kill_if(i == 4)")
        assert killed.error.startswith("KernelDied"), killed.text()
        refused = kernel.continue_cell()
    assert refused.error.startswith("UsageError"), (refused, kernel.notices)
    assert "wandb" in refused.text() + kernel.notices[-1].text
