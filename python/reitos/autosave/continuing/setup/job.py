"""What the process that continues a run and its scratch processes tell each other, in pickled files."""

from __future__ import annotations

import os
import pickle
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.continuing.first_start.first_view import RunOutputs
from reitos.autosave.continuing.setup.noise import Readings
from reitos.autosave.continuing.setup.program import Program
from reitos.autosave.continuing.following.route import RouteStep
from reitos.autosave.files.inputs.changed import ChangedInputs
from reitos.autosave.sandbox.devices import Gpu

CONTROL = "control"  # these are file names in the job's folder
EDITED = "edited"
VARIED = "varied"
CONTENTS_BYTES_MAX = 256 << 20  # of the files in one outcome
KEPT_BYTES_MAX = 64 << 20  # of an outcome that serves a later attempt


@dataclass
class Side:
    """One run of the pair. It sees `inputs` in place of the present ones."""

    program: Program
    route: list[RouteStep]
    inputs: ChangedInputs = field(default_factory=ChangedInputs)
    image: list[int] = field(default_factory=list)  # the descriptors of a cell program's version


@dataclass
class RealSide:
    """The one side that a job runs outside the sandbox (real_run.py)."""

    name: str
    folder: str  # of its view of the files
    products: set[str]  # the existing files that it may replace


@dataclass
class Job:
    control: Side
    edited: Side
    path: list[str]  # sys.path at the program's start
    preload: list[str]  # libraries to import once for both sides
    gpus: list[Gpu]
    outputs: RunOutputs
    reference: bytes = b""  # the savepoint's pickled outline, in case the control lacks a saved file
    own_modules: list[str] = field(default_factory=list)  # they hide libraries of the same name
    first_contents: dict[str, bytes | None] = field(default_factory=dict)  # of files that the run has changed
    sees_outputs: bool = False  # at the control's first try
    caches: list[str] = field(default_factory=list)  # files of the first set-up that the sides see
    has_free_gpus: bool = False
    is_fork: bool = False  # the edited side then returns the files that it writes
    known: Outcome | None = None  # of the control, which then does not run
    real: RealSide | None = None


@dataclass
class Outcome:
    """How a side has ended."""

    failure: Any = None  # the record of a message, if it has not reached the loop
    outline: bytes = b""  # of the control, pickled
    differences: list[bytes] = field(default_factory=list)  # of the edited side from each outline, pickled
    varied: list[bytes] = field(default_factory=list)  # the same with other clocks and seeds, if that has run
    lacks_input: bool = False  # the control may have read a file without its saved contents
    read: set[str] = field(default_factory=set)  # files and folders
    unknown: list[str] = field(default_factory=list)  # those of them whose saved contents it lacked
    unread: list[str] = field(default_factory=list)  # the changed files and variables that it has not read
    folders: set[str] = field(default_factory=set)  # that it has created
    environment: dict[str, str] = field(default_factory=dict)  # the variables that it has set
    draws: dict[str, bytes] = field(default_factory=dict)  # digests of the global random generators
    options: dict[str, dict[str, Any]] = field(default_factory=dict)  # see library_options.py
    written: dict[str, int] = field(default_factory=dict)  # a checksum of each file that it has written
    contents: dict[str, bytes] = field(default_factory=dict)  # of those files, for a fork
    skipped: set[str] = field(default_factory=set)  # the commands that it would have run
    queries: dict[str, str] = field(default_factory=dict)  # the place of each command whose output it has read
    denied: list[str] = field(default_factory=list)  # see denials.py
    probed: set[str] = field(default_factory=set)  # the paths that it has looked for
    variables: set[str] = field(default_factory=set)  # that it has read from the environment
    has_secret: bool = False
    sent: bytes = b""  # see lone_rank.py

    # A side that is compared with this one must have the same of these.
    readings: Readings = field(default_factory=dict)
    folder: str = ""  # of the scratch process
    pid: int = 0
    salt: bytes = b""
    sees_outputs: bool = False
    uses_gpus: bool = False

    def list_paths(self) -> set[str]:
        """Returns all paths that the side has used."""
        return {*self.read, *self.probed, *self.folders, *self.written}

    def is_usable(self) -> bool:
        """Returns whether this control has an outline, or the savepoint's can take its place."""
        return self.failure is None or self.lacks_input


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
