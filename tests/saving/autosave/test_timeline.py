"""A run's earlier savepoints: which are listed and kept, and going back to one."""

import re
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from daemon import BUILD
from long_cells import LongCellNotebook, start_daemon
from version_history import collect_garbage
from waiting import wait_until

SETUP = """
import os, subprocess
from pathlib import Path
seen = []
def mode():
    return Path('mode').read_text() if os.path.exists('mode') else 'first'
"""


def loop(*statements, steps=9):
    """Savepoint N follows step N. What a step does depends on the file `mode`, and not on a variable."""
    body = "seen.append(f'{mode()} {step}')", *statements, "save_if(True, f'{mode()}-{step}')"
    return f"for step in range({steps}):\n" + "".join(f"    {statement}\n" for statement in body)


def steps(mode, *bounds):
    return [f"{mode} {step}" for step in range(*bounds)]


def after_step(nb, step):
    """The savepoint of the first attempt."""
    return min(each["version"] for each in nb.timeline() if each["autosave"]["counters"] == f"step={step}")


def go_back(nb, step, mode="second", status="ok"):
    (nb.folder / "mode").write_text(mode)
    return nb.shown(nb.run(f"%reitos continue {after_step(nb, step)}", status))


@pytest.fixture(scope="module")
def daemon():
    with closing(start_daemon(preload="json")) as started:
        yield started


@pytest.fixture
def nb(daemon, request):
    with closing(LongCellNotebook(daemon, request.node.name)) as notebook:
        notebook.run(SETUP)
        yield notebook


def test_finished_run_keeps_a_thinned_series_and_its_logs(nb):
    nb.run(loop(steps=16))
    nb.calm(compared=False)
    collect_garbage(nb)
    kept = [1, 4, 6, 8, 10, 11, 12, 13, 14, 15, 16]
    assert [each["autosave"]["counters"] for each in reversed(nb.timeline())] == [f"step={n - 1}" for n in kept]
    marks = Path(nb.d.data, "undo", nb.log()["lineage"]).glob("*/*/point-*")
    assert sorted(int(mark.name.rpartition("-")[2]) for mark in marks) == kept
    assert nb.autosaves() == []
    assert "Nothing to continue" in nb.run("%reitos continue", "error").text


def test_logs_show_time_counters_and_output_without_secrets(nb):
    nb.run("os.environ['SERVICE_API_KEY'] = os.urandom(12).hex()")
    nb.run("def train():\n  for epoch in range(2):\n    for step, batch in enumerate('abc'):\n"
           "      key = os.environ['SERVICE_API_KEY']\n"
           "      print(f'earlier\\n9%\\r\\x1b[1mloss\\x1b[0m\\0{step} {key}', end='\\n\\n'); del key\n"
           "      save_if(epoch == step == 1)\ntrain()")
    nb.calm(compared=False)
    [savepoint] = nb.timeline()
    assert savepoint["autosave"]["time"] > savepoint["started"]
    command = [BUILD / "reitos", "log", str(nb.folder / "a.ipynb"), "--data", nb.d.data]
    for log in nb.text("%reitos log"), subprocess.check_output(command, env=nb.d.env, text=True):
        [line] = [line for line in log.splitlines() if "savepoint" in line]
        assert line.rstrip().endswith("epoch=1 step=1 | loss 1 ********")
        assert savepoint["autosave"]["time"][11:19] in line
    nb.run("%reitos forget train --force")
    assert not {"output", "counters"} & nb.timeline()[0]["autosave"].keys()


def test_going_back_in_a_finished_run_keeps_its_variables_and_files(nb):
    nb.run(loop("print(seen[-1], file=open('log', 'a'), flush=True)", "Path('best').write_text(seen[-1])",
                "Path(f'check-{step}').write_text(seen[-1]); Path(f'check-{step - 1}').unlink(True)"))
    nb.calm(compared=False)
    earlier = {each["version"] for each in nb.timeline()}
    notice = go_back(nb, 3)
    expected = steps("first", 4) + steps("second", 4, 9)
    assert nb.value("seen") == str(expected) and (nb.folder / "log").read_text().splitlines() == expected
    assert "Files returned to the savepoint" in notice
    assert (nb.folder / ".after-savepoint/log.after-savepoint").read_text().splitlines() == steps("first", 4, 9)
    for name in "best.after-savepoint", "check-8.after-savepoint":
        assert (nb.folder / ".after-savepoint" / name).read_text() == "first 8"
    collect_garbage(nb)
    assert earlier < {each["version"] for each in nb.timeline()}
    assert "(tag before-going-back)" in notice, notice
    version = re.search(r"stay in version (\d+) \(tag before-going-back\)", notice)[1]
    nb.run(f"%reitos checkout {version}")
    assert nb.value("seen") == str(steps("first", 9))


def test_going_back_keeps_a_later_setting_and_can_go_forward_again(nb):
    nb.run("rate = 1")
    nb.run(loop("seen[-1] = rate", "Path('best').write_text(str(seen))"))
    nb.run("rate = 2")
    last = after_step(nb, 7)
    go_back(nb, 3)
    assert nb.value("seen") == str([1] * 4 + [2] * 5)
    nb.run("rate = 3")
    assert "Files returned" in nb.shown(nb.run(f"%reitos continue {last}"))
    assert nb.value("seen") == str([1] * 8 + [3])
    assert {path.read_text() for path in nb.folder.rglob("best*")} == {
        str([1] * 9), str([1] * 4 + [2] * 5), str([1] * 8 + [3])}


def test_tag_has_the_variables_from_before_the_savepoint_was_opened(nb):
    nb.run(loop())
    assert "(tag before-going-back)" in nb.text(f"%reitos open {after_step(nb, 5)}")
    nb.run(f"%reitos open {after_step(nb, 3)}")
    (nb.folder / "mode").write_text("second")
    nb.run("%reitos continue")
    assert nb.value("seen") == str(steps("first", 4) + steps("second", 4, 9))
    nb.run("%reitos checkout before-going-back")
    assert nb.value("seen") == str(steps("first", 9))


def test_going_back_returns_a_childs_file_and_keeps_its_result(nb):
    nb.run(loop("subprocess.run(['sh', '-c', f'echo {seen[-1]} > weights'])"))
    notice = go_back(nb, 3)
    assert "Files returned" in notice and "weights.after-savepoint" in notice
    assert (nb.folder / ".after-savepoint/weights.after-savepoint").read_text() == "first 8\n"
    assert (nb.folder / "weights").read_text() == "second 8\n"


def test_edit_by_somebody_else_reaches_the_logs_of_early_savepoints(nb):
    wait = "while step == 6 and mode() == 'first' and any(log.in_use for log in protected()): time.sleep(0.05)"
    nb.run("EDITOR = 'REITOS_WRITES= sh -c \"echo user >> notes\"'")  # it is not observed as the run's
    nb.run("import time\nfrom reitos.kernel import current\n"
           "def protected(): return [log for log in current.keeper.autosave.savepoints.files._logs[-3:]]")
    nb.run_until_killed(loop("if step == 6: Path('notes').write_text('cell')", wait,
                             "if step == 6 and mode() == 'first': os.system(EDITOR)",
                             "kill_if(step == 6)"))
    assert "notes (changed by something else)" in go_back(nb, 0)


def test_run_that_went_back_continues_from_its_own_savepoints(nb):
    nb.run_until_killed(loop("kill_if(step == 8); kill_if(mode() == 'second' and step == 4, 'at once')",
                             "kill_if(mode() == 'second' and step == 6, 'later')",
                             "print(seen[-1], file=open('log', 'a'), flush=True)"))
    last = nb.autosaves()[0]["version"]
    (nb.folder / "mode").write_text("second")
    nb.run_until_killed(f"%reitos continue {after_step(nb, 3)}")
    assert last in [each["version"] for each in nb.autosaves()]
    nb.run_until_killed("%reitos continue")
    nb.run("%reitos continue")
    expected = steps("first", 4) + steps("second", 4, 9)
    assert nb.value("seen") == str(expected) and (nb.folder / "log").read_text().splitlines() == expected
    nb.calm(compared=False)
    assert nb.autosaves() == []
    assert "step=7" in [each["autosave"]["counters"] for each in nb.timeline() if each["version"] == last]


def test_refusal_leaves_a_finished_run_finished(nb):
    nb.run(loop())
    nb.run("%env REITOS_CONTINUE=no-such-word")
    go_back(nb, 3, status="error")
    nb.run("%env REITOS_CONTINUE=")
    assert nb.autosaves() == [] and nb.log()["tags"] == {}
    assert "did not finish" not in nb.text("%reitos status")


@pytest.mark.parametrize("option", ["state_quota", "space_budget"])
def test_timeline_gives_way_to_versions(option):
    with closing(start_daemon(spares=0, **{option: 40})) as daemon:
        nb = LongCellNotebook(daemon, "work")
        nb.run(SETUP)
        versions = {nb.run("data = os.urandom(2 << 20)") and nb.calm() and nb.log()["head"] for _ in range(2)}
        nb.run(loop("data = os.urandom(2 << 20)", steps=32))
        nb.calm()
        collect_garbage(nb)
        assert "data" in nb.saved_names("head")
        assert versions <= {each["version"] for each in nb.log()["versions"]}
        assert 2 <= len(nb.timeline()) <= 6  # of 14; the last shares its data with the result
        nb.run("more = os.urandom(26 << 20)")
        wait_until(lambda: nb.run("pass") and "more" in nb.saved_names("head"), "the large save")
        collect_garbage(nb)
        assert len(nb.timeline()) <= 2
