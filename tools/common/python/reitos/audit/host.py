"""Tokens for the inputs outside the kernel: files, the initial environment and installed packages."""

from __future__ import annotations

import base64
import fnmatch
import functools
import hashlib
import os
import re
import stat
import sys
import time
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from reitos.audit.cache import PIECE_BYTES, Cache, Json, digest

DIRECTORY = "dir"
UNKNOWN = "?"  # equal to no recorded token
KEYED_RELEASES = "0.1.0", "0.2.0"  # the versions of REITOS that older keys may include
SETTLED_NS = 2_000_000_000  # a younger file can change again without a new timestamp
UNLISTED = re.compile(r"__pycache__|\.after-savepoint|\.ipynb_checkpoints|\.reitos-\w+\.tmp")
# These describe the account or terminal. They are inputs only where the notebook's own code reads them.
SESSION_VARIABLE = re.compile(
    r"(REITOS|JPY|JUPYTER|XDG|SSH|LC|CONDA|TERM|TMUX|DBUS|VSCODE|PYTEST)(_.*)?|HOME|USER(NAME)?|LOGNAME|LNAME"
    r"|PATH|(OLD)?PWD|SHELL|SHLVL|_|TMP(DIR)?|TEMP|LANG(UAGE)?|(WAYLAND_)?DISPLAY|COLUMNS|LINES|COLORTERM"
    r"|HOSTNAME|WINDOWID|VIRTUAL_ENV|IPYTHONDIR|MPLCONFIGDIR|LD_PRELOAD|PYTHONHASHSEED|CUDA_VISIBLE_DEVICES"
)
# These identify a batch job and its place. Its resources and its index in an array are settings instead.
JOB_IDENTIFIER = re.compile(
    r"SLURM_(\w*(JOB|STEP)_?ID|\w*NODELIST|\w*_(TIME|PID|PORTS?|HOST|IPADDR)|TOPOLOGY_\w+|CPU_BIND\w*"
    r"|JOB_(NAME|GPUS)|STEP_GPUS)|SLURMD_NODENAME|PBS_(JOB(ID|NAME|COOKIE|DIR)|NODEFILE|O_HOST)"
    r"|LSB_(JOB(ID|NAME|FILENAME)|BATCH_JID|\w*HOST(S|FILE))|JOB_ID"
)
JOB_MARKERS = "SLURM", "PBS_", "LSB_", "JOB_ID"  # each such name contains one
# Besides "PREFIX*", these patterns stand for several variables.
ALL_BUT_JOB, PROXIES = "non-job *", "proxy *"


def scan_token(environment: Mapping[str, str], pattern: str) -> str:
    def matches(name: str) -> bool:
        if pattern == ALL_BUT_JOB:
            return not JOB_IDENTIFIER.fullmatch(name)
        if pattern == PROXIES:
            return name.lower().endswith("_proxy")
        return name.startswith(pattern[:-1])

    names = filter(matches, environment)
    return digest({name: environment[name] for name in names if not SESSION_VARIABLE.fullmatch(name)})


def signature_of(status: os.stat_result) -> tuple[int, ...]:
    return status.st_size, status.st_ino, status.st_mtime_ns, status.st_ctime_ns


def stat_or_none(path: str) -> os.stat_result | None:
    try:
        return os.stat(path)
    except OSError:
        return None


def stat_token(mode: int, size: int) -> str:
    return f"file:{size}" if stat.S_ISREG(mode) else DIRECTORY if stat.S_ISDIR(mode) else "other" * bool(mode)


def site_folders() -> list[str]:
    return [path for path in sys.path if path.endswith(("/site-packages", "/dist-packages"))]


def find_library_folders(working_folder: str) -> tuple[str, ...]:
    """Prefixes of the files that package versions stand for."""
    standard = os.path.dirname(os.__file__)
    folders = {
        *site_folders(),
        standard,
        os.path.dirname(standard),
        str(Path(__file__).parents[1]),
        "/usr/lib",
        "/usr/lib64",
        "/lib",
        "/lib64",
        "/usr/share/fonts",
        "/usr/local/share/fonts",
        "/usr/share/locale",
        "/usr/share/zoneinfo",
        "/etc/fonts",
        "/usr/local/cuda",
        "/proc",
        "/sys",
    }
    folders |= set(map(os.path.realpath, folders))
    return tuple(
        sorted(f"{folder}/" for folder in folders if not f"{working_folder}/".startswith(f"{folder}/"))
    )


def list_folder(path: str) -> list[str]:
    try:
        return os.listdir(path)
    except OSError:
        return []


@functools.cache
def describe_edits(metadata: Path) -> str:
    """Returns the digests of a distribution's Python files that differ from its RECORD. Usually there are none.

    Only files that are newer than RECORD are read. A copied environment may have many, but they match.
    """
    record = stat_or_none(f"{metadata}/RECORD")
    if not record:
        return ""
    edits, site = "", metadata.parent
    listing = (metadata / "RECORD").read_text(errors="replace")
    for name, installed in re.findall(r"(?m)^(.+\.py),sha256=([\w-]+)", listing):
        status = stat_or_none(f"{site}/{name}")
        if status and status.st_mtime_ns > record.st_mtime_ns:
            present = base64.urlsafe_b64encode(hashlib.sha256((site / name).read_bytes()).digest()).decode()
            if not present.startswith(installed):  # RECORD omits the padding
                edits += present
    return edits


class Packages:
    """The installed distributions, from the names of their metadata folders."""

    def __init__(self) -> None:
        self.versions: dict[str, str] = {}
        self.modules: set[str] = set()
        self._metadata: dict[str, Path] = {}
        for folder in reversed(site_folders()):
            for entry in list_folder(folder):
                if found := re.fullmatch(r"([^-]+)-?(.*)\.(dist|egg)-info", entry):
                    name = re.sub(r"[_.]+", "-", found[1]).lower()
                    self.versions[name], self._metadata[name] = found[2], Path(folder, entry)
                else:
                    self.modules.add(entry.partition(".")[0])

    def token(self, name: str) -> str:
        """Identifies one distribution by its version and its edited files, or all of them by their versions."""
        if name == "*":
            return digest(self.identity())
        return self.versions[name] + describe_edits(self._metadata[name]) if name in self.versions else ""

    def imported(self, others: Collection[str] = ()) -> dict[str, str]:
        """Returns the edits of each distribution behind a module that is imported, or among `others`."""
        names = [name for module, providers in self.providers.items()
                 if module in sys.modules or module in others for name in providers]
        return {name: describe_edits(self._metadata[name]) for name in names if name != "reitos"}

    def identity(self, release: str | None = None) -> dict[str, str]:
        """`versions` for use in keys. Upgrading REITOS changes no result, and must not empty the caches.

        With one of KEYED_RELEASES, the result is what that release used.
        """
        others = {name: version for name, version in self.versions.items() if name != "reitos"}
        return {**others, "reitos": release} if release else others

    @functools.cached_property
    def providers(self) -> dict[str, set[str]]:
        """The distributions behind each top-level module."""
        found: dict[str, set[str]] = {}
        for name, folder in self._metadata.items():
            listing = next(filter(Path.is_file, (folder / "top_level.txt", folder / "RECORD")), None)
            text = listing.read_text(errors="replace") if listing else ""
            for module in {name.replace("-", "_"), *re.findall(r"\n(\w+)", "\n" + text)}:
                found.setdefault(module, set()).add(name)
        return found


def read_initial_environment() -> dict[str, str]:
    """Unlike os.environ, this excludes what Python and ipykernel set, so planner and kernel agree."""
    entries = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
    return {name: value for name, _, value in (entry.partition("=") for entry in entries) if name}


class Host:
    def __init__(self, job: Json, cache: Cache) -> None:
        self.folder: str = job["folder"]
        self.output: str = job["output"]
        self.home = os.path.expanduser("~")
        self.environment = read_initial_environment()
        self.hash_seed = self.environment.get("PYTHONHASHSEED")  # None if the shim has yet to choose it
        if self.hash_seed == "random":  # from the kernelspec
            self.hash_seed = os.urandom(8).hex()
        self.packages = Packages()
        self._cache, self._devices = cache, job["devices"]
        # The shim sets these for a kernel; what counts is what the user set.
        self._requested = {"CUDA_VISIBLE_DEVICES": self._devices, "PYTHONHASHSEED": job.get("hash_seed")}
        self._hashes = cache.read_json("local/hashes.json")  # path -> [signature, token, settled]
        self._hashes_changed = False
        self._relative: set[str] = set()

    def note_relative(self, path: str, given: str) -> bool:
        """If `given` leads from the working folder to `path` by ".." alone, portable() keeps that form."""
        if not given.startswith(self.folder + "/") or os.path.normpath(given) != path:
            return False
        self._relative.add(path)
        return True

    def is_relative(self, path: str) -> bool:
        return path in self._relative

    def portable(self, path: str) -> str:
        if path in self._relative:
            return os.path.relpath(path, self.folder)
        if (path + "/").startswith(self.folder + "/"):
            relative = path[len(self.folder) + 1 :] or "."
            return "./" + relative if relative.startswith("~") else relative
        return "~" + path[len(self.home) :] if path.startswith(self.home + "/") else path

    def absolute(self, name: str) -> str:
        path = self.home + name[1:] if name.startswith("~") else os.path.join(self.folder, name)
        return os.path.normpath(path)

    def known_token(self, path: str, signature: Iterable[int]) -> str | None:
        """The content that `path` had with this signature, if it was hashed then."""
        entry = self._hashes.get(path)
        return entry[1] if entry and entry[0] == list(signature) else None

    def file_token(self, path: str, rehash: bool = False) -> str:
        status = stat_or_none(path)
        if status is None or not stat.S_ISREG(status.st_mode):
            return stat_token(status.st_mode, 0) if status else ""
        token = self.known_token(path, signature_of(status))
        if token and self._hashes[path][2] and not rehash:
            return token
        settled, content = time.time_ns() - status.st_ctime_ns > SETTLED_NS, hashlib.sha256()
        try:
            with open(path, "rb", buffering=0) as file:
                while piece := file.read(min(status.st_size + 1, PIECE_BYTES)):
                    content.update(piece)
        except OSError:
            return "unreadable"
        token = f"file:{status.st_size}:{content.hexdigest()}"
        self._hashes[path], self._hashes_changed = [list(signature_of(status)), token, settled], True
        return token

    def save_hashes(self) -> None:
        if self._hashes_changed:
            settled = {path: entry for path, entry in self._hashes.items() if entry[2] and os.path.exists(path)}
            self._cache.write_json("local/hashes.json", settled)

    def listing_token(self, path: str, overrides: dict[str, str]) -> str:
        """`overrides` gives tokens for paths that are to count as present or absent, whatever is on disk."""
        try:
            with os.scandir(path) as scan:
                entries = {entry.path: DIRECTORY if entry.is_dir() else "file" for entry in scan}
            exists = True
        except OSError:
            entries, exists = {}, False
        if not overrides.get(path, exists):
            return ""
        entries.update((child, token) for child, token in overrides.items() if child.rpartition("/")[0] == path)
        return digest(
            {
                name: token == DIRECTORY
                for child, token in entries.items()
                if token and child != self.output and not UNLISTED.fullmatch(name := os.path.basename(child))
            }
        )

    def _path_token(self, kind: str, path: str, overrides: dict[str, str]) -> str:
        if kind == "list":
            return self.listing_token(path, overrides)
        if kind == "link":
            return os.readlink(path) if os.path.islink(path) else ""
        pending = overrides.get(path)
        if overrides and pending is None and os.path.lexists(path):
            pending = overrides.get(os.path.realpath(path))
        if kind == "file":
            return self.file_token(path) if pending is None else pending
        if pending is not None:
            return ":".join(pending.split(":")[:2])
        status = stat_or_none(path)
        return stat_token(status.st_mode, status.st_size) if status else ""

    def token(self, key: str, overrides: dict[str, str]) -> str | None:
        """None if `key` does not name something outside the kernel."""
        kind, _, name = key.partition(":")
        if kind == "env" and name.endswith("*"):
            return scan_token(self.environment, name)
        if kind == "env":
            value = self._requested.get(name, self.environment.get(name))
            return "" if value is None else digest(value)
        if kind == "package":
            return self.packages.token(name)
        if kind == "module":
            return "installed" if name in self.packages.modules else ""
        if kind in ("file", "stat", "list", "link"):
            return self._path_token(kind, self.absolute(name), overrides)
        if kind == "devices":
            return digest(self._devices, len(fnmatch.filter(list_folder("/dev"), "nvidia[0-9]*")))
        if kind == "cores":
            return str(os.cpu_count())
        return digest(self.folder) if kind == "folder" else digest(self.home) if kind == "home" else None
