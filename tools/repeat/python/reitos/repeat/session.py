"""Drives a kernel for the runner: records the cell that has ended, reuses the next ones where possible, and
prepares for the first one that must run."""

from __future__ import annotations

import os
import re
from typing import Any

from reitos.audit import events
from reitos.audit.cache import DamagedObject, Json
from reitos.repeat import process_state
from reitos.repeat.cell_audit import CellAudit
from reitos.repeat.images import RestoreError
from reitos.repeat.overwritten_files import OverwrittenFiles
from reitos.repeat.planner import NEEDS_HISTORY, READS_ALL, Planner
from reitos.repeat.report import explain_next_run
from reitos.repeat.task_session import TaskSession
from reitos.repro import seeding
from reitos.state.process import ambient, shell_state
from reitos.state.pytorch import autograd

# How Python, pandas, DuckDB, TorchScript and formula libraries report an unknown name.
UNKNOWN_NAME = re.compile("NameError|not defined|Table with name|undefined value|Unable to evaluate")
WIDGET_STATE = "application/vnd.jupyter.widget-state+json"


def apply_seeding(seed: int, deterministic: bool) -> None:
    if deterministic:
        seeding.enable_determinism()
    seeding.seed_libraries(seed)


def join_widgets(old: Json, new: Json) -> Json:
    """Returns the widget state that has the models of both."""
    models = old[WIDGET_STATE]["state"] | new.get(WIDGET_STATE, {}).get("state", {})
    return {WIDGET_STATE: {**old[WIDGET_STATE], "state": models}}


class Session:
    """start() and advance() return the reply that tools/repeat/commands/repeat.c expects."""

    def __init__(self, shell: Any, job: Json) -> None:
        os.environ.update(REITOS_REPEAT_CACHE=job["cache"], REITOS_REPEAT_FOLDER=job["folder"])
        self.shell, self.planner = shell, Planner(job)
        self.planner.cache.lock()
        host = self.planner.host
        if host.hash_seed and "REITOS_HASH_SEED_GIVEN" not in host.environment:  # see src/kernels/shim/kenv.h
            self.planner.cache.write_hash_seed(host.hash_seed)
        if self.planner.seeding:
            apply_seeding(**self.planner.seeding)
        self._overwritten = OverwrittenFiles(job["cache"], host)
        self.planner.keep_file = self._overwritten.keep
        self.tasks = TaskSession(self.planner)
        self.audit = CellAudit(shell, self.planner)
        self._widgets: set[str] = set()  # those that earlier cells created
        ambient.begin()

    def start(self) -> Json:
        with events.paused():
            self._keep_overwritten()  # by a command that was killed
            return self._reply(self._reuse_and_prepare())

    def advance(self, request: Json) -> Json:
        self.audit.stop()
        with events.paused():
            self._keep_overwritten()
            index = len(self.planner.done)
            # Identical tasks are told apart by their order in the cell, which continuing would start again.
            marked_outputs = None if self.tasks.end_cell(index) else request.get("marked_outputs")
            retry = self._find_misprediction(request["outputs"]) if request["failed"] else None
            if self._has_restored() and "<LostGraphBackward" in str(request["outputs"]):
                retry = "it shows the autograd graph of a restored tensor", NEEDS_HISTORY
            if failure := self.audit.variables.failure:
                retry = str(failure), NEEDS_HISTORY
            result = {"outputs": request["outputs"], "widgets": self._take_new_widgets(request["widgets"])}
            first = self.audit.extension.first
            if first and first.widgets:
                result["widgets"] = join_widgets(first.widgets, result["widgets"])
            try:
                self.audit.finish(result, request["failed"] or bool(retry), marked_outputs)
            except RestoreError as error:
                retry = str(error), NEEDS_HISTORY
                self.audit.note_aborted()
            self.planner.output_files.save(running=False)
            if retry:
                return self._reply(self._restart(index, *retry))
            restored = {"widgets": first.widgets if first else {}}
            if request["stop"]:
                self._close()
                return self._reply(restored)
            return self._reply(restored | self._reuse_and_prepare())

    def _keep_overwritten(self) -> None:
        """A longer loop writes to the shorter one's paths, where a clean run might have chosen new ones."""
        own_tokens = set() if self.audit.extension.first else self.planner.output_files.own_tokens()
        self.planner.notes += self._overwritten.settle(own_tokens)

    def _reply(self, fields: Json) -> Json:
        notes, self.planner.notes = self.planner.notes, []
        return {"reused": [], "notes": notes, **fields}

    def _close(self) -> None:
        self.audit.variables.reveal_loaded()  # for exit handlers
        self.tasks.close()
        self.planner.close()

    def _take_new_widgets(self, widgets: Json | None) -> Json:
        state = (widgets or {}).get(WIDGET_STATE, {})
        models = {name: model for name, model in state.get("state", {}).items() if name not in self._widgets}
        self._widgets.update(models)
        return {WIDGET_STATE: {**state, "state": models}} if models else {}

    def _has_restored(self) -> bool:
        """Returns whether the cell that has ended may have met values from the cache."""
        return bool(self.audit.variables.live_since or self.audit.extension.first)

    def _find_misprediction(self, outputs: list[Json]) -> tuple[str, str] | None:
        """The reason and the hint, if the cell failed for lack of something that a clean run would have."""
        errors = " ".join(f"{o['ename']}: {o['evalue']}" for o in outputs if o["output_type"] == "error")
        variables = self.audit.variables
        if self._has_restored() and (
            autograd.BACKWARD_ERROR in errors or re.match("RestoreError|DamagedObject", errors)
        ):
            return "it uses state that cannot be restored", NEEDS_HISTORY
        if UNKNOWN_NAME.search(errors) and (name := variables.find_hidden(errors)):
            return f"it uses {name} indirectly", NEEDS_HISTORY if variables.reach.everything else READS_ALL
        return None

    def _restart(self, index: int, reason: str, hint: str | None) -> Json:
        planner = self.planner
        if planner.last_attempt:
            raise RuntimeError(f"cannot run cell {index + 1}: {reason}")
        if hint:
            planner.add_hint(index, hint)
        if name := planner.rollback.find_irreversible():
            return self._give_up(f"Cell {index + 1} needs a restart ({reason}), but {name} has been modified.")
        planner.rollback.undo()
        planner.notes.append(f"Restarting the kernel for cell {index + 1}: {reason}.")
        return {"restart": True, "irreversible": planner.irreversible}

    def _give_up(self, problem: str) -> Json:
        self.planner.notes.append(problem)
        return {"give_up": True}

    def _reuse_and_prepare(self) -> Json:
        planner, reused = self.planner, []
        matches = [] if self.audit.in_background else planner.find_reusable()
        next_run = len(planner.done) + len(matches)
        try:
            for match in matches:
                reused.append(planner.reuse(match))
                self.audit.variables.discard(match.record)
                if next_run < len(planner.cells):
                    process_state.restore(match.record, planner.cache)
            if next_run == len(planner.cells):
                self._close()
            elif planner.codes[next_run] in planner.irreversible:
                problem = f"Cell {next_run + 1} would run twice, and it has used the network or a program."
                return {"reused": reused, **self._give_up(problem)}
            else:
                self._prepare(next_run)
        except RestoreError as error:
            return self._restart(next_run, str(error), NEEDS_HISTORY)
        except DamagedObject as error:
            return self._restart(next_run, str(error), None)
        return {"reused": reused}

    def _prepare(self, index: int) -> None:
        reasons = explain_next_run(self.planner)
        self.shell.execution_count = index + 1
        shell_state.number_inputs(self.shell, 0, "")
        self.planner.output_files.save(running=True)
        self._overwritten.begin()
        self.tasks.begin_cell(index, self.audit.library_use, self.shell.user_ns)
        self.audit.begin()
        if not self.audit.extension.first:  # otherwise a note already says where the cell continues
            self.planner.notes += reasons
