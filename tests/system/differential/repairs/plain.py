"""Runs the oracle: a Python process that cannot import REITOS."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

from drivers import PYTHON, TIMEOUT_S
from generated.runner import LIBRARY

from repairs.users import HERE, write_source


def run(cells, later, files, arguments=(), environment=()):
    """Returns the finished process. `later` maps a step to the sources that run at its end."""
    with tempfile.TemporaryDirectory(prefix="reitos-plain-") as folder:
        for name, text in files.items():
            write_source(Path(folder, name), text)
        code = (f"import sys; sys.path += {[folder, str(HERE), str(LIBRARY)]}\n"
                "import repair_cues; repair_cues.run_plain()")
        return subprocess.run([PYTHON, "-ISB", "-c", code, *arguments], cwd=folder, text=True, check=False,
                              input=json.dumps({"cells": cells, "later": later}), capture_output=True,
                              env=os.environ | dict(environment), timeout=TIMEOUT_S)
