"""MLflow. Its runs are ordinary library state. This adapter keeps a restored run from logging a row twice.

1. Each save includes the mark of the last row of each metric: its timestamp and step.
2. After a restore, the first row of a metric reads that metric's history. The rows after the mark are those
   that an earlier attempt has logged since the save.
3. A new row that equals one of them is left out. Any other row is sent, because MLflow cannot delete or replace
   a row. If its step is then there twice, a notice says so.

The stores are patched, and not the client, because asynchronous logging also ends in their log_batch(). Its
threads run this code too. A store in the working folder returns to the savepoint, and so has no later rows.
"""

from __future__ import annotations

import functools
import sys
import types
from typing import Any

from reitos.adapters import Adapter
from reitos.patches import patching
from reitos.state.common.measurements import is_timing
from reitos.state.common.notices import warned
from reitos.wording.messages import message

CLIENT = "mlflow.tracking._tracking_service.client"

adapter = Adapter("mlflow", tested="3.19")
adapter.needs(CLIENT, "TrackingServiceClient.get_metric_history")
ROWS = adapter.patch("log_metric, log_batch, create_run and get_run of MLflow's REST and SQL stores",
                     "Notes each metric's last row. After a restore, leaves out the rows that the store has.")

Marks = dict[str, dict[str, tuple[int, int]]]  # by a run's ID and a metric's key

_marks: Marks = {}
# By the ID of a restored run, a metric's key and a step: the earlier rows that are yet to be repeated.
_earlier: dict[str, dict[str, dict[int, list[Any]]]] = {}
_reported: set[str] = set()  # the IDs of runs


def restore_marks(marks: Marks | None) -> None:
    """Stored states name this function."""
    global _marks, _earlier
    _marks = marks or {}
    _earlier = {run_id: {} for run_id in _marks}
    _reported.clear()


@adapter.library_state("loop_progress", restore_marks)
def copy_marks() -> Marks | None:
    return {run_id: marks.copy() for run_id, marks in _marks.copy().items()} or None


def read_later_rows(store: Any, run_id: str, key: str) -> dict[int, list[Any]]:
    """Returns the rows that follow the metric's mark, by step. Raises whatever the store raises."""
    read_pages = sys.modules[CLIENT].TrackingServiceClient.get_metric_history
    history = read_pages(types.SimpleNamespace(store=store), run_id, key)
    mark = _marks[run_id].get(key, (0, 0))
    # The steps alone decide only if the marked row has not arrived, because they may start again in each fold.
    has_mark = not mark[0] or any(row.timestamp == mark[0] for row in history)
    later: dict[int, list[Any]] = {}
    for row in history:
        if (row.timestamp, row.step) > mark if has_mark else row.step > mark[1]:
            later.setdefault(row.step, []).append(row)
    return later


def take_equal_row(store: Any, run_id: str, row: Any) -> Any:
    """Returns the earlier row that `row` repeats, or None. Each earlier row is returned once."""
    metrics = _earlier[run_id]
    if row.key not in metrics:
        try:
            metrics[row.key] = read_later_rows(store, run_id, row.key)
        except Exception as error:
            if patching.is_from_signal_handler(error.__traceback__):
                raise
            del _earlier[run_id]  # so that the store is not asked again
            warned.emit(message("mlflow-history-unread", why=type(error).__name__))
            return None
    steps = metrics[row.key]
    candidates = steps.get(row.step, [])
    for index, old in enumerate(candidates):
        is_equal = repr(float(old.value)) == repr(float(row.value))  # also for NaN
        # A history does not say which logged model a row belongs to.
        if (is_equal or is_timing(row.key)) and not row.model_id:
            return candidates.pop(index)
    if candidates and run_id not in _reported:
        _reported.add(run_id)
        warned.emit(message("mlflow-steps-twice", first=row.step, last=max(steps), key=row.key))
    return None


def is_new(store: Any, run_id: str, row: Any) -> bool:
    """Moves the metric's mark, and returns whether the row must be sent. After any error, it must."""
    old = None
    with ROWS.recording():
        if run_id in _earlier:
            old = take_equal_row(store, run_id, row)
        _marks.setdefault(run_id, {})[row.key] = (old or row).timestamp, row.step
    return old is None


def note_run(run: Any, *_: Any, **__: Any) -> None:
    """Makes a run known that may not have any metric at the next save."""
    _marks.setdefault(run.info.run_id, {})


def patch_store(cls: Any) -> None:
    send_row, send_batch = cls.log_metric, cls.log_batch

    @functools.wraps(send_row)
    def log_metric(self: Any, run_id: str, metric: Any) -> None:
        if is_new(self, run_id, metric):
            send_row(self, run_id, metric)

    @functools.wraps(send_batch)
    def log_batch(self: Any, run_id: str, metrics: Any, params: Any, tags: Any) -> None:
        send_batch(self, run_id, [row for row in metrics if is_new(self, run_id, row)], params, tags)

    ROWS.replace(cls, "log_metric", log_metric)
    ROWS.replace(cls, "log_batch", log_batch)
    for name in "create_run", "get_run":
        ROWS.observe(cls, name, after=note_run)


adapter.on_import("mlflow.store.tracking.rest_store")(lambda module: patch_store(module.RestStore))
adapter.on_import("mlflow.store.tracking.sqlalchemy_store")(lambda module: patch_store(module.SqlAlchemyStore))
