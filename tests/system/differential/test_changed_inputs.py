"""A script gets its rate from outside, and the rate changes after a crash.

The script must stop. With --apply, its result must equal that of plain Python with the change at the savepoint.
"""

import signal
import subprocess
from contextlib import closing

import pytest
from cli import PYTHON, Cli
from long_cells import CUES, install_cues
from waiting import DEADLINE

SOURCES = {
    "argument": "sys.argv[1]",
    "copy": "dict(os.environ)['APP_RATE']",
    "expansion": "os.path.expandvars('$APP_RATE')",
    "prefix": "max(value for name, value in os.environ.items() if name.startswith('APP_'))",
    "table": "pathlib.Path('train.csv').read_text()",
    "listing": "len(glob.glob('data/*'))",
}
PROGRAM = """import glob, os, pathlib, sys
def main():
    rate, weight = int({source}), 0
    for step in range(6):
        weight = 2 * weight + rate
        {cue}
    print(weight)
main()
"""


def set_rate(cli, rate):
    cli.env["APP_RATE"] = str(rate)
    (cli.work / "train.csv").write_text(str(rate))
    (cli.work / "data").mkdir(exist_ok=True)
    (cli.work / f"data/{rate}").touch()


@pytest.mark.extended
@pytest.mark.parametrize("kind", SOURCES)
def test_a_changed_input_stops_or_applies_at_the_savepoint(kind):
    oracle = PROGRAM.format(source="1", cue="if step == 2: rate = 2")
    expected = subprocess.check_output([PYTHON, "-c", oracle], text=True, timeout=DEADLINE)
    with closing(Cli()) as cli:
        cli.env.update(PYTHONPATH=install_cues(cli.home), REITOS_STATE_AUTOSAVE="1000000")
        program = PROGRAM.format(source=SOURCES[kind], cue="save_if(step == 2); kill_if(step == 4)")
        (cli.work / "train.py").write_text(f"{CUES}\n{program}")
        set_rate(cli, 1)
        cli("run", "train.py", "--resume", "--", "1", rc=-signal.SIGKILL)
        set_rate(cli, 2)
        argument = "2" if kind == "argument" else "1"
        assert cli("run", "train.py", "--resume", "--", argument, rc=2).out == ""
        assert cli("run", "train.py", "--resume", "--apply", "--", argument).out == expected
