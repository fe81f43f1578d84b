"""The command line as people and scripts use it."""

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import nbformat
import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import REPO, Cli, code, markdown, text_of
from waiting import DEADLINE, UNTIL_INTERRUPTED, wait_until


@pytest.fixture
def cli():
    c = Cli()
    c.env["REITOS_PRELOAD"] = ""
    yield c
    c.close()


def kernel_of(cli):
    """The id of the one kernel, once it is busy with a cell."""
    def busy():
        rows = cli.json("ps")
        return rows[0]["id"] if len(rows) == 1 and rows[0]["state"] == "busy" else None
    return wait_until(busy)


# --- running notebooks ---------------------------------------------------------------------------


def test_run_whole_notebook(cli):
    source = cli.notebook("a.ipynb", markdown("# Title"), code("x = 20\nprint('hello')"),
                          code(["import os\n", "(x + 1) * 2"]), code("   \n"),
                          code("from IPython.display import display, HTML\ndisplay(HTML('<b>'))"),
                          minor=2)
    before = source.read_bytes()
    p = cli("run", "a.ipynb")
    assert source.read_bytes() == before
    nb = nbformat.read(cli.work / "a.out.ipynb", as_version=nbformat.NO_CONVERT)
    nbformat.validate(nb)
    assert (nb.nbformat, nb.nbformat_minor) == (4, 5)
    assert len({c.id for c in nb.cells}) == 5
    assert [c.get("execution_count") for c in nb.cells] == [None, 1, 2, None, 3]
    assert text_of(nb.cells[1]) == "hello\n"
    assert text_of(nb.cells[2]) == "42"
    assert nb.cells[4].outputs[0].data["text/html"] == "<b>"
    assert nb.metadata.language_info.name == "python"
    assert len(re.findall(r"^\[\d/3\] +\d+\.\d s  ", p.err, re.MULTILINE)) == 3
    wait_until(lambda: not cli.processes())  # kernel, zygote and shim are gone


def test_parameters(cli):
    cli.notebook("p.ipynb", code("import json"), code("lr = 1\nname = 'a'", tags=["parameters"]),
                 code("print(repr([lr, name, layers, flag, none, text]))"))
    cli("run", "p.ipynb", "-o", "done/../q.ipynb", "-p", "lr=0.5", "-p", "name=it's",
        "-p", "layers=[64, null]", "-p", "flag=true", "-p", "none=None", "-p", 'text="1"',
        rc=1)  # the folder does not exist
    cli("run", "p.ipynb", "-o", "q.ipynb", "-p", "lr=0.1", "-p", "lr=0.5", "-p", "name=it's",
        "-p", "layers=[64, null]", "-p", "flag=true", "-p", "none=None", "-p", 'text="1"')
    nb = cli.read("q.ipynb")
    assert nb["cells"][2]["metadata"]["tags"] == ["injected-parameters"]
    assert text_of(nb["cells"][3]) == "[0.5, \"it's\", [64, None], True, None, '1']\n"


def test_error_ends_the_run(cli):
    cli.notebook("e.ipynb", code("print(1)"), code("def f():\n    1 / 0\nf()"),
                 code("print(3)", outputs=[{"output_type": "stream", "name": "stdout",
                                            "text": "old"}]))
    p = cli("run", "e.ipynb", rc=1)
    assert "Cell 2 raised ZeroDivisionError" in p.err
    assert "division by zero" in p.err and "\033" not in p.err
    cells = cli.read("e.out.ipynb")["cells"]
    assert cells[1]["outputs"][0]["ename"] == "ZeroDivisionError"
    assert text_of(cells[2]) == "old" and cells[2]["execution_count"] is None
    cli("run", "e.ipynb", "--allow-errors")
    assert text_of(cli.read("e.out.ipynb")["cells"][2]) == "3\n"


def test_tolerated_error(cli):
    cli.notebook("t.ipynb", code("1 / 0", tags=["raises-exception"]), code("print('on')"))
    cli("run", "t.ipynb")
    assert text_of(cli.read("t.out.ipynb")["cells"][1]) == "on\n"


def test_needs_of_cells(cli):
    """From the first line, or from a cell's metadata as JupyterLab sends it; no daemon is there."""
    ask = "import os; print(len(os.sched_getaffinity(0)))"
    says = [{"metadata": {"reitos": {"need": need}}} for need in ("cpu=1", {"cpu": 1})]
    first = code("%%reitos cpu=1\n" + ask)
    cli.notebook("needs.ipynb", first, code(ask, **says[0]), code(ask), code(ask, **says[1]))
    p = cli("run", "needs.ipynb", rc=1)
    cells = cli.read("needs.out.ipynb")["cells"]
    assert [text_of(c) for c in cells[:3]] == ["1\n", "1\n", f"{len(os.sched_getaffinity(0))}\n"]
    assert "reitos.need in the cell's metadata: must be a string" in text_of(cells[3]) + p.err


def test_timeout(cli):
    cli.notebook("s.ipynb", code(f"print('a', flush=True)\n{UNTIL_INTERRUPTED}"), code("2"))
    p = cli("run", "s.ipynb", "--timeout", "1", rc=1)
    assert "--timeout 1 s" in p.err
    cells = cli.read("s.out.ipynb")["cells"]
    assert text_of(cells[0]).startswith("a\n") and "KeyboardInterrupt" in text_of(cells[0])
    assert cells[1]["outputs"] == []


@pytest.mark.extended
def test_timeout_of_a_cell_that_ignores_interrupts(cli):
    cli.notebook("s.ipynb", code("print('a', flush=True)\nimport time\nwhile True:\n    try:\n"
                                 "        time.sleep(3600)\n    except KeyboardInterrupt:\n"
                                 "        pass"))
    p = cli("run", "s.ipynb", "--timeout", "5", rc=1)  # the loop must have started by then
    assert "killed" in p.err
    assert text_of(cli.read("s.out.ipynb")["cells"][0]) == "a\n"
    wait_until(lambda: not cli.processes())


def test_interrupt(cli):
    cli.notebook("s.ipynb", code(f"print('a', flush=True)\n{UNTIL_INTERRUPTED}"))
    p = cli.start("run", "s.ipynb")
    kid = kernel_of(cli)
    wait_until(lambda: cli("log", kid, "--outputs").out.endswith("\na\n"))
    p.send_signal(signal.SIGINT)
    p.communicate(timeout=DEADLINE)
    assert p.returncode == 130
    assert "KeyboardInterrupt" in text_of(cli.read("s.out.ipynb")["cells"][0])
    wait_until(lambda: not cli.processes())


def test_terminated(cli):
    cli.notebook("s.ipynb", code("import time\ntime.sleep(3600)"))
    p = cli.start("run", "s.ipynb")
    kernel_of(cli)
    p.terminate()
    p.communicate(timeout=DEADLINE)
    assert p.returncode == 143


def test_kernel_death(cli):
    cli.notebook("d.ipynb", code("print('a', flush=True)\nimport time\ntime.sleep(3600)"), code("2"))
    for options in [], ["--allow-errors"]:
        p = cli.start("run", "d.ipynb", "--log-output", *options)
        assert "a\n" in p.stderr  # reads up to that line
        os.kill(cli.json("ps")[0]["pid"], signal.SIGKILL)
        err = p.communicate(timeout=DEADLINE)[1]
        assert p.returncode == 1 and "died" in err and "SIGKILL" in err
        cells = cli.read("d.out.ipynb")["cells"]
        assert text_of(cells[0]).startswith("a\n")
        assert cells[1]["execution_count"] is None


def test_killed_in_the_middle(cli):
    """What was done before kill -9 is in the file, and the kernel ends by itself."""
    cli.notebook("k.ipynb", code("print('first')"), code("import time\nfor i in range(600):\n"
                                                         "    print(i)\n    time.sleep(0.1)"))
    p = cli.start("run", "k.ipynb")
    out = cli.work / "k.out.ipynb"
    # saved in mid-cell, too
    wait_until(lambda: out.exists() and "\n" in text_of(cli.read("k.out.ipynb")["cells"][1]))
    p.kill()
    p.communicate()
    nb = nbformat.read(out, as_version=4)
    nbformat.validate(nb)
    assert text_of(nb.cells[0]) == "first\n"
    assert text_of(nb.cells[1]).startswith("0\n1\n")
    assert not [f for f in os.listdir(cli.work) if f not in ("k.ipynb", "k.out.ipynb")]
    wait_until(lambda: not cli.processes())


def test_display_of_an_earlier_cell_is_updated(cli):
    cli.notebook("u.ipynb", code("h = display('old', display_id='d')"),
                 code("from IPython.display import update_display\n"
                      "update_display('new', display_id='d')"))
    cli("run", "u.ipynb")
    assert text_of(cli.read("u.out.ipynb")["cells"][0]) == "'new'"


def test_widgets_are_shown_without_a_kernel(cli):
    """Their state is in the notebook, as other clients leave it there."""
    cli.notebook("w.ipynb", code("import ipywidgets as w\nfrom IPython.display import display\n"
                                 "slider = w.IntSlider(value=3, description='n')\n"
                                 "gone = w.Text('x'); picture = w.Image(value=b'\\x89PNG')\n"
                                 "slider"),
                 code("slider.value = 42\ngone.close()\npicture"))
    cli("run", "w.ipynb")
    nb = nbformat.read(cli.work / "w.out.ipynb", as_version=nbformat.NO_CONVERT)
    nbformat.validate(nb)
    kept = nb.metadata.widgets["application/vnd.jupyter.widget-state+json"]
    assert (kept.version_major, kept.version_minor) == (2, 0)
    shown = [c.outputs[0].data["application/vnd.jupyter.widget-view+json"].model_id
             for c in nb.cells]
    slider, picture = (kept.state[model] for model in shown)
    assert slider.model_name == "IntSliderModel"
    assert slider.model_module == "@jupyter-widgets/controls"
    assert (slider.state.value, slider.state.description) == (42, "n")
    assert slider.state.layout.removeprefix("IPY_MODEL_") in kept.state
    assert picture.buffers == [{"path": ["value"], "encoding": "base64", "data": "iVBORw=="}]
    assert "TextModel" not in {m.model_name for m in kept.state.values()}


def test_output_widget_captures(cli):
    """What is said within an Output widget is the widget's, also to the kernel, and not the cell's."""
    cli.notebook("o.ipynb",
                 code("import ipywidgets as w\nout = w.Output()\nprint('before')\n"
                      "with out:\n    print('inside')\n    print('too')\n    display('shown')\n"
                      "print('after')"),
                 code("with out:\n    1 / 0"), code("len(out.outputs)"),
                 code("other = w.Output()\nwith other:\n    print('old')\n"
                      "    other.clear_output(wait=True)\n    print('new')\n"
                      "out.outputs = out.outputs[:1]\nout.append_stdout('more')"))
    cli("run", "o.ipynb")
    nb = nbformat.read(cli.work / "o.out.ipynb", as_version=nbformat.NO_CONVERT)
    nbformat.validate(nb)
    assert [text_of(c) for c in nb.cells] == ["before\nafter\n", "", "3", ""]
    kept = nb.metadata.widgets["application/vnd.jupyter.widget-state+json"].state.values()
    other, first = sorted((m.state.outputs for m in kept if m.model_name == "OutputModel"), key=len)
    assert [(o.output_type, o.text) for o in first] == [("stream", "inside\ntoo\n"),
                                                        ("stream", "more")]
    assert [o.text for o in other] == ["new\n"]


def test_progress_bar_and_large_output(cli):
    cli.notebook("l.ipynb", code("for i in range(50):\n    print(i, end='\\r', flush=True)\n"
                                 "print()"), code("print('x' * 10_000_000)"))
    cli("run", "l.ipynb")
    cells = cli.read("l.out.ipynb")["cells"]
    assert text_of(cells[0]).strip() == "49"
    assert len(text_of(cells[1])) == 10_000_001


def test_folder_environment_and_input(cli):
    (cli.work / "sub").mkdir()
    cli.notebook("sub/n.ipynb", code("import os\nprint(os.getcwd(), os.environ['MARK'])"),
                 code("input()", tags=["raises-exception"]))
    cli.env["MARK"] = "mark"
    cli("run", "sub/n.ipynb", "-o", "n.ipynb")
    cells = cli.read("n.ipynb")["cells"]
    assert text_of(cells[0]) == f"{(cli.work / 'sub').resolve()} mark\n"
    assert cells[1]["outputs"][0]["ename"] == "StdinNotImplementedError"


def test_file_mode_and_empty_notebook(cli):
    cli.notebook("m.ipynb")
    out = cli.work / "m.out.ipynb"
    out.write_text("")
    out.chmod(0o640)
    cli("run", "m.ipynb")
    assert out.stat().st_mode & 0o777 == 0o640
    assert cli.read("m.out.ipynb")["cells"] == []


@pytest.mark.parametrize("content, says", [
    ("{", "line 2"), ("[]", ""), ('{"nbformat": 1, "cells": []}', "nbformat"), ("", ""),
    ('{"nbformat": 4, "metadata": {}}', "cells"),
])
def test_bad_notebooks(cli, content, says):
    (cli.work / "bad.ipynb").write_text(content + "\n")
    p = cli("run", "bad.ipynb", rc=2)
    assert p.err.startswith("reitos run: bad.ipynb: ") and says in p.err
    assert p.err.count("\n") == 1
    assert not (cli.work / "bad.out.ipynb").exists()


def test_wrong_use(cli):
    cli.notebook("a.ipynb", code("1"), kernelspec={"name": "nowhere", "display_name": "N"})
    for args, says in [
        (["run"], "needs NOTEBOOK"), (["run", "no.ipynb"], "No such file"),
        (["run", "a.ipynb"], "--kernel NAME"), (["run", "a.ipynb", "--kernel", "nope"], "nope"),
        (["run", "a.ipynb", "-p", "1=2"], "-p 1=2"), (["run", "a.ipynb", "--timeout", "x"], "x"),
        (["rum"], "did you mean run?"), (["run", "--paran", "x=1"], "did you mean --param?"),
        (["checkout", "a.ipynb"], "in a cell: %reitos checkout"),
        (["kill"], "--all"), (["ps", "-o", "xml"], "json|table"), (["--dat", "x"], "--data"),
    ]:
        p = cli(*args, rc=2)
        assert says in p.err and p.err.count("\n") == 1, p.err
    cli.env["REITOS_GRACE"] = "soon"
    assert "REITOS_GRACE" in cli("ps", rc=2).err


# --- looking after kernels -----------------------------------------------------------------------


def test_ps_log_kill(cli):
    cli.notebook("s.ipynb", code("print('one\\rtwo')"), code("print('live', flush=True)\n"
                                                              "import time\ntime.sleep(3600)"))
    assert cli.json("ps") == []
    p = cli.start("run", "s.ipynb")
    kid = kernel_of(cli)
    wait_until(lambda: cli("log", kid, "--outputs").out.endswith("live\n"))
    (row,) = cli.json("ps")
    assert row["path"] == str((cli.work / "s.ipynb").resolve())
    assert row["name"] == "python3" and row["pid"] > 0 and row["memory_mib"] > 1
    assert kid[:8] in cli("ps").out
    messages = [json.loads(line) for line in cli("log", kid[:6], "--messages", "-o", "json").out.splitlines()]
    assert [m["seq"] for m in messages] == sorted(m["seq"] for m in messages)
    assert {"execute_request", "execute_input", "stream"} <= {m["msg_type"] for m in messages}
    assert len(cli("log", kid, "--messages", "-n", "3").out.splitlines()) == 3
    assert "need a kernel ID" in cli("log", "a.ipynb", "--outputs", rc=2).err
    text = cli("log", kid, "--outputs").out
    assert "In [1]: print('one\\rtwo')\ntwo\n" in text and text.endswith("live\n")
    assert "In [1]" not in cli("log", kid, "--outputs", "-n", "1").out
    follow = cli.start("log", kid, "--outputs", "--follow")
    assert "live\n" in follow.stdout  # reads up to that line
    assert cli("kill", kid[:7]).out == kid + "\n"
    assert p.wait(timeout=DEADLINE) == 1
    assert "stopped by another client" in p.stderr.read()
    follow.communicate(timeout=DEADLINE)
    cli("log", kid, "--messages", rc=1)
    cli("kill", "abc", rc=1)


def test_kill_all(cli):
    cli.notebook("s.ipynb", code("import time\ntime.sleep(3600)"))
    runs = [cli.start("run", "s.ipynb", "-o", f"{i}.ipynb") for i in range(2)]
    wait_until(lambda: len(cli.json("ps")) == 2)
    assert len(cli("kill", "--all", "--now").out.splitlines()) == 2
    assert [p.wait(timeout=DEADLINE) for p in runs] == [1, 1]


def test_status_without_daemon(cli):
    p = cli("status", rc=3)
    assert "reitos up" in p.err and "not running" in p.out
    (cli.data / "run").mkdir(parents=True, exist_ok=True)
    (cli.data / "run/reitosd.json").write_text(json.dumps(
        {"url": "http://127.0.0.1:9/", "token": "hidden", "pid": 1, "started": "x"}))
    assert "daemon    not responding" in cli("status", rc=3).out
    p = cli("status", "-o", "json", rc=3)
    assert json.loads(p.out)["status"] is None and "hidden" not in p.out + p.err


@pytest.mark.parametrize("listen", ["127.0.0.1:0", "unix", "tls"])
def test_up_and_status(cli, listen):
    more = []
    if listen == "unix":
        listen = f"unix:{cli.home}/d.sock"
    elif listen == "tls":
        listen, cert, key = "0.0.0.0:0", cli.home / "cert.pem", cli.home / "key.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj",
                        "/CN=example.org", "-keyout", key, "-out", cert], check=True,
                       capture_output=True)
        more = ["--tls-cert", cert, "--tls-key", key]
    p = cli.start("up", "--listen", listen, "--root", cli.work, "--base-url", "/b/", *more)
    try:
        wait_until(lambda: (cli.data / "run/reitosd.json").exists())
        status = cli.json("status")
        assert status["status"]["kernels"] == 0 and "token" not in status["daemon"]
        # a second daemon is refused and leaves the first one's address in place
        url = status["daemon"]["url"]
        said = cli("up", "--listen", "127.0.0.1:0", rc=2).err
        assert "another reitosd" in said and f"serves {url};" in said
        said = cli("up", "--listen", "127.0.0.1:0", rc=2, env=cli.env | {"SLURM_JOB_ID": "2"}).err
        assert f"export REITOS_DATA={cli.data}-2" in said
        token = json.loads((cli.data / "run/reitosd.json").read_text())["token"]
        assert cli("status", "--url").out == f"{url}lab" + f"?token={token}" * bool(token) + "\n"
        if listen == "127.0.0.1:0":
            taken = url.split("/")[2]
            said = cli("up", "--listen", taken, "--data", cli.home / "other", rc=2).err
            assert "port is in use" in said and "REITOS_LISTEN=" in said
        assert "daemon " in cli("status").out
    finally:
        p.terminate()
        p.communicate(timeout=DEADLINE)
    assert p.returncode == 0
    cli("status", rc=3)


def test_malformed_address(cli):
    assert "neither ADDR:PORT nor unix:PATH" in cli("up", "--listen", "here", rc=2).err


# --- texts ---------------------------------------------------------------------------------------


def test_help_of_negated_options_starts_with_a_verb(cli):
    verbs = set(re.findall(r"^  --no-\S+ +do not (\w+)", cli("up", "--help").out, re.M))
    assert verbs == {"enable", "fork", "let", "move", "put", "save", "serve", "start"}


def test_help_opens_with_the_common_commands(cli):
    _, common, example, *_ = cli("--help").out.split("\n\n")
    assert re.findall(r"^  reitos (\w+)", common, re.M) == ["kernelspec", "run", "doctor"]
    assert "$ reitos run train.py --resume" in example


def test_help_and_manual_list_the_same_exit_codes(cli):
    in_help = " ".join(cli("--help").out.partition("Exit codes:")[2].split())
    in_manual = (REPO / "docs/reference/cli.md").read_text().partition("## Exit status")[2]
    statuses = " ".join(re.findall(r"^\| ([\d, ]+) \|", in_manual, re.M))
    expected = ["0", "1", "2", "3", "75", "130", "143"]
    assert re.findall(r"\d+", in_help) == re.findall(r"\d+", statuses) == expected
    assert "needs an answer" in in_help and "needs an answer" in in_manual


def test_help_man_completion(cli):
    for args in ["help"], ["--help"], ["help", "run"], ["run", "--help"], ["ps", "-h"]:
        p = cli(*args)
        assert "Usage: reitos" in p.out and p.err == ""
        assert max(map(len, p.out.splitlines())) <= 100
    assert "Usage" in cli(rc=2).err
    assert cli("version").out == cli("--version").out
    assert cli.json("version")["version"]
    man = cli("--man").out
    assert man.startswith(".TH REITOS 1") and "\\-\\-allow\\-errors" in man
    if os.path.exists("/usr/bin/groff"):
        p = subprocess.run(["groff", "-man", "-Tutf8", "-ww"], input=man, capture_output=True,
                           text=True, check=True, env=cli.env)
        assert "--allow-errors" in p.stdout and p.stderr == ""
    script = cli("completion", "bash").out + (
        "\nCOMP_WORDS=(reitos ru); COMP_CWORD=1; _reitos; echo ${COMPREPLY[@]}"
        "\nCOMP_WORDS=(reitos run --al); COMP_CWORD=2; _reitos; echo ${COMPREPLY[@]}"
        "\nCOMP_WORDS=(reitos ps -o ''); COMP_CWORD=3; _reitos; echo ${COMPREPLY[@]}"
        "\nCOMP_WORDS=(reitosd --no-z); COMP_CWORD=1; _reitosd; echo ${COMPREPLY[@]}\n")
    out = subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=True)
    assert out.stdout.split("\n")[:4] == ["run runs", "--allow-errors", "json table", "--no-zygote"]
    cli("completion", "fish", rc=2)


def test_allow_errors_covers_usage_errors(cli):
    cli.notebook("a.ipynb", code("%nosuch"), code("print('after')"))
    assert "UsageError" in cli("run", "a.ipynb", "out.ipynb", rc=1).err
    cli("run", "a.ipynb", "out.ipynb", "--allow-errors")
    assert text_of(cli.read("out.ipynb")["cells"][-1]) == "after\n"
