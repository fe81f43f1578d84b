"""A user of the Hub, with a home volume and a stock JupyterLab server in a pod."""

import json
import os
import secrets
import shutil

import yaml
from daemon import BUILD, REPO
from jupyter_ws import Server

from kube.cluster import WAIT_S, manifest
from kube.notebook import Notebook

HUB_VALUES = yaml.safe_load((REPO / "packaging/kubernetes/jupyterhub-values.yaml").read_text())
TOKEN = "token-of-the-private-test-network"
GRACE_S = 40
HOME = "/home/jovyan"
SYSTEM_PACKAGES = "/usr/local/lib/python3.11/dist-packages"  # the image's own packages take precedence
INSTALLED = "/opt/venv/lib/python3.11/site-packages/_reitos"
LOGS = "find /var/tmp /tmp ~/.local/share/reitos -name '[a-z]*.log' -size +0 | xargs -r tail -v -n 25"


class SpawnError(Exception):
    pass


def packages_of(environment):
    return (REPO / f"build/venv-{environment}/lib/python3.11/site-packages").resolve(strict=True)


def _mount_build(folder):
    """Returns the mounts that put a copy of this build over the wheel's files."""
    libraries = "/usr/lib/x86_64-linux-gnu"
    return {
        libraries: libraries,
        "/usr/local/bin/reitos-entrypoint": shutil.copy(REPO / "packaging/kubernetes/entrypoint.py", folder),
        f"{INSTALLED}/lib/reitos/python": shutil.copytree(BUILD / "python", folder / "python",
                                                          ignore=shutil.ignore_patterns("*.p")),
        **{f"{INSTALLED}/bin/{name}": shutil.copy(BUILD / name, folder)
           for name in ("reitos", "reitosd", "reitos-shim")}}


def _mount_nfs_double(folder):
    (folder / "preload").write_text("/usr/local/lib/network_fs.so\n")
    return {"/etc/ld.so.preload": folder / "preload",
            "/usr/local/lib/network_fs.so": shutil.copy(BUILD / "tests/network_fs.so", folder)}


class User:
    """A ReadWriteMany home looks like NFS. `traits` are KubeSpawner's, and apply at each start."""

    def __init__(self, hub, name, gpu=False, access="ReadWriteMany", node="node1", env=None, groups=(),
                 **traits):
        self.hub, self.kube, self.notebooks = hub, hub.kube, []
        self.name = name + secrets.token_hex(2)
        self.pod, self.selector = f"jupyter-{self.name}", f"hub.jupyter.org/username={self.name}"
        self.server = Server(f"{hub.url}/user/{self.name}", TOKEN)
        self.home = self.kube.create_volume(self.name, access)
        self.kube.apply(manifest("PersistentVolumeClaim", self.name, spec={
            "accessModes": [access], "resources": {"requests": {"storage": "1Gi"}}}))
        hub.api("POST", f"users/{self.name}", expect=201)
        for group in groups:
            assert hub.api("POST", f"groups/{group}").status_code in (201, 409)
            hub.api("POST", f"groups/{group}/users", {"users": [self.name]}, expect=200)
        self.traits = {
            **self._storage(access), "cpu_guarantee": 0.1, "delete_grace_period": GRACE_S,
            "extra_pod_config": {"terminationGracePeriodSeconds": GRACE_S},
            "extra_resource_limits": HUB_VALUES["singleuser"]["extraResource"]["limits"] if gpu else {},
            "node_selector": {"kubernetes.io/hostname": node} if node else {},
            "environment": {"REITOS_STOP_TIMEOUT": str(GRACE_S), "OMP_NUM_THREADS": "1", "NETWORK_FS": HOME,
                            **(env or {})},
            **traits}

    def _storage(self, access):
        copies = self.home.with_name(f"{self.name}-mounts")
        copies.mkdir()
        paths = {SYSTEM_PACKAGES: packages_of("ml")}
        if access == "ReadWriteMany":
            paths |= _mount_nfs_double(copies)
        if os.environ.get("REITOS_POD_BUILD"):
            paths |= _mount_build(copies)
        documented = HUB_VALUES["singleuser"]["storage"]
        volumes = [{"name": "home", "persistentVolumeClaim": {"claimName": self.name}},
                   *documented["extraVolumes"]]
        mounts = [{"name": "home", "mountPath": HOME}, *documented["extraVolumeMounts"]]
        for number, (target, source) in enumerate(paths.items()):
            volumes.append({"name": f"host-{number}", "hostPath": {"path": str(source)}})
            mounts.append({"name": f"host-{number}", "mountPath": target, "readOnly": True})
        return {"volumes": volumes, "volume_mounts": mounts}

    def start(self, wait=True):
        response = self.hub.api("POST", f"users/{self.name}/server", self.traits)
        if not response.ok:
            raise SpawnError(response.text)
        return self.wait_ready() if wait else self

    def wait_ready(self):
        events = self.hub.api("GET", f"users/{self.name}/server/progress", timeout=WAIT_S, expect=200).text
        last = json.loads(events.strip().splitlines()[-1].removeprefix("data:"))
        if not last.get("ready"):
            raise SpawnError(last["message"])
        return self

    def stop(self):
        """As the idle culler does."""
        assert self.hub.api("DELETE", f"users/{self.name}/server").ok
        self.wait_stopped()

    def wait_stopped(self):
        self.kube.wait(lambda: not self.hub.api("GET", f"users/{self.name}").json()["servers"],
                       f"the server of {self.name} to stop")

    def open(self, path):
        self.notebooks.append(Notebook(self.server, path))
        return self.notebooks[-1]

    def exec(self, *command):
        return self.kube.exec(self.pod, *command)

    def workers(self):
        return self.kube.list("pods", f"{self.selector},app.kubernetes.io/component=reitos-worker")

    def describe(self):
        parts = [line for line in self.kube.kubectl("events").splitlines() if self.name in line][-12:]
        for pod in self.kube.list("pods", self.selector):
            name = pod["metadata"]["name"]
            parts += [f"=== {name}", self.kube.run("kubectl", "logs", name, "--tail=25").stdout,
                      self.kube.run("kubectl", "exec", name, "--", "sh", "-c", LOGS).stdout]
        return "\n".join(parts)

    def remove(self):
        """Does not wait. The user's folders go with the cluster's."""
        for notebook in self.notebooks:
            notebook.close()
        self.kube.kubectl("delete", "pods", f"--selector={self.selector}", "--now", "--wait=false")
        self.kube.kubectl("delete", "pvc,pv", self.name, "--wait=false")
