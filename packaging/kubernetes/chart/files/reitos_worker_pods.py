"""The specification of a worker pod, and what its status means. Pure functions of Kubernetes' JSON.

A worker is a copy of its user's pod with a GPU. Only a checked ID and three bounded numbers come from the
request; the rest is from that pod and from `settings`, the chart's `workers` values. It gets no more than
either of them allows.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass

import reitos_profiles as profiles
from reitos_profiles import Json
from reitos_tokens import BROKER_ENVIRONMENT, SOCKET_MOUNT, TOKEN_VOLUME, socket_volume, token_volume

ID_PATTERN = "[0-9a-f]{12}"
COMPONENT_LABEL, COMPONENT = "app.kubernetes.io/component", "reitos-worker"
USER_LABEL = "reitos/user"
REQUEST_FIELDS = ("gpus", "cores", "memory_mib", "least_memory_mib")
# Other labels stay, so that the network policies of users' pods cover their workers. KubeSpawner finds its
# pods by name, and its Services also select by the server's name.
DROPPED_LABELS = ("hub.jupyter.org/servername", "kueue.x-k8s.io/", "topology.kubernetes.io/")
QUEUE_LABEL = "kueue.x-k8s.io/queue-name"  # stays, so that the profile's quota counts the worker
# These placed the user's pod, or were computed for it. Init containers stay: one may block cloud metadata.
DROPPED_POD_FIELDS = ("nodeName", "affinity", "topologySpreadConstraints", "priority", "preemptionPolicy",
                      "overhead", "resources", "hostname", "subdomain", "readinessGates", "ephemeralContainers")
# These concern Jupyter Server.
DROPPED_CONTAINER_FIELDS = ("command", "lifecycle", "livenessProbe", "readinessProbe", "startupProbe",
                            "resizePolicy")
LOST_NODE_TAINTS = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
LOST_NODE_S = 30  # instead of five minutes; the server has given up on the worker by then
LOG_TAIL = 400  # characters


@dataclass(frozen=True)
class Size:
    gpus: int
    cores: float
    memory_mib: int


def _limits(owner: Json, settings: Json) -> Json:
    """Returns `workers.max`, lowered to the limits of the user's profile."""
    most = dict(settings["max"])
    for key, resource in (("gpus", settings["gpuResource"]), ("cores", "cpu"), ("memoryMiB", "memory")):
        limit = profiles.amount(owner, "limits", resource)
        if limit or (limit == 0 and key == "gpus"):  # for cores and memory, 0 means no limit
            most[key] = min(most[key], limit)
    return most


def read_size(request: object, settings: Json, owner: Json) -> Size:
    """Raises ValueError, with a message for the user. 0 stands for the default."""
    if not isinstance(request, dict) or not request.keys() <= set(REQUEST_FIELDS):
        raise ValueError(f"a request for a worker can set only {', '.join(REQUEST_FIELDS)}")
    for name, value in request.items():
        if type(value) is not int or value < 0:
            raise ValueError(f"{name} must be a whole number, at least 0")
    default, most = settings["default"], _limits(owner, settings)
    estimate = min(max(default["memoryMiB"], request.get("least_memory_mib", 0)), most["memoryMiB"])
    size = Size(request.get("gpus") or 1, request.get("cores") or min(default["cores"], most["cores"]),
                request.get("memory_mib") or estimate)
    for key, unit, wanted in (("gpus", "GPUs", size.gpus), ("cores", "cores", size.cores),
                              ("memoryMiB", "MiB of memory", size.memory_mib)):
        if wanted <= most[key]:
            continue
        if most[key] < settings["max"][key]:
            raise ValueError(f"your server's profile allows {most[key]:.12g} {unit}, and the worker needs "
                             f"{wanted}; request less, or start a server with a larger profile")
        raise ValueError(f"this Hub's workers.max.{key} is {most[key]}, and the worker needs {wanted}; "
                         "request less, or ask the administrator to raise it")
    return size


def worker_name(worker_id: str) -> str:
    assert re.fullmatch(ID_PATTERN, worker_id)
    return f"{COMPONENT}-{worker_id}"


def user_label(user: str) -> str:
    """A user's name need not be a valid label."""
    return hashlib.sha256(user.encode()).hexdigest()[:32]


def is_worker_of(pod: Json, owner_uid: str) -> bool:
    return any(owner["uid"] == owner_uid for owner in pod["metadata"].get("ownerReferences", []))


def _without(fields: Json, dropped: tuple[str, ...]) -> Json:
    return {name: value for name, value in fields.items() if name not in dropped}


def _make_resources(owner: Json, size: Size, settings: Json) -> Json:
    original, most = profiles.notebook_of(owner).get("resources", {}), _limits(owner, settings)
    gpus = {settings["gpuResource"]: str(size.gpus)} if settings["gpuResource"] else {}
    # Quotas count requests, so a worker with the profile's limits also requests the profile's guarantees.
    cores = max(size.cores, profiles.amount(owner, "requests", "cpu") or 0)
    memory_mib = max(size.memory_mib, profiles.amount(owner, "requests", "memory") or 0)
    requests = {"cpu": f"{min(cores, most['cores']):g}", "memory": f"{min(memory_mib, most['memoryMiB'])}Mi"}
    limits = {"cpu": f"{most['cores']:g}", "memory": f"{most['memoryMiB']}Mi"}
    return {"requests": original.get("requests", {}) | requests | gpus,
            "limits": original.get("limits", {}) | limits | gpus,
            "claims": [{"name": claim["name"]} for claim in settings["resourceClaims"]]}


def _make_container(owner: Json, worker_id: str, size: Size, settings: Json) -> Json:
    notebook = profiles.notebook_of(owner)
    env = [entry for entry in profiles.variables(owner, settings) if entry["name"] not in BROKER_ENVIRONMENT]
    return _without(notebook, DROPPED_CONTAINER_FIELDS) | {
        "args": ["reitos", "cluster", "node", "--kubernetes", f"--name=pod-{worker_id}",
                 "--address=$(REITOS_POD_IP)", f"--port={settings['port']}", f"--idle={settings['idle']}"],
        "env": env + [{"name": name, "value": value} for name, value in BROKER_ENVIRONMENT.items()],
        "ports": [{"name": "reitos", "containerPort": settings["port"]}],
        "resources": _make_resources(owner, size, settings),
        "volumeMounts": [*notebook["volumeMounts"], SOCKET_MOUNT],
        "terminationMessagePolicy": "FallbackToLogsOnError",  # the Hub's role cannot read logs
    }


def _make_tolerations(original: list[Json], settings: Json) -> list[Json]:
    return [*(each for each in original if each.get("key") not in LOST_NODE_TAINTS), *settings["tolerations"],
            *({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": LOST_NODE_S}
              for key in LOST_NODE_TAINTS)]


def make_worker(owner: Json, user: str, worker_id: str, size: Size, settings: Json, socket_folder: str) -> Json:
    """`owner` is the user's live pod."""
    metadata, original = owner["metadata"], owner["spec"]
    spec = _without(original, DROPPED_POD_FIELDS) | {
        "containers": [_make_container(owner, worker_id, size, settings)],  # another would never exit
        "volumes": [*(each for each in original["volumes"] if each["name"] != TOKEN_VOLUME),
                    token_volume(), socket_volume(socket_folder)],
        "restartPolicy": "Never",
        **profiles.placement(owner, settings),
        "tolerations": _make_tolerations(original.get("tolerations", []), settings),
        "resourceClaims": settings["resourceClaims"],
    } | {name: settings[name] for name in ("priorityClassName", "runtimeClassName") if settings[name]}
    labels = {name: value for name, value in metadata["labels"].items()
              if name == QUEUE_LABEL or not name.startswith(DROPPED_LABELS)}
    return {"apiVersion": "v1", "kind": "Pod", "spec": spec, "metadata": {
        "name": worker_name(worker_id),
        "labels": labels | settings["labels"] | {COMPONENT_LABEL: COMPONENT, USER_LABEL: user_label(user)},
        "annotations": profiles.annotations_of(owner) | settings["annotations"],
        "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": metadata["name"],
                             "uid": metadata["uid"]}]}}


def phase_of(pod: Json) -> str:
    """One of pending, running, ending, evicted and ended. The server replaces an evicted worker."""
    phase = pod["status"]["phase"]
    if phase in ("Succeeded", "Failed"):
        was_removed = "deletionTimestamp" in pod["metadata"] or _condition(pod, "DisruptionTarget", "True")
        return "evicted" if was_removed else "ended"
    if "deletionTimestamp" in pod["metadata"]:
        return "ending"
    return "pending" if phase == "Pending" else "running"


def _condition(pod: Json, kind: str, status: str) -> Json:
    return next((each for each in pod["status"].get("conditions", [])
                 if (each["type"], each["status"]) == (kind, status)), {})


def is_on_lost_node(pod: Json) -> bool:
    return _condition(pod, "DisruptionTarget", "True").get("reason") == "DeletionByTaintManager"


def format_reason(record: Json) -> str:
    """Of a condition, a state or an event."""
    return ": ".join(record[key].strip() for key in ("reason", "message") if record.get(key))


def explain(pod: Json) -> str:
    """Why it waits or has ended, in Kubernetes' words."""
    status = pod["status"]
    conditions = _condition(pod, "DisruptionTarget", "True"), _condition(pod, "PodScheduled", "False")
    for record in (status, *conditions):
        if reason := format_reason(record):
            return reason
    for container in status.get("initContainerStatuses", []) + status.get("containerStatuses", []):
        if waiting := container["state"].get("waiting"):
            return format_reason(waiting)
        end = container["state"].get("terminated", {})
        if end.get("exitCode"):
            return format_reason({"reason": f"{end.get('reason', 'Error')}, exit status {end['exitCode']}",
                                  "message": end.get("message", "")[-LOG_TAIL:]})
    return status["phase"]
