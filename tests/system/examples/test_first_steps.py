"""The README's way from a clone to a drill, and the time that the tutorial sleeps."""

import ast
import re
import subprocess
import venv
from contextlib import closing

from cli import REPO, Cli
from waiting import DEADLINE

TRAINING = """\
import random, time

random.seed(0)
weight = 0.0
for step in range(100_000):
    loss = (weight - random.random()) ** 2
    weight += 0.01 * loss
    time.sleep(0.02)
"""


def test_readme_drills_a_script_in_three_commands(tmp_path):
    block = re.search(r"```sh\n(.*?)```", (REPO / "README.md").read_text(), re.DOTALL)[1]
    build, extend_path, drill = (line.partition("#")[0].strip() for line in block.splitlines())
    assert build == "make build"  # which has run before any test
    venv.create(tmp_path / "env", symlinks=True)  # the reader's environment has no REITOS
    with closing(Cli()) as user:
        (user.work / "train.py").write_text(TRAINING)
        env = {name: value for name, value in user.env.items() if name not in ("REITOS_PYTHON", "PYTHONPATH")}
        env["PATH"] = f"{tmp_path}/env/bin:/usr/bin:/bin"
        done = subprocess.run(["bash", "-ec", f"{extend_path}\ncd {user.work}\n{drill}"], cwd=REPO, env=env,
                              text=True, capture_output=True, stdin=subprocess.DEVNULL, timeout=DEADLINE)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "The drill passed. Verified" in done.stdout + done.stderr


def test_tutorial_sleeps_for_less_than_a_minute():
    """Even if each of its loops runs from its start, the corrected one included."""
    page = (REPO / "docs/tutorials/first-notebook.md").read_text()
    loops = re.findall(r"for epoch in range(\(.*\)):\n.*\n +time\.sleep\((\d+)\)", page)
    assert len(loops) == page.count("time.sleep(")
    assert sum(len(range(*ast.literal_eval(bounds))) * int(seconds) for bounds, seconds in loops) < 60
