"""`%reitos restore`: takes single variables from a version. Raises Refusal or Closed.

Code from this notebook's history reads the notebook's present variables. Code from another history gets its own
copies of those that it read there, which are saved with it.
"""

from __future__ import annotations

import gc
import inspect
from collections.abc import Sequence
from typing import Any

from reitos import _state
from reitos.state.common import reach
from reitos.state.common.reflection import lookup
from reitos.state.common.restored import abridged, counted, missing_of
from reitos.state.daemon.channel import close_all
from reitos.state.daemon.link import Refusal
from reitos.state.objects import load_notes, restored_threads
from reitos.state.pytorch import displaced
from reitos.state.restoring import extraction, global_reads, placement
from reitos.state.restoring.checkout import Checkout
from reitos.wording.messages import message


def _holds_data(value: object) -> bool:
    return not (inspect.isclass(value) or inspect.isfunction(value) or inspect.ismodule(value))


def _is_optimizer(value: object) -> bool:
    """Returns whether the value is an optimizer or its schedule, judging by the names of its classes."""
    return any(kind.__name__.endswith(("Optimizer", "Scheduler")) for kind in type(value).__mro__)


def _list_parameters(value: Any) -> set[int]:
    """Returns the id() of each parameter of a model that lists them as PyTorch's do."""
    if inspect.isfunction(lookup(type(value), "parameters")):
        return set(map(id, value.parameters()))
    return set()


def _find_detached(namespace: dict[str, Any], names: set[str], others: list[str]) -> list[str]:
    """Returns the optimizers and models among `others` that would stop training once `names` are replaced."""
    # The search stops at each replaced object, so it starts inside the optimizers.
    optimizers = {name: gc.get_referents(namespace[name]) for name in (*names, *others)
                  if _is_optimizer(namespace[name])}
    if not optimizers:
        return []
    replaced = {id(namespace[name]) for name in names}
    replaced.update(*(_list_parameters(namespace[name]) for name in names))
    staying = {name: _list_parameters(namespace[name]) - replaced for name in others}
    held = reach.find(optimizers, replaced.union(*staying.values(), [id(namespace)]))
    abandoned = {each for name in names for each in held.get(name, ())}
    return [name for name in others if replaced.intersection(held.get(name, ())) or staying[name] & abandoned]


def _take_from_other(image: list[int], names: Sequence[str], notes: list[str]) -> dict[str, Any]:
    found = extraction.extract(image, names, extraction.new_namespace())
    if copied := [name for name, value in found.globals.items() if _holds_data(value)]:
        notes.append(f"Its code reads its own copies of that notebook's {abridged(copied)}.")
    notes += found.notes
    return found.values


def _take_from_own(checkout: Checkout, image: list[int], version: int, head: int | None, names: Sequence[str],
                   separated: set[str], notes: list[str]) -> dict[str, Any]:
    """Adds the variables whose objects had to be copied to `separated`."""
    ask, namespace = checkout.saver.ask, checkout.host.namespace
    differing: set[str] = set()
    live: dict[str, Any] = {}  # a restored variable may refer to these, instead of getting copies
    if head:
        diff = ask("diff", **{"from": version, "to": head})[0]
        differing = {row["name"] for change in ("changed", "added", "removed") for row in diff[change]}
        live = {name: value for name, value in checkout.saver.variables().items()
                if name not in differing and name not in names}
    values: dict[str, Any] = {}
    only = set(filter(str.isidentifier, names))
    report = _state.decode(image[0], values, {"globals": namespace, "packs": tuple(image[1:]), "only": only,
                                              "live": live, "copied": separated})
    if others := [name for name in names if name not in report]:
        values.update(extraction.extract_locals(image, others, namespace, notes))
    restored_threads.start()
    notes += load_notes.take_notes(values)
    for name in names:
        if name not in values:
            raise extraction.Unavailable(name, missing_of(report).get(name, "it has no such variable"))
    read = global_reads.read_by(list(values.values()), namespace)
    if changed := sorted(filter(counted, read.intersection(differing).difference(names))):
        notes.insert(0, f"Its code reads variables that have changed since: {abridged(changed)}. "
                        "To restore them too, add their names.")
    return values


def restore_variables(checkout: Checkout, version: str, names: Sequence[str]) -> list[str]:
    """Assigns all of `names` or none. The running cell's save records that."""
    ask, namespace = checkout.saver.ask, checkout.host.namespace
    checkout.changes.load_all()
    separated: set[str] = set()
    notes: list[str] = []
    answer, image = ask("checkout", version=version)
    try:
        head = checkout.settled()
        with displaced.overflowing(True, may_queue=True):
            if "other_lineage" in answer:
                values = _take_from_other(image, names, notes)
            else:
                values = _take_from_own(checkout, image, answer["version"], head, names, separated, notes)
    except extraction.Unavailable as error:
        raise Refusal(message("variable-not-in-version", name=error.name, version=version,
                              why=error.why)) from None
    finally:
        close_all(image)
    notes += placement.describe_waiting()
    assigned = {name.rpartition(".")[2]: values[name] for name in names}  # train.model becomes model
    if head:
        sharing = ask("sharing", version=head, names=list(assigned))[0]["names"]
        separated.update(name for name in sharing if _holds_data(namespace.get(name)))
    others = sorted(filter(counted, separated.intersection(namespace).difference(assigned)))
    if detached := _find_detached(namespace, assigned.keys() & namespace.keys(), others):
        # Training would go on without an error, and never change the model.
        raise Refusal(message("restore-leaves-optimizer", names=abridged(detached), version=version,
                              arguments=" ".join([*names, *detached])))
    namespace.update(assigned)
    if others:
        notes.insert(0, f"These may no longer share objects with what was restored: {abridged(others)}.")
    return [message("variable-restored", names=abridged(list(assigned)), version=version), *notes]
