"""No save hangs a program: one that does not end is given up, and an interrupt abandons it."""

import pytest
from long_cells import CUES, LongCellNotebook, install_cues, start_daemon
from variations import quick_and_extended
from waiting import code_setting_timers, wait_until

from cli import Cli

REDUCERS = '''
import itertools, os, threading

class Loops:
    def __reduce__(self):
        while not os.path.exists("repaired"):
            pass
        return Loops, ()

class Blocks:
    def __reduce__(self):
        open("saving", "w").close()
        threading.Event().wait()

class Catches:
    def __reduce__(self):
        try:
            threading.Event().wait()
        except BaseException:
            return int, ()

class Nests:
    def __reduce__(self):
        return max, (Nests(), list(range(1000)))

class Yields:
    def __reduce__(self):
        return list, (), None, itertools.count()
'''
LOW_LIMITS = code_setting_timers(stalled_save_s=1, growing_save_mib=1, given_up_s=10 ** 6)
NO_LIMITS = code_setting_timers(stalled_save_s=10 ** 6, given_up_s=10 ** 6)


@pytest.fixture(scope="module")
def server():
    daemon = start_daemon()
    yield daemon
    daemon.close()


@pytest.fixture
def nb(server, request):
    notebook = LongCellNotebook(server, request.node.name.replace("[", "-").replace("]", ""))
    (notebook.folder / "endless.py").write_text(REDUCERS)
    notebook.run("import endless")
    notebook.calm()
    yield notebook
    notebook.close()


def notices(result, code):
    contents = [message["content"] for message in result.of("display_data")]
    return [each["data"]["text/plain"] for each in contents if each["metadata"]["reitos"].get("code") == code]


def crash(nb):
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)


@pytest.mark.parametrize("kind", quick_and_extended(["Loops", "Blocks", "Catches", "Nests", "Yields"],
                                                    ["Loops", "Catches", "Nests"]))
def test_variable_is_given_up_and_named(nb, kind):
    nb.run(LOW_LIMITS)
    nb.run(f"before = [1]\nbad = alias = [endless.{kind}()]\nafter = [2]")
    [notice] = notices(nb.run("%reitos status"), "variable-given-up")
    assert "`bad`" in notice
    assert not notices(nb.run("after.append(len(bad))"), "variable-given-up")
    crash(nb)
    [restored, *_] = nb.run("pass").of("display_data")
    assert restored["content"]["metadata"]["reitos"]["variables"]["lost"] == ["alias", "bad"]
    assert nb.value("before, after") == "([1], [2, 1])"


def test_variable_is_saved_once_its_reducer_works(nb):
    nb.run(LOW_LIMITS)
    nb.run("bad = [endless.Loops()]")
    assert "Loops.__reduce__()" in notices(nb.run("%reitos status"), "variable-given-up")[0]
    (nb.folder / "repaired").touch()
    nb.run(code_setting_timers(given_up_s=0, stalled_save_s=1000) + "\nbad.append(1)")
    crash(nb)
    assert nb.value("len(bad)") == "2"


def test_interrupt_abandons_the_save_that_a_cell_waits_for(nb):
    nb.run(NO_LIMITS)
    nb.run("bad = endless.Blocks()\ngood = [1]")
    wait_until((nb.folder / "saving").exists, "the save")
    waiting = nb.c.execute_async("import time; time.sleep(1000)")
    nb.wait_queued()
    nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt")
    result = nb.collect(waiting)
    assert result.reply["ename"] == "KeyboardInterrupt"
    assert "`bad`" in notices(result, "variable-given-up")[0]
    crash(nb)
    assert nb.value("good, 'bad' in globals()") == "([1], False)"


def test_interrupt_abandons_a_savepoint_and_keeps_the_previous_one(nb):
    nb.run(NO_LIMITS)
    request = nb.c.execute_async("""import os
done = []
for i in range(6):
    done.append(i)
    bad = endless.Blocks() if i == 3 and not os.path.exists("saving") else None
    save_if(i == 1)
    save_if(i == 3, "second")""")
    wait_until((nb.folder / "saving").exists, "the savepoint")
    nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt")
    assert nb.collect(request).reply["ename"] == "KeyboardInterrupt"
    nb.run("%reitos continue")
    assert nb.value("done") == "[0, 1, 2, 3, 4, 5]"


def test_script_goes_on_without_the_variable():
    cli = Cli()
    try:
        cli.env.update(PYTHONPATH=install_cues(cli.home), REITOS_STATE_AUTOSAVE="1000000")
        (cli.work / "endless.py").write_text(REDUCERS)
        (cli.work / "train.py").write_text(f"{CUES}\nimport endless\n{LOW_LIMITS}\nbad = endless.Blocks()\n"
                                           "for i in range(3):\n    save_if(i == 1)\n    print(i)")
        done = cli("run", "train.py", "--resume")
        assert done.out.split() == ["0", "1", "2"] and "`bad`" in done.err
    finally:
        cli.close()
