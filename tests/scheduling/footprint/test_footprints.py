"""Every cell and script has a footprint in `reitos usage`, once."""

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest
from cli import Cli, code
from cuda_double import CudaDouble
from daemon import BUILD, VENV, Daemon
from gpu_lab import GpuLab
from live_notebook import Notebook
from plain_kernel import LOAD, Machine
from waiting import DEADLINE, wait_until

JOULES_PER_KWH, CPU_WATTS, WATTS_PER_GB = 3.6e6, 3.5, 0.392
BURN = ("import time\ndef burn(seconds):\n    end = time.process_time() + seconds\n"
        "    while time.process_time() < end: pass\n")
PYTHON = str(VENV / "bin/python")


def report(daemon, *options):
    done = subprocess.run([BUILD / "reitos", "--data", daemon.data, "usage", "-o", "json", *options],
                          env=daemon.env, capture_output=True, check=True, timeout=DEADLINE)
    return json.loads(done.stdout)


def run_and_report(notebook, source, cell_id):
    """The cell's row, once its last record is written: that precedes the next cell's."""
    def rows():
        found = {row["cell_id"]: row for row in report(notebook.d, "--by", "cell")["rows"]}
        return f"after-{cell_id}" in found and found

    notebook.run(source, cell_id=cell_id)
    notebook.run("pass", cell_id=f"after-{cell_id}")
    return wait_until(rows, "the cell's record")[cell_id]


@pytest.fixture(scope="module")
def notebook():
    server = Daemon(python=PYTHON, spares=0, preload="", grace=0, carbon="500", pue=1.5, price_energy=0.3)
    try:
        started = Notebook(server.start())
        started.run(BURN + "import concurrent.futures, multiprocessing, os, sys")
        yield started
    finally:
        server.close()


@pytest.fixture
def cli():
    c = Cli()
    yield c
    c.close()


def test_plain_cell_has_energy_and_carbon_on_the_servers_terms(notebook):
    row = run_and_report(notebook, "burn(0.3)", "plain")
    assert (row["notebook"], row["runs"]) == ("a.ipynb", 1)
    assert row["cells"] == row["kwh_leased"] == row["cost"] == 0
    assert 0.3 <= row["cpu_seconds"] < 0.6
    joules = CPU_WATTS * row["cpu_seconds"] + WATTS_PER_GB * 3600 * row["memory_gb_hours"]
    assert row["kwh"] * JOULES_PER_KWH == pytest.approx(1.5 * joules)
    assert row["kwh_facility"] == pytest.approx(row["kwh"] / 3)
    assert (row["co2e_grams"], row["energy_cost"]) == pytest.approx((500 * row["kwh"], 0.3 * row["kwh"]))
    text = notebook.text("%reitos usage --by cell")
    assert f"[{row['execution_count']}] plain" in text and " mg" in text and "mWh (modelled), memory" in text
    own = report(notebook.d, "--carbon", "100", "--pue", "1")["total"]
    assert (own["kwh_facility"], own["co2e_grams"]) == (0, pytest.approx(100 * own["kwh"]))


def test_living_and_ended_children_count_once(notebook):
    living = run_and_report(
        notebook, "pool = concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context('fork'))\n"
        "pool.submit(burn, 0.5).result()", "living")
    assert 0.45 <= living["cpu_seconds"] < 0.9
    assert run_and_report(notebook, "pool.shutdown(); time.sleep(0.05)", "reaped")["cpu_seconds"] < 0.3
    Path(notebook.d.root, "burn.py").write_text(BURN + "burn(0.4)")
    command = f"!{BUILD}/reitos --data {notebook.d.data} run burn.py"
    assert 0.35 <= run_and_report(notebook, command, "command")["cpu_seconds"] < 1.5
    assert [row["notebook"] for row in report(notebook.d, "--by", "notebook")["rows"]] == ["a.ipynb"]


def test_memory_that_workers_share_counts_once(notebook):
    notebook.run("block = b'x' * 200_000_000; time.sleep(0.05)")
    row = run_and_report(notebook, "with multiprocessing.get_context('fork').Pool(3) as workers:\n"
                         "    workers.map(time.sleep, [0.5] * 3)", "shared")
    notebook.run("del block")
    assert 0.2 < row["memory_gb_hours"] * 3600 / row["run_seconds"] < 0.6


def test_leased_cell_counts_once(notebook):
    row = run_and_report(notebook, "%%reitos cpu=1\nburn(0.4)", "leased")
    assert (row["runs"], row["cells"]) == (1, 1) and row["cpu_seconds"] >= 0.4
    assert row["kwh_cpu"] * JOULES_PER_KWH < 0.1 * CPU_WATTS
    assert row["kwh_leased"] > 0 and row["kwh_memory"] > 0
    assert row["cost"] == pytest.approx(0.3 * row["kwh_leased"])


def test_probes_are_no_cells(notebook):
    before = run_and_report(notebook, "pass", "before") and report(notebook.d)["total"]["runs"]
    notebook.run("1", silent=True)
    notebook.run("2", store_history=False)
    run_and_report(notebook, "pass", "behind")
    assert report(notebook.d)["total"]["runs"] == before + 2


def test_running_cell_is_written_before_it_ends(notebook):
    _, release = notebook.start_blocked("burn(0.2)")
    try:
        count = notebook.model()["execution_count"]
        wait_until(lambda: any(row["execution_count"] >= count and row["run_seconds"] >= 2
                               for row in report(notebook.d, "--by", "cell")["rows"]), "a first record",
                   interval=0.3)
    finally:
        release()


def test_gpu_without_sharing_is_metered_and_split(daemon_factory, tmp_path):
    double = CudaDouble(tmp_path, gpus=2, nvml={"mw:0": 200_000, "mj:1": -1, "busy:1": 100})
    nb = Notebook(daemon_factory(python=PYTHON, spares=0, preload="", grace=0, env=double.env))
    pid = nb.pid()
    assert run_and_report(nb, "import time; time.sleep(0.3)", "no-gpu")["kwh_gpu_unidentified"] == 0
    shim = pid
    while Path(f"/proc/{shim}/comm").read_text() != "reitos-shim\n":
        shim = int(Path(f"/proc/{shim}/stat").read_text().rpartition(")")[2].split()[1])
    shim_maps = Path(f"/proc/{shim}/maps")
    assert "libnvidia-ml" not in shim_maps.read_text()
    load = "import ctypes; ctypes.CDLL('libcuda.so.1'); time.sleep(0.3)"
    assert run_and_report(nb, load, "driver")["kwh_gpu"] == 0
    assert "libnvidia-ml" in shim_maps.read_text()
    double.set(nvml={"pids:0": f"{pid} {os.getpid()}"})
    row = run_and_report(nb, "time.sleep(1)", "half")
    assert row["kwh_measured"] == row["kwh_gpu"]
    assert 50 < row["kwh_gpu"] * JOULES_PER_KWH / row["run_seconds"] < 170
    double.set(nvml={"pids:0": "", "pids:1": str(pid)})
    row = run_and_report(nb, "time.sleep(0.5)", "without-counter")
    assert row["kwh_gpu"] > 0 and row["kwh_measured"] == 0
    double.set(nvml={"pids:1": ""})
    row = run_and_report(nb, "time.sleep(0.5)", "hidden")
    assert row["kwh_gpu_unidentified"] > row["kwh_gpu"] == 0
    assert "Not included: " in nb.text("%reitos usage")


@pytest.mark.parametrize("has_samples", [True, False])
def test_gpu_energy_goes_to_the_notebook_that_works(request, tmp_path, has_samples):
    nvml = {"mw:0": 300_000, "busy:0": 100, "samples": int(has_samples)}
    lab = GpuLab(tmp_path, lend_gpus=False, knobs={"nvml": nvml}, grace=0)
    request.addfinalizer(lab.close)
    neighbour = lab.notebook("cu.put(b'x', 100)")
    work = "for _ in range({}): cu.get(p); time.sleep(0.01)"
    worker = lab.notebook("p = cu.put(b'work')")
    if has_samples:  # only they can tell that this cell does not use the GPU
        neighbour.start_blocked()
    run_and_report(worker, work.format(30), "warm-up")
    row = run_and_report(worker, work.format(150), "work")
    assert row["kwh_gpu"] * JOULES_PER_KWH / row["run_seconds"] > 190
    assert (row["kwh_measured"] > 0) == has_samples


@pytest.mark.parametrize("words", [["job.py"], ["--resume", "job.py"], ["--resume", "--", "sh", "job.sh"]])
def test_script_counts_once_with_its_children(cli, words):
    cli.env["REITOS_PYTHON"] = PYTHON
    (cli.work / "job.sh").write_text(f"{PYTHON} job.py")
    (cli.work / "job.py").write_text(BURN + "import os\nif os.fork() == 0:\n    burn(0.6)\n    os._exit(0)\n"
                                     "os.wait()\ntime.sleep(0.1)\nprint(sum(os.times()[:4]))")
    used = float(cli("run", *words).out)
    (row,) = cli.json("usage", "--by", "cell")["rows"]
    assert (row["notebook"], row["cell"], row["runs"]) == (str(cli.work / words[-1]), "(whole run)", 1)
    assert 0.55 <= row["cpu_seconds"] < used + 0.5
    assert not list((cli.data / "usage/recording").iterdir())


def test_a_stuck_energy_counter_is_not_reported_in_a_scripts_output(cli, tmp_path):
    double = CudaDouble(tmp_path, nvml={"mw:0": 0, "busy:0": 100})
    cli.env |= {name: value for name, value in double.env.items() if value is not None}
    # A counter counts as stuck after a second.
    (cli.work / "job.py").write_text(BURN + "import ctypes\nctypes.CDLL('libcuda.so.1')\nburn(3)")
    done = cli("run", "--resume", "--", PYTHON, "job.py")
    assert "energy counter" not in done.err


def test_killed_script_keeps_its_footprint(cli):
    (cli.work / "caf\udce9.py").write_text(BURN + "burn(0.5)\nprint(flush=True)\nwhile True: time.sleep(1)")
    with cli.start("run", "caf\udce9.py") as script:
        script.stdout.readline()
        script.send_signal(signal.SIGKILL)
    (row,) = cli.json("usage", "--by", "notebook")["rows"]
    assert row["notebook"].endswith("caf?.py") and row["cpu_seconds"] > 0.3


def test_batch_run_has_a_row_for_each_cell(cli):
    cli.notebook("batch.ipynb", code(BURN, id="define"), code("burn(0.2)", id="work"))
    cli("run", "batch.ipynb", "-o", "out.ipynb")

    def cells():
        rows = [row for row in cli.json("usage", "--by", "cell")["rows"] if row["runs"]]
        return len(rows) == 2 and {row["execution_count"]: row for row in rows}

    assert wait_until(cells, "both records")[2]["cpu_seconds"] >= 0.2


def test_kernel_with_the_extension_has_a_row_for_each_cell(tmp_path_factory):
    machine = Machine(tmp_path_factory.mktemp("m"))
    try:
        kernel = machine.start()
        kernel.run(LOAD)
        kernel.run(BURN + "burn(0.5)")
        wait_until(lambda: "train.ipynb  [2]" in kernel.run("%reitos usage --by cell"), "the cell's record")
    finally:
        machine.close()
    output = subprocess.check_output([BUILD / "reitos", "--data", machine.data, "usage", "--by", "cell", "-o",
                                      "json"], env=machine.env, timeout=DEADLINE)
    assert {row["execution_count"]: row for row in json.loads(output)["rows"]}[2]["cpu_seconds"] > 0.2


def test_shared_gpu_and_its_processes_count_once(gpu_lab, tmp_path):
    lab = gpu_lab()
    lab.cuda.set(nvml={"mw:0": 100_000})
    work = BURN + "import cu\np = cu.put(b'x')\nburn(0.8)"
    (tmp_path / "gpu.py").write_text(work)
    lab.text("exec", "--", BUILD / "reitos", "--data", lab.daemon.data, "run", tmp_path / "gpu.py")
    cell = run_and_report(lab.notebook(), work, "implicit")
    (script,) = (row for row in lab.json("usage", "--by", "notebook")["rows"] if "gpu.py" in row["notebook"])
    assert cell["kwh_measured"] > 0 and cell["cells"] == 1
    for row in cell, script:
        assert row["cpu_seconds"] > 0.7 and row["kwh_gpu"] == 0
        assert row["kwh_cpu"] * JOULES_PER_KWH < (row["cpu_seconds"] - 0.4) * CPU_WATTS
