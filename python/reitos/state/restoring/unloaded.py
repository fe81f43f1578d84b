"""Saved variables that a restore could not load, usually because a module is missing or broken.

They stay in the version that holds them, which a tag protects from pruning. Later versions record only where
they are. Loading is tried again before cells, until it succeeds or the notebook assigns to the name.

A version is recorded by its ID, because its number differs between machines that share a mirror. Earlier
releases recorded the number.
"""

from __future__ import annotations

import contextlib
import importlib
import re
import sys
import time
from collections.abc import Iterable
from typing import Any

from reitos import _state
from reitos.state.common.host import Host
from reitos.state.common.notices import Notices
from reitos.state.common.restored import abridged, is_secret, missing_of, shown
from reitos.state.daemon import codes
from reitos.state.daemon.channel import Closed, close_all
from reitos.state.daemon.link import Link, Refusal
from reitos.state.daemon.mirror_status import MirrorStatus
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.objects import load_notes, restored_threads
from reitos.state.process import library_state, modules
from reitos.state.pytorch import device_memory, displaced
from reitos.state.restoring import placement, reloaded
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver
from reitos.state.saving.stranded import omitted_in
from reitos.wording import losses
from reitos.wording.messages import coded, message

TAG = "unloaded-{}"
# Not TAG, which only a later restore removes: after each restart that restores nothing, one would remain.
GPU_ERROR_TAG = "before-gpu-error"
CHEAP_S = 0.1  # a slower attempt is repeated only for a cell that needs it, or after an import
RESET = re.compile(r"^\s*%reset\s+-f\s*$", re.M)


class Source:
    """A version with variables that are not loaded."""

    def __init__(self, reasons: dict[str, str], unchanged: Iterable[str], namespace: dict[str, Any]) -> None:
        self.reasons = reasons  # why each is not loaded
        # Variables that are still bound as in that version; None until lazy loading has made one.
        self._identities = dict.fromkeys(unchanged)
        self.unchanged(namespace)

    def unchanged(self, namespace: dict[str, Any]) -> list[str]:
        for name, identity in list(self._identities.items()):
            if identity is None and name in namespace:
                self._identities[name] = _state.Identity(namespace[name])
            elif identity is not None and (name not in namespace or not identity.matches(namespace[name])):
                del self._identities[name]
        return list(self._identities)


class Unloaded:
    """Runs on the kernel's loop, or before it starts."""

    def __init__(self, host: Host, link: Link, queue: SaveQueue, changes: Changes, notices: Notices,
                 saver: Saver, mirror: MirrorStatus) -> None:
        self._mirror = mirror
        self._host, self._link, self._queue = host, link, queue
        self._changes, self._notices, self._saver = changes, notices, saver
        self._namespace = host.namespace
        self._sources: dict[int | str, Source] = {}
        self._ids: dict[int, int | str] = {}  # by version number
        self._finished: dict[int | str, int] = {}  # version -> the last save that still refers to it
        self._last_attempt = 0.0, 0  # its duration, and the number of modules after it
        self._stranded: tuple[int | str, Source] | None = None  # the last version with the GPU's data
        saver.stranded.omission_started.subscribe(self._on_omission_started)
        saver.stranded.omission_ended.subscribe(self._on_omission_ended)

    def reasons(self) -> dict[str, str]:
        return {name: why for source in self._sources.values() for name, why in source.reasons.items()
                if not library_state.is_entry(name)}

    def predates_gpu_error(self, name: str) -> bool:
        """Whether it is about to be loaded from the last version before a fatal CUDA error."""
        return any(source.reasons.get(name) == device_memory.DESTROYED for source in self._sources.values())

    def adopt(self, version: int, report: Any, incoming: dict[str, Any] | None = None) -> None:
        """The kernel now has the state of `version`; `report` is a restored.Report. `incoming`: values that are
        about to be bound."""
        namespace = {**self._namespace, **(incoming or {})}
        saved = report.ambient.get("unloaded", {})
        self._sources = {number: Source(dict(reasons), unchanged, namespace)
                         for number, (reasons, unchanged) in saved.items()}
        self._finished.clear()
        for name, why in report.failures.items():
            self.add(version, name, why, report, namespace)
        for name, (how, why) in report.items():
            if how == "missing" and self._mirror.is_used and codes.is_not_fetched(why):
                self.add(version, name, "its data is not available from the mirror", report, namespace)
        if "stranded" in report.ambient:
            earlier, unchanged = report.ambient["stranded"]
            omitted = omitted_in(report)
            if "gpu_error" in report.ambient:  # each library reports it in its own words
                omitted = {name: device_memory.DESTROYED for name, why in missing_of(report).items()
                           if name not in report.failures and not codes.is_not_fetched(why)
                           and name not in report.ambient["gpu_error"]["unsaved_before"]}
                self._last_attempt = 0.0, 0
            for name, why in omitted.items():
                self.add(earlier, name, why, unchanged, namespace)

    def _last_version_with_state(self) -> int | str | None:
        """Raises Refusal or Closed, which fail the save."""
        number = self._queue.version
        while number:
            version = self._link.ask("show", version=number)[0]
            if not version.get("coalesced"):
                return self._identify(number)
            number = version.get("parent")
        return None

    def _on_omission_started(self, after_capture: bool) -> None:
        version, known = self._last_version_with_state(), self._changes.names
        if not version:
            return
        unchanged = [name for name, value in self._namespace.items()
                     if name in known and known[name].identity.matches(value)]
        if after_capture or self._queue.after_autosave:  # `known` is newer, and any data may have been rebound
            unchanged = [name for name in unchanged if callable(self._namespace[name])]
        self._stranded = version, Source({}, unchanged, self._namespace)
        if device_memory.destroyed:
            self._link.ask("tag", name=GPU_ERROR_TAG, version=version)
        else:
            self._finished.pop(version, None)
            self._tag(version, keep=True)

    def _on_omission_ended(self) -> None:
        if self._stranded and self._stranded[0] not in self._sources:
            self._finished[self._stranded[0]] = self._queue.seq
        self._stranded = None

    def capture_stranded(self) -> tuple[int | str, list[str]] | None:
        if self._stranded is None:
            return None
        version, source = self._stranded
        return version, source.unchanged(self._namespace)

    def capture_gpu_error(self) -> dict[str, list[str]] | None:
        if not device_memory.destroyed:
            return None
        return {"unsaved_before": self._saver.stranded.unsaved_before}

    def add(self, number: int | str, name: str, why: str, variables: Iterable[str],
            namespace: dict[str, Any]) -> None:
        """Handlers and registrations are not kept: assigning them later could undo newer ones. Library state
        that waits for a variable is kept until the library has newer state."""
        follows = library_state.is_entry(name) and _state.SHARES_WITH in why
        if not shown(name) or (" " in name and not follows) or is_secret(why):
            return
        version = self._identify(number)
        if version not in self._sources:
            self._sources[version] = Source({}, filter(modules.is_variable, variables), namespace)
            self._tag(version, keep=True)
        self._sources[version].reasons[name] = why

    def _identify(self, number: int | str) -> int | str:
        if isinstance(number, str):
            return number
        if number not in self._ids:
            try:
                self._ids[number] = self._link.ask("show", version=number)[0].get("id", number)
            except (Refusal, Closed) as error:
                self._notices.log(f"cannot identify version {number}: {error}")
                self._ids[number] = number
        return self._ids[number]

    def _tag(self, version: int | str, keep: bool) -> None:
        target = {"version": version} if keep else {}
        try:
            self._link.ask("tag", name=TAG.format(version), **target)
        except (Refusal, Closed) as error:
            self._notices.log(f"cannot change the tag {TAG.format(version)}: {error}")

    def capture(self) -> dict[int | str, tuple[dict[str, str], list[str]]] | None:
        self._drop_rebound()
        return {version: (source.reasons, source.unchanged(self._namespace))
                for version, source in self._sources.items()} or None

    def _drop_rebound(self) -> None:
        for version, source in list(self._sources.items()):
            source.reasons = {name: why for name, why in source.reasons.items() if name not in self._namespace}
            if all(map(library_state.is_entry, source.reasons)):
                del self._sources[version]
                self._finished[version] = self._queue.seq

    def before_cell(self, code: str) -> list[str]:
        """Returns the variables that were loaded."""
        queue = self._queue
        if not (self._sources or self._finished) or not self._link.welcomed:
            return []
        for version, seq in list(self._finished.items()):
            if seq < queue.seq and not (queue.waiting or queue.complaint or self._saver.deferred):
                del self._finished[version]
                self._tag(version, keep=False)
        for source in self._sources.values() if RESET.search(code) else ():
            source.reasons.clear()
        self._drop_rebound()
        seconds, imported = self._last_attempt
        is_needed = not self.reasons().keys().isdisjoint(re.findall(r"\w+", code))
        is_promising = seconds < CHEAP_S or imported != len(sys.modules)
        if not is_needed and (not is_promising or self._saver.writing_large()):
            return []
        started, loaded = time.monotonic(), []
        importlib.invalidate_caches()
        for version, source in list(self._sources.items()):
            with contextlib.suppress(Refusal, Closed):  # tried again before the next cell
                loaded += self._load(version, source)
        self._drop_rebound()
        self._last_attempt = time.monotonic() - started, len(sys.modules)
        return loaded

    def _load(self, version: int | str, source: Source) -> list[str]:
        namespace = self._namespace
        self._changes.load_all()
        if any(map(library_state.is_entry, source.reasons)):
            newer = library_state.collect()
            source.reasons = {name: why for name, why in source.reasons.items() if name not in newer}
        values: dict[str, Any] = {}
        ambient: dict[str, Any] = {}
        copied: set[str] = set()
        live = {name: namespace[name] for name in source.unchanged(namespace) if name in namespace}
        if isinstance(version, int) and self._mirror.is_used:
            version = TAG.format(version)  # the mirror keeps a tag on its version
        answer, image = self._saver.ask("checkout", version=version)
        try:
            with displaced.overflowing(True, may_queue=False):
                report = _state.decode(image[0], values, {"globals": namespace, "packs": tuple(image[1:]),
                                                          "only": set(source.reasons), "live": live,
                                                          "copied": copied, "ambient": ambient.update})
        finally:
            close_all(image)
        decoded = list(values)
        notes = reloaded.keep_new_values(ambient, values)
        # A module variable stays unloaded if it cannot be assigned. One that was removed above is done.
        loaded = [name for name in decoded if not modules.place_all([name], values, self._host.ipython)]
        namespace.update(values)
        if device_memory.DESTROYED in map(source.reasons.get, loaded):
            notes.append(message("values-before-cuda-error"))
        # A variable that is absent from the report was erased with `%reitos forget`.
        source.reasons = {name: report[name][1] or why for name, why in source.reasons.items()
                          if name in report and name not in loaded}
        restored_threads.start()
        notes += load_notes.take_notes() + placement.describe_waiting()
        loaded = [name for name in loaded if not library_state.is_entry(name)]
        if loaded:
            said = f"Restored from version {answer['version']}: {abridged(loaded)}."
            if shared := sorted(filter(shown, copied)):
                said += f" Objects that were shared with {abridged(shared)} are now separate copies."
            self._notices.tell(coded("variable-returned", losses.join([said, *notes])))
        return loaded
