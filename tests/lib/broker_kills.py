"""Kills the broker, daemons, shims and kernels at random while three daemons compete for one GPU."""

import collections
import os
import random
import signal
import time
from pathlib import Path

from waiting import wait_until

WORK = """p = cu.put(b'work'); time.sleep(0.02); assert cu.get(p) == 'work'
cu.call('cuMemFree_v2', cu.c.c_uint64(p))"""
VICTIMS = ("broker", "broker", "broker", "daemon", "kernel", "kernel", "shim")


class Competitor:
    def __init__(self, lab, daemon):
        self.lab, self.daemon, self.cells = lab, daemon, []
        self.open_notebook()

    def open_notebook(self):
        self.notebook = self.lab.notebook(daemon=self.daemon)
        self.pid = self.notebook.pid()

    def submit(self, chance):
        requests = [chance.choice(("", "%%reitos gpu=1\n")) for _ in range(2)]
        self.cells = [self.notebook.c.execute_async(request + WORK) for request in requests]

    def kill(self, victim):
        self.cells = []
        self.notebook.c.close()
        if victim == "kernel":
            os.kill(self.pid, signal.SIGKILL)
            return
        self.daemon.kill()
        if victim == "shim":
            shim = int(Path(self.daemon.data, "run/shim.lock").read_text())
            os.kill(shim, signal.SIGKILL)
            wait_until(lambda: shim not in self.daemon.processes(), "the shim to exit")

    def recover(self, victim):
        if victim != "kernel":
            self.daemon.start()
        if victim == "daemon":
            self.notebook.c = self.notebook.server.connect(self.notebook.kid)
        else:  # a kernel that keeps crashing is not restarted
            self.notebook.server.api("DELETE", f"api/kernels/{self.notebook.kid}")
            self.lab.notebooks.remove(self.notebook)
            self.open_notebook()

    def await_cells(self):
        for cell in self.cells:
            result = self.notebook.collect(cell)
            assert result.status == "ok", result.reply


def run_random_kills(lab, kills, seed):
    """`lab` is a brokered GpuLab with one GPU. Returns the number of kills by victim.

    A leak would block the survivors' cells. A double grant shows in the driver double's own count of processes.
    """
    chance, counts = random.Random(seed), collections.Counter()
    competitors = [Competitor(lab, daemon) for daemon in (lab.daemon, lab.add_daemon(), lab.add_daemon())]
    while counts.total() < kills:
        for competitor in chance.sample(competitors, len(competitors)):
            competitor.submit(chance)
        victim, target = chance.choice(VICTIMS), chance.choice(competitors)
        with_broker = victim == "broker" or chance.random() < 0.3
        time.sleep(chance.uniform(0, 0.2))  # selects the moment of the fault; nothing is awaited
        if with_broker:
            lab.broker.kill()
            counts["broker"] += 1
        if victim != "broker":
            target.kill(victim)
            counts[victim] += 1
        if with_broker:
            lab.broker.start()
        for competitor in competitors:
            competitor.await_cells()
        if victim != "broker":
            target.recover(victim)
        assert lab.cuda.peak_processes() == 1, counts
    lab.stop_kernels()
    wait_until(lambda: not lab.broker.states() and not lab.cuda.processes(), "all leases to end")
    return counts
