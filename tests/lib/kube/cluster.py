"""What an administrator does with a running cluster."""

import contextlib
import ctypes
import json
import os
import subprocess

from waiting import scaled, wait_until

from kube.machines import IMAGE, NODES, environment, log_tails

WAIT_S = scaled(300)
GPU = "nvidia.com/gpu"
CLONE_NEWNET = 0x40000000


def manifest(kind, name, api="v1", **fields):
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name}, **fields}


def _set_network(namespace):
    if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), f"cannot enter {namespace.name}")


class Cluster:
    def __init__(self, folder):
        self.folder = folder
        assert (folder / "network").exists(), f"no cluster runs in {folder}; see `scripts/kubernetes.sh --help`"

    @contextlib.contextmanager
    def network(self):
        """Moves this thread, and the threads and processes that it starts, to the cluster's network."""
        with open("/proc/thread-self/ns/net") as outside, open(self.folder / "network") as inside:
            _set_network(inside)
            try:
                yield
            finally:
                _set_network(outside)

    def run(self, *command, stdin=None):
        with self.network():
            return subprocess.run(command, input=stdin or "", env=environment(self.folder), errors="replace",
                                  capture_output=True, timeout=WAIT_S, check=False)

    def kubectl(self, *args, stdin=None):
        done = self.run("kubectl", *args, stdin=stdin)
        assert done.returncode == 0, f"kubectl {args}: {done.stdout}{done.stderr}"
        return done.stdout

    def get(self, kind, name):
        return json.loads(self.kubectl("get", kind, name, "--ignore-not-found", "-o", "json") or "null")

    def list(self, kind, selector=""):
        return json.loads(self.kubectl("get", kind, f"--selector={selector}", "-o", "json"))["items"]

    def apply(self, *objects):
        self.kubectl("apply", "--validate=false", "-f", "-", stdin="\n".join(map(json.dumps, objects)))

    @contextlib.contextmanager
    def applied(self, *objects):
        try:
            self.apply(*objects)
            yield
        finally:
            self.kubectl("delete", "--ignore-not-found", "-f", "-", stdin="\n".join(map(json.dumps, objects)))

    def exec(self, pod, *command):
        return self.kubectl("exec", pod, "--", *command)

    def service_ip(self, name):
        return self.get("service", name)["spec"]["clusterIP"]

    def wait(self, predicate, what):
        """Polls slowly, because each call of kubectl is expensive."""
        __tracebackhide__ = True
        return wait_until(predicate, what, WAIT_S, lambda: self.kubectl("get", "pods", "-o", "wide"), 2)

    def create_volume(self, claim, access="ReadWriteOnce", nodes=NODES):
        """Returns the folder of a new volume for a claim. Unlike hostPath, `local` obeys fsGroup."""
        path = self.folder / "volumes" / claim
        path.mkdir(parents=True, exist_ok=True)
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": nodes}]}
        self.apply(manifest("PersistentVolume", claim, spec={
            "capacity": {"storage": "10Gi"}, "accessModes": [access], "local": {"path": str(path)},
            "claimRef": {"namespace": "jhub", "name": claim},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}))
        return path

    def cordon(self, node):
        self.kubectl("cordon", node)

    def uncordon(self, *nodes):
        self.kubectl("uncordon", *nodes)

    def drain(self, node):
        self.kubectl("drain", node, "--force", "--ignore-daemonsets", "--delete-emptydir-data")

    @contextlib.contextmanager
    def preempting(self, node):
        """Runs a pod for which the scheduler must preempt every other pod with a GPU on the node."""
        limits = {GPU: self.get("node", node)["status"]["capacity"][GPU]}
        pod = manifest("Pod", f"urgent-{node}", spec={
            "priorityClassName": "system-cluster-critical", "nodeSelector": {"kubernetes.io/hostname": node},
            "containers": [{"name": "job", "image": IMAGE, "args": ["sleep", "infinity"],
                            "resources": {"limits": limits}}]})
        with self.applied(pod):
            self.wait(lambda: self.get("pod", f"urgent-{node}")["spec"].get("nodeName"), "the preemption")
            yield

    def is_on(self, node):
        return (self.folder / node / "pid").exists()

    def _switch(self, node, state):
        assert self.is_on(node) != (state == "on"), f"{node} is already {state}"
        with open(os.open(self.folder / "power", os.O_RDWR), "w") as pipe:
            print(state, node.removeprefix("node"), file=pipe)
        wait_until(lambda: self.is_on(node) == (state == "on"), f"{node} to be {state}")

    def power_off(self, node):
        """A power cut, except that writes to the page cache survive."""
        self._switch(node, "off")

    def boot(self, *nodes):
        def is_ready(node):
            if not (self.folder / node / "proxy.log").exists():  # the last program to start
                return False
            status = self.get("node", node)["status"]
            return status["allocatable"].get(GPU, "0") != "0" and any(
                (entry["type"], entry["status"]) == ("Ready", "True") for entry in status["conditions"])

        for node in nodes:
            (self.folder / node / "proxy.log").unlink(missing_ok=True)
            self._switch(node, "on")
        wait_until(lambda: all(map(is_ready, nodes)), "the nodes", WAIT_S, lambda: log_tails(self.folder), 2)

    def broker(self, node):
        """The name of the node's broker pod, once it answers."""
        def find():
            for pod in self.list("pods", "app.kubernetes.io/component=broker"):
                name, is_there = pod["metadata"]["name"], pod["spec"].get("nodeName") == node
                if is_there and not self.run("kubectl", "exec", name, "--", "reitos", "devices").returncode:
                    return name
            return None

        return self.wait(find, f"the broker of {node}")

    def repair(self):
        """Undoes power cuts, cordons and drains."""
        self.boot(*(node for node in NODES if not self.is_on(node)))
        self.uncordon(*NODES)
        for node in NODES:
            self.broker(node)
