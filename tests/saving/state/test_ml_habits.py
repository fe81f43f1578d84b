"""The state that ordinary ML notebooks leave behind survives sleep and kill -9."""

import http.server
import json
import os
import threading

import pytest
from daemon import REPO, Daemon
from idle_notebook import Sleeper
from ml_sessions import crash, run_cells, sleep
from waiting import scaled, wait_until

HABITS = {habit["name"]: (habit["cells"], habit["check"])
          for habit in json.loads((REPO / "tests/lib/data/ml-habits.json").read_text())}
LOADER = "import torch\nfrom torch.utils.data import DataLoader\n"
HABITS |= {
    "duckdb_setting": (["import duckdb as db; db.sql('SET default_order = descending')"],
                       "assert db.sql('from range(2) order by all').fetchall() == [(1,), (0,)]\nprint('OK')"),
    "duckdb_seed": (["import duckdb; duckdb.execute('select setseed(0.5)').fetchall()"], "print('OK')"),
    "bars_in_variables": ([LOADER + """
import tqdm, tqdm.auto
loader = DataLoader(range(6), batch_size=2, num_workers=1)
bars = [tqdm.auto.tqdm(enumerate(loader), leave=False), tqdm.tqdm(i for i in range(3)), tqdm.auto.tqdm(loader)]
for bar in bars:
    for item in bar: pass
manual = tqdm.auto.tqdm(total=5); manual.update(2)"""], """
manual.update(3); manual.close()
assert [(bar.n, len(list(bar))) for bar in bars] == [(3, 0), (3, 0), (3, 3)]
assert manual.container.children[1].value == 5 and tqdm.tqdm(total=1).pos == 0
print("OK")"""),
    "shuffle_order_of_persistent_workers": ([LOADER + """
loader = DataLoader(range(30), batch_size=10, shuffle=True, num_workers=1, persistent_workers=True)
next(iter(loader))
with torch.random.fork_rng([]): want = [batch.tolist() for batch in loader], torch.rand(1)"""], """
assert want == ([batch.tolist() for batch in loader], torch.rand(1))
print("OK")"""),
    "unflushed_events": (["""
from torch.utils.tensorboard import SummaryWriter
writer = SummaryWriter("events")
for step in range(20): writer.add_scalar("a", step, step)"""], """
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
writer.add_scalar("a", 20, 20); writer.close()
assert [event.step for event in EventAccumulator("events").Reload().Scalars("a")] == list(range(21))
print("OK")"""),
    "hf_training": (["""
import torch, transformers
from tqdm.auto import tqdm
lm = transformers.GPT2LMHeadModel(transformers.GPT2Config(n_layer=1, n_head=1, n_embd=8, vocab_size=20))
opt, ids = torch.optim.AdamW(lm.parameters()), torch.tensor([[1, 2, 3]])
for step in (bar := tqdm(range(2))):
    outputs = lm(ids, labels=ids); outputs.loss.backward(); opt.step()
want = outputs.loss.item()"""], """
assert outputs.loss.item() == want and outputs["logits"] is outputs.logits
lm(ids, labels=ids).loss.backward(); opt.step()
print("OK")"""),
    "displayed_graph": (["import torch\ntorch.ones(1, requires_grad=True) * 2"],
                        "assert _.item() == 2\nprint('OK')"),
    "overridden_tf32": (["import torch", "torch.backends.cuda.matmul.allow_tf32 = True",
                         "torch.set_float32_matmul_precision('medium')"],
                        "assert torch.get_float32_matmul_precision() == 'medium'\nprint('OK')"),
    "polars_rows": (["import polars as pl", "pl.Config.set_tbl_rows(2)\nwant = str(pl.Series(range(9)))"],
                    "assert str(pl.Series(range(9))) == want and '4' not in want.split('[')[-1]\nprint('OK')"),
    "polars_precision": (["import polars as pl", "pl.Config.set_float_precision(2)"],
                         "assert '0.14\\n' in str(pl.Series([1 / 7]))\nprint('OK')"),
    "function_named_like_its_module": (["from torch.autograd import gradcheck"],
                                       "assert callable(gradcheck)\nprint('OK')"),
}
# case -> (why the kernel stays awake, the notice after a crash)
UNSAVED = {
    "backward_in_next_cell": ("out has an autograd graph", "Restored without an autograd graph: out."),
    "duckdb_seed": ("setseed() in cell [1]", "again: setseed() in cell [1]"),
    "polars_seed": ("pl.set_random_seed() in cell [2]", "again: pl.set_random_seed() in cell [2]"),
}
SLOW_IMPORTS = {"boosters_sklearn_api", "gridsearch_n_jobs", "hf_from_pretrained", "statsmodels_formula",
                "torch_compile", "xgboost_dmatrix", "seaborn_theme_colors", "summary_writer", "hf_training"}
# The quick suite interrupts each case once: these by sleep, which they could prevent, and the rest by a crash.
QUICK_SLEEP = {"top_level_loss", "loader_workers_finished", "loader_persistent_workers", "tqdm_auto_finished",
               "tokenizers_parallelism_env", "bars_in_variables", "unflushed_events", "displayed_graph"}


def case(name, *args, quick=True):
    return pytest.param(name, *args, marks=() if quick and name not in SLOW_IMPORTS else pytest.mark.extended)


@pytest.fixture(scope="module")
def shared():
    daemon = Daemon(python=REPO / "build/venv-ml/bin/python", preload="numpy,torch,torch._dynamo",
                    sleep_after=1, env={"OMP_NUM_THREADS": "1", "HF_HUB_DISABLE_TELEMETRY": "1"})
    try:
        yield daemon.start()
    finally:
        daemon.close()


@pytest.fixture
def nb(shared, request):
    notebook = Sleeper(shared, request.node.name.replace("[", "-").replace("]", "") + "/a.ipynb")
    yield notebook
    notebook.server.stop_kernel(notebook.kid)


@pytest.mark.parametrize(("name", "interruption"), [
    case(name, how, quick=(how is sleep) == (name in QUICK_SLEEP))
    for name in HABITS if name not in UNSAVED for how in (crash, sleep)])
def test_survives(nb, name, interruption):
    cells, check = HABITS[name]
    run_cells(nb, cells)
    interruption(nb)
    result = nb.run(check, timeout=scaled(150))
    assert "OK\n" in result.text
    notice = nb.shown(result)
    assert "was restored" in notice
    assert not any(word in notice.lower() for word in ("not ", "missing", "without")), notice


@pytest.mark.parametrize("name", [case(name) for name in UNSAVED])
def test_unsaved_state_is_named(nb, name):
    reason, notice = UNSAVED[name]
    run_cells(nb, HABITS[name][0])
    nb.run("%reitos keep off")
    wait_until(lambda: reason in (nb.model()["awake"] or ""), reason)
    crash(nb)
    assert notice in nb.shown(nb.run("pass", timeout=scaled(150)))


def test_live_graph_yields_to_a_request_for_other_devices_and_to_backward(nb):
    cells, check = HABITS["backward_in_next_cell"]
    nb.run("\n".join(cells), timeout=scaled(150))
    assert "out has an autograd graph" in nb.stays()
    assert nb.text("import reitos.kernel.current as k; print(k.keeper.idle.reasons(True))") == "[]"
    assert nb.text(check) == "OK"
    nb.sleeps()


def test_interactive_widget_prevents_sleep(nb):
    nb.run("import ipywidgets, tqdm.auto; list(tqdm.auto.trange(3)); button = ipywidgets.Button()")
    assert nb.stays() == "2 widgets or other comms open"  # the button and its style


def test_jupyterlabs_control_comm_is_neither_saved_nor_counted(nb):
    nb.run("import ipywidgets, comm")
    nb.run("get_ipython().kernel.comm_manager.comm_open(None, None, {'buffers': [],\n"
           "    'content': {'comm_id': 'tab', 'target_name': 'jupyter.widget.control', 'data': {}},\n"
           "    'metadata': {'version': '1.0.0'}})")
    opened = "print(list(comm.get_comm_manager().comms), ipywidgets.Widget._control_comm is not None)"
    assert nb.text(opened) == "['tab'] True"
    nb.sleeps()
    assert nb.text(opened) == "[] False"


def test_joblib_workers(nb):
    def own_semaphores():
        return {name for name in os.listdir("/dev/shm") if name.startswith(prefix)} - leftovers

    leftovers = set(os.listdir("/dev/shm"))  # a killed process may have had this kernel's PID
    nb.run("import joblib, os\nfrom joblib.externals.loky import get_reusable_executor\nos.mkfifo('fifo')\n"
           "get_reusable_executor(1).submit(lambda: open('fifo').read()); None")
    assert "process" in nb.stays()
    prefix = f"sem.loky-{nb.model()['pid']}-"
    assert own_semaphores()
    nb.run("open('fifo', 'w').close()")
    nb.sleeps()
    assert not own_semaphores()
    assert nb.text("print(joblib.Parallel(2)(joblib.delayed(abs)(-i) for i in range(3)))") == "[0, 1, 2]"
    nb.sleeps()


class KeepAliveHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        self.server.connections.add(self)
        try:
            super().handle()
        finally:
            self.server.connections.remove(self)

    def do_GET(self):
        body = b'{"id": "tiny"}'
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def web():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), KeepAliveHandler) as server:
        server.connections = set()
        server.setup = (f"import os; url = 'http://127.0.0.1:{server.server_port}'\n"
                        "os.environ.update(HF_ENDPOINT=url, no_proxy='127.0.0.1')\n")
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield server
        server.shutdown()


CLIENTS = {
    "requests": ("import requests; session = requests.Session()", "(r := session.get(url)).json()['id']"),
    "urllib3": ("import urllib3; pool = urllib3.PoolManager()", "pool.request('GET', url).json()['id']"),
    "huggingface_hub": ("import huggingface_hub", "huggingface_hub.model_info('tiny').id"),
}


@pytest.mark.parametrize("client", CLIENTS)
def test_idle_connection_allows_sleep(nb, web, client):
    setup, request = CLIENTS[client]
    run_cells(nb, [web.setup, setup, request])
    assert len(web.connections) == 1
    sleep(nb)
    assert nb.text(f"print({request})") == "tiny"


@pytest.mark.parametrize("request_code", [
    "import requests; r = requests.get(url, stream=True)",
    "import httpx2; c = httpx2.Client(); r = c.send(c.build_request('GET', url), stream=True)"],
    ids=["requests", "httpx"])
def test_unread_response_prevents_sleep(nb, web, request_code):
    nb.run(web.setup + request_code)
    assert f"connection open: 127.0.0.1:{web.server_port}" in nb.text("%reitos status")


def test_only_native_settings_that_ran_are_repeated(nb):
    nb.run("import pyarrow as pa\npa.set_cpu_count(2 + 1)")
    nb.run("pa.set_io_thread_count(5)\n1 / 0\npa.set_io_thread_count(6)", status="error")
    nb.run("if False:\n    pa.set_cpu_count(9)")
    crash(nb)
    result = nb.run("print(pa.cpu_count(), pa.io_thread_count())")
    assert result.text == "3 5\n" and "pa.set_cpu_count() in cell [3]" in nb.shown(result)
