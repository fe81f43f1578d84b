"""--space-budget. Tests set it or have their own volume, so none depends on the free space here."""

import contextlib
import json
import os
import signal
import sqlite3
from pathlib import Path

import pytest
import small_disk
from cli import Cli, code
from clock import Clock
from live_notebook import Notebook
from long_cells import CUES, install_cues
from mirrored_home import MIB, Home, Opened, attempt, flush, save, size, wait_for_notice
from variations import quick_and_extended
from version_history import collect_garbage, log_of
from waiting import DEADLINE, wait_until

small_home = small_disk.small_home  # a fixture
DAY = 86400


def blob(mib, name="x"):
    return f"import os; {name} = bytearray(os.urandom({mib} << 20))"


def closed(daemon, name, *cells):
    nb = Notebook(daemon, name + ".ipynb")
    for cell in cells:
        save(nb, cell)
    nb.server.stop_kernel(nb.kid)
    return nb


def test_history_goes_first_then_deleted_then_longest_closed(tmp_path, daemon_factory):
    clock = Clock(tmp_path)
    d = daemon_factory(space_budget=19, spares=0, env=clock.env)
    tagged = closed(d, "tagged", blob(2), "%reitos tag before-clean-start")
    old, new = closed(d, "old", blob(4)), closed(d, "new", blob(4), blob(4))
    closed(d, "removed", blob(4)).server.api("DELETE", "api/contents/removed.ipynb", expect=204)
    live, watcher = Notebook(d), Notebook(d, "watcher.ipynb")
    watcher.run("%reitos status")

    def counts_after(cell):
        save(live, cell)
        collect_garbage(live)
        rows = live.server.api("GET", "reitos/api/store/histories").json()["histories"]
        counts = {Path(row["path"]).stem: row["versions"] for row in rows}
        return [counts.get(name, 0) for name in ("old", "new", "removed")]

    assert counts_after(blob(3, "a")) == [1, 1, 1]
    assert counts_after(blob(4, "b")) == [1, 1, 0]
    wait_for_notice(watcher, "/old.ipynb")
    assert counts_after(blob(4, "c")) == [1, 1, 0]
    clock.later(DAY)
    assert counts_after("d = 1") == [0, 1, 0]
    wait_for_notice(watcher, "old.ipynb were removed")
    assert log_of(tagged)["tags"] == {"before-clean-start": 1}
    assert log_of(tagged)["count"] == log_of(new)["count"] == 1
    reopened = Opened(d, old.name)
    assert "were removed to free disk space" in reopened.shown(reopened.run("y = 1"))
    reopened.calm()


def test_latest_state_goes_a_day_after_a_warning_that_named_it(tmp_path, daemon_factory):
    clock = Clock(tmp_path)
    d = daemon_factory(space_budget=16, spares=0, env=clock.env)
    names = ["first", "absent", "recent"]
    for name in names:
        nb = closed(d, name, blob(3))
    os.unlink(Path(d.root, "absent.ipynb"))  # as on another git branch

    def left_after(seconds):
        clock.later(seconds)
        collect_garbage(nb)
        rows = nb.server.api("GET", "reitos/api/store/histories").json()["histories"]
        return [name for name in names if any(Path(row["path"]).stem == name for row in rows)]

    nb = Notebook(d)
    nb.run(blob(12))
    nb.wait_log("/absent.ipynb, ")
    assert left_after(2 * DAY) == names  # no cell has shown the warning
    warning = nb.shown(nb.run("y = 1"))
    assert all(f"/{name}.ipynb" in warning for name in names)
    for cell in range(3):
        save(nb, f"y = {cell}")
    assert left_after(DAY - 600) == names
    d.stop()
    nb = Notebook(d.start(), "other.ipynb")
    save(nb, "z = 1")
    names.append(Path(Opened(d).name).stem)
    assert left_after(600) == names[2:]


def test_opening_a_notebook_withdraws_its_warning(tmp_path, daemon_factory):
    clock = Clock(tmp_path)
    d = daemon_factory(space_budget=8, spares=0, env=clock.env)
    old, new = closed(d, "old", blob(5)), closed(d, "new", blob(5))
    watcher = Notebook(d)
    wait_for_notice(watcher, "/old.ipynb")
    save(watcher, "y = 1")
    clock.later(DAY - 600)
    reopened = Opened(d, old.name)
    reopened.run("%reitos status")
    reopened.server.stop_kernel(reopened.kid)
    clock.later(600)
    collect_garbage(watcher)
    assert log_of(old)["count"] and log_of(new)["count"]


@pytest.mark.parametrize("env", [{}, pytest.param({"REITOS_SNAPSHOT_MIB": "1"}, marks=pytest.mark.extended)])
def test_small_variables_are_saved_and_large_ones_named(daemon_factory, env):
    d = daemon_factory(space_budget=8, spares=0, env=env)
    other = closed(d, "other", blob(1))
    nb = Notebook(d)
    save(nb, blob(3, "fits"))
    pid = nb.pid()
    nb.run(blob(16, "huge") + "; alias = huge; holder = [huge]; small = 1")
    assert "huge is not saved: its 16.0 MiB do not fit" in nb.calm()
    save(nb, "small += 1")
    nb.kill(pid)
    result = nb.run("print(small, len(fits), {'huge', 'alias', 'holder'} & set(globals()))")
    assert result.text == f"2 {3 * MIB} set()\n" and "huge" in nb.shown(result)
    assert log_of(other)["count"] == 1


@pytest.mark.extended
@pytest.mark.parametrize("is_promised", [False, True])
def test_refused_save_displaces_closed_notebooks_of_this_release_only(daemon_factory, is_promised):
    d = daemon_factory(space_budget=8, spares=0)
    other = closed(d, "other", blob(7))
    d.stop()
    with contextlib.closing(sqlite3.connect(f"{d.data}/meta.db")) as db, db:
        for key, value in db.execute("SELECT key, value FROM kv WHERE instr(key, 'lineage/')").fetchall():
            record = json.loads(value)
            if is_promised:
                del record["budget_since"]
            db.execute("UPDATE kv SET value = ? WHERE key = ?", (json.dumps(record).encode(), key))
    nb = Notebook(d.start())
    nb.run(blob(7))
    nb.settle(1)
    assert ("/other.ipynb. To keep" in nb.shown(nb.run("y = 1"))) != is_promised
    nb.settle(2)
    assert log_of(other)["count"] == 1
    nb.run("y = 2")
    wait_until(lambda: ("x is not saved" in nb.calm()) == is_promised, "the save")
    assert log_of(other)["count"] == is_promised


@pytest.mark.extended
def test_omitted_variable_is_saved_once_there_is_space(daemon_factory):
    d = daemon_factory(space_budget=8, spares=0)
    other = closed(d, "other", blob(7), "%reitos tag kept")
    nb = Notebook(d)
    pid = nb.pid()
    nb.run(blob(7))
    assert "x is not saved" in nb.calm()
    path = f"reitos/api/store/histories/{log_of(other)['lineage']}"
    wait_until(lambda: nb.server.api("DELETE", path).ok, "the deletion")
    nb.run("y = 1")
    wait_until(lambda: "x is not saved" not in nb.calm(), "the save")
    nb.kill(pid)
    assert nb.text("print(len(x))") == str(7 * MIB)


@pytest.mark.extended
def test_omitted_variables_return_only_as_far_as_they_fit_together(daemon_factory):
    d = daemon_factory(space_budget=8, spares=0)
    other = closed(d, "other", blob(9), "%reitos tag kept")
    nb = Notebook(d)
    nb.run(f"{blob(5, 'model')}; {blob(10, 'optimizer')}")
    assert "model is not saved" in nb.calm()
    refusals = d.log.count("budget is used up")
    path = f"reitos/api/store/histories/{log_of(other)['lineage']}"
    wait_until(lambda: nb.server.api("DELETE", path).ok, "the deletion")
    nb.run("y = 1")
    wait_until(lambda: "model is not saved" not in nb.calm(), "the save")
    assert "optimizer is not saved" in nb.calm() and d.log.count("budget is used up") == refusals


@pytest.mark.extended
@pytest.mark.parametrize("mib", [5, 7], ids=["fits twice", "fits once"])
def test_changing_state_is_saved_again_and_again(daemon_factory, mib):
    nb = Notebook(daemon_factory(space_budget=8, spares=0))
    pid = nb.pid()
    save(nb, blob(mib))
    for step in range(8):
        nb.run(f"x[:] = os.urandom(len(x)); x[0] = {step}")
    wait_until(lambda: "x is not saved" not in nb.calm(), "the save")
    nb.kill(pid)
    assert nb.text("print(x[0])") == "7"


@pytest.mark.extended
def test_large_copy_follows_the_small_ones(tmp_path, daemon_factory):
    home = Home(tmp_path, daemon_factory)
    first, second = home.machine(faulty=True, space_budget=0), home.machine(space_budget=0)
    small, large = Notebook(first), Notebook(first, "large.ipynb")
    save(large, "x = ''")
    flush(first, second)
    home.fault.write_text("hung")
    save(large, blob(70))
    save(small, "x = 1")
    home.fault.unlink()
    wait_until(lambda: attempt(first)["state"] == "current", "the copy")
    flush(second)
    assert not home.listed(".behind")
    assert Opened(second, large.name).text("print(len(x))") == str(70 * MIB)


@pytest.mark.extended
def test_missing_notebook_counts_towards_the_history_limit_only_on_request(daemon_factory):
    d = daemon_factory(history_limit=1, spares=0)
    nb = closed(d, "a", blob(2))
    os.unlink(Path(d.root, nb.name))
    wait_until(lambda: nb.server.api("POST", "reitos/api/store/gc", {}).ok, "garbage collection")
    assert size(Path(d.data, "store")) > 2 * MIB
    wait_until(lambda: collect_garbage(nb) or size(Path(d.data, "store")) < MIB, "pruning")


@pytest.mark.extended
def test_default_leaves_room_in_a_small_home(tmp_path, small_home):
    clock = Clock(tmp_path)
    small_home.env.update(clock.env)
    small_home.start()
    for week in range(8):
        nb = closed(small_home, f"week{week}", blob(6), "y = 1")
    collect_garbage(nb)
    clock.later(DAY)
    collect_garbage(nb)
    Path(small_home.root, "model.bin").write_bytes(bytes(16 * MIB))
    assert log_of(nb)["count"] >= 1


@pytest.mark.parametrize("budget, fault", [(4, ""), pytest.param(0, "quota", marks=pytest.mark.extended)])
def test_notebook_that_does_not_fit_the_mirror_stops_no_other(tmp_path, daemon_factory, budget, fault):
    home = Home(tmp_path, daemon_factory)
    home.fault.write_text(fault)
    first = home.machine(faulty=True, space_budget=budget)
    small, large = Notebook(first), Notebook(first, "large.ipynb")
    save(large, "label = 'old'")
    flush(first)
    large.run(blob(8, "data") + "; label = 'new'")
    wait_for_notice(large, "not mirrored")
    save(small, "x = 'evening'")
    assert attempt(first)["state"] == "failing" and "mirrored" not in small.calm()
    assert first.stop() == 0

    second = home.machine(space_budget=0)
    small, large = Opened(second), Opened(second, large.name)
    result = small.run("print(x)")
    assert result.text == "evening\n" and "mirror" not in small.shown(result)
    result = large.run("print(label, 'data' in globals())")
    assert result.text == "new False\n" and "did not fit the mirror" in large.shown(result)
    home.fault.unlink()
    first.options["space_budget"] = 0
    flush(first.start(), second)
    assert large.text("print(len(data))") == str(8 * MIB)


@pytest.mark.extended
def test_mirror_is_pruned_to_the_budget(tmp_path, daemon_factory):
    home = Home(tmp_path, daemon_factory)
    d = home.machine(space_budget=8)
    for week in range(5):
        nb = Notebook(d, f"week{week}.ipynb")
        save(nb, blob(5))
        wait_until(lambda nb=nb: nb.calm() and attempt(d)["reason"] is None, "space in the mirror")
        nb.server.stop_kernel(nb.kid)
    assert d.stop() == 0
    assert size(home.files) < 12 * MIB


IMAGE_OR_STREAM = pytest.mark.parametrize("env", [{}, {"REITOS_SNAPSHOT_MIB": "1"}], ids=["image", "stream"])


def bytes_written(daemon):
    return int(Path(f"/proc/{daemon.process.pid}/io").read_text().split("wchar:")[1].split()[0])


@IMAGE_OR_STREAM
def test_refused_save_does_not_fill_the_disk_first(daemon_factory, env):
    d = daemon_factory(space_budget=24, spares=0, env=env)
    nb = Notebook(d)
    nb.run(blob(40))
    nb.settle(1)
    assert bytes_written(d) < 24 * MIB
    assert "x is not saved" in nb.calm()


@IMAGE_OR_STREAM
def test_save_that_only_seems_too_large_is_stored(daemon_factory, env):
    nb = Notebook(daemon_factory(space_budget=8, spares=0, env=env))
    pid = nb.pid()
    save(nb, blob(4))
    nb.run(blob(3, "new") + "; copies = [x[:] for _ in range(3)]; expected = hash(bytes(x))")
    assert "is not saved" not in nb.calm()
    assert ("only measured" in nb.d.log) == bool(env)
    nb.kill(pid)
    assert nb.text("print([hash(bytes(each)) for each in [x, *copies]] == [expected] * 4)") == "True"


@IMAGE_OR_STREAM
def test_notice_of_a_refusal_names_the_large_variables(daemon_factory, env):
    nb = Notebook(daemon_factory(space_budget=4, spares=0, env=env | {"REITOS_STATE_LOOK": "3600"}))
    nb.run(blob(8, "huge"))
    nb.wait_log("budget is used up")
    assert "huge (8.0 MiB)" in nb.shown(nb.run("small = 1"))


def test_copy_to_the_mirror_waits_for_the_warning(tmp_path, daemon_factory):
    d = Home(tmp_path, daemon_factory).machine(space_budget=8)
    other = closed(d, "other", blob(5))
    flush(d)
    nb = Notebook(d)
    nb.run(blob(8))
    nb.wait_log("/other.ipynb. To keep")
    nb = Notebook(d, "new.ipynb")
    assert "/other.ipynb. To keep" in nb.shown(nb.run("y = 1"))
    collect_garbage(nb)
    assert log_of(other)["count"] == 1
    wait_for_notice(nb, "other.ipynb were removed")
    wait_until(lambda: attempt(d)["reason"] is None, "the copy")


@pytest.fixture
def scripts(tmp_path):
    with contextlib.closing(Cli()) as cli:
        cli.env.update(PYTHONPATH=install_cues(tmp_path), REITOS_STATE_AUTOSAVE="1000000")
        yield cli


def leave_unfinished_run(cli, mib):
    (cli.work / "train.py").write_text(f"{CUES}\n{blob(mib)}\nfor step in range(3):\n"
                                       "    save_if(step == 0)\n    kill_if(step == 1)\n")
    cli("run", "train.py", "--resume", rc=-signal.SIGKILL)
    wait_until(lambda: not cli.processes(), "the store's process to exit")


def stored_names(nb):
    rows = nb.server.api("GET", "reitos/api/store/histories").json()["histories"]
    return {Path(row["path"]).stem for row in rows if row["versions"]}


@pytest.mark.parametrize("days", quick_and_extended([0, 8], [0]))
def test_recent_unfinished_run_makes_no_way_for_a_cells_variables(tmp_path, daemon_factory, scripts, days):
    clock = Clock(tmp_path)
    d = daemon_factory(space_budget=8, spares=0, env=clock.env, start=False)
    scripts.env["REITOS_DATA"] = d.data
    leave_unfinished_run(scripts, 5)
    closed(d.start(), "other", blob(4))
    clock.later(days * DAY)
    nb = Notebook(d)
    nb.run(blob(5))

    def status_after_a_cell():
        nb.run("z = os.urandom(8)")
        return nb.calm()

    wait_until(lambda: "x is not saved" not in status_after_a_cell(), "the save")
    assert stored_names(nb) & {"train", "other"} == {"other" if days else "train"}


@pytest.mark.extended
def test_unfinished_run_makes_way_for_another_runs_savepoint(scripts):
    scripts.env["REITOS_SPACE_BUDGET"] = "8"
    leave_unfinished_run(scripts, 7)
    (scripts.work / "next.py").write_text(f"{blob(7)}\nimport time\nwhile not os.path.exists('stop'):\n"
                                          "    time.sleep(0.01)\n")
    scripts.env["REITOS_STATE_AUTOSAVE"] = "0.2"
    run = scripts.start("run", "next.py", "--resume")
    try:
        wait_until(lambda: "train.py" not in scripts("store", "du").out, "the removal", interval=1)
    finally:
        (scripts.work / "stop").touch()
        print(run.communicate(timeout=DEADLINE)[1])


def test_caches_take_budget_but_displace_no_latest_state(tmp_path, daemon_factory):
    clock = Clock(tmp_path)
    d = daemon_factory(space_budget=8, spares=0, env=clock.env, start=False)
    with contextlib.closing(Cli()) as cli:
        cli.env.update(REITOS_DATA=d.data, REITOS_SPACE_BUDGET="8")
        for seed, fits in enumerate([True, False]):
            source = f"import random; x = random.Random({seed}).randbytes(4 << 20)"
            done = cli("repeat", cli.notebook(f"{seed}.ipynb", code(source)), "out.ipynb")
            assert ("do not fit --space-budget" not in done.out + done.err) == fits
    assert 4 * MIB < size(Path(d.data, "repeat")) < 6 * MIB
    closed(d.start(), "old", blob(3))
    closed(d, "new", blob(3))
    nb = Notebook(d)
    wait_for_notice(nb, "/old.ipynb")
    nb.run(blob(4))
    assert "x is not saved" not in nb.calm()
    save(nb, "del x")
    clock.later(DAY)
    collect_garbage(nb)
    assert stored_names(nb) >= {"old", "new"}
