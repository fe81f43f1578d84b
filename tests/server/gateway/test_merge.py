"""Outputs reach the notebook file by cell id, whoever watches; no save loses any, and no client is
told that the file changed on disk because of us."""

import json
import os
import time
from pathlib import Path

import pytest

from lab_notebook import VISIBLE, Book, nb, text_of
from waiting import DEADLINE, assert_holds, code_waiting_for, wait_until


@pytest.fixture
def book(daemon):
    made = []

    def make(*sources):
        made.append(Book(daemon, *sources))
        return made[-1]

    yield make
    for b in made:
        b.close()


LINES = "".join(f"line {i}\n" for i in range(8))
MERGE_WINDOW = 1.2  # seconds in which an unwanted merge would happen (PAUSE_MS in merge.c)


class SteppedCell:
    """Prints LINES: the first at once, the others when the test allows."""

    def __init__(self, folder):
        self.folder = folder
        self.source = "".join(code_waiting_for(folder / str(i)) + f"print('line {i}', flush=True)\n"
                              for i in range(8)) + f"open('{folder}/done', 'w').close()"
        self.allow(1)

    def allow(self, lines):
        for i in range(lines):
            (self.folder / str(i)).touch()

    def finish(self):
        self.allow(8)
        wait_until((self.folder / "done").exists, "the cell to finish")


@pytest.fixture
def cell(tmp_path):
    return SteppedCell(tmp_path)


def test_outputs_without_a_client(book, cell):
    b = book(cell.source, "1/0")
    before = b.visible()
    assert before["hash"] == b.disk_hash()
    b.connect()
    b.run(0)
    b.run(1)
    b.wait_for_output()
    b.leave()
    cell.allow(2)
    wait_until(lambda: "line 1\n" in b.text())  # while it runs
    cell.finish()
    wait_until(lambda: b.disk()["cells"][1]["outputs"])
    cells = b.disk()["cells"]
    assert text_of(cells[0]) == LINES and cells[0]["execution_count"] == 1
    assert cells[1]["outputs"][0]["ename"] == "ZeroDivisionError"
    assert b.disk_hash() != before["hash"]
    assert b.visible() == before  # clients are told of no change
    got = b.load()
    assert text_of(got["cells"][0]) == LINES
    listing = b.server.api("GET", "api/contents").json()["content"]
    assert [e["last_modified"] for e in listing if e["name"] == b.name] == [before["last_modified"]]


def test_notebook_without_cell_ids(book, cell):
    b = book(cell.source + "\nn = 1", "print(n)", "n = 2", "print(n)", "print('never run')")
    page = {**b.load(), "nbformat_minor": 0}
    for one in page["cells"]:
        del one["id"]
    b.save(page)
    b.connect()
    for n, one in enumerate(page["cells"][:4]):
        b.client.execute_async(one["source"], f"invented-{n}")
    b.wait_for_output()
    b.leave()
    cell.finish()
    expected = [LINES, "1\n", "", "2\n", ""]
    wait_until(lambda: list(map(text_of, b.disk()["cells"])) == expected, details=b.disk)
    assert "invented" not in str(b.disk())
    b.save(page)  # a tab that has had none of the output
    assert list(map(text_of, b.disk()["cells"])) == expected
    assert b.disk()["nbformat_minor"] == 0 and "invented" not in str(b.disk())


def test_output_widget_does_not_clear_its_cell(book, cell):
    """Rich, and so Lightning, redraws its progress bars in this way."""
    b = book(cell.source + "\nimport ipywidgets\nbar = ipywidgets.Output()\nbar.clear_output(wait=True)\n"
             "with bar: print('50%')\nprint('end')")
    b.connect()
    b.run(0)
    b.wait_for_output()
    b.leave()
    cell.finish()
    wait_until(lambda: "end" in b.text(), details=b.disk)
    assert b.text() == LINES + "end\n"


def test_reload_in_mid_cell_and_save(book, cell):
    b = book(cell.source, "other")
    b.connect()
    b.run(0)
    b.wait_for_output()
    b.leave()
    page = b.load()  # the page that is reloaded
    seen = text_of(page["cells"][0])
    assert seen.startswith("line 0\n") and seen != LINES
    b.connect()
    cell.allow(3)
    while "line 2" not in b.client.recv(DEADLINE)["content"].get("text", ""):
        pass
    page["cells"][1]["source"] = "edited"
    saved = b.save(page)
    assert {k: saved[k] for k in VISIBLE} == b.visible()
    assert b.text().startswith(seen) and len(b.text()) > len(seen)
    wait_until(lambda: b.server.model(b.kid)["execution_state"] == "busy", "the model to show the held cell")
    cell.finish()
    b.server.wait_state(b.kid, "idle")
    page["cells"][1]["source"] = "edited again"
    saved = b.save(page)  # the page still has only what it was loaded with
    assert b.text() == LINES
    saved = b.save(page)
    assert b.text() == LINES
    b.leave()
    assert_holds(lambda: b.visible() == {k: saved[k] for k in VISIBLE}, "clients see no change", 0.5)
    assert b.disk()["cells"][1]["source"] == ["edited again"] and b.text() == LINES


def test_stale_page_saves_after_the_cell_ended(book, cell):
    """Laptop asleep and back: the page saves before it has caught up."""
    b = book(cell.source)
    page = b.load()
    b.connect()
    b.run(0)
    b.wait_for_output()
    b.leave()
    cell.finish()
    wait_until(lambda: b.text() == LINES)
    b.server.wait_state(b.kid, "idle")
    assert_holds(lambda: b.text() == LINES, "the output is complete", MERGE_WINDOW)
    b.connect()
    page["metadata"]["edited"] = 1
    b.save(page)
    assert b.text() == LINES and b.disk()["cells"][0]["execution_count"] == 1
    page["cells"][0]["outputs"] = [{"output_type": "stream", "name": "stdout", "text": LINES[:20]}]
    b.save(page)
    assert b.text() == LINES


def test_what_the_client_shows_is_what_is_saved(book):
    b = book("print('a')", "print('b')")
    b.connect()
    b.done(b.run(0))
    b.done(b.run(1))
    page = b.load()
    assert text_of(page["cells"][0]) == "a\n"
    page["cells"][0]["outputs"][0]["text"] = "mine\n"
    saved = b.save(page)
    assert b.text(0) == "mine\n" and b.text(1) == "b\n"
    assert saved["hash"] == b.disk_hash()
    b.leave()
    assert_holds(lambda: b.text(0) == "mine\n", "the saved output is kept", MERGE_WINDOW)
    assert b.visible()["hash"] == saved["hash"] == b.disk_hash()


@pytest.mark.parametrize("reload", [False, True])
def test_cleared_outputs_stay_cleared(book, reload):
    b = book("print('secret')", "print('kept')")
    b.connect()
    b.done(b.run(0))
    b.done(b.run(1))
    page = nb("print('secret')", "print('kept')")
    if reload:
        b.leave()
        wait_until(lambda: b.text(0) == "secret\n")
        b.connect()
        page = b.load()
        assert text_of(page["cells"][0]) == "secret\n"
        page["cells"][0].update(outputs=[], execution_count=None)
    else:
        page["cells"][1].update(b.load()["cells"][1])
    b.save(page)
    assert "secret" not in b.file.read_text().replace("print('secret')", "")
    assert b.text(1) == "kept\n"
    b.leave()
    assert_holds(lambda: b.text(0) == "" and b.text(1) == "kept\n", "the output is cleared", MERGE_WINDOW)


@pytest.mark.extended
def test_read_while_outputs_are_being_written(book):
    """Whoever has heard that a cell is idle finds its output, also while we write the file."""
    b = book("print('first')", "print('second')", "")
    page = b.load()
    page["cells"][2]["outputs"] = [{"output_type": "stream", "name": "stdout", "text": "y" * 12_000_000}]
    b.save(page)
    b.connect()
    b.done(b.run(0))
    b.leave()  # so that its output is written, which takes a while
    time.sleep(0.1)  # aims at the write, which starts after LEFT_MS; the result must not depend on it
    b.connect()
    b.done(b.run(1, "print('second')"))
    assert [text_of(c) for c in b.load()["cells"][:2]] == ["first\n", "second\n"]


def test_outside_edit_is_seen(book):
    b = book("print('x')")
    before = b.visible()
    b.connect()
    b.done(b.run(0))
    b.leave()
    wait_until(lambda: b.text() == "x\n")
    assert b.visible() == before
    edited = b.disk()
    edited["metadata"]["by"] = "someone else"
    b.file.write_text(json.dumps(edited))
    after = b.visible()
    assert after["hash"] == b.disk_hash() != before["hash"]
    assert after["last_modified"] != before["last_modified"]
    b.connect()
    b.run(0, "print('y')")
    b.wait_for_output()
    b.leave()
    wait_until(lambda: b.text() == "y\n")
    assert b.disk()["metadata"]["by"] == "someone else"
    assert b.visible() == after


def test_rename_in_mid_cell(book, cell):
    b = book(cell.source)
    b.connect()
    b.run(0)
    b.wait_for_output()
    b.leave()
    wait_until(lambda: "line 0" in b.text())
    visible = b.visible()
    old, new = b.name, "moved-" + b.name
    assert b.server.api("PATCH", f"api/contents/{old}", {"path": new}).status_code == 200
    b.name = new
    assert b.visible() == visible
    session = next(s for s in b.server.api("GET", "api/sessions").json()
                   if s["kernel"]["id"] == b.kid)
    r = b.server.api("PATCH", f"api/sessions/{session['id']}", {"path": new})
    assert r.status_code == 200
    cell.finish()
    wait_until(lambda: b.text() == LINES)
    assert b.visible() == visible
    assert not Path(b.daemon.root, old).exists()


def test_deleted_cell_and_deleted_file(book, cell):
    b = book(cell.source, "x")
    b.connect()
    b.run(0)
    b.wait_for_output()
    page = b.load()
    del page["cells"][0]
    b.save(page)
    b.leave()
    wait_until(lambda: b.server.model(b.kid)["execution_state"] == "busy", "the model to show the held cell")
    cell.finish()
    b.server.wait_state(b.kid, "idle")
    b.load()  # reading merges pending output
    assert [c["id"] for c in b.disk()["cells"]] == ["c1"]
    assert "line" not in b.file.read_text()
    b.connect()
    b.run(1, "print('more')")
    b.client.recv()
    assert b.server.api("DELETE", f"api/contents/{b.name}").status_code == 204
    b.leave()
    assert_holds(lambda: not b.file.exists(), "a merge does not create the file", MERGE_WINDOW)


def test_rules_of_outputs(book):
    b = book("a", "b", "c", "d")
    b.connect()
    b.run(0, "from IPython.display import display, HTML, clear_output\n"
             "h = display(HTML('<b>1</b>'), display_id='d1')\nprint('one\\rtwo\\n', end='')\n42")
    b.run(1, "h.update(HTML('<b>2</b>'))")
    b.run(2, "print('gone'); clear_output(wait=True); print('stays')")
    mid = b.run(3, "import sys; print('err', file=sys.stderr); raise ValueError('bad')")
    b.done(mid)
    b.leave()
    wait_until(lambda: b.disk()["cells"][3]["outputs"])
    cells = b.disk()["cells"]
    kinds = [[o["output_type"] for o in c["outputs"]] for c in cells]
    assert kinds == [["display_data", "stream", "execute_result"], [], ["stream"],
                     ["stream", "error"]]
    assert cells[0]["outputs"][0]["data"]["text/html"] == ["<b>2</b>"]
    assert cells[0]["outputs"][2]["execution_count"] == 1
    assert text_of(cells[0]) == "two\n" and text_of(cells[2]) == "stays\n"
    assert [c["execution_count"] for c in cells] == [1, 2, 3, 4]


def test_aborted_cells_keep_what_they_show(book, cell):
    b = book(cell.source + "; 1/0", "print('old')")
    b.connect()
    b.done(b.run(1))
    page = b.load()
    b.save(page)
    b.run(0)
    mid = b.run(1, "print('never')")
    b.done(b.client.request("kernel_info_request"))  # the shim has queued both cells
    cell.finish()
    assert any(m["content"].get("status") == "aborted" for m in b.done(mid)
               if m["channel"] == "shell")
    b.leave()
    wait_until(lambda: b.disk()["cells"][0]["outputs"])
    b.load()  # reading merges pending output
    assert b.text(1) == "old\n"


def test_output_of_threads_after_the_cell(book):
    b = book("")
    b.connect()
    b.done(b.run(0, "import threading, time\ndef f():\n    for i in range(4):\n"
                    "        time.sleep(0.8); print('late', i, flush=True)\n"
                    "print('first')\nthreading.Thread(target=f).start()"))
    b.leave()
    wait_until(lambda: b.text() == "first\nlate 0\nlate 1\nlate 2\nlate 3\n")


def test_run_again_replaces(book):
    b = book("print(1)")
    b.connect()
    b.done(b.run(0, "print('first run')"))
    b.done(b.run(0, "print('second run')"))
    b.leave()
    wait_until(lambda: b.text() == "second run\n")
    b.connect()
    b.done(b.run(0, "pass"))
    b.leave()
    wait_until(lambda: b.disk()["cells"][0]["outputs"] == [])
    assert b.disk()["cells"][0]["execution_count"] == 3


def test_deleted_kernel_leaves_its_outputs(book):
    b = book("print('x')")
    b.connect()
    b.done(b.run(0, "print('last words')"))
    assert b.server.api("DELETE", f"api/kernels/{b.kid}").status_code == 204
    wait_until(lambda: b.text() == "last words\n")


def test_daemon_killed_in_mid_cell(daemon_factory, cell):
    d = daemon_factory(grace=60)
    b = Book(d, cell.source, "x")
    before = b.visible()
    b.connect()
    b.done(b.run(1, "print('done')"))
    b.run(0)
    b.wait_for_output()
    d.kill()
    cell.allow(4)
    d.start()
    cell.finish()
    wait_until(lambda: b.text(0) == LINES)
    assert b.text(1) == "done\n"
    assert b.visible() == before
    wait_until(b.has_stored_pin)
    d.kill()
    d.start()
    assert b.visible() == before  # remembered
    assert b.text(0) == LINES
    page = nb(cell.source, "x")
    page["metadata"]["edited"] = 1
    b.save(page)  # a page that had been asleep all the while
    assert b.text(0) == LINES and b.text(1) == "done\n"


def test_clean_stop_writes_what_is_pending(daemon_factory):
    d = daemon_factory()
    b = Book(d, "print('x')")
    b.connect()
    b.done(b.run(0))
    assert b.text() == ""
    assert d.stop() == 0
    assert b.text() == "x\n"


@pytest.mark.extended
def test_much_output(book):
    """More than is kept in memory, and more than a cell keeps before it goes on from the file."""
    b = book("x")
    b.connect()
    b.run(0, "s = 'y' * 999 + '\\n'\nimport time\n"
             "for k in range(6):\n    for i in range(50): print(s * 80, end='')\n"
             f"    time.sleep(0.5)\nprint('end'); open('{b.name}.end', 'w').close()")
    b.client.recv()
    b.leave()
    wait_until(Path(b.daemon.root, f"{b.name}.end").exists)
    wait_until(lambda: b.server.model(b.kid)["execution_state"] == "idle")
    b.load()
    assert b.text() == ("y" * 999 + "\n") * 24000 + "end\n"


@pytest.mark.extended
def test_output_after_much_comes_once(book):
    """What is added to a long output that is in the file already does not come twice."""
    b = book("x")
    b.connect()
    b.run(0, "import os, time\ns = 'y' * 999 + '\\n'\nfor i in range(110): print(s * 80, end='')\n"
             "for i in range(4):\n    print('step', i)\n"
             f"    while not os.path.exists('{b.name}.go%d' % i): time.sleep(0.05)\n"
             "print('end')")
    b.client.recv()
    b.leave()
    for i in range(4):
        wait_until(lambda i=i: text_of(b.load()["cells"][0]).endswith(f"step {i}\n"))  # to read it writes it
        if i == 2:
            b.save(b.load())  # a page that has all of it
        Path(b.daemon.root, f"{b.name}.go{i}").touch()
    wait_until(lambda: text_of(b.load()["cells"][0]).endswith("end\n"))
    tail = "".join(f"step {i}\n" for i in range(4)) + "end\n"
    assert b.text() == ("y" * 999 + "\n") * 8800 + tail


@pytest.mark.extended
def test_save_of_a_big_notebook(book):
    b = book("x")
    page = nb(*["print(1)"] * 50)
    line = "z" * 99 + "\n"
    for c in page["cells"]:
        c["outputs"] = [{"output_type": "stream", "name": "stdout", "text": line * 20000}]
    saved = b.save(page)
    assert saved["hash"] == b.disk_hash()
    assert [c["outputs"] for c in b.load()["cells"]] == [c["outputs"] for c in page["cells"]]


def test_two_clients(book, cell):
    b = book(cell.source)
    one, two = b.connect(), b.server.connect(b.kid)
    b.run(0)
    b.wait_for_output()
    one.drop()
    assert_holds(lambda: b.text() == "", "nothing is merged while a client is connected", 0.3)
    cell.finish()
    wait_until(lambda: b.server.model(b.kid)["execution_state"] == "idle")
    page = b.load()
    assert text_of(page["cells"][0]) == LINES
    two.close()


def test_no_such_notebook(book, daemon):
    b = book("print('x')")
    os.unlink(b.file)
    b.connect()
    b.done(b.run(0, "print('x')"))
    b.leave()
    wait_until(lambda: "cannot write outputs to the notebook" in daemon.log, "the warning")
    b.connect()
    assert b.done(b.run(0, "1"))


@pytest.mark.extended
def test_many_renames_while_cells_run(daemon):
    """The session keeps its old path, as that of a client that has not told of the rename yet."""
    source = "import time\nfor i in range(40):\n    print('line', i, flush=True); time.sleep(0.1)\n"
    books = [Book(daemon, source) for _ in range(2)]
    for b in books:
        b.connect()
        b.run(0)
        b.client.recv()
        b.leave()
    end, n = time.monotonic() + 4, 0
    while time.monotonic() < end:
        for b in books:
            n += 1
            new = f"r{n}-{b.name[-13:]}"
            r = b.server.api("PATCH", f"api/contents/{b.name}", {"path": new})
            assert r.status_code == 200, r.text
            b.name = new
            if n % 5 == 0:
                b.save(b.load())
    for b in books:
        wait_until(lambda b=b: b.text() == "".join(f"line {i}\n" for i in range(40)))
        b.close()
