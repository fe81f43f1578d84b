"""Evaluating an interrupted model changes nothing, and a deliberate change is shown and can be applied."""

import os
import re
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from daemon import Daemon
from long_cells import LongCellNotebook, install_cues
from matrix import PYTHON, search_path
from ml_sessions import ENVIRONMENT, PRELOAD
from variations import quick_and_extended
from waiting import code_setting_timers, scaled

# The undisturbed run makes a deliberate change in tick(), where the other one is interrupted.
PRELUDE = """
import hashlib, numpy as np
steps, change = [], ""
def digest(arrays): return hashlib.sha256(b"".join(np.asarray(a).tobytes() for a in arrays)).hexdigest()
def tick():
    steps.append(len(steps))
    hold_if(len(steps) == 6)
    if change and len(steps) == 6:
        __import__("IPython").get_ipython().ex(change)
"""


@dataclass(frozen=True)
class Training:
    setup: str
    build: str  # runs in the training cell, or in one before it
    train: str
    look: str
    weights: str = "digest(model.state_dict().values())"
    overlay: str | None = None


TORCH = """
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset
torch.manual_seed(0)
X = torch.randn(16, 4)
loader = DataLoader(TensorDataset(X, X.sum(1, keepdim=True)), 4, shuffle=True)
class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.body = nn.Sequential(nn.Linear(4, 8), nn.BatchNorm1d(8), nn.Dropout(0.2))
        self.head, self.mask, self.calls = nn.Linear(8, 1), torch.ones(8), 0
        self.register_buffer("scale", torch.ones(1))
    def forward(self, x):
        self.calls += 1
        hidden = self.body(x) * self.mask * self.scale
        self.hidden = hidden.detach()
        return self.head(hidden)
"""
PYTORCH = Training(TORCH, "model = Net()\noptimizer = torch.optim.Adam(model.parameters(), 0.01)", """
for epoch in range(3):
    for x, y in loader:
        optimizer.zero_grad()
        (model(x) - y).square().mean().backward()
        optimizer.step()
        tick()
""", """
print(model(X).mean())
model.eval()
with torch.no_grad():
    score = sum((model(x) - y).abs().sum() for x, y in loader)
    predictions = model(torch.randn(3, 4))
""")
FOLDS = replace(PYTORCH, build="", train=f"for fold in range(2):\n{PYTORCH.build}{PYTORCH.train}".replace(
    "\n", "\n    "))

LIGHTNING = Training(TORCH + """
import lightning as L, torchmetrics
class Task(L.LightningModule):
    def __init__(self):
        super().__init__()
        self.net, self.error, self.scores = Net(), torchmetrics.MeanAbsoluteError(), []
    def training_step(self, batch, index): return (self.net(batch[0]) - batch[1]).square().mean()
    def validation_step(self, batch, index):
        self.error(self.net(batch[0]), batch[1])
        self.log("error", self.error)
    def on_validation_epoch_end(self): self.scores.append(self.current_epoch)
    def test_step(self, batch, index): self.log("test", self.net(batch[0]).mean())
    def predict_step(self, batch, index): return self.net(batch[0])
    def configure_optimizers(self): return torch.optim.Adam(self.parameters(), 0.01)
    def on_train_batch_end(self, *_): tick()
held_out = DataLoader(loader.dataset, 8)
""", """
model = Task()
stopping = L.pytorch.callbacks.EarlyStopping("error", patience=9)
trainer = L.Trainer(max_epochs=3, callbacks=[stopping])
""", "trainer.fit(model, loader, held_out)", """
score = trainer.validate(model, held_out), trainer.test(model, held_out)
predictions = trainer.predict(model, held_out)
""")

TRAINER = Training("""
import torch, transformers as T
T.set_seed(0)
rows = [{"input_ids": ids, "labels": ids} for ids in torch.randint(3, 32, (16, 6))]
class Tick(T.TrainerCallback):
    def on_step_end(self, *args, **_): tick()
""", """
config = T.GPT2Config(vocab_size=32, n_positions=16, n_embd=8, n_layer=1, n_head=2,
                      bos_token_id=1, eos_token_id=2)
model = T.GPT2LMHeadModel(config)
arguments = T.TrainingArguments("out", num_train_epochs=3, per_device_train_batch_size=2, learning_rate=0.01,
                                gradient_accumulation_steps=2, eval_strategy="epoch", save_strategy="epoch",
                                metric_for_best_model="loss", report_to=[], use_cpu=True)
stopping = T.EarlyStoppingCallback(9)
trainer = T.Trainer(model, arguments, train_dataset=rows, eval_dataset=rows[:4], callbacks=[Tick(), stopping])
""", "trainer.train()", """
score, predictions = trainer.evaluate(), trainer.predict(rows[:3])
model.eval()
print(model.generate(rows[0]["input_ids"][None], max_new_tokens=2, do_sample=True))
""")

KERAS = Training("""
import keras
keras.utils.set_random_seed(0)
X = np.random.rand(16, 4).astype("float32")
Y = X.sum(1, keepdims=True)
class Tick(keras.callbacks.Callback):
    def on_train_batch_end(self, batch, logs=None): tick()
""", """
model = keras.Sequential([keras.Input((4,)), keras.layers.Dense(8), keras.layers.BatchNormalization(),
                          keras.layers.Dropout(0.2), keras.layers.Dense(1)])
optimizer = keras.optimizers.Adam(0.01)
model.compile(optimizer, "mse", metrics=["mae"])
""", "model.fit(X, Y, batch_size=4, epochs=3, shuffle=False, callbacks=[Tick()])", """
score, predictions = model.evaluate(X, Y), model.predict(X)
print(model(X[:2], training=False))
model.summary()
""", "digest(model.get_weights())", "tensorflow")

NESTING = "model = keras.Sequential([keras.Input((4,)), model])\n"
TRAININGS = {
    "pytorch": PYTORCH, "folds": FOLDS, "lightning": LIGHTNING, "trainer": TRAINER, "keras": KERAS,
    "rebound": replace(PYTORCH, look=PYTORCH.look.replace("model.eval()", "model = model.eval()")),
    "keras-validating": replace(
        KERAS, train=KERAS.train.replace("epochs=3", "epochs=3, validation_split=0.25")),
    "keras-part": replace(KERAS, build=KERAS.build.replace("optimizer =", NESTING + "optimizer ="),
                          look=KERAS.look + "model.layers[0].predict(X)"),
    "keras-on-torch": replace(KERAS, setup="import os\nos.environ['KERAS_BACKEND'] = 'torch'"
                              + KERAS.setup),
}
PLACES = "training-cell", "earlier-cell"  # where the model is created


@pytest.fixture(scope="module")
def daemon_for():
    daemons = {}

    def find(overlay):
        if overlay not in daemons:
            daemon = Daemon(env={**ENVIRONMENT, "REITOS_STATE_AUTOSAVE": "1000000"}, python=PYTHON,
                            preload="numpy,tensorflow" if overlay else PRELOAD)
            daemon.env["PYTHONPATH"] = os.pathsep.join([install_cues(Path(daemon.home)), *search_path(overlay)])
            daemons[overlay] = daemon.start()
        return daemons[overlay]

    yield find
    for daemon in daemons.values():
        daemon.close()


@pytest.fixture
def interrupt(daemon_for, request):
    """Returns a notebook whose training is interrupted, and the weights of an undisturbed run with `change`."""
    notebooks = []

    def run(name, place, change=""):
        training = TRAININGS[name]
        nb = LongCellNotebook(daemon_for(training.overlay), re.sub(r"\W", "_", request.node.name))
        notebooks.append(nb)
        setup, cell = PRELUDE + training.setup, f"{training.build}\n{training.train}"
        expected = nb.undisturbed(f"{setup}\nchange = {change!r}", cell, training.weights)
        nb.run("%reset -f")
        nb.run(f"from autosave_cues import hold_if\n{setup}", timeout=scaled(300))
        nb.run(code_setting_timers(interrupt_wait_s=scaled(300), interrupt_work_min_s=0))
        if place == "earlier-cell":
            nb.run(training.build)
            cell = training.train
        running = nb.run_until_held(cell)
        nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt")
        assert "Run `%reitos continue`" in nb.shown(nb.collect(running))
        assert nb.value(training.weights) != expected
        return nb, expected

    yield run
    for nb in notebooks:
        nb.close()


LOOKS = [(name, PLACES[0]) for name in TRAININGS]
LOOKS += [(name, PLACES[1]) for name in ("pytorch", "rebound", "lightning", "trainer", "keras")]
QUICK_LOOKS = [("pytorch", PLACES[0]), ("lightning", PLACES[0])]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("case", quick_and_extended(LOOKS, QUICK_LOOKS), ids="-".join)
def test_a_look_changes_nothing(interrupt, case):
    training = TRAININGS[case[0]]
    nb, expected = interrupt(*case)
    nb.run(training.look, timeout=scaled(300))
    shown = nb.shown(nb.run("%reitos continue", timeout=scaled(300)))
    assert nb.value(training.weights) == expected
    [kept] = re.findall(r"Kept from later cells: (.*)\.", shown)
    assert set(kept.split(", ")) == {"score", "predictions"}, shown


SETS_FIELD, REPEATS, LEAVES_OUT = "trained-object-changed", "conflict-repeats-statement", "conflict-left-out"
CHANGES = {
    "pytorch-rate": ("optimizer.param_groups[0]['lr'] = 0.1", SETS_FIELD),
    "pytorch-frozen": ("model.body.requires_grad_(False)", SETS_FIELD),
    "pytorch-loaded": ("model.head.load_state_dict({'weight': torch.ones(1, 8), 'bias': torch.ones(1)})",
                       LEAVES_OUT),
    "pytorch-tensor": ("model.mask[0] = 0", REPEATS),
    "pytorch-buffer": ("model.get_buffer('scale').mul_(2)", LEAVES_OUT),
    "pytorch-statistics": ("model.body[1].running_mean.zero_()", LEAVES_OUT),
    "lightning-rate": ("trainer.optimizers[0].param_groups[0]['lr'] = 0.1", SETS_FIELD),
    "trainer-frozen": ("model.transformer.wpe.requires_grad_(False)", SETS_FIELD),
    "keras-rate": ("model.optimizer.learning_rate = 0.1", LEAVES_OUT),
    "keras-loaded": ("model.layers[-1].set_weights([np.ones((8, 1)), np.ones(1)])", LEAVES_OUT),
}


@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", quick_and_extended(list(CHANGES), ["pytorch-rate", "pytorch-loaded"]))
def test_a_deliberate_change_beside_a_look_is_shown_and_applies(interrupt, name):
    change, code = CHANGES[name]
    framework = name.partition("-")[0]
    training = TRAININGS[framework]
    nb, expected = interrupt(framework, "training-cell", change)
    nb.run(training.look, timeout=scaled(300))
    count = nb.run(change).reply["execution_count"]
    lines = nb.doubts()
    assert code in lines.values(), lines
    nb.run("%reitos continue --apply" + f" --rerun {count}" * (code == LEAVES_OUT), timeout=scaled(300))
    assert nb.value(training.weights) == expected
