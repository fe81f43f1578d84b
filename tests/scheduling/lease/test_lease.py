"""Devices and cores for cells: granted before a cell runs, given back at its end, however that comes."""

import grp
import json
import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
from daemon import BUILD, VENV, Daemon
from jupyter_ws import Result, Server
from live_notebook import Notebook
from waiting import DEADLINE, UNTIL_INTERRUPTED, wait_until

CORES = sorted(os.sched_getaffinity(0))
NOTHING = f"{CORES} {{'devices': [], 'cores': {CORES}}}"
WHERE = "import os, reitos; print(sorted(os.sched_getaffinity(0)), reitos.devices())"


@pytest.fixture(scope="module")
def shared():
    d = Daemon(python=str(VENV / "bin/python"), simulated_devices=2)
    try:
        yield d.start()
    finally:
        d.close()


def stop(notebooks):
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda nb: nb.server.stop_kernel(nb.kid), notebooks))


@pytest.fixture
def notebooks(shared, request):
    made = []

    def make(n):
        for i in range(n):
            made.append(Notebook(shared, f"{request.node.name}-{i}.ipynb"))
        return made

    yield make
    stop(made)


def loans(nb):
    return nb.server.api("GET", "reitos/api/devices").json()["loans"]


def wait_for_loans(nb, n):
    def counted():
        found = loans(nb)
        return len(found) == n and [found]

    return wait_until(counted, f"{n} leases", details=lambda: loans(nb), interval=0.02)[0]


def marker(nb):
    return Path(nb.d.root, nb.kid + ".running")


def blocking_code(nb, busy=False):
    """Code that creates the notebook's marker file and runs until finish() removes it."""
    path = str(marker(nb))
    marker(nb).unlink(missing_ok=True)
    return (f"import os, time\nopen({path!r}, 'w').close()\n"
            f"while os.path.exists({path!r}): {'pass' if busy else 'time.sleep(0.01)'}\n")


def start_cell(nb, before, after="", **kw):
    """Returns once the cell's own code is running, which is later than the grant of its lease."""
    cell = nb.c.execute_async(before + blocking_code(nb) + after, **kw)
    wait_until(marker(nb).exists, "the cell to start")
    return cell


def start_background_work(nb):
    """Leaves a busy process `p` under a lease for all cores."""
    code = blocking_code(nb, busy=True)
    nb.run(ALL + f"import subprocess, sys\np = subprocess.Popen([sys.executable, '-c', {code!r}])")
    wait_until(marker(nb).exists, "the background process to start")


def finish(nb):
    marker(nb).unlink()


def queue_cell(nb, code, **kw):
    """Waits for the cell's queue notice. Returns a function that collects the whole result."""
    cell, messages = nb.c.execute_async(code, **kw), []
    while not messages or messages[-1]["header"]["msg_type"] != "display_data":
        message = nb.c.recv(DEADLINE)
        if message["parent_header"].get("msg_id") == cell:
            messages.append(message)
    return lambda: Result(messages + nb.c.collect(cell))


def test_a_cell_has_what_it_needs_while_it_runs(notebooks):
    nb, = notebooks(1)
    assert nb.text(WHERE) == NOTHING
    said = nb.text("%%reitos cpu=1 gpu=2\n" + WHERE)
    assert said == f"[{CORES[0]}] {{'devices': ['sim:0', 'sim:1'], 'cores': [{CORES[0]}]}}"
    assert nb.text(WHERE) == NOTHING and loans(nb) == []
    assert "Cells now request" in nb.text("%reitos need gpu=1")
    assert "'devices': ['sim:0']" in nb.text(WHERE)
    nb.run("%reitos need")
    assert nb.text(WHERE) == NOTHING


@pytest.mark.parametrize("line, why", [
    ("cpu=999", "no node can provide cpu=999; the largest has cpu="), ("gpu=3", "the largest has gpu=2"),
    ("cpu=-1", "cpu=-1: must be a whole number of cores"), ("tpu=1", "tpu=1: unknown resource"),
    ("gpu=1.5", "whole number"), ("mem=8X", "must be a size"), ("cpu=1e99", "whole number")])
def test_what_cannot_be_is_an_error_at_once(notebooks, line, why):
    nb, = notebooks(1)
    later = nb.c.execute_async("print('too late')")
    nb.collect(later)
    r = nb.c.execute(f"%%reitos {line}\nprint(1)")
    assert r.status == "error" and r.reply["ename"] == "NoDevices" and why in r.reply["evalue"], r.reply
    assert nb.text("print(2)") == "2"


def test_queue_is_shown_and_vanishes(notebooks):
    a, b = notebooks(2)
    runs = start_cell(a, ALL)
    result = queue_cell(b, "%%reitos cpu=1\nprint('mine')")
    finish(a)
    r = result()
    kinds = [m["header"]["msg_type"] for m in r.messages]
    shown, cleared, said = map(kinds.index, ("display_data", "clear_output", "stream"))
    assert r.text == "mine\n" and shown < cleared < said
    assert "Waiting for cpu=1 (position 1 in the queue)" in b.shown(r)
    assert a.collect(runs).status == "ok"


def test_interrupt_while_queued_and_while_running(notebooks):
    a, b = notebooks(2)
    runs = start_cell(a, ALL)
    waits = b.c.execute_async("%%reitos cpu=1\nprint('never')")
    b.c.wait_busy(waits)  # for people, a cell that waits is under way
    interrupt(b)
    r = b.collect(waits)
    note = r.of("update_display_data")[-1]["content"]["data"]["text/plain"]
    assert r.status == "aborted" and note == "Not run: cancelled while waiting for cpu=1."
    b.server.wait_state(b.kid, "idle")
    assert [loan["state"] for loan in loans(a)] == ["runs"]
    waits = b.c.execute_async("%%reitos cpu=1\nprint('next')")
    wait_for_loans(a, 2)
    a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
    assert a.collect(runs).status == "error" and b.collect(waits).text == "next\n"
    wait_for_loans(a, 0)


def test_death_gives_back(notebooks):
    a, b = notebooks(2)
    pid = a.pid()
    runs = start_cell(a, ALL)
    waits = b.c.execute_async("%%reitos cpu=1\nprint('next')")
    a.kill(pid)
    assert a.collect(runs).status == "error" and b.collect(waits).text == "next\n"
    waits = start_cell(b, ALL)
    b.server.api("POST", f"api/kernels/{b.kid}/restart")
    assert b.collect(waits).status == "error"
    wait_for_loans(b, 0)


def test_a_need_holds_from_a_cell_that_ran(notebooks):
    a, b = notebooks(2)
    assert a.c.execute("%reitos need cpu=999").reply["ename"] == "NoDevices"
    assert a.text("print(1)") == "1"
    runs = start_cell(b, ALL)
    waits = [a.c.execute_async("%reitos need cpu=1"), a.c.execute_async("print('never')")]
    wait_for_loans(a, 2)
    interrupt(a)
    assert [a.collect(w).status for w in waits] == ["aborted", "aborted"]
    assert a.text("print(2)") == "2"
    interrupt(b)
    b.collect(runs)
    a.run("%reitos need cpu=1")
    start_cell(b, ALL)
    assert a.run("len('abc')", silent=True).status == "ok"  # a page's question


@pytest.mark.parametrize("words", ["\u00fc" * 59, "x" + "\u20ac" * 70, "cpu=\x01",
                                   "cpu=\U0001f40d" + " " * 5000], ids=range(4))
def test_odd_words(notebooks, words):
    nb, = notebooks(1)
    r = nb.c.execute(f"%%reitos {words}\nprint(1)")
    assert r.reply["ename"] == "NoDevices" and words[:4] in r.reply["evalue"]


@pytest.mark.extended
def test_interrupt_while_a_process_is_replaced(notebooks):
    a, b = notebooks(2)
    see = "%%reitos gpu=1\nimport os, reitos; print(*reitos.devices()['devices'], os.getpid())"
    first, pid = a.text(see).split()
    start_cell(b, "%%reitos gpu=1\n")
    wait_for_loans(a, 1)
    r = a.c.execute_async(see + f"; {UNTIL_INTERRUPTED}")
    wait_for_loans(a, 2)
    interrupt(a)
    assert a.collect(r).status in ("aborted", "error")
    other, another = a.text(see).split()
    assert first != other and pid != another


@pytest.mark.extended
def test_crash_while_a_process_is_replaced(notebooks):
    """The next process is not replaced for the same reason, and still can be for another."""
    [a] = notebooks(1)
    see = "\nimport os, reitos; print(len(reitos.devices()['devices']), os.getpid())"
    pid = a.text("%%reitos gpu=1" + see).split()[1]
    a.calm()
    os.kill(int(pid), signal.SIGSTOP)
    waiting = a.c.execute_async("%%reitos gpu=2" + see)
    wait_for_loans(a, 1)
    interrupt(a)
    assert a.collect(waiting).status in ("aborted", "error")
    a.kill(int(pid))
    wait_until(lambda: a.model()["pid"] not in (0, int(pid)) and a.model()["state"] == "idle", "a new process")
    a.calm()
    restored = a.text("%%reitos gpu=1" + see).split()[-1]
    assert f"kernel sleeps kernel={a.kid}" not in Path(a.d.data, "run/shim.log").read_text()
    count, replaced = a.text("%%reitos gpu=2" + see).split()
    assert count == "2" and replaced != restored


def test_run_all_in_five_kernels(notebooks):
    nbs = notebooks(5)
    cells = [(nb, i, nb.c.execute_async(f"%%reitos cpu=1\nprint({i})")) for i in range(30) for nb in nbs]
    for nb, i, cell in cells:
        assert nb.collect(cell).text == f"{i}\n"
    assert loans(nbs[0]) == []


def test_file_has_only_the_cells_outputs(notebooks):
    """Also when nobody watches: what was said of the queue is gone."""
    a, = notebooks(1)
    b = Notebook(a.d, "waited.ipynb", cells=2)
    runs = start_cell(a, ALL)
    result = queue_cell(b, "%%reitos cpu=1\nprint('seen')", cell_id="c0")
    finish(a)
    r = result()
    assert "Waiting for" in b.shown(r) and saved(b, 0) == ["seen\n"]
    a.collect(runs)
    start_cell(a, ALL)
    queue_cell(b, "%%reitos cpu=1\nprint('unseen')", cell_id="c1")
    b.c.close()
    finish(a)
    wait_until(lambda: saved(b, 1) == ["unseen\n"], "the output alone", details=lambda: saved(b, 1))
    assert saved(b, 0) == ["seen\n"]
    b.server.stop_kernel(b.kid)


def test_hold(notebooks):
    """What is held stays between cells, also for those that say nothing, and is told apart from use."""
    a, b = notebooks(2)
    started = time.monotonic()
    assert "specify the resources" in a.c.execute("%reitos hold").reply["evalue"]
    a.run("%%reitos gpu=1 cpu=1\n1")
    said = a.text("%reitos hold 60s")
    assert re.match(rf"sim:0, core {CORES[0]}: held until \d\d:\d\d:\d\d", said)
    loan, = loans(a)
    assert loan["until"] and loan["devices"] == ["sim:0"]
    assert (loan["state"], loan["need"]) == ("idle", "gpu=1 cpu=1")
    assert "idle, held until" in reitos(a.d, "devices") and said.split(" (")[0] in a.text("%reitos status")
    mine = f"[{CORES[0]}] {{'devices': ['sim:0'], 'cores': [{CORES[0]}]}}"
    assert a.text(WHERE) == mine and a.text("%%reitos gpu=0.5\n" + WHERE) == mine
    waits = b.c.execute_async(f"%%reitos cpu={len(CORES)}\nprint('mine')")
    wait_for_loans(a, 2)
    assert a.c.execute("%%reitos cpu=999").status == "error"  # and costs nothing
    wait_until(lambda: all(loan["seconds"] > 1.3 for loan in loans(a)), "idle time to accrue")
    assert {loan["state"] for loan in loans(a)} == {"idle", "waits"}
    a.run("%reitos hold off")
    assert b.collect(waits).text == "mine\n" and a.text(WHERE) == NOTHING
    wait_for_loans(a, 0)
    used = json.loads(reitos(a.d, "usage", "--by", "notebook", "-o", "json"))
    row, = (row for row in used["rows"] if row["notebook"] == a.name)
    assert 1.2 < row["idle_device_hours"] * 3600 < row["device_hours"] * 3600 < time.monotonic() - started
    assert row["cells"] >= 4


def test_a_hold_ends(notebooks):
    """With its time, its kernel's process, and for a need that it does not cover."""
    a, = notebooks(1)
    for words, why in (("2h", "exceeds the maximum of 3600 s"), ("soon", "is not a duration"),
                       ("0s", "is not a duration"), ("cpu=x", "whole number")):
        assert why in a.c.execute(f"%reitos hold {words}").reply["evalue"]
    a.run("%reitos hold 1s cpu=1")
    wait_for_loans(a, 0)
    a.run("%reitos hold 60s cpu=1")
    assert "'sim:0', 'sim:1'" in a.text("%%reitos gpu=2\n" + WHERE)
    assert [loan["devices"] for loan in loans(a)] == [["sim:0", "sim:1"]]
    a.server.api("POST", f"api/kernels/{a.kid}/restart")
    wait_for_loans(a, 0)
    a.run("%%reitos cpu=1\n1")
    assert loans(a) == []


@pytest.mark.extended
def test_a_held_core_survives_the_daemon(daemon_factory):
    d = daemon_factory(python=str(VENV / "bin/python"))
    a = Notebook(d, "a.ipynb")
    a.run("%reitos hold 60s cpu=1")
    d.kill()
    d.options["lend_hold"] = 0
    d.start()
    loan, = wait_for_loans(a, 1)
    assert loan["state"] == "idle" and loan["cores"] == [CORES[0]]
    a.c = a.server.connect(a.kid)
    assert "is disabled" in a.c.execute("%reitos hold").reply["evalue"]
    a.run("%reitos hold off")
    wait_for_loans(a, 0)


def test_a_limit_for_each_user(daemon_factory, tmp_path):
    """Who has as much as one may have waits for cells of their own, and others pass."""
    d = daemon_factory(python=str(VENV / "bin/python"), simulated_devices=2, user_limit="gpu=1")
    a, b = (Notebook(d, f"{name}.ipynb") for name in "ab")
    r = a.c.execute("%%reitos gpu=2\n1")
    assert r.reply["evalue"] == "gpu=2 is more than one user may have at once here: gpu=1 (user-limit)"
    runs = start_cell(a, "%%reitos gpu=1\n")
    wait_for_loans(a, 1)
    result = queue_cell(b, "%%reitos gpu=1\nprint('next')")
    other = tmp_path / "other.ipynb"
    other.write_text(json.dumps({"nbformat": 4, "nbformat_minor": 5, "metadata": {}, "cells": [
        {"id": "c", "cell_type": "code", "metadata": {}, "outputs": [], "execution_count": None,
         "source": "%%reitos gpu=1\nimport reitos; print(reitos.devices()['devices'])"}]}))
    reitos(d, "run", other, "--output", tmp_path / "out.ipynb", JUPYTERHUB_USER="somebody")
    assert "['sim:1']" in (tmp_path / "out.ipynb").read_text()
    assert {loan["state"] for loan in loans(a)} == {"runs", "waits"}
    a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
    r = result()
    assert a.collect(runs).status == "error" and r.text == "next\n"
    assert "until another cell of" in b.shown(r) and "user-limit" in b.shown(r)
    assert "limit    gpu=1 for each user" in reitos(d, "devices")
    used = json.loads(reitos(d, "usage", "--by", "user", "-o", "json"))
    assert {row["user"]: row["cells"] for row in used["rows"]}["somebody"] == 1


def test_a_limit_for_each_group(daemon_factory):
    """Of those that the system knows: all its users together."""
    group = grp.getgrgid(os.getgid()).gr_name
    d = daemon_factory(python=str(VENV / "bin/python"), simulated_devices=2,
                       group_limit=f"nobody-has-it: gpu=1; {group}: gpu=1 kernels=2")
    a, b = (Notebook(d, f"{name}.ipynb") for name in "ab")
    refused = a.c.execute("%%reitos gpu=2\n1").reply["evalue"]
    assert "the group of this user may have at once here: gpu=1 (group-limit)" in refused
    runs = start_cell(a, "%%reitos gpu=1\n")
    wait_for_loans(a, 1)
    result = queue_cell(b, "%%reitos gpu=1\nprint('next')")
    a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
    r = result()
    assert a.collect(runs).status == "error" and r.text == "next\n"
    assert f"another cell of the group {group} finishes" in b.shown(r) and "group-limit" in b.shown(r)
    assert f"{group}: gpu=1 kernels=2" in reitos(d, "devices")

    r = a.server.api("POST", "api/kernels", {}, expect=403)
    assert f"the group {group} has 2 kernels; its limit is 2" in r.json()["message"]
    a.server.api("DELETE", f"api/kernels/{b.kid}")
    a.server.start_kernel()


def test_a_number_of_kernels_for_each_user(daemon_factory):
    """Ten that are asked for at once are no more than three in the end."""
    d = daemon_factory(user_limit="kernels=3")

    def start(_):
        return requests.post(d.url + "api/kernels", headers={"Authorization": f"token {d.token}"}, json={},
                             timeout=DEADLINE)

    with ThreadPoolExecutor(10) as pool:
        answers = list(pool.map(start, range(10)))
    assert sorted(r.status_code for r in answers) == 3 * [201] + 7 * [403]
    refused = next(r for r in answers if r.status_code == 403)
    assert "the limit per user is 3 (user-limit): stop a kernel" in refused.json()["message"]


def test_other_devices_need_another_process(notebooks):
    """As GPUs do: a process sees for ever those that it has used first."""
    a, b, c = notebooks(3)
    see = "import os, reitos; print(*reitos.devices()['devices'], os.getpid())"
    first, pid = a.text("%%reitos gpu=1\nx = [1, 2]; y = x\n" + see).split()
    assert first == "sim:0" and a.text("%%reitos gpu=1\n" + see) == f"{first} {pid}"
    start_cell(b, "%%reitos gpu=1\n")
    wait_for_loans(a, 1)
    a.run("y.append(3)")
    r = a.run("%%reitos gpu=1\n" + see + "; print(x, x is y)")
    device, other, rest = r.text.split(maxsplit=2)
    assert device == "sim:1" and other != pid and rest == "[1, 2, 3] True\n"
    assert "to release or change devices" in a.shown(r)
    start_cell(c, "%%reitos gpu=1\n")
    wait_for_loans(a, 2)
    a.run("g = (i for i in () for _ in range(1))")
    b.server.api("POST", f"api/kernels/{b.kid}/interrupt")
    wait_for_loans(a, 1)
    r = a.c.execute("%%reitos gpu=1\n1")
    assert r.status == "error" and "this one cannot be replaced: g is not saved" in r.reply["evalue"]
    assert a.text("print(x)") == "[1, 2, 3]" and len(loans(a)) == 1


def test_background_work_keeps_its_cores(notebooks):
    a, b = notebooks(2)
    start_background_work(a)
    result = queue_cell(b, "%%reitos cpu=1\nprint('next')")
    wait_until(lambda: any(loan["state"] == "waits" and loan["seconds"] > 1.2 for loan in loans(a)),
               "the lease to outlast two polls for background work")
    finish(a)
    assert result().text == "next\n"


@pytest.mark.extended
def test_what_background_work_held_is_noted_when_its_kernel_ends(shared):
    nb = Notebook(shared, "ends.ipynb")
    started = time.monotonic()
    nb.run("%%reitos cpu=1\nimport subprocess, sys; subprocess.Popen([sys.executable, '-c', 'while 1: pass'])")
    wait_until(lambda: loans(nb)[0]["seconds"] > 0.7, "core time to accrue")
    nb.server.stop_kernel(nb.kid)
    used = json.loads(reitos(shared, "usage", "--by", "notebook", "-o", "json"))
    row, = (row for row in used["rows"] if row["notebook"] == nb.name)
    assert 0.6 < row["core_hours"] * 3600 < time.monotonic() - started


def test_daemon_killed_while_cells_have_cores(daemon_factory):
    d = daemon_factory(python=str(VENV / "bin/python"))
    a = Notebook(d, "a.ipynb")
    a.run("1")
    start_cell(a, "%%reitos cpu=1\n", "open('done', 'w').write(str(os.sched_getaffinity(0)))")
    wait_for_loans(a, 1)
    d.kill()
    d.options["lend_policy"] = "las"
    d.start()

    def policy():
        return a.server.api("GET", "reitos/api/devices").json()["policy"]

    assert policy() == "fair-share"  # until these kernels have ended
    finish(a)
    file = os.path.join(d.root, "done")
    wait_until(lambda: os.path.exists(file) and open(file).read())
    assert open(file).read() == f"{{{CORES[0]}}}"
    a.server.stop_kernel(a.kid)
    d.kill()
    d.start()
    assert policy() == "las"


def saved(nb, cell):
    """Outputs in the notebook, once it has this cell's count."""
    def counted():
        found = nb.server.api("GET", f"api/contents/{nb.name}").json()["content"]["cells"][cell]
        return found["execution_count"] and found

    found = wait_until(counted, "the cell to be saved")
    return ["".join(o.get("text") or o.get("data", {}).get("text/plain") or o["ename"])
            for o in found["outputs"]]


@pytest.fixture(scope="module")
def las():
    d = Daemon(python=str(VENV / "bin/python"), lend_policy="las", lend_long=1, lend_page_out=100)
    try:
        yield d.start()
    finally:
        d.close()


@pytest.fixture
def pair(las, request):
    made = [Notebook(las, f"{request.node.name}-{n}.ipynb", cells=2) for n in "ab"]
    made[1].run("1")
    yield made
    stop(made)


ALL = f"%%reitos cpu={len(CORES)}\n"


def interrupt(nb):
    nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt", expect=204)


def wait_for_state(nb, state):
    wait_until(lambda: {loan["kernel"]: loan["state"] for loan in loans(nb)}.get(nb.kid) == state,
               f"the state {state}", details=lambda: loans(nb), interval=0.02)


def pause(a, b):
    """A short cell of `b` comes when the one of `a` has run for long."""
    wait_until(lambda: loans(a)[0]["seconds"] > 1.05, "the cell to count as long")
    short = start_cell(b, "%%reitos cpu=1\n", "print('short')")
    wait_for_state(a, "paused")
    return short


def resident(pid, what):
    with open(f"/proc/{pid}/status") as f:
        return next(int(line.split()[1]) >> 10 for line in f if line.startswith(what))


@pytest.mark.extended
def test_memory_of_a_paused_cell(pair, tmp_path):
    """It is moved out while the machine is short of it; here that is always. What is in no file needs swap:
    tests/common/proc/test_pageout.c."""
    a, b = pair
    data = tmp_path / "data"
    with open(data, "wb") as f:
        f.write(b"\1" * (64 << 20))
        os.fsync(f.fileno())
    pid = a.pid()
    runs = start_cell(a, f"""{ALL}import mmap
with open({str(data)!r}, "rb") as f:
    m = mmap.mmap(f.fileno(), 0, access=mmap.ACCESS_READ)
n = sum(m[::4096])
""", "print(n == sum(m[::4096]))")
    before = resident(pid, "RssFile:")
    assert before >= 64
    short = pause(a, b)
    wait_until(lambda: resident(pid, "RssFile:") <= before - 50, "the memory to be paged out")
    finish(a)
    finish(b)
    assert b.collect(short).text == "short\n"
    assert a.collect(runs).text == "True\n"


def test_long_cells_make_room(pair):
    a, b = pair
    runs = start_cell(a, ALL, "print('all of it')", cell_id="c0")
    short = pause(a, b)
    finish(a)
    finish(b)
    assert b.collect(short).text == "short\n"
    r = a.collect(runs)
    assert r.text == "all of it\n" and "Paused" in a.shown(r)
    was, text = saved(a, 0)
    assert re.match(r"Paused for a total of \d+\.\d s", was) and text == "all of it\n"

    def logged():
        lines = "".join(path.read_text() for path in Path(a.d.data, "usage").glob("*.jsonl")).splitlines()
        return [entry for entry in map(json.loads, lines) if entry["kernel"] == a.kid]

    wait_until(lambda: any("paused" in entry for entry in logged()), "the pause in the log", details=logged)

    # interrupted while it is paused: it ends at once, and its kernel may use all cores again
    runs = start_cell(a, ALL, cell_id="c1")
    short = pause(a, b)
    interrupt(a)
    assert a.collect(runs).reply["ename"] == "KeyboardInterrupt"
    assert a.text(WHERE) == NOTHING
    assert [o.split(" for ")[0] for o in saved(a, 1)] == ["Paused", "KeyboardInterrupt"]
    assert saved(a, 0) == [was, text]
    interrupt(b)
    b.collect(short)
    wait_for_loans(a, 0)


@pytest.mark.extended
def test_background_work_is_paused_and_its_kernel_serves(pair):
    a, b = pair
    start_background_work(a)
    short = pause(a, b)
    assert a.text("print(p.poll())") == "None"
    wait_for_state(a, "paused")
    finish(b)
    assert b.collect(short).text == "short\n"
    finish(a)
    assert a.text("print(p.wait())") == "0"
    wait_for_loans(a, 0)


@pytest.mark.extended
def test_a_hold_makes_room(pair):
    """For who waits, when it has lasted as long as a long cell; then it goes on."""
    a, b = pair
    a.run(f"%reitos hold 60s cpu={len(CORES)}")
    assert b.text("%%reitos cpu=1\nprint('short')") == "short"
    wait_for_state(a, "idle")
    short = start_cell(b, ALL)
    wait_for_state(a, "paused")
    waits = a.c.execute_async(WHERE)
    wait_for_state(a, "waits")
    interrupt(b)
    b.collect(short)
    assert a.collect(waits).text.startswith(f"{CORES} {{'devices': []")
    a.run("%reitos hold off")
    wait_for_loans(a, 0)


@pytest.mark.extended
def test_paused_kernel_restarts_at_once(pair):
    a, b = pair
    runs = start_cell(a, ALL)
    short = pause(a, b)
    a.server.api("POST", f"api/kernels/{a.kid}/restart", expect=200)
    assert a.collect(runs).status == "error" and a.text("print(2)") == "2"
    finish(b)
    assert b.collect(short).text == "short\n"
    wait_for_loans(a, 0)


TRAIN = """%%reitos cpu=1
from sklearn.datasets import load_digits
from sklearn.linear_model import SGDClassifier
print(SGDClassifier(max_iter=200, tol=None, random_state=0).fit(*load_digits(return_X_y=True)).t_)"""


def doubly_used(pids):
    """Cores that two of these processes are held to, as seen from outside. Who is seen before and after another
    had its core all the time: cells take longer than that."""
    def core(pid):
        try:
            cores = os.sched_getaffinity(pid)
        except ProcessLookupError:
            return None
        return min(cores) if len(cores) == 1 else None

    first = [core(pid) for pid in pids]
    second = [core(pid) for pid in pids]
    held = [a for a, b in zip(first, second) if a is not None and a == b]
    return [c for c in held if held.count(c) > 1]


def pick(nb, state, others):
    """Another kernel whose cell is in this state, for long enough to have begun and not to end at once; of
    those that wait, the last one: another may begin in this moment."""
    def candidate():
        for loan in sorted(loans(nb), key=lambda loan: loan["seconds"]):
            if loan["state"] == state and loan["kernel"] not in others and 0.05 < loan["seconds"] < 0.2:
                return loan["kernel"]

    return wait_until(candidate, f"a kernel in the state {state}", interval=0)


def statuses(nb, cells):
    """Of cells that may end in any order: those that wait are answered before one that is interrupted."""
    found = {}
    while len(found) < len(cells):
        m = nb.c.recv(DEADLINE)
        if m["channel"] == "shell" and m["parent_header"]["msg_id"] in cells:
            found[m["parent_header"]["msg_id"]] = m["content"]["status"]
    return [found[c] for c in cells]


@pytest.mark.extended
@pytest.mark.serial
def test_ten_kernels_train_on_the_cores(daemon_factory):
    """Each has a core of its own while it trains, all wait as long, and one that dies disturbs no other."""
    d = daemon_factory(python=str(VENV / "bin/python"), preload="numpy,sklearn.linear_model")
    nbs = {(nb := Notebook(d, f"{i}.ipynb")).kid: nb for i in range(10)}
    any_nb, pids = next(iter(nbs.values())), {kid: nb.pid() for kid, nb in nbs.items()}
    cells = {kid: [nb.c.execute_async(TRAIN) for _ in range(4)] for kid, nb in nbs.items()}
    hit = {}
    for case in ("interrupt runs", "kill runs", "interrupt waits", "kill waits"):
        hit[case] = kid = pick(any_nb, case.split()[1], hit.values())
        if case.startswith("kill"):
            os.kill(pids[kid], signal.SIGKILL)
        else:
            interrupt(nbs[kid])
    with ThreadPoolExecutor(10) as pool:
        results = {kid: pool.submit(statuses, nbs[kid], cells[kid]) for kid in nbs}
        looks = 0
        while not all(r.done() for r in results.values()):
            assert doubly_used(pids.values()) == []
            looks += 1
            time.sleep(0.01)
    said = {kid: " ".join(done.result()) for kid, done in results.items()}
    untouched = [kid for kid in nbs if kid not in hit.values()]
    assert looks > 50 and {said[kid] for kid in untouched} == {"ok ok ok ok"} and loans(any_nb) == []
    stopped = {"interrupt runs": "(ok )*error( aborted)*", "interrupt waits": "(ok )*aborted( aborted)*",
               "kill runs": "(ok )*error( aborted)*", "kill waits": "ok ok ok ok"}
    for case, pattern in stopped.items():
        assert re.fullmatch(pattern, said[hit[case]]), (case, said[hit[case]])
    used = json.loads(reitos(d, "usage", "--by", "notebook", "-o", "json"))["rows"]
    waited = [row["waited_seconds"] for row in used if row["notebook"] in {nbs[kid].name for kid in untouched}]
    fairness = sum(waited) ** 2 / len(waited) / sum(w * w for w in waited)  # Jain's index: 1 when all are equal
    assert len(waited) == 6 and fairness > 0.95
    for kid in hit.values():
        assert nbs[kid].run(TRAIN).text.strip()


def reitos(daemon, *words, **env):
    return subprocess.run([BUILD / "reitos", *words, "--data", daemon.data], check=True, capture_output=True,
                          text=True, env={**os.environ, **env}).stdout


def test_command(notebooks, shared):
    nb, = notebooks(1)
    nb.c.execute_async(f"%%reitos cpu=1\n{UNTIL_INTERRUPTED}")
    wait_for_loans(nb, 1)
    text = reitos(shared, "devices")
    assert "SIMULATED" in text and re.search(r"test_command-0.ipynb +running +cpu=1", text)
    assert json.loads(reitos(shared, "devices", "-o", "json"))["loans"][0]["need"] == "cpu=1"


def test_need_of_a_kernelspec(shared):
    """For cells that say nothing themselves."""
    folder = os.path.join(shared.jupyter_data, "kernels", "needy")
    os.makedirs(folder)
    with open(os.path.join(folder, "kernel.json"), "w") as f:
        json.dump({"argv": [str(VENV / "bin/python"), "-m", "ipykernel_launcher", "-f", "{connection_file}"],
                   "display_name": "Needy", "language": "python",
                   "metadata": {"reitos": {"need": "gpu=1"}}}, f)
        server = Server(shared.url, shared.token)
    kid = server.start_kernel(name="needy")
    c = server.connect(kid)
    ask = "import reitos; print(reitos.devices()['devices'])"
    assert c.execute(ask).text == "['sim:0']\n"
    assert c.execute("%%reitos gpu=2\n" + ask).text == "['sim:0', 'sim:1']\n"
    c.execute("%reitos need")
    assert c.execute(ask).text == "[]\n"
    c.close()
    server.stop_kernel(kid)


@pytest.mark.parametrize("is_shared", [False, True])
def test_staging_area_of_a_child_does_not_count_towards_the_memory_limit(notebooks, is_shared):
    a, = notebooks(1)
    a.run(f"""%%reitos mem=300M
import os, time
from reitos import _state
if not os.fork():
    _state.hold_staging(400 << 20, 1 << 40, [], {is_shared})
    while _state.staging_area()[2] and _state.staging_area()[3] < 400 << 20: time.sleep(0.01)
    time.sleep(1)
    os._exit(0)
assert os.wait()[1] == 0""")


def test_memory_is_limited(notebooks):
    """To what the cell has asked for, with all that its kernel has; shared memory counts once."""
    a, = notebooks(1)
    a.run("x = 5")
    greedy = "data = []\nwhile len(data) < 100: data.append(b'x' * (16 << 20)); time.sleep(0.01)"
    r = a.c.execute("%%reitos mem=500M\nimport time\n" + greedy)
    assert r.reply["ename"] == "KernelDied" and "this cell requested mem=500M" in r.reply["evalue"]
    assert int(re.search(r"%%reitos mem=(\d+)M; saved variables are restored", r.reply["evalue"])[1]) >= 1000
    assert a.text("print(x, 'data' in globals())") == "5 False"
    shared = "import os, time\nkeep = b'x' * (300 << 20)\n" \
             "for _ in range(3):\n    if not os.fork(): time.sleep(1); os._exit(0)\n" \
             "for _ in range(3): os.wait()"
    a.run("%%reitos mem=700M\n" + shared)
