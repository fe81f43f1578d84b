"""What `make build` and `make wheel` print while they compile, and afterwards."""

import os
import subprocess
from pathlib import Path

from waiting import DEADLINE

REPO = Path(__file__).resolve().parents[3]


def build(folder, steps, last_command="true"):
    """Runs Ninja on empty files, without a terminal."""
    names = [f"file{number}" for number in range(steps - 1)]
    rules = ["rule run\n  command = $then && touch $out", *(f"build {n}: run\n  then = true" for n in names),
             f"build last: run {' '.join(names)}\n  then = {last_command}\n"]
    (folder / "build.ninja").write_text("\n".join(rules))
    return subprocess.run([REPO / "scripts/progress.sh", "dist", "log", "ninja"], cwd=folder, text=True,
                          env=os.environ | {"NINJA_STATUS": "mine "}, capture_output=True, timeout=DEADLINE)


def test_a_long_build_reports_each_tenth(tmp_path):
    done = build(tmp_path, 60, "echo 'Message: building the pages' && echo '[1x/2] other output'")
    steps = [f"dist: compiling, step {step} of 60" for step in (1, *range(6, 61, 6))]
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines() == [*steps, "dist: building the pages"]


def test_a_short_build_is_silent(tmp_path):
    done = build(tmp_path, 3)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert "[3/3]" in (tmp_path / "log").read_text()


def test_a_failed_build_shows_its_output(tmp_path):
    done = build(tmp_path, 3, "echo no compiler | tr a-z A-Z && false")
    assert done.returncode == 1 and "NO COMPILER" in done.stderr


def test_the_printed_commands_remove_only_the_cache(tmp_path):
    folders = [tmp_path / "Ada's cache", tmp_path / "$HOME *"]
    for folder in folders:
        folder.mkdir()
        (folder / "compiler").write_bytes(os.urandom(1 << 20))
    client = tmp_path / "micromamba"
    client.write_text('#!/bin/sh\necho "$@"\n')
    client.chmod(0o755)
    env = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path), "LC_ALL": "C"}
    said = subprocess.check_output([REPO / "packaging/wheel/describe-cache.sh", *folders], text=True, env=env,
                                   timeout=DEADLINE)
    heading, _, commands = said.partition("\n")
    assert "keeps 2." in heading
    cleaned = subprocess.check_output(["sh", "-ec", commands], text=True, env=env, cwd=tmp_path,
                                      timeout=DEADLINE)
    assert cleaned == "clean --all\n" and list(tmp_path.iterdir()) == [client]
