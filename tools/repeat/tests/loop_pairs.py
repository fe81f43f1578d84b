"""Notebooks whose loop gets a count of 2, 3 and then 5. COUNT stands for that number."""

import random
import textwrap
from dataclasses import dataclass, field

from edit_pairs import SPY
from random_pairs import MODULE, PRELUDE, STATEMENTS

START = "import os, random, sys, time\nimport numpy as np\nw, log = np.zeros(3), []"
STEP = "    w += np.random.rand(3)\n    log.append(random.random())\n"
LOOP = f"for e in range(N):\n{STEP}"


@dataclass
class Versions:
    notebooks: list
    files: dict = field(default_factory=dict)
    edits: dict = field(default_factory=dict)  # of the files, before a last repeat
    runs_again: tuple = ()  # the cells that run although the last version is unchanged
    may_fail: bool = False


def versions(*cells, start=(START,), **options):
    cells = [*start, *cells, "print(random.random())"]
    return Versions([[cell.replace("COUNT", str(n)) for cell in cells] for n in (2, 3, 5)], **options)


N = "N = COUNT"
SAVE = "    with open(f'{out}/last', 'w') as f: f.write(str(e))\n    del f\n"
APPEND = "    with open('log', 'a') as f: f.write(str(e))\n    del f\n"
CONTINUING = {
    "count in another cell": versions(N, f"{LOOP}    print(e, w)\nw *= 2\nprint(N, log)"),
    "printed count": versions(
        f"{N}\nprint('Training for', N, 'epochs')\n{LOOP}"
        "    print(f'Epoch [{e + 1}/{N}], loss {w[0]:.2f}')\n"
        "    print('\\nstep {} of {:3d}'.format(e, N), flush=True)\n"
        "    if e: print('%d%% of %02d' % (e, N))"
    ),
    "files": versions(
        N,
        "from pathlib import Path",
        f"Path('log').write_text('head')\n{LOOP}{APPEND}    Path(f'at{{e}}').write_text(str(w))\n"
        "    Path('last').write_text(str(w))\nPath('last').write_text('done')",
        edits={"log": None, "at0": None, "last": "other"},
    ),
    "folder from an earlier cell": versions(
        "out = 'saved'; os.makedirs(out, exist_ok=True)", N, f"{LOOP}{SAVE}"
    ),
    "folder that was there": versions(
        N, f"out = 'saved'; os.makedirs(out, exist_ok=True)\n{LOOP}{SAVE}", files={"saved/other": ""}
    ),
    "objects of the cell itself": versions(
        "class Net:\n    def step(self): self.sum += random.random()\nnet = Net(); net.sum = 0\n"
        "random.seed(3)\nalias = [w, net]\ndel log\n"
        "for e in range(1, COUNT + 1):\n    net.step(); alias[0][e % 3] += 1\nnet.sum = -net.sum"
    ),
    "loop as the last statement": versions(f"for e in range(COUNT):\n{STEP}"),
    "log from before": versions(N, LOOP + APPEND, files={"log": "old"}, edits={"log": "new"}),
    "log that only later iterations read": versions(
        N, f"{LOOP}{APPEND}    if e == 4: print(open('log').read())",
        files={"log": ""}, edits={"log": "01012012"}, runs_again=(2,),
    ),
    "input of the first iteration": versions(
        N, f"{LOOP}    if not e: print(open('in').read())", files={"in": "1"}, edits={"in": "2"}
    ),
    "setting": versions(N, f"np.set_printoptions(precision=2)\n{LOOP}    print(w)"),
    "duration": versions(N, f"t = time.time()\n{LOOP}print(time.time() - t < 1e6)\ndel t"),
    "function": versions(N, "def step():\n    global last\n    last = random.random()", f"{LOOP}    step()"),
    "local module": versions(N, "import lib", f"{LOOP}    lib.seen.append(e)\nprint(lib.seen)",
                             files={"lib.py": "seen = []"}),
}

STARTING_OVER = {
    "schedule in the loop": versions(N, f"{LOOP}    w *= 1 - e / N"),
    "schedule in a function": versions(N, "def rate(e): return 1 - e / N", f"{LOOP}    w *= rate(e)"),
    "schedule from another cell": versions(N, "rates = [N] * 9", f"{LOOP}    w *= rates[e]"),
    "schedule before the loop": versions(f"{N}\nlast = N - 1\n{LOOP}    if e == last: w *= 2"),
    "count in the body too": versions(f"for e in range(COUNT):\n{STEP}    w /= COUNT"),
    "another edit too": versions(N, "rate = COUNT", f"{LOOP}    w *= rate"),
    "count in a file": versions(N, f"{LOOP}    with open('log', 'w') as f: print(N, file=f)\n    del f"),
    "count in a sum that is printed": versions(N, f"{LOOP}    print(f'{{N - e}} to go')"),
    "count with an effect in a print": versions(N, f"{LOOP}    print(N, log.append(N))"),
    "another line looks alike": versions(N, f"{LOOP}    print(f'{{e}}/{{N}}')\n    print('1/2\\n1/3')"),
    "line that splits in two ways": versions(N, f"{LOOP}    print(str(e), N, '2 3 y'.lower())"),
    "output is copied": versions(
        N,
        "class Tee:\n    def write(self, text): log.append(text)\n    def flush(self): pass",
        f"plain, sys.stdout = sys.stdout, Tee()\n{LOOP}    print(N)\nsys.stdout = plain\ndel plain",
    ),
    "own print": versions(N, "def print(*values): log.append(values)", f"{LOOP}    print(N)"),
    "own range": versions(N, "def range(n): return list(np.arange(n) + n)", f"{LOOP}    w += e"),
    "own tqdm": versions(N, "def tqdm(items): return items[::-1]", "for e in tqdm(range(N)): log.append(e)"),
    "query": versions(N, "import pandas as pd", f"{LOOP}    w += int(pd.eval('N + 1'))"),
    "namespace": versions(N, f"{LOOP}    w += globals()['N']"),
    "module reads the count": versions(N, "import spy", f"{LOOP}    w += spy.in_main('N')", files=SPY),
    "count is assigned": versions(N, f"{LOOP}    N = 1"),
    "early stop": versions(N, f"{LOOP}    if e == 1: break"),
    "own else": versions(N, f"{LOOP}else:\n    w *= 2"),
    "empty at first": versions(N, f"for e in range(3, N):\n{STEP}    print(e)"),
    "value that is not saved": versions(N, "import socket", f"s = socket.socket()\n{LOOP}s.close()\ndel s"),
    "open file": versions(N, f"f = open('log', 'w')\n{LOOP}    print(e, file=f)\nf.close()\ndel f"),
    "environment": versions(
        N, f"os.environ['PAIR_A'] = '1'\n{LOOP}    print(os.getenv('PAIR_A'))\ndel os.environ['PAIR_A']"
    ),
    "folder": versions(N, f"os.makedirs('a', exist_ok=True); os.chdir('a')\n{LOOP}{APPEND}os.chdir('..')"),
    "new folders": versions(N, f"{LOOP}    os.makedirs(f'saved/epoch{{e}}', exist_ok=True)"),
    "deep expression": versions(N, f"{LOOP}    w += {'+'.join('1' * 200)}"),
    "clock that is not marked": versions(N, f"t = time.monotonic()\n{LOOP}del t"),
    "clock of the thread": versions(N, f"t = time.thread_time()\n{LOOP}del t"),
}

# An installed library, whose code is not analyzed.
RUN_FOLDERS = """import itertools, os, shutil
def numbered():
    name = next(f'run{n}' for n in itertools.count() if not os.path.exists(f'run{n}'))
    os.mkdir(name)
    return name
def first_free():
    for n in itertools.count():
        try:
            os.mkdir(f'run{n}')
            return f'run{n}'
        except FileExistsError:
            pass
def replaced():
    if os.path.exists('run0'):
        shutil.rmtree('run0')
    os.mkdir('run0')
    return 'run0'
def emptied():
    os.makedirs('run0', exist_ok=True)
    for name in os.listdir('run0'):
        os.remove(f'run0/{name}')
    return 'run0'
"""


def in_library_folder(function, is_in_earlier_cell):
    """Returns notebooks that write to a folder from a function of RUN_FOLDERS, and mention its name."""
    set_up = f"out = run_folders.{function}()  # such as 'run0', 'run1' or 'run2'\n"
    loop = f"{LOOP}{SAVE}open(f'{{out}}/after{{N}}', 'w').close()"
    cells = (set_up, N, loop) if is_in_earlier_cell else (N, set_up + loop)
    return versions("import run_folders", *cells)


def random_loops(seed):
    rng = random.Random(seed)
    usable = [statement for statement in STATEMENTS if "held" not in statement and "del n" not in statement]
    start = rng.randrange(len(usable))
    statements = (usable * 2)[start : start + 8] + rng.sample(usable, 6) + ["print('of', N)"]

    def block():
        return "".join(
            rng.choice(statements).format(**{name: rng.randrange(3) for name in "ijk"}) + "\n"
            for _ in range(rng.randint(1, 3))
        )

    loop = f"{block()}for e in range(N):\n{textwrap.indent(block() + block(), '    ')}{block()}"
    prelude = PRELUDE[0], PRELUDE[1].rpartition("\n")[0]  # without the open log
    files = {"in0": "0", "in1": "1", "in2": "2", "lib.py": MODULE.format(1), **SPY}
    edits = {f"in{rng.randrange(3)}": "3", f"out{rng.randrange(3)}": None}
    return versions(N, block(), loop, block(), start=prelude, files=files, edits=edits, may_fail=True)
