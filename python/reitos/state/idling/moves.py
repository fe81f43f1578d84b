"""Whether a kernel may migrate to another node, and what it does before it leaves.

Sleep is optional, so any doubt prevents it. A migration is needed, so whatever a restore brings back is no
obstacle: secrets, hooks, widgets, and the files, connections and helpers of saved objects. What remains is
state that is not saved, code that has changed on disk, and work in the background. Each reason says what to do.
Idle threads, open files and connections that only a library holds end with the process, and a notice names
them. A cell that is asked to step aside has a choice, so it stays for all that os_resources.py finds.
"""

from __future__ import annotations

import contextlib
import gc
import io
import logging
import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from reitos.state.common import departure, descriptor_origins, reach
from reitos.state.common.names import user_names
from reitos.state.common.restored import abridged, variable_of
from reitos.state.idling import library_threads
from reitos.state.idling.activity import SHOWN_MAX, Activity, ProcessActivity, few
from reitos.state.idling.os_resources import Census, Unclaimed
from reitos.state.objects import workers
from reitos.state.process import ambient
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.state.common.notices import Notices
    from reitos.state.idling.idle import StateGaps
    from reitos.state.idling.restore_check import RestoreCheck

FORCED_RESTART = "`%reitos restart --force`"
END_IT = f"wait for its end, stop it, or run {FORCED_RESTART}"
FILE_TYPES = io.FileIO, io.BufferedWriter, io.BufferedRandom, io.TextIOWrapper


def _with_remedy(reasons: Iterable[str], remedy: str) -> list[str]:
    """One entry for all of them."""
    text = ", ".join(reasons)
    return [f"{text} ({remedy})"] if text else []


def helper_pids() -> set[int | None]:
    found: set[int | None] = set()
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            command = Path(f"/proc/{name}/cmdline").read_bytes()
            if any(program in command for program in departure.programs):
                found.add(int(name))
    return found


def describe_unclaimed(found: Iterable[Unclaimed]) -> list[str]:
    """Returns a reason to stay for each of the first few."""
    return [f"{each.what} ({each.remedy})" for each in found][:SHOWN_MAX]


def _open_files(descriptor_paths: dict[int, str]) -> Iterator[tuple[Any, str]]:
    """Yields the file objects that write to these descriptors, with their paths. Scans the heap."""
    for v in gc.get_objects() if descriptor_paths else ():
        if issubclass(type(v), FILE_TYPES):
            with contextlib.suppress(OSError, ValueError):  # it is closed, or has no descriptor
                if v.fileno() in descriptor_paths:
                    yield v, descriptor_paths[v.fileno()]


def flush_files() -> dict[int, tuple[Any, str]]:
    """Flushes the files that are open for writing. Returns each with its path, by id(). Raises OSError."""
    paths = {}
    for fd, status in descriptor_origins.descriptors():
        if not stat.S_ISREG(status.st_mode) or descriptor_origins.is_hosts(fd, status):
            continue
        with contextlib.suppress(OSError):
            if ProcessActivity.written(fd, set()):
                paths[fd] = os.readlink(f"/proc/self/fd/{fd}")
    files = {id(file): (file, path) for file, path in _open_files(paths)}
    for file, _ in files.values():
        with contextlib.suppress(ValueError):  # another thread has closed it
            file.flush()
    return files


class MoveRule:
    """Runs on the kernel's loop or in a cell."""

    def __init__(self, gaps: StateGaps, check: RestoreCheck, activity: Activity, notices: Notices) -> None:
        self._gaps, self._check, self._activity, self._notices = gaps, check, activity, notices
        self._shell = activity.shell
        self._idle_threads: list[str] = []
        self._ending: list[str] = []  # what is unclaimed, but does not prevent a migration
        self._announced: set[str] = set()

    def obstacles(self, can_stay: bool = False) -> list[str]:
        """Returns the reasons to stay. With `can_stay`, they include what a migration would only report."""
        reasons = self.unsaved()
        if ambient.kept:
            reasons.append("%reitos keep is on (run `%reitos keep off`)")
        reasons += _with_remedy(self._gaps.changed_code(), "run `%reitos restart`, which keeps the variables")
        return reasons + self.describe_trial(self._check.failures()) + self._background_work(can_stay)

    def unsaved(self) -> list[str]:
        gaps = self._gaps
        reasons = _with_remedy(gaps.saving_faults(), "see `%reitos status`") + list(gaps.unseen_code())
        for path, why in gaps.missing_variables():
            reasons.append(f"{path} is not saved: {why} ({self._remedy_for(path)})")
        for name in gaps.excluded_variables():
            reasons.append(f"{name} is excluded from saving (run `%reitos include {name}` or `del {name}`)")
        reasons += gaps.unkept_secrets()
        return reasons + _with_remedy(gaps.unkept_settings(),
                                      f"run {FORCED_RESTART}, and repeat that call after the move")

    def _remedy_for(self, path: str) -> str:
        name = variable_of(path)
        if name not in self._shell.user_ns:
            return f"undo it, or run {FORCED_RESTART}"
        return f"close or finish it, or run `del {name}`"

    @staticmethod
    def describe_trial(failures: list[str]) -> list[str]:
        return _with_remedy(failures, f"delete what cannot be restored, or run {FORCED_RESTART}")

    def _background_work(self, can_stay: bool) -> list[str]:
        activity, idle = self._activity, workers.find_idle()
        census = library_threads.take_census(activity, idle)
        self._idle_threads = census.idle
        helpers = idle.pids | helper_pids()
        work = [*activity.children(helpers), *few(census.working, "thread"), *few(activity.tasks(), "task")]
        reasons = _with_remedy(work, f"still running: {END_IT}")
        unclaimed = Census(helpers).find_unclaimed()
        self._ending = [each.what for each in unclaimed if not each.is_vital]
        reasons += describe_unclaimed(each for each in unclaimed if each.is_vital or can_stay)
        return reasons + _with_remedy(activity.sessions(), f"close it, or run {FORCED_RESTART}")

    def prepare(self, request: dict[str, Any] | None = None, is_quiet: bool = False) -> list[str]:
        """After the last save. Returns reasons to stay. `request` shows notices; by default, the last one.

        With `is_quiet`, only the log names the idle helpers that end.
        """
        reasons = [why for step in departure.steps for why in step()]
        ending = [f"thread {name}" for name in self._idle_threads] + self._ending
        try:
            ending += [f"open file {path}" for path in self._flush_files()]
        except OSError as error:
            reasons.append(f"an open file cannot be written: {error} (free some space, or close it)")
        if is_quiet and ending:
            self._notices.log(f"idle helpers end with the process: {abridged(ending)}")
        elif not reasons and (new := sorted(set(ending) - self._announced)):
            self._announced.update(new)
            self._notices.warn_in(request or self._activity.kernel.get_parent("shell"),
                                  message("move-ends-helpers", helpers=abridged(new)))
        return reasons

    def _flush_files(self) -> set[str]:
        """Returns the paths of those that neither a variable nor a handler of logs holds."""
        files = flush_files()
        if not files:
            return set()
        holders = dict(user_names(self._shell.user_ns, self._shell))
        holders[" handlers"] = [getattr(handler(), "stream", None) for handler in vars(logging)["_handlerList"]]
        reached = reach.find(holders, files.keys())
        held = {files[key][1] for keys in reached.values() for key in keys}
        paths = {path for _, path in files.values() if not departure.is_own_file(path)}
        return paths - held - workers.find_idle().paths
