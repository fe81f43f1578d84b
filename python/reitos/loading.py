"""reitos.load(): chooses a version, has `reitos export` copy it to a temporary file, and takes a variable out.

The first copy leaves out the large arrays that the variable does not refer to. If its code turns out to read
one of them, the whole version is copied.

The command reads the data folder directly and without a lock, so it works with or without a server. The store
may prune a savepoint between the choice and the copy, which is reported like any version that is missing.
"""

from __future__ import annotations

import glob
import json
import os
import re
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Sequence
from dataclasses import dataclass
from typing import IO, Any

from reitos import programs
from reitos.resources import known_keys
from reitos.script.common import run_file

COMMAND_TIMEOUT_S = 3600
RANK_FILE = re.compile(r"(.*)\.rank\d+\.resume")


@dataclass
class Source:
    path: str  # of the notebook or run file
    version: str | None
    run: dict[str, Any] | None = None  # the record in the run file
    history: str | None = None  # the ID by which commands find its versions, in place of `path`
    options: Sequence[str] = ()  # of those commands

    @property
    def operands(self) -> list[str]:
        """Returns the words that name it in a command."""
        # A bare name could also mean a notebook in another folder, as it does for `reitos runs`.
        return [*self.options, "--", self.history or os.path.join(os.getcwd(), self.path)]

    @property
    def script(self) -> str | None:
        return os.path.join(self.run["folder"], self.run["script"]) if self.run else None


def _is_run_of(path: str, script: str) -> bool:
    started = Source(path, None, _read_run_file(path)).script
    return started is not None and os.path.realpath(started) == os.path.realpath(script)


def _find_run_file(script: str) -> str:
    """`reitos run` creates it in the folder in which it was started."""
    name = os.path.basename(script).removesuffix(".py") + ".resume"
    for path in name, os.path.join(os.path.dirname(script), name):
        if os.path.isfile(path) and _is_run_of(path, script):
            return path
    steps = [path for path in sorted(glob.glob("*.resume.d/*.resume")) if _is_run_of(path, script)]
    steps = [path for path in steps if not re.search(r"\.rank[1-9]\d*\.resume$", path)]
    if len(steps) > 1:
        raise LookupError(f"{script} has several unfinished runs. Pass one of {', '.join(steps)}.")
    if steps:
        return steps[0]
    raise LookupError(f"{script} has no unfinished run: its {name} is neither here nor beside it. A run keeps "
                      "variables only with --resume, and until it succeeds. If it was started elsewhere or "
                      "with -o, pass its run file.")


def _read_run_file(path: str) -> dict[str, Any] | None:
    with open(path, "rb") as file:
        return run_file.parse(file.read(run_file.BYTES_MAX))


def _parse_source(text: str) -> Source:
    path, version = text, None
    if not os.path.exists(text):
        if ".ipynb:" in text:  # a tag may contain a colon
            stem, _, version = text.partition(".ipynb:")
            path = stem + ".ipynb"
        elif ":" in text:
            path, _, version = text.rpartition(":")
    if path.endswith(".ipynb"):  # the history of a deleted notebook is kept for a while
        return Source(path, version)
    if not os.path.isfile(path):
        raise LookupError(f"{path} is not a file. Pass a notebook, a script or a run file.")
    if path.endswith(".py"):
        path = _find_run_file(path)
    run = _read_run_file(path)
    if run is None:
        raise LookupError(f"{path} is not a notebook, a script or a run file.")
    return Source(path, version, run)


def _run_command(verb: str, *arguments: str, output: IO[bytes] | int = subprocess.PIPE) -> bytes:
    command = [programs.find_program("reitos")]
    if keeper := getattr(sys.modules.get("reitos.kernel.current"), "keeper", None):
        command += ["--data", os.path.dirname(os.path.dirname(keeper.link.path))]
    done = subprocess.run([*command, verb, *arguments], stdin=subprocess.DEVNULL, stdout=output,
                          stderr=subprocess.PIPE, timeout=COMMAND_TIMEOUT_S, check=False)
    if done.returncode:
        raise LookupError(done.stderr.decode(errors="replace").strip().removeprefix(f"reitos {verb}: "))
    return done.stdout


def read_log(source: Source, count: int) -> Any:
    """Returns the JSON of `reitos log` with that many versions. Raises LookupError."""
    return json.loads(_run_command("log", "--output=json", f"--lines={count}", *source.operands))


def _show(source: Source, version: str | int) -> Any:
    try:
        return json.loads(_run_command("show", "--output=json", *source.operands, str(version)))
    except LookupError as error:
        log = read_log(source, 10)  # raises if the source has no versions at all
        known = [*(log["tags"] or ()), *(str(entry["version"]) for entry in log["versions"])]
        raise LookupError(f"{source.path}: {error}. Its tags and latest versions: {', '.join(known)}") from None


def _generations(path: str) -> dict[tuple[str, int], int]:
    """Returns the versions of a rank's savepoints, by the generation that all ranks give them, and its size."""
    source = Source(path, None, _read_run_file(path))
    if source.run is None:
        return {}
    try:
        named = read_log(source, 1).get("autosaves") or {}
    except LookupError:  # it has no versions here
        return {}
    found = {}
    for number in {number for key, number in named.items() if key.startswith(source.run["reitos_run"])}:
        if label := (_show(source, number).get("autosave") or {}).get("ranks"):
            found[label["generation"], label["size"]] = number
    return found


def _common_savepoint(path: str) -> int | None:
    """Returns the version that all ranks of the job have saved, so that their shards fit together.

    A rank without savepoints does not count, because the others must stay available. None if this is no rank.
    """
    rank = RANK_FILE.fullmatch(path)
    own = _generations(path) if rank else {}
    if rank is None or not own:
        return None
    for other in glob.glob(glob.escape(rank[1]) + ".rank*.resume"):
        if theirs := _generations(other):
            index = int(other.split(".")[-2].removeprefix("rank"))  # the job may have had more ranks before
            own = {key: number for key, number in own.items() if key in theirs or key[1] <= index}
    if not own:
        raise LookupError(f"The ranks of {path} have no savepoint in common. Choose one of its versions, as in "
                          f"{path}:VERSION; `reitos log` lists them.")
    return max(own.values())


def _choose_version(source: Source, name: str) -> tuple[int, bool]:
    """The version, and whether it is a savepoint that only stands in for a later state that has no frames."""
    from reitos.state.common.restored import RUNNING_CELL
    if source.version is not None:
        return _show(source, source.version)["version"], False
    if (common := _common_savepoint(source.path)) is not None:
        return common, False
    log = read_log(source, 1)
    named = log.get("autosaves") or {}
    if source.run:
        named = {key: number for key, number in named.items() if key.startswith(source.run["reitos_run"])}
        if not named:
            raise LookupError(f"The run of {source.run['script']} has no savepoint in this data folder.")
    savepoints = sorted(set(named.values()), reverse=True)
    is_in_cell = bool(savepoints) and savepoints[0] == log["versions"][0]["version"]
    latest = _show(source, savepoints[0] if source.run or is_in_cell else "head")
    if {name, RUNNING_CELL}.isdisjoint(entry["name"] for entry in latest["names"]):
        for number in savepoints[:2]:  # the first may have been taken where the frames could not be read
            if any(entry["name"] == RUNNING_CELL for entry in _show(source, number)["names"]):
                return number, True
    return latest["version"], False


def load_variable(source_name: str | os.PathLike[str], name: str) -> Any:
    if not isinstance(name, str):
        raise TypeError(f"the name of the variable must be a string, not {type(name).__name__}")
    return load_from(_parse_source(os.fsdecode(source_name)), name)


def load_from(source: Source, name: str) -> Any:
    """Returns a variable of a source that has been found already. Raises and warns as reitos.load() does."""
    try:
        programs.provide_extension()
    except ImportError as error:
        raise RuntimeError(f"Cannot load saved variables in {sys.executable}: {error}") from error
    from reitos.autosave.files import imports
    from reitos.state.restoring import extraction

    imports.install()
    version, only_locals = _choose_version(source, name)
    known_keys.folder = known_keys.folder or _show(source, version).get("key_folder", "")
    place = f"{source.path}:{version}"
    folder = os.path.dirname(os.path.abspath(source.script or source.path))
    imported = set(sys.modules)
    for options in [f"--for={name}"], []:
        namespace = extraction.new_namespace()
        if source.script:
            namespace["__file__"] = source.script
        with tempfile.TemporaryFile(prefix="reitos-version-") as image:
            try:
                _run_command("export", *options, *source.operands, str(version), output=image)
            except LookupError as error:
                raise RuntimeError(f"Cannot copy {place} to {tempfile.gettempdir()}: {error}") from None
            try:
                found = extraction.extract([image.fileno()], [name], namespace, folder, only_locals, imported)
                break
            except extraction.Incomplete:
                continue
            except extraction.Unavailable as error:
                why = error.why
                if only_locals and error.is_absent:
                    why = f"it is not in the latest state. In that earlier savepoint, {why}"
                kind = LookupError if error.is_absent else RuntimeError
                raise kind(f"Cannot load {name} from {place}: {why}.") from None
    if only_locals:
        found.notes.insert(0, "It is a local variable, taken from the last savepoint that has any.")
    for note in found.notes:
        warnings.warn(f"{name} from {place}: {note}", RuntimeWarning, stacklevel=4)
    return found.values[name]
