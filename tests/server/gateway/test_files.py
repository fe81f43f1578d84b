"""Nodes without a common folder (--copy-files): files are copied between them."""

from pathlib import Path

import pytest
from cluster import Cluster
from cluster_api import notebook_at, runs_at
from jupyter_ws import Server
from live_notebook import Notebook
from waiting import wait_until

pytestmark = pytest.mark.multinode


@pytest.fixture(scope="module")
def three():
    c = Cluster(3, copy_files=True)
    try:
        yield c.start()
    finally:
        c.close()


def disk(d, name):
    return Path(d.disk, name)


def content(path):
    try:
        return path.read_text()
    except FileNotFoundError:
        return None


def same(c, name, text):
    """Until all nodes have it so; None: none has it."""
    wait_until(lambda: all(content(disk(d, name)) == text for d in c.nodes))


def kernel_elsewhere(c, page, name):
    """A notebook of this node's disk whose kernel runs at another node."""
    for i in range(9):
        nb = Notebook(page, f"{name}{i}.ipynb")
        home = nb.text("import os; print(os.environ['HOME'])")
        node = next(d for d in c.nodes if d.home == home)
        if node is not page:
            return nb, node
    raise AssertionError("all kernels start here")


def test_files_are_copied_changed_and_deleted(three):
    a, b, c = three.nodes
    disk(a, "sub").mkdir()
    disk(a, "sub/run.sh").write_text("first")
    disk(a, "sub/run.sh").chmod(0o755)
    disk(b, "other").write_text("x" * 3_000_000)
    same(three, "sub/run.sh", "first")
    same(three, "other", "x" * 3_000_000)
    assert disk(c, "sub/run.sh").stat().st_mode & 0o777 == 0o755
    assert disk(c, "sub/run.sh").stat().st_mtime_ns == disk(a, "sub/run.sh").stat().st_mtime_ns
    disk(c, "sub/run.sh").write_text("second")
    same(three, "sub/run.sh", "second")
    disk(b, "sub/run.sh").unlink()
    disk(b, "sub").rmdir()
    same(three, "sub/run.sh", None)
    wait_until(lambda: not disk(a, "sub").exists() and not disk(c, "sub").exists())


def test_a_kernel_finds_the_files_wherever_it_starts(three):
    a = three.nodes[0]
    disk(a, "data.txt").write_text("just written")
    nb, node = kernel_elsewhere(three, a, "starts")
    assert nb.text("print(open('data.txt').read())") == "just written"
    assert node is not a


def test_what_a_cell_has_written_moves_with_its_kernel(three):
    page = three.nodes[0]
    nb, node = kernel_elsewhere(three, page, "moves")
    nb.run("with open('result.txt', 'w') as f: f.write('of the cell')")
    r = nb.server.api("POST", f"reitos/api/kernels/{nb.kid}/move", {"node": "n0"})
    assert r.json()["node"] == "n0"
    assert nb.text("print(open('result.txt').read(), os.environ['HOME'])") == f"of the cell {page.home}"


def test_a_failover_warns_of_the_files_that_were_not_replicated():
    c = Cluster(2, copy_files=True)
    try:
        c.start()
        nb = notebook_at(c, *c.nodes)
        assert "last seconds" not in nb.shown(nb.run("x = 1"))
        nb.calm()
        c.nodes[1].lose()
        wait_until(lambda: nb.kid in runs_at(c.nodes[0]), "the failover")
        assert "last seconds" in nb.shown(nb.run("x"))
    finally:
        c.close()


def test_both_have_changed_it(three):
    """While one of them is away."""
    a, b, _ = three.nodes
    disk(a, "both.txt").write_text("old")
    same(three, "both.txt", "old")
    with b.halted():
        disk(b, "both.txt").write_text("of b")
        disk(a, "both.txt").write_text("of a")
        wait_until(lambda: disk(three.nodes[2], "both.txt").read_text() == "of a")
    same(three, "both.txt", "of a")
    kept = wait_until(lambda: list(Path(three.nodes[2].disk).glob("both (n1 *).txt")))
    assert [p.read_text() for p in kept] == ["of b"]


def test_concurrent_changes_to_different_files_are_all_kept(three):
    """A node must not publish over a change that arrived while it was replicating its own."""
    servers = [Server(d.url, d.token) for d in three.nodes]
    for turn in range(5):
        names = [f"concurrent-{turn}-{i}.txt" for i in range(len(servers))]
        for server, name in zip(servers, names):
            model = {"type": "file", "format": "text", "content": name}
            assert server.api("PUT", f"api/contents/{name}", model).ok
        for name in names:
            same(three, name, name)


@pytest.mark.extended
def test_a_lost_disk_deletes_nothing():
    c = Cluster(2, copy_files=True)
    try:
        c.start()
        a, b = c.nodes
        disk(a, "kept.txt").write_text("kept")
        same(c, "kept.txt", "kept")
        b.stop()
        for p in Path(b.disk).iterdir():
            p.unlink()
        b.start()
        same(c, "kept.txt", "kept")
        disk(b, "later.txt").write_text("later")
        same(c, "later.txt", "later")  # b has scanned its folder and published the result
        same(c, "kept.txt", "kept")
    finally:
        c.close()


def test_one_folder_with_copies_is_refused():
    """--copy-files by mistake where all nodes see one disk."""
    c = Cluster(1, copy_files=True)
    try:
        disk(c.nodes[0], ".reitos-home").write_text("b3-00 n7\n")
        with pytest.raises(AssertionError, match="is the folder of node n7"):
            c.start()
    finally:
        c.close()
