"""A gap is renewable, feeds the loop or holds results, and the run says which before any crash."""

import pytest
from killed_scripts import RUN, WHOLE, assert_rebuilt, cli, kill, results, run_plainly

__all__ = ["cli"]  # a fixture

LOSS_NOTICE = "A crash would lose the results in "
LIBRARY = """\
import queue, threading, zlib
class Tracker:
    def __init__(self):
        self.codec, self.rows, self.sent = zlib.compressobj(), queue.Queue(), 0
        threading.Thread(target=self.send, daemon=True).start()
    def send(self):
        for row in iter(self.rows.get, None):
            self.sent += 1
    def log(self, row):
        self.rows.put(row)
class Layer:
    def __init__(self):
        self.calls, self.kernel = [], zlib.compressobj()
class Network:
    "Its reducer drops its compiled children."
    def __init__(self):
        self.name, self._modules = "net", {"layer": Layer()}
    def __getstate__(self):
        return {"name": self.name}
    def __setstate__(self, state):
        vars(self).update(state, _modules={}, lock=threading.Lock())
class Game:
    "Its reducer starts another emulator."
    def __init__(self, name):
        self.name, self.emulator, self.frames = name, zlib.compressobj(), 0
    def __reduce__(self):
        return Game, (self.name,)
    def step(self):
        self.frames += 1
    reset = render = step
"""
LOOP = """\
import ctypes, hashlib, queue, sqlite3, subprocess, threading, things
from subprocess import PIPE, Popen
model = Model()
{set_up}
for count in range(12):
    loss = model.step()
    {step}
    cues(count)
print("result", loss, {result})
"""
C_FILE = """libc = ctypes.CDLL(None); libc.fopen.restype = ctypes.c_void_p
file = ctypes.c_void_p(libc.fopen(b"rows.txt", b"{}"))"""
C_WRITE = "libc.fputs(b'row', file)"
DATABASE = "db = sqlite3.connect('rows.db'); db.execute('create table if not exists rows(n)')"
THREAD = "items = queue.Queue(2); threading.Thread(target=lambda: [{} for _ in range(99)], daemon=True).start()"
# The worker dies with its parent. A SimpleQueue has sent each item when put() returns.
WORKER = """def collect(items):
    ctypes.CDLL(None).prctl(1, 9)
    ready.send(1)
    rows = {}
    print(rows)
items, (started, ready) = multiprocessing.SimpleQueue(), multiprocessing.Pipe()
multiprocessing.Process(target=collect, args=[items], daemon=True).start()
started.recv()"""
# name -> (set-up, step, what the notice names)
RESULTS = {
    "native file": (C_FILE.format("w"), C_WRITE, "rows.txt"),
    "transaction": (DATABASE, "db.execute('insert into rows values(1)')", "db (Connection)"),
    "pipe": ("child = Popen(['sort', '-o', 'rows.txt'], stdin=PIPE)", "child.stdin.write(b'row')",
             "its pipe to sort"),
    "unknown object": ("digest = hashlib.sha256()", "digest.update(b'row')", "digest (HASH)"),
    "consumer": (THREAD.format("items.get()"), "items.put(count)", "items (Queue)"),
    "writer": ("done = queue.SimpleQueue()\n" + THREAD.format("done.put(items.get())"), "items.put(count)",
               "items (Queue)"),
    "collecting worker": (WORKER.format("list(iter(items.get, None))"), "items.put(count)", "collect()"),
    "comprehension": (WORKER.format("[row for row in iter(items.get, None)]"), "items.put(count)", "collect()"),
}
# name -> (set-up, step, result)
EXACT = {
    "native log": (C_FILE.format("a"), C_WRITE, "0"),
    "committed rows": (DATABASE, "db.execute('insert into rows values(1)'); db.commit()",
                       "db.execute('select count(*) from rows').fetchall()"),
    "object that only answers": ("digest = hashlib.sha256()", "size = len(digest.hexdigest())", "size"),
    "program that only answers": ("child = Popen(['sleep', '1'])", "child.poll()", "0"),
    "tracker": ("tracker = things.Tracker()", "tracker.log(count)", "0"),
    "dropped children": ("net = things.Network()", "net._modules['layer'].calls.append(count)",
                         "net._modules['layer'].calls, net._modules['layer'].kernel.flush()"),
    "filter of warnings": ("import warnings; lock = multiprocessing.Lock()",
                           "count == 1 and warnings.simplefilter('error', BytesWarning); bool(lock)",
                           "warnings.filters[0]"),
    "log handler": ("import logging\nclass Keep(logging.Handler):\n"
                    "    def emit(self, record): self.rows.append(record.msg); self._count += 1\n"
                    "keep = Keep(); keep.rows, keep._count = [], 0; logging.root.addHandler(keep)\n"
                    "lock = multiprocessing.Lock()", "logging.error(count); bool(lock)",
                    "keep.rows, keep._count"),
    "shared memory": ("from multiprocessing import shared_memory\n"
                      "block = shared_memory.SharedMemory(create=True, size=96)\n"
                      "rows = np.ndarray(12, float, block.buf)", "rows[count] = count; block.buf[0] += 1",
                      "rows.tolist(), block.buf[8:16].hex(), block.unlink()"),
}
# Those of EXACT whose state nothing can read: name -> what the result names
UNCHECKED = {"native log": "file", "object that only answers": "digest", "tracker": "tracker",
             "dropped children": "net", "program that only answers": "child"}
# name -> (set-up, step)
FEEDERS = {
    "pipe": ("items = Popen(['seq', '99'], stdout=PIPE).stdout", "items.readline()"),
    "child": ("child = Popen(['seq', '99'], stdout=PIPE)", "child.stdout.readline()"),
    "producer": (THREAD.format("items.put(1)"), "items.get()"),
    "environment": ("items = things.Game('pong')", "items.step()"),
}


def start(cli, set_up, step, result="0"):
    """Runs the loop until its kill, and returns what it has said."""
    (cli.home / "site-packages/things.py").write_text(LIBRARY)
    return kill(cli, LOOP.format(set_up=set_up, step=step, result=result), WHOLE).err


@pytest.mark.parametrize("name", RESULTS)
def test_results_are_named_before_a_crash_and_not_lost_unasked(cli, name):
    set_up, step, named = RESULTS[name]
    assert f"{LOSS_NOTICE}{named}, which" in start(cli, set_up, step)
    assert cli(*RUN).out.startswith("step 1\n")


@pytest.mark.parametrize("name", EXACT)
def test_gap_that_loses_nothing_continues_exactly(cli, name, monkeypatch):
    assert LOSS_NOTICE not in start(cli, *EXACT[name])
    second = cli(*RUN)
    verdict = f"match, but a part of {UNCHECKED[name]} cannot be" if name in UNCHECKED else "Verified"
    assert second.out.startswith("step 7\n") and verdict in second.err, second.err
    assert ("Verified" in second.err) == (name not in UNCHECKED)
    assert "Not restored exactly" not in second.err
    monkeypatch.setenv("PYTHONPATH", str(cli.home / "site-packages"))
    assert results(second.out) == run_plainly(cli)


@pytest.mark.parametrize("name", FEEDERS)
def test_training_continues_with_a_fresh_feeder(cli, name):
    assert LOSS_NOTICE not in start(cli, *FEEDERS[name])
    second = cli(*RUN)
    assert_rebuilt(cli, second)
    assert second.out.startswith("step 7\n") and "The order of samples" in second.err, second.err


# name -> (set-up, head of a loop over the numbers from 0 to 11)
SCORED = {
    "queue": ("items = queue.Queue(2)\nfill = lambda: [items.put(n) for n in (*range(12), None)]\n"
              "threading.Thread(target=fill, daemon=True).start()", "for item in iter(items.get, None)"),
    "child": ("child = subprocess.Popen(['seq', '0', '11'], stdout=subprocess.PIPE)",
              "while item := child.stdout.readline()"),
    "folder": ("os.makedirs('d', exist_ok=True); [open(f'd/{n}', 'w').close() for n in range(12)]",
               "for item in os.scandir('d')"),
}
SCORING = """\
import queue, subprocess, threading
{}
ema, seen = 0, []
{}:
    seen.append(int(getattr(item, "name", item)))
    ema = 0.9 * ema + 0.1 * seen[-1]
    cues(len(seen))
print("result", sorted(seen))
"""


@pytest.mark.parametrize("name", SCORED)
def test_scoring_loop_with_a_moving_average_takes_each_item_once(cli, name):
    kill(cli, SCORING.format(*SCORED[name]), WHOLE)
    assert results(cli(*RUN).out) == [f"result {list(range(12))}"]


@pytest.mark.parametrize("extra", ["pass", "ema = 0.9 * ema + 0.1 * len(seen)"])
def test_loop_over_parsed_files_takes_each_item_once(cli, extra):
    (cli.work / "d").mkdir()
    for name in "abc":
        (cli.work / "d" / name).write_text(f"<{name}3><{name}0/><{name}1/><{name}2/></{name}3>")
    kill(cli, f"""
        from xml.etree.ElementTree import iterparse
        ema, seen, steps = 0, [], multiprocessing.Value("i", 0)
        for entry in os.scandir("d"):
            for _, element in iterparse(entry.path):
                seen.append(element.tag)
                steps.value += 1
                {extra}
                cues(len(seen))
        print("result", len(seen), len(set(seen)))""", WHOLE)
    assert results(cli(*RUN).out) == ["result 12 12"]


LATER_LOSS = """\
import hashlib
def before_second_savepoint():
    if not os.path.exists("undisturbed"):
        from autosave_cues import work_for
        work_for({seconds})
def pass_minutes():
    "Polls as the timer would over five minutes."
    if not os.path.exists("undisturbed"):
        from reitos.autosave import service
        from reitos.autosave.continuing import file_guard
        service._active.execution.unsaved._blocked.seconds = 300
        file_guard.poll_unsaved_time(service._active)
model = Model()
digest = None
for count in range(12):
    loss = model.step()
    if count == 4:
        digest = hashlib.sha256()
        before_second_savepoint()
    if digest:
        digest.update(b"row")
    if count == 8:
        pass_minutes()
    with open("rows", "a") as rows:
        print(count, file=rows)
    save_if(count == 2, "early")
    cues(count)
print("result", loss, digest and digest.hexdigest())
"""


def test_recent_savepoint_without_losses_is_not_displaced(cli):
    kill(cli, LATER_LOSS.format(seconds=0), WHOLE)
    second = cli(*RUN)
    assert second.out.startswith("step 4\n"), second.err
    assert results(second.out) == run_plainly(cli)
    assert (cli.work / "rows").read_text() == (cli.home / "plain/rows").read_text()


def test_losses_do_not_keep_a_long_run_from_saving(cli):
    assert LOSS_NOTICE in kill(cli, LATER_LOSS.format(seconds=700), WHOLE).err
    assert "would lose what was written to digest" in cli(*RUN, rc=2).err
    assert cli(*RUN, "--apply").out.startswith("step 7\n")
