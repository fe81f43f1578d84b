"""Makes a run of each process that torch.multiprocessing starts, without replacing the process.

A spawned rank's code is its parent's main module, as `__mp_main__`, and then launcher_calls.run_rank(). So a
rank that continues does not import that module again. A forked rank's code is only that call, in the namespace
that it has inherited. `reitos run` starts the process that stores its savepoints, and hands it over.

If its store cannot start, a new rank runs as in plain Python, with a notice. One that is to continue is
refused: it exits with code 2, and the launcher stops the others.
"""

from __future__ import annotations

import contextlib
import fcntl
import io
import json
import multiprocessing
import multiprocessing.queues
import multiprocessing.spawn
import os
import pickle
import signal
import socket
import subprocess
import sys
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from multiprocessing.reduction import ForkingPickler
from typing import TYPE_CHECKING, Any

from reitos import programs, script
from reitos.patches.patching import Patch
from reitos.script import Refused, report
from reitos.script.common import launch, preload
from reitos.script.common.job import Rank
from reitos.script.common.launch import Job
from reitos.script.common.run_file import RunFile
from reitos.script.common.runs import Runs
from reitos.script.common.source import Script
from reitos.script.common.step import Step
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.script.children.sharing import SharedTensors
    from reitos.script.children.waits import FirstRound
    from reitos.script.running.run import Run

MAIN = "__mp_main__"
CALL = '\n__import__("reitos.state.pytorch.launcher_calls", fromlist=["run_rank"]).run_rank()\n'
# It runs as the first thing that a spawned process unpickles.
BOOTSTRAP = """
import sys
sys.path[:] = filter(None, sys.path)
at_start = set(sys.modules)
import runpy
runpy.run_path(loader)["load_package"]()
import pickle, reitos.programs
reitos.programs.provide_extension()
from reitos.script.children import child
child.become_spawned_run(at_start, *pickle.loads(arguments))
"""
SEED = "PYTHONHASHSEED"
STORE_S, IMPORTS_S, POLL_S = 3600, 600, 0.01  # the store may first fetch savepoints from a mirror
LOST_WRITES = message("shared-writes-lost")

PREPARATION = Patch("multiprocessing.spawn.get_preparation_data",
                    "While ranks are spawned: makes each a run before it imports the main module.")


@dataclass
class Place:
    runs: Runs
    name: str  # of the parent's Launch
    job: Job
    interval: float
    notices_file: str
    ignored: set[str]  # by the parent's file undo, such as its run file
    shares_values: bool = False  # the parent has a Value or Array of multiprocessing

    def of_rank(self, rank: int) -> Place:
        return replace(self, job=replace(self.job, rank=rank))


class ParentQueue:
    """In a rank's savepoint, in place of the queue on which Lightning returns its result."""

    def __init__(self, index: int) -> None:
        self.index = index

    def put(self, value: object) -> None:
        assert _child is not None
        _child.queues[self.index].put(value)


class Bootstrap:
    def __init__(self, *arguments: object) -> None:
        self._arguments = pickle.dumps(arguments)

    def __reduce__(self) -> tuple[Any, ...]:
        loader = os.path.join(os.path.dirname(programs.__file__), "loader.py")
        return exec, (BOOTSTRAP, {"loader": loader, "arguments": self._arguments})


class Child:
    """What the launcher calls in each rank. Its call is pickled apart, since it needs the main module."""

    def __init__(self, place: Place, function: Callable[..., Any], args: Sequence[Any],
                 takes_rank: bool) -> None:
        self.place, self.takes_rank = place, takes_rank
        self.queues: list[Any] = []
        self.result: object = None
        self.shared: SharedTensors | None = None
        if getattr(function, "__qualname__", "") == "_MultiProcessingLauncher._wrapping_function":
            args = [self._detach(each) for each in args]
        self.call: tuple[Callable[..., Any], Sequence[Any]] | bytes = function, args

    def _detach(self, value: object) -> object:
        if not isinstance(value, multiprocessing.queues.SimpleQueue):
            return value
        self.queues.append(value)
        return ParentQueue(len(self.queues) - 1)

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "call": bytes(ForkingPickler.dumps(self.call))}

    @contextlib.contextmanager
    def starting(self, method: str) -> Iterator[None]:
        """In the parent: surrounds the start of the ranks, in their order."""
        if method != "spawn":
            yield
            return
        plain, ranks = multiprocessing.spawn.get_preparation_data, iter(range(self.place.job.size))
        is_seeded = SEED not in os.environ

        def prepare(name: str) -> dict[str, Any]:
            data = plain(name)
            module, path = data.pop("init_main_from_name", ""), data.pop("init_main_from_path", "")
            if module and module.rpartition(".")[2] != "__main__":
                path = sys.modules["__main__"].__file__
            place = self.place.of_rank(next(ranks))
            return {"reitos": Bootstrap(place, path, module, sys.argv[1:], is_seeded), **data}

        PREPARATION.replace(multiprocessing.spawn, "get_preparation_data", prepare)
        os.environ.setdefault(SEED, str(zlib.crc32(self.place.name.encode())))
        try:
            yield
        finally:
            multiprocessing.spawn.get_preparation_data = plain
            if is_seeded:
                del os.environ[SEED]

    def _call_plainly(self, rank: int) -> object:
        if _main_module:
            multiprocessing.spawn.prepare(_main_module)
        function, args = pickle.loads(self.call) if isinstance(self.call, bytes) else self.call  # noqa: S301
        return function(*[rank] * self.takes_rank, *args)

    def call_under_agent(self) -> object:
        return self(int(os.environ["LOCAL_RANK"]))

    def __call__(self, rank: int) -> object:
        global _child
        _child, self.place = self, self.place.of_rank(rank)
        with _refusing():
            run = _spawned_run if isinstance(self.call, bytes) else _become_forked_run(self.place)
        if run is None:
            return self._call_plainly(rank)
        with _refusing():
            run.ignore_files(self.place.ignored)
            run.capturing.subscribe(_require_unchanged)
            code = run.prepare()
        if _spawned_run and not run.has_continued:  # as in plain Python, an unguarded script cannot spawn again
            vars(multiprocessing.current_process())["_inheriting"] = True
        try:
            run.execute(code)
        finally:
            run.end_now()
        return self.result


class RankCode(Script):
    """path: that of the main module; empty if the rank imports none."""

    def __init__(self, path: str, module: str, arguments: list[str], is_forked: bool) -> None:
        super().__init__(path or os.devnull, arguments, module if path else "")
        self._imports_main, self._is_forked = bool(path), is_forked
        self.text += CALL
        if not path:
            self.path = "<rank>"

    def become_main(self) -> dict[str, Any]:
        if self._is_forked:
            self.remember_lines()
            return vars(sys.modules["__main__"])
        namespace = super().become_main()
        if self._imports_main:
            namespace["__name__"] = MAIN
        return namespace

    def hide_our_frames(self) -> None:
        """The launcher reports the exception."""


_child: Child | None = None
_spawned_run: Run | None = None
_main_module: dict[str, str] = {}  # what a spawned rank imports if it does not become a run


@contextlib.contextmanager
def _refusing() -> Iterator[None]:
    try:
        yield
    except (Refused, OSError) as error:
        report(message("ranks-cannot-run", why=error))
        sys.exit(2)


def _start_store(place: Place) -> tuple[str, str, int, RunFile]:
    """Returns the data folder, the kernel ID, the store's control socket, and the locked run file."""
    path = place.runs.run_file(place.name, place.job.rank)
    python = [sys.executable, "-I", "-S", os.path.join(os.path.dirname(__file__), "handover.py")]
    words, added = place.runs.command(path, python, [os.devnull], Step("", "", ""))
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with ours, theirs:
        try:
            status = subprocess.call(words, env={**os.environ, **added}, stdin=subprocess.DEVNULL,
                                     stdout=theirs.fileno(), timeout=STORE_S)
        except subprocess.TimeoutExpired as error:
            raise Refused(message("rank-store-timeout", seconds=STORE_S)) from error
        if status:
            raise Refused(message("rank-store-failed", status=status))
        answer, (control, fd), _, _ = socket.recv_fds(ours, io.DEFAULT_BUFFER_SIZE, 2)
    os.set_inheritable(control, False)
    with contextlib.suppress(OSError):  # a file system without locks
        fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB, 1)  # LOCK_OF_SCRIPT in cli/runner/script_store.c
    data, kernel_id = json.loads(answer)
    return data, kernel_id, control, RunFile(path, fd)


def _decline(job: Job, error: Exception) -> None:
    from reitos.script.exchange.local_meeting import FileStore
    from reitos.script.exchange.meeting import Meeting
    report(message("rank-unprotected", rank=job.rank, why=error))
    with contextlib.suppress(OSError):  # the others' waits have deadlines
        Meeting(FileStore(job.folder), job, job.folder).decline("start")
        Meeting(FileStore(job.folder), job, "imports").decline("done")


def _become_run(place: Place, code: RankCode, is_forked: bool) -> Run | None:
    """Returns None if it cannot, and has nothing to continue."""
    from reitos.autosave.files import other_writers
    from reitos.script.children import child_programs
    from reitos.script.running.run import Run
    other_writers.ranks.add(os.getppid())  # it writes nothing while it waits
    script.notices_file = place.notices_file
    try:
        data, kernel_id, control, file = _start_store(place)
    except (Refused, OSError) as error:
        if place.job.is_repeated:
            raise
        _decline(place.job, error)
        return None
    job, step = place.job, place.runs.launch_folder(place.name)
    os.environ[launch.VARIABLE] = json.dumps(asdict(job))
    child_programs.install()
    return Run(code, file, data, kernel_id, control, place.runs.options, str(place.interval),
               Rank(job.rank, job.size, step, job.folder), is_forked)


def become_spawned_run(at_start: set[str], place: Place, path: str, module: str, arguments: list[str],
                       is_seeded: bool) -> None:
    global _spawned_run
    preload.import_for_start()
    from reitos.state.common.user_code import own_modules
    if is_seeded:
        del os.environ[SEED]
    code = RankCode(path, module, arguments, is_forked=False)
    with _refusing():
        if code.problem:
            raise Refused(f"{path}: {code.problem}")
        _spawned_run = _become_run(place, code, is_forked=False)
    if _spawned_run is None:
        if path:
            _main_module.update({"init_main_from_name": module} if module else {"init_main_from_path": path})
        return
    own_modules.add(MAIN)
    if path:
        code.extend_path(at_start)


def _become_forked_run(place: Place) -> Run | None:
    from reitos.autosave import service
    service.forget_parent_cell()
    handler = signal.getsignal(signal.SIGTERM)
    if handler is signal.SIG_DFL or getattr(handler, "__module__", "").startswith("torch.distributed.elastic"):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)  # the parent's, in C or of its agent, takes no savepoint
    return _become_run(place, RankCode("", "", [], is_forked=True), is_forked=True)


def _require_unchanged() -> None:
    from reitos.autosave import NotResumable
    from reitos.script.children.sharing import CHANGES_SHARED
    assert _child is not None
    if _child.shared and _child.shared.have_changed():
        raise NotResumable(CHANGES_SHARED)


# ---- for launcher_calls.run_rank() ----


def await_others() -> FirstRound:
    """A round does not last as long as the ranks' imports may differ."""
    from reitos.script.children.waits import FirstRound
    from reitos.script.exchange.local_meeting import FileStore
    from reitos.script.exchange.meeting import Meeting
    assert _child is not None
    vars(multiprocessing.current_process()).pop("_inheriting", None)
    job = _child.place.job
    with contextlib.suppress(OSError):  # the round reports it
        Meeting(FileStore(job.folder), job, "imports").exchange("done", time.time(), IMPORTS_S)
    return FirstRound(is_opener=job.rank == 0)


def load_call() -> tuple[Callable[..., Any], tuple[Any, ...], SharedTensors]:
    from reitos.script.children import sharing
    assert _child is not None
    call, own = _child.call, {}
    if isinstance(call, bytes):
        own = {id(tensor): tensor for tensor in sharing.list_shared_tensors()}
        call = pickle.loads(call)  # noqa: S301
    function, args = call
    _child.call = b""
    received = [tensor for tensor in sharing.list_shared_tensors() if id(tensor) not in own]
    _child.shared = sharing.SharedTensors(received)
    if _child.place.shares_values:
        _child.shared.keep_values(call)
    return function, (*[_child.place.job.rank] * _child.takes_rank, *args), _child.shared


def end_call(result: object, shared: SharedTensors) -> None:
    assert _child is not None
    if shared is not _child.shared and shared.have_changed():
        raise RuntimeError(LOST_WRITES)
    _child.result = result
