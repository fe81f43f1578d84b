"""Every change to Python is declared (reitos.patches), and the user can see and disable those of adapters."""

import json
import re
import runpy
import shutil
import subprocess
from pathlib import Path

import pytest
from daemon import BUILD, REPO
from drivers import PlainKernel, ReitosKernel, ReitosServer
from scenario import OFFLINE, PYTHON, run_all

DECLARATIONS = runpy.run_path(str(REPO / "python/reitos/doctor/patch_list.py"))["read_declarations"]
LIBRARIES = {
    "common": "import ssl, gzip, tarfile, numpy, pandas, joblib, polars, duckdb, torch.utils.data",
    "others": "import datasets, google.oauth2.service_account, huggingface_hub.utils, lightgbm, xgboost\n"
              "import transformers.trainer, lightning, sklearn.linear_model",
}
SURVEY = "import patch_survey; patch_survey.write(get_ipython(), 'survey.json')"
SOURCES_OF_LAUNCHER = "reitos.launch."
NOT_PATCHES = re.compile(r"shell\.(user_ns|user_ns_hidden|ns_table|_main_mod_cache)\b|kernel\.user_ns\b")


@pytest.fixture(scope="module")
def server():
    with ReitosServer(PYTHON, {**OFFLINE, "REITOS_PRELOAD": "json"}) as started:
        yield started


def survey(kernel, imports):
    shutil.copy(Path(__file__).with_name("patch_survey.py"), kernel.folder)
    run_all(kernel, [imports, "for i in range(3): pass", SURVEY])
    return json.loads(Path(kernel.folder, "survey.json").read_text())


def undeclared(plain, ours):
    """The launcher runs before the registry exists, so its hooks are matched with their declared targets."""
    listed = " ".join(each.target for each in DECLARATIONS() if each.file == "patches/other_patches.py")
    found = {}
    for place, (source, is_declared) in ours.items():
        is_changed = source.startswith("reitos") or plain.get(place, [source])[0] != source
        name = place.partition("[")[0].rpartition(".")[2]
        is_listed = source.startswith(SOURCES_OF_LAUNCHER) and name in listed
        if is_changed and not is_declared and not is_listed and not NOT_PATCHES.match(place):
            found[place] = source
    return found


@pytest.mark.parametrize("libraries", ["common", pytest.param("others", marks=pytest.mark.extended)])
def test_kernel_differs_from_ipykernel_only_by_declared_patches(server, libraries, tmp_path):
    with PlainKernel(tmp_path, PYTHON, OFFLINE) as kernel:
        plain = survey(kernel, LIBRARIES[libraries])
    with ReitosKernel(server, libraries) as kernel:
        ours = survey(kernel, LIBRARIES[libraries])
        assert not undeclared(plain, ours), json.dumps(undeclared(plain, ours), indent=1)
        assert ours["atexit.register"] == ["reitos.state.process.registries:noted", True]
        sneaky = "import reitos, textwrap\ntextwrap.fill = reitos.savepoint"
        assert undeclared(plain, survey(kernel, sneaky)) == {"textwrap.fill": "reitos:savepoint"}


def test_hooks_that_python_does_not_reveal_go_through_the_registry():
    found = subprocess.run(["git", "grep", "-lE", r"(register_at_fork|atexit\.register|addaudithook)\([^)]",
                            "python/reitos", "tools/*/python/*"], cwd=REPO, capture_output=True, text=True)
    assert found.stdout.split() == ["python/reitos/autosave/saving/workers/worker_link.py",  # see its registry
                                    "python/reitos/launch/application.py",  # see other_patches.py
                                    "python/reitos/state/process/registries.py",  # restores a cell's handler
                                    "tools/impact/python/reitos/trace/recorder.py",
                                    "tools/sticky/python/reitos/contexts/worker.py"]  # never in a kernel


def test_the_list_from_the_sources_has_what_a_kernel_declares(server):
    with ReitosKernel(server, "listed") as kernel:
        [printed] = run_all(kernel, ["import json, joblib, reitos.patches.patching as p\n"
                                     "print(json.dumps([[x.adapter or '', x.target] for x in p.declared]))"])
    in_kernel = set(map(tuple, json.loads(printed)))
    assert ("joblib", "joblib.Parallel.__call__") in in_kernel
    assert in_kernel <= {(each.adapter, each.target) for each in DECLARATIONS()}


def test_doctor_lists_the_patches(monkeypatch):
    monkeypatch.setenv("REITOS_DISABLE_ADAPTERS", "wandb")
    command = [BUILD / "reitos", "doctor", "--patches", "--python", PYTHON, "-o", "json"]
    checks = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["checks"]
    assert {check["status"] for check in checks if check["name"] == "wandb"} == {"skipped"}
    assert any(check["message"].startswith("An audit hook (C): Notes") for check in checks)


def test_disabled_adapter_patches_nothing(server):
    with ReitosKernel(server, "disabled") as kernel:
        printed = run_all(kernel, [
            "%env REITOS_DISABLE_ADAPTERS=joblib,huggingface_hub",
            "import joblib, huggingface_hub\nfrom joblib import Parallel, delayed\n"
            "api, values = huggingface_hub.HfApi(), Parallel()(delayed(abs)(-i) for i in range(3))\n"
            "print(Parallel.__call__.__globals__['__name__'], values)"])
        assert printed[1] == "joblib.parallel [0, 1, 2]\n"
        kernel.settle()
        kernel.kill()
        assert run_all(kernel, ["print(values)"]) == ["[0, 1, 2]\n"]
        assert "while the adapter for huggingface_hub is off" in str(kernel.notices)


def test_failed_recording_costs_only_its_object(server):
    with ReitosKernel(server, "failed") as kernel:
        printed = run_all(kernel, [
            "import ssl, sys\ngood, bad = ssl.create_default_context(), ssl.create_default_context()",
            "recorders = sys.modules['reitos.state.adapters.ssl'].RECORDERS\n"
            "recorders['set_ciphers'] = lambda ciphers: 1 / 0\ndel recorders\n"
            "for _ in range(2): bad.set_ciphers('AES256-SHA')\nprint(bad.get_ciphers()[-1]['name'])"])
        assert printed[1] == "AES256-SHA\n"
        [warning] = [notice.text for notice in kernel.notices if "could not record it" in notice.text]
        assert "the adapter for ssl" in warning and "ZeroDivisionError" in warning
        kernel.settle()
        kernel.kill()
        assert run_all(kernel, ["print(good.check_hostname, 'bad' in globals())"]) == ["True False\n"]
        assert "SSLContext whose use the adapter for ssl could not record" in str(kernel.notices)
