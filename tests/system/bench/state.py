"""`make bench`, second half: what it costs to keep a notebook's state.

One session of 14 cells under REITOS and under others that save after each cell, each in a real kernel that is
given all cells at once. What a cell costs is the time until the next one begins, less what the same cell costs
in the same kind of kernel that saves nothing. Then every kernel is killed and its state restored in another;
who does not come back with equal names has no figures. docs/reference/measurements.md has some.
    state.py [--quick] [--rounds N] [--no-docs] [--no-peers] [--only session|sweeps|training|week]
"""
import argparse
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent))

from figures import format_increase, format_machine, format_overhead  # noqa: E402
from page import write_block  # noqa: E402
from servers import REPO, VENV, Daemon, free_port, machine  # noqa: E402

sys.path.insert(0, str(REPO / "tests/lib"))

from live_notebook import Notebook  # noqa: E402

HERE = REPO / "tests/system/bench"
MB = 1_000_000
KISHU = REPO / "build/venv-kishu/bin/python"
PEERS = {"dill, all after each cell": ("dill", VENV / "bin/python"),
         "cloudpickle, all after each cell": ("cloudpickle", VENV / "bin/python"),
         "IPython's %store, all after each cell": ("%store", VENV / "bin/python"),
         "Kishu 0.3.4": ("kishu", KISHU), "Kishu 0.3.4, experimental tracker": ("kishu,experimental", KISHU)}
NAMES = ["df", "items", "X", "y", "forest", "guess", "config", "model"]
EVERY_SAVE = {"save_every_cell": True, "history_limit": 0}  # so that time and bytes belong to one cell
PRINTS = 12  # the cell that changes nothing


def session(scale):
    """Fourteen cells: a million rows of 64 MB and 200,000 dicts, times `scale`."""
    rows, items = int(1_000_000 * scale), int(200_000 * scale)
    return [
        "import random, numpy as np, pandas as pd\nfrom sklearn.ensemble import RandomForestClassifier\n"
        "from sklearn.linear_model import LogisticRegression\nrandom.seed(1); np.random.seed(2)",
        f"df = pd.DataFrame(np.random.RandomState(0).rand({rows}, 8), columns=list('abcdefgh'))",
        "df['total'] = df['a'] + df['b']",
        f"items = [{{'id': i, 'name': 'item %d' % i, 'value': i * 0.5}} for i in range({items})]",
        "X = df[list('abcd')].to_numpy()[:20000].copy(); y = (X[:, 0] + X[:, 1] > 1).astype(int)",
        "forest = RandomForestClassifier(30, max_depth=8, random_state=0).fit(X, y)",
        "guess = forest.predict(X)",
        "config = {'rate': 0.1, 'layers': [64, 32], 'name': 'first'}",
        "config['rate'] = 0.2",
        "df = df.drop(columns='total')",
        "items[1234]['value'] = -1",
        "model = LogisticRegression().fit(X, y)",
        "print(len(items), df.shape)",
        "X[5, 3] = 0",
    ]


class Kernel:
    """A plain ipykernel, with what a peer needs in its environment."""

    def __init__(self, folder, system="", python=VENV / "bin/python"):
        from jupyter_client.blocking import BlockingKernelClient
        self.folder = Path(folder)
        home = self.folder / "home"
        (home / ".kishu").mkdir(parents=True, exist_ok=True)
        if system == "kishu,experimental":
            (home / ".kishu/config.ini").write_text("[IDGRAPH]\nexperimental_tracker = True\n")
        file = self.folder / "kernel-1.json"
        file.write_text(json.dumps({
            "transport": "tcp", "ip": "127.0.0.1", "key": "bench", "signature_scheme": "hmac-sha256",
            **{f"{c}_port": free_port() for c in ("shell", "iopub", "stdin", "control", "hb")}}))
        env = dict(os.environ, HOME=str(home), IPYTHONDIR=str(home / "ipython"), ENV_KISHU_TEST_MODE="1",
                   TEST_NOTEBOOK_PATH=str(self.folder / "a.ipynb"), PYTHONHASHSEED="7",
                   PYTHONPATH=str(REPO / "build/peers"))
        self.log = open(self.folder / "log", "a")
        self.process = subprocess.Popen([python, "-m", "ipykernel_launcher", "-f", file], env=env, cwd=folder,
                                        stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log)
        self.client = BlockingKernelClient(connection_file=str(file))
        self.client.load_connection_file()
        self.client.start_channels()
        self.client.wait_for_ready(timeout=60)

    def send(self, code):
        self.client.execute(code)

    def text(self, code):
        """Printed text of one cell, when it and all before it have ended."""
        said = []

        def hear(m):
            content = m["content"]
            said.append(content.get("text") or "".join(content.get("traceback", ())))

        reply = self.client.execute_interactive(code, output_hook=hear, timeout=900, allow_stdin=False)
        if reply["content"]["status"] != "ok":
            raise RuntimeError(reply["content"].get("evalue", "")[:300] or "".join(said)[-300:])
        return "".join(said)

    def close(self):
        self.process.kill()
        self.process.wait()
        self.client.stop_channels()
        self.log.close()


class Ours:
    """A kernel of REITOS, spoken to as a page does."""

    def __init__(self, daemon, name):
        self.nb = Notebook(daemon, name)

    def send(self, code):
        self.nb.c.execute_async(code)

    def text(self, code):
        r = self.nb.collect(self.nb.c.execute_async(code))
        if r.status != "ok":
            raise RuntimeError(str(r.reply)[:300])
        return r.text

    def stored(self):
        return self.nb.server.api("GET", "reitos/api/store").json()["bytes"]

    def close(self):
        self.nb.c.close()
        self.nb.server.stop_kernel(self.nb.kid)


IMPORTS = "import pandas, sklearn.ensemble, sklearn.linear_model\ndel pandas, sklearn"


def attach(kernel, system, folder, imports=IMPORTS):
    """state_peer is not to be found later, or it would count as a module of the notebook. Libraries are loaded
    before, since the time that takes differs by more than a save."""
    kernel.text(f"import sys; sys.path.insert(0, {str(HERE)!r})\n__import__('state_peer')\n"
                f"del sys.path[0], sys\n{imports}")
    kernel.text(f"__import__('state_peer').start({system!r}, {str(folder)!r})")


def last(kernel, code):
    """The value of an expression; whoever saves may print something, too."""
    said = kernel.text(f"print('\\nVALUE', __import__('json').dumps({code}))")
    return json.loads(re.search(r"^VALUE (.*)$", said, re.M)[1])


def play(kernel, system, folder, cells):
    """Seconds of each cell, until the next one began."""
    for cell in [*cells, "pass"]:
        kernel.send(cell)
    return last(kernel, f"__import__('state_peer').finish({system!r}, {str(folder)!r})")[:len(cells)]


def describe(kernel):
    """The names of the session, as the comparator of the tests sees them."""
    code = (f"__import__('runpy').run_path({str(REPO / 'tests/lib/describe.py')!r})['describe']("
            f"{{n: globals()[n] for n in {NAMES} if n in globals()}}, layout=False)")
    found = last(kernel, code)
    return {n: digest for n, (digest, _) in found["names"].items()}, found["random"]


def verdict(found, expected):
    """What is wrong, "" if nothing. Random numbers are told apart: who keeps them says so."""
    wrong = [n for n in NAMES if found[0].get(n) != expected[0][n]]
    return "wrong or missing after a restore: " + ", ".join(wrong) if wrong else ""


def size_of(folder):
    return sum(p.stat().st_size for p in Path(folder).rglob("*")
               if p.is_file() and (p.suffix in (".dill", ".pickle", ".kishudb") or "db" in p.parts))


def run_plain(cells):
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        kernel = Kernel(folder)
        try:
            attach(kernel, "", folder)
            return play(kernel, "", folder, cells), describe(kernel)
        finally:
            kernel.close()


def run_peer(system, python, cells, expected):
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        kernel = Kernel(folder, system, python)
        try:
            attach(kernel, system, folder)
            times = play(kernel, system, folder, cells)
        finally:
            kernel.close()
        out = {"times": times, "bytes": size_of(folder)}
        kernel = Kernel(folder, system, python)
        try:
            attach(kernel, "", folder, imports="")
            out["restore"] = last(kernel, f"__import__('state_peer').restore({system!r}, {folder!r})")
            found = describe(kernel)
        finally:
            kernel.close()
        return {**out, "wrong": verdict(found, expected), "random": found[1] == expected[1]}


def run_ours(daemon, name, cells, expected=None):
    """`expected`: of the plain kernel; None where nothing is saved."""
    kernel = Ours(daemon, name)
    try:
        before = kernel.stored() if expected else 0
        attach(kernel, "", "")
        out = {"times": play(kernel, "", "", cells)}
        if expected is None:
            return out
        begin = time.perf_counter()
        kernel.nb.calm(compared=False)
        out["durable"] = time.perf_counter() - begin
        out["bytes"] = kernel.stored() - before
        pid = kernel.nb.pid()
        kernel.nb.calm()
        kernel.nb.kill(pid)
        begin = time.perf_counter()
        kernel.text("print(len(items))")
        out["restore"] = time.perf_counter() - begin
        found = describe(kernel)
        return {**out, "wrong": verdict(found, expected), "random": found[1] == expected[1]}
    finally:
        kernel.close()


def attempt(f, *args):
    try:
        return f(*args)
    except Exception as e:
        return {"wrong": f"{type(e).__name__}: {e}"[:200]}


def measure_session(args, daemon, silent):
    """Rounds are interleaved, so that all see the same machine."""
    cells = session(0.1 if args.quick else 1)
    run_plain(session(0.01))  # so that all find the libraries in memory
    peers = {} if args.no_peers else PEERS
    rounds = {name: [] for name in ("plain kernel", "REITOS without state", "REITOS", *peers)}
    for i in range(args.rounds):
        times, expected = run_plain(cells)
        rounds["plain kernel"].append({"times": times, "wrong": ""})
        rounds["REITOS without state"].append(run_ours(silent, f"s{i}.ipynb", cells))
        rounds["REITOS"].append(attempt(run_ours, daemon, f"s{i}.ipynb", cells, expected))
        for name, (system, python) in peers.items():
            if python.exists():
                rounds[name].append(attempt(run_peer, system, python, cells, expected))
    return {name: summary(name, runs, rounds) for name, runs in rounds.items()}


def medians(runs):
    return [statistics.median(ts) for ts in zip(*(r["times"] for r in runs))]


def summary(name, runs, rounds):
    """Milliseconds and megabytes; figures of wrong results are not given."""
    if not runs:
        return {"wrong": "not installed: see scripts/bench.sh"}
    wrong = next((r["wrong"] for r in runs if r.get("wrong")), "")
    if wrong:
        return {"wrong": wrong}
    plain = rounds["REITOS without state" if name.startswith("REITOS") else "plain kernel"]
    base = medians(plain)
    pairs = [[1000 * (t - b) for t, b in zip(r["times"], p["times"])] for r, p in zip(runs, plain)]
    added = [1000 * (t - b) for t, b in zip(medians(runs), base)]
    out = {"session ms": 1000 * sum(medians(runs)), "added ms": sum(added),
           "median ms": statistics.median(added), "worst ms": max(added), "print ms": added[PRINTS],
           "cells ms": added, "rounds ms": pairs}
    if "bytes" in runs[0]:  # REITOS's later rounds find the same data already in the store
        out["MB"] = runs[0]["bytes"] / MB
    for key, unit, scale in (("restore", "restore ms", 1000), ("durable", "durable ms", 1000)):
        if key in runs[0]:
            out[unit] = statistics.median(r[key] for r in runs) * scale
    return {**out, "random": all(r.get("random", True) for r in runs)}


# ---- sweeps: one thing grows ----


def steps(rounds, daemon, silent, name, setup, edits):
    """For each edit: (added ms of each round, median added KB). Each round has fresh kernels and data."""
    runs = [steps_once(daemon, silent, f"{i}-{name}", f"seed = {i}; {setup}", edits) for i in range(rounds)]
    return [([ms for ms, _ in edit], statistics.median(kb for _, kb in edit)) for edit in zip(*runs)]


def steps_once(daemon, silent, name, setup, edits):
    """For each edit: (ms that it adds until the next cell begins, KB that it adds to the store)."""
    ours, plain = Ours(daemon, name), Ours(silent, name)
    out = []
    try:
        for kernel in (ours, plain):
            attach(kernel, "", "")
            kernel.text("import numpy as np, random")
        for edit in [setup, *edits]:
            before, spent = ours.stored(), []
            for kernel in (ours, plain):
                kernel.send(edit)
                kernel.send("pass")
                spent.append(last(kernel, "__import__('state_peer').times()[-2]"))
            ours.nb.calm()
            out.append((1000 * (spent[0] - spent[1]), (ours.stored() - before) / 1000))
        return out
    finally:
        ours.close()
        plain.close()


def measure_sweeps(args, daemon, silent):
    sizes = (1, 10, 100) if args.quick else (1, 10, 100, 1000)
    counts = (1000, 10_000, 100_000) if args.quick else (1000, 10_000, 100_000, 1_000_000)
    out = {"columns": ["first save", "small edit", "print"], "buffer of n MB": {}, "n dicts": {}, "changed": {}}
    for n in sizes:
        out["buffer of n MB"][n] = steps(args.rounds, daemon, silent, f"b{n}.ipynb",
                                         f"x = np.random.rand({n * MB // 8})",
                                         ["x[len(x) // 2:][:3] = 5", "print(1)"])
    for n in counts:
        out["n dicts"][n] = steps(args.rounds, daemon, silent, f"d{n}.ipynb",
                                  f"x = [{{'id': i, 'v': i / 2 + seed}} for i in range({n})]",
                                  ["x[len(x) // 2]['v'] = -1", "print(1)"])
    size = (20 if args.quick else 200) * MB // 8
    shares = (0, 0.001, 0.1, 1)
    edits = [f"x[:{int(size * share)}] += 1" for share in shares]
    hashing = Daemon(python=str(VENV / "bin/python"), env={"REITOS_STATE_PAGES": "off"}, **EVERY_SAVE)
    try:
        found = [steps(args.rounds, d, silent, "changed.ipynb", f"x = np.random.rand({size})", edits)[1:]
                 for d in (daemon, hashing.start())]
    finally:
        hashing.close()
    out["changed"] = {f"{100 * share:g} % of {size * 8 // MB} MB": row
                      for share, row in zip(shares, zip(*found))}
    return out


# ---- training ----


TRAIN = ("import numpy as np\nfrom sklearn.neural_network import MLPClassifier\nr = np.random.RandomState(0)\n"
         "X = r.rand(20000, 50); y = (X.sum(1) > 25).astype(int); net = MLPClassifier((64,), random_state=0)\n"
         "net.partial_fit(X[:100], y[:100], classes=[0, 1])")
EPOCH = "for i in range(0, 20000, 200): net.partial_fit(X[i:i + 200], y[i:i + 200])"


def measure_training(args, daemon):
    """Seconds of one epoch, one cell each, in kernels that take turns."""
    epochs, rounds = (5, 2) if args.quick else (10, 5)
    spent = {"plain": [], "REITOS": []}
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        kernels = {"plain": Kernel(folder), "REITOS": Ours(daemon, "train.ipynb")}
        try:
            for kernel in kernels.values():
                attach(kernel, "", "")
                kernel.text(TRAIN)
            for _ in range(rounds):
                for name, kernel in kernels.items():
                    for _ in range(epochs):
                        kernel.send(EPOCH)
                    kernel.send("pass")
                    spent[name].append(sum(last(kernel, f"__import__('state_peer').times()[-{epochs + 1}:-1]")))
            scores = {last(kernel, "net.score(X, y)") for kernel in kernels.values()}
            assert len(scores) == 1, scores
        finally:
            for kernel in kernels.values():
                kernel.close()
    ratios = [a / b for a, b in zip(spent["plain"], spent["REITOS"])]
    return {"seconds": spent, "throughput": statistics.median(ratios), "range": [min(ratios), max(ratios)]}


# ---- a week ----


def day(n):
    """Cells of one day in a notebook that has its own data each day: 64 MB, models, plots, and much looking."""
    yield f"raw = pd.DataFrame(np.random.RandomState({n}).rand(1_000_000, 8), columns=list('abcdefgh'))"
    yield "log = [{'row': i, 'note': ''} for i in range(20_000)]"
    for k in range(20):
        column = "abcdefgh"[k % 8]
        yield f"raw['{column}'] = raw['{column}'] * {1 + k / 10}"
        yield f"part = raw[raw['{column}'] > 0.5][['a', 'b']].head(20_000); print(len(part))"
        yield "model = LinearRegression().fit(part[['a']], part['b']); model.coef_"
        yield f"log[{k * 10}]['note'] = 'looked at {column}'; raw.describe()"
        yield "print(log[0], raw.shape)"
        yield f"def score(x): return x * {k} + model.intercept_"
        yield "fig, ax = plt.subplots(); ax.hist(part['a'], 30); score(1)"
        yield "plt.close('all'); del fig, ax"


def measure_week(daemon):
    """Bytes in the store after each of five days, and after collection with the default retention."""
    kernel = Ours(daemon, "week.ipynb")
    try:
        before, sizes, cells = kernel.stored(), [], 0
        kernel.text("import numpy as np, pandas as pd, matplotlib; matplotlib.use('agg')\n"
                    "import matplotlib.pyplot as plt\nfrom sklearn.linear_model import LinearRegression")
        for n in range(5):
            for source in day(n):
                kernel.text(source)
                cells += 1
            kernel.nb.calm()
            sizes.append((kernel.stored() - before) / MB)
        kernel.nb.server.api("POST", "reitos/api/store/gc", {})
        return {"cells": cells, "MB": sizes, "collected": (kernel.stored() - before) / MB}
    finally:
        kernel.close()


# ---- telling ----


def session_table(found):
    yield ("| 14 cells | Total overhead | Median cell | Worst cell | Print-only cell | Stored | Restore "
           "| RNG state restored |")
    yield "|---|---|---|---|---|---|---|---|"
    for name, r in found.items():
        if name in ("plain kernel", "REITOS without state"):
            continue
        if "wrong" in r:
            yield f"| {name} | - | - | - | - | - | - | {r['wrong']} |"
            continue
        total, median, prints = (format_overhead([*map(f, r["rounds ms"])], "ms")
                                 for f in (sum, statistics.median, lambda cells: cells[PRINTS]))
        yield (f"| {name} | {total} | {median} | {format_increase(r['worst ms'], 'ms', 0)} "
               f"| {prints} | {r['MB']:.1f} MB | {r['restore ms']:.0f} ms "
               f"| {'yes' if r['random'] else 'no'} |")


def table(result):
    lines = []
    if "session" in result:
        s = result["session"]
        lines += [*session_table(s), "", f"The session itself takes {s['plain kernel']['session ms']:.0f} ms."]
        if "durable ms" in s["REITOS"]:
            lines[-1] += f" REITOS's last cell is durable {s['REITOS']['durable ms']:.0f} ms after its end."
    if "sweeps" in result:
        for what, rows in list(result["sweeps"].items())[1:]:
            titles = result["sweeps"]["columns"] if what != "changed" else ["save", "without page tracking"]
            lines += ["", f"| {what} | " + " | ".join(titles) + " |", "|---" * (len(titles) + 1) + "|"]
            lines += [f"| {n} | " + " | ".join(f"{format_overhead(ms, 'ms')}, {kb:.0f} KB" for ms, kb in row)
                      + " |" for n, row in rows.items()]
    if "training" in result:
        t = result["training"]
        lines += ["", f"Training runs at {100 * t['throughput']:.1f} % of the speed in a plain kernel "
                  f"({100 * t['range'][0]:.1f} to {100 * t['range'][1]:.1f} %)."]
    if "week" in result:
        w = result["week"]
        lines += ["", f"A synthetic week of work in one notebook, {w['cells']} cells on 64 MB of new data each "
                  f"day, stores {w['MB'][0]:.0f} MB on the first day and {w['MB'][-1]:.0f} MB in all; "
                  f"{w['collected']:.0f} MB after garbage collection."]
    m = result["machine"]
    lines += ["", f"Rounds: {result['rounds']}. {format_machine(m, m['command'])}"]
    return "\n".join(lines)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--rounds", type=int)
    parser.add_argument("--no-docs", action="store_true")
    parser.add_argument("--no-peers", action="store_true")
    parser.add_argument("--only", choices=("session", "sweeps", "training", "week"))
    args, _ = parser.parse_known_args()
    args.rounds = args.rounds or (1 if args.quick else 5)
    result = {"machine": machine(), "rounds": args.rounds}
    daemon, silent = (Daemon(python=str(VENV / "bin/python"), state=state, **EVERY_SAVE)
                      for state in (True, False))
    try:
        daemon.start(), silent.start()
        if args.only in (None, "session"):
            result["session"] = measure_session(args, daemon, silent)
        if args.only in (None, "sweeps"):
            result["sweeps"] = measure_sweeps(args, daemon, silent)
        if args.only in (None, "training"):
            result["training"] = measure_training(args, daemon)
        if args.only == "week" or not (args.only or args.quick):
            result["week"] = measure_week(daemon)
    finally:
        daemon.close()
        silent.close()
    (REPO / "build/bench-state.json").write_text(json.dumps(result, indent=1) + "\n")
    text = table(result)
    print(text)
    if not (args.no_docs or args.no_peers or args.quick or args.only):
        write_block("state", text)


if __name__ == "__main__":
    main()
