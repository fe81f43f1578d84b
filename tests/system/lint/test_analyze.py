"""scripts/lint/analyze.py reports planted faults in new files, and leaves exempt files alone."""

import json
import os
import subprocess
from pathlib import Path

import pytest

REPO = Path(__file__).resolve().parents[3]
NULL_DEREFERENCE = "int f(void)\n{\n    int *p = 0;\n    return *p;\n}\n"
UNTYPED = "def f(x):\n    return x\n"
WRONG_TYPE = 'export const n: number = "text";\n'
ACCEPTED = {
    "src/exempt.c": NULL_DEREFERENCE,
    "src/clean.c": "int clean;\n",
    "python/reitos/exempt.py": "import os\n" + UNTYPED,
    "python/reitos/__init__.py": "",
    "python/reitos/state/__init__.py": "",
    "python/reitos/state/counter.py": "def count() -> int:\n    return 1\n",
    "tests/untyped.py": UNTYPED,
    "tests/untyped.ts": WRONG_TYPE,
    "web/app/clean.ts": "export const n = 1;\n",
}
REJECTED = {
    "src/null.c": (NULL_DEREFERENCE, "NullDereference"),
    "src/macro.h": ("#define TWICE(x) x * 2\n", "bugprone-macro-parentheses"),
    "tests/same.c": ("int f(int a)\n{\n    return a == a;\n}\n", "misc-redundant-expression"),
    "tests/swallow.py": ("try:\n    print()\nexcept Exception:\n    pass\n", "S110"),
    "python/reitos/state/bare.py": (UNTYPED, "no-untyped-def"),
    "python/reitos/caller.py": ("from reitos.state.counter import count\nn: str = count()\n", "assignment"),
    "web/app/wrong.ts": (WRONG_TYPE, "TS2322"),
    "web/loose.ts": ("export const n = 1;\n", "add a tsconfig.json"),
    "tests/any.ts": ("export const n: any = 1;\n", "no-explicit-any"),
}


@pytest.fixture(scope="module")
def report(tmp_path_factory):
    tree = tmp_path_factory.mktemp("tree")
    database = [{"directory": str(tree), "file": "src/clean.c", "command": "cc -c src/clean.c"}]
    files = {
        **ACCEPTED,
        **{name: text for name, (text, _) in REJECTED.items()},
        ".clang-tidy": (REPO / ".clang-tidy").read_text(),
        ".gitignore": "/build/\n",
        "build/compile_commands.json": json.dumps(database),
        "scripts/lint/exempt.txt": "src/exempt.c\npython/reitos/exempt.py\nsrc/moved.c\n",
        "web/app/tsconfig.json": json.dumps({"compilerOptions": {"lib": ["es5"]}}),
    }
    for name, text in files.items():
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).write_text(text)
    subprocess.run(["git", "init", "-q"], cwd=tree, check=True)
    done = subprocess.run([REPO / "scripts/lint/analyze.py"], cwd=tree, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (1, "")
    return done.stdout.replace(".ts\n", ".ts ")  # ESLint puts the file name on a line of its own


@pytest.mark.parametrize("name", REJECTED)
def test_fault_is_reported(report, name):
    assert any(name in line and REJECTED[name][1] in line for line in report.splitlines()), report


def test_clean_and_exempt_files_pass(report):
    assert [name for name in ACCEPTED if name in report] == [], report


def test_stale_exemption_is_reported(report):
    assert "src/moved.c does not exist" in report


def test_a_file_is_checked_again_only_after_its_own_inputs_change(tmp_path):
    """A script in place of clang-tidy lists the files that it is given."""
    def write_database(flag):
        commands = {"src/user.c": "cc", "src/other.c": f"cc {flag}"}
        (tmp_path / "build/compile_commands.json").write_text(json.dumps(
            [{"directory": str(tmp_path), "file": file, "command": cc} for file, cc in commands.items()]))

    def checked():
        (tmp_path / "build/checked").write_text("")
        env = {**os.environ, "XDG_CACHE_HOME": str(tmp_path / "build"),
               "PATH": f"{tmp_path}/build:{os.environ['PATH']}"}
        subprocess.run([REPO / "scripts/lint/analyze.py", "src/user.c", "src/other.c"], cwd=tmp_path, env=env,
                       check=True)
        return sorted((tmp_path / "build/checked").read_text().split())

    files = {"src/user.c": '#include "part/outer.h"\n', "src/part/outer.h": '#include "../inner.h"\n',
             "src/inner.h": "", "src/other.c": "", ".gitignore": "/build/\n", "scripts/lint/exempt.txt": "",
             "build/clang-tidy-14": '#!/bin/sh\nfor file; do :; done\necho "$file" >>build/checked\n'}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "build/clang-tidy-14").chmod(0o755)
    subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
    write_database("-DA")
    assert checked() == ["src/other.c", "src/user.c"]
    assert checked() == []
    (tmp_path / "src/inner.h").write_text("int added;\n")
    assert checked() == ["src/user.c"]
    write_database("-DB")
    assert checked() == ["src/other.c"]
