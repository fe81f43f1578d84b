"""Observes the execution of cells and builds their records."""

from __future__ import annotations

import json
import linecache
import multiprocessing
import os
import re
import sys
import tempfile
import time
from types import CodeType, FrameType, ModuleType
from typing import Any

from reitos.analysis.cell import analyze_cell
from reitos.analysis.clock import Readings
from reitos.analysis.clock_aliases import find_readings
from reitos.analysis.code import Facts, analyze_code
from reitos.analysis.names import is_top_level
from reitos.analysis.source import parse
from reitos.audit import events
from reitos.audit.cache import Json, digest, list_results
from reitos.audit.environment import EnvironmentAudit
from reitos.audit.events import Event
from reitos.audit.host import ALL_BUT_JOB, SESSION_VARIABLE, Packages, find_library_folders
from reitos.audit.renames import add_unseen_renames
from reitos.repeat import background, job_identifiers, loop_ends, open_logs, worker_imports
from reitos.repeat.clock_queries import queries_clock
from reitos.repeat.clock_watch import ClockWatch, Namespaces, find_date_holders
from reitos.repeat.file_audit import FileAudit, find_open_files
from reitos.repeat.fresh_numbers import FreshNumbers
from reitos.repeat.images import RestoreError, Snapshot
from reitos.repeat.import_handlers import ImportHandlers
from reitos.repeat.imports import ImportAudit, LocalModule
from reitos.repeat.leftovers import RemovedTrees, find_own_paths, repeat_own_lookups
from reitos.repeat.library_use import LibraryUse, package_of
from reitos.repeat.lock_files import LockFiles
from reitos.repeat.loop_extension import LoopExtension
from reitos.repeat.native_state import NativeState
from reitos.repeat.notebook_state import CLUSTER, find_access
from reitos.repeat.planner import NEEDS_HISTORY, READS_NAMESPACE, Planner
from reitos.repeat.process_state import ProcessAudit
from reitos.repeat.seed_watch import SeedWatch
from reitos.repeat.unseeded import UnseededStreams
from reitos.repeat.variables import DISPLAY, DISPLAY_MARKERS, Variables
from reitos.repeat.widget_updates import WidgetUpdates
from reitos.state.common.errors import SECRET_NAME, SECRET_VALUE
from reitos.state.process import patches
from reitos.wording.stored_reasons import stored_reason

# The interpreter and libc read these before the audit starts.
STARTUP_INPUTS = {
    f"env:{name}"
    for name in ("TZ", "PYTHONHASHSEED", "PYTHONPATH", "PYTHONOPTIMIZE", "PYTHONWARNINGS", "PYTHONUTF8")
}
TESTS_EXISTENCE = {
    "exists",
    "lexists",
    "rmtree",
    "isfile",
    "isdir",
    "is_file",
    "is_dir",
    "access",
    "stat",
    "getsize",
    "glob",
    "FileExistsError",
    "%writefile",
}
# Methods of a Dask client or cluster that can change the results of later tasks.
CONFIGURES_CLUSTER = re.compile(
    "run(_on_scheduler)?|upload_file|(un)?register_.*|scale(_up|_down)?|adapt|restart.*|retire_workers"
    "|close|shutdown|(un)?publish_dataset|datasets|set_metadata|forward_logging|Variable|Queue"
)
DASK_SHARED = {"Variable", "Queue"}  # classes, which may also be imported by name
# Inputs that leave no event, by the words of code that may use them.
INPUTS_BY_WORD = {
    "folder": {"getcwd", "cwd", "abspath", "realpath", "resolve", "absolute", "pardir", "%pwd"},
    "devices": {"cuda", "accelerator", "list_physical_devices", "devices"},
    "cores": {"cpu_count"},
    "env:LANG": {"setlocale"},
    "env:LC_ALL": {"setlocale"},
    "package:*": {"distributions", "entry_points"},
}


def _with_aliases(names: set[str], variables: Json) -> list[str]:
    """The written variables among `names`, and those that share objects with them."""
    groups = {variables.get(name) for name in names} - {None}
    return sorted(name for name, group in variables.items() if group in groups)


class CellAudit:
    """One per kernel: it installs process-wide hooks. Call begin() and finish() around each executed cell."""

    def __init__(self, shell: Any, planner: Planner) -> None:
        self._shell, self._planner = shell, planner
        self._namespace: dict[str, Any] = shell.user_ns
        self._libraries = find_library_folders(planner.host.folder)
        self._kernel_files = set(find_open_files(self._libraries))
        open_logs.install(planner.host.folder)
        worker_imports.install()
        self._widgets = WidgetUpdates(type(shell.display_pub))
        self._locks = LockFiles(planner.host)
        self._removed = RemovedTrees(planner.host)
        self._handlers = ImportHandlers(planner.records)
        seeds = SeedWatch(self._libraries)
        self._fresh = FreshNumbers(planner, seeds)
        self._unseeded = UnseededStreams(planner, seeds)
        self._clock = ClockWatch(self._is_user_frame, self._predict_readings)
        self._kernel_modules = set(sys.modules)
        tempfile.gettempdir()  # its first call writes a file
        events.create_log(self._libraries)
        self._imports = ImportAudit(self._libraries)
        self._environment = EnvironmentAudit(self._is_user_frame)
        self.library_use = LibraryUse()
        self._native = NativeState(shell.user_ns)
        self._external = background.ExternalActivity()
        self.variables = Variables(shell, planner, self._imports, self._libraries)
        self.extension = LoopExtension(shell, planner, self.variables, self._describe_progress)
        self.in_background = False  # the user's code is still running after the last cell
        self._seconds = 0.0
        self._position = events.mark()

    def _is_user_frame(self, frame: FrameType) -> bool:
        return frame.f_globals is self._namespace or frame.f_code.co_filename in self._imports.sources

    def begin(self) -> None:
        """Raises RestoreError or DamagedObject."""
        planner, shell, index = self._planner, self._shell, len(self._planner.done)
        source, hint = planner.cells[index]["source"], planner.hints.get(planner.codes[index])
        self._imports.take_loaded()
        self.variables.begin(planner.facts[index])
        # Only the shell can tell "ls" the magic from "ls" the variable, once that is loaded.
        python = source if parse(source) and "\n" in source.strip() else self._transform(source)
        if "get_ipython" in python and not re.search("[%!]|get_ipython", source):
            self.variables.expand(analyze_cell(python, self._transform).facts)
        if hint == NEEDS_HISTORY:
            self.variables.require_history()
        self.variables.reach.everything |= bool(hint or planner.last_attempt or self.in_background)
        self.variables.expand(Facts(reads_all=hint == READS_NAMESPACE or self._analyze_local_code().reads_all))
        patches.about_to_run(python, shell.user_ns)
        self._python = python
        self._native.begin()
        self._environment.take_changes()
        self._module_count, self._streams = len(sys.modules), (sys.stdout, sys.stderr)
        self._unseeded.begin_cell()
        self._fresh.begin_cell()
        self._process = ProcessAudit()
        open_logs.seek_to_end()
        self.extension.begin()
        self._files = FileAudit(planner.cache, planner.host, self._libraries, self._kernel_files)
        self._expects_namespace_read = self.variables.reach.facts.reads_all
        self._widgets.begin_cell()
        self._locks.begin_cell()
        self._removed.begin_cell()
        self._handlers.begin_cell()
        self.variables.start()
        self.library_use.take_imported()
        self._clock.begin_cell()
        self.extension.start()
        self._started = time.monotonic()

    def _transform(self, source: str) -> str:
        try:
            return str(self._shell.transform_cell(source))
        except Exception:  # executing the cell reports it
            return source

    def _analyze_local_code(self) -> Facts:
        reach = self.variables.reach
        if not reach.local_modules:
            return Facts()
        return self._imports.analyze_sources(reach.facts.words | self._find_named_classes())

    def _find_named_classes(self) -> set[str]:
        """Instances do not name their class, so any class that the notebook names counts."""
        return {word for facts in self._planner.facts for word in facts.words if word[:1].isupper()}

    def _describe_progress(self) -> Json | None:
        """Stores the running cell's results so far. Returns None if they could not be restored."""
        if self._imports.has_loaded() or self._environment.has_writes() or self._widgets.has_named_display:
            return None
        if multiprocessing.active_children() or background.runs_user_code(self._is_user_frame):
            return None
        reach = self.variables.reach
        drawn = self._unseeded.find_drawn()
        process = self._process.peek(reach.facts, reach.libraries, self._planner, drawn)
        if process.setup or not (changes := self.variables.save_changes()):
            return None
        found = add_unseen_renames(events.read_between(self._position, events.tell()))
        files = self._files.peek(found, bool(reach.facts.words & TESTS_EXISTENCE))
        if files.volatile:
            return None
        first = self.extension.first
        return {
            "variables": changes.variables,
            "groups": changes.groups,
            "files": loop_ends.join_files(first, files.outputs) if first else files.outputs,
            "claimed": files.claimed,
            "process": process.pieces,
            "imports": [name for name in dict.fromkeys(reach.facts.imports) if name in sys.modules],
            "sources": self._find_sources(changes.snapshots),
        }

    def stop(self) -> None:
        """Call as soon as the cell has ended, with recording still on."""
        self._seconds = time.monotonic() - self._started
        self.variables.release_replaced()
        self._clock.stop()
        self._native.end()
        self._fresh.stop()
        self._imported = self.library_use.take_imported()
        events.record_loaded_libraries()

    def finish(self, result: Json, failed: bool, marked_outputs: list[Json] | None) -> None:
        """Records the cell, whose outputs and widget state are in `result`.

        `marked_outputs` are those at the end of its loop, or None if it cannot continue there.
        """
        planner, reach = self._planner, self.variables.reach
        first, loop_end = self.extension.first, self.extension.finish(marked_outputs)
        was_in_background, self.in_background = (
            self.in_background,
            background.runs_user_code(self._is_user_frame),
        )
        # What workers do from now on counts for the next cell, so that no event is lost.
        start, self._position = self._position, events.mark()
        found, loaded = add_unseen_renames(events.read_since(start)), self._imports.take_loaded()
        self._found = found
        self._uses_location = self._name_outside_paths(found)
        spawned = any(event.kind == events.EXECUTE for event in found)
        imported = len(sys.modules) != self._module_count
        if reach.facts.reads_all and not self._expects_namespace_read:
            planner.add_hint(len(planner.done), READS_NAMESPACE)
        if self._updates_held_widget():
            if self.variables.live_since:
                raise RestoreError("it updates a widget of another cell")
            planner.add_hint(len(planner.done), NEEDS_HISTORY)
        starting_times = self._clock.remove_marks(self._find_namespaces)
        libraries = self._find_used_libraries()
        self.variables.add_late_reads(libraries)
        self._check_logs(found)
        variables, groups, snapshots = self.variables.finish(bool(loaded))
        reach.facts.add(self._analyze_local_code())
        for module in loaded:
            reach.facts.add(analyze_code(module.top_level))
        starting_times |= self._check_clocks(found, spawned)
        unseeded = self._unseeded.end_cell(reach.facts.words)
        exposed = self._fresh.find_exposed(reach.facts.words)
        process = self._process.finish(reach.facts, reach.libraries, planner, {*unseeded, *exposed})
        self._files.finish(found, spawned or bool(reach.facts.words & TESTS_EXISTENCE))
        outputs = json.dumps(result, ensure_ascii=False)
        inherited = self._find_inherited(found, imported)
        keys = inherited | process.reads | self._find_inputs(found, spawned, outputs)
        keys.update(f"library:{package}" for package in libraries)
        if first:
            keys.update(key for key in first.record["inputs"] if key.startswith("var:"))
            inherited.update(first.record["inherited"])
        external = self._external.find_volatile(found)
        record: Json = {
            "code": planner.codes[len(planner.done)],
            "seconds": self._seconds,
            "finished": time.time(),
            "hash_seed": planner.host.hash_seed,
            "inputs": self._find_tokens(keys, variables) | self._files.inputs,
            "read_only": sorted(reach.read_only),
            "inherited": sorted(inherited),
            "variables": variables,
            "groups": groups,
            "identities": self.variables.describe_identities(snapshots, groups),
            "files": self._files.outputs,
            "claimed": self._files.claimed,
            "tokens": process.tokens,
            "process": process.pieces,
            "setup": process.setup,
            "unseeded": unseeded,
            "readings": _with_aliases(starting_times, variables),
            "import_handlers": self._handlers.find_saved(variables),
            "outputs": planner.cache.put(outputs.encode()),
            "sources": self._find_sources(snapshots),
            "volatile": self._find_volatile(external, groups, was_in_background),
        }
        if first:
            record["seconds"] += first.record["seconds"]
            record["inputs"] = loop_ends.join_inputs(first, record["inputs"])
            record["files"] = loop_ends.join_files(first, record["files"])
        if loop_end and not record["volatile"]:
            record["loop_end"] = loop_end
        if record["volatile"] and record["volatile"] == (external or reach.facts.volatile()):
            planner.overridable.add(len(planner.done))
        if any(event.kind == events.LISTEN and ":" in event.text for event in found):
            record["setup"] = "starts a server"  # such as a Dask cluster, which later cells use implicitly
        tests_existence = bool(reach.facts.words & TESTS_EXISTENCE)
        # A data set's class may list its images; that says nothing about the trainer's folders.
        words = planner.facts[len(planner.done)].words | self.variables.find_function_words()
        own_paths = find_own_paths(planner.host, record, found, words, tests_existence)
        record["own_paths"] = sorted(set(own_paths) - self._removed.find_emptied(record))
        record["own_lookups"] = repeat_own_lookups(planner.host, record)
        if not tests_existence:
            record["own_lookups"] |= self._locks.find_created(record, found, reach.facts.words)
        holders = {name for snapshot in snapshots if snapshot.has_generator for name in snapshot.names}
        self._fresh.end_cell(record, self._python, exposed, holders, self._unseeded.replayed)
        if first:
            record["own_lookups"] = first.record["own_lookups"] | record["own_lookups"]
            loop_ends.join_random_sources(first, record)
        self._complete(record, loaded, imported, failed)
        planner.rollback.add(self._files.inputs, self._files.outputs, self._files.sizes)
        if not failed and external and background.HAS_EFFECTS.search(external):
            is_reusable = record["volatile"] in (None, external)
            entry = planner.done[-1]
            planner.irreversible[entry["code"]] = entry["record"] if is_reusable else ""
        self.variables.adopt(snapshots)
        if spawned or self._files.volatile:
            planner.host.packages = Packages()

    def _find_tokens(self, keys: set[str], written: Json) -> dict[str, str]:
        """Returns the tokens that these inputs had before the cell, which has `written` some variables."""
        planner, read_only = self._planner, self.variables.reach.read_only
        access = find_access({"inputs": keys, "variables": written, "read_only": read_only})
        return {key: planner.token(key, planner.state, {}, access) for key in sorted(keys, reverse=True)}

    def _find_namespaces(self) -> Namespaces:
        """Those of the notebook and its local modules."""
        found = {"": self._namespace}
        for name, module in sys.modules.copy().items() if self._imports.sources else ():
            if type(module) is ModuleType and vars(module).get("__file__") in self._imports.sources:
                found[f"{name}."] = vars(module)
        return found

    def _find_readings(self, facts: Facts) -> Readings:
        return find_readings(facts.clock, facts.words, list(self._find_namespaces().values()))

    def _predict_readings(self, caller: CodeType) -> Readings:
        """While the cell runs. A cell's own code has been analyzed as a whole."""
        facts = Facts()
        facts.add(self.variables.reach.facts)
        if not is_top_level(caller) or caller.co_filename in self._imports.sources:
            facts.add(analyze_code(caller))
        facts.add(self._imports.analyze_sources(facts.words | self._find_named_classes()))
        return self._find_readings(facts)

    def _check_clocks(self, found: list[Event], spawned: bool) -> set[str]:
        """Returns the variables that hold the date and time."""
        reach = self.variables.reach
        readings = self._find_readings(reach.facts)
        paths = {event.text for event in found if event.kind == events.READ}
        reach.facts.clock.shows_time |= self._clock.has_used_time(readings, spawned) or queries_clock(
            reach.facts.words, reach.markers, paths
        )
        return find_date_holders(readings, self._find_namespaces()) if readings.dates else set()

    def _name_outside_paths(self, found: list[Event]) -> bool:
        """Lets "../data.csv" move with the working folder. Returns whether the cell is tied to its location."""
        host = self._planner.host
        known = host.folder + "/", *self._libraries
        outside = [e for e in found if e.kind in events.FILE_KINDS and not f"{e.text}/".startswith(known)]
        fixed = [e for e in outside if not host.note_relative(e.text, e.via_parent)]
        return any(event.kind == events.USES_FOLDER for event in found) or any(
            e.via_parent.startswith(host.folder + "/") or host.is_relative(e.text) for e in fixed
        )

    def _check_logs(self, found: list[Event]) -> None:
        """A log that the cell has not merely appended to can no longer be saved."""
        host, reach = self._planner.host, self.variables.reach
        written = {event.text for event in found if event.kind in events.WRITES - {events.MKDIR}}
        for name, variable in self._planner.state.find_logs().items():
            path, words = host.absolute(name), reach.facts.words | self._analyze_local_code().words
            is_rewritten = any(f"{path}/".startswith(f"{other}/") for other in written)
            if is_rewritten or (variable in reach.names and words & open_logs.USES_POSITION):
                self.variables.expand(Facts(reads={variable}))
                open_logs.excluded.add(path)
                self._files.volatile = f"rewrites or seeks in the open file {name}"
                self._planner.note_flushed(name)

    def _updates_held_widget(self) -> bool:
        return bool(DISPLAY_MARKERS & self.variables.reach.markers) and self._widgets.has_changed_other_cell()

    def note_aborted(self) -> None:
        """Call if finish() has raised RestoreError, so that the cell's writes can still be undone."""
        self._files.finish(self._found, tests_existence=False)
        self._planner.rollback.add(self._files.inputs, self._files.outputs, self._files.sizes)

    def _find_used_libraries(self) -> set[str]:
        """The installed packages whose state may have affected the cell."""
        reach = self.variables.reach
        if reach.history:  # it uses a value whose contents are not known
            used = set(map(package_of, list(sys.modules)))
        else:
            named = reach.libraries | self._imported | set(map(package_of, reach.facts.modules))
            if reach.local_modules:
                named |= self._planner.state.local_modules
            # Many libraries import Matplotlib, and its use is observed directly.
            plots = self._process.plots(" ".join(reach.facts.words), reach.libraries)
            used = self.library_use.find_callable(named | {"matplotlib"}, set() if plots else {"matplotlib"})
        used |= self.variables.find_changed_libraries()
        return {package for package in used if self._planner.state.library_of(package + ".")}

    def _complete(self, record: Json, loaded: list[LocalModule], imported: bool, failed: bool) -> None:
        planner = self._planner
        unrepeatable = os.urandom(16).hex() if failed or record["volatile"] else ""
        record["lineage"] = digest(
            record["code"],
            {key: token for key, token in record["inputs"].items() if token},
            [group["token"] for group in record["groups"]],
            unrepeatable,
        )
        self._add_imports(record, loaded)
        self._add_environment(record, imported)
        self._add_setup(record)
        if record["setup"] or record["environment"]:
            record.pop("loop_end", None)
        lists = [*list_results(record), *record["unseeded"].values()]
        record["objects"] = sorted({name for pieces in lists for name in pieces})
        planner.output_files.note_written(record["files"], record["inputs"])
        planner.output_files.note_created(self._files.sizes)
        planner.complete(record, None if failed else planner.cache.add_record(record), reused=False)

    def _find_sources(self, snapshots: list[Snapshot]) -> dict[str, str]:
        """The text of the cells whose functions were saved, by the file name in their code."""
        names = {code.co_filename for snapshot in snapshots for code in snapshot.codes}
        return {name: "".join(linecache.getlines(name)) for name in sorted(names) if not os.path.exists(name)}

    def _find_inherited(self, found: list[Event], imported: bool) -> set[str]:
        """A library may remember what it has read, so these are also inputs of all later cells."""
        keys = STARTUP_INPUTS | self._planner.state.inherited
        keys.update(
            f"env:{event.text}"
            for event in found
            if event.kind == events.GETENV
            and event.pid == os.getpid()
            and not SESSION_VARIABLE.fullmatch(event.text)
        )
        keys.update(f"module:{name}" for name in self._imports.searched - sys.stdlib_module_names - {"reitos"})
        keys.update(f"package:{name}" for name in self._imports.distributions)
        used = {*(sys.modules.keys() - self._kernel_modules), *self.variables.reach.facts.imports}
        for module in {name.partition(".")[0] for name in used} - sys.stdlib_module_names - {"reitos"}:
            keys.update(f"package:{name}" for name in self._planner.host.packages.providers.get(module, ()))
        if imported:  # configuration files
            keys.update(
                key
                for key in self._files.inputs
                if re.match(r"file:~/\.(?!cache/)", key) and key[5:] not in self._files.outputs
            )
        return keys

    def _find_inputs(self, found: list[Event], spawned: bool, outputs: str) -> set[str]:
        reach, host, state = self.variables.reach, self._planner.host, self._planner.state
        words = reach.facts.words
        keys = {"global-hooks", "setup", "environment", *(f"var:{name}" for name in reach.names - reach.unread)}
        keys.update(key for key in state.tokens if key.startswith("import:"))
        keys.update(key for key, triggers in INPUTS_BY_WORD.items() if words & triggers)
        keys.update(f"env:{word[1:]}" for word in words if word.startswith("$"))
        keys.update(
            f"env:{event.text}"
            for event in found
            if event.kind == events.NOTEBOOK_GETENV
            or (event.kind == events.GETENV and not SESSION_VARIABLE.fullmatch(event.text))
        )
        for key, path in ("folder", host.folder), ("home", host.home):
            if path in reach.markers or path in outputs or any(path in text for text in reach.facts.paths):
                keys.add(key)
        if self._uses_location:
            keys.add("folder")
        if spawned:
            keys |= {f"env:{ALL_BUT_JOB}", "env:PATH", "package:*"}
        if f"env:{ALL_BUT_JOB}" in keys and self._may_use_job(found, outputs):
            keys.add("env:*")
        if reach.local_modules:
            keys |= {"modules", "module-variables"}
        if reach.everything:
            keys.add("names")
        if reach.history:
            keys.add("history")
        return keys

    def _may_use_job(self, found: list[Event], outputs: str) -> bool:
        reach, planner = self.variables.reach, self._planner
        texts = [self._python, *reach.markers]
        if reach.history:
            texts += [cell["source"] for cell in planner.cells[: len(planner.done)]]
        return job_identifiers.may_be_used(planner.host, " ".join(texts), self._imports.sources, found, outputs)

    def _find_volatile(self, external: str | None, groups: list[Json], was_in_background: bool) -> str | None:
        cell, reach = self._planner.cells[len(self._planner.done)], self.variables.reach
        external = external or reach.facts.volatile()
        if cell["volatile"]:
            return "tagged volatile"
        if was_in_background or self.in_background:
            return "a thread or task runs in the background"
        if self._updates_held_widget() or any(
            group.opaque == DISPLAY and name in reach.facts.reads
            for name, group in self._planner.state.variables.items()
        ):
            return f"may update {DISPLAY} of another cell"
        open_file = stored_reason("unsaved-open-file")
        if self._files.outputs and any(group["opaque"].endswith(f": {open_file}") for group in groups):
            return "leaves a file open for writing"
        return self._files.volatile or (None if cell["not_volatile"] else external)

    def _chain(self, record: Json, key: str, change: object) -> None:
        assert key in record["inputs"], "the new token is valid only after the same earlier changes"
        record["tokens"][key] = digest(record["tokens"].get(key, record["inputs"][key]), change)

    def _add_imports(self, record: Json, loaded: list[LocalModule]) -> None:
        facts = self.variables.reach.facts
        names = dict.fromkeys([*facts.imports, *(module.name for module in loaded)])
        record["imports"] = [name for name in names if name in sys.modules]
        record["local_modules"] = sorted({module.name.partition(".")[0] for module in loaded})
        record["tokens"].update(
            (f"import:{name}", "imported") for name in record["imports"] if name not in sys.stdlib_module_names
        )
        for module in loaded:
            self._chain(record, "modules", module.token)
            if module.may_patch:
                self._chain(record, "setup", module.token)
        reloads = facts.words & {"reload", "exec_module", "modules"} or any(
            "autoreload" in name for name in self._shell.extension_manager.loaded
        )
        if loaded and (reloads or record["files"]):  # a plain import would not repeat it
            record["setup"] = "loads a local module"

    def _add_environment(self, record: Json, imported: bool) -> None:
        changes = self._environment.take_changes()
        if changes:
            self._chain(record, "environment", changes)
        # Secrets and local paths are not stored, and the order of assignments and imports is not known.
        if (
            changes
            and imported
            and record["imports"]
            or any(
                SECRET_NAME.search(name) or SECRET_VALUE.search(value) or "/" in value
                for name, value in changes.items()
                if value
            )
        ):
            record["setup"], changes = "sets environment variables", {}
        record["environment"] = changes

    def _add_setup(self, record: Json) -> None:
        """Effects on the process that only executing the cell can repeat."""
        facts = self.variables.reach.facts
        for group in record["groups"]:
            if group["opaque"] == CLUSTER:
                arguments = {key: token for key, token in record["inputs"].items() if key.startswith("var:")}
                record["setup"], group["token"] = "connects to a cluster", digest(record["code"], arguments)
        if any(group.opaque == CLUSTER for group in self.variables.reach.groups):
            if any(map(CONFIGURES_CLUSTER.fullmatch, facts.attributes | facts.words & DASK_SHARED)):
                record["setup"] = "configures a cluster"
                self._chain(record, "setup", record["lineage"])
        if facts.setup_magics:
            record["setup"] = "configures IPython"
            self._chain(record, "setup", facts.setup_magics)
        if any(number is None and not name.isidentifier() for name, number in record["variables"].items()):
            record["setup"] = "removes state from a module"
        redirects = self._streams != (sys.stdout, sys.stderr)
        libraries = {key.removeprefix("library:") for key in record["inputs"] if key.startswith("library:")}
        is_native = self._native.was_changed(self._python, facts.words, libraries)
        if facts.unknown_magic or is_native or redirects or "putenv" in facts.words:
            record["setup"] = "changes state in a library"
            self._chain(record, "setup", record["lineage"])
