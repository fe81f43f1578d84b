"""GPUs, by the stand-in for NVIDIA's library (tests/lib/doubles/nvml.c), and what cells use of them."""

import json
import os
import stat
import subprocess

import pytest
from daemon import BUILD, VENV, Daemon
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

GPUS = [f"GPU-{i}0000000-1111-2222-3333-444444444444" for i in (1, 2, 3)]


@pytest.fixture
def start(tmp_path):
    """A notebook on a machine with three GPUs; `answers` says what they are like."""
    made = []

    def start(answers="", visible=None, python=VENV / "bin/python", libs=(), **env):
        knobs = tmp_path / "knobs"
        knobs.write_text("gpus 3\n" + answers)
        env = {"LD_LIBRARY_PATH": ":".join(map(str, (BUILD / "tests", *libs))), "NVML_DOUBLE": str(knobs),
               "CUDA_VISIBLE_DEVICES": visible, **env}
        d = Daemon(python=str(python), spares=0, lend_gpus=True, env=env)
        made.append(d)
        return Notebook(d.start(), "a.ipynb")

    yield start
    for d in made:
        d.close()


def reitos(nb, *args):
    return json.loads(subprocess.run([str(BUILD / "reitos"), "--data", nb.d.data, *args, "-o", "json"],
                                     env=nb.d.env, check=True, capture_output=True).stdout)


def test_cells_get_gpus(start):
    nb = start()
    assert nb.text("%%reitos gpu=2\nimport reitos; print(reitos.devices()['devices'])") == str(GPUS[:2])


def test_only_those_that_we_may_use(start):
    nb = start(visible="2,GPU-1")
    nb.run("%%reitos gpu=1\n1")
    assert [d["id"] for d in reitos(nb, "devices")["devices"]] == [GPUS[2], GPUS[0]]
    r = nb.c.execute("%%reitos gpu=3\n1")
    assert r.status == "error" and "the largest has gpu=2" in r.reply["evalue"]


def test_energy_of_a_cell(start, tmp_path):
    """While the cell runs, its GPU draws 3,600 kJ above its idle power, and another one 500."""
    nb = start("mw:0 10000\nmj:0 1000\nmj:1 0\n")
    (tmp_path / "new").write_text("gpus 3\nmw:0 10000\nmj:0 3600001000\nmj:1 500000000\n")
    nb.run("%%reitos gpu=1\nimport os, time; time.sleep(0.2)\n"
           f"os.rename({str(tmp_path / 'new')!r}, {str(tmp_path / 'knobs')!r})")
    out = reitos(nb, "usage", "--by", "notebook")
    row, = out["rows"]
    assert row["notebook"] == "a.ipynb" and row["cells"] == 1
    assert row["kwh_measured"] == pytest.approx(1, rel=1e-3)
    assert 0 < row["device_hours"] < 0.01 and out["simulated_device_hours"] == 0


@pytest.mark.extended
def test_lost_and_taken(start, tmp_path):
    """Only the GPU that works and is nobody else's is lent, until others are free again."""
    nb = start("pids:0 1\ncode:1 15\n")
    assert nb.text("%%reitos gpu=1\nimport reitos; print(reitos.devices()['devices'])") == str(GPUS[2:])
    devices = reitos(nb, "devices")["devices"]
    assert [(d["lost"], d["foreign"]) for d in devices] == [(False, 1), (True, 0), (False, 0)]
    text = subprocess.run([str(BUILD / "reitos"), "--data", nb.d.data, "devices"], env=nb.d.env, check=True,
                          capture_output=True, text=True).stdout
    assert "OUTSIDE THE QUEUE" in text and "(pid 1)" in text and "NOT RESPONDING" in text
    waits = nb.c.execute_async("%%reitos gpu=2\nprint(reitos.devices()['devices'])")
    wait_until(lambda: [loan["state"] for loan in reitos(nb, "devices")["loans"]] == ["waits"], interval=0)
    (tmp_path / "new").write_text("gpus 3\n")
    (tmp_path / "new").rename(tmp_path / "knobs")
    assert nb.collect(waits).text.strip() == str([GPUS[0], GPUS[2]])


def test_driver_that_fails(start):
    nb = start("init 9\n")
    nb.run("1")
    found = reitos(nb, "devices")
    assert found["devices"] == [] and "Driver Not Loaded" in found["fault"]


@pytest.mark.extended
def test_driver_that_takes_long(start):
    """Its GPUs are lent as soon as it has started."""
    nb = start("init_ms 4000\n")
    assert "largest has no devices" in nb.c.execute("%%reitos gpu=1\n1").reply["evalue"]
    wait_until(lambda: reitos(nb, "devices")["devices"])
    assert nb.text("%%reitos gpu=3\nimport reitos; print(reitos.devices()['devices'])") == str(GPUS)


# What a process that uses CUDA has open: here a file that only looks like that of a GPU.
CUDA = """%%reitos gpu={n}
import os, stat, reitos
if not os.path.exists({path!r}):
    os.mknod({path!r}, stat.S_IFCHR | 0o600, os.makedev(195, 0))
gpu = os.open({path!r}, os.O_PATH)
x = {n}
print(reitos.devices()['devices'])"""


def two_on_gpus(start, tmp_path, **env):
    """Notebooks a and b, whose cells have used two of the three GPUs and one."""
    path = device_file(tmp_path)
    a = start(**env)
    b = Notebook(a.d, "b.ipynb")
    assert a.text(CUDA.format(n=2, path=path)) == str(GPUS[:2])
    assert b.text(CUDA.format(n=1, path=path)) == str(GPUS[2:])
    return a, b, path


def device_file(tmp_path):
    path = str(tmp_path / "nvidia0")
    try:
        os.mknod(path, stat.S_IFCHR | 0o600, os.makedev(195, 0))
    except PermissionError:
        pytest.skip("device files cannot be made here")
    return path


def left(nb):
    loans = reitos(nb, "devices")["loans"]
    assert {loan["state"] for loan in loans} <= {"left"}
    return [loan["devices"] for loan in loans]


def test_idle_process_on_a_gpu(start, tmp_path):
    """Its own next cell gets them at once, and others when it has gone: the one that has been idle for
    longest goes first, and its kernel has lost nothing."""
    # On a busy host, b's trial restore could outlast the default, after which a is asked too.
    a, b, path = two_on_gpus(start, tmp_path, REITOS_RELEASE_TIMEOUT=str(DEADLINE))
    assert left(a) == [GPUS[:2], GPUS[2:]]
    pids = [nb.pid() for nb in (a, b)]
    assert a.text("%%reitos gpu=1\nprint(reitos.devices()['devices'], os.getpid())") == f"{GPUS[:1]} {pids[0]}"
    assert left(a) == [GPUS[2:], GPUS[:2]]
    c = Notebook(a.d, "c.ipynb")
    assert c.text("%%reitos gpu=1\nimport reitos; print(reitos.devices()['devices'])") == str(GPUS[2:])
    assert left(a) == [GPUS[:2]]
    assert a.text("print(x)") == "2" and a.pid() == pids[0]
    assert b.text("print(x)") == "1" and b.pid() != pids[1]


@pytest.mark.extended
def test_idle_process_that_has_to_stay(start, tmp_path):
    """Another one goes."""
    a, b, path = two_on_gpus(start, tmp_path)
    a.run("%reitos keep")
    c = Notebook(a.d, "c.ipynb")
    assert c.text("%%reitos gpu=1\nimport reitos; print(reitos.devices()['devices'])") == str(GPUS[2:])
    waits = c.c.execute_async("%%reitos gpu=3\nprint(reitos.devices()['devices'])")
    wait_until(lambda: [loan["state"] for loan in reitos(a, "devices")["loans"]] == ["waits", "left"], "a wait")
    a.server.stop_kernel(a.kid)
    assert c.collect(waits).text.strip() == str(GPUS)


@pytest.mark.extended
def test_idle_process_whose_kernel_is_busy(start, tmp_path):
    """It leaves when its cell is over, and meanwhile another one does."""
    a, b, path = two_on_gpus(start, tmp_path)
    busy = a.c.execute_async(f"import time\nwhile os.path.exists({path!r}): time.sleep(0.02)\nprint(x)")
    c = Notebook(a.d, "c.ipynb")
    assert c.text("%%reitos gpu=1\nimport reitos; print(reitos.devices()['devices'])") == str(GPUS[2:])
    assert [loan["state"] for loan in reitos(a, "devices")["loans"]][0] == "left"
    os.unlink(path)
    assert a.collect(busy).text == "2\n" and b.text("print(x)") == "1"
