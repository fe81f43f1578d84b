"""Checks for the exercises, and access to the programs of this checkout."""

import json
import os
import shlex
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import numpy as np

REPOSITORY = Path(__file__).resolve().parents[3]
BUILD = REPOSITORY / "build"


def check(what: str, answer: Any, expected: Any, tolerance: float = 1e-9) -> None:
    """Print whether a number, or a list of numbers, is right within a relative tolerance."""
    try:
        correct = np.shape(answer) == np.shape(expected) and np.allclose(
            answer, expected, rtol=tolerance, atol=0
        )
    except (TypeError, ValueError):  # not numbers, as from an unfinished exercise
        correct = False
    print(f"Correct: {what}" if correct else f"Not yet: {what} (your answer: {answer!r})")


def run_program(*command: object) -> str:
    """Return a program's output, or raise RuntimeError with its error message."""
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=120)
    if done.returncode:
        raise RuntimeError(f"{command[0]} failed with status {done.returncode}:\n{done.stderr}")
    return done.stdout


def simulate_class(students: int, gpus: int, policy: str = "on-demand", seed: int = 1) -> dict[str, Any]:
    """Run `reitos sim` for a synthetic class that shares one machine."""
    return json.loads(
        run_program(
            BUILD / "reitos",
            "sim",
            "--synthetic",
            f"classroom:{students}",
            "--hosts",
            1,
            "--gpus",
            gpus,
            "--policy",
            policy,
            "--seed",
            seed,
            "-o",
            "json",
        )
    )[0]


def schedule(rank: str, jobs: list[tuple[int, int]]) -> list[float]:
    """Compile examples/sched_policy.c with the C expression `rank`, and return each job's wait in seconds."""
    before, after = (REPOSITORY / "examples/sched_policy.c").read_text().split("return (double)c->length;")
    library = BUILD / "src/sched"
    with tempfile.TemporaryDirectory() as folder:
        source, program = Path(folder, "policy.c"), Path(folder, "policy")
        source.write_text(f"{before}return {rank};{after}")
        run_program(
            *shlex.split(os.environ.get("CC", "cc")),
            source,
            "-o",
            program,
            f"-I{REPOSITORY}/src",
            f"-L{library}",
            f"-Wl,-rpath,{library}",
            "-lreitos-sched",
            "-lm",
        )
        output = run_program(program, *(f"{arrival}:{duration}" for arrival, duration in jobs))
    return [float(wait) for wait in output.splitlines()[-1].split()[1:]]
