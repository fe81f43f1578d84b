"""Finds the savepoint that `--fork RUN` means, before the script's process has loaded anything.

A fork keeps the hash seed of its original, so that its sets keep their order. Python reads that seed only when
it starts, so the process replaces itself once, and passes on what it has found. A run file that already has a
fork needs no search, and its original may have been deleted.
"""

from __future__ import annotations

import functools
import json
import os
import re
import sys
from dataclasses import asdict, dataclass
from typing import Any, NoReturn

from reitos.script import Refused
from reitos.script.back import of_job
from reitos.script.common import job, run_file
from reitos.wording import messages
from reitos.wording.messages import message, reason_of, render

VARIABLE = "REITOS_FORK"  # "VERSION RUN", where 0 means the last savepoint; set by run_choice.c
FOUND_VARIABLE = "REITOS_FORK_FOUND"  # a Source, from before the process replaced itself
SEED = "PYTHONHASHSEED"


@dataclass
class Source:
    """The savepoint at which a fork starts. The fields are stored in the field `fork` of its run file."""

    request: str  # the value of VARIABLE
    id: str  # of the original, as `reitos runs` lists it
    name: str
    lineage: str
    history_file: str  # its run file
    version: int
    position: str | None
    loss: dict[str, Any] | None
    hash_seed: str


def is_requested() -> bool:
    """Returns whether the command has --fork."""
    return VARIABLE in os.environ


def refuse(request: str, why: str) -> Refused:
    """Returns the refusal of a request, which is a value of VARIABLE."""
    return Refused(message("cannot-fork", run=request.partition(" ")[2], why=why))


def exit_refused(error: Refused) -> NoReturn:
    """Ends a process that has not started its program."""
    print("reitos run:", render(reason_of(error), messages.SCRIPT), file=sys.stderr, flush=True)
    os._exit(2)  # Python would go on after an exception in its start-up hook


@functools.cache
def read_hash_seed() -> str:
    """Returns the seed with which this process has started, or an empty string for a random one."""
    with open("/proc/self/environ", "rb") as file:
        found = re.search(rb"(?:^|\0)PYTHONHASHSEED=(\d+)", file.read())
    return found[1].decode() if found else ""


def _is_own_file(path: str, other: str | None) -> bool:
    """Returns whether `other` is this run file, or the folder of its job."""
    return other is not None and os.path.realpath(other) in map(os.path.realpath, (path, os.path.dirname(path)))


def _find_source(request: str, path: str, store_options: list[str]) -> Source:
    """Returns the savepoint for a new fork, whose run file is `path`. Raises Refused."""
    number, _, name = request.partition(" ")
    try:
        run = of_job.ask_reitos("runs", "show", "--json", *store_options, "--", name)
        if run["kind"] != "script":
            raise Refused(message("fork-of-notebook"))
        if _is_own_file(path, run["run_file"]):
            raise Refused(message("fork-name-taken"))
        if run["ranks"] > 1:
            raise Refused(message("fork-of-parent"))
        # Nothing can continue from the final state of a script.
        kept = {each["version"]: each for each in run["savepoints"] if each["position"] != "end"}
        if not kept and not int(number):
            raise Refused(message("fork-before-savepoint"))
        version = int(number) or (run["version"] if run["unfinished"] else max(kept))
        savepoint = kept.get(version)
        if savepoint is None:
            raise Refused(message("savepoint-not-kept", run=name))
        shown = of_job.ask_reitos("show", run["lineage"], str(version), "--output=json", *store_options)
    except Refused as error:
        raise refuse(request, reason_of(error)) from error
    # Do not read this with Details. Importing that needs the extension, which command.py provides only later.
    seed = shown["autosave"].get("run", {}).get("hash_seed")
    if not seed:  # an earlier release took the savepoint
        seed = str(job.hash_entry(os.fsencode(run["history_file"])))
    return Source(request, run["id"], run["name"], run["lineage"], run["history_file"], version,
                  savepoint["position"], savepoint["loss"], seed)


def take(path: str, fd: int, is_seeded: bool, folder: str, mirror: str) -> Source | None:
    """Returns the savepoint to fork at, if the run file is new. Exits after a refusal.

    Call it before the process changes its environment or descriptors, because it may replace the process.
    is_seeded: `reitos run` has chosen the hash seed, and not the user. folder: the data folder.
    """
    request = os.environ.get(VARIABLE, "")
    data = os.pread(fd, run_file.BYTES_MAX, 0)
    recorded = (run_file.parse(data) or {}).get("fork", {})
    store_options = [f"--data={folder}", f"--mirror={mirror or 'none'}"]
    source = None
    try:
        if request and data and recorded.get("request") != request:
            raise refuse(request, message("fork-name-taken"))
        if request and not data:
            found = os.environ.pop(FOUND_VARIABLE, "")
            source = Source(**json.loads(found)) if found else _find_source(request, path, store_options)
    except Refused as error:
        if not data:
            os.unlink(path)
        exit_refused(error)
    seed = source.hash_seed if source else recorded.get("hash_seed")
    if seed and is_seeded and seed != os.environ[SEED]:
        variables = {FOUND_VARIABLE: json.dumps(asdict(source))} if source else {}
        os.execve(sys.executable, sys.orig_argv, {**os.environ, **variables, SEED: seed})
    return source
