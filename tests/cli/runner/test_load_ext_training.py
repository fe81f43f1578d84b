"""Notebooks under `%load_ext reitos` outlive their machines, through a bucket."""

import os
from contextlib import closing

import pytest
from cli import REPO
from plain_kernel import LOAD, Machine

from waiting import scaled

pytestmark = [pytest.mark.extended, pytest.mark.timeout(900)]

CELLS = ["""import hashlib, os, peft, torch, transformers
transformers.set_seed(0)
config = transformers.GPT2Config(vocab_size=50, n_positions=16, n_embd=16, n_layer=1, n_head=2)
lora = peft.LoraConfig(r=2, lora_dropout=0.1, task_type="CAUSAL_LM", fan_in_fan_out=True)
model = peft.get_peft_model(transformers.GPT2LMHeadModel(config), lora)
rows = [{"input_ids": ids, "labels": ids} for ids in torch.randint(50, (20, 8))]
""", """class Cues(transformers.TrainerCallback):
    def on_step_end(self, args, state, control, **rest):
        with open("steps.log", "a") as log:
            log.write(f"{state.global_step} ")
        if "REITOS_TEST_DOOMED" in os.environ and state.global_step in (6, 9):
            import autosave_cues
            autosave_cues.save_now() if state.global_step == 6 else autosave_cues.kill_now()

arguments = transformers.TrainingArguments("out", max_steps=14, per_device_train_batch_size=4, save_steps=4,
                                           learning_rate=0.01, use_cpu=True, report_to=[], disable_tqdm=True)
trainer = transformers.Trainer(model, arguments, train_dataset=rows, callbacks=[Cues()])
"""]
TRAIN = "result = trainer.train()"
OUTCOME = """weights = b"".join(tensor.numpy().tobytes() for tensor in model.state_dict().values())
print(hashlib.sha256(weights).hexdigest(), result.training_loss, sorted(os.listdir("out")))
print(open("steps.log").read())"""


def test_lora_continues_on_a_new_machine(bucket, tmp_path_factory):
    python = os.environ.get("REITOS_TORCH_PYTHON", REPO / "build/venv-ml/bin/python")
    first = f"%env REITOS_NOTEBOOK=lora\n%env REITOS_MIRROR={bucket.url}\n{LOAD}"
    with closing(Machine(tmp_path_factory.mktemp("m"), python)) as machine:
        machine.env.update(bucket.env(), OMP_NUM_THREADS="1", HF_HUB_OFFLINE="1")
        plain = machine.start(notebook=None)
        for cell in *CELLS, TRAIN:
            plain.run(cell)
        expected = plain.run(OUTCOME)
        machine.replace()

        kernel = machine.start(notebook=None, REITOS_TEST_DOOMED="1")
        for cell in first, *CELLS:
            kernel.run(cell)
        kernel.die_in(TRAIN, scaled(300))
        machine.replace()

        kernel = machine.start(notebook=None)
        assert "`%reitos continue` continues cell [4]" in kernel.run(first)
        assert "Continuing" in kernel.run("%reitos continue")
        assert kernel.run(OUTCOME) == expected


def test_wrong_keys_hide_nothing(bucket, tmp_path_factory):
    with closing(Machine(tmp_path_factory.mktemp("m"))) as machine:
        machine.env.update(bucket.env(), REITOS_MIRROR=bucket.url, REITOS_NOTEBOOK="named")
        kernel = machine.start(notebook=None)
        kernel.save(f"{LOAD}\nx = 1")
        machine.replace()

        kernel = machine.start(notebook=None, AWS_SECRET_ACCESS_KEY="a-wrong-secret")
        assert "cannot be read" in kernel.run(LOAD, "error")
        kernel.run(f"%env AWS_SECRET_ACCESS_KEY={bucket.env()['AWS_SECRET_ACCESS_KEY']}")
        assert "has saved state" in kernel.run(LOAD)
        assert kernel.run("%reitos resume\nprint(x)").endswith("\n1")
