"""Users see the plan without continuing, accept it or continue as saved, in cells, scripts and batch runs."""

import contextlib
import json
import re
import shutil

import pytest
from cli import PYTHON, code, text_of
from long_cells import CUES, LongCellNotebook, start_daemon
from rented_machine import RUN, RentedMachine, tree

SETUP = "import os, random, types\nloader = types.SimpleNamespace(size=64, sizes=[])"
LOOP = """for step in range(4):
    assert step < 3 or loader.size < 64 or os.access("cue-fixed", os.F_OK)
    loader.sizes.append(loader.size)
    with open("rows", "a") as rows:
        print(step, loader.size, file=rows)
    save_if(step == 1)
print(loader.sizes)
"""
READING_SETUP = SETUP.replace("64", "int(open('size.ini').read())")
SCRIPT = f"{CUES}\n{READING_SETUP}\n{LOOP}"
APPLIED = "[64, 64, 32, 32]"
AS_SAVED = "[64, 64, 64, 64]"


@pytest.fixture(scope="module")
def daemon():
    with contextlib.closing(start_daemon(auto_continue=True)) as started:
        yield started


@pytest.fixture
def nb(daemon, tmp_path):
    with contextlib.closing(LongCellNotebook(daemon, tmp_path.name)) as notebook:
        (notebook.folder / "size.ini").write_text("64")
        yield notebook


@pytest.fixture
def machine(tmp_path):
    with contextlib.closing(RentedMachine(tmp_path, SCRIPT, REITOS_MIRROR="none")) as made:
        (made.work / "size.ini").write_text("64")
        yield made


def settings_in(plan):
    return [(each["name"], each["old"], each["new"]) for each in plan["changes"] if each["kind"] == "setting"]


def notices_of(result):
    markers = [each["content"]["metadata"]["reitos"] for each in result.of("display_data")]
    return {marker["code"]: marker["fields"] for marker in markers}


def dry_run(nb, below=""):
    return json.loads(nb.run("%reitos continue --dry-run --json\n" + below).text)


def test_dry_run_leaves_variables_files_and_the_offer(nb):
    assert dry_run(nb, "raise SystemError")["outcome"] == "no-savepoint"
    nb.run(SETUP, cell_id="setup")
    nb.run(LOOP + "random.random()", "error", cell_id="loop")
    assert dry_run(nb)["changes"] == []
    nb.calm()
    assert dry_run(nb)["changes"] == []
    nb.run(SETUP.replace("64", "32"), cell_id="setup")
    nb.run("random.random()")
    state = "id(loader), loader, step, hash(random.getstate()[1])"
    before = nb.value(state), tree(nb.folder)
    plan = dry_run(nb)
    assert (plan["outcome"], settings_in(plan)) == ("needs-consent", [("loader.size", "64", "32")])
    stop = nb.run("%reitos continue", "error")
    assert stop.of("execute_reply")[0]["metadata"]["reitos_plan"] == plan
    assert (nb.value(state), tree(nb.folder)) == before
    result = nb.run(re.search("`(%reitos continue .*?)`", stop.reply["evalue"])[1])
    assert APPLIED in result.text and nb.shown(result).count("64 -> 32") == 1
    assert nb.value("os.environ.get('REITOS_CONTINUE')") == "None"


@pytest.mark.extended
def test_failure_after_applying_leaves_shared_objects_as_they_were(nb):
    nb.run(SETUP)
    nb.run("options = types.SimpleNamespace(size=int(open('size.ini').read()))")
    nb.run(LOOP.replace("loader.size)", "options.size)"), "error")
    (nb.folder / "size.ini").write_text("32")
    nb.run("from reitos.autosave.saving.timeline import execution\nexecution.Execution.rewind_files = None")
    assert "not callable" in nb.run("%reitos continue --apply", "error").reply["evalue"]
    assert nb.value("options.size, loader.sizes") == "(64, [64, 64, 64])"


def test_answer_reaches_the_program_of_a_cell(nb):
    (nb.folder / "train.py").write_text(SCRIPT)
    nb.c.execute(f"!{PYTHON} train.py")
    (nb.folder / "size.ini").write_text("32")
    assert dry_run(nb)["reason"]["code"] == "plan-lacks-programs"
    plan = nb.run("%reitos continue", "error").of("execute_reply")[0]["metadata"]["reitos_plan"]
    assert settings_in(plan) == [("loader.size", "64", "32")]
    content = {"code": "%reitos continue --apply", "silent": False}
    for shown, is_applied in ("other", False), (plan["id"], True):
        result = nb.collect(nb.c.request("execute_request", content, metadata={"reitos_shown_plan": shown}))
        assert (APPLIED in result.text) == is_applied


def test_automatic_continuing_applies_nothing_even_if_the_environment_accepts(nb):
    nb.run("%env REITOS_CONTINUE=apply")
    nb.run(READING_SETUP)
    (nb.folder / "cue-fixed").touch()
    (nb.folder / "size.ini").write_text("32")
    assert AS_SAVED in nb.run(LOOP.replace("step == 1)", "step == 1); kill_if(step == 3)")).text


@pytest.mark.extended
def test_crash_after_applying_continues_automatically_with_the_change(nb):
    nb.run(SETUP, cell_id="setup")
    nb.run(LOOP.replace("step == 1)", "step == 1); kill_if(step == 3)"), "error", cell_id="loop")
    nb.run(SETUP.replace("64", "32"), cell_id="setup")
    assert APPLIED in nb.run("%reitos continue --apply").text


@pytest.mark.parametrize("restarts", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_offer_of_run_all_outlasts_the_savepoints_and_files_of_the_new_start(nb, restarts):
    cues = "; save_if(loader.size < 64, str(step)); hold_if(step == 3)"
    loop = LOOP.replace("step == 1)", "step == 1)" + cues)
    nb.run(SETUP, cell_id="setup")
    nb.run(loop, "error", cell_id="loop")
    if restarts:
        nb.server.api("POST", f"api/kernels/{nb.kid}/restart")
        nb.run(CUES)
    nb.run(SETUP.replace("64", "32"), cell_id="setup")
    (nb.folder / "cue-3").touch()
    request = nb.run_until_held(loop, "loop")
    nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt")
    notices = notices_of(nb.collect(request))
    assert notices["cell-starts-over"] == notices["earlier-run-kept"]
    assert APPLIED in nb.run(notices["cell-starts-over"]["command"].strip("`") + " --apply").text
    assert (nb.folder / "rows").read_text() == "0 64\n1 64\n2 32\n3 32\n"
    assert "cell-starts-over" not in notices_of(nb.run(loop, cell_id="loop"))


@pytest.mark.parametrize("program", [
    pytest.param(["train.py"], marks=pytest.mark.extended), ["--", "bash", "job.sh"],
    pytest.param(["--", str(PYTHON), "-m", "train"], marks=pytest.mark.extended)],
    ids=["script", "shell", "module"])
def test_dry_run_of_a_program_runs_none_of_it(machine, program):
    def plan():
        before = tree(machine.work)
        found = json.loads(machine("run", "--resume", "--dry-run", "--json", *program).out)
        assert tree(machine.work) == before
        return found

    (machine.work / "job.sh").write_text(f"echo started >> job.log\nFACTOR=1 {PYTHON} train.py\n")
    (machine.work / "train.py").write_text("import os; os.getenv('FACTOR')\n" + SCRIPT)
    assert plan()["outcome"] == "no-savepoint"
    machine("run", "--resume", *program, rc=1)
    assert plan()["changes"] == []
    (machine.work / "size.ini").write_text("32")
    assert settings_in(plan()) == [("loader.size", "64", "32")]
    assert APPLIED in machine("run", "--resume", "--apply", *program).out


def test_script_stops_and_continues_as_saved_but_not_over_erased_outputs(machine):
    machine(*RUN, rc=1)
    (machine.work / "train.py").write_text(SCRIPT.replace("print(loader.sizes)", "print('edited')"))
    (machine.work / "size.ini").write_text("32")
    assert "add --apply" in machine(*RUN, rc=2).err
    (machine.work / "rows").unlink()
    assert json.loads(machine(*RUN, "--dry-run", "--json").out)["outcome"] == "blocked"
    assert "rows (erased)" in machine(*RUN, "--as-saved", rc=2).err
    assert "64 -> 32" in machine(*RUN, rc=2, env=machine.env | {"REITOS_CONTINUE": "changed-outputs"}).err
    (machine.work / "cue-fixed").touch()
    machine.env["REITOS_CONTINUE"] = "changed-outputs apply"
    assert AS_SAVED in machine(*RUN, "--as-saved").out


@pytest.mark.parametrize(("edit", "option", "expected"), [
    ("cell", "--apply", APPLIED),
    pytest.param("file", "--apply", APPLIED, marks=pytest.mark.extended),
    pytest.param("cell", "--as-saved", AS_SAVED, marks=pytest.mark.extended)])
def test_batch_notebook(machine, edit, option, expected):
    run = "run", "a.ipynb", "--resume"
    machine.notebook("a.ipynb", code(CUES), code(READING_SETUP), code(LOOP))
    assert json.loads(machine(*run, "--dry-run", "--json").out)["outcome"] == "no-savepoint"
    assert not (machine.work / "a.out.ipynb").exists()
    machine(*run, rc=1)
    if edit == "file":
        (machine.work / "size.ini").write_text("32")
        assert "add --apply" in machine(*run, rc=2).err
    else:
        machine.notebook("a.ipynb", code(CUES), code(SETUP.replace("64", "32")), code(LOOP + "print('edited')"))
    before = tree(machine.work)
    plan = json.loads(machine(*run, "--dry-run", "--json", "--apply").out)
    assert settings_in(plan) == [("loader.size", "64", "32")]
    assert tree(machine.work) == before
    (machine.work / "cue-fixed").touch()
    said = machine(*run, option).err
    shown = said + json.dumps(machine.read("a.out.ipynb"))
    assert ("64 -> 32" in shown) == (option == "--apply"), shown
    output = text_of(machine.read("a.out.ipynb")["cells"][2])
    assert expected in output and ("edited" in output) == (edit == "cell" and option == "--apply")


def test_contradicting_options_run_nothing(machine):
    for options in ["--dry-run"], ["--resume", "--json"], ["--resume", "--apply", "--as-saved"]:
        machine("run", "train.py", *options, rc=2)
    assert not (machine.work / "rows").exists()


NOT_SHOWN = "were not shown before"


def test_apply_accepts_nothing_newer_than_the_plan_of_a_cell(nb):
    nb.run(SETUP, cell_id="setup")
    nb.run(LOOP, "error", cell_id="loop")
    nb.run(SETUP.replace("64", "16"), cell_id="setup")
    assert settings_in(dry_run(nb)) == [("loader.size", "64", "16")]
    nb.run(SETUP.replace("64", "32"), cell_id="setup")
    stop = nb.run("%reitos continue --apply", "error").reply["evalue"]
    assert NOT_SHOWN in stop and "64 -> 32" in stop
    assert APPLIED in nb.run("%reitos continue --apply").text


@pytest.mark.parametrize("words", ["", pytest.param("changed-plan", marks=pytest.mark.extended)])
def test_apply_does_not_accept_an_erased_output_that_no_plan_has_shown(machine, words):
    machine(*RUN, rc=1)
    (machine.work / "size.ini").write_text("32")
    (machine.work / "rows").unlink()
    machine.env["REITOS_CONTINUE"] = words
    if not words:
        stop = machine(*RUN, "--apply", rc=2).err
        assert NOT_SHOWN in stop and "rows (erased)" in stop
    assert APPLIED in machine(*RUN, "--apply").out


def test_apply_accepts_nothing_newer_on_a_host_without_the_undo_log(machine):
    machine(*RUN, rc=1)
    machine.await_exit()
    shutil.rmtree(machine.data / "undo")
    (machine.work / "size.ini").write_text("16")
    assert "64 -> 16" in machine(*RUN, rc=2).err
    (machine.work / "size.ini").write_text("32")
    assert NOT_SHOWN in machine(*RUN, "--apply", rc=2).err
    assert APPLIED in machine(*RUN, "--apply").out


def test_requeued_notebook_accepts_no_newer_edit(machine):
    run = "run", "a.ipynb", "--resume", "--apply"
    machine.notebook("a.ipynb", code(CUES), code(READING_SETUP), code(LOOP))
    machine(*run, rc=1)
    (machine.work / "size.ini").write_text("32")
    assert "64 -> 32" in machine(*run, rc=2, env=machine.env | {"SLURM_RESTART_COUNT": "1"}).err
    machine(*run)
    assert APPLIED in text_of(machine.read("a.out.ipynb")["cells"][2])
