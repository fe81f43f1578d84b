"""`%reitos recompute` names the files that native code wrote or read, and is advised only if it is harmless."""

import pytest
from daemon import VENV, Daemon
from live_notebook import Notebook
from static_writer import build_static_writer
from waiting import wait_until

# The C library's own calls raise no audit events.
NATIVE = """import ctypes, threading
def native(path, mode, text=b'', close=True):
    c = ctypes.CDLL(None)
    c.fopen.restype = ctypes.c_void_p
    file = ctypes.c_void_p(c.fopen(str(path).encode(), mode.encode()))
    c.fputs(text, file) if text else c.fgetc(file)
    if close: c.fclose(file)
"""
LOST = "(i for i in range(3) for _ in range(1))"
COMPUTED = "'tuptuo'[::-1]"


@pytest.fixture(scope="module")
def shared():
    # Cells that share a save, as on a loaded machine, also share a plan.
    d = Daemon(python=str(VENV / "bin/python"), env={"REITOS_STATE_COALESCE": "off"})
    try:
        yield d.start()
    finally:
        d.close()


@pytest.fixture
def nb(shared, tmp_path):
    n = Notebook(shared, tmp_path.name + ".ipynb")
    (tmp_path / "work/models").mkdir(parents=True)
    (tmp_path / "work/models/net_3.bin").write_text("old")
    n.process = int(n.text(f"import os\nos.chdir('{tmp_path}/work')\n{NATIVE}print(os.getpid())"))
    yield n
    n.server.stop_kernel(n.kid)


def crash_after(nb, *cells):
    for cell in cells:
        nb.run(cell)
    nb.settle(1 + len(cells))
    nb.kill(nb.process)


@pytest.mark.parametrize("code", [
    "native('output', 'w', b'8 bytes.')",
    f"native({COMPUTED}, 'w', b'buffered', close=False)",
    f"t = threading.Thread(target=native, args=({COMPUTED}, 'a', b'row')); t.start(); t.join(); del t",
    "os.system('echo row >> out$(echo put)')",
], ids=["closed", "open", "thread", "child"])
def test_native_writes_are_named_and_not_advised(nb, tmp_path, code):
    crash_after(nb, f"g = {LOST}\n{code}", f"harmless = {LOST}\nprint('text')")
    notice = nb.shown(nb.run("pass"))
    assert "`%reitos recompute harmless`" in notice and notice.count("%reitos recompute") == 1
    for said in notice, nb.text("%reitos recompute g"), nb.text("%reitos recompute g --yes"):
        assert f"They wrote, created or removed: {tmp_path}/work/output" in said


def test_write_through_an_earlier_descriptor_is_named(nb, tmp_path):
    crash_after(nb, f"fd = os.open({COMPUTED}, os.O_WRONLY | os.O_CREAT)", f"g = {LOST}\nos.write(fd, b'row')")
    assert f"They wrote, created or removed: {tmp_path}/work/output" in nb.text("%reitos recompute g")


def test_write_outside_the_working_folder_is_named_and_another_writers_is_not(nb, tmp_path):
    request = nb.c.execute_async(f"g = {LOST}\nnative(os.path.join(os.pardir, {COMPUTED}), 'w', b'row')\n"
                                 "while len(os.listdir()) < 2: pass")
    wait_until((tmp_path / "output").exists, "the cell's write")
    (tmp_path / "work/note").write_text("from an editor")
    nb.collect(request)
    nb.settle(2)
    said = nb.text("%reitos recompute g")
    assert f"They wrote, created or removed: {tmp_path}/output" in said and "note" not in said


def test_static_program_is_not_called_harmless(nb, tmp_path):
    crash_after(nb, f"g = {LOST}\nos.system('{build_static_writer(tmp_path)} output')")
    assert "%reitos recompute" not in nb.shown(nb.run("pass"))
    assert "files that were not recorded, in [2]" in nb.text("%reitos recompute g")


@pytest.mark.parametrize("code", [
    "where = {'top': 'models'}; native(f'{where[\"top\"]}/net_{1 + 2}.bin', 'r')",
    "open('nib.3_ten/sledom'[::-1]).close()",
    "native('nib.3_ten/sledom'[::-1], 'r', close=False)",
    "os.environ['SOURCE'] = 'nib.3_ten/sledom'[::-1]; native(os.environ['SOURCE'], 'r')",
], ids=["native", "python", "held", "environment"])
def test_changed_input_is_named_and_not_advised(nb, tmp_path, code):
    nb.run(f"g = {LOST}\n{code}")
    nb.settle(2)
    assert "No side effects were seen" in nb.text("%reitos recompute g")
    nb.kill(nb.process)
    (tmp_path / "work/models/net_3.bin").write_text("newer")
    assert "%reitos recompute" not in nb.shown(nb.run("pass"))
    assert f"changed since: {tmp_path}/work/models/net_3.bin" in nb.text("%reitos recompute g")


def test_cell_with_more_inputs_than_are_recorded_is_not_called_harmless(nb, tmp_path):
    for number in range(201):
        (tmp_path / f"work/models/{number}.txt").write_text("old")
    nb.run(f"g = {LOST}\nfor n in range(201): open(f'models/{{n}}.txt').close()")
    nb.settle(2)
    assert "files that were not recorded" in nb.text("%reitos recompute g")


def test_related_variables_are_rebuilt_together(nb):
    crash_after(nb, f"g = {LOST}", "view = (i for i in g for _ in range(1))", "next(view)")
    assert "`%reitos recompute g view`" in nb.shown(nb.run("pass"))
    for name in "g", "view":
        nb.run(f"%reitos recompute {name} --yes")
    assert nb.text("print(next(g), next(view))") == "1 2"


def test_restored_part_that_comes_out_different_is_reported(nb):
    crash_after(nb, f"g = {LOST}\njob = {{'rows': g, 'meta': [{{'id': os.urandom(8).hex()}}]}}\n"
                    "same = {'rows': g, 'id': 7}")
    before = nb.text("print(job['meta'])")
    assert "with any parts that were restored: job, same." in nb.text("%reitos recompute g")
    said = nb.text("%reitos recompute g --yes")
    assert "job is recomputed: DIFFERENT" in said and "same is recomputed: there is nothing" in said
    assert "%reitos undo" in said
    nb.run("%reitos undo")
    assert nb.text("print(job['meta'])") == before
