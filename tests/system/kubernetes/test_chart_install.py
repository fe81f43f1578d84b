"""Installing and upgrading the Helm chart."""

import json

import pytest
import yaml

BROKERS = "app.kubernetes.io/component=broker"


def render_broker(kube, hub, values):
    """Returns the pod specification, after the API server has accepted it."""
    done = hub.helm("template", "-s", "templates/broker.yaml", values=values)
    assert done.returncode == 0, done.stderr
    [daemon_set] = [item for item in yaml.safe_load_all(done.stdout) if item["kind"] == "DaemonSet"]
    daemon_set["metadata"]["name"] = "other"
    kube.kubectl("create", "--dry-run=server", "-f", "-", stdin=json.dumps(daemon_set))
    return daemon_set["spec"]["template"]["spec"]


@pytest.mark.disruptive
def test_brokers_run_on_gpu_nodes_with_little_privilege(kube):
    operator, discovery = "nvidia.com/gpu.present", "feature.node.kubernetes.io/pci-10de.present"
    try:
        kube.kubectl("label", "node/node2", f"{operator}-")
        kube.wait(lambda: [pod["spec"]["nodeName"] for pod in kube.list("pods", BROKERS)] == ["node1"],
                  "the broker to leave a node without a GPU")
        kube.kubectl("label", "node/node2", f"{discovery}=true")
        spec = kube.get("pod", kube.broker("node2"))["spec"]
    finally:
        kube.kubectl("label", "node/node2", f"{operator}=true", f"{discovery}-")
    assert spec["automountServiceAccountToken"] is False and "hostNetwork" not in spec
    assert [container["securityContext"]["capabilities"] for container in spec["containers"]] == [
        {"drop": ["ALL"], "add": ["KILL"]}, {"drop": ["ALL"]}]


def test_options_become_the_brokers_flags(kube, hub):
    options = {"group-limit": "class: gpu=2", "revoke-after": 1000000, "lend-gpus": False}
    spec = render_broker(kube, hub, {"options": options})
    assert spec["containers"][0]["args"][-2:] == ["--group-limit=class: gpu=2", "--revoke-after=1000000"]


def test_values_for_a_node_without_nvidias_runtime(kube, hub):
    spec = render_broker(kube, hub, {"broker": {
        "privileged": True, "driverFolder": "/home/kubernetes/bin/nvidia",
        "nodeSelector": {"nvidia.com/gpu.present": None, "pool": "gpu"}}})
    assert spec["nodeSelector"] == {"pool": "gpu"} and "affinity" not in spec
    assert spec["containers"][0]["securityContext"]["privileged"]
    assert "/usr/local/nvidia" in [mount["mountPath"] for mount in spec["containers"][0]["volumeMounts"]]


def test_bad_values_are_rejected(hub):
    for values, message in (({"image": ""}, "Set image"), ({"tokens": {"key": "short"}}, "key"),
                            ({"option": {}}, "option")):
        done = hub.helm("template", values=values)
        assert done.returncode and message in done.stderr


@pytest.mark.disruptive
def test_an_upgrade_to_the_defaults_keeps_the_keys_and_gives_only_gpu_pods_a_token(kube, hub):
    def keys():
        return kube.get("secret", "reitos-hub")["data"]["key"], kube.get("secret", "reitos-site")["data"]

    before = keys()
    try:
        hub.deploy({"workers": {"enabled": False}})
        assert keys() == before
        ada, bob = (hub.add_user(name, gpu=name == "ada", access="ReadWriteOnce").start(wait=False)
                    for name in ("ada", "bob"))
        assert ada.wait_ready().open("a.ipynb").run("%%reitos gpu=1\nprint(6 * 7)").text == "42\n"
        spec = json.dumps(kube.get("pod", bob.wait_ready().pod)["spec"])
        assert not any(word in spec for word in ("REITOS_BROKER", "REITOS_WORKERS", "secretName"))
    finally:
        hub.deploy()
