"""Runs a training with some of a framework's stock classes, kills it at one point, and continues it.

The runs of a framework share one server and one plain kernel, whose results are cached.
"""

import contextlib
import functools
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import upload_mock
from daemon import REPO
from drivers import PlainKernel, ReitosKernel, ReitosServer
from ml_sessions import ENVIRONMENT
from plain_cache import plain_result
from scenario import OFFLINE, run_all
from scenarios import wandb_runs

HERE = Path(__file__).parent
PYTHON = str(REPO / "build/venv-ml/bin/python")
POINTS = "setup", "step", "evaluation", "checkpoint"
FOR_KERNELS = "framework_cues.py", "framework_results.py"
IMPORTS = """import os, framework_results
from framework_cues import cue, prepare
from framework_results import digest, mlflow_history, of_tensors, report, uploads"""
SETTINGS = {**ENVIRONMENT, **OFFLINE, **wandb_runs.ENV, "MLFLOW_ALLOW_FILE_STORE": "true",
            "HF_HUB_OFFLINE": "0", "HF_HUB_DISABLE_XET": "1", "HF_TOKEN": "mock", "NO_PROXY": "127.0.0.1"}
STOCK = """
def subclasses(base, package):
    found = [each for direct in base.__subclasses__() for each in (direct, *subclasses(direct, ""))]
    return [each for each in found if each.__module__.startswith(package)]
def exported(module, base):
    return [each for each in vars(module).values() if isinstance(each, type) and issubclass(each, base)]
"""


@dataclass(frozen=True)
class Run:
    name: str
    covers: str  # the stock classes and functions that it uses, separated by spaces
    code: str  # follows the framework's `setup`
    logged: str = "None"  # an expression for what a tracker or a server has received
    points: Sequence[str] = POINTS
    overlay: str | None = None  # an environment in front of venv-ml; with one, the tests are extended
    refusal: str = ""  # a regular expression for why it cannot continue


@dataclass(frozen=True)
class Framework:
    name: str
    preload: str
    stock: str  # code that assigns the library's classes and functions to `stock`
    excluded: Mapping[str, str]  # those without a run, and why
    setup: str
    training: str
    result: str  # calls report(), with the variable `logged`
    runs: Sequence[Run]
    overlay: str | None = None


def environments(overlay):
    return [REPO / f"build/venv-{name}" for name in ("ml", overlay) if name]


def search_path(overlay):
    return [str(path) for env in environments(overlay)[1:] for path in env.glob("lib/*/site-packages")]


def stock_names(framework):
    """A context manager for the names in the installed library."""
    code = f"{STOCK}{framework.stock}\nprint(*sorted({{each.__name__ for each in stock}}))"
    path = os.pathsep.join(search_path(framework.overlay))
    env = {**os.environ, **ENVIRONMENT, **OFFLINE, "PYTHONPATH": path}
    return plain_result(lambda: subprocess.check_output([PYTHON, "-c", code], env=env, text=True).split(), code,
                        environments(framework.overlay))


class Bench(contextlib.ExitStack):
    """Starts its processes when they are first needed. `gpu` describes one that `env` selects, as JSON."""

    def __init__(self, framework, overlay, env=None, gpu=None):
        super().__init__()
        self._gpu = gpu
        self.framework, self.overlay = framework, overlay
        self._folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="reitos-frameworks-")))
        self._uploads = self.enter_context(upload_mock.receiving())
        self._plan, libraries = self._folder / "plan.json", self._folder / "site-packages"
        libraries.mkdir()
        for name in FOR_KERNELS:
            shutil.copy(HERE / name, libraries)
        self._env = {**SETTINGS, "FRAMEWORK_PLAN": str(self._plan), "SERVICE_URL": self._uploads.url,
                     "HF_ENDPOINT": self._uploads.url,
                     "PYTHONPATH": os.pathsep.join([str(libraries), *search_path(overlay)]), **(env or {})}

    @functools.cached_property
    def _server(self):
        env = {**self._env, "REITOS_PRELOAD": self.framework.preload, "REITOS_STATE_AUTOSAVE": "1000000"}
        return self.enter_context(ReitosServer(python=PYTHON, env=env))

    @functools.cached_property
    def _plain(self):
        return self.enter_context(PlainKernel(self._folder / "plain", PYTHON, self._env))

    def _cells(self, run):
        framework = self.framework
        result = f"logged = {run.logged}\n{framework.result}"
        return [IMPORTS, framework.setup, run.code, framework.training, result]

    def _run_plain(self, run):
        self._uploads.reset()
        enter = f"%reset -f\nimport os\nos.chdir({tempfile.mkdtemp(dir=self._folder)!r})"
        return json.loads(run_all(self._plain, [enter, *self._cells(run)])[-1].splitlines()[-1])

    def expected(self, run):
        """A context manager for plain Python's result."""
        harness = [(HERE / name).read_text() for name in (*FOR_KERNELS, "upload_mock.py")]
        return plain_result(lambda: self._run_plain(run), [self._cells(run), SETTINGS, harness, self._gpu],
                            environments(self.overlay))

    @contextlib.contextmanager
    def killed(self, run, point):
        """Gives the kernel, whose training has just been killed."""
        *before, training, _ = self._cells(run)
        with ReitosKernel(self._server, f"{run.name}-{point}") as kernel:
            run_all(kernel, before)
            if run.refusal:  # of restoring
                run_all(kernel, ["%env REITOS_CONTINUE=restore"])
            kernel.settle(compared=False)
            self._plan.write_text(json.dumps({"point": point, "pid": kernel.pid}))
            self._uploads.reset(kernel.pid if point == "upload" else None)
            output = kernel.run(training)
            assert output.error.startswith("KernelDied"), (output.text(), kernel.notices)
            yield kernel

    def result(self, run, kernel):
        return json.loads(run_all(kernel, self._cells(run)[-1:])[0].splitlines()[-1])
