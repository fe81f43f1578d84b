"""`make soak`: a notebook works while its kernel and its daemon are killed at random moments.

    soak.py [--kills N] [--daemon-kills M] [--seed S] [--minutes T]

What every cell has to find: counters, a chain of digests, random numbers, an alias, a view and a sum that all
are functions of the number of steps done. After each death the state may be behind by what was not durable,
never by more. At the end some of the published versions are taken back and checked, the store is verified,
no process may be left over, and no cell's side effect may have happened twice.
tests/system/soak/test_soak.py plays a short run.
"""

import argparse
import hashlib
import json
import os
import random
import re
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from daemon import BUILD, VENV, Daemon  # noqa: E402
from live_notebook import Notebook  # noqa: E402
from side_effects import SideEffects  # noqa: E402

SETUP = """
import hashlib, os, random, subprocess, time
import numpy as np
random.seed(11)
n = 0; chain = b""; log = []; book = {"log": log}
big = np.zeros(300_000); view = big[100_000:]
class Step:
    def __init__(self, i): self.i = i
def step(pause):
    global n, chain
    n += 1
    chain = hashlib.sha256(chain + repr((n, random.random())).encode()).digest()
    book["log"].append(Step(n)); del log[:-50]
    time.sleep(pause)
    view[n % 1000] += 1
def state():
    ok = (book["log"] is log and (not log or log[-1].i == n and type(log[-1]) is Step)
          and len(log) == min(n, 50) and np.shares_memory(view, big)
          and big.sum() == n and big[:100_000].sum() == 0)
    return [n, chain.hex(), bool(ok), os.getpid()]
"""
STATE = "print('STATE', __import__('json').dumps(state()))"


class Model:
    """What the notebook must hold after n steps."""

    def __init__(self):
        self.random, self.chains = random.Random(11), [""]

    def chain(self, n):
        while len(self.chains) <= n:
            before = bytes.fromhex(self.chains[-1])
            text = repr((len(self.chains), self.random.random())).encode()
            self.chains.append(hashlib.sha256(before + text).hexdigest())
        return self.chains[n]


class Soak:
    def __init__(self, seed):
        self.random, self.model = random.Random(seed), Model()
        self.d = Daemon(python=str(VENV / "bin/python"), grace=60, env={"REITOS_ZYGOTE_WAIT": "1"}).start()
        self.nb = Notebook(self.d)
        self.nb.run(SETUP)
        self.effects = SideEffects(f"{self.d.home}/effects")
        self.cells, self.steps = 0, {0: 0}  # cells so far; steps done after a cell, where that is known
        self.n, self.pid = 0, None
        self.lost = self.kills = self.daemon_kills = 0
        self.back = []  # seconds until a killed kernel has answered
        self.check(self.nb.run(STATE))
        self.processes = len(self.d.processes())

    def check(self, r):
        """The state that a cell shows is right, whatever n it has come to."""
        found = re.search(r"^STATE (.*)$", r.text, re.M)
        assert found, (r.reply, r.text)
        n, chain, ok, self.pid = json.loads(found[1])
        assert ok and chain == self.model.chain(n), (n, chain, r.text)
        return n

    def durable(self):
        """Steps that the last published version holds, at least."""
        head = self.nb.log(limit=1)["versions"][0]
        found = re.search(r"# cell (\d+)", head["summary"])
        return self.steps.get(int(found[1]), 0) if found else 0

    def send(self):
        self.cells += 1
        pause = self.random.choice((0, 0, 0.002, 0.02))
        return self.nb.c.execute_async(f"# cell {self.cells}\n{self.effects.new()}\nstep({pause}); {STATE}")

    def work(self):
        """One cell that nothing disturbs."""
        r = self.nb.collect(self.send())
        assert r.status == "ok", r.reply
        self.effects.confirm_last()
        self.n = self.steps[self.cells] = self.check(r)

    def after_death(self, safe):
        begin, r = time.monotonic(), self.nb.c.execute(STATE)
        if r.status == "aborted":  # it was there before the death was known
            r = self.nb.run(STATE)
        n = self.check(r)
        self.back.append(time.monotonic() - begin)
        assert n >= safe, f"published steps are lost: {n} of {safe}"
        self.lost += max(0, self.n - n)
        self.n = n

    def kill_kernel(self):
        """At a random moment of a cell, of its save, or after it."""
        cell, moment = self.send(), self.random.random() ** 2 * 0.08
        time.sleep(moment)
        safe, pid = self.durable(), self.pid
        os.kill(pid, 9)
        self.kills += 1
        r = self.nb.collect(cell)
        if r.status == "ok":
            self.steps[self.cells] = self.check(r)
        else:
            assert r.reply["ename"] in ("KernelDied", "DeadKernelError"), r.reply
        self.after_death(safe)
        assert self.pid != pid

    def kill_daemon(self):
        """Sometimes the kernel dies with it."""
        self.send()
        time.sleep(self.random.random() ** 2 * 0.08)
        safe = self.durable()
        self.d.kill()
        self.daemon_kills += 1
        self.nb.c.drop()
        if self.random.random() < 0.3:
            os.kill(self.pid, 9)
            self.kills += 1
        self.d.start()
        self.nb.c = self.nb.server.connect(self.nb.kid)
        self.after_death(safe)

    def play(self, kills, daemon_kills, deadline=float("inf")):
        """Kills in random order, with work between them."""
        what = [self.kill_kernel] * kills + [self.kill_daemon] * daemon_kills
        self.random.shuffle(what)
        for i, kill in enumerate(what):
            if time.monotonic() > deadline:
                break
            for _ in range(self.random.randrange(3)):
                self.work()
            kill()
            if i % 50 == 49:
                print(f"{self.kills} and {self.daemon_kills} kills, {self.n} steps", flush=True)

    def finish(self, samples=10):
        """Published versions are there, the store is whole, and nothing is left running."""
        self.nb.calm()
        self.effects.check()
        log = self.nb.log(limit=100_000)
        assert len(log["versions"]) == log["count"]
        known = [v for v in log["versions"] if re.match(r"# cell \d+", v["summary"]) and v["kind"] == "cell"]
        for v in self.random.sample(known, min(samples, len(known))):
            self.nb.run(f"%reitos checkout {v['version']}")
            n = self.check(self.nb.run(STATE))
            cell = int(re.match(r"# cell (\d+)", v["summary"])[1])
            assert self.steps.get(cell, n) == n, (v, n)
        left = self.d.processes()
        assert len(left) <= self.processes + 1, left  # a spare may come or go
        self.nb.c.close()
        data = self.d.data
        self.d.stop()
        done = subprocess.run([BUILD / "reitos", "store", "verify", "--data", data], capture_output=True,
                              text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return log["count"]

    def close(self):
        self.d.close()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--kills", type=int, default=1000)
    parser.add_argument("--daemon-kills", type=int, default=200)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--minutes", type=float, default=float("inf"))
    args = parser.parse_args()
    print(f"seed {args.seed}", flush=True)
    begin, soak = time.monotonic(), Soak(args.seed)
    try:
        soak.play(args.kills, args.daemon_kills, begin + 60 * args.minutes)
        versions = soak.finish()
    finally:
        soak.close()
    back = sorted(soak.back)
    seconds = time.monotonic() - begin
    print(f"soak: {soak.kills} kernels and {soak.daemon_kills} daemons killed in {seconds:.0f} s, "
          f"{versions} versions, all right; {soak.lost} steps done but not durable; next answer after "
          f"{back[len(back) // 2] * 1000:.0f} ms (median), {back[int(len(back) * 0.95)] * 1000:.0f} ms (95%)")


if __name__ == "__main__":
    main()
