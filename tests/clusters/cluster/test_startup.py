"""Node startup: option validation, and convergence when etcd becomes available late."""

import contextlib
import json
import subprocess
from pathlib import Path

import pytest
from cluster import Cluster
from live_notebook import Notebook
from waiting import DEADLINE, wait_until


def recorded_token(node):
    """The token that the command line uses for this node."""
    return json.loads(Path(node.data, "run/reitosd.json").read_text())["token"]


def test_node_started_before_etcd_joins_the_cluster():
    with contextlib.closing(Cluster(2)) as cluster:
        early, late = cluster.nodes
        early.token = late.token = ""  # each node generates one
        cluster.etcd.erase(0)
        early.start()
        early.token = recorded_token(early)
        notebook = Notebook(early)
        wait_until(lambda: "cannot register this node" in early.log, "the first registration to fail")

        with early.halted():  # so that the other node's token becomes the cluster's
            cluster.etcd.members[0] = cluster.etcd.start(0)
            late.start()
        early.token = late.token = recorded_token(late)
        wait_until(lambda: recorded_token(early) == late.token, "the tokens to converge")
        cluster.wait_all_up()

        notebook.run("x = [1, 2]")
        assert "No other node" not in notebook.calm()
        client = cluster.connect(late, notebook.kid)
        early.lose()
        assert client.execute("print(x)").text == "[1, 2]\n"


@pytest.mark.parametrize("milliseconds", [0, 799, 60001])
def test_heartbeat_timeout_out_of_range(daemon_factory, milliseconds):
    node = daemon_factory(start=False, heartbeat_timeout=milliseconds)
    result = subprocess.run(node.command(), env=node.env, capture_output=True, text=True, timeout=DEADLINE,
                            check=False)
    assert result.returncode == 2
    assert "800 to 60000" in result.stderr
