"""`reitos run --resume` continues a long cell at its last autosave."""

import json

import pytest
from cli import Cli, code, text_of
from long_cells import CUES, install_cues
from waiting import DEADLINE

SETUP = f"{CUES}\nimport os, signal\ntotal = 0\n"
LOOP = """for i in range(8):
    total += i
    print(i, flush=True)
    save_if(i == 2)
    if i == 4 and not os.path.exists('again'):
        STOP
print('total', total)"""
STOPS = {"kernel_killed": ("kill_if(True)", 1),
         "job_terminated": ("os.kill(int(open('runner').read()), signal.SIGTERM); signal.pause()", 143)}


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
    yield made
    made.close()


def run_until_stopped(cli, exit_code):
    runner = cli.start("run", "a.ipynb", "--resume")
    (cli.work / "runner").write_text(str(runner.pid))
    assert (runner.communicate(timeout=DEADLINE), runner.returncode)[1] == exit_code
    (cli.work / "again").touch()


@pytest.mark.parametrize(("stop", "first_cell"), [("kernel_killed", False), ("job_terminated", True)])
def test_run_continues_inside_the_cell(cli, stop, first_cell):
    statement, exit_code = STOPS[stop]
    loop = LOOP.replace("STOP", statement)
    sources = [SETUP + loop] if first_cell else [SETUP, loop]
    cli.notebook("a.ipynb", *map(code, sources), code("print(total + 1)"))
    run_until_stopped(cli, exit_code)
    assert f"Resuming inside cell {2 - first_cell}" in cli("run", "a.ipynb", "--resume").err
    *_, long_cell, last = cli.read("a.out.ipynb")["cells"]
    streams = "".join("".join(output.get("text", "")) for output in long_cell["outputs"])
    assert streams.split()[:3] == list("012") and streams.split()[-7:] == [*"34567", "total", "28"]
    assert streams.count("2\n") == 1
    assert "error" not in [output["output_type"] for output in long_cell["outputs"]]
    assert (text_of(last), last["execution_count"]) == ("29\n", 3 - first_cell)
    assert not json.loads(cli("log", "a.out.ipynb", "-o", "json").out)["autosaves"]
    assert f"after cell {3 - first_cell}" in cli("run", "a.ipynb", "--resume").err


RUNNER, SHIM, KERNEL = "int(open('runner').read())", "os.getppid()", "os.getpid()"


@pytest.mark.parametrize(("pids", "exit_code"), [([RUNNER], 143), ([RUNNER, SHIM, KERNEL], 143), ([SHIM], 1)],
                         ids=["runner", "whole_job", "shim"])
def test_sigterm_takes_a_savepoint(cli, pids, exit_code):
    """A batch scheduler signals every process of the job, in no particular order."""
    loop = f"""for i in itertools.count():
    seen.append(i)
    if os.path.exists('again'):
        break
    if i == 3:
        os.system('kill ' + ' '.join(map(str, [{', '.join(pids)}])))
    time.sleep(0.01)
print(i > 3, seen == list(range(i + 1)))"""
    cli.notebook("a.ipynb", code("import itertools, os, signal, time; seen = []"), code(loop))
    run_until_stopped(cli, exit_code)
    assert "Resuming inside cell 2" in cli("run", "a.ipynb", "--resume").err
    outputs = cli.read("a.out.ipynb")["cells"][1]["outputs"]
    assert "".join(outputs[-1]["text"]) == "True True\n"


def test_edited_cell_starts_again(cli):
    loop = LOOP.replace("STOP", "kill_if(True)")
    cli.notebook("a.ipynb", code(SETUP), code(loop))
    run_until_stopped(cli, 1)
    cli.notebook("a.ipynb", code(SETUP), code(loop.replace("+= i", "+= 2 * i")))
    assert "Resuming after cell 1" in cli("run", "a.ipynb", "--resume").err
    assert text_of(cli.read("a.out.ipynb")["cells"][1]).split() == [*"01234567", "total", "56"]
