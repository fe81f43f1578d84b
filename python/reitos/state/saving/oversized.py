"""Leaves out the variables that do not fit the space budget, so that the others are still saved.

After a refusal the daemon prunes what it may, and the save is repeated: only the store knows how much of it is
new. After a second refusal, the largest variables that changed are saved as missing, until they are assigned
again or there is space for them.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, NoReturn

from reitos import _state
from reitos.state.common.errors import Unsaveable
from reitos.state.common.notices import Notices
from reitos.state.common.restored import abridged
from reitos.state.daemon import codes
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.daemon.streaming import Streaming
from reitos.state.saving.changes import Changes
from reitos.wording.messages import coded

WARNED_CELLS = 2  # as in src/saving/history/budget_watch.c
SIZE_MIN = 64 << 10  # as in enc_sizes()
REFUSALS_MAX = 4  # of a save that seems to fit: it may have run while the daemon was pruning

# This spelling is stored, so it cannot change (wording/stored_reasons.py).
OVER_BUDGET = "its {mib:.1f} MiB do not fit --space-budget"


class Omitted:
    """Saved in place of a value. It is tried again once `needed` bytes are free.

    `own` is its size without the data that it took over from variables that were omitted before it.
    """

    def __init__(self, value: object, size: int, needed: int, own: int) -> None:
        self.own = own
        self.identity, self.size, self.needed = _state.Identity(value), size, needed

    def __reduce__(self) -> NoReturn:
        raise Unsaveable(OVER_BUDGET.format(mib=self.size / (1 << 20)))


class Oversized:
    """Runs on the kernel's loop, or in a cell of the main thread."""

    def __init__(self, queue: SaveQueue, changes: Changes, streaming: Streaming, notices: Notices,
                 referenced: Counter[str]) -> None:
        self._referenced = referenced  # bytes that stay in model files, and need no space
        self._queue, self._changes, self._streaming, self._notices = queue, changes, streaming, notices
        self._omitted: dict[str, Omitted] = {}
        self._durable_sizes: dict[str, int] = {}
        self._largest_save = 0  # in bytes, since all were durable
        self._own_sizes: dict[str, int] = {}  # at the first omission since all saves were durable
        self._refusals = 0
        self._has_just_omitted = False  # the next refusal may be of a save from before that
        self._is_readmitting = False  # reports of free space do not count those variables yet
        self._is_asking = False
        self._asked_after = -1  # the cell after which space for an omitted variable was last requested
        self._warning_round: int | None = None  # of notices, that first shows the budget's warning
        self._warning = ""  # the latest
        self._asked_unwarned = False
        self._cells_to_report = 0
        notices.round_shown.subscribe(self._report_warned_cell)
        queue.failed.subscribe(self._on_failure)
        queue.became_durable.subscribe(self._on_durable)

    def substitute(self, variables: dict[str, Any]) -> dict[str, Any]:
        for name, omitted in list(self._omitted.items()):
            if name in variables and omitted.identity.matches(variables[name]):
                variables[name] = omitted
            else:
                del self._omitted[name]
        return variables

    def note_captured(self, size: int) -> None:
        if not self._refusals:  # a repeated save also holds what is stored already
            self._largest_save = max(self._largest_save, size - self._referenced.total())

    def explain(self, code: str | None) -> str:
        """Sentences to follow the reason for a failed save, if that is the budget."""
        if code != codes.OVER_BUDGET:
            return ""
        sizes = Counter(self._changes.sizes) - self._referenced
        largest = [f"{name} ({size / (1 << 20):.1f} MiB)" for name, size in sizes.most_common()
                   if name in self._changes.namespace]
        advice = " To free space, see `reitos store du`."
        if not largest:
            return advice
        return f" Largest variables: {abridged(largest)}. Later saves leave out those that do not fit.{advice}"

    def on_notice(self, text: str, code: str | None) -> None:
        if code == codes.BUDGET_WARNING:
            self._notices.withdraw(codes.BUDGET_WARNING)
            self._warning_round = self._warning_round or self._notices.rounds + 1
            self._warning, self._cells_to_report = text, WARNED_CELLS
        self._notices.tell(coded("space-budget", text), True, code=code)

    def _report_warned_cell(self) -> None:
        """The day of grace of the notebooks that a warning names starts when a cell has shown it."""
        if self._cells_to_report:
            self._cells_to_report -= 1
            self._queue.send({"op": "warned", "text": self._warning})

    def _is_warned(self) -> bool:
        """Whether the warning has been shown before this cell, so that a removal cannot precede it."""
        return self._warning_round is not None and self._notices.rounds > self._warning_round

    def _request_space(self, size: int) -> None:
        self._asked_unwarned = not self._is_warned()
        self._queue.send({"op": "space", "bytes": size, "warned": self._is_warned()})

    def _on_durable(self, seq: int, count: int) -> None:
        if self._queue.waiting:
            return
        self._notices.withdraw(codes.OVER_BUDGET, codes.MEASURED)
        is_newly_warned = self._asked_unwarned and self._is_warned()
        if self._omitted and (is_newly_warned or (self._refusals and count != self._asked_after)):
            self._asked_after = count  # an earlier value has just become history, which can be pruned
            self._request_space(min(left.size for left in self._omitted.values()))
        self._largest_save = self._refusals = 0
        self._has_just_omitted = self._is_readmitting = False
        self._own_sizes = {}
        self._durable_sizes = self._changes.sizes
        self._changes.altered.clear()

    def _on_failure(self, count: int, why: str, code: str | None) -> None:
        if code != codes.OVER_BUDGET or self._is_asking:
            return
        self.note_captured(self._streaming.size)
        self._refusals += 1
        self._is_asking = True
        self._request_space(self._largest_save)

    def on_welcome(self, message: dict[str, Any]) -> None:
        """The new daemon may have another budget."""
        self._is_asking = False
        self._omitted.clear()
        self._cells_to_report = 0
        if message.get("notice"):
            self.on_notice(message["notice"], message.get("notice_code"))

    def on_space(self, free: int) -> None:
        was_asking, self._is_asking = self._is_asking, False
        if not was_asking:
            self._readmit(free)
            return
        may_fit = self._refusals <= 1 or (self._largest_save <= free and self._refusals < REFUSALS_MAX)
        if may_fit or self._omit_largest(free):
            self._queue.can_retry.emit()

    def _readmit(self, free: int) -> None:
        """Saves the smallest omitted variables again, as far as they fit together."""
        if self._refusals or self._is_readmitting:
            return
        left = free
        for omitted in sorted(dict.fromkeys(self._omitted.values()), key=lambda each: each.size):
            if omitted.needed <= free and omitted.own <= left:
                left -= omitted.own
                self._omitted = {name: other for name, other in self._omitted.items() if other is not omitted}
                self._is_readmitting = True
        if self._is_readmitting:
            self._queue.can_retry.emit()

    def _omit_largest(self, free: int) -> bool:
        """Returns whether the save is worth repeating."""
        namespace = self._changes.namespace
        sizes = {name: size for name, size in self._changes.sizes.items()
                 if name in namespace and name not in self._omitted}
        # A variable that shares data with an omitted one grows by it, and follows in the next round.
        changed = [name for name, size in sizes.items()
                   if name in self._changes.altered or size != self._durable_sizes.get(name)]
        sizes = {name: max(size - self._referenced[name], SIZE_MIN) for name, size in sizes.items()}
        total = sum(sizes[name] for name in changed)
        if self._has_just_omitted and total <= free:
            self._has_just_omitted = False
            return True
        self._has_just_omitted = bool(sizes)
        self._own_sizes = self._own_sizes or sizes
        for name in sorted(changed or sizes, key=sizes.__getitem__, reverse=True):
            value, size = namespace[name], sizes[name]
            needed = size
            if size <= free:  # it was refused all the same
                needed = free + size // 4
            omitted = Omitted(value, size, needed, min(size, self._own_sizes.get(name, 0)))
            for alias in [other for other, held in list(namespace.items()) if held is value]:
                self._omitted[alias] = omitted
            total -= size
            if total <= free:
                break
        return bool(sizes)
