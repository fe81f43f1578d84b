"""The checks of sharing, which needs an NVIDIA GPU."""

import statistics
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from . import assumptions, driver, handovers, offloading, pytorch
from .child import CallError, CallTimeout, Child
from .measurements import check_energy
from .scheduler import Scheduler
from .session import CORRUPTED, DOUBLE, FALLBACK, Result, Session, Skipped, require, run_steps

ROUNDS = 3
STALL_S = 10  # after which a sleeping process is taken to be blocked for good


def check_driver(session: Session) -> Result:
    session.require_nvidia()
    child = session.start()
    found = child.call(driver.describe_driver) | {"system": child.call(driver.describe_system)}
    session.cuda_version = tuple(map(int, found["cuda_version"].split(".")))
    session.gpus = found["gpus"]
    session.has_checkpoint_api = session.can_checkpoint = found["checkpoint_api"]
    require(session.gpus, "no GPU is visible; check CUDA_VISIBLE_DEVICES")
    text = f"CUDA {found['cuda_version']}; testing {session.gpus[0]['name']} ({session.gpu})"
    if found["test_double"]:
        return Result("warning", f"{text}. {DOUBLE}", found)
    if session.cuda_version < (13, 0):
        return Result("warning", text + ". Checkpoints have known faults before driver 580; upgrade it", found)
    return Result("ok", text, found)


def check_init(session: Session) -> Result:
    monitor, target = session.start(), session.start_target()
    before, _ = monitor.call(driver.read_usage, session.gpu)
    monitor.call(driver.poll_memory, session.gpu)
    init_ms = target.call(driver.time_call, "cuInit", 0)
    files = target.call(driver.list_driver_files)
    initialised, pids = monitor.call(driver.read_usage, session.gpu)
    target.call(driver.create_context)
    with_context, context_pids = monitor.call(driver.read_usage, session.gpu)
    details = {"init_ms": init_ms, "init_mib": initialised - before, "context_mib": with_context - initialised,
               "files": files, "listed_after_init": target.pid in pids,
               "listed_with_context": target.pid in context_pids}
    text = (f"cuInit takes {init_ms:.0f} ms and {details['init_mib']} MiB of device memory, and opens "
            f"{', '.join(files) or 'no device files'}; a context takes {details['context_mib']} MiB")
    if target.pid in pids:
        return Result("warning", text + ". NVML lists processes that have no context", details)
    if target.pid not in context_pids:
        return Result("warning", text + ". NVML does not list the process, as is common in containers, "
                      "so foreign processes may go undetected", details)
    return Result("ok", text, details)


def check_checkpoint(session: Session) -> Result:
    if not session.can_checkpoint:
        return Result("warning", f"the driver has no checkpoint API (it needs 570 or later); {FALLBACK}")
    helper, target = session.start_helper(), session.start_target()
    data = target.call(driver.upload_data, session.mib)
    session.can_checkpoint = False  # after a failure here, later checks would only repeat it
    rounds = []
    for _ in range(ROUNDS):
        before, _ = helper.call(driver.read_usage, session.gpu)
        try:
            figures = run_steps(helper, target, "Lock", "Checkpoint")
        except CallError as refusal:
            with suppress(CallError):  # the target may never have been locked
                run_steps(helper, target, "Unlock")
            require(target.call(driver.data_matches, *data), CORRUPTED)
            return Result("warning", f"{refusal}; {FALLBACK}")
        figures["freed_mib"] = before - helper.call(driver.read_usage, session.gpu)[0]
        rounds.append(figures | run_steps(helper, target, "Restore", "Unlock"))
        require(target.call(driver.data_matches, *data), CORRUPTED)
    session.can_checkpoint = True
    median = {key: statistics.median(figures[key] for figures in rounds) for key in rounds[0]}
    freed = median.pop("freed_mib")
    steps = ", ".join(f"{key.removesuffix('_ms')} {ms:.1f}" for key, ms in median.items())
    details = {"mib": session.mib, "handover_ms": sum(median.values()), "rounds": rounds}
    text = (f"{session.mib} MiB verified after each of {ROUNDS} restores; hand-over takes "
            f"{details['handover_ms']:.1f} ms ({steps}) and frees {freed} MiB")
    if freed < session.mib:
        return Result("warning", text + ", less than was allocated; repeat on an idle GPU", details)
    return Result("ok", text, details)


def check_queries(session: Session) -> Result:
    helper, target = session.start_helper(), session.start_target()
    target.call(driver.create_context)
    groups: dict[str, list[str]] = {"block": [], "answer": [], "fail": []}
    for name in driver.QUERIES:  # one at a time, because a blocked call may hold a lock of the driver
        run_steps(helper, target, "Lock", "Checkpoint")
        target.send(driver.run_query, name)
        outcome = "block" if target.is_blocked() else "answer"
        run_steps(helper, target, "Restore", "Unlock")
        try:
            target.receive()
            groups[outcome].append(name)
        except CallError as error:
            groups["fail"].append(str(error))
    text = "; ".join(f"these {outcome}: {', '.join(names)}" for outcome, names in groups.items() if names)
    return Result("failed" if groups["fail"] else "ok", f"while checkpointed, {text}", groups)


def require_refusal(scheduler: Scheduler, target: Child, function: Callable[..., Any], *args: Any) -> None:
    before, outcome = scheduler.requests, "succeeded"
    name = args[0] if args else "context creation"
    try:
        scheduler.call(target, function, *args, grant=False)
    except CallError as error:
        outcome = f"failed ({error})"
    require(not target.call(driver.has_context),
            f"{name} bypassed the gate, so a process can hold device memory without a lease")
    require(scheduler.requests > before, f"{name} {outcome} without requesting a lease; "
            "a kernel that is interrupted in the queue may need a restart")


def check_gate(session: Session) -> Result:
    scheduler, target = session.start_gated_target()
    require_refusal(scheduler, target, driver.create_context)
    scheduler.call(target, driver.create_context, grant=True)
    return Result("ok", "context creation waits for a lease, and succeeds after an earlier refusal")


def requests_lease(scheduler: Scheduler, target: Child) -> bool:
    try:
        return scheduler.wait_for_request(target, time.monotonic() + min(target.timeout, STALL_S))
    except CallTimeout:
        return False


def check_pytorch(session: Session) -> Result:
    scheduler, target = session.start_gated_target()
    version = scheduler.call(target, pytorch.import_torch, grant=False)
    if not version:
        raise Skipped(f"{sys.executable} has no CUDA build of PyTorch; select an interpreter with --python")
    try:
        scheduler.call(target, pytorch.train_on_cpu, grant=False)
    finally:
        require(not scheduler.requests, "training on the CPU requested a lease, so it would queue for a GPU")
    require(not target.call(driver.has_context), "training on the CPU created a context without a lease")
    with suppress(CallError):  # the gate may answer it, or request a lease
        scheduler.call(target, pytorch.query_memory, grant=False)
    require(not target.call(driver.has_context), "cuda.mem_get_info created a context without a lease")
    for name in pytorch.FIRST_USES:
        require_refusal(scheduler, target, pytorch.use_gpu, name)
    scheduler.call(target, pytorch.upload_tensor, grant=True)
    counted, reserved = scheduler.allocated_bytes(), target.call(pytorch.reserved_bytes)
    require(counted >= reserved, f"the gate counted {counted} of the {reserved} bytes that PyTorch allocated, "
            "so memory limits would not hold; use --gpu-exclusive")
    text = (f"PyTorch {version} trains on the CPU without a lease, creates contexts and allocates memory "
            "through the gate, and retries after a refusal")
    if session.can_checkpoint:
        helper = session.start_helper()
        scheduler.set_lease(False)
        run_steps(helper, target, "Lock", "Checkpoint")
        target.send(pytorch.tensor_matches)
        require(target.is_blocked(), "PyTorch did not wait while it was checkpointed")
        requested = requests_lease(scheduler, target)
        run_steps(helper, target, "Restore", "Unlock")
        require(requested, "PyTorch blocked in the checkpointed driver without requesting a lease, "
                "in a call that the gate does not intercept")
        scheduler.answer(True)
        require(scheduler.receive(target, grant=True), CORRUPTED)
        text += "; tensors survive a checkpoint"
    return Result("ok", text, {"version": version, "operations": list(pytorch.FIRST_USES),
                               "counted_bytes": counted, "reserved_bytes": reserved})


def check_remap(session: Session) -> Result:
    other = session.twin_gpu
    if other is None:
        raise Skipped("needs two visible GPUs of the same model")
    helper = session.start_helper()
    details: dict[str, bool] = {}
    for case in ("idle", "waiting"):
        scheduler, target = session.start_gated_target()
        data = scheduler.call(target, driver.upload_data, session.mib, grant=True)
        scheduler.set_lease(False)
        run_steps(helper, target, "Lock", "Checkpoint")
        if case == "waiting":
            target.send(driver.data_matches, *data)
            require(scheduler.wait_for_request(target, time.monotonic() + session.timeout),
                    "a copy did not wait in the gate")
        before, _ = helper.call(driver.read_usage, other)
        try:
            helper.call(driver.restore_on_other_gpu, target.pid, session.gpu, other)
        except CallError as refusal:
            return Result("warning", f"cannot move the {case} process to another GPU: {refusal}", details)
        run_steps(helper, target, "Unlock")
        if case == "waiting":
            scheduler.answer(True)
        else:
            target.send(driver.data_matches, *data)
        require(scheduler.receive(target, grant=True), CORRUPTED)
        details[case] = helper.call(driver.read_usage, other)[0] - before >= session.mib
        if not details[case]:
            return Result("warning", f"the restore succeeded, but the memory is not on {other}", details)
    return Result("ok", f"a process can move to {other}, outside its CUDA_VISIBLE_DEVICES, "
                  "also while it waits in the gate", details)


CHECKS = {"driver": check_driver, "init": check_init, "checkpoint": check_checkpoint, "queries": check_queries,
          "gate": check_gate, "pytorch": check_pytorch, "remap": check_remap,
          "selftest": assumptions.check_contextless, "sharing": assumptions.check_sharing,
          "memory": assumptions.check_memory, "moves": assumptions.check_moves,
          "kill": assumptions.check_killed_caller, "trap": assumptions.check_fatal_error,
          "energy": check_energy, "offload": offloading.check_offload, "copies": offloading.check_copies,
          "helper": handovers.check_helper, "notebooks": handovers.check_notebooks}
