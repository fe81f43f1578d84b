"""A failover continues the running cell with --auto-continue, and otherwise names its savepoint."""

import json
import shutil
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster import HEARTBEAT_TIMEOUT_MS
from cluster_api import model_in_shim, notebook_at, runs_at
from daemon import REPO, signal_processes
from hosts import Hosts, possible
from long_cells import CUES
from waiting import wait_until

pytestmark = pytest.mark.timeout(300)

SETUP = f"""{CUES}
import os, time
from autosave_cues import wait_until_durable
os.environ['HF_TOKEN'] = os.urandom(16).hex()
steps = []
def work_until_released(name, waits=True):
    if waits:
        wait_until_durable()
    open('at-' + name, 'w').close()
    beats = os.open('beats', os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    def beat():
        os.write(beats, b'%d ' % os.getpid())
        time.sleep(0.02)
        return os.path.exists(name)
    list(iter(beat, True))
    os.close(beats)
"""
LOOP = """for i in range(9):
    steps.append(i); print(i)
    save_if(i % 3 == 0, f'save-{i}')
    if i in (2, 5):
        work_until_released(f'release-{i}')"""
REPORT = "print(*steps, len(os.environ['HF_TOKEN']))"
STEPS = list(map(str, range(9)))


def is_stopped(pid):
    return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] == "T"


class Run:
    """LOOP and a cell behind it, in a kernel on the second node."""

    def __init__(self, cluster, size, behind="", **options):
        self.c = c = cluster(size, notify_after=0, **options,
                             notify_command="echo $REITOS_CELL_EVENT:$REITOS_CELL_QUEUED >> $HOME/events")
        self.root = Path(c.root)
        shutil.copy(REPO / "tests/lib/autosave_cues.py", self.root)
        self.nb = notebook_at(c, c.nodes[0], c.nodes[1])
        self.nb.run(SETUP)
        self.nb.calm()
        self.cell = self.nb.c.execute_async(LOOP)
        self.queued = self.nb.c.execute_async(f"{behind}\nsteps.append('queued')\n{REPORT}")
        wait_until(lambda: model_in_shim(c.nodes[1])["waiting"] == 1, "the queued cell")
        wait_until(self.writers, "the loop")

    def writers(self):
        """The processes that have run the loop, with an entry for each change."""
        beats = (self.root / "beats").read_text().split() if (self.root / "beats").exists() else []
        return [int(pid) for pid, before in zip(beats, [None, *beats]) if pid != before]

    def release(self, *steps):
        for step in steps:
            (self.root / f"release-{step}").touch()

    def events(self):
        """Of LOOP, each with the number of cells behind it."""
        files = [Path(node.home, "events") for node in self.c.nodes if node is not self.c.nodes[1]]
        events = [event for file in files if file.exists() for event in file.read_text().split()]
        return [event for event in events if event != "finished:0"]

    def check_result(self):
        self.release(2, 5)
        result = self.nb.collect(self.cell)
        assert result.status == "ok" and "is gone. This cell continued automatically" in self.nb.shown(result)
        assert self.nb.collect(self.queued).text.split() == [*STEPS, "queued", "32"]


def test_the_cell_continues_only_when_the_old_copy_is_frozen(cluster):
    """The daemon stalls, and the kernel runs on."""
    run = Run(cluster, 2, auto_continue=True)
    stalled = [run.c.nodes[1].process.pid]
    signal_processes(stalled, signal.SIGSTOP)
    try:
        wait_until(lambda: len(run.writers()) > 1, "the second copy")
        wait_until(lambda: run.events() == ["continued:1"], "the notification")
    finally:
        signal_processes(stalled, signal.SIGCONT)
    old = run.writers()[0]
    wait_until(lambda: not Path(f"/proc/{old}").exists(), "the end of the first copy")
    run.check_result()
    assert len(run.writers()) == 2
    wait_until(lambda: "finished:1" in run.events(), "the second notification")


@pytest.mark.extended
def test_a_queued_cell_that_the_old_node_has_started_is_frozen_too(cluster):
    """The next node does not know that LOOP has ended, and runs both cells."""
    run = Run(cluster, 2, "work_until_released('release-9', waits=False)", auto_continue=True)
    run.release(2)
    wait_until((run.root / "at-release-5").exists, "the last savepoint")
    stalled = [run.c.nodes[1].process.pid]
    signal_processes(stalled, signal.SIGSTOP)
    try:
        run.release(5)
        wait_until(lambda: len(run.writers()) > 1, "the second copy")
        assert is_stopped(run.writers()[0])
    finally:
        signal_processes(stalled, signal.SIGCONT)


@pytest.mark.extended
@pytest.mark.skipif(not possible(), reason="network namespaces cannot be made here")
def test_a_host_that_was_cut_off_does_not_resume_its_copy():
    def start_hosts(size, **options):
        hosts = Hosts(size, **options)
        cleanup.callback(hosts.close)
        return hosts.start()

    with ExitStack() as cleanup:
        run = Run(start_hosts, 3, auto_continue=True, heartbeat_timeout=HEARTBEAT_TIMEOUT_MS)
        run.c.all[1].cut()
        wait_until(lambda: len(run.writers()) > 1, "the second copy")
        run.c.all[1].mend()
        wait_until(lambda: not Path(f"/proc/{run.writers()[0]}").exists(), "the end of the first copy")
        run.check_result()
        assert len(run.writers()) == 2


@pytest.mark.extended
def test_a_kernel_stops_itself_if_its_shim_stalls_too(cluster):
    run = Run(cluster, 2, auto_continue=True)
    stalled = [pid for pid in run.c.nodes[1].processes() if pid != run.writers()[0]]
    signal_processes(stalled, signal.SIGSTOP)
    try:
        wait_until(lambda: len(run.writers()) > 1, "the second copy")
        run.check_result()
    finally:
        signal_processes(stalled, signal.SIGCONT)
    assert len(run.writers()) == 2


@pytest.mark.extended
def test_queued_cells_and_secrets_outlast_two_failovers_and_their_client(cluster):
    run = Run(cluster, 4, auto_continue=True)
    first, second, *others = run.c.nodes
    run.nb.c.close()
    first.lose()  # the only gateway that knew the queued cell
    second.lose()
    wait_until(lambda: len(run.writers()) == 2, "the second copy")
    run.release(2)
    wait_until((run.root / "at-release-5").exists, "a later savepoint")
    (successor,) = [node for node in others if run.writers()[1] in node.processes()]
    (last,) = [node for node in others if node is not successor]
    successor.lose()
    wait_until(lambda: len(run.writers()) == 3, "the third copy")
    run.release(5)
    wait_until(lambda: "finished:1" in run.events(), "the cell to finish")
    assert run.events().count("continued:1") == 2
    assert run.c.connect(last, run.nb.kid).execute(REPORT).text.split() == [*STEPS, "queued", "32"]


@pytest.mark.extended
def test_a_cell_runs_on_without_etcd_while_all_nodes_are_in_contact(cluster):
    run = Run(cluster, 2, auto_continue=True)

    def beats():
        return len((run.root / "beats").read_text().split())

    wait_until(lambda: beats() > 200, "a renewed lease")
    run.c.etcd.kill(0)
    before = beats()
    wait_until(lambda: beats() > before + 300, "the loop to outlast a lease")
    run.c.etcd.members[0] = run.c.etcd.start(0)
    run.release(2, 5)
    assert run.nb.collect(run.cell).status == "ok"


@pytest.mark.extended
def test_a_paused_cell_resumes_when_its_daemon_has_restarted(cluster):
    run = Run(cluster, 2, auto_continue=True, heartbeat_timeout=60000)
    (kernel,) = run.writers()
    run.c.nodes[1].kill()
    wait_until(lambda: is_stopped(kernel), "the lease to expire")
    run.c.nodes[1].start()
    run.release(2, 5)
    assert run.nb.collect(run.cell).status == "ok"
    assert run.writers() == [kernel]


def test_without_the_option_a_node_whose_daemon_has_died_pauses_its_cell(cluster):
    run = Run(cluster, 2)
    (kernel,) = run.writers()
    run.c.nodes[1].kill()
    assert "%reitos continue" in run.nb.collect(run.cell).reply["evalue"]
    wait_until(lambda: is_stopped(kernel), "the lease to expire")


def test_without_the_option_the_error_names_the_savepoint(cluster):
    run = Run(cluster, 2)
    run.c.nodes[1].lose()
    error = run.nb.collect(run.cell).reply["evalue"]
    assert "its node n1 is gone" in error and "To continue it from" in error and "%reitos continue" in error
    assert run.nb.collect(run.queued).status == "aborted"
    wait_until(lambda: run.events() == ["failed:0"], "the notification")
    run.release(2, 5)
    notice = run.nb.shown(run.nb.run("%reitos continue"))
    assert "Files NOT returned" in notice and "any that the cell first wrote after it" in notice
    assert run.nb.text(REPORT).split() == [*STEPS, "32"]


@pytest.mark.extended
def test_a_cell_that_outlasts_the_stop_of_its_node_continues(cluster):
    run = Run(cluster, 2)
    assert run.c.nodes[1].stop() == 0
    assert run.nb.collect(run.cell).status == "error"
    run.release(2, 5)
    assert "Continuing" in run.nb.shown(run.nb.run("%reitos continue"))
    assert run.nb.text(REPORT).split() == [*STEPS, "32"]


@pytest.mark.parametrize("has_edits", [False, True])
def test_a_cell_continues_although_older_versions_are_lost_with_their_node(cluster, has_edits):
    c = cluster(2)
    survivor, owner = c.nodes
    root = Path(c.root)
    shutil.copy(REPO / "tests/lib/autosave_cues.py", root)
    nb = notebook_at(c, owner, owner)
    assert survivor.stop() == 0
    nb.run(SETUP)
    nb.calm()
    survivor.start()
    c.wait_all_up()
    nb.run("rate = 1")
    nb.calm()
    nb.c.execute_async(LOOP)
    wait_until((root / "at-release-2").exists, "the savepoint")
    owner.lose()
    wait_until(lambda: nb.kid in runs_at(survivor), "the failover")
    client = c.connect(survivor, nb.kid)
    for step in 2, 5:
        (root / f"release-{step}").touch()
    command = "%reitos continue"
    if has_edits:  # they cannot be compared with the cells that ran
        client.execute("rate = 2")
        (root / "a.ipynb").write_text(json.dumps({"cells": [{"cell_type": "code", "source": "rate = 3"}]}))
        error = client.execute(command).reply["evalue"]
        assert "no chunk" in error and "--as-saved" in error
        command += " --as-saved"
    result = client.execute(command)
    assert result.status == "ok", result.reply
    assert client.execute("print(*steps, rate)").text.split() == [*STEPS, "1"]
