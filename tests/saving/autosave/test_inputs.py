"""A run stops if an input that it has read has changed, and continues unasked otherwise."""

import json
import os
import signal
import subprocess
from contextlib import closing

import pytest
import run_status
from cli import Cli, code
from cuda_double import ML_PYTHON
from long_cells import CUES, install_cues
from waiting import DEADLINE, scaled

KILLED = -signal.SIGKILL
RUN = "run", "train.py", "--resume"
SECRET = "q7Rt2Xv9Lm4Kp8Zs3Wn6"
LOOP = """for step in range(8):
    save_if(step == 2); kill_if(step == 3)
    save_if(step == 5, 'second save'); kill_if(step == 6, 'second kill')
"""
READS = f"""import os, time, library
{CUES}
rate = os.environ["RATE"]
name = os.path.expandvars("$SET")
options = {{name: value for name, value in os.environ.items() if name.startswith("APP_")}}
sizes = [len(open(name).read()) for name in ("a.yaml", "train.csv", "state.json", ".env")]
has_token = bool(os.getenv("HF_TOKEN")), len(dict(os.environ)) > 0, len(os.listdir()) > 0
samples, checkpoints = sorted(os.listdir("samples")), os.listdir("out")
{LOOP}    fresh = open("flag").read(), open(f"samples/{{step}}").read()
    pause = int(os.environ["PAUSE"])
    if pause > 2: raise ValueError
    time.sleep(pause / 1000)
    open("state.json", "w").write(str(step))
    open(f"out/{{step}}", "w").close()
"""


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
        yield made


def write(cli, files):
    for name, text in files.items():
        (cli.work / name).parent.mkdir(exist_ok=True)
        (cli.work / name).write_text(text)


def changed_inputs(cli, *arguments):
    """Returns the verdict of each line of the plan that names an input."""
    plan = json.loads(cli(*RUN, "--dry-run", "--json", "--", *arguments).out)
    return {each["name"]: each["verdict"] for each in plan["changes"]
            if each["kind"] in ("argument", "environment", "file", "package")}


def test_only_real_changes_stop_a_script(cli):
    site = cli.home / "site-packages"
    (site / "library.py").write_text("import os\nos.getenv('LIBRARY_MODE')")
    (site / "library-1.dist-info").mkdir()
    write(cli, {"train.py": READS, "a.yaml": "a: 1", "train.csv": "1,2\n" * 100_000, "state.json": "",
                "flag": "", ".env": f"API_KEY={SECRET}", "out/old": "",
                **{f"samples/{n}": "" for n in range(9)}})
    cli.env.update(RATE="1", SET="a", APP_A="1", PAUSE="1", HF_TOKEN=SECRET[::-1], SLURM_JOB_ID="4815")
    cli(*RUN, "--", "--out", "run-4815", "--port=1", "--lr", "1", rc=KILLED)

    write(cli, {"a.yaml": "a: 1", "train.csv": "1,2\n" * 100_000, "flag": "1", "samples/1": "1", "job.o1": "",
                ".env": f"API_KEY={SECRET.swapcase()}"})
    (site / "library-1.dist-info").rename(site / "library-2.dist-info")
    cli.env.update(PAUSE="2", UNREAD="1", LIBRARY_MODE="1", HF_TOKEN=SECRET * 2, SLURM_JOB_ID="6234")
    same = "--out", "run-6234", "--port=2", "--lr"
    assert changed_inputs(cli, *same, "1") == {"$PAUSE": "certain", "library": "certain"}
    assert "--out run-4815" in cli(*RUN, "--", *same, "1", rc=KILLED).err

    write(cli, {"a.yaml": "a: 2", "train.csv": "1,2\n" * 99_999 + "1,3\n"})
    (cli.work / "samples/8").unlink()
    cli.env.update(RATE="100", SET="b", APP_B="1")
    expected = "--lr", "$RATE", "$SET", "$APP_B", "a.yaml", "train.csv", "samples/"
    assert changed_inputs(cli, *same, "2") == dict.fromkeys(expected, "confirm")
    found = subprocess.run(["grep", "-rl", SECRET, cli.home], capture_output=True, timeout=DEADLINE,
                           check=False)
    assert found.stdout == b""


@pytest.mark.parametrize(("choice", "remaining"), [
    ("--apply", set()),
    pytest.param("--as-saved", {"arguments", "$RATE", "a.yaml"}, marks=pytest.mark.extended)])
def test_the_choice_sets_the_baseline_of_later_savepoints(cli, choice, remaining):
    write(cli, {"a.yaml": "1", "train.py": f"import os, sys\n{CUES}\n"
                f"rate = sys.argv[1] + os.environ['RATE'] + open('a.yaml').read()\n{LOOP}    print(rate)"})
    cli.env["RATE"] = "1"
    cli(*RUN, "--", "1", rc=KILLED)
    cli.env["RATE"] = "2"
    write(cli, {"a.yaml": "2"})
    assert set(cli(*RUN, choice, "--", "2", rc=KILLED).out.split()) == {"111" if remaining else "222"}
    assert changed_inputs(cli, "2").keys() == remaining


def test_a_run_that_stops_with_its_plan_runs_no_exit_handler(cli):
    write(cli, {"train.py": f"import atexit, os\n{CUES}\natexit.register(print, 'end')\n"
                            f"rate = os.environ['RATE']\n{LOOP}    float(rate)"})
    cli.env["RATE"] = "1"
    cli(*RUN, rc=KILLED)
    cli.env["RATE"] = "2"
    assert cli(*RUN, rc=2).out == ""
    cli(*RUN, "--apply", rc=KILLED)
    assert cli(*RUN).out == "end\n"


def test_a_variable_that_only_the_loop_reads_needs_consent(cli):
    write(cli, {"train.py": f"import os\n{CUES}\n{LOOP}    print(os.environ['RATE'])"})
    cli.env["RATE"] = "1"
    cli(*RUN, rc=KILLED)
    cli.env["RATE"] = "100"
    assert cli(*RUN, rc=2).out == ""
    assert set(cli(*RUN, "--as-saved", rc=KILLED).out.split()) == {"1"}
    assert set(cli(*RUN, "--apply").out.split()) == {"100"}


def test_a_sampled_file_stops_a_run_unless_a_new_job_has_copied_it(cli):
    names = "own.csv", "local/copy.csv"
    write(cli, {"train.py": f"{CUES}\nheads = [open(name).read(4) for name in {names}]\n{LOOP}",
                **dict.fromkeys(names, "1,2\n" * 1000)})
    for name in names:
        os.truncate(cli.work / name, 129 << 20)
    cli.env.update(SLURM_JOB_ID="4815", SLURM_TMPDIR=str(cli.work / "local"))
    cli(*RUN, rc=KILLED)
    for name in names:
        (cli.work / name).touch()
    assert changed_inputs(cli) == {"own.csv, local/copy.csv": "confirm"}
    cli.env["SLURM_JOB_ID"] = "6234"
    assert changed_inputs(cli) == {"own.csv": "confirm"}
    cli.env["SLURM_JOB_START_TIME"] = str(int((cli.work / "own.csv").stat().st_ctime))
    cli(*RUN, rc=KILLED)
    assert "samples of the contents are the same: own.csv" in run_status.notes_of(cli.data)


def test_what_an_earlier_cell_has_read_in_an_earlier_process(cli):
    write(cli, {"a.yaml": "old", "same.json": "old", "cue-second kill": ""})
    reads = "texts = [open(name).read() for name in ('a.yaml', 'same.json')]"
    cli.notebook("a.ipynb", code(f"{CUES}\n{reads}"), code("import os\nassert os.path.exists('go')"),
                 code(LOOP))
    cli("run", "a.ipynb", "--resume", rc=1)
    write(cli, {"go": ""})
    cli("run", "a.ipynb", "--resume", rc=1)
    write(cli, {"a.yaml": "new"})
    os.utime(cli.work / "same.json", (0, 0))
    plan = json.loads(cli("run", "a.ipynb", "--resume", "--dry-run", "--json").out)
    files = [(each["name"], each["old"], each["new"]) for each in plan["changes"] if each["kind"] == "file"]
    assert files == [("a.yaml", "old", "new")], plan


@pytest.mark.extended
@pytest.mark.parametrize("is_in_loop", [False, True])
def test_too_many_files_stop_a_run_unless_its_loop_reads_them(cli, is_in_loop):
    reads = "for n in range(300): open(f'samples/{n}').close()\n"
    start = f"{CUES}\nfrom reitos.autosave.files.inputs import recorder\nrecorder.ENTRIES_MAX = 200\n"
    write(cli, {"train.py": start + (f"{LOOP}    {reads}" if is_in_loop else reads + LOOP),
                **{f"samples/{n}": "" for n in range(300)}})
    cli(*RUN, rc=KILLED)
    cli(*RUN, rc=KILLED if is_in_loop else 2)


@pytest.mark.extended
def test_compiled_code_may_read_the_environment(cli):
    write(cli, {"train.py": """import os, torch
@torch.compile(fullgraph=True, backend="eager")
def scale(x): return x * int(os.environ.get("RATE", "1")) * int(os.getenv("UNSET", "3"))
print(scale(torch.ones(1)).item())"""})
    cli.env["RATE"] = "2"
    assert cli("run", "--resume", "--", ML_PYTHON, "train.py", timeout=scaled(300)).out == "6.0\n"
