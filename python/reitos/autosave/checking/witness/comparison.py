"""Decides whether the repeated steps match their witness. It reads no variable and has no side effect.

Which differences count depends on what the loop was seen to change:

| Value                       | Counts                                                                     |
| Loss, parameters, the batch | Always                                                                     |
| Other arrays that it keeps  | Unless times are stored in them, or threads run beside changing parameters |
| A random generator          | If the first attempt drew from it, and no other thread may have            |
| Anything else               | Unless it is volatile (volatile.py), or another thread may change it       |

If the loop changes arrays of floats, the values of the last row are its *results*. One that differs while the
weights are equal is remembered, and the comparison goes on, because the weights may yet differ.

Rounding errors grow from step to step, until nothing tells them from a fault. The first step in which floats
differ therefore decides whether they are *close*. On the CPU, later steps must stay within wider bounds. On a
GPU, another order of sums can change gradients by over half, so arrays that are far apart are only a suspicion,
which the losses of the next steps must confirm. What is sampled after a close step may differ too.

Another model of GPU or version of a library can change all floats, and a GPU's random numbers.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from reitos.autosave.checking.witness import probes, training
from reitos.autosave.checking.witness.probes import Probe
from reitos.autosave.checking.witness.samples import Fingerprint, take
from reitos.autosave.checking.witness.steps import StepRecord, Witness
from reitos.autosave.checking.witness.volatile import Volatile
from reitos.state.common.measurements import MEASUREMENT, is_timing

LOSS = "loss"  # as a role
FIRST_NAMED = probes.BATCH, probes.GENERATOR, LOSS, probes.PARAMETER, probes.STATE, probes.CARRIED, probes.OTHER
TRAINED = LOSS, probes.PARAMETER, probes.STATE
DEVICE_CHANGE_SHARE = 0.05  # of a value's change since the baseline, by which a GPU's results may differ
DEVICE_NUMBER_SHARE = 0.01  # of a single number, such as a loss in half precision
BATCH_SHARE = 0.01  # a batch may have passed through a GPU's kernels too
# Adam turns a gradient that is only rounding error into a full step, so a few arrays may be far apart.
CLOSE_SHARE = 0.75
CONFIRMING_STEPS = 8  # in which the loss may confirm a suspicion
NOISE_GROWTH = 30  # how much more than in the first step the loss may differ in those
DAMAGED_STEPS = 3  # in a row, so that one hard batch stops nothing
MISSING = Fingerprint(0, [], 0)  # in place of a number that only the first attempt has computed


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
    """Of one continuation. find_volatile() is called only if its answer matters, and should cache it."""

    def __init__(self, witness: Witness, find_volatile: Callable[[], Volatile]) -> None:
        self._witness = witness
        self._find_volatile = find_volatile
        self._loss = Probe(LOSS, 0, witness.loss_name, ())
        self._changed: set[Probe] = set()  # in the first attempt
        self._telling: set[Probe] = set()  # those of them that show what the steps have computed
        self._trained_roles: set[str] = set()  # of the float arrays among them
        self._owners: set[tuple[object, ...]] = set()  # of those arrays
        self._uses_device = False
        for step in witness.steps:
            self._note_changes(step)
        self.first_difference: Difference | None = None  # that counts, and is not close
        self.is_decisive = False  # that difference is in the training, and no hardware explains it
        self.first_result: Difference | None = None  # that differs while the weights are equal
        self.first_close: Difference | None = None
        self.first_sample: Difference | None = None  # a batch or generator that differs after a close step
        self.platform_change: tuple[str, str, str] | None = None  # what has changed, from what, and to what
        self._noise = 0.0  # by how much the loss has differed in the first close step
        self._suspected_steps = 0  # that are left to confirm a suspicion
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
        is_result = self._is_result(difference)
        # In a loop that trains nothing, a number such as `car.speed` is the state itself.
        name = " ".join(probe.words)
        if probe.role == probes.OTHER and is_timing(name):
            return False
        if is_result:
            if MEASUREMENT.search(name):
                return False
            is_field = bool(probe.keys) and probes.LAST not in probe.keys  # which any thread can reach
            if step.has_threads and is_field and self._find_volatile().meters.isdisjoint(probe.words):
                return False
            # A savepoint leaves out a library's array that is never read again.
            if probe.role == probes.OTHER and len(difference.old.sums) > 1 and probe not in self._changed:
                return False
        return not self._find_volatile().excuses(probe.words, probes.LAST in probe.keys)

    def _is_beside_weights(self, difference: Difference) -> bool:
        return difference.probe.role in (probes.CARRIED, probes.OTHER) and bool(self._trained_roles)

    def _is_result(self, difference: Difference) -> bool:
        """Returns False for a float that may be a weight, as `model.bias` beside a changing `model.weights`."""
        probe = difference.probe
        may_be_weight = difference.old.rounding > 0 and bool(probe.keys) and _owner_of(probe) in self._owners
        return self._is_beside_weights(difference) and not may_be_weight

    def _pair_values(self, old: StepRecord, new: StepRecord) -> list[Difference]:
        series = self._witness.series[old.series]
        pairs = []
        for index, value in old.values.items():
            baseline = series.baseline[index]
            # A savepoint may leave out a library's array, or a variable that is assigned before its next use.
            if index in new.values or (len(value.sums) == 1 and value != baseline):
                pairs.append(Difference(series.probes[index], baseline, value, new.values.get(index, MISSING)))
        old_loss, new_loss = take(old.loss), take(new.loss)
        if old_loss and new_loss:
            pairs.append(Difference(self._loss, take(series.loss), old_loss, new_loss))
        # A value that is on another kind of device now has been read at other elements.
        return [pair for pair in pairs if pair.old.is_on_device == pair.new.is_on_device]

    def note_platform(self, old: dict[str, str], new: dict[str, str]) -> None:
        """Takes two results of observation.describe_platform(). Call it before add()."""
        changes = [(name, old[name], new[name]) for name in old if new.get(name, old[name]) != old[name]]
        self.platform_change = self.platform_change or next(iter(changes), None)

    def add(self, old: StepRecord, new: StepRecord) -> None:
        """Compares one repeated step. Once a step has differed, only the weights are compared."""
        pairs = self._pair_values(old, new)
        weights = training.find_weights(self._witness.series[old.series].probes, old.values, old.loss)
        self.have_weights_differed |= any(not _is_close(pair, self._uses_device) for pair in pairs
                                          if pair.probe in weights)
        if self.first_difference or self.first_sample:
            return
        found = []
        for pair in pairs:
            if pair.old.digest != pair.new.digest:
                found += [pair] * self._counts(pair, old)
            elif pair.probe in self._telling or pair.probe.role == LOSS:
                self.has_evidence = True
        if not found:
            return
        found.sort(key=lambda each: FIRST_NAMED.index(each.probe.role))
        discrete = [each for each in filter(_is_discrete, found)
                    if not (self.platform_change and each.old.is_on_device)]
        if discrete and self.first_close:
            self.first_sample = discrete[0]
        elif discrete:
            self._differ(discrete[0], is_decisive=not self.platform_change)
        elif self.platform_change:
            self._accept(found[0])
        elif self.first_close and self._uses_device:
            self._confirm_suspicion(found)
        else:
            self._judge_floats(found, has_loss=old.loss is not None and new.loss is not None)

    def _differ(self, difference: Difference, is_decisive: bool) -> None:
        self.first_difference = difference
        self.is_decisive = is_decisive and not self._is_beside_weights(difference)

    def _accept(self, difference: Difference) -> None:
        self.first_close = self.first_close or difference
        self.has_evidence = True

    def _judge_floats(self, found: list[Difference], has_loss: bool) -> None:
        """Decides whether a step's differences are close."""
        is_lenient = self._uses_device or self.first_close is not None
        trained = [each for each in found if each.probe.role in TRAINED and each.old.rounding]
        judged = trained or [each for each in found if not self._is_result(each)] or found
        far = [each for each in judged if not each.old.rounding or not _is_close(each, is_lenient)]
        if far and self._is_result(far[0]):
            if not self.first_close:
                self.first_result = self.first_result or far[0]
        elif far and far[0].probe.role == LOSS:
            self._differ(far[0], is_decisive=True)
        elif len(far) <= (1 - CLOSE_SHARE) * len(judged):
            self._accept(judged[0])
        elif self._uses_device and has_loss and trained:
            self._noise = trained[0].distance if trained[0].probe.role == LOSS else 0
            self._suspected_steps = CONFIRMING_STEPS
            self._accept(judged[0])
        else:
            self._differ(far[0], is_decisive=not self._uses_device)

    def _confirm_suspicion(self, found: list[Difference]) -> None:
        """Judges a step on a GPU by its loss. An equal first loss shows that the sums had the same order."""
        self._suspected_steps -= 1
        for loss in found if self._suspected_steps >= 0 else ():
            if loss.probe.role != LOSS or _is_within(loss, DEVICE_NUMBER_SHARE):
                continue
            if loss.distance > NOISE_GROWTH * self._noise:
                self._differ(loss, is_decisive=not self._noise)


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
