"""A command runs although its savepoint does not load, and can return to that savepoint."""

import contextlib
import shutil
import signal

import fragile
import pytest
from cli import PYTHON, code
from long_cells import CUES, LongCellNotebook, start_daemon
from rented_machine import RUN, RentedMachine

# It resumes from its own file, which is at step 4 when it is killed. Its savepoints are at steps 1 and 2.
RESUMING = f"""{CUES}
import fragile, os, pathlib
assert "HALF_LOADED" not in os.environ
state, thing = pathlib.Path("state"), fragile.Fragile()
for step in range(int(state.read_text()) if state.exists() else 0, 7):
    print(step, end=" ", flush=True)
    thing.step = step
    state.write_text(str(step + 1))
    save_if(step in (1, 2, 5), f"save-{{step}}")
    kill_if(step == 3)
    kill_if(step == 6 and os.path.exists(".cache/again"), "again")
"""
WITHOUT_FILES = f"""{CUES}
import fragile
thing = fragile.Fragile()
for step in range(5):
    print(step, end=" ", flush=True)
    thing.step = step
    save_if(step in (1, 2), f"save-{{step}}")
    kill_if(step == 3)
"""
KEPT = {"REITOS_CONTINUE": "kept"}
KILLED = -signal.SIGKILL


def extended(*values):
    return [pytest.param(value, marks=pytest.mark.extended) for value in values]


@pytest.fixture
def machine(tmp_path):
    with contextlib.closing(RentedMachine(tmp_path, RESUMING, REITOS_MIRROR="none")) as made:
        fragile.install(made.env["PYTHONPATH"])
        yield made


def kill_and_break(machine, failure, script=RESUMING):
    (machine.work / "train.py").write_text(script)
    machine(*RUN, rc=KILLED)
    fragile.set_failure(machine.work, failure)


def remove_cues(machine):
    """They cannot be imported in plain Python."""
    cues = machine.image / "site-packages/autosave_cues.py"
    cues.write_text("save_if = kill_if = hold_if = lambda *_: None")


def damage(paths):
    for path in paths:
        path.chmod(0o600)
        path.write_bytes(b"x" * path.stat().st_size)


@pytest.mark.parametrize("failure", ["raise", "os._exit", *extended("segfault", "exit", "sys.exit")])
def test_script_resumes_from_its_own_file(machine, failure):
    kill_and_break(machine, failure)
    done = machine(*RUN)
    assert done.out == "4 5 6 " and done.err.count("with --kept") == 1
    assert {"raise": "ZeroDivisionError", "sys.exit": "SystemExit"}.get(failure, "crashed") in done.err


@pytest.mark.parametrize("way", ["option", *extended("word")])
def test_kept_savepoint_outlasts_those_of_the_new_run(machine, way):
    options, env = (["--kept"], machine.env) if way == "option" else ([], machine.env | KEPT)
    kill_and_break(machine, "raise")
    assert "ZeroDivisionError" in machine(*RUN, *options, rc=2, env=env).err
    (machine.work / ".cache/again").touch()
    assert machine(*RUN, rc=KILLED).out == "4 5 6 "
    fragile.set_failure(machine.work, "")
    assert machine(*RUN, *options, env=env).out == "3 4 5 6 "


@pytest.mark.extended
def test_from_reaches_the_kept_savepoint_after_the_new_run_has_finished(machine):
    kill_and_break(machine, "raise", WITHOUT_FILES)
    machine(*RUN, "--from", 2, rc=2)
    assert "ZeroDivisionError" in machine(*RUN, "--dry-run").out
    assert machine(*RUN).out == "0 1 2 3 4 "
    fragile.set_failure(machine.work, "")
    assert machine(*RUN, "--from", 2).out == "3 4 "


@pytest.mark.parametrize(("script", "output"), [
    (WITHOUT_FILES, "2 3 4 "), pytest.param(RESUMING, "4 5 6 ", marks=pytest.mark.extended),
], ids=["no-files", "own-file"])
def test_previous_savepoint_is_taken_unless_it_displaces_a_state_file(machine, script, output):
    kill_and_break(machine, "raise 2", script)
    assert machine(*RUN).out == output


def test_command_returns_by_itself_once_a_missing_package_is_back(machine, tmp_path):
    kill_and_break(machine, "")
    (tmp_path / "site-packages/fragile.py").unlink()
    assert "Traceback" in machine(*RUN, rc=1).err
    fragile.install(machine.env["PYTHONPATH"])
    assert machine(*RUN).out == "3 4 5 6 "


@pytest.mark.extended
def test_kept_savepoint_does_not_displace_what_was_written_in_its_place(machine):
    kill_and_break(machine, "raise", RESUMING.replace("(1, 2, 5)", "(1, 2)"))
    (machine.work / ".cache/again").touch()
    machine(*RUN, rc=KILLED)
    fragile.set_failure(machine.work, "")
    done = machine(*RUN)
    assert done.out == "" and "a later attempt has written state" in done.err


@pytest.mark.extended
def test_only_repeated_kills_count_against_a_savepoint(machine):
    kill_and_break(machine, "kill")
    for _ in range(3):
        assert machine(*RUN, rc=KILLED).out == ""
    assert machine(*RUN).out == "4 5 6 "


@pytest.mark.parametrize("damaged", ["", *extended("meta.db*", "store/packs/*", "store/format")])
def test_script_runs_without_its_store(machine, damaged):
    kill_and_break(machine, "")
    machine.await_exit()
    if damaged:
        damage(machine.data.glob(damaged))
    else:
        shutil.rmtree(machine.data)
    remove_cues(machine)
    done = machine(*RUN)
    assert done.out == "4 5 6 " and "Starting from the beginning" in done.err


@pytest.mark.extended
def test_step_runs_without_its_store(machine):
    run = "run", "--resume", "--", PYTHON, "-m", "train"
    machine(*run, rc=KILLED)
    machine.await_exit()
    damage(machine.data.glob("meta.db*"))
    remove_cues(machine)
    assert machine(*run).out == "4 5 6 "


@pytest.mark.parametrize("program", ["-m train", *extended("train.py")])
def test_step_of_a_command(machine, program):
    run = "run", "--resume", "--", "sh", "-c", f"{PYTHON} {program} && echo next"
    machine(*run, rc=128 + signal.SIGKILL)
    fragile.set_failure(machine.work, "segfault")
    assert machine(*run).out == "4 5 6 next\n"


@pytest.mark.extended
def test_program_of_a_cell():
    with contextlib.closing(start_daemon()) as daemon:
        fragile.install(daemon.env["PYTHONPATH"])
        nb = LongCellNotebook(daemon, "a")
        script = RESUMING.replace("kill_if(", "__import__('autosave_cues').fail_if(", 1)
        (nb.folder / "train.py").write_text(script)
        nb.c.execute(f"!{PYTHON} train.py")
        fragile.set_failure(nb.folder, "segfault")
        result = nb.run("%reitos continue")
        assert "4 5 6" in result.text and "3 4" not in result.text
        assert "run `%reitos continue --kept`" in nb.shown(result)


@pytest.mark.extended
def test_program_of_a_cell_returns_to_its_kept_savepoint():
    with contextlib.closing(start_daemon()) as daemon:
        fragile.install(daemon.env["PYTHONPATH"])
        nb = LongCellNotebook(daemon, "a")
        (nb.folder / "train.py").write_text(RESUMING)
        nb.c.execute(f"!{PYTHON} train.py")
        fragile.set_failure(nb.folder, "segfault")
        (nb.folder / ".cache/again").touch()
        assert "4 5 6" in nb.c.execute("%reitos continue").text
        fragile.set_failure(nb.folder, "")
        assert "3 4 5 6" in nb.run("%reitos continue --kept").text
        assert nb.value("__import__('os').environ.get('REITOS_CONTINUE', '').count('kept')") == "0"


@pytest.mark.parametrize("failure", ["segfault", *extended("raise", "os._exit")])
def test_batch_cell_starts_again(machine, failure):
    machine.notebook("a.ipynb", code("starts = 0"), code(f"starts += 1\n{RESUMING}"),
                     code("assert starts == 1"))
    run = "run", "a.ipynb", "--resume"
    machine.env["REITOS_CONTINUE"] = "restore"
    machine(*run, rc=1)
    fragile.set_failure(machine.work, failure)
    if failure == "raise":
        kept = machine.env | {"REITOS_CONTINUE": "kept,restore"}
        assert "ZeroDivisionError" in machine(*run, rc=1, env=kept).err
        assert "ZeroDivisionError" in machine(*run, "--kept", rc=1).err
    assert "with --kept" in machine(*run).err
    outputs = machine.read("a.out.ipynb")["cells"][1]["outputs"]
    assert "".join("".join(output.get("text", "")) for output in outputs) == "4 5 6 "
