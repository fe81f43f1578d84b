"""The gate of the message catalogue, on a catalogue of one entry."""

import subprocess
from pathlib import Path

import pytest

GATE = Path(__file__).parents[3] / "scripts/lint/messages.py"
ENTRY, CALLER = "messages/a.toml", "python/reitos/wording/a.py"
FILES = {
    ENTRY: 'title = "A"\n[lost]\nshown_by = ["kernel", "shim"]\ntext = "[{count:d}] {why}: %reitos log"\n'
           'cause = "A crash."\nremedy = "Run it."\n',
    CALLER: 'from reitos.wording.messages import message\nmessage("lost", count=1, why="")\n',
    "messages/internal-variables.txt": "_\n",
    "messages/key-formats.txt": "key key-[0-9]+\n",
    "src/common/base/a.c": "MSG_LOST",
    "web/common/a.ts": "",
    "docs/reference/a.md": "",
}


@pytest.fixture
def tree(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
    subprocess.run([GATE, "--write"], cwd=tmp_path, check=True)
    return tmp_path


def test_an_entry_becomes_a_format_and_a_row(tree):
    assert 'MSG_LOST_TEXT "[%d] %s: %%reitos log"' in (tree / "src/common/base/messages.h").read_text()
    assert "[COUNT] WHY: %reitos log | A crash. | Run it." in (tree / "docs/reference/messages.md").read_text()


def test_a_retired_entry_keeps_only_its_row(tree):
    (tree / ENTRY).write_text(FILES[ENTRY].replace('"kernel", "shim"', '"retired"'))
    (tree / CALLER).write_text("")
    subprocess.run([GATE, "--write"], cwd=tree, check=True)
    assert "MSG_LOST" not in (tree / "src/common/base/messages.h").read_text()
    assert "`lost`" in (tree / "docs/reference/messages.md").read_text()


@pytest.mark.parametrize("path,old,new,problem", [
    (ENTRY, "A crash", "A kill", "messages.md: out of date"),
    (ENTRY, 'remedy = "Run it."', "", "'remedy'"),
    (ENTRY, "log", "REITOS_CONTINUE=kept", "instead of REITOS_CONTINUE"),
    (ENTRY, "log", "$choose(kept)", "there is no term $choose"),
    (ENTRY, "log", "daemon", 'the word "daemon"'),
    (ENTRY, '"shim"', '"extension"', "the extension does not show it"),
    (CALLER, '"lost"', '"gone"', "no message gone"),
    (ENTRY, "cause =", 'hosts.shell = "Lost."\ncause =', "no host shell"),
    (ENTRY, "cause =", 'hosts.script = "{how}"\ncause =', "has the field how"),
    (ENTRY, "log", "$cel", "no term $cel"),
    (CALLER, "\nmessage(", '\nNotResumable("it is lost")\nmessage(', "takes a message"),
    (CALLER, "\nmessage(", '\nLASTING_CODES = {"lost", "gone"}\nmessage(', "no message gone"),
    (CALLER, "\nmessage(", '\nerrors.Unsaveable(f"open {kind}")\nmessage(', "takes a message"),
    (CALLER, "\nmessage(", '\nRefused(why if why else "no " + name)\nmessage(', "takes a message"),
    (CALLER, "\nmessage(", '\nUnsaveable(message(code))\nmessage(', "takes stored_reason()"),
    (CALLER, "\nmessage(", '\nstored_reason("lost")\nmessage(', "takes the fields"),
    (CALLER, "why=", "how=", "takes the fields"),
])
def test_a_violation_is_reported(tree, path, old, new, problem):
    (tree / path).write_text(FILES[path].replace(old, new))
    done = subprocess.run([GATE], cwd=tree, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and problem in done.stdout + done.stderr
