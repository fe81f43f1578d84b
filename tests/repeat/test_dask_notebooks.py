"""`reitos repeat` on notebooks with a real Dask cluster."""

import os
import re
from contextlib import closing

import pytest
from cli import REPO, Cli, code, text_of
from session_pairs import CLIENT, FINAL_STATE, session_pair

PYTHON = os.environ.get("REITOS_DASK_PYTHON", str(REPO / "build/venv-dask/bin/python"))


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        made.env["REITOS_PYTHON"] = PYTHON
        yield made


def execute(cli, command, cells):
    """Returns the process, with the indexes of the cells that `ran` and the `texts` of all."""
    cli.notebook("n.ipynb", *map(code, cells))
    done = cli(command, "n.ipynb", "-o", "out.ipynb", timeout=170)
    cells = cli.read("out.ipynb")["cells"]
    done.ran = [i for i, cell in enumerate(cells) if not cell["metadata"].get("reitos", {}).get("reused")]
    done.texts = [text_of(cell).strip() for cell in cells]
    return done


def test_client_invalidates_no_later_cell(cli):
    cells = [CLIENT, "model = sum(range(1000))", "n = client.submit(abs, -2).result()"]
    cells.append("m = da.ones(3).sum().compute()")
    execute(cli, "repeat", [*cells, "model"])
    (cli.work / "unrelated").touch()
    done = execute(cli, "repeat", [*cells, "print(client.submit(sum, [model, n, m]).result())"])
    assert (done.ran, done.texts[-1]) == ([0, 4], "499505.0")


@pytest.mark.extended
def test_cell_that_prepares_workers_runs_again(cli):
    cells = [CLIENT, "import os\nclient.run(lambda: os.environ.update(MODE='set'));"]
    execute(cli, "repeat", [*cells, "1"])
    done = execute(cli, "repeat", [*cells, "print(client.submit(os.getenv, 'MODE').result())"])
    assert (done.ran, done.texts[-1]) == ([0, 1, 2], "set")


@pytest.mark.extended
@pytest.mark.parametrize("start", [CLIENT, "import dask.array as da"], ids=["cluster", "threads"])
def test_expensive_library_tasks_are_reused_until_their_file_changes(cli, start):
    def total(version):
        cell = f"print(dd.read_csv('data.csv').x.sum().compute(), {version})"
        done = execute(cli, "repeat", [start, "import dask.dataframe as dd", cell])
        assert "not cached" not in done.err
        return done.texts[-1], int(re.search(r"Cell 3: reused (\d+)", done.err)[1]) > 0

    (cli.work / "data.csv").write_text("x,y\n" + "1,some text\n" * 1_000_000)
    assert [total(1), total(2)] == [("1000000 1", False), ("1000000 2", True)]
    (cli.work / "data.csv").write_text("x,y\n" + "1,some text\n" * 999_999 + "2,some text\n")
    assert total(2) == ("1000001 2", False)


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(6))
def test_seeded_pair(cli, seed):
    cells, index, source = session_pair(seed, dask=True)
    execute(cli, "repeat", [*cells, FINAL_STATE])
    edited = [*filter(None, [*cells[:index], source, *cells[index + 1 :]]), FINAL_STATE]
    repeated = execute(cli, "repeat", edited)
    assert repeated.texts == execute(cli, "run", edited).texts
    assert len(repeated.ran) < len(edited)


# In these cells, V is 1 in the first run and 2 in the second. Each comes with its output in the second run.
GRAPH_IMPORTS = """import dask, dask.dataframe as dd, math, numpy as np, os, pandas as pd, random, time
from dask import delayed
def load(name): return pd.DataFrame({'k': range(8), 'x': int(open(name).read())})
def read(name): return dd.from_map(load, [name] * 4, meta={'k': int, 'x': int})
def sample(): return np.random.default_rng().random()"""
REUSED_GRAPHS = {
    "lazy = read('same').shuffle('k'); df = lazy.persist(); print(df.x.sum().compute())": "32",
    "print(df.groupby('x').k.apply(lambda k: [len(k)], meta=('k', object)).compute().tolist())": "[[32]]",
    "print(len(df.merge(read('same'), on='k', broadcast=False).compute()))": "128",
    "class C: pass\nprint({type(c) is C for c in dask.compute(*(delayed(C)() for _ in range(8)))})": "{True}",
}
CHANGED_GRAPHS = {
    "print(lazy.map_partitions(lambda part: part * V).x.sum().compute())": "64",
    "edited = read('edited').shuffle('k').persist(); print(edited.x.sum().compute())": "64",
    "k = V\nprint(df.x.map_partitions(lambda x: x * k).sum().compute())": "64",
    "print(delayed(lambda: os.environ['SETTING'])().compute())": "2",
    "def bump(a): a += 1; return 0\nheld = delayed(np.zeros)(1).persist()\n"
    "print(held.sum().compute(), delayed(bump)(held).compute(), held.sum().compute())": "0.0 0 1.0",
    "client.submit(lambda: random.seed(V)).result()\n"
    "print(delayed(lambda: random.randrange(99))().compute())": "7",
    "client.submit(lambda: setattr(math, 'k', V)).result(); print(delayed(lambda: math.k)().compute())": "2",
    "print(len({delayed(sample)().compute() for _ in range(V)}))": "2",
    "def noisy(): return [sample()]\nfirst = [delayed(max)(delayed(noisy)()).compute() for _ in range(V - 1)]\n"
    "print(first != delayed(noisy)().compute())": "True",
    "r = da.random.default_rng().random(4).persist()\n"
    "print(r.max().compute() == r.compute().max() * V / 2)": "True",
    "print(time.time() <= delayed(time.time)().compute())": "True",
    "print(pd.Timestamp.now() <= delayed(pd.Timestamp.now)().compute())": "True",
    "def poll():\n    while not os.path.exists('goV'): time.sleep(0.01)\n    return 1\n"
    "later = (delayed(poll)().persist() + 1).persist(); open('goV', 'w').close(); print(later.compute())": "2",
    "delayed(lambda: open('log', 'a').write('x'))().compute(); print(open('log').read())": "xx",
    # The second graph finds the module already imported. Keep this last: it affects all later graphs.
    "def f(n):\n    import helper\n    return helper.value() + n\n"
    "print(delayed(f)(0).compute(), delayed(f)(1).compute())": "2 3",
}


def count_tasks(done):
    """The reused and the counted tasks, by the cell's index."""
    found = re.findall(r"Cell (\d+): reused (\d+) of (\d+)", done.err)
    return {int(cell) - 1: (int(reused), int(total)) for cell, reused, total in found}


@pytest.mark.timeout(360)
def test_a_graph_is_reused_only_if_nothing_that_it_uses_changed(cli):
    cases = REUSED_GRAPHS | CHANGED_GRAPHS
    (cli.work / "same").write_text("1")
    for version in "12":
        (cli.work / "edited").write_text(version)
        (cli.work / "helper.py").write_text(f"def value(): return {version}")
        cli.env["SETTING"] = version
        cells = [f"{source}\nrun = V".replace("V", version) for source in cases]
        done = execute(cli, "repeat", [CLIENT, GRAPH_IMPORTS, *cells])
    assert dict(zip(cases, done.texts[2:])) == cases
    for index in range(2, 2 + len(REUSED_GRAPHS)):
        reused, total = count_tasks(done)[index]
        assert reused == total >= 8, done.err


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_persisted_frame_on_two_workers_with_damage_and_new_graphs(cli):
    def repeat(last):
        start = "from distributed import Client\nclient = Client(n_workers=2, dashboard_address=None)"
        persist = "lazy = read('data').shuffle('k'); df = lazy.persist()\n"
        persist += "one = delayed(abs)(delayed(int)('-1')); kept = one.persist()"
        return execute(cli, "repeat", [start, GRAPH_IMPORTS, persist, "print(df.x.sum().compute())", last])

    (cli.work / "data").write_text("1")
    repeat("df")
    done = repeat("print(len(lazy.compute()), df.k.sum().compute(), (one + 1).compute())")
    assert done.texts[-1].endswith("32 112 2") and count_tasks(done)[2][0] >= 8
    assert "run_spec" not in str(cli.read("out.ipynb"))
    for part in cli.data.glob("repeat/*/tasks/*/*.part"):
        part.write_bytes(part.read_bytes()[:-3])
    assert repeat("print(len(df))").texts[-1].endswith("32")
    (cli.work / "data").write_text("2")
    assert repeat("print(len(df))").texts[3].endswith("64")


@pytest.mark.extended
def test_a_shuffle_that_runs_again_transfers_every_partition(cli):
    start = """import dask.dataframe as dd
df = dd.from_dask_array(da.arange(4_000_000, chunks=2_000_000), columns='k').to_frame().shuffle('k')"""
    for factor in 1, 2:
        cell = f"print(df.map_partitions(lambda part: len(part) * {factor}).compute().sum())"
        assert execute(cli, "repeat", [CLIENT, start, cell]).texts[-1] == str(4_000_000 * factor)


def test_caching_keeps_a_worker_within_its_memory_limit(cli):
    start = CLIENT.replace("n_workers=1", "n_workers=1, memory_limit='800MB'")
    cell = "x = da.arange(40_000_000, chunks=-1).persist(); print(x.max().compute())"
    assert execute(cli, "repeat", [start, cell]).texts[-1] == "39999999"
