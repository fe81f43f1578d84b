"""A training cell that is killed and continued ends with the weights of an undisturbed run, bit for bit."""

import json
import os
import re

import pytest
from daemon import REPO
from long_cells import LongCellNotebook, pause, start_daemon
from ml_cases import GPT2, TOKENIZER
from ml_sessions import ENVIRONMENT, PRELOAD
from waiting import code_setting_timers, scaled, wait_until

WEIGHTS = ("__import__('hashlib').sha256(b''.join(p.detach().float().numpy().tobytes() "
           "for p in model.state_dict().values())).hexdigest(), "
           "torch.rand(1).item(), torch.is_grad_enabled(), seen")
PLAIN = """
import torch
from torch import nn
from torch.utils.data import DataLoader
from tqdm.auto import tqdm
torch.manual_seed(0)
class Augmented(torch.utils.data.Dataset):
    def __init__(self): self.x = torch.randn(24, 4)
    def __len__(self): return len(self.x)
    def __getitem__(self, i): return self.x[i] + NOISE * torch.randn(4), self.x[i].sum(0, keepdim=True)
NOISE, seen = 0.1, []
model = nn.Sequential(nn.Linear(4, 8), nn.Dropout(0.2), nn.Linear(8, 1))
optimizer = torch.optim.AdamW(model.parameters())
schedule = torch.optim.lr_scheduler.StepLR(optimizer, 3)
loader = DataLoader(Augmented(), batch_size=4, shuffle=True)
def step(x, y):
    loss = (model(x) - y).pow(2).mean()
    optimizer.zero_grad(); loss.backward(); optimizer.step(); schedule.step()
    seen.append(loss.item())
    save_if(len(seen) == 8); kill_if(len(seen) == 14)
"""
EPOCHS = """
for epoch in tqdm(range(3)):
    for i, (x, y) in enumerate(tqdm(loader, desc=f"{epoch}")):
        step(x, y)
"""
CALLBACK = """
class Cues(TrainerCallback):
    def on_train_begin(self, *args, **_): seen.append("begin")
    def on_epoch_begin(self, *args, **_): seen.append("epoch")
    def on_step_end(self, args, state, control, **_):
        seen.append(state.global_step)
        save_if(state.global_step == SAVE_AT); kill_if(state.global_step == SAVE_AT + 2)
seen, SAVE_AT = [], 6
"""
TRAINER = GPT2 + CALLBACK + """
OPTIONS.update(max_steps=11, warmup_steps=2, logging_steps=4, eval_strategy="epoch", learning_rate=0.01)
"""
TRAIN = """result = trainer.train()
seen += [result.training_loss, [entry.get("loss") for entry in trainer.state.log_history]]"""
# As Unsloth does it.
REWRITE = """
import inspect, textwrap, transformers.trainer as module
if "_fast" not in module.Trainer._inner_training_loop.__name__:
    text = textwrap.dedent(inspect.getsource(module.Trainer._inner_training_loop))
    exec(text.replace("def _inner_training_loop", "def _fast_inner_training_loop"), vars(module))
    module.Trainer._inner_training_loop = module._fast_inner_training_loop
"""
MASKING = """
def collate(batch):
    ids = torch.stack([row["input_ids"] for row in batch])
    return {"input_ids": ids * (torch.rand(ids.shape) > 0.3), "labels": ids}
"""
LIGHTNING = PLAIN + """
import lightning as L
class Net(L.LightningModule):
    def __init__(self, net): super().__init__(); self.net = net
    def training_step(self, batch, index):
        loss = (self.net(batch[0]) - batch[1]).pow(2).mean()
        self.log("loss", loss, on_epoch=True)
        return loss
    def validation_step(self, batch, index): self.log("val", self.net(batch[0]).mean())
    def configure_optimizers(self):
        optimizer = torch.optim.AdamW(self.parameters())
        return [optimizer], [torch.optim.lr_scheduler.StepLR(optimizer, 1)]
    def on_train_batch_end(self, *_):
        seen.append(self.global_step)
        save_if(self.global_step == SAVE_AT); kill_if(self.global_step == SAVE_AT + 2)
    def on_train_epoch_end(self): seen.append(self.trainer.callback_metrics["loss_epoch"].item())
    def on_fit_start(self): seen.append("start")
    def on_fit_end(self): seen.append("end")
model, SAVE_AT = Net(model), 8
"""
FIT = """trainer = L.Trainer(max_epochs=3)
trainer.fit(model, loader, DataLoader(loader.dataset, batch_size=12))
seen += [trainer.state.finished, trainer.validate(model, loader, verbose=False)]"""
WORKERS = "loader = DataLoader(loader.dataset, batch_size=4, shuffle=True, num_workers=2{})\n"

QUICK = {
    "plain_loop": (PLAIN, EPOCHS),
    "named_bar_and_modes": (PLAIN, "for epoch in range(3):\n    bar = tqdm(loader)\n    for x, y in bar:\n"
                                   "        bar.set_description('x')\n        step(x, y)\n"
                                   "    with torch.no_grad():\n        for x, y in loader: seen += []"),
    "trainer": (TRAINER + MASKING + "trainer = make(model, [Cues()]); trainer.data_collator = collate", TRAIN),
    "loop_in_the_forward_pass": (PLAIN, """for epoch in range(4):
    x = torch.ones(4)
    for layer in model:
        x = layer(x)
        save_if(epoch == 1); kill_if(epoch == 3)
    x.backward(); optimizer.step()
    validation = model(torch.ones(4))
seen.append(validation.item())"""),
    "lightning": (LIGHTNING, FIT),
    "loss_of_many_terms": (PLAIN, """for step in range(6):
    with torch.autocast("cpu"):
        out = model(torch.ones(40, 4))
        loss = torch.stack([row.abs().mean() for row in out]).sum()
    loss.backward(); optimizer.step()
    save_if(step == 2); kill_if(step == 4)
seen.append(loss.item())"""),
}
PLACES = {"plain_loop": "epoch 1, step 1", "named_bar_and_modes": "epoch 1, step 2",
          "trainer": "epoch 2, step 6", "lightning": "epoch 1, step 8", "lightning_tqdm": "epoch 1, step 8",
          "loop_in_the_forward_pass": "the end of epoch 1", "loss_of_many_terms": "the end of step 2"}
INFERENCE = ("with torch.{}:\n    for x, y in loader:\n"
             "        seen.append((model(x).requires_grad, model(x).dtype))\n"
             "        save_if(len(seen) == 2); kill_if(len(seen) == 4)\n"
             "seen.append(model(torch.ones(4)).dtype)")
EXTENDED = {
    "workers": (PLAIN + WORKERS.format(""), EPOCHS),
    "persistent_workers": (PLAIN + WORKERS.format(", persistent_workers=True"), EPOCHS),
    "persistent_workers_between_passes": (PLAIN + WORKERS.format(", persistent_workers=True"),
                                          "for epoch in range(8):\n    batches = list(zip('ab', loader))\n"
                                          "    for _, batch in batches: step(*batch)"),
    "lightning_persistent_workers": (LIGHTNING + WORKERS.format(", persistent_workers=True"), FIT),
    "own_generator": (PLAIN + WORKERS.format(", generator=torch.Generator().manual_seed(3)"), EPOCHS),
    "epoch_function": (PLAIN + "def train():\n    for x, y in loader: step(x, y)",
                       "for epoch in range(3):\n    train()"),
    "next_batch_of_chained_loaders": (PLAIN + "from itertools import chain",
                                      "batches = chain(loader, loader, loader)\n"
                                      "for _ in range(18):\n    step(*next(batches))"),
    "no_grad": (PLAIN, INFERENCE.format("no_grad()")),
    "inference_mode": (PLAIN, INFERENCE.format("inference_mode()")),
    "autocast": (PLAIN, INFERENCE.format("autocast('cpu')")),
    "accelerate": (PLAIN + "from accelerate import Accelerator\n"
                   "model, optimizer, loader = Accelerator().prepare(model, optimizer, loader)", EPOCHS),
    "accelerate_at_the_last_batch": (PLAIN.replace("== 8", "== 12") + "from accelerate import Accelerator\n"
                                     "loader = Accelerator().prepare(loader)",
                                     "for epoch in range(3):\n    batches = iter(loader)\n"
                                     "    for _ in range(6): step(*next(batches))"),
    "data_frame_rows": (PLAIN + "import pandas as pd; table = pd.DataFrame({'n': range(18)})",
                        "for i, row in tqdm(table.iterrows(), total=len(table)):\n"
                        "    step(torch.ones(1, 4) * int(row.n), 0)"),
    "trainer_at_an_epoch_boundary": (TRAINER + MASKING + "SAVE_AT = 4\n"
                                     "trainer = make(model, [Cues()]); trainer.data_collator = collate", TRAIN),
    "trainer_bf16_timed": (TRAINER, "%%time\ntrainer = make(model, [Cues()], bf16=True, eval_on_start=True)\n"
                           + TRAIN),
    "trainer_rewritten_by_exec": (TRAINER + REWRITE + "trainer = make(model, [Cues()])",
                                  TRAIN + "\nseen.append(trainer._inner_training_loop.__name__)"),
    "trainer_in_a_function": (TRAINER + "def train():\n    return make(model, [Cues()], "
                              "train_sampling_strategy='group_by_length').train()",
                              "seen.append(train().training_loss)"),
    "trainer_in_a_loop": (TRAINER + "SAVE_AT = -9", "for SAVE_AT in (-9, 6, -9):\n"
                          "    make(model, [Cues()], neftune_noise_alpha=5, dataloader_num_workers=1).train()"),
    "trl_with_lora": (TRAINER + TOKENIZER + """
import datasets, peft, trl
trainer = trl.SFTTrainer(model, trl.SFTConfig("out", **OPTIONS | dict(eval_strategy="no")), callbacks=[Cues()],
                         processing_class=tokenizer, peft_config=peft.LoraConfig(r=2, lora_dropout=0.1),
                         train_dataset=datasets.Dataset.from_dict({"text": [f"a b {c} d" for c in "abcdefgh"]}))
""", TRAIN),
    "lightning_first_epoch_with_workers": (LIGHTNING + "SAVE_AT = 2\n" + WORKERS.format(""), FIT),
    "lightning_tqdm": (LIGHTNING, FIT.replace("=3)", "=3, callbacks=[L.pytorch.callbacks.TQDMProgressBar()])")),
    "lightning_preparation": (LIGHTNING + "def prepare(self):\n    for i in range(5): save_if(i == 1); "
                              "kill_if(i == 3)\nNet.prepare_data = prepare", FIT),
    "lightning_bar_that_cannot_restart": (
        LIGHTNING + "class Bar(L.pytorch.callbacks.TQDMProgressBar):\n    def on_train_start(self, *args):\n"
        "        assert not seen[1:]; super().on_train_start(*args)",
        "seen.clear(); L.Trainer(max_epochs=3, callbacks=[Bar()]).fit(model, loader)"),
    "lightning_last_batch": (LIGHTNING + "SAVE_AT = 12", FIT),
    "distilgpt2": (TRAINER + """
from transformers import AutoModelForCausalLM, AutoTokenizer, DataCollatorForLanguageModeling
model = AutoModelForCausalLM.from_pretrained("distilbert/distilgpt2")
tokenizer = AutoTokenizer.from_pretrained("distilbert/distilgpt2", pad_token="<|endoftext|>")
rows = [tokenizer(f"{n} times {n} is {n * n}.") for n in range(8)]
OPTIONS["learning_rate"] = 5e-5
trainer = make(model, [Cues()]); trainer.data_collator = DataCollatorForLanguageModeling(tokenizer, mlm=False)
""", TRAIN),
}


@pytest.fixture(scope="module")
def daemon():
    environment = {**ENVIRONMENT, "HF_HUB_OFFLINE": None}  # only "distilgpt2" uses the hub
    python = os.environ.get("REITOS_TORCH_PYTHON", REPO / "build/venv-ml/bin/python")
    started = start_daemon(environment, python=python, preload=PRELOAD)
    yield started
    started.close()


@pytest.fixture
def nb(daemon, request):
    notebook = LongCellNotebook(daemon, re.sub(r"\W", "-", request.node.name))
    yield notebook
    notebook.close()


@pytest.mark.parametrize("name", [*QUICK, *(pytest.param(n, marks=pytest.mark.extended) for n in EXTENDED)])
def test_weights_are_those_of_an_undisturbed_run(nb, name):
    setup, cell = (QUICK | EXTENDED)[name]
    expected = nb.undisturbed(setup, cell, WEIGHTS)
    nb.run(setup, timeout=scaled(300))
    nb.run_until_killed(cell)
    if name in ("plain_loop", "trainer", "lightning"):
        assert re.match(r"epoch=\d+ (i|\w*step)=-?\d+", nb.autosaves()[0]["autosave"]["counters"])
    continued = nb.run("%reitos continue", timeout=scaled(300))
    assert "Continuing " in nb.shown(continued), continued.text
    if name in PLACES:
        notice, result = [shown["content"]["data"]["text/plain"] for shown in continued.of("display_data")
                          if "reitos" in shown["content"]["metadata"]]
        assert result.startswith(("Verified", "Not verified: no step"))
        assert re.fullmatch(rf"Continuing at {PLACES[name]} \([\d :-]+\)\.", notice)
    assert "no longer produce" not in continued.text
    assert nb.value(WEIGHTS) == expected
    assert "widgets" not in nb.text("import gc; gc.collect()\n%reitos status")  # finished progress bars


@pytest.mark.extended
@pytest.mark.parametrize("reruns_trainer", [False, True], ids=["arguments", "arguments_and_trainer"])
def test_new_training_arguments_do_not_reset_the_running_trainer(nb, reruns_trainer):
    """Their constructor clears the attributes that all of Accelerate's state objects share."""
    setup = TRAINER + """
from autosave_cues import first_time
class Stops(TrainerCallback):
    def on_step_end(self, args, state, control, **_):
        save_if(state.global_step == 3)
        if state.global_step in (4, 5) and first_time(state.global_step): raise KeyboardInterrupt
        kill_if(state.global_step == 6); save_if(state.global_step == 7, "next")
        kill_if(state.global_step == 9, "last")
"""
    cells = ["args = TrainingArguments('out', **OPTIONS)",
             "trainer = Trainer(model, args, train_dataset=rows, eval_dataset=rows, callbacks=[Stops()])"]
    expected = nb.undisturbed("\n".join([setup, *cells]), TRAIN, WEIGHTS)
    for cell in (setup, *cells):
        nb.run(cell, timeout=scaled(300))
    nb.run(TRAIN, "error")
    for cell in cells[:1 + reruns_trainer]:
        nb.run(cell)
    stopped = nb.run("%reitos continue", "error", timeout=scaled(300))
    assert stopped.reply["ename"] == "KeyboardInterrupt", stopped.text + stopped.reply["evalue"]
    nb.run_until_killed("%reitos continue")
    for cell in cells[:1 + reruns_trainer]:
        nb.run(cell, timeout=scaled(300))
    nb.run_until_killed("%reitos continue")
    nb.run("%reitos continue", timeout=scaled(300))
    assert nb.value(WEIGHTS) == expected


@pytest.mark.extended
def test_lightning_keeps_its_time_limit_and_its_checkpoints_return(nb):
    nb.run(LIGHTNING + "from autosave_cues import ago, fail_if as kill_if\nago()", timeout=scaled(300))
    nb.run("saver = L.pytorch.callbacks.ModelCheckpoint('out', every_n_train_steps=1, save_last=True)\n"
           "trainer = L.Trainer(max_epochs=2, max_time={'hours': 1}, callbacks=[saver])\n"
           "trainer.fit(model, loader)", "error")
    notice = nb.shown(nb.run("%reitos continue"))
    assert "clock" not in notice and "Files returned to the savepoint" in notice
    nb.run("[timer] = [each for each in trainer.callbacks if isinstance(each, L.pytorch.callbacks.Timer)]")
    # Only the savepoint was backdated, by three hours, so those are now added to the remainder.
    assert nb.value("round(timer.time_remaining() / 3600)") == "4"


CHECKPOINTS = {
    "torch": "torch.save(torch.tensor(i), f'w/{i}.pt'); torch.save(torch.tensor(i), Path('w/last.pt'))",
    "large": "torch.save([i, torch.zeros(17 << 20)], 'w/last.pt')",
    "safetensors": "save_file({'i': torch.tensor(i)}, f'w/{i}'); save_file({'i': torch.tensor(i)}, 'w/last')",
    "large_safetensors": "save_file({'i': torch.full([9 << 20], i)}, filename='w/last')",
    "xgboost": "import xgboost; xgboost.XGBRegressor(n_estimators=1).fit([[0]], [i]).save_model('w/last.json')",
    "lightgbm": "import lightgbm; lightgbm.LGBMRegressor().fit([[0], [1]], [i, i])"
                ".booster_.save_model('w/last')",
}


@pytest.mark.parametrize("name", [*list(CHECKPOINTS)[:3], *(pytest.param(name, marks=pytest.mark.extended)
                                                            for name in list(CHECKPOINTS)[3:])])
def test_checkpoints_return_to_the_savepoint_with_the_log(nb, name):
    nb.run("import os, torch, zlib\nfrom pathlib import Path\nfrom safetensors.torch import save_file\n"
           "from autosave_cues import fail_if\nos.mkdir('w'); seen = []\ndef files():\n"
           "    return {p.name: (zlib.crc32(p.read_bytes()), p.stat().st_mode) for p in Path('w').iterdir()\n"
           "            if 'after-savepoint' not in p.name}")
    nb.run(f"for i in range(3):\n    if i == 1: print('before:', files() == seen[0])\n    {CHECKPOINTS[name]}\n"
           "    with open('w/log', 'a') as log: print(i, file=log)\n"
           "    if i == 0: [p.chmod(0o640) for p in Path('w').iterdir()]; seen.append(files())\n"
           "    save_if(i == 0); fail_if(i == 1)", "error")
    continued = nb.run("%reitos continue")
    assert "Files returned to the savepoint" in nb.shown(continued) and "before: True" in continued.text
    assert (nb.folder / "w/log").read_text().split() == ["0", "1", "2"]
    assert list(nb.folder.glob(".after-savepoint/**/last*"))
    if name == "large":
        assert (nb.folder / "w/last.pt").stat().st_mode & 0o777 == 0o640


@pytest.mark.extended
def test_checkpoints_of_trainer_return_and_its_runtime_excludes_the_downtime(nb):
    nb.run(TRAINER + "from autosave_cues import ago, fail_if as kill_if\nago()\n"
           "OPTIONS.update(save_strategy='steps', save_steps=1, save_total_limit=2, max_steps=9)\n"
           "trainer = make(model, [Cues()])", timeout=scaled(300))
    nb.run(TRAIN, "error")
    notice = nb.shown(nb.run("%reitos continue"))
    assert "Files returned to the savepoint" in notice and "clock" not in notice
    assert sorted(path.name for path in (nb.folder / "out").glob("check*")) == ["checkpoint-8", "checkpoint-9"]
    assert nb.value("round(result.metrics['train_runtime'] / 3600)") == "-1"  # only the savepoint was backdated


def test_inspecting_leaves_the_run_exact_and_a_new_rate_needs_consent(nb):
    setup = PLAIN + """rate = 0.001
optimizer = torch.optim.AdamW(model.parameters(), lr=rate)
schedule = torch.optim.lr_scheduler.StepLR(optimizer, 99)
dropout, noise = model[1], torch.Generator()"""
    lower = "for group in optimizer.param_groups: group['lr'] = 0.0005"
    same = nb.undisturbed(setup, EPOCHS, WEIGHTS)
    lowered = nb.undisturbed(setup, f"{EPOCHS}        if len(seen) == 8:\n            {lower}", WEIGHTS)
    nb.run(setup)
    nb.run_until_killed(EPOCHS)
    savepoint = nb.autosaves()[0]["version"]
    nb.run("model.eval(); x = torch.randn(3, 4, generator=noise); model(x).sum().backward(); torch.rand(9)\n"
           "torch.set_grad_enabled(False); torch.set_printoptions(precision=2)\n"
           "first, state = model[0].weight, model.state_dict()")
    nb.run("%reitos continue")
    assert nb.value(WEIGHTS) == same
    assert nb.value("first is model[0].weight, torch.ones(1) / 3") == "(True, tensor([0.33]))"
    assert nb.value("torch.equal(state['0.weight'], first)") == "True"

    nb.run(lower)
    assert any(name.startswith("optimizer") for name in nb.doubts(savepoint))
    nb.run(f"%reitos continue {savepoint} --apply")
    assert nb.value(WEIGHTS) == lowered


def test_a_function_sets_a_rate_that_the_scheduler_changes_too(nb):
    nb.run("import torch\noptimizer = torch.optim.SGD([torch.zeros(1, requires_grad=True)], lr=1.0)\n"
           "schedule, rates = torch.optim.lr_scheduler.ExponentialLR(optimizer, 2), []")
    nb.run("for i in range(4):\n    rates.append(optimizer.param_groups[0]['lr']); assert rates[-1] < 8\n"
           "    optimizer.step(); schedule.step(); save_if(i == 1)", "error")
    nb.run("def latest(of): of.param_groups[0]['lr'] = 0.25\nlatest(optimizer)")
    nb.run("%reitos continue --apply")
    assert nb.value("rates") == "[1.0, 2.0, 0.25, 0.5]"


def test_sample_that_is_repaired_in_place_reaches_the_loader(nb):
    nb.run("import torch\nrows, seen = torch.ones(2, 8).T, []\nrows[6, 1] = torch.nan\n"
           "loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(rows))")
    nb.run("for [row] in loader:\n    seen.append(int(row.sum())); save_if(len(seen) == 3)", "error")
    nb.run("rows[6, 1] = 4")
    nb.run("%reitos continue")
    assert nb.value("seen") == "[2, 2, 2, 2, 2, 2, 5, 2]"


@pytest.mark.parametrize(("name", "stop"), [
    ("lightning", "pause"),
    *(pytest.param(name, "interrupt", marks=pytest.mark.extended)
      for name in ("lightning", "trainer", "persistent_workers")),
    *(pytest.param(name, "pause", marks=pytest.mark.extended) for name in ("trainer", "persistent_workers"))])
def test_stopped_training_continues_in_its_process_with_the_same_weights(nb, name, stop):
    setup, cell = (QUICK | EXTENDED)[name]
    setup = setup.replace("kill_if", "hold_if")
    expected = nb.undisturbed(setup, cell, WEIGHTS)
    nb.run(setup, timeout=scaled(300))
    nb.run(code_setting_timers(interrupt_wait_s=scaled(300)))
    request = nb.run_until_held(cell)
    if stop == "pause":
        stopped = pause(nb, request)
    else:
        nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt")
        stopped = nb.collect(request)
    assert "Run `%reitos continue`" in nb.shown(stopped)
    if stop == "interrupt":
        wait_until(lambda: len(nb.timeline()) == 2, "the savepoint of the interrupt", details=nb.timeline)
    nb.run("%reitos continue", timeout=scaled(300))
    assert nb.value(WEIGHTS) == expected


def test_training_below_native_code_is_saved_at_an_optimizer_step(nb):
    nb.only_restore()
    nb.run(PLAIN + "def train(_):\n    for epoch in range(3):\n        for x, y in loader: step(x, y)")
    nb.run_until_killed("with torch.autocast('cpu'):\n    list(map(train, [0]))")
    assert "because train() was called by native code" in nb.run("%reitos continue", "error").text
    assert nb.value("int(optimizer.state[model[0].weight]['step'])") == "9"
    assert nb.value("model(torch.ones(4)).dtype") == "torch.float32"
    nb.run("from torch.optim.optimizer import _global_optimizer_post_hooks as hooks")
    assert nb.value("len(hooks)") == "0"


def test_checkout_of_a_savepoint_leaves_the_cell_and_its_modes(nb):
    nb.run(PLAIN)
    nb.run_until_killed("with torch.no_grad(), torch.autocast('cpu'):\n"
                        "    for i in range(9):\n        save_if(i == 1, 'a'); kill_if(i == 5)")
    nb.run(f"%reitos checkout {nb.autosaves()[0]['version']}")
    observed = "i, torch.is_grad_enabled(), model(torch.ones(4)).dtype, '__reitos_running_cell__' in dir()"
    assert nb.value(observed) == "(1, True, torch.float32, False)"
    nb.calm()
    nb.kill(nb.pid())
    assert nb.value(observed) == "(1, True, torch.float32, False)"


def test_program_reads_the_private_fields_of_restored_iterators(nb):
    nb.run(PLAIN + "loader = DataLoader(loader.dataset, batch_size=4, num_workers=1)\n"
           "names = [name for name in vars(iter(loader)) if 'reitos' not in name]")
    nb.run_until_killed("finished = iter(loader)\nfor x, y in finished: step(x, y)\n"
                        "running, idle = iter(loader), iter(loader)\nfor x, y in running: step(x, y)\n"
                        "for x, y in loader: step(x, y)\n"
                        "counts = finished._num_yielded, running._num_yielded, idle._num_yielded, [*finished]\n"
                        "lacking = [name for name in names if not hasattr(idle, name)]")
    nb.run("%reitos continue")
    assert nb.value("counts, lacking, running._dataset is loader.dataset") == "((6, 6, 0, []), [], True)"


def test_other_batches_do_not_stop_a_training(nb):
    nb.run(PLAIN + WORKERS.format(", worker_init_fn=lambda _: torch.seed()"))
    nb.run_until_killed(EPOCHS)
    nb.run("%reitos continue")
    assert nb.value("len(seen)") == "18"


def test_workers_that_produce_other_batches_stop_the_cell(nb):
    scoring = PLAIN.replace("optimizer.zero_grad(); loss.backward(); optimizer.step(); schedule.step()", "")
    nb.run(scoring + WORKERS.format(", worker_init_fn=lambda _: torch.seed()"))
    nb.run_until_killed(EPOCHS.replace("step(x, y)", "loss = model(x).sum().item(); step(x, y)"))
    stopped = nb.run("%reitos continue", "error")
    assert "no longer produce the same batch 1" in stopped.text and nb.value("len(seen)") == "8"
    assert "continue again with --apply" in stopped.of("error")[0]["content"]["evalue"]
    assert "no longer produce" in nb.text("%reitos continue --apply") and nb.value("len(seen)") == "18"


def test_progress_widgets_are_shown_again(nb):
    nb.run(PLAIN)
    nb.run_until_killed(EPOCHS)
    continued = nb.run("%reitos continue")
    views = [m["content"]["data"].get("application/vnd.jupyter.widget-view+json")
             for m in continued.of("display_data")]
    opened = {m["content"]["comm_id"] for m in continued.of("comm_open")}
    assert [view["model_id"] in opened for view in views if view] == [True] * 3
    outer, inner = (m["content"] for m in continued.of("update_display_data"))  # the bars that were running
    assert outer["transient"]["display_id"] == next(filter(None, views))["model_id"]
    assert list(outer["data"]) == ["text/plain"] and "100%|██████████| 3/3" in outer["data"]["text/plain"]
    assert "100%|██████████| 6/6" in inner["data"]["text/plain"]


def test_order_that_cannot_be_reproduced_is_saved(nb):
    nb.run(PLAIN + "import os\nclass Unseeded(list):\n    def __iter__(self):\n"
           "        return iter(sorted(range(24), key=lambda _: os.urandom(8)))\n"
           "loader = DataLoader(loader.dataset, batch_size=4, sampler=Unseeded(range(24)))")
    nb.run_until_killed("rows = []" + EPOCHS + "        rows += y.flatten().tolist()")
    nb.run("%reitos continue")
    assert nb.value("len(seen), {rows.count(row) for row in rows}") == "(18, {3})"


OPERATORS = """
import torch
@torch.library.custom_op("mine::scale", mutates_args=())
def scale(x: torch.Tensor, by: float) -> torch.Tensor:
    return x * by
scale.register_fake(lambda x, by: torch.empty_like(x))
scale.register_autograd(lambda ctx, grad: (3 * grad, None))  # not the true gradient, so a lost one shows
scale.register_kernel("cpu")(lambda x, by: x * by + 1)

torch.library.define("mine::shift", "(Tensor x) -> Tensor")
torch.library.impl("mine::shift", "default", lambda x: x + 2)
torch.library.register_autograd("mine::shift", lambda ctx, grad: 5 * grad)
strict = {"allow_override": False} if "allow_override" in torch.library.register_fake.__kwdefaults__ else {}
torch.library.register_fake("mine::shift", lambda x: torch.empty_like(x), **strict)
torch.library.register_vmap("mine::shift", lambda info, dims, x: (x + 7, dims[0]))
from torch.testing._internal.two_tensor import TwoTensor
torch.library.register_torch_dispatch("mine::shift", TwoTensor, lambda *_: torch.tensor(11))

library = torch.library.Library("other", "DEF")
library.define("half(Tensor x) -> Tensor")
library.impl("half", lambda x: x / 2)
override = torch.library.Library("aten", "IMPL")
override.impl("erfinv", lambda x: x + 100, "CPU")

class Round(torch.autograd.Function):
    @staticmethod
    def forward(ctx, x): return x.round()
    @staticmethod
    def backward(ctx, grad): return grad / 4

steps = [scale, torch.ops.mine.shift.default, torch.ops.other.half, Round.apply, torch.ops.aten.neg]
weight = torch.ones(2, requires_grad=True)
"""
USES_OPERATORS = """
for i in range(5):
    x = steps[0](weight, 2.0)
    for step in steps[1:]:
        x = step(x)
    x.sum().backward()
    weight.data += weight.grad + x.detach()
    save_if(i == 1); kill_if(i == 3)
"""
AFTER_OPERATORS = ("weight.tolist(), torch.ops.mine.scale(torch.ones(1, device='meta'), 1.0), "
                   "scale is steps[0], torch.ops.mine.shift(TwoTensor(torch.ones(1), torch.ones(1))), "
                   "torch.vmap(torch.ops.mine.shift)(torch.ones(1, 1)), torch.zeros(1).erfinv(), "
                   "torch.ops.mine.shift(torch.ones(1, device='meta'))")


def test_custom_operators_return(nb):
    expected = nb.undisturbed(OPERATORS, USES_OPERATORS, AFTER_OPERATORS)
    nb.run("weight = torch.ones(2, requires_grad=True)")
    nb.run_until_killed(USES_OPERATORS)
    shown = nb.shown(nb.run("%reitos continue"))
    assert "not" not in shown.lower().split(), shown
    assert nb.value(AFTER_OPERATORS) == expected
    nb.run_until_killed("kill_if(True, 'again')")
    assert nb.value(AFTER_OPERATORS) == expected
    nb.run("del override")
    assert nb.value("torch.zeros(1).erfinv()") == "tensor([0.])"


def test_a_rate_that_the_scheduler_would_overwrite_stops_the_run(nb):
    nb.run("""import torch
size, seen = 8, []
def train():
    optimizer = torch.optim.SGD([torch.zeros(1, requires_grad=True)], lr=0.5)
    schedule = torch.optim.lr_scheduler.LambdaLR(optimizer, lambda epoch: 1)
    loader = torch.utils.data.DataLoader(range(8), batch_size=size)
    for i in range(6):
        optimizer.step(); schedule.step()
        seen.append((optimizer.param_groups[0]["lr"], len(loader)))
        save_if(i == 1); assert i < 5""")
    nb.run("train()", "error")
    version = nb.autosaves()[0]["version"]
    nb.run(f"%reitos open {version}")
    nb.run("train_locals.optimizer.param_groups[0]['lr'] = 0.1")
    assert list(nb.doubts().values()) == ["scheduler-overwrites-rate"]

    nb.run("train_locals.schedule.base_lrs = [0.1]\n"
           "train_locals.loader = torch.utils.data.DataLoader(range(8), batch_size=4)")
    plan = json.loads(nb.text("%reitos continue --dry-run --json").splitlines()[-1])
    assert plan["changes"]
    assert "scheduler-overwrites-rate" not in [line["note"].get("code") for line in plan["changes"]]
    assert nb.run("%reitos continue", "error").reply["ename"] == "AssertionError"
    assert nb.value("seen[-1]") == "(0.1, 2)"


@pytest.mark.extended
def test_a_halved_batch_reaches_the_loaders_of_a_usual_notebook(nb):
    cells = ["import torch\nfrom torch.utils import data\nconfig = {'batch': 8, 'lr': 0.1}",
             "samples = data.TensorDataset(torch.randn(48, 2), torch.arange(48))\n"
             "train, test = data.random_split(samples, [32, 16])\n"
             "loader = data.DataLoader(train, config['batch'], shuffle=True)",
             "test_loader = data.DataLoader(test, config['batch'])",
             "x, y = next(iter(loader))",
             "model, batches = torch.nn.Linear(2, 1), []\n"
             "optimizer = torch.optim.Adam(model.parameters(), config['lr'])",
             """def run_epoch(loader):
    for x, y in loader:
        assert len(batches) < 6 or len(x) < 8
        optimizer.zero_grad(); model(x).sum().backward(); optimizer.step()
        batches.append(y.tolist()); save_if(len(batches) == 5)"""]
    for cell in cells:
        nb.run(cell)
    nb.run("for epoch in range(3):\n    run_epoch(loader)", "error")
    for cell in cells:
        nb.run(cell.replace("'batch': 8", "'batch': 4"))
    nb.run("%reitos continue --apply")
    assert nb.value("list(map(len, batches)), test_loader.batch_size") == str(([8] * 5 + [4] * 14, 4))
    assert nb.value("sorted(sum(batches, [])) == sorted(train.indices * 3)") == "True"
    assert nb.value("int(optimizer.state[model.weight]['step']), set(train.indices) & set(test.indices)") == (
        "(19, set())")
