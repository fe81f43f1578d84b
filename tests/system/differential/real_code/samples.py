"""Reads a list of public notebooks (../README.md), and prepares each to run offline."""

import json
import random
import re
import subprocess
import tomllib
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from daemon import REPO

from real_code.notebook_runs import code_cells, kernel_environment
from real_code.runs import HERE

DOWNLOAD = re.compile(r"^([ \t]*)[!%] ?(pip3?|uv|conda|apt|apt-get|wget|curl|git clone|python3? -m pip)\b"
                      r"(.*\\\n)*.*", re.M)
OFFLINE = {"ANONYMIZED_TELEMETRY": "False", "AWS_EC2_METADATA_DISABLED": "true", "DO_NOT_TRACK": "1",
           "HF_HUB_DISABLE_TELEMETRY": "1", "MLFLOW_DISABLE_TELEMETRY": "true", "TF_CPP_MIN_LOG_LEVEL": "3",
           "OPENAI_AGENTS_DISABLE_TRACING": "1", "WANDB_ERROR_REPORTING": "false", "WANDB_MODE": "offline",
           "YOLO_OFFLINE": "true"}


@dataclass(frozen=True)
class Notebook:
    name: str
    clones: str  # the repository's folder, with {owner} and {name}
    repository: str
    commit: str
    path: str
    overlays: list = field(default_factory=list)  # NAME for build/venv-NAME, or the path of an environment
    env: dict = field(default_factory=dict)
    models: bool = False  # it may download from Hugging Face
    files: list = field(default_factory=list)  # of the repository
    setup: str = ""  # an additional first cell
    replace: list = field(default_factory=list)  # [text, replacement]
    skip: list = field(default_factory=list)  # texts of cells to leave out
    stop_before: str = ""
    kill_before: str = ""
    train: str = ""  # a text of the long cell
    interval: int | None = None  # seconds between savepoints, if not the default
    varies: list = field(default_factory=list)  # regular expressions to mask

    def _git(self, *words):
        owner, name = self.repository.split("/")
        return subprocess.check_output(["git", "-C", self.clones.format(owner=owner, name=name), *words])

    def _find(self, cells, text):
        found = [number for number, cell in enumerate(cells) if text in cell]
        if not found:
            raise ValueError(f"{self.name}: no cell contains {text!r}")
        return found

    @cached_property
    def cells(self):
        cells = code_cells(json.loads(self._git("show", f"{self.commit}:{self.path}")))
        if self.stop_before:
            cells = cells[:self._find(cells, self.stop_before)[0]]
        skipped = {number for text in self.skip for number in self._find(cells, text)}
        cells = [cell for number, cell in enumerate(cells) if number not in skipped]
        for text, replacement in self.replace:
            for number in self._find(cells, text):
                cells[number] = cells[number].replace(text, replacement)
        return [self.setup] * bool(self.setup) + [DOWNLOAD.sub(r"\1pass", cell) for cell in cells]

    def place_of_kill(self, seed):
        """The cell before or, in training, inside which the kernel is killed. By default, in the last third."""
        if text := self.train or self.kill_before:
            return self._find(self.cells, text)[0]
        return random.Random(f"{seed} {self.name}").randrange(len(self.cells) * 2 // 3, len(self.cells))

    def copy_files(self, folder):
        """Those outside the notebook's folder arrive under their path in the repository."""
        if not self.files:
            return
        listing = self._git("ls-tree", "-rz", "--name-only", self.commit, *self.files).decode()
        for file in listing.split("\0")[:-1]:
            target = folder / file.removeprefix(f"{Path(self.path).parent}/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(self._git("show", f"{self.commit}:{file}"))

    @property
    def python_path(self):
        roots = [Path(name) if "/" in name else REPO / f"build/venv-{name}" for name in self.overlays]
        return ":".join(str(next(root.glob("lib/python3*/site-packages"))) for root in roots)

    def environment(self):
        hub = {"SAMPLE_HOSTS": "huggingface.co"} if self.models else {"HF_HUB_OFFLINE": "1"}
        return {**kernel_environment(), **OFFLINE, **hub, "HF_HUB_CACHE": str(REPO / "build/huggingface"),
                "PYTHONPATH": f"{HERE / 'loopback'}:{self.python_path}".rstrip(":"), **self.env}


def read_sample(path):
    """Settings outside the `notebook` tables apply to all of them."""
    common = tomllib.loads(path.read_text())
    entries = common.pop("notebook")
    return [Notebook(**{**common, **entry}) for entry in entries]
