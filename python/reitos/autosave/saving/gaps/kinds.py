"""Decides what a fresh object in the place of each gap would cost.

| Kind      | The gap                                                                       |
| RENEWABLE | Has no state, exports it, or is not given anything by the rest of the program |
| FEEDER    | Gives items in an order: an iterator, a producer's queue or an environment    |
| RESULTS   | Holds what the program has given it                                           |

The encoder has settled the objects that show their kind (state/objects/gaps.py). The others are UNKNOWN, and
are judged here by what the program does with them. One that it only asks, as a compiled model, loses nothing.
Its answers may depend on hidden state, so the witness does not call such a run verified.

A writer may lie deep in a library, or have no Python object at all. So the operating system is asked too, for
the files that native code writes and for the children that read from this process. A file that Python has
opened is no loss, as a rebuild leads its writer to the end of the saved one (continuing/first_start).
"""

from __future__ import annotations

import ast
import contextlib
import fcntl
import gc
import io
import os
import pathlib
import re
from collections.abc import Iterator
from typing import Any

from reitos.autosave.checking.reach import episodes
from reitos.autosave.checking.reach.obstacles import LOOPS
from reitos.autosave.files import events
from reitos.autosave.files.rewind import shown
from reitos.autosave.frames.call_stack import Level, list_loops
from reitos.autosave.walk.pairs import Key
from reitos.scratch.session import children_of
from reitos.state.common import descriptor_origins, native_files
from reitos.state.common.ignored_paths import is_incidental
from reitos.state.common.reflection import is_a, lookup
from reitos.state.common.restored import counted
from reitos.state.objects import attributes, findings
from reitos.state.objects.findings import Gap, Kind
from reitos.state.objects.gaps import name_class
from reitos.wording.messages import message

# Methods that take data, even if they also return something.
TAKING = re.compile(r"write.*|append|add|insert|put|push|feed|update|compress")
# Calls for their effect that pass their arguments on, or only change a setting.
PASSING = re.compile(r"log|send|set|wait|record|all|bcast|broadcast|reduce|gather|scatter|recv", re.I)
# The side files of a database, and the diagnostics of a native library.
NOT_RESULTS = re.compile(r"(^|[/._-])(lock(\.mdb)?|log|shm|wal|journal)$", re.I)
# A fresh one starts other processes, which lack the variables of the saved one's.
PROCESS_OWNERS = ("multiprocessing.pool.Pool", "concurrent.futures.process.ProcessPoolExecutor",
                  "subprocess.Popen")
# A library or a structure's class has no more state than an imported one, and proxies save a manager's.
STATELESS = "ctypes.CDLL", "_ctypes.PyCStructType", "multiprocessing.managers.SyncManager"


# ---- what the program does with an object ----


def list_commands(levels: list[Level]) -> set[str]:
    """Returns the methods that the running loops call with arguments, and without using the result."""
    names = set()
    for node in (node for _, loop in list_loops(levels) for node in ast.walk(loop)):
        match node:
            case ast.Expr(ast.Call(ast.Attribute(attr=name), [_, *_])) if not PASSING.match(name):
                names.add(name)
    return names


def classify(gap: Gap, mentioned: set[str], commands: set[str]) -> Kind:
    """Never returns UNKNOWN. `mentioned` has the attributes that the user's code may yet read."""
    # A child program that writes to a pipe without being asked, as `zcat` does, feeds the loop.
    trail: Any = gap.trail
    if "stdout" in mentioned and any(name_class(each) == "subprocess.Popen" and each.stdout and not each.stdin
                                     for each in trail):
        return Kind.FEEDER
    if gap.kind is not Kind.UNKNOWN:
        return gap.kind
    # The parser of iterparse() has the place in its document.
    if (any(map(episodes.is_environment, trail))
            or "xml.etree.ElementTree.XMLPullParser" in map(name_class, trail)):
        return Kind.FEEDER
    *holders, part = trail
    wrappers = list(filter(findings.name_library_object, holders))
    if len(wrappers) > 1:  # a library's own helper, which the program does not handle
        return Kind.RENEWABLE
    methods = set(filter(TAKING.fullmatch, mentioned))
    used = wrappers[0] if wrappers else part
    if not wrappers:
        methods |= commands
    takes_data = any(lookup(type(used), name) or name in attributes.instance_dict(used) for name in methods)
    return Kind.RESULTS if takes_data and not callable(used) else Kind.RENEWABLE


def may_have_state(gap: Gap) -> bool:
    """Returns whether a gap that classify() finds renewable may have state that nothing reads."""
    classes = set(map(name_class, gap.trail))
    if gap.kind is Kind.UNKNOWN:
        return classes.isdisjoint(STATELESS)
    return not classes.isdisjoint(PROCESS_OWNERS)


def _find_step(holder: Any, part: object) -> str:
    """Returns the attribute or the item of `holder` that `part` is, as in ".env" or "[2]", or else ""."""
    if type(holder) in (list, tuple, dict):
        items = holder.items() if type(holder) is dict else enumerate(holder)
        return next((str(Key(key)) for key, value in items if value is part), "")
    return next((f".{name}" for name, value in attributes.snapshot(holder).items() if value is part), "")


def name_feeder(gap: Gap, labels: dict[int, str], namespace: dict[str, object]) -> str:
    """Returns the path of what starts again because of a gap, as in "model.env" or "agent.env in main()".

    That is the outermost environment or iterable on the gap's trail. The objects around it keep their state.
    """
    variables = {id(value): name for name, value in reversed(namespace.items()) if counted(name)}
    name, path, holder = "", "", None
    for part in gap.trail:
        if id(part) in variables or name in ("", LOOPS):
            name, path, holder = variables.get(id(part)) or labels.get(id(part)) or "", "", part
        elif step := _find_step(holder, part):  # the trail also has the objects that only the encoder makes
            path, holder = path + step, part
        is_iterable = lookup(type(part), "__iter__") and not is_a(part, (list, tuple, dict))
        if is_iterable or episodes.is_environment(part):
            break
    variable, word, function = name.partition(" in ")
    return variable + path + word + function


# ---- what the operating system shows ----


def _read_descriptors(pid: int) -> dict[int, tuple[str, bool]]:
    """Returns what each descriptor of a process leads to, and whether it is writable."""
    found = {}
    for link in pathlib.Path(f"/proc/{pid}/fd").glob("*"):
        with contextlib.suppress(OSError):  # it has been closed
            found[int(link.name)] = os.readlink(link), bool(link.lstat().st_mode & 0o200)
    return found


def _is_result(path: str) -> bool:
    return os.path.isfile(path) and not is_incidental(path) and not NOT_RESULTS.search(path)


def list_outputs_of(pids: list[int]) -> list[str]:
    """Returns the files that these workers are writing, and that fresh ones would start again."""
    theirs = {entry for pid in pids for entry in _read_descriptors(pid).values()}
    own = set(_read_descriptors(os.getpid()).values())
    return sorted(shown(path) for path, is_writable in theirs - own if is_writable and _is_result(path))


def list_fed_programs() -> Iterator[str]:
    """Yields a description of each child that has taken this process's output through a pipe.

    One that only answers through another pipe, as a simulator does, is left to the gap of that pipe. One that
    reads the standard streams, as `tee` does, has only a log.
    """
    own = _read_descriptors(os.getpid())
    streams = {own.pop(fd, None) for fd in (0, 1, 2)}
    pipes = {entry for entry in own.values() if entry[0].startswith("pipe:")} - streams
    for pid in children_of(os.getpid()) if pipes else ():
        with contextlib.suppress(OSError, KeyError):  # it has ended, or has closed a standard stream
            theirs = _read_descriptors(pid)
            if (theirs[0][0], True) not in pipes:
                continue
            files = {entry for entry in theirs.values() if entry[1] and _is_result(entry[0])}
            if files - streams - set(own.values()) or (theirs[1][0], False) not in pipes:
                yield message("loss-of-pipe", program=pathlib.Path(f"/proc/{pid}/comm").read_text().strip())


def list_native_outputs(began: tuple[float, float] | None) -> list[str]:
    """Returns the files that native code is writing. A fresh writer would start each of them again.

    One that is also open for reading, as a database is, counts only if it has changed since the cell `began`.
    """
    found = {}
    restored = events.open_databases()  # the undo returns them to their committed rows
    for fd, path in events.writable_descriptors():
        with contextlib.suppress(OSError):  # another thread has closed it
            status = os.fstat(fd)
            if descriptor_origins.is_hosts(fd, status) or descriptor_origins.find_receiver(fd, status):
                continue
            if path in restored or native_files.is_reopened(path) or not _is_result(path):
                continue
            if began and status.st_mtime < began[0] and events.is_readable(fd):
                continue
            if not fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_APPEND:
                found[fd] = path
    opened = {file.fileno() for file in (gc.get_objects() if found else ())
              if type(file) is io.FileIO and not file.closed}
    # A map of a file has a second descriptor, so this goes by the path.
    return sorted(map(shown, set(found.values()) - {found.get(fd) for fd in opened}))
