"""The labs run, and their checks accept the solutions but not the unfinished exercises."""

import contextlib
import os
import re
import shutil
import subprocess

import nbformat
import pytest

from cli import BUILD, REPO, Cli, code, text_of
from live_notebook import Notebook
from simulated_sleep import ENVIRONMENT, with_simulated_sleep
from waiting import scaled, wait_until

LABS = REPO / "docs/labs"
CRASHING_LAB = "7-train-crash-continue"  # it kills its own kernel, so `reitos run` cannot run it
# What the experiments must show for the text to be true.
OBSERVATIONS = {
    "1-checkpointing": ["without savepoints: 0", "with savepoints: 6"],
    "2-failover": ["total: 5050", "moved: True"],
    "3-scheduling": ["[0.0, 59.0, 658.0, 687.0]"],
    "4-oversubscription": ["reserve"],
    "5-energy-and-carbon": ["Norway"],
    "6-reproducibility": ["distinct results: 1", "bitwise equal: False"],
    CRASHING_LAB: [
        "Continuing at the end of epoch",
        "Verified: ",
        "Epochs trained: 20",
        "The same scores as without a crash: True",
        "(modelled)",
        "1000 neurons: 9",
    ],
}


def marks_for(name):
    quick, cluster = name == "5-energy-and-carbon", name == "2-failover"
    return ([] if quick else [pytest.mark.extended]) + ([pytest.mark.serial] if cluster else [])


def read_cells(name):
    """Returns the code cells. After each check come the exercise's solution, and that check again."""
    lab = nbformat.read(LABS / f"{name}.ipynb", 4)
    nbformat.validate(lab)
    cells = []
    for cell in lab.cells:
        if cell.cell_type == "code":
            cells.append(code(cell.source, cell.metadata.get("tags")))
        elif solution := re.search(r"<summary>Solution.*```python\n(.*?)```", cell.source, re.S):
            cells += [code(solution[1]), code(cells[-1]["source"], ["solved"])]
    return cells


def has_tag(cell, tag):
    return tag in cell["metadata"].get("tags", [])


def check_outputs(name, cells, texts):
    unsolved, solved = (
        [text for cell, text in zip(cells, texts, strict=True) if has_tag(cell, tag)]
        for tag in ("check", "solved")
    )
    assert len(unsolved) == len(solved) >= 3
    assert all("Not yet" in text for text in unsolved), unsolved
    assert all("Correct" in text and "Not yet" not in text for text in solved), solved
    for observation in OBSERVATIONS[name]:
        assert observation in "".join(texts)


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(p.stem, marks=marks_for(p.stem))
        for p in sorted(LABS.glob("[0-9]-*.ipynb"))
        if not p.match("*.out.ipynb") and p.stem != CRASHING_LAB
    ],
)
def test_lab(name):
    with contextlib.closing(Cli()) as cli:
        lab = cli.notebook("lab.ipynb", *read_cells(name), minor=4)
        cli("run", lab, "--cwd", LABS, timeout=scaled(170))
        cells = cli.read("lab.out.ipynb")["cells"]
    check_outputs(name, cells, [text_of(cell) for cell in cells])


def run_as_pupil(notebook, cell, cell_id):
    """Runs one cell, and returns its output and notices."""

    def has_recovered():
        status = notebook.server.api("GET", f"reitos/api/kernels/{notebook.kid}/status").json()
        return (status["report"] or {}).get("recovery")

    crashes = has_tag(cell, "crashes")
    result = notebook.run(cell["source"], "error" if crashes else "ok", cell_id=cell_id, timeout=scaled(170))
    if crashes:
        assert result.reply["ename"] == "KernelDied"
        wait_until(has_recovered, "the recovery")
    return result.text + notebook.shown(result)


@pytest.mark.parametrize("clock", ["simulated", pytest.param("real", marks=pytest.mark.extended)])
def test_crashing_lab(daemon_factory, clock):
    """The server has its default options. With the real clock, the lab runs exactly as written."""
    cells = read_cells(CRASHING_LAB)
    if clock == "simulated":
        for cell in cells:
            if has_tag(cell, "crashes"):
                cell["source"] = with_simulated_sleep(cell["source"], None)
            kill = "__import__('autosave_cues').kill_now()"  # first waits until the savepoint is stored
            cell["source"] = cell["source"].replace("os.kill(this_python, 9)", kill)
    daemon = daemon_factory(env=ENVIRONMENT)
    shutil.copytree(LABS / "labkit", f"{daemon.root}/labkit")
    sources = [nbformat.v4.new_code_cell(cell["source"]) for cell in cells]
    nbformat.write(nbformat.v4.new_notebook(cells=sources), f"{daemon.root}/lab.ipynb")
    notebook = Notebook(daemon, "lab.ipynb", create=False)
    texts = [run_as_pupil(notebook, cell, saved.id) for cell, saved in zip(cells, sources, strict=True)]
    check_outputs(CRASHING_LAB, cells, texts)


def test_custom_policy_builds_against_the_installed_scheduler(tmp_path):
    subprocess.run(
        ["meson", "install", "-C", BUILD, "--no-rebuild", "--quiet", "--destdir", tmp_path], check=True
    )
    pkgconfig = next(tmp_path.rglob("reitos-sched.pc")).parent
    env = {**os.environ, "PKG_CONFIG_PATH": str(pkgconfig), "PKG_CONFIG_SYSROOT_DIR": str(tmp_path)}
    flags = subprocess.check_output(["pkg-config", "--cflags", "--libs", "reitos-sched"], env=env, text=True)
    subprocess.run(
        [
            "gcc",
            "-Wall",
            "-Wextra",
            "-Werror",
            REPO / "examples/sched_policy.c",
            *flags.split(),
            f"-Wl,-rpath,{pkgconfig.parent}",
            "-o",
            tmp_path / "policy",
        ],
        check=True,
    )
    output = subprocess.check_output([tmp_path / "policy", "0:60", "1:600", "2:5"], text=True)
    assert output == "on-demand 0 59 658\ncustom 0 64 58\n"
