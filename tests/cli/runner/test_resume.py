"""reitos run --resume: long runs that were cut short go on, with real kernels that are really killed."""

import json
import os
import signal
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import Cli, code, markdown, text_of
from daemon import VENV, Daemon
from live_notebook import Notebook
from waiting import DEADLINE, wait_until


@pytest.fixture
def cli():
    c = Cli()
    c.env["REITOS_PRELOAD"] = ""
    yield c
    c.close()


def counting(n, body=""):
    """A cell that leaves a line in a file each time it runs."""
    return code(f"open('ran', 'a').write('{n}\\n')\n{body}")


def ran(cli):
    return [int(n) for n in (cli.work / "ran").read_text().split()]


def outputs(cli, name="long.out.ipynb"):
    return [(c["execution_count"], c["outputs"]) for c in cli.read(name)["cells"] if c["cell_type"] == "code"]


CELLS = [
    markdown("# Long"),
    counting(1, "import random, os\nrandom.seed(7)\n"
                "data = [random.random() for i in range(5)]; same = data\ndata"),
    counting(2, "def f(x): return x * len(data)\nprint('seen', f(2))"),
    code("  \n"),
    counting(3, "os.environ['LATE'] = 'yes'\ndata.append(random.random())\nprint(random.random())"),
    counting(4, "while os.path.exists('wait'):\n    import time; time.sleep(0.05)\n"
                "assert not os.path.exists('fail')\n"
                "print(random.random(), same is data, f(1), os.environ['LATE'])"),
    counting(5, "print(len(In), Out[1] is data, _1[0] == data[0])"),
]


@pytest.fixture
def whole(cli):
    """What a run without a break says."""
    cli.notebook("plain.ipynb", *CELLS)
    cli("run", "plain.ipynb")
    (cli.work / "ran").unlink()
    cli.notebook("long.ipynb", *CELLS)
    return outputs(cli, "plain.out.ipynb")


def saved_versions(cli):
    out, _ = cli.start("log", "long.out.ipynb", "-o", "json").communicate(timeout=DEADLINE)
    return len(json.loads(out)["versions"]) if out else 0


def begin(cli, *args):
    """A run that waits in cell 4, all before it durable."""
    (cli.work / "wait").touch()
    p = cli.start("run", "long.ipynb", "--resume", *args)
    wait_until(lambda: (cli.work / "ran").exists() and 4 in ran(cli))
    wait_until(lambda: saved_versions(cli) >= 3)
    return p


def test_killed_run_goes_on(cli, whole):
    p = begin(cli)
    p.kill()
    p.communicate()
    wait_until(lambda: not cli.processes())
    (cli.work / "wait").unlink()
    first = outputs(cli)[:3]
    said = cli("run", "long.ipynb", "--resume").err
    assert "Resuming after cell 3 (version 3)" in said
    assert ran(cli) == [1, 2, 3, 4, 4, 5]
    assert outputs(cli) == whole and outputs(cli)[:3] == first
    assert cli.read("long.out.ipynb")["metadata"]["reitos"] == {"done": 5}
    # all is done: nothing runs again; a changed cell and what follows does
    cli("run", "long.ipynb", "--resume")
    assert ran(cli) == [1, 2, 3, 4, 4, 5]
    changed = [*CELLS[:-1], counting(6, "print(len(data), 'changed')")]
    cli.notebook("long.ipynb", *changed)
    cli("run", "long.ipynb", "--resume")
    assert ran(cli) == [1, 2, 3, 4, 4, 5, 6] and outputs(cli)[:-1] == whole[:-1]
    assert text_of(cli.read("long.out.ipynb")["cells"][-1]) == "6 changed\n"
    log = json.loads(cli("log", "long.out.ipynb", "-o", "json").out)
    assert {v["version"]: v["parent"] for v in log["versions"]} == {1: None, 2: 1, 3: 2, 4: 3, 5: 4, 6: 4}


@pytest.mark.extended
def test_cells_finished_between_saves_are_not_repeated(cli):
    cli.notebook("long.ipynb", markdown("x" * 30_000_000),  # delays the next save by 30 s
                 code("1 / 0", tags=["skip-execution"]), *CELLS)
    p = begin(cli)
    p.kill()
    p.communicate()
    wait_until(lambda: not cli.processes())
    log = cli.work / ".long.out.ipynb.resume"
    log.write_text(log.read_text() + '{"done":4,"ce')  # a write cut short
    (cli.work / "wait").unlink()
    cli("run", "-r", "long.ipynb")
    assert ran(cli) == [1, 2, 3, 4, 4, 5] and not log.exists()
    assert text_of(cli.read("long.out.ipynb")["cells"][4]) == "seen 10\n"


def test_record_of_warnings_is_no_variable(cli):
    """IPython deletes it after the save, which the idle check would record as a version of its own."""
    cli.notebook("w.ipynb", code("import warnings; warnings.warn('once')"))
    cli("run", "w.ipynb", "--resume")
    version = json.loads(cli("show", "w.out.ipynb", "1", "-o", "json").out)
    assert [entry["name"] for entry in version["names"] if entry["kind"] == "name"] == ["warnings"]


def test_resume_after_a_plain_run(cli):
    cli.notebook("a.ipynb", counting(1))
    cli("run", "a.ipynb")
    assert "starting from the first cell" in cli("run", "a.ipynb", "--resume").err
    assert ran(cli) == [1, 1]


def test_early_exit_is_evaluated_again(cli):
    cli.notebook("e.ipynb", counting(1), counting(2, "raise SystemExit"), counting(3))
    cli("run", "e.ipynb", "--resume")
    cli("run", "e.ipynb", "--resume")
    assert ran(cli) == [1, 2, 2]


def test_failed_cell_runs_again(cli, whole):
    (cli.work / "fail").touch()
    said = cli("run", "long.ipynb", "--resume", rc=1).err
    assert "starting from the first cell" in said and "Cell 4 raised AssertionError" in said
    (cli.work / "fail").unlink()
    cli("run", "long.ipynb", "--resume")
    assert ran(cli) == [1, 2, 3, 4, 4, 5] and outputs(cli) == whole


@pytest.mark.extended
def test_kernel_killed_and_out_of_time(cli, whole):
    p = begin(cli)
    kernel = cli.json("ps")[0]["pid"]
    os.kill(kernel, signal.SIGKILL)
    p.communicate(timeout=DEADLINE)
    assert p.returncode == 1
    said = cli("run", "long.ipynb", "--resume", "--timeout", 1, rc=1).err
    assert "Resuming after cell 3" in said and "exceeded --timeout" in said
    (cli.work / "wait").unlink()
    cli("run", "long.ipynb", "--resume")
    assert ran(cli) == [1, 2, 3, 4, 4, 4, 5] and outputs(cli) == whole


def test_parameters_end_what_is_reused(cli):
    cli.notebook("p.ipynb", counting(1, "a = 1"), code("b = 1", tags=["parameters"]),
                 counting(2, "print(a + b)"))
    cli("run", "p.ipynb", "--resume", "-p", "b=2")
    cli("run", "p.ipynb", "--resume", "-p", "b=2")
    assert ran(cli) == [1, 2]
    said = cli("run", "p.ipynb", "--resume", "-p", "b=5").err
    assert "Resuming after cell 2" in said and ran(cli) == [1, 2, 2]
    assert text_of(cli.read("p.out.ipynb")["cells"][-1]) == "6\n"
    cli("run", "p.ipynb", "--resume", "-p", "b=2", "-o", "other.ipynb")
    assert ran(cli) == [1, 2, 2, 1, 2]  # another output: another run


def test_missing_names_are_told(cli):
    cli.notebook("m.ipynb", code("g = (i for i in range(3) for _ in range(1)); n = 1; h = [g]"),
                 code("assert n == 2"))
    cli("run", "m.ipynb", "--resume", rc=1)
    assert "not restored: g (generator)" in cli("run", "m.ipynb", "--resume", rc=1).err
    assert "Restored without h[0] (generator)" in str(cli.read("m.out.ipynb")["cells"][1]["outputs"])


@pytest.mark.extended
def test_missing_variables_are_reported_on_later_resumes(cli):
    cli.notebook("m.ipynb", code("g = (i for i in range(3) for _ in range(1)); n = 1; h = g"),
                 code("del h; n = 2"),
                 code("import os; assert os.path.exists('now')"), code("n = 3"), code("next(g)"))
    cli("run", "m.ipynb", "--resume", rc=1)
    (cli.work / "now").touch()
    for behind in 2, 4, 4:
        said = cli("run", "m.ipynb", "--resume", rc=1).err
        assert f"after cell {behind}" in said and said.count("not restored: ") == 1
        assert "not restored: g (generator)" in said and "delete m.out.ipynb" in said
    assert f"saved for {cli.work}/m.out.ipynb" in cli("log", "m.ipynb").err
    (cli.work / "m.out.ipynb").unlink()
    cli("run", "m.ipynb", "--resume")


@pytest.mark.extended
def test_plain_run_after_a_killed_one(cli, whole):
    """Its kernel does not wait for somebody who kept state."""
    p = begin(cli)
    p.kill()
    p.communicate()
    (cli.work / "wait").unlink()
    cli("run", "plain.ipynb")
    assert outputs(cli, "plain.out.ipynb") == whole


@pytest.mark.extended
def test_beside_a_daemon(cli, whole):
    """It holds the store, and keeps the run's state."""
    d = Daemon(python=str(VENV / "bin/python"))
    try:
        d.start()
        cli.env.update(REITOS_DATA=d.data, REITOS_ROOT=str(cli.work))
        (cli.work / "fail").touch()
        cli("run", "long.ipynb", "--resume", rc=1)
        (cli.work / "fail").unlink()
        said = cli("run", "long.ipynb", "--resume").err
        assert "Resuming after cell 3" in said
        assert ran(cli) == [1, 2, 3, 4, 4, 5] and outputs(cli) == whole
    finally:
        d.close()


@pytest.mark.extended
def test_daemon_that_comes_meanwhile(cli, whole):
    """It keeps the state of its kernels once the run has ended."""
    d = Daemon(python=str(VENV / "bin/python"), grace=1)
    d.data = str(cli.data)
    p = begin(cli)
    try:
        d.start()
        early = Notebook(d, "early.ipynb")
        early.run("a = [1]")
        (cli.work / "wait").unlink()
        p.communicate(timeout=DEADLINE)
        assert p.returncode == 0 and outputs(cli) == whole
        wait_until(lambda: "is kept from now on" in d.log)
        wait_until(lambda: "On disk as version" in early.text("%reitos status"))
        early.run("b = a")
        early.calm()  # the status requests have versions too, so their number says nothing
        early.kill(early.pid())
        assert early.text("print(a, b is a)") == "[1] True"
        late = Notebook(d, "late.ipynb")
        late.run("a = 1")
        late.settle(1)
    finally:
        p.kill()
        d.close()
