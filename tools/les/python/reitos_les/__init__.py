"""Atmospheric large-eddy simulation; see docs/tools/les.md."""

import ctypes
import hashlib
import math
import os
import time
import warnings
import weakref
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ._library import DIAGNOSTICS, FIELDS, PROFILES, SINGLE_PROCESS, SPECTRA, Error, library

__all__ = ["DIAGNOSTICS", "FIELDS", "PROFILES", "SPECTRA", "Simulation"]

# Python handles an interrupt only between calls into C, so each call does a bounded amount of work.
_VALUES_PER_CALL = 4_000_000
# A device copies its state to the host this often during a long call, as a point to return to.
_SECONDS_PER_SNAPSHOT = 10
_CASE_FILE_BYTES_MAX = 1 << 20


def _read_case_file(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            text = file.read(_CASE_FILE_BYTES_MAX + 1)  # enough for the parser to notice a larger file
    except OSError as error:
        raise ValueError(f"cannot read the case file {path}: {error.strerror}") from error
    if b"\0" in text:
        raise ValueError(f"{path} is not a case file; save it as plain text in UTF-8")
    return text


class Simulation:
    """One run of a built-in case or a case file. Use it from one thread at a time.

    Options are the model options of `reitos-les run`, `threads` and `kernels`; invalid ones raise ValueError.
    A missing or failing device raises RuntimeError.
    A simulation can be pickled or copied, so REITOS saves it like any other variable.
    """

    def __init__(self, case: str | os.PathLike[str], **options: Any) -> None:
        name = os.fspath(case)
        is_file = not isinstance(case, str) or "." in name or "/" in name
        self._create(name, _read_case_file(name) if is_file else None, options)

    def _create(self, case: str, text: bytes | None, options: dict[str, Any]) -> None:
        self._case, self._text = case, text
        self._options = {
            name.replace("_", "-"): "x".join(map(str, value))
            if isinstance(value, (tuple, list))
            else str(value)
            for name, value in options.items()
        }
        words = [word.encode() for pair in self._options.items() for word in pair]
        settings = (ctypes.c_char_p * (len(words) + 1))(*words)
        self._handle, error = ctypes.c_void_p(), Error()
        if (
            library.les_create_from_text(os.fsencode(case), text, settings, SINGLE_PROCESS, self._handle, error)
            < 0
        ):
            raise (ValueError if error.name in ("INVALID", "MEMORY") else RuntimeError)(str(error))
        weakref.finalize(self, library.les_free, self._handle).atexit = False
        self._info = library.les_info(self._handle).contents

    @property
    def step(self) -> int:
        return self._info.step

    @property
    def dt(self) -> float:
        return self._info.dt

    @property
    def time(self) -> float:
        """Simulated seconds."""
        return self.step * self.dt

    @property
    def kernels(self) -> str:
        """The instruction set or device back end in use."""
        return self._info.kernels.decode()

    def advance(self, steps: int) -> None:
        """Take `steps` steps. On divergence, return to a recent valid state and raise FloatingPointError."""
        if steps < 0:
            raise ValueError(f"cannot go back in time from step {self.step}")
        end = self.step + steps
        while self.step < end:
            state, step = self.state(), self.step
            try:
                self._advance_to_snapshot(end, 4 + _VALUES_PER_CALL // state.size)
            except BaseException as error:
                # An interrupt keeps the steps taken so far, provided that the device can deliver them.
                failed = isinstance(error, (FloatingPointError, RuntimeError))
                if failed or library.les_fetch(self._handle, Error()) < 0:
                    library.les_set_state(self._handle, state, step, Error())  # valid, so it cannot fail
                if failed:
                    raise type(error)(f"{error}; returned to step {step}") from None
                raise

    def _advance_to_snapshot(self, end: int, steps_per_call: int) -> None:
        """End with the state on the host, so that reading or saving it never needs the device."""
        error, deadline = Error(), time.monotonic() + _SECONDS_PER_SNAPSHOT
        while (status := library.les_advance(self._handle, min(end - self.step, steps_per_call), error)) == 0:
            if not self._info.device or self.step == end or time.monotonic() > deadline:
                status = library.les_fetch(self._handle, error)
                break
        if status < 0:
            raise (FloatingPointError if error.name == "KERNEL" else RuntimeError)(str(error))

    def run(self, until: float | None = None) -> None:
        """Advance to the first step at or after `until` seconds (default: the duration of the case)."""
        until = self._info.duration if until is None else until
        if not 0 <= until < math.inf:
            raise ValueError(f"until must be finite and not negative, not {until}")
        self.advance(library.les_step_at(self._handle, until) - self.step)

    def state(self) -> NDArray[np.float64]:
        """Copy the conserved variables, as [element, node, (density, momentum..., energy, water if moist)]."""
        state = np.empty((self._info.elements, self._info.nodes, self._info.variables))
        library.les_get_state(self._handle, state)
        return state

    def restore(self, state: NDArray[np.float64], step: int) -> None:
        """Replace the state and step number. Invalid values raise ValueError and change nothing."""
        previous, previous_step, error = self.state(), self.step, Error()
        state = np.ascontiguousarray(state, dtype=np.float64)
        if state.shape != previous.shape:
            raise ValueError(
                f"the state has shape {state.shape}, but this configuration needs {previous.shape}"
            )
        if not 0 <= step < 2**53:
            raise ValueError(f"invalid step number {step}")
        if library.les_set_state(self._handle, state, int(step), error) < 0:
            self.restore(previous, previous_step)
            raise ValueError(str(error))

    def sha256(self) -> str:
        """The digest of the state, as `reitos-les run` prints it."""
        return hashlib.sha256(self.state().tobytes()).hexdigest()

    def coordinates(self) -> list[NDArray[np.float64]]:
        """The unevenly spaced grid lines in meters: [x, z] or [x, y, z]."""
        axes = [np.empty(count) for count in self._info.lines[: self._info.dim]]
        for axis, lines in enumerate(axes):
            library.les_get_coordinates(self._handle, axis, lines)
        return axes

    def weights(self) -> list[NDArray[np.float64]]:
        """The quadrature weights of those grid lines, in meters."""
        axes = self.coordinates()
        for axis, weights in enumerate(axes):
            library.les_get_weights(self._handle, axis, weights)
        return axes

    def field(self, name: str) -> NDArray[np.float64]:
        """One of FIELDS, indexed as [z, x] or [z, y, x]."""
        if name not in FIELDS:
            raise ValueError(f"unknown field {name!r}; choose from {', '.join(FIELDS)}")
        grid = np.empty(self._info.lines[: self._info.dim][::-1])
        library.les_get_field(self._handle, FIELDS.index(name), grid)
        return grid

    def diagnostics(self) -> dict[str, float]:
        values = np.empty(len(DIAGNOSTICS))
        library.les_get_diagnostics(self._handle, values)
        return dict(zip(DIAGNOSTICS, values.tolist(), strict=True))

    def profiles(self) -> dict[str, NDArray[np.float64]]:
        """Each of PROFILES: horizontal means, variances and upward fluxes, indexed as [z]."""
        values = np.empty((len(PROFILES), self._info.lines[self._info.dim - 1]))
        library.les_get_profiles(self._handle, values)
        return dict(zip(PROFILES, values, strict=True))

    def spectrum(self, name: str) -> NDArray[np.float64]:
        """The variance of one of SPECTRA along x, indexed as [z, number of waves in the domain]."""
        if name not in SPECTRA:
            raise ValueError(f"no spectrum of {name!r}; choose from {', '.join(SPECTRA)}")
        if not (wavenumbers := library.les_count_wavenumbers(self._handle)):
            raise ValueError(f"{self._case} has no spectra, because it is not periodic along x")
        variances = np.empty((self._info.lines[self._info.dim - 1], wavenumbers))
        library.les_get_spectrum(self._handle, SPECTRA.index(name), variances)
        return variances

    def __getstate__(self) -> dict[str, Any]:
        # The text makes a saved simulation independent of later changes to its case file.
        definition = {"case": self._case, "text": self._text, "options": self._options}
        return {**definition, "state": self.state(), "step": self.step}

    def __setstate__(self, saved: dict[str, Any]) -> None:
        case, text, options = saved["case"], saved.get("text"), saved["options"]
        try:
            self._create(case, text, options)
        except (ValueError, RuntimeError) as error:
            if options.get("kernels", "auto") == "auto":
                raise
            # All kernels compute the same result, so a different machine is no reason to lose the run.
            self._create(case, text, {**options, "kernels": "auto"})
            warnings.warn(
                f"{case} continues on the {self.kernels} kernels: {error}", RuntimeWarning, stacklevel=2
            )
        self.restore(saved["state"], saved["step"])

    def __repr__(self) -> str:
        return f"<Simulation {self._case}, step {self.step}, t = {self.time:g} s>"
