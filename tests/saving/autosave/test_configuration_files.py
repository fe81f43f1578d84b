"""A cell or script that continues names the configuration files that it has read and that have changed."""

import os
from contextlib import closing

from cli import Cli, code
from long_cells import CUES, install_cues

READ = "texts = [open(name).read() for name in ('a.yaml', 'same.json', 'notes.txt', 'state.json')]"
LOOP = """secrets = open('.env').read()
for step in range(8):
    open('state.json', 'w').write(str(step))
    save_if(step == 2)
    kill_if(step == 4)
    save_if(step == 5, 'second save')
    kill_if(step == 6, 'second kill')"""
NOTICE = "Changed after being read: .env, a.yaml. "


def start(cli):
    cli.env.update(PYTHONPATH=install_cues(cli.home), REITOS_STATE_AUTOSAVE="1000000")
    for name in "a.yaml", "same.json", "notes.txt", "state.json", ".env":
        (cli.work / name).write_text("old")


def edit(cli):
    for name in "a.yaml", "notes.txt":
        (cli.work / name).write_text("edited")
    (cli.work / ".env").unlink()


def test_script():
    with closing(Cli()) as cli:
        start(cli)
        (cli.work / "train.py").write_text(f"{CUES}\n{READ}\n{LOOP}")
        cli("run", "train.py", "--resume", rc=-9)
        edit(cli)
        os.utime(cli.work / "same.json", (0, 0))
        assert NOTICE in cli("run", "train.py", "--resume", rc=-9).err
        assert NOTICE in cli("run", "train.py", "--resume").err


def test_a_file_that_an_earlier_cell_has_read():
    with closing(Cli()) as cli:
        start(cli)
        (cli.work / "cue-second kill").touch()
        cli.notebook("a.ipynb", code(f"{CUES}\n{READ}"), code(LOOP))
        cli("run", "a.ipynb", "--resume", rc=1)
        edit(cli)
        cli("run", "a.ipynb", "--resume")
        notice = cli.read("a.out.ipynb")["cells"][1]["outputs"][0]  # one about kept files may follow
        assert NOTICE in "".join(notice["data"]["text/plain"])
