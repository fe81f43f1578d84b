"""Selects what belongs in a package from the last run of `reitos repeat`, and writes it."""

from __future__ import annotations

import json
import os
import re
import sys
import tempfile
import zipfile
from pathlib import Path

from reitos.package import archive
from reitos.package.archive import Json, PackageError, digest_of, encode_json, file_blocks
from reitos.package.layout import Layout
from reitos.package.secret_scan import COMPRESSORS, SecretScanner
from reitos.audit.cache import FORMAT, Cache, DamagedObject, list_results, read_hash_seed
from reitos.audit.host import DIRECTORY, UNLISTED
from reitos.repeat.planner import compute_code_keys
from reitos.tasks.store import read_entry

# Read when a worker or another program starts. The recipient has their own.
SYSTEM_FILE = re.compile(r"^/(usr|etc|s?bin|lib|lib64)/|/(bin/python[\d.]*|pyvenv\.cfg)$")


def is_system_file(name: str) -> bool:
    return bool(SYSTEM_FILE.search(name))


class Packer:
    """Use an instance for one package. Methods raise PackageError or OSError."""

    def __init__(self, path: Path, cache_folder: Path, scanner: SecretScanner) -> None:
        self.path, self.scanner = path, scanner
        self.notebook = archive.read_notebook(path)
        self.cache = Cache(str(cache_folder))
        if cache_folder.is_dir():
            self.cache.lock()
        self.run = self.cache.read_json("last-run.json")
        if self.run.get("format") != FORMAT:
            raise PackageError(f"{path} has no recorded run; run reitos repeat on it first")
        self.folder = Path(self.run["folder"])
        inside = path.resolve().is_relative_to(self.folder)
        self.name = str(path.resolve().relative_to(self.folder)) if inside else path.name
        # A cache from an earlier release was filled with the seed of its data folder.
        self.hash_seed = read_hash_seed(cache_folder) or read_hash_seed(cache_folder.parents[1])
        self.omitted: dict[str, str] = {}  # what is left out, and why
        self.records = self.read_records()
        self.layout = Layout(self.folder)
        self.inputs = self.find_inputs()
        files = [name for name, token in self.inputs.items() if token != DIRECTORY and not is_system_file(name)]
        self.folders = [name for name in filter(self.can_move, self.inputs) if self.inputs[name] == DIRECTORY]
        outputs = [name for record in self.records.values() for name in record["files"]]
        self.layout.choose_root([*files, *self.folders, *filter(self.can_move, outputs)])
        self.secrets: dict[str, str] = {}  # input keys that hold or derive from a secret, with the finding

    def can_move(self, name: str) -> bool:
        """Whether the name means the corresponding path in the recipient's copy."""
        is_above = self.folder.is_relative_to(self.layout.path(name))
        return self.layout.in_project(name) and not name.startswith(("/", "~/")) and not is_above

    def read_records(self) -> dict[int, Json]:
        records = {}
        for number, cell in enumerate(self.run["cells"], 1):
            if not cell["record"]:
                self.omitted[f"cell {number}"] = "it failed, so its input files are not known"
            elif record := self.cache.read_record(cell["record"]):
                records[number] = record
            else:
                raise PackageError(
                    f"the record of cell {number} is missing or damaged; run reitos repeat again"
                )
        return records

    def check_run_is_current(self) -> None:
        if not self.run["python"].startswith("{}.{}.".format(*sys.version_info)):
            return  # code keys depend on the interpreter
        cells = []
        for cell in self.notebook["cells"]:
            source, metadata = "".join(cell.get("source", "")), cell.get("metadata", {})
            tags = metadata.get("tags", ())
            if cell["cell_type"] == "code" and source.strip() and "skip-execution" not in tags:
                cells.append(
                    {
                        "source": source,
                        "need": metadata.get("reitos", {}).get("need", ""),
                        "volatile": "volatile" in tags,
                        "not_volatile": "not-volatile" in tags,
                    }
                )
        codes = compute_code_keys(cells, self.run.get("seeding"))
        recorded = {cell["code"] for cell in self.run["cells"]}
        for number, code in enumerate(codes, 1):
            if code not in recorded:
                raise PackageError(f"cell {number} has not run in its current form; run reitos repeat again")
        if recorded.difference(codes):
            raise PackageError(
                "the last run had parameters or cells that are not in the notebook; "
                "run reitos repeat again, without parameters"
            )

    def find_inputs(self) -> dict[str, str]:
        """Returns the tokens of the paths that the notebook used before writing them, "" if only listed."""
        inputs: dict[str, str] = {}
        written = {self.name, "."}
        outputs = {name for record in self.records.values() for name in record["files"]}
        for record in self.records.values():
            for key, token in record["inputs"].items():
                kind, _, name = key.partition(":")
                if kind in ("file", "stat") and name not in written and token.startswith(("file:", DIRECTORY)):
                    if kind == "file" or name not in record["files"]:
                        inputs[name] = max(token, inputs.get(name, ""), key=len)
                elif kind == "list" and token and name not in written and self.can_move(name):
                    # The listing is an input, so it needs the entries that were not opened too.
                    inputs[name] = DIRECTORY
                    for child in (self.folder / name).glob("*"):
                        if (
                            not UNLISTED.fullmatch(child.name)
                            and f"{name}/{child.name}" not in outputs | written
                        ):
                            inputs.setdefault(f"{name}/{child.name}", DIRECTORY if child.is_dir() else "")
            written.update(record["files"])
        return inputs

    def learn_secrets(self) -> None:
        for name, token in self.inputs.items():
            if token != DIRECTORY and self.scanner.learn_file(name, self.folder / os.path.expanduser(name)):
                self.secrets[f"file:{name}"] = name
        for number, cell in enumerate(self.notebook["cells"], 1):
            if finding := self.scanner.scan_source("".join(cell.get("source", ""))):
                raise PackageError(
                    f"the source of cell {number} contains a secret ({finding}); read it from "
                    f"the environment instead, or pass --allow {finding}"
                )

    def add_inputs(self, writer: archive.Writer, budget: int) -> None:
        sizes = {}
        for name, token in self.inputs.items():
            if token == DIRECTORY or is_system_file(name):
                continue
            if not self.layout.in_project(name):
                self.omitted[name] = "outside the project"
            elif self.layout.path(name).is_file():
                sizes[name] = self.layout.path(name).stat().st_size
            elif token:
                raise PackageError(f"the input file {name} is missing; restore it, or run reitos repeat again")
        for name, size in sorted(sizes.items(), key=lambda item: (not self.inputs[item[0]], item[1])):
            path, member = self.layout.path(name), f"files/{self.layout.member(name)}"
            if member in writer.members:  # under its relative and its absolute name
                continue
            if size > budget:
                self.omitted[name] = f"its {size} bytes exceed what is left of --max-inputs"
            elif finding := self.secrets.get(f"file:{name}") or self.scanner.scan_file(path):
                self.omitted[name], self.secrets[f"file:{name}"] = f"contains a secret ({finding})", finding
            else:
                budget -= size
                writer.add(member, file_blocks(path), os.access(path, os.X_OK))
                token = f"file:{size}:{writer.members[member]['sha256']}"
                if not token.startswith(self.inputs[name]) and not any(
                    record["files"].get(name, {}).get("token") == token for record in self.records.values()
                ):
                    raise PackageError(f"the input file {name} changed after the run; run reitos repeat again")

    def find_secret_input(self, inputs: Json) -> str | None:
        for key, token in inputs.items():
            kind, _, name = key.partition(":")
            if token and (
                kind == "env"
                and self.scanner.is_secret_environment(name)
                or kind == "file"
                and token != DIRECTORY
                and self.scanner.is_secret_file(name)
            ):
                return name
            if key in self.secrets:
                return self.secrets[key]
        return None

    def find_secret(self, record: Json) -> str | None:
        loop_end = record.get("loop_end", record)
        names = [
            *filter(self.scanner.is_secret_variable, record["variables"] | loop_end["variables"]),
            *filter(self.scanner.is_secret_environment, record["environment"]),
            *filter(self.scanner.is_secret_file, record["files"] | loop_end["files"]),
        ]
        return (
            self.find_secret_input(record["inputs"])
            or next(iter(names), None)
            or self.scanner.scan([encode_json(record)])
            or next(filter(None, map(self.scan_result, list_results(record))), None)
        )

    def scan_result(self, pieces: list[str]) -> str | None:
        """Returns a secret in one stored result. A compressed one is put together on disk, to be expanded."""
        blocks = map(self.cache.get, pieces)
        if self.cache.join(pieces[:1])[:2] not in (*COMPRESSORS, b"PK"):
            return self.scanner.scan(blocks)
        with tempfile.NamedTemporaryFile(dir=self.cache.folder / "local", suffix=".tmp") as file:
            file.writelines(blocks)
            file.flush()
            return self.scanner.scan_file(Path(file.name))

    def add_checkpoints(self, writer: archive.Writer) -> None:
        for number, record in self.records.items():
            products = [
                *(f"var:{name}" for name in record["variables"]),
                *(f"file:{n}" for n in record["files"]),
            ]
            if finding := self.find_secret(record):
                self.secrets.update(dict.fromkeys([f"cell:{number}", *products], finding))
                self.omitted[f"cell {number}"] = f"depends on a secret ({finding})"
                continue
            for key in products:
                self.secrets.pop(key, None)
            self.add_tasks(writer, record["code"])
            if record["volatile"]:
                self.omitted[f"cell {number}"] = f"volatile: {record['volatile']}"
                if record.get("unseeded"):
                    self.add_unseeded(writer, record)
            elif outside := [name for name in record["files"] if not self.can_move(name)]:
                self.omitted[f"cell {number}"] = f"writes {outside[0]}, outside the project or by its full path"
            else:
                path = self.cache.folder / f"records/{record['name']}.json"
                self.add_record(writer, record, path.read_bytes())

    def add_unseeded(self, writer: archive.Writer, record: Json) -> None:
        """Later checkpoints depend on a volatile cell's random numbers. Its results are left out."""
        objects = [name for pieces in record["unseeded"].values() for name in pieces]
        stub = {**record, "files": {}, "objects": objects}
        del stub["name"]
        self.add_record(writer, stub, encode_json(stub))

    def add_record(self, writer: archive.Writer, record: Json, data: bytes) -> None:
        writer.add(f"cache/records/{record['code']}/{digest_of([data])}.json", [data])
        for name in record["objects"]:
            if f"cache/objects/{name}" not in writer.members:
                writer.add(f"cache/objects/{name}", [self.cache.get(name)])

    def add_tasks(self, writer: archive.Writer, code: str) -> None:
        for path in sorted(self.cache.folder.glob(f"tasks/{code}/*-*")):
            entry = read_entry(path)
            if entry and not self.find_secret_input(entry[0]) and not self.scanner.scan(file_blocks(path)):
                writer.add(f"cache/tasks/{code}/{path.name}", file_blocks(path))

    def add_information(self, writer: archive.Writer) -> None:
        lock = [
            f"# Python {self.run['python']}",
            *(f"{name}=={version}" for name, version in self.packages().items()),
        ]
        log = [
            {
                "cell": number,
                "seconds": record["seconds"],
                "finished": record["finished"],
                "omitted": self.omitted.get(f"cell {number}"),
                "read": sorted(
                    key
                    for key, token in record["inputs"].items()
                    if token and key.startswith(("var:", "file:", "list:", "env:"))
                ),
                "wrote": sorted([*record["variables"], *record["files"]]),
                "outputs": []
                if f"cell:{number}" in self.secrets
                else json.loads(self.cache.join(record["outputs"]))["outputs"],
            }
            for number, record in self.records.items()
        ]
        writer.add("info/requirements.txt", ["\n".join([*lock, ""]).encode()])
        writer.add("info/log.json", [encode_json(log)])
        writer.add("cache/hints.json", [encode_json(self.cache.read_json("hints.json"))])
        writer.add("cache/last-run.json", [encode_json({"language_info": self.run["language_info"]})])

    def packages(self) -> dict[str, str]:
        return {
            name: version
            for name, version in sorted(self.run["packages"].items())
            if version and name != "reitos"
        }

    def clear_outputs(self) -> None:
        """Saved outputs come from some other run, which was not audited for secrets."""
        self.notebook["metadata"].pop("widgets", None)
        for cell in self.notebook["cells"]:
            if cell["cell_type"] == "code":
                cell.update(outputs=[], execution_count=None)
        if finding := self.scanner.scan([encode_json(self.notebook)]):
            raise PackageError(f"the notebook's metadata contains a secret ({finding}); remove it")

    def write_archive(self, path: Path, max_input_bytes: int) -> Json:
        with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as file:
            writer = archive.Writer(file)
            self.add_inputs(writer, max_input_bytes)
            self.add_checkpoints(writer)
            self.add_information(writer)
            return writer.finish(
                {
                    "notebook": self.layout.member(self.name),
                    "working_folder": self.layout.member("."),
                    "seeding": self.run.get("seeding"),
                    "code": archive.code_digest(self.notebook),
                    "omitted": self.omitted,
                    "python": self.run["python"],
                    "packages": self.packages(),
                    "hash_seed": self.hash_seed,
                    "cells": len(self.run["cells"]),
                    "checkpoints": sum(f"cell {number}" not in self.omitted for number in self.records),
                    "folders": list(map(self.layout.member, self.folders)),
                }
            )

    def write(self, output: Path, max_input_bytes: int) -> Json:
        """Writes the notebook `output` and its side file. Returns the manifest."""
        if output.exists() and "package" not in archive.read_notebook(output)["metadata"]["reitos"]:
            raise PackageError(f"{output} exists and is not a package; name another file with -o")
        if not output.parent.is_dir():
            raise PackageError(f"the folder {output.parent} does not exist")
        self.learn_secrets()
        self.check_run_is_current()
        self.clear_outputs()
        side = output.with_suffix(archive.SUFFIX)
        with tempfile.TemporaryDirectory(prefix=".reitos-pack-", dir=output.parent) as folder:
            staged_side, staged_notebook = Path(folder, side.name), Path(folder, output.name)
            try:
                manifest = self.write_archive(staged_side, max_input_bytes)
            except DamagedObject as error:
                raise PackageError(f"cannot pack {self.path}: {error}; run reitos repeat again") from None
            self.notebook["metadata"]["reitos"]["package"] = {
                "format": archive.FORMAT,
                "file": side.name,
                "size": staged_side.stat().st_size,
                "sha256": digest_of(file_blocks(staged_side)),
            }
            staged_notebook.write_bytes(encode_json(self.notebook))
            staged_side.replace(side)
            staged_notebook.replace(output)
        return manifest
