"""What a user's profile grants to a worker, as the user's live pod shows it. Pure functions.

`owner` is that pod in Kubernetes' JSON, and `settings` are the chart's `workers` values.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Any

from reitos_tokens import PROFILE_ANNOTATIONS, VISIBLE_DEVICES

Json = dict[str, Any]

UNITS = {**{f"{letter}i": Decimal(1024) ** power for power, letter in enumerate("KMGTPE", 1)},
         **{letter: Decimal(1000) ** power for power, letter in enumerate("kMGTPE", 1)},
         **{letter: Decimal(1000) ** -power for power, letter in enumerate("mun", 1)}}
NO_DEVICES = ("", "none", "void")
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
APPARMOR = "container.apparmor.security.beta.kubernetes.io/"
# These describe one pod: its name, addresses, admission or injected containers.
DROPPED_ANNOTATIONS = ("hub.jupyter.org/servername", "cni.projectcalico.org/podIP",
                       "cni.projectcalico.org/containerID", "cni.projectcalico.org/ipAddrs",
                       "k8s.v1.cni.cncf.io/network-status", "k8s.ovn.org/", "ovn.kubernetes.io/",
                       "vpc.amazonaws.com/", "kueue.x-k8s.io/", "sidecar.istio.io/status")


def notebook_of(owner: Json) -> Json:
    return next(each for each in owner["spec"]["containers"] if each["name"] == "notebook")


def _parse_quantity(text: str) -> Decimal:
    for suffix, factor in UNITS.items():
        if text.endswith(suffix):
            return Decimal(text.removesuffix(suffix)) * factor
    return Decimal(text)


def amount(owner: Json, kind: str, resource: str) -> float | None:
    """Returns one of the "limits" or "requests" of the notebook or else its pod. Memory is in whole MiB."""
    for holder in notebook_of(owner), owner["spec"]:
        quantity = holder.get("resources", {}).get(kind, {}).get(resource)
        if quantity is not None:
            value = _parse_quantity(str(quantity))
            return int(value / UNITS["Mi"]) if resource == "memory" else float(value)
    return None


def variables(owner: Json, settings: Json) -> list[Json]:
    """Returns the notebook's `env`, without a setting that hides all GPUs from pods that request none.

    The kubelet would let that override the device plugin's list of the worker's own GPUs.
    """
    env = notebook_of(owner)["env"]
    values = [entry.get("valueFrom", entry.get("value", ""))
              for entry in env if entry["name"] == VISIBLE_DEVICES]
    if settings["gpuResource"] and values and values[-1] in NO_DEVICES:
        return [entry for entry in env if entry["name"] != VISIBLE_DEVICES]
    return env


def placement(owner: Json, settings: Json) -> Json:
    """Returns the fields of a worker's specification that restrict it to the profile's nodes."""
    replaced = {*settings["nodeSelector"], *settings.get("ignoredNodeLabels", ())}
    spec = owner["spec"]
    selector = {key: value for key, value in spec.get("nodeSelector", {}).items() if key not in replaced}
    fields = {"nodeSelector": selector | settings["nodeSelector"]}
    terms = []
    for term in spec.get("affinity", {}).get("nodeAffinity", {}).get(REQUIRED, {}).get("nodeSelectorTerms", []):
        expressions = [each for each in term.get("matchExpressions", []) if each["key"] not in replaced]
        if expressions or term.get("matchFields"):
            terms.append(term | {"matchExpressions": expressions})
        elif term.get("matchExpressions"):
            return fields  # terms are alternatives, and this one now allows any node
    if terms:
        fields["affinity"] = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}}
    return fields


def annotations_of(owner: Json) -> Json:
    """Returns those of the profile. Network plugins and controllers add others to a live pod."""
    present = owner["metadata"].get("annotations", {})
    names = set(present)
    if PROFILE_ANNOTATIONS in present:  # a pod from an earlier release lacks it
        names &= set(present[PROFILE_ANNOTATIONS].split())
    # Kubernetes rejects a profile for a container that the worker does not have.
    names -= {APPARMOR + each["name"] for each in owner["spec"]["containers"] if each["name"] != "notebook"}
    return {name: present[name] for name in sorted(names) if not name.startswith(DROPPED_ANNOTATIONS)}
