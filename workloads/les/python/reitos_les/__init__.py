"""Atmospheric large-eddy simulation; see docs/les.md."""

import ctypes
import hashlib
import math
import weakref
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ._library import DIAGNOSTICS, FIELDS, SINGLE_PROCESS, Error, library

__all__ = ["DIAGNOSTICS", "FIELDS", "Simulation"]

# Python handles an interrupt only between calls into C, so each call does a bounded amount of work.
_VALUES_PER_CALL = 4_000_000


class Simulation:
    """One run of a case. Use it from one thread at a time.

    Options are the model options of `reitos-les run`, `threads` and `kernels`; invalid ones raise ValueError.
    A simulation can be pickled or copied, so REITOS saves it like any other variable.
    """

    def __init__(self, case: str, **options: Any) -> None:
        self._case = case
        self._options = {
            name: "x".join(map(str, value)) if isinstance(value, (tuple, list)) else str(value)
            for name, value in options.items()
        }
        words = [word.encode() for pair in self._options.items() for word in pair]
        settings = (ctypes.c_char_p * (len(words) + 1))(*words)
        self._handle, error = ctypes.c_void_p(), Error()
        if library.les_create(case.encode(), settings, SINGLE_PROCESS, self._handle, error) < 0:
            raise ValueError(error.message.decode(errors="replace"))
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
        """The instruction set in use."""
        return self._info.kernels.decode()

    def advance(self, steps: int) -> None:
        """Take `steps` steps. On divergence, return to a recent valid state and raise FloatingPointError."""
        if steps < 0:
            raise ValueError(f"cannot go back in time from step {self.step}")
        end, error = self.step + steps, Error()
        while self.step < end:
            state, step = self.state(), self.step
            if (
                library.les_advance(self._handle, min(end - step, 4 + _VALUES_PER_CALL // state.size), error)
                < 0
            ):
                self.restore(state, step)
                raise FloatingPointError(f"{error.message.decode()}; returned to step {step}")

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
            raise ValueError(error.message.decode())

    def sha256(self) -> str:
        """The digest of the state, as `reitos-les run` prints it."""
        return hashlib.sha256(self.state().tobytes()).hexdigest()

    def coordinates(self) -> list[NDArray[np.float64]]:
        """The unevenly spaced grid lines in meters: [x, z] or [x, y, z]."""
        axes = [np.empty(count) for count in self._info.lines[: self._info.dim]]
        for axis, lines in enumerate(axes):
            library.les_get_coordinates(self._handle, axis, lines)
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

    def __getstate__(self) -> dict[str, Any]:
        return {"case": self._case, "options": self._options, "state": self.state(), "step": self.step}

    def __setstate__(self, saved: dict[str, Any]) -> None:
        Simulation.__init__(self, saved["case"], **saved["options"])
        self.restore(saved["state"], saved["step"])

    def __repr__(self) -> str:
        return f"<Simulation {self._case}, step {self.step}, t = {self.time:g} s>"
