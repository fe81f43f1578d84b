"""Generated file operations with fixed seeds, and checks that the oracle sees each kind of fault."""

import subprocess
from dataclasses import replace

import pytest
from drivers import REBUILD, Output
from file_sessions import folders, histories, imports
from file_sessions.runner import FULL, PARTIAL, Outcome, Run, Runner, judge
from file_sessions.sessions import ITERATIONS, NAMES, Crash, generate
from variations import quick_and_extended

BATCH = 20
BATCHES = range(0, 300, BATCH)
FOLDER = ("mkdir d; echo input > d/raw; ln d/raw hard; ln -s d/raw soft; printf 'a @1\\na @5\\n' > log; "
          "truncate -s 70M large; echo end >> large")


@pytest.fixture(scope="module")
def runner():
    with Runner() as started:
        yield started


@pytest.fixture(scope="module")
def rebuilder():
    with Runner(REBUILD) as started:
        yield started


@pytest.mark.parametrize("first", quick_and_extended(BATCHES, [0]))
def test_folder_equals_plain_python_or_a_notice_says_why(runner, first):
    for seed in range(first, first + BATCH):
        session = generate(seed)
        result = runner.run(session)
        assert result.outcome is not Outcome.FAILED, f"seed {seed}:\n{session}\n{result.detail}"


def test_a_child_that_links_a_file_and_writes_through_the_link_is_undone(runner):
    session = generate(0, ["append"])
    cell = ("for i in range(ITERATIONS):\n  print(i)\n"
            "  if i == 3: os.system('ln original link && echo @3 >> link')\n  cue(i, 1)\n  end_of(i)\n")
    setup = f"{session.setup}write('original', 'old')\n"
    result = runner.run(replace(session, setup=setup, cell=cell, crashes=(Crash((1,), (4, 1)),)))
    assert result.outcome is Outcome.EQUAL, result.detail


@pytest.mark.parametrize("seed", quick_and_extended(range(20), [2]))
@pytest.mark.parametrize("is_script", [False, True], ids=["cells", "script"])
def test_folder_of_a_rebuilt_run_equals_plain_python_or_a_notice_says_why(rebuilder, seed, is_script):
    session = generate(seed)
    result = rebuilder.run(session, is_script)
    assert result.outcome is not Outcome.FAILED, f"{session}\n{result.detail}"


@pytest.mark.parametrize("seed", quick_and_extended(range(30), range(3)))
def test_no_content_is_lost_through_kills_pauses_going_back_and_edits(runner, seed):
    histories.check(runner, seed)


@pytest.mark.parametrize("seed", quick_and_extended(range(2 * len(imports.IMPORTS)), [0, 31]))
def test_continuing_does_not_repeat_what_imports_do_to_files(runner, seed):
    session = generate(seed, imports.choose(seed))
    result = runner.run(session)
    assert result.outcome is Outcome.EQUAL, f"{session}\n{result.detail}"


@pytest.mark.parametrize("seed", quick_and_extended(range(len(imports.IMPORTS)), [0]))
def test_a_rebuild_does_not_repeat_what_imports_do_to_files(rebuilder, seed):
    session = generate(seed, imports.choose(seed))
    result = rebuilder.run(session)
    assert result.outcome is Outcome.EQUAL, f"{session}\n{result.detail}"


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(100, 116))
def test_the_undo_follows_the_files_that_imports_leave_open(runner, seed):
    session = generate(seed, imports.HOLDING)
    result = runner.run(session)
    assert result.outcome is Outcome.EQUAL, f"{session}\n{result.detail}"


def test_a_seed_decides_the_session():
    assert generate(1) == generate(1) != generate(2)


def test_the_seeds_use_every_operation():
    assert {name for seed in range(BATCHES.stop) for name in generate(seed).operations} == set(NAMES)


def outcome_after(command, folder, report, error="", reversible=False):
    subprocess.run(FOLDER, shell=True, cwd=folder, check=True)
    expected = folders.describe(folder)
    subprocess.run(command, shell=True, cwd=folder, check=True)
    output = Output("".join(f"{i}\n" for i in range(3, ITERATIONS)), error=error)
    run = Run([report], output, saved=2, folder=folders.describe(folder))
    return judge(replace(generate(0), reversible=reversible), expected, run).outcome


@pytest.mark.parametrize("command, is_loss", [
    ("chmod 777 log", False),
    ("chmod 777 d", False),
    ("ln -sf log soft", False),
    ("cp -p hard copy; mv copy hard", False),
    ("echo 'a @5' >> log", False),
    ("touch extra", False),
    ("rm soft; cp hard soft", True),
    ("echo other > soft", True),
    ("sed -i 1d log", True),
    ("mv log log.after-savepoint", True),
    ("truncate -s 70M large; truncate -s +4 large", True),
])
@pytest.mark.parametrize("report", [FULL, PARTIAL], ids=["full", "partial"])
def test_a_notice_excuses_a_difference_but_no_loss(tmp_path, command, is_loss, report):
    excused = report == PARTIAL and not is_loss
    assert outcome_after(command, tmp_path, report) is (Outcome.PARTIAL if excused else Outcome.FAILED)


@pytest.mark.parametrize("command, options, outcome", [
    ("mkdir _d.after-savepoint; touch _d.after-savepoint/a", {"report": FULL}, Outcome.EQUAL),
    ("true", {"report": FULL, "error": "OSError"}, Outcome.FAILED),
    ("true", {"report": PARTIAL, "reversible": True}, Outcome.FAILED),
    ("sed -i 2d log; mv log moved", {"report": PARTIAL, "error": "OSError"}, Outcome.RAISED),
    ("sed -i 1d log", {"report": PARTIAL, "error": "OSError"}, Outcome.FAILED),
])
def test_outcomes(tmp_path, command, options, outcome):
    assert outcome_after(command, tmp_path, **options) is outcome
