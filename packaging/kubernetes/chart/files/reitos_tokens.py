"""Connects KubeSpawner's pods to their node's REITOS broker or, without a GPU, to the service for workers.

This runs in the Hub, which mounts it from the chart's Secret together with `key` and `settings.json`. A token
names its pod's UID, so that it acts for no other pod. The UID exists only once the pod does: the pod
therefore refers to a Secret that is created afterwards, and the kubelet waits for it.
"""

from __future__ import annotations

import base64
import hmac
import inspect
import json
import os
import secrets
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

FOLDER = Path(__file__).parent
TOKEN_MAX = 32768  # BROKER_TOKEN_MAX
TOKEN_VOLUME, TOKEN_FOLDER = "reitos-token", "/run/reitos-token"
SOCKET_VOLUME, SOCKET_FOLDER = "reitos-broker", "/run/reitos-broker"
TOKEN_MOUNT = {"name": TOKEN_VOLUME, "mountPath": TOKEN_FOLDER, "readOnly": True}
SOCKET_MOUNT = {"name": SOCKET_VOLUME, "mountPath": SOCKET_FOLDER, "readOnly": True}
BROKER_AUDIENCE, WORKERS_AUDIENCE = "reitos-broker", "reitos-workers"
DEFAULT_HOME = "/home/jovyan"
BROKER_ENVIRONMENT = {
    "REITOS_BROKER": f"{SOCKET_FOLDER}/broker.sock",
    "REITOS_BROKER_TOKEN_FILE": f"{TOKEN_FOLDER}/token",
}
VISIBLE_DEVICES = "NVIDIA_VISIBLE_DEVICES"
PROFILE_ANNOTATIONS = "reitos/profile-annotations"  # the names of those that the pod had before its creation


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _signature(key: str, signed: str) -> str:
    return _encode(hmac.digest(key.encode(), signed.encode(), "sha256"))


def sign_token(key: str, user: str, groups: Iterable[str], pod_uid: str, lifetime_s: int, **more: str) -> str:
    """Returns a JSON Web Token for src/scheduling/broker/token.h. `more` adds or replaces claims."""
    now = int(time.time())
    claims = {"aud": BROKER_AUDIENCE, "sub": user, "groups": sorted(groups), "pod": pod_uid,
              "iat": now, "exp": now + lifetime_s, **more}
    signed = ".".join(_encode(json.dumps(part).encode()) for part in ({"alg": "HS256", "typ": "JWT"}, claims))
    token = f"{signed}.{_signature(key, signed)}"
    if len(token) >= TOKEN_MAX:
        raise ValueError(f"{user} is in too many groups for a REITOS token; give the Hub fewer of them")
    return token


def verify_token(key: str, token: str, audience: str) -> dict[str, Any]:
    """Returns its claims, or raises ValueError. Nothing is parsed before the signature is checked."""
    signed, _, signature = token.rpartition(".")
    if not hmac.compare_digest(signature.encode(), _signature(key, signed).encode()):
        raise ValueError("the token is missing, or not signed by this Hub")
    claims = json.loads(base64.urlsafe_b64decode(signed.partition(".")[2] + "=="))
    if claims["aud"] != audience:
        raise ValueError(f"the token is not for {audience}")
    if claims["exp"] <= time.time():
        raise ValueError("the token has expired")
    return claims


def read_key() -> str:
    return (FOLDER / "key").read_text().strip()


def read_settings() -> Any:
    return json.loads((FOLDER / "settings.json").read_text())


def _requests_gpu(container: Any) -> bool:
    limits = (container.resources and container.resources.limits) or {}
    return any(name.startswith("nvidia.com/") and str(count) != "0" for name, count in limits.items())


def socket_volume(folder: str) -> dict[str, Any]:
    return {"name": SOCKET_VOLUME, "hostPath": {"path": folder, "type": "DirectoryOrCreate"}}


def token_volume() -> dict[str, Any]:
    """A new name each time, because the Secret of the user's last pod may not have been collected yet."""
    return {"name": TOKEN_VOLUME, "secret": {"secretName": f"reitos-token-{secrets.token_hex(8)}"}}


def _extend(pod: Any, volumes: list[Any], mounts: list[Any], env: list[Any]) -> None:
    notebook = pod.spec.containers[0]
    pod.spec.volumes = [*(pod.spec.volumes or []), *volumes]
    notebook.volume_mounts = [*(notebook.volume_mounts or []), *mounts]
    notebook.env = [*env, *(notebook.env or [])]  # later entries win, so the operator's own come last


def add_broker(pod: Any) -> None:
    """Changes a V1Pod that has a GPU. Any other may run on a node without a broker."""
    # Where the runtime accepts this, the pod can lease any GPU of the node, not only that of its replica.
    variables = BROKER_ENVIRONMENT | {VISIBLE_DEVICES: "all"}
    _extend(pod, [socket_volume(read_settings()["socket_folder"]), token_volume()], [SOCKET_MOUNT, TOKEN_MOUNT],
            [{"name": name, "value": value} for name, value in variables.items()])


def _variables(spec: dict[str, Any]) -> dict[str, str]:
    return {entry["name"]: entry.get("value", "") for entry in spec["containers"][0].get("env", [])}


async def check_volumes(spawner: Any, spec: dict[str, Any]) -> None:
    """Raises ValueError, which the spawn page shows, unless a pod on another node gets the same files."""
    remedy = "Ask the administrator to change that, or to turn off REITOS's workers for this profile."
    shared = set()
    for volume in spec.get("volumes", []):
        if "nfs" in volume:
            shared.add(volume["name"])
        elif source := volume.get("persistentVolumeClaim"):
            claim = await spawner.api.read_namespaced_persistent_volume_claim(
                source["claimName"], spawner.namespace, _request_timeout=spawner.k8s_api_request_retry_timeout)
            modes = claim.status.access_modes or claim.spec.access_modes  # the volume's, once it is bound
            if "ReadWriteMany" in modes:
                shared.add(volume["name"])
            elif "ReadOnlyMany" not in modes:
                raise ValueError(f"GPU workers need ReadWriteMany volumes, but {source['claimName']} is "
                                 f"{', '.join(modes)}. {remedy}")
    notebook = spec["containers"][0]
    home = Path(_variables(spec).get("HOME") or DEFAULT_HOME)
    mounts = [mount for mount in notebook.get("volumeMounts", []) if home.is_relative_to(mount["mountPath"])]
    if not mounts or max(mounts, key=lambda mount: len(mount["mountPath"]))["name"] not in shared:
        raise ValueError(f"GPU workers need a ReadWriteMany home, but {home} is not on such a volume. {remedy}")


async def add_workers(spawner: Any, pod: Any) -> None:
    """Changes a V1Pod, unless it claims devices itself or the operator has set its REITOS_WORKERS."""
    spec = spawner.api.api_client.sanitize_for_serialization(pod.spec)
    if spec.get("resourceClaims") or "REITOS_WORKERS" in _variables(spec):
        return
    settings = read_settings()
    if spawner.namespace != settings["namespace"]:
        raise ValueError(f"GPU workers need users' pods in the namespace {settings['namespace']}. "
                         "Ask the administrator to turn off REITOS's workers for this profile.")
    await check_volumes(spawner, spec)
    annotations = pod.metadata.annotations or {}
    pod.metadata.annotations = annotations | {PROFILE_ANNOTATIONS: " ".join(annotations)}
    port = settings["workers"]["port"]
    option = (f"kubernetes --service=http://reitos-workers:{port} --token-file={TOKEN_FOLDER}/token "
              f"--address=$(REITOS_POD_IP) --port={port}")
    _extend(pod, [token_volume()], [TOKEN_MOUNT],
            [{"name": "REITOS_POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
             {"name": "REITOS_WORKERS", "value": option}])


def limit_local_data(pod: Any) -> None:
    """With a network home, saved state counts as the pod's ephemeral storage, beyond which it is evicted.

    The kubelet supplies the limit, which may come from a LimitRange. Without one, it supplies the node's.
    """
    notebook = pod.spec.containers[0]
    limit = {"resourceFieldRef": {"resource": "limits.ephemeral-storage", "divisor": "1Mi"}}
    notebook.env = [{"name": "REITOS_SCRATCH_LIMIT", "valueFrom": limit}, *(notebook.env or [])]


def make_secret(pod: dict[str, Any], user: str, groups: Iterable[str]) -> dict[str, Any]:
    """The Secret that `pod` waits for, or {}. Kubernetes deletes it with the pod."""
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", [])}
    if TOKEN_VOLUME not in volumes:
        return {}
    name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
    more = {} if SOCKET_VOLUME in volumes else {"aud": WORKERS_AUDIENCE, "pod_name": name}
    token = sign_token(read_key(), user, groups, uid, read_settings()["lifetime_days"] * 86400, **more)
    return {"metadata": {"name": volumes[TOKEN_VOLUME]["secret"]["secretName"],
                         "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid}]},
            "immutable": True, "stringData": {"token": token}}


async def create_token(spawner: Any, pod: dict[str, Any]) -> None:
    if secret := make_secret(pod, spawner.user.name, (group.name for group in spawner.user.groups)):
        await spawner.api.create_namespaced_secret(spawner.namespace, secret,
                                                   _request_timeout=spawner.k8s_api_request_retry_timeout)


def _workers_service() -> dict[str, Any]:
    """It has no `url`, so the Hub's public proxy does not lead to it."""
    inherited = ("KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT", "PYTHONPATH")
    # A script's path would resolve to one version of the Secret's files, which an upgrade removes.
    return {"name": "reitos-workers", "command": [sys.executable, "-m", "reitos_workers"], "cwd": str(FOLDER),
            "environment": {name: os.environ[name] for name in inherited if name in os.environ}}


async def _call_hook(hook: Any, spawner: Any, pod: Any) -> Any:
    result = hook(spawner, pod) if callable(hook) else pod
    return await result if inspect.isawaitable(result) else result


def configure(config: Any) -> None:
    """Sets two hooks of KubeSpawner, and adds the service. Hooks that are already set run first."""
    has_workers = read_settings()["workers"]["enabled"]
    if has_workers:
        config.JupyterHub.services.append(_workers_service())
    earlier_modify = config.KubeSpawner.get("modify_pod_hook")
    earlier_created = config.KubeSpawner.get("after_pod_created_hook")

    async def modify_pod(spawner: Any, pod: Any) -> Any:
        pod = await _call_hook(earlier_modify, spawner, pod)
        if _requests_gpu(pod.spec.containers[0]):
            add_broker(pod)
        elif has_workers:
            await add_workers(spawner, pod)
        limit_local_data(pod)
        return pod

    async def after_pod_created(spawner: Any, pod: dict[str, Any]) -> None:
        await _call_hook(earlier_created, spawner, pod)
        await create_token(spawner, pod)

    config.KubeSpawner.modify_pod_hook = modify_pod
    config.KubeSpawner.after_pod_created_hook = after_pod_created
