"""`%reitos continue` runs corrected code, or refuses and changes nothing."""

import json
import os
import re

import pytest
from correction_programs import PROGRAMS, SETUP, corrected, faulty
from daemon import VENV
from in_memory.client import KERNEL, MEMORY, USUAL_HOST, also_in_kernel, only_in_kernel
from long_cells import CUES, LongCellNotebook, start_daemon

CELL = """rate = 1
for i in range(8):
    done.append(i * rate); save_if(i == 2)
    assert i < 6, "late"
"""
FIXED = CELL.replace("i < 6", "i < 8")


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="json", python=os.environ.get("REITOS_STATE_PYTHON", VENV / "bin/python"))
    yield started
    started.close()


@pytest.fixture
def nb(open_notebook):
    notebook = open_notebook(LongCellNotebook)
    notebook.run(SETUP)
    return notebook


def continue_with(nb, source, status="ok", option="", **metadata):
    result = nb.c.execute(f"%reitos continue {option}", 120, metadata={"reitos_source": source, **metadata})
    assert result.status == status, result.reply.get("evalue")
    return result


def apply_after_stop(nb, source, status="ok"):
    """Returns the plan at which continuing stops, after accepting it."""
    stopped = continue_with(nb, source, "error").reply["evalue"]
    assert "--apply" in stopped
    continue_with(nb, source, status, "--apply")
    return stopped


def in_plain_python(*sources):
    namespace = {"save_if": bool, "kill_if": bool, "KILL": False}
    for source in sources:
        exec(source.replace("%%time", ""), namespace)
    return repr(namespace["done"])


def case(name, place, host):
    """One program runs in a real kernel in CI too, with its definitions in each place."""
    is_quick = host == USUAL_HOST or name == "running_function_and_dead_locals"
    return pytest.param(name, place, host, marks=() if is_quick else pytest.mark.extended)


CASES = [case(name, place, host) for name, (definitions, _) in PROGRAMS.items()
         for place in (("cell", "later", "module") if definitions else ("cell",)) for host in (MEMORY, KERNEL)]


@pytest.mark.parametrize("kill", [False, True], ids=["raised", "killed"])
@pytest.mark.parametrize(("name", "place", "notebook_host"), CASES)
def test_result_is_that_of_the_corrected_program(nb, name, place, kill):
    definitions, cell = PROGRAMS[name]
    expected = in_plain_python(SETUP, corrected(definitions), corrected(cell))
    module, header = nb.folder / "parts.py", f"{CUES}\nKILL = {kill}\n"
    nb.run(f"KILL = {kill}")
    if place == "cell":
        cell = definitions + cell
    elif place == "later":
        nb.run(faulty(definitions))
    else:
        module.write_text(header + faulty(definitions))
        nb.run("import parts\nfrom parts import *")
        cell = cell.replace("final(", "parts.final(")  # a new decorator applies where the module's name is read
    if kill:
        nb.run_until_killed(faulty(cell))
    else:
        assert nb.c.execute(faulty(cell)).of("error")  # an older %%time does not fail the cell
    if place == "later":
        nb.run(corrected(definitions))
    elif place == "module":
        nb.run("parts")  # the restore has imported it
        module.write_text(header + corrected(definitions))
    option = "--apply" if name == "methods" else ""  # it also edits a constant of its class
    shown = nb.shown(continue_with(nb, corrected(cell), option=option))
    assert nb.value("done") == expected
    assert "With your changes to " in shown and "no effect" not in shown


def test_second_correction_after_a_kill(nb):
    first = ("def train():\n    for i in range(9):\n        done.append(i)\n"
             "        save_if(i in (1, 5), i); kill_if(i == 6)\n"
             "        assert i != 3\n        assert i != 8\ntrain()")
    nb.run(first, "error")
    second = "# Corrected\n" + first.replace("i != 3", "True")
    nb.run_until_killed("%reitos continue\n" + second)
    assert "AssertionError" in nb.run("%reitos continue", "error").reply["ename"]
    nb.run("%reitos continue\n" + second.replace("i != 8", "True"))
    assert nb.value("done") == repr(list(range(9)))


def test_kill_before_the_corrected_cell_has_saved(nb):
    nb.run(CELL, "error")
    command = "%reitos continue\n" + FIXED + "    kill_if(i == 4)"
    nb.run_until_killed(command)
    nb.run(command)
    assert nb.value("done") == repr(list(range(8)))


@also_in_kernel
def test_edits_to_lines_that_have_run_go_through_the_set_up(nb):
    nb.run("def load():\n    return 1\nclass Model:\n    def __init__(self):\n        self.size = 1")
    nb.run("load(); model = Model()\n" + CELL, "error")
    nb.run("def load():\n    return 2\nclass Model:\n    def __init__(self):\n        self.size = 2")
    edited = "load(); model = Model()\n" + FIXED.replace("rate = 1", "rate = 2").replace("range(8)", "range(7)")
    plan = apply_after_stop(nb, edited)
    for named in "line 2 (`rate = 2`)", "line 3 (`for i in range(7):`)", "load()", "Model.__init__()":
        assert named in plan
    assert nb.value("done, model.size") == repr(([0, 1, 2, 6, 8, 10, 12], 2))


@pytest.mark.parametrize(("edited", "reason"), [
    ("print(1)", "line 2 (`for i in range(8):`), which the corrected code no longer has"),
    (FIXED.replace("for i in range(8)", "for i, x in enumerate('ab')"), "line 2 (`for i in range(8):`)"),
    (FIXED + FIXED, "cannot be told from a similar line"),
    ("import missing_package\n" + FIXED, "line 1 (`import missing_package`) raised ModuleNotFoundError"),
], ids=["gone", "other_items", "ambiguous", "import_fails"])
def test_refusal_names_the_line_and_changes_nothing(nb, edited, reason):
    nb.run("def helper():\n    return 1")
    nb.run(CELL, "error")
    nb.run("old_helper = helper\ndef helper():\n    return 2")
    error = continue_with(nb, edited, "error").reply["evalue"]
    assert reason in error and "--as-saved" in error
    assert nb.value("done, helper(), old_helper(), 'size' in globals()") == repr((list(range(7)), 2, 1, False))
    continue_with(nb, FIXED)
    assert nb.value("done, helper()") == repr((list(range(8)), 2))


@also_in_kernel
def test_syntax_error_leaves_the_cell_unfinished(nb):
    nb.run(CELL, "error")
    assert continue_with(nb, FIXED + "print())", "error").reply["ename"] == "SyntaxError"
    continue_with(nb, FIXED)
    assert nb.value("done") == repr(list(range(8)))


def test_large_local_that_was_left_out_is_named(nb):
    text = ("def train():\n    data = list(range(5000))\n    for i in range(5):\n        save_if(i == 1)\n"
            "    return 1 / 0")
    nb.run(text + "\ntrain()", "error")
    error = continue_with(nb, text.replace("1 / 0", "len(data)") + "\ntrain()", "error").reply["evalue"]
    assert "line 5 of train() reads data, which the savepoint lacks" in error


@also_in_kernel
def test_dead_credential_is_not_saved(nb):
    nb.run("def train():\n    api_token = 'x7Qp' + 'Lm92ZkRt4VbN8sYw'[::1]\n    for i in range(5):\n"
           "        save_if(i == 1)\n    1 / 0")
    nb.run("train()", "error")
    nb.run("def train():\n    api_token = ''\n    for i in range(5):\n        pass\n    print(api_token)")
    assert "reads api_token" in nb.run("%reitos continue", "error").reply["evalue"]


def save_notebook(nb, source, time=None):
    path = nb.folder / "a.ipynb"
    cell = {"cell_type": "code", "id": "train", "metadata": {}, "source": source, "outputs": [],
            "execution_count": None}
    path.write_text(json.dumps({"cells": [cell], "metadata": {}, "nbformat": 4, "nbformat_minor": 5}))
    os.utime(path, time and (time, time))


@also_in_kernel
def test_cell_comes_from_the_notebook_if_that_was_saved_since(nb):
    cell = CELL.replace("save_if(i == 2)", "save_if(i in (2, 6), i)").replace("range(8)", "range(10)")
    nb.run(cell, "error", cell_id="train")
    save_notebook(nb, cell.replace("i < 6", "i < 8"), time=1e9)
    assert "text from the savepoint" in nb.shown(nb.run("%reitos continue", "error", cell_id="other"))
    assert nb.value("i") == "6"
    save_notebook(nb, cell.replace("i < 6", "i < 8"))
    nb.run("%reitos continue --as-saved", "error", cell_id="other")
    assert nb.value("i") == "6"
    save_notebook(nb, cell.replace("i < 6", "i < 8").replace("(2, 6)", "(2, 7)"))
    nb.run("%reitos continue", "error", cell_id="other")
    assert nb.value("i") == "8"
    save_notebook(nb, cell.replace("i < 6", "i < 10"))
    assert "text from a.ipynb" in nb.shown(nb.run("%reitos continue", cell_id="other"))
    assert nb.value("done") == repr(list(range(10)))


def test_automatic_continuing_ignores_an_edited_cell(nb):
    nb.run(CELL, "error")
    result = continue_with(nb, FIXED, "error", reitos_automatic={"time": 0, "crashes": 1, "reason": "killed"})
    assert result.reply["evalue"] == "late"


@also_in_kernel
def test_script_under_run_is_corrected(nb):
    script = nb.folder / "train.py"
    text = f"{CUES}\ndef main():\n    done = []\n" + "".join(f"    {line}\n" for line in CELL.splitlines())
    script.write_text(text + "    return done\nresult = main()")
    nb.c.execute("%run train.py")
    script.write_text("# Corrected\n" + script.read_text().replace("i < 6", "i < 8"))
    assert "With your changes to main()" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("result") == repr(list(range(8)))


def test_cached_results_of_the_old_code_are_dropped(nb):
    cell = "@functools.cache\ndef one():\n    return 1\n" + CELL.replace("i * rate", "one()")
    nb.run(cell, "error")
    continue_with(nb, cell.replace("return 1", "return 2").replace("i < 6", "i < 8"))
    assert nb.value("done") == repr([1] * 3 + [2] * 5)


def test_module_constant_and_state(nb):
    module = nb.folder / "parts.py"
    module.write_text("SIZE = 0\nHALF = SIZE / 2\nseen = []\ndef step(i):\n    seen.append(i)\n"
                      "    return i if i < 6 else i / HALF")
    nb.run("from parts import step\nimport parts")
    nb.run("for i in range(8):\n    done.append(step(i)); save_if(i == 2)", "error")
    module.write_text(module.read_text().replace("SIZE = 0", "SIZE = 1"))
    nb.run("%reitos continue --apply")
    assert nb.value("done[-1], parts.seen") == repr((14.0, list(range(8))))


def test_module_edits_survive_a_second_failure_and_a_new_import(nb):
    module = nb.folder / "parts.py"
    text = f"{CUES}\nSIZE = 0\ndef train(done):\n" + "".join(f"    {line}\n" for line in CELL.splitlines())
    module.write_text(text.replace("i < 6", "i < 6 or SIZE") + "    done.append(SIZE + 1 / 0)")
    nb.run("import parts\nparts.train(done)", "error")
    module.write_text(module.read_text().replace("SIZE = 0", "SIZE = 1"))
    assert nb.run("%reitos continue --apply", "error").reply["ename"] == "ZeroDivisionError"
    module.write_text(module.read_text().replace("1 / 0", "10 / 0"))
    assert nb.run("%reitos continue --apply", "error").reply["ename"] == "ZeroDivisionError"
    module.write_text("# Corrected\n" + module.read_text().replace("10 / 0", "10"))
    nb.run("import importlib; _ = importlib.reload(parts)")
    nb.run("%reitos continue --apply")
    assert nb.value("done") == repr([*range(8), 11])


def test_edit_above_a_suspended_generator_is_named(nb):
    define = "def stream(scale=1):\n    shift = 0\n    for x in range(8):\n        yield x * scale + shift\n"
    nb.run(define)
    nb.run(CELL.replace("range(8)", "stream()"), "error")
    nb.run(define.replace("=1", "=2").replace("= 0", "= 1"))
    doubts = nb.doubts()
    for edit in "the default of scale of stream()", "line 2 (`shift = 1`) of stream()":
        assert doubts[edit] == "edit-from-next-call"


@pytest.mark.parametrize("edited", ["scale", "shift"])
def test_edit_of_a_finished_factory_applies(nb, edited):
    define = ("def make():\n    shift = 1\n    def score(x, scale=1):\n        return x * scale * shift\n"
              "    return score\nscore = make()\n")
    nb.run(define + CELL.replace("i * rate", "score(i)"), "error")
    define = re.sub(f"({edited} ?= ?)1", r"\g<1>2", define)
    continue_with(nb, define + FIXED.replace("i * rate", "score(i)"), option="--apply")
    assert nb.value("done[3:5]") == "[6, 8]"


def test_edited_default_of_a_function_that_the_factory_has_called(nb):
    define = ("def make():\n    def start(scale=1): return scale\n    first = start()\n"
              "    return lambda x: x * first\nscore = make()\n")
    nb.run(define + CELL.replace("i * rate", "score(i)"), "error")
    plan = apply_after_stop(nb, define.replace("=1", "=2") + FIXED.replace("i * rate", "score(i)"))
    assert "make()" in plan and nb.value("done[3:5]") == "[6, 8]"


SCORE = "def score(x, scale=size): return int(x * scale)"


@pytest.mark.parametrize(("define", "reason"), [
    (f"def make(size):\n    {SCORE}\n    return score\nscore = make(1)\n", "reads size of make()"),
    (f"def make():\n    class Scorer:\n        size = 1\n        {SCORE}\n    return Scorer\n"
     "score = make().score\n", "reads size of class Scorer"),
    (f"scores = []\nfor size in 1, 100:\n    {SCORE}\n    scores.append(score)\nscore = scores[0]\n",
     "a loop has made several"),
], ids=["factory", "class", "loop"])
def test_edited_default_never_reads_another_variable_of_that_name(nb, define, reason):
    nb.run("size = 100")
    nb.run(define + CELL.replace("i * rate", "score(i)"), "error")
    fixed = FIXED.replace("i * rate", "score(i)")
    refused = continue_with(nb, define.replace("scale=size", "scale=size * 2") + fixed, "error")
    assert reason in refused.reply["evalue"]
    option = "--apply" if "loop" in reason else ""  # the edit is then within a statement that has finished
    continue_with(nb, define.replace("scale=size", "scale=2") + fixed, option=option)
    assert nb.value("done") == repr([0, 1, 2, 6, 8, 10, 12, 14])


@pytest.mark.parametrize("place", ["cell", "later", "module"])
def test_edited_default_of_a_method_reads_its_class(nb, place):
    define = f"import fractions\nsize = 100\nclass Scorer:\n    size = fractions.Fraction(1)\n    {SCORE}\n"
    for source, cell, status in (define, CELL, "error"), (define.replace("=size", "=size * 2"), FIXED, "ok"):
        cell = cell.replace("i * rate", "Scorer.score(i)")
        if place == "cell":
            cell = source + cell
        elif place == "later":
            nb.run(source)
        else:
            (nb.folder / "parts.py").write_text(source)
            cell = "from parts import Scorer\n" + cell
        if status == "error":
            nb.run(cell, status)
    continue_with(nb, cell)
    assert nb.value("done") == repr([0, 1, 2, 6, 8, 10, 12, 14])


@pytest.mark.parametrize("kill", [False, True], ids=["raised", "killed"])
def test_default_that_is_a_list_takes_its_edit_in_a_module(nb, kill):
    module, cell = nb.folder / "parts.py", "import parts\n" + CELL.replace("i * rate", "parts.score(i)")
    module.write_text("def score(x, scales=[1]):\n    return x * sum(scales)\n")
    if kill:
        nb.run_until_killed(cell.replace('assert i < 6, "late"', "kill_if(i == 6)"))
    else:
        nb.run(cell, "error")
    module.write_text(module.read_text().replace("[1]", "[1, 1]"))
    continue_with(nb, cell.replace("i < 6", "i < 8"))
    assert nb.value("done") == repr([0, 1, 2, 6, 8, 10, 12, 14])


@only_in_kernel
def test_what_an_edit_adds_to_a_module_stays_after_continuing_and_checkout(nb):
    module = nb.folder / "parts.py"
    module.write_text("calls = 0\nclass Scale:\n    first = 1\ndef score(x): return x\n")
    nb.run("import parts")
    nb.calm()
    imported = nb.log()["head"]
    nb.run(CELL.replace("i * rate", "parts.score(i)"), "error")
    process = int(nb.value("__import__('os').getpid()"))
    module.write_text("calls, shift = 0, 10\nclass Scale:\n    first, second = 1, 2\n"
                      "def score(x, seen=[0]): return x * Scale.second + shift + seen[0]\n")
    nb.calm()
    nb.kill(process)
    nb.run("parts.stray = 1")
    continue_with(nb, FIXED.replace("i * rate", "parts.score(i)"))
    assert nb.value("done") == repr([0, 1, 2, 16, 18, 20, 22, 24])
    nb.run(f"%reitos checkout {imported}")
    assert nb.value("parts.score(1), hasattr(parts, 'stray')") == "(12, False)"


def test_edited_default_reads_the_scope_around_its_definition(nb):
    """A running function's variable hides a global only from the functions that it defines."""
    loop = "".join(f"    {line}\n" for line in CELL.replace("i * rate", "(score(1), inner())").splitlines())
    cell = (f"size = 10\ndef make():\n    {SCORE}\n    return score\nscore = make()\n"
            f"def train(size):\n    def inner(scale=size): return scale\n{loop}train(1)")
    nb.run(cell, "error")
    continue_with(nb, cell.replace("scale=size", "scale=size * 2").replace("i < 6", "i < 8"))
    assert nb.value("done") == repr([(10, 1)] * 3 + [(20, 2)] * 5)


@pytest.mark.parametrize("call", ["return train()\nouter(2)", "return train\nouter(2)()"],
                         ids=["running", "finished"])
def test_new_default_of_a_running_closure_reads_the_function_around_it(nb, call):
    loop = "".join(f"        {line}\n" for line in CELL.splitlines())
    cell = f"size = 100\ndef outer(size):\n    def train():\n{loop}    {call}"
    nb.run(cell, "error")
    fixed = cell.replace("train():", "train(scale=size):").replace("* rate", "* scale").replace("< 6", "< 8")
    if "train()" in call:
        continue_with(nb, fixed)
        assert nb.value("done") == repr([0, 1, 2, 6, 8, 10, 12, 14])
    else:
        assert "reads size of outer()" in continue_with(nb, fixed, "error").reply["evalue"]


def test_lambda_of_a_replaced_line_keeps_its_code(nb):
    nb.run("score = lambda x: x\n" + CELL.replace("i * rate", "score(i)"), "error")
    continue_with(nb, "print(lambda x: -x)\n" + FIXED.replace("i * rate", "score(i)"))
    assert nb.value("done") == repr(list(range(8)))


FIT = """def logged(function):
    def wrapper(*args, **options):
        return function(*args, **options)
    return wrapper
class Model:
    @logged
    def fit(self, epochs, batch=1024, name=""):
        for i in range(epochs):
            save_if(i == 2)
            assert i < 4 or batch < 100
            done.append(batch)
"""


@pytest.mark.parametrize(("old", "new"), [("6", "6, batch=32"), ("6, 1024", "6, 32")])
def test_argument_reaches_the_running_call(nb, old, new):
    nb.run(FIT)
    nb.run(f"Model().fit({old})", "error")
    assert "6 -> 5" in continue_with(nb, f"Model().fit({old.replace('6', '5')})", "error").reply["evalue"]
    shown = nb.shown(continue_with(nb, f"Model().fit({new})"))
    assert "With your changes to batch of fit()." in shown and "no effect" not in shown
    assert nb.value("done") == repr([1024] * 3 + [32] * 3)


def test_copies_of_a_module_constant_follow_it(nb):
    (nb.folder / "conf.py").write_text("RATE = 1\nSIZE = 1\n")
    (nb.folder / "parts.py").write_text("from conf import RATE as R\ndef rate():\n    return R")
    nb.run("from conf import *\nimport parts\nSIZE = 5")
    nb.run(CELL.replace("i * rate", "(RATE, parts.rate(), SIZE)"), "error")
    (nb.folder / "conf.py").write_text("RATE = 22\nSIZE = 22\n")
    nb.run("%reitos continue --apply", "error")
    assert nb.value("done[2], done[3]") == "((1, 1, 5), (22, 22, 5))"


def test_cell_without_its_id_is_found_by_its_text(nb):
    nb.run(CELL, "error")
    save_notebook(nb, FIXED)
    nb.run("%reitos continue")
    assert nb.value("done") == repr(list(range(8)))


@pytest.mark.parametrize("magic", ["%%time", "%run"])
@only_in_kernel
def test_set_up_runs_again_under_a_magic(nb, magic):
    def cell(code):
        if magic == "%run":
            (nb.folder / "train.py").write_text(f"{CUES}\n{code}")
            return "!echo ran >> commands\n%run train.py"
        return f"%%time\n!echo ran >> commands\n{code}"

    code = "done = []\n" + FIXED.replace("rate = 1", "rate = int('1')") + "    kill_if(i == 4)"
    nb.run_until_killed(cell(code))
    edited = cell(code.replace("'1'", "'2'"))
    assert "1 -> 2" in continue_with(nb, edited, "error").reply["evalue"]
    applied = continue_with(nb, edited, option="--apply")
    assert nb.value("done[:5]") == "[0, 1, 2, 6, 8]"
    assert (nb.folder / "commands").read_text() == "ran\n"
    if magic == "%%time":  # a script that was just written is too new for the outcome to be kept
        assert "set-up-running" not in str(applied.messages)


def test_edit_of_a_line_that_cannot_run_again_is_refused(nb):
    once = "assert not __import__('os').path.exists('failed')\n"
    nb.run(once + CELL, "error")
    (nb.folder / "failed").touch()
    refused = continue_with(nb, once + FIXED.replace("rate = 1", "rate = 2"), "error", "--apply")
    assert "! line 2 (`rate = 2`)" in refused.reply["evalue"]
    continue_with(nb, once + FIXED)
    assert nb.value("done") == repr(list(range(8)))


COMPILER = """import functools, types
class Compiled:
    def __init__(self, function):
        functools.update_wrapper(self, function)
        self.code = {name: function.__globals__[name].__code__ for name in function.__code__.co_names}
    def __call__(self, x):
        frozen = {name: types.FunctionType(code, {}) for name, code in self.code.items()}
        return types.FunctionType(self.__wrapped__.__code__, frozen)(x)
"""


def test_edit_that_a_compiled_function_would_miss_is_refused(nb):
    (nb.folder / "numba.py").write_text(COMPILER)  # a mock, which keeps the code that it has first seen
    step = "@numba.Compiled\ndef step(x): return scale(x)"
    nb.run(f"import numba\ndef scale(x): return x\n{step}\n@numba.Compiled\ndef other(x): return x")
    nb.run(CELL.replace("i * rate", "step(i)"), "error")
    nb.run("def scale(x): return -x")
    fixed = FIXED.replace("i * rate", "step(i)")
    assert "Run the definition of step again" in continue_with(nb, fixed, "error", "--apply").reply["evalue"]
    nb.run(step)
    continue_with(nb, fixed)
    assert nb.value("done") == repr([0, 1, 2, -3, -4, -5, -6, -7])
