"""Training with Hugging Face's libraries and Lightning survives sleep and kill -9."""

import re

import pytest
from daemon import REPO, Daemon
from idle_notebook import Sleeper
from ml_cases import CASES, MID_TRAINING
from ml_sessions import ENVIRONMENT, PRELOAD, REPORTED, crash, run_cells, sleep
from waiting import scaled, wait_until

pytestmark = pytest.mark.sharing  # `nb` requests its server at run time

ALL = REPORTED | CASES
# case -> (why the kernel stays awake, the notice after a crash)
UNSAVED = {
    "grad_allow_unused": ("loss has an autograd graph", "Restored without an autograd graph: loss"),
}
# The quick suite interrupts each case once. Sleep costs more, because its trial restore imports all libraries.
QUICK_SLEEP = {"peft_and_trl", "closed_gzip_handle"}
COLD = "trainer_bf16", "hf_hidden_states", "dynamo_config"
SUBSUMED = {"hf_trainer_built_then_train", "hf_trainer_bf16"}  # by "trainer" and "trainer_bf16"


def start(preload):
    daemon = Daemon(python=REPO / "build/venv-ml/bin/python", preload=preload, sleep_after=1, env=ENVIRONMENT)
    try:
        yield daemon.start()
    finally:
        daemon.close()


@pytest.fixture(scope="module")
def warm():
    yield from start(PRELOAD)


@pytest.fixture(scope="module")
def cold():
    """Kernels import the libraries themselves, as they do by default."""
    yield from start("numpy,pandas")


@pytest.fixture
def nb(request):
    daemon = request.getfixturevalue(getattr(request, "param", "warm"))
    notebook = Sleeper(daemon, request.node.name.replace("[", "-").replace("]", "") + "/a.ipynb")
    yield notebook
    notebook.server.stop_kernel(notebook.kid)


def variations():
    for name in sorted(ALL.keys() - UNSAVED.keys()):
        usual, other = (sleep, crash) if name in QUICK_SLEEP else (crash, sleep)
        yield pytest.param("warm", name, usual, marks=[pytest.mark.extended] if name in SUBSUMED else [])
        yield pytest.param("warm", name, other, marks=pytest.mark.extended)
    for name in COLD:
        yield pytest.param("cold", name, crash, marks=pytest.mark.extended)


def notice_of(result):
    [notice] = [text for m in result.of("display_data")
                if "was restored" in (text := m["content"]["data"]["text/plain"])]
    return notice


@pytest.mark.parametrize(("nb", "name", "interruption"), list(variations()), indirect=["nb"])
def test_survives(nb, name, interruption):
    cells, check = ALL[name]
    run_cells(nb, cells)
    assert re.findall("cannot sleep: (.*)", nb.calm()) == ["%reitos keep is on"]
    interruption(nb)
    result = nb.run(check, timeout=scaled(300))
    assert "OK\n" in result.text
    notice = notice_of(result)
    assert not any(word in notice.lower() for word in ("not ", "missing", "without")), notice


@pytest.mark.parametrize("name", UNSAVED)
def test_unsaved_state_is_named(nb, name):
    (cells, check), (reason, notice) = ALL[name], UNSAVED[name]
    run_cells(nb, cells)
    nb.run("%reitos keep off")
    wait_until(lambda: reason in (nb.model()["awake"] or ""), reason)
    crash(nb)
    result = nb.c.execute(check, timeout=scaled(300))
    assert notice in notice_of(result)
    assert ("OK\n" in result.text) == (name == "matplotlib_animation_takes_figure")


@pytest.mark.parametrize("name", MID_TRAINING)
def test_savepoint_from_a_callback(nb, name):
    (*cells, last), check = MID_TRAINING[name]
    run_cells(nb, cells)
    assert nb.run(last, status="error", timeout=scaled(300)).reply["ename"] == "KernelDied"
    result = nb.run(check, timeout=scaled(300))
    assert "OK\n" in result.text and "Not restored" not in notice_of(result)
