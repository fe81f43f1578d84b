"""Workers that cannot start, and failures of the Hub, a server or a node while a cell runs in a worker."""

import json
import secrets
import shutil

import pytest
import requests
from daemon import REPO
from kube.cluster import GPU, manifest
from kube.hub import SpawnError
from waiting import DEADLINE

ADMISSION = "admissionregistration.k8s.io/v1"
GPU_CELL = "%%reitos gpu=1\nruns += 1"
# `%reitos continue` would undo writes to a file, so only the output shows what has run twice.
TRAINING = """%%reitos gpu=1
print("started", flush=True)
runs += 1
while not os.path.exists("finish"):
    steps.append(len(steps))
    print(f"step {steps[-1]};", flush=True)
    time.sleep(0.2)
"""


def open_notebook(user):
    book = user.start().open("a.ipynb")
    book.run("import os, time\nruns, steps = 0, []")
    return book


def printed_steps(text):
    return [int(line[5:-1]) for line in text.splitlines() if line.startswith("step ")]


def continue_training(user, book):
    """Checks that the older state is announced, and returns the number of steps after one more iteration."""
    assert book.run("runs").value == "0", book.shown
    assert "variables are from before it" in book.shown and "%reitos continue" in book.shown
    (user.home / "finish").touch()
    book.run("%%reitos gpu=1\n%reitos continue")
    assert book.run("runs, steps == list(range(len(steps)))").value == "(1, True)"
    return int(book.run("len(steps)").value)


def wait_for_no_worker(user):
    user.kube.wait(lambda: not user.workers(), "the workers to be deleted")


def token_secret(pod):
    [name] = [volume["secret"]["secretName"] for volume in pod["spec"]["volumes"] if "secret" in volume]
    return name


def test_a_home_for_one_node_is_refused_at_spawn(kube, hub):
    ada = hub.add_user("ada", access="ReadWriteOnce")
    with pytest.raises(SpawnError, match=f"need ReadWriteMany volumes, but {ada.name} is ReadWriteOnce"):
        ada.start()
    assert not kube.get("pod", ada.pod)
    bob = hub.add_user("bob", access="ReadWriteOnce", env={"REITOS_WORKERS": ""}).start(wait=False)
    assert "reitos-token" not in json.dumps(kube.wait(lambda: kube.get("pod", bob.pod), "the other pod"))


def test_an_unschedulable_worker_waits_and_an_oversized_one_fails(hub):
    ada = hub.add_user("ada")
    book = open_notebook(ada)
    cell = book.start("%%reitos gpu=1 cores=64\nruns += 1")
    cell.wait_for("Insufficient cpu")
    assert [pod["status"]["phase"] for pod in ada.workers()] == ["Pending"]
    book.interrupt()
    assert cell.finish().status != "ok"
    wait_for_no_worker(ada)
    cell = book.start("%%reitos gpu=2\nruns += 1")
    assert cell.finish().status == "error" and "workers.max.gpus is 1" in cell.shown
    assert book.run("runs").value == "0" and not ada.workers()


def test_a_rejected_worker_fails_with_the_policys_message(kube, hub):
    ada = hub.add_user("ada")
    book = open_notebook(ada)
    policy = manifest("ValidatingAdmissionPolicy", ada.name, ADMISSION, spec={
        "validations": [{"expression": "false", "message": "no GPUs during the exam"}],
        "matchConstraints": {
            "objectSelector": {"matchLabels": {"hub.jupyter.org/username": ada.name}},
            "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
                               "resources": ["pods"]}]}})
    binding = manifest("ValidatingAdmissionPolicyBinding", ada.name, ADMISSION,
                       spec={"policyName": ada.name, "validationActions": ["Deny"]})
    with kube.applied(policy, binding):
        kube.wait(lambda: "exam" in kube.run("kubectl", "run", "probe", "--image=none", "--dry-run=server",
                                             f"--labels={ada.selector}").stderr, "the policy to apply")
        cell = book.start(GPU_CELL)
        assert cell.finish().status == "error" and "no GPUs during the exam" in cell.shown
    assert book.run("runs").value == "0" and not ada.workers()


def test_a_worker_waits_for_its_quota(kube, hub):
    ada = hub.add_user("ada")
    ada.traits["priority_class_name"] = ada.name  # restricts the quota to this user
    scope = {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": [ada.name]}]}
    quota = manifest("ResourceQuota", ada.name, spec={"hard": {f"requests.{GPU}": "0"}, "scopeSelector": scope})
    with kube.applied(manifest("PriorityClass", ada.name, "scheduling.k8s.io/v1", value=0)):
        book = open_notebook(ada)
        with kube.applied(quota):
            kube.wait(lambda: kube.get("quota", ada.name)["status"].get("used"), "the quota to apply")
            cell = book.start(GPU_CELL)
            cell.wait_for(f"exceeded quota: {ada.name}")
            assert not ada.workers()
        assert cell.finish().status == "ok", cell.shown
    assert book.run("runs").value == "1"


def test_a_request_cannot_choose_a_pod_an_image_or_a_volume(kube, hub):
    ada, bob = users = [hub.add_user(name).start(wait=False) for name in ("ada", "bob")]
    tokens = {user: user.wait_ready().exec("cat", "/run/reitos-token/token") for user in users}
    url = f"http://{kube.service_ip('reitos-workers')}:8790/workers/{secrets.token_hex(6)}"

    def call(user, method, **body):
        return requests.request(method, url, json=body, headers={"Authorization": f"Bearer {tokens[user]}"},
                                timeout=DEADLINE).status_code

    for body in ({"pod": bob.pod}, {"image": "other"}, {"volumes": [bob.name]}, {"cores": "$(HOME)"}):
        assert call(ada, "PUT", **body) == 400
    assert not ada.workers()
    assert call(ada, "PUT", cores=64) == 200
    assert [call(bob, method) for method in ("PUT", "GET", "DELETE")] == [403] * 3
    [worker] = ada.workers()
    assert "serviceAccountToken" not in json.dumps(worker) and not bob.workers()

    ada.stop()  # no REITOS server knows of this worker
    wait_for_no_worker(ada)
    kube.wait(lambda: not kube.get("secret", token_secret(worker)), "the worker's token to be deleted")
    assert call(ada, "PUT") == 403


def test_a_culled_server_ends_its_worker_and_the_next_one_continues(hub):
    ada = hub.add_user("ada")
    cell = open_notebook(ada).start(TRAINING)
    cell.wait_for("step 10;")
    before = len(printed_steps(cell.shown))
    ada.stop()
    wait_for_no_worker(ada)
    assert continue_training(ada, ada.start().open("a.ipynb")) >= before


@pytest.mark.disruptive
def test_a_cell_outlasts_a_restart_of_the_hub_and_an_eviction_during_it(kube, hub):
    ada = hub.add_user("ada")
    book = open_notebook(ada)
    cell = book.start(TRAINING)
    cell.wait_for("step 3;")
    [first] = [pod["metadata"]["name"] for pod in ada.workers()]
    try:
        kube.kubectl("scale", "deployment/hub", "--replicas=0")
        kube.wait(lambda: not kube.list("pods", "component=hub"), "the Hub to stop")
        cell.wait_for(f"step {len(printed_steps(cell.shown)) + 3};")
        seen = len(cell.shown)
        kube.kubectl("delete", "pod", first)
        cell.wait_until(lambda: "Waiting for worker pod" in cell.shown[seen:], "the cell to wait for the Hub")
    finally:
        kube.kubectl("scale", "deployment/hub", "--replicas=1")
        hub.restart()
    cell.wait_for(f"step {len(printed_steps(cell.shown)) + 3};")
    assert len(ada.workers()) == 1
    (ada.home / "finish").touch()
    result = cell.finish()
    print(cell.shown)
    assert result.status == "ok" and result.text.count("started") == 1
    assert book.run("print(runs, steps)").text == f"1 {printed_steps(result.text)}\n"
    wait_for_no_worker(ada)


@pytest.mark.disruptive
def test_a_lost_node_fails_the_cell_and_leaves_no_pod(kube, hub):
    ada = hub.add_user("ada", env={"REITOS_AUTOSAVE_INTERVAL": "3600"})
    shutil.copy(REPO / "tests/lib/autosave_cues.py", ada.home)
    book = open_notebook(ada)
    book.run("from autosave_cues import save_if, wait_until_durable")
    kube.cordon("node1")
    cell = book.start(TRAINING + "    save_if(len(steps) == 3)\n    wait_until_durable()")
    cell.wait_for("step 10;")
    kube.uncordon("node1")
    kube.cordon("node2")  # the scheduler would use it until Kubernetes notices the loss
    kube.power_off("node2")
    result = cell.finish()
    assert result.status == "error" and result.text.count("started") == 1, cell.shown
    assert continue_training(ada, book) == 4
    wait_for_no_worker(ada)
    assert not kube.is_on("node2")
