"""Connects a script's Preemption (autosave/saving/stopping/preemption.py) with the queue.

The normal path: the timer's thread passes offers to the shim, and requests to the run. At the next savepoint,
the main thread makes that durable, votes with the other ranks, and replaces the program (seat.py).

Until the vote, any failure only declines the request, and the loop goes on. Ranks get a request at different
moments, so a vote can fail without a refusal. They then try again at their next boundary.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Collection
from typing import TYPE_CHECKING, NoReturn

from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.stopping import shown_warnings
from reitos.patches.patching import Patch
from reitos.script import report
from reitos.script.stepping.seat import Seat
from reitos.state.common import departure
from reitos.state.idling import idle, library_threads, moves, packing
from reitos.state.idling.activity import ProcessActivity, few
from reitos.state.idling.os_resources import Census
from reitos.state.objects import workers
from reitos.state.process import packages
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.script.running.run import Run

FORKS = Patch("os.register_at_fork", "In a queue, keeps a script's forked children from holding its place.")


class ProcessRule:
    """The rule for moves (state/idling/moves.py), as a preemption.LossRule. For the main thread.

    No later cell can miss a variable of a script, so an exact savepoint has all the state that matters. What
    remains is code that has changed on disk, work in the background, and what the operating system holds for
    the process. `ignored_pids` are children that the host has started.
    """

    def __init__(self, cell: RunningCell, ignored_pids: Collection[int]) -> None:
        self._execution = cell.execution
        self._activity = ProcessActivity(cell.namespace)
        self._ignored_pids = set(ignored_pids)

    def obstacles(self) -> list[str]:
        activity = self._activity
        restartable = workers.find_idle()
        reasons = list(idle.changed_code(packages.current_watch()))
        helpers = restartable.pids | moves.helper_pids()
        reasons += activity.children(helpers | self._ignored_pids)
        reasons += few(library_threads.take_census(activity, restartable).working, "thread")
        unclaimed = Census(helpers, has_ranks=self._execution.ranks is not None).find_unclaimed()
        return reasons + moves.describe_unclaimed(unclaimed)

    def prepare(self) -> list[str]:
        reasons = [why for step in departure.steps for why in step()]
        moves.flush_files()
        return reasons


class Leaving:
    """Create it on the main thread, just before the script's code runs."""

    def __init__(self, seat: Seat, run: Run, cell: RunningCell) -> None:
        self._seat = seat
        self._link = seat.link
        self._run = run
        self._cell = cell
        self._preemption = cell.preemption
        self._deadline = 0.0
        self._preemption.rule = ProcessRule(cell, seat.origin.children)
        self._preemption.find_host_obstacle = seat.origin.find_obstacle
        self._held: list[int] = []  # for the next program
        if seat.handover:
            self._preemption.on_return(seat.restart_seconds())
            shown_warnings.mark_logged(seat.handover.logged)
            run.ended.subscribe(self._on_end)
            if changes := packing.describe_changes():
                report(changes)
            seat.release_files()
        self._preemption.changed.subscribe(self._send_offer)
        self._preemption.declined.subscribe(lambda why: self._link.send("declined"))
        cell.saved.subscribe(self._on_savepoint)
        FORKS.install(os.register_at_fork, after_in_child=self._link.socket.close)
        cell.host.timer.call_soon(cell.host.timer.add_reader, self._link.socket.fileno(), self._on_message)
        self._link.send("offer")

    # ---- the timer's thread ----

    def _send_offer(self) -> None:
        offer = self._preemption.offer()
        ranks = self._run.ranks
        if offer is None or (ranks and not ranks.can_step_aside()):
            self._link.send("offer")
            return
        self._link.send("offer", ranks=ranks.job.size if ranks else 1, **offer._asdict())

    def _on_message(self) -> None:
        received = self._link.receive()
        if received is None:
            self._cell.host.timer.remove_reader(self._link.socket.fileno())
            self._preemption.withdraw()
        elif received.get("deadline_us"):
            self._deadline = received["deadline_us"] / 1e6
            self._preemption.request(self._deadline)
        elif received.get("op") == "step_aside":
            self._preemption.withdraw()

    # ---- the main thread ----

    def _on_end(self, has_succeeded: bool) -> None:
        if not self._run.error:
            self._preemption.confirm_return()

    def _is_ready(self) -> bool:
        """Returns whether the savepoint is durable, and nothing keeps this process."""
        preemption = self._preemption
        if not preemption.is_requested or preemption.secure() is None or not preemption.depart():
            return False
        try:
            self._run.note_savepoint()
            with self._cell.files.unobserved():
                self._held = packing.pack()
        except OSError as error:
            preemption.decline(message("stay-after-error", why=error))
        if self._run.is_ending_early():
            preemption.decline(message("stay-while-stopping"))
        return preemption.is_requested

    def _on_savepoint(self) -> None:
        is_ready = self._is_ready()
        if ranks := self._run.ranks:
            is_ready = ranks.vote_to_leave(is_ready, self._deadline - time.monotonic())
        if is_ready:
            self._leave()
        while self._held:
            os.close(self._held.pop())

    def _leave(self) -> NoReturn:
        """Ends this program in any case, because the other ranks do."""
        self._obey_sigterm()
        self._run.status.end("stepped-aside")
        self._link.send("leaving")
        ranks = self._run.ranks
        if ranks is None or ranks.job.rank == 0:
            report(message("script-stepped-aside"))
        try:
            with self._cell.files.unobserved():
                self._seat.leave(self._run.script.text, self._held)
        except OSError as error:
            report(message("script-not-returned", why=error))
            os._exit(2)

    def _obey_sigterm(self) -> None:
        """Makes sure that execve() does not discard a SIGTERM that has just been caught."""
        if signal.getsignal(signal.SIGTERM) != signal.SIG_IGN:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        if self._run.is_terminating():
            signal.raise_signal(signal.SIGTERM)
