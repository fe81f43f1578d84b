"""A loop that an installed package must continue after a kill, with the result of plain Python."""

import random
import shutil
import signal

from long_cells import CUES, install_cues
from stock_jupyter import wait_for_new_process
from waiting import wait_until

LOOP = f"""{CUES}
import random
random.seed(1)
total = 0
for step in range(6):
    total += random.random()
    print("step", step, flush=True)
    save_if(step == 2, "save" + NAME)
    kill_if(step == 4, "kill" + NAME)
print(total)"""


def expected_rest():
    """What the loop prints after its savepoint."""
    generator, total = random.Random(1), 0
    for _ in range(6):
        total += generator.random()
    return f"step 3\nstep 4\nstep 5\n{total}"


def provide_cues(user):
    """Call it before the user starts a server."""
    user.env.update(PYTHONPATH=install_cues(user.home), REITOS_STATE_AUTOSAVE="1000000")


def check_cell_continues(user, notebook):
    pid = int(notebook.run("import os; NAME = 'cell'; print(os.getpid())"))
    notebook.channels.execute_async(LOOP)
    wait_for_new_process(user, notebook.kid, pid)
    notebook.reconnect()
    assert notebook.run("%reitos continue") == expected_rest()


def check_script_continues_from(bucket, user):
    """The second run has only the bucket, which also tests the signatures of the package's libcurl."""
    data = user.home / "script-data"
    env = user.env | bucket.env() | {"REITOS_MIRROR": bucket.url, "REITOS_DATA": str(data)}
    (user.work / "train.py").write_text(f"NAME = 'script'\n{LOOP}")
    others = set(user.processes())
    user("run", "train.py", "--resume", rc=-signal.SIGKILL, env=env)
    wait_until(lambda: set(user.processes()) <= others, "the store's process to exit")
    shutil.rmtree(data)
    assert user("run", "train.py", "--resume", env=env).out.strip() == expected_rest()
