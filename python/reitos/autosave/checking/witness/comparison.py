"""Decides whether the repeated steps match their witness. It reads no variable and has no side effect.

Which differences count depends on what the loop was seen to change:

| Value                          | Counts                                                                   |
| Loss, parameters, the batch    | Always                                                                   |
| Other arrays that it keeps     | Unless times are stored in them, or threads run beside changing parameters |
| A random generator             | If the first attempt drew from it, and no other thread may have          |
| A number that it keeps         | Unless it is volatile (volatile.py)                                      |
| A float beside such an array   | Likewise, as for `model.bias` beside a changing `model.weights`          |
| Anything else                  | Likewise, and only if the loop changes no array of floats that it keeps  |

So a value that differs while all weights are equal has not reached the training, and is left out. So is one
that the function of a thread assigns, while the program has threads.

Rounding errors grow from step to step, until nothing tells them from a fault. The first step in which floats
differ therefore decides whether they are *close*. From then on, a run on a GPU compares only the batch and the
generators. A run on the CPU still compares floats, within the bounds for a GPU.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Callable
from typing import NamedTuple

from reitos.autosave.checking.witness import probes, training
from reitos.autosave.checking.witness.probes import Probe
from reitos.autosave.checking.witness.samples import Fingerprint, take
from reitos.autosave.checking.witness.steps import StepRecord, Witness
from reitos.autosave.checking.witness.volatile import Volatile

LOSS = "loss"  # as a role
FIRST_NAMED = probes.BATCH, probes.GENERATOR, LOSS, probes.PARAMETER, probes.STATE, probes.CARRIED, probes.OTHER
TRAINED = LOSS, probes.PARAMETER, probes.STATE
DEVICE_CHANGE_SHARE = 0.05  # of a value's change since the baseline, by which a GPU's results may differ
DEVICE_NUMBER_SHARE = 0.01  # of a single number, such as a loss in half precision
BATCH_SHARE = 0.01  # a batch may have passed through a GPU's kernels too
# Adam turns a gradient that is only rounding error into a full step, so a few arrays may be far apart.
CLOSE_SHARE = 0.75
DAMAGED_STEPS = 3  # in a row, so that one hard batch stops nothing


class Difference(NamedTuple):
    probe: Probe
    baseline: Fingerprint | None
    old: Fingerprint
    new: Fingerprint

    @property
    def distance(self) -> float:
        return _distance(self.old, self.new)


def _distance(first: Fingerprint, second: Fingerprint) -> float:
    """Returns the largest difference between the sums, or infinity if they cannot be compared."""
    if len(first.sums) != len(second.sums):
        return math.inf
    gaps = [abs(one - other) for one, other in zip(first.sums, second.sums, strict=True)]
    return max(gaps, default=0) if all(map(math.isfinite, gaps)) else math.inf


def _is_within(difference: Difference, share: float) -> bool:
    return difference.distance <= share * max(map(abs, difference.old.sums), default=0)


def _is_close(difference: Difference, is_lenient: bool) -> bool:
    old = difference.old
    if difference.distance <= old.rounding:
        return True
    if not is_lenient:
        return False
    if len(old.sums) == 1 and _is_within(difference, DEVICE_NUMBER_SHARE):
        return True
    change = _distance(old, difference.baseline) if difference.baseline else math.inf
    return math.isfinite(change) and difference.distance <= DEVICE_CHANGE_SHARE * change


def _is_discrete(difference: Difference) -> bool:
    """Returns whether rounding cannot explain the difference, however many steps have passed."""
    if difference.probe.role == probes.BATCH:
        return not difference.old.rounding or not _is_within(difference, BATCH_SHARE)
    return difference.probe.role == probes.GENERATOR


def _only_counts(step: StepRecord, baseline: Fingerprint, value: Fingerprint) -> bool:
    """Returns whether the value is a single integer that may be a count of the steps."""
    if value.rounding or len(value.sums) != 1:
        return False
    return step.passes is None or abs(value.sums[0] - sum(baseline.sums)) <= step.passes


def _owner_of(probe: Probe) -> tuple[object, ...]:
    """Returns the path of the object that has the value as an attribute or item."""
    return probe.level, probe.variable, probe.keys[:-1]


class Comparison:
    """Of one continuation. find_volatile() is called at most once, and only if its answer matters."""

    def __init__(self, witness: Witness, find_volatile: Callable[[], Volatile]) -> None:
        self._witness = witness
        self._find_volatile = functools.cache(find_volatile)
        self._loss = Probe(LOSS, 0, witness.loss_name, ())
        self._changed: set[Probe] = set()  # in the first attempt
        self._telling: set[Probe] = set()  # those of them that show what the steps have computed
        self._trained_roles: set[str] = set()  # of the float arrays among them
        self._owners: set[tuple[object, ...]] = set()  # of those arrays
        self._uses_device = False
        for step in witness.steps:
            self._note_changes(step)
        self.first_difference: Difference | None = None  # that counts, and is not close
        self.first_close: Difference | None = None
        self.has_evidence = False  # a value that the loop changes has been compared
        self.have_weights_differed = False  # in any step, and by more than rounding

    def _note_changes(self, step: StepRecord) -> None:
        series = self._witness.series[step.series]
        for index, value in step.values.items():
            probe = series.probes[index]
            baseline = series.baseline[index]
            self._uses_device |= value.is_on_device
            if baseline is not None and value.digest == baseline.digest:
                continue
            self._changed.add(probe)
            is_input = probe.role in (probes.BATCH, probes.GENERATOR)
            if not is_input and (baseline is None or not _only_counts(step, baseline, value)):
                self._telling.add(probe)
            if probe.role in TRAINED and value.rounding:
                self._trained_roles.add(probe.role)
                self._owners.add(_owner_of(probe))

    def _counts(self, difference: Difference, step: StepRecord) -> bool:
        probe = difference.probe
        if probe.role in (LOSS, probes.PARAMETER, probes.BATCH):
            return True
        if probe.role == probes.GENERATOR:
            return probe in self._changed and not step.has_threads
        if step.has_threads and not self._find_volatile().threaded.isdisjoint(probe.words):
            return False
        if probe.role == probes.STATE:
            if step.has_threads and probes.PARAMETER in self._trained_roles:
                return False
            return self._find_volatile().containers.isdisjoint(probe.words)
        may_be_weight = difference.old.rounding > 0 and _owner_of(probe) in self._owners
        if self._trained_roles and not may_be_weight and (probe.role == probes.OTHER or step.has_threads):
            return False
        return self._find_volatile().names.isdisjoint(probe.words)

    def is_decisive(self, difference: Difference) -> bool:
        """Returns False for a number beside changing weights, which may be a time that was not recognized."""
        return difference.probe.role not in (probes.CARRIED, probes.OTHER) or not self._trained_roles

    def _pair_values(self, old: StepRecord, new: StepRecord) -> list[Difference]:
        series = self._witness.series[old.series]
        pairs = [Difference(series.probes[index], series.baseline[index], old.values[index], new.values[index])
                 for index in old.values if index in new.values]
        old_loss, new_loss = take(old.loss), take(new.loss)
        if old_loss and new_loss:
            pairs.append(Difference(self._loss, take(series.loss), old_loss, new_loss))
        # A value that is on another kind of device now has been read at other elements.
        return [pair for pair in pairs if pair.old.is_on_device == pair.new.is_on_device]

    def add(self, old: StepRecord, new: StepRecord) -> None:
        """Compares one repeated step. Once a step has differed, only the weights are compared."""
        pairs = self._pair_values(old, new)
        weights = training.find_weights(self._witness.series[old.series].probes, old.values, old.loss)
        self.have_weights_differed |= any(not _is_close(pair, self._uses_device) for pair in pairs
                                          if pair.probe in weights)
        if self.first_difference:
            return
        found = []
        for pair in pairs:
            if pair.old.digest != pair.new.digest:
                found += [pair] * self._counts(pair, old)
            elif pair.probe in self._telling or pair.probe.role == LOSS:
                self.has_evidence = True
        found.sort(key=lambda each: FIRST_NAMED.index(each.probe.role))
        self.first_difference = next(filter(_is_discrete, found), None)
        if not found or self.first_difference:
            return
        if not self.first_close:
            self._judge_floats(found, is_lenient=self._uses_device)
        elif not self._uses_device:
            self._judge_floats(found, is_lenient=True)

    def _judge_floats(self, found: list[Difference], is_lenient: bool) -> None:
        """Decides whether a step's differences are close. `is_lenient` selects the bounds for a GPU."""
        trained = [each for each in found if each.probe.role in TRAINED and each.old.rounding]
        judged = trained or found
        far = [each for each in judged if not each.old.rounding or not _is_close(each, is_lenient)]
        if far and (far[0].probe.role == LOSS or len(far) > (1 - CLOSE_SHARE) * len(judged)):
            self.first_difference = far[0]
        else:
            self.first_close = self.first_close or judged[0]
            self.has_evidence = True


class LossWatch:
    """Notices a loss that is far worse than any in the witness."""

    def __init__(self, witness: Witness) -> None:
        losses = [step.loss for step in witness.steps if step.loss is not None]
        losses += [series.loss for series in witness.series if series.loss is not None]
        self.worst = max(losses, default=math.inf)
        self._limit: float | None = None  # None if the first attempt has no loss, or had diverged itself
        if all(map(math.isfinite, losses)) and any(losses):
            self._limit = self.worst + max(map(abs, losses))
        self._bad_steps = 0

    @property
    def has_doubt(self) -> bool:
        """Whether the last loss was far worse."""
        return self._bad_steps > 0

    def shows_damage(self, loss: float | None) -> bool:
        """Takes the loss of the next compared step, and returns whether the run should stop."""
        if loss is None or self._limit is None:
            return False
        self._bad_steps = 0 if loss <= self._limit else self._bad_steps + 1  # NaN compares as False
        return self._bad_steps >= DAMAGED_STEPS
