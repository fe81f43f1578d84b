"""A name or a version is erased: checked by a search for its bytes in all files of the data folder."""

import base64
import contextlib
import json
import os
import re
import sqlite3
import subprocess
import threading

import pytest
from daemon import BUILD, VENV
from jupyter_ws import Server
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

PYTHON = str(VENV / "bin/python")
# Values are made by code that does not hold them, since journals keep the source of cells.
SECRET = "''.join(chr(ord(c) + 1) for c in {!r})"


def hidden(text):
    return SECRET.format("".join(chr(ord(c) - 1) for c in text))


def zstd():
    """Decompresses frames, if the machine's Python can."""
    import ctypes
    import ctypes.util
    lib = ctypes.CDLL(ctypes.util.find_library("zstd"))
    lib.ZSTD_findFrameCompressedSize.restype = lib.ZSTD_decompress.restype = ctypes.c_size_t

    def decompress(data):
        source = ctypes.create_string_buffer(data, len(data))
        size = lib.ZSTD_findFrameCompressedSize(source, ctypes.c_size_t(len(data)))
        if lib.ZSTD_isError(ctypes.c_size_t(size)):
            return b""
        to = ctypes.create_string_buffer(1 << 24)
        n = lib.ZSTD_decompress(to, ctypes.c_size_t(1 << 24), source, ctypes.c_size_t(size))
        return b"" if lib.ZSTD_isError(ctypes.c_size_t(n)) else to.raw[:n]
    return decompress


def bytes_of(path, decompress):
    """A file as it is, and what is in its compressed frames."""
    with open(path, "rb") as f:
        data = f.read()
    frames = [decompress(data[m.start():]) for m in re.finditer(rb"\x28\xb5\x2f\xfd", data)]
    return b"\n".join([data, *frames])


def found(folder, text):
    """Files that hold a text: plain, compressed, or as base64 at any offset."""
    raw, decompress = text.encode(), zstd()
    wanted = [raw] + [base64.b64encode(b"x" * i + raw)[4 if i else 0:-4] for i in range(3)]
    places = []
    for where, _, files in os.walk(folder):
        for file in files:
            path = os.path.join(where, file)
            if os.path.isfile(path) and any(w in bytes_of(path, decompress) for w in wanted):
                places.append(os.path.relpath(path, folder))
    return places


@pytest.fixture
def nb(daemon_factory):
    return Notebook(daemon_factory(python=PYTHON))


def run(nb, *sources):
    for source in sources:
        nb.run(source)
    nb.settle(len(sources))


def cli(nb, *args, rc=0, cwd=None):
    r = subprocess.run([str(BUILD / "reitos"), *args, "--data", nb.d.data], text=True,
                       capture_output=True, timeout=DEADLINE, cwd=cwd or nb.d.root, env=nb.d.env)
    assert r.returncode == rc, (r.returncode, r.stdout, r.stderr)
    return r.stdout if rc == 0 else r.stderr


SMALL, LARGE = "small secret 4711 of the notebook", "large secret 0815 of the notebook"
SESSION = ("a = [1, 2]", f"key = {hidden(SMALL)}; text = ({hidden(LARGE)} + ' ') * 50000", "b = a; c = 5",
           "key += '!'", "a.append(3)")


def test_name_is_gone_from_disk(nb):
    run(nb, *SESSION)
    assert found(nb.d.data, SMALL) and found(nb.d.data, LARGE)
    said = nb.text("%reitos forget key")
    assert "key is erased from 4 versions" in said and "still in this kernel" in said
    assert "still mentions it (use --sources to erase it) in versions: 2, 4" in said
    assert not found(nb.d.data, SMALL) and found(nb.d.data, LARGE)
    nb.run("d = 1")
    nb.settle(7)
    assert not found(nb.d.data, SMALL)  # nor saved again
    assert nb.text("print(len(key))") == str(len(SMALL) + 1)
    said = cli(nb, "forget", "text", nb.name)
    assert "Erased text from" in said and "Copies may remain in" in said
    nb.run("%reitos checkout 2")
    assert nb.text("print(a, 'text' in globals())") == "[1, 2] False"  # key is not saved, and so stays
    nb.run("%reitos checkout 5")
    assert nb.text("print(a, b is a, c)") == "[1, 2, 3] True 5"
    assert "no errors" in cli(nb, "store", "verify")
    assert "no version has a variable key" in nb.run("%reitos forget key", status="error").text


@pytest.mark.extended
def test_without_a_daemon(nb):
    run(nb, *SESSION)
    nb.server.stop_kernel(nb.kid)
    nb.d.stop()
    assert "Erased text from 4 versions" in cli(nb, "forget", "text", nb.name)
    assert not found(nb.d.data, LARGE) and found(nb.d.data, SMALL)
    assert "Erased key" in cli(nb, "forget", nb.name, "key")
    assert not found(nb.d.data, SMALL)


def test_sources(nb):
    """Of versions and of IPython's inputs. The journal keeps what the help says, and goes with the kernel."""
    run(nb, "a = 1", f"key = '{SMALL}'", "b = 2", "print(len(key))")
    said = nb.text("%reitos forget key --sources")
    assert "cell source that mentioned it was erased in versions: 2, 4" in said
    nb.run("c = 3")
    nb.settle(6)
    assert all("journal" in path for path in found(nb.d.data + "/kernels", SMALL))
    assert not found(nb.d.data + "/store", SMALL)
    nb.kill(int(nb.text("import os; print(os.getpid())")))
    assert nb.text("print(a, b, c, 'key' in globals(), [i for i in In[:-1] if 'secret' in i])") == \
        "1 2 3 False []"
    nb.server.stop_kernel(nb.kid)
    assert not found(nb.d.data, SMALL)


@pytest.mark.extended
def test_archived_inputs_are_restored_and_erased(nb):
    cells = [f"key = '{SMALL}'", "a = 1  # " + "é" * 9000, "b = 2", "c = 3  # " + "x" * 9000, "d = 4"]
    show_inputs = "import json; print(json.dumps(In[1:6]))"
    run(nb, *cells)
    nb.kill(nb.pid())
    assert json.loads(nb.text(show_inputs)) == cells
    assert found(nb.d.data + "/store", "RTINPUT")
    nb.run("%reitos forget key --sources")
    nb.run("e = 5")
    nb.calm()
    assert not found(nb.d.data + "/store", SMALL)
    nb.run("%reitos checkout 5")
    nb.calm()
    nb.kill(nb.pid())
    assert [source.strip() for source in json.loads(nb.text(show_inputs))] == ["", *cells[1:]]
    assert "no errors" in cli(nb, "store", "verify")


@pytest.mark.extended
def test_names_that_share_objects(nb):
    run(nb, f"key = [{hidden(SMALL)}]; user = {{'key': key}}", "alone = 1")
    said = nb.run("%reitos forget key", status="error").text
    assert "cannot be restored without it: user" in said
    assert found(nb.d.data, SMALL)
    assert "cannot be restored without it: user" in cli(nb, "forget", "key", nb.name, rc=1)
    assert "not saved from now on (nor user)" in nb.text("%reitos forget key --force")
    assert not found(nb.d.data, SMALL)
    nb.run("alone = 2")
    nb.settle(5)
    assert not found(nb.d.data, SMALL)
    nb.kill(int(nb.text("import os; print(os.getpid())")))
    assert "user (" in nb.shown(nb.run("alone")) or nb.text("print('user' in globals())") == "False"


def test_value_that_another_name_holds(nb):
    run(nb, f"user = {{'key': [{hidden(SMALL)}]}}; key = user['key']", "key")
    assert "its objects are STILL STORED as part of: user" in nb.text("%reitos forget key")
    assert found(nb.d.data, SMALL)


def test_report_warns_that_copies_of_a_string_are_not_found(nb):
    run(nb, "password = str(2**70)", "settings = {'password': password}")
    assert "copies of this value" in nb.text("%reitos forget password  # it is secret")


def test_version_is_erased(nb):
    run(nb, "a = 1", f"a = {hidden(SMALL)}", "a = 3", "b = 4")
    nb.run("%reitos tag two 2")
    assert "choose another name" in cli(nb, "tag", nb.name, "head", rc=2)
    assert "no tag is called nope" in cli(nb, "tag", nb.name, "-d", "nope", rc=1)
    assert found(nb.d.data, SMALL)
    assert "a kernel is at version 4" in cli(nb, "forget", "4", nb.name, rc=1)
    assert "Erased version 2" in cli(nb, "forget", "2", nb.name)
    assert not found(nb.d.data, SMALL)
    log = nb.log()
    assert {v["version"]: v["parent"] for v in log["versions"]} == {1: None, 3: 1, 4: 3} and log["tags"] == {}
    nb.run("c = 5")
    nb.settle(5)
    assert "version 1 is erased" in nb.text("%reitos forget 1")
    assert "no version 1" in nb.run("%reitos forget 1", status="error").text


@pytest.mark.extended
def test_which_notebook_is_meant(nb, tmp_path):
    """Erasing takes the one that the path leads to from the current folder, and no other of that name."""
    run(nb, "a = 1", "a = 2", "a = 3")
    nb.run("%reitos checkout 2")
    assert "* 2" in cli(nb, "log", nb.name)
    work, file = os.path.join(nb.d.root, "work"), os.path.join(nb.d.root, nb.name)
    os.makedirs(work)
    for stops in False, True:
        assert "a = 3" in cli(nb, "log", nb.name, cwd=work)  # its name in `reitos runs`
        assert "no saved versions" in cli(nb, "forget", "3", nb.name, rc=1, cwd=work)
        assert f"not in the served folder, {nb.d.root}" in cli(nb, "forget", "1", nb.name, rc=1, cwd=tmp_path)
        assert "a = 3" in cli(nb, "log", "../" + nb.name, cwd=work)
        assert "a = 3" in cli(nb, "log", file, cwd=tmp_path)
        assert "a = 3" in cli(nb, "log", nb.kid, cwd=tmp_path)
        if not stops:
            nb.d.stop()
    assert "a kernel with saved versions" in cli(nb, "log", "no", rc=1)


@pytest.mark.extended
def test_next_version_is_not_blamed(nb):
    run(nb, "a = [1]", "a = [2]", "1 + 1", "len(a)")
    assert "version 2 is erased" in nb.text("%reitos forget 2")
    said = "a was changed last by version 2, which was erased"
    assert nb.text("%reitos why a") == said == cli(nb, "why", nb.name, "a").strip()
    assert "version 3 is erased" in nb.text("%reitos forget 3")
    said = "a was changed last by version 4, or by one of the versions from 2 to 3 that were erased:\n\nlen(a)"
    assert nb.text("%reitos why a") == said


@pytest.mark.extended
def test_by_rest(nb):
    run(nb, *SESSION)
    path = f"reitos/api/versions?notebook={nb.name}"
    assert nb.server.api("GET", path + "&what=forget&name=key").status_code == 400
    assert nb.server.api("POST", path, {"what": "forget"}).status_code == 400
    assert nb.server.api("POST", path, {"what": "forget", "name": "nix"}).status_code == 404
    answer = nb.server.api("POST", path, {"what": "forget", "name": "text"}).json()
    assert answer["versions"] == 4 and answer["freed"] > 0 and answer["mentioned"] == [2]
    assert not found(nb.d.data, LARGE)
    nb.run("a.append(4)")  # a kernel that runs saves all of its next state, and the name with it
    nb.settle(6)
    assert "NOT saved" not in nb.text("%reitos status") and found(nb.d.data, LARGE)
    nb.kill(nb.pid())
    assert nb.text("print(a, b is a, len(text) > 0)") == "[1, 2, 3, 4] True True"


@pytest.mark.extended
def test_where_a_sleeping_kernel_stands(daemon_factory):
    """That it has no notebook and no process does not matter."""
    d = daemon_factory(python=PYTHON, sleep_after=1)
    server = Server(d.url, d.token)
    kid = server.start_kernel()
    page = server.connect(kid)
    page.execute("x = 1")
    page.execute("x = 2")
    wait_until(lambda: server.api("GET", "reitos/api/kernels").json()["kernels"][0]["state"] == "asleep")
    log = server.api("GET", f"reitos/api/kernels/{kid}/versions").json()
    r = server.api("POST", f"reitos/api/versions?lineage={log['lineage']}",
                   {"what": "forget", "version": log["head"]})
    assert r.status_code == 409 and "is at version" in r.text
    assert page.execute("print(x)").text == "2\n"


def test_deleted_notebook(nb):
    """The next one of its name begins anew; who goes on with the old one has it again."""
    run(nb, "x = 1", "x = 2")
    nb.server.api("DELETE", f"api/contents/{nb.name}", expect=204)
    assert "x = 2" in cli(nb, "log", nb.name)
    nb.run("x += 1")
    nb.settle(3)
    assert "x += 1" in cli(nb, "log", nb.name)
    nb.server.stop_kernel(nb.kid)
    nb.server.api("DELETE", f"api/contents/{nb.name}", expect=404)
    with open(os.path.join(nb.d.root, nb.name), "w") as f:
        f.write("{}")
    with contextlib.closing(sqlite3.connect(f"{nb.d.data}/meta.db", isolation_level=None,
                                            check_same_thread=False)) as records:
        records.execute("BEGIN IMMEDIATE")  # the disk is slow
        slow = threading.Timer(1, records.execute, ["COMMIT"])
        slow.start()
        nb.server.api("DELETE", f"api/contents/{nb.name}", expect=204)
        other = Notebook(nb.d, nb.name)
        slow.join()
    other.run("y = 1")
    other.settle(1)
    assert "x = 1" not in cli(nb, "log", nb.name)


@pytest.mark.extended
def test_where_a_kernel_stands_without_a_daemon(nb):
    run(nb, "x = [1]", "x.append(2)")
    nb.calm()
    nb.d.kill()
    assert "is at version 2" in cli(nb, "forget", "2", nb.name, rc=1)
    nb.d.start()
    nb.server.__init__(nb.d.url, nb.d.token)
    nb.c = nb.server.connect(nb.kid)
    os.kill(nb.pid(), 9)
    assert nb.text("print(x)") == "[1, 2]"
