"""Runs the tests of restoring a second time, with every savepoint rebuilt. That variation is extended."""

import pytest

forced = {}  # the variables that Cli and LongCellNotebook give to the programs of the running test

# By file: the beginnings of the names of those tests that are about restoring itself.
FILES = {
    "tests/saving/autosave/test_autosave.py": ("continued_cell_is_not_stale",),
    # A notebook's rebuild refuses the changes of later cells, which these apply.
    "tests/saving/autosave/test_autosave_training.py": (
        "a_function_sets_a_rate", "a_halved_batch_reaches", "a_rate_that_the_scheduler",
        "new_training_arguments", "sample_that_is_repaired"),
    "tests/saving/autosave/test_clocks.py": ("time_that_a_later_cell_has_set",),
    "tests/saving/autosave/test_file_guard.py": ("rerun_of_the_cell",),
    "tests/saving/autosave/test_file_undo.py": (),
    "tests/saving/autosave/test_generated_code.py": (),
    "tests/saving/autosave/test_run_magic.py": (),
    "tests/saving/autosave/test_savepoint_files.py": (),
    "tests/saving/autosave/test_savepoint_lifetime.py": (),
    "tests/saving/autosave/test_savepoint_loss.py": (),
    "tests/saving/autosave/test_stopped_cells.py": ("corrected_cell",),
    "tests/saving/autosave/test_unfinished_cells.py": (),
    "tests/saving/autosave/test_witness.py": ("new_exception_is_reported",),
    "tests/cli/runner/test_any_command.py": ("a_killed_step_of_a_sweep", "a_script_is_told_how_to_accept"),
    "tests/cli/runner/test_closed_descriptors.py": (),
    "tests/cli/runner/test_resume_inside_cell.py": (),
    "tests/cli/runner/test_script_launchers.py": (),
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
