"""What the process that continues a run and its scratch processes tell each other, in pickled files."""

from __future__ import annotations

import os
import pickle
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.inputs.changed import ChangedInputs
from reitos.autosave.setup.program import Program
from reitos.autosave.setup.route import Route

JOB = "job"  # these are file names in the job's folder
CONTROL = "control"
EDITED = "edited"


@dataclass
class Side:
    """One run of the pair. It sees `inputs` in place of the present ones."""

    program: Program
    route: Route
    inputs: ChangedInputs = field(default_factory=ChangedInputs)
    image: list[int] = field(default_factory=list)  # the descriptors of a cell program's version


@dataclass
class Job:
    control: Side
    edited: Side
    path: list[str]  # sys.path at the program's start


@dataclass
class Outcome:
    """How a side has ended."""

    failure: Any = None  # the record of a message
    result: bytes = b""  # the control's pickled outline, or the edited side's pickled differences


def write(folder: str, name: str, value: object) -> None:
    """Writes a file that appears only once it is complete."""
    path = os.path.join(folder, name)
    with open(path + ".part", "wb") as file:
        pickle.dump(value, file, pickle.HIGHEST_PROTOCOL)
    os.rename(path + ".part", path)


def read(folder: str, name: str) -> Any:
    """Returns what write() has written, or None."""
    try:
        with open(os.path.join(folder, name), "rb") as file:
            return pickle.load(file)  # noqa: S301 - the folder is private
    except FileNotFoundError:
        return None
