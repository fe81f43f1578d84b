"""Savepoints inside long cells, and `%reitos continue`, with plain Python."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from daemon import BUILD, VENV
from live_notebook import Notebook
from long_cells import CUES, LongCellNotebook, start_daemon
from waiting import wait_until

# name -> cell. It appends to `done`, and `started` counts how often its first statement ran.
CELLS = {
    "for": """
for i in range(10):
    done.append((i, random.random()))
    save_if(i == 3); kill_if(i == 6)
else:
    done.append("else")
""",
    "long_range": """
for i in range(5000, -7, -3):
    done.append(i)
    save_if(i == 2000); kill_if(i == 200)
assert done == list(range(5000, -7, -3))
for i in range(2 ** 70, 2 ** 70 + 1000):
    pass
done.append(i)
""",
    "one_line": """
for i in range(10): done.append(i); save_if(i == 3); kill_if(i == 6)
""",
    "while": """
i = 0
while (i := i + 1) < 10:
    save_if(i == 3); kill_if(i == 6)
    if i % 2:
        continue
    done.append(i)
""",
    "nested_with_break": """
for epoch in range(4):
    done.append("epoch")
    for i, (a, b) in enumerate(zip("abcde", [1, 2, 3, 4, 5])):
        done.append((epoch, i, a, b))
        save_if((epoch, i) == (1, 1)); kill_if((epoch, i) == (1, 3))
    if epoch == 1:
        break
    done.append("end")
else:
    done.append("else")
""",
    "inside_if_try_with": """
if not started:
    done.append("wrong branch")
else:
    try:
        with Manager() as m:
            for i in {"a": 1, "b": 2, "c": 3}:
                done.append(i)
                save_if(i == "a"); kill_if(i == "b")
            1 / 0
    except ZeroDivisionError:
        done.append("handled")
    finally:
        done.append("finally")
""",
    "list_that_grows": """
work = [1]
for n in work:
    done.append(n)
    work += [n + 1] * (n < 8)
    save_if(n == 3); kill_if(n == 5)
""",
    "rebuilt_iterator": """
for pair in itertools.product(range(3), "ab"):
    done.append(pair)
    save_if(len(done) == 3); kill_if(len(done) == 5)
""",
    "generator_inside_a_loop": """
for epoch in range(4):
    for x in shuffled(4):
        done.append(x)
        kill_if(epoch == 2)
    save_if(epoch == 0)
""",
    "function_under_a_magic": """%%time
def train(n):
    for x in shuffled(n):
        done.append(x)
        save_if(len(done) == 2); kill_if(len(done) == 4)
    return n
done.append(train(6))
""",
    "function_in_a_comprehension": """
def train(n):
    for x in shuffled(n):
        done.append(x)
        save_if(len(done) == 4); kill_if(len(done) == 6)
    return n
done.append([train(n) for n in (2, 5, 3)])
""",
    "time_magic": """%%time
for i in range(6):
    done.append(i)
    save_if(i == 2); kill_if(i == 4)
""",
    "capture_magic": """%%capture
for i in range(6):
    done.append(i)
    save_if(i == 2); kill_if(i == 4)
""",
    "top_level_await": """
for i in range(6):
    await asyncio.sleep(0)
    done.append(i)
    save_if(i == 2); kill_if(i == 4)
""",
}
SETUP = """
import asyncio, itertools, random
random.seed(1)
done, started = [], 0
def shuffled(n):
    yield from random.sample(range(n), n)
class Manager:
    def __enter__(self): done.append("enter")
    def __exit__(self, kind, *_): done.append(kind.__name__)
"""
RESULT = "done, started, random.random()"
LOOP = CELLS["for"]


def after_iteration(count):
    """From Python 3.12, a range iterator does not tell how many items it has yielded."""
    return rf"after (iteration {count}|the iteration with \w+ = {count - 1}) of the loop on line 1"


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="json", python=os.environ.get("REITOS_STATE_PYTHON", VENV / "bin/python"))
    yield started
    started.close()


@pytest.fixture
def nb(daemon, request):
    notebook = LongCellNotebook(daemon, re.sub(r"\W", "-", request.node.name))
    yield notebook
    notebook.close()


@pytest.mark.parametrize("name", CELLS)
def test_continued_cell_equals_an_undisturbed_run(nb, name):
    magic, _, body = CELLS[name].partition("\n")
    cell = f"{magic}\nstarted += 1\n{body}done.append('rest')"
    expected = nb.undisturbed(SETUP, cell, RESULT)
    nb.run(SETUP)
    nb.run_until_killed(cell)
    continued = nb.run("%reitos continue")
    assert "Continuing " in nb.shown(continued) and "Run it again" not in nb.shown(continued)
    assert nb.value(RESULT) == expected
    nb.calm(compared=False)
    assert nb.autosaves() == []


def test_crash_restores_the_state_before_the_cell_and_runs_nothing(nb):
    nb.run(SETUP)
    nb.run_until_killed(LOOP + "len(done)")
    after = nb.run("print(done)")
    assert after.text == "[]\n"
    assert re.search(r"`%reitos continue` to resume it at its savepoint from ([\d-]{10} )?\d\d:\d\d, "
                     + after_iteration(4), nb.shown(after))
    nb.run("unrelated = 1")
    [result] = nb.run("# go on\n%reitos continue\n").of("execute_result")
    assert result["content"]["data"]["text/plain"] == "11"
    assert "Nothing to continue" in nb.text("%reitos continue")


def test_earlier_traceback_does_not_prevent_savepoints(nb):
    nb.run(SETUP + "Manager().__exit__(None)", "error")
    nb.run_until_killed(LOOP)
    nb.run("Manager().__exit__(None)", "error")
    nb.run("%reitos continue")
    assert nb.value("len(done)") == "11"


def test_continuing_without_a_savepoint_is_an_error(nb):
    nb.run_until_killed("kill_if(True)")
    assert "has a savepoint. A cell takes its first after" in nb.run("%reitos continue", "error").text
    traced = "import sys; sys.settrace(lambda *_: None); save_if(True, {0}); sys.settrace(None); {1}"
    nb.run_until_killed(traced.format(1, "kill_if(True, 2)"))
    assert "because a debugger" in (after_crash := nb.run("%reitos continue", "error").text)
    nb.run(traced.format(3, "1 / 0"), "error")
    assert "because a debugger" in nb.run("%reitos continue", "error").text != after_crash
    nb.run("%env REITOS_CONTINUE=if-saved")
    assert "Nothing to continue" in nb.text("%reitos continue")


@pytest.mark.parametrize("stream", ["io.StringIO()", "Tee()", "TextTee()", "sys.stderr"])
@pytest.mark.parametrize("magic", ["%%capture got", ""], ids=["captured", "shown"])
def test_redirected_output_continues(nb, magic, stream):
    setup = """import contextlib, io, sys
got, written = None, []
class Tee:
    def write(self, text): written.append(text)
    def flush(self): pass
class TextTee(Tee, io.TextIOBase): pass"""
    cell = f"""{magic}
print("before")
with contextlib.redirect_stdout({stream}) as stream:
    for i in range(5):
        print(i); display(i); written.append(sys.stdout is stream)
        save_if(i == 1); kill_if(i == 3)
print("after")"""
    result = ("written, getattr(stream, 'getvalue', str)(), "
              "got and (got.stdout, got.stderr, [output.data for output in got.outputs])")
    expected = nb.undisturbed(setup, cell, result)
    nb.run(setup)
    nb.run_until_killed(cell)
    nb.run("%reitos continue")
    assert nb.value(result) == expected


def test_updated_display_is_shown_again(nb):
    nb.run_until_killed("handle = display('', display_id=True)\nfor i in range(5):\n    handle.update(i)\n"
                        "    save_if(i == 1); kill_if(i == 3)")
    continued = nb.run("%reitos continue")
    assert nb.shown(continued).splitlines()[1] == "2" and len(continued.of("update_display_data")) == 2


def test_status_says_that_a_tracer_prevents_savepoints(nb):
    request, release = nb.start_blocked("import sys\nsys.settrace(lambda *_: None)\nsave_if(True)")
    assert "a debugger or coverage tool was tracing it" in wait_until(nb.running, "the status")["detail"]
    release()
    nb.collect(request)


def test_second_crash_continues_at_the_newer_savepoint(nb):
    cell = LOOP.replace("    save_if", "    print(i); save_if(i == 7, 'a'); kill_if(i == 8, 'b')\n    save_if")
    expected = nb.undisturbed(SETUP, cell, RESULT)
    nb.run(SETUP)
    nb.run_until_killed(cell)
    nb.run_until_killed("%reitos continue")
    assert nb.value("done") == "[]"
    assert nb.text("%reitos continue").split() == ["8", "9"]
    assert nb.value(RESULT) == expected


@pytest.mark.parametrize("savepoints", range(1, 6))
def test_each_iteration_runs_once_after_several_savepoints(nb, savepoints):
    nb.run("total = 0")
    nb.run_until_killed("for i in range(50):\n    total += i\n"
                        f"    save_if(i % 5 == 0 and i < {5 * savepoints}, i); kill_if(i == 40)")
    assert re.search(after_iteration(5 * savepoints - 4), nb.shown(nb.run("%reitos continue")))
    assert nb.value("total") == "1225"


def test_changed_module_is_refused_and_nothing_changes(nb):
    module = nb.folder / "training.py"
    source = (f"{CUES}\ndef train(done):\n    for i in range(5):\n        done.append(i)\n"
              "        save_if(i == 1); kill_if(i == 3)\n")
    module.write_text(source)
    nb.run("import training\ndone = []")
    nb.run("def f():\n    try:\n        yield\n    finally:\n        open('cleaned', 'w')")
    nb.run_until_killed("g = f(); next(g); training.train(done)")
    nb.run("later = 1")
    module.write_text(source.replace("for i in range(5)", "if i := 1"))
    assert "no longer has" in nb.run("%reitos continue", "error").text
    assert nb.value("done, later") == "([], 1)"
    nb.run("import gc; gc.collect()")
    assert not (nb.folder / "cleaned").exists()
    module.write_text(source)
    nb.run("%reitos continue")
    assert nb.value("done") == "[0, 1, 2, 3, 4]"


MODULE = f"""{CUES}
def value(i):
    return i
def train(done):
    for i in range(5):
        done.append(value(i))
        save_if(i == 1); kill_if(i == 3)
"""


@pytest.mark.parametrize("changed", [MODULE + "        done.pop()\n", MODULE.replace("return i", "return -i")],
                         ids=["line_added", "other_function"])
def test_changed_modules_takes_no_edit_of_a_running_function(nb, changed):
    (nb.folder / "training.py").write_text(MODULE)
    nb.run_until_killed("import training\ntraining.train([])")
    (nb.folder / "training.py").write_text(changed)
    nb.run("%env REITOS_CONTINUE=changed-modules")
    nb.run("%reitos continue --as-saved", "error" if changed.startswith(MODULE) else "ok")


@pytest.mark.parametrize("load", ["training", "import importlib; importlib.reload(training)"],
                         ids=["restored", "reloaded"])
def test_as_saved_undoes_the_edits_of_a_loaded_module(nb, load):
    module = MODULE.replace("return i", "return i * RATE * Unit.size") + "RATE = 1\nclass Unit: size = 1\n"
    (nb.folder / "training.py").write_text(module)
    nb.run_until_killed("import training\ndone = []\ntraining.train(done)")
    if "reload" in load:
        nb.run("import training")
    edited = module.replace(" = 1", " = 20").replace("return i", "return -i").replace("(i))", "(i + 1))")
    (nb.folder / "training.py").write_text(edited)
    nb.run(f"import training\n{load}")
    nb.run("%reitos continue --as-saved")
    assert nb.value("done") == "[0, 1, 2, 3, 4]"
    assert (nb.folder / "training.py").read_text() == edited


def test_variable_that_cannot_be_loaded_is_refused_and_nothing_changes(nb):
    (nb.folder / "parts.py").write_text("class Part:\n    size = 1")
    nb.run_until_killed("import parts\npart = parts.Part()\nfor i in range(5):\n"
                        "    print(part.size, file=open('log', 'a')); save_if(i == 1); kill_if(i == 3)")
    (nb.folder / "parts.py").unlink()
    nb.run("i = 'later'")
    assert "could not be restored" in nb.run("%reitos continue", "error").text
    assert nb.value("i") == "'later'" and (nb.folder / "log").read_text() == "1\n" * 4


def test_generator_is_saved_between_cells(nb):
    nb.run("seen = []\ndef count():\n    for i in range(9):\n        seen.append(i)\n        yield i")
    nb.run("g = count(); del count")
    for kill in range(2):
        nb.run("x = next(g)")
        nb.run_until_killed(f"kill_if(True, {kill})")
    assert nb.value("next(g), seen") == "(2, [0, 1, 2])"


def test_function_of_a_continued_cell_is_saved_again(nb):
    nb.run_until_killed("""def epoch(n):
    for i in range(4):
        print(n, i, sep="")
        save_if(i == 1, f"save{n}"); kill_if(i == 3, f"kill{n}")
for n in range(2):
    epoch(n)""")
    nb.run_until_killed("%reitos continue")
    assert nb.text("%reitos continue").split() == ["12", "13"]


def test_cell_outside_its_loops_is_not_traced(nb):
    nb.run("""import sys
from reitos.autosave import service
def f():
    for _ in range(2):
        pass
    save_if(True)
    service._active._on_poll(0)
    assert sys.gettrace() is None
f()""")


def test_continued_cell_is_not_stale(nb):
    nb.run(SETUP)
    nb.run_until_killed(LOOP)
    nb.run("%reitos continue")
    cells = [{"id": str(count), "source": source, "execution_count": count}
             for count, source in enumerate([CUES, SETUP, LOOP, "%reitos continue"], 1)]
    [reply] = nb.collect(nb.c.request("reitos_stale_request", {"cells": cells})).of("reitos_stale_reply")
    assert (reply["content"]["stale"], reply["content"]["run"]) == ([], [])


def test_history_is_the_same_as_without_autosaves(nb):
    nb.run("x = 0")
    nb.run("for i in range(5):\n    x += 1\n    save_if(i == 1, 'a'); save_if(i == 3, 'b')")
    nb.calm()
    cell, before = [version for version in nb.log()["versions"] if "autosave" not in version][:2]
    assert (cell["kind"], cell["parent"], cell["version"]) == ("cell", before["version"], before["version"] + 3)
    assert list(nb.log()["branches"]) == ["run-1"]
    assert "0 variables missing" in nb.text("%reitos verify")
    nb.run("%reitos checkout head~1")
    assert nb.value("x") == "0"


def test_autosaves_outside_the_timeline_do_not_survive_pruning(nb):
    nb.run_until_killed("for i in range(12):\n    save_if(1 <= i <= 9, i); kill_if(i == 11)")
    [last, _] = nb.autosaves()
    superseded = f"%reitos verify {last['version'] - 6}"
    nb.run(superseded)
    subprocess.run([BUILD / "reitos", "store", "gc", "--data", nb.d.data], check=True, env=nb.d.env)
    nb.run(superseded, status="error")
    assert re.search(after_iteration(10), nb.shown(nb.run("%reitos continue")))


def test_daemon_restart_between_autosaves(nb):
    nb.run("a, b = [0], [0]")
    request, release = nb.start_blocked("for i in range(3):\n    a[0] += 1\n    save_if(i == 0)\nb[0] = 7")
    wait_until(nb.autosaves, "the autosave")
    nb.d.kill()
    nb.d.start()
    release()
    nb.c = nb.server.connect(nb.kid)
    assert "NOT saved" not in nb.calm()
    nb.run_until_killed("kill_if(True)")
    assert nb.value("a, b") == "([3], [7])"


def test_log_file_is_appended_to(nb):
    nb.run_until_killed("with open('log', 'w') as log:\n    for i in range(5):\n        print(i, file=log)\n"
                        "        save_if(i == 1); kill_if(i == 3)")
    nb.run("%reitos continue")
    assert (nb.folder / "log").read_text().split() == list("01234") and nb.value("log.closed") == "True"


@pytest.mark.parametrize(("loop", "reason"), [
    ("for i in (n for n in range(9) for _ in range(1)):\n    x = i",
     "the iterator of `(n for n in range(9) for _ in range(1))` could not be saved (generator)"),
    ("g = (n for n in range(9) for _ in range(1))\nfor i in range(9):\n    x = next(g)",
     "g could not be saved (generator)"),
    ("import itertools\nfor i, _ in itertools.pairwise(range(9)):\n    x = i",
     "the iterator of `itertools.pairwise(range(9))` could not be saved (itertools.pairwise"),
], ids=["iterator", "variable", "itertools"])
def test_cell_that_cannot_continue_gets_its_variables(nb, loop, reason):
    nb.run_until_killed(loop + "\n    save_if(i == 3); kill_if(i == 6)\nfinished = True")
    assert "`%reitos continue` to restore the variables" in nb.shown(nb.run("pass"))
    assert f"cannot continue by itself because {reason}" in nb.run("%reitos continue", "error").text
    assert nb.value("x, 'finished' in globals(), [n for n in globals() if 'reitos' in n]") == "(3, False, [])"


def test_cell_that_needs_an_earlier_placeholder_cannot_continue(nb):
    nb.run("box = [(n for n in range(9) for _ in range(1))]")
    nb.run_until_killed("for i in range(9):\n    x = next(box[0])\n    save_if(i == 3); kill_if(i == 6)")
    assert re.search(r"box .*\(generator\)", nb.run("%reitos continue", "error").text)


def test_savepoint_waits_for_a_point_without_open_resources(nb):
    """As with a metric that holds a file between add_batch() and compute()."""
    nb.run("import logging, socket\nmetric, done = logging.Filter(), []")
    nb.run_until_killed("""for epoch in range(4):
    metric.name = socket.socket()
    for i in range(3):
        metric.name.fileno()
        save_if((epoch, i) == (1, 0)); kill_if(epoch == 2)
    metric.name = metric.name.close()
    done.append(epoch)""")
    assert "Continuing at the end of epoch 1 (" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("done") == "[0, 1, 2, 3]"


def test_loop_is_saved_once_its_obstacle_has_passed(nb):
    nb.run_until_killed("import socket\nheld = socket.socket()\nfor i in range(9):\n    held = i < 3 and held\n"
                        "    save_if(i in (1, 4), i); kill_if(i == 6)")
    assert re.search(after_iteration(5).replace("line 1", "line 3"), nb.shown(nb.run("%reitos continue")))


@pytest.mark.parametrize("setup, outside", [
    ("from contextvars import ContextVar; mode = ContextVar('mode')", None),
    ("from scopes import mode", None), ("from scopes import mode; mode.set('before');", "before")])
def test_context_variables_are_reset_after_continuing(daemon, nb, setup, outside):
    Path(daemon.env["PYTHONPATH"], "scopes.py").write_text(
        "import contextvars; mode = contextvars.ContextVar('mode')")
    nb.run("import importlib; importlib.invalidate_caches()\n" + setup)
    nb.run_until_killed("""seen = []
def work():
    inner = mode.set(seen)
    for i in range(6):
        mode.get().append(i)
        save_if(i in (1, 3), i); kill_if(i in (2, 4), -i)
    mode.reset(inner)
outer = mode.set('outer')
work()
seen.append(mode.get())
mode.reset(outer)""")
    nb.run_until_killed("%reitos continue")
    nb.run("%reitos continue")
    nb.calm()
    nb.kill(nb.pid())
    assert nb.value("seen, mode.get(None)") == repr(([*range(6), "outer"], outside))
    assert "already been used" in nb.run("mode.reset(outer)", "error").reply["evalue"]


def test_variable_that_the_savepoint_lacks_is_not_deleted(nb):
    nb.run("g = [7]")
    nb.run_until_killed("g = (n for n in range(9) for _ in range(1))\nfor i in range(9):\n    x = next(g)\n"
                        "    save_if(i == 3); kill_if(i == 6)")
    assert "left as before: g" in nb.run("%reitos continue", "error").text
    assert nb.value("x, g") == "(3, [7])"


def test_excluded_variable_does_not_reach_the_disk_through_its_loop(nb):
    nb.run("%reitos exclude secret\nsecret = ['x' * 40 + str(i) for i in range(5)]")
    nb.run_until_killed("for i, _ in enumerate(secret):\n    save_if(i == 1); kill_if(i == 3)")
    [autosave] = nb.autosaves()
    assert autosave["autosave"]["obstacle"] == "secret is excluded from saving"
    assert "running_cell" not in nb.saved_names(autosave["version"])


def test_savepoint_of_an_earlier_run_needs_its_number(nb):
    nb.run(SETUP)
    nb.run_until_killed(LOOP)
    [autosave] = nb.autosaves()
    nb.run("pass")  # a restart that arrives during the recovery joins it
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart").raise_for_status()
    nb.run("other_work = 1")
    refusal = nb.run("%reitos continue", status="error").text
    assert f"%reitos continue {autosave['version']}" in refusal
    assert "not an automatic savepoint" in nb.run("%reitos continue 1", status="error").text
    assert "contains only" in nb.run(f"y = 1\n%reitos continue {autosave['version']}", status="error").text
    nb.run(f"%reitos continue {autosave['version']}")
    assert nb.value("len(done)") == "11"


def test_resource_request_is_repeated(nb):
    nb.run(SETUP)
    nb.run_until_killed("%%reitos cpu=1" + LOOP + "import reitos; cores = len(reitos.lent()['cores'])")
    assert "%%reitos cpu=1\n%reitos continue" in nb.run("%reitos continue", status="error").text
    nb.run("%%reitos cpu=1\n%reitos continue")
    assert nb.value("len(done), cores") == "(11, 1)"


def test_interrupt_during_an_autosave_stops_the_cell(nb):
    (nb.folder / "slow.py").write_text("import os, signal\nclass Interrupting:\n    def __reduce__(self):\n"
                                       "        if os.path.exists('cue-save') and not os.path.exists('sent'):\n"
                                       "            open('sent', 'w').close()\n"
                                       "            signal.raise_signal(signal.SIGINT)\n"
                                       "        return Interrupting, ()")
    result = nb.run("import slow\nv = slow.Interrupting()\nfor i in range(9):\n    save_if(i == 2)", "error")
    assert result.of("error")[0]["content"]["ename"] == "KeyboardInterrupt" and nb.value("i") == "2"


def test_instrumented_code_behaves_like_plain_code(nb):
    nb.run("def g():\n    try:\n        yield 1\n    finally:\n        order.append('closed')\norder = []")
    nb.run("for x in g():\n    break\norder.append('after')\nfor i in range(2):\n    %reset -f in\n"
           "%timeit -n1 -r1 for _ in range(2): pass")
    assert nb.value("order") == "['closed', 'after']"
    [error] = nb.run("x = 1\nfor y in x:\n    pass", status="error").of("error")
    traceback = "\n".join(error["content"]["traceback"])
    assert error["content"]["evalue"] == "'int' object is not iterable"
    assert re.search("line 2|----> 2", traceback) and "reitos" not in traceback  # IPython 7.34 has the arrow


@pytest.mark.parametrize("interval", [1, 0])
def test_interval_option(daemon_factory, interval):
    nb = Notebook(daemon_factory(autosave_interval=interval))
    nb.run("from reitos.kernel import current")
    assert float(nb.text("print(current.keeper.autosave.interval)")) == interval
    if interval:
        nb.c.execute_async("import time\nwhile True:\n    time.sleep(0.01)")
        wait_until(lambda: nb.log().get("autosaves"), "an autosave by the timer")
