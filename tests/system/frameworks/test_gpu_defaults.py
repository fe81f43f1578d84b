"""The libraries continue on the CUDA doubles with their defaults, which differ from those on a CPU.

The doubles run PyTorch's CPU kernels. Each training must be verified, and end as it does in plain Python.
"""

import re
from dataclasses import replace

import hub_layers
import pytest
from cuda_double import CudaDouble
from drivers import ReitosKernel, ReitosServer
from lightning_runs import LIGHTNING
from matrix import PYTHON, Bench
from ml_sessions import ENVIRONMENT
from plain_gpu import NO_CUES, WEIGHTS, describe_gpu, plain_lines
from scenario import CUES, run_all
from trainer_runs import TRAINER

pytestmark = [pytest.mark.extended, pytest.mark.timeout(900)]

MODEL = """import torch, transformers as T
torch.manual_seed(0)
config = T.AutoConfig.for_model({kind!r}, vocab_size=32, hidden_size=16, intermediate_size=32,
                                num_hidden_layers=1, num_attention_heads=2, bos_token_id=0, eos_token_id=0)
T.AutoModelForCausalLM.from_config(config).save_pretrained("tiny")
model = T.AutoModelForCausalLM.from_pretrained("tiny").to("cuda")
rows = [{{"input_ids": row, "labels": row}} for row in torch.randint(1, 32, (8, 6))]
steps = []
def step(number):
    steps.append(number); save_if(number == 2); kill_if(number == 4)
class Cues(T.TrainerCallback):
    def on_step_end(self, args, state, control, **named): step(state.global_step)
OPTIONS = dict(output_dir="out", max_steps=6, per_device_train_batch_size=2)
def layers():
    "Returns the packages from which the layers have their forward()."
    return sorted({{each.forward.__module__.partition(".")[0] for each in model.modules()}})
"""
REPORT = "model.eval(); model.train()\nprint(layers(), weights(model))"
# name -> (the kind of model, the set-up, the training)
TRAININGS = {
    "loop": ("gpt2", "model.train(); optimizer = torch.optim.AdamW(model.parameters())", """
for i, row in enumerate(rows[:6], 1):
    model(row["input_ids"][None].cuda()).logits.sum().backward()
    optimizer.step(); optimizer.zero_grad(); step(i)"""),
    "trainer": ("llama", "trainer = T.Trainer(model, T.TrainingArguments(**OPTIONS), train_dataset=rows,\n"
                         "                    callbacks=[Cues()])", "trainer.train()"),
    "peft": ("gpt2", """import peft
model = peft.get_peft_model(model, peft.LoraConfig(r=2, fan_in_fan_out=True))
trainer = T.Trainer(model, T.TrainingArguments(**OPTIONS), train_dataset=rows, callbacks=[Cues()])""",
             "trainer.train()"),
    "accelerate": ("llama", """import accelerate
accelerator = accelerate.Accelerator()
model, optimizer, loader = accelerator.prepare(model.train(), torch.optim.AdamW(model.parameters()),
                                               torch.utils.data.DataLoader(rows[:6]))""", """
for i, batch in enumerate(loader, 1):
    accelerator.backward(model(batch["input_ids"]).logits.sum())
    optimizer.step(); optimizer.zero_grad(); step(i)"""),
}


@pytest.fixture(scope="module")
def cuda(tmp_path_factory):
    return CudaDouble(tmp_path_factory.mktemp("gpu"), memory_mib=4096, computes=True)


@pytest.fixture(scope="module")
def layers(cuda):
    """Returns the variables that select the double of the Hub's layers."""
    return hub_layers.install(cuda.folder.parent / "hub")


@pytest.fixture(scope="module")
def gpu_env(cuda, layers):
    return {name: value for name, value in (cuda.env | layers).items() if value is not None}


def continue_verified(kernel):
    output = kernel.continue_cell()
    assert not output.error, (output.text()[-3000:], kernel.notices)
    assert [code for code, _ in kernel.verifications] == ["witness-verified"], kernel.verifications


def assert_quiet(kernel):
    assert not [notice.text for notice in kernel.notices if notice.warning]


@pytest.mark.parametrize("name", TRAININGS)
def test_pretrained_model_continues_with_the_layers_of_the_hub(cuda, layers, gpu_env, name):
    kind, setup, training = TRAININGS[name]
    env = {**ENVIRONMENT, **gpu_env, "REITOS_PRELOAD": "json", "REITOS_STATE_AUTOSAVE": "1000000"}
    cells = [WEIGHTS, MODEL.format(kind=kind), setup, REPORT]
    with (plain_lines(cuda, "\n".join([NO_CUES, *cells, training, REPORT]), **layers) as expected,
          ReitosServer(python=PYTHON, env=env) as server, ReitosKernel(server, name) as kernel):
        *_, before = run_all(kernel, [CUES, *cells])
        assert hub_layers.module_name("activation") in before
        killed = kernel.run(training)
        assert killed.error.startswith("KernelDied"), killed.text()
        continue_verified(kernel)
        after, steps = run_all(kernel, [REPORT, "print(steps)"])
        assert before != after == expected[-1] + "\n"
        assert steps == "[1, 2, 3, 4, 5, 6]\n"
        assert_quiet(kernel)


@pytest.fixture(scope="module")
def bench(request, cuda, gpu_env):
    """The runs of a framework share it."""
    framework = request.param
    training, count = re.subn(r'accelerator="cpu",|use_cpu=True,', "", framework.training)
    assert count == 1
    with Bench(replace(framework, training=training), None, gpu_env, describe_gpu(cuda)) as made:
        yield made


def stock_runs():
    for framework in LIGHTNING, TRAINER:
        for run in framework.runs:
            if not run.overlay and not run.refusal and "step" in run.points:
                yield pytest.param(framework, run, id=f"{framework.name}-{run.name}")


@pytest.mark.parametrize(("bench", "run"), list(stock_runs()), indirect=["bench"], scope="module")
def test_stock_classes_continue_on_the_default_device(bench, run):
    with bench.expected(run) as expected, bench.killed(run, "step") as kernel:
        continue_verified(kernel)
        assert bench.result(run, kernel)["results"] == expected["results"]
        assert run_all(kernel, ["print(torch.cuda.max_memory_allocated() > 0)"]) == ["True\n"]
        assert_quiet(kernel)
