"""Checks that GPU state survives a crash, in real kernels and on any vendor's GPU.

Each check has its own daemon. Their processes use the GPU one at a time and need little memory, so the GPU may
be busy. A variant that does not work in plain Python either is a warning.
"""

import importlib.util
import os
import re
import statistics
import sys
import tempfile
from contextlib import closing, suppress
from typing import Any

from . import driver, pytorch, workloads
from .child import CallError, ProbeError
from .measurements import check_locking
from .ranks import check_ranks
from .server import Notebook, Server
from .session import DOUBLE, Result, Session, Skipped, require
from .workloads import DETERMINISTIC, NO_TIMER, Variant

IMPORTS = "import functools, os\nfrom reitos.doctor import driver, in_kernel\n"
CUE = "cue = functools.partial(in_kernel.cue, os.getpid())\n"


def check_device(session: Session) -> Result:
    child = session.start()
    build = child.call(pytorch.describe_build)
    if build is None:
        raise Skipped(f"{sys.executable} has no GPU build of PyTorch; select an interpreter with --python")
    session.platform = build["platform"]
    found = session.device = build | child.call(pytorch.describe_device, build["type"])
    text = f"PyTorch {found['version']} on {found['name']} ({session.platform}, {found['total_mib']} MiB)"
    if found["test_double"]:
        return Result("warning", f"{text}. {DOUBLE}", found)
    return Result("ok", text, found)


def common_setup(session: Session) -> str:
    if not session.device:
        raise Skipped("needs PyTorch and a usable GPU")
    return f"device = {session.device['type']!r}\n{workloads.COMMON}"


def open_notebook(session: Session, setup: str, **env: str) -> Notebook:
    notebook = Server(session.cleanup, session.timeout, **DETERMINISTIC, **env).open_notebook()
    notebook.run(IMPORTS + setup, "set up the test")
    notebook.save()
    return notebook


def check_digest(session: Session) -> Result:
    """Needs no PyTorch."""
    session.require_nvidia()
    with closing(session.start()) as child:  # fails much sooner than a kernel
        child.call(driver.cuda, "cuInit", 0)
    notebook = open_notebook(session, f"address, mib, _ = driver.upload_data({session.mib})")
    rate = notebook.evaluate("in_kernel.measure_digests(address, mib)",
                             "use the digest kernel, so every save would read GPU tensors in full")
    return Result("ok", f"the GPU's digests equal the host's, at {rate:.1f} GiB/s", {"digest_gib_s": rate})


# ---- training ----

def train_in_plain_python(session: Session, setup: str, env: dict[str, str]) -> dict[str, Any]:
    with closing(session.start(**DETERMINISTIC, **env)) as child:
        before, after = child.call(pytorch.run_cells, [setup, workloads.TRAINING_LOOP])
    require(before["weights"] != after["weights"] or session.device["test_double"],
            "training in plain Python did not change the weights")
    return after


def train_with_crash(notebook: Notebook) -> dict[str, Any]:
    notebook.run_until_killed(workloads.TRAINING_LOOP, "train with a savepoint")
    output = notebook.run("%reitos continue", "continue the training")
    steps = [int(step) for step in re.findall(r"continued step (\d+)", output)]
    expected = list(range(workloads.SAVE_STEP + 1, workloads.STEPS))
    require(steps == expected, f"the continued cell ran steps {steps} instead of {expected}")
    return notebook.evaluate("observe()", "read the results")


def check_training(session: Session, variant: Variant = workloads.EAGER) -> Result:
    setup = common_setup(session) + workloads.TRAINING + variant.setup
    cache = session.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="reitos-doctor-"))
    env = variant.env | {"TORCHINDUCTOR_CACHE_DIR": cache, "TRITON_CACHE_DIR": cache}
    try:
        expected = train_in_plain_python(session, setup, env)
    except ProbeError as error:
        return Result("failed" if variant is workloads.EAGER else "warning",
                      f"plain Python cannot train {variant.label}: {error}")
    notebook = open_notebook(session, CUE + setup, **NO_TIMER, **env)
    found = train_with_crash(notebook)
    if found == expected:
        return Result("ok", f"training {variant.label} was killed, continued, and equals plain Python's")
    repeated = train_in_plain_python(session, setup, env)
    wrong = [part for part in expected if found[part] != expected[part] == repeated[part]]
    require(not wrong, f"training {variant.label} was killed and continued, and differs from plain Python's "
            f"in: {', '.join(wrong)}")
    return Result("warning", f"training {variant.label} cannot be compared: two runs in plain Python differ")


def check_expandable(session: Session) -> Result:
    return check_training(session, workloads.EXPANDABLE)


def check_asynchronous(session: Session) -> Result:
    session.require_nvidia()
    return check_training(session, workloads.ASYNCHRONOUS)


def check_compiled(session: Session) -> Result:
    return check_training(session, workloads.COMPILED)


# ---- single situations ----

def require_recovery(notebook: Notebook, expected: Any) -> None:
    """After a crash, observe() returns `expected`, and work that was done since is there too."""
    notebook.run("notes = 'later work'", "run another cell")
    notebook.save()
    notebook.kill()
    found = notebook.evaluate("[observe(), notes]", "restore the variables")
    require(found == [expected, "later work"], f"restored {found[0]} instead of {expected}")


def check_quantized(session: Session) -> Result:
    setup = common_setup(session)
    if importlib.util.find_spec("torchao") is None:
        raise Skipped("needs torchao")
    notebook = open_notebook(session, setup)
    try:
        notebook.run(workloads.QUANTIZED, "quantize a model with this version of torchao")
    except CallError as error:
        return Result("warning", str(error))
    require_recovery(notebook, notebook.evaluate("observe()", "read the model"))
    return Result("ok", "a model that torchao has quantized survives a crash")


def find_doubts(notebook: Notebook, body: str) -> list[str]:
    """Returns why a loop with this body would not continue exactly."""
    notebook.run(workloads.DOUBTED_LOOP.format(body=body), f"take a savepoint in a loop that calls {body}")
    return list(notebook.evaluate("doubts", "read the savepoint's state"))


def check_recurrent(session: Session) -> Result:
    setup = common_setup(session) + workloads.RECURRENT
    if session.device["type"] != "cuda":
        raise Skipped("needs CUDA or ROCm")
    notebook = open_notebook(session, setup, **NO_TIMER)
    if notebook.evaluate("generator_repeats_dropout()", "run a recurrent layer"):
        return Result("warning", "the GPU's generator repeats a recurrent layer's dropout here, so such "
                      "savepoints may be called inexact without need")
    require(find_doubts(notebook, "layer(x)"),
            "a recurrent layer's dropout has a state of its own, but the savepoint counts as exact")
    return Result("ok", "a recurrent layer's dropout has a state of its own, and the savepoint is inexact")


def check_graph(session: Session) -> Result:
    setup = common_setup(session) + workloads.LAYERS
    if session.device["type"] != "cuda":
        raise Skipped("needs CUDA or ROCm")
    notebook = open_notebook(session, setup, REITOS_CONTINUE="restore")  # or the graph would become a gap
    notebook.run(workloads.CAPTURE, "capture a graph while a savepoint is due")
    is_right = notebook.evaluate("y.cpu().allclose(expected.cpu(), atol=1e-3)", "read the graph's result")
    require(is_right or session.device["test_double"], "the captured graph computes a wrong result")
    notebook.save()
    require(find_doubts(notebook, "graph.replay()"), "a loop that replays a graph wrongly counts as saved")
    return Result("ok", "a savepoint that falls due during a graph capture does not disturb it, and a loop "
                  "that replays the graph is reported as not saved")


def check_assert(session: Session) -> Result:
    setup = common_setup(session) + workloads.LAYERS
    if os.path.exists(os.environ.get("CUDA_MPS_PIPE_DIRECTORY", "/tmp/nvidia-mps")):
        raise Skipped("under MPS, a failed GPU kernel could disturb other processes")
    notebook = open_notebook(session, setup)
    expected = notebook.evaluate("observe()", "read the model")
    trap = "driver.launch_trap(); " if session.device["test_double"] else ""  # a double checks no index
    with suppress(CallError):  # an exception with CUDA; other platforms may abort the process
        notebook.run(trap + workloads.OUT_OF_BOUNDS, "provoke a device-side assert")
        raise Skipped("this build of PyTorch does not check indexes on the GPU")
    require_recovery(notebook, expected)
    return Result("ok", "after a device-side assert, both the model and later variables are restored")


def check_speed(session: Session) -> Result:
    """Times savepoints of a state that changes entirely, as in training. A tiny one gives their fixed cost."""
    notebook, mib = open_notebook(session, common_setup(session)), session.mib
    medians = []
    for size in 8, mib * driver.MIB:
        notebook.run(f"state = torch.zeros({size // 8}, dtype=torch.int64).to(device)\n"
                     + workloads.CHANGING_LOOP, f"save {mib} MiB (--size)")
        pauses = notebook.evaluate("pauses", "read the timings")
        require(len(pauses) >= 3, "the loop did not take its savepoints")
        medians.append(statistics.median(pauses))
    fixed, pause = min(medians), medians[1]
    full = fixed + (pause - fixed) * session.device["total_mib"] / mib
    rate, interval, full_interval = notebook.evaluate(
        f"[in_kernel.measure_rate({mib}, functools.partial(state.cpu().clone().copy_, state)), "
        f"*map(in_kernel.savepoint_interval, {[pause, full]})]", "measure the copy rate")
    details = {"mib": mib, "copy_gib_s": rate, "fixed_pause_s": fixed, "pause_s": pause, "interval_s": interval,
               "full_pause_s": full, "full_interval_s": full_interval}
    return Result("ok", f"with {mib} MiB changed, the pause per savepoint is {pause:.2f} s and the interval "
                  f"{interval / 60:.1f} min; extrapolated to a full GPU, {full:.1f} s and "
                  f"{full_interval / 60:.1f} min. Copies to the host run at {rate:.1f} GiB/s", details)


CHECKS = {"device": check_device, "training": check_training, "digest": check_digest, "speed": check_speed,
          "expandable": check_expandable, "async": check_asynchronous, "compile": check_compiled,
          "graph": check_graph, "quantized": check_quantized, "assert": check_assert, "ranks": check_ranks,
          "recurrent": check_recurrent, "locking": check_locking}
