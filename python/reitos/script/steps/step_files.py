"""What a step of a job has read and written, which decides whether it can be skipped.

Each process of an unfinished step appends facts to STEP.files (step_watch.py). When the step has finished,
seal() turns them into STEP.done. The step is skipped only while its code, its inputs, the variables that it
names and its outputs are all as recorded. Any doubt, such as a damaged record, runs it again.

The facts come from the recorder (autosave/files/inputs) and from the list of written paths. The paths that a
step mentions count as inputs too. A mentioned path that is missing must stay so, because the step may have
tested it. In a cache, where other programs write all the time, only the files that the step has used count.
"""

from __future__ import annotations

import contextlib
import functools
import glob
import hashlib
import json
import os
import re
import sys
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from reitos.resources import job_values
from reitos.script.common import step_command
from reitos.script.common.job import DONE, FILES, Attempt, forget, read_json, write_json
from reitos.state.common import fingerprints, ignored_paths
from reitos.state.common.fingerprints import Fingerprint, Match
from reitos.wording.messages import message

FILES_MAX = 50_000
HASHED_FILE_MAX, HASHED_TOTAL_MAX = 64 << 20, 512 << 20  # bytes; other files are compared by size and time
LOG_NAME = re.compile(r"(?<![a-z])logs?(?![a-z])|\.(out|err|txt|pid)$", re.IGNORECASE)

# The kinds of facts. Each has a subject, and some have a state.
READ, MENTIONED = "read", "mentioned"  # a file, and its State
NAMED, CODE = "named", "code"  # a file that is mentioned by its own name; a module, and its State
WRITTEN, APPENDED = "written", "appended"  # a path; for the second, its size before
OPENED = "opened"  # a path from the list of written paths, such as one of native code
LISTED = "listed"  # a folder, and its names
CACHE = "cache"  # a path in a cache that the step makes or mentions
SEARCHED = "searched"  # only from earlier releases, and ignored
MISSING, HOLDS = "missing", "holds"  # a mentioned path; for the second, the names in that folder
VARIABLE, STARTED, LONG, OBSTACLE = "variable", "started", "long", "obstacle"
PREFIX = "prefix"  # of environment variables, and the names of those that were set
DEAD = "dead"  # as the last fact: no process of the step has run since it was appended
INPUTS = READ, MENTIONED, CODE
KINDS = (*INPUTS, NAMED, WRITTEN, APPENDED, OPENED, LISTED, SEARCHED, CACHE, MISSING, HOLDS, VARIABLE, STARTED,
         LONG, OBSTACLE, DEAD, PREFIX)

DEATH = json.dumps([DEAD, "", None]).encode() + b"\n"

State = list[Any] | None  # of a file: size, time of modification, digest or ""; None if it is missing
FOLDER: State = [0, 0, "folder"]
AMBIGUOUS: State = [-2, 0, ""]  # no file has this state


def state_of(path: str, budget: fingerprints.Budget, earlier: Fingerprint | None = None) -> State:
    """Returns the stored form of a file's present state, or of the `earlier` one if that differs."""
    now = Fingerprint.examine(path)
    if now is None:
        return FOLDER
    state = earlier or now
    if state.size == fingerprints.MISSING:
        return None
    digest = fingerprints.UNKNOWN
    if state.has_signature_of(now) and state.size <= min(HASHED_FILE_MAX, budget.bytes_left):
        if ignored_paths.is_output(path) or ignored_paths.is_cached_data(path):
            digest = budget.take(path, state.size)
    return [state.size, state.mtime_ns, digest]


def _decode(state: list[Any]) -> Fingerprint:
    size, mtime_ns, digest = state
    if digest and " " not in digest:  # up to 0.5, a step stored a bare SHA-256
        digest = f"{fingerprints.WHOLE} {size} {digest[:fingerprints.DIGITS]}"
    return Fingerprint(size, mtime_ns, digest)


def is_unchanged(path: str, state: State, may_grow: bool = False) -> bool:
    if state is None:
        return not os.path.exists(path)
    if state == FOLDER:
        return os.path.isdir(path)
    return _decode(state).compare(path, may_grow) is Match.SAME


def list_names(folder: str) -> list[str]:
    names = [name.rstrip(os.sep) for name in fingerprints.list_folder(folder) or ()]
    return sorted(name for name in names if not ignored_paths.is_incidental(os.path.join(folder, name)))


def hash_value(value: str | None) -> str:
    encoded = None if value is None else os.fsencode(value)
    return hashlib.sha256(repr(encoded).encode()).hexdigest()[:16]


def hash_variable(name: str) -> str:
    return hash_value(os.environ.get(name))


def variables_with(prefix: str, names: Iterable[str]) -> list[str]:
    """Returns the settings among the names of environment variables that start with the prefix."""
    return sorted(name for name in names if name.startswith(prefix) and job_values.is_setting(name))


def _is_same(first: State, second: State) -> bool:
    if not first or not second:
        return first == second
    if first[2] and second[2]:
        return _decode(first).digest == _decode(second).digest
    return first[:2] == second[:2]


def read_facts(step: str, takes_last: bool = False) -> dict[str, dict[str, Any]]:
    """Returns the first state of each subject, by kind.

    An input that was read in two states has neither, or with `takes_last` the later one.
    """
    facts: dict[str, dict[str, Any]] = {kind: {} for kind in KINDS}
    with contextlib.suppress(FileNotFoundError), open(step + FILES, "rb") as file:
        for line in file:
            try:
                kind, subject, state = json.loads(line)
                first = facts[kind].setdefault(subject, state)
                if kind in INPUTS and not _is_same(first, state):
                    facts[kind][subject] = state if takes_last else AMBIGUOUS
            except (ValueError, TypeError, LookupError, RecursionError):
                facts[OBSTACLE][message("step-record-damaged")] = None
    return facts


def is_intact_input(path: str, facts: dict[str, dict[str, Any]]) -> bool:
    """Returns whether the step has only read or mentioned the file, and the file is now as it was then."""
    state = facts[READ].get(path) or facts[CODE].get(path) or facts[MENTIONED].get(path)
    if not state or any(path in facts[kind] for kind in (WRITTEN, APPENDED, OPENED)):
        return False
    return is_unchanged(path, state)


def note_death(step: str) -> None:
    with open(step + FILES, "ab") as file:
        file.write(DEATH)


def find_death_ns(step: str) -> int | None:
    """A time by which the step's last process had died, if a later step has noted one."""
    with contextlib.suppress(OSError), open(step + FILES, "rb") as file:  # it is missing, or too short
        file.seek(-len(DEATH), os.SEEK_END)
        if file.read() == DEATH:
            return os.fstat(file.fileno()).st_mtime_ns
    return None


@functools.cache  # many inputs share a folder, and the process that asks is about to start its program
def _link_changed_ns(folder: str) -> int:
    return os.lstat(folder).st_ctime_ns if os.path.islink(folder) else 0


def _changed_ns(path: str) -> int:
    """When the path last got other content, which a rename or a symbolic link also gives it."""
    folders = map(_link_changed_ns, _with_parents([os.path.dirname(path)]))
    return max(os.stat(path).st_ctime_ns, os.lstat(path).st_ctime_ns, *folders)


class Rewrite(NamedTuple):
    name: str  # for a notice
    was_read: bool  # otherwise it may be no input, as a file beside its outputs is not, or it is in a cache
    has_other_content: bool  # otherwise only its time is known to differ


def find_rewrites(step: str, since_ns: int, equal_steps: str) -> Iterator[Rewrite]:
    """Yields the inputs of the unfinished step that others have changed since that time.

    `equal_steps` is the start of their paths. What those write, this one may only mention as its own output.
    """
    facts = read_facts(step, takes_last=True)
    read, written = {**facts[CODE], **facts[READ]}, _written_by_steps(equal_steps)
    for path, state in {**facts[MENTIONED], **read}.items():
        if not state or path in facts[WRITTEN] or path in facts[APPENDED]:
            continue
        try:
            if _changed_ns(path) < since_ns or is_unchanged(path, state):
                continue
            has_other_content = bool(state[2]) or os.path.getsize(path) != state[0]
        except OSError:  # it is gone
            continue
        if path in read:
            was_read = True
        elif path in facts[NAMED]:
            was_read = path not in written
        else:  # it is in a mentioned folder
            was_read = os.path.dirname(path) not in written and not LOG_NAME.search(os.path.basename(path))
        yield Rewrite(shown(path), was_read and ignored_paths.is_followed(path), has_other_content)


def fits_better(unfinished: str, finished: str, since_ns: int) -> bool:
    """Whether a file has changed since that time from what the second step has read to what the first has."""
    facts = read_facts(unfinished, takes_last=True)
    read, inputs = {**facts[CODE], **facts[READ]}, (read_json(finished + DONE) or {}).get("inputs", {})
    for path, state in read.items():
        with contextlib.suppress(OSError, LookupError, TypeError, ValueError):  # it is gone, or not an input
            is_rewritten = _changed_ns(path) >= since_ns and not is_unchanged(path, inputs[path])
            if is_rewritten and is_unchanged(path, state):
                return True
    return False


def _with_parents(paths: Iterable[str]) -> set[str]:
    found: set[str] = set()
    for path in paths:
        while path not in found:
            found.add(path)
            path = os.path.dirname(path)
    return found


def _find_outputs(facts: dict[str, dict[str, Any]], attempt: Attempt) -> set[str]:
    outputs = {*facts[WRITTEN], *facts[APPENDED]}
    streams = attempt.settings.get("stream1"), attempt.settings.get("stream2")
    for path in facts[OPENED]:
        with contextlib.suppress(OSError):  # it is gone, or a link to nothing
            status = os.stat(path)
            if f"{status.st_dev}:{status.st_ino}" not in streams:
                outputs.add(path)
    return outputs


def seal(step: str, attempt: Attempt) -> None:
    """Call it when the step has finished. A short one gets no record, and so runs in every attempt."""
    facts = read_facts(step)
    budget = fingerprints.Budget(HASHED_TOTAL_MAX)
    forget(step)
    if not facts[LONG] or not facts[STARTED]:
        return
    outputs = _find_outputs(facts, attempt)
    inputs = {**facts[MENTIONED], **facts[READ]}
    made, touched = {os.path.dirname(path) for path in outputs}, _with_parents(outputs)
    write_json(step + DONE, {
        "command": read_json(step_command.path_of(attempt.path, step)), "prefixes": facts[PREFIX],
        "obstacles": list(facts[OBSTACLE]), "python": facts[STARTED]["first"]["python"],
        "size": facts[STARTED]["first"]["size"], "variables": facts[VARIABLE],
        "inputs": {path: state for path, state in inputs.items() if path not in outputs},
        "logs": [path for path in facts[APPENDED] if path not in facts[WRITTEN] and path not in facts[READ]],
        "listed": {folder: list_names(folder) if folder in made else names
                   for folder, names in facts[LISTED].items()},
        "missing": [path for path in facts[MISSING] if not os.path.lexists(path)],
        "holds": {folder: names for folder, names in facts[HOLDS].items() if folder not in touched},
        "outputs": {path: state_of(path, budget) for path in sorted(outputs)}})


def seal_returned(step: str, size: int, inputs: set[str], outputs: set[str], variables: Iterable[str]) -> None:
    """Records a step that has finished on another machine, so that later attempts here skip it too."""
    budget = fingerprints.Budget(HASHED_TOTAL_MAX)
    folders = set(map(os.path.dirname, inputs)) - _with_parents(outputs) - {os.getcwd()}
    forget(step)
    write_json(step + DONE, {
        "obstacles": [], "python": describe_python(), "size": size, "listed": {}, "missing": [],
        "variables": {name: hash_variable(name) for name in variables},
        "inputs": {path: state_of(path, budget) for path in sorted(inputs - outputs)},
        "logs": [path for path in outputs if path.endswith(".log")],
        "holds": {folder: list_names(folder) for folder in folders},
        "outputs": {path: state_of(path, budget) for path in sorted(outputs)}})


def describe_python() -> list[str]:
    return [sys.executable, sys.version, str(sys.flags.optimize), os.environ.get("PYTHONPATH", "")]


def _appended_by_unfinished_steps(folder: str) -> set[tuple[str, int]]:
    """Each file, with the size from which one of them has extended it."""
    steps = [path.removesuffix(FILES) for path in glob.glob(f"{glob.escape(folder)}/*{FILES}")]
    return {entry for step in steps for entry in read_facts(step)[APPENDED].items()}


def _written_by_steps(prefix: str) -> set[str]:
    """By those whose paths start with `prefix`."""
    paths: list[str] = []
    for path in glob.glob(f"{glob.escape(prefix)}*{FILES}"):
        facts = read_facts(path.removesuffix(FILES))
        paths += *facts[WRITTEN], *facts[APPENDED]
    for path in glob.glob(f"{glob.escape(prefix)}*{DONE}"):
        paths += (read_json(path) or {}).get("outputs", ())
    return _with_parents(paths)


def _find_new_path(record: dict[str, Any], folder: str) -> str:
    """What later steps have written does not count, because an undisturbed run of this one precedes them."""
    new = set(filter(os.path.lexists, record["missing"]))
    for path, names in record["holds"].items():
        new.update(os.path.join(path, name) for name in set(list_names(path)).difference(names))
    return min(new - _written_by_steps(folder + os.sep), default="") if new else ""


def _compare(record: dict[str, Any], folder: str, size: int) -> str:
    if record["obstacles"]:
        return str(record["obstacles"][0])
    if record["python"] != describe_python():
        return message("step-python-changed")
    if record["size"] != size:
        return message("step-ranks-changed")
    for name, value in record["variables"].items():
        if hash_variable(name) != value:
            return message("input-variable-changed", name=name)
    for prefix, names in record.get("prefixes", {}).items():
        if added := set(variables_with(prefix, os.environ)).difference(names):
            return message("input-variable-changed", name=min(added))
    for path, state in record["inputs"].items():
        if not is_unchanged(path, state):
            return message("input-changed", path=shown(path))
    for path, names in record["listed"].items():
        if list_names(path) != names:
            return message("input-folder-changed", path=shown(path))
    if new := _find_new_path(record, folder):
        return message("input-new", path=shown(new))
    extended = _appended_by_unfinished_steps(folder)
    for path, state in record["outputs"].items():
        may_grow = path in record["logs"] or bool(state) and (path, state[0]) in extended
        if not is_unchanged(path, state, may_grow):
            return message("step-output-changed", path=shown(path))
    return ""


def find_redirection(attempt: Attempt) -> str:
    """Returns why this process's streams keep it from being skipped, or ""."""
    if not attempt.has_stream(1) or not attempt.has_stream(2):
        return message("step-output-redirected")
    if not attempt.has_stream(0):
        return message("step-input-redirected")
    return ""


def find_change(step: str, attempt: Attempt, size: int) -> str:
    """Returns why this process must run the finished step again, or "" if it need not."""
    if reason := find_redirection(attempt):
        return reason
    try:
        return _compare(read_json(step + DONE) or {}, attempt.folder, size)
    except (LookupError, TypeError, ValueError, AttributeError):
        return message("step-record-damaged")


def shown(path: str) -> str:
    return path.removeprefix(os.path.join(os.getcwd(), ""))
