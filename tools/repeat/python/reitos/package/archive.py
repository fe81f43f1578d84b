"""A package (docs/internals/formats.md): a notebook, and a ZIP file whose digest is in its metadata."""

from __future__ import annotations

import hashlib
import itertools
import json
import os
import re
import zipfile
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath
from typing import IO, Any

FORMAT = 1
SUFFIX = ".reitos"
MANIFEST = "manifest.json"
JSON_BYTES_MAX = 128 << 20
NOTEBOOK_BYTES_MAX = 1 << 30
BLOCK_BYTES = 1 << 20
SAMPLE_BYTES = 8192
MEMBER_NAME = re.compile(
    r"files/.+|info/[\w.-]+|cache/(?:(?:objects|records|tasks)/.+|(?:hints|last-run)\.json)"
)
Json = dict[str, Any]


class PackageError(Exception):
    """A failure whose message is meant for the user."""


def read_blocks(file: IO[bytes]) -> Iterator[bytes]:
    return iter(lambda: file.read(BLOCK_BYTES), b"")


def file_blocks(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        yield from read_blocks(file)


def digest_of(blocks: Iterable[bytes]) -> str:
    digest = hashlib.sha256()
    for block in blocks:
        digest.update(block)
    return digest.hexdigest()


def encode_json(value: Any) -> bytes:
    return json.dumps(value, indent=1, sort_keys=True).encode() + b"\n"


def is_inside(path: str) -> bool:
    """Whether a path is relative, normalized and free of control characters."""
    parts = path.split("/")
    return (
        parts[0] != "~" and not {"", ".", ".."} & set(parts) and not re.search(r"[\0-\37\ud800-\udfff]", path)
    )


def code_digest(notebook: Json) -> str:
    """Unaffected by opening and saving the notebook, or by converting its line endings."""
    sources = ["".join(cell["source"]) for cell in notebook["cells"] if cell["cell_type"] == "code"]
    return digest_of([encode_json(sources)])


def read_notebook(path: Path) -> Json:
    if not path.is_file():
        raise PackageError(f"{path} is missing or is not a file")
    if path.stat().st_size > NOTEBOOK_BYTES_MAX:
        raise PackageError(f"{path} is larger than {NOTEBOOK_BYTES_MAX >> 20} MiB")
    try:
        notebook = json.loads(path.read_bytes())
        code_digest(notebook)
        notebook.setdefault("metadata", {}).setdefault("reitos", {}).keys()
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise PackageError(f"{path} is damaged or is not a version 4 notebook: {error}") from None
    return notebook


def check_format(version: Any) -> None:
    if type(version) is not int:
        raise PackageError(f"the package is damaged: its format is {version!r}, not an integer")
    if version > FORMAT:
        raise PackageError(
            f"the package has the newer format {version}, and this version of REITOS reads "
            f"format {FORMAT}; upgrade REITOS"
        )


def _is_compressible(block: bytes) -> bool:
    """Returns whether a sample from the middle shrinks by a tenth.

    Deflating weights or measurements saves a few percent, and takes longer than everything else in a package.
    """
    sample = block[len(block) // 2 :][:SAMPLE_BYTES]
    return len(zlib.compress(sample, 1)) < 0.9 * SAMPLE_BYTES


class Writer:
    """Adds members to an open ZIP file and collects their manifest entries."""

    def __init__(self, archive: zipfile.ZipFile) -> None:
        self.archive = archive
        self.members: Json = {}

    def add(self, name: str, blocks: Iterable[bytes], executable: bool = False) -> None:
        assert MEMBER_NAME.fullmatch(name) and is_inside(name) and name not in self.members, name
        digest, size = hashlib.sha256(), 0
        blocks = iter(blocks)
        first = next(blocks, b"")
        # A ZipInfo is stored as it is, while a name gets the archive's compression.
        entry = name if _is_compressible(first) else zipfile.ZipInfo(name)
        with self.archive.open(entry, "w", force_zip64=True) as member:
            for block in itertools.chain([first], blocks):
                digest.update(block)
                size += member.write(block)
        self.members[name] = {"size": size, "sha256": digest.hexdigest(), "executable": executable}

    def finish(self, manifest: Json) -> Json:
        manifest = {**manifest, "format": FORMAT, "members": self.members}
        self.archive.writestr(MANIFEST, encode_json(manifest))
        return manifest


class Reader:
    """Verifies a whole ZIP file on construction. Malformed data also raises the errors of zipfile and json."""

    def __init__(self, archive: zipfile.ZipFile, max_bytes: int) -> None:
        self.archive = archive
        entries = archive.infolist()
        self.size = sum(entry.file_size for entry in entries)
        check_size(self.size, max_bytes)
        for entry in entries:
            check_path(entry.filename)
            # zipfile does not bound the output of its other decompressors.
            if entry.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                raise ValueError(f"{entry.filename} uses an unsupported compression method")
        self.manifest = self.read_json(MANIFEST)
        check_format(self.manifest["format"])
        self.members: Json = self.manifest["members"]
        if sorted(archive.namelist()) != sorted([MANIFEST, *self.members]):
            raise ValueError("its contents differ from its manifest")
        check_path(self.manifest["notebook"])
        self.working_folder: str = self.manifest.get("working_folder", ".")
        if self.working_folder != ".":
            check_path(self.working_folder)
        if not PurePosixPath(self.manifest["notebook"]).is_relative_to(self.working_folder):
            raise ValueError("its notebook is outside its working folder")
        self.used_packages: set[str] = set()  # those on whose version a checkpoint depends; "*" for all
        for name, member in self.members.items():
            if not MEMBER_NAME.fullmatch(name) or any(
                str(p) in self.members for p in PurePosixPath(name).parents
            ):
                raise ValueError(f"unexpected member {name}")
            if (archive.getinfo(name).file_size, digest_of(self.blocks(name))) != (
                member["size"],
                member["sha256"],
            ):
                raise ValueError(f"wrong checksum for {name}")
            if name.startswith("cache/records/"):
                self._check_record(self.read_json(name))

    def _check_record(self, record: Json) -> None:
        for path in record["files"]:  # reusing the cell would write them
            if path.startswith("../"):
                check_path(os.path.normpath(f"{self.working_folder}/{path}"))
            else:
                check_path(path)
        self.used_packages.update(key[8:] for key in record["inputs"] if key.startswith("package:"))

    def blocks(self, name: str) -> Iterator[bytes]:
        with self.archive.open(name) as member:
            yield from read_blocks(member)

    def read_json(self, name: str) -> Json:
        if self.archive.getinfo(name).file_size > JSON_BYTES_MAX:
            raise ValueError(f"{name} is larger than {JSON_BYTES_MAX >> 20} MiB")
        return json.loads(b"".join(self.blocks(name)))


def check_path(path: str) -> None:
    if not is_inside(path):
        raise PackageError(f"the package has a path outside its folder: {path!r}")


def check_size(size: int, max_bytes: int) -> None:
    if size > max_bytes:
        raise PackageError(
            f"the package is too large: {size / 2**20:.1f} MiB, with a limit of "
            f"{max_bytes >> 20} MiB; raise --max-size"
        )
