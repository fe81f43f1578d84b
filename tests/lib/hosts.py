"""Hosts of a cluster as network namespaces on this machine, set up by the commands that users have. Each has
its own address for the cluster, and one by which the test reaches it, so that it can be cut off from the others
while a page is still connected to it."""

import os
import shutil
import signal
import socket
import subprocess
import tempfile

import process_logs
from cluster import Cluster
from daemon import BUILD, Daemon, signal_processes
from waiting import DEADLINE, wait_until


def claim_numbers():
    """Numbers for subnets and interfaces. The name of a socket keeps each from other test processes."""
    claims = []
    for step in range(250):
        number = (os.getpid() + step) % 250  # a killed run may have left its interfaces behind
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0reitos-test-network-{number}")
        except OSError:
            claim.close()
            continue
        claims.append(claim)
        yield number


numbers = claim_numbers()


def ip(*words):
    subprocess.run(["ip", *map(str, words)], check=True, capture_output=True)


def possible():
    """Whether this system lets us make namespaces. Several processes may ask at once."""
    name = f"reitos-try{os.getpid()}"
    try:
        ip("netns", "add", name)
        ip("netns", "del", name)
    except (OSError, subprocess.CalledProcessError):
        return False
    return True


def add_bridges(net):
    for kind, subnet in (("c", 98), ("d", 97)):
        ip("link", "add", f"r{kind}{net}", "type", "bridge")
        ip("addr", "add", f"10.{subnet}.{net}.1/24", "dev", f"r{kind}{net}")
        ip("link", "set", f"r{kind}{net}", "up")


def remove_bridges(net):
    for kind in "cd":
        ip("link", "del", f"r{kind}{net}")


class Host:
    """`name`, `url` for clients, `daemon`, and the etcd member beside it."""

    def __init__(self, net, i, **options):
        self.name, self.space, self.net = f"h{i}", f"reitos{net}-{i}", net
        self.address, self.door = f"10.98.{net}.{i + 10}", f"10.97.{net}.{i + 10}"
        ip("netns", "add", self.space)
        for kind, address in (("c", self.address), ("d", self.door)):
            outside = f"r{kind}{net}-{i}"
            ip("link", "add", outside, "type", "veth", "peer", "name", f"{kind}0", "netns", self.space)
            ip("link", "set", outside, "master", f"r{kind}{net}", "up")
            ip("-n", self.space, "addr", "add", f"{address}/24", "dev", f"{kind}0")
            ip("-n", self.space, "link", "set", f"{kind}0", "up")
        ip("-n", self.space, "link", "set", "lo", "up")
        self.options = options

    def prepare(self, root, invitation):
        self.daemon = Daemon(root=root, token="the-token-of-all-hosts", listen=f"{self.door}:8888",
                             under=["ip", "netns", "exec", self.space], allow_remote=True, **self.options)
        self.daemon.url = f"http://{self.door}:8888/"
        os.makedirs(self.daemon.data, exist_ok=True)
        subprocess.run([str(BUILD / "reitos"), "--data", self.daemon.data, "cluster", "join", invitation],
                       check=True, capture_output=True)
        self.daemon.options["config"] = f"{self.daemon.data}/cluster/reitos.ini"
        self.etcd = None

    def start_etcd(self):
        with open(f"{self.daemon.home}/etcd.log", "a") as log:
            self.etcd = subprocess.Popen(["ip", "netns", "exec", self.space, "etcd", "--config-file",
                                          f"{self.daemon.data}/cluster/etcd.yml"], stdout=log, stderr=log)

    def cut(self):
        """Pulls the plug to the other hosts."""
        ip("-n", self.space, "link", "set", "c0", "down")

    def mend(self):
        ip("-n", self.space, "link", "set", "c0", "up")

    def mute(self):
        """It still receives packets from the other hosts, but its own are dropped."""
        subprocess.run(["tc", "-n", self.space, "qdisc", "add", "dev", "c0", "root", "pfifo", "limit", "0"],
                       check=True, capture_output=True)

    def silence(self, on=True):
        """It opens no connection to the other nodes, as behind a firewall. They do, and all reach etcd."""
        ip("-n", self.space, "rule", "add" if on else "del", "dport", 8889, "prohibit")

    def lose(self):
        """The machine is gone at once, with everything on it."""
        self.etcd.kill()
        self.etcd.wait()
        signal_processes(self.daemon.processes(), signal.SIGKILL)
        self.daemon.process.wait()

    def close(self):
        if self.etcd:
            self.etcd.kill()
            self.etcd.wait()
        signal_processes(self.daemon.processes(), signal.SIGKILL)
        if self.daemon.process:
            self.daemon.process.wait()
        log = self.daemon.log
        process_logs.release(self.daemon)
        shutil.rmtree(self.daemon.home, ignore_errors=True)
        ip("netns", "del", self.space)
        assert "Sanitizer" not in log and "runtime error" not in log, log[-6000:]


class Hosts:
    """n hosts, each with a member of etcd, that serve one folder."""

    def __init__(self, n=3, **options):
        self.net, self.home = next(numbers), tempfile.mkdtemp(prefix="reitos-hosts-")
        self.root = f"{self.home}/root"
        os.mkdir(self.root)
        add_bridges(self.net)
        self.all = [Host(self.net, i, **options) for i in range(n)]
        subprocess.run([str(BUILD / "reitos"), "cluster", "init", "-d", self.home,
                        *(f"{h.name}={h.address}" for h in self.all)], check=True, capture_output=True)
        for h in self.all:
            h.prepare(self.root, f"{self.home}/{h.name}.join")
        self.nodes = [h.daemon for h in self.all]

    def start(self):
        for h in self.all:
            h.start_etcd()
        for h in self.all:
            h.daemon.start(wait=DEADLINE)
        wait_until(lambda: all(Cluster.up(h.daemon) == len(self.all) for h in self.all))
        return self

    def close(self):
        for h in self.all:
            h.close()
        remove_bridges(self.net)
        shutil.rmtree(self.home, ignore_errors=True)
