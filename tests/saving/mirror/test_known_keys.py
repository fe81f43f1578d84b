"""Keys of known formats stay out of mirrors and the working folder, and runs that have them still continue."""

import base64
import ctypes
import hashlib
import json
import re
import shutil
import signal
import struct
from contextlib import closing
from pathlib import Path

import pytest
from cli import code
from live_notebook import Notebook
from long_cells import CUES, install_cues
from mirrored_home import Opened, flush
from rented_machine import RUN, RentedMachine

from daemon import Daemon

KILLED = -signal.SIGKILL
DOOMED = "REITOS_TEST_DOOMED"


def synthetic(start, word, length, end=""):
    return start + (f"Synthetic{word}0" * 9)[:length] + end


TYPED = synthetic("hf_", "Typed", 34)
CONSTANT = synthetic("sk-" + "ant-api03-", "Constant", 80)
PRINTED = synthetic("ghp_", "Printed", 36)
PASSED = synthetic("sk-", "Passed", 48)
PEM = synthetic("-----BEGIN RSA " + "PRIVATE KEY-----\n", "Pem", 64, "\n-----END RSA PRIVATE KEY-----")
OTHERS = [synthetic("AKIA", "Aws", 16).upper(), synthetic("wandb_v1_", "Wandb", 77),
          synthetic("sk-" + "proj-", "Project", 90), synthetic("postgresql://ada:", "Url", 14, "@db.invalid/x")]
TRACE = re.compile(rb"synthetic[a-z]+0", re.IGNORECASE)


def digest(*values):
    return hashlib.sha256(repr(values).encode()).hexdigest()


def decoded(mirror):
    """Returns all that a mirror holds: its files, their chunks, and the records that pages have in Base64."""
    zstd = ctypes.CDLL("libzstd.so.1")
    parts = []
    for path in filter(Path.is_file, mirror.rglob("*")):
        data = path.read_bytes()
        parts.append(data)
        for index in range(struct.unpack_from("<I", data, 12)[0] if path.suffix == ".pack" else 0):
            flags, stored, size, _, offset = struct.unpack_from("<33xB2xIIIQ", data, 24 + 56 * index)
            if flags & 1:
                chunk = ctypes.create_string_buffer(size)
                assert zstd.ZSTD_decompress(chunk, size, data[offset:offset + stored], stored) == size
                parts.append(chunk.raw)
    whole = b"".join(parts)
    return whole + b"".join(map(base64.b64decode, re.findall(rb'"inline": ?"([^"]*)"', whole)))


def assert_has_no_key(mirror, control):
    contents = decoded(mirror)
    assert control in contents
    assert [contents[max(0, key.start() - 80):key.end()] for key in TRACE.finditer(contents)] == []


def holders(folder):
    return [path.name for path in folder.rglob("*") if path.is_file() and TRACE.search(path.read_bytes())]


# ---- scripts ----

SCRIPT = f'''import argparse, hashlib, os, sys
{CUES}
parser = argparse.ArgumentParser()
for name in "--token", "--service", "--url", "--rate":
    parser.add_argument(name)
parser.add_argument("settings", nargs="*")
args = parser.parse_args()
CONSTANTS
for step in range(5):
    print("step", step, args.service, flush=True)
    save_if(step == 2)
    kill_if(step == 3 and "{DOOMED}" in os.environ)
print(hashlib.sha256(repr((args.token, args.service, sys.argv[1:], read())).encode()).hexdigest())
'''
PLAIN_SCRIPT = SCRIPT.replace("CONSTANTS", "read = int")
KEYED_SCRIPT = SCRIPT.replace("CONSTANTS", f"def read():\n    return {CONSTANT!r}, os.environ['HF_TOKEN']\n"
                                           f"os.environ['HF_TOKEN'] = {TYPED!r}")


@pytest.fixture
def rent_script(tmp_path):
    machines = []

    def rent(script):
        machines.append(RentedMachine(tmp_path, script, REITOS_MIRROR=str(tmp_path / "bucket")))
        return machines[-1]

    yield rent
    for machine in machines:
        machine.close()


def kill(machine, *words):
    machine.env[DOOMED] = "1"
    machine(*words, rc=KILLED)
    del machine.env[DOOMED]
    machine.await_exit()


@pytest.mark.parametrize("command", [(*RUN, "--"), ("run", "--resume", "--", "python", "train.py")])
def test_working_folder_has_no_secret_argument(rent_script, command):
    machine = rent_script(PLAIN_SCRIPT)
    machine.env["PATH"] = f"{Path(machine.env['REITOS_PYTHON']).parent}:{machine.env['PATH']}"
    token = synthetic("", "Token", 20)
    words = [synthetic("key=", "Hydra", 20), synthetic("hub.token=", "Word", 14), f"--token={token}",
             "--service", PASSED, "--url", OTHERS[-1], "--token", token]
    kill(machine, *command, *words)
    assert list(machine.work.rglob("*.resume")) and holders(machine.work) == []
    shown = machine("runs", "show", "./train.py").out
    assert "step 2 ********" in shown and not TRACE.search(shown.encode())
    output = machine(*command, *words).out
    assert "step 0" not in output and output.split()[-1] == digest(token, PASSED, words, 0)


def test_changed_arguments_are_noticed_and_no_mask_reaches_the_script(rent_script):
    machine = rent_script(PLAIN_SCRIPT)
    words = ["--service", PASSED, "--token", "synthetic"]
    kill(machine, *RUN, "--", *words)
    other = ["--service", synthetic("sk-", "Other", 48), *words[2:]]
    plan = machine(*RUN, "--", *other, rc=2).err
    assert "--service" in plan and not TRACE.search(plan.encode())
    assert "--rate" in machine(*RUN, "--", *words, "--rate", "2", rc=2).err
    assert "give it again" in machine(*RUN, "--as-saved", "--", *words[:2], rc=2).err
    output = machine(*RUN, "--as-saved", "--", *other).out
    assert output.split()[-1] == digest("synthetic", PASSED, words, 0)


def test_run_file_of_an_earlier_release_continues_and_loses_its_secrets(rent_script):
    machine = rent_script(PLAIN_SCRIPT.replace("step == 2)", "step in (1, 3), f'save{step}')")
                          .replace(f'step == 3 and "{DOOMED}" in os.environ', "step in (2, 4), f'kill{step}'"))
    words = ["--service", PASSED, "--token", TYPED]
    kill(machine, *RUN, "--", *words)
    path = machine.work / "train.resume"
    path.write_text(json.dumps({**json.loads(path.read_text()), "arguments": words}))
    kill(machine, *RUN, "--", *words)
    assert holders(machine.work) == []
    assert machine(*RUN, "--", *words).out.split()[-1] == digest(TYPED, PASSED, words, 0)


def test_script_continues_on_a_machine_that_is_given_its_keys(rent_script, tmp_path):
    machine = rent_script(KEYED_SCRIPT)
    words = ["--service", PASSED, "--token", PRINTED]
    kill(machine, *RUN, "--", *words)
    assert_has_no_key(tmp_path / "bucket", b"hexdigest")
    machine.replace()
    done = machine(*RUN, "--", *words)
    assert "step 0" not in done.out, done.err
    assert done.out.split()[-1] == digest(PRINTED, PASSED, words, (CONSTANT, TYPED))
    machine.await_exit()
    assert not TRACE.search(decoded(tmp_path / "bucket"))


def test_large_log_with_a_printed_key_is_not_carried(rent_script, tmp_path):
    written = f"print('padding ' * 9000, 'ghp_' + {PRINTED[:3:-1]!r}[::-1], file=open('train.log', 'w'))"
    machine = rent_script(SCRIPT.replace("CONSTANTS", written))
    kill(machine, *RUN)
    assert_has_no_key(tmp_path / "bucket", b"train.log")
    assert holders(machine.work) == ["train.log"]


def test_file_with_a_setting_that_is_named_like_a_key_is_carried(rent_script):
    written = "read = int\nwith open('arguments.json', 'w') as file:\n    print(sys.argv[1:], file=file)"
    machine = rent_script(SCRIPT.replace("CONSTANTS", written))
    words = ["model_key=facebook/opt-1.3b", "label_key=cell_type_level_2"]
    kill(machine, *RUN, "--", *words)
    assert json.loads((machine.work / "train.resume").read_text())["arguments"] == words
    machine.replace()
    assert "step 0" not in machine(*RUN, "--", *words).out
    assert (machine.work / "arguments.json").read_text() == f"{words}\n"


# ---- notebooks ----

SETUP = f'''import hashlib, os
{CUES}
token = {TYPED!r}
pem = {PEM!r}
settings = {{"others": {OTHERS!r}, "header": "Bearer " + token}}
def read():
    return {CONSTANT!r}
plain = 7'''
PRINT = f"shown = 'ghp_' + {PRINTED[:3:-1]!r}[::-1]\nprint(shown)"
TRAIN = f'''for step in range(5):
    print(step, token, {PASSED!r})
    save_if(step == 2)
    kill_if(step == 3 and "{DOOMED}" in os.environ)
result = hashlib.sha256(repr((token, pem, settings, read(), {PASSED!r})).encode()).hexdigest()
print(result)'''
RESULT = digest(TYPED, PEM, {"others": OTHERS, "header": f"Bearer {TYPED}"}, CONSTANT, PASSED)


def write_cells(folder, *sources):
    cells = [code(source, id=f"c{index}") for index, source in enumerate(sources)]
    notebook = {"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 5}
    (folder / "a.ipynb").write_text(json.dumps(notebook))


def start(tmp_path, data, **env):
    daemon = Daemon({"REITOS_STATE_AUTOSAVE": "1000000", **env}, str(tmp_path / "work"), spares=0,
                    mirror=tmp_path / "bucket")
    daemon.env["PYTHONPATH"], daemon.data = install_cues(Path(daemon.home)), str(tmp_path / data)
    return closing(daemon.start())


def stored_keys(daemon):
    return {path.read_text() for path in Path(daemon.data, "keys").iterdir()}


@pytest.fixture
def interrupted(tmp_path):
    """Leaves a notebook with an unfinished cell in the data folder `own`, and in the mirror."""
    with start(tmp_path, "own", **{DOOMED: "1"}) as daemon:
        notebook = Notebook(daemon)
        notebook.run(SETUP)
        notebook.run("# " + "long " * 2000)  # the history moves to its archive
        notebook.run(PRINT)
        notebook.run(f"raise ValueError({PASSED!r})", "error")
        notebook.calm()
        notebook.run(TRAIN, "error")
        flush(daemon)
        daemon.lose()
    assert_has_no_key(tmp_path / "bucket", b"def read():")


def test_notebook_continues_on_its_own_machine_without_the_cells(interrupted, tmp_path):
    write_cells(tmp_path / "work")
    with start(tmp_path, "own") as daemon:
        notebook = Opened(daemon)
        notebook.run("%reitos continue")
        assert notebook.text("print(result, shown, In[1])") == f"{RESULT} {PRINTED} {SETUP}"
        notebook.calm()
        flush(daemon)
        assert_has_no_key(tmp_path / "bucket", b"def read():")
        assert notebook.text("import reitos; print(reitos.load('a.ipynb', 'token'))") == TYPED
        commented = synthetic("hf_", "Comment", 34)
        notebook.run(f"remark = 1  # {commented}")
        notebook.calm()
        assert {commented, PRINTED} <= stored_keys(daemon)
        notebook.run("%reitos forget remark --sources")
        notebook.run("%reitos forget shown")
        assert not {commented, PRINTED} & stored_keys(daemon)


def test_another_machine_takes_the_keys_from_the_notebook(interrupted, tmp_path):
    write_cells(tmp_path / "work", SETUP, TRAIN)
    with start(tmp_path, "other") as daemon:
        notebook = Opened(daemon)
        said = notebook.shown(notebook.run("%reitos continue"))
        assert re.search(r"shown.*needs the key \*+key-", said) and "edited" not in said, said
        assert notebook.text("print(result, 'shown' in globals())") == f"{RESULT} False"


def test_another_machine_names_the_keys_that_it_lacks(interrupted, tmp_path):
    write_cells(tmp_path / "work")
    with start(tmp_path, "other") as daemon:
        notebook = Opened(daemon)
        said = notebook.shown(notebook.run("assert plain == 7 and not {'token', 'read'} & set(globals())"))
        assert "token" in said and "needs the key" in said, said
        assert "needs the key" in notebook.run("%reitos continue", "error").text
        assert notebook.text("print('result' in globals())") == "False"


def test_batch_notebook_continues_on_another_machine(rent_script, tmp_path):
    machine = rent_script("")
    cells = SETUP + "\nopen('started', 'a').write('once')", TRAIN
    machine.notebook("a.ipynb", *map(code, cells))
    machine.env[DOOMED] = "1"
    machine("run", "a.ipynb", "--resume", rc=1)
    del machine.env[DOOMED]
    machine.await_exit()
    assert_has_no_key(tmp_path / "bucket", b"def read():")
    shutil.rmtree(machine.data)
    machine("run", "a.ipynb", "--resume")
    assert RESULT in (machine.work / "a.out.ipynb").read_text()
    assert (machine.work / "started").read_text() == "once"
