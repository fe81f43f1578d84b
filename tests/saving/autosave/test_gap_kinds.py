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
    verdict = f"match, but the state of {UNCHECKED[name]} could not be" if name in UNCHECKED else "Verified"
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
