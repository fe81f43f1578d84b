"""A witness as data and as JSON lines, to which each recorded step adds one (docs/internals/formats.md).

Its file is in the folder of its savepoint's undo log, so that both are removed together.
It is not flushed. It survives the end of the process, and after a power cut it may only be shorter.
"""

from __future__ import annotations

import json
import os
from dataclasses import dataclass, field
from typing import Any

from reitos import _state
from reitos.autosave.checking.witness.observation import describe_platform
from reitos.autosave.checking.witness.places import Hop, Position, Route
from reitos.autosave.checking.witness.probes import Probe
from reitos.autosave.checking.witness.samples import Fingerprint
from reitos.autosave.files.rewind import TakenBack
from reitos.autosave.files.written_files import WrittenFiles

FORMAT = 1
FILE = "witness"  # in the folder of the savepoint's undo log
UNCHANGED = 0  # in place of a fingerprint that equals the baseline's
INCOMPLETE = "incomplete"  # the run went on, but no further steps could be recorded
FINAL = "final"  # the run was to stop at the savepoint, so any steps are further ones (further_steps.py)
STOPPED = "stopped"  # a continuation was stopped, so --apply now overrules that
BYTES_MAX = 8 << 20  # far more than a recorder writes


@dataclass
class Series:
    """The steps of one loop. `baseline` has the fingerprints from before the first of them."""

    route: Route
    probes: list[Probe]
    baseline: list[Fingerprint | None]
    loss: float | None = None  # at the baseline
    started_at: float = 0  # since the epoch: when the steps' `seconds` were 0; it is 0 up to 0.6.0
    platform: dict[str, str] = field(default_factory=describe_platform)  # empty up to 0.6.0


@dataclass
class StepRecord:
    """One pass of a loop. It is known by `passes` if it has that, and otherwise by `position`."""

    series: int
    passes: int | None  # of the savepoint's own loop, since the savepoint
    position: Position | None
    seconds: float  # since the recording started, which may be well after the savepoint
    values: dict[int, Fingerprint]  # by the index of the probe
    loss: float | None = None
    has_threads: bool = False  # other threads of the program may have been changing values
    optimizer_steps: int = 0  # of the main thread since the savepoint; it is 0 up to 0.6.0


@dataclass
class Witness:
    loss_name: str = ""
    series: list[Series] = field(default_factory=list)
    steps: list[StepRecord] = field(default_factory=list)
    marks: set[str] = field(default_factory=set)
    outputs: list[TakenBack] | None = None  # of the first attempt, once a continuation has undone them


def _line(**fields: object) -> str:
    return json.dumps(fields, separators=(",", ":")) + "\n"


def header_line() -> str:
    return _line(format=FORMAT)


def loss_name_line(name: str) -> str:
    return _line(loss_name=name)


def mark_line(mark: str) -> str:
    """Returns a line that also ends one which a kill has cut short."""
    return "\n" + _line(mark=mark)


def series_line(series: Series) -> str:
    return _line(route=series.route, probes=series.probes, baseline=series.baseline, loss=series.loss,
                 started_at=series.started_at, platform=series.platform)


def outputs_line(outputs: list[TakenBack]) -> str:
    """Returns a mark, so that it is read after a damaged line, and ignored by earlier releases."""
    return "\n" + _line(mark="undone", outputs=outputs)


def step_line(step: StepRecord, series: Series) -> str:
    values = {index: UNCHANGED if value == series.baseline[index] else value
              for index, value in step.values.items()}
    return _line(series=step.series, passes=step.passes, position=step.position, seconds=round(step.seconds, 3),
                 loss=step.loss, threads=step.has_threads, optimizer_steps=step.optimizer_steps, values=values)


def _read_fingerprint(fields: list[Any]) -> Fingerprint:
    digest, sums, rounding, is_on_device = fields
    return Fingerprint(int(digest), list(map(float, sums)), float(rounding), bool(is_on_device))


def _read_loss(record: dict[str, Any]) -> float | None:
    return None if record["loss"] is None else float(record["loss"])


def _read_series(record: dict[str, Any]) -> Series:
    probes = [Probe(role, int(level), name, tuple(keys)) for role, level, name, keys in record["probes"]]
    baseline = [None if fields is None else _read_fingerprint(fields) for fields in record["baseline"]]
    if len(probes) != len(baseline):
        raise ValueError("the baseline does not fit the probes")
    return Series(tuple(Hop(*hop) for hop in record["route"]), probes, baseline, _read_loss(record),
                  float(record.get("started_at", 0)), dict(record.get("platform", {})))


def _read_step(record: dict[str, Any], witness: Witness) -> StepRecord:
    baseline = witness.series[record["series"]].baseline
    values = {}
    for index, fields in record["values"].items():
        earlier = baseline[int(index)]
        values[int(index)] = earlier if fields == UNCHANGED and earlier else _read_fingerprint(fields)
    position = None if record["position"] is None else tuple(record["position"])
    return StepRecord(record["series"], record["passes"], position, float(record["seconds"]), values,
                      _read_loss(record), bool(record["threads"]), int(record.get("optimizer_steps", 0)))


def _add_line(witness: Witness, record: dict[str, Any]) -> None:
    if "outputs" in record:
        witness.outputs = [TakenBack(*fields) for fields in record["outputs"]]
    elif "mark" in record:
        witness.marks.add(record["mark"])
    elif "loss_name" in record:
        witness.loss_name = record["loss_name"]
    elif "route" in record:
        witness.series.append(_read_series(record))
    elif "format" not in record:  # the header is repeated if the run goes on after the mark FINAL
        witness.steps.append(_read_step(record, witness))


def parse(text: str) -> Witness:
    """Returns the witness up to its first damaged line, and all marks. Another format gives an empty one."""
    witness = Witness()
    if not text.startswith(header_line()):
        return witness
    is_intact = True
    for line in filter(None, text.splitlines()[1:]):
        try:
            record = json.loads(line)
            if is_intact or "mark" in record:
                _add_line(witness, record)
        except (ValueError, LookupError, TypeError, AttributeError, RecursionError):
            is_intact = False
    return witness


def thin(lines: list[str], size_max: int) -> str:
    """Returns a witness of at most this size, or "" if none fits. It keeps the first steps and the last one."""
    kept = list(lines)
    while sum(map(len, kept)) > size_max:
        steps = [index for index, line in enumerate(kept) if line.startswith('{"series"')]
        if len(steps) < 2:
            return ""
        del kept[steps[-2]]
    return "".join(kept)


# ---- the file ----


def append(files: WrittenFiles, folder: str, line: str) -> None:
    """Adds a line, which counts neither as the run's output nor as a side effect. Raises OSError."""
    was_muted = _state.mute_effects(True)
    try:
        with files.unobserved():
            fd = os.open(os.path.join(folder, FILE), os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                os.pwrite(fd, line.encode("ascii"), os.fstat(fd).st_size)
            finally:
                os.close(fd)
    finally:
        _state.mute_effects(was_muted)


def read(files: WrittenFiles, folder: str) -> str | None:
    """Returns the text of the witness in this folder, or None if there is none. Raises OSError."""
    try:
        with files.unobserved(), open(os.path.join(folder, FILE), "rb") as file:
            return file.read(BYTES_MAX).decode("ascii", "replace")
    except FileNotFoundError:
        return None
