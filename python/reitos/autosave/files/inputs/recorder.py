"""Records the inputs of this process while its cells or its script run.

The audit hook (reitos_state/effects.c) and variable_reads.py report each read in the thread that makes it, and
unaudited.py reports those of native code and workers. A new file costs one stat(), and the first small ones are
copied. Digests and listings wait for a savepoint (completion.py), which also ends the recording of the loop's
samples. A file that the cell writes is no input. Where a site reads many files, only the stat() happens at once
(deferred_reads.py).

The record has what a plan needs: the inputs of the set-up. A job's step and a result depend on the whole run,
so they are *followers*, which get every use.
Followers join before the run starts, and no read is deferred until the last one has left.

Within a cell the first read of an input counts, and a later cell's read replaces it. Each version of a notebook
has a summary of the record, so that it outlasts the kernel.

An error here never fails the program's call, and causes one notice. Beyond ENTRIES_MAX files, the record counts
as incomplete unless the loop has read the rest.
"""

from __future__ import annotations

import genericpath
import os
import pathlib
import sys
import threading
import types
from collections.abc import Callable, Iterable
from typing import Any

from reitos import _state
from reitos.autosave.files import databases
from reitos.autosave.files.activity import FileActivity
from reitos.autosave.files.checks.state_files import Lookups
from reitos.autosave.files.inputs import file_states, variable_reads
from reitos.autosave.files.inputs.deferred_reads import DeferredReads, Entry
from reitos.autosave.files.inputs.file_states import SETTINGS_NAME, SMALL_BYTES, FileState, FolderState
from reitos.autosave.files.inputs.record import Record, Variable
from reitos.autosave.files.inputs.sites import LOOP, SET_UP, RunningCall, Site, Sites
from reitos.autosave.files.inputs.unaudited import UNRECORDED, UnauditedUses
from reitos.patches.patching import Patch
from reitos.resources import job_values
from reitos.state.common import audit_events, ignored_paths, native_writes
from reitos.state.common.audit_events import Use
from reitos.state.common.fingerprints import MISSING
from reitos.state.common.user_code import frame_module, is_users_file
from reitos.state.process import environment

ENTRIES_MAX = 250_000
SITES_PER_INPUT_MAX = 8
SAMPLES_MAX = 50_000  # deferred reads of the loop whose paths are kept for read_paths()
VARIABLE_READS_MAX = 1000  # of one variable in a cell; further reads cost almost nothing
COPIED_BYTES_MAX = 1 << 20  # for settings files, and again for other files
COPY_BYTES_MIN = 8 << 10  # each copy counts as at least this, which limits their number
UNFOLLOWED_MODULES = "reitos.", "importlib._bootstrap", "_frozen_importlib", "linecache"
MEDIATORS = {"os", "glob", "pathlib", "codecs", "contextlib"}

READS = Patch("An audit hook for reads", "Records which files and folders your code reads, to compare them "
              "before it continues.")
TESTS = Patch("os.path.exists, os.path.isfile, Path.exists, Path.is_file",
              "Records which files your code looks for, to recognize its own checkpoints.")

# Takes a use and its path, which may be relative. A use that lies in the past comes with the file's state then.
Follower = Callable[[Use, str, FileState | None], None]

current: Recorder | None = None


def inherited() -> dict[str, str]:
    """Returns the environment as the process got it."""
    values: dict[str, str] = environment.start["environ"]
    return values


def _is_mediator(frame: types.FrameType) -> bool:
    is_ipythons_open = frame.f_code.co_name == "_modified_open"
    return is_ipythons_open or variable_reads.package_of(frame) in MEDIATORS


def _find_package(frame: types.FrameType | None) -> str:
    """Returns the package on whose behalf a frame uses a file."""
    while frame is not None and _is_mediator(frame):
        frame = frame.f_back
    return "reitos" if frame is None else variable_reads.package_of(frame)


def _is_recorded(frame: types.FrameType | None) -> bool:
    """Returns whether the frame's reads can reach the program's variables. A mere copy cannot."""
    package = _find_package(frame)
    return package not in UNRECORDED and package != "shutil"


def _is_followed(use: Use, caller: types.FrameType) -> bool:
    """Returns whether followers get a use. Those of REITOS and of the search for modules are left out."""
    if use is Use.LIST:
        return _find_package(caller) not in UNRECORDED
    return not frame_module(caller).startswith(UNFOLLOWED_MODULES)


def _is_runtime_file(path: str, project: str) -> bool:
    """Returns whether native code uses the file for its own bookkeeping, or to ask a service of the system."""
    folder, _, name = path.rpartition(os.sep)
    if folder in ignored_paths.TEMPORARY and ignored_paths.RUNTIME_FILE.match(name):
        return True
    if path.startswith(ignored_paths.SERVICE_FOLDERS) or ignored_paths.SYSTEM.match(path):
        return not path.startswith(project)
    return path.endswith(databases.SIDECARS)


class Recorder:
    """Follows the cells of `activity`. `data` is the data folder."""

    def __init__(self, activity: FileActivity, data: str, is_script: bool = False) -> None:
        self.record = Record()
        self.sites = Sites()
        self.lookups = Lookups()
        self.overflowed: set[Site] = set()  # some of their inputs are not recorded
        self.revision = 0  # grows whenever the record changes
        self.is_active = False
        self.followers: list[Follower] = []
        self.unaudited = UnauditedUses(self.sites, self._on_unaudited)
        self._is_script = is_script
        self._deferred = DeferredReads()
        self._samples: list[str] = []
        self._pid = os.getpid()
        self._project = os.readlink("/proc/self/cwd") + os.sep  # it may lie in a folder such as /usr/src
        self._data = os.path.join(data, "")
        self._seen: set[str] = set()  # the paths that this cell has read
        self._written: set[str] = set()  # by this cell
        self._variable_reads: dict[str, int] = {}  # by this cell
        self._input_folders: dict[str, bool] = {}
        self._copied_bytes = {True: 0, False: 0}  # by whether they are settings
        self._summarized = 0  # the revision of the summary
        self._summary: str | None = None
        activity.began.subscribe(self._begin)
        activity.ended.subscribe(self._end)

    def install(self) -> None:
        """Makes this the process's recorder."""
        global current
        current = self
        READS.install(_state.watch_reads, self._on_event)
        self._deferred.install()
        self.unaudited.install()
        native_writes.announced.subscribe(self._on_native_write)
        for name in "exists", "isfile":
            TESTS.observe(genericpath, name, before=self._on_test)
            TESTS.replace(os.path, name, getattr(genericpath, name))
        for name in "exists", "is_file":
            TESTS.observe(pathlib.Path, name, before=self._on_test)

    def _begin(self, started_ns: int) -> None:
        variable_reads.install().listener = self
        self.unaudited.begin()
        self.is_active = True

    def _end(self) -> None:
        self.unaudited.end()
        self.is_active = False
        if self._deferred.log and not self._is_script:  # a script takes no further savepoint
            with READS.recording():
                self.take_deferred()
        self._deferred.clear()
        self._samples = []
        self.sites.close()
        self.lookups.clear()
        self._seen = set()
        self._written = set()
        self._variable_reads = {}
        if self._summarized != self.revision:
            with READS.recording():
                self.adopt_summary()
                self._summary = environment.inputs_read = self.record.encode(is_summary=True)
                self._summarized = self.revision

    def note_loops(self, calls: list[RunningCall]) -> None:
        """Takes the running calls of a savepoint, which show what the loop has read."""
        self.unaudited.collect(calls, needs_samples=bool(self.followers))
        if self.sites.judge(calls):
            self.revision += 1

    def adopt_summary(self) -> None:
        """Adds what the cells of a restored version have read in earlier processes."""
        if environment.inputs_read in (None, self._summary):
            return
        self._summary = environment.inputs_read
        assert self._summary is not None
        earlier = Record.decode(self._summary, {})
        for path in self._written.intersection(earlier.files):
            del earlier.files[path]
        earlier.update(self.record)
        self.record = earlier
        self.revision += 1

    def resume(self, saved: Record) -> None:
        """Takes the inputs of a savepoint as those that the running cell has read."""
        self.take_deferred()
        self._deferred.clear()
        self.record.update(saved)
        self._seen.update(saved.files, saved.folders)
        self._variable_reads.update(dict.fromkeys(saved.variables, 1))
        self.overflowed.clear()
        self.revision += 1

    def read_paths(self) -> list[str]:
        """Returns the recorded files and folders, and the first ones that the running loop has read."""
        return [*self.record.files.copy(), *self.record.folders.copy(), *self._seen.copy(), *self._samples,
                *self._deferred.log.copy()]

    def _add_site(self, entry: Variable | FileState | FolderState, site: Site) -> None:
        if site in entry.sites:
            site.has_repeated = site is not SET_UP
        elif len(entry.sites) < SITES_PER_INPUT_MAX:
            entry.sites += (site,)
            self.revision += 1

    # ---- environment variables ----

    def on_variable(self, name: str, caller: types.FrameType) -> None:
        count = self._variable_reads.get(name, 0)
        if count >= VARIABLE_READS_MAX:
            return
        self._variable_reads[name] = count + 1
        value = inherited().get(name)
        if not job_values.is_setting(name) or os.environ.get(name) != value:  # the program has set it
            return
        site = self.sites.current(caller)
        variable = self.record.variables.get(name)
        if count and variable:
            self._add_site(variable, site)
        else:
            variable = self.record.variables[name] = Variable(value, (site,))
        reader = caller.f_code.co_filename, caller.f_lineno or 0
        if reader not in variable.readers:
            variable.readers.add(reader)
            self.revision += 1

    def on_mention(self, name: str) -> None:
        """Records a variable that may have been read from a copy. Only real reads give it sites."""
        if job_values.is_setting(name) and name not in self.record.variables:
            self.record.variables[name] = Variable(inherited().get(name), ())
            self.revision += 1

    def on_prefix(self, prefix: str) -> None:
        self.record.prefixes.add(prefix)
        for name in inherited():
            if name.startswith(prefix):
                self.on_mention(name)
        self.revision += 1

    # ---- files and folders ----

    def _on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if os.getpid() != self._pid:
            _state.watch_reads(None)
            return
        if not self.is_active:
            return
        with READS.recording():
            if event == "os.fork":
                self.unaudited.expect_worker(sys._getframe())
            elif event == "builtins.input":
                self._notify(Use.PROMPT, "")
            elif event == "exec" and is_users_file(arguments[0].co_filename):
                self._notify(Use.RUN, arguments[0].co_filename)
            elif event in audit_events.EVENTS and (caller := sys._getframe().f_back):
                for use, path in audit_events.uses_of(event, arguments):
                    self._on_audited(event, use, path, caller)

    def _notify(self, use: Use, path: object, state: FileState | None = None) -> None:
        for follower in self.followers.copy():
            if isinstance(path, (str, bytes, os.PathLike)):  # otherwise it is a descriptor or a file object
                follower(use, os.fsdecode(path), state)

    def _on_audited(self, event: str, use: Use, path: object, caller: types.FrameType) -> None:
        if self.followers and _is_followed(use, caller):
            self._notify(use, path)
        if use is Use.APPEND:  # no state file: a logger looks for its file to decide on the header
            self._drop_output(path)
        elif use is Use.WRITE:
            if event != "os.mkdir" and (event != "os.link" or _is_recorded(caller)):
                self._note_write(path)
        elif use is not Use.START and _is_recorded(caller):
            self._note_lookup(path, use)
            site = self.sites.current(caller)
            site.reads += 1
            self._on_read(use, path, site)
            if event == "open" and not self.followers:
                self._consider_deferring(path, site)

    def _consider_deferring(self, path: object, site: Site) -> None:
        """Lets the audit hook handle the site's next reads alone, if there are many."""
        if not isinstance(path, (str, bytes)) or threading.get_ident() != threading.main_thread().ident:
            return
        if self._is_needless(site):
            self._deferred.ignore(site)
        elif self._deferred.has_no_space_for(site) and self._locate(path):
            self.overflowed.add(site)
            self._deferred.ignore(site)
        else:
            self._deferred.count(site, path)

    def _is_needless(self, site: Site) -> bool:
        """Returns whether the site's reads concern neither the record nor the search for state files."""
        return site.reads_samples and self.lookups.is_full

    def take_deferred(self) -> None:
        """Records all deferred reads, apart from the loop's samples. Call it before the record is saved."""
        for path in list(self._deferred.log):
            entry = self._deferred.log.pop(path, None)
            if entry is None:  # another thread has taken it
                continue
            if path in self.record.files or not all(site.reads_samples for site in entry[2:]):
                self._record_deferred(path, entry)
                continue
            if self.lookups.admit() and path not in self._written:
                self.lookups.note_file(path)
            if len(self._samples) < SAMPLES_MAX:
                self._samples.append(path)
        self._deferred.ignore_where(self._is_needless)

    def _take_deferred_of(self, path: str) -> None:
        """Records the file's deferred reads, which have preceded the use that is being handled."""
        if entry := self._deferred.log.pop(path, None):
            self._record_deferred(path, entry)

    def _record_deferred(self, path: str, entry: Entry) -> None:
        if not self._may_be_input(path):
            return
        if self.lookups.admit() and path not in self._written:
            self.lookups.note_file(path)
        size, mtime_ns, *sites = entry
        for site in sites:
            self._record_read(Use.READ, path, site, FileState(size, mtime_ns))

    def _on_unaudited(self, use: Use, path: str, state: FileState, site: Site) -> None:
        if use is Use.READ and site.reads_samples and not self.followers:
            return
        if use is not Use.START and _is_runtime_file(path, self._project):
            return
        if self.followers:
            self._notify(use, path, state)
        if use is Use.LOST:
            self.overflowed.add(site)
        elif use in (Use.WRITE, Use.APPEND):
            (self._note_write if use is Use.WRITE else self._drop_output)(path)
        elif use is not Use.START and site is not LOOP:
            site.may_feed_loop = True  # a worker or a library may keep what it has read
            self._on_read(use, path, site, state)

    def _on_test(self, path: object = None, *others: object, **named: object) -> None:
        if self.is_active and os.getpid() == self._pid and _is_recorded(sys._getframe(1).f_back):
            self._note_lookup(path, Use.READ)

    def _note_lookup(self, given: object, use: Use) -> None:
        if not self.lookups.admit():
            return
        path = self._locate(given)
        if path is None:
            return
        if use is Use.LIST:
            self.lookups.note_folder(path)
        elif use is Use.CONNECT:
            self.lookups.note_write(path)
        elif path not in self._written:
            self.lookups.note_file(path)

    def _on_native_write(self, path: object) -> None:
        with READS.recording():
            self._notify(Use.WRITE, path)
            self._note_write(path)

    def _locate(self, given: object) -> str | None:
        """Returns the absolute path, or None for a descriptor and for a place that holds no inputs."""
        if not isinstance(given, (str, bytes, os.PathLike)):
            return None
        try:
            path = os.path.abspath(os.fsdecode(given))
        except (OSError, ValueError):  # the working directory is gone, or the call will refuse the path
            return None
        return path if self._may_be_input(path) else None

    def _may_be_input(self, path: str) -> bool:
        """Returns whether an absolute path lies in a place that holds inputs."""
        folder = path.rpartition(os.sep)[0] or path
        if folder not in self._input_folders:
            if len(self._input_folders) >= ENTRIES_MAX:
                self._input_folders = {}
            try:
                self._input_folders[folder] = file_states.is_input_folder(folder)
            except (OSError, ValueError):  # as in _locate()
                return False
        return self._input_folders.get(folder, False) and not path.startswith(self._data)

    def _note_write(self, given: object) -> None:
        if path := self._drop_output(given):
            self.lookups.note_write(path)

    def _drop_output(self, given: object) -> str | None:
        """Keeps a written file out of the record. Returns the result of _locate()."""
        path = self._locate(given)
        if path is None:
            return None
        self._take_deferred_of(path)
        if len(self._written) < ENTRIES_MAX:
            self._written.add(path)
        if self.record.files.pop(path, None):
            self.revision += 1
        return path

    def _on_read(self, use: Use, given: object, site: Site, earlier: FileState | None = None) -> None:
        """Records a read. A file that is open for writing too, as a database is, counts until it changes."""
        if site.reads_samples:
            return
        path = self._locate(given)
        if path is None:
            return
        self._take_deferred_of(path)
        self._record_read(use, path, site, earlier)

    def _record_read(self, use: Use, path: str, site: Site, earlier: FileState | None) -> None:
        if path in self._seen:
            if known := self.record.files.get(path) or self.record.folders.get(path):
                self._add_site(known, site)
        elif len(self.record.files) + len(self.record.folders) >= ENTRIES_MAX:
            self.overflowed.add(site)
        elif use is Use.LIST:
            self._note_folder(path, site, earlier)
        else:
            self._note_file(path, site, earlier)

    def _note_folder(self, path: str, site: Site, earlier: FileState | None = None) -> None:
        mtime_ns = earlier.mtime_ns if earlier else file_states.folder_time(path)
        if mtime_ns is not None and file_states.is_input_folder(path):
            self._seen.add(path)
            self.record.folders[path] = FolderState(mtime_ns, sites=(site,))
            self.revision += 1

    def _note_file(self, path: str, site: Site, earlier: FileState | None = None) -> None:
        if path in self._written or not file_states.is_input_name(path):
            return
        state = earlier or FileState.examine(path)
        if state is None or (state.size == MISSING and not SETTINGS_NAME.search(path)):
            return
        state.sites = (site,)
        self.copy_if_small(path, state)
        self._seen.add(path)
        self.record.files[path] = state
        self.revision += 1

    def copy_if_small(self, path: str, state: FileState) -> None:
        """Keeps the file's contents in `state`, while the bound allows it."""
        if not 0 <= state.size <= SMALL_BYTES:
            return
        known = self.record.files.get(path)
        if known is None or known.contents is None:
            is_settings = bool(SETTINGS_NAME.search(path))
            total = self._copied_bytes[is_settings] + max(state.size, COPY_BYTES_MIN)
            if total > COPIED_BYTES_MAX:
                return
            self._copied_bytes[is_settings] = total
        if state.has_signature_of(FileState.examine(path)):
            state.contents = file_states.read_small(path)

    def note_named(self, words: Iterable[str]) -> None:
        """Records the existing files among the words as inputs of the set-up."""
        for word in words:
            path = self._locate(word)
            if path is None:
                continue
            self._take_deferred_of(path)
            if path not in self.record.files and os.path.isfile(path):
                self._note_file(path, SET_UP)
