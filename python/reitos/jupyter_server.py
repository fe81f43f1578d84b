"""A Jupyter Server extension that forwards /reitos to the daemon and reports renamed notebooks to it.

The JupyterLab extension and the dashboard can therefore use the same URLs under both servers. Kernel IDs
need no translation, because the kernel proxy adopts the server's.
"""

import asyncio
import contextvars
import functools
import json
import os
import re
import subprocess
from datetime import datetime, timezone
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

from jupyter_server.auth.decorator import authorized
from jupyter_server.base.handlers import JupyterHandler
from jupyter_server.serverapp import ServerApp
from jupyter_server.utils import ensure_async, url_path_join
from tornado import ioloop, web

from reitos.daemon_client import DaemonUnavailable, Response, request
from reitos.missed_output.adoption import daemon_id, server_ids
from reitos.missed_output.server import keep_missed_output
from reitos.programs import find_program
from reitos.kernel_names.listing import hide_redundant_kernel
from reitos.kernel_names.server import ProtectHandler, ReitosNotices, follow_setting, is_unprotected

CONTENTS_EVENTS = "https://events.jupyter.org/jupyter_server/contents_service/v1"
FORWARDED_HEADERS = "Content-Type", "Content-Security-Policy", "Cache-Control", "Location"
ACTIVITY_INTERVAL_S = 30
HISTORIES = "reitos/api/store/histories"
RUNS = re.compile(r"reitos/api/runs(/[^/]+)?")
KERNEL_ID = re.compile(r"(?<=^reitos/api/kernels/)[^/]+")
KERNEL_STATUS = re.compile(r"reitos/api/kernels/([^/]+)/status")


@functools.cache
def find_data_folder() -> str:
    """Ask the command line, which reads the same configuration as the kernel proxy."""
    try:
        status = subprocess.run([find_program("reitos"), "status", "-o", "json"], capture_output=True,
                                text=True, timeout=30)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise DaemonUnavailable(str(error)) from error
    if not status.stdout:
        raise DaemonUnavailable(status.stderr.strip())
    return json.loads(status.stdout)["data"]


async def ask_daemon(method: str, path: str, body: bytes | None) -> Response:
    return await asyncio.to_thread(lambda: request(find_data_folder(), method, path, body))


def with_served_paths(listing: dict[str, Any], root: str) -> dict[str, Any]:
    """Makes each `notebook` a path below this server's root. The daemon's root may be another."""
    served = Path(root).resolve()
    for history in listing["histories"]:
        path = Path(history["path"] or "")
        if path.is_absolute():  # a cluster knows notebooks only by their served path
            history["notebook"] = str(path.relative_to(served)) if path.is_relative_to(served) else None
    return listing


def with_served_runs(answer: dict[str, Any], root: str) -> dict[str, Any]:
    """Does the same for the list of runs, or for a single run."""
    notebooks = [run for run in answer.get("runs", [answer]) if run["kind"] == "notebook"]
    with_served_paths({"histories": [run for run in notebooks if not run["detached"]]}, root)
    return answer


class ForwardHandler(JupyterHandler):
    """Not an APIHandler, so polling does not count as activity for idle cullers."""

    auth_resource = "kernels"

    @web.authenticated
    @authorized
    async def get(self, path: str) -> None:
        if ".." in path.split("/") or not self.check_origin():
            raise web.HTTPError(404)
        status = KERNEL_STATUS.fullmatch(path)
        if status and is_unprotected(self.settings["serverapp"], status[1]):
            self.finish({"managed": False, "unprotected": True})
            return
        query = {name: values for name, values in self.request.query_arguments.items() if name != "token"}
        path = KERNEL_ID.sub(lambda kernel: daemon_id(self.kernel_manager, kernel[0]), path)
        target = f"{quote(path)}?{urlencode(query, doseq=True)}".rstrip("?")
        try:
            response = await ask_daemon(self.request.method, target, self.request.body or None)
        except DaemonUnavailable as error:
            # JupyterLab also polls the status of ordinary kernels, for which no daemon runs.
            if status:
                self.finish({"managed": False})
            else:
                self.set_status(503)
                self.finish({"message": str(error)})
            return
        self.set_status(response.status)
        for name in FORWARDED_HEADERS:
            if name in response.headers:
                self.set_header(name, response.headers[name])
        if response.headers.get_content_type() == "text/html":
            _ = self.xsrf_token  # sets the cookie that the dashboard's actions need
        if path == HISTORIES and response.status == 200:
            self.finish(with_served_paths(json.loads(response.body), self.settings["serverapp"].root_dir))
        elif RUNS.fullmatch(path) and self.request.method == "GET" and response.status == 200:
            self.finish(with_served_runs(json.loads(response.body), self.settings["serverapp"].root_dir))
        else:
            self.finish(response.body or None)

    post = get

    @web.authenticated
    @authorized
    async def delete(self, path: str) -> None:
        kernel = path.removeprefix("reitos/api/kernels/")
        kernel = server_ids(self.kernel_manager).get(kernel, kernel)
        if kernel in self.kernel_manager:  # this server would restart a kernel that the daemon stops
            await ensure_async(self.kernel_manager.shutdown_kernel(kernel))
            self.set_status(204)
        else:
            await self.get(path)


def real_path(root: str, path: str) -> str:
    """Resolve links in the folder but not in the file name, as the kernel proxy does."""
    folder, name = os.path.split(os.path.join(root, path.strip("/")))
    return os.path.join(os.path.realpath(folder), name)


def follow_renames(app: ServerApp) -> None:
    in_order = asyncio.Lock()

    async def report(logger: Any, schema_id: str, data: dict[str, str]) -> None:
        if data["action"] not in ("rename", "delete"):
            return
        path = real_path(app.root_dir, data["path"])
        move = {"from": path, "to": None}
        if data["action"] == "rename":
            move = {"from": real_path(app.root_dir, data["source_path"]), "to": path}
        try:
            async with in_order:
                response = await ask_daemon("POST", "reitos/api/notebook-moves", json.dumps(move).encode())
            if response.status != 204:
                app.log.warning("REITOS history did not follow %s: %s", path, response.body)
        except DaemonUnavailable as error:  # normal while only other kernels are in use
            app.log.debug("REITOS history did not follow %s: %s", path, error)

    app.event_logger.add_listener(schema_id=CONTENTS_EVENTS, listener=report)


def is_proxy(app: ServerApp, kernel_id: str) -> bool:
    return "kernel-proxy" in getattr(app.kernel_manager.get_kernel(kernel_id).kernel_spec, "argv", ())


def report_late_sessions(app: ServerApp) -> None:
    """Names the notebook of a kernel that was started before its session (src/cli/proxy/identity.h)."""
    manager, create = app.kernel_manager, app.session_manager.create_session

    async def create_session(*args: Any, **options: Any) -> dict[str, Any]:
        kernel_id = options.get("kernel_id") or ""
        is_late = kernel_id in manager and is_proxy(app, kernel_id)
        session = await create(*args, **options)
        if is_late and session["type"] == "notebook":
            file = Path(manager.get_kernel(kernel_id).connection_file + ".notebook")
            try:
                if not file.exists():  # a shared kernel belongs to its first notebook
                    file.write_bytes(os.fsencode(real_path(app.root_dir, session["path"])))
            except OSError as error:
                app.log.warning("REITOS will not resume %s: %s", session["path"], error)
        return session

    if not app.gateway_config.gateway_enabled:
        vars(app.session_manager).update(create_session=create_session)


def report_shared_kernels(app: ServerApp) -> None:
    """Reports each notebook that joins the kernel of another."""
    manager, sessions = app.kernel_manager, app.session_manager
    create, update = sessions.create_session, sessions.update_session

    async def report(session_id: str, kernel_id: str | None) -> None:
        if kernel_id is None or kernel_id not in manager or not is_proxy(app, kernel_id):
            return
        paths = {each["id"]: each["path"] for each in await sessions.list_sessions()
                 if each["type"] == "notebook" and each["kernel"]["id"] == kernel_id}
        if session_id not in paths or len(paths) == 1:
            return
        body = json.dumps({"path": real_path(app.root_dir, paths[session_id])}).encode()
        try:
            route = f"reitos/api/kernels/{daemon_id(manager, kernel_id)}/notebooks"
            if (response := await ask_daemon("POST", route, body)).status != 204:
                app.log.warning("REITOS did not record the kernel of %s: %s", paths[session_id], response.body)
        except DaemonUnavailable as error:
            app.log.warning("REITOS did not record the kernel of %s: %s", paths[session_id], error)

    async def create_session(*args: Any, **options: Any) -> dict[str, Any]:
        session: dict[str, Any] = await create(*args, **options)
        await report(session["id"], options.get("kernel_id"))
        return session

    async def update_session(session_id: str, **changes: Any) -> None:
        await update(session_id, **changes)
        await report(session_id, changes.get("kernel_id"))

    if not app.gateway_config.gateway_enabled:
        vars(sessions).update(create_session=create_session, update_session=update_session)


def report_culling(app: ServerApp) -> None:
    """Lets the kernel proxy tell the culler's shutdown request from the user's (src/cli/proxy/client_end.h)."""
    manager = app.kernel_manager
    cull, shut_down = manager.cull_kernel_if_idle, manager.shutdown_kernel
    culling = contextvars.ContextVar("culling", default=False)

    async def cull_kernel_if_idle(kernel_id: str) -> None:
        token = culling.set(True)
        try:
            await cull(kernel_id)
        finally:
            culling.reset(token)

    async def shut_down_idle(kernel_id: str) -> None:
        marker = Path(manager.get_kernel(kernel_id).connection_file + ".idle")
        try:
            marker.touch()
        except OSError as error:
            app.log.warning("REITOS will not resume the idle kernel %s: %s", kernel_id, error)
        try:
            await ensure_async(shut_down(kernel_id))
        finally:
            marker.unlink(missing_ok=True)

    def shutdown_kernel(kernel_id: str, *args: Any, **options: Any) -> Any:
        return shut_down_idle(kernel_id) if culling.get() else shut_down(kernel_id, *args, **options)

    if not app.gateway_config.gateway_enabled:  # remote kernels have no connection file here
        vars(manager).update(cull_kernel_if_idle=cull_kernel_if_idle, shutdown_kernel=shutdown_kernel)


def report_busy_kernels(app: ServerApp) -> None:
    """Count running and queued cells as activity, so that JupyterHub's culler spares a silent one."""
    manager = app.kernel_manager

    async def check() -> None:
        if manager.cull_busy or not any(is_proxy(app, each) for each in manager.list_kernel_ids()):
            return
        try:
            response = await ask_daemon("GET", "reitos/api/kernels", None)
        except DaemonUnavailable as error:  # normal while the first kernel starts
            app.log.debug("REITOS cannot check for busy kernels: %s", error)
            return
        kernels = json.loads(response.body)["kernels"] if response.status == 200 else []
        ours = server_ids(manager)
        if any(k["id"] in ours and k["state"] == "busy" for k in kernels):  # also while queued
            # Jupyter Server reports the latest of all settings with this suffix.
            app.web_app.settings["reitos_last_activity"] = datetime.now(timezone.utc)

    hub_interval = os.environ.get("JUPYTERHUB_ACTIVITY_INTERVAL", "")
    seconds = int(hub_interval) if hub_interval.isdecimal() else 0
    interval = min(seconds or ACTIVITY_INTERVAL_S, ACTIVITY_INTERVAL_S)
    if not app.gateway_config.gateway_enabled:
        ioloop.PeriodicCallback(check, interval * 1000).start()


def _jupyter_server_extension_points() -> list[dict[str, str]]:
    return [{"module": __name__}]


def _load_jupyter_server_extension(app: ServerApp) -> None:
    keep_missed_output(app, ask_daemon)
    route = url_path_join(re.escape(app.base_url), "(reitos|reitos/.*)")
    protect_route = url_path_join(re.escape(app.base_url), "reitos/protect/([^/]+)")
    app.web_app.add_handlers(".*$", [(protect_route, ProtectHandler), (route, ForwardHandler)])
    notices = ReitosNotices(parent=app)
    # Once all extensions are loaded, because jupytext replaces the contents manager.
    ioloop.IOLoop.current().add_callback(
        lambda: app.web_app.settings["contents_manager"].register_pre_save_hook(notices.before_save))
    follow_setting(app)
    hide_redundant_kernel(app)
    follow_renames(app)
    report_late_sessions(app)
    report_shared_kernels(app)
    report_culling(app)
    report_busy_kernels(app)
