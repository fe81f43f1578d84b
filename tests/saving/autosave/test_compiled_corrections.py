"""Repairs reach what a library has compiled or tracks, or are refused."""

import pytest
from daemon import REPO
from long_cells import LongCellNotebook, start_daemon
from waiting import scaled

pytestmark = pytest.mark.extended

LIBRARIES = {  # name: environment, imports, decorator, a number as the library's array
    "jax": ("jax", "import jax", "jax.jit", "jax.numpy.array"),
    "torch.compile": ("ml", "import torch", "torch.compile(backend='eager')", "torch.tensor"),
    "tensorflow": ("tensorflow", "import tensorflow as tf", "tf.function", "tf.constant"),
}
KERAS = """
import keras, numpy as np
x, rates = np.ones((8, 2)), []
model, optimizer = keras.Sequential([keras.layers.Dense(1)]), keras.optimizers.SGD(0.5)
model.compile(loss="mse", optimizer=optimizer)
class Cues(keras.callbacks.Callback):
    def on_epoch_end(self, epoch, logs):
        rates.append(float(optimizer.learning_rate)); save_if(epoch == 1)
        assert epoch < 3 or rates[-1] < 0.5
"""
HELPER = "def scale(x):\n    return x * {}\n"
LOOP = """for i in range(6):
    done.append(int(step({}(i)))); save_if(i == 2)
    assert i < 4 or done[-1] < 0"""


@pytest.mark.parametrize("name", LIBRARIES)
def test_corrected_helper(name):
    environment, imports, decorator, array = LIBRARIES[name]
    [packages] = (REPO / f"build/venv-{environment}").glob("lib/*/site-packages")
    daemon = start_daemon(preload="json", python=REPO / "build/venv-ml/bin/python")
    try:
        notebook = LongCellNotebook(daemon, "compiled")
        notebook.run(f"import sys; sys.path.insert(0, {str(packages)!r})")
        step = f"@{decorator}\ndef step(x):\n    return scale(x)"
        notebook.run(f"{imports}\ndone = []\n{HELPER.format(1)}{step}", timeout=scaled(300))
        notebook.run(LOOP.format(array), "error", timeout=scaled(300))
        notebook.run(HELPER.format(-1))
        result = notebook.c.execute("%reitos continue", timeout=scaled(300))
        if name == "tensorflow":
            assert "Run the definition of step again" in result.reply["evalue"]
            notebook.run(step)
            notebook.run("%reitos continue", timeout=scaled(300))
        assert notebook.value("done") == "[0, 1, 2, -3, -4, -5]"
    finally:
        daemon.close()


def test_rate_of_an_opened_keras_model():
    [packages] = (REPO / "build/venv-tensorflow").glob("lib/*/site-packages")
    daemon = start_daemon({"KERAS_BACKEND": "torch"}, preload="json", python=REPO / "build/venv-ml/bin/python")
    try:
        notebook = LongCellNotebook(daemon, "keras")
        notebook.run(f"import sys; sys.path.append({str(packages)!r})\n{KERAS}", timeout=scaled(300))
        notebook.run("model.fit(x, x[:, 0], epochs=4, verbose=0, callbacks=[Cues()])", "error",
                     timeout=scaled(300))
        for cell in "%reitos open", "optimizer.learning_rate = 0.25", "%reitos continue":
            notebook.run(cell, timeout=scaled(300))
        assert notebook.value("rates, optimizer is model.optimizer") == "([0.5, 0.5, 0.25, 0.25], True)"
    finally:
        daemon.close()
