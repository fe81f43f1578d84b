"""Adds the run's files and packages to each version, and deals with those of a version from another machine.

Neither fails a save or a restore. What cannot travel is named when it is first left out, and again before the
run continues elsewhere. A version that was saved on these disks changes no file.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import itertools
import os
import stat
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from reitos import _state
from reitos.autosave.files import events
from reitos.autosave.files.rewind import shown
from reitos.autosave.files.written_files import WrittenFiles
from reitos.carry import contents, requirements
from reitos.carry.arrival import Arrival, exclusive, placed_by_others, version_at
from reitos.carry.contents import FileSource
from reitos.carry.manifest import FILE, FOLDER, LINK, Item, Manifest
from reitos.carry.origin import Marks, Origin, birth_ns, identify_machine
from reitos.carry.path_rules import PathRules
from reitos.carry.repeats import Repeats
from reitos.carry.selection import NOT_SEARCHED, Choice, Search
from reitos.demand import file_search
from reitos.demand.local_files import BYTES_MAX, TOO_LARGE, Files
from reitos.demand.mounts import is_below
from reitos.state.common import mark
from reitos.state.common.event import Event
from reitos.state.common.messages import message
from reitos.state.common.notices import Notices
from reitos.state.common.record import text_of
from reitos.state.common.restored import FILE_CONTENTS, FILE_MANIFEST, abridged
from reitos.state.daemon import codes
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.objects import open_files
from reitos.state.process import moved_folder
from reitos.state.restoring.recovery import Recovery
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.effects import effects_of

LEFT_MAX = 100  # paths that a manifest names
REMOVED_MAX = 1000
TURNED_OFF, VANISHED = "REITOS_MIRROR_FILES was off", "no longer on this disk"
NO_SPACE = "over the free space, quota or space budget"
NOT_FETCHED = "its data is not available from the mirror"
MIRROR_FULL = "does not fit"  # in its problem; see describe_problem() in src/saving/mirror/mirror.c
SHRINK_DIVISOR, BYTES_MIN = 8, 1 << 20  # of the limit, while versions do not fit


def _list(paths: Sequence[str]) -> str:
    return abridged([shown(path) for path in paths])


def _describe(problems: dict[str, str]) -> str:
    return abridged([f"{shown(path)} ({problems[path]})" for path in file_search.outermost(set(problems))])


def _read_variable(image: Sequence[int], name: str) -> Any:
    """None if the image has no such variable. Raises ValueError if it cannot be loaded."""
    values: dict[str, Any] = {}
    report = _state.decode(image[0], values, {"packs": tuple(image[1:]), "only": {name}})
    if name in report and name not in values:
        why = report[name][1]
        raise ValueError(NOT_FETCHED if codes.is_not_fetched(why) else why)
    return values.get(name)


def read_manifest(image: Sequence[int]) -> Manifest | None:
    """Returns None if the version has none. Raises ValueError."""
    text = _read_variable(image, FILE_MANIFEST)
    return None if text is None else Manifest.decode(text)


def _are_the_originals(items: list[Item], saved_ns: int) -> bool:
    """Whether the disk has the files that were saved, and not those of an image or of a repeated download."""
    files = [item for item in items if item.kind == FILE]
    if not files:
        return all(os.path.lexists(item.path) for item in items)
    has_original = False
    for item in files:
        with contextlib.suppress(OSError):  # it was deleted, or is lost
            status = os.lstat(item.path)
            if status.st_mtime_ns < item.mtime_ns:
                return False
            has_original |= (birth_ns(item.path) or status.st_ctime_ns) <= saved_ns
    return has_original


class Carrier:
    """For the main thread. Create it before a restore. Without `sends_files`, it only receives them."""

    def __init__(self, shell: Any, queue: SaveQueue, cells: CellTracker, notices: Notices, recovery: Recovery,
                 files: WrittenFiles, sends_files: bool) -> None:
        self._shell, self._cells, self._notices, self._files = shell, cells, notices, files
        self._imports, self._mirror = recovery.imports, recovery.mirror
        start = os.path.realpath(moved_folder.start_folder() or mark.script_folder or os.curdir)
        self.origin = Origin.of_this_process(start)
        self._machine, self.sends_files = identify_machine(), sends_files
        self.rules = PathRules(start, files.data)
        self._search = Search(self.rules)
        self.repeats = Repeats()
        self._equal: dict[Item, list[int]] = {}  # see Arrival
        self._own_files = events.open_for_writing()
        self._sources: dict[str, FileSource] = {}
        self._listed: list[FileSource] = []  # those in the variable
        self._manifest = Manifest(self.origin, 0, [], {}, {})
        self._present: set[str] = set()  # the run's paths, when they were last seen
        self._removed: list[str] = []  # the most recent last
        self._surveyed: object = None  # what the manifest was made from
        self._variables: dict[str, Any] = {}
        self._left: dict[str, str] = {}  # what this machine keeps, and why
        self._lost: dict[str, str] = {}  # likewise, of earlier machines
        self.brought: dict[str, list[int]] = {}  # the versions of what has arrived, and its folders
        self._warned = {TURNED_OFF}
        self._bytes_max, self._refusals = BYTES_MAX, 0
        self.describe_inputs: Callable[[], dict[str, Any]] = dict  # for Manifest.inputs
        self.inputs_loaded: Event[[dict[str, Any]]] = Event()  # those of a version that the run continues from
        self._inputs: dict[str, Any] = {}
        self._withheld: dict[str, str] = {}  # see finish()
        self._say: Callable[[str], None] | None = None  # replaces the notices while a result arrives
        files.is_mirrored = True
        recovery.before_load.subscribe(self._on_load)
        assert cells.watch.files is not None
        cells.watch.files.began.subscribe(self._search.on_cell_start)
        cells.watch.files.ended.subscribe(self._on_cell_end)
        cells.watch.files.began.subscribe(self.repeats.on_cell_start)
        cells.watch.files.ended.subscribe(lambda has_written: self.repeats.on_cell_end(cells.source))
        queue.failed.subscribe(self._on_failure)
        queue.became_durable.subscribe(self._on_durable)

    @property
    def _folder(self) -> str:
        return os.path.join(self._files.data, "carried", self._files.lineage)

    @property
    def marks(self) -> Marks:
        return Marks(self._folder, self.origin)

    @property
    def manifest(self) -> Manifest:
        """That of the last capture."""
        return self._manifest

    # ---- saving ----

    def _on_cell_end(self, has_written: bool) -> None:
        """A later cell replaces the notes, and its save may be the next."""
        effects = effects_of(dict(self._cells.watch.notes))
        may_have_written = has_written or "files" in effects or "programs" in effects
        self._search.on_cell_end(may_have_written)
        if may_have_written and self.sends_files:
            try:
                self._add_places()
            except OSError:  # the working directory is gone
                self._notices.log_error("cannot follow the files of a cell")

    def _add_places(self) -> None:
        self.rules.read_environment()
        written = effects_of(dict(self._cells.watch.notes)).get("files", ())
        values = [value for name, value in list(self._shell.user_ns.items()) if not str(name).startswith("_")]
        paths = [*written, *self._files.recent_paths(), *file_search.paths_among(values)]
        self._search.add_places(paths, file_search.patterns_in(self._cells.source))

    def _on_failure(self, count: int, why: str, code: str | None) -> None:
        """The daemon prunes after a first refusal."""
        self._refusals += code == codes.OVER_BUDGET
        if code == codes.OVER_BUDGET and self._refusals > 1:
            self._shrink()

    def _shrink(self) -> None:
        """Variables matter more than files."""
        carried = sum(item.size for item in self._manifest.items)
        if carried > BYTES_MIN:
            self._bytes_max, self._surveyed = max(carried // SHRINK_DIVISOR, BYTES_MIN), None

    def _on_durable(self, seq: int, count: int) -> None:
        self._refusals = 0

    def capture(self) -> dict[str, Any]:
        """Returns the internal variables. They are the same objects for as long as nothing changes."""
        try:
            with self._files.unobserved():
                self._update()
        except Exception as error:
            self._notices.log_error("cannot list the files for the mirror")
            self._sources, self._surveyed = {}, None
            self._publish([], {self.origin.folder: text_of(error)}, self._manifest.packages)
        return self._variables

    def _update(self) -> None:
        if not self._variables:
            self.marks.add(self.origin.token)
        if not self.sends_files:
            self._publish([], {self.origin.folder: TURNED_OFF},
                          requirements.find_imported(self._imports.capture()))
            return
        self._inputs = self.describe_inputs()
        if MIRROR_FULL in (self._mirror.problem or ""):
            self._shrink()
        folders = {self.origin.folder, os.getcwd()}
        descriptors = list(events.writable_descriptors())
        writing = {path for _, path in descriptors}
        if self._search.is_due:
            self._add_places()
            self._search.run(folders, writing)
            self._search.known -= {*self._own_files, *self._files.ignored}
        files = self._search.survey()
        surveyed = ({path: contents.identify(status) for path, status in files.items()}, self._search.unread,
                    [source.outcome for source in self._sources.values()])
        items, left = self._manifest.items, self._left
        if surveyed != self._surveyed:
            self._note_removals(files)
            items, left = self._choose(files, writing, folders)
        self._surveyed, self._left = surveyed, left
        readable = {path: fd for fd, path in descriptors if path in self._sources and events.is_readable(fd)}
        for path, source in self._sources.items():
            source.descriptor = readable.get(path)
            source.note_checksum()
        self._publish(items, left, requirements.find_imported(self._imports.capture()))
        if open_files.saved is None:  # it is no savepoint of a running cell
            return
        if unflushed := writing & {item.path for item in items}:
            late = contents.LateText(functools.partial(self._list_after_flush, unflushed))
            self._variables[FILE_MANIFEST] = _state.device_bytes(late)
            self._variables[FILE_CONTENTS] = list(self._variables[FILE_CONTENTS])  # so that it is encoded too

    def _note_removals(self, files: Files) -> None:
        gone = sorted(path for path in self._present - files.keys() if not os.path.lexists(path))
        self._removed = [path for path in (*self._removed, *gone) if path not in files][-REMOVED_MAX:]
        self._present = set(files)

    def _choose(self, files: Files, writing: set[str], folders: set[str]) -> tuple[list[Item], dict[str, str]]:
        """Returns what the next version has, and what it lacks."""
        secret = {path for path, status in files.items() if self._is_secret(path, status)}
        harmless = {path: files[path] for path in files.keys() - secret - self._withheld.keys()}
        choice = Choice(harmless, writing, folders, self._bytes_max)
        self._renew_sources(choice.chosen, secret)
        left = dict.fromkeys(self._search.unread, NOT_SEARCHED)
        left |= {path: why for path, why in self._withheld.items() if path in files}
        left |= dict.fromkeys(secret, contents.PROBLEMS[contents.SECRET])
        left |= dict.fromkeys(choice.left, TOO_LARGE if self._bytes_max == BYTES_MAX else NO_SPACE)
        return [self._make_item(path, status) for path, status in sorted(choice.chosen.items())], left

    def _list_after_flush(self, paths: set[str]) -> str:
        """A savepoint flushes open files as it encodes them. Our variables come last, the manifest first."""
        manifest = self._manifest
        for index, item in enumerate(manifest.items):
            if item.path not in paths:
                continue
            with contextlib.suppress(OSError):  # the source reports it
                status, source = os.lstat(item.path), self._sources[item.path]
                if stat.S_ISREG(status.st_mode) and not source.is_current(status):
                    source.reset(status)
                    source.note_checksum()
                    manifest.items[index], manifest.time_ns = self._make_item(item.path, status), time.time_ns()
        return manifest.encode()

    def _is_secret(self, path: str, status: os.stat_result) -> bool:
        if stat.S_ISDIR(status.st_mode):
            return False
        source = self._sources.get(path)
        if source and source.outcome == contents.SECRET and source.identity == contents.identify(status):
            return True
        return self.rules.is_credential(path)

    def _renew_sources(self, chosen: Files, secret: set[str]) -> None:
        """That of a file with a secret stays too, so that the file is not read again."""
        before = self._sources
        self._sources = {path: before[path] for path in before.keys() & secret}
        for path, status in chosen.items():
            if not stat.S_ISREG(status.st_mode):
                continue
            source = before.get(path)
            if source is None or not source.is_current(status):
                source = FileSource(path, status, has_grown=source is not None and source.has_grown)
            self._sources[path] = source

    @staticmethod
    def _make_item(path: str, status: os.stat_result) -> Item:
        mode = stat.S_IMODE(status.st_mode)
        if stat.S_ISDIR(status.st_mode):
            return Item(path, FOLDER, mode)
        if stat.S_ISLNK(status.st_mode):
            return Item(path, LINK, mode, status.st_size, status.st_mtime_ns, os.readlink(path))
        return Item(path, FILE, mode, status.st_size, status.st_mtime_ns)

    def _publish(self, items: list[Item], left: dict[str, str], packages: requirements.Requirements) -> None:
        if unwarned := {path: why for path, why in left.items() if why not in self._warned}:
            self._warned.update(unwarned.values())
            self._notices.tell(message("files-not-mirrored", files=_describe(unwarned)), True)
        self._lost = {path: why for path, why in self._lost.items() if not os.path.lexists(path)}
        left = dict(itertools.islice(sorted((self._lost | left).items()), LEFT_MAX))
        before = self._manifest
        time_ns = before.time_ns if items == before.items else time.time_ns()
        self._manifest = Manifest(self.origin, time_ns, items, left, packages, self._removed, self._machine,
                                  self._inputs)
        if self._manifest != before or type(self._variables.get(FILE_MANIFEST)) is not str:
            self._variables[FILE_MANIFEST] = self._manifest.encode()
        sources = [self._sources[item.path] for item in items if item.kind == FILE]
        if not sources:
            self._variables.pop(FILE_CONTENTS, None)
        elif sources != self._listed or FILE_CONTENTS not in self._variables:
            self._variables[FILE_CONTENTS] = list(map(_state.device_bytes, sources))
        self._listed = sources

    # ---- the result of a finished run (reitos.script.results) ----

    def include_changes_since(self, time_ns: int) -> None:
        """Counts what has changed since then as the running script's, although it started later."""
        self._search.on_cell_start(time_ns)

    def finish(self, paths: Iterable[str] = (), withheld: dict[str, str] | None = None) -> None:
        """Captures the run's files and `paths`. `withheld` maps those that must stay behind to the reason."""
        self._search.known.update(paths)
        self._withheld = withheld or {}
        self._surveyed = None
        self.capture()

    def find_secrets(self) -> dict[str, str]:
        """Returns the captured files that hold a secret, for a sender that does not know this process's."""
        for source in self._sources.values():
            for offset in range(0, source.size, contents.CHUNK_BYTES):
                source.read(offset, contents.CHUNK_BYTES)
        return {path: contents.PROBLEMS[contents.SECRET] for path, source in self._sources.items()
                if source.outcome == contents.SECRET}

    def describe_absent(self) -> str:
        """Names this machine's files that the version which was just saved lacks. Empty if it has all."""
        absent = {path: why for path, why in self._manifest.left.items() if path not in self._lost}
        for path, source in self._sources.items():
            if source.outcome != contents.WHOLE:
                absent[path] = contents.PROBLEMS[source.outcome]
        return _describe(absent) if absent else ""

    def compare_with_disk(self, manifest: Manifest) -> tuple[list[str], list[str]]:
        """Returns the files of another machine that this one lacks, and those of which it has its own.

        It lacks a file also if it has only the version that an earlier step's result has brought.
        """
        lacking: list[str] = []
        differing: list[str] = []
        if self._has_disk(manifest, manifest.items):  # somebody has deleted what is missing
            return lacking, differing
        brought = placed_by_others(self._folder, manifest.machine)
        for item in manifest.items:
            found = version_at(item.path)
            if item.kind == FOLDER or found == item.version:
                continue
            if found is None or item.path in brought:
                lacking.append(item.path)
            else:
                differing.append(item.path)
        return lacking, differing

    def receive_result(self, manifest: Manifest, image: Sequence[int],
                       say: Callable[[str], None]) -> dict[str, str]:
        """Puts a version's files in place, without loading it. Returns those that failed, and why."""
        self._say = say
        try:
            with self._files.unobserved(), exclusive(self._folder):
                failures = self._place(manifest, manifest.items, image)
        finally:
            self._say = None
        if lost := {path: why for path, why in manifest.left.items() if not os.path.isfile(path)} | failures:
            say(message("files-not-restored", files=_describe(lost)))
        return failures

    # ---- restoring ----

    def _tell(self, text: str, loud: bool = True) -> None:
        if self._say:
            self._say(text)
            return
        if any(notice.text == text for notice in self._notices.pending):
            return
        if self._cells.busy:  # a cell is about to continue, or to be refused
            self._notices.show(text, loud)
        else:
            self._notices.tell(text, loud)

    def _on_load(self, image: Sequence[int]) -> None:
        self._files.arrived_ns = self._files.unlike_mirror = moved_folder.carried = None
        try:
            if manifest := read_manifest(image):
                with self._files.unobserved():
                    self._receive(manifest, image)
                    self.inputs_loaded.emit(manifest.inputs)
        except Exception as error:
            self._notices.log_error("cannot put back the files of a version")
            self._tell(message("files-not-restored", files=f"all that the run wrote ({text_of(error)})"))

    def _receive(self, manifest: Manifest, image: Sequence[int]) -> None:
        origin = manifest.origin
        is_local = self.marks.is_local(origin)
        if not is_local or origin.folder_id == self.origin.folder_id:  # otherwise only the notebook has moved
            moved_folder.carried = origin.folder, self.origin.folder
        items = [item._replace(path=moved_folder.after_arrival(item.path)) for item in manifest.items]
        left = {moved_folder.after_arrival(path): why for path, why in manifest.left.items()}
        self._removed = list(map(moved_folder.after_arrival, manifest.removed))
        manifest = dataclasses.replace(manifest, removed=self._removed)
        self.rules.read_environment()
        if not is_local:
            for note in requirements.describe_differences(manifest.packages, hasattr(self._shell, "is_script")):
                self._tell(note)
            with exclusive(self._folder):
                self._arrive(manifest, items, left, image)
        self._search.known.update(filter(self.rules.is_carried, [*(item.path for item in items), *left]))
        self._present, self._surveyed = {item.path for item in items if os.path.lexists(item.path)}, None

    def _has_disk(self, manifest: Manifest, items: list[Item]) -> bool:
        """Whether the working folder is the very one, as on a volume that moves between machines."""
        here, origin = self.origin, manifest.origin
        emptied = f"emptied {origin.folder_id}"
        if origin.folder_id != here.folder_id or self.marks.time_of(emptied):
            return False
        if _are_the_originals([item for item in items if is_below(item.path, here.folder)], manifest.time_ns):
            return True
        self.marks.add(emptied)
        return False

    def _arrive(self, manifest: Manifest, items: list[Item], left: dict[str, str],
                image: Sequence[int]) -> None:
        origin, here = manifest.origin, self.origin
        if has_disk := self._has_disk(manifest, items):
            left = left | {item.path: VANISHED for item in items if is_below(item.path, here.folder)}
            items = [item for item in items if not is_below(item.path, here.folder)]
            left = {path: why for path, why in left.items() if not os.path.lexists(path)}
        name, failures = f"files {here.folder_id} {origin.token} {manifest.time_ns}", {}
        if self.marks.time_of(name) is None:
            failures = self._place(manifest, items, image)
            if not failures:
                self.marks.add(name)
        differing = {item.path for item in items
                     if version_at(item.path) != self._equal.get(item, item.version)}
        differing -= placed_by_others(self._folder, manifest.machine).keys()
        if not has_disk and not self.rules.is_shared(here.folder):
            self._files.unlike_mirror = differing - failures.keys()
        if not has_disk and not differing:
            self._files.arrived_ns = self.marks.time_of(name) or 0
        self._lost = {path: why for path, why in left.items() if not os.path.isfile(path)} | failures
        if self._lost:
            self._tell(message("files-not-restored", files=_describe(self._lost)))
        if origin.folder != here.folder and origin.folder_id != here.folder_id and items:
            self._tell(message("files-in-other-folder", old=origin.folder, new=here.folder))

    def _place(self, manifest: Manifest, items: list[Item], image: Sequence[int]) -> dict[str, str]:
        """Returns the failures."""
        @functools.cache
        def load() -> Sequence[bytes] | str:
            try:
                return _read_variable(image, FILE_CONTENTS) or "its copy was erased"
            except ValueError as error:
                return str(error)

        def read_contents() -> Sequence[bytes]:
            if isinstance(stored := load(), str):
                raise ValueError(stored)
            return stored

        arrival = Arrival(self._folder, self.rules, items, read_contents, self.repeats.has_written)
        arrival.run(manifest, self.marks.first_save_ns())
        self.brought |= {os.path.dirname(path): [] for path in arrival.placed}
        self.brought |= {item.path: item.version for item in items}
        self.brought |= {item.path: version for item, version in arrival.equal.items()}
        self._equal |= arrival.equal
        if arrival.placed:
            self._tell(message("files-restored", files=_list(arrival.placed)), loud=False)
        if arrival.kept:
            self._tell(f"What was written after the savepoint is kept in {_list(arrival.kept)}.", loud=False)
        if arrival.conflicts:
            self._tell(message("files-not-replaced", files=_list(arrival.conflicts), folder=arrival.copies))
        return arrival.failures
