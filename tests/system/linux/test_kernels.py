"""Saving works on real kernels other than this machine's. Each test starts a guest, and runs pytest in it."""

import re
import sys

import pytest
from guests import run_on_gvisor, run_on_linux_5_10

pytestmark = [pytest.mark.linux, pytest.mark.timeout(3600)]

PYTEST = ["/usr/bin/env", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", sys.executable, "-m", "pytest",
          "-p", "pytest_timeout", "-vx", "--color=no"]
IN_GUEST = "tests/system/linux/in_guest.py"
CONFINED = "tests/saving/isolation/test_confinement.py"
SUITES = {
    "saving": [f"{IN_GUEST}::test_crash", f"{IN_GUEST}::test_loop_continues",
               f"{IN_GUEST}::test_large_save_in_the_background"],
    "tutorial": [f"{IN_GUEST}::test_tutorial"],
    "mirror": ["tests/saving/mirror/test_mirror.py"
               "::test_new_machine_resumes_lazily_and_the_old_one_catches_up"],
    "tools": ["tools/repeat/tests/test_repeat_command.py::test_plan_and_repeat_after_edits",
              "tools/sticky/tests/test_sticky_notebooks.py::test_cells_and_versions",
              "tools/impact/tests/test_impact_command.py::test_diff_of_python"],
    "stops": ["tests/saving/autosave/test_interrupted_loops.py"
              "::test_script_saves_and_ends_by_the_signal[False]",
              "tests/saving/history/test_deferred_scripts.py::test_continues_at_the_deferred_savepoint[job]",
              "tests/kernels/shim/test_native_crashes.py"
              "::test_the_cell_and_the_notice_name_the_line_and_a_later_kill_does_not"],
    "isolation": [f"{CONFINED}::test_filter_alone_blocks_connections_and_no_half_built_namespace_is_entered",
                  f"{CONFINED}::test_own_files_and_forked_workers_work[0]"],
    "read-only": [f"{CONFINED}::test_nothing_outside_is_reached[0]"],
    "memory-limit": ["tests/kernels/shim/test_oom.py::test_cause_is_told",
                     "tests/kernels/shim/test_oom.py::test_saves_cause_no_kill[550-0]"],
}


@pytest.fixture
def check(tmp_path, capfd):
    """Asserts that every test of a suite passes in a guest. A skipped one counts as a failure."""
    def run(run_on_guest, suite):
        status = run_on_guest(tmp_path, [*PYTEST, *SUITES[suite]])
        output = "".join(capfd.readouterr())
        print(output)
        assert status == 0
        assert re.search(rf"\b{len(SUITES[suite])} passed", output)

    return run


def test_saving_on_linux_5_10(check):
    check(run_on_linux_5_10, "saving")


@pytest.mark.extended
@pytest.mark.parametrize("suite", ["tutorial", "mirror", "tools", "stops", "isolation", "read-only",
                                   "memory-limit"])
def test_linux_5_10(check, suite):
    check(run_on_linux_5_10, suite)


@pytest.mark.extended
@pytest.mark.parametrize("suite", ["saving", "mirror", "tools", "stops", "isolation"])
def test_gvisor(check, suite):
    check(run_on_gvisor, suite)
