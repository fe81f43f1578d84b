"""The task cache under `reitos repeat`, with real executors and a real Dask LocalCluster."""

import base64
import contextlib
import hashlib
import os
import re
import signal
import subprocess

import pytest
from cli import BUILD, PYTHON, REPO, Cli, code, text_of
from variations import quick_and_extended
from waiting import scaled, wait_until

DASK_PYTHON = REPO / "build/venv-dask/bin/python"
TASKS = int(os.environ.get("REITOS_TEST_TASKS", 10))
CLIENT = (
    "from distributed import Client\n"
    "client = Client(n_workers=1, threads_per_worker=2, dashboard_address=None, silence_logs=50)"
)
POOLS = {
    "threads": "from concurrent.futures import ThreadPoolExecutor\npool = ThreadPoolExecutor(2)",
    "processes": "from concurrent.futures import ProcessPoolExecutor\npool = ProcessPoolExecutor(2)",
    "dask": CLIENT + "\npool = client.get_executor()",
}


@pytest.fixture
def cli():
    cli = Cli()
    cli.env["REITOS_PYTHON"] = str(DASK_PYTHON)
    yield cli
    cli.close()


def repeat(cli, *cells, options=()):
    """Returns each cell's text, and the number of reused tasks by cell number."""
    cli.notebook("n.ipynb", *(code(cell) if isinstance(cell, str) else cell for cell in cells))
    report = cli("repeat", "n.ipynb", "-o", "out.ipynb", *options, timeout=scaled(170)).err
    print(report)
    return (
        [text_of(cell).strip() for cell in cli.read("out.ipynb")["cells"]],
        {int(cell): int(count) for cell, count in re.findall(r"Cell (\d+): reused (\d+) of", report)},
    )


@pytest.mark.parametrize("pool", quick_and_extended(POOLS, ["dask"]))
def test_only_missing_tasks_run_after_a_kill(cli, pool):
    half = TASKS // 2
    cells = [
        POOLS[pool],
        f"""import os, time
def square(n):
    while n >= {half} and not os.path.exists("release"):
        time.sleep(0.01)
    return n * n
print(sum(pool.map(square, range({half}))) + sum(pool.map(square, range({half}, {TASKS}))))""",
    ]
    cli.notebook("n.ipynb", *map(code, cells))
    run = cli.start("repeat", "n.ipynb", "-o", "out.ipynb")

    def outcomes():
        assert run.poll() is None, run.communicate()
        return [
            line
            for path in cli.data.glob("repeat/*/local/task-runs/*/outcomes")
            for line in path.read_text().splitlines()
        ]

    wait_until(lambda: len(outcomes()) >= half, "half of the tasks", scaled(150))
    assert outcomes() == ["stored"] * half

    def kill_all():
        for pid in (alive := cli.processes()):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return not alive

    wait_until(kill_all, "the exit of the run's processes")
    run.communicate()
    (cli.work / "release").touch()
    texts, reused = repeat(cli, *cells)
    assert (texts[1], reused) == (str(sum(n * n for n in range(TASKS))), {2: half})


# name: (definitions, in which V is 1 and then 2; reused tasks; output of the second run)
CASES = {
    "unchanged": ("def f(n): print('task', n); return n", 2, "task 0\ntask 1\n[0, 1]"),
    "body": ("def f(n): return n + V", 0, "[2, 3]"),
    "helper": ("def g(): return V\ndef f(n): return g()", 0, "[2, 2]"),
    "global": ("k = [V]\ndef f(n): return k[0]", 0, "[2, 2]"),
    "closure": ("f = (lambda k: lambda n: k)(V)", 0, "[2, 2]"),
    "method": ("class C:\n    def m(self): return V\ndef f(n): return C().m()", 0, "[2, 2]"),
    "class result": ("@dataclasses.dataclass\nclass D: n: int\ndef f(n): return D(n)", 2, "[D(n=0), D(n=1)]"),
    "local module": ("import helper\ndef f(n): return helper.value()", 0, "[2, 2]"),
    "inner import": ("def f(n):\n    from inner import value\n    return value()", 0, "[2, 2]"),
    "file": ("def f(n): return int(open(f'data/{n}').read())", 1, "[0, 2]"),
    "listing": ("def f(n): return len(os.listdir('list'))", 0, "[2, 2]"),
    "memoized": (
        "@functools.cache\ndef g(): return open('data/1').read()\ndef f(n): return int(g())",
        0,
        "[2, 2]",
    ),
    "child": ("def f(n): return int(os.popen('cat data/1').read())", 0, "[2, 2]"),
    "environment": ("def f(n): return int(os.environ['SETTING'])", 0, "[2, 2]"),
    "mutation": ("seen = []\ndef f(n): seen.append(n); return len(seen)", 0, "[1, 2]"),
    "alias": ("shared = []\ndef f(n): return shared", 0, "[[], []]"),
    "random": ("random.seed(V)\ndef f(n): return random.randrange(100)", 0, "[7, 11]"),
    "lost output": ("def f(n): return pathlib.Path(f'out{n}').write_text('x')", 1, "[1, 1]"),
    "append": ("def f(n): return open('log', 'a').write('x')", 0, "[1, 1]"),
    "renamed clock": ("from time import time as c\ndef f(n): return c() > n", 0, "[True, True]"),
    "clock as an argument": ("f = functools.partial(lambda g, n: g() > n, c)", 0, "[True, True]"),
    "entropy as an argument": ("f = functools.partial(lambda g, n: len(g(n)), os.urandom)", 0, "[0, 1]"),
    "age": ("import time\ndef f(n): return time.time() - n > 0", 0, "[True, True]"),
    "duration": ("from time import time\ndef f(n): return time() - time() < 9", 2, "[True, True]"),
    "renamed duration": ("def f(n): return c() - c() < 9", 2, "[True, True]"),
    "volatile name": ("def getline(n): return n\nf = getline", 2, "[0, 1]"),
    "patched library": ("random.extra = lambda: V\ndef f(n): return random.extra()", 0, "[2, 2]"),
}


def test_a_task_is_reused_only_if_nothing_that_it_uses_changed(cli):
    for version in "12":
        module = f"def value(): return {version}"
        files = {
            "data/0": "0",
            "data/1": version,
            f"list/{version}": "",
            "helper.py": module,
            "inner.py": module,
        }
        for name, text in files.items():
            (cli.work / name).parent.mkdir(exist_ok=True)
            (cli.work / name).write_text(text)
        (cli.work / "out0").unlink(missing_ok=True)
        cli.env["SETTING"] = version
        cells = [
            f"{source.replace('V', version)}\nrun = {version}\n"
            "print(list(ThreadPoolExecutor(1).map(f, range(2))))"
            for source, _, _ in CASES.values()
        ]
        texts, reused = repeat(
            cli,
            "import dataclasses, functools, os, pathlib, random\n"
            "from concurrent.futures import ThreadPoolExecutor",
            *cells,
        )
    found = {name: (reused[number], texts[number - 1]) for number, name in enumerate(CASES, 2)}
    assert found == {name: case[1:] for name, case in CASES.items()}
    assert (cli.work / "out0").exists()


@pytest.mark.extended
def test_samples_seeds_tags_and_inputs_of_reused_tasks(cli):
    def cells(count, tags=None):
        return [
            """import numpy as np
from concurrent.futures import ProcessPoolExecutor
def sample(_): return np.random.default_rng().random()
def seeded(n): np.random.seed(n); return np.random.randint(100) + int(open('offset').read())
def run(f, items):
    with ProcessPoolExecutor(2) as pool: return list(pool.map(f, items, chunksize=2))""",
            "first = run(sample, [0] * 3)",
            code(f"print(len({{*first, *run(sample, [0] * {count})}}))", tags),
            f"print(run(seeded, range(2)), {count})",
        ]

    (cli.work / "offset").write_text("0")
    repeat(cli, *cells(3))
    texts, reused = repeat(cli, *cells(5))
    assert (texts[2:], reused[3], reused[4]) == (["8", "[44, 37] 5"], 3, 2)
    (cli.work / "offset").write_text("1")
    texts, reused = repeat(cli, *cells(5, ["volatile"]))
    assert (texts[2:], reused.get(3), reused[4]) == (["8", "[45, 38] 5"], None, 0)
    assert repeat(cli, *cells(5), options=["--force"])[1] == {2: 0, 3: 0, 4: 0}


@pytest.mark.extended
def test_dask_graphs_with_files_read_by_arrow(cli):
    def cells(factor):
        return [
            CLIENT.replace("worker=2", "worker=1"),
            """import dask, dask.bag, pyarrow.csv
def load(n): return pyarrow.csv.read_csv(f'{n}.csv')['x'].to_pylist()""",
            f"""def scale(values): return sum(values) * {factor}
parts = client.gather(client.map(load, range(4)))
print(dask.compute(*map(dask.delayed(scale), parts)))""",
            f"print(dask.bag.from_sequence(range(4), npartitions=2).map(lambda n: -n).compute(), {factor})",
        ]

    for n in range(4):
        (cli.work / f"{n}.csv").write_text(f"x\n{n}\n")
    repeat(cli, *cells(1))
    (cli.work / "2.csv").write_text("x\n7\n")
    texts, reused = repeat(cli, *cells(1))
    assert (texts[2], reused[3]) == ("(0, 1, 7, 3)", 6)
    texts, reused = repeat(cli, *cells(2))
    assert (texts[2:], reused) == (["(0, 2, 14, 6)", "[0, -1, -2, -3] 2"], {3: 4, 4: 2})


def test_script_with_declared_inputs_failures_and_damage(tmp_path):
    script = """
from concurrent.futures import ProcessPoolExecutor
from reitos.tasks import TaskCache
def invert(n): return 1 / int(open(f"{n}.txt").read())
def paths(n): return [f"{n}.txt"]
with TaskCache("cache") as cache, ProcessPoolExecutor(1) as pool:
    futures = [pool.submit(cache.wrap(invert, paths), n) for n in range(3)]
    print(*(f.exception() or f.result() for f in futures), cache.outcomes()["reused"])"""

    def run(*numbers):
        for n, number in enumerate(numbers):
            (tmp_path / f"{n}.txt").write_text(str(number))
        return subprocess.check_output(
            [PYTHON, "-c", script], cwd=tmp_path, text=True, env={"PYTHONPATH": str(BUILD / "python")}
        ).strip()

    assert run(0, 1, 2) == "division by zero 1.0 0.5 0"
    assert run(0, 1, 4) == "division by zero 1.0 0.25 1"
    for entry in tmp_path.glob("cache/tasks/*/*"):
        entry.write_bytes(entry.read_bytes()[:-3])
    assert run(5, 1, 4) == "0.2 1.0 0.25 0"


def test_edit_inside_an_installed_package_is_an_input(tmp_path):
    site = tmp_path / "site-packages"
    (site / "demo-1.0.dist-info").mkdir(parents=True)
    module, record = site / "demo.py", site / "demo-1.0.dist-info/RECORD"
    module.write_text("RATE = 1")
    installed = base64.urlsafe_b64encode(hashlib.sha256(b"RATE = 1").digest()).decode().rstrip("=")
    record.write_text(f"demo.py,sha256={installed},8\n")
    os.utime(record, (1, 1))
    script = """
import pickle
from reitos.tasks import TaskCache
from reitos.tasks.map_cache import MapCache
def rate():
    import demo
    return demo.RATE
with TaskCache("cache") as cache:
    entry = MapCache(cache, rate, [], None).find(())
    mapped, called = entry.reuse(), cache.wrap(rate, [])()
    mapped = mapped.result() if mapped else entry.store(rate(), pickle.dumps(rate()))
    print(mapped, called, cache.outcomes()["reused"])"""

    def run():
        env = {"PYTHONPATH": f"{BUILD / 'python'}:{site}"}
        return subprocess.check_output([PYTHON, "-c", script], cwd=tmp_path, text=True, env=env).strip()

    assert [run(), run()] == ["1 1 0", "1 1 2"]
    module.write_text("RATE = 22")
    assert [run(), run()] == ["22 22 0", "22 22 2"]


def test_script_in_a_deleted_working_folder(tmp_path):
    script = f"""
import os
from reitos.tasks import TaskCache
from reitos.tasks.executor_hooks import is_users
os.mkdir("gone"); os.chdir("gone"); os.rmdir("../gone")
with TaskCache({str(tmp_path / "cache")!r}) as cache:
    print(is_users(os.walk), cache.wrap(abs, [])(-1), *cache.outcomes())"""
    printed = subprocess.check_output(
        [PYTHON, "-c", script], cwd=tmp_path, text=True, env={"PYTHONPATH": str(BUILD / "python")}
    )
    assert printed == "False 1 runs in a working folder that has been deleted\n"


MAPS = [
    "print(Parallel(2)(delayed(load)(n) for n in range(3)))",
    "print(Parallel(2, prefer='threads')([delayed(load)(n=n) for n in range(3)]))",
    "with Pool(1) as pool: print(pool.starmap(load, zip(range(3))))",
    "with ThreadPool(1) as pool: print([pool.apply(load, [0]), *pool.imap(load, [1, 2])])",
]


def test_joblib_and_multiprocessing_pools(cli):
    cli.env["REITOS_PYTHON"] = str(PYTHON)
    start = """from joblib import Parallel, delayed
from multiprocessing.pool import Pool, ThreadPool
def load(n): return int(open(f'{n}.txt').read())"""
    for numbers in "123", "129":
        for n, text in enumerate(numbers):
            (cli.work / f"{n}.txt").write_text(text)
        texts, reused = repeat(cli, start, *MAPS)
    assert (texts[1:], reused) == (["[1, 2, 9]"] * 4, {2: 2, 3: 2, 4: 2, 5: 2})
