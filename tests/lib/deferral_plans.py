"""Gives a test's program the cues of deferral_cues.py."""

import json
import re
import shutil
from pathlib import Path

from cli import REPO

# Only the cues take savepoints, and the budget allows no write during a test.
SETTINGS = {"REITOS_STATE_AUTOSAVE": "600", "REITOS_WRITE_BUDGET": "1", "OPENBLAS_NUM_THREADS": "1"}


def install_cues(home, work):
    packages = Path(home, "site-packages")
    packages.mkdir(exist_ok=True)
    (work / ".cache").mkdir(exist_ok=True)
    shutil.copy(REPO / "tests/lib/deferral_cues.py", packages)
    return str(packages)


def write_plan(work, plan):
    (work / ".cache/steps.json").write_text(json.dumps(plan))


def first_step(output):
    return int(re.search(r"step (\d+)", output)[1])
