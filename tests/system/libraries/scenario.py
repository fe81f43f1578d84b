"""A use of one library that is killed, restored or continued, and compared with plain ipykernel."""

import contextlib
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import drivers
import ranges
from daemon import REPO
from drivers import PlainKernel, ReitosKernel, ReitosServer
from ml_sessions import ENVIRONMENT
from plain_cache import plain_result

USES_OLDEST = os.environ.get("REITOS_LIBRARIES") == "oldest"  # the stage extended-oldest
BASE = "oldest" if USES_OLDEST else "ml"
PYTHON = str(REPO / f"build/venv-{BASE}/bin/python")
CUES = "from autosave_cues import save_if, kill_if"
NO_CUES = "def save_if(condition, name=None): pass\ndef kill_if(condition, name=None): pass"
OFFLINE = {"ANONYMIZED_TELEMETRY": "False", "WANDB_ERROR_REPORTING": "false", "YOLO_OFFLINE": "true",
           "AWS_EC2_METADATA_DISABLED": "true", "TF_CPP_MIN_LOG_LEVEL": "3",
           "MLFLOW_DISABLE_TELEMETRY": "true", "DO_NOT_TRACK": "true"}


@dataclass(frozen=True)
class Scenario:
    """The kernel is killed after `before`, or inside `training`. The cells of `after` must print the same."""

    name: str
    library: str  # the distribution, whose version the manual shows
    subject: str  # what is restored, in the manual's words
    before: Sequence[str]
    after: Sequence[str]
    training: str = ""  # calls save_if() and kill_if() of autosave_cues.py, and is then continued
    place: str = ""  # as the first line of the continued training gives it
    inexact: bool = False  # `%reitos continue` must refuse, and succeed with `--inexact`
    loss: str = ""  # a regular expression that a warning must match; without it, there must be no warning
    remark: str = ""  # likewise for a notice that is no warning
    overlay: str | None = "libraries"  # the environment in front of venv-ml; with one, the test is extended
    extended: bool = False
    # Starts a mock on loopback. It has `url`, which cells find in $SERVICE_URL, and `requests`, which must be
    # the same in both runs.
    service: Callable[[], contextlib.AbstractContextManager] | None = None
    env: dict = field(default_factory=dict)
    # The fields that differ with the library's oldest version; None if that lacks what the scenario uses.
    oldest: dict | None = field(default_factory=dict)


def for_oldest(scenarios):
    """Those of the libraries that have an oldest version, which venv-oldest has without an overlay."""
    pins = ranges.oldest_pins()
    return [replace(scenario, overlay=None, **scenario.oldest) for scenario in scenarios
            if ranges.normalized(scenario.library) in pins and scenario.oldest is not None]


def environment(scenario, service):
    env = {**ENVIRONMENT, **OFFLINE, **scenario.env}
    if service:
        env["SERVICE_URL"] = service.url
    if scenario.overlay:
        [env["PYTHONPATH"]] = map(str, (REPO / f"build/venv-{scenario.overlay}/lib").glob("*/site-packages"))
    return env


def run_all(kernel, cells):
    printed = []
    for cell in cells:
        output = kernel.run(cell)
        assert not output.error, (cell, output.text(), kernel.notices)
        printed.append(output.stdout)
    return printed


def run_plain(scenario, env, folder):
    with PlainKernel(folder, PYTHON, env) as kernel:
        run_all(kernel, [NO_CUES, *scenario.before, scenario.training or "pass"])
        return run_all(kernel, scenario.after)


def continue_training(scenario, kernel):
    killed = kernel.run(scenario.training)
    assert killed.error.startswith("KernelDied"), killed.text()
    if scenario.inexact:
        refused = kernel.continue_cell()
        assert refused.error.startswith("UsageError"), (refused, kernel.notices)
        assert "--inexact" in refused.text() + str(kernel.notices), (refused, kernel.notices)
        kernel.notices.clear()
    output = kernel.continue_cell("--inexact") if scenario.inexact else kernel.continue_cell()
    assert not output.error, (output.text(), kernel.notices)
    assert any(notice.text.startswith(f"Continuing {scenario.place}") for notice in kernel.notices)


def run_killed(scenario, env):
    env = {**env, "REITOS_PRELOAD": "json", "REITOS_STATE_AUTOSAVE": "1000000"}
    with ReitosServer(python=PYTHON, env=env) as server, ReitosKernel(server, "run") as kernel:
        run_all(kernel, [CUES, *scenario.before])
        kernel.settle()
        if scenario.training:
            continue_training(scenario, kernel)
        else:
            kernel.kill()
        printed = run_all(kernel, scenario.after)
        return printed, kernel.notices, kernel.alarms()


def cached_plain(scenario, env, folder):
    harness = [Path(file).read_text() for file in (__file__, drivers.__file__)]
    source = [scenario.before, scenario.training, scenario.after, env, harness]
    environments = [REPO / f"build/venv-{name}" for name in (BASE, scenario.overlay) if name]
    return plain_result(lambda: run_plain(scenario, env, folder), source, environments)


def compare_killed(scenario, env, expected):
    assert any(expected), "the cells after the kill print nothing"
    printed, notices, alarms = run_killed(scenario, env)
    assert printed == expected, (printed, expected, notices, alarms)
    assert not alarms, alarms
    return notices


def compare(scenario, folder: Path):
    """Returns the notices of the killed run, having asserted that it equals the plain one."""
    if not scenario.service:
        env = environment(scenario, None)
        with cached_plain(scenario, env, folder) as expected:
            return compare_killed(scenario, env, expected)
    with scenario.service() as plain_service:  # not cached, because the mock also decides the result
        expected = run_plain(scenario, environment(scenario, plain_service), folder)
    with scenario.service() as service:
        notices = compare_killed(scenario, environment(scenario, service), expected)
    assert service.requests == plain_service.requests, (service.requests, plain_service.requests)
    return notices


def installed_version(scenario):
    from importlib.metadata import Distribution

    if scenario.library == "Python":
        return next((REPO / "build/venv-ml/lib").glob("python*")).name.removeprefix("python")
    path = environment(scenario, None).get("PYTHONPATH", "").split(os.pathsep)
    path += map(str, (REPO / "build/venv-ml/lib").glob("*/site-packages"))
    return next(iter(Distribution.discover(name=scenario.library, path=path))).version
