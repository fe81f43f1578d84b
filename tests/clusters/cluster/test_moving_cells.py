"""A running cell continues on another node when it is preempted or its node is drained.

Each node has its own CUDA test double, whose driver refuses checkpoints.
"""

import json
import re
import shutil
import signal
from pathlib import Path

import pytest
from aside_lab import NO_CHECKPOINTS, codes_of, lines_up_to
from blocking_cell import BlockingCell
from cluster_api import api, load_of, model_in_shim, notebook_at
from cuda_double import ML_PYTHON, CudaDouble
from daemon import REPO, signal_processes
from gpu_lab import CLIENT
from hosts import possible
from waiting import wait_until

pytestmark = pytest.mark.timeout(600)
extended = pytest.mark.extended
needs_namespaces = pytest.mark.skipif(not possible(), reason="namespaces cannot be made here")

GPU = "%%reitos gpu=1\n"
DRIVER_FAULT_CODES = {"gpu-process", "gpu-between-cells"}  # each node says once that checkpoints are off
SETUP = """import os, time, aside_cues
counter = aside_cues.Counter({mib})
queued = []"""
LOOP = """with open('log.txt', 'w') as log:
    while not aside_cues.is_set('enough'):
        print(counter.step())
        print(counter.value, file=log)
        aside_cues.signal(f'runs-{os.getpid()}')
        aside_cues.report()
        time.sleep(0.05)"""
TORCH_SETUP = """import torch
os.system('mkdir .data; echo 1 > .data/rows; echo 2 > .scale')
folder = '.data'
def make():
    torch.manual_seed(0)
    return torch.nn.Linear(4, 1)
def train(model):
    with open('.SCALE'.lower()) as file:
        (model(torch.randn(8, 4)) - int(file.read())).square().mean().backward()
    for weight in model.parameters():
        weight.data -= 0.001 * weight.grad
    model.zero_grad()
model = make()"""


class Training:
    """LOOP and a cell behind it, on n0. `client` is the index of the node that serves the notebook."""

    def __init__(self, cluster, folder, request="", mib=0, setup="", client=0, target_nvml=None, step="",
                 **options):
        self.cues = folder / "cues"
        packages = folder / "site-packages"
        self.cues.mkdir()
        packages.mkdir()
        shutil.copy(REPO / "tests/lib/aside_cues.py", packages)
        (packages / "cu.py").write_text(CLIENT)
        env = {"REITOS_TEST_CUES": str(self.cues),
               "REITOS_STATE_AUTOSAVE": "0.5", "PYTHONPATH": str(packages)}
        each = []
        for name, nvml in ("a", {}), ("b", target_nvml or {}):
            (folder / name).mkdir()
            cuda = CudaDouble(folder / name, gpus=1, memory_mib=128, nvml=nvml, **NO_CHECKPOINTS)
            each.append({"env": {**cuda.env, **env}})
        self.c = cluster(2, each=each, heartbeat_timeout=30000, lend_gpus=True, spares=0,
                         lend_preempt=1, lend_max_loss=100, **options)
        self.source, self.target = self.c.nodes
        self.nb = notebook_at(self.c, self.c.nodes[client], self.source)
        assert self.nb.run(f"{SETUP.format(mib=mib)}\n{setup}").status == "ok"
        self.cell = self.nb.c.execute_async(f"{request}{LOOP}\n        {step}")
        self.queued = self.nb.c.execute_async("queued.append(counter.value)")
        self.wait_for_loop(self.source)

    def processes(self):
        """Returns the IDs of all processes that have run the loop."""
        return {int(path.name.removeprefix("runs-")) for path in self.cues.glob("runs-*")}

    def wait_for_loop(self, node):
        wait_until(lambda: self.processes().intersection(node.processes()), "the loop")

    def drain(self, name="n0", on=True):
        api(self.source, "POST", f"reitos/api/nodes/{name}/drain", {"on": on, "persistent": True})

    def wait_for_reason(self, words):
        def report():
            return json.dumps(api(self.source, "GET", "reitos/api/nodes/n0/drain"))
        wait_until(lambda: words in report(), words, details=report)
        return report()

    def try_to_move(self):
        """Drains the source, and returns the name of the file for which the cell has continued there."""
        before = self.processes()
        self.drain()
        wait_until(lambda: self.processes() > before, "the next process")
        path = re.search(r"(\S+) is missing", self.wait_for_reason("is missing"))[1]
        return str(Path(path).relative_to(self.c.root))

    def occupy_target(self):
        holder = BlockingCell(notebook_at(self.c, self.target, self.target, "holder"),
                              f"{GPU}%env REITOS_STEP_ASIDE=off")
        wait_until(lambda: load_of(self.target, self.source)["free"]["devices"] == 0, "the heartbeat")
        return holder

    def preempt(self):
        """Returns a student's cell that has taken the GPU. Having started, it cannot move itself."""
        return BlockingCell(notebook_at(self.c, self.source, self.source, "student"),
                            "%env REITOS_STEP_ASIDE=off\nimport cu; p = cu.put(b'mine', 100)")

    def hand_over_to_stalled_target(self):
        """Returns once the cell has left, while the target's daemon is stopped."""
        wait_until((self.cues / "offers").exists, "the offer")
        (self.cues / "hold-departing").touch()
        self.drain()
        wait_until((self.cues / "at-departing").exists, "the savepoint")
        signal_processes([self.target.process.pid], signal.SIGSTOP)
        (self.cues / "hold-departing").unlink()
        wait_until(lambda: model_in_shim(self.source).get("aside"), "the hand-over")

    def resume_target(self):
        signal_processes([self.target.process.pid], signal.SIGCONT)

    def check_log(self):
        """Checks that the log has each step once, and returns it."""
        log = self.nb.run("print(open('log.txt').read(), end='')").text
        assert log and log == lines_up_to(int(self.nb.text("print(counter.value)")))
        return log

    def finish(self, processes):
        """Checks that the cell ends as if undisturbed, having run in so many processes."""
        (self.cues / "enough").touch()
        result = self.nb.collect(self.cell)
        assert result.status == "ok", result.reply
        assert self.nb.collect(self.queued).status == "ok"
        assert result.text == self.check_log()
        assert self.nb.text("print(queued == [counter.value])") == "True"
        codes = [code for code in codes_of(result) if code not in DRIVER_FAULT_CODES]
        assert codes == ["cell-stepped-aside"] * (processes > 1), self.nb.shown(result)
        assert len(self.processes()) == processes

    def finish_after_failure(self):
        """Checks that the cell has either gone on, or can be continued."""
        (self.cues / "enough").touch()
        result = self.nb.collect(self.cell)
        assert (self.nb.collect(self.queued).status == "ok") == (result.status == "ok")
        if result.status != "ok":
            assert "%reitos continue" in self.nb.shown(result) + result.reply["evalue"]
            assert self.nb.run("%reitos continue").status == "ok"
        assert self.check_log().startswith(result.text)


@pytest.fixture
def start(cluster, tmp_path):
    return lambda **options: Training(cluster, tmp_path, **options)


def test_a_preempted_cell_moves_and_a_drain_brings_it_back(start):
    run = start(mib=40)
    student = run.preempt()
    run.wait_for_loop(run.target)
    assert student.finish().status == "ok"
    run.drain("n1")
    run.wait_for_loop(run.source)
    run.finish(processes=3)


@extended
@pytest.mark.parametrize("options", [{"mib": 40}, {"request": GPU}], ids=["restoring", "leasing"])
def test_a_waiting_cell_moves_when_another_node_becomes_free(start, options):
    run = start(**options)
    holder = run.occupy_target()
    student = run.preempt()
    wait_until(lambda: run.nb.model().get("aside", {}).get("queued"), "the cell to queue")
    holder.finish()
    run.wait_for_loop(run.target)
    run.finish(processes=2)
    assert student.finish().status == "ok"


@extended
def test_a_drain_waits_for_free_capacity(start):
    run = start(request=GPU, client=1)
    holder = run.occupy_target()
    run.drain()
    run.wait_for_reason("no other node has gpu=1 free")
    holder.finish()
    run.wait_for_loop(run.target)
    run.finish(processes=2)


@extended
def test_a_drain_says_why_a_cell_cannot_step_aside(start):
    run = start(setup="os.environ['REITOS_STEP_ASIDE'] = 'off'")
    run.drain()
    run.wait_for_reason("its user has turned that off")
    run.finish(processes=1)


@extended
def test_a_cell_does_not_move_to_another_model_of_gpu(start):
    run = start(mib=40, target_nvml={"other_model:0": 1})
    run.drain()
    run.wait_for_reason("the same GPU models")
    run.finish(processes=1)


@needs_namespaces
def test_a_cell_stays_until_the_other_node_has_its_files(start):
    """Each node has its own disk, and hidden files are not replicated."""
    run = start(copy_files=True, setup="with open('.table', 'w') as f: f.write('rows')\ndel f")
    for _ in range(2):  # the second process has not written the file itself
        assert run.try_to_move() == ".table"
    shutil.copy2(Path(run.source.disk, ".table"), run.target.disk)
    run.drain()
    run.wait_for_loop(run.target)
    run.finish(processes=4)


@extended
def test_a_cell_whose_native_code_may_read_files_stays(start):
    run = start(setup="import ctypes\ndef load(name): return ctypes.CDLL(None).open(name, 0)")
    run.drain()
    run.wait_for_reason("native code")
    run.finish(processes=2)


@extended
@needs_namespaces
def test_pytorch_moves_with_its_data_and_reaches_the_same_weights(start):
    """Only the loop's reads show the first file, and only a variable names the folder of the second."""
    run = start(copy_files=True, python=ML_PYTHON, preload="torch", request="%%reitos cpu=1\n",
                setup=TORCH_SETUP, step="train(model); torch.save(model.state_dict(), 'last.pt')")
    Path(run.target.disk, ".data").mkdir()
    missing = {".scale", ".data/rows"}
    while missing:
        name = run.try_to_move()
        missing.remove(name)
        shutil.copy2(Path(run.source.disk, name), Path(run.target.disk, name))
    run.drain()
    run.wait_for_loop(run.target)
    run.finish(processes=4)
    run.nb.run("again = make()\nfor _ in range(counter.value): train(again)")
    assert run.nb.text("print(torch.equal(again.weight, torch.load('last.pt')['weight']))") == "True"


@extended
def test_an_interrupt_follows_the_cell(start):
    run = start()
    run.hand_over_to_stalled_target()
    api(run.source, "POST", f"api/kernels/{run.nb.kid}/interrupt", status=204)
    run.resume_target()
    assert run.nb.collect(run.cell).reply["ename"] == "KeyboardInterrupt"
    assert run.nb.text("print(counter.value > 0, os.environ['HOME'])") == f"True {run.target.home}"


@extended
def test_the_target_fails_during_the_move(start):
    run = start()
    run.hand_over_to_stalled_target()
    run.drain(on=False)
    run.target.lose()
    run.finish_after_failure()


@extended
@pytest.mark.parametrize("restarts", [False, True])
def test_the_source_fails_during_the_move(start, restarts):
    run = start(client=1)
    run.hand_over_to_stalled_target()
    if restarts:
        run.source.kill()
        run.source.start()
    else:
        run.source.lose()
    run.resume_target()
    run.finish_after_failure()


@extended
def test_the_queued_cell_outlasts_the_source(start):
    run = start(client=1)
    (run.cues / "hold-loading").touch()
    run.drain()
    wait_until((run.cues / "at-loading").exists, "the target to load the savepoint")
    run.source.lose()
    (run.cues / "hold-loading").unlink()
    run.wait_for_loop(run.target)
    run.finish(processes=2)
