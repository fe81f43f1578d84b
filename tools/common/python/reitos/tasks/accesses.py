"""Records the files and environment variables that a task used, and checks them before a reuse."""

from __future__ import annotations

import contextlib
import functools
import importlib.metadata
import os
import sys
import threading
from collections.abc import Iterable, Iterator
from importlib.machinery import FileFinder

from reitos.audit import events
from reitos.audit.cache import Cache, digest
from reitos.audit.environment import EnvironmentAudit
from reitos.audit.events import Event
from reitos.audit.host import SESSION_VARIABLE, Host, scan_token, signature_of, stat_or_none
from reitos.audit.import_searches import find_spec_narrowly, narrow_metadata_searches
from reitos.audit.renames import add_unseen_renames
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.tasks.fingerprint import Uncacheable, is_user_module, library_folders

KEY_KINDS = {events.READ: "file", events.STAT: "stat", events.LIST: "list", events.READLINK: "link"}
DISCARDS_CONTENT = {events.REPLACE, events.CREATED, events.REMOVE}

_used_network = threading.Event()  # a library may keep the connection, and using it again leaves no event

SEARCHES = Patch("importlib.machinery.FileFinder.find_spec",
                 "With a task cache, keeps an import from counting as a read of its whole folder.")


@functools.cache
def host_for(root: str, cache_folder: str) -> Host:
    return Host({"folder": root, "output": "", "devices": None}, Cache(cache_folder))


@functools.cache
def start_auditing() -> bool:
    """Returns whether this process is audited."""
    if events.mark() < 0 or "REITOS_AUDIT_LOG" not in os.environ:
        return False
    if "reitos.repeat.session" not in sys.modules:  # the kernel and its forks already have the hooks
        EnvironmentAudit(lambda frame: is_user_module(frame.f_globals.get("__name__")))
        SEARCHES.replace(FileFinder, "find_spec", find_spec_narrowly)
        narrow_metadata_searches(importlib.metadata)  # once it is loaded, reitos.distributions uses it too
        import_hooks.when_imported("importlib_metadata", narrow_metadata_searches)
    return True


@contextlib.contextmanager
def observe() -> Iterator[list[Event]]:
    """On exit, fills the list with the events of this thread and of the threads that run no task."""
    found: list[Event] = []
    audit, tag = events.library(), int.from_bytes(os.urandom(8), "little")
    if audit is None or not start_auditing():
        yield found
        return
    previous, start = audit.reitos_audit_tag(tag), events.mark()
    try:
        yield found
    finally:
        audit.reitos_audit_tag(previous)
        # A Dask worker's own threads connect to its peers at any time.
        found += [
            e
            for e in events.read_since(start)
            if e.tag == tag or (not e.tag and e.pid in (0, os.getpid()) and e.kind != events.CONNECT)
        ]
        if events.find_volatile([e for e in found if e.kind in (events.CONNECT, events.RESOLVE)], set()):
            _used_network.set()


def declare_reads(paths: Iterable[str | os.PathLike[str]]) -> list[Event]:
    """Events for inputs that are named instead of observed. A folder stands for everything in it."""
    found = []
    for path in map(os.path.abspath, paths):
        status, kind = stat_or_none(path), events.LIST if os.path.isdir(path) else events.READ
        found.append(
            Event(kind, path, mode=status.st_mode, signature=signature_of(status))
            if status
            else Event(kind, path)
        )
        if kind == events.LIST:
            found += declare_reads(os.path.join(path, name) for name in os.listdir(path))
    return found


def environment() -> dict[bytes, bytes]:
    """A copy that leaves no events."""
    return dict(vars(os.environ)["_data"])


def current_token(host: Host, key: str) -> str | None:
    kind, _, name = key.partition(":")
    if kind != "env":
        return host.token(key, {})
    if name.endswith("*"):
        return scan_token(os.environ, name)
    return digest(os.environ[name]) if name in os.environ else ""


def collect_inputs(host: Host, found: list[Event]) -> dict[str, str | None]:
    """Returns the tokens that must hold for a reuse, which include those of the files written."""
    if _used_network.is_set():
        raise Uncacheable("runs in a worker that has used the network")
    if reason := events.find_volatile(found, set()):
        raise Uncacheable(reason)
    inputs = {}
    by_path: dict[str, list[Event]] = {}
    for event in add_unseen_renames(found):
        if event.tag and event.kind in (events.ACCEPT, events.DATAGRAM):
            raise Uncacheable("receives data from the network")
        if event.kind == events.EXECUTE:
            raise Uncacheable("starts a process")
        if event.kind in events.FILE_KINDS and not f"{event.text}/".startswith(library_folders()):
            by_path.setdefault(event.text, []).append(event)
        elif event.kind == events.NOTEBOOK_GETENV or (
            event.kind == events.GETENV and not SESSION_VARIABLE.fullmatch(event.text)
        ):
            inputs[f"env:{event.text}"] = current_token(host, f"env:{event.text}")
        if event.via_parent.startswith(host.folder + "/"):
            inputs["folder"] = current_token(host, "folder")
    for path, accesses in by_path.items():
        inputs.update(_collect_path(host, path, accesses))
    return inputs


def _collect_path(host: Host, path: str, accesses: list[Event]) -> dict[str, str | None]:
    name, first, kinds = host.portable(path), accesses[0], {event.kind for event in accesses}
    if os.path.isdir(path) and events.LIST not in kinds:
        is_ancestor = any(
            f"{folder}/".startswith(path.rstrip("/") + "/")
            for folder in (host.folder, host.home, *library_folders())
        )
        return {} if is_ancestor else {f"stat:{name}": current_token(host, f"stat:{name}")}
    if kinds & events.WRITES:
        is_temporary = not first.mode and not os.path.lexists(path)
        # After a read or a test for existence, a second run could act differently.
        if not is_temporary and (first.kind not in DISCARDS_CONTENT or not os.path.isfile(path)):
            raise Uncacheable("modifies a file that it has examined")
        return {f"file:{name}": current_token(host, f"file:{name}")}
    tokens = {key: current_token(host, key) for key in (f"{KEY_KINDS[kind]}:{name}" for kind in kinds)}
    status = stat_or_none(path)  # after hashing, so that the tokens are of what the task saw
    if (status and signature_of(status)) != (
        first.signature if first.mode else None
    ) or "other" in tokens.values():
        raise Uncacheable("reads a file that changed while it ran")
    return tokens


def report_inputs(host: Host, keys: Iterable[str]) -> None:
    """Repeats the accesses of a reused task, so that they count as inputs of the enclosing cell."""
    for key in keys:
        kind, _, name = key.partition(":")
        with contextlib.suppress(OSError):  # an absent file is an input too
            if kind == "env":
                events.record(events.NOTEBOOK_GETENV, name)
            elif kind == "file":
                os.close(os.open(host.absolute(name), os.O_RDONLY))
            elif kind == "list":
                os.listdir(host.absolute(name))
            elif kind == "link":
                os.readlink(host.absolute(name))
            elif kind == "folder":
                events.record(events.USES_FOLDER, "")
            elif kind == "stat":
                os.stat(host.absolute(name))
