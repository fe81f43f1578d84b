"""Checks that a job on several GPUs continues after one rank is killed, and ends as under plain torchrun."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import closing, suppress
from typing import Any

from reitos.programs import find_program

from . import pytorch, workloads
from .child import ProbeError
from .server import LOG_LINES, Server
from .session import Result, Session, Skipped, require

RANKS_MIN = 2
RANKS_MAX = 4  # only with more than two does a sum depend on the algorithm that NCCL chooses
BACK_ENDS = {"cuda": "nccl", "xpu": "xccl", "cpu": "gloo"}
STOP_S = 45  # torchrun kills its ranks after 30


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Only torchrun can end the ranks, which have sessions of their own."""
    process.terminate()
    try:
        process.wait(STOP_S)
    except subprocess.TimeoutExpired:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(STOP_S)


def _torchrun(ranks: int, restarts: int) -> list[str]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    return [sys.executable, "-m", "torch.distributed.run", f"--nproc-per-node={ranks}",
            f"--max-restarts={restarts}", "--master-addr=127.0.0.1", f"--master-port={port}", "job.py"]


def _fail(message: str, output: str) -> ProbeError:
    """The first exception or notice of the job explains more than torchrun's summary."""
    cause = re.search(r"^(?:\[rank\d\]: )?((?:reitos(?: run)?|[\w.]+Error): .*)", output, re.MULTILINE)
    error = ProbeError(f"{message}: {cause[1]}" if cause else message)
    error.log = tuple(output.splitlines()[-LOG_LINES:])
    return error


def _run(session: Session, server: Server, command: list[str], purpose: str) -> tuple[list[Any], str]:
    """Returns what each rank has observed, and the job's output."""
    log = server.home / "job.log"
    with open(log, "wb") as file:
        process = subprocess.Popen(command, cwd=server.home / "test", env=server.env, stdin=subprocess.DEVNULL,
                                   stdout=file, stderr=file, start_new_session=True)
    session.cleanup.callback(_stop, process)
    limit = 3 * session.timeout + workloads.SHORT_TIMEOUT_S  # the launcher starts, and the ranks do so twice
    with suppress(subprocess.TimeoutExpired):
        process.wait(limit)
    output = log.read_text(errors="replace")
    if process.returncode is None:
        raise _fail(f"cannot {purpose} within {limit} s (see --timeout)", output)
    if process.returncode != 0:
        raise _fail(f"cannot {purpose}", output)
    results = sorted(server.home.glob("test/result*.json"))
    observed = [json.loads(path.read_text()) for path in results]
    for path in results:
        path.unlink()
    return observed, output


def _count_ranks(session: Session) -> int:
    if not session.device:
        raise Skipped("needs PyTorch and a usable GPU")
    if session.device["test_double"]:
        raise Skipped("the test doubles cannot run NCCL")
    with closing(session.start()) as child:
        devices: int = child.call(pytorch.count_devices, session.device["type"])
    if devices < RANKS_MIN:
        raise Skipped("needs two GPUs")
    return min(devices, RANKS_MAX)


def check_ranks(session: Session) -> Result:
    ranks = _count_ranks(session)
    back_end = BACK_ENDS[session.device["type"]]
    label = f"{ranks} ranks with {back_end}"
    server = Server(session.cleanup, session.timeout, **workloads.DETERMINISTIC, **workloads.NO_TIMER)
    (server.home / "test/job.py").write_text(
        f"device, back_end = {session.device['type']!r}, {back_end!r}\n{workloads.COMMON}{workloads.RANKS}")
    try:
        expected, _ = _run(session, server, _torchrun(ranks, 0), f"train {label} in plain Python")
    except ProbeError as error:
        return Result("warning", str(error), {"log": error.log})
    command = [find_program("reitos"), "run", "--resume", "--", *_torchrun(ranks, 1), "--kill"]
    found, output = _run(session, server, command, f"continue {label}")
    steps = [int(step) for step in re.findall(r"continued step (\d+)", output)]
    if not steps or min(steps) <= workloads.SAVE_STEP:
        raise _fail(f"{label} did not continue at their savepoint", output)
    if found == expected:
        return Result("ok", f"one of {label} was killed; the job continued, and equals plain Python's")
    repeated, _ = _run(session, server, _torchrun(ranks, 0), f"train {label} in plain Python")
    wrong = {part for ours, first, second in zip(found, expected, repeated, strict=True)
             for part in first if ours[part] != first[part] == second[part]}
    require(not wrong, f"{label} continued, and differ from plain Python's in: {', '.join(sorted(wrong))}")
    return Result("warning", f"{label} cannot be compared: two runs in plain Python differ")
