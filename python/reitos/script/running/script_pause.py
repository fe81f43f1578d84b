"""Stops a script at a durable savepoint, together with its ranks and the command that has started it.

The normal path:

1. The timer's thread takes the request. A script that waits for its ranks forwards it to one of them. A rank
   opens a round, and any other script makes a savepoint due.
2. At that savepoint, the main thread waits until it is durable. Ranks then vote.
3. The process says how to continue, and may take further steps (further_steps.py). It then ends its callers
   (callers.py) and exits. No `finally` block, exit handler or trap of a shell runs, because it might remove
   what the run needs to continue.

Any failure before step 3 refuses the request, and the loop goes on.
"""

from __future__ import annotations

import contextlib
import ctypes
import math
import os
import signal
import sys
from typing import TYPE_CHECKING, Any, NoReturn

from reitos.autosave.checking import protection
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.status import launch_command, record_file
from reitos.autosave.saving.status.pause_answer import PAUSED, REFUSED, PauseAnswer
from reitos.autosave.saving.stopping.pause import DURABLE_S
from reitos.kernel.keeper import Keeper
from reitos.script.common import callers
from reitos.script.common.callers import Process
from reitos.script.common.job import Attempt
from reitos.wording.messages import coded, has_code, message

if TYPE_CHECKING:
    from reitos.script.running.run import Run

EXIT_PAUSED = 75  # as RUN_EXIT_PAUSED in src/cli/runner/run_origin.h
RANKS_HAVE_PAUSED = "RanksHavePaused0"  # in place of a request's token
CALLER_S = 180  # for a script whose ranks have paused to wait for its store, and exit


def _find_lasting_obstacle(cell: RunningCell) -> str | None:
    """Returns why the cell could not continue from its next savepoint, if that is known already."""
    execution = cell.execution
    if execution.failure:
        return execution.failure
    if execution.obstacle and not execution.where and has_code(execution.obstacle, protection.LASTING_CODES):
        return execution.obstacle
    return None


def _kill_workers() -> None:
    """Kills the processes of pools and loaders, which would otherwise wait for this one for ever."""
    with contextlib.suppress(ValueError):  # in another thread, while the main one waits
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # PyTorch's handler raises an error when a worker dies
    if module := sys.modules.get("multiprocessing.process"):
        for worker in module.active_children():
            with contextlib.suppress(ProcessLookupError):
                os.kill(worker.pid, signal.SIGKILL)


class ScriptPause(PauseAnswer):
    """`launch` identifies the command (callers.py). It is empty if a cell has started the script."""

    def __init__(self, run: Run, keeper: Keeper, launch: str) -> None:
        super().__init__()
        self._run = run
        self._keeper = keeper
        self._launch = launch
        self._origin = launch_command.parse(launch)
        self._delegate: str | None = None  # the status file to which the request has gone; "" for none

    def attach(self, cell: RunningCell) -> None:
        """Makes a pause of the cell end the process."""
        cell.pause.reached.subscribe(lambda: self._on_durable_savepoint(cell))
        cell.saved.subscribe(lambda: self._on_savepoint_of_rank(cell))

    def _find_live_runs(self) -> dict[int, str]:
        """Returns the status file of each script that runs on this host, by its process ID."""
        folder = f"{self._keeper.files.data}/{record_file.FOLDER}"
        found = {}
        for name in os.listdir(folder):
            record = record_file.read(f"{folder}/{name}")
            if record.get("kind") != "script" or record.get("host") != os.uname().nodename:
                continue
            process = callers.read_process(record["pid"])
            if process is not None and process.birth == record["birth"]:
                found[process.pid] = f"{folder}/{name}"
        return found

    # ---- step 1: the timer's thread ----

    def accept(self, token: str) -> None:
        if token != RANKS_HAVE_PAUSED:
            self._delegate = None
            super().accept(token)
        elif self.state != PAUSED:  # otherwise it is one of those ranks, and about to exit
            self._exit_after_ranks()

    def _exit_after_ranks(self) -> NoReturn:
        try:
            self._run.status.end("paused")
            self._run.await_store()
        finally:
            os._exit(EXIT_PAUSED)

    def poll(self, cell: RunningCell | None) -> None:
        if not self._origin:
            self.refuse(message("pause-started-by-cell"))
            return
        if not self._delegate and cell is not None:
            if self._run.waits_for_ranks or cell.protection.list_programs():
                self._forward()
                return
        if self._delegate:
            self._follow_delegate(self._delegate)
        else:
            super().poll(cell)

    def _forward(self) -> None:
        """Passes the request to a run that this one has started, once there is one."""
        with self._keeper.files.unobserved():
            for pid, path in self._find_live_runs().items():
                if any(each.pid == os.getpid() for each in callers.ancestors(pid)):
                    record_file.send_request(path, self.token)
                    self._delegate = path
                    return

    def _follow_delegate(self, path: str) -> None:
        answer = record_file.read(path).get("pause") or {}
        if answer.get("request") == self.token and answer["state"] == REFUSED:
            self._note = coded("run-not-paused", answer["text"])
            self.state = REFUSED

    def _ask(self, cell: RunningCell) -> None:
        if self._run.ranks:
            self._run.ranks.request_pause()
        else:
            cell.further_steps.allow(math.inf)
            super()._ask(cell)

    def _follow(self, cell: RunningCell) -> None:
        ranks = self._run.ranks
        if cell.is_engaged:
            return
        if obstacle := _find_lasting_obstacle(cell):
            cell.pause.refuse(obstacle)
            self.refuse(obstacle)
        elif ranks is None:
            super()._follow(cell)
        elif obstacle := ranks.find_pause_failure():
            self.refuse(obstacle)

    # ---- step 2: the main thread ----

    def _find_obstacle(self, cell: RunningCell) -> str:
        """Returns why the process must not stop at the savepoint that it has just stored, or ""."""
        if cell.execution.failure:
            return cell.execution.failure
        try:
            self._run.note_savepoint()
            with self._keeper.files.unobserved():
                has_neighbours = self._has_parallel_steps()
        except OSError as error:
            return message("state-unsaved", why=error)
        return message("pause-parallel-steps") if has_neighbours else ""

    def _has_parallel_steps(self) -> bool:
        attempt = self._origin.get("attempt")
        if not attempt or not os.path.isdir(attempt):
            return False
        family = {os.getpid(), *(each.pid for each in callers.ancestors(os.getpid()))}
        running = [member for member in Attempt(attempt).members() if member.step and member.is_running_here()]
        own_steps = {member.step for member in running if member.pid in family}
        return any(member.step not in own_steps for member in running)

    def _can_stop_command(self) -> bool:
        """Returns whether this process can keep the command from running its next step."""
        if self._origin.get("host") == os.uname().nodename:
            return True
        operands = (self._origin.get("command") or {}).get("operands", [""])
        return os.path.basename(operands[0]) in ("srun", "mpirun", "mpiexec")

    def _on_durable_savepoint(self, cell: RunningCell) -> None:
        obstacle = self._find_obstacle(cell)
        if not self._can_stop_command():
            obstacle = message("pause-command-elsewhere")
        if obstacle:
            cell.pause.refuse(obstacle)
        else:
            self._begin_stop(cell)
            cell.further_steps.exit_after(self._stop)

    def _on_savepoint_of_rank(self, cell: RunningCell) -> None:
        ranks = self._run.ranks
        if ranks is None or not cell.schedule.pausing:
            return
        cell.schedule.pausing = False
        if self._keeper.flush(DURABLE_S) and not self._keeper.store_error:
            obstacle = self._find_obstacle(cell)
        else:
            obstacle = self._keeper.store_error or message("savepoint-unconfirmed")
        vote = {"obstacle": str(obstacle), "is_wanted": self.is_pending, "can_stop": self._can_stop_command()}
        votes = ranks.exchange_for_pause("vote", vote)
        if refusal := _count_votes(votes):
            self.refuse(refusal)
        elif any(each["is_wanted"] for each in votes):
            self._begin_stop(cell)
            cell.further_steps.exit_after(self._stop)

    # ---- step 3 ----

    def _await_ranks(self, topic: str) -> None:
        if ranks := self._run.ranks:
            ranks.exchange_for_pause(topic, True)

    def _find_callers(self) -> list[Process]:
        if not self._launch:  # a launcher has not passed it on to this host
            return []
        found = callers.of_process(os.getpid(), self._launch)
        if "SLURM_STEP_ID" in os.environ:
            found[:0] = callers.of_srun(self._launch)
        return found

    def _begin_stop(self, cell: RunningCell) -> None:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # a spawned rank gets it when its parent exits
        ctypes.CDLL(None).fflush(None)
        cell.execution.is_paused = True  # for the line that says where the command continues

    def _stop(self) -> NoReturn:
        """Ends the process in any case, because the other ranks do. After further steps, for any thread."""
        waiting = self._find_callers()
        try:
            self._run.status.end("paused")
            self._await_ranks("reported")
            self._run.secure_savepoint()
            self._await_ranks("secured")  # this rank's helper may be the one that mirrors for all
            self._run.await_store()
            self._await_ranks("stored")  # the ranks meet at their launcher
        except Exception:
            self._keeper.notices.log_error("cannot finish the pause")
        finally:
            try:
                self._end_callers(waiting)
                _kill_workers()
            finally:
                os._exit(EXIT_PAUSED)

    def _end_callers(self, waiting: list[Process]) -> None:
        runs = {}
        with self._keeper.files.unobserved():
            with contextlib.suppress(OSError):  # the command then ends as if it had been killed
                runs = self._find_live_runs() if waiting else {}
                if attempt := self._origin.get("attempt"):
                    Attempt(attempt).is_first("paused")
            for process in waiting:
                if process.pid in runs:
                    with contextlib.suppress(OSError):  # likewise
                        record_file.send_request(runs[process.pid], RANKS_HAVE_PAUSED)
                        callers.await_end([process], CALLER_S)
                process.send(signal.SIGKILL)


def _count_votes(votes: list[Any]) -> str:
    """Returns why the ranks cannot pause, or "". All ranks have the same votes."""
    if None in votes:
        return message("pause-ranks-unsaved")
    for vote in votes:
        if vote["obstacle"]:
            return str(vote["obstacle"])
    if not any(vote["can_stop"] for vote in votes):
        return message("pause-command-elsewhere")
    return ""
