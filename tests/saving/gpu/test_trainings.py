"""A training on a GPU is killed, continues, is verified, and ends with plain Python's weights.

The GPU is a test double whose operators run PyTorch's CPU kernels.
"""

import contextlib
import signal

import hub_layers
import pytest
import run_status
from cli import Cli
from cuda_double import ML_PYTHON
from doctor_command import attach_gpus
from long_cells import install_cues
from ml_sessions import ENVIRONMENT
from plain_gpu import NO_CUES, WEIGHTS, plain_lines
from waiting import scaled

# The first scale overflows float16. The scaler therefore skips steps, and later keeps raising its scale.
SCALED_LOOP = """
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset
torch.manual_seed(0)
model = nn.Sequential(nn.Conv2d(1, 4, 3), nn.BatchNorm2d(4), nn.ReLU(), nn.Flatten(), nn.Dropout(0.2),
                      nn.Linear(16, 3)).cuda()
optimizer = torch.optim.AdamW(model.parameters(), 0.01)
scaler = torch.amp.GradScaler(init_scale=2.0 ** 20, growth_interval=3)
loader = DataLoader(TensorDataset(torch.randn(32, 1, 4, 4), torch.randint(3, (32,))), 4, shuffle=True,
                    num_workers=2, pin_memory=True)
initial, scales = weights(model), []
for epoch in range(3):
    for x, y in loader:
        assert x.is_pinned()
        optimizer.zero_grad()
        with torch.autocast("cuda", torch.float16):
            logits = model(x.cuda(non_blocking=True))
            loss = nn.functional.cross_entropy(logits, y.cuda(non_blocking=True))
        scaler.scale(loss).backward()
        scaler.step(optimizer)
        scaler.update()
        scales.append(scaler.get_scale())
        save_if(len(scales) == 11)
        kill_if(len(scales) == 18)
assert logits.dtype == torch.float16 and weights(model) != initial
assert {after / before for before, after in zip(scales[10:], scales[11:])} == {0.5, 1, 2}, scales
print(weights(model), scales)
"""
TRAINER = """
import torch, transformers as T
T.set_seed(0)
config = T.LlamaConfig(vocab_size=32, hidden_size=16, intermediate_size=32, num_hidden_layers=1,
                       num_attention_heads=2, attention_dropout=0.1)
model = T.LlamaForCausalLM(config).cuda()
rows = [{"input_ids": row, "labels": row} for row in torch.randint(1, 32, (16, 6))]
class Cues(T.TrainerCallback):
    def on_step_end(self, args, state, control, **named):
        save_if(state.global_step == 3)
        kill_if(state.global_step == 7)
def check_type(layer, inputs, output):
    assert output.dtype == torch.bfloat16
model.lm_head.register_forward_hook(check_type)
arguments = T.TrainingArguments("out", bf16=True, max_steps=10, per_device_train_batch_size=2,
                                gradient_accumulation_steps=2, learning_rate=0.01, logging_steps=1)
trainer = T.Trainer(model, arguments, train_dataset=rows, callbacks=[Cues()])
initial = weights(model)
trainer.train()
assert weights(model) != initial
print(weights(model), [entry["loss"] for entry in trainer.state.log_history[:-1]])
"""
RUN = "run", "train.py", "--resume"


@pytest.mark.timeout(1500)
@pytest.mark.parametrize("training", [
    pytest.param(SCALED_LOOP, id="scaler-and-pinned-workers"),
    pytest.param(TRAINER, id="trainer-in-bfloat16", marks=pytest.mark.extended)])
def test_a_killed_script_is_verified_and_ends_with_the_weights_of_plain_python(training):
    with contextlib.closing(Cli()) as cli:
        cuda = attach_gpus(cli, computes=True)
        layers = hub_layers.install(cli.home / "hub")
        cli.env.update(ENVIRONMENT, **layers, PYTHONPATH=install_cues(cli.home),
                       REITOS_STATE_AUTOSAVE="1000000", REITOS_PYTHON=str(ML_PYTHON))
        (cli.work / "train.py").write_text(f"from autosave_cues import kill_if, save_if\n{WEIGHTS}{training}")
        with plain_lines(cuda, NO_CUES + WEIGHTS + training, **layers) as expected:
            cli(*RUN, rc=-signal.SIGKILL, timeout=scaled(400))
            continued = cli(*RUN, timeout=scaled(400))
            assert continued.out.splitlines()[-1] == expected[-1], continued.err
        [status] = run_status.read_all(cli.data)
    assert status["verification"]["code"] == "witness-verified", continued.err
    assert continued.err.count(f"reitos: {status['verification']['text']}\n") == 1, continued.err
