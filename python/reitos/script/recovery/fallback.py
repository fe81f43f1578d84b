"""Lets a command run although its savepoint does not load.

The normal path: Run calls watch() before it loads, and finish() follows before any file changes. A load that
raises an exception or crashes in between replaces the program with execve(), so nothing of it remains. The next
programs try the other ways of continuing (autosave/records/ladder.py), and then the previous savepoint. The
last starts from the first line, with the files as the last attempt left them. A rank that fails says so in the
launcher's store, and the others follow.

A way has also failed if the run raises an exception before its next savepoint. The run file records that, until
the next savepoint or an edit. If the first attempt had passed that step, the program is replaced at once.
Only then does an exception count against a training's floor or last way, since it may be the program's own bug.

The new run's file records the *kept* run, whose savepoints stay until the new one finishes. The command returns
to it with --kept, or by itself if nothing has been saved or written since.

Two kinds of process cannot replace themselves: one that is killed, as for lack of memory, and a rank that
torch.multiprocessing has started or that uses MPI. They leave a record in the run file, and a later attempt
falls back.

A refusal that the user can answer is no failure, and nor is a store that does not answer in time. Nor does a
long training start over for a change that no way takes, because the user can undo it. With --from, --dry-run or
--kept, and on a return from the queue, any failure remains a refusal.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import sys
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field, replace
from typing import TYPE_CHECKING, Any

from reitos.script import Refused, report
from reitos.script.common import origin as origins
from reitos.script.common.origin import Origin
from reitos.script.common.run_file import PYTHON, RunFile
from reitos.wording import losses
from reitos.wording.messages import from_record, has_code, message, to_record

if TYPE_CHECKING:
    from reitos.autosave.files.checks.evidence import Gather
    from reitos.autosave.records.ladder import Ladder
    from reitos.autosave.saving.timeline.savepoints import Autosave
    from reitos.kernel.keeper import Keeper
    from reitos.script.exchange.meeting import Meeting

VARIABLE = "REITOS_LOAD_FAILURES"  # Failures, as JSON
SAVEPOINTS_TRIED = 2  # a run keeps so many
KILLS_MAX = 3  # in a row, while loading; a single one is more likely a preemption
POLL_S = 0.2
LOST_RANK = re.compile(r"gloo|nccl|torch\.distributed\.Dist|by peer", re.IGNORECASE)  # another rank has ended
RESTORE, REBUILD, FLOOR = "restore", "rebuild", "floor"  # as in ladder.py, which needs the extension
CHANGE_CODES = {"rebuild-changed"}


@dataclass
class Failures:
    """What the earlier programs of this process leave to the present one."""

    count: int = 0  # of savepoints that were given up
    why: dict[str, Any] = field(default_factory=dict)  # the first failure's message
    children: list[int] = field(default_factory=list)  # those of Origin
    alarm: str = ""  # the key at which the other ranks of the last program learn of a failure
    programs: int = 0  # how many there were
    failed: dict[str, Any] = field(default_factory=dict)  # for the present savepoint: each way's message
    doubt: dict[str, Any] = field(default_factory=dict)  # the message of a restored run that has differed


def take_failures() -> Failures:
    """Returns them, and ends the last program's children. Call it before an Origin is created."""
    text = os.environ.pop(VARIABLE, "")
    if not text:
        return Failures()
    failures = Failures(**json.loads(text))
    origins.reap_children(failures.children)
    return failures


def _read_times(paths: Iterable[str]) -> dict[str, int]:
    return {path: os.stat(path).st_mtime_ns for path in paths if os.path.exists(path)}


class Fallback:
    """For the main thread, except where noted."""

    def __init__(self, keeper: Keeper, file: RunFile) -> None:
        self._keeper = keeper
        self._file = file
        self.is_allowed = False
        self.origin: Origin | None = None  # None if the process cannot replace itself
        self.failures = Failures()
        self._meeting: Meeting | None = None
        self._is_watching = False
        self._has_counted = False
        self._kills = 0  # of earlier attempts
        self._ways: list[str] = []  # for the chosen savepoint: the present one, and those after it
        self._reason = ""  # why they do not start with restoring
        self._earlier = Failures()  # `failures`, also after forget()
        self._stored: dict[str, Any] = {}  # as Failures.failed, from earlier commands
        self._has_raised = False  # the present way has failed after its load
        self._trains = False  # the chosen savepoint's loop does
        self._is_long_training = False  # it also holds too much work to start over unasked
        keeper.files.rewinding.subscribe(self.finish)
        keeper.files.rewinding.subscribe(file.confirm_kept)

    # ---- choosing a savepoint ----

    def read_record(self) -> None:
        """Takes over what earlier attempts have left in the run file."""
        record = self._file.record
        self._kills = record.get("unfinished_loads", 0)
        if self.is_allowed and "load_failure" in record:
            self.failures = Failures(SAVEPOINTS_TRIED, record["load_failure"])
        stored = record.get("failed_ways")
        if self.is_allowed and stored and _read_times(stored["code"]) == stored["code"]:
            self._stored = stored["ways"]

    @property
    def is_exhausted(self) -> bool:
        """Whether no savepoint is left to try."""
        return self.failures.count >= SAVEPOINTS_TRIED

    def describe(self) -> list[Any]:
        """Returns this process's part of the argument of agree()."""
        return [self.failures.count, self.failures.why, self._kills]

    def agree(self, posts: list[list[Any]]) -> None:
        """Gives all ranks the same failures. One rank's death ends the others, so only kills of all count."""
        self.failures.count, self.failures.why, _ = max(posts, key=lambda post: int(post[0]))
        if self.is_allowed and not self.failures.count and min(kills for *_, kills in posts) >= KILLS_MAX:
            self.failures = Failures(SAVEPOINTS_TRIED, to_record(message("load-killed", count=KILLS_MAX)))

    def forget(self) -> None:
        """Call it once the script is about to run, so that ranks that it starts do not inherit a failure."""
        self._earlier, self.failures = self.failures, Failures()
        self._kills = 0

    def _find_distrust(self, found: Autosave) -> str:
        """Returns why the savepoint should rather be rebuilt than restored, or an empty string."""
        from reitos.autosave.records.verdict import FAILED
        if self.failures.doubt:
            return from_record(self.failures.doubt)
        if failure := self._file.record.get("restore_failure"):
            return from_record(failure)
        verdict = found.find_verdict()
        if verdict and verdict.state == FAILED:
            return message("restoring-fails", why=verdict.why)
        return verdict.why if verdict and verdict.rebuilds else ""

    def _list_ways(self, found: Autosave, gather: Gather) -> Ladder:
        from reitos.autosave.records import ladder
        failed = {way: from_record(why) for way, why in (self._stored | self.failures.failed).items()}
        return ladder.list_ways(found, self._find_distrust(found), failed, self.is_allowed, gather)

    def choose_way(self, found: Autosave, gather: Gather) -> str:
        """Returns why to rebuild the savepoint, or an empty string to restore it. All ranks must call it."""
        from reitos.autosave.records.ladder import LITTLE_WORK_S
        ladder = self._list_ways(found, gather)
        self._ways, self._reason = ladder
        self._trains = found.trains
        self._is_long_training = found.trains and found.work_s >= LITTLE_WORK_S
        if self._is_watching and self.origin:
            self._prepare(message("load-crashed"))
        return ladder.rebuilds_because

    def admits(self, found: Autosave, gather: Gather) -> bool:
        """Returns whether to load this savepoint. If not, it calls start_plainly(). All ranks must call it.

        The command takes neither the previous savepoint nor a kept one unasked if that displaces newer work.
        """
        from reitos.autosave.files.checks import newer_work
        if not self.is_allowed:
            return True
        files = self._keeper.files
        replaced = gather("replaced", [str(self._file.replaced_ns or 0)])
        if since_ns := max(map(int, replaced)):
            if paths := newer_work.find_written_since(found.undo_log, files, since_ns, gather):
                self.start_plainly(message("kept-savepoint-passed", files=newer_work.list_files(paths)))
                return False
        ladder = self._list_ways(found, gather)
        if not ladder.ways:
            self.start_plainly(ladder.why)
            return False
        if not self.failures.count:
            return True
        if newer_work.has_newer_state(found.undo_log, files, gather):
            self.start_plainly()
            return False
        report(message("previous-savepoint-tried", why=from_record(self.failures.why)))
        return True

    def start_plainly(self, why: str = "") -> None:
        """Keeps the unfinished run, and says why a new one starts. `why` is by default the first failure."""
        if self.failures.count:
            why = from_record(self.failures.why)
        sentences = [message("savepoint-kept", why=why)]
        saved = self._file.record.get("python", PYTHON)
        if saved != PYTHON:
            sentences.append(message("savepoint-of-other-python", saved=saved, here=PYTHON))
        self._file.keep_run()
        report(losses.join(sentences, " "))

    # ---- loading it ----

    def watch(self, meeting: Meeting | None) -> None:
        """From now on, a crash or a failure of another rank replaces the program."""
        if not self.is_allowed or self._is_watching:
            return
        self._is_watching = True
        self._meeting = meeting
        if self.origin is None:
            return
        self._prepare(message("load-crashed"))
        if meeting:
            self._keeper.host.timer.call_soon(self._poll)

    def stay_in_process(self) -> None:
        """Leaves a failure to the next attempt, because the set-up does what a process can do only once."""
        self.origin = None
        origins.cancel_restart()

    def count_load(self) -> None:
        """Records that a load starts, so that a later attempt knows if it was killed."""
        if self._is_watching:
            self._has_counted = True
            self._update(unfinished_loads=self._kills + 1)

    def finish(self) -> None:
        """Ends the watch, because the savepoint has loaded, is refused, or does not exist."""
        if not self._is_watching:
            return
        self._is_watching = False
        origins.cancel_restart()
        if self._has_counted:
            self._update(unfinished_loads=None)

    def fail(self, why: str) -> None:
        """Replaces the program, or raises Refused. Returns only if the failure is to remain a refusal."""
        if not self._is_watching:
            return
        left = {*self._ways[1:], *self._stored}
        may_take_change = RESTORE in left if self._meeting else bool(left)  # ranks take one only by restoring
        if self._is_long_training and has_code(why, CHANGE_CODES) and not may_take_change:
            return
        why = self._tell_other_ranks(why)
        if self._stored and has_code(why, CHANGE_CODES):  # which may have repaired what they raised
            self._ways += self._stored
            self._stored = {}
            self._update(failed_ways=None)
        is_set_up = bool(self._ways) and self._ways[0] != RESTORE
        if self.origin is None and self._meeting and is_set_up and LOST_RANK.search(why):
            return  # that says nothing about the savepoint, so the next attempt tries it again
        if self.origin is None and self._ways[1:]:
            self._store_failure(self._describe(why))
            raise Refused(message("next-attempt-rebuilds", why=why))
        if self.origin is None:
            self._update(load_failure=to_record(why))
            raise Refused(message("next-attempt-starts-plainly", why=why))
        self._prepare(why)
        origins.restart_as_prepared()

    def _tell_other_ranks(self, why: str) -> str:
        """Returns the failure of the first rank. The others fail too once they lose their connections to it."""
        if self._meeting is None:
            return why
        try:
            return from_record(self._meeting.raise_alarm(to_record(why)))
        except OSError:  # the others have lost the store too
            return why

    def _describe(self, why: str) -> str:
        """Returns why the present way has not loaded, as the reason for taking the next."""
        return message("restoring-fails", why=why) if self._ways[:1] == [RESTORE] else why

    def _store_failure(self, why: str) -> None:
        """Keeps later commands from taking the present way, unless the code changes."""
        from reitos.state.common.user_code import own_modules
        paths = [getattr(sys.modules.get(name), "__file__", None) for name in ("__main__", *own_modules)]
        self._stored = self._stored | self._earlier.failed | {self._ways[0]: to_record(why)}
        self._update(failed_ways={"ways": self._stored, "code": _read_times(filter(None, paths))})

    def _prepare(self, why: str) -> None:
        """Prepares the program that follows if the present way fails to load."""
        failures = replace(self.failures, why=self.failures.why or to_record(why))
        failures.failed = failures.failed | dict.fromkeys(self._ways[:1], to_record(self._describe(why)))
        if not self._ways[1:]:
            failures.count += 1
            failures.failed.pop(RESTORE, None)  # a set-up may be slow, so it runs for one savepoint only
        self._prepare_restart(failures)

    def _prepare_restart(self, following: Failures) -> None:
        assert self.origin is not None
        following = replace(following, children=sorted(self.origin.children), programs=following.programs + 1,
                            alarm=self._meeting.alarm if self._meeting else "")
        self.origin.prepare_restart({VARIABLE: json.dumps(asdict(following))})

    # ---- after the load ----

    def on_difference(self, text: str) -> None:
        """Replaces a program whose repeated steps have raised an exception, or differ. `text` says how.

        A restored run that differs is rebuilt, and returns to restoring if that fails. Any other goes on. So do
        ranks, because some may have finished already. Their next attempt is rebuilt.
        """
        from reitos.autosave.records import ways
        earlier = self._earlier
        why = to_record(message("restoring-differs", result=text.rstrip(".")))
        if self._meeting and self._ways[:1] == [RESTORE]:
            self._update(restore_failure=why)
        if not self.is_allowed or self.origin is None or self._meeting or self.origin.find_obstacle():
            return
        if self._has_raised and ways.is_allowed(REBUILD):  # a forced restore would be repeated for ever
            self._prepare_restart(replace(earlier, failed=earlier.failed | self._stored))
        elif self._ways[:2] == [RESTORE, REBUILD] and not earlier.doubt:
            self._prepare_restart(replace(earlier, doubt=self._file.record.get("restore_failure", why)))
        else:
            return
        for stream in sys.stdout, sys.stderr:
            with contextlib.suppress(OSError, ValueError, AttributeError):  # closed, or replaced
                stream.flush()
        origins.restart_as_prepared()

    def on_savepoint(self) -> None:
        """Forgets what has failed for the last savepoint."""
        if self._file.record.keys() & {"failed_ways", "own_error"}:
            self._stored = {}
            self._update(failed_ways=None, own_error=None)

    def on_error(self, error: str, has_progressed: bool, is_external: bool, is_repeating: bool) -> str:
        """Holds an exception against the present way. Returns why no way is left, if so.

        The attempt that has taken the savepoint may have raised the same kind of exception. That is the
        program's own if that attempt ran from the first line, and never a reason to start over. Nor is one
        that `is_external`. Restoring only moves behind rebuilding at first, since that may not load at all.
        `is_repeating` says that the first attempt had passed this step.
        """
        if self._meeting and LOST_RANK.search(error):
            return ""
        why = message("rebuilt-run-raised", error=error)
        if self._ways[:1] == [RESTORE]:
            why = message("restoring-raised", error=error)
            self._update(restore_failure=to_record(why))
        kind = error.partition(":")[0]
        if has_progressed:
            self._update(own_error={"kind": kind, "had_continued": bool(self._ways)})
        if has_progressed or is_external or not self._ways or not self.is_allowed:
            return ""
        if self._ways[:2] == [RESTORE, REBUILD]:
            return ""
        own = self._file.record.get("own_error", {})
        if own.get("kind") == kind and not (own["had_continued"] and self._ways[1:]):
            return ""
        if losses.code_of(self._reason) == "restoring-raised":
            self._stored[RESTORE] = to_record(self._reason)
            self._ways = [self._ways[0], *(way for way in self._ways[1:] if way != RESTORE)]
        is_last = not self._ways[1:] or self._ways[0] == FLOOR  # the ways after it may not load at all
        if self._trains and is_last and not is_repeating:
            report(message("training-kept", start_over=self._file.start_over))
            return ""
        self._has_raised = True
        self._store_failure(why)
        return "" if self._ways[1:] else why

    def _poll(self) -> None:
        """For the timer's thread, because the main one may be waiting for the rank that has failed."""
        assert self._meeting
        with contextlib.suppress(OSError):  # the main thread reports a lost store, and has deadlines
            if self._is_watching and self.origin and (why := self._meeting.read_alarm()):
                self._prepare(from_record(why))
                origins.restart_as_prepared()
            if self._is_watching:
                self._keeper.host.timer.call_later(POLL_S, self._poll)

    def _update(self, **fields: object) -> None:
        try:
            with self._keeper.files.unobserved():
                self._file.note_load(**fields)
        except OSError as error:
            report(message("run-file-not-updated", path=self._file.name, why=error))
