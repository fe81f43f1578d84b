"""The witnesses that a store keeps for its mirror: when they are written, how they travel, and when they go."""

import json
import shutil
import signal
import sqlite3
import uuid
from contextlib import closing, suppress

import pytest
from cli import code
from cuda_double import ML_PYTHON
from mirrored_home import api, flush
from plain_kernel import LOAD, Machine
from rented_machine import RUN, RentedMachine
from statechan import Peer, image, memfd, record
from waiting import DEADLINE, scaled, wait_until

from daemon import REPO, free_port

TEXT_MAX = 32768
TRAIN = """\
import os, random, time
from autosave_cues import is_compared, kill_if, save_if
random.seed(1)
weight = 0.0
for step in range(10 ** 9):
    weight = 0.9 * weight + random.random()
    time.sleep(0.01)
    save_if(step == 2)
    if os.path.exists("cue-verified"):
        kill_if("REITOS_TEST_DOOMED" in os.environ)
        break
    save_if(is_compared(), "verified")
"""
RANKS = """\
import time, torch, torch.distributed as dist
import rank_cues
rank_cues._pass = bool  # there is no plan of kills
from autosave_cues import is_compared
dist.init_process_group("gloo")
torch.manual_seed(dist.get_rank())
weights = torch.zeros(4)
def is_done():  # a variable of the loop would be a result that differs between the attempts
    votes = torch.tensor(int(is_compared()))
    dist.all_reduce(votes)
    return votes == 2
for step in range(10 ** 9):
    weights.add_(torch.rand(4))
    time.sleep(0.02)
    rank_cues.step(step == 2)
    if is_done():
        break
"""


class Run(Peer):
    """A kernel's process, whose savepoints are named as those of the execution `key`."""

    def __init__(self, daemon, kernel=None):
        super().__init__(daemon.data)
        self.kernel = kernel or str(uuid.uuid4())
        self.welcome, _ = self.hello(self.kernel, restore=kernel is not None)

    def publish(self, **fields):
        self.seq += 1
        files = [memfd(json.dumps(record()).encode()), image({"step": self.seq, "secret": "value"})]
        self.send(files, op="save", seq=self.seq, **fields)
        answer, _ = self.recv()
        assert answer["op"] == "saved", answer
        return answer["version"]

    def savepoint(self, name, log):
        return self.publish(autosave=True, autosaves={name: True}, undo_log=log)

    def witness(self, log, text):
        self.send(op="witness", name=log, text=text)
        assert self.fetch(log) == text  # the answer follows any write

    def fetch(self, log):
        return self.ask("witness", name=log)[0]["text"]


def stored(data):
    """Returns {log: text} from the metadata store."""
    with closing(sqlite3.connect(f"{data}/meta.db")) as db:
        found = db.execute("SELECT key, value FROM kv").fetchall()
    return {key.decode().rpartition("/")[2]: json.loads(value)["text"]
            for key, value in found if key.startswith(b"witness/")}


def is_mirrored(mirror, text):
    """Returns whether any manifest has the text."""
    for path in mirror.glob("mirror/*.manifest"):
        with suppress(FileNotFoundError):  # its writer has replaced it
            if text.encode() in path.read_bytes():
                return True
    return False


@pytest.fixture
def daemon(daemon_factory, tmp_path):
    return daemon_factory(mirror=tmp_path / "shared", spares=0)


def test_a_witness_lasts_as_long_as_its_savepoint(daemon, daemon_factory, tmp_path):
    with closing(Run(daemon)) as run:
        assert run.welcome["witnesses"] and run.fetch("key-1") is None
        run.witness("key-0", "of a deferred savepoint that is replaced")
        run.witness("key-1", "early")
        assert stored(daemon.data) == {}
        run.savepoint("key", "key-1")
        run.witness("key-1", "later")
        assert stored(daemon.data) == {"key-1": "early"}, "a later text does not make the mirror publish yet"
        run.savepoint("key-other", "key-2")
        run.witness("key-2", "second")
        run.savepoint("key", "key-3")
        run.witness("key-3", "third")
        longest = '{"chunk":"x"}\n'.ljust(TEXT_MAX, "x")
        run.witness("key-3", longest)
        assert stored(daemon.data) == {"key-2": "second", "key-3": "third"}
    wait_until(lambda: stored(daemon.data) == {"key-2": "second", "key-3": longest}, "the last text")

    flush(daemon)
    other = daemon_factory(mirror=tmp_path / "shared", spares=0)
    with closing(Run(other, run.kernel)) as continued:
        assert [continued.fetch(log) for log in ("key-1", "key-2", "key-3")] == [None, "second", longest]
        continued.publish(autosaves={"key": False, "key-other": False})
        continued.witness("key-3", "too late")
        assert stored(other.data) == {}
    flush(other, daemon)
    assert stored(other.data) == stored(daemon.data) == {}


def test_erasing_removes_witnesses(daemon, tmp_path):
    with closing(Run(daemon)) as run:
        first = run.savepoint("key", "key-1")
        run.witness("key-1", "first-sample")
        run.savepoint("key-other", "key-2")
        run.witness("key-2", "second-sample")
        run.witness("key-2", "second-sample, held in memory")
        flush(daemon)
        assert is_mirrored(tmp_path / "shared", "second-sample")
        api(daemon, "POST", "store/gc", {})
        assert stored(daemon.data).keys() == {"key-1", "key-2"}

        run.send(op="ask", id=1, what="forget", version=first)
        assert [run.recv()[0]["op"] for _ in range(2)] == ["rewritten", "answer"]
        assert stored(daemon.data).keys() == {"key-2"}
        run.witness("key-2", "second-sample, held in memory")
        run.send(op="ask", id=2, what="forget", name="secret")
        assert [run.recv()[0]["op"] for _ in range(2)] == ["rewritten", "answer"]
        assert run.fetch("key-2") is None
    flush(daemon)
    wait_until(lambda: not is_mirrored(tmp_path / "shared", "-sample"), "the manifests to be replaced")
    assert stored(daemon.data) == {}


def test_a_malformed_witness_ends_the_connection(daemon):
    for name, text in ("a/b", ""), ("", ""), ("key-1", None), ("key-1", "x" * (TEXT_MAX + 1)):
        with closing(Run(daemon)) as run:
            run.send(op="witness", name=name, text=text)
            assert run.recv() == (None, [])


def test_a_store_without_a_mirror_keeps_none(daemon_factory):
    with closing(Run(daemon_factory(spares=0))) as run:
        run.savepoint("key", "key-1")
        run.send(op="witness", name="key-1", text="text")
        assert "witnesses" not in run.welcome and run.fetch("key-1") is None


def await_witnesses(mirror, count=1):
    def has_arrived():
        with suppress(FileNotFoundError):  # its writer has replaced it
            manifests = [path.read_bytes() for path in mirror.glob("mirror/*.manifest")]
            return any(text.count(b'"witness/') >= count for text in manifests)

    wait_until(has_arrived, "the witnesses to reach the mirror", scaled(300))


def lose_while_running(machine, command, ranks=1):
    job = machine.start(*command)
    await_witnesses(machine.image / "shared", ranks)
    machine.replace()
    job.communicate(timeout=DEADLINE)


@pytest.fixture
def machine(tmp_path):
    """Returns the machine that replaces one which was lost once its script's witness was in the mirror."""
    with closing(RentedMachine(tmp_path, TRAIN, REITOS_MIRROR=str(tmp_path / "shared"))) as made:
        lose_while_running(made, RUN)
        yield made


def test_a_script_is_verified_on_another_machine(machine):
    assert "reitos: Verified: " in machine(*RUN).err
    machine.await_exit()
    assert stored(machine.data) == {}
    row, = machine.json("runs")["runs"]
    assert (row["state"], row["verification"]["state"]) == ("finished", "verified")


@pytest.mark.extended
def test_a_mirrored_run_shows_its_result_and_is_deleted_with_its_witnesses(machine, tmp_path):
    machine(*RUN, rc=-signal.SIGKILL, env=machine.env | {"REITOS_TEST_DOOMED": "1"})
    machine.await_exit()
    machine.replace()
    row, = machine.json("runs")["runs"]
    assert row["only_in_mirror"] and row["verification"]["state"] == "verified"
    assert stored(machine.data)
    machine("runs", "delete", "train.py", "--force")
    machine.await_exit()
    latest = max((tmp_path / "shared").glob("mirror/*.manifest"))
    assert stored(machine.data) == {} and b'"witness/' not in latest.read_bytes()


@pytest.mark.extended
def test_a_batch_notebook_keeps_its_result_during_later_cells(tmp_path):
    command = "run", "a.ipynb", "--resume"
    cells = code(TRAIN), code("for again in range(3):\n    save_if(again == 1, 'later')")
    with closing(RentedMachine(tmp_path, "", REITOS_MIRROR=str(tmp_path / "shared"))) as machine:
        machine.notebook("a.ipynb", *cells)
        lose_while_running(machine, command)
        machine.notebook("a.ipynb", *cells)
        machine(*command)
        assert machine.json("runs")["runs"][0]["verification"]["state"] == "verified"


@pytest.mark.extended
def test_a_guest_kernel_is_verified_on_another_machine(tmp_path):
    with closing(Machine(tmp_path)) as machine:
        machine.env["REITOS_MIRROR"] = str(tmp_path / "shared")
        kernel = machine.start()
        kernel.run(LOAD)
        kernel.client.execute(TRAIN)
        await_witnesses(tmp_path / "shared")
        machine.replace()
        kernel = machine.start()
        kernel.run(LOAD)
        assert "Verified: " in kernel.run("%reitos continue")
        assert "has continued. Verified: " in kernel.run("%reitos status")


@pytest.mark.extended
def test_ranks_are_verified_on_another_machine(tmp_path):
    command = ("run", "--resume", "--", ML_PYTHON, "-m", "torch.distributed.run", "--nproc-per-node=2",
               "--master-addr=127.0.0.1", f"--master-port={free_port()}", "train.py")
    with closing(RentedMachine(tmp_path, RANKS, REITOS_MIRROR=str(tmp_path / "shared"), OMP_NUM_THREADS="1",
                               GLOO_SOCKET_IFNAME="lo", REITOS_PYTHON=str(ML_PYTHON))) as machine:
        shutil.copy(REPO / "tests/lib/rank_cues.py", machine.env["PYTHONPATH"])
        lose_while_running(machine, command, ranks=2)
        assert "Verified: " in machine(*command, timeout=scaled(300)).err
        row, = machine.json("runs")["runs"]
        assert (row["ranks"], row["verification"]["state"]) == (2, "verified")
