"""Random faults while notebooks count. Nodes and members of etcd are killed, stopped and brought back, kernels
are moved, and whatever was durable must still be there, in a state that an undisturbed notebook has, too.
No cell's side effect may happen twice.

    python tests/system/soak/faults.py [SECONDS] [SEED]

Prints what it does; the seed repeats it, as far as time allows."""

import random
import sys
import time
from pathlib import Path

import requests
import websocket

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cluster import Cluster  # noqa: E402
from jupyter_ws import Server  # noqa: E402
from live_notebook import Notebook  # noqa: E402
from side_effects import SideEffects  # noqa: E402
from waiting import DEADLINE, scaled, wait_until  # noqa: E402

BEGIN = "import numpy as np; n = 0; a = np.zeros(1 << 18); seen = []; same = seen"
COUNT = "n += 1; a[n % 7] += n; seen.append(n); print(n, int(a.sum()), len(same), same is seen)"
NODES = 3
QUIET = 6  # seconds between two losses, in which states are copied


class Book:
    """A notebook that counts. Its page connects to any node that is up, as through a load balancer."""

    def __init__(self, cluster, name):
        self.cluster, self.last, self.durable, self.lost, self.said = cluster, 0, 0, 0, ""
        self.nb = Notebook(cluster.nodes[0], name)
        self.effects = SideEffects(f"{cluster.home}/{name}.effects")
        self.nb.run(BEGIN)
        self.nb.calm()

    def connect(self):
        d = next(d for d in self.cluster.nodes if d.process.poll() is None and not getattr(d, "stopped", False))
        self.nb.server = Server(d.url, d.token)
        self.nb.c = self.nb.server.connect(self.nb.kid)

    def count(self):
        """One step. None when the page or the kernel was lost meanwhile."""
        try:
            r = self.nb.c.execute(f"{self.effects.new()}\n{COUNT}", timeout=scaled(30))
        except (AssertionError, OSError, websocket.WebSocketException) as e:
            self.lost += 1
            self.again(e)
            return None
        if r.status != "ok":
            assert r.reply["ename"] in ("KernelDied", "NodeFailed"), r.messages
            self.lost += 1
            return None
        self.effects.confirm_last()
        n, total, length, same = r.text.split()
        n = int(n)
        assert self.durable < n <= self.last + 2, (self.durable, self.last, n, self.said, self.nb.log(8))
        told = any("not saved. Run" in str(m["content"]) for m in r.of("display_data"))
        assert n == self.last + 1 or self.lost or told, (self.last, n, r.messages)
        assert (int(total), int(length), same) == (n * (n + 1) // 2, n, "True"), (n, r.text)
        unsaved = [line for line in self.nb.shown(r).splitlines() if line.startswith("State ")]
        self.last, self.lost = n, len(unsaved)  # a notice may say that an earlier state was not saved
        return n

    def again(self, why):
        def connected():
            try:
                self.connect()
                return True
            except (OSError, StopIteration, websocket.WebSocketException):
                return False

        wait_until(connected, f"a node to serve the notebook after {why!r}")

    def settle(self):
        """What has been counted is in a published version now. By the process that says so: another one may
        have gone on with less since the last step."""
        try:
            self.said = self.nb.c.execute("%reitos status\nprint(n)", timeout=scaled(30)).text
            if "On disk as version" in self.said:
                self.durable = int(self.said.split()[-1])
        except (AssertionError, OSError, websocket.WebSocketException) as e:
            self.lost += 1
            self.again(e)


class Faults:
    def __init__(self, cluster, r):
        self.cluster, self.random, self.node, self.since, self.member = cluster, r, None, 0.0, None

    def step(self, books):
        d = self.random.choice(self.cluster.nodes)
        what = self.random.choice((self.lose, self.stop, self.daemon, self.etcd, self.move))
        if time.monotonic() - self.since < QUIET:
            return
        if self.node or self.member is not None:
            self.back()
        else:
            print(f"{time.strftime('%X')} {what.__name__} n{self.cluster.nodes.index(d)}", flush=True)
            what(d, books)
        self.since = time.monotonic()

    def back(self):
        if self.node:
            self.node.start()
            wait_until(lambda: Cluster.up(self.node) == NODES)
        if self.member is not None:
            self.cluster.etcd.members[self.member] = self.cluster.etcd.start(self.member)
        self.node = self.member = None

    def lose(self, d, books):
        d.lose()
        self.node = d

    def stop(self, d, books):
        d.stopped = True
        with d.halted():
            time.sleep(self.random.uniform(0.2, 3))
        d.stopped = False

    def daemon(self, d, books):
        d.kill()
        d.start()

    def etcd(self, d, books):
        self.member = self.random.randrange(NODES)
        self.cluster.etcd.kill(self.member)

    def move(self, d, books):
        book, at = self.random.choice(books), self.cluster.nodes.index(d)
        r = requests.post(f"{d.url}reitos/api/kernels/{book.nb.kid}/move", json={"node": f"n{at}"},
                          timeout=DEADLINE,
                          headers={"Authorization": f"token {d.token}"})
        print("   ", r.status_code, r.text[:200], flush=True)


def run(seconds, seed, books=2):
    """Returns how often each notebook has counted."""
    r, cluster = random.Random(seed), Cluster(NODES, members=NODES, heartbeat_timeout=None)
    try:
        cluster.start()
        faults, end = Faults(cluster, r), time.monotonic() + seconds
        all_books = [Book(cluster, f"count{i}.ipynb") for i in range(books)]
        while time.monotonic() < end:
            for b in all_books:
                b.count()
                if r.random() < 0.3:
                    b.settle()
            faults.step(all_books)
        faults.back()
        for b in all_books:
            wait_until(b.count)
            b.effects.check()
        return [b.last for b in all_books]
    except BaseException:
        for d in cluster.nodes:
            print(d.log[-3000:], flush=True)
        raise
    finally:
        cluster.close()


if __name__ == "__main__":
    seconds, seed = [*map(int, sys.argv[1:]), *(300, int(time.time()))[len(sys.argv) - 1:]]
    print(f"seed {seed}; counted {run(seconds, seed)}")
