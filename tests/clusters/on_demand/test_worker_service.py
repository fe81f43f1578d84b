"""The Hub's service for worker pods, over HTTP, with a mock of Kubernetes' API that only stores objects."""

import asyncio
import importlib
import json
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml
from daemon import REPO
from tornado import httpclient, httpserver, netutil
from waiting import DEADLINE

CHART = REPO / "packaging/kubernetes/chart"
KEY, FIRST, SECOND, THIRD = "k" * 32, "a" * 12, "b" * 12, "c" * 12
HOME = {"name": "home", "persistentVolumeClaim": {"claimName": "ReadWriteMany"}}


def user_pod(name):
    return {"status": {"phase": "Running"}, "metadata": {
        "name": name, "uid": f"uid-{name}", "annotations": {"cni.projectcalico.org/podIP": "192.0.2.1/32"},
        "labels": {"component": "singleuser-server", "hub.jupyter.org/servername": "",
                   "kueue.x-k8s.io/managed": "true"},
    }, "spec": {
        "nodeName": "cpu", "nodeSelector": {"pool": "cpu"}, "affinity": {"nodeAffinity": {}}, "priority": 0,
        "automountServiceAccountToken": False, "securityContext": {"fsGroup": 100},
        "initContainers": [{"name": "block-cloud-metadata"}], "terminationGracePeriodSeconds": 180,
        "volumes": [HOME, {"name": "reitos-token", "secret": {"secretName": "the-servers-token"}}],
        "containers": [{"name": "notebook", "image": "lab:1", "livenessProbe": {},
                        "env": [{"name": "NVIDIA_VISIBLE_DEVICES", "value": "none"},
                                {"name": "A", "value": "1"}],
                        "resources": {"limits": {"memory": "64Gi", "ephemeral-storage": "5Gi"}},
                        "volumeMounts": [{"name": "home", "mountPath": "/home/jovyan"}]}, {"name": "sidecar"}]}}


class MockKubernetes(dict):
    async def call(self, method, path, body=None, labelSelector="", **_):
        await asyncio.sleep(0)  # lets concurrent requests interleave
        if method == "POST":
            name = body["metadata"]["name"]
            body["metadata"]["uid"] = f"uid-{name}"
            assert f"{path}/{name}" not in self
            return self.setdefault(f"{path}/{name}", body | {"status": {"phase": "Pending"}})
        if labelSelector:
            label = tuple(labelSelector.split("="))
            return {"items": [pod for pod in self.values()
                              if label in pod["metadata"].get("labels", {}).items()]}
        return self.pop(path, {}) if method == "DELETE" else self.get(path, {})


class Hub:
    """Each call has a new service, as after a restart."""

    def __init__(self):
        self.service = importlib.import_module("reitos_workers")
        self.tokens = self.service.tokens
        self.values = yaml.safe_load((CHART / "values.yaml").read_text())["workers"]
        self.objects = MockKubernetes({f"pods/{name}": user_pod(name) for name in ("ada", "bob")})

    def token(self, name="ada", key=KEY, lifetime=3600, **claims):
        claims = {"aud": "reitos-workers", "pod_name": name} | claims
        return self.tokens.sign_token(key, name, ["class"], f"uid-{name}", lifetime, **claims)

    async def call_together(self, method, ids, body, token):
        [listener] = netutil.bind_sockets(0, "127.0.0.1")
        server = httpserver.HTTPServer(self.service.make_application(self.service.Workers(self.objects)))
        server.add_socket(listener)
        try:
            return await asyncio.gather(*(httpclient.AsyncHTTPClient().fetch(
                f"http://127.0.0.1:{listener.getsockname()[1]}/workers/{each}".rstrip("/"), method=method,
                body=body if method == "PUT" else None, headers={"Authorization": f"Bearer {token}"},
                raise_error=False, connect_timeout=DEADLINE, request_timeout=DEADLINE) for each in ids))
        finally:
            server.stop()
            await server.close_all_connections()

    def call(self, method, worker_id=FIRST, body="{}", token=None, status=200):
        [response] = asyncio.run(self.call_together(method, [worker_id], body, token or self.token()))
        assert response.code == status, response.body
        return response.body.decode()

    def workers(self):
        return {path[-12:]: pod for path, pod in self.objects.items() if path.startswith("pods/reitos-worker")}


@pytest.fixture
def hub(monkeypatch):
    monkeypatch.syspath_prepend(CHART / "files")
    monkeypatch.setattr("sys.dont_write_bytecode", True)  # Helm would package it
    hub = Hub()
    monkeypatch.setattr(hub.tokens, "read_key", lambda: KEY)
    monkeypatch.setattr(hub.tokens, "read_settings",
                        lambda: {"workers": hub.values, "socket_folder": "/run/b", "lifetime_days": 1})
    return hub


def test_a_worker_is_its_users_pod_with_a_gpu(hub):
    hub.call("PUT", body='{"gpus": 1, "cores": 3, "least_memory_mib": 9000}', token=hub.token(sub="$(A) {x}"))
    pod, original = hub.workers()[FIRST], user_pod("ada")
    for field in ("automountServiceAccountToken", "securityContext", "initContainers",
                  "terminationGracePeriodSeconds"):
        assert pod["spec"][field] == original["spec"][field]
    for text in ("nodeName", "affinity", "priority", "Probe", "calico", "kueue", "servername",
                 "the-servers-token", "$(A)", "NVIDIA_VISIBLE_DEVICES"):
        assert text not in json.dumps(pod)
    [container] = pod["spec"]["containers"]
    assert container["image"] == "lab:1" and {"name": "A", "value": "1"} in container["env"]
    assert HOME in pod["spec"]["volumes"] and pod["metadata"]["labels"]["component"] == "singleuser-server"
    assert pod["metadata"]["ownerReferences"][0]["uid"] == "uid-ada"
    assert container["resources"] == {
        "requests": {"cpu": "3", "memory": "9000Mi", "nvidia.com/gpu": "1"}, "claims": [],
        "limits": {"cpu": "8", "memory": "32768Mi", "nvidia.com/gpu": "1", "ephemeral-storage": "5Gi"}}


def test_a_worker_stays_within_its_profiles_limits(hub):
    resources = hub.objects["pods/ada"]["spec"]["containers"][0]["resources"]
    resources.update(limits={"cpu": "1500m", "memory": "4G"}, requests={"memory": "1Gi"})
    assert "profile allows 1.5 cores" in hub.call("PUT", body='{"cores": 2}', status=400)
    assert "profile allows 3814 MiB" in hub.call("PUT", body='{"memory_mib": 4096}', status=400)
    for worker_id, body, memory in (FIRST, '{"memory_mib": 1}', "1024Mi"), (SECOND, "{}", "3814Mi"):
        hub.call("PUT", worker_id, body)
        granted = hub.workers()[worker_id]["spec"]["containers"][0]["resources"]
        assert granted["limits"] == {"cpu": "1.5", "memory": "3814Mi", "nvidia.com/gpu": "1"}
        assert granted["requests"] == granted["limits"] | {"memory": memory}
    resources["limits"]["nvidia.com/gpu"] = "0"
    assert "profile allows 0 GPUs" in hub.call("PUT", THIRD, status=400)


def test_a_worker_stays_on_its_profiles_nodes_except_as_the_operator_says(hub):
    def affinity(*keys):
        terms = [{"matchExpressions": [{"key": key, "operator": "Exists"} for key in keys]}]
        return {"nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}

    hub.values.update(nodeSelector={"pool": "gpu"}, ignoredNodeLabels=["type"])
    for worker_id, keys, expected in (FIRST, ("zone", "pool"), affinity("zone")), (SECOND, ("type",), None):
        hub.objects["pods/ada"]["spec"].update(nodeSelector={"pool": "cpu", "team": "a", "type": "small"},
                                               affinity=affinity(*keys))
        hub.call("PUT", worker_id)
        spec = hub.workers()[worker_id]["spec"]
        assert spec["nodeSelector"] == {"pool": "gpu", "team": "a"} and spec.get("affinity") == expected


@pytest.mark.extended
def test_a_worker_follows_a_profile_of_the_real_kubespawner(hub):
    terms = [{"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]}]
    profile = {"cpu_limit": 1, "mem_limit": "4G", "mem_guarantee": "2G", "node_selector": {"team": "a"},
               "node_affinity_required": terms, "environment": {"NVIDIA_VISIBLE_DEVICES": "2"},
               "extra_annotations": {"karpenter.sh/do-not-disrupt": "true"},
               "extra_labels": {"kueue.x-k8s.io/queue-name": "class"}}
    command = [REPO / "build/venv-kubespawner/bin/python", "-B",
               Path(__file__).with_name("spawn_with_profile.py"), json.dumps(hub.values), json.dumps(profile)]
    pod = json.loads(subprocess.check_output(command, env={"PYTHONPATH": CHART / "files"}, timeout=DEADLINE))
    [container] = pod["spec"]["containers"]
    assert container["resources"]["limits"] == {"cpu": "1", "memory": "4096Mi", "nvidia.com/gpu": "1"}
    assert container["resources"]["requests"]["memory"] == "2048Mi"
    assert [each["value"] for each in container["env"] if each["name"] == "NVIDIA_VISIBLE_DEVICES"] == ["2"]
    assert pod["spec"]["nodeSelector"] == {"team": "a"}
    assert list(pod["spec"]["affinity"]["nodeAffinity"].values()) == [{"nodeSelectorTerms": terms}]
    assert pod["metadata"]["labels"]["kueue.x-k8s.io/queue-name"] == "class"
    assert pod["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"] == "true"
    assert "network.example/address" not in pod["metadata"]["annotations"]


def test_a_queue_and_resource_claims_pass_through(hub):
    claims = [{"name": "gpu", "resourceClaimTemplateName": "shared"}]
    hub.values.update(labels={"kueue.x-k8s.io/queue-name": "q"}, resourceClaims=claims, gpuResource="")
    hub.call("PUT")
    pod = hub.workers()[FIRST]
    assert pod["metadata"]["labels"]["kueue.x-k8s.io/queue-name"] == "q"
    assert pod["spec"]["resourceClaims"] == claims
    resources = pod["spec"]["containers"][0]["resources"]
    assert resources["claims"] == [{"name": "gpu"}]
    assert resources["requests"] == {"cpu": "2", "memory": "8192Mi"}


def test_a_repeated_request_completes_the_same_worker(hub):
    hub.call("PUT")
    hub.call("PUT")
    [secret] = [path for path in hub.objects if path.startswith("secrets/")]
    del hub.objects[secret]
    hub.call("PUT")
    [pod] = hub.workers().values()
    claims = hub.tokens.verify_token(KEY, hub.objects[secret]["stringData"]["token"], "reitos-broker")
    assert (claims["sub"], claims["groups"], claims["pod"]) == ("ada", ["class"], pod["metadata"]["uid"])


def test_only_bounded_numbers_are_accepted(hub):
    for body, message in (('{"image": "x"}', "can set only"), ('{"volumes": []}', "can set only"),
                          ('{"pod": "bob"}', "can set only"), ("[]", "can set only"), ("{", "Expecting"),
                          ('{"cores": "1"}', "whole number"), ('{"cores": NaN}', "whole number"),
                          ('{"gpus": true}', "whole number"), ('{"gpus": -1}', "whole number"),
                          ('{"gpus": 2}', "max.gpus is 1"), ('{"cores": 9}', "max.cores is 8"),
                          ('{"memory_mib": 32769}', "max.memoryMiB is 32768")):
        assert message in hub.call("PUT", body=body, status=400)
    for worker_id in ("bob", FIRST + "%0a", "..%2fbob"):
        hub.call("PUT", worker_id, status=404)
    assert not hub.workers()


def test_a_token_acts_only_for_its_own_live_pod(hub):
    for token, message in (("é", "not signed"), (hub.token(key="other"), "not signed"),
                           (hub.token(aud="reitos-broker"), "not for"), (hub.token(lifetime=-1), "expired"),
                           (hub.token("gone"), "no longer exists"),
                           (hub.token(pod="old"), "no longer exists")):
        assert message in hub.call("PUT", token=token, status=403)
    hub.call("PUT")
    for other in (hub.token("bob"), hub.token("bob", sub="ada")):
        for method in ("PUT", "GET", "DELETE"):
            assert "another server" in hub.call(method, token=other, status=403)
        hub.call("DELETE", "", token=other)
    assert list(hub.workers()) == [FIRST]
    hub.objects["pods/ada"]["metadata"]["deletionTimestamp"] = "2000-01-01T00:00:00Z"
    assert "is stopping" in hub.call("PUT", SECOND, status=409)
    hub.call("DELETE", "")
    assert not hub.workers() and "evicted" in hub.call("GET")


def test_the_limit_holds_for_concurrent_requests_and_allows_a_replacement(hub):
    hub.values["perUser"] = 1
    responses = asyncio.run(hub.call_together("PUT", [digit * 12 for digit in "123456"], "{}", hub.token()))
    assert sorted(response.code for response in responses) == [200] + [429] * 5
    assert "perUser is 1" in hub.call("PUT", status=429)
    for worker_id, status in ((FIRST, 200), (SECOND, 429)):
        for pod in hub.workers().values():
            pod["metadata"]["deletionTimestamp"] = "2000-01-01T00:00:00Z"
        hub.call("PUT", worker_id, status=status)
    hub.call("PUT", THIRD, token=hub.token("bob"))


@pytest.mark.parametrize(("status", "phase", "detail"), [
    ({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "SchedulingGated", "message": "m"}]},
     "pending", "SchedulingGated: m"),
    ({"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}]}, "pending", "ErrImagePull"),
    ({"phase": "Failed", "reason": "Evicted", "message": "m"}, "ended", "Evicted: m"),  # its own limit
    ({"phase": "Failed", "conditions": [{"type": "DisruptionTarget", "status": "True", "reason": "r"}]},
     "evicted", "r"),
    ({"phase": "Failed", "containerStatuses": [{"state": {"terminated": {"exitCode": 2, "message": "log\n"}}}]},
     "ended", "Error, exit status 2: log")])
def test_a_status_has_kubernetes_reason(hub, status, phase, detail):
    hub.call("PUT")
    hub.workers()[FIRST]["status"].update(status)
    assert json.loads(hub.call("GET")) == {"phase": phase, "detail": detail}


def test_the_sweep_deletes_only_what_nobody_uses(hub, monkeypatch):
    hub.values["perUser"] = 9
    lost = [{"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager"}]
    for digit, (phase, year, conditions) in enumerate([
            ("Running", None, []), ("Running", 1999, []), ("Running", 2001, lost), ("Pending", None, []),
            ("Pending", None, []), ("Failed", None, []), ("Succeeded", None, []), ("Running", 1999, lost)]):
        hub.call("PUT", str(digit) * 12)
        pod = hub.workers()[str(digit) * 12]
        pod["status"] = {"phase": phase, "conditions": conditions}
        pod["metadata"].update({"deletionTimestamp": f"{year}-01-01T00:00:00Z"} if year else {})
    workers = hub.service.Workers(hub.objects)
    for now, left in ((0, "012345"), (3600, "0123")):
        clock = SimpleNamespace(monotonic=lambda now=now: now, time=lambda: 950_000_000)  # in 2000
        monkeypatch.setattr(hub.service, "time", clock)
        asyncio.run(workers.status(hub.workers()["3" * 12]))
        asyncio.run(workers.sweep())
        assert "".join(name[0] for name in hub.workers()) == left


def test_a_spawn_needs_volumes_that_another_node_can_mount(hub):
    async def read_claim(mode, *_, **__):
        return SimpleNamespace(spec=SimpleNamespace(access_modes=[mode]),
                               status=SimpleNamespace(access_modes=None))

    def check(*volumes):
        spawner = SimpleNamespace(api=SimpleNamespace(read_namespaced_persistent_volume_claim=read_claim),
                                  namespace="jhub", k8s_api_request_retry_timeout=DEADLINE)
        asyncio.run(hub.tokens.check_volumes(spawner, user_pod("ada")["spec"] | {"volumes": volumes}))

    def claim(name, mode):
        return {"name": name, "persistentVolumeClaim": {"claimName": mode}}

    check(HOME, claim("data", "ReadOnlyMany"))
    check({"name": "home", "nfs": {}})
    for volumes in ([claim("home", "ReadWriteOnce")], [claim("home", "ReadOnlyMany")],
                    [HOME, claim("data", "ReadWriteOnce")], [{"name": "home", "emptyDir": {}}]):
        with pytest.raises(ValueError, match="ReadWriteMany"):
            check(*volumes)
