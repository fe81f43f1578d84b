"""Puts the outcome of a comparison into one line."""

from __future__ import annotations

from typing import NamedTuple

from reitos.autosave.checking.witness import probes
from reitos.autosave.checking.witness.comparison import Comparison, Difference
from reitos.autosave.records.verification import CLOSE, DIFFERS, NOT_VERIFIED, VERIFIED, Verification
from reitos.state.common.reflection import class_name
from reitos.wording.messages import message

DIGITS = 4, 8, 17


class StepLabel(NamedTuple):
    steps: int  # since the savepoint
    counters: str  # as in "epoch=3 step=120"; may be empty

    def describe(self) -> str:
        if self.counters:
            return message("witness-step-with-counters", number=self.steps, counters=self.counters)
        return message("witness-step", number=self.steps)


def _format_apart(first: float, second: float) -> tuple[str, str]:
    """Returns both numbers, with as few digits as tell them apart."""
    for digits in DIGITS:
        texts = f"{first:.{digits}g}", f"{second:.{digits}g}"
        if texts[0] != texts[1]:
            break
    return texts


def _describe(difference: Difference) -> str:
    name = difference.probe.describe()
    if difference.probe.role == probes.GENERATOR:
        return message("witness-other-generator", name=name)
    if difference.probe.role == probes.BATCH:
        return message("witness-other-batch", name=name)
    if len(difference.old.sums) == len(difference.new.sums) == 1 and difference.distance:
        new, old = _format_apart(difference.new.sums[0], difference.old.sums[0])
        if not difference.old.rounding and not difference.new.rounding:
            new, old = f"{difference.new.sums[0]:.0f}", f"{difference.old.sums[0]:.0f}"
        return message("witness-other-number", name=name, new=new, old=old)
    return message("witness-other-values", name=name)


def _count(steps: int, is_complete: bool) -> str:
    if steps == 1:
        return message("witness-one-step" if is_complete else "witness-first-step")
    return message("witness-all-steps" if is_complete else "witness-first-steps", count=f"{steps:,}")


class Results(NamedTuple):
    has_changes: bool  # a plan has changed the run, so a difference proves nothing

    def without_witness(self, is_expected: bool) -> Verification:
        return Verification(NOT_VERIFIED, message("witness-missing" if is_expected else "witness-not-needed"))

    def without_comparison(self) -> Verification:
        return Verification(NOT_VERIFIED, message("witness-not-reached"))

    def of_match(self, comparison: Comparison, place: StepLabel, is_complete: bool) -> Verification:
        """Returns the result of a comparison that has found no difference that counts."""
        matched = _count(place.steps, is_complete)
        if not comparison.has_evidence:
            return Verification(NOT_VERIFIED, message("witness-without-values"), place.steps)
        if close := comparison.first_close:
            text = message("witness-close", matched=matched, name=close.probe.describe())
            return Verification(CLOSE, text, place.steps)
        return Verification(VERIFIED, message("witness-verified", matched=matched), place.steps)

    def of_difference(self, difference: Difference, place: StepLabel, is_decisive: bool) -> Verification:
        step = place.describe()
        if self.has_changes:
            text = message("witness-changed", step=step, difference=_describe(difference))
            return Verification(NOT_VERIFIED, text, place.steps)
        text = message("witness-differs", step=step, difference=_describe(difference))
        return Verification(DIFFERS, text, place.steps, is_decisive=is_decisive)

    def of_damage(self, name: str, loss: float, worst: float, place: StepLabel) -> Verification:
        text = message("witness-damage", step=place.describe(), name=name, new=f"{loss:.4g}",
                       old=f"{worst:.4g}")
        return Verification(DIFFERS, text, place.steps, has_stopped=True)

    def of_error(self, error: BaseException, passes: int) -> Verification:
        text = message("witness-raised", number=passes + 1, error=class_name(type(error))[1])
        return Verification(DIFFERS, text, passes, has_stopped=True, is_decisive=True)
