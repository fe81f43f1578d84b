"""Programs and kernels start with libreitos-audit.so, and REITOS's services leave a run's journal."""

import contextlib
import os
import subprocess
from pathlib import Path

import pytest
from cli import PYTHON, Cli, code, text_of
from waiting import DEADLINE, wait_until

REPORT = """import ctypes, os, subprocess
print(hasattr(ctypes.CDLL(None), 'reitos_audit_mark'), os.environ.get('LD_PRELOAD'),
      b'libreitos-audit' in subprocess.check_output(['cat', '/proc/self/maps'], env={}))
"""


@pytest.fixture
def cli():
    with contextlib.closing(Cli()) as made:
        yield made


@pytest.mark.parametrize(("words", "expected"), [
    (["--resume", "a.py"], "True None True"), (["--resume", "--retry", "1", "a.py"], "True None True"),
    (["--resume", "--", "sh", "-c", f"{PYTHON} a.py"], "True None True"), (["a.py"], "False None False")])
def test_protected_script_is_observed(cli, words, expected):
    (cli.work / "a.py").write_text(REPORT)
    assert cli("run", *words).out.strip() == expected


def test_command_is_observed(cli):
    assert "libreitos-audit" in cli("run", "--resume", "--", "cat", "/proc/self/maps").out


@pytest.mark.parametrize("zygote_wait", ["0", "1"])
def test_kernel_is_observed(cli, zygote_wait):
    cli.env["REITOS_ZYGOTE_WAIT"] = zygote_wait
    cli.notebook("a.ipynb", code(REPORT))
    cli("run", "a.ipynb", "-o", "b.ipynb")
    assert text_of(cli.read("b.ipynb")["cells"][0]).strip() == "True None True"


def test_services_leave_the_journal(cli):
    cli.env.update(REITOS_WRITES=str(cli.home / "outer"), REITOS_NOTIFY_AFTER="0",
                   REITOS_NOTIFY_COMMAND='echo "<$REITOS_WRITES>" > notified')
    (cli.work / "a.py").write_text("input()")
    script = cli.start("run", "--resume", "a.py", stdin=subprocess.PIPE)

    def read_store_environment():
        for process in Path("/proc").glob("[0-9]*"):
            try:
                if (process / "comm").read_text() == "reitos-store\n":
                    entries = (process / "environ").read_bytes().split(b"\0")
                    if os.fsencode(f"HOME={cli.home}") in entries:
                        return entries
            except OSError:  # it has ended, or is another user's
                continue
        return None

    try:
        assert b"REITOS_WRITES=" in wait_until(read_store_environment)
    finally:
        script.communicate("\n", timeout=DEADLINE)
    assert (cli.home / "notified").read_text() == "<>\n"
