"""Keeps what plain Python gave for a test's code, so that later runs execute only the side of REITOS.

A result is stored once a test has passed with it, and dropped when one fails with it. A wrong or outdated
result therefore fails at most one run. Delete ~/.cache/reitos/plain-results to run everything again.
"""

import contextlib
import hashlib
import json
import os
import re
import tempfile
from pathlib import Path

FOLDER = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "reitos/plain-results")


def describe_environment(path):
    """The interpreter's version and the installed packages of a virtual environment."""
    packages = sorted(found.name for found in path.glob("lib/*/site-packages/*.dist-info"))
    assert packages, f"{path} is not a virtual environment"
    return [(path / "pyvenv.cfg").read_text(), packages]


def describe_processor():
    """Libraries choose their code by the instruction set, which can change the last digits of a result."""
    return re.findall(r"^(?:flags|Features)\s*:(.*)", Path("/proc/cpuinfo").read_text(), re.M)


@contextlib.contextmanager
def plain_result(run, source, environments):
    """Gives what run() returns, which must be JSON. Compare with it inside the block.

    `source` is JSON with all that decides the result, apart from the virtual `environments`.
    """
    key = json.dumps([source, [describe_environment(path) for path in environments], describe_processor()])
    file = FOLDER / f"{hashlib.sha256(key.encode()).hexdigest()}.json"
    try:
        text = file.read_text()
        file.unlink()
    except FileNotFoundError:
        text = json.dumps(run())
    yield json.loads(text)
    FOLDER.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile("w", dir=FOLDER, delete=False) as temporary:
        temporary.write(text)
    os.replace(temporary.name, file)
