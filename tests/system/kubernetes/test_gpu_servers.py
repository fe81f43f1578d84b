"""The default mode: a user's own pod requests a GPU, and shares it through its node's broker."""

import json

import pytest
import requests
from gpu_training import FIRST_CELL, RESULT, TRAINING, plain_result
from waiting import DEADLINE, UNTIL_INTERRUPTED


@pytest.mark.disruptive
def test_training_continues_in_the_next_server_after_a_drain(kube, hub, tmp_path):
    ada = hub.add_user("ada", gpu=True, access="ReadWriteOnce", node="node2").start(wait=False)
    plain = plain_result("function", tmp_path)
    book = ada.wait_ready().open("train.ipynb")
    assert book.run(FIRST_CELL).text == "cuda\n"
    (ada.home / "slow").touch()
    book.start(TRAINING["function"]).wait_until((ada.home / "in-job-None").exists, "training")
    assert not ada.workers()
    kube.drain("node2")
    ada.wait_stopped()

    (ada.home / "slow").unlink()
    ada.traits["node_selector"] = {}
    book = ada.start().open("train.ipynb")
    assert "training\n" not in book.run("%reitos continue").text
    assert book.run(RESULT).text.splitlines() == [plain]


def test_a_groups_limit_covers_both_nodes(kube, hub):
    ada, bob = (hub.add_user(name, gpu=True, node=node, groups=["class"]).start(wait=False)
                for name, node in (("ada", "node1"), ("bob", "node2")))
    first, second = kube.broker("node1"), kube.broker("node2")

    def query(pod, *args):
        return json.loads(kube.exec(pod, "reitos", *args, "-o", "json"))

    def leases():
        return sorted((row["host"], row["user"], row["lease"]) for row in query(first, "admin", "list")
                      if row["lease"] and row["user"] in (ada.name, bob.name))

    kube.exec(first, "reitos", "admin", "limit", "@class", "gpu=1")
    # The broker's own pod is limited to 512 MiB.
    hold = f"%%reitos gpu=1 mem=2G\nprint('holding', flush=True)\n{UNTIL_INTERRUPTED}"
    ada.wait_ready().open("a.ipynb").start(hold).wait_for("holding")
    assert "@class" in [limit["name"] for limit in query(ada.pod, "devices")["allowance"]["limits"]]
    assert kube.run("kubectl", "exec", ada.pod, "--", "reitos", "admin", "list").returncode
    kube.wait(lambda: [(host["up"], host["free"]) for host in query(second, "devices")["site"]["others"]]
              == [(True, 0)], "the other broker to see the lease")
    waiting = bob.wait_ready().open("b.ipynb").start(hold)
    kube.wait(lambda: leases() == [("node1", ada.name, "running"), ("node2", bob.name, "waiting")], "the limit")

    pod = kube.get("pod", ada.pod)
    assert pod["metadata"]["labels"]["earlier-hook"] == "ran"
    [token] = [volume["secret"]["secretName"] for volume in pod["spec"]["volumes"] if "secret" in volume]
    kube.kubectl("delete", "pod", ada.pod, "--now")
    waiting.wait_for("holding")
    kube.wait(lambda: not kube.get("secret", token), "the token to be deleted with its pod")
    usage = query(second, "admin", "usage")["by_host"]
    assert ("node1", ada.name) in [(row["host"], row["user"]) for row in usage if row["device_hours"]]
    assert "unknown group" not in kube.kubectl("logs", first)

    broker = kube.get("pod", first)
    notes = broker["metadata"]["annotations"]
    url = f"http://{broker['status']['podIP']}:{notes['prometheus.io/port']}{notes['prometheus.io/path']}"
    kube.wait(lambda: f'leases_total{{user="{ada.name}"}} 1' in requests.get(url, timeout=DEADLINE).text,
              "the metrics")
    assert requests.get(url, timeout=DEADLINE).headers["Content-Type"].startswith("text/plain")
