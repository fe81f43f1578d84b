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


KILLED = LOOP.replace("STOP", "kill_if(True)")


def printed(cli, index):
    outputs = cli.read("a.out.ipynb")["cells"][index]["outputs"]
    return "".join("".join(output.get("text", "")) for output in outputs).split()


def resume(cli, *sources, word="", rc=0, options=()):
    cli.notebook("a.ipynb", *map(code, sources))
    return cli("run", "a.ipynb", "--resume", *options, rc=rc, env={**cli.env, "REITOS_CONTINUE": word}).err


def test_comments_and_later_lines_change_freely(cli):
    loop = "import reitos; reitos.savepoint()\n" + LOOP.replace("STOP", "pass")
    resume(cli, SETUP, loop.replace("', total", "', totl"), rc=1)
    assert "Resuming inside cell 2" in resume(cli, SETUP, "# Sums.\n" + loop)
    assert printed(cli, 1)[-7:] == [*"34567", "total", "28"] and printed(cli, 1).count("0") == 1
    assert "Resuming after cell 2" in resume(cli, SETUP, "# Sums.\n" + loop)
    assert "Resuming after cell 1" in resume(cli, SETUP, loop.replace("+= i", "+= 1"))


@pytest.mark.parametrize(("word", "total"), [("changed-code", "53"), ("start-again", "56")])
def test_an_edit_to_code_that_has_run_needs_an_option(cli, word, total):
    resume(cli, SETUP, KILLED, rc=1)
    edited = KILLED.replace("+= i", "+= 2 * i")
    refusal = resume(cli, SETUP, edited, "total", rc=2, options=["--allow-errors"])
    assert "--apply" in refusal
    resume(cli, SETUP, edited, word=word)
    assert printed(cli, 1)[-2:] == ["total", total] and "UsageError:" not in printed(cli, 1)


def test_a_refused_edit_offers_to_continue_as_saved(cli):
    resume(cli, SETUP, KILLED, rc=1)
    edited = "import missing_package\n" + KILLED
    assert "add --as-saved" in resume(cli, SETUP, edited, rc=1)
    resume(cli, SETUP, edited, options=["--as-saved"])
    assert printed(cli, 1)[-2:] == ["total", "28"]


def test_a_cell_without_the_saved_place_starts_again(cli):
    resume(cli, SETUP, KILLED, rc=1)
    said = resume(cli, SETUP, "total += sum(range(5))\nprint(total)")
    assert "no longer has. It starts again." in said and "Resuming after cell 1" in said
    assert printed(cli, 1) == ["10"] and cli.read("a.out.ipynb")["cells"][1]["execution_count"] == 2


HELPER = "def term(i):\n    return i\nclass Scale:\n    def of(self, i):\n        return i"
USES_HELPER = KILLED.replace("+= i", "+= scale.of(term(i))").replace(
    "    if i == 4", "    save_if(i == 5, 'later')\n    kill_if(i == 6, 'second')\n    if i == 4")


def test_a_corrected_helper_reaches_the_running_loop(cli):
    def cells(helper):
        return SETUP, helper, "scale = Scale()", USES_HELPER, "kill_if(True, 'last')\nprint(term(1), total)"

    resume(cli, *cells(HELPER), rc=1)
    both = HELPER.replace("return i", "return 10 * i")
    assert "inside cell 4" in resume(cli, *cells(both), word="changed-code", rc=1)
    method = HELPER.replace("        return i", "        return 10 * i")
    assert "inside cell 4" in resume(cli, *cells(method), word="changed-code", rc=1)
    assert "after cell 4" in resume(cli, *cells(method))
    assert printed(cli, 4) == ["1", str(3 + 100 * 12 + 10 * 13)]


def test_an_earlier_edit_discards_no_progress_unasked(cli):
    resume(cli, SETUP, HELPER, "scale = Scale()", USES_HELPER, rc=1)
    (cli.work / "cue-second").touch()
    edited = HELPER.replace("return i", "return 10 * i", 1)
    cells = SETUP, edited, "scale = Scale()", USES_HELPER
    before = cli.read("a.out.ipynb")
    assert "would discard" in resume(cli, *cells, rc=2) and cli.read("a.out.ipynb") == before
    assert "after cell 1" in resume(cli, *cells, word="start-again")
    assert printed(cli, 3)[-1] == "280"
