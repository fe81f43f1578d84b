"""Recognizes credentials by name, by known value and by format. Findings never include the value."""

from __future__ import annotations

import importlib
import os
import re
import zipfile
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from reitos.package.archive import file_blocks, read_blocks
from reitos.wording.catalogue import KEY_FORMATS

VALUE_BYTES_MIN = 8  # shorter values occur by chance
OVERLAP_BYTES = 4096
FILE_BYTES_MAX = 1 << 20
# The modules, by a file's first two bytes. Python may be built without one.
COMPRESSORS = {b"\x1f\x8b": "gzip", b"BZ": "bz2", b"\xfd7": "lzma"}
_SUFFIX = r"(?:password|passwd|passphrase|secret|(?:api|access|secret|private)_?key)"
ENVIRONMENT_NAME = re.compile(
    rf"(?:\w*{_SUFFIX}|(?:\w*_)?(?:token|credentials)|\w+_(?:key|pass|pwd|pat))", re.I
)
# A plain `token` or `key` is usually not a credential in a notebook.
VARIABLE_NAME = re.compile(rf"\w*{_SUFFIX}|(?:\w*_)?(?:api|auth|access|bearer|hf|github)_token", re.I)
FILE_NAME = re.compile(
    r"(?:^|/)(?:[^/]*\.(?:env|key|p12|pfx)|\.env\.[^/]*|\.(?:netrc|pgpass|pypirc|git-credentials)|kaggle\.json"
    r"|\.(?:ssh|aws|kube|gnupg)/.*|\.?(?:secrets?|credentials?|token|password|api[_-]?key)(?:\.\w+)?)$",
    re.I,
)
ASSIGNED_LITERAL = re.compile(r"""\b(\w+)["']?\]?[ \t]*[=:][ \t]*["']([^"'\s{$<]{8,})["']""")
ASSIGNED_VALUE = re.compile(r"""\b(\w+)["']?[ \t]*[=: ][ \t]*["']?([^"'\s,]{8,})""")


def _compile_format(pattern: str) -> re.Pattern[bytes]:
    """Returns the pattern of a key for binary data, in which any byte may stand beside the key.

    A string's length, which precedes it in a checkpoint, may be the code of one letter or digit. Two of those
    show that a prefix without an underscore is part of other text: a protein, Base64 or `task-` and a digest.
    """
    pattern = re.sub(r"^\\b(?!gh|hf)([A-Za-z-]+)", r"\1(?<![A-Za-z0-9]{2}\1)", pattern)
    return re.compile(re.sub(r"\\b$", "(?![A-Z0-9])", pattern).removeprefix(r"\b").encode())


FORMATS = [(name, _compile_format(pattern)) for name, pattern in KEY_FORMATS]


def _expanded_blocks(path: Path) -> Iterator[bytes]:
    """Yields the contents of a compressed file, or those of an archive's deflated members."""
    if module := COMPRESSORS.get(next(file_blocks(path), b"")[:2]):
        with importlib.import_module(module).open(path) as file:
            yield from read_blocks(file)
    elif zipfile.is_zipfile(path):  # also .npz and .xlsx
        with zipfile.ZipFile(path) as archive:
            for member in archive.infolist():
                if member.compress_type != zipfile.ZIP_STORED:
                    with archive.open(member) as file:
                        yield from read_blocks(file)


class SecretScanner:
    """`allowed` holds the findings (names, paths or formats) that the user declared not to be secret."""

    def __init__(self, allowed: Collection[str]) -> None:
        self.allowed = allowed
        self.values: dict[bytes, str] = {}
        for name, value in os.environ.items():
            if self.is_secret_environment(name):
                self.add_value(value, name)

    def is_secret_environment(self, name: str) -> bool:
        return name not in self.allowed and bool(ENVIRONMENT_NAME.fullmatch(name))

    def is_secret_variable(self, name: str) -> bool:
        return name not in self.allowed and bool(VARIABLE_NAME.fullmatch(name))

    def is_secret_file(self, name: str) -> bool:
        return name not in self.allowed and bool(FILE_NAME.search(name))

    def add_value(self, value: str, origin: str) -> None:
        if len(value) >= VALUE_BYTES_MIN:
            self.values[os.fsencode(value)[:OVERLAP_BYTES]] = origin

    def learn_file(self, name: str, path: Path) -> bool:
        """Remembers the credentials in a configuration file. Returns whether the file is secret."""
        by_name = self.is_secret_file(name)
        is_settings = path.suffix in (".json", ".yaml", ".yml", ".toml", ".ini", ".cfg", ".conf", ".py")
        if (
            name in self.allowed
            or not (by_name or is_settings)
            or not os.access(path, os.R_OK)
            or not path.is_file()
            or path.stat().st_size > FILE_BYTES_MAX
        ):
            return by_name
        text = os.fsdecode(path.read_bytes())
        pairs = (ASSIGNED_LITERAL if path.suffix == ".py" else ASSIGNED_VALUE).findall(text)
        values = [
            value
            for key, value in pairs
            if self.is_secret_variable(key) or by_name and (key == "key" or self.is_secret_environment(key))
        ]
        for value in values or [text.strip()] * by_name:
            self.add_value(value, name)
        return by_name or bool(values)

    def scan(self, blocks: Iterable[bytes]) -> str | None:
        """Returns the first finding in a stream, also across block boundaries."""
        data = b""
        for block in blocks:
            data = data[-OVERLAP_BYTES:] + block
            for value, origin in self.values.items():
                if value in data:
                    return origin
            for name, pattern in FORMATS:
                if name not in self.allowed and pattern.search(data):
                    return name
        return None

    def scan_file(self, path: Path) -> str | None:
        """Also searches inside a compressed file, as far as it can be read."""
        if finding := self.scan(file_blocks(path)):
            return finding
        try:
            return self.scan(_expanded_blocks(path))
        except Exception:  # noqa: BLE001 - each format has its own errors for a damaged or encrypted file
            return None

    def scan_source(self, source: str) -> str | None:
        for name, _ in ASSIGNED_LITERAL.findall(source) + re.findall(r"%env +(\w+)[= ]([^\s{$]{8,})", source):
            if self.is_secret_variable(name):
                return name
        return self.scan([source.encode(errors="replace")])
