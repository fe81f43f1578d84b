"""A changed argument of a Transformers Trainer takes effect, or a notice says that it may not."""

import re

import pytest
from cuda_double import ML_PYTHON
from long_cells import LongCellNotebook, start_daemon

pytestmark = pytest.mark.extended

SETUP = """import torch
from transformers import Trainer, TrainingArguments
class Net(torch.nn.Linear):
    def forward(self, x, labels):
        sizes[self.training].append(len(x))
        save_if(len(sizes[True]) == 3)
        kill_if(len(sizes[True]) == 6)
        return {"loss": super().forward(x).pow(2).mean()}
sizes, data = {True: [], False: []}, [{"x": torch.ones(2), "labels": 0}] * 32
def arguments(**changed):
    options = dict(per_device_train_batch_size=8, per_device_eval_batch_size=32, num_train_epochs=3) | changed
    return TrainingArguments("out", eval_strategy="epoch", report_to=[], use_cpu=True, **options)
args = arguments()
trainer = Trainer(Net(2, 1), args, train_dataset=data, eval_dataset=data)"""
TOO_LATE = "Trainer has already used per_device_train_batch_size to set up this run"


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(python=ML_PYTHON, preload="torch,transformers.trainer", env={"OMP_NUM_THREADS": "1"})
    yield started
    started.close()


@pytest.fixture
def killed(daemon, request):
    notebook = LongCellNotebook(daemon, re.sub(r"\W", "_", request.node.name))
    notebook.run(SETUP)
    notebook.run_until_killed("trainer.train()")
    yield notebook
    notebook.close()


@pytest.mark.parametrize("change", ["trainer.args.per_device_train_batch_size = 4",
                                    "args = arguments(per_device_train_batch_size=4)"],
                         ids=["in place", "new object"])
def test_training_batch_is_named(killed, change):
    killed.run(change)
    assert TOO_LATE in killed.shown(killed.run("%reitos continue"))
    assert killed.value("set(sizes[True])") == "{8}"


def test_schedule_in_a_new_object_is_named(killed):
    killed.run("args = arguments(lr_scheduler_type='cosine', lr_scheduler_kwargs={'num_cycles': 2})")
    assert "has already used lr_scheduler_type, lr_scheduler_kwargs to" in killed.shown(
        killed.run("%reitos continue"))


def test_evaluation_batch_takes_effect(killed):
    killed.run("trainer.args.per_device_eval_batch_size = 4")
    assert "no effect" not in killed.shown(killed.run("%reitos continue"))
    assert killed.value("set(sizes[False])") == "{4}"


def test_new_trainer_for_the_model_of_a_savepoint(killed):
    """As in the manual."""
    killed.run("untrained = trainer.model.weight.tolist()")
    killed.run("%reitos open")
    assert killed.value("trainer.model.weight.tolist() != untrained") == "True"
    killed.run("sizes[True].clear(); args.per_device_train_batch_size = 4\n"
               "Trainer(trainer.model, args, train_dataset=data, eval_dataset=data).train()")
    assert killed.value("sizes[True]") == str([4] * 24)
