"""What a PyTorch program prints in plain Python, on the GPU doubles that compute."""

import subprocess
import tempfile

from cuda_double import ML_PYTHON, REPO
from ml_sessions import ENVIRONMENT
from plain_cache import plain_result
from waiting import scaled

# Defines weights(). Its checks keep two runs from agreeing because both have failed to train.
WEIGHTS = """import hashlib
def weights(model):
    trained = [each for each in model.parameters() if each.requires_grad]
    assert trained and all(each.is_cuda and each.detach().cpu().isfinite().all() for each in trained)
    statistics = [each for name, each in model.named_buffers() if "running" in name]
    return hashlib.sha256(repr([each.tolist() for each in trained + statistics]).encode()).hexdigest()[:16]
"""
NO_CUES = "def save_if(condition): pass\ndef kill_if(condition): pass\n"


def describe_gpu(cuda):
    """Returns what decides the results of a CudaDouble or a RealGpu, for the key of a cached result."""
    return [type(cuda).__name__, (REPO / "tests/lib/doubles/operators.cpp").read_text()]


def plain_lines(cuda, source, **variables):
    """A context manager for the lines that the program prints. Enter it while nothing else uses the GPU."""
    def run():
        env = cuda.environ(**ENVIRONMENT, **variables)
        with tempfile.TemporaryDirectory() as folder:
            return subprocess.check_output([ML_PYTHON, "-c", source], cwd=folder, env=env, text=True,
                                           timeout=scaled(600)).splitlines()

    return plain_result(run, [source, ENVIRONMENT, describe_gpu(cuda)], [ML_PYTHON.parents[1]])
