"""The steps that tools/compare/commands/recorder.c runs in the kernel. Each leaves its JSON reply in a file.

A step is a silent request, after which the next save checks every variable for changes. A recorded version
therefore never depends on a guess about what its cell touched.
"""

from __future__ import annotations

import difflib
import json
import math
import numbers
import os
import sys
from pathlib import Path
from typing import Any

from reitos.patches import import_hooks
from reitos.repro import seeding
from reitos.repro.data_order import DataOrder
from reitos.repro.environment import Environment
from reitos.repro.order_file import OrderWriter, read_passes

SAVE_SECONDS = 3600


def read_metric(namespace: dict[str, Any], name: str) -> float:
    """Raises ValueError, with the reason, unless the variable holds one finite number."""
    if name not in namespace:
        near = difflib.get_close_matches(name, [key for key in namespace if isinstance(key, str)], n=1)
        raise ValueError("the notebook has no such variable" + (f"; did you mean {near[0]}?" if near else ""))
    value = namespace[name]
    shape = getattr(value, "shape", None)
    if not isinstance(value, type) and shape is not None and all(size == 1 for size in shape):
        value = value.item() if hasattr(value, "item") else value.numpy().item()
    if not isinstance(value, numbers.Real):
        raise ValueError(f"it is a {type(value).__name__}, not a single number")
    if not math.isfinite(value):
        raise ValueError(f"its value is {value}")
    return float(value)


def find_keeper() -> Any:
    keeper = getattr(sys.modules.get("reitos.kernel.current"), "keeper", None)
    if keeper is None:
        raise RuntimeError("Cannot record: this kernel does not save its state. Check that the daemon does "
                           "not run with --no-state, and see the kernel's stderr.log.")
    return keeper


class Session:
    def __init__(self, job: dict[str, Any]) -> None:
        self._metrics: list[str] = job["metrics"]
        self._keeper = find_keeper() if "output" in job else None
        self._environment = Environment()
        self._unsaved_cells: list[str] = []
        self._cells = 0
        writer = OrderWriter(Path(job["output"]).with_suffix(".order.gz"), job["id"]) if self._keeper else None
        replay = read_passes(**job["replay"]) if "replay" in job else None
        self._order = DataOrder(writer, replay, job["order_seed"])
        if job["hide_gpus"]:  # the shim replaces this variable when it shares GPUs
            os.environ["CUDA_VISIBLE_DEVICES"] = ""
        if writer or replay is not None or job["order_seed"] is not None:
            import_hooks.when_imported("torch.utils.data.dataloader", self._order.install)
        if job["deterministic"]:
            seeding.enable_determinism()
        if job["seed"] is not None:
            seeding.seed_libraries(job["seed"])

    def _wait_for_version(self, keeper: Any) -> int | None:
        """The version that holds the current variables, or None if the cell was not saved."""
        if keeper.queue.flush(SAVE_SECONDS) and not keeper.saver.off and keeper.queue.complaint is None:
            return keeper.version or 0
        self._unsaved_cells.append(str(self._cells))
        return None

    def _read_metrics(self) -> tuple[dict[str, float], dict[str, str]]:
        values, problems = {}, {}
        for name in self._metrics:
            try:
                values[name] = read_metric(sys.modules["IPython"].get_ipython().user_ns, name)
            except (ValueError, TypeError, AttributeError, OverflowError) as error:
                problems[name] = str(error)
        return values, problems

    def finish_cell(self) -> dict[str, Any]:
        self._cells += 1
        order = self._order.finish_cell()
        warnings = list(self._order.warnings())
        if self._keeper is None:
            return {"warnings": warnings}
        metrics, problems = self._read_metrics()
        cell = {"version": self._wait_for_version(self._keeper), "order": order, "metrics": metrics or None}
        run = {"lineage": self._keeper.lineage, "metrics": metrics, "metric_errors": problems,
               **self._order.describe(), **self._environment.describe()}
        warnings += [f"metric {name} was not recorded: {problem}" for name, problem in problems.items()]
        if self._unsaved_cells:
            warnings.append(f"unsaved cells cannot be compared: {', '.join(self._unsaved_cells)}")
        return {"run": run, "warnings": warnings,
                "cell": {key: value for key, value in cell.items() if value is not None}}


current: Session | None = None


def start(exchange: str) -> None:
    global current
    current = Session(json.loads(Path(exchange).read_bytes()))
    Path(exchange).write_text("{}")


def finish_cell(exchange: str) -> None:
    if current is None:
        raise RuntimeError("The kernel process was replaced, so the run cannot be recorded; run it again.")
    Path(exchange).write_text(json.dumps(current.finish_cell()))
