"""Rules for optimizers and the schedules of their rates.

A rate that a schedule has changed is scaled by the factor by which the user changed its initial value. A
schedule that is a function of the step is evaluated again. One whose length follows a loader's moves to the
same fraction of it.
"""

from __future__ import annotations

import functools
import math
import operator
import warnings
from typing import Any

from reitos.autosave.settings import iterators, kinds, naming
from reitos.autosave.settings.edit import Edit, Remark, State, Write
from reitos.wording.messages import message

RATES = "lr", "learning_rate", "_learning_rate"
# Their get_lr() does not read the present rate.
FUNCTIONS_OF_STEP = "torch.LambdaLR", "torch.OneCycleLR", "torch.CyclicLR", "torch.CosineAnnealingWarmRestarts"
NOT_SCHEDULE = ("torch.Optimizer", "lightning.Trainer", "transformers.Trainer", kinds.LOADER, *kinds.MODELS)


def _factor(write: Write | None) -> float | None:
    if write is None:
        return None
    old, new = (node.value for node in write.nodes)
    if kinds.is_number(old) and kinds.is_number(new) and old:
        return float(new / old)
    return None


def scale_rates(edit: Edit) -> None:
    for write in edit.having(State.CONFLICT):
        factor = _factor(edit.find(write.place.holder, "initial_lr")) or _factor(write)
        if str(write.field_name).lower() in RATES and factor is not None and kinds.is_number(write.saved):
            write.value = write.saved * factor
            write.decide(State.WRITE, message("setting-rate-scaled", rate=f"{write.value:.3g}"))
    for write in edit.having(State.WRITE):
        if kinds.is_a(write.saved, "torch.Optimizer") and kinds.is_a(write.value, "torch.Optimizer"):
            for old, new in zip(write.saved.param_groups, write.value.param_groups, strict=False):
                if old.get("initial_lr") and "initial_lr" in new:
                    edit.put(new, "lr", new["initial_lr"] * old["lr"] / old["initial_lr"])
        if kinds.is_a(write.value, "torch.Optimizer",
                      *kinds.SCHEDULERS) and id(write.value) not in edit.objects:
            write.notes.append(message("setting-starts-without-state"))


def _length_ratios(edit: Edit) -> set[float]:
    """Returns the factors by which loaders' numbers of batches change."""
    loaders = edit.instances(kinds.LOADER)
    before = list(map(operator.length_hint, loaders))
    with edit.trial():
        after = list(map(operator.length_hint, loaders))
    return {new / old for old, new in zip(before, after, strict=True) if old and new != old}


def _counts_epochs(edit: Edit, scheduler: Any) -> bool:
    if kinds.is_a(scheduler, "torch.ReduceLROnPlateau"):
        return True
    for configuration in edit.instances("lightning.LRSchedulerConfig"):
        if configuration.scheduler is scheduler:
            return bool(configuration.interval == "epoch")
    for running in edit.rebuilder.walk(edit.saved.iterator):
        if kinds.is_a(running, *iterators.RANGES):
            return bool(getattr(scheduler, "last_epoch", math.inf) <= iterators.rest_of(running).start)
    return False


def _evaluate(scheduler: Any) -> None:
    if kinds.is_a(scheduler, *FUNCTIONS_OF_STEP):
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # PyTorch warns of get_lr() outside step()
            rates = scheduler.get_lr()
        for group, rate in zip(scheduler.optimizer.param_groups, rates, strict=True):
            group["lr"] = rate
    scheduler._last_lr = [group["lr"] for group in scheduler.optimizer.param_groups]


def _rescale(edit: Edit, scheduler: Any, changes: list[Write], ratios: set[float]) -> None:
    factors = [factor for write in changes if type(write.value) is int and (factor := _factor(write))]
    ratio = next((ratio for ratio in sorted(ratios) for factor in factors
                  if math.isclose(factor - 1, ratio - 1, rel_tol=0.05)), None)
    place = edit.places.get(id(scheduler))
    name = naming.name_of(place) if place else type(scheduler).__name__
    if ratio is None or not hasattr(scheduler, "last_epoch") or hasattr(scheduler, "T_cur"):
        edit.remarks.append(Remark(name, message("setting-schedule-keeps-steps")))
        return
    step = int(scheduler.last_epoch * ratio + 1e-9)
    edit.put(scheduler, "last_epoch", step)
    changes[0].notes.append(message("setting-schedule-rescaled", old=scheduler.last_epoch, new=step))


def follow(edit: Edit) -> None:
    """Call it after the trainers' rules, which move their own schedules."""
    schedulers = edit.instances(*kinds.SCHEDULERS)
    if not schedulers:
        return
    ratios = _length_ratios(edit)
    managed = [trainer.lr_scheduler for trainer in edit.instances("transformers.Trainer")]
    for scheduler in schedulers:
        if any(write.saved is scheduler for write in edit.having(State.WRITE)):
            continue
        changes = edit.within(scheduler, NOT_SCHEDULE)
        if ratios and scheduler not in managed and not _counts_epochs(edit, scheduler):
            _rescale(edit, scheduler, changes, ratios)
        groups = scheduler.optimizer.param_groups
        rates = [write for group in groups for name in ("initial_lr", "max_lr")
                 if (write := edit.find(group, name))]
        is_alone = sum(other.optimizer is scheduler.optimizer for other in schedulers) == 1
        if not is_alone or not (changes or rates):
            continue
        edit.after_writes.append(functools.partial(_evaluate, scheduler))
        if kinds.is_a(scheduler, *FUNCTIONS_OF_STEP):
            _leave_rates_to(edit, scheduler)
        elif not rates and not changes[0].notes:
            changes[0].notes.append(message("setting-schedule-goes-on"))


def _leave_rates_to(edit: Edit, scheduler: Any) -> None:
    """Makes way for the values that the schedule computes."""
    writes = [edit.find(group, "lr") for group in scheduler.optimizer.param_groups]
    for write in filter(None, writes):
        write.decide(State.RULE)
    total = edit.find(scheduler, "total_steps")
    step = edit.find(scheduler, "last_epoch")
    if total and total.value < (step.value if step else scheduler.last_epoch):
        total.decide(State.REFUSE, message("setting-position-unknown"))
