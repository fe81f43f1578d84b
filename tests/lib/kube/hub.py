"""Installs the chart and a JupyterHub with the documented values, and manages the Hub's users."""

import json
import os
import string

import requests
import yaml
from daemon import REPO
from jupyter_ws import Server
from waiting import scaled

from kube.machines import HERE, IMAGE
from kube.user import HUB_VALUES, SYSTEM_PACKAGES, TOKEN, SpawnError, User, packages_of

__all__ = ["CHART", "VALUES", "Hub", "SpawnError"]

CHART = REPO / "packaging/kubernetes/chart"
VALUES = {"image": IMAGE,
          "workers": {"enabled": True, "idle": "20s", "default": {"cores": 0.2, "memoryMiB": 256},
                      "max": {"gpus": 1, "cores": 64, "memoryMiB": 4096},
                      "ignoredNodeLabels": ["kubernetes.io/hostname"]}}
CONFIG = f"""
c.JupyterHub.spawner_class = "kubespawner.KubeSpawner"
c.JupyterHub.authenticator_class = "null"
c.JupyterHub.hub_bind_url = "http://:8081"
c.JupyterHub.hub_connect_url = "http://hub:8081"
c.JupyterHub.cleanup_servers = False
c.JupyterHub.tornado_settings = dict(slow_spawn_timeout=0, slow_stop_timeout=0)
c.JupyterHub.services = [dict(name="tests", api_token={TOKEN!r})]
c.JupyterHub.load_roles = [dict(name="tests", services=["tests"],
                                scopes=["admin:users", "admin:groups", "admin:servers", "access:servers"])]
c.ConfigurableHTTPProxy.should_start = False
c.ConfigurableHTTPProxy.api_url = "http://proxy:8001"
c.KubeSpawner.update(image={IMAGE!r}, cmd=["jupyterhub-singleuser"], uid=1000, fs_gid=100,
                     start_timeout=600, http_timeout=600, poll_interval=3)
c.KubeSpawner.update({HUB_VALUES["hub"]["config"]["KubeSpawner"]!r})

def set_traits(spawner, options):
    for name, value in options.items():
        assert spawner.has_trait(name), name
        setattr(spawner, name, value)

def operators_hook(spawner, pod):
    pod.metadata.labels["earlier-hook"] = "ran"
    return pod

c.KubeSpawner.apply_user_options = set_traits
c.KubeSpawner.modify_pod_hook = operators_hook
"""


class Hub:
    def __init__(self, kube):
        self.kube, self.users = kube, []

    @property
    def url(self):
        return (self.kube.folder / "hub-url").read_text()

    def api(self, method, path, body=None, **options):
        with self.kube.network():
            return Server(f"{self.url}/hub/api", TOKEN).api(method, path, body, **options)

    def helm(self, *args, values=None):
        """Runs Helm on the chart, with `values` merged over VALUES."""
        defaults = self.kube.folder / f"values-{os.getpid()}.json"
        defaults.write_text(json.dumps(VALUES))
        return self.kube.run("helm", *args, "reitos", CHART, "-f", defaults, "-f", "-",
                             stdin=json.dumps(values or {}))

    def _manifests(self):
        data, values = self.kube.folder / "hub", HUB_VALUES["hub"]
        data.mkdir(exist_ok=True)
        os.chown(data, 1000, 100)
        (data / "jupyterhub_config.py").write_text("\n".join([CONFIG, *values["extraConfig"].values()]))
        objects = list(yaml.safe_load_all(string.Template((HERE / "hub.yaml").read_text()).substitute(
            image=IMAGE, token=TOKEN, data=data, system_packages=SYSTEM_PACKAGES,
            kubespawner=packages_of("kubespawner"))))
        pod = objects[-1]["spec"]["template"]["spec"]
        pod["volumes"] += values["extraVolumes"]
        pod["containers"][0]["volumeMounts"] += values["extraVolumeMounts"]
        return objects

    def deploy(self, values=None):
        """Installs or upgrades the chart, and starts a new Hub with it."""
        self.kube.create_volume("data-reitos-etcd-0", nodes=["node1"])
        done = self.helm("upgrade", "--install", values=values)
        assert done.returncode == 0, done.stderr
        self.kube.kubectl("delete", "deployment/hub", "--ignore-not-found", "--cascade=foreground")
        self.kube.apply(*self._manifests())
        (self.kube.folder / "hub-url").write_text(f"http://{self.kube.service_ip('proxy')}:8000")
        self.kube.wait(self._answers, "the Hub")
        self.kube.kubectl("rollout", "status", "daemonset/reitos-broker")

    def restart(self):
        self.kube.kubectl("delete", "pod", "--selector=component=hub")
        self.kube.wait(self._answers, "the Hub")

    def _answers(self):
        try:
            return self.api("GET", "users", timeout=scaled(5)).ok
        except (requests.ConnectionError, requests.Timeout):
            return False

    def add_user(self, name, **options):
        self.users.append(User(self, name, **options))
        return self.users[-1]

    def describe(self):
        """Text for the report of a failure."""
        return "\n".join([self.kube.kubectl("get", "pods", "-o", "wide"),
                          self.kube.run("kubectl", "logs", "deployment/hub", "--tail=15").stdout,
                          *(user.describe() for user in self.users)])

    def close(self):
        while self.users:
            self.users.pop().remove()
