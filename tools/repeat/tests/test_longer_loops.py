"""With real kernels, `reitos repeat` continues a loop whose count was raised. See also loop_pairs.py."""

import re
from contextlib import closing

import pytest
from cli import Cli, code
from repeating import ML_PYTHON, repeat, write

PARAMETERS = code("epochs = 2", ["parameters"])
SLOW = "time.sleep(0.6)"  # two iterations are worth saving


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        yield made


def list_outputs(done):
    return [cell["outputs"] for cell in done.cells]


def test_outputs_are_those_of_a_clean_run(cli):
    loop = (
        "print('start', file=sys.stderr, flush=True)\n"
        "for epoch in range(epochs):\n"
        f"    {SLOW}; total += random.random()\n"
        "    display({'total': total})\n"
        "    print(f'Epoch {epoch + 1}/{epochs}')\n"
        "    print('working', end='\\r')\n"
        "print('end')\n"
        "total"
    )
    write(cli, PARAMETERS, "import random, sys, time\nrandom.seed(1)\ntotal = 0", loop, "random.random()")
    repeat(cli)
    continued = repeat(cli, "-p", "epochs=3")
    assert "Cell 4 continues after 2 of 3 iterations." in continued.err and "runs again" not in continued.err
    assert "Epoch 1/3" in continued.texts[3] and "endking" in continued.texts[3]
    reused, clean = repeat(cli, "-p", "epochs=3"), repeat(cli, "-p", "epochs=3", "--force")
    assert reused.ran == [] and "continues" not in clean.err
    assert list_outputs(continued) == list_outputs(reused) == list_outputs(clean)


def test_a_time_stamp_from_an_earlier_cell_keeps_the_earlier_run(cli):
    libraries = cli.home / "site-packages"
    libraries.mkdir()
    (libraries / "runs.py").write_text(
        "import os, time\ndef start():\n    name = f'run{time.time_ns()}'\n    os.mkdir(name)\n    return name"
    )
    cli.env["PYTHONPATH"] = str(libraries)
    loop = f"for epoch in range(epochs):\n    {SLOW}; Path(folder, 'last.txt').write_text(str(epoch))"
    write(cli, PARAMETERS, "import runs, time\nfrom pathlib import Path", "folder = runs.start()", loop)
    repeat(cli)
    assert repeat(cli).ran == []
    repeat(cli, "-p", "epochs=3")
    assert sorted(path.read_text() for path in cli.work.glob("run*/last.txt")) == ["1", "2"]


@pytest.mark.extended
def test_a_folder_with_a_time_stamp_keeps_the_earlier_run(cli):
    loop = (
        f"writer = SummaryWriter()\nfor epoch in range(epochs):\n    {SLOW}\n"
        "    Path(writer.log_dir, 'last.txt').write_text(str(epoch))\nwriter.close()"
    )
    imports = "import time\nfrom pathlib import Path\nfrom torch.utils.tensorboard import SummaryWriter"
    write(cli, PARAMETERS, imports, loop)
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    repeat(cli)
    repeat(cli, "-p", "epochs=3")
    assert sorted(path.read_text() for path in cli.work.glob("runs/*/last.txt")) == ["1", "2"]


TRAINING = """%%time
model = torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.Dropout(), torch.nn.Linear(8, 1))
optimizer = torch.optim.Adam(model.parameters())
schedule = torch.optim.lr_scheduler.{schedule}
start = time.time()
for epoch in tqdm(range(epochs)):
    time.sleep(0.6)
    for x, y in loader:
        optimizer.zero_grad()
        loss = (model(x) - y).square().mean()
        loss.backward()
        optimizer.step()
    schedule.step()
    torch.save(model.state_dict(), f"epoch{{epoch}}.pt")
model.eval()
print(f"took {{time.time() - start:.1f}} s")
"""
DATA = """import time, torch
from tqdm.auto import tqdm
torch.manual_seed(0)
data = torch.utils.data.TensorDataset(torch.rand(32, 4), torch.rand(32, 1))
loader = torch.utils.data.DataLoader(data, batch_size=8, shuffle=True)
"""
SHOW = "print([p.tolist() for p in model.parameters()], torch.load('epoch0.pt'), torch.rand(1))"


@pytest.mark.extended
@pytest.mark.parametrize("schedule", ["StepLR(optimizer, 1)", "CosineAnnealingLR(optimizer, epochs)"])
def test_a_training_has_the_weights_of_a_clean_run(cli, schedule):
    write(cli, PARAMETERS, DATA, TRAINING.format(schedule=schedule), SHOW)
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    repeat(cli)
    (cli.work / "epoch0.pt").unlink()
    longer = repeat(cli, "-p", "epochs=3")
    assert ("continues after 2 of 3" in longer.err) == ("epochs" not in schedule), longer.err
    assert float(re.search(r"took (\S+) s", longer.texts[3])[1]) >= 1.8
    models = cli.read("out.ipynb")["metadata"]["widgets"]["application/vnd.jupyter.widget-state+json"]["state"]
    bars = re.findall(r"'model_id': '(\w+)'", str(longer.cells[3]["outputs"]))
    assert bars and set(bars) <= set(models)
    assert longer.texts[4] == repeat(cli, "-p", "epochs=3", "--force").texts[4]


@pytest.mark.extended
def test_a_loop_that_needs_an_earlier_graph_starts_over(cli):
    loop = f"y = w * 1\nfor epoch in range(epochs):\n    {SLOW}; y = y * w\ny.backward()\nprint(w.grad.item())"
    write(cli, PARAMETERS, "import time, torch\nw = torch.tensor(2.0, requires_grad=True)", loop)
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    repeat(cli)
    assert repeat(cli, "-p", "epochs=3").texts[3] == "32.0"
