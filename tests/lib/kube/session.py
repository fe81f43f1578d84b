"""Starts a complete cluster or attaches to one, and lets several processes share it."""

import contextlib
import fcntl
import os
import tempfile
from pathlib import Path

from kube import machines
from kube.cluster import Cluster
from kube.hub import Hub


@contextlib.contextmanager
def new_cluster(folder):
    with machines.running(folder):
        kube = Cluster(folder)
        kube.boot(*machines.NODES)
        Hub(kube).deploy()
        yield kube


@contextlib.contextmanager
def open_cluster():
    """The cluster that runs in the folder REITOS_KUBERNETES, or else a temporary one."""
    if folder := os.environ.get("REITOS_KUBERNETES"):
        yield Cluster(Path(folder).resolve())
    else:
        with tempfile.TemporaryDirectory(dir="/var/tmp") as top, new_cluster(Path(top, "cluster")) as kube:
            yield kube


@contextlib.contextmanager
def using(kube, disruptive=False):
    """Yields a Hub, on the cluster's network. A disruptive caller has the cluster to itself."""
    with open(kube.folder / "lock", "w") as lock, kube.network(), contextlib.ExitStack() as stack:
        with open(kube.folder / "queue", "w") as queue:  # keeps later callers behind a disruptive one
            fcntl.flock(queue, fcntl.LOCK_EX)
            fcntl.flock(lock, fcntl.LOCK_EX if disruptive else fcntl.LOCK_SH)
        if disruptive:
            stack.callback(kube.repair)
        yield stack.enter_context(contextlib.closing(Hub(kube)))
