"""Looking at a stopped training with real libraries needs no answer, but changing their settings does."""

import pytest
from cuda_double import ML_PYTHON
from long_cells import LongCellNotebook, start_daemon
from waiting import scaled

pytestmark = pytest.mark.skipif(not ML_PYTHON.exists(), reason="needs PyTorch")

SET_UP = """
import os, logging, warnings, numpy, pandas, torch, sklearn.metrics, transformers, datasets, tqdm.auto
import matplotlib.pyplot as plt, PIL.Image, PIL.ImageFile
torch.manual_seed(0)
x, losses = torch.randn(16, 4), []
model = torch.nn.Linear(4, 1)
optimizer = torch.optim.Adam(model.parameters())
def preview():
    transformers.logging.disable_progress_bar()
    return len(losses)
"""
TRAIN = """
for i in range(9):
    optimizer.zero_grad(); loss = model(x).square().mean(); loss.backward(); optimizer.step()
    losses.append(loss.item()); save_if(i == 3)
    assert i < 6 or os.path.exists('fixed')
"""
LOOKS = [
    "plt.plot(losses); plt.title('loss'); plt.savefig('loss.png'); plt.show()",
    "frame = pandas.DataFrame(losses); frame.to_csv('l.csv'); display(frame.describe()); frame.plot()",
    "for batch in tqdm.auto.tqdm(torch.utils.data.DataLoader(x, 4)): print(model(batch))",
    "print(sklearn.metrics.classification_report([0, 1, 1], [0, 1, 0]))",
    "torch.save(model.state_dict(), 'w.pt'); print(torch.load('w.pt'))",
    "PIL.Image.new('RGB', (2, 2)).save('i.png'); display(PIL.Image.open('i.png'))",
    "print(datasets.Dataset.from_dict({'a': losses}).map(lambda row: row))",
    "print(transformers.GPT2Model(transformers.GPT2Config(n_layer=1, n_embd=12))(torch.ones(1, 2).long()))",
    "warnings.warn('look'); logging.warning('look')\n!ls",
    "%time print(numpy.linalg.svd(x.numpy())[1])",
]


@pytest.mark.extended
def test_only_a_changed_setting_needs_an_answer():
    daemon = start_daemon(python=ML_PYTHON, preload="json")
    try:
        nb = LongCellNotebook(daemon, "a")
        nb.run(SET_UP, timeout=scaled(300))
        nb.run(TRAIN, "error", timeout=scaled(300))
        for cell in [*LOOKS, "print(preview())"]:
            nb.run(cell, timeout=scaled(300))
        assert nb.doubts().keys() == {"library state transformers.utils.logging._tqdm_active",
                                      "library state huggingface_hub.utils.tqdm.progress_bar_states"}
    finally:
        daemon.close()
