#!/usr/bin/env python3
"""Run linters and type checkers on the files that exempt.txt does not list.

Linters (clang-tidy, ruff, ESLint) cover source and tests; type checkers (mypy, tsc) cover source.
Run from the repository root, after `make build` and `scripts/check.sh setup`.
"""

import argparse
import functools
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

LINT = Path(__file__).resolve().parent
PYTHON_TOOLS = LINT.parents[1] / "build/venv-test/bin"
NODE_TOOLS = LINT / "typescript/node_modules/.bin"
EXEMPT_LIST = Path("scripts/lint/exempt.txt")
INCLUDE_ROOTS = [*(file.parent for file in Path("src").glob("*/meson.build")),
                 *map(Path, ("src", "tools", "programs", "tests/lib"))]
MYPY_TREE = Path("build/lint/python")
PASSED = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "reitos/clang-tidy")
INCLUDE = re.compile(rb'^\s*#\s*include\s*["<]([^">]+)[">]', re.MULTILINE)


def run_tool(*command: str | Path) -> str:
    """Return the output of a command that fails, or "" if it succeeds. All checks below do likewise."""
    try:
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    except FileNotFoundError:
        return f"{command[0]} is not installed; run scripts/check.sh setup\n"
    return "" if done.returncode == 0 else done.stdout or f"{command[0]}: exit status {done.returncode}\n"


def list_files(*paths: str) -> list[Path]:
    listing = subprocess.check_output(["git", "ls-files", "-zco", "--exclude-standard", *paths], text=True)
    return [path for path in map(Path, listing.split("\0")) if path.is_file()]


def is_test(path: Path) -> bool:
    return "tests" in path.parts or ".test" in path.suffixes


@functools.cache
def files_by_name() -> dict[str, list[Path]]:
    files: dict[str, list[Path]] = {}
    for path in list_files():
        files.setdefault(path.name, []).append(path)
    return files


@functools.cache
def direct_includes(path: Path) -> list[Path]:
    """Return every file of the repository that an #include can mean, whatever the flags and conditions."""
    found = []
    for spelling in INCLUDE.findall(path.read_bytes()):
        parts = tuple(part for part in Path(spelling.decode()).parts if part != "..")
        found += [file for file in files_by_name().get(parts[-1], []) if file.parts[-len(parts):] == parts]
    return found


def with_includes(path: Path) -> list[Path]:
    found, pending = {path}, [path]
    while pending:
        added = set(direct_includes(pending.pop())) - found
        found |= added
        pending += added
    return sorted(found)


@functools.cache
def compile_flags() -> dict[Path, set[str]]:
    """Return the flags that can change the meaning of each file that build/ compiles."""
    flags: dict[Path, set[str]] = {}
    for entry in json.loads(Path("build/compile_commands.json").read_text()):
        source = Path(os.path.relpath(Path(entry["directory"], entry["file"])))
        words = {word.strip("'") for word in entry["command"].split()}
        # A folder that ends in .p holds the objects of one target.
        flags.setdefault(source, set()).update(
            word for word in words if word.startswith(("-D", "-U", "-I", "-std")) and not word.endswith(".p"))
    return flags


@functools.cache
def hash_common_c_inputs() -> bytes:
    """Hash the configuration, and the inputs of the header that the doubles generate."""
    patterns = ("*.clang-tidy", "tests/envs/ml-requirements.txt", "tests/lib/doubles/generate.py")
    files = [Path(__file__), *list_files(*patterns)]
    return hashlib.sha256(b"\0".join(path.read_bytes() for path in files)).digest()


def hash_c_inputs(path: Path) -> str:
    """Hash everything in the repository that can change clang-tidy's verdict on a file."""
    flags = compile_flags().get(path)
    if flags is None:  # a file that build/ does not compile may borrow the flags of any other
        flags = set().union(*compile_flags().values())
    digest = hashlib.sha256(hash_common_c_inputs() + bytes(path) + " ".join(sorted(flags)).encode())
    for file in with_includes(path):
        digest.update(b"\0" + bytes(file) + b"\0" + file.read_bytes())
    return digest.hexdigest()


def check_c(path: Path) -> str:
    """Skip a file that has passed with the same inputs."""
    marker = PASSED / hash_c_inputs(path)
    if marker.exists():
        return ""
    if not (output := run_clang_tidy(path)):
        PASSED.mkdir(parents=True, exist_ok=True)
        marker.touch()
    return output


def run_clang_tidy(path: Path) -> str:
    # Compiler warnings are the build's job. For a file that build/ does not compile (a header or a
    # fuzz target), clang-tidy borrows the flags of a neighbour.
    flags = ["-w", *(f"-I{root.resolve()}" for root in INCLUDE_ROOTS)]
    if path.is_relative_to("tests/lib/doubles"):  # compiled by its own build.sh
        flags.append(f"-I{Path('build/doubles').resolve()}")
        for site in Path("build/venv-ml").resolve().glob("lib/python3*/site-packages"):
            flags += [f"-isystem{site}/nvidia/cu13/include", f"-idirafter{site}/triton/backends/nvidia/include"]
            flags.append(f"-isystem{site}/nvidia/cudnn/include")
    if path.is_relative_to("tools/les"):  # a separate Meson project
        flags.append(f"-iquote{Path('tools/les/src').resolve()}")
        flags += subprocess.check_output(["pkg-config", "--cflags", "ompi-c"], text=True).split()
    options = []
    if is_test(path):
        # The analyzer does not know that a failed cmocka assertion ends the test.
        options.append("--checks=-clang-analyzer-*")
    else:
        flags += ["-Xclang", "-analyzer-config", "-Xclang", "max-nodes=20000"]  # bounds the run time
    options += [f"--extra-arg={flag}" for flag in flags]
    return run_tool("clang-tidy-14", "--quiet", "-p", "build", *options, path)


def lint_python(files: list[Path]) -> str:
    return run_tool(PYTHON_TOOLS / "ruff", "check", "--quiet", "--no-cache", "--output-format=concise",
                    "--config", LINT / "ruff-strict.toml", *files)


def stage_package() -> dict[Path, Path]:
    """Merge the package beside a stub of the C extension, and map each source to its copy."""
    shutil.rmtree(MYPY_TREE, ignore_errors=True)
    (MYPY_TREE / "reitos").mkdir(parents=True)
    copies = {}
    for source in list_files("python/*.py", "python/*.pyi", "tools/*/python/reitos/*.py"):
        copy = MYPY_TREE / Path(*source.parts[source.parts.index("python") + 1:])
        copy.parent.mkdir(parents=True, exist_ok=True)
        copies[source] = Path(shutil.copy2(source, copy))
    extension_stub = "from typing import Any\ndef __getattr__(name: str) -> Any: ...\n"
    (MYPY_TREE / "reitos/_state.pyi").write_text(extension_stub)
    return copies


def check_python_types(files: list[Path]) -> str:
    copies = stage_package()
    output = run_tool(PYTHON_TOOLS / "mypy", "--config-file", LINT / "mypy.ini",
                      "--cache-dir=build/lint/mypy", *(copies.get(path, path) for path in files))
    for source, copy in copies.items():
        output = output.replace(str(copy), str(source))
    return output


def check_typescript_project(folder: Path) -> str:
    if (folder / "package-lock.json").exists() and (failure := run_tool(LINT.parent / "npm.sh", folder)):
        return failure
    return run_tool(NODE_TOOLS / "tsc", "--noEmit", "--strict", "--project", folder)


def check_typescript(files: list[Path]) -> str:
    output = run_tool(NODE_TOOLS / "eslint", "--max-warnings=0",
                      "--config", LINT / "typescript/eslint.config.mjs", *files)
    projects = set()
    for path in files:
        if is_test(path):
            continue
        if project := next((folder for folder in path.parents if (folder / "tsconfig.json").exists()), None):
            projects.add(project)
        else:
            output += f"{path}: cannot check types; add a tsconfig.json to its folder or a parent\n"
    return output + "".join(map(check_typescript_project, sorted(projects)))


def check_files(files: list[Path]) -> str:
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        jobs = []
        if python := [path for path in files if path.suffix == ".py"]:
            jobs.append(pool.submit(lint_python, python))
        if source := [path for path in python if not is_test(path)]:
            jobs.append(pool.submit(check_python_types, source))
        if typescript := [path for path in files if path.suffix in (".ts", ".tsx", ".mts", ".cts")]:
            jobs.append(pool.submit(check_typescript, typescript))
        jobs += [pool.submit(check_c, path) for path in files if path.suffix in (".c", ".h")]
        return "".join(job.result() for job in jobs)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("paths", nargs="*", help="files or folders to check (default: all)")
    paths = parser.parse_args().paths
    for path in paths:
        if not os.path.exists(path):
            parser.error(f"{path} does not exist")
    exempt = {Path(line) for line in EXEMPT_LIST.read_text().splitlines() if not line.startswith("#")}
    output = check_files([path for path in list_files(*paths) if path not in exempt])
    if not paths:
        output += "".join(f"{EXEMPT_LIST}: {path} does not exist; update or remove its line\n"
                          for path in sorted(exempt) if not path.exists())
    print(output, end="")
    return 1 if output else 0


if __name__ == "__main__":
    sys.exit(main())
