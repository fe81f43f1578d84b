"""`%reitos restore`: takes single variables from a version. Raises Refusal or Closed."""

from __future__ import annotations

import inspect
from collections.abc import Sequence
from typing import Any

from reitos import _state
from reitos.state.common.messages import message
from reitos.state.common.restored import abridged, counted, missing_of
from reitos.state.daemon.channel import close_all
from reitos.state.daemon.link import Refusal
from reitos.state.objects import displaced, tensors
from reitos.state.restoring import placement
from reitos.state.restoring.checkout import Checkout


def _unchanged(checkout: Checkout, version: int, head: int) -> dict[str, Any]:
    """The variables whose objects a restored one may refer to, instead of getting copies."""
    diff = checkout.saver.ask("diff", **{"from": version, "to": head})[0]
    differing = {row["name"] for change in ("changed", "added", "removed") for row in diff[change]}
    return {name: value for name, value in checkout.saver.variables().items() if name not in differing}


def _holds_data(value: object) -> bool:
    return not (inspect.isclass(value) or inspect.isfunction(value) or inspect.ismodule(value))


def restore_variables(checkout: Checkout, version: str, names: Sequence[str]) -> list[str]:
    """Assigns all of `names` or none. The running cell's save records that."""
    ask, namespace = checkout.saver.ask, checkout.shell.user_ns
    checkout.changes.load_all()
    values: dict[str, Any] = {}
    separated: set[str] = set()
    answer, image = ask("checkout", version=version)
    try:
        head = checkout.settled()
        live = _unchanged(checkout, answer["version"], head) if head and "other_lineage" not in answer else {}
        live = {name: value for name, value in live.items() if name not in names}
        with displaced.overflowing(True, may_queue=True):
            report = _state.decode(image[0], values, {"globals": namespace, "packs": tuple(image[1:]),
                                                      "only": set(names), "live": live, "copied": separated})
    finally:
        close_all(image)
    notes = tensors.take_notes(values) + placement.describe_waiting()
    for name in names:
        if name not in values or not name.isidentifier():
            why = missing_of(report).get(name, "it has no such variable")
            raise Refusal(message("variable-not-in-version", name=name, version=version, why=why))
    if head:
        sharing = ask("sharing", version=head, names=names)[0]["names"]
        separated.update(name for name in sharing if _holds_data(namespace.get(name)))
    namespace.update((name, values[name]) for name in names)
    if others := sorted(filter(counted, separated.intersection(namespace).difference(names))):
        notes.insert(0, f"These may no longer share objects with what was restored: {abridged(others)}.")
    return [message("variable-restored", names=abridged(list(names)), version=version), *notes]
