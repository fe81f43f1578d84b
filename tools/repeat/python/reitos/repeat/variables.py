"""Gives a cell the variables that it can reach, and finds those that it changed.

A variable that a reused cell produced is loaded when the cell's code mentions it, or when a library obtains
the namespace (namespace_watch.py). Loaded variables stay in the namespace, as in an ordinary run.
"""

from __future__ import annotations

import gc
import signal
import sys
import threading
from collections.abc import Set
from dataclasses import dataclass, field
from types import FunctionType, ModuleType
from typing import Any

from reitos import _state
from reitos.analysis.code import Facts, analyze_code
from reitos.analysis.names import HISTORY_NAME, WORD, names_in_text
from reitos.audit import events
from reitos.audit.cache import DamagedObject, Json, digest
from reitos.audit.host import JOB_MARKERS
from reitos.repeat import images
from reitos.repeat.clock_queries import SQL_MARKERS
from reitos.repeat.images import RestoreError, Snapshot, Values
from reitos.repeat.imports import ImportAudit
from reitos.repeat.namespace_watch import NamespaceWatch
from reitos.repeat.notebook_state import CLUSTER, Group
from reitos.repeat.planner import Planner
from reitos.repeat.process_state import PLOT_OBJECTS
from reitos.repeat.widget_updates import is_widget, register_restored_widgets
from reitos.state.common.names import user_names
from reitos.state.common.reach import Traversal
from reitos.state.objects import round_trip
from reitos.state.process import library_state, modules

DISPLAY_MARKERS = {"DisplayHandle", "comm_id"}  # of objects that can change an earlier cell's output
# A copy of a future would never complete. These are the classes as an image names them.
FUTURE_MARKERS = "concurrent.futures._base\x06Future", "distributed.client\x06Future"
DISPLAY = "a widget or display"
# Code with these words can find a local module by a name that is not in the code.
LOADS_BY_NAME = {"pickle", "joblib", "dill", "read_pickle", "import_module", "__import__", "instantiate"}
USES_GRAPH = {"backward", "autograd", "grad_fn"}
SEARCHED_OBJECTS_MAX = 10_000


def _parts_of(value: object) -> list[object]:
    """Unlike reach.data_in(), it enters the shell, through which code can read the namespace."""
    return [] if issubclass(type(value), (FunctionType, ModuleType, type)) else gc.get_referents(value)


def _refers_to(value: object, namespace: dict[str, Any]) -> bool:
    """Whether `value` holds the namespace as data. Only the nearest objects are searched."""
    return any(item is namespace for item in Traversal(_parts_of, SEARCHED_OBJECTS_MAX).visit(value))


def is_cluster(value: object) -> bool:
    distributed = sys.modules.get("distributed")
    return distributed is not None and type(value) in (distributed.Client, distributed.LocalCluster)


@dataclass
class Reach:
    """What the running cell may use."""

    facts: Facts
    names: set[str] = field(default_factory=set)  # including undefined ones
    groups: set[Group] = field(default_factory=set)
    libraries: set[str] = field(default_factory=set)
    markers: set[str] = field(default_factory=set)
    indirect: set[str] = field(default_factory=set)  # used by a value's code or text, or by a library
    # These two are known after the cell.
    read_only: set[str] = field(default_factory=set)  # read, in groups that it left as they were
    unread: set[str] = field(default_factory=set)  # among `names` for their groups' sake, and not inputs
    local_modules: bool = False
    everything: bool = False
    history: bool = False  # it uses state that no token describes, so every earlier cell is an input


@dataclass
class Changes:
    """What a cell has done to the variables."""

    values: Values  # all that it may have changed
    variables: Json  # as in a record
    groups: list[Json]
    snapshots: list[Snapshot]  # of the groups
    unchanged: list[Values]  # the members of each group that it has left as it was


class Variables:
    def __init__(self, shell: Any, planner: Planner, imports: ImportAudit, libraries: tuple[str, ...]) -> None:
        self.live_since = 0  # every cell from this index on was executed in this process
        self.reach = Reach(Facts())
        self.failure: Exception | None = None  # of a load while the cell ran, which the cell may have caught
        self._shell, self._planner, self._imports, self._libraries = shell, planner, imports, libraries
        self._state = planner.state
        self._namespace: Values = shell.user_ns
        self._hidden: Values = {}  # just loaded, or about to be overwritten by the cell
        self._before: Values = {}  # the namespace at the cell's start; for an opaque value, its Identity
        self._bindings: Values = {}  # the Identity of each variable's value when the cell first reached it
        self._unverified: set[Group] = set()  # their snapshots were taken after the cell
        self._loaded: dict[Group, Snapshot] = {}
        self._markers = [planner.host.folder, planner.host.home, *DISPLAY_MARKERS, *FUTURE_MARKERS]
        self._markers += [*JOB_MARKERS, *SQL_MARKERS]
        self._preexisting = dict(user_names(self._namespace, shell))  # from IPython's startup files
        self._untracked: set[str] = set()
        self._has_ended = False
        self._lock = threading.RLock()
        self._watch = NamespaceWatch(shell, self._note_read)

    def _note_read(self, names: set[str] | None) -> None:
        """A library is about to read these variables, or any."""
        with self._lock, events.paused():
            self.reach.indirect |= names or set()
            if self.reach.facts.reads_all or (names is not None and names <= self.reach.facts.reads):
                return
            try:
                self.expand(Facts(reads_all=True) if names is None else Facts(reads=names))
            except (RestoreError, DamagedObject) as error:
                self.failure = error
                raise

    def _visible(self) -> Values:
        return {
            name: value
            for name, value in user_names(self._namespace, self._shell).items()
            if not HISTORY_NAME.fullmatch(name) and name not in ("__warningregistry__", "__doc__")
        }

    def _in_modules(self) -> Values:
        """Leaves out what libraries install for themselves on import or first use."""

        def is_the_notebooks(name: str) -> bool:
            package = name.partition(modules.LOGGER)[2].partition(".")[0]
            if package in sys.modules and package not in ("__main__", *self._state.local_modules):
                return False
            if name == f"{library_state.STATE}matplotlib.runner":  # any first figure changes it
                return False
            return not name.startswith(
                (modules.COMM, f"{modules.SIGNAL}{signal.SIGCHLD.value}", library_state.DERIVED, *PLOT_OBJECTS)
            )

        found = modules.collect(self._namespace, self._shell)
        found.update((name, getattr(*place)) for name, place in self._imports.find_function_state().items())
        return {name: value for name, value in found.items() if is_the_notebooks(name)}

    def discard(self, record: Json) -> None:
        """Drops the values that a reused cell replaces."""
        for name in record["variables"]:
            self._hidden.pop(name, None)
            self._namespace.pop(name, None)
        self.live_since = len(self._planner.done)

    def reveal_loaded(self) -> None:
        self._namespace.update(self._hidden)
        self._hidden.clear()

    def _decode(self, pieces: list[str], names: list[str]) -> Values:
        """Puts a group's state in modules in place, and returns its variables."""
        values = images.load(self._planner.cache, pieces, self._namespace)
        self._planner.notes += round_trip.take_notes()
        for name, place in self._imports.find_function_state().items():
            if name in names:
                setattr(*place, values.pop(name))
        if errors := modules.place_all(names, values, self._shell):
            raise RestoreError(errors[0])
        return {name: values[name] for name in names if name in values}

    def _load(self, group: Group) -> Snapshot:
        names = self._state.members(group)
        if group not in self._loaded:
            self._hidden.update(self._decode(group.pieces, names))
        if group not in self._loaded or self._loaded[group].names != names:
            values = {**self._namespace, **self._hidden}
            if not all(map(str.isidentifier, names)):
                values.update(self._in_modules())
            if self._has_ended:
                self._unverified.add(group)
            self._loaded[group] = Snapshot(
                {name: values[name] for name in names if name in values}, self._namespace, self._markers, None
            )
            if self._loaded[group].found & DISPLAY_MARKERS:
                register_restored_widgets()
        return self._loaded[group]

    def _is_available(self, group: Group) -> bool:
        return not group.needs_history() or group.producer >= self.live_since

    def _uses_local_module(self, snapshot: Snapshot) -> bool:
        local = {name.partition(".")[0] for name in modules.start.own}
        if local & snapshot.libraries or local & sys.stdlib_module_names:  # images do not list the latter
            return True
        return any(code.co_filename in self._imports.sources for code in snapshot.codes)

    def begin(self, facts: Facts) -> None:
        """Loads what the cell needs. Call expand() as needed, and then start(). Raises like expand()."""
        state = self._state
        self.reach, self.failure, self._has_ended = Reach(Facts()), None, False
        self._unverified.clear()
        self._bindings.clear()
        self._loaded = {
            group: self._loaded[group] for group in state.variables.values() if group in self._loaded
        }
        for name, group in state.variables.items():
            if group.logs:
                self._load(group)  # the audit must find the file open
            if state.is_module_variable(name) and not group.opaque:
                self._load(group)  # a module that the cell imports may use them
            elif state.is_global_hook(name) or (state.library_of(name) and self._calls_notebook(group)):
                self.reach.facts.reads.add(name)
        self.expand(facts)

    def _calls_notebook(self, group: Group) -> bool:
        """Puts a library's state in place. Returns whether it is an input even if the library is not used."""
        if group.opaque:
            return not self._is_available(group)
        return any(not code.co_filename.startswith(self._libraries) for code in self._load(group).codes)

    def start(self) -> None:
        """Call just before the cell runs."""
        reach, variables = self.reach, self._state.variables
        self.reveal_loaded()
        # The cell cannot read these, and assigning the same object again would otherwise leave no trace.
        for name in reach.facts.may_assign - reach.facts.fallback_reads - reach.names:
            # Rebinding an open file must close it at that statement.
            if name in variables and name in self._namespace and not variables[name].opaque:
                self._hidden[name] = self._namespace.pop(name)
        self._before = {
            name: _state.Identity(self._namespace[name]) if group.opaque else self._namespace[name]
            for name, group in variables.items()
            if name in self._namespace and name not in reach.names
        }
        self._untracked = self._in_modules().keys() - variables.keys()
        self._watch.active = True

    def expand(self, facts: Facts) -> None:
        """Loads what code with these facts can reach, directly or through the values that it reads.

        Raises RestoreError or DamagedObject.
        """
        reach, variables = self.reach, self._state.variables
        reach.facts.add(facts)
        while True:
            words = reach.facts.words
            if words & (self._state.local_modules | LOADS_BY_NAME) or {"torch", "load"} <= words:
                self._reach_local_modules()
            if reach.facts.needs_history() or (words & USES_GRAPH and any(g.has_graph for g in reach.groups)):
                self.require_history()
            reach.everything |= reach.history or reach.facts.reads_all
            wanted = set(reach.facts.reads)
            if reach.everything:
                wanted.update(n for n, g in variables.items() if reach.facts.reads_all or self._is_available(g))
            if wanted <= reach.names:
                break
            reach.names |= wanted
            for name, group in variables.items():
                if name in wanted and group not in reach.groups:
                    self._reach_group(group)
        for name, group in variables.items():
            if group in reach.groups and name in self._hidden:
                self._namespace.setdefault(name, self._hidden.pop(name))
        if facts.reads_all:
            self._order_namespace()

    def _order_namespace(self) -> None:
        """Lists the variables in the order of their creation, whenever they were loaded."""
        present = list(self._visible())
        ordered = list(dict.fromkeys([*(n for n in self._state.variables if n in self._namespace), *present]))
        for name in ordered if ordered != present else ():
            self._namespace[name] = self._namespace.pop(name)

    def require_history(self) -> None:
        if self.live_since:
            raise RestoreError("it uses earlier results or autograd graphs, which are not restored")
        self.reach.history = True

    def _reach_local_modules(self) -> None:
        if not self.reach.local_modules:
            self.reach.local_modules = True
            self.reach.facts.reads.update(filter(self._state.is_module_variable, self._state.variables))

    def _reach_group(self, group: Group) -> None:
        reach, names = self.reach, self._state.members(group)
        if not self._is_available(group):
            raise RestoreError(f"it uses {names[0]}, which cannot be restored")
        reach.groups.add(group)
        reach.names.update(names)
        reach.facts.reads_all |= group.has_namespace
        if group.opaque == CLUSTER:
            reach.libraries.add("distributed")
            return
        if group.opaque:
            reach.history = True
            self._reach_local_modules()
            return
        snapshot = self._load(group)
        reach.libraries |= snapshot.libraries
        reach.markers |= snapshot.found
        for code in snapshot.codes:
            if (
                not code.co_filename.startswith(self._libraries)
                and code.co_filename not in self._imports.sources
            ):
                reach.facts.add(analyze_code(code))
                reach.indirect |= analyze_code(code).reads | analyze_code(code).may_assign
        for name in names:
            value = self._hidden.get(name, self._namespace.get(name))
            if group.identities and not group.logs and not self._has_ended:
                if (binding := _state.Identity(value)).matches(value):  # some objects cannot be recognized
                    self._bindings[name] = binding
            if type(value) is str:
                reach.facts.reads |= names_in_text(value)
                reach.indirect |= names_in_text(value)
            elif type(value).__name__ in ("function", "builtin_function_or_method", "method"):
                reach.facts.words.add(getattr(value, "__name__", ""))  # it may be imported under another name
        if self._uses_local_module(snapshot):
            self._reach_local_modules()

    def find_function_words(self) -> set[str]:
        """Those of the notebook's functions that the cell reaches, without the methods of its classes."""
        words: set[str] = set()
        for value in map(self._namespace.get, self.reach.names):
            if type(value) is FunctionType and value.__globals__ is self._namespace:
                words |= analyze_code(value.__code__).words
        return words

    def find_hidden(self, message: str) -> str | None:
        """A variable in an error message that exists, but that was not loaded for the cell."""
        return min((self._state.variables.keys() - self.reach.names) & set(WORD.findall(message)), default=None)

    def release_replaced(self) -> None:
        """Call when the cell has ended, so that the effects of finalizers count as the cell's."""
        self._watch.active, self._has_ended = False, True
        for name in self._hidden.keys() & self._namespace.keys():
            del self._hidden[name]
        self._before = {name: old for name, old in self._before.items() if not self._is_assigned(name, old)}

    def _is_assigned(self, name: str, old: Any) -> bool:
        if name not in self._namespace:
            return False
        value, facts = self._namespace[name], self.reach.facts
        if self._state.variables[name].opaque:
            return not old.matches(value) or name in facts.assigns - facts.fallback_reads
        sources = (sys.modules.get(module[:-2]) for module in facts.imports if module.endswith(".*"))
        return value is not old or any(source and vars(source).get(name, self) is value for source in sources)

    def find_changed_libraries(self) -> set[str]:
        """The packages whose state the cell has changed, as far as that can be compared."""
        state, now = self._state, self._in_modules()
        changed = (now.keys() ^ state.variables.keys()) - self._untracked
        values = {**self._namespace, **self._hidden, **now}
        groups = {group for name, group in state.variables.items() if state.library_of(name)}
        for group in groups - self.reach.groups:
            members = {name: values[name] for name in state.members(group) if name in values}
            if not group.opaque and not self._loaded[group].matches(members):
                changed.update(members)
        return set(filter(None, map(state.library_of, changed)))

    def add_late_reads(self, libraries: set[str]) -> None:
        """Adds as inputs the state of `libraries`, and the variables that loops did not assign."""
        entries = self._state.library_entries()
        reads = {name for package in libraries for name in entries.get(package, ())}
        self.expand(Facts(reads=reads | (self.reach.facts.fallback_reads & self._before.keys())))

    def finish(self, imported_local: bool) -> tuple[Json, list[Json], list[Snapshot]]:
        """Returns the record's `variables` and `groups`, and the snapshots to pass to adopt()."""
        if imported_local:
            self._reach_local_modules()
            self.expand(Facts())
        changes = self._find_changes(self._before.keys())
        self._before = {}
        for members in changes.unchanged:
            self._note_unchanged(members)
        self._note_replaced(changes.values, changes.values.keys() & changes.variables.keys())
        return changes.variables, changes.groups, changes.snapshots

    def save_changes(self) -> Changes | None:
        """Stores what the running cell has changed so far. Returns None if that could not be restored."""
        state = self._state
        if state.find_logs() or any(group.opaque for group in self.reach.groups):
            return None
        self._watch.active = False
        try:
            entries = state.library_entries()
            self.expand(Facts(reads={n for p in self.find_changed_libraries() for n in entries.get(p, ())}))
            kept = {name for name, old in self._before.items() if not self._is_assigned(name, old)}
            changes = self._find_changes(kept)
        except RestoreError:  # finish() meets it again
            return None
        finally:
            self._watch.active = True
        if self.reach.history or any(group["opaque"] or group["logs"] for group in changes.groups):
            return None
        removed = (name for name, number in changes.variables.items() if number is None)
        return changes if all(map(str.isidentifier, removed)) else None

    def restore_changes(self, variables: Json, groups: list[Json]) -> None:
        """Repeats what save_changes() has stored, as the running cell's own work. Raises like expand()."""
        values: Values = {}
        for number, group in enumerate(groups):
            values |= self._decode(group["pieces"], sorted(n for n in variables if variables[n] == number))
        for name in variables:
            self._bindings.pop(name, None)  # a restored copy does not show whether the cell rebinds the name
            if name in values:
                self._namespace[name] = values[name]
            else:
                self._namespace.pop(name, None)

    def _find_changes(self, kept: Set[str]) -> Changes:
        """Stores the changed groups. `kept` has the variables that the cell neither reaches nor assigns."""
        state, reach = self._state, self.reach
        values = {
            name: value
            for name, value in self._visible().items()
            if name in reach.names
            or (name not in kept and self._preexisting.get(name, self) is not value)
        }
        values.update(
            (name, value)
            for name, value in self._in_modules().items()
            if name in reach.names
            or name not in state.variables
            and (name not in self._untracked or state.is_module_variable(name))
        )
        numbers, groups, snapshots, unchanged = {}, list[Json](), [], []
        for names in images.partition(values, self._namespace):
            members, old = {name: values[name] for name in names}, state.variables.get(names[0])
            old = old if old in reach.groups and state.members(old) == names else None
            if old and not old.opaque and old not in self._unverified and self._loaded[old].matches(members):
                unchanged.append(members)
                continue
            snapshot = Snapshot(members, self._namespace, self._markers, self._planner.cache)
            group = self._describe_group(snapshot, members)
            if not (old and old.opaque and group["opaque"]):  # "history" covers changes to an opaque value
                reach.markers |= snapshot.found
                numbers.update(dict.fromkeys(names, len(groups)))
                groups.append(group)
                snapshots.append(snapshot)
        removed = kept - self._namespace.keys()
        deleted = dict.fromkeys(sorted((reach.names & state.variables.keys()) - values.keys() | removed))
        variables = {**deleted, **{name: numbers[name] for name in values if name in numbers}}
        return Changes(values, variables, groups, snapshots, unchanged)

    def _note_replaced(self, values: Values, written: Set[str]) -> None:
        """Removes from the cell's inputs the members of its groups that it has rebound without reading."""
        reach = self.reach
        if not reach.everything:
            unread = (self._bindings.keys() & written) - reach.facts.reads - reach.facts.fallback_reads
            reach.unread |= {name for name in unread if not self._bindings[name].matches(values[name])}

    def _note_unchanged(self, members: Values) -> None:
        """Limits the cell's inputs to the members that it reads, unless it may have rebound any member."""
        reach = self.reach
        if reach.everything:
            return
        if reach.facts.may_assign & members.keys() or any(name.endswith(".*") for name in reach.facts.imports):
            return  # assigning the same object again leaves no trace
        for name, value in members.items():
            if name not in self._bindings or not self._bindings[name].matches(value):
                return
        reach.read_only |= members.keys() & reach.facts.reads
        reach.unread |= members.keys() - reach.facts.reads

    def describe_identities(self, snapshots: list[Snapshot], groups: list[Json]) -> list[Json | None]:
        """Returns the record's `identities` for the results of finish()."""
        return [
            {**snapshot.identities, "local": self._uses_local_module(snapshot)}
            if snapshot.identities and not group["opaque"]
            else None
            for snapshot, group in zip(snapshots, groups)
        ]

    def _describe_group(self, snapshot: Snapshot, members: Values) -> Json:
        opaque = snapshot.unsaveable
        if all(map(is_cluster, members.values())):
            opaque = CLUSTER
        elif snapshot.found & DISPLAY_MARKERS and (opaque or any(map(is_widget, members.values()))):
            opaque = DISPLAY
        elif snapshot.found.intersection(FUTURE_MARKERS) and not all(map(library_state.is_entry, members)):
            opaque = "a future"  # in a library's state it is the class, as the key of a table
        elif any(name.startswith(modules.FIGURE) for name in snapshot.names):
            opaque = "an open figure"
        if opaque:
            return {"token": "opaque", "pieces": [], "opaque": opaque}
        return {
            "token": digest(snapshot.token, self._uses_local_module(snapshot)),
            "pieces": snapshot.pieces,
            "opaque": "",
            "logs": snapshot.logs,
            "has_graph": snapshot.has_graph,
            "has_namespace": self.reach.facts.reads_all and _refers_to(members, self._namespace),
        }

    def adopt(self, snapshots: list[Snapshot]) -> None:
        """Call after applying the executed cell's record: its groups are already in memory."""
        for snapshot in snapshots:
            self._loaded[self._state.variables[snapshot.names[0]]] = snapshot
