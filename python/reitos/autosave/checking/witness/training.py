"""Decides whether a running loop trains, and whether its weights have become NaN.

A loop trains if its weights change. Its *weights* are:

1. The trainable weights of a library (state/objects/weights.py), if the loop can reach any.
2. Otherwise, as with JAX and NumPy, the arrays of floats that it keeps for later iterations. These count only
   if it has a loss, because a loop that merely fills an array keeps one too.

The witness takes their fingerprints anyway, at each savepoint and at some later steps. So observing them here
reads no memory, waits for no GPU and holds no object of the program. In return, the answers are as of the last
recorded step, and a run without a witness has none.

Two other signs count as training, but never as NaN weights. A step of PyTorch's optimizers shows even in a loop
that cannot take a savepoint. A loss suffices if no weight can be read, as with plain numbers or sharded arrays.

The loss may be chosen by its name (frames/loss.py), so it never stops a run by itself. A divergence needs NaN
weights (saving/divergence.py), and a damaged continuation needs weights that differ (verifier.py).
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from reitos.state.common.event import Event

if TYPE_CHECKING:
    from reitos.autosave.checking.witness.probes import Probe
    from reitos.autosave.checking.witness.samples import Fingerprint


def find_weights(chosen: list[Probe], values: dict[int, Fingerprint],
                 loss: float | None) -> dict[Probe, Fingerprint]:
    """Returns the weights among the values of one step, whose keys are indices of `chosen`."""
    from reitos.autosave.checking.witness.probes import PARAMETER, STATE  # a script starts without it
    floats = {chosen[index]: value for index, value in values.items() if value.rounding}
    role = PARAMETER if loss is None or any(probe.role == PARAMETER for probe in floats) else STATE
    return {probe: value for probe, value in floats.items() if probe.role == role}


class Training:
    """What one attempt of a cell has shown. For the main thread, but any thread may read the flags."""

    def __init__(self) -> None:
        self.has_trained = False
        self.has_nan_weights = False
        self.observed: Event[[float | None]] = Event()  # with the loss, at a boundary of the loop
        self._digests: dict[Probe, int] = {}  # of each weight, when it last had no NaN

    def note_optimizer_step(self) -> None:
        self.has_trained = True

    def observe(self, chosen: list[Probe], values: dict[int, Fingerprint], loss: float | None) -> None:
        """Takes what the witness has read at a savepoint or a later step."""
        from reitos.autosave.checking.witness.probes import PARAMETER
        weights = find_weights(chosen, values, loss)
        self.has_trained |= loss is not None and not weights
        self.has_nan_weights = False
        for probe, value in weights.items():
            if not math.isnan(sum(value.sums)):
                self.has_trained |= self._digests.get(probe, value.digest) != value.digest
                self._digests[probe] = value.digest
            elif probe.role == PARAMETER or probe in self._digests:
                # Any other array may be data with missing values, so it must have had none before.
                self.has_nan_weights = True
        self.observed.emit(loss)
