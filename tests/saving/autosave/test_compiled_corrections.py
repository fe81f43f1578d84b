"""A function that a library has compiled runs its corrected helper, or is named."""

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
            assert "may still run the old code: step" in notebook.shown(result)
            notebook.run(step)
            notebook.run("%reitos continue", timeout=scaled(300))
        assert notebook.value("done") == "[0, 1, 2, -3, -4, -5]"
    finally:
        daemon.close()
