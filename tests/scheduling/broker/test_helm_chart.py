"""The Helm chart on a real API server, where the real KubeSpawner creates the user pods.

No kubelet runs. runc starts the containers that the API server holds, in a network namespace of their own.
"""

import contextlib
import json
import subprocess

import pytest
import yaml
from cli import PYTHON
from containers import KUBERNETES, needs_runc
from daemon import REPO
from kubernetes_api import NAMESPACE, Kubernetes
from real_hub import Hub
from waiting import wait_until

pytestmark = [needs_runc, pytest.mark.extended]
CHART = KUBERNETES / "chart"
VALUES = {"image": "reitos-notebook",
          "options": {"simulated-devices": 1, "user-limit": "gpu=1", "group-limit": "class: gpu=2",
                      "revoke-after": 1000000, "lend-gpus": False}}
RBAC = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}"
# What Zero to JupyterHub allows its Hub
HUB_RULES = [{"apiGroups": [""], "resources": ["pods", "persistentvolumeclaims", "secrets", "services"],
              "verbs": ["get", "watch", "list", "create", "delete"]},
             {"apiGroups": [""], "resources": ["events"], "verbs": ["get", "watch", "list"]}]
HUB_CONFIG = """
c.JupyterHub.spawner_class = "kubespawner.KubeSpawner"
c.JupyterHub.authenticator_class = "dummy"
c.JupyterHub.load_groups = {{"class": {{"users": ["ada@example.org"]}}}}
c.JupyterHub.tornado_settings = {{"slow_spawn_timeout": 0}}
c.Authenticator.allow_all = True
c.KubeSpawner.namespace = {namespace!r}
c.KubeSpawner.uid = 1000
c.KubeSpawner.extra_resource_limits = {singleuser[extraResource][limits]!r}
c.KubeSpawner.extra_pod_config = {singleuser[extraPodConfig]!r}
c.KubeSpawner.update({hub[config][KubeSpawner]!r})

def operators_hook(spawner, pod):
    pod.metadata.labels["earlier-hook"] = "ran"
    if spawner.user.name == "cpu-user":
        pod.spec.containers[0].resources.limits = {{}}
    return pod

c.KubeSpawner.modify_pod_hook = operators_hook
"""
# Holds a simulated GPU until its container is deleted.
NOTEBOOK = {"cells": [{"cell_type": "code", "id": "a", "metadata": {}, "outputs": [], "execution_count": None,
                       "source": "%%reitos gpu=1\nimport time; time.sleep(3600)"}],
            "metadata": {}, "nbformat": 4, "nbformat_minor": 5}


def install(cluster, values=VALUES):
    (cluster.folder / "values.json").write_text(json.dumps(values))
    return cluster.helm("upgrade", "--install", "reitos", CHART, "--values", cluster.folder / "values.json")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with contextlib.closing(Kubernetes(tmp_path_factory.mktemp("chart"))) as kubernetes:
        kubernetes.start()
        for name, labels in (("gpu-a", {"nvidia.com/gpu.present": "true"}), ("cpu", {}),
                             ("gpu-b", {"feature.node.kubernetes.io/pci-10de.present": "true"})):
            kubernetes.create("/api/v1/nodes", {"metadata": {"name": name, "labels": labels}})
        result = install(kubernetes)
        assert result.returncode == 0, result.stderr
        yield kubernetes


@pytest.fixture(scope="module")
def hub(cluster):
    subprocess.run([REPO / "scripts/testenv.sh", "kubespawner", "tests/envs/kubespawner-requirements.txt"],
                   check=True)
    cluster.create(f"{RBAC}/roles", {"metadata": {"name": "hub"}, "rules": HUB_RULES})
    cluster.create(f"{RBAC}/rolebindings", {
        "metadata": {"name": "hub"}, "roleRef": {"kind": "Role", "name": "hub"},
        "subjects": [{"kind": "User", "name": "hub"}]})
    values = yaml.safe_load((KUBERNETES / "jupyterhub-values.yaml").read_text())
    [volume], [mount] = values["hub"]["extraVolumes"], values["hub"]["extraVolumeMounts"]
    mounted = cluster.folder / "hub-volume"
    mounted.mkdir()
    cluster.write_secret(volume["secret"], mounted)
    [extra_config] = values["hub"]["extraConfig"].values()
    config = HUB_CONFIG.format(namespace=NAMESPACE, **values)
    config += extra_config.replace(mount["mountPath"], str(mounted))
    under = ["env", f"KUBECONFIG={cluster.kubeconfig('hub')}"]
    with contextlib.closing(Hub(cluster.folder, config, under=under,
                                python=REPO / "build/venv-kubespawner/bin/python")) as started:
        yield started.wait_ready()


@pytest.fixture
def network():
    """The path of a network namespace that has only loopback."""
    script = "ip link set lo up && echo && read _"
    with subprocess.Popen(["unshare", "--net", "sh", "-c", script], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline()
        yield f"/proc/{holder.pid}/ns/net"


def find_pods(cluster, count, **annotations_or_labels):
    def find():
        pods = [pod for pod in cluster.list("pods").values() if annotations_or_labels.items()
                <= (pod["metadata"]["labels"] | pod["metadata"].get("annotations", {})).items()]
        return len(pods) == count and pods
    return wait_until(find, f"{count} pods with {annotations_or_labels}")


def broker_pods(cluster):
    """By node."""
    return {pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
            ["nodeSelectorTerms"][0]["matchFields"][0]["values"][0]: pod
            for pod in find_pods(cluster, 2, **{"app.kubernetes.io/component": "broker"})}


def token_secrets(pod):
    return [volume["secret"]["secretName"] for volume in pod["spec"].get("volumes", []) if "secret" in volume]


def spawn(cluster, hub, user):
    hub.log_in(user)
    hub.api("POST", f"users/{user}/server")
    [pod] = find_pods(cluster, 1, **{"hub.jupyter.org/username": user})
    wait_until(lambda: set(token_secrets(pod)) <= cluster.list("secrets").keys(), "the pod's token")
    return pod


def test_brokers_run_on_gpu_nodes_with_little_privilege(cluster):
    pods = broker_pods(cluster)
    assert sorted(pods) == ["gpu-a", "gpu-b"]
    spec = pods["gpu-a"]["spec"]
    assert spec["automountServiceAccountToken"] is False and "hostNetwork" not in spec
    assert [container["securityContext"]["capabilities"] for container in spec["containers"]] == [
        {"drop": ["ALL"], "add": ["KILL"]}, {"drop": ["ALL"]}]
    assert "--revoke-after=1000000" in spec["containers"][0]["args"]


def test_values_for_a_node_without_nvidias_runtime(cluster, tmp_path):
    broker = {"privileged": True, "driverFolder": "/home/kubernetes/bin/nvidia",
              "nodeSelector": {"nvidia.com/gpu.present": None, "pool": "gpu"}}
    (tmp_path / "values.json").write_text(json.dumps(VALUES | {"broker": broker}))
    result = cluster.helm("template", CHART, "-f", tmp_path / "values.json", "-s", "templates/broker.yaml")
    daemon_set = yaml.safe_load(result.stdout)
    daemon_set["metadata"]["name"] = "other"
    cluster.create(f"/apis/apps/v1/namespaces/{NAMESPACE}/daemonsets?dryRun=All", daemon_set)
    spec = daemon_set["spec"]["template"]["spec"]
    assert spec["nodeSelector"] == {"pool": "gpu"} and "affinity" not in spec
    assert spec["containers"][0]["securityContext"]["privileged"]
    assert "/usr/local/nvidia" in [mount["mountPath"] for mount in spec["containers"][0]["volumeMounts"]]


def test_an_upgrade_keeps_the_keys_and_bad_values_are_rejected(cluster):
    def keys():
        return [cluster.list("secrets")[name]["data"] for name in ("reitos-hub", "reitos-site")]
    before = keys()
    assert install(cluster).returncode == 0
    assert keys() == before
    for values, message in (({"image": ""}, "Set image"), (VALUES | {"tokens": {"key": "short"}}, "key"),
                            (VALUES | {"option": {}}, "option")):
        result = install(cluster, values)
        assert result.returncode and message in result.stderr


def test_a_pod_without_a_gpu_is_left_alone(cluster, hub):
    pod = spawn(cluster, hub, "cpu-user")
    assert pod["metadata"]["labels"]["earlier-hook"] == "ran"
    assert "REITOS_BROKER" not in json.dumps(pod["spec"]) and not token_secrets(pod)
    assert "limits.ephemeral-storage" in json.dumps(pod["spec"]["containers"][0]["env"])


def test_the_hubs_pods_get_leases_under_limits_that_cover_all_nodes(cluster, hub, network):
    with contextlib.ExitStack() as stack:
        def start(pod, node, **options):
            return stack.enter_context(contextlib.closing(cluster.run_container(pod, node, network, **options)))

        def query(container, *args):
            result = container.run("reitos", *args, "-o", "json")
            assert result.returncode == 0, result.stderr + container.log
            return json.loads(result.stdout)

        def run_notebook(pod, node):
            script = ('printf %s "$1" >/tmp/work.ipynb && HOME=/tmp REITOS_PRELOAD= REITOS_PYTHON="$2" '
                      "exec reitos run /tmp/work.ipynb")
            return start(pod, node, command=["sh", "-c", script, "-", json.dumps(NOTEBOOK),
                                             PYTHON])

        def leases():
            return sorted((row["host"], row["user"], row["lease"]) for row in query(first, "admin", "list")
                          if row["lease"])

        start(*find_pods(cluster, 1, **{"app.kubernetes.io/component": "etcd"}), "cpu")
        pods = broker_pods(cluster)
        first, second = (start(pods[node], node) for node in ("gpu-a", "gpu-b"))
        probe = pods["gpu-a"]["spec"]["containers"][0]["readinessProbe"]["exec"]["command"]
        wait_until(lambda: not any(broker.run(*probe).returncode for broker in (first, second)), "the probes")

        def seen_by_second():
            return [(host["up"], host["free"]) for host in query(second, "devices")["site"]["others"]]

        user = "ada@example.org"
        pod = spawn(cluster, hub, user)
        assert pod["metadata"]["labels"]["earlier-hook"] == "ran"
        holder = run_notebook(pod, "gpu-a")
        wait_until(lambda: seen_by_second() == [(True, 0)], "the other broker to see the lease")
        assert [limit["name"] for limit in query(holder, "devices")["allowance"]["limits"]] == [user, "@class"]
        assert holder.run("reitos", "admin", "list").returncode
        run_notebook(pod, "gpu-b")
        wait_until(lambda: leases() == [("gpu-a", user, "running"), ("gpu-b", user, "waiting")],
                   "the limit")
        holder.close()
        wait_until(lambda: leases() == [("gpu-b", user, "running")], "the deleted pod's lease to end")
        usage = query(second, "admin", "usage")["by_host"]
        assert ("gpu-a", user) in [(row["host"], row["user"]) for row in usage if row["device_hours"]]
        assert "unknown group" not in first.log

        notes = pods["gpu-a"]["metadata"]["annotations"]
        url = f"http://127.0.0.1:{notes['prometheus.io/port']}{notes['prometheus.io/path']}"
        metrics = start(pods["gpu-a"], "gpu-a", index=1)
        scrape = f"import urllib.request as u; r = u.urlopen({url!r}); print(r.headers, r.read().decode())"
        wait_until(lambda: all(text in metrics.run("python3", "-c", scrape).stdout
                               for text in ("text/plain", f'leases_total{{user="{user}"}} 1')), "the metrics")

    assert cluster.request("DELETE", f"/api/v1/namespaces/{NAMESPACE}/pods/{pod['metadata']['name']}").ok
    [secret] = token_secrets(pod)
    wait_until(lambda: secret not in cluster.list("secrets"), "the token to be deleted with its pod")
