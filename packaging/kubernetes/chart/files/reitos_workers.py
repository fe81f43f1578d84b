"""The JupyterHub service that creates worker pods. It needs only Tornado and the Hub's own role.

A user's server presents the token of its pod, which must still exist, and chooses each worker's ID:

    PUT /workers/ID       creates the pod and then its token, unless they exist; answers as GET does
    GET /workers/ID       {"phase": "pending|running|ending|evicted|ended", "detail": TEXT}
    DELETE /workers[/ID]  deletes one or all of that pod's workers, with their grace period

An error is {"message": TEXT}. After 429 or 5xx the server repeats its request; other errors fail its cell.

Kubernetes holds all state, so the service can restart at any point. It deletes workers with their owner, and
`sweep` deletes those that would otherwise stay until then. A restart only resets the sweep's timers.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import ssl
import time
from datetime import datetime
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import reitos_tokens as tokens
import reitos_worker_pods as pods
from reitos_worker_pods import Json
from tornado import httpclient, web

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
REQUEST_S = 10
BODY_MAX = 4096
REQUESTS_MAX = 4  # of one user at a time
SWEEP_S = 5
UNWATCHED_S = 60  # a server polls at least every 15 s while a cell waits
log = logging.getLogger("reitos-workers")


class RequestError(web.HTTPError):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(status, "%s", message)
        self.message = message


class Kubernetes:
    """The core API in the Hub's namespace."""

    def __init__(self) -> None:
        host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
        host = f"[{host}]" if ":" in host else host
        self._url = f"https://{host}:{port}/api/v1/namespaces/{(ACCOUNT / 'namespace').read_text()}"
        self._tls = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
        self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13's default rejects older clusters' CAs

    async def call(self, method: str, path: str, body: Json | None = None, **query: str) -> Json:
        """Returns {} if the object to read or delete is missing. Raises RequestError."""
        headers = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",  # the kubelet rotates it
                   "Content-Type": "application/json"}
        try:
            response = await httpclient.AsyncHTTPClient().fetch(
                f"{self._url}/{path}?{urlencode(query)}", method=method, headers=headers, raise_error=False,
                body=json.dumps(body) if body else None, ssl_options=self._tls, request_timeout=REQUEST_S)
            answer = json.loads(response.body)
        except (OSError, ValueError, httpclient.HTTPClientError) as error:
            raise RequestError(HTTPStatus.BAD_GATEWAY, f"Kubernetes does not answer: {error}") from error
        if response.code < HTTPStatus.BAD_REQUEST:
            return answer
        if response.code == HTTPStatus.NOT_FOUND and method != "POST":
            return {}
        message = answer.get("message", response.reason)
        can_pass = response.code == HTTPStatus.CONFLICT or "exceeded quota" in message
        raise RequestError(HTTPStatus.TOO_MANY_REQUESTS if can_pass else response.code, message)


class Workers:
    """`claims` are those of a verified token, and `owner` is the pod that they name."""

    def __init__(self, api: Kubernetes) -> None:
        self._api = api
        self._creating: set[str] = set()  # users
        self._watched: dict[str, float] = {}  # by pod name: when it was last polled, or first seen

    async def find_owner(self, claims: Json) -> Json:
        owner = await self._api.call("GET", f"pods/{claims['pod_name']}")
        if not owner or owner["metadata"]["uid"] != claims["pod"]:
            raise RequestError(HTTPStatus.FORBIDDEN, "the token's pod no longer exists; restart your server")
        return owner

    async def find(self, claims: Json, worker_id: str) -> Json:
        pod = await self._api.call("GET", f"pods/{pods.worker_name(worker_id)}")
        if pod and not pods.is_worker_of(pod, claims["pod"]):
            raise RequestError(HTTPStatus.FORBIDDEN, "that worker belongs to another server")
        return pod

    async def _list(self, label: str, value: str) -> list[Json]:
        return (await self._api.call("GET", "pods", labelSelector=f"{label}={value}"))["items"]

    async def list_of_user(self, claims: Json) -> list[Json]:
        return await self._list(pods.USER_LABEL, pods.user_label(claims["sub"]))

    async def _create_within_limit(self, claims: Json, worker: Json, limit: int) -> Json:
        if claims["sub"] in self._creating:
            raise RequestError(HTTPStatus.TOO_MANY_REQUESTS, "another of your workers is being created")
        self._creating.add(claims["sub"])
        try:
            phases = [pods.phase_of(pod) for pod in await self.list_of_user(claims)]
            # A worker that is ending must not delay its replacement, but they cannot pile up either.
            active = phases.count("pending") + phases.count("running")
            if active >= limit or active + phases.count("ending") >= 2 * limit:
                raise RequestError(HTTPStatus.TOO_MANY_REQUESTS,
                                   f"this Hub's workers.perUser is {limit}; one of your workers must end first")
            return await self._api.call("POST", "pods", worker)
        finally:
            self._creating.remove(claims["sub"])

    async def create(self, claims: Json, owner: Json, worker_id: str, request: bytes) -> Json:
        settings = tokens.read_settings()
        try:
            size = pods.read_size(json.loads(request), settings["workers"], owner)
        except (ValueError, RecursionError) as error:
            raise RequestError(HTTPStatus.BAD_REQUEST, str(error)) from error
        if "deletionTimestamp" in owner["metadata"]:
            raise RequestError(HTTPStatus.CONFLICT, "your server is stopping")
        pod = await self.find(claims, worker_id)
        if not pod:
            worker = pods.make_worker(owner, claims["sub"], worker_id, size, settings["workers"],
                                      settings["socket_folder"])
            pod = await self._create_within_limit(claims, worker, settings["workers"]["perUser"])
            log.info("Created %s for %r: %s", pod["metadata"]["name"], claims["sub"], size)
        secret = tokens.make_secret(pod, claims["sub"], claims["groups"])
        if not await self._api.call("GET", f"secrets/{secret['metadata']['name']}"):
            await self._api.call("POST", "secrets", secret)
        return pod

    async def status(self, pod: Json) -> Json:
        if not pod:
            return {"phase": "evicted", "detail": "the pod was deleted"}
        self._watched[pod["metadata"]["name"]] = time.monotonic()
        detail = pods.explain(pod)
        if detail in ("ContainerCreating", "PodInitializing"):  # only events name an image pull or a bad mount
            events = await self._api.call("GET", "events",
                                          fieldSelector=f"involvedObject.uid={pod['metadata']['uid']}")
            latest = max(events["items"], key=lambda event: event.get("lastTimestamp") or "", default=None)
            if (latest and (latest.get("type") != "Normal" or latest.get("reason") == "Pulling")
                    and tokens.TOKEN_VOLUME not in latest.get("message", "")):  # that follows its pod
                detail = pods.format_reason(latest)
        return {"phase": pods.phase_of(pod), "detail": detail}

    async def delete(self, pod: Json, **options: str) -> None:
        await self._api.call("DELETE", f"pods/{pod['metadata']['name']}", None, **options)
        log.info("Deleted %s: %r", pod["metadata"]["name"], pods.explain(pod))

    async def sweep(self) -> None:
        """A running worker needs no sweep: it exits when it is idle or has lost its server."""
        found = {pod["metadata"]["name"]: pod for pod in await self._list(pods.COMPONENT_LABEL, pods.COMPONENT)}
        now = time.monotonic()
        self._watched = {name: self._watched.get(name, now) for name in found}
        for name, pod in found.items():
            phase = pod["status"]["phase"]
            if deadline := pod["metadata"].get("deletionTimestamp"):
                is_overdue = datetime.strptime(deadline, "%Y-%m-%dT%H:%M:%S%z").timestamp() < time.time()
                if is_overdue and pods.is_on_lost_node(pod):  # no kubelet will confirm its end
                    await self.delete(pod, gracePeriodSeconds="0")
            elif phase == "Succeeded" or (phase != "Running" and now - self._watched[name] > UNWATCHED_S):
                await self.delete(pod)


class WorkerHandler(web.RequestHandler):
    def initialize(self, workers: Workers, active: dict[WorkerHandler, str]) -> None:
        self._workers, self._active = workers, active

    async def prepare(self) -> None:
        try:
            token = self.request.headers.get("Authorization", "").removeprefix("Bearer ")
            self._claims = tokens.verify_token(tokens.read_key(), token, tokens.WORKERS_AUDIENCE)
        except ValueError as error:
            raise RequestError(HTTPStatus.FORBIDDEN, f"{error}; restart your server") from error
        if list(self._active.values()).count(self._claims["sub"]) >= REQUESTS_MAX:
            raise RequestError(HTTPStatus.TOO_MANY_REQUESTS, "too many of your requests are in progress")
        self._active[self] = self._claims["sub"]
        self._owner = await self._workers.find_owner(self._claims)

    def on_finish(self) -> None:
        self._active.pop(self, None)

    def write_error(self, status_code: int, **details: Any) -> None:
        _, error, _ = details["exc_info"]
        self.write({"message": error.message if isinstance(error, RequestError) else
                    f"{HTTPStatus(status_code).phrase}; see the Hub's log"})


class OneWorker(WorkerHandler):
    async def put(self, worker_id: str) -> None:
        pod = await self._workers.create(self._claims, self._owner, worker_id, self.request.body)
        self.write(await self._workers.status(pod))

    async def get(self, worker_id: str) -> None:
        self.write(await self._workers.status(await self._workers.find(self._claims, worker_id)))

    async def delete(self, worker_id: str) -> None:
        if pod := await self._workers.find(self._claims, worker_id):
            await self._workers.delete(pod)
        self.write({})


class AllWorkers(WorkerHandler):
    async def delete(self) -> None:
        for pod in await self._workers.list_of_user(self._claims):
            if pods.is_worker_of(pod, self._claims["pod"]):
                await self._workers.delete(pod)
        self.write({})


def make_application(workers: Workers) -> web.Application:
    shared = {"workers": workers, "active": {}}
    return web.Application([(f"/workers/({pods.ID_PATTERN})", OneWorker, shared),
                            ("/workers", AllWorkers, shared)])


async def serve() -> None:
    workers = Workers(Kubernetes())
    make_application(workers).listen(tokens.read_settings()["workers"]["port"], max_body_size=BODY_MAX,
                                     idle_connection_timeout=REQUEST_S, body_timeout=REQUEST_S)
    while True:
        try:
            await workers.sweep()
        except RequestError as error:
            log.warning("Cannot delete finished workers: %s", error.message)
        await asyncio.sleep(SWEEP_S)


if __name__ == "__main__":
    logging.basicConfig(format="[%(levelname).1s %(asctime)s reitos-workers] %(message)s")
    log.setLevel(logging.INFO)
    asyncio.run(serve())
