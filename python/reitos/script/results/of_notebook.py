"""The result of `reitos run NOTEBOOK --resume`. src/cli/runner/nbresult.c makes the kernel call this module.

The result is one more version after that of the last cell, with the output notebook among its files. The runner
shows what these functions print, and recognizes the two exceptions by their names.
"""

from __future__ import annotations

import contextlib
import json
import os
from pathlib import Path
from typing import Any

from reitos.kernel import current
from reitos.script import Refused
from reitos.script.results import sending
from reitos.script.results.label import Label, identify_command
from reitos.script.results.lookup import Lookup
from reitos.script.steps.step_files import shown
from reitos.state.common.record import Background, Cell
from reitos.wording.messages import message

_command = ""  # see identify_command(); empty unless this kernel's files go to a mirror


class ResultReturned(Exception):
    """The files and the output notebook are in place, and no cell is to run."""


class ResultRefused(Exception):
    """No further cell is to run, and the command fails. The reason has been printed."""


class AfterLastCell(Background):
    label: Label

    def record(self, notes: list[str]) -> dict[str, Any]:
        return self.label.add_to({**Cell.record(self, notes), "kind": "idle"})


def _say(text: str) -> None:
    print(text, flush=True)


def _read_cells(path: str) -> list[tuple[str, list[str]]]:
    """Returns the source and the tags of each code cell. The run's parameters are one of them."""
    with open(path, "rb") as file:
        cells = json.load(file)["cells"]
    return [("".join(cell["source"]), cell.get("metadata", {}).get("tags", []))
            for cell in cells if cell["cell_type"] == "code"]


def begin(output: str, allows_errors: bool, is_lost: bool) -> None:
    """Starts to follow the inputs. With `is_lost`, the runner has just made `output`, so a result may exist."""
    global _command
    keeper = current.keeper
    if keeper is None or keeper.carrier is None or not keeper.carrier.sends_files:
        return
    cells = _read_cells(output)
    _command = identify_command(cells, allows_errors)
    watch = sending.follow_inputs(keeper, "\n".join(source for source, _ in cells), [], {output})
    keeper.files.ignored.add(output)  # it changes during the run, and travels only with the result
    if not is_lost:
        return
    os.unlink(output)  # it stays lost if this attempt fails; the runner writes it again before any cell runs
    lookup = Lookup(keeper, watch, _command, "This notebook", _say,
                    how_to_run=f"delete {shown(output)} and repeat the command")
    try:
        if lookup.return_files():
            raise ResultReturned
    except Refused as error:
        _say(str(error))
        raise ResultRefused from error


def finish(output: str) -> None:
    """Sends the result once the runner has written all of `output`, and waits for it. Raises ResultRefused.

    Until the result has arrived, an empty file makes the runner call this again, although no cell is left.
    """
    keeper = current.keeper
    unsent = Path(f"{output}.unsent")  # src/cli/commands/notebooks/run.c has this name too
    if keeper and _command and not keeper.is_off and keeper.last_saved_cell:
        with keeper.files.unobserved(), contextlib.suppress(OSError):  # the folder is read-only or full
            unsent.touch()
        carrier = keeper.require_carrier()
        sending.list_files(carrier, {output}, _say)
        cell = AfterLastCell(keeper.last_saved_cell, set())
        cell.label = Label.of_this_run(_command, "", carrier.origin)
        keeper.save_all(cell)
        if why := sending.await_arrival(keeper, _say):
            _say(message("result-not-mirrored", why=why))
            raise ResultRefused
    unsent.unlink(missing_ok=True)
