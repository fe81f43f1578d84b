"""The result of `reitos run NOTEBOOK --resume`. src/cli/runner/nbresult.c makes the kernel call this module.

The result is one more version after that of the last cell, with the output notebook among its files. The runner
shows what these functions print, and recognizes the two exceptions by their names.
"""

from __future__ import annotations

import json
import os
from typing import Any

from reitos.kernel import current
from reitos.script import Refused
from reitos.script.results import sending
from reitos.script.results.label import Label, identify_command
from reitos.script.results.lookup import Lookup
from reitos.script.steps.step_files import shown
from reitos.state.common.record import Background, Cell

_command = ""  # see identify_command(); empty unless this kernel's files go to a mirror


class ResultReturned(Exception):
    """The files and the output notebook are in place, and no cell is to run."""


class ResultRefused(Exception):
    """No cell is to run, and the command fails. The reason has been printed."""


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
    if not is_lost:
        return
    os.unlink(output)  # it stays lost if this attempt fails; the runner writes it again before any cell runs
    lookup = Lookup(keeper, watch, _command, "This notebook", _say,
                    how_to_run=f"delete {shown(output)} and repeat the command")
    keeper.carrier.rules.output_notebook = output
    try:
        if lookup.return_files():
            raise ResultReturned
    except Refused as error:
        _say(str(error))
        raise ResultRefused from error
    finally:
        keeper.carrier.rules.output_notebook = ""


def finish(output: str) -> None:
    """Sends the result, and waits for the mirror. The runner has written all of `output`."""
    keeper = current.keeper
    if keeper is None or not _command or keeper.is_off or keeper.last_saved_cell is None:
        return
    carrier = keeper.require_carrier()
    carrier.finish({output}, sending.flush_open_files())
    cell = AfterLastCell(keeper.last_saved_cell, set())
    cell.label = Label.of_this_run(_command, "", carrier.origin)
    keeper.save_all(cell)
    sending.await_arrival(keeper, _say)
