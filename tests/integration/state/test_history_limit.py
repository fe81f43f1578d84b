"""--history-limit and the default of a data folder."""

import json
import time
from pathlib import Path

import pytest
from live_notebook import Notebook
from waiting import wait_until

MIB = 1 << 20


def save_versions(nb, count):
    """Each holds 2 MiB of its own."""
    for _ in range(count):
        nb.run("import os; x = os.urandom(2 << 20)")
    nb.calm()


def versions(nb):
    return sorted(v["version"] for v in nb.log()["versions"])


def collect_garbage(nb):
    wait_until(lambda: nb.server.api("POST", "reitos/api/store/gc", {"exact": True}).ok, "garbage collection")


def test_saves_prune_old_large_versions_but_not_tags_or_small_notebooks(daemon_factory):
    d = daemon_factory(history_limit=5)
    small, large = Notebook(d, "small.ipynb"), Notebook(d, "large.ipynb")
    for i in range(3):
        small.run(f"y = {i}")
    save_versions(large, 1)
    large.run("%reitos tag first")
    save_versions(large, 7)
    wait_until(lambda: versions(large) == [1, 6, 7, 8], "pruning")
    collect_garbage(large)
    assert versions(small) == [1, 2, 3]
    assert 8 * MIB < large.server.api("GET", "reitos/api/store").json()["bytes"] < 9 * MIB
    for version in 1, 6, 7, 8:
        assert "0 variables missing" in large.text(f"%reitos verify {version}")


def test_bytes_shared_with_the_head_do_not_count(daemon_factory):
    nb = Notebook(daemon_factory(history_limit=1))
    save_versions(nb, 1)
    for i in range(3):
        nb.run(f"y = {i}")
    nb.settle(4)
    collect_garbage(nb)
    assert versions(nb) == [1, 2, 3, 4]


@pytest.mark.extended
def test_default_applies_only_to_new_folders_and_later_versions(daemon_factory):
    d = daemon_factory()
    default = Path(d.data, "history-limit.json")
    assert json.loads(default.read_text())["mib"] == 8192
    d.stop()
    default.unlink()  # as written by 0.1.0
    save_versions(Notebook(d.start()), 3)
    assert not default.exists()
    d.stop()
    default.write_text(json.dumps({"mib": 1, "since": time.time_ns() // 1000}))
    nb = Notebook(d.start())
    save_versions(nb, 3)
    collect_garbage(nb)
    assert versions(nb) == [1, 2, 3, 6]
