"""Random attacks on devices that are lent: cells are interrupted, killed, restarted or deleted while they
wait, run, are paused, hold what they had, or have left something running. Seen from outside, no device and
no core may ever be lent twice, processes keep to their cores, all is free in the end, and `reitos usage`
adds up.

    python tests/system/soak/leases.py [SECONDS] [SEED] [gpus]

With `gpus`, the devices are those of the stand-in for NVIDIA's library, and stay in use until a process
ends: cells open a file that looks like that of a GPU. That needs root.
"""

import json
import os
import random
import shutil
import signal
import stat
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import requests
import websocket

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from daemon import BUILD, VENV, Daemon  # noqa: E402
from live_notebook import Notebook  # noqa: E402
from waiting import DEADLINE, wait_until  # noqa: E402

CORES, DEVICES, BOOKS = sorted(os.sched_getaffinity(0)), 4, 5
BUSY = "import time; t = time.time()\nwhile time.time() - t < {:.2f}: pass"
LOST = AssertionError, OSError, websocket.WebSocketException, requests.RequestException


class Attacker:
    """One notebook after the other; each has a few cells and a bad day."""

    def __init__(self, daemon, number, seed, file):
        self.file = file  # of a GPU; None: devices are simulated
        self.daemon, self.number, self.random, self.made = daemon, number, random.Random(f"{seed} {number}"), 0
        self.done = Counter()

    def cell(self):
        r = self.random
        devices = r.randint(0, DEVICES)
        need = f"gpu={devices} cpu={r.randint(0, len(CORES))}"
        body = r.choice((BUSY, "import time; time.sleep({:.2f})")).format(r.choice((.05, .3, 1.5)))
        if r.random() < .2:
            body = f"import subprocess, sys\nsubprocess.Popen([sys.executable, '-c', {body!r}])"
        first = "%reitos hold 1s " if r.random() < .2 else "%%reitos "
        if self.file and devices and r.random() < .8:
            body = f"import os; gpu = os.open({self.file!r}, os.O_PATH)\n{body}"
        return f"{first}{need}\n{body}"

    def attack(self, nb):
        """1: the kernel is gone."""
        what = self.random.choice(("interrupt", "kill", "restart", "delete", "nothing", "nothing"))
        self.done[what] += 1
        time.sleep(self.random.uniform(0, 2))
        if what in ("interrupt", "restart"):
            nb.server.api("POST", f"api/kernels/{nb.kid}/{what}")
        elif what == "kill":
            kernels = nb.server.api("GET", "reitos/api/kernels").json()["kernels"]
            pid = next(k["pid"] for k in kernels if k["id"] == nb.kid)
            if pid:
                os.kill(pid, signal.SIGKILL)
        elif what == "delete":
            nb.server.stop_kernel(nb.kid)
            return 1
        return 0

    def run(self, end):
        while time.monotonic() < end:
            self.made += 1
            nb = Notebook(self.daemon, f"{self.number}-{self.made}.ipynb")
            gone = 0
            for _ in range(self.random.randint(1, 4)):
                sent = [nb.c.execute_async(self.cell(), stop_on_error=False)
                        for _ in range(self.random.randint(1, 2))]
                gone = self.attack(nb)
                if gone:
                    break
                for msg in sent:
                    nb.collect(msg)
            if not gone:
                nb.server.stop_kernel(nb.kid)


class Watcher:
    """What anybody can see, ten times a second."""

    def __init__(self, daemon):
        self.daemon, self.faults, self.device_s, self.looks, self.stray = daemon, [], 0.0, 0, Counter()
        self.states, self.last, self.had = Counter(), None, 0
        self.http = requests.Session()
        self.http.headers["Authorization"] = f"token {daemon.token}"

    def get(self, path):
        return self.http.get(self.daemon.url + path, timeout=DEADLINE).json()

    def look(self):
        now, found = time.monotonic(), self.get("reitos/api/devices")
        loans = found["loans"]
        for what in ("devices", "cores"):
            lent = Counter(x for loan in loans for x in loan[what])
            if [x for x, n in lent.items() if n > 1]:
                self.faults.append(f"lent twice: {lent} {loans}")
        if len(found["devices"]) != DEVICES or len(found["cores"]) != len(CORES):
            self.faults.append(f"some are missing: {found}")
        self.states.update(loan["state"] for loan in loans)
        # An idle holder pays only while it cannot release a GPU that others wait for.
        has = sum(len(loan["devices"]) for loan in loans if loan["state"] != "left" or loan["reason"])
        if self.last is not None:
            self.device_s += (now - self.last) * (has + self.had) / 2
        self.last, self.had = now, has
        self.looks += 1
        self.pinned(loans)

    def pinned(self, loans):
        """Processes follow in a moment, so only those that stray for long count.

        A process is pinned when its cell starts. A cell that has its lease may still wait for a new process.
        """
        pids = {k["id"]: k["pid"] for k in self.get("reitos/api/kernels")["kernels"]
                if k["running"] or not k["waiting"]}
        now = set()
        for loan in loans:
            pid = pids.get(loan["kernel"])
            if loan["state"] == "runs" and loan["cores"] and pid and loan["seconds"] > .5:
                try:
                    cores = os.sched_getaffinity(pid)
                except OSError:
                    continue
                if not cores <= set(loan["cores"]):
                    now.add((loan["kernel"], pid, tuple(cores), tuple(loan["cores"])))
        self.stray = Counter({at: self.stray[at] + 1 for at in now})
        self.faults += [f"on other cores: {at}" for at, n in self.stray.items() if n == 10]

    def run(self, ended):
        while not ended.wait(.1):
            self.look()


def usage(daemon):
    out = subprocess.run([str(BUILD / "reitos"), "--data", daemon.data, "usage", "-o", "json"], env=daemon.env,
                         check=True, capture_output=True).stdout
    return json.loads(out)["total"]


def all_is_free(daemon, watcher):
    """Whoever wants everything has it at once."""
    wait_until(lambda: not watcher.get("reitos/api/devices")["loans"], "all leases to be released",
               details=lambda: watcher.get("reitos/api/devices")["loans"])
    nb = Notebook(daemon, "last.ipynb")
    said = nb.text(f"%%reitos gpu={DEVICES} cpu={len(CORES)}\nimport os, reitos\n"
                   "print(len(reitos.devices()['devices']), sorted(os.sched_getaffinity(0)))")
    assert said == f"{DEVICES} {CORES}", said
    nb.server.stop_kernel(nb.kid)


def gpus(home):
    """(options of a daemon that finds GPUs, the file of one)"""
    knobs, file = Path(home, "knobs"), f"{home}/nvidia0"
    knobs.write_text(f"gpus {DEVICES}\n")
    os.mknod(file, stat.S_IFCHR | 0o600, os.makedev(195, 0))
    env = {"LD_LIBRARY_PATH": str(BUILD / "tests"), "NVML_DOUBLE": str(knobs), "CUDA_VISIBLE_DEVICES": None}
    return {"env": env, "lend_gpus": True}, file


def run(seconds, seed, real=False):
    """What was done and seen."""
    home = tempfile.mkdtemp(prefix="reitos-leases-")
    options, file = gpus(home) if real else ({"simulated_devices": DEVICES}, None)
    daemon = Daemon(python=str(VENV / "bin/python"), lend_policy="las", lend_long=1, **options)
    try:
        daemon.start()
        watcher, ended = Watcher(daemon), threading.Event()
        attackers = [Attacker(daemon, i, seed, file) for i in range(BOOKS)]
        with ThreadPoolExecutor(BOOKS + 1) as pool:
            watching = pool.submit(watcher.run, ended)
            try:
                end = time.monotonic() + seconds
                for attacking in [pool.submit(a.run, end) for a in attackers]:
                    attacking.result()
                time.sleep(2)
            finally:
                ended.set()
            watching.result()
        assert not watcher.faults, watcher.faults[:5]
        told = usage(daemon)["device_hours"] * 3600
        assert abs(told - watcher.device_s) < 2 + .05 * watcher.device_s, (told, watcher.device_s)
        all_is_free(daemon, watcher)
        done = sum((a.done for a in attackers), Counter())
        return {"looks": watcher.looks, "device_s": (round(told, 1), round(watcher.device_s, 1)), **done,
                **watcher.states}
    except BaseException:
        print(daemon.log[-3000:], flush=True)
        raise
    finally:
        daemon.close()
        shutil.rmtree(home)


if __name__ == "__main__":
    numbers = [int(a) for a in sys.argv[1:] if a != "gpus"]
    seconds, seed = [*numbers, *(60, int(time.time()))[len(numbers):]]
    print(f"seed {seed}", flush=True)
    print(run(seconds, seed, "gpus" in sys.argv))
