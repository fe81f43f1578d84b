"""A notebook resumes and continues on a new machine with the files that it wrote."""

import shutil
import uuid
from pathlib import Path

import pytest
from cli import Cli, code
from jupyter_client import KernelManager
from jupyter_client.kernelspec import KernelSpecManager
from live_notebook import Notebook
from long_cells import CUES, install_cues
from mirrored_home import Opened, attempt, container_layer, flush
from plain_kernel import LOAD, Machine
from rented_machine import tree
from static_writer import build_static_writer
from waiting import DEADLINE, wait_for_file_clock, wait_until

from daemon import Daemon

SETUP = f"""import os
{CUES}
os.mkdir("out")
with open("out/queue.txt", "w") as file:
    file.write("waiting")
with open("train.log", "w") as file:
    file.write("start\\n")"""
TRAIN = """os.remove("out/queue.txt")
with open("train.log", "a") as log:
    for step in range(6):
        print(step, file=log)
        save_if(step == 2)
        kill_if(step == 4 and "REITOS_TEST_DOOMED" in os.environ)"""
PROGRAM = f"""import os, time, autosave_cues
{CUES}
with open("train.log", "w") as log:
    for step in range(6):
        print(step, file=log)
        print("step", step, flush=True)
        save_if(step == 2)
        if step == 4 and "REITOS_TEST_DOOMED" in os.environ:
            autosave_cues.wait_until_durable()
            hold_if(True)
"""
AWAIT_MIRROR = """import reitos, time
from reitos.kernel.current import keeper
reitos.savepoint()
saved_us = time.time() * 1e6
while keeper.ask("mirror", flush=True)[0]["until"] < saved_us:
    time.sleep(0.02)"""
BYTES_READ = "print(int(open('/proc/self/io').read().split()[1]))"


@pytest.fixture
def rent(tmp_path):
    """Returns a function that destroys the last machine, and starts one that has only the notebook."""
    daemons = []

    def replace(root="work", env=None, is_flushed=False, lost=None, data=None, **options):
        notebook = None
        if daemons and not is_flushed:
            flush(daemons[-1])
        if daemons:
            daemons[-1].lose()
            notebook = Path(daemons[-1].root, "a.ipynb").read_text()
            shutil.rmtree(lost or daemons[-1].root)
            shutil.rmtree(daemons[-1].data)
        options = {"mirror": tmp_path / "bucket", "spares": 0, **options}
        daemon = Daemon({"REITOS_STATE_AUTOSAVE": "1000000", **(env or {})}, str(tmp_path / root), **options)
        daemon.env["PYTHONPATH"], daemon.data = install_cues(Path(daemon.home)), str(data or daemon.data)
        daemons.append(daemon.start())
        if notebook:
            (tmp_path / root / "a.ipynb").write_text(notebook)
        return daemons[-1]

    yield replace
    for daemon in daemons:
        daemon.close()


def files_of(daemon):
    return {name: content for name, content in tree(daemon.root).items() if ".ipynb" not in name}


def test_files_follow_the_version_and_then_the_savepoint(rent):
    first = Notebook(rent(env={"REITOS_TEST_DOOMED": "1"}))
    Path(first.d.root, "of-the-user.txt").touch()
    wait_for_file_clock()
    first.run(SETUP)
    first.run("!echo fetched > out/data.txt")
    first.calm()
    first.run(TRAIN, "error")
    second = Opened(rent())
    said = second.shown(second.run("assert not [name for name in globals() if 'reitos_file' in name]"))
    assert "Files restored from the mirror: out/data.txt, out/queue.txt, train.log." in said
    assert "Changed since" not in said, said
    assert files_of(second.d) == {"out": False, "out/data.txt": b"fetched\n", "out/queue.txt": b"waiting",
                                  "train.log": b"start\n"}
    assert "NOT returned" not in second.shown(second.run("%reitos continue"))
    finished = {"out": False, "out/data.txt": b"fetched\n", "train.log": b"start\n0\n1\n2\n3\n4\n5\n"}
    assert files_of(second.d) == finished
    second.calm()
    third = Opened(rent(env={"REITOS_STATE_LATE": "0"}))
    assert third.text("print(step)") == "5" and files_of(third.d) == finished

    Path(third.d.root, "out/data.txt").unlink()
    third.calm()
    third.run("os.kill(os.getpid(), 9)", "error")
    assert third.text("print(step)") == "5" and "out/data.txt" not in files_of(third.d)


def test_files_of_a_protected_child_travel_and_another_writers_do_not(rent, tmp_path):
    nb = Notebook(rent())
    root = Path(nb.d.root)
    (root / "child.py").write_text("import os\nos.mkdir('new')\nopen('new/model', 'w').write('trained')\n"
                                   "os.rename('new', 'out')\nwhile not os.path.exists('note'): pass")
    request = nb.c.execute_async("!python child.py")
    wait_until((root / "out").exists, "the child's output")
    (root / "note").touch()
    nb.collect(request)
    nb.run(f"!{build_static_writer(tmp_path)} unseen")
    nb.calm()
    second = Opened(rent())
    assert "what an unobserved program may have written" in second.shown(second.run("pass"))
    assert files_of(second.d) == {"out": False, "out/model": b"trained"}


def test_writes_through_a_memory_map_and_below_a_later_mount(rent):
    nb = Notebook(rent())
    nb.run("import numpy, os\nos.mkdir('drive')\nvalues = numpy.memmap('values', 'u1', 'w+', shape=1)")
    for value in 1, 2, 3:
        nb.run(f"values[0] = {value}")
        nb.calm()
    nb.run("from reitos.demand import mounts\n"  # a mock of the mount table
           "mounts._parse = lambda *files: mounts_with_drive\n"
           "mounts_with_drive = [mounts.Mount('', '', '', os.path.abspath('drive'), 'fuse.drive')]\n"
           "open('drive/model', 'w').close()\ndel mounts")
    nb.calm()
    second = Opened(rent())
    second.run("pass")
    assert files_of(second.d) == {"drive": False, "values": b"\3"}


def test_folder_of_the_same_image_is_not_taken_for_the_same_disk(rent, tmp_path):
    """Its inode and birth time are equal, and the user has fetched one of the files again."""
    first = Notebook(rent())
    first.run(SETUP)
    first.calm()
    daemon = rent(lost=tmp_path / "work/out")
    (tmp_path / "work/train.log").unlink()
    (tmp_path / "work/train.log").write_text("start\n")
    Opened(daemon).run("pass")
    assert files_of(daemon) == {"out": False, "out/queue.txt": b"waiting", "train.log": b"start\n"}


def test_checkout_adds_no_version_while_the_files_are_the_same(rent):
    nb = Notebook(rent())
    nb.run(SETUP)
    nb.calm()
    first = nb.log()["head"]
    nb.run("x = 1")
    nb.calm()
    nb.run(f"%reitos checkout {first}", silent=True)  # as the button does
    nb.calm(silent=True)
    assert nb.log()["head"] == first
    second = Opened(rent())
    second.run("assert 'x' not in globals()")
    assert files_of(second.d) == {"out": False, "out/queue.txt": b"waiting", "train.log": b"start\n"}


def test_files_can_be_turned_off(rent):
    first = Notebook(rent(env={"REITOS_MIRROR_FILES": "off"}))
    assert first.shown(first.run(SETUP)) == ""
    first.calm()
    second = Opened(rent())
    assert "(REITOS_MIRROR_FILES was off)" in second.shown(second.run("file"))
    assert files_of(second.d) == {}


def test_home_with_another_name(rent, tmp_path):
    first = Notebook(rent("ada/work", {"REITOS_TEST_DOOMED": "1", "HOME": str(tmp_path / "ada")}))
    first.run(SETUP)
    first.calm()
    first.run(TRAIN, "error")
    daemon = rent("bob/work", {"HOME": str(tmp_path / "bob")}, lost=tmp_path / "ada")
    second = Opened(daemon)
    said = second.shown(second.run("%reitos continue"))
    assert said.count("still name the old folder") == 1 and "NOT returned" not in said, said
    assert files_of(daemon) == {"out": False, "train.log": b"start\n0\n1\n2\n3\n4\n5\n"}
    assert not (tmp_path / "ada").exists()


@pytest.mark.extended
@pytest.mark.parametrize("continues", [True, False])
def test_program_that_a_cell_started(rent, tmp_path, continues):
    data = tmp_path / "data"
    first = Notebook(rent(env={"REITOS_TEST_DOOMED": "1"}, data=data))
    first.run(f"open('train.py', 'w').write({PROGRAM!r})")
    first.calm()
    first.c.execute_async("!python train.py")
    wait_until(Path(first.d.root, "cue-hold").exists, "the program's savepoint")
    wait_until(lambda: any("autosave" in version for version in first.log()["versions"]), "that of the cell")
    second = Opened(rent(data=data))
    result = second.run("%reitos continue" if continues else "!python train.py")
    assert ("It continues if the mirror has one" in second.shown(result)) == continues
    assert result.text.split()[1::2] == list("345" if continues else "012345")
    assert files_of(second.d)["train.log"] == b"0\n1\n2\n3\n4\n5\n"


def test_kernel_that_loads_the_extension_and_has_run_other_cells(tmp_path):
    machine = Machine(tmp_path)
    machine.env["REITOS_MIRROR"] = str(tmp_path / "bucket")
    try:
        kernel = machine.start()
        kernel.run(LOAD)
        kernel.save(SETUP)
        machine.replace()
        kernel = machine.start()
        kernel.run(LOAD)
        kernel.run("other = 1")
        assert "Files restored from the mirror: out/queue.txt, train.log." in kernel.run("%reitos resume")
        assert (machine.work / "train.log").read_text() == "start\n"
    finally:
        machine.close()


@pytest.mark.extended
def test_kernel_of_another_server(tmp_path):
    cli = Cli()
    cli.env["REITOS_MIRROR"] = str(tmp_path / "bucket")
    cli("kernelspec", "install", "--prefix", tmp_path)
    specs = KernelSpecManager(kernel_dirs=[str(tmp_path / "share/jupyter/kernels")])

    def run_on_new_machine(source):
        shutil.rmtree(cli.home)
        cli.work.mkdir(parents=True)
        path = cli.notebook("a.ipynb", code("print('the same')"))
        manager = KernelManager(kernel_name="reitos-python3", kernel_spec_manager=specs,
                                connection_file=str(tmp_path / f"kernel-{uuid.uuid4()}.json"))
        manager.start_kernel(env={**cli.env, "JPY_SESSION_NAME": str(path)}, cwd=str(cli.work))
        client = manager.client()
        client.start_channels()
        client.wait_for_ready(DEADLINE)
        reply = client.execute_interactive(source, timeout=DEADLINE)
        client.execute_interactive(AWAIT_MIRROR, timeout=DEADLINE)
        client.stop_channels()
        cli.kill_processes()
        manager.shutdown_kernel(now=True)
        wait_until(lambda: not cli.processes(), "the machine's end")
        assert reply["content"]["status"] == "ok"

    try:
        run_on_new_machine("count = open('rows.txt', 'w').write('one')")
        run_on_new_machine("assert len(open('rows.txt').read()) == count")
    finally:
        cli.close()


def test_unchanged_file_is_read_once(rent):
    nb = Notebook(rent())
    nb.run(f"{CUES}\nopen('large.bin', 'wb').truncate(32 << 20)")
    nb.calm()
    before = int(nb.text(BYTES_READ))
    nb.run("for step in range(3):\n    open('log', 'a').write('row')\n    save_if(True, step)")
    nb.calm()
    assert before > 32 << 20 and int(nb.text(BYTES_READ)) - before < 16 << 20


@pytest.mark.extended
def test_files_give_way_to_variables_in_a_small_budget(rent):
    nb = Notebook(rent(space_budget=8))
    said = nb.shown(nb.run("import os\ncount = open('large.bin', 'wb').write(os.urandom(24 << 20))"))

    def is_named():
        nonlocal said
        said += nb.shown(nb.run("pass"))
        return "large.bin (over the free space, quota or space budget)" in said

    wait_until(is_named, "the notice", details=lambda: said)
    nb.calm()
    wait_until(lambda: "its state does not fit" not in nb.text("%reitos status"), "the mirror to catch up")
    nb.calm()
    attempt(nb.d)  # the version with the file does not fit
    second = Opened(rent(is_flushed=True))
    said = second.shown(second.run("assert count == 24 << 20"))
    assert "were not restored: large.bin (over the free space" in said


@pytest.mark.extended
def test_other_path_is_named(rent):
    first = Notebook(rent(), cells=1)
    path = Path(first.d.root, "a.ipynb")
    path.write_text(path.read_text().replace('"source": ""', '"source": "total = sum(range(10))"'))
    first.run("total = sum(range(10))")
    first.calm()
    second = Opened(rent("elsewhere"))
    assert f"The mirror knows this notebook as {path}" in second.shown(second.run("pass"))


def test_without_a_mirror(rent):
    daemon = rent(mirror="none", env={**container_layer("/"), "REITOS_CONTAINER_NOTICE": None})
    first, second = Notebook(daemon), Notebook(daemon, "b.ipynb")
    assert f"{daemon.data} ends with this container" in first.shown(first.run("open('a.txt', 'w').write('a')"))
    assert second.shown(second.run("import sys\nassert 'reitos.carry' not in sys.modules")) == ""
    first.calm()
    assert "__reitos_file" not in first.saved_names(first.log()["head"])
