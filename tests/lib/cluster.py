"""Several nodes on this machine, with a real etcd of one or three members."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import requests
from daemon import BUILD, Daemon, free_port
from jupyter_ws import Server
from waiting import DEADLINE, wait_until

# Longer than the default, so that a node that is short of CPU is not suspected. A killed node is still
# detected at once, because its port refuses connections.
HEARTBEAT_TIMEOUT_MS = 2000


class Etcd:
    def __init__(self, n=1):
        memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
        self.home = tempfile.mkdtemp(prefix="reitos-etcd-", dir=memory)
        self.client, self.peer = ([free_port() for _ in range(n)] for _ in range(2))
        self.url = "etcd://" + ",".join(f"127.0.0.1:{p}" for p in self.client)
        self.members = [self.start(i) for i in range(n)]

    def start(self, i):
        client, peer = f"http://127.0.0.1:{self.client[i]}", f"http://127.0.0.1:{self.peer[i]}"
        everybody = ",".join(f"m{k}=http://127.0.0.1:{p}" for k, p in enumerate(self.peer))
        with open(f"{self.home}/{i}.log", "a") as log:
            return subprocess.Popen(
                ["etcd", "--name", f"m{i}", "--data-dir", f"{self.home}/{i}", "--listen-client-urls", client,
                 "--advertise-client-urls", client, "--listen-peer-urls", peer,
                 "--initial-advertise-peer-urls", peer,
                 "--initial-cluster", everybody, "--heartbeat-interval", "50", "--election-timeout", "500",
                 "--max-txn-ops", "10000", "--unsafe-no-fsync"], stdout=log, stderr=log)

    def kill(self, i):
        self.members[i].kill()
        self.members[i].wait()

    def erase(self, i):
        """Kills a member and removes its data. One that is killed during its first start can keep a log without
        any member, and would then never elect a leader."""
        self.kill(i)
        if os.path.exists(folder := f"{self.home}/{i}"):
            shutil.rmtree(folder)

    def close(self):
        for i in range(len(self.members)):
            self.kill(i)
        shutil.rmtree(self.home)


def make_keys(folder, names, meta):
    """{name: key file}, all of one authority. `folder` is that of `reitos cluster init`, too."""
    subprocess.run([str(BUILD / "reitos"), "cluster", "init", "-d", folder, "--meta", meta,
                    *(f"{n}=127.0.0.1" for n in names)], check=True, capture_output=True)
    files = {}
    for name in names:
        v = json.loads(Path(f"{folder}/{name}.join").read_text())
        files[name] = f"{folder}/{name}.pem"
        Path(files[name]).write_text(v["key"] + v["certificate"] + v["authority"] + v["secret"])
    return files


# A folder in place of another, for one program: each node has its own files under the path that all have.
APART = ["unshare", "--mount", "--propagation", "private", "sh", "-c",
         'mount --bind "$1" "$2" && shift 2 && exec "$@"', "-"]


class Cluster:
    """Nodes n0, n1, ... that serve one folder, or with `copy_files` each its own. Options are those of reitosd;
    `each`: more of them, for each node. `heartbeat_timeout=None` selects the default of reitosd."""

    def __init__(self, n=2, members=1, each=(), heartbeat_timeout=HEARTBEAT_TIMEOUT_MS, **options):
        if heartbeat_timeout:
            options["heartbeat_timeout"] = heartbeat_timeout
        self.home = tempfile.mkdtemp(prefix="reitos-cluster-")
        self.root = f"{self.home}/root"
        os.mkdir(self.root)
        self.etcd = Etcd(members)
        self.keys = make_keys(self.home, [f"n{i}" for i in range(n)], self.etcd.url)
        self.nodes = [Daemon(root=self.root, token="the-token-of-all-nodes", meta=self.etcd.url, node_key=key,
                             nodes=f"127.0.0.1:{free_port()}", **options, **more)
                      for key, more in zip(self.keys.values(), each or [{}] * n)]
        for d in self.nodes if options.get("copy_files") else ():
            d.own_disk = f"{d.home}/disk"
            os.mkdir(d.disk)
            d.under = [*APART, d.disk, self.root]

    def start(self):
        for d in self.nodes:
            d.start()
        self.wait_all_up()
        return self

    def wait_all_up(self):
        wait_until(lambda: all(self.up(d) == len(self.nodes) for d in self.nodes), "all nodes to connect")

    @staticmethod
    def connect(node, kid):
        """Connect to a kernel through `node`, as soon as that node knows the kernel."""
        server = Server(node.url, node.token)
        wait_until(lambda: server.api("GET", f"api/kernels/{kid}").ok, "the node to know the kernel")
        return server.connect(kid)

    @staticmethod
    def up(d):
        r = requests.get(d.url + "reitos/api/nodes", headers={"Authorization": f"token {d.token}"},
                         timeout=DEADLINE)
        return sum(n["up"] for n in r.json())

    def close(self):
        for d in self.nodes:  # at once: else kernels would go from one to the next
            if d.process and d.process.poll() is None:
                d.process.terminate()
        try:
            for d in self.nodes:
                if d.process:
                    d.close()
        finally:
            self.etcd.close()
            shutil.rmtree(self.home, ignore_errors=True)


def main(n):
    """For tests in other languages: tells the nodes in one line of JSON, then takes orders ("lose 1") until its
    input ends."""
    c = Cluster(n)
    try:
        c.start()
        print(json.dumps([{"url": d.url, "token": d.token, "root": d.root, "home": d.home} for d in c.nodes]),
              flush=True)
        for line in sys.stdin:
            what, i = line.split()
            assert what == "lose"
            c.nodes[int(i)].lose()
            print("done", flush=True)
    finally:
        c.close()


if __name__ == "__main__":
    main(int(sys.argv[1]))
