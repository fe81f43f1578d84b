"""Checks of deferred savepoints, which test_deferred_saves.py runs in a cell.

They call the saver themselves, so no policy decides what is deferred. Saves above 1 MiB count as large.
"""

import copy
import os
import random
import signal
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
from reitos import _state
from reitos.kernel import current
from reitos.state.common.record import Savepoint
from reitos.state.daemon import sender, streaming
from reitos.state.daemon.channel import close_all

WAIT_S = 300
NAMES = "a", "b", "c", "d"
SETUP = """
frozen = np.arange(2 << 20)
weights = np.arange(1 << 18)
a, b, c, d = ([np.arange(140_000) * i, np.arange(140_000) - i] for i in range(4))
notes = {}
"""
EDITS = (
    "{x}[0][{n}] += 1", "{x}[-1][{n}:] += 1", "{x}[0] += 1", "{x}[0] = {x}[0] + 1", "{x}.reverse()",
    "{x}, {y} = {y}, {x}", "{x}[0], {y}[-1] = {y}[-1], {x}[0]", "{x} = {y}", "{x} = [{y}[0]]",
    "{x} = [np.arange(140_000) + {n}, {x}[0].copy()]", "notes[{n}] = 1", "len(notes)", "len({x})",
    "frozen[{n}] += 1", "extra = [{n}]", "extra = {x}[0]", "extra = None; del extra",
)

streaming.SMALL_BYTES = 1 << 20
keeper = current.keeper
queue = keeper.queue
namespace = keeper.changes.namespace


def run(code: str) -> None:
    exec(code, namespace)
    keeper.saver.state.note_code(code)


def save(may_defer: bool = True, replaces: bool = True, is_in_loop: bool = True) -> None:
    run("weights += 1")
    record = Savepoint("", keeper.cells.began, 1, keeper.saver._host)
    record.autosave = True
    record.autosave_names = {"test": True}
    record.may_defer = may_defer
    record.replaces_deferred = replaces
    keeper.changes.rewritten = b"" if is_in_loop else None
    keeper.saver.save(record)
    if queue.is_replacing:
        assert queue.end_replacement(True)
    keeper.changes.rewritten = None
    assert (queue.deferred is not None) == may_defer, queue.failures


def start() -> None:
    run(SETUP)
    save(may_defer=False, is_in_loop=False)
    assert queue.flush(WAIT_S)


def load() -> dict[str, Any]:
    """Returns the variables of the last durable savepoint."""
    version = keeper.link.ask("log", limit=0)[0]["autosaves"]["test"]
    files = keeper.link.ask("checkout", version=version)[1]
    found: dict[str, Any] = {}
    _state.decode(files[0], found, {"packs": tuple(files[1:])})
    close_all(files)
    return found


def describe(variables: dict[str, Any]) -> dict[str, Any]:
    """Returns the values that the checks change, and which of them are one object."""
    found = {name: variables.get(name) for name in (*NAMES, "frozen", "weights", "notes", "extra")}
    identities = [id(each) for name in NAMES for each in (variables[name], *variables[name])]
    return {**found, "sharing": [identities.index(each) for each in identities]}


def assert_stored(expected: dict[str, Any]) -> None:
    np.testing.assert_equal(describe(load()), expected)


def wait_for(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.005)


def check_random_edits(seed: int) -> None:
    choices = random.Random(seed)
    start()
    for _ in range(8):
        for _ in range(choices.randint(2, 5)):
            for edit in choices.choices(EDITS, k=choices.randrange(4)):
                first, second = choices.sample(NAMES, 2)
                run(edit.format(x=first, y=second, n=choices.randrange(140_000)))
            save(choices.random() < 0.9, choices.random() < 0.9, choices.random() < 0.7)
            assert keeper.saver.streaming.size < namespace["frozen"].nbytes
            if choices.random() < 0.1:
                sender.write_deferred()  # as another thread would
        assert queue.flush(WAIT_S) and not queue.failures, queue.failures
        assert_stored(describe(namespace))


def check_data_that_stops_changing_is_no_longer_staged() -> None:
    start()
    run("frozen += 1")
    for may_defer in True, True, False, True:
        run("len(frozen)")
        save(may_defer)
    assert keeper.saver.streaming.size == namespace["weights"].nbytes


def check_nothing_is_written_until_the_hold_ends() -> None:
    start()
    durable = copy.deepcopy(describe(namespace))
    save()
    save()
    assert_stored(durable)
    assert sender.is_parked() and not sender.is_busy()
    assert keeper.saver.streaming.hold_staging(4 << 20)
    wait_for(lambda: sender.staging_area().other_resident >= 4 << 20)  # ready for the next successor
    _state.hold_staging(0, 0)  # as when the process has grown
    wait_for(lambda: os.fstat(sender.staging_area().fd).st_blocks == 0)
    wait_for(lambda: sender.staging_area().other_resident == 0)
    assert_stored(describe(namespace))
    assert queue.deferred is None and not queue.waiting and not queue.failures


def check_full_control_group_gets_the_memory(daemon: int) -> None:
    start()
    durable = copy.deepcopy(describe(namespace))
    save()
    with tempfile.TemporaryDirectory() as folder:  # a mock of the group's files
        Path(folder, "memory.current").write_text("990\n")
        os.kill(daemon, signal.SIGSTOP)
        try:
            wait_for(lambda: ") T " in Path(f"/proc/{daemon}/stat").read_text())
            _state.hold_staging(1, 1 << 40, [(folder.encode(), True, 1000)], True)
            wait_for(lambda: os.fstat(sender.staging_area().fd).st_blocks == 0)
        finally:
            os.kill(daemon, signal.SIGCONT)
    assert queue.flush(WAIT_S) and queue.complaint == sender.failure() is not None
    assert_stored(durable)
    save(may_defer=False)
    assert queue.flush(WAIT_S)
    assert_stored(describe(namespace))


def check_child_inherits_nothing() -> None:
    start()
    save()
    child = os.fork()
    if child == 0:
        held = [os.readlink(path) for path in Path("/proc/self/fd").iterdir() if path.exists()]
        os._exit("reitos-staging" in str(held) + Path("/proc/self/maps").read_text())
    assert os.waitpid(child, 0)[1] == 0
    assert sender.is_parked()


def check_end_of_connection_writes() -> None:
    start()
    save()
    keeper.link.lose("a test")
    wait_for(lambda: not sender.is_parked())
    assert queue.flush(WAIT_S) and not queue.failures
    assert_stored(describe(namespace))


def check_crash_of_daemon() -> None:
    """The test restarts the daemon once the file `deferred` exists."""
    start()
    durable = copy.deepcopy(describe(namespace))
    save()
    assert_stored(durable)
    Path("deferred").touch()
    wait_for(Path("restarted").exists)
    assert queue.flush(WAIT_S) and queue.complaint
    assert_stored(durable)
    save(may_defer=False)
    assert queue.flush(WAIT_S)
    save()
    assert queue.flush(WAIT_S)
    assert_stored(describe(namespace))
    Path("passed").touch()


def die_after_two_deferred(is_copying: bool) -> None:
    start()
    save()
    save()
    if is_copying:
        keeper.saver.send = lambda *_: os.kill(os.getpid(), signal.SIGKILL)
        save()
    run("weights += 100")
    os.kill(os.getpid(), signal.SIGKILL)
