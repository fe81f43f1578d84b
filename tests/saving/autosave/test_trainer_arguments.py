"""A changed argument of a Transformers Trainer takes effect, with at most one confirmation."""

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
def test_training_batch_takes_effect(killed, change):
    killed.run(change)
    killed.run("%reitos continue --apply")
    assert killed.value("sizes[True]") == str([8] * 3 + [4] * 18)


def test_evaluation_batch_takes_effect(killed):
    killed.run("trainer.args.per_device_eval_batch_size = 4")
    killed.run("%reitos continue --apply")
    assert killed.value("set(sizes[False])") == "{4}"


def test_new_trainer_for_the_model_of_a_savepoint(killed):
    killed.run("untrained = trainer.model.weight.tolist()")
    killed.run("%reitos open")
    assert killed.value("trainer.model.weight.tolist() != untrained") == "True"
    killed.run("sizes[True].clear(); args.per_device_train_batch_size = 4\n"
               "Trainer(trainer.model, args, train_dataset=data, eval_dataset=data).train()")
    assert killed.value("sizes[True]") == str([4] * 24)
