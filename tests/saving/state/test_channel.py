"""The kernel's end of the state channel: real kernels, forked and plain, with a stand-in for the daemon."""

import json
import os
import re
import signal
import sys
import time
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
REPO = HERE.parents[2]
sys.path[:0] = [str(REPO / "tests/lib"), str(HERE)]

from lib_state import python  # noqa: E402
from standin import Daemon  # noqa: E402
from variations import quick_and_extended  # noqa: E402
from zygoteshim import ZYGOTE, Shim  # noqa: E402
from waiting import DEADLINE, code_setting_timers  # noqa: E402

PYTHON = str(REPO / "build/venv/bin/python")
KINDS = ["fork", "plain", "spare", "misfit"]


@pytest.fixture(scope="module")
def shim():
    s = Shim(PYTHON, preload="numpy")
    assert s.ready["op"] == "ready", s.ready
    yield s
    s.close()


LOOKS = {"REITOS_STATE_LOOK": "0.05"}


@pytest.fixture
def daemon(tmp_path):
    folder = tmp_path / ("long" * 30) / "run"
    folder.mkdir(parents=True)
    d = Daemon(str(folder)).start()
    yield d
    d.stop()
    assert d.broken == []


@pytest.fixture
def start(shim, daemon):
    """Calls start kernels whose state is kept."""
    made = []

    def begin(kind="fork", restore=False, env=(), ready=True):
        env = {**shim.env, "REITOS_STATE": daemon.path, "REITOS_KERNEL_ID": "k1",
               "REITOS_STATE_LOOK": "1000", **dict(env)}  # seconds: never, unless a test wants it
        if restore:
            env["REITOS_RESTORE"] = "1"
        if kind == "fork":
            k = shim.fork(env)
        elif kind == "plain":
            k = shim.plain(env, launch=(str(ZYGOTE), "--kernel"))
        else:  # a spare, and one that cannot take the environment and starts a new interpreter
            k = spare(shim, env if kind == "spare" else {**env, "PYTHONPATH": "/elsewhere"})
        made.append(k)
        return k.ready() if ready else k
    yield begin
    for k in made:
        k.close()


def spare(shim, env):
    go = f"{shim.folder}/go{shim.count}"
    os.mkfifo(go)
    k = shim.fork(shim.env, go=go)
    with open(go, "w") as f:  # waits until it reads
        f.write(json.dumps({"cwd": str(shim.folder), "env": env, "connection_file": k.connection,
                            "stderr": str(k.log)}) + "\n")
    return k


def restored(image, tmp_path, code):
    """What `code` prints in a process that has loaded the image."""
    (tmp_path / "image").write_bytes(image)
    done = python("-c", f"""
import os, sys
from reitos import state
ns = {{"__name__": "__main__"}}
fd = os.open({str(tmp_path / "image")!r}, os.O_RDONLY)
report = state.load(fd, ns)
exec({code!r}, ns)
""")
    return done.stdout


def slow_module(folder, action):
    """Code that imports Slow, whose objects do something while they are saved."""
    (folder / "slow.py").write_text(f"import time\nclass Slow:\n    def __reduce__(self):\n        {action}\n"
                                    "        return Slow, ()\n")
    return f"import sys; sys.path.insert(0, {str(folder)!r}); from slow import Slow"


def blocking_module(folder):
    """(code that imports Slow, a file). Saving a Slow creates the file and blocks until it is removed."""
    flag = folder / "saving"
    return slow_module(folder, f"import os; open({str(flag)!r}, 'w').close()\n"
                               f"        while os.path.exists({str(flag)!r}): time.sleep(0.005)"), flag


def said(messages):
    """(type, text) of notices and output."""
    out = []
    for m in messages:
        if m["msg_type"] == "stream":
            out.append((m["content"]["name"], m["content"]["text"]))
        elif m["msg_type"] == "display_data":
            out.append((m["content"]["metadata"]["reitos"]["notice"], m["content"]["data"]["text/plain"]))
    return out


# ---- saving ----


@pytest.mark.parametrize("kind", quick_and_extended(KINDS, ["fork", "plain"]))
def test_each_cell_is_saved(daemon, start, tmp_path, kind):
    k = start(kind)
    hello = daemon.hellos[0]
    assert hello["kernel"] == "k1" and hello["restore"] is False and hello["format"] == 1
    assert hello["pid"] == k.pid and hello["abi"] == "cpython-311" and hello["python"].startswith("3.11.")
    assert re.fullmatch("[0-9a-f]{32}", hello["process"])
    k.run("x = [1, 2]\ny = x")
    k.messages("x.append(3)\n1 / 0")
    k.messages("   \n")
    k.client.execute("silent = 1", silent=True)
    k.run("import time; time.sleep(.1); z = 5")
    first, second, third = daemon.saved(3)
    assert [s["seq"] for s in daemon.saves] == [1, 2, 3]
    assert first["record"]["kind"] == "cell" and "notes" not in first["record"]
    assert first["record"]["cell"] == {"source": "x = [1, 2]\ny = x", "execution_count": 1, "status": "ok"}
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z", first["record"]["started"])
    assert second["record"]["cell"]["status"] == "error"
    assert second["record"]["cell"]["error"] == "ZeroDivisionError: division by zero"
    assert 0.1 <= third["record"]["seconds"] < 2
    assert restored(second["image"], tmp_path, "print(x, x is y)") == "[1, 2, 3] True\n"
    assert restored(third["image"], tmp_path, "print(x, z, silent)") == "[1, 2, 3] 5 1\n"


def test_plain_kernel_is_one_of_ipykernels_own(shim, daemon):
    """The variables are taken away, and a kernel without them differs in nothing."""
    code = ("import sys, os, json, threading\nprint(json.dumps([sys.argv[:1], sys.path, sys.orig_argv[1:4], "
            "os.getcwd(), dict(os.environ), sorted(sys.modules), sorted(vars(sys.modules['__main__'])), "
            "sorted(t.name for t in threading.enumerate()), list(sys.flags), "
            "str(get_ipython().history_manager.hist_file)]))")
    theirs = shim.plain().ready().json(code)
    mine = shim.plain(launch=(str(ZYGOTE), "--kernel")).ready().json(code)
    assert mine == theirs
    kept = shim.plain({**shim.env, "REITOS_STATE": daemon.path, "REITOS_RESTORE": "1"},
                      launch=(str(ZYGOTE), "--kernel")).ready().json(code)
    own = {m for m in kept[5] if m.partition(".")[0] == "reitos"}
    assert own and set(kept[5]) - own - set(theirs[5]) <= {"gc", "mmap", "resource"}
    del kept[4]["REITOS_WRITES"], kept[4]["LD_PRELOAD"]  # they let it observe its children's writes
    assert kept[:5] + kept[6:] == theirs[:5] + theirs[6:]


def test_kernel_info_tells_that_state_is_kept(daemon, start, shim):
    def features(k):
        return k.first_reply()["content"].get("supported_features", ())
    assert "reitos state" in features(start(ready=False))
    assert "reitos state" not in features(shim.fork())


def test_next_cell_does_not_overtake_the_save(daemon, start, tmp_path):
    """Sent ahead, without waiting for replies."""
    k = start()
    ids = [k.client.execute(f"n = {i}") for i in range(20)]
    for _ in ids:
        k.client.get_shell_msg(timeout=DEADLINE)
    for i, save in enumerate(daemon.saved(20)):
        assert save["record"]["cell"]["source"] == f"n = {i}"
        (tmp_path / f"image{i}").write_bytes(save["image"])
    python("-c", f"""
import os
from reitos import state
for i in range(20):
    ns = {{"__name__": "__main__"}}
    state.load(os.open({str(tmp_path)!r} + f"/image{{i}}", os.O_RDONLY), ns)
    assert ns["n"] == i, (i, ns)
""")


def test_reply_and_idle_do_not_wait_for_the_save(daemon, start, tmp_path):
    code, saving = blocking_module(tmp_path)
    start().messages(code + "; slow = Slow()")
    daemon.wait(saving.exists)
    assert not daemon.saves
    saving.unlink()
    daemon.saved(1)


def test_failed_saves_are_told_once_and_noted(daemon, start):
    """What is sent before a failure is known builds on it, and fails with it."""
    k = start()
    daemon.policy = lambda save: "saved" if save["seq"] in (1, 4) else "quota: 1 GiB is used"
    for i in range(5):
        seen, _ = k.messages(f"x{i} = {i}")
        daemon.saved(i + 1)
        daemon.wait(lambda: memory_files(k.pid) == 0)  # it has read the answer
        notices = [text for name, text in said(seen)]
        assert notices == (["State not saved after [2]: quota: 1 GiB is used."] if i == 2 else [])
    seen, _ = k.messages("print('after')")
    assert said(seen) == [("warning", "State not saved after [5]: quota: 1 GiB is used."),
                          ("stdout", "after\n")]
    assert daemon.saves[2]["record"]["notes"] == ["the state after [2] is not saved: quota: 1 GiB is used"]
    assert "notes" not in daemon.saves[4]["record"]


def test_error_in_a_save_disturbs_nothing(daemon, start, tmp_path):
    k = start()
    k.run(slow_module(tmp_path, "raise SystemExit(3)"))
    k.run("s = Slow()")
    k.run("del s")
    k.run("from reitos.state.process import ambient\nreal, ambient.capture = ambient.capture, 1 / 3")
    seen, reply = k.messages("print('fine')")
    assert reply["status"] == "ok"
    assert [t for n, t in said(seen) if n == "stdout"] == ["fine\n"]
    k.run("ambient.capture = real")
    k.run("1")
    assert "Traceback" in k.log.read_text()
    daemon.wait(lambda: any("float" in n for s in daemon.saves for n in s["record"].get("notes", ())))


def test_interrupt_during_a_save(daemon, start, tmp_path):
    """It is not lost on a cell that waits, and hits neither the save nor a later cell."""
    k = start()
    code, saving = blocking_module(tmp_path)
    k.run(code + "\n" + code_setting_timers(interrupted_save_s=DEADLINE))
    k.run("slow = Slow()")
    daemon.wait(saving.exists)
    # else ipykernel itself may abort the next cell, which a shim never lets it do
    waiting = k.client.execute("import time; time.sleep(20)", stop_on_error=False)
    time.sleep(0.2)  # nothing shows that a blocked kernel has received a request
    os.kill(k.pid, signal.SIGINT)
    saving.unlink()
    reply = k.client.get_shell_msg(timeout=DEADLINE)
    assert reply["parent_header"]["msg_id"] == waiting
    assert reply["content"]["ename"] == "KeyboardInterrupt"
    k.run("slow = Slow()")
    daemon.wait(saving.exists)
    os.kill(k.pid, signal.SIGINT)
    saving.unlink()
    daemon.saved(4)
    daemon.wait(lambda: memory_files(k.pid) == 0)
    time.sleep(0.2)  # the interrupt expires after 0.1 s
    assert k.run("print('fine')") == "fine\n"
    assert len(daemon.saved(5)) == 5


# ---- the daemon's absence ----


def test_without_a_daemon(shim, tmp_path):
    k = shim.fork({**shim.env, "REITOS_STATE": str(tmp_path / "state.sock")}).ready()
    seen, _ = k.messages("print('x')")
    assert said(seen) == [("stdout", "x\n")]
    log = k.log.read_text().splitlines()
    assert log == [f"reitos: no state is kept: no daemon is listening at {tmp_path}/state.sock"]


def test_without_the_extension(shim, daemon, tmp_path):
    alone = tmp_path / "zygote.py"
    alone.write_text(ZYGOTE.read_text())
    (tmp_path / "launch").symlink_to(ZYGOTE.parent / "launch")
    k = shim.plain({**shim.env, "REITOS_STATE": daemon.path}, launch=(str(alone), "--kernel")).ready()
    assert k.run("import os; print('REITOS_STATE' in os.environ)") == "False\n"
    lines = [line for line in k.log.read_text().splitlines() if line.startswith("reitos:")]
    assert len(lines) == 1 and "state is not saved" in lines[0]


def test_refused(daemon, start):
    daemon.refuse = "switched off here"
    k = start()
    assert k.run("print(1)") == "1\n"
    assert "no state is kept: switched off here" in k.log.read_text()
    assert len(daemon.hellos) == 1 and not daemon.saves


def test_daemon_away_and_back(daemon, start, tmp_path):
    k = start()
    daemon.policy = lambda save: "saved" if save["seq"] == 1 else None
    for i in range(3):
        k.run(f"x = {i}")
    daemon.saved(3)
    daemon.answer = None  # whatever it had not answered is lost with it
    daemon.stop()
    k.run("x = 3")
    seen = daemon.saves[:]
    del daemon.saves[:], daemon.answer
    daemon.policy = lambda save: "saved"
    daemon.start()
    daemon.wait(lambda: len(daemon.hellos) == 2)  # by itself, within about a second
    daemon.saved(3)
    assert [s["seq"] for s in daemon.saves] == [2, 3, 4]
    assert daemon.hellos[1]["process"] == daemon.hellos[0]["process"] and not daemon.hellos[1]["restore"]
    assert daemon.saves[0]["image"] == seen[1]["image"]
    assert restored(daemon.saves[2]["image"], tmp_path, "print(x)") == "3\n"
    k.run("x = 4")
    assert daemon.saved(4)[3]["seq"] == 5


def test_only_the_latest_saves_are_kept_for_an_absent_daemon(daemon, start):
    k = start()
    k.run("pass")
    daemon.saved(1)
    daemon.stop()
    for i in range(70):
        k.run(f"x = {i}")
    daemon.start()
    saves = daemon.saved(7)[1:]
    assert [s["record"]["cell"]["source"] for s in saves] == [f"x = {i}" for i in range(64, 70)]
    notes = [n for s in saves for n in s["record"].get("notes", ())]
    assert len(notes) == 20 and notes[-1] == "the state after [65] is not saved: the daemon was unreachable"


@pytest.mark.extended
def test_a_daemon_that_does_not_keep_up(daemon, start):
    """A save too many waits; nothing else is held up."""
    k = start()
    daemon.policy = lambda save: None
    for i in range(64):
        k.run(f"x = {i}")
    daemon.saved(64)
    k.run("x = 64")
    waiting = k.client.execute("print('next')")
    with pytest.raises(Exception):
        k.client.get_shell_msg(timeout=1)
    cpu = cpu_seconds(k.pid)
    time.sleep(1)
    assert cpu_seconds(k.pid) - cpu < 0.2  # it waits, and does not look again and again
    assert len(daemon.saves) == 64
    for save in list(daemon.saves):
        daemon.answer(save)
    assert k.client.get_shell_msg(timeout=DEADLINE)["parent_header"]["msg_id"] == waiting
    assert daemon.saved(66)[65]["seq"] == 66


def cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@pytest.mark.extended
def test_big_arrays_are_under_way_one_at_a_time(daemon, start, tmp_path):
    k = start()
    daemon.policy = lambda save: None
    k.run("import reitos.kernel.current as current\ncurrent.keeper.queue.capacity = 100 << 20\ndel current")
    daemon.answer(daemon.saved(1)[0])
    k.run("import numpy\na = numpy.arange(200 << 17)")
    save = daemon.saved(2)[1]
    assert save["size"] > 200 << 20
    k.run("a[0] = 7")
    time.sleep(1)
    assert len(daemon.saves) == 2 and memory_files(k.pid) < 450 << 20
    daemon.answer(save)
    save = daemon.saved(3)[2]
    assert restored(save["image"], tmp_path, "print(a[0], a[-1])") == f"7 {(200 << 17) - 1}\n"
    daemon.answer(save)
    daemon.wait(lambda: memory_files(k.pid) == 0)


def memory_files(pid):
    """Bytes of those that a process has open."""
    total = 0
    for fd in Path(f"/proc/{pid}/fd").iterdir():
        try:
            if os.readlink(fd).startswith("/memfd:"):
                total += fd.stat().st_size
        except FileNotFoundError:
            pass
    return total


# ---- restoring ----


@pytest.mark.parametrize("kind", ["fork", "plain"])
def test_crash_and_restore(daemon, start, kind):
    k = start(kind, env=LOOKS)
    k.run("import numpy, random\na = numpy.arange(300_000)\nb = a[5:]\nrandom.seed(3)\n"
          "g = (i for i in () for _ in range(1))")
    k.run("class C:\n    def double(self):\n        return 2 * self.x\nc = C(); c.x = 21; 5")
    daemon.saved(2)
    daemon.wait(lambda: daemon.covered == [2])
    os.kill(k.pid, signal.SIGKILL)
    k.wait()
    k = start(kind, restore=True)
    assert daemon.hellos[1]["restore"] is True and daemon.hellos[1]["process"] != daemon.hellos[0]["process"]
    seen, reply = k.messages("print(c.double(), b.base is a, int(b[0]))")
    (kind_of, notice), output = said(seen)
    assert kind_of == "warning" and output == ("stdout", "42 True 5\n")
    assert notice == "The kernel crashed and was restored with 6 variables. Not restored: g (generator)."
    assert reply["execution_count"] == 3
    assert k.run("import random; r = random.random(); random.seed(3)\n"
                 "print(r == random.random(), _2)") == "True 5\n"
    assert "notes" in daemon.saved(3)[2]["record"]
    assert said(k.messages("1")[0]) == []
    k.run("import reitos.kernel.current as current\nr = current.keeper.recovery.restored\n"
          "assert r.report['g'][0] == 'missing' and r.report['a'] == ('exact', None)")


def test_restore_waits_for_a_daemon_that_starts(daemon, start):
    k = start()
    k.run("x = 8")
    daemon.saved(1)
    k.close()
    daemon.stop()
    os.unlink(daemon.path)
    k = start(restore=True, ready=False)
    daemon.wait(lambda: k.log.exists() and "no connection to the daemon" in k.log.read_text())
    daemon.start()
    assert k.ready().run("print(x)") == "8\n"


def test_damaged_image_is_told_loudly(daemon, start):
    k = start()
    k.run("x = 8")
    daemon.saved(1)
    k.close()
    daemon.image = daemon.versions[0][:200]
    k = start(restore=True)
    seen, _ = k.messages("print('x' in dir())")
    assert said(seen)[0][0] == "warning" and "could not be restored" in said(seen)[0][1]
    assert said(seen)[1] == ("stdout", "False\n")
    assert "could not be restored" in daemon.saved(2)[1]["record"]["notes"][0]


def test_crash_before_anything_was_saved(daemon, start):
    k = start(restore=True)
    assert "before any of its state was saved" in said(k.messages("1")[0])[0][1]


def test_kill_in_mid_save(daemon, start, tmp_path):
    """What was saved before is what is restored."""
    k = start()
    code, saving = blocking_module(tmp_path)
    k.run("x = 1; " + code)
    daemon.saved(1)
    k.run("x = 2; slow = Slow()")
    daemon.wait(saving.exists)
    os.kill(k.pid, signal.SIGKILL)
    k.wait()
    assert len(daemon.saves) == 1
    assert start(restore=True).run("print(x)") == "1\n"


# ---- names that cells do not mention ----

BEHIND = """
import os, threading, time
log, rest = [], 5
def work(n, flag):
    while not os.path.exists(flag):
        time.sleep(0.005)
    log.append(n)
"""


def test_what_changes_behind_a_cell_is_found(daemon, start, tmp_path):
    k = start(env=LOOKS)
    k.run(BEHIND + f"threading.Thread(target=work, args=(1, '{tmp_path}/go')).start()")
    daemon.saved(1)
    (tmp_path / "go").touch()
    daemon.wait(lambda: daemon.saves and daemon.saves[-1]["record"]["kind"] == "idle")
    save = daemon.saves[-1]
    assert save["record"]["notes"] == ["found when the kernel was idle: log"]
    assert restored(save["image"], tmp_path, "print(log, rest)") == "[1] 5\n"
    k.run("rest = 6")
    daemon.wait(lambda: daemon.covered == [save["seq"] + 1])


def test_not_compared_is_told(daemon, start):
    k = start()
    k.run("a, b = [1], [2]")
    k.run("a.append(3)")
    assert daemon.saved(2)[1]["record"]["looked"] == ["a"]
    os.kill(k.pid, signal.SIGKILL)
    k.wait()
    k = start(restore=True)
    seen, _ = k.messages("print(a, b)")
    notice = "The kernel crashed and was restored with 2 variables. Details: `%reitos details`"
    assert said(seen) == [("info", notice), ("stdout", "[1, 3] [2]\n")]
    assert k.run("%reitos details").endswith("a change by a thread or a library may be missing: b.\n")


def test_a_request_does_not_wait_for_a_look(daemon, start, tmp_path):
    """The comparison would take 100 s to finish."""
    slow, looking = tmp_path / "slow", tmp_path / "looking"
    code = slow_module(tmp_path, f"if __import__('os').path.exists('{slow}'): "
                                 f"open('{looking}', 'w').close(); time.sleep(0.5)")
    k = start(env=LOOKS)
    k.run(code + "; x = [(Slow(), [[[i]] for i in range(1000)]) for _ in range(200)]")
    daemon.saved(1)
    slow.touch()
    daemon.wait(looking.exists)
    assert k.run("print('served')") == "served\n"


# ---- what notebooks do ----


def test_forks_of_user_code_leave_the_channel_alone(daemon, start):
    k = start()
    daemon.policy = lambda save: None
    k.run("x = 1")
    daemon.saved(1)
    k.run("""
import os, multiprocessing
r, w = os.pipe()
if os.fork() == 0:
    try:
        left = [os.readlink('/proc/self/fd/' + f) for f in os.listdir('/proc/self/fd')
                if os.path.lexists('/proc/self/fd/' + f)]
        os.write(w, repr([f for f in left if 'memfd' in f]).encode())
        get_ipython().run_cell('y = 2')
    finally:
        os._exit(0)
os.wait()
assert os.read(r, 1000) == b'[]'
assert multiprocessing.get_context('fork').Pool(2).map(abs, [-1, -2]) == [1, 2]
""")
    for save in daemon.saved(2):
        daemon.answer(save)
    k.run("x = 3")
    assert [s["seq"] for s in daemon.saved(3)] == [1, 2, 3] and len(daemon.hellos) == 1


def test_closed_descriptors(daemon, start, tmp_path):
    """The channel is opened anew; a file that has taken its number is not touched."""
    k = start()
    daemon.policy = lambda save: "saved" if save["seq"] != 2 else None
    k.run("x = 1")
    k.run("x = 2")
    daemon.saved(2)
    k.run(f"""
import os, socket
file = os.open({str(tmp_path / "file")!r}, os.O_RDWR | os.O_CREAT)
for fd in map(int, os.listdir('/proc/self/fd')):
    try:
        name = os.readlink('/proc/self/fd/%d' % fd)
        kind = socket.socket(fileno=os.dup(fd)).type if name.startswith('socket:') else None
    except OSError:
        continue
    if kind == socket.SOCK_SEQPACKET or name.startswith('/memfd:'):
        os.dup2(file, fd)
del fd, name, kind
""")
    daemon.wait(lambda: len(daemon.hellos) == 2)
    assert "closed by the notebook" in said(k.messages("x = 4")[0])[0][1]
    save = daemon.saved(3)[2]  # of the others nothing is left that it could build on
    assert save["base"] is None and restored(save["image"], tmp_path, "print(x)") == "4\n"
    assert (tmp_path / "file").read_bytes() == b""


def test_changed_folder_streams_and_hooks(daemon, start, tmp_path):
    k = start()
    k.run(f"import os, sys, io\nos.chdir({str(tmp_path)!r})\nsys.stderr = io.StringIO()\n"
          "sys.stdout = io.StringIO()")
    k.messages("get_ipython().reset()")
    k.messages("x = 5")
    code = "import sys; sys.__stdout__.write(str(x))"  # sys.stdout is as the cell had left it
    assert restored(daemon.saved(3)[2]["image"], tmp_path, code) == "5"


def test_asynchronous_cell(daemon, start, tmp_path):
    k = start()
    k.run("import asyncio\nx = 0\nawait asyncio.sleep(0.2)\nx = 1")
    save = daemon.saved(1)[0]
    assert save["record"]["seconds"] >= 0.2
    assert restored(save["image"], tmp_path, "print(x)") == "1\n"


# ---- asking ----


def test_ask(daemon, start):
    k = start()
    daemon.policy = lambda save: None
    daemon.answers = {"log": ([1, "a" * 100_000], None), "checkout": ({"v": 2}, b"an image"),
                      "tag": "no such version"}
    k.run("import os, reitos.kernel.current as current\nask = current.keeper.ask")
    daemon.answer(daemon.saved(1)[0])
    assert k.json("import json; answer, fd = ask('log', limit=3)\n"
                  "print(json.dumps([answer[0], len(answer[1]), fd]))") == [1, 100_000, []]
    assert daemon.asks[0]["limit"] == 3
    assert k.run("answer, [fd] = ask('checkout'); print(answer, os.pread(fd, 99, 0)); os.close(fd)"
                 ) == "{'v': 2} b'an image'\n"
    _, reply = k.messages("ask('tag')")
    assert (reply["ename"], reply["evalue"]) == ("Refusal", "no such version")
    assert k.json("print(json.dumps(current.keeper.status()))")["version"] == 1
    daemon.stop()
    assert k.messages("ask('log')")[1]["ename"] == "Closed"


def test_python_that_does_not_know_memory_files():
    """It was built for an old system, as conda's is."""
    done = python("-c", """
import os, fcntl
for module, name in (os, "memfd_create"), (fcntl, "F_ADD_SEALS"), (fcntl, "F_SEAL_WRITE"):
    vars(module).pop(name, None)
from reitos.state.daemon.channel import sealed_json
fd = sealed_json([1]); print(os.pread(fd, 9, 0).decode())
try: os.write(fd, b'x')
except PermissionError: print('sealed')
""")
    assert done.stdout == "[1]\nsealed\n"


def test_a_kernel_on_another_host_may_still_be_running(daemon, start):
    start().run("x = 1")
    daemon.saved(1)
    run = {"cause": "host-lost", "saved": "2020-01-01T00:00:00Z"}
    daemon.welcome_fields = {"resumed": True, "last_run": run}
    seen, _ = start(restore=True).messages("x")
    assert "host was lost (or the notebook is still open there)" in said(seen)[0][1]
