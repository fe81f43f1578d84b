"""`make demo`: three notebooks and a long training share one mock GPU that is too small for all of them.

The demo only runs cells, as four users would, and decides nothing about the GPU. Each line that it prints is a
notebook's output or a change in the server's reports. A cell that fails ends only its notebook. A signal stops
the server and deletes the temporary folder.
"""

import asyncio
import contextlib
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Any, NamedTuple

import nbformat
from cuda_double import CudaDouble
from server import DemoError, Server, run_server
from tornado.httpclient import HTTPClientError

HERE = Path(__file__).resolve().parent
BUILD = HERE.parents[1] / "build"
GPU_MIB = 64
RESERVED_MIB = GPU_MIB // 32  # by the mock driver; the dashboard's total includes it
CONTEXT_MIB = 2
POLL_S = 0.25
FAILURES = (DemoError, HTTPClientError, OSError, asyncio.TimeoutError)


class User(NamedTuple):
    notebook: str
    mib: int
    first_pause_s: float
    pause_s: float  # between two cells


# The two small ones fit beside the training, and the large one needs the GPU for itself.
TRAINING = User("mock-train.ipynb", 16, 0, 0)
USERS = (User("mock-small-1.ipynb", 16, 0, 7), User("mock-small-2.ipynb", 20, 1, 9),
         User("mock-large.ipynb", 48, 2, 6), TRAINING)

INTRODUCTION = """\
# {notebook}

**This notebook runs on a mock GPU**, which keeps its memory on the host and computes nothing.
`make demo` runs the last cell again and again. Its output is in the terminal and in the dashboard."""

SETUP = """\
import time
import mock_gpu

weights = mock_gpu.Array(mock_gpu.random_values(seed={seed}, mib={mib}))
steps = 0"""

TRAIN = """\
wrong = (weights.read() != mock_gpu.random_values(seed={seed}, mib={mib}) + steps).sum()
if wrong:
    raise ValueError(f"{{wrong}} of {{weights.size:,}} values on the GPU are wrong")
print(f"All {{weights.size:,}} values are correct after {{steps}} steps.")

for _ in range(5):
    weights.write(weights.read() + 1)
    steps += 1
    time.sleep(1)"""

LONG_SETUP = """\
import os
import time
import mock_gpu

model = mock_gpu.Model(mock_gpu.random_values(seed={seed}, mib={mib}))
steps = 0"""

LONG_TRAIN = """\
while True:
    model.on_gpu().write(model.on_gpu().read() + 1)
    steps += 1
    time.sleep(0.5)
    if steps % 10 == 0:
        if (model.on_gpu().read() != mock_gpu.random_values(seed={seed}, mib={mib}) + steps).any():
            raise ValueError("values on the GPU are wrong")
        print(f"Step {{steps}} in process {{os.getpid()}}: all values are correct.")"""


def report(notebook: str, text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')}  {notebook:<18}  {text}", flush=True)


def code_of(user: User) -> dict[str, str]:
    """By cell ID."""
    values = {"seed": USERS.index(user), "mib": user.mib}
    if user == TRAINING:
        return {"setup": LONG_SETUP.format(**values), "train": LONG_TRAIN.format(**values)}
    return {"setup": SETUP.format(**values), "train": TRAIN.format(**values)}


def write_notebook(root: Path, user: User) -> None:
    cells = [nbformat.v4.new_markdown_cell(INTRODUCTION.format(notebook=user.notebook))]
    cells += [nbformat.v4.new_code_cell(source, id=cell_id) for cell_id, source in code_of(user).items()]
    kernelspec = {"name": "python3", "display_name": "Python 3", "language": "python"}
    nbformat.write(nbformat.v4.new_notebook(cells=cells, metadata={"kernelspec": kernelspec}),
                   root / user.notebook)


async def run_cell(server: Server, user: User, kernel: str, cell_id: str) -> None:
    async for line in server.run_cell(kernel, cell_id, code_of(user)[cell_id]):
        report(user.notebook, line)


async def keep_training(server: Server, user: User, kernel: str) -> None:
    try:
        await asyncio.sleep(user.first_pause_s)
        while True:
            await run_cell(server, user, kernel, "train")
            await asyncio.sleep(user.pause_s)
    except FAILURES as error:
        report(user.notebook, f"FAILED: {str(error) or 'no answer'}")


def describe_kernels(host: dict[str, Any]) -> dict[str, str]:
    """The state of each kernel that has or wants GPU memory."""
    states = {}
    for tenant in host.get("tenants", []):
        if tenant["state"] != "resident":
            states[tenant["kernel"]] = "is on the host, to give way"
        elif tenant["running"]:
            states[tenant["kernel"]] = "runs on the GPU"
        else:
            states[tenant["kernel"]] = "is idle; its memory stays until others need the space"
    for lease in host.get("loans", []):
        if lease["state"] in ("waits", "paused"):
            states[lease["kernel"]] = "waits in the queue"
    return states


async def report_changes(server: Server, notebooks: dict[str, str]) -> None:
    known: dict[str, str] = {}
    while True:
        states = describe_kernels((await server.call("reitos/api/overview"))["hosts"][0])
        for kernel, state in states.items():
            if kernel in notebooks and state != known.get(kernel):
                report(notebooks[kernel], state)
        known = states
        await asyncio.sleep(POLL_S)


async def run_demo(home: Path) -> None:
    root = home / "notebooks"
    root.mkdir()
    shutil.copy(HERE / "mock_gpu.py", root)
    for user in USERS:
        write_notebook(root, user)
    gpu = CudaDouble(home, memory_mib=GPU_MIB, context_mib=CONTEXT_MIB, driver=BUILD / "driver-double")
    driver = {name: value for name, value in gpu.env.items() if value}
    async with run_server(BUILD / "reitosd", home, root, driver) as server:
        sizes = " + ".join(str(user.mib + CONTEXT_MIB) for user in USERS)
        print("REITOS demo on a MOCK GPU: the scheduler is real, and NVIDIA's driver is simulated.\n"
              f"Four notebooks need {sizes} MiB, and the GPU has {GPU_MIB + RESERVED_MIB} MiB.\n"
              f"The driver cannot swap {TRAINING.notebook} out, so it saves, steps aside and continues.\n"
              f"Watch them share it:\n\n    {server.url}reitos?token={server.token}\n\n"
              f"Ctrl-C stops the demo and deletes {home}\n", flush=True)
        kernels = {await server.start_kernel(user.notebook): user for user in USERS}
        for kernel, user in kernels.items():
            await run_cell(server, user, kernel, "setup")
        notebooks = {kernel: user.notebook for kernel, user in kernels.items()}
        await asyncio.gather(report_changes(server, notebooks),
                             *(keep_training(server, user, kernel) for kernel, user in kernels.items()))


async def run_until_signal() -> None:
    def cancel_once() -> None:
        for number in signals:  # a second signal must not interrupt the clean-up
            loop.add_signal_handler(number, lambda: None)
        demo.cancel()

    loop, signals = asyncio.get_running_loop(), (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    with tempfile.TemporaryDirectory(prefix="reitos-demo-") as home:
        demo = asyncio.create_task(run_demo(Path(home)))
        for number in signals:
            loop.add_signal_handler(number, cancel_once)
        with contextlib.suppress(asyncio.CancelledError):
            await demo


if __name__ == "__main__":
    try:
        asyncio.run(run_until_signal())
    except FAILURES as failure:
        sys.exit(f"The demo has failed: {str(failure) or 'the server does not answer'}")
    print("\nThe demo has stopped, and its files are deleted.")
