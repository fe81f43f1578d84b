"""The script or cell that starts ranks through torch.multiprocessing, and waits for them.

It takes a savepoint just before the launcher's call, so no earlier code of it is repeated. Continuing there
repeats the call, whose ranks find their runs by the name of the Launch. After the call it takes another
savepoint, and only then releases those runs.

If the first savepoint cannot be taken, or the ranks share something that savepoints would separate, the call
runs as in plain Python, with a notice. If the second cannot, the ranks' runs stay until the parent finishes.
"""

from __future__ import annotations

import contextlib
import inspect
import itertools
import os
import re
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from typing import Any

from reitos import script
from reitos.autosave import service
from reitos.autosave.files.records import Changes
from reitos.autosave.frames import call_stack
from reitos.autosave.saving.timeline import savepoints
from reitos.autosave.saving.timeline.execution import key_of
from reitos.script.children import child_programs, sharing, waits
from reitos.script.children.child import Child, Place
from reitos.script.children.waits import OwnSavepoint, Taken
from reitos.script.common import runs
from reitos.script.common.runs import Runs
from reitos.state.common.restored import abridged
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.pytorch import launcher_calls
from reitos.wording.messages import message

START = "torch.multiprocessing.spawn.start_processes"
AGENT = "torch.distributed.launcher.api.elastic_launch.__call__"
ELASTIC = "torch.distributed.elastic.multiprocessing.api"
LAUNCHERS_FILE = re.compile("/(pytorch-errorfile-|torchelastic_)")  # a rank reports its exception there
TICK_S, STOP_S = 0.05, 900
EDITED = message("forked-ranks-edited")
NO_RUNS = message("children-start-over")

_calling: Launch | None = None


def _runs() -> Runs:
    files = waits.keeper().files
    return runs.of_script or runs.of_notebook(files.data, files.lineage)


def can_have_ranks() -> bool:
    cell = service._active
    if cell is None or cell.ranks or threading.current_thread() is not threading.main_thread():
        return False
    return not waits.keeper().is_forked and waits.keeper().interval > 0


def tell_unsaved(obstacle: str) -> None:
    waits.keeper().notices.show(message("children-unprotected", why=obstacle), loud=True)


def _bind(name: str, args: tuple[Any, ...], named: dict[str, Any]) -> dict[str, Any] | None:
    """None if the call itself will report its bad arguments."""
    try:
        bound = inspect.signature(launcher_calls.plain_launchers[name]).bind(*args, **named)
    except TypeError:
        return None
    bound.apply_defaults()
    return bound.arguments


def sweep(unfinished_keys: Callable[[], set[str]]) -> None:
    """After a notebook's cell: releases the ranks of executions that cannot continue."""
    try:
        keys = unfinished_keys()
        _runs().release(lambda name: key_of(name) not in keys)
    except (OSError, Refusal, Closed) as error:  # the next sweep tries again
        waits.keeper().notices.log(f"cannot delete the savepoints of finished ranks: {error}")


def _is_below_launcher() -> bool:
    """Whether only a library's code lies between two wrapped launchers."""
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))  # a list of them would be a cycle
    inner = itertools.takewhile(
        lambda frame: frame.f_globals is globals() or call_stack.is_library(frame.f_code), frames)
    return sum(frame.f_globals is vars(launcher_calls) and frame.f_code.co_name == "launcher"
               for frame in inner) > 1


def _can_rebuild_ranks() -> bool:
    cell = service._active
    return cell is not None and cell.host.is_script and cell.rebuilding.is_possible


def begin(name: str, args: tuple[Any, ...], named: dict[str, Any]) -> Launch | InnerCall | None:
    """Returns None if the launcher is to run as in plain Python."""
    if not can_have_ranks() or (given := _bind(name, args, named)) is None:
        return None
    if _calling is not None:
        return InnerCall(_calling, given) if name == START else None
    if name in (START, AGENT) and _is_below_launcher():  # which has given the notice
        return None
    if name == AGENT:
        agent = given["self"]
        if not callable(agent._entrypoint):  # a command, whose ranks are steps (front_ends/)
            return None
        given = {"start_method": agent._config.start_method, "num_nodes": agent._config.max_nodes}
    if given.get("num_processes", 2) in (None, 1):  # notebook_launcher() calls the function itself
        return None
    method = given.get("start_method", getattr(given.get("self"), "_start_method", "fork"))
    if not given.get("join", True):
        obstacle: str = message("parent-does-not-wait")
    elif method == "forkserver":
        obstacle = message("ranks-from-fork-server")
    elif given.get("num_nodes", 1) != 1:
        obstacle = message("children-on-several-hosts")
    else:
        obstacle = sharing.find_shared_memory(_can_rebuild_ranks())
    if not obstacle and method == "fork":
        obstacle = sharing.find_shared_position(waits.keeper().files.data)
    if obstacle:
        tell_unsaved(obstacle)
        return None
    return Launch(name, sharing.digest_inherited(args, named) if method == "fork" else "")


class Termination:
    """Passes the parent's SIGTERM on to its ranks, until close(). pids() lists those that are running."""

    def __init__(self, pids: Callable[[], list[int]]) -> None:
        self._pids, self._keeper, self._is_open = pids, waits.keeper(), True
        self._exit = self._keeper.host.exit_process
        self._keeper.host.timer.schedule(self._tick)

    def delay_exit(self) -> None:
        """Not for a parent that is a rank too: the others do not end before it has reported its savepoint."""
        self._keeper.host.exit_process = self._exit_after_ranks

    def is_stopping(self) -> bool:
        return bool(self._keeper.files.stopping)

    def _tick(self) -> None:
        if self._is_open and self.is_stopping():
            self._signal()
        elif self._is_open:
            self._keeper.host.timer.call_later(TICK_S, self._tick)

    def _signal(self) -> None:
        for pid in self._pids():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)

    def await_ranks(self) -> None:
        """From any thread. A job's remaining processes are killed once its first has ended."""
        self._signal()
        deadline = time.monotonic() + STOP_S
        while self._pids() and time.monotonic() < deadline:
            time.sleep(TICK_S)

    def _exit_after_ranks(self) -> None:
        self.await_ranks()
        self._exit()

    def close(self) -> None:
        self._is_open, self._keeper.host.exit_process = False, self._exit


def is_running(pid: int) -> bool:
    """Of a child. It leaves the exit status to whoever waits for it."""
    try:
        return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None
    except ChildProcessError:
        return False


class LeftToRanks:
    """Implements written_files.Ranks for one undo, which is to leave alone what the ranks have written."""

    kept_log = ""

    def __init__(self) -> None:
        self._files, self._cell = waits.keeper().files, service._active
        self._may_have_run_on = self._files.may_have_run_on
        self._files.ranks = self

    def before_undo(self, changes: Changes, folder: str | None, ignored: set[str]) -> Changes:
        if self._cell is not service._active:  # that load has failed
            return changes
        self._files.may_have_run_on = False
        own = Changes([*changes.runs.values(), *changes.originals.values()])
        own.places = changes.places
        for path, name in changes.names.items():
            if not LAUNCHERS_FILE.search(path) and (name.is_deleted or not name.is_held):
                own.names[path] = name
        return own

    def after_undo(self) -> None:
        self._files.ranks = None
        if self._cell is service._active:
            self._files.may_have_run_on = self._may_have_run_on


class Launch:
    """One call of a launcher. Savepoints store its public attributes."""

    def __init__(self, launcher: str, inherited: str) -> None:
        assert service._active is not None
        self.launcher, self.inherited = launcher, inherited  # see sharing.digest_inherited()
        self.name = f"{service._active.execution.key}-{os.urandom(4).hex()}"
        self.before: OwnSavepoint | Taken = OwnSavepoint("where it started its ranks", caller_reports=True)
        self.after: OwnSavepoint | Taken = OwnSavepoint("where its ranks had finished")
        self.has_returned = False
        self._is_repeated = False
        self._pids: list[int] = []

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self).items() if not name.startswith("_")}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, _is_repeated=True, _pids=[])
        is_continuing = service._active is not None and service._active.execution.continued_from
        if is_continuing and not self.has_returned and _runs().has_runs(self.name):
            LeftToRanks()

    def is_saved(self) -> bool:
        if not self.before.is_saved:
            tell_unsaved(message("parent-unsaved", why=self.before.obstacle))
        return self.before.is_saved

    def call(self, args: tuple[Any, ...], named: dict[str, Any]) -> Any:
        """call_stack.py knows this function by name."""
        global _calling
        cell = service._active
        assert cell is not None
        if self._is_repeated and self.inherited and self.inherited != sharing.digest_inherited(args, named):
            raise RuntimeError(EDITED)
        if self._is_repeated and not _runs().has_runs(self.name):
            is_mirrored = cell.files.is_mirrored  # see script/recovery/other_machine.py
            text = message("command-may-start-over", program="the ranks' run") if is_mirrored else NO_RUNS
            waits.keeper().notices.show(text, loud=not is_mirrored)
        elif self._is_repeated and self.inherited and cell.applied_changes:
            if missed := sharing.find_inherited(cell.applied_changes, args, named):
                raise RuntimeError(message("forked-ranks-miss-changes", names=abridged(missed)))
            waits.keeper().notices.show(message("ranks-keep-inherited", names=abridged(cell.applied_changes)),
                                        loud=True)
        if child_programs.parent_run:
            child_programs.parent_run.note_savepoint()
            child_programs.parent_run.waits_for_ranks = True
        self._release(kept=self.name)
        termination = Termination(lambda: list(filter(is_running, self._pids)))
        termination.delay_exit()
        _calling = self
        try:
            if self.launcher == START:
                result = self.start(**_bind(START, args, named) or {})
            else:
                result = launcher_calls.plain_launchers[self.launcher](*args, **named)
        finally:
            if termination.is_stopping():  # the ranks are unfinished, whatever their exit codes say
                cell.exit_if_stopping()
            _calling = None
            termination.close()
            if child_programs.parent_run:
                child_programs.parent_run.waits_for_ranks = False
        self.has_returned = True
        return result

    def start(self, fn: Callable[..., Any], args: Sequence[Any], nprocs: int, join: bool, start_method: str,
              **others: Any) -> Any:
        """In place of start_processes()."""
        own, keeper = _runs(), waits.keeper()
        plain = launcher_calls.plain_launchers[START]
        try:
            job = own.new_job(self.name, nprocs, self._is_repeated)
        except OSError as error:
            if own.has_runs(self.name):
                raise
            tell_unsaved(message("ranks-folder-unwritable", why=error))
            return plain(fn, args, nprocs, join=join, start_method=start_method, **others)
        place = Place(own, self.name, job, keeper.interval, script.notices_file,
                      set(keeper.files.ignored), sharing.has_shared_values())
        self._is_repeated = True  # a launcher may restart its ranks
        if fn is getattr(sys.modules.get(ELASTIC), "_wrap", None):
            child = Child(place, args[0], args[1][0], takes_rank=False)
            args = child.call_under_agent, dict.fromkeys(args[1], ()), *args[2:]
        else:
            fn = child = Child(place, fn, args, takes_rank=True)
            args = ()
        with child.starting(start_method):
            context = plain(fn, args, nprocs, join=False, start_method=start_method, **others)
        self._pids = context.pids()
        runs.note_ranks(job, self._pids)
        if not join:
            return context
        while not context.join():
            pass
        return None

    def finish(self) -> None:
        if self.after.is_saved:
            self._release(kept="")

    def _release(self, kept: str) -> None:
        """The runs of this execution's other launches, and of executions that cannot continue."""
        keeper = waits.keeper()
        try:
            others = set(map(key_of, savepoints.current_names(keeper.ask))) - {key_of(self.name)}
            with keeper.files.unobserved():
                _runs().release(lambda name: key_of(name) not in others and name != kept)
        except (OSError, Refusal, Closed) as error:
            keeper.notices.show(message("children-not-released", why=error), loud=True)


class InnerCall:
    """In place of a Launch, for start_processes() below another launcher."""

    before = after = Taken()

    def __init__(self, launch: Launch, arguments: dict[str, Any]) -> None:
        self._launch, self._arguments = launch, arguments

    def is_saved(self) -> bool:
        return True

    def call(self, args: tuple[Any, ...], named: dict[str, Any]) -> Any:
        if getattr(self._arguments["fn"], "launcher", None) is getattr(
                sys.modules.get("accelerate.launchers"), "test_launch", self):  # ACCELERATE_DEBUG_MODE
            return launcher_calls.plain_launchers[START](*args, **named)
        return self._launch.start(**self._arguments)

    def finish(self) -> None:
        """The outer launcher's Launch does."""
