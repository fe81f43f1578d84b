"""Secrets survive a crash and sleep in the shim's memory, and never reach the disk."""

import contextlib
from pathlib import Path

import pytest
from daemon import VENV, Daemon
from idle_notebook import Sleeper
from live_notebook import Notebook
from reopening import reopen, start_cell
from waiting import DEADLINE

PYTHON = str(VENV / "bin/python")
TYPED, PIN, INHERITED = "typed-4711-pässword", "1234", "inherited-0815-token"
SETUP = """
import os
from getpass import getpass
token = getpass()
pin = getpass()
headers = {"Authorization": f"Bearer {token}", "raw": token.encode(), "pin": pin, "retries": 3}
os.environ["SERVICE"] = token
hub = os.environ["HUB_TOKEN"]
numbers = [str(n) for n in (1234, 12345)]
"""
SHOW = "print(token == os.environ['SERVICE'] == headers['raw'].decode() == headers['Authorization'][7:],\n" \
       "      token[::-1], pin[::-1], headers['pin'] is pin, hub[::-1], numbers)"
SHOWN = f"True {TYPED[::-1]} {PIN[::-1]} True {INHERITED[::-1]} ['1234', '12345']"


@pytest.fixture(scope="module")
def server():
    d = Daemon(python=PYTHON, sleep_after=1, env={"HUB_TOKEN": INHERITED})
    try:
        yield d.start()
    finally:
        d.close()


def answer_prompts(nb, code, *answers):
    request = nb.c.execute_async(code, allow_stdin=True)
    for answer in answers:
        while nb.c.recv(DEADLINE)["header"]["msg_type"] != "input_request":
            pass
        nb.c.request("input_reply", {"value": answer}, channel="stdin")
    assert nb.collect(request).status == "ok"


def stored(nb):
    """The last version's image, since packs are compressed, and all files of the data folder."""
    nb.calm()
    data = [nb.text("import reitos.kernel.current as k; fd = k.keeper.ask('checkout', version=k.keeper.version)"
                    "[1][0]; print(os.pread(fd, 1 << 24, 0).hex()); os.close(fd); del k, fd")]
    files = [bytes.fromhex(data[0])]
    for path in Path(nb.d.data).rglob("*"):
        with contextlib.suppress(OSError):
            files.append(path.read_bytes() if path.is_file() else b"")
    return b"".join(files)


def test_secrets_survive_a_crash_and_sleep_without_reaching_the_disk(server):
    nb = Sleeper(server, "kept.ipynb")
    answer_prompts(nb, SETUP, TYPED, PIN)
    nb.run("%reitos keep")
    nb.calm()
    nb.kill(nb.pid())
    r = nb.run(SHOW)
    assert r.text.strip() == SHOWN and "ecret" not in nb.shown(r)
    nb.run("%reitos keep off")
    nb.sleeps()
    assert nb.text(SHOW) == SHOWN
    disk = stored(nb)
    assert b"Authorization" in disk and TYPED.encode() not in disk and INHERITED.encode() not in disk

    nb.run("%reitos include token")
    assert TYPED.encode() in stored(nb)
    nb.server.stop_kernel(nb.kid)


@pytest.mark.extended
def test_continuing_first_still_names_missing_secrets(daemon_factory):
    """`%reitos continue` replaces the notice of the restore."""
    d = daemon_factory(python=PYTHON)
    nb = Notebook(d)
    answer_prompts(nb, "import os, time; from getpass import getpass; headers = {'key': getpass()}", TYPED)
    start_cell(nb, "while not os.path.exists('release'):\n    open('started', 'w').close(); time.sleep(0.01)")
    d.stop()
    Path(d.root, "release").touch()
    nb = reopen(d.start())
    assert "headers" in nb.shown(nb.run("%reitos continue"))


def test_later_kernel_names_the_secrets_that_it_lacks(server):
    nb = Sleeper(server, "later.ipynb")
    answer_prompts(nb, SETUP, TYPED, PIN)
    nb.calm()
    nb.run("%reitos tag evening")
    nb.server.stop_kernel(nb.kid)
    nb = Sleeper(server, "later.ipynb")
    r = nb.run("%reitos checkout evening")
    said = r.text + nb.shown(r)
    for expected in ("token", "pin", "secrets are not saved to disk", "headers", "SERVICE"):
        assert expected in said
    for unhelpful in "Still saved", "Unsaveable", "recompute":
        assert unhelpful not in said
    assert nb.text("print({'token', 'headers'} & {*dir()}, 'SERVICE' in os.environ, hub[::-1], numbers)") == (
        f"set() False {INHERITED[::-1]} ['1234', '12345']")
    nb.server.stop_kernel(nb.kid)
