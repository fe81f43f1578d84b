"""Runs the tests of restoring a second time, with every savepoint rebuilt. That variation is extended."""

import pytest

forced = {}  # the variables that Cli and LongCellNotebook give to the programs of the running test

# By file: the beginnings of the names of those tests that are about restoring itself.
FILES = {
    "tests/saving/autosave/test_autosave.py": ("continued_cell_is_not_stale",),
    "tests/saving/autosave/test_autosave_training.py": (),
    "tests/saving/autosave/test_clocks.py": ("time_that_a_later_cell_has_set",),
    "tests/saving/autosave/test_generated_code.py": (),
    "tests/saving/autosave/test_run_magic.py": (),
    "tests/saving/autosave/test_savepoint_files.py": (),
    "tests/saving/autosave/test_surroundings.py": ("thread_with_state_in_its_frame",),
    "tests/cli/runner/test_script.py": ("same_as_plain_python", "sigterm_takes_a_savepoint_for_another_host",
                                        "changes_are_refused"),
}


def parametrize(metafunc):
    """Adds the variation `rebuilt` to a test of FILES that starts a program. The other keeps its name."""
    path, _, name = metafunc.definition.nodeid.partition("::test_")
    if path in FILES and not name.startswith(FILES[path]) and {"nb", "cli"} & set(metafunc.fixturenames):
        rebuilt = pytest.param({"REITOS_CONTINUE": "rebuild"}, id="rebuilt", marks=pytest.mark.extended)
        metafunc.parametrize("forced_way", [pytest.param({}, id=pytest.HIDDEN_PARAM), rebuilt], indirect=True)
