"""Connects the GPU pods that KubeSpawner creates to their node's REITOS broker.

This runs in the Hub, which mounts it from the chart's Secret together with `key` and `settings.json`. A token
names its pod's UID, so that it is useless in any other pod. The UID exists only once the pod does: the pod
therefore refers to a Secret that is created afterwards, and the kubelet waits for it.
"""

from __future__ import annotations

import base64
import hmac
import inspect
import json
import secrets
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

FOLDER = Path(__file__).parent
TOKEN_MAX = 32768  # BROKER_TOKEN_MAX
TOKEN_VOLUME, TOKEN_FOLDER = "reitos-token", "/run/reitos-token"
SOCKET_VOLUME, SOCKET_FOLDER = "reitos-broker", "/run/reitos-broker"
ENVIRONMENT = {
    "REITOS_BROKER": f"{SOCKET_FOLDER}/broker.sock",
    "REITOS_BROKER_TOKEN_FILE": f"{TOKEN_FOLDER}/token",
    # Where the runtime accepts this, the pod can lease any GPU of the node, not only that of its replica.
    "NVIDIA_VISIBLE_DEVICES": "all",
}


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def sign_token(key: str, user: str, groups: Iterable[str], pod_uid: str, lifetime_s: int) -> str:
    """Returns a JSON Web Token for src/scheduling/broker/token.h."""
    now = int(time.time())
    claims = {"aud": "reitos-broker", "sub": user, "groups": sorted(groups), "pod": pod_uid,
              "iat": now, "exp": now + lifetime_s}
    signed = ".".join(_encode(json.dumps(part).encode()) for part in ({"alg": "HS256", "typ": "JWT"}, claims))
    token = f"{signed}.{_encode(hmac.digest(key.encode(), signed.encode(), 'sha256'))}"
    if len(token) >= TOKEN_MAX:
        raise ValueError(f"{user} is in too many groups for a REITOS token; give the Hub fewer of them")
    return token


def _read_settings() -> Any:
    return json.loads((FOLDER / "settings.json").read_text())


def _requests_gpu(container: Any) -> bool:
    limits = (container.resources and container.resources.limits) or {}
    return any(name.startswith("nvidia.com/") and str(count) != "0" for name, count in limits.items())


def add_broker(pod: Any) -> None:
    """Changes a V1Pod. One without a GPU may run on a node without a broker, and is left alone."""
    notebook = pod.spec.containers[0]
    if not _requests_gpu(notebook):
        return
    pod.spec.volumes = [
        *(pod.spec.volumes or []),
        {"name": SOCKET_VOLUME,
         "hostPath": {"path": _read_settings()["socket_folder"], "type": "DirectoryOrCreate"}},
        # A new name each time, because the Secret of the user's last pod may not have been collected yet.
        {"name": TOKEN_VOLUME, "secret": {"secretName": f"reitos-token-{secrets.token_hex(8)}"}},
    ]
    notebook.volume_mounts = [
        *(notebook.volume_mounts or []),
        {"name": SOCKET_VOLUME, "mountPath": SOCKET_FOLDER, "readOnly": True},
        {"name": TOKEN_VOLUME, "mountPath": TOKEN_FOLDER, "readOnly": True},
    ]
    # Later entries win, so the operator's own settings come last.
    notebook.env = [*({"name": name, "value": value} for name, value in ENVIRONMENT.items()),
                    *(notebook.env or [])]


def limit_local_data(pod: Any) -> None:
    """With a network home, saved state counts as the pod's ephemeral storage, beyond which it is evicted.

    The kubelet supplies the limit, which may come from a LimitRange. Without one, it supplies the node's.
    """
    notebook = pod.spec.containers[0]
    limit = {"resourceFieldRef": {"resource": "limits.ephemeral-storage", "divisor": "1Mi"}}
    notebook.env = [{"name": "REITOS_SCRATCH_LIMIT", "valueFrom": limit}, *(notebook.env or [])]


async def create_token(spawner: Any, pod: dict[str, Any]) -> None:
    """Creates the Secret that `pod` waits for. Kubernetes deletes it with the pod."""
    volume = next((v for v in pod["spec"].get("volumes", []) if v["name"] == TOKEN_VOLUME), None)
    if volume is None:
        return
    name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
    token = sign_token((FOLDER / "key").read_text().strip(), spawner.user.name,
                       (group.name for group in spawner.user.groups), uid,
                       _read_settings()["lifetime_days"] * 86400)
    secret = {"metadata": {"name": volume["secret"]["secretName"],
                           "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid}]},
              "immutable": True, "stringData": {"token": token}}
    await spawner.api.create_namespaced_secret(spawner.namespace, secret,
                                               _request_timeout=spawner.k8s_api_request_retry_timeout)


async def _call_hook(hook: Any, spawner: Any, pod: Any) -> Any:
    result = hook(spawner, pod) if callable(hook) else pod
    return await result if inspect.isawaitable(result) else result


def configure(config: Any) -> None:
    """Sets two hooks of KubeSpawner. Hooks that are already set run first."""
    earlier_modify = config.KubeSpawner.get("modify_pod_hook")
    earlier_created = config.KubeSpawner.get("after_pod_created_hook")

    async def modify_pod(spawner: Any, pod: Any) -> Any:
        pod = await _call_hook(earlier_modify, spawner, pod)
        add_broker(pod)
        limit_local_data(pod)
        return pod

    async def after_pod_created(spawner: Any, pod: dict[str, Any]) -> None:
        await _call_hook(earlier_created, spawner, pod)
        await create_token(spawner, pod)

    config.KubeSpawner.modify_pod_hook = modify_pod
    config.KubeSpawner.after_pod_created_hook = after_pod_created
