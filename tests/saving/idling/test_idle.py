"""Idle kernels lose their process and nothing else."""

import os
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from daemon import VENV, Daemon
from idle_notebook import Sleeper
from jupyter_ws import Result
from live_notebook import Notebook
from sample_state import CHECK, SETUP
from waiting import DEADLINE, wait_until

PYTHON = str(VENV / "bin/python")
SLEEP = 1


@pytest.fixture(scope="module")
def shared():
    d = Daemon(python=PYTHON, sleep_after=SLEEP)
    try:
        yield d.start()
    finally:
        d.close()


@pytest.fixture
def nb(shared, request):
    n = Sleeper(shared, request.node.name.replace("[", "-").replace("]", "") + ".ipynb")
    yield n
    n.server.stop_kernel(n.kid)


def test_sleeps_and_comes_back(daemon_factory):
    d = daemon_factory(python=PYTHON, sleep_after=SLEEP)
    plain, slept = Sleeper(d, "plain.ipynb"), Sleeper(d, "slept.ipynb")
    plain.run(SETUP)
    plain.run("%reitos keep")
    slept.run(SETUP)
    slept.run("%reitos status")
    pid = slept.model()["pid"]
    slept.sleeps()
    assert not os.path.exists(f"/proc/{pid}")
    assert slept.server.model(slept.kid)["execution_state"] == "idle"  # Jupyter knows no other word
    assert plain.stays() == "%reitos keep is on"
    r = slept.run(CHECK)
    assert r.text == plain.text(CHECK).replace("%reitos keep", "%reitos status") + "\n"
    said = slept.shown(r)
    assert said.startswith("Idle for ") and " variables." in said
    assert "Not restored" not in said and "not saved" not in said
    assert "very large or deep containers" in said
    assert r.reply["execution_count"] == 3
    assert [m["content"]["execution_state"] for m in r.of("status")] == ["busy", "idle"]
    assert "Idle for" not in slept.shown(slept.run("1"))
    slept.sleeps()
    assert slept.text("print(len(a))") == "2"


@pytest.mark.extended
def test_sleeps_without_a_cell(nb):
    nb.sleeps()
    r = nb.run("a = 1")
    assert not nb.shown(r) and r.reply["execution_count"] == 1


@pytest.mark.extended
def test_request_that_is_no_cell(nb):
    """Editors send some before the first cell."""
    nb.run("a = 1", silent=True)
    nb.sleeps()
    nb.run("a += 1", silent=True)
    nb.sleeps()
    assert nb.text("print(a)") == "2"


def test_request_after_a_lost_cell(nb):
    """What was lost is to be told before anything counts as saved."""
    nb.run("import os")
    nb.run("os.kill(os.getpid(), 9)", status="error")
    nb.run("a = 1", silent=True)
    assert "outside a cell" in nb.stays()
    assert "not saved. Run" in nb.shown(nb.run("a"))
    nb.sleeps()


def test_history_journal_does_not_keep_a_kernel_awake(daemon_factory):
    """An open transaction stands in for IPython's history thread on a slow disk.

    Kernels that are forked from the zygote keep their history in memory.
    """
    nb = Sleeper(daemon_factory(python=PYTHON, sleep_after=SLEEP, zygote=False), "history.ipynb")
    nb.run("import os; get_ipython().history_manager.db_cache_size = 1000")
    assert nb.text("get_ipython().history_manager.db.execute('update sessions set remark = 1')\n"
                   "print(os.path.exists(f'{get_ipython().history_manager.hist_file}-journal'))") == "True"
    assert "cannot sleep" not in nb.calm()
    nb.sleeps()
    assert nb.text("print(os.sep)") == "/"


REASONS = {
    "child": ("import subprocess; p = subprocess.Popen(['sleep', '100']).pid", "process", "!kill {p}"),
    "orphan": ("import subprocess, os\n"
               "subprocess.run('setsid sleep 100 >/dev/null 2>&1 & echo $! >pid.txt', shell=True); None",
               "process ", "os.kill(int(open('pid.txt').read()), 9)"),
    "listener": ("import socket, builtins; builtins.s = socket.create_server(('127.0.0.1', 0)); None",
                 "listening socket: 127.0.0.1:", "builtins.s.close(); del builtins.s"),
    "connection": ("import socket, builtins; t = builtins.t = socket.create_server(('127.0.0.1', 0))\n"
                   "s = builtins.s = socket.create_connection(t.getsockname()); c = builtins.c = t.accept()\n"
                   "t.close(); del s, t, c", "connection open: 127.0.0.1:",
                   "builtins.s.close(); builtins.c[0].close(); del builtins.s, builtins.t, builtins.c"),
    "unix": ("import socket, builtins, os; t = socket.socket(socket.AF_UNIX); t.bind('u.sock'); t.listen()\n"
             "builtins.t = t; del t", "socket open: u.sock",
             "builtins.t.close(); os.remove('u.sock'); del builtins.t"),
    "abstract": ("import socket, os; t = socket.socket(socket.AF_UNIX); t.bind(f'\\0mine-{os.getpid()}')\n"
                 "t = t.detach()", "socket open: @mine-", "os.close(t)"),
    "thread": ("import threading; e = threading.Event(); threading.Thread(target=e.wait, name='mine').start()",
               "thread mine", "e.set()"),
    "daemon thread": ("import threading, time; go = [1]\ndef work():\n    while go: time.sleep(0.01)\n"
                      "threading.Thread(target=work, name='mine', daemon=True).start()", "thread mine",
                      "go.clear()"),
    "task": ("import asyncio; e = asyncio.Event()\nasync def wait(): await e.wait()\n"
             "asyncio.ensure_future(wait()); None", "task wait", "e.set(); del e"),
    "timer": ("import asyncio\ndef later(): pass\n"
              "asyncio.get_running_loop().call_later(600, later); None", "task later",
              "[t.cancel() for t in asyncio.get_running_loop()._scheduled if t._callback is later]; None"),
    "file": ("import builtins; builtins.f = open('out.txt', 'w'); None", "file open for writing: ",
             "builtins.f.close(); del builtins.f"),
    "part": ("box = [(i for i in [1] for _ in range(1))]", "box[0] is not saved: generator", "del box"),
    "name": ("g = (i for i in [1] for _ in range(1))", "g is not saved: generator", "del g"),
    "excluded": ("mine = 1\n%reitos exclude mine", "mine is not saved: excluded", "%reitos include mine"),
    "secret": ("import os; os.environ['MY_API_KEY'] = 'x' * 2**20", "MY_API_KEY is not saved",  # too large
               "del os.environ['MY_API_KEY']"),
    "off": ("%reitos off", "saving is off", "%reitos on"),
    "keep": ("%reitos keep on", "%reitos keep is on", "%reitos keep off"),
    "magic": ("@get_ipython().register_magic_function\ndef mine(line): pass", "IPython hook mine",
              "get_ipython().magics_manager.magics['line'].pop('mine'); None"),
    "comm": ("from comm import create_comm; import builtins; builtins.c = create_comm(target_name='x')",
             "comms open", "builtins.c.close(); del builtins.c"),
}
VARIATIONS = {"orphan", "unix", "daemon thread", "timer", "keep",
              "abstract", "listener", "task", "secret", "magic"}


def test_sockets_of_the_cuda_driver_and_the_gate_allow_it(nb):
    path = os.path.join(nb.d.home, "gate.sock")
    with socket.create_server(path, family=socket.AF_UNIX):
        nb.run(f"""
import os, socket
driver, gate = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET), socket.socket(socket.AF_UNIX)
driver.bind(f'\\0cuda-uvmfd-1-{{os.getpid()}}\\0'); driver.listen(); gate.connect({path!r})
driver, gate = driver.detach(), gate.detach()""")
        assert nb.stays() == f"socket open: {path}"
        nb.run(f"os.environ['REITOS_GATE_SOCKET'] = {path!r}")
        nb.sleeps()
    assert nb.text("print('REITOS_GATE_SOCKET' in os.environ)") == "False"


def test_finished_bash_cell_allows_sleep(nb):
    assert nb.text("%%bash\necho before") == "before"
    nb.sleeps()
    assert nb.text("%%bash\necho after") == "after"
    nb.run("%%bash --bg\nexec sleep 100")
    assert "process" in nb.stays()


def test_preloaded_multiprocessing_adds_no_variables(daemon_factory):
    nb = Notebook(daemon_factory(preload="multiprocessing"))
    nb.run("import multiprocessing; x = 1")
    nb.calm()
    assert "__mp_main__" not in nb.text("%reitos show")


def test_what_was_left_in_modules_sleeps_too(nb):
    nb.run("import string; string.mine = [1]; also = string.mine")
    nb.sleeps()
    assert nb.text("print(string.mine, also is string.mine)") == "[1] True"


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=[pytest.mark.extended] * (kind in VARIATIONS))
                                  for kind in REASONS])
def test_what_prevents_it(nb, kind):
    code, why, end = REASONS[kind]
    nb.run(code)
    assert why in nb.text("%reitos status")
    assert why in nb.stays()
    nb.run(end)
    nb.sleeps()
    assert "The kernel cannot sleep" not in nb.text("%reitos status")


@pytest.mark.extended
def test_modules_of_the_users_own(nb):
    """Their variables come back; their code is loaded anew, so it must be the same."""
    nb.run("import importlib; open('mod.py', 'w').write('n = 0\\ndef up():\\n    global n; n += 1'); None")
    nb.run("import mod")
    nb.run("mod.up()")
    nb.sleeps()
    assert nb.text("print(mod.n)") == "1"
    nb.run("open('mod.py', 'a').write('\\nm = 1'); None")
    assert nb.stays() == "module mod changed on disk after it was imported"
    nb.run("importlib.reload(mod); None")
    nb.sleeps()
    assert nb.text("print(mod.n, mod.m)") == "0 1"


def control(nb, what, content):
    msg_id = nb.c.request(what, content, channel="control")
    while (m := nb.c.recv(DEADLINE))["channel"] != "control" or m["parent_header"].get("msg_id") != msg_id:
        pass
    return m["content"]


def test_debugger_and_subshells_prevent_it(nb):
    debug = {"type": "request", "command": "initialize", "seq": 1, "arguments": {"adapterID": ""}}
    assert control(nb, "debug_request", debug)["success"]
    assert "a debugger is attached" in nb.stays()
    shell = control(nb, "create_subshell_request", {})
    if shell["status"] == "ok":  # ipykernel 7
        run_in_subshell(nb, shell["subshell_id"])
        assert "a subshell is open" in nb.text("%reitos status")


def run_in_subshell(nb, subshell):
    msg_id = nb.c.request("execute_request", {"code": "y = 2", "silent": False}, subshell_id=subshell)
    while (m := nb.c.recv(DEADLINE))["channel"] != "shell" or m["parent_header"].get("msg_id") != msg_id:
        pass
    assert m["content"]["status"] == "ok"


def test_subshell_of_widgets_allows_it(nb):
    nb.run("x = 1")
    shell = control(nb, "create_subshell_request", {})
    if shell["status"] != "ok":
        pytest.skip("ipykernel 6 has no subshells")
    nb.sleeps()
    assert nb.text("print(x)") == "1"
    run_in_subshell(nb, shell["subshell_id"])
    assert nb.text("print(x + y)") == "3"


def outlast_the_idle_timeout(daemon):
    """Returns once a kernel that started after this call has fallen asleep."""
    witness = Sleeper(daemon, "witness.ipynb")
    witness.sleeps()
    witness.server.stop_kernel(witness.kid)


@pytest.mark.extended
def test_input_and_long_cells_prevent_it(nb):
    msg_id = nb.c.execute_async("a = input('?')", allow_stdin=True)
    while nb.c.recv(DEADLINE)["header"]["msg_type"] != "input_request":
        pass
    outlast_the_idle_timeout(nb.d)
    assert nb.state() == "busy"
    nb.c.request("input_reply", {"value": "yes"}, channel="stdin")
    nb.collect(msg_id)
    nb.run(f"import time; time.sleep({SLEEP * 3}); b = 1")
    nb.sleeps()
    assert nb.text("print(a, b)") == "yes 1"


def test_what_runs_after_the_last_save_is_kept(nb):
    """A thread and a callback change the state when the cell has long been saved."""
    nb.run("import threading, asyncio; got = []\n"
           "threading.Timer(0.5, got.append, [1]).start()\n"
           "asyncio.get_running_loop().call_later(0.6, got.append, 2); None")
    nb.sleeps()
    assert nb.text("print(got)") == "[1, 2]"
    nb.c.execute("got.append(3)", silent=True)
    nb.sleeps()
    assert nb.text("print(got)") == "[1, 2, 3]"


def gather(c, *requests):
    """What each of several requests under way brings."""
    got = {r: [] for r in requests}
    missing = {(r, what) for r in requests for what in ("reply", "idle")}
    while missing:
        m = c.recv(DEADLINE)
        request = m["parent_header"].get("msg_id")
        if request in got:
            got[request].append(m)
            what = "reply" if m["channel"] == "shell" else m["content"].get("execution_state")
            missing.discard((request, what))
    return got.values()


@pytest.mark.extended
@pytest.mark.serial
def test_request_in_the_moment_of_falling_asleep(shared):
    """Each is served once, whether it reaches the old process or the next."""
    notebooks = [Sleeper(shared, f"moment{i}.ipynb") for i in range(5)]
    with ThreadPoolExecutor(5) as pool:
        slept = sum(pool.map(race, notebooks))
    assert 5 < slept < 45, "the test has missed the moment"
    for nb in notebooks:
        nb.server.stop_kernel(nb.kid)


def race(nb):
    """How many of ten requests found the process gone."""
    nb.run("import os; n = 0; pids = set()")
    began = time.monotonic()
    nb.sleeps()
    wait, slept = time.monotonic() - began, 0
    for i in range(10):
        pid = int(nb.text("n += 1; print(os.getpid())"))
        time.sleep(wait)
        asked = nb.c.request("complete_request", {"code": "pid", "cursor_pos": 3})
        cell = nb.c.execute_async("n += 1; print(n, os.getpid())")
        completion, result = gather(nb.c, asked, cell)
        assert [m["content"]["status"] for m in completion if m["channel"] == "shell"] == ["ok"]
        n, now = map(int, Result(result).text.split())
        assert n == 2 * i + 2
        slept += now != pid
        step = max(0.3 / 2**i, 0.02)  # towards the moment, whatever the machine does
        wait += step if now == pid else -step
    return slept


def test_completion_wakes(nb):
    nb.run("something = 1")
    nb.sleeps()
    msg_id = nb.c.request("complete_request", {"code": "someth", "cursor_pos": 6})
    reply = next(m for m in nb.c.collect(msg_id) if m["channel"] == "shell")
    assert reply["content"]["matches"] == ["something"]


def test_page_reload_while_asleep(nb):
    nb.run("a = 1")
    nb.sleeps()
    nb.c.close()
    nb.c = nb.server.connect(nb.kid)
    msg_id = nb.c.request("kernel_info_request")
    got = nb.c.collect(msg_id)
    assert got[0]["content"]["language_info"]["name"] == "python"
    assert nb.state() == "asleep"  # to look at it wakes nobody
    assert nb.text("print(a)") == "1"


@pytest.mark.extended
def test_interrupt_restart_and_shutdown(nb):
    nb.run("a = 1")
    nb.sleeps()
    nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt", expect=204)
    assert control(nb, "interrupt_request", {})["status"] == "ok" and nb.state() == "asleep"
    assert nb.text("print(a)") == "1"
    nb.sleeps()
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart", expect=200)
    assert nb.text("print('a' in globals())") == "False"
    nb.sleeps()
    nb.c.request("shutdown_request", {"restart": True}, channel="control")
    assert nb.text("print(len(In))") == "2"
    nb.sleeps()
    nb.c.request("shutdown_request", {"restart": False}, channel="control")
    nb.until("dead")
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart", expect=200)
    assert nb.text("print(1)") == "1"


def test_delete_while_asleep(shared):
    n = Sleeper(shared, "delete.ipynb")
    n.sleeps()
    n.server.stop_kernel(n.kid)
    assert n.server.api("GET", f"api/kernels/{n.kid}").status_code == 404


@pytest.mark.extended
def test_daemon_killed_while_asleep(daemon_factory):
    d = daemon_factory(python=PYTHON, sleep_after=SLEEP)
    n = Sleeper(d)
    n.run("a = [1, 2]")
    n.sleeps()
    d.kill()
    n.c.drop()
    d.options["sleep_after"] = 0
    d.start()
    assert n.state() == "asleep"
    n.c = n.server.connect(n.kid)
    assert n.text("print(a)") == "[1, 2]"
    time.sleep(SLEEP * 2)  # no event marks a timeout that does not fire
    assert n.state() == "idle"  # the new daemon's wish
    n.kill(n.model()["pid"], signal.SIGKILL)
    assert "crashed and was restored" in n.shown(n.run("a"))


def test_culling(daemon_factory):
    d = daemon_factory(python=PYTHON, sleep_after=1, cull_idle_timeout=4, cull_interval=1)
    n = Sleeper(d)
    n.sleeps()
    n.c.close()
    wait_until(lambda: not n.server.api("GET", f"api/kernels/{n.kid}").ok, "the kernel to be culled")


SLOW_CONSENT = """
answer, delays = SleepRequests.answer, [1.5]
async def slow_answer(self, content):
    said = await answer(self, content)
    if said == {"reason": ""} and delays:
        await asyncio.sleep(delays.pop())
    return said
SleepRequests.answer = slow_answer
"""


def test_slow_consent_is_not_taken_for_a_crash(nb):
    """The shim asks again meanwhile, and gets that answer after it has told the kernel to exit."""
    pid = int(nb.text(f"exec({SLOW_CONSENT!r}, vars(__import__('sys').modules['reitos.state.idling.idle']))\n"
                      "print(__import__('os').getpid())"))

    def is_asleep():
        model = nb.model()
        assert model["pid"] in (pid, 0), "it was restarted"
        return model["state"] == "asleep"

    wait_until(is_asleep, "the kernel to sleep")
