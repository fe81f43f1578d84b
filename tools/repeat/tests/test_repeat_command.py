"""`reitos repeat` with real kernels."""

import base64
import hashlib
import http.server
import json
import os
import shutil
import signal
import socket
import threading
from contextlib import closing

import pytest
import training_notebook
from cli import REPO, Cli, code, text_of
from gpu_lab import GpuLab
from repeating import ML_PYTHON, repeat, write
from waiting import DEADLINE, code_waiting_for, scaled, wait_until


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        yield made


def plan(cli, *options):
    rows = json.loads(cli("repeat", "in.ipynb", "--plan", "--json", *options).out)
    return [(row["action"], row["reason"]) for row in rows]


def test_plan_and_repeat_after_edits(cli):
    data = cli.work / "data"
    data.write_text("2")
    write(cli, code("k = 1", ["parameters"]), "n = int(open('data').read())", "n * k", "!echo shell", "'é'")
    assert plan(cli) == [("run", "not run before")] * 5
    assert not (cli.work / "in.out.ipynb").exists()
    first = repeat(cli)
    assert (first.ran, first.texts) == ([0, 1, 2, 3, 4], ["", "", "2", "shell", "'é'"])
    assert plan(cli) == [("reuse", "")] * 5
    second = repeat(cli)
    assert (second.ran, second.texts) == ([], first.texts) and "Reused 5 of 5" in second.err
    assert cli.read("out.ipynb")["metadata"]["language_info"]["name"] == "python"
    assert plan(cli, "--force") == [("run", "--force")] * 5
    data.unlink()
    assert "file data is missing" in cli("repeat", "in.ipynb", "--plan").out
    data.write_text("3")
    assert plan(cli)[1:4] == [("run", "file data changed"), ("maybe", "depends on variable n"), ("reuse", "")]
    third = repeat(cli, "-p", "k=5")
    assert (third.ran, third.texts[3]) == ([1, 2, 3], "15")
    assert [cell["execution_count"] for cell in third.cells] == [1, 2, 3, 4, 5, 6]
    assert third.cells[5]["outputs"][0]["execution_count"] == 6


@pytest.mark.extended
def test_plan_names_variables_before_library_state(cli):
    setup = "from pandas.tseries.holiday import USFederalHolidayCalendar as Calendar"
    write(cli, setup, "a = 1\nCalendar.rules.append(1)", "len(Calendar.rules) + a")
    repeat(cli)
    write(cli, setup, "a = 2\nCalendar.rules.append(2)", "len(Calendar.rules) + a")
    action, reason = plan(cli)[2]
    assert action == "maybe" and reason.endswith("variable a, the state of library pandas"), reason


def test_written_files_are_restored_unless_changes_are_to_be_kept(cli):
    result = cli.work / "result"
    write(cli, "with open('result', 'w') as f: f.write('cell')", "print(open('result').read())")
    repeat(cli)
    result.unlink()
    assert repeat(cli).ran == [] and result.read_text() == "cell"
    result.write_text("user")
    done = repeat(cli)
    assert (done.ran, done.texts[1], result.read_text()) == ([], "cell", "cell")
    assert "the cell's version was restored" in done.err
    assert (cli.work / ".after-savepoint/result.after-savepoint").read_text() == "user"
    result.write_text("user")
    done = repeat(cli, "--keep-changed-files")
    assert (done.ran, done.texts[1], result.read_text()) == ([1], "user", "user")
    assert "result changed after cell 1" in done.err


def test_cell_that_runs_keeps_an_edited_output_but_not_its_own(cli):
    source = "import os\nfor n in 'edited', 'own': open(n, 'w').write('{}')\nos.system('rm -f other')"
    write(cli, source.format("first"))
    repeat(cli)
    for name in "edited", "other":
        (cli.work / name).write_text(f"user's {name}")
    write(cli, source.format("second"))
    assert repeat(cli).err.count("It is kept as .after-savepoint/edited") == 1
    kept = sorted(path.read_text() for path in (cli.work / ".after-savepoint").iterdir())
    assert kept == ["user's edited", "user's other"]


def test_environment_and_packages_are_inputs(cli):
    site = cli.home / "site-packages"
    (site / "demo-1.0.dist-info").mkdir(parents=True)
    (site / "demo.py").write_text("import os\nMODE = os.getenv('DEMO_MODE')")
    cli.env.update(PYTHONPATH=str(site), RATE="hunter2")
    write(
        cli,
        "import os",
        "len(os.environ['RATE'])",
        "import demo",
        "demo.MODE",
        "import ctypes\nctypes.CDLL(None).getenv(b'FROM_C')",
    )
    repeat(cli)
    assert not any(b"hunter2" in path.read_bytes() for path in cli.data.glob("repeat/**/*") if path.is_file())
    for name, cells in ("UNRELATED", []), ("RATE", [1]), ("DEMO_MODE", [2, 3, 4]), ("FROM_C", [4]):
        original, cli.env = cli.env, {**cli.env, name: "new"}
        changed = "run", f"environment variable {name} changed"
        assert plan(cli) == [changed if i in cells else ("reuse", "") for i in range(5)]
        cli.env = original
    (site / "demo-1.0.dist-info").rename(site / "demo-1.1.dist-info")
    assert plan(cli)[1:4] == [("reuse", ""), *[("run", "package demo changed")] * 2]


def test_edit_inside_an_installed_package_is_an_input(cli):
    site = cli.home / "site-packages"
    (site / "demo-1.0.dist-info").mkdir(parents=True)
    module, record = site / "demo.py", site / "demo-1.0.dist-info/RECORD"
    module.write_text("RATE = 1")
    installed = base64.urlsafe_b64encode(hashlib.sha256(b"RATE = 1").digest()).decode().rstrip("=")
    record.write_text(f"demo.py,sha256={installed},8\n")
    cli.env["PYTHONPATH"] = str(site)
    write(cli, "1 + 1", "import demo", "print(demo.RATE)")
    repeat(cli)
    os.utime(record, (1, 1))  # as in a copied environment
    assert plan(cli) == [("reuse", "")] * 3
    module.write_text("RATE = 22")
    done = repeat(cli)
    assert done.ran == [1, 2] and done.texts[2].strip() == "22"


def test_secrets_are_not_cached(cli):
    cli.env["SERVICE_TOKEN"] = secret = "s3cret-0123456789"
    cells = [
        "import os\nheaders = {'key': 'Bearer ' + os.environ['SERVICE_TOKEN']}",
        "print(headers['key'][-2:])",
    ]
    write(cli, cells[0], "1")
    repeat(cli)
    write(cli, *cells)
    done = repeat(cli)
    assert (done.ran, done.texts[1]) == ([1], "89")
    assert not any(secret.encode() in path.read_bytes() for path in cli.data.rglob("*") if path.is_file())
    cli.env["SERVICE_TOKEN"] = secret[:-1] + "0"
    assert [action for action, _ in plan(cli)] == ["run", "maybe"]


def test_seed_gives_the_numbers_of_a_seeded_run(cli):
    draw = "print(random.random(), np.random.rand(), np.random.default_rng().random(), hash('a'))"
    write(cli, "import random, numpy as np", draw, "0")
    repeat(cli, "--seed", 1, "--deterministic")
    write(cli, "import random, numpy as np", draw, draw + ";")
    done = repeat(cli, "--seed", 1, "--deterministic")
    cli("run", "in.ipynb", "-o", "clean.ipynb", "--seed", 1, "--deterministic")
    assert (done.ran, done.texts) == ([2], [text_of(cell).strip() for cell in cli.read("clean.ipynb")["cells"]])
    assert {action for action, _ in plan(cli, "--seed", 1, "--deterministic")} == {"reuse"}
    assert {action for action, _ in plan(cli, "--seed", 2, "--deterministic")} == {"run"}


@pytest.mark.extended
def test_record_runs_every_cell(cli):
    write(cli, "loss = 0.5")
    repeat(cli)
    assert repeat(cli, "--record", "--metric", "loss").ran == [0]
    assert cli.read("out.ipynb")["metadata"]["reitos"]["record"]["metrics"] == {"loss": 0.5}


def test_stored_variable_is_an_input(cli):
    for rate in "12":
        cli.notebook("other.ipynb", code(f"rate = {rate}\n%store rate"))
        cli("run", "other.ipynb")
        write(cli, "%store -r rate", "print(rate)", "print(0)")
        done = repeat(cli)
    assert (done.ran, done.texts[1]) == ([0, 1], "2")


@pytest.mark.extended
def test_edited_plot_leaves_later_cells_alone(cli):
    for values in "[3, 4]", "[4, 3]":
        plots = ["import matplotlib.pyplot as plt", "plt.plot([1, 2]);", f"plt.plot({values});"]
        write(cli, *plots, "import numpy as np\nmodel = np.arange(9).sum()")
        done = repeat(cli)
    assert done.ran == [2]


@pytest.mark.extended
def test_run_stops_rather_than_update_a_file_twice(cli):
    (cli.work / "count").write_text("0")
    (cli.work / "spy.py").write_text(
        "import sys\ndef first(): return next(vars(sys.modules[MAIN])['g'])\nMAIN = '__main__'"
    )
    cells = [
        "import spy\ng = (i for i in [7] for _ in range(1))",
        "n = int(open('count').read())\nopen('count', 'w').write(str(n + 1))",
    ]
    write(cli, *cells)
    repeat(cli)
    write(cli, *cells, "spy.first()")
    assert "count has been modified" in repeat(cli, rc=1).err and (cli.work / "count").read_text() == "2"
    assert repeat(cli).texts[2] == "7" and (cli.work / "count").read_text() == "3"


@pytest.mark.extended
def test_libraries_with_their_own_lookups_and_generators(cli):
    cli.env["REITOS_PYTHON"] = str(REPO / "build/venv-repeat/bin/python")
    table = "pd.DataFrame({'city': ['Oslo', 'Rome', 'Rome']})"
    start = ["import pandas as pd\nfrom faker import Faker\nfake = Faker()"]
    start.append(table + ".to_hdf('s.h5', key='t', format='table', mode='w', data_columns=True)")
    for seed, city, last in (0, "Oslo", "0"), (1, "Rome", "0"), (1, "Rome", "fake.name()"):
        select = "len(pd.read_hdf('s.h5', 't', where='city == wanted'))"
        write(cli, *start, f"Faker.seed({seed})", f"wanted = {city!r}", select, "fake.name()", last)
        done = repeat(cli)
        cli("run", "in.ipynb", "-o", "clean.ipynb")
        assert done.texts == [text_of(cell).strip() for cell in cli.read("clean.ipynb")["cells"]]
    assert not {2, 3, 5} & set(done.ran)


@pytest.mark.extended
def test_generator_of_compiled_code_continues_after_a_reused_cell(cli):
    cli.env["REITOS_PYTHON"] = str(REPO / "build/venv-repeat/bin/python")
    imports = code("import numba, numpy as np", ["volatile"])
    start = imports, "numba.njit(lambda: np.random.seed(1))()"
    draw = "numba.njit(lambda: np.random.rand())()"
    write(cli, *start, draw)
    repeat(cli)
    write(cli, *start, draw, f"print({draw})")
    done = repeat(cli)
    cli("run", "in.ipynb", "-o", "clean.ipynb")
    assert done.texts == [text_of(cell).strip() for cell in cli.read("clean.ipynb")["cells"]]
    assert done.ran == [0, 3]


class Greeter(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(204)
        self.end_headers()


def test_unobservable_inputs_make_a_cell_volatile(cli):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Greeter) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        address = f"127.0.0.1:{server.server_port}"
        connect = f"import http.client\nc = http.client.HTTPConnection('{address}')\n"
        get = "c.request('GET', '/')\nc.getresponse().read()\n"
        write(
            cli,
            code(connect + get + "c.close()\ndel c", ["not-volatile"]),
            connect + get,
            get,
            "1",
            code("2", ["volatile"]),
            "import datetime\ndatetime.date.today()",
            "!env -i /bin/true",
            "!date",
        )
        repeat(cli)
        server.shutdown()
    assert [reason.removeprefix("volatile: ") for _, reason in plan(cli)] == [
        "",
        f"connects to {address}",
        "uses an open connection",
        "",
        "tagged volatile",
        "reads the clock",
        "uses /bin/true, which cannot be audited",
        "runs date",
    ]


@pytest.mark.extended
@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGKILL])
def test_interrupted_cell_is_not_reused(cli, stop):
    waits = "open('started', 'w').close()\n" + code_waiting_for(cli.work / "go")
    write(cli, "x = 1", f"try:\n    exec({waits!r})\nexcept KeyboardInterrupt:\n    pass")
    process = cli.start("repeat", "in.ipynb")
    wait_until((cli.work / "started").exists, "the second cell")
    process.send_signal(stop)
    process.communicate(timeout=DEADLINE)
    assert process.returncode == (130 if stop == signal.SIGINT else -stop)
    assert [action for action, _ in plan(cli)] == ["reuse", "run"]


@pytest.mark.extended
@pytest.mark.parametrize("failure", ["1 / 0", "import os; os._exit(1)"])
def test_failed_cell_runs_again(cli, failure):
    write(cli, "x = 1", failure)
    repeat(cli, rc=1)
    assert repeat(cli, rc=1).ran == [1]


@pytest.mark.extended
@pytest.mark.parametrize("victim", [b"RTSTATE", b"{"])
def test_damaged_cache_costs_a_rerun(cli, victim):
    write(cli, "x = [1]", "x")
    repeat(cli)
    for path in cli.data.glob("repeat/**/*"):
        if path.is_file() and path.read_bytes().startswith(victim):
            path.write_bytes(path.read_bytes()[:-1])
    write(cli, "x = [1]", "x * 2")
    done = repeat(cli)
    assert (done.ran, done.texts[1]) == ([0, 1], "[1, 1]")
    assert repeat(cli).ran == []


@pytest.mark.extended
def test_magics_displays_and_worker_processes(cli):
    (cli.work / "data").write_text("a")
    cells = [
        "%load_ext autoreload\n%autoreload 2\nimport multiprocessing, pickle",
        "%%reitos cpu=1\nhistory = [1]",
        "history",
        "%%time\nclass A: pass\nsaved = pickle.dumps(A())",
        "def read(name): return open(name).read()",
        "with multiprocessing.Pool(1) as pool:\n    text = pool.map(read, ['data'])",
        "shown = display(0, display_id=True)",
        "shown.update(text)",
        "text, type(pickle.loads(saved)).__name__",
    ]
    write(cli, *cells)
    assert repeat(cli).texts[2] == "[1]"
    (cli.work / "data").write_text("b")
    done = repeat(cli)
    assert (done.ran, done.texts[6:]) == ([0, 5, 6, 7, 8], ["['b']", "", "(['b'], 'A')"])


@pytest.mark.extended
def test_example_reuses_its_model_in_another_folder(cli):
    def cache_of(owner):
        return owner.data / "repeat" / hashlib.sha256(bytes(owner.work.resolve() / "in.ipynb")).hexdigest()

    shutil.copy(REPO / "examples/repeat.ipynb", cli.work / "in.ipynb")
    repeat(cli)
    with closing(Cli()) as other:
        shutil.copy(cli.work / "in.ipynb", other.work)
        shutil.copytree(cache_of(cli), cache_of(other))
        assert plan(other) == [("reuse", "")] * 6
        done = repeat(other, "-p", "color=red")
    assert done.ran == [2, 5] and "image/png" in done.cells[5]["outputs"][-1]["data"]


@pytest.mark.extended
def test_a_first_figure_does_not_affect_later_cells(cli):
    for cell in "pass", "plt.figure();":
        write(cli, "%matplotlib inline\nimport matplotlib.pyplot as plt", cell, "plt.figure();", "total = 1")
        done = repeat(cli)
    assert len(done.ran) == 1, done.err


@pytest.mark.extended
def test_training_is_reused_when_plots_change(cli):
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    training_notebook.write_data(cli.work, 256)
    cells = {"parameters": "epochs, workers = 2, 1", **training_notebook.CELLS}
    write(cli, *cells.values())
    first = repeat(cli)
    assert plan(cli) == [("reuse", "")] * len(cells)
    assert repeat(cli).ran == []
    assert "FloatProgressModel" in json.dumps(cli.read("out.ipynb")["metadata"]["widgets"])
    edited = ["explore", "plot", "evaluate"]
    write(cli, *("pass\n" * (name in edited) + source for name, source in cells.items()))
    second = repeat(cli)
    assert [list(cells)[i] for i in second.ran] == edited and "Restarting" not in first.err + second.err
    assert [cell["outputs"] for cell in second.cells[4:]] == [cell["outputs"] for cell in first.cells[4:]]


@pytest.mark.extended
def test_files_read_by_native_libraries(cli):
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    (cli.work / "data.csv").write_text("a\n1\n")
    write(
        cli,
        "import duckdb, polars",
        "polars.scan_csv('data.csv').sum().collect().item()",
        "duckdb.sql(\"select sum(a) from 'data.csv'\").fetchall()[0][0]",
    )
    assert repeat(cli).texts == ["", "1", "1"]
    assert plan(cli) == [("reuse", "")] * 3
    (cli.work / "data.csv").write_text("a\n2\n")
    assert plan(cli)[1:] == [("run", "file data.csv changed")] * 2


# The edit changes the number that replaces {}.
NATIVE_STATE = {
    "table edited": ["duckdb.sql('create table t as select {} x')", "duckdb.sql('from t').fetchall()"],
    "table needed": ["duckdb.sql('create table t as select 7')", "duckdb.sql('from t limit {}').fetchall()"],
    "macro needed": ["duckdb.sql('create macro f(x) as -x')", "duckdb.sql('select f({})').fetchall()"],
    "option edited": ["pl.Config.set_float_precision({});", "print(pl.Series([1 / 7]))"],
    "seed edited": ["pl.set_random_seed({})", "pl.int_range(99, eager=True).sample(9).to_list()"],
    "stream continues": [
        "pl.set_random_seed(0)\ns = pl.int_range(99, eager=True)",
        "s.sample(9).to_list()",
        "s.sample(9).to_list(), {}",
    ],
}


@pytest.mark.extended
@pytest.mark.parametrize("name", NATIVE_STATE)
def test_state_in_native_libraries(cli, name):
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    for number in 1, 2:
        write(cli, "import duckdb, polars as pl", *(cell.format(number) for cell in NATIVE_STATE[name]))
        texts = repeat(cli).texts
    cli("run", "in.ipynb", "clean.ipynb")
    assert texts == [text_of(cell).strip() for cell in cli.read("clean.ipynb")["cells"]]


@pytest.mark.extended
def test_gpu_tensors_and_autograd_graphs_beside_a_daemon(cli, tmp_path):
    """The GPU is a test double, which copies data but does not compute."""
    cells = [
        "import torch",
        "%%reitos gpu=1\nt = torch.arange(3).cuda()",
        "w = torch.ones(1, requires_grad=True)",
        "y = w * 2",
    ]
    (folder := tmp_path / ".nv").mkdir()  # the audit ignores the driver's folder, and so the double's files
    with closing(GpuLab(folder)) as lab:
        cli.env = {**lab.daemon.env, "REITOS_DATA": str(lab.daemon.data), "REITOS_PYTHON": ML_PYTHON}
        write(cli, *cells)
        repeat(cli)
        write(cli, *cells, "print(t.device, t.cpu())")
        done = repeat(cli)
        assert (done.ran, done.texts[4]) == ([4], "cuda:0 tensor([0, 1, 2])")
        write(cli, *cells, "y.backward()", "w.grad")
        done = repeat(cli)
        assert done.texts[5] == "tensor([2.])" and "Restarting the kernel for cell 5" in done.err
        assert repeat(cli).ran == []


def test_inexact_variable_from_the_cache_is_named(cli):
    (cli.work / "lossy.py").write_text(
        "import zlib\nclass Model:\n    def __init__(self): self.hooks = [zlib.compressobj()]\n"
        "    def __getstate__(self): return {}")
    for number in 1, 2:
        write(cli, "import lossy; model = lossy.Model()", f"print(bool(model), {number})")
        done = repeat(cli)
    assert done.ran == [1] and "model (Model does not pickle its hooks)" in done.err


def test_only_connections_from_outside_make_a_server_volatile(cli):
    serve = """import os, socket
def serve(is_own):
    with socket.create_server(('127.0.0.1', 0)) as server:
        if is_own:
            socket.create_connection(server.getsockname()).sendall(b'own')
        else:
            os.mkdir(f'port.{server.getsockname()[1]}')
        return server.accept()[0].recv(9)"""
    write(cli, serve, "serve(True)", "serve(False)")
    with cli.start("repeat", "in.ipynb") as process:
        wait_until(lambda: list(cli.work.glob("port.*")), "the server")
        port = int(next(cli.work.glob("port.*")).suffix[1:])
        with socket.create_connection(("127.0.0.1", port)) as worker:
            worker.sendall(b"outside")
        process.communicate(timeout=scaled(170))
    assert [reason for _, reason in plan(cli)[1:]] == [
        "starts a server, which cell 3 may need",
        f"volatile: receives data from outside on 127.0.0.1:{port}",
    ]


NUMBERING_LOGGER = """import os
def fit(text):
    folder = f"logs/{len(os.listdir('logs')) if os.path.isdir('logs') else 0}"
    os.makedirs(folder)
    with open(folder + "/metrics", "w") as file:
        file.write(text)"""


def test_a_librarys_own_logs_are_not_inputs(cli):
    (site := cli.home / "site-packages").mkdir()
    (site / "demo.py").write_text(NUMBERING_LOGGER)
    cli.env["PYTHONPATH"] = str(site)
    newest = "print(open(max(glob.glob('logs/*/metrics'))).read())"
    for text in "ab":
        write(cli, "import demo, glob", f"demo.fit({text!r})", newest)
        assert repeat(cli).texts[2] == text
        assert plan(cli) == [("reuse", "")] * 3
    (cli.work / "logs/foreign").touch()
    assert plan(cli)[1] == ("run", "folder logs changed")
    (cli.work / "logs/foreign").unlink()
    write(cli, "import demo, glob", "demo.fit('a')", newest)
    assert plan(cli)[1][0] == "run"  # the newest log is of the other version


def test_job_identifier_counts_only_where_it_is_named(cli):
    (cli.work / "job.sh").write_text("echo $SLURM_JOB_ID > id")
    cli.env.update(SLURM_JOB_ID="900001", SLURM_ARRAY_TASK_ID="1")
    scan = "import os, time, urllib.request\nurllib.request.getproxies();"
    write(cli, scan, "os.system('true')", "os.system('sh job.sh')", "time.sleep(1), os.getenv('SLURM_JOB_ID')")
    repeat(cli)
    cli.env["SLURM_JOB_ID"] = "900002"
    done = repeat(cli)
    assert done.ran == [2, 3] and "last time): environment variable SLURM_JOB_ID changed." in done.err
    cli.env["SLURM_ARRAY_TASK_ID"] = "2"
    assert [action for action, _ in plan(cli)] == ["reuse", "run", "run", "reuse"]


@pytest.mark.extended
def test_object_that_holds_a_widget_is_restored_unless_that_is_updated(cli):
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    first = "import ipywidgets\nheld = {'bar': ipywidgets.IntProgress(3)}\ndisplay(held['bar'])"
    for last, ran in ("0", [0, 1]), ("held['bar'].value", [1]), ("held['bar'].value = 77", [0, 1]):
        write(cli, first, last)
        assert repeat(cli).ran == ran
        assert "IntProgressModel" in json.dumps(cli.read("out.ipynb")["metadata"]["widgets"])
    assert '"value": 77' in json.dumps(cli.read("out.ipynb")["metadata"]["widgets"])
    write(cli, first, "import gc\nheld.clear()\ngc.collect();")
    done = repeat(cli)
    assert (done.ran, done.cells[1]["outputs"]) == ([1], [])


def test_patching_the_environment_does_not_read_job_identifiers(cli):
    write(cli, "import os\nfrom unittest import mock", "with mock.patch.dict(os.environ, A='1'): pass", "1")
    for job, ran in ("1001", [0, 1, 2]), ("1002", []):
        cli.env["SLURM_JOB_ID"] = job
        assert repeat(cli).ran == ran


def test_object_that_holds_a_display_is_restored_unless_that_is_updated(cli):
    first = "held = {'bar': display(1, display_id=True)}\nheld['bar'].update(2)"
    for last, ran, shown in ("0", [0, 1], "2"), ("len(held)", [1], "2"), ("held['bar'].update(3)", [0, 1], "3"):
        write(cli, first, last)
        done = repeat(cli)
        assert (done.ran, done.texts[0]) == (ran, shown)
    write(cli, first, "0")
    assert repeat(cli).texts[0] == "2"


def test_volatile_cell_keeps_its_unseeded_numbers(cli):
    load = "import os, numpy\nos.getpid()\nweight = numpy.random.rand() + 0 * trial"
    load += "\nopen(os.path.expanduser('~/downloaded'), 'w').close()"
    write(cli, code("trial = 1", ["parameters"]), load, "weight, numpy.random.rand()")
    first, second = repeat(cli), repeat(cli)
    assert second.ran == [1] and "same unseeded random numbers" in second.err
    cli("pack", "in.ipynb", "-o", "study.ipynb")
    cli("unpack", "study.ipynb", "--trust")
    assert "Reused 2 of 3" in cli("repeat", "study/in.ipynb", "-o", "out.ipynb").err
    assert len({done.texts[-1] for done in (first, repeat(cli, "-p", "trial=2"), repeat(cli, "--force"))}) == 3


@pytest.mark.parametrize("effect", ["", "os.getpid()"], ids=["reused", "volatile"])
def test_tagged_cell_draws_new_numbers_after_an_earlier_draw(cli, effect):
    load, draw = f"import os, numpy\n{effect}\nweight = numpy.random.rand()", "numpy.random.rand()"
    write(cli, load, draw)
    untagged = repeat(cli)
    write(cli, load, code(draw, ["volatile"]))
    runs = untagged, repeat(cli), repeat(cli)
    assert len({done.texts[1] for done in runs}) == 3
    assert (0 in runs[2].ran) == bool(effect)


@pytest.mark.extended
def test_tagged_cells_draw_new_numbers_from_pytorch(cli):
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    draws = [f"torch.rand(4, generator={name}).tolist()" for name in (None, "unseeded", "seeded")]
    setup = "import torch", "unseeded = torch.Generator()\nunseeded.seed()", "seeded = torch.Generator()"
    tagged = [code(draw, ["volatile"]) for draw in draws]
    write(cli, *setup, *draws, *tagged, "torch.manual_seed(1);", code(draws[0], ["volatile"]))
    first, second = repeat(cli), repeat(cli)
    assert [index for index, text in enumerate(first.texts) if text != second.texts[index]] == [1, 4, 6, 7]
    assert "variable seeded continues from cell 3" in second.err


def test_replayed_numbers_are_reported_and_optional(cli):
    write(cli, "import os, random, numpy\nos.getpid()\nrandom.seed(0)\nnumpy.random.rand()")
    first, second = repeat(cli), repeat(cli)
    assert second.texts == first.texts and "same unseeded random numbers" in second.err
    cli.env["REITOS_REPEAT_UNSEEDED"] = "fresh"
    third = repeat(cli)
    assert third.texts != first.texts and "unseeded" not in third.err


def test_seeded_numbers_are_not_reported_as_replayed(cli):
    write(cli, "import os, numpy\nos.getpid()\nnumpy.random.seed(0)\nnumpy.random.rand()")
    first, second = repeat(cli), repeat(cli)
    assert second.texts == first.texts and "unseeded" not in second.err


def test_an_expensive_cell_names_the_volatile_cell_behind_it(cli):
    load, rest = "a = os.urandom(8)", ("b = os.getpid() * 0", "c = a.hex()", "time.sleep(1)\nb, c")
    write(cli, "import os, time", load, *rest)
    repeat(cli)
    remedy = "variable c changed. Volatile cell 2 gave other values; tag it not-volatile to reuse its result.\n"
    assert remedy in repeat(cli).err
    write(cli, "import os, time", code(load, ["not-volatile"]), *rest)
    repeat(cli)
    assert repeat(cli).ran == [2]


def test_a_late_import_does_not_add_a_restored_handler_again(cli, tmp_path):
    library = tmp_path / "site-packages/lazy"
    library.mkdir(parents=True)
    (library / "__init__.py").write_text("def load():\n    import lazy.part")
    (library / "part.py").write_text("import logging as l\nl.getLogger('Part').addHandler(l.StreamHandler())")
    cli.env["PYTHONPATH"] = str(library.parent)
    count = "lazy.load()\nlen(logging.getLogger('Part').handlers)"
    write(cli, "import lazy, logging\nlazy.load()", code(count, ["volatile"]), "'trained'")
    first, second = repeat(cli), repeat(cli)
    assert (second.ran, second.texts) == ([1], first.texts)


def test_a_librarys_new_lock_file_is_not_an_input(cli):
    lock = "os.makedirs('{0}', exist_ok=True)\nheld = logging.FileHandler('{0}/lock', 'a+')\n"
    lock += "fcntl.flock(held.stream, fcntl.LOCK_EX)\nheld.close()\ndel held"
    tested = "print(os.path.exists('b/lock'))\n" + lock.format("b")
    opened = "try:\n    open('c/lock', 'r+').close()\nexcept OSError:\n    print('new')\n" + lock.format("c")
    exclusive = "os.makedirs('d', exist_ok=True)\ntry:\n    logging.FileHandler('d/lock', 'x').close()\n"
    exclusive += "except OSError:\n    print('taken')"
    write(cli, "import fcntl, logging, os", lock.format("a"), tested, opened, exclusive)
    assert repeat(cli).texts[2:] == ["False", "new", ""]
    assert plan(cli)[1] == ("reuse", "")
    second = repeat(cli)
    assert 1 not in second.ran and second.texts[2:] == ["True", "", "taken"]
    (cli.work / "a/lock").write_text("data")
    assert plan(cli)[1][0] == "run"


def test_reading_an_open_log_reports_the_flush(cli):
    write(cli, "log = open('log', 'w')", "log.write('a')", "open('log').read()")
    for ran in [0, 1, 2], []:
        done = repeat(cli)
        assert done.ran == ran and "Cell 3 uses log while it is open" in done.err
        assert (cli.work / "log").read_text() == "a"
