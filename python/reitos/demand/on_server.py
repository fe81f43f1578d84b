"""A kernel on a host without a GPU: suspends a cell that needs one, so that it continues in a job.

That happens before the cell or statement if its code shows the need. Otherwise it happens at the first CUDA
call, and the job repeats the code since the *restart point*: the cell's last savepoint, or its start.
"""

from __future__ import annotations

import ast
import os
import re
import sys
import threading
import time
import types
from typing import TYPE_CHECKING, Any, NoReturn

from reitos.analysis.mentions import LOOKING
from reitos.analysis.source import compiled
from reitos.autosave.frames.cell_code import is_transparent_magic
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.demand.prediction import Signs
from reitos.demand.remote_gpu import RemoteGpu
from reitos.demand.repeated_output import RepeatedOutput
from reitos.demand.side_effects import SideEffects
from reitos.demand.suspension import CannotMove, Suspension
from reitos.patches.patching import Patch
from reitos.state.common.host import Host
from reitos.state.common.notices import Notices
from reitos.state.frames.syntax import walk_scope
from reitos.state.pytorch import displaced
from reitos.state.restoring import placement
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.wording import messages
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.demand.displaced_use import DisplacedUse

REPEAT_MAX_S = 2  # longer work gets a restart point behind it
SAVING_S, SAVING_SHARE = 1, 0.05  # the time that a cell may spend on restart points, and its share beyond that
TIMING_MAGICS = re.compile(r"\A\s*%%(time|timeit|capture)\b.*|(?<![^\s=])%time(it)? +")
GPU_PROGRAM = re.compile(r"^\s*!.*?\b(nvidia-smi|torchrun|accelerate launch|python3? +\S+\.py)\b", re.MULTILINE)
INTERNAL_MODULES = "reitos.state.", "reitos.kernel.", "reitos.autosave.", "reitos.magics"

INPUT = Patch("kernel._input_request",
              "With GPU jobs on demand, a cell that has read input does not start again in a job.")


class GpuNeeded(BaseException):
    """No Exception, because code that falls back to the CPU would hide it."""

    def _render_traceback_(self) -> list[str]:
        return [f"GpuNeeded: {self}"]


def _is_internal() -> bool:
    """Whether the caller saves or restores state, as opposed to running the notebook's code."""
    frame: types.FrameType | None = sys._getframe()
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        if module.startswith(INTERNAL_MODULES):
            return True
        if module == "IPython.core.interactiveshell" and frame.f_code.co_name == "run_code":
            return False
        frame = frame.f_back
    return False


def _may_call_library(node: ast.AST) -> bool:
    return isinstance(node, ast.Call) and getattr(node.func, "id", None) not in LOOKING


class OnServer:
    """An autosave.service.Observer."""

    def __init__(self, host: Host, suspension: Suspension, gpu: RemoteGpu, output: RepeatedOutput,
                 changes: Changes, cells: CellTracker, notices: Notices) -> None:
        self._host, self._suspension, self._gpu, self._output = host, suspension, gpu, output
        self._changes, self._notices = changes, notices
        assert cells.watch.files is not None
        self._effects = SideEffects(cells.watch, cells.watch.files.files.follow())
        self._pid = os.getpid()
        self._gpu_cells: set[str] = set()  # sources that needed the GPU when it was too late to move
        # Of the running cell:
        self._cell: RunningCell | None = None
        self._mode: DisplacedUse | None = None
        self._obstacle: str | None = None  # why an attempt to move has failed
        self._is_interrupted = self._has_started = False
        self._head: int | None = None
        self._started = self._restart_time = self._saving_time = 0.0
        gpu.on_use = self._on_use
        self._watch_input(host.ipython.kernel)

    def _watch_input(self, kernel: Any) -> None:
        ask = kernel._input_request

        def input_request(*args: object, **options: object) -> object:
            self._effects.has_read_input = True
            return ask(*args, **options)

        INPUT.replace(kernel, "_input_request", input_request)

    # ---- before the cell ----

    def on_request(self, code: str, continued: Autosave | None) -> None:
        self._obstacle, self._is_interrupted = None, False
        try:
            if self._is_gpu_cell(code, continued) and self._gpu.applies():
                self._suspension.save_finished_cells()
                if continued or self._suspension.head() is not None:
                    self._check_move(None, is_current=True)
                    self._suspension.suspend(continued, job=1)
        except CannotMove as error:  # the prediction may be wrong, so only a CUDA call fails the cell
            self._obstacle = str(error)
        except KeyboardInterrupt:  # the request must get its reply
            self._is_interrupted = True
        except Exception:  # noqa: BLE001 - likewise
            self._notices.log_error("cannot move the kernel before its cell")

    def _is_gpu_cell(self, source: str, continued: Autosave | None) -> bool:
        if continued:
            return continued.in_gpu_job or source in self._gpu_cells
        if source in self._gpu_cells:
            return True
        if "torch" not in sys.modules:
            return False
        code = compiled(self._host.to_python(TIMING_MAGICS.sub("", source)))
        return code is not None and Signs(code, self._host.namespace).predict_gpu()

    def _check_move(self, savepoint: Autosave | None, is_current: bool) -> None:
        self._suspension.require_nothing_lost()
        self._suspension.flush_output()
        self._notices.show_pending()
        self._notices.show(message("job-needed"), False)
        self._suspension.require_restorable(savepoint, is_current)

    # ---- between its statements ----

    def on_cell_start(self, cell: RunningCell) -> None:
        self._cell, self._has_started = cell, False
        self._head = self._suspension.head()
        self._started, self._saving_time = time.monotonic(), 0.0
        cell.saved.subscribe(self._set_restart_point)
        if program := GPU_PROGRAM.search(cell.source):
            self._gpu.report_undetected(f"`{program[1]}`")

    def _set_restart_point(self) -> None:
        self._effects.restart()
        self._output.recorded, self._restart_time = {}, time.monotonic()

    def _has_restart_point(self, cell: RunningCell) -> bool:
        head_is_start = self._head is not None and self._head == self._suspension.head()
        return head_is_start or bool(cell.execution.last_name)

    def before_statement(self, statement: ast.stmt | None, code: types.CodeType) -> None:
        cell = self._cell
        assert cell is not None
        if self._is_interrupted:
            raise KeyboardInterrupt
        if not self._has_started:
            self._has_started = True
            self._watch_displaced(cell)
            self._set_restart_point()
        self._gpu.report_undetected_libraries()
        if statement is None or self._obstacle:
            return
        call: Any = getattr(statement, "value", statement)
        if is_transparent_magic(call, self._host):
            code = compiled(self._host.to_python(str(getattr(call.args[-1], "value", "")))) or code
        signs = Signs(code, cell.namespace)
        if cell.source in self._gpu_cells or signs.predict_gpu():
            self._move_before(cell, statement)
        elif signs.allow_gpu() and self._needs_restart_point(cell, statement):
            started = time.monotonic()
            cell.save_before(statement)
            self._saving_time += time.monotonic() - started

    def _watch_displaced(self, cell: RunningCell) -> None:
        if "torch" not in sys.modules:
            return
        may_load_more = self._changes.late is not None or bool(cell.execution.last_name)
        if may_load_more or displaced.exist() and placement.may_use(self._host, self._changes, cell.source):
            if self._gpu.applies():
                from reitos.demand.displaced_use import DisplacedUse
                self._mode = DisplacedUse(self._on_use, _is_internal)
                self._mode.__enter__()

    def _needs_restart_point(self, cell: RunningCell, statement: ast.stmt) -> bool:
        now = time.monotonic()
        if self._saving_time > SAVING_S + SAVING_SHARE * (now - self._started):
            return False
        if self._mode is None and not any(map(_may_call_library, walk_scope(statement))):
            return False
        if now - self._restart_time > REPEAT_MAX_S or not self._has_restart_point(cell):
            return True
        return bool(self._output.recorded or self._effects.describe())

    def _move_before(self, cell: RunningCell, statement: ast.stmt) -> None:
        if not self._gpu.applies():
            return
        try:
            if not cell.save_before(statement, compares_all=True):
                self._suspension.require_nothing_lost()
                raise CannotMove(cell.execution.obstacle or message("move-state-unsaved"))
            savepoint = self._suspension.last_savepoint(cell.execution)
            self._check_move(savepoint, is_current=True)
            self._suspension.suspend(savepoint, job=1)
        except CannotMove as error:
            self._obstacle = str(error)

    def on_cell_end(self) -> None:
        if self._mode is not None:
            self._mode.remove()
        self._cell = self._mode = self._output.recorded = None
        self._effects.flush()
        self._gpu.report_undetected_libraries()

    # ---- at the first CUDA call ----

    def _on_use(self) -> None:
        if _is_internal():
            return
        cell = self._cell
        if cell is not None:
            self._gpu_cells.add(cell.source)
        if cell is None or threading.get_native_id() != self._pid:
            raise RuntimeError(str(message("gpu-outside-main-thread", worker=messages.worker)))
        try:
            self._move_from_restart_point(cell)
        except CannotMove as error:
            raise GpuNeeded(str(message("gpu-cannot-migrate", error=error))) from None

    def _move_from_restart_point(self, cell: RunningCell) -> NoReturn:
        if self._obstacle:
            raise CannotMove(self._obstacle)
        effect = self._effects.describe()
        if not self._output.is_complete():
            effect = message("gpu-effect-output")
        elif not self._has_restart_point(cell):
            self._suspension.require_nothing_lost()
            effect = message("gpu-effect-no-state")
        if effect:
            raise GpuNeeded(str(message("gpu-would-repeat", worker=messages.worker, effect=effect)))
        savepoint = None
        if cell.execution.last_name:
            savepoint = self._suspension.last_savepoint(cell.execution)
        self._check_move(savepoint, is_current=False)
        self._suspension.suspend(savepoint, job=1, shown=self._output.recorded)
