"""Shows a repeated set-up the run's outputs as they were at the first start (docs/internals/design.md).

The normal path: enter() puts the process in a FirstView, arrive() ends that at the loop, and leave() decides
which fresh names give way to saved ones. When the undo has returned the files to the savepoint, what the set-up
has left open is connected to them, and its copies are removed. All ranks must call enter() and leave().

Native code and child programs pass the view by, so the observer keeps what they destroy, and repairs.py puts
it back: at the loop, after a failure in abandon(), or after a kill in the next recover(). The last two then
take away what the set-up has created beside the outputs. All methods but abandon() raise NotResumable.
"""

from __future__ import annotations

import contextlib
import glob
import json
import os
import shutil
from collections.abc import Iterator
from typing import TYPE_CHECKING

from reitos.autosave import NotResumable
from reitos.autosave.continuing.first_start import fresh_names
from reitos.autosave.continuing.first_start.diversion import Diversion
from reitos.autosave.continuing.first_start.first_view import OBSERVED, RunOutputs, forget_created, read_journal
from reitos.autosave.continuing.first_start.fresh_names import EVENTS_MARK
from reitos.autosave.files import events, file_clock, first_states, import_writers, removed_paths, repairs
from reitos.autosave.files.checks import evidence
from reitos.autosave.files.checks.outputs import is_result
from reitos.autosave.files.first_states import CREATED, ORIGINS, State
from reitos.autosave.files.nodes import with_parents
from reitos.autosave.files.records import Changes
from reitos.autosave.files.rewind import list_files, shown
from reitos.autosave.files.stored import Written
from reitos.autosave.files.undo_steps import kept_link
from reitos.autosave.files.views.overlay import COPY_BYTES_MAX
from reitos.autosave.walk import open_logs
from reitos.state.objects.open_files import Reopened
from reitos.state.process.moved_folder import after_arrival
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.files.written_files import WrittenFiles


def _is_kept_from_set_up(path: str, ignored: set[str]) -> bool:
    """Returns False for temporary files, libraries' settings and the run's own records, which stay real."""
    return path not in ignored and is_result(path.replace("tfevents", ""))


@contextlib.contextmanager
def _using_files() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise NotResumable(message("set-up-files-failed", why=error)) from error


class FirstStart:
    """`written` is the savepoint's record of its files. For the main thread."""

    def __init__(self, files: WrittenFiles, written: Written, gather: evidence.Gather = evidence.alone) -> None:
        self._files = files
        self._gather = gather
        self._written = written
        self.log = self._files.find_log(written.log)
        self._folder = ""  # the scratch folder of all ranks
        self._is_repairer = False  # true for the first rank of each host
        self._recording: repairs.Recording | None = None
        self._displaced: dict[str, str] = {}  # see Repair.displaced
        self._outputs = RunOutputs({}, [], [])
        self._diversion: Diversion | None = None
        self._removed = removed_paths.read_saved(written.removed)
        self._has_arrived = False
        self.notices: list[str] = []  # complete once the files have returned

    @property
    def known(self) -> list[str]:
        """The paths that any rank has written. It is complete after enter()."""
        return self._outputs.known

    # ---- before the set-up ----

    def recover(self) -> None:
        """Clears up for killed set-ups. All ranks call it, before they check the outputs."""
        with _using_files():
            last_run_ns = max(self._read_log().runs, default=0)
            folders = glob.glob(os.path.join(glob.escape(self.make_parent()), "*"))
            for stale in {folder.removesuffix(OBSERVED) for folder in folders}:
                if int(os.path.basename(stale).partition("-")[0]) > last_run_ns:  # else the run has gone on
                    self.repair(stale, was_killed=True)
                    fresh_names.set_aside(self._created_results(stale))
            for stale in folders:
                shutil.rmtree(stale, ignore_errors=True)  # the undo log takes with it what remains
        self._gather("first start recovered", [])

    def survey(self) -> tuple[RunOutputs, dict[str, bytes]]:
        """Returns this rank's outputs, and the first contents of the small files that it has overwritten."""
        changes = self._read_log()
        states = self._read_states(changes)
        outputs = self._list_own(states, changes)
        contents = {path: state for path, state in states.items() if isinstance(state, bytes)}
        return outputs, {path: contents[path] for path in contents.keys() & outputs.known}

    def prepare(self, others: set[str]) -> tuple[str, RunOutputs]:
        """Prepares for a set-up in another process. Returns a scratch folder's name, and the outputs.

        `others` are further files that count as outputs. Call repair() afterwards. Raises OSError.
        """
        own = self._begin()
        outputs = self.survey()[0]
        outputs.known += sorted(others)
        repairs.create(own + OBSERVED, self.make_parent(), outputs.since_ns)
        return own, outputs

    def repair(self, folder: str, products: set[str] | None = None, was_killed: bool = False) -> set[str]:
        """Puts back what the set-up with this scratch folder has destroyed. Raises OSError.

        An accepted set-up passes the `products` that it has replaced, which stay. So does each file that it
        has overwritten and that the run has written only once, because that was the first set-up's work too.
        Their earlier contents are kept, and their paths are returned.
        """
        repair = repairs.Repair(folder + OBSERVED)
        logged = self._read_log().names
        staying: set[str] = set()
        if products is not None:
            repair.release(products)
            revised = self._written.signatures if self._written.revised is None else self._written.revised
            results = {os.path.realpath(after_arrival(path)) for path in revised}
            staying = repair.list_overwritten().difference(logged, results)
        created = set(read_journal(folder))
        spared = [self._files.data, *self._files.ignored, *self._files.console_logs]
        self.notices += repair.run(spared, () if was_killed else created, staying)
        self._displaced |= repair.displaced
        forget_created(folder, repair.list_older())
        # The undo would take these new files for another writer's, or the loop would use them a second time.
        new = repair.before.keys() - repair.list_older() - created
        fresh_names.set_aside([path for path in new
                               if os.path.isfile(path) and (path in logged or self._was_removed(path))])
        if self._has_arrived or self._gather is evidence.alone:  # otherwise a rank may still be in its set-up
            shutil.rmtree(folder + OBSERVED, ignore_errors=True)  # the undo log takes with it what remains
        return staying

    def take_back(self, folder: str, lasting: set[str]) -> None:
        """Repairs, and removes what a set-up has created, except for `lasting`. Raises OSError.

        What others have put into its folders is set aside.
        """
        self.repair(folder)
        created = set(read_journal(folder)) - lasting
        fresh_names.remove([*created, *self._displaced], {})
        fresh_names.set_aside(list(filter(os.path.lexists, created)))

    def _begin(self) -> str:
        """Ends the earlier attempts, and returns a new name for a scratch folder."""
        self._files.end_runs()
        return os.path.join(self.make_parent(), f"{file_clock.now()}-{os.getpid()}")

    def enter(self) -> None:
        """Hides the run's outputs from the program. Call it just before the program's first line."""
        with _using_files():
            own = self._begin()
            changes = self._read_log()
            states = self._read_states(changes)
            self._agree(own, self._list_own(states, changes))
            self._is_repairer = self._folder == own + "-view"
            if self._is_repairer:
                repairs.create(self._folder + OBSERVED, self.make_parent(), self._outputs.since_ns)
            diversion = Diversion(self._folder, own, self._outputs)
            self._show_first_contents(diversion, states, changes)
            self._gather("first start shown", [])
            self._diversion = diversion
            self._recording = repairs.Recording(self._folder + OBSERVED, includes_python=True)
            diversion.start(self._outputs)
        self._files.binding.subscribe(self._on_binding)

    def _read_log(self) -> Changes:
        return evidence.read_log(self.log, None) or Changes()

    def _read_states(self, changes: Changes) -> dict[str, State]:
        states = first_states.read_saved(self._written.first, changes)
        for path in map(after_arrival, self._written.signatures):
            if path not in states and not first_states.origin_of(path, states):  # as in an older savepoint
                states[path] = CREATED
        return states

    def make_parent(self) -> str:
        """Returns the folder that holds this rank's scratch folders."""
        return os.path.realpath(self._files.make_scratch_folder(self._written.log))

    def _list_own(self, states: dict[str, State], changes: Changes) -> RunOutputs:
        ignored = self._files.ignored
        paths = {*states, *changes.names, *map(after_arrival, self._written.signatures)}
        known = sorted(path for path in paths if _is_kept_from_set_up(path, ignored))
        origins = {path: str(states[path]) for path in known if states.get(path) in ORIGINS}
        since_ns = file_clock.barrier()
        for path in known:  # a file server's clock may be ahead
            with contextlib.suppress(OSError):  # it is gone
                since_ns = max(since_ns, os.lstat(path).st_ctime_ns)
        return RunOutputs(origins, known, sorted(changes.names.keys() & known), since_ns)

    def _agree(self, own: str, mine: RunOutputs) -> None:
        """Merges the outputs of all ranks, and chooses the first rank's scratch folder for their view."""
        posts = [json.loads(post) for post in self._gather("first start", [json.dumps([own, mine.dumps()])])]
        for theirs in (RunOutputs.loads(text) for _, text in posts):
            self._outputs.origins.update(theirs.origins)
            self._outputs.known += theirs.known
            self._outputs.logged += theirs.logged
        self._outputs.since_ns = mine.since_ns
        first = next(folder for folder, _ in posts if os.path.isdir(os.path.dirname(folder)))  # on this host
        self._folder = first + "-view"

    def _show_first_contents(self, diversion: Diversion, states: dict[str, State], changes: Changes) -> None:
        """Puts the first contents of the files that existed before the run into the view, where known."""
        view = diversion.view
        for path in set(self._outputs.known).intersection([*states, *changes.names]):
            if first_states.origin_of(path, self._outputs.origins):
                continue
            contents = self._first_contents(path, states.get(path), changes)
            if contents is not None:
                view.write(path, contents)
                if os.path.isfile(path):  # the run may have deleted it, or made it a link that leads nowhere
                    shutil.copymode(path, view.upper + path)

    def _first_contents(self, path: str, state: State | None, changes: Changes) -> bytes | None:
        """Returns None if they are unknown or too large, or if the file still has them."""
        if isinstance(state, (str, bytes)):
            return state if isinstance(state, bytes) else None
        source, size = path, state
        original = changes.original_of(path)
        if original and self.log:
            if original.is_database:
                return None
            size = original.node.size if size is None else size
            source = kept_link(original, self.log) or path
            if original.copy:
                source = os.path.join(self.log, original.copy)
        if size is None or size > COPY_BYTES_MAX or not os.path.isfile(source):
            return None
        if source == path and os.path.getsize(path) <= size:
            return None
        with open(source, "rb") as file:
            return file.read(size)

    def _created_results(self, folder: str) -> list[str]:
        created = [path for path in read_journal(folder) if _is_kept_from_set_up(path, self._files.ignored)]
        return fresh_names.select_made_up(created)

    # ---- after it ----

    def arrive(self) -> None:
        """Shows this process the real files again. Call it at the loop, before any object is loaded."""
        if self._diversion is not None and not self._has_arrived:
            self._has_arrived = True
            try:
                open_logs.end_set_up()
            finally:
                self._diversion.stop()
            with _using_files():
                self._end_recording()
            posts = self._gather("first start repaired", [json.dumps(self._displaced)])
            self._displaced = {name: path for post in posts for name, path in json.loads(post).items()}

    def _end_recording(self) -> None:
        recording, self._recording = self._recording, None
        if recording is not None:
            recording.stop()
            if self._is_repairer:
                self.repair(self._folder)

    def abandon(self) -> None:
        """Takes back what a failed set-up has done. Call it just before the process replaces itself."""
        if self._diversion is None:
            return
        try:  # the view stays, since the set-up's threads and workers still run
            self._end_recording()
        except OSError as error:  # the journal stays for the next recover()
            self.notices.append(message("set-up-files-failed", why=error))
            return
        fresh_names.remove([*self._created_results(self._folder), *self._displaced], {})
        with contextlib.suppress(OSError):  # another rank is doing so, or else the next enter() reports it
            fresh_names.set_aside(self._created_results(self._folder))

    def leave(self, replaced: dict[str, str], new_paths: set[str]) -> None:
        """Prepares for the undo, once the objects are loaded.

        `replaced` maps each fresh string that the load has overwritten to the saved one. `new_paths` are
        the effect of an edit, and so give way to no saved name.
        """
        assert self._diversion is not None
        self.arrive()
        view = self._diversion.view
        self._diversion.release_workers()
        names = [os.path.basename(path) for path in read_journal(self._folder)]
        pairs = [pair for pair in fresh_names.substitutions(replaced) if any(pair[0] in name for name in names)]
        posts = self._gather("first start left", [json.dumps(pair) for pair in pairs])
        all_pairs = fresh_names.substitutions(dict(map(json.loads, posts)))
        created = [path for path in read_journal(self._folder) if not self._was_removed(path)]
        created = [path for path in created if new_paths.isdisjoint(with_parents(path))]
        view.moves = fresh_names.Matcher(view, self._outputs, all_pairs).match(created) | self._displaced
        if broken := open_logs.settle_writers(view, self._diversion.descriptors.native):
            raise NotResumable(message("set-up-writer-not-continued", files=list_files(broken)))

    def close(self) -> None:
        """Shows the real files to a kernel that lives on after abandon()."""
        diversion, self._diversion = self._diversion, None
        if diversion is not None and not self._has_arrived:
            diversion.stop()

    def _was_removed(self, path: str) -> bool:
        return not self._removed.isdisjoint(with_parents(path))

    def _select_removed(self, created: list[str], in_use: set[str]) -> list[str]:
        """Returns the paths that the set-up has made again, although the run had removed them."""
        selected = list(filter(self._was_removed, created))
        if self.log is None:  # on another machine, a path may be missing for other reasons
            return selected
        unsure = {*created, *self._outputs.logged}
        emptied = {entry.rstrip("/") for entry in self._removed if entry.endswith("/")} - unsure
        unnamed = {path for path in created if os.path.dirname(path) in emptied} - in_use
        return selected + [path for path in created if not unnamed.isdisjoint(with_parents(path))]

    def _on_binding(self, reopened: list[Reopened]) -> None:
        """Connects what is open, and removes what the set-up has made in vain. Raises OSError."""
        diversion, self._diversion = self._diversion, None
        if diversion is None:
            return
        view = diversion.view
        created = read_journal(self._folder)
        in_use = events.open_for_writing()
        fresh_names.bring_missing(view.moves, created)
        for path, why in diversion.connect(import_writers.descriptors_of(reopened)).items():
            self.notices.append(message("set-up-file-disconnected", path=shown(path), why=why))
        open_logs.move_to_ends(view)
        in_use.update(self._gather("first start connected", sorted(in_use.intersection(created))))
        repeated = [path for path in created if EVENTS_MARK in path and path not in in_use]
        consumed = self._select_removed(created, in_use)
        if remaining := fresh_names.remove({*view.moves, *repeated, *consumed}, view.moves):
            self.notices.append(message("set-up-folder-remains", paths=list_files(remaining)))
        self._gather("first start removed", [])
        diversion.remove_own_folder()
        shutil.rmtree(self._folder, ignore_errors=True)  # the undo log takes with it what remains
