"""What others start us by: the manifests of packaging/kubernetes and the units for systemd are valid, and true
for our programs."""

import copy
import json
import re
import shutil
import signal
import subprocess

import jsonschema
import pytest
import requests
import yaml
from cluster import Cluster
from cluster_api import api
from daemon import BUILD, REPO, free_port
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

SCHEMAS = json.loads((REPO / "tests/lib/data/kubernetes.json").read_text())["$defs"]
KINDS = {("v1", "Service"): "io.k8s.api.core.v1.Service",
         ("policy/v1", "PodDisruptionBudget"): "io.k8s.api.policy.v1.PodDisruptionBudget",
         ("apps/v1", "StatefulSet"): "io.k8s.api.apps.v1.StatefulSet"}
MANIFESTS = list(yaml.safe_load_all((REPO / "packaging/kubernetes/reitos.yaml").read_text()))
NODES = next(m for m in MANIFESTS if m["kind"] == "StatefulSet")["spec"]
POD = NODES["template"]["spec"]
NODE = POD["containers"][0]


def check(manifest):
    name = KINDS[manifest["apiVersion"], manifest["kind"]]
    jsonschema.validate(manifest, {"$defs": SCHEMAS, "$ref": f"#/$defs/{name}"})


@pytest.mark.parametrize("manifest", MANIFESTS, ids=lambda m: f"{m['kind']}-{m['metadata']['name']}")
def test_schema(manifest):
    check(manifest)


def test_schema_finds_mistakes():
    wrong = copy.deepcopy(next(m for m in MANIFESTS if m["kind"] == "StatefulSet"))
    wrong["spec"]["template"]["spec"]["containers"][0]["readinesProbe"] = {}
    with pytest.raises(jsonschema.ValidationError, match="readinesProbe"):
        check(wrong)


def test_parts_fit_together():
    labels = NODES["template"]["metadata"]["labels"]
    services = {m["metadata"]["name"]: m["spec"] for m in MANIFESTS if m["kind"] == "Service"}
    budget = next(m for m in MANIFESTS if m["kind"] == "PodDisruptionBudget")["spec"]
    ports = {p["name"]: p["containerPort"] for p in NODE["ports"]}
    assert services[NODES["serviceName"]]["clusterIP"] == "None"
    assert all(s["selector"].items() <= labels.items() for s in services.values())
    assert budget["selector"]["matchLabels"] == NODES["selector"]["matchLabels"] == labels
    assert {NODE[f"{kind}Probe"]["httpGet"]["port"] for kind in ("readiness", "liveness")} <= set(ports)
    volumes = {v["name"] for v in POD["volumes"] + [c["metadata"] for c in NODES["volumeClaimTemplates"]]}
    assert {m["name"] for m in NODE["volumeMounts"]} == volumes


def test_service_and_ingress_names_are_served(daemon_factory):
    [hosts] = [word.partition("=")[2] for word in NODE["command"] if word.startswith("--allow-host=")]
    env = {variable["name"]: variable.get("value", "lab") for variable in NODE["env"]}
    d = daemon_factory(allow_host=re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], hosts))
    for host, status in [("reitos", 200), ("reitos.lab.svc.cluster.local:80", 200), (env["PUBLIC_HOST"], 200),
                         ("other.example.org", 403)]:
        assert requests.get(d.url + "api", headers={"Host": host}).status_code == status, host


def test_clients_keep_their_pod_and_its_user_has_a_name():
    service = next(m for m in MANIFESTS if m["kind"] == "Service" and m["metadata"]["name"] == "reitos")
    assert service["spec"]["sessionAffinity"] == "ClientIP"
    uid = POD["securityContext"]["runAsUser"]
    assert f"useradd --uid {uid} " in (REPO / "packaging/Containerfile").read_text()


def flags_of(*words):
    p = subprocess.run([str(BUILD / words[0]), *words[1:]], capture_output=True, text=True, check=True)
    return set(re.findall(r"--[a-z-]+", p.stdout))


def test_flags_exist():
    command, hook = NODE["command"], NODE["lifecycle"]["preStop"]["exec"]["command"]
    split = command.index("--")

    def flags(words):
        return {w.partition("=")[0] for w in words if w.startswith("--") and w != "--"}

    assert flags(command[:split]) <= flags_of("reitos", "help", "cluster")
    assert flags(command[split:]) <= flags_of("reitosd", "--help")
    assert flags(hook) <= flags_of("reitos", "help", "drain")


@pytest.mark.extended
def test_a_pod_starts_serves_and_leaves(tmp_path):
    """Its command, probes and hook, run here as the kubelet does."""
    c, port = Cluster(1), free_port()
    other = c.nodes[0]
    places = {"/etc/reitos-cluster": c.home, "/data": str(tmp_path), "/notebooks": c.root,
              "$(POD_IP)": "127.0.0.1", "$(NAMESPACE)": "lab", "$(PUBLIC_HOST)": "notebooks.example.org",
              "0.0.0.0:8888": f"0.0.0.0:{port}", "0.0.0.0:8889": "0.0.0.0:0"}

    def here(words):
        words = [str(BUILD / "reitos"), *words[1:]]
        for there, ours in places.items():
            words = [w.replace(there, ours) for w in words]
        return words

    def answers(probe):
        try:  # the kubelet names the pod by its address
            return requests.get(f"http://127.0.0.1:{port}{probe['httpGet']['path']}", timeout=1,
                                headers={"Host": f"10.1.2.3:{port}"}).ok
        except requests.ConnectionError:
            return False

    pod = None
    try:
        c.start()
        pod = subprocess.Popen([*here(NODE["command"]), "--token", other.token], env=other.env, cwd=c.root)
        wait_until(lambda: answers(NODE["readinessProbe"]) and answers(NODE["livenessProbe"]))
        wait_until(lambda: c.up(other) == 2)
        api(other, "POST", "reitos/api/nodes/n0/drain", {})
        nb = Notebook(other)
        nb.run("n = 7")
        api(other, "POST", "reitos/api/nodes/n0/drain", {"on": False})
        wait_until(lambda: [n["load"]["kernels"] for n in api(other, "GET", "reitos/api/nodes")] == [0, 1])
        hook = here(NODE["lifecycle"]["preStop"]["exec"]["command"])
        subprocess.run(hook, check=True, timeout=DEADLINE, env=other.env)
        pod.send_signal(signal.SIGTERM)
        assert pod.wait(DEADLINE) == 0 and nb.text("print(n)") == "7"
    finally:
        if pod and pod.poll() is None:
            pod.kill()
            pod.wait()
        c.close()


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
@pytest.mark.parametrize("unit", ["reitosd.service", "reitosd@.service", "reitos-node@.service"])
def test_units(unit, tmp_path):
    text = (REPO / f"packaging/{unit}.in").read_text().replace("@BINDIR@", str(BUILD))
    file = tmp_path / unit.replace("@", "@root")
    file.write_text(text)
    p = subprocess.run(["systemd-analyze", "verify", "--man=no", str(file)], capture_output=True, text=True,
                       timeout=DEADLINE)
    said = [line for line in p.stderr.splitlines() if unit.partition(".")[0].rstrip("@") in line]
    assert p.returncode == 0 and not said, p.stderr
    flags = set(re.findall(r"--[a-z-]+", " ".join(re.findall(r"^Exec.*reitosd (.*)$", text, re.MULTILINE))))
    assert flags and flags <= flags_of("reitosd", "--help")
