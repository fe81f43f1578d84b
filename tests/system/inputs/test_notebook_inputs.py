"""Notebooks and parameters as papermill and nbclient users write them."""

import os
from pathlib import Path

import pytest
from cli import code, text_of


def output_of(cli):
    return "".join(text_of(cell) for cell in cli.read("out.ipynb")["cells"])


@pytest.mark.parametrize(("arguments", "expected"), [
    (["param.ipynb", "-p", "x=[9223372036854775808]"], "list: [9223372036854775808]\n"),
    (["param.ipynb", "-p", "x", "2"], "int: 2\n"),
    (["format2.ipynb"], "got 42\n"),
])
def test_output(cli, arguments, expected):
    cli("run", *arguments, "-o", "out.ipynb")
    assert output_of(cli) == expected


@pytest.mark.parametrize("name", ["skip.ipynb", "exit0.ipynb"])
def test_cell_is_not_executed(cli, name):
    cli("run", name, "-o", "out.ipynb")
    assert not (cli.work / "ran").exists()


def test_default_that_would_overwrite_a_parameter_is_refused(cli):
    errors = cli("run", "untagged.ipynb", "-p", "x=2", "-o", "out.ipynb", rc=2).err
    assert "cell 1 would overwrite the parameter x" in errors and not (cli.work / "out.ipynb").exists()


def test_untagged_notebook_that_uses_its_parameters_runs_with_a_warning(cli):
    cli.notebook("uses.ipynb", code("x = float(x)\nif 'y' not in globals():\n    y = 0\nprint(x, y)"))
    for source in "uses.ipynb", "out.ipynb":  # the output has the injected cell
        assert " tag" in cli("run", source, "-p", "x=2", "-p", "y=3", "-o", "out.ipynb").err
        assert output_of(cli) == "2.0 3\n"


def test_python_list_stays_text_with_a_warning(cli):
    assert "JSON" in cli("run", "param.ipynb", "-p", "x=['a','b']", "-o", "out.ipynb").err
    assert output_of(cli) == "str: ['a','b']\n"


def test_notebook_with_nan_runs(cli):
    cli("run", "nan.ipynb", "-o", "out.ipynb")
    assert cli.read("out.ipynb")["cells"][0]["execution_count"] == 1


def test_quick_cells_share_a_write(cli):
    with cli.start("run", "many-cells.ipynb", "-o", "out.ipynb", stdout=None, stderr=None) as process:
        before = bytes_written()
        assert process.wait() == 0
    assert 500_000 < bytes_written() - before < 10_000_000


def bytes_written():
    """Includes the children that this process has waited for."""
    counters = dict(line.split(": ") for line in Path(f"/proc/{os.getpid()}/io").read_text().splitlines())
    return int(counters["wchar"])
