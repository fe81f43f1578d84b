"""Saves the state of the worker processes that a script has started, and loads it into their successors.

capture() holds every active worker in its wait for a message (worker_link.py), checks that no message is on its
way (worker_pipes.py), and has each worker encode its own state (worker_state.py). All workers share one
deadline. If one stays busy, has been killed or cannot encode its state, the workers go on unharmed. A training
then continues with fresh ones, and any other loop gets no savepoint (saving/gaps/service.py).

load() takes the same steps with the workers of the new set-up, which it pairs with the saved ones by their
target and their order of starting. If it fails, some workers may have been written to.

A process that has exchanged no message and has touched no shared memory, such as a monitor, is not asked.
For the main thread.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import time
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, TypedDict

from reitos.autosave import NotResumable
from reitos.autosave.files import other_writers
from reitos.autosave.saving.workers import worker_datasets, worker_link, worker_pipes, worker_registry
from reitos.autosave.saving.workers.worker_pipes import Unread
from reitos.autosave.saving.workers.worker_registry import Worker
from reitos.patches import import_hooks
from reitos.state.common import user_code, waiting
from reitos.state.common.timers import timers
from reitos.state.objects import open_files
from reitos.state.process.moved_folder import after_arrival
from reitos.state.pytorch import worker_random
from reitos.wording.messages import from_record, message


class SavedWorkers(TypedDict):
    """As it is stored."""

    states: dict[str, list[Any]]  # by target, in the order of starting; None for one that was not active
    unread: Unread


@functools.cache
def observe() -> None:
    """Records the workers that this process starts from now on."""
    import_hooks.when_imported("multiprocessing.process", worker_registry.install)
    import_hooks.when_imported("multiprocessing.connection", worker_pipes.watch_pipes)
    import_hooks.when_imported("multiprocessing.queues", worker_pipes.watch_queues)


def observe_loaders() -> None:
    """Has the persistent workers of DataLoaders report the state of their data sets, also for restoring."""
    worker_random.dataset_states = worker_datasets.DatasetStates()


def _describe(worker: Worker) -> str:
    peers = [other for other in worker_registry.workers if other.target == worker.target]
    return message("worker-name", number=peers.index(worker) + 1, target=worker.target)


def list_targets() -> list[str]:
    """Returns a name for the user of each function that workers run."""
    return sorted({f"{worker.target}()" for worker in worker_registry.workers})


def list_pids() -> list[int]:
    return [worker.pid for worker in worker_registry.workers]


def _list_by_target() -> dict[str, list[Worker]]:
    """Returns the running workers. Raises NotResumable if one has been killed."""
    worker_registry.prune()
    found = collections.defaultdict(list)
    for worker in list(worker_registry.workers):
        if worker.has_ended() and worker.is_lost():
            raise NotResumable(message("worker-ended", worker=_describe(worker)))
        found[worker.target].append(worker)
    return found


def _await_replies(workers: Iterable[Worker], limit_s: float, code: str) -> dict[Worker, Any]:
    """Returns the answers to the last request. `code` is that of the message for a worker that is late."""
    def has_all(timeout_s: float) -> bool:
        for worker in workers:
            if not worker.has_answered:
                worker.listen(timeout_s)
            if not worker.has_answered and not worker.is_connected:
                raise NotResumable(message("worker-ended", worker=_describe(worker)))
            if not worker.has_answered:
                return False
        return True

    if not waiting.wait(has_all, limit_s):
        late = next(worker for worker in workers if not worker.has_answered)
        raise NotResumable(message(code, worker=_describe(late)))
    replies = {}
    for worker in workers:
        kind, replies[worker] = worker.take_reply()
        if kind == worker_link.FAILED:
            why = from_record(replies[worker])
            raise NotResumable(message("worker-failed", worker=_describe(worker), why=why))
    return replies


def _ask(arguments: Mapping[Worker, object], command: str, limit_s: float) -> dict[Worker, Any]:
    for worker, argument in arguments.items():
        worker.ask(command, argument)
    return _await_replies(arguments, limit_s, "worker-busy" if command == worker_link.HOLD else "worker-late")


def _find_replies(workers: list[Worker], limit_s: float) -> Unread | None:
    """Returns the unread replies of held workers, or None if some other message is on its way."""
    pipes = _ask(dict.fromkeys(workers), worker_link.LIST_PIPES, limit_s).values()
    if any(each["has_input"] for each in pipes):
        return None
    written = {inode for each in pipes for inode in each["written"]}
    read = {inode for each in pipes for inode in each["read"]}
    unread = {}
    for position, data in worker_pipes.find_unread(written, read):
        if data is None:
            return None
        unread[position] = data
    return unread


def _release(workers: list[Worker]) -> None:
    for worker in workers:
        worker.ask(worker_link.RELEASE)


def _list_active(required: Iterable[Worker]) -> list[Worker]:
    for worker in worker_registry.workers:
        worker.listen()
    return [worker for worker in worker_registry.workers if worker.is_active or worker in required]


@contextlib.contextmanager
def _holding(required: list[Worker], limit_s: float) -> Iterator[tuple[list[Worker], Unread]]:
    """Holds these and all active workers at a moment when no request is on its way.

    Yields the workers, and their replies that the program has not read.
    """
    held: list[Worker] = []
    unread: Unread | None = None

    def try_to_hold(pause_s: float) -> bool:
        nonlocal unread
        _release(held)
        time.sleep(pause_s)
        held[:] = _list_active(required)
        _ask(dict.fromkeys(held), worker_link.HOLD, limit_s)
        unread = _find_replies(held, limit_s)
        return unread is not None and _list_active(required) == held

    try:
        if not waiting.wait(try_to_hold, limit_s):
            raise NotResumable(message("worker-message-unread"))
        assert unread is not None
        yield held, unread
    finally:
        _release(held)


def _require_reachable(worker: Worker) -> None:
    """Raises NotResumable, without waiting, for a worker that is known not to answer."""
    is_other_program = worker.has_attached and not worker.is_active  # as after os.execv()
    if not worker.is_connected and not is_other_program:
        raise NotResumable(message("worker-unreachable", worker=_describe(worker)))
    if not worker.has_answered:  # it has not waited for a message since the last attempt
        raise NotResumable(message("worker-busy", worker=_describe(worker)))


def capture() -> SavedWorkers | None:
    """Returns the workers' state as plain data, or None if the script has started none. Raises NotResumable."""
    if not worker_registry.has_started:
        return None
    by_target = _list_by_target()
    everyone = [worker for workers in by_target.values() for worker in workers]
    for worker in everyone:
        _require_reachable(worker)
    sharing = [worker for worker in everyone if not worker.is_active and worker.uses_shared_memory()]
    with waiting.budget(), _holding(sharing, timers.busy_thread_s) as (held, unread):
        request = {"library_folders": user_code.library_folders}
        states = _ask(dict.fromkeys(held, request), worker_link.STATE, timers.batch_s)
    other_writers.worker_logs = {path for state in states.values() for path in state["logs"]}
    if open_files.saved is not None:  # so that the undo returns the workers' logs to the savepoint
        for path in other_writers.worker_logs:
            open_files.saved.setdefault(path, False)
    return {"states": {target: list(map(states.get, workers)) for target, workers in by_target.items()},
            "unread": unread}


def _pair(states: dict[str, list[Any]]) -> dict[Worker, Any]:
    """Returns the saved state for each worker of this process that has one."""
    by_target, paired = _list_by_target(), {}
    for target, saved in states.items():
        if not any(saved):
            continue
        fresh = by_target.get(target, [])
        if len(fresh) != len(saved):
            raise NotResumable(message("workers-differ", target=target, saved=len(saved), now=len(fresh)))
        paired.update({worker: state for worker, state in zip(fresh, saved, strict=True) if state})
    return paired


def _replace_replies(workers: list[Worker], fresh: Unread, saved: Unread) -> None:
    directions = worker_pipes.list_directions()
    for position, data in fresh.items():
        directions[position].discard(data)
    for position, data in saved.items():
        if position >= len(directions) or not directions[position].reserve(data):
            raise NotResumable(message("worker-pipe-differs"))
        request = directions[position].writer.inode, data
        if not any(_ask({worker: request}, worker_link.WRITE, timers.import_s)[worker] for worker in workers):
            raise NotResumable(message("worker-pipe-differs"))


def load(saved: SavedWorkers | None) -> list[str]:
    """Loads the result of capture() into the workers of this process. Returns notices. Raises NotResumable."""
    if saved is None:
        return []
    paired = _pair(saved["states"])
    if not paired:
        return []
    with waiting.budget(), _holding(list(paired), timers.import_s) as (held, unread):
        requests = {worker: {"library_folders": user_code.library_folders, "state": state}
                    for worker, state in paired.items()}
        gaps = _ask(requests, worker_link.STATE, 2 * timers.import_s)
        _replace_replies(held, unread, saved["unread"])
    other_writers.worker_logs = {after_arrival(path) for state in paired.values() for path in state["logs"]}
    names = {(worker.target, name): None for worker in gaps for name in gaps[worker]}
    return [message("worker-gap", target=target, name=name) for target, name in names]
