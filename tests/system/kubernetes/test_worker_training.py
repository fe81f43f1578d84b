"""Under stock JupyterLab, in a pod without a GPU, unmodified notebooks compute in worker pods."""

import json

import pytest
from gpu_training import FIRST_CELL, RESULT, TRAINING, plain_result
from kube.cluster import GPU

pytestmark = pytest.mark.disruptive


@pytest.mark.parametrize("kind", TRAINING)
def test_training_outlasts_a_preemption_and_a_drain(kube, hub, kind, tmp_path):
    ada, workers = hub.add_user("ada").start(wait=False), []
    plain = plain_result(kind, tmp_path)
    assert "JupyterLab" in ada.wait_ready().server.api("GET", "lab", expect=200).text
    assert GPU not in kube.get("pod", ada.pod)["spec"]["containers"][0]["resources"].get("limits", {})
    book = ada.open("train.ipynb")
    assert book.run(FIRST_CELL + "def job(): return os.uname().nodename").text == "cuda\n"
    assert not ada.workers()

    def next_training_node():
        [pod] = cell.wait_until(
            lambda: {flag.name.removeprefix("in-job-") for flag in ada.home.glob("in-job-*")} - set(workers),
            "training in a new worker")
        workers.append(pod)
        return kube.get("pod", pod)["spec"]["nodeName"]

    (ada.home / "slow").touch()
    kube.cordon("node2")
    cell = book.start(TRAINING[kind])
    assert next_training_node() == "node1"
    kube.uncordon("node2")
    with kube.preempting("node1"):
        assert next_training_node() == "node2"
    assert "Preempted" in kube.kubectl("events", f"--for=pod/{workers[0]}")
    kube.drain("node2")
    assert next_training_node() == "node1"
    (ada.home / "slow").unlink()
    result = cell.finish()
    print(cell.shown)
    assert result.status == "ok" and result.text.count("training\n") == 1

    kube.wait(lambda: not ada.workers(), "the last worker to exit")
    assert book.run(RESULT).text.splitlines() == [plain]
    assert book.run("print(job(), *dict.fromkeys(jobs))").text.split() == [ada.pod, *workers]
    assert not ada.workers()


def test_the_workers_of_two_users_share_a_gpu(kube, hub):
    """Each needs most of its memory, and neither cell ends until both have used it."""
    users = [hub.add_user(name).start(wait=False) for name in ("ada", "bob")]
    books = [user.wait_ready().open("share.ipynb") for user in users]
    kube.cordon("node1")
    cells = [book.start(f"""
import os, time, torch
weights = torch.full((40 << 20,), {number}.0).cuda()
print("allocated", flush=True)
while not os.path.exists("finish"):
    assert weights[-1].item() == {number}
    time.sleep(0.1)
print(weights.device, weights[:2].tolist())""") for number, book in enumerate(books, 1)]
    for cell in cells:
        cell.wait_for("allocated")
    assert [pod["spec"]["nodeName"] for user in users for pod in user.workers()] == ["node2", "node2"]
    for user in users:
        (user.home / "finish").touch()
    for number, cell in enumerate(cells, 1):
        assert cell.finish().text == f"allocated\ncuda:0 [{number}.0, {number}.0]\n", cell.shown

    kube.wait(lambda: not any(user.workers() for user in users), "the workers to exit")
    usage = json.loads(kube.exec(kube.broker("node2"), "reitos", "usage", "-o", "json"))
    assert {row["user"] for row in usage["rows"]} >= {user.name for user in users}
    assert [book.run("weights[0].item()").value for book in books] == ["1.0", "2.0"]


def test_a_drain_also_moves_the_cell_that_waits_for_a_shared_gpu(kube, hub):
    """Only one of the two fits on the GPU, so the other is paused when its pod is evicted."""
    users = [hub.add_user(name).start(wait=False) for name in ("ada", "bob")]
    books = [user.wait_ready().open("share.ipynb") for user in users]
    kube.cordon("node1")
    cells = [book.start("""
import os, time, torch
weights, count, steps, pods = torch.zeros(40 << 20).cuda(), torch.zeros(1).cuda(), 0, set()
print("allocated", flush=True)
while len(pods) < 2:
    count.copy_(count.cpu() + 1)  # the doubles copy, but do not compute
    steps += 1
    pods.add(os.uname().nodename)
    time.sleep(0.1)
print(weights.device, count.item() == steps)""") for book in books]
    for cell in cells:
        cell.wait_for("allocated")
    kube.uncordon("node1")
    kube.drain("node2")
    for cell in cells:
        assert cell.finish().text == "allocated\ncuda:0 True\n", cell.shown
    kube.wait(lambda: not any(user.workers() for user in users), "the workers to exit")
