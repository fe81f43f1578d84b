"""Adds shared libraries and their licences to an unpacked wheel:  bundle.py TREE TOOLCHAIN TAG

`auditwheel repair` would miss libcurl, which is loaded with dlopen(), and would leave libstdc++ and zlib to
the system.
"""

import ctypes
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

GLIBC = re.compile(r"ld-linux.*|lib(c|m|dl|rt|pthread|resolv|util)\.so\.\d")
LOADED_AT_RUN_TIME = ["libcurl.so.4"]
# auditwheel takes a library with one of these names for the system's.
RENAMED = {name: name.replace(".so", "-reitos.so") for name in ("libstdc++.so.6", "libgcc_s.so.1", "libz.so.1")}
# OpenSSL and Kerberos read configuration and plugins below their prefix. Only root can create this folder.
NEUTRAL_PREFIX = b"/nonexistent"
LICENSES = {
    "Apache-2.0", "blessing", "BSD-2-Clause", "BSD-3-Clause", "curl", "ISC", "MIT", "Zlib",
    "GPL-3.0-only WITH GCC-exception-3.1", "LGPL-2.1-or-later", "LGPL-3.0-or-later",  # as shared libraries
}  # fmt: skip


def patchelf(*arguments: str | Path) -> str:
    return subprocess.check_output(["patchelf", *arguments], text=True, timeout=120)


def is_elf(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(4) == b"\x7fELF"


def needed_by(path: Path) -> list[str]:
    return [name for name in patchelf("--print-needed", path).split() if not GLIBC.fullmatch(name)]


def find_libraries(programs: list[Path], toolchain: Path) -> set[str]:
    found: set[str] = set()
    pending = LOADED_AT_RUN_TIME + [name for program in programs for name in needed_by(program)]
    while pending:
        if (name := pending.pop()) not in found:
            found.add(name)
            pending += needed_by(toolchain / "lib" / name)
    return found


def remove_prefix(path: Path, toolchain: Path) -> None:
    """Rewrite C strings in place, as conda does when it installs a library."""
    prefix = os.fsencode(toolchain)

    def shorten(string: re.Match[bytes]) -> bytes:
        return string[0].replace(prefix, NEUTRAL_PREFIX).ljust(len(string[0]), b"\0")

    assert len(prefix) >= len(NEUTRAL_PREFIX)
    path.write_bytes(re.sub(re.escape(prefix) + rb"[^\0]*", shorten, path.read_bytes()))


def relink(path: Path, libraries: Path, toolchain: Path) -> None:
    subprocess.run([os.environ["STRIP"], "--strip-unneeded", path], check=True, timeout=120)
    patchelf("--remove-rpath", path)
    remove_prefix(path, toolchain)
    needed = needed_by(path)
    for name in RENAMED.keys() & needed:
        patchelf("--replace-needed", name, RENAMED[name], path)
    if path.name in RENAMED.values():
        patchelf("--set-soname", path.name, path)
    if needed:
        # Libraries that are loaded into users' processes must not bring in a second OpenSSL or libuv.
        assert path.parent == libraries or ".so" not in path.name, f"{path} needs {needed}"
        # RPATH, unlike RUNPATH, precedes the LD_LIBRARY_PATH that environment modules set.
        patchelf("--force-rpath", "--set-rpath", f"$ORIGIN/{os.path.relpath(libraries, path.parent)}", path)


def find_license_files(package: dict[str, Any], toolchain: Path) -> list[Path]:
    if package["license"] not in LICENSES:
        sys.exit(f"dist: review the licence of {package['name']}: {package['license']}")
    folder = Path(package["extracted_package_dir"], "info/licenses")
    files = [path for path in folder.rglob("*") if path.is_file()]
    files += [toolchain / name for name in package["files"] if name.startswith("share/licenses/")]
    if "GPL-3.0" in package["license"]:  # the LGPL and the runtime exception only add to this text
        (record,) = toolchain.glob("conda-meta/readline-*.json")  # a package that has the plain GPL 3
        files.append(Path(json.loads(record.read_text())["extracted_package_dir"], "info/licenses/COPYING"))
    if not files and package["license"] != "blessing":  # SQLite is in the public domain
        sys.exit(f"dist: the package cache lacks the licence of {package['name']}; delete {toolchain}")
    return files


def copy_licenses(files: set[str], toolchain: Path, folder: Path) -> None:
    """`files` are relative to the toolchain."""
    index = ["BLAKE3: Apache-2.0 (see LICENSE), compiled into the programs"]
    unclaimed = set(files)
    for record in sorted(toolchain.glob("conda-meta/*.json")):
        package = json.loads(record.read_text())
        if files.isdisjoint(package["files"]):
            continue
        unclaimed -= set(package["files"])
        index.append(f"{package['name']} {package['version']} ({package['build']}): {package['license']}")
        (folder / package["name"]).mkdir()
        for path in find_license_files(package, toolchain):
            shutil.copyfile(path, folder / package["name"] / path.name)
    assert not unclaimed, unclaimed
    heading = (
        "Third-party code in this wheel. The shared libraries in _reitos/lib are conda-forge's builds, with\n"
        "only names and paths changed, and you may replace them. Each package's conda-forge recipe gives the\n"
        "location of its source code.\n"
    )
    (folder / "THIRD-PARTY.txt").write_text("\n".join([heading, *index, ""]))


def require_curve(toolchain: Path) -> None:
    """Exits unless libzmq can encrypt, which the wheel's kernelspec declares."""
    if not ctypes.CDLL(str(toolchain / "lib/libzmq.so.5")).zmq_has(b"curve"):
        sys.exit("dist: this libzmq lacks CURVE; choose a build with libsodium in conda-packages.txt")


def main(tree: Path, toolchain: Path, tag: str) -> None:
    require_curve(toolchain)
    libraries, (info,) = tree / "_reitos/lib", tree.glob("*.dist-info")
    programs = [path for path in tree.rglob("*") if path.is_file() and is_elf(path)]
    names = find_libraries(programs, toolchain)
    copies = [shutil.copyfile(toolchain / "lib" / name, libraries / RENAMED.get(name, name)) for name in names]
    for path in programs + copies:
        relink(path, libraries, toolchain)
    originals = {os.path.relpath((toolchain / "lib" / name).resolve(), toolchain.resolve()) for name in names}
    copy_licenses(originals | {"include/xxhash.h"}, toolchain, info / "licenses")
    (info / "WHEEL").write_text(re.sub(r"(?m)^Tag: .*", f"Tag: {tag}", (info / "WHEEL").read_text()))


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3])
