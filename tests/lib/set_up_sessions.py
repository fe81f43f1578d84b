"""A notebook whose set-up cells run back to back before a long cell, and rules for what is said of them.

Each cell adds its execution count to the list `work`. After a fault, check_promises() compares that list with
the crash's error, `reitos runs`, the notice of the restore and `%reitos status`. Cell [1] is always durable.

After a kill between two cells, the next process runs the rest of the queue. The long cell then fails at once.
"""

import json
import re
import subprocess
from pathlib import Path

from daemon import BUILD
from live_notebook import Notebook
from reopening import reopen
from waiting import DEADLINE, code_setting_timers, wait_until

INTERVAL_S = 0.3  # for REITOS_STATE_AUTOSAVE
PRELUDE = """import ctypes, os, time, numpy as np
work, x, pids, first_pid = [1], np.zeros(500_000), [], os.getpid()
def enter():
    assert os.getpid() == first_pid
    os.close(os.open('.cache/entered', os.O_CREAT))
def step():
    pids.append(os.getpid()); time.sleep(0.01)
    return os.path.exists('.cache/released')
def iterate():
    for index in range(10 ** 6):
        if step(): break
def block():
    list(iter(lambda: ctypes.CDLL(None).pause(), None))
hidden = [iterate, block]
print(os.getpid())"""
SET_UP = {"small": "rate = 0.1", "large": "x += 1", "large-call": "np.add(x, 1, out=x)"}
# The code of the last two does not show that they are long.
LONG = {"loop": "for index in range(10 ** 6):\n    if step(): break", "function": "iterate()",
        "sleep": "time.sleep(10 ** 6)", "hidden-loop": "hidden[0]()", "native": "hidden[1]()"}
FORESEEN = "loop", "function", "sleep"
WITH_SAVEPOINTS = "loop", "function", "hidden-loop"
FAULTS = "kill_kernel", "kill_then_restart", "kill_kernel_and_daemon", "lose_machine"
UNSAVED = "CELLS (?:were not saved|was not saved|did not finish, and the variables)"


def named_cells(pattern, text):
    """Returns the execution counts in the range that precedes or follows `pattern`, where it has CELLS."""
    found = re.search(pattern.replace("CELLS", r"[Cc]ells? \[(\d+)\](?: to \[(\d+)\])?"), text)
    return list(range(int(found[1]), int(found[2] or found[1]) + 1)) if found else []


class Session:
    """`set_up` lists keys of SET_UP, and `long` is one of LONG. Each name in FAULTS is a method."""

    def __init__(self, daemon, name, set_up, long, **timers):
        self.daemon = daemon
        self.nb = Notebook(daemon, f"{name}/a.ipynb")
        self.cues = Path(daemon.disk, name, ".cache")  # continuing does not undo changes to this folder
        self.cues.mkdir()
        timers = {"large_save_bytes": 1 << 20, "cooldown_factor": 1e9, "cooldown_max_s": 600, "defer_s": 600,
                  **timers}
        self.pid = int(self.nb.text(f"{code_setting_timers(**timers)}\n{PRELUDE}"))
        self.nb.settle(1)
        self.kinds = dict(enumerate(set_up, 2))
        self.long = long
        self.long_count = len(set_up) + 2
        self.requests = {}  # by execution count
        self.messages = []
        self.is_end_recorded = True
        self.kernel_log = ""  # it has each notice, also one that the client has missed

    # ---- cells and events ----

    def run_all(self):
        sources = {count: SET_UP[kind] for count, kind in self.kinds.items()}
        sources[self.long_count] = f"enter()\n{LONG[self.long]}"
        for count, source in sources.items():
            self.requests[count] = self.nb.c.execute_async(f"work = work + [{count}]\n{source}")

    def _wait_message(self, count, kind):
        def has_arrived():
            return any(message["parent_header"].get("msg_id") == self.requests[count]
                       and message["header"]["msg_type"] == kind for message in self.messages)

        while not has_arrived():
            self.messages.append(self.nb.c.recv(DEADLINE))

    def wait_started(self, count):
        self._wait_message(count, "execute_input")

    def wait_logged(self):
        """Waits until the long cell runs, and the store has all that was sent before it."""
        self.wait_started(self.long_count)
        wait_until((self.cues / "entered").exists, "the long cell")
        self.nb.settle(self.long_count - 1)

    def wait_savepoint(self):
        self.wait_logged()
        wait_until(lambda: any("autosave" in version for version in self.nb.log()["versions"]), "a savepoint")

    # ---- faults ----

    def kill_kernel(self):
        self.nb.kill(self.pid)
        self._wait_message(self.long_count, "execute_reply")

    def kill_then_restart(self):
        self.kill_kernel()
        self.kernel_log = self.nb.file("stderr.log").read_text()
        assert self.daemon.stop() == 0

    def kill_kernel_and_daemon(self):
        self.daemon.kill()
        self.nb.kill(self.pid)
        self.daemon.start()
        self.nb.c = self.nb.server.connect(self.nb.kid)

    def lose_machine(self):
        self.daemon.lose()
        wait_until(lambda: not self.daemon.processes(), "the end of all processes")
        self.is_end_recorded = False

    # ---- rules ----

    def runs(self, *arguments):
        return subprocess.check_output([BUILD / "reitos", "runs", *arguments, "--data", self.daemon.data],
                                       cwd=self.daemon.root, env=self.daemon.env, timeout=DEADLINE, text=True)

    def _read_state(self):
        """Returns `work` and the notices, once it has checked that the array belongs to the same cells."""
        result = self.nb.run("print(work); print(np.unique(x).tolist())")
        work, values = map(json.loads, result.text.splitlines())
        assert values == [sum(self.kinds.get(count, "").startswith("large") for count in work)]
        return work, self.nb.shown(result)

    def _ask_status(self):
        result = self.nb.c.execute("%reitos status")
        if result.status == "aborted":  # it was queued behind a cell that has failed
            result = self.nb.run("%reitos status")
        return result.text.strip()

    def check_promises(self):
        """Starts the server if it has ended, and asserts the rules. Returns the missing set-up cells."""
        is_stopped = self.daemon.process.poll() is not None
        if not is_stopped:  # once the kernel is back, the store has all that the last process had sent
            self.status = self._ask_status()
            self.kernel_log = self.nb.file("stderr.log").read_text()
        run = json.loads(self.runs("show", self.nb.name, "--json"))
        self.table = self.runs()
        if is_stopped:
            self.nb = reopen(self.daemon.start(), self.nb.name)
            self.status = self.nb.text("%reitos status")
        work, _ = self._read_state()
        self.error = "".join(message["content"]["evalue"] for message in self.messages
                             if message["header"]["msg_type"] == "error")
        print(f"work is {work}", self.error, self.table, self.status, sep="\n")
        missing = [count for count in self.kinds if count not in work]
        if self.long_count in work:
            assert not (self.cues / "entered").exists()
            assert named_cells(UNSAVED, self.kernel_log) == missing
            return missing

        assert work == list(range(1, len(work) + 1))
        assert set(named_cells("lack the results of CELLS", self.error)) <= set(missing)
        if listed := run["unsaved_cells"]:
            assert listed[0] == missing[0] and listed[1] in missing
            assert f"[{listed[1]}]." in self.table
        self._check_notice(work)
        if run["unfinished"]:
            self._check_continuing(run)
        return missing

    def _check_notice(self, work):
        """`%reitos status` repeats the notice until another cell has been saved."""
        ran = {message["content"]["execution_count"] for message in self.messages
               if message["header"]["msg_type"] == "execute_reply" and message["content"]["status"] == "ok"}
        if (self.cues / "entered").exists():
            ran.add(self.long_count)
        named = named_cells(UNSAVED, self.status)
        assert not named or named[0] == work[-1] + 1, "the variables are not from where the notice says"
        assert not (named and self.status.startswith("All "))
        unknown = re.search(r"Any cell that ran after \[(\d+)\]", self.status)
        if unknown:
            assert not self.is_end_recorded and int(unknown[1]) == max(work + named)
        else:
            assert ran <= {*work, *named}, "a cell whose results are missing is not named"

    def _check_continuing(self, run):
        savepoint = next(each for each in run["savepoints"] if each["version"] == run["version"])
        assert savepoint["resumable"] and "%reitos continue" in self.status
        (self.cues / "released").touch()
        self.nb.run("%reitos continue")
        assert self._read_state()[0] == list(range(1, self.long_count + 1))
        kept = int(self.nb.text(f"print(pids.count({self.pid}))"))
        assert savepoint["position"] == f"index={kept - 1}"

    def close(self):
        self.nb.server.stop_kernel(self.nb.kid)
