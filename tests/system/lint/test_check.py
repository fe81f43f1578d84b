"""scripts/check.sh and its pytest plugins resume, order and time the tests; changed.py selects them."""

import importlib.util
import itertools
import os
import re
import shutil
import subprocess
import sys

import plain_cache
import pytest
from cpu_clock import CpuClock
from daemon import REPO
from waiting import DEADLINE

# Stands in for the stages. One fails while a file of its name exists.
STAGE = """echo "$1" >>build/ran
printf '2\\t3\\ttests/test_%s.py::test_a\\n' "$1" "$1" >>"$CHECK_DURATIONS"
[ ! -e "build/$1" ]
"""
LOGGED_TEST = """
import os
def test_it():
    with open("ran", "a") as file:
        print(__name__, file=file)
    assert not os.path.exists(__name__ + ".fails")
"""
SHARING_TESTS = """
import pytest
def log(word):
    with open("ran", "a") as file:
        print(word, file=file)
@pytest.fixture(scope="module")
def server():
    log("start")
@pytest.mark.parametrize("number", range(10))
def test_shared(server, number):
    log(f"{__name__}-{number}")
def test_alone(tmp_path):
    log("alone")
"""
DETACHED_WORK = """
import subprocess, sys
def test_it():
    code = "import time\\nwhile time.process_time() < 0.5: pass"
    subprocess.run(["setsid", "--fork", sys.executable, "-c", code], stdout=subprocess.PIPE, check=True)
"""


def run(folder, *command):
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=DEADLINE)


def run_pytest(folder, *options):
    """Returns the exit status, and the modules whose tests ran."""
    (folder / "ran").write_text("")
    done = run(folder, sys.executable, "-m", "pytest", "-c", REPO / "pytest.ini", "--rootdir=.", *options, ".")
    print(done.stdout, done.stderr)
    return done.returncode, (folder / "ran").read_text().split()


def commit(folder):
    run(folder, "git", "add", ".")
    run(folder, "git", "-c", "user.name=test", "-c", "user.email=test@localhost", "commit", "--allow-empty",
        "-m", "Test").check_returncode()
    return run(folder, "git", "rev-parse", "--short=8", "HEAD").stdout.strip()


@pytest.fixture
def checkout(tmp_path):
    shutil.copytree(REPO / "scripts/check", tmp_path / "scripts/check")
    shutil.copy(REPO / "scripts/check.sh", tmp_path / "scripts")
    (tmp_path / "scripts/check/stage.sh").write_text(STAGE)
    (tmp_path / ".gitignore").write_text("/build/\n")
    (tmp_path / "build").mkdir()
    run(tmp_path, "git", "init")
    return tmp_path


def test_stages_resume_and_name_their_commits(checkout):
    def check(*options):
        (checkout / "build/ran").write_text("")
        done = run(checkout, "scripts/check.sh", *options, "setup", "lint", "docs")
        return done, (checkout / "build/ran").read_text().split()

    first = commit(checkout)
    (checkout / "build/docs").touch()
    failed, ran = check("--resume")
    assert (failed.returncode, ran) == (1, ["setup", "lint", "docs"])
    assert re.search(r"^ +4 +6  tests/test_lint.py$", failed.stdout, re.M)
    assert re.search(r"^ +\d+ +\d+  docs: FAILED$", failed.stdout, re.M)
    assert check("--restart")[1] == check()[1] == ["setup", "lint", "docs"]

    second = commit(checkout)
    (checkout / "build/docs").unlink()
    passed, ran = check("--resume")
    assert (passed.returncode, ran) == (0, ["setup", "docs"])
    assert re.search(rf"^lint +{first} +all\ndocs +{second} +all$", passed.stdout, re.M)
    assert check("--resume")[1] == ["setup", "lint", "docs"]


@pytest.mark.parametrize("workers", ["0", "1"], ids=["alone", "xdist"])
def test_files_resume_and_the_longest_starts_first(tmp_path, workers):
    for name in "test_a", "test_b", "test_c":
        (tmp_path / f"{name}.py").write_text(LOGGED_TEST)
    (tmp_path / "history").write_text("1\ttest_a.py\n9\ttest_b.py\n")
    (tmp_path / "test_b.fails").touch()
    options = ["-n", workers, "--ledger=ledger", "--ledger-stage=s", "--longest-first=history"]
    if workers != "0":
        options += ["--dist", "loadscope", "--no-loadscope-reorder"]
    assert run_pytest(tmp_path, *options, "--ledger-commit=1") == (1, ["test_c", "test_b", "test_a"])
    assert "test_c.py" in (tmp_path / "history").read_text()
    (tmp_path / "test_b.fails").unlink()
    assert run_pytest(tmp_path, *options, "--ledger-commit=2") == (0, ["test_b"])
    assert (tmp_path / "ledger").read_text() == "s\ttest_c.py\t1\ns\ttest_a.py\t1\ns\ttest_b.py\t2\n"
    assert run_pytest(tmp_path, *options) == (0, [])


def test_a_seed_shuffles_the_tests_that_share_a_fixture(tmp_path):
    for name in "test_a", "test_b":
        (tmp_path / f"{name}.py").write_text(SHARING_TESTS)

    def order(*options):
        status, ran = run_pytest(tmp_path, "-m", "sharing", *options)
        assert status == 0
        return ran

    first, second = order("--shuffle=1"), order("--shuffle=2")
    assert first != second and sorted(first) == sorted(second)
    assert len(first) == 22 and first[0] == first[11] == "start"
    assert order("--shuffle=1", "-n", "1") == first


def test_plain_results_are_reused_until_an_input_changes_or_a_test_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(plain_cache, "FOLDER", tmp_path / "cache")
    packages = tmp_path / "lib/python3/site-packages"
    (packages / "a-1.dist-info").mkdir(parents=True)
    (tmp_path / "pyvenv.cfg").touch()
    runs = itertools.count()

    def result(source, passes=True):
        with plain_cache.plain_result(lambda: next(runs), source, [tmp_path]) as number:
            assert passes
            return number

    assert [result("x"), result("y"), result("x")] == [0, 1, 0]
    with pytest.raises(AssertionError):
        result("x", passes=False)
    assert [result("x"), result("y")] == [2, 1]
    (packages / "a-1.dist-info").rename(packages / "a-2.dist-info")
    assert result("y") == 3


def test_skipped_tests_neither_satisfy_a_strict_stage_nor_count_as_passed(tmp_path):
    (tmp_path / "test_a.py").write_text("import pytest\ndef test_it(): pytest.skip('no root')\n")
    assert run_pytest(tmp_path, "--require-tests", "--ledger=ledger") == (1, [])
    assert not (tmp_path / "ledger").exists()


def test_cpu_time_includes_detached_processes(tmp_path):
    clock = CpuClock()
    if not clock.is_complete:
        pytest.skip("needs perf_event_open(2)")
    os.close(clock.fd)
    (tmp_path / "test_a.py").write_text(DETACHED_WORK)
    assert run_pytest(tmp_path, "--durations-file=times")[0] == 0
    _, cpu, test = (tmp_path / "times").read_text().split()
    assert test == "test_a.py::test_it"
    assert float(cpu) > 0.4


@pytest.fixture(scope="module")
def changed():
    spec = importlib.util.spec_from_file_location("changed", REPO / "scripts/check/changed.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.mark.parametrize("name, stages, tests", [
    ("docs/README.md", "setup style docs changed-tests", "tests/system/examples"),
    ("tools/tune/meson.build", "setup style changed-tests", "tools/tune/tests"),
    ("src/clusters/node/removed.c", "setup style unit changed-tests", "tests/clusters"),
    ("tests/system/compat/interface.py", "setup style lint changed-tests", "tests/system/compat"),
    ("python/reitos/script/ranks/removed.py", "setup style changed-tests",
     "tests/cli/ranks tests/system/compat/test_released_jobs.py"),
    ("python/reitos/guest/removed.py", "setup style changed-tests",
     "tests/cli/runner/test_load_ext.py tests/cli/runner/test_load_ext_secrets.py "
     "tests/cli/runner/test_load_ext_training.py"),
    ("tests/saving/state/test_removed.py", "setup style", ""),
    ("src/common/base/err.h", "light heavy", ""),
    ("a file without a row", "light heavy", ""),
])
def test_a_change_selects_its_tests(changed, name, stages, tests):
    selection = changed.select([name])
    assert (changed.stages_of(selection), sorted(selection.tests)) == (stages.split(), tests.split())


def test_every_row_applies_to_a_file_and_names_existing_targets(changed):
    files = changed.git("ls-files").splitlines()
    stages = run(REPO, "scripts/check.sh", "--list", "light", "heavy").stdout.split()
    for pattern, targets in changed.read_table():
        assert any(changed.fnmatchcase(file, pattern) for file in files), pattern
        for target in targets:
            assert target in [*stages, changed.EVERYTHING] or "{" in target or any(REPO.glob(target)), target


def test_every_python_package_has_a_row(changed):
    table = changed.read_table()
    for name in changed.git("ls-files", "python/reitos/*/__init__.py").splitlines():
        assert changed.targets_of(name, table) != [changed.EVERYTHING], name


def test_a_changed_adapter_selects_its_scenarios(changed):
    selection = changed.select(["python/reitos/state/adapters/wandb.py"])
    assert "changed-scenarios" in changed.stages_of(selection)
    program = "tests/system/libraries/adapter_scenarios.py"
    listed = run(REPO, sys.executable, program, *selection.adapters).stdout
    assert "[wandb" in listed
    assert "duckdb" not in listed


def test_commits_edits_and_new_files_all_count_as_changes(checkout, changed, monkeypatch):
    for name in "edited", "renamed", "same":
        (checkout / name).write_text(name)
    base = commit(checkout)
    (checkout / "renamed").rename(checkout / "new name")
    commit(checkout)
    (checkout / "edited").write_text("")
    (checkout / "untracked").touch()
    monkeypatch.setattr(changed, "REPO", checkout)
    assert changed.changed_files(base) == ["edited", "new name", "renamed", "untracked"]
