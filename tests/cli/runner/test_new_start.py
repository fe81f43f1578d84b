"""An attempt that starts from the first line keeps what unfinished attempts have written."""

import contextlib
import json
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from cli import PYTHON
from long_cells import CUES
from rented_machine import RUN, RentedMachine

# Each attempt writes its word to `early` at once, and to `late` after its savepoint.
SCRIPT = f"""{CUES}
import os, pathlib
def setting(name):
    return pathlib.Path(".cache", name).read_text()
pathlib.Path("out").mkdir(exist_ok=True)
pathlib.Path("out/early").write_text(setting("word"))
for step in range(4):
    save_if(step == 1 and setting("end") != "raise", setting("word")[:9])
    if step == 2 and setting("end") == "kill early":
        os.kill(os.getpid(), 9)
    if step == 3:
        pathlib.Path("out/late").write_text(setting("word"))
if setting("end") == "kill":
    os.kill(os.getpid(), 9)
assert setting("end") != "raise"
"""
COMMAND = "run", "--resume", "--", PYTHON, "train.py"
KILLED = -signal.SIGKILL


@pytest.fixture
def machine(tmp_path):
    with contextlib.closing(RentedMachine(tmp_path, SCRIPT, REITOS_MIRROR="none")) as made:
        (made.work / ".cache").mkdir()
        yield made


def attempt(machine, word, end, *command):
    (machine.work / ".cache/word").write_text(word)
    (machine.work / ".cache/end").write_text(end)
    done = machine(*command, rc={"finish": 0, "raise": 1}.get(end, KILLED))
    machine.await_exit()
    return done


def kept(machine):
    """Returns the name and the word of each kept file."""
    paths = (machine.work / ".after-savepoint").rglob("*")
    return sorted((path.name.partition(".")[0], path.read_text()) for path in paths if path.is_file())


@pytest.mark.parametrize("command", [RUN, COMMAND], ids=["script", "command"])
def test_failure_without_a_savepoint_is_kept_but_a_finished_run_is_not(machine, command):
    attempt(machine, "first", "raise", *command)
    assert attempt(machine, "second", "finish", *command).err.count("It is kept as") == 1
    assert "kept" not in attempt(machine, "third", "finish", *command).err
    assert kept(machine) == [("early", "first"), ("late", "first")]
    assert sorted(path.name for path in (machine.work / "out").iterdir()) == ["early", "late"]


def test_removed_run_file_and_a_further_crash(machine):
    attempt(machine, "first", "kill", *RUN)
    (machine.work / "train.resume").unlink()
    attempt(machine, "second", "kill early", *RUN)
    attempt(machine, "second", "finish", *RUN)
    assert kept(machine) == [("early", "first"), ("late", "first")]
    shown = json.loads(machine("runs", "show", "train.py", "--json").out)["kept"]
    assert [Path(path).read_text() for path in shown] == ["first", "first"]
    assert f"{shown[0]}\n" in machine("runs", "show", "train.py").out


def test_each_attempt_has_another_data_folder(machine):
    for word, end in ("first", "kill"), ("second", "kill early"), ("third", "finish"):
        attempt(machine, word, end, *RUN)
        shutil.rmtree(machine.data)
    assert kept(machine) == [("early", "first"), ("early", "second"), ("late", "first")]


def test_other_arguments_keep_only_the_unfinished_runs_files(machine):
    attempt(machine, "first", "kill", *COMMAND)
    attempt(machine, "second", "finish", *COMMAND, "--other")
    attempt(machine, "third", "finish", *COMMAND, "--other")
    assert kept(machine) == [("early", "first"), ("late", "first")]


def kill_with_huge_file(machine, loops):
    """Kills a script whose write() makes a sparse file that does not fit twice. Returns that file's size."""
    size = shutil.disk_usage(machine.work).free + (10 << 30)
    (machine.work / "train.py").write_text(f"""{CUES}
import os, sys, time
def write():
    time.sleep(0.02)  # the clock of files may lag
    with open(sys.argv[1], "wb") as file:
        file.truncate({size} if sys.argv[1] == "run1" else 1)
print("started")
{loops}
    save_if(step < 3, f"save{{step}}")
    kill_if(step == 4)
""")
    machine(*RUN, "--", "run1", rc=KILLED)
    machine.await_exit()
    (machine.work / "train.resume").unlink()
    return size


def test_new_start_is_refused_if_a_result_does_not_fit_twice(machine):
    size = kill_with_huge_file(machine, "for step in range(5):\n    if step == 2: write()")
    refused = machine(*RUN, "--", "run1", rc=2)
    assert "may overwrite" in refused.err and "/run1," in refused.err and not refused.out
    assert (machine.work / "run1").stat().st_size == size
    assert machine(*RUN, "--", "run10").out == "started\n"


@pytest.mark.parametrize("build", ["write()", "for n in range(4): write(); save_if(n < 3, f'part{n}')"],
                         ids=["at-once", "in-a-loop"])
def test_cache_that_does_not_fit_twice_lets_a_new_start_run(machine, build):
    kill_with_huge_file(machine, f"if not os.path.exists('run1'):\n    {build}\nfor step in range(5):")
    assert machine(*RUN, "--", "run1").out == "started\n"


def test_only_a_program_that_starts_others_remotely_is_named_at_a_new_start(machine):
    shutil.copy("/bin/true", machine.work / "srun")
    shutil.copy("/bin/true", machine.work / "tool")
    (machine.work / "tool").chmod(0o4755)  # the library cannot enter it
    (machine.work / "train.py").write_text(f"import os; os.system('./srun; ./tool')\n{SCRIPT}")
    assert "cannot observe" not in attempt(machine, "first", "raise", *RUN).err
    said = attempt(machine, "second", "finish", *RUN).err
    assert "srun, which REITOS cannot observe" in said and "tool" not in said


JOB = "run", "--resume", "--", "sh", "job.sh"


def write_job(machine):
    (machine.work / "job.sh").write_text(f"rm -rf out; cat .cache/word > settings; exec {PYTHON} train.py")


def test_job_script_destroys_nothing_of_a_step_that_starts_again(machine):
    write_job(machine)
    attempt(machine, "first", "raise", *JOB)
    assert attempt(machine, "second", "finish", *JOB).err.count("It is kept as") == 1
    attempt(machine, "third", "finish", *JOB)
    assert kept(machine) == [("early", "first"), ("late", "first"), ("settings", "first")]
    assert not list(machine.work.glob("*.resume.d"))


def test_continued_step_gets_its_own_files_back_but_not_the_job_scripts(machine):
    write_job(machine)
    attempt(machine, "first", "kill", *JOB)
    attempt(machine, "second", "kill", *JOB)
    attempt(machine, "third", "finish", *JOB)
    texts = [(machine.work / name).read_text() for name in ("out/early", "out/late", "settings")]
    assert texts == ["first", "third", "third"]


def test_child_process_destroys_nothing_of_the_unfinished_run(machine):
    by_child = "os.system('rm -f out/late; cp .cache/word out/early')"
    (machine.work / "train.py").write_text(
        SCRIPT.replace('pathlib.Path("out/early").write_text(setting("word"))', by_child))
    attempt(machine, "first", "raise", *RUN)
    assert attempt(machine, "second", "finish", *RUN).err.count("It is kept as") == 1
    assert kept(machine) == [("early", "first"), ("late", "first")]


@pytest.fixture
def volume(machine):
    """The output folder, as a disk of 8 MiB of its own."""
    folder = machine.work / "out"
    folder.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m,mode=700", "tmpfs", folder],
                      capture_output=True).returncode:
        pytest.skip("mount is not permitted")
    yield folder
    subprocess.run(["umount", "-l", folder], check=True)


def test_files_at_the_top_of_a_volume_are_kept_outside_it(machine, volume):
    attempt(machine, "first", "raise", *RUN)
    attempt(machine, "second", "finish", *RUN)
    assert sorted(path.name for path in volume.iterdir()) == ["early", "late"]
    assert kept(machine) == [("early", "first"), ("late", "first")]


def test_run_stops_if_the_disk_cannot_hold_both_versions(machine, volume):
    (volume / "run").mkdir()
    (machine.work / "train.py").write_text(SCRIPT.replace("out/", "out/run/"))
    word = "x" * (3 << 20)
    attempt(machine, word, "raise", *RUN)
    stopped = attempt(machine, "second", "raise", *RUN).err
    assert "FileNotKept" in stopped and "out/run/early" in stopped
    assert (volume / "run/early").read_text() == word
