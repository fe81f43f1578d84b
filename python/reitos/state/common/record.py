"""What a version tells of its cell: a part of its record (docs/internals/formats.md)."""

import datetime
import time

from reitos.state.common.errors import readable
from reitos.wording.losses import code_of
from reitos.wording.messages import message_in

SHOWN_MAX = 5      # names in a sentence
REASON_MAX = 500
GAP_MARK = " is not saved: "  # the code of a note on a cell without a version; stored, so it cannot change


def text_of(error):
    """As a traceback's last line. An exception of the notebook may fail at that, too."""
    name = type(error).__name__
    try:
        said = str(error)
    except Exception:
        said = "?"
    return readable(f"{name}: {said}")[:REASON_MAX] if said else name


def moment(seconds):
    """As text; later ones are greater."""
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


class Cell:
    """One cell that has ended and is to be saved."""

    names = {}  # what it read, bound and did: reitos.state.saving.effects
    error_code = None  # of the catalogue, if the error is ours
    execution_key = ""  # of a cell with savepoints; the same however often it continues
    earlier_seconds = 0.0  # that it had run up to the savepoint from which it has continued
    done = True
    coalesced = False  # it has a log entry, and a later save includes its changes
    unchanged = False  # it changed no variable, so it does not displace another kernel's state as the latest
    autosave = False   # it does not become the kernel's current version (reitos.autosave)
    autosave_names = {}  # {name: whether it refers to this version from now on, or is removed}
    may_defer = False  # it may stay in shared memory (daemon/save_queue.py)
    replaces_deferred = False  # it is the successor of a savepoint there, which is otherwise written first
    timeline_name = ""  # of an autosave: reitos.state.common.timeline
    undo_log = ""  # of an autosave: the name of its log, and of its witness (daemon/witness_store.py)
    drops_timeline = False  # of the executions whose names it removes, which nobody can go back in

    def __init__(self, source, began, result, host):
        ended = time.time(), time.monotonic()
        self.started, begin = began or ended
        self.seconds = ended[1] - begin
        self.source = source
        self.count = result and result.execution_count or host.execution_count - 1
        self.error = None
        if result is None:
            self.error = "CancelledError"
        elif not result.success:
            error = result.error_before_exec or result.error_in_exec
            self.error = text_of(error)
            self.error_code = code_of(message_in(error))

    def record(self, notes):
        cell = {"source": self.source, "execution_count": self.count, "status": "ok"}
        if self.error is not None:
            cell.update(status="error", error=self.error)
        if self.error_code:
            cell["error_code"] = self.error_code
        record = {"kind": "cell", "started": moment(self.started), "seconds": round(self.seconds, 6),
                  "cell": cell}
        if self.execution_key:
            record["execution"] = self.execution_key
        if self.earlier_seconds:
            record["earlier_seconds"] = round(self.earlier_seconds, 6)
        return {**record, "notes": notes} if notes else record


class Savepoint(Cell):
    """A moment in the middle of cell `count`."""

    done = False

    def __init__(self, source, began, count, host):
        super().__init__(source, began, None, host)
        self.count, self.error = count, None

    def record(self, notes):
        record = super().record(notes)
        record["cell"]["status"] = "running"
        return {**record, "kind": "savepoint"}


class Background(Cell):
    """What differs from the last save: changed since the cell, or left out of it since its reducer is slow."""

    def __init__(self, last, changed):
        self.started, self.seconds, self.source, self.error = time.time(), 0.0, last.source, None
        self.count, self.changed = last.count, changed

    def record(self, notes):
        names = sorted(self.changed - {None})
        some, more = ", ".join(names[:SHOWN_MAX]) or "the process", len(names) - SHOWN_MAX
        said = f"found when the kernel was idle: {some}" + (f" and {more} more" if more > 0 else "")
        return {**super().record([*notes, said]), "kind": "idle"}
