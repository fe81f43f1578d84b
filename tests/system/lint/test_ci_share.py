"""CI's share of the tests follows its tables and seed, and covers every framework and common launcher."""

import collections
import os
import re
import subprocess
import sys
from fnmatch import fnmatchcase

import pytest
from ci_share import CiShare, is_light, read_rows, read_weights
from daemon import REPO
from ledger import file_of
from variations import SEED
from waiting import DEADLINE

FILES = ["tests/system/frameworks", "tests/cli/ranks", "tests/cli/runner/test_script_launchers.py"]
LAUNCHERS = {
    "torchrun": r"test_ddp_continues_after_a_rank_is_killed",
    "accelerate launch": r"test_accelerate_continues",
    "spawn()": r"test_spawned_ranks_continue",
    "notebook_launcher()": r"test_the_ranks_of_a_cell_continue\[notebook_launcher",
    **{name: rf"test_main_under_a_library\[{name}" for name in ("absl", "gin", "hydra")},
}
VARIATIONS = [f"a.py::test_many[{number}]" for number in range(19)]
SINGLE = "a.py::test_single"
SLOW = "a.py::test_slow"
CI_CPU_S_MAX = 2500


def collect(seed, *options):
    """Returns the IDs of the tests in FILES that pytest selects."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    env["CHECK_SEED"] = seed
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", *options, *FILES]
    listing = subprocess.check_output(command, cwd=REPO, env=env, text=True, timeout=DEADLINE)
    return {line for line in listing.splitlines() if "::" in line}


def frameworks_of(tests):
    return set(re.findall(r"test_frameworks.py::test_continues\[(\w+)-", "\n".join(tests)))


def make_share(folder, table, seed="1"):
    rows = [f"2.0\t{test}\n" for test in [*VARIATIONS, SINGLE]]
    (folder / "costs.tsv").write_text("".join(rows) + f"10.0\t{SLOW}\n")
    (folder / "shares.txt").write_text(table)
    return CiShare(folder, seed)


@pytest.mark.parametrize("seed", ["1", pytest.param("2", marks=pytest.mark.extended)])
def test_ci_covers_every_framework_and_common_launcher_and_leaves_the_rest_to_the_extended_stages(seed):
    everything = collect(seed)
    drawn = collect(seed, "--ci-share", "-m", "not extended")
    assert collect(seed, "--ci-share", "-m", "extended") == everything - drawn
    assert frameworks_of(drawn) == frameworks_of(everything) >= {"keras", "lightning", "trainer"}
    for launcher, pattern in LAUNCHERS.items():
        assert any(re.search(pattern, test) for test in drawn), launcher


def test_the_seed_decides_which_variations_fill_the_share(tmp_path):
    tests = [*VARIATIONS, SINGLE]
    left_out = make_share(tmp_path, "25 a.py").left_out(tests)
    assert len(left_out) == 15
    assert SINGLE not in left_out
    assert make_share(tmp_path, "25 a.py").left_out(tests[::-1]) == left_out
    assert set(make_share(tmp_path, "25 a.py", seed="2").left_out(tests)) != set(left_out)


def test_new_tests_protected_tests_and_one_of_each_file_stay(tmp_path):
    share = make_share(tmp_path, "100 *single\n0 a.py")
    assert set(share.left_out([*VARIATIONS, SINGLE, "a.py::test_new"])) == set(VARIATIONS)
    assert len(share.left_out(VARIATIONS)) == len(VARIATIONS) - 1


def test_a_slow_test_stays_only_if_it_is_protected(tmp_path):
    assert SLOW in make_share(tmp_path, "99 a.py").left_out([*VARIATIONS, SLOW])
    assert make_share(tmp_path, "99 a.py").left_out([SLOW]) == [SLOW]
    assert make_share(tmp_path, "100 *slow\n0 a.py").left_out([SLOW, SINGLE]) == [SINGLE]


def test_the_draw_is_within_its_cap():
    share = CiShare(REPO / "tests", SEED)
    files = collections.defaultdict(list)
    for test in share.costs:
        files[file_of(test)].append(test)
    left_out = {test for tests in files.values() for test in share.left_out(tests) if not is_light(test)}
    seconds = sum(weight for test, weight in share.costs.items() if test not in left_out)
    assert seconds <= CI_CPU_S_MAX, "lower some shares in tests/shares.txt"


def test_every_row_of_the_shares_names_a_test_file():
    files = subprocess.check_output(["git", "ls-files", "*/test_*.py"], cwd=REPO, text=True, timeout=DEADLINE)
    names = [*files.splitlines(), *read_weights(REPO / "tests/costs.tsv")]
    for pattern, percent in read_rows(REPO / "tests/shares.txt").items():
        assert 0 <= percent <= 100
        assert any(fnmatchcase(name, pattern + "*") for name in names), pattern
