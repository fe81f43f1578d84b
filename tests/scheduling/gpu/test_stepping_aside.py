"""A cell that the driver cannot checkpoint gives way through its savepoint. GPUs are the test doubles."""

import functools
import json
import re
import time
from pathlib import Path

import pytest
from aside_lab import ALL_CORES, CORE_OPTIONS, LOOP, STEPS, AsideLab, codes_of, lines_up_to
from cli import code
from gpu_lab import GpuLab
from waiting import DEADLINE, wait_until

extended = pytest.mark.extended
TENSOR_COUNTER = """import torch
class TensorCounter:
    value = 0
    def step(self):
        assert self.weights.is_cuda and self.weights[:1].cpu().item() == self.value
        self.value += 1
        self.weights[:1].copy_(torch.tensor([self.value]))
        return self.value
counter = TensorCounter()
counter.weights = torch.zeros(9 << 20, dtype=torch.int64).cuda()"""
LIGHTNING = """import lightning, torch
seen = []
class Module(lightning.LightningModule):
    def configure_optimizers(self):
        return None
    def training_step(self, batch):
        seen.append(int(batch))
        counter.step()
        aside_cues.report()
        time.sleep(0.05)
        self.trainer.should_stop = aside_cues.is_set('enough')
trainer = lightning.Trainer(accelerator='cpu', max_epochs=1, logger=False, enable_checkpointing=False,
                            callbacks=[lightning.pytorch.callbacks.RichProgressBar()])"""
LARGE_COUNTER = """import numpy as np
from reitos.state.daemon import sender
class LargeCounter:
    value = 0
    def step(self):
        assert (weights[::1000] == self.value).all()
        weights[:] += 1
        if sender.is_parked():
            aside_cues.signal('deferred')
        self.value = on_gpu.step()
        return self.value
on_gpu = counter
weights = np.zeros(9 << 20)
counter = LargeCounter()"""
WARNS = "import warnings\ndef warn(): warnings.warn('once')"
LOCKS = "import fcntl; guard = open('guard', 'w'); print(1, file=guard); fcntl.lockf(guard, fcntl.LOCK_EX)"
READS = """import ctypes, json, own, gone
setting = json.load(open('settings.json'))
data = open('data.bin', 'rb', buffering=0)
ctypes.CDLL(None).open(b'native.bin', 0)"""
UNLOADABLE = "other = aside_cues.Fragile()"


@pytest.fixture(scope="module")
def shared_lab(tmp_path_factory):
    folder = tmp_path_factory.mktemp("aside")
    aside = AsideLab(functools.partial(GpuLab, folder), folder)
    yield aside
    aside.lab.close()


@pytest.fixture
def aside(shared_lab):
    yield shared_lab
    shared_lab.reset()


@pytest.mark.parametrize("options", [
    pytest.param({}, id="implicit"),
    pytest.param({"request": ALL_CORES, "mib": 0, **CORE_OPTIONS}, id="cores"),
    pytest.param({"request": "%%reitos gpu=1\n"}, id="explicit", marks=extended),
    pytest.param({"request": "%%reitos gpu=2\n", "gpus": 2}, id="two-gpus", marks=extended)])
def test_a_cell_goes_on_as_if_undisturbed(gpu_lab, tmp_path, options):
    aside = AsideLab(gpu_lab, tmp_path, **options)
    aside.train("other = {'same': counter}\nclass Unrelated: pass\nunrelated = Unrelated()",
                rehearses=not options)
    trainer = aside.trainer
    trainer.c.execute_async("queued = counter.value")
    aside.preempt()
    aside.preempt()
    result = aside.finish()
    assert codes_of(result) == ["cell-stepped-aside"], trainer.shown(result)
    assert codes_of(result, "update_display_data")[-1] == "cell-returned"
    assert trainer.shown(result).count("Not verified: no steps were repeated") == 1
    assert not result.of("clear_output")
    assert aside.describe().count("is asked to step aside") == 2
    assert result.reply["execution_count"] == 4
    check = "print(other['same'] is counter, queued == counter.value, 'finally' in In[4], In[5][:6])"
    assert trainer.text(check) == "True True True queued"
    aside.wait_until_released()


@extended
def test_a_cell_steps_aside_while_its_savepoint_is_in_memory(gpu_lab, tmp_path):
    aside = AsideLab(gpu_lab, tmp_path, write_budget="1G")
    aside.train(LARGE_COUNTER, rehearses=True)
    for _ in range(2):
        aside.wait_again_for("deferred")
        aside.preempt()
    assert codes_of(aside.finish()) == ["cell-stepped-aside"]


def test_an_interrupt_waits_for_the_trained_variables(aside):
    aside.train()
    trainer = aside.trainer
    request = aside.hold_at("loading")
    status = trainer.server.api("GET", f"reitos/api/kernels/{trainer.kid}/status").json()
    assert status["state"] == "busy"
    assert not status["report"]["recovery"] and "unfinished" not in status["report"]
    aside.interrupt()
    aside.clear("hold-loading")
    aside.serve(request)
    result = trainer.collect(aside.cell)
    assert result.reply["ename"] == "KeyboardInterrupt"
    assert result.text.count("finally") == 1
    assert int(trainer.text("print(counter.value)")) >= int(re.findall(r"\d+", result.text)[-1])


def test_a_held_interrupt_stops_the_queue_if_the_cell_ends_as_it_returns(aside):
    aside.train()
    queued = aside.trainer.c.execute_async("aside_cues.signal('ran')")
    request = aside.hold_at("loading")
    aside.interrupt()
    aside.set("enough")
    aside.clear("hold-loading")
    aside.serve(request)
    assert aside.trainer.collect(queued).status == "aborted"


def test_warnings_and_timings_span_all_processes(aside):
    aside.train(WARNS)
    aside.finish()
    aside.clear("enough")
    aside.cell = aside.trainer.c.execute_async("%%time\n" + LOOP.replace("time.sleep", "warn(); time.sleep"))
    aside.wait_again_for("offers")
    started = time.monotonic()
    aside.preempt()
    aside.preempt()
    elapsed = time.monotonic() - started
    aside.set("enough")
    text = "".join(each["content"]["text"] for each in aside.trainer.collect(aside.cell).of("stream"))
    assert text.count("UserWarning") == 1
    minutes, seconds = re.search(r"Wall time: (?:(\d+)min ?)?(?:([\d.]+) ?s)?", text).groups(0)
    assert 60 * int(minutes) + float(seconds) > elapsed - 1  # IPython rounds
    assert "continues a cell that has stepped aside" in aside.describe()


@extended
@pytest.mark.parametrize("step", STEPS)
def test_the_user_can_stop_the_cell_at_each_step(aside, step):
    for action in "interrupt", "restart", "shutdown":
        aside.train()
        trainer = aside.trainer
        queued = trainer.c.execute_async("aside_cues.signal('ran')")
        request = aside.hold_at(step)
        if action == "interrupt":
            aside.interrupt()
            aside.interrupt()
        elif action == "restart":
            trainer.server.api("POST", f"api/kernels/{trainer.kid}/restart", expect=200)
        else:
            trainer.server.stop_kernel(trainer.kid)
        aside.clear(f"hold-{step}")
        aside.serve(request)
        if action == "interrupt":
            assert trainer.collect(queued).status == "aborted"
            aside.set("enough")
            trainer.run("%reitos continue")
            aside.check_log()
        elif action == "restart":
            assert trainer.text("print('counter' in globals())") == "False"
        aside.wait_until_released()
        assert not (aside.cues / "ran").exists()


@pytest.mark.parametrize("setup, reason", [
    pytest.param("import subprocess; _ = subprocess.Popen(['sleep', '1h']).pid", "stay-for-losses", id="child"),
    pytest.param(LOCKS, "stay-for-losses", id="lock"),
    pytest.param("other = [os.open('raw', os.O_CREAT)]", "stay-for-losses", id="descriptor", marks=extended),
    pytest.param("import signal; signal.alarm(900)", "stay-for-alarm", id="alarm", marks=extended),
    pytest.param("%reitos keep", "stay-turned-off", id="keep", marks=extended),
    pytest.param("%env REITOS_STEP_ASIDE=off", "stay-turned-off", id="variable", marks=extended),
    pytest.param("other = [1]\n%reitos exclude other", "stay-for-losses", id="excluded", marks=extended),
    pytest.param("import socket; other = socket.socket()", "stay-for-losses", id="unsaved", marks=extended),
    pytest.param(UNLOADABLE, "stay-for-variable", id="unloadable", marks=extended)])
def test_a_cell_that_would_lose_something_stays(aside, setup, reason):
    is_found_on_request = reason in ("stay-for-losses", "stay-for-alarm")
    aside.train(setup, until="offers" if is_found_on_request else reason, rehearses=setup == UNLOADABLE)
    request = aside.ask()
    aside.wait_again_for(reason)
    aside.give_up(request)
    assert "cell-stepped-aside" not in codes_of(aside.finish())


@extended
@pytest.mark.parametrize("cue", ["fail-saving", "fail-departing", "hold-saving"])
def test_a_failed_or_late_savepoint_leaves_the_cell_running(aside, cue):
    aside.train()
    refusals = aside.describe().count("not step aside")
    aside.set(cue)
    request = aside.ask()
    wait_until(lambda: aside.describe().count("not step aside") > refusals, "the refusal")
    aside.give_up(request)
    aside.clear(cue)
    assert "cell-stepped-aside" not in codes_of(aside.finish())


@pytest.mark.parametrize("cue", ["fail-loading", pytest.param("crash-loading", marks=extended)])
def test_a_cell_that_fails_to_continue_keeps_its_savepoint(aside, cue):
    aside.train()
    aside.set(cue)
    aside.serve(aside.ask())
    failed = aside.trainer.collect(aside.cell)
    assert failed.status == "error"
    aside.wait_for("notified-failed")
    aside.clear(cue)
    aside.continue_by_hand(until="stay-after-failure")
    aside.set("enough")
    assert aside.trainer.collect(aside.cell).status == "ok"
    aside.check_log()


@extended
def test_a_display_is_updated_and_not_shown_again(aside):
    aside.train()
    aside.finish()
    aside.clear("enough")
    aside.cell = aside.trainer.c.execute_async(
        "shown = display(0, display_id=True)\n" + LOOP.replace("time.sleep", "shown.update(1); time.sleep"))
    aside.wait_again_for("offers")
    aside.preempt()
    aside.set("enough")
    assert codes_of(aside.trainer.collect(aside.cell)) == [None, "cell-stepped-aside"]


@extended
def test_the_notice_outlasts_the_redrawing_of_widgets(aside):
    aside.train()
    aside.finish()
    aside.clear("enough")
    aside.cell = aside.trainer.c.execute_async(
        "import tqdm.notebook\nbar = tqdm.notebook.tqdm(total=9)\n" + LOOP)
    aside.wait_again_for("offers")
    aside.preempt()
    aside.set("enough")
    result = aside.trainer.collect(aside.cell)
    assert len(result.of("clear_output")) == 1
    assert codes_of(result) == [None, "cell-stepped-aside", None, "cell-returned"]


@extended
@pytest.mark.parametrize("brokered", [False], ids=["local"])
def test_lightning_steps_aside_with_its_rich_bar(gpu_lab, tmp_path):
    aside = AsideLab(gpu_lab, tmp_path, torch=True)
    aside.train()
    aside.finish()
    aside.clear("enough")
    aside.trainer.run(LIGHTNING)
    aside.cell = aside.trainer.c.execute_async(
        "trainer.fit(Module(), torch.utils.data.DataLoader(range(10**5)))")
    aside.wait_again_for("offers")
    aside.preempt()
    aside.set("enough")
    assert aside.trainer.collect(aside.cell).status == "ok"
    assert aside.trainer.text("print(seen == list(range(len(seen))))") == "True"


def test_changes_during_the_wait_do_not_apply_or_are_named(aside):
    root = Path(aside.lab.daemon.root)
    files = {"own.py": "RATE = 1\ndef rate(): return RATE\n", "gone.py": "def one(): return 1\n",
             "settings.json": "1", "data.bin": "old", "native.bin": "old"}
    for name, text in files.items():
        (root / name).write_text(text)
    aside.train(READS)
    request = aside.hold_at("restoring")
    (root / "own.py").write_text("RATE = 22\ndef rate(:\n")
    (root / "gone.py").unlink()
    (root / "settings.json").write_text("22")
    for name in "data.bin", "native.bin":
        (root / "new").write_text("new")
        (root / "new").replace(root / name)
    aside.clear("hold-restoring")
    aside.serve(request)
    result = aside.finish()
    [notice] = [each["content"]["data"]["text/plain"] for each in result.of("display_data")
                if each["content"]["metadata"]["reitos"].get("code") == "changed-while-aside"]
    assert notice.endswith(f": {root}/native.bin.")
    assert aside.trainer.text("print(own.rate(), gone.one(), setting, data.read())") == "1 1 1 b'old'"
    (root / "own.py").write_text("def rate(): return 333\n")
    assert aside.trainer.text("import importlib; print(importlib.reload(own).rate())") == "333"


@extended
@pytest.mark.parametrize("options", [[], ["--resume"]])
def test_a_batch_notebook_steps_aside(aside, tmp_path, options):
    aside.set("trusting")
    path = tmp_path / "batch.ipynb"
    sources = ["import aside_cues, time; counter = aside_cues.Counter(40)", LOOP, "print(counter.value)"]
    path.write_text(json.dumps({"cells": list(map(code, sources)), "metadata": {}, "nbformat": 4,
                                "nbformat_minor": 4}))
    with aside.lab.start("run", *options, path, path, cwd=tmp_path) as run:
        try:
            aside.wait_for("offers")
            aside.serve(aside.ask())
            aside.wait_again_for("offers")
        finally:
            aside.set("enough")
        printed = run.communicate(timeout=DEADLINE)
    assert run.returncode == 0, printed
    cells = json.loads(path.read_text())["cells"]
    texts = ["".join("".join(output.get("text", "")) for output in cell["outputs"]) for cell in cells]
    assert texts[1] == lines_up_to(int(texts[2])) + "finally\n"
    assert [cell["execution_count"] for cell in cells] == [1, 2, 3]


@extended
@pytest.mark.parametrize("brokered", [False], ids=["local"])
def test_a_model_that_fits_only_once_returns_to_its_gpu(gpu_lab, tmp_path):
    """The model exists before the cell and in its savepoint, and both load while the student has the GPU."""
    aside = AsideLab(gpu_lab, tmp_path, torch=True, env={"REITOS_GPU_OFFLOAD": "off"})
    aside.train("cu.free(counter._address); counter = None", TENSOR_COUNTER)
    pid = aside.trainer.model()["pid"]
    request = aside.hold_at("queued")
    wait_until(lambda: "waits" in aside.lab.states(), "the training to queue", details=aside.describe)
    aside.clear("hold-queued")
    aside.serve(request)
    aside.wait_again_for("offers")
    assert aside.trainer.model()["pid"] != pid
    aside.preempt()
    result = aside.finish()
    assert codes_of(result) == ["cell-stepped-aside"], aside.trainer.shown(result)
