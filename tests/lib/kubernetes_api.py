"""A real Kubernetes API server and controller manager on loopback, with no scheduler or kubelet."""

import base64
import json
import re
import subprocess

import requests
from conda_forge import conda_env
from containers import Container, bind
from daemon import free_port
from waiting import DEADLINE, scaled, wait_until

NAMESPACE = "default"
CONTROLLERS = "daemonset,statefulset,garbagecollector,serviceaccount"


class Kubernetes:
    """`kubeconfig(user)` knows "admin", who may do anything, and "hub", who has no role yet."""

    def __init__(self, folder):
        self.bin = conda_env("kubernetes", "kubernetes-server=1.34.3", "kubernetes-helm=4.2.0") / "bin"
        self.folder, self.processes, self.port = folder / "kubernetes", [], free_port()
        self.url = f"https://127.0.0.1:{self.port}"
        self.certificate = self.folder / "apiserver.crt"
        self.folder.mkdir()

    def _spawn(self, name, *command):
        with open(self.folder / f"{name}.log", "w") as log:
            self.processes.append(subprocess.Popen(command, cwd=self.folder, env={"PATH": "/usr/bin:/bin"},
                                                   stdin=subprocess.DEVNULL, stdout=log, stderr=log))

    def start(self):
        etcd, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        self._spawn("etcd", "etcd", "--data-dir=etcd", f"--listen-client-urls={etcd}",
                    f"--advertise-client-urls={etcd}", f"--listen-peer-urls={peer}",
                    f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}")
        (self.folder / "tokens").write_text("admin-token,admin,1,system:masters\nhub-token,hub,2\n")
        subprocess.run(["openssl", "genrsa", "-out", "accounts.key"], cwd=self.folder, check=True)
        self._spawn("apiserver", self.bin / "kube-apiserver", f"--etcd-servers={etcd}", "--cert-dir=.",
                    "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--secure-port={self.port}",
                    "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24",
                    "--token-auth-file=tokens", "--authorization-mode=RBAC", "--allow-privileged",
                    "--service-account-key-file=accounts.key", f"--service-account-issuer={self.url}",
                    "--service-account-signing-key-file=accounts.key",
                    "--disable-admission-plugins=TaintNodesByCondition")
        wait_until(self._is_ready, "the API server", scaled(180))
        self._spawn("controllers", self.bin / "kube-controller-manager", "--secure-port=0",
                    "--leader-elect=false", f"--kubeconfig={self.kubeconfig('admin')}",
                    f"--controllers={CONTROLLERS}")
        wait_until(lambda: self.list("serviceaccounts"), "the controllers", scaled(180))
        return self

    def _is_ready(self):
        assert all(process.poll() is None for process in self.processes), \
            (self.folder / "apiserver.log").read_text()[-4000:]
        try:
            return self.request("GET", "/readyz").ok
        except OSError:  # also while the certificate is missing
            return False

    def close(self):
        for process in self.processes:
            process.kill()
            process.wait()

    def kubeconfig(self, user):
        path = self.folder / f"{user}.kubeconfig"
        cluster = {"server": self.url, "certificate-authority": str(self.certificate)}
        path.touch(0o600)
        path.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": user, "user": {"token": f"{user}-token"}}],
            "contexts": [{"name": "test",
                          "context": {"cluster": "test", "user": user, "namespace": NAMESPACE}}]}))
        return path

    def request(self, method, path, body=None):
        with requests.Session() as session:
            session.trust_env = False
            return session.request(method, self.url + path, json=body, verify=str(self.certificate),
                                   timeout=DEADLINE,
                                   headers={"Authorization": "Bearer admin-token"})

    def create(self, path, body):
        response = self.request("POST", path, body)
        assert response.ok, response.text

    def list(self, kind):
        """The objects of a core kind in the namespace, by name."""
        items = self.request("GET", f"/api/v1/namespaces/{NAMESPACE}/{kind}").json()["items"]
        return {item["metadata"]["name"]: item for item in items}

    def helm(self, *args):
        env = {"KUBECONFIG": str(self.kubeconfig("admin")), "HOME": str(self.folder)}
        return subprocess.run([self.bin / "helm", *args], capture_output=True, text=True, timeout=scaled(180),
                              check=False, env=env)

    def write_secret(self, source, folder, group=0):
        """Fills `folder` as a kubelet does for the volume source `source`."""
        data = self.list("secrets")[source["secretName"]]["data"]
        for item in source.get("items") or [{"key": key, "path": key} for key in data]:
            path = folder / item["path"]
            path.write_bytes(base64.b64decode(data[item["key"]]))
            path.chmod(source.get("defaultMode", 0o644))
            subprocess.run(["chgrp", str(group), path], check=True)

    def _make_volume(self, pod, volume, node):
        if "hostPath" in volume:
            folder = self.folder / "nodes" / node / volume["hostPath"]["path"].lstrip("/")
        else:
            folder = self.folder / "pods" / pod["metadata"]["uid"] / volume["name"]
        if not folder.exists():
            folder.mkdir(parents=True)
            folder.chmod(0o755 if {"hostPath", "secret"} & volume.keys() else 0o777)
            if "secret" in volume:
                self.write_secret(volume["secret"], folder, pod["spec"]["securityContext"].get("fsGroup", 0))
        return folder

    def run_container(self, pod, node, network, index=0, command=None):
        """Stands in for the kubelet of `node`: runs a container of `pod` with the command, environment,
        volumes, user and capabilities of its specification, and this build as its image."""
        spec = pod["spec"]["containers"][index]
        volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
        mounts = [bind(self._make_volume(pod, volumes[mount["name"]], node), mount["mountPath"],
                       writable=not mount.get("readOnly")) for mount in spec["volumeMounts"]]
        downward = {"fieldRef": node, "resourceFieldRef": "10240"}
        env = {entry["name"]: downward[min(entry["valueFrom"])] if "valueFrom" in entry
               else entry.get("value", "")
               for entry in spec.get("env", [])}
        words = command or [re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], word)
                            for word in spec["command"] + spec.get("args", [])]
        security = spec["securityContext"]
        return Container(self.folder, words, pod=pod["metadata"]["uid"], env=env, mounts=mounts,
                         network=network, uid=security["runAsUser"], host_pid=pod["spec"].get("hostPID", False),
                         capabilities=security.get("capabilities", {}).get("add", []))
