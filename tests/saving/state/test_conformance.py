"""Every story of conformance.py in a kernel that is killed twice, beside the same cells in one that is not.

After the first death the whole namespace is compared, object by object, by tests/lib/describe.py; after the
second, the story's own check. So what was restored has been saved and restored once more. Stories whose
names differ share a notebook, as many cells do in real ones.
"""

import ast
import hashlib
import importlib.util
import json
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conformance import STORIES, Story
from daemon import REPO, VENV, Daemon
from live_notebook import Notebook
from state_comparison import NOT_SAVED

DESCRIBE = f"__import__('runpy').run_path({str(REPO / 'tests/lib/describe.py')!r})['describe']"
SEED = "import random, numpy\nrandom.seed(5); numpy.random.seed(6)\ndel random, numpy"


def names(story):
    """(names that the story binds or uses, modules that it imports under a name)"""
    used, imports = set(), set()
    for source in [*story.cells, story.check]:
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Name):
                used.add(node.id)
            elif isinstance(node, (ast.FunctionDef, ast.ClassDef, ast.AsyncFunctionDef)):
                used.add(node.name)
            elif isinstance(node, (ast.Import, ast.ImportFrom)):
                for a in node.names:
                    imports.add((a.asname or a.name.partition(".")[0], getattr(node, "module", None), a.name))
    imported = {name for name, *_ in imports}
    return used - imported - set(dir(__builtins__)) - {"result"}, imports


def groups(stories):
    """Lists of stories that do not meet."""
    made, alone = [], [[s] for s in stories if s.alone]
    for s in stories:
        if s.alone:
            continue
        used, imports = names(s)
        bound = {name for name, *_ in imports}
        for members, taken, modules in made:
            others = {name: rest for name, *rest in modules}
            if not (used & taken or used & others.keys() or bound & taken
                    or any(others.get(name, rest) != rest for name, *rest in imports)):
                members.append(s)
                taken |= used
                modules |= imports
                break
        else:
            made.append(([s], used, imports))
    return [members for members, _, _ in made] + alone


def tree(folder):
    """What lies in a notebook's folder, by content."""
    return {str(p.relative_to(folder)): hashlib.sha256(p.read_bytes()).hexdigest()
            for p in sorted(folder.rglob("*")) if p.is_file() and "__pycache__" not in p.parts}


class Player:
    """One notebook of the pair."""

    def __init__(self, daemon, kind, number):
        self.folder = Path(daemon.root, kind, f"n{number}")
        self.nb = Notebook(daemon, f"{kind}/n{number}/a.ipynb")

    def run(self, source):
        """What the cell says. Numbers of processes are left out."""
        r = self.nb.c.execute(source)
        said = r.text + ("" if r.status == "ok" else "{ename}: {evalue}".format(**r.reply))
        return r, re.sub(r"ipykernel_\d+/\d+", "ipykernel", said)

    def describe(self, skip):
        r, said = self.run(f"print(__import__('json').dumps({DESCRIBE}(globals(), {sorted(skip)!r})))")
        assert r.status == "ok", said
        return r, json.loads(said)

    def check(self, story):
        return self.run(f"{story.check}\nprint(__import__('json').dumps(result))")

    def kill(self):
        """At a moment when all is saved. Returns what %reitos status said."""
        pid = self.run("print(__import__('os').getpid())")[1]
        said = self.nb.calm()
        self.nb.kill(int(pid))
        return said


def play(daemon, number, stories):
    """What became of one notebook, for the tests below; pairs are (killed, plain)."""
    players = [Player(daemon, kind, number) for kind in ("killed", "plain")]
    killed, plain = players
    for cell in [SEED, *(cell for s in stories for cell in s.cells)]:
        for player in players:
            r, said = player.run(cell)
            assert (r.status == "error") == cell.startswith("# raises"), (cell, said)
    files = tree(killed.folder)
    missing = dict(NOT_SAVED.findall(killed.kill()))
    plain.run("None")
    r, here = killed.describe(missing)
    out = {"missing": missing, "notice": killed.nb.shown(r), "files": (tree(killed.folder), files),
           "state": (here, plain.describe(missing)[1])}
    killed.kill()
    plain.run("None")
    out["checks"] = {s.name: [player.check(s) for player in players] for s in stories}
    for player in players:
        player.nb.c.close()
        player.nb.server.stop_kernel(player.nb.kid)
    return out


UNVERIFIED = """
from reitos.kernel.current import keeper
print([name for name, (how, _) in keeper.recovery.restored.report.items() if how == "unverified"])
del keeper
"""


def play_at_once(daemon, number, stories):
    """(restored, never killed, names called unverified), killed as soon as the last cell is durable."""
    players = [Player(daemon, kind, f"{number}-at-once") for kind in ("killed", "plain")]
    missing = {name for s in stories for name in s.missing}
    pid = [int(player.run("import os; print(os.getpid())")[1]) for player in players][0]
    for cell in [cell for s in stories for cell in s.cells]:
        for player in players:
            player.run(cell)
    players[0].nb.calm(compared=False)
    players[0].nb.kill(pid)
    unverified = set(ast.literal_eval(players[0].run(UNVERIFIED)[1]))
    here, there = (player.describe(missing)[1] for player in players)
    return here, there, unverified


NOTEBOOKS = groups(STORIES)
NUMBERS = {s.name: i for i, stories in enumerate(NOTEBOOKS) for s in stories}

# A story that needs a notebook of its own costs four kernel starts. These represent them in the quick suite.
QUICK_ALONE = {"inline_plot", "magics", "library_settings", "own_module", "results", "unsaveable", "time_zone",
               "patched_module", "logging_setup", "process_settings"}


def marks_of(story):
    return [pytest.mark.extended] if story.alone and story.name not in QUICK_ALONE else []


def number_of(item):
    params = item.callspec.params
    if "story" in params:
        return NUMBERS[params["story"].name]
    return ("at once", params["number"]) if "compared" in item.originalname else params["number"]


# As in mpmath: an object that lies elsewhere than its class, and shares a list with classes that it has made.
MADE_UP = """
from made_up.context import Context, common
ctx = Context()
Number, third = ctx.Number, ctx.third
"""
CONTEXT = """
common = object()
class Context:
    def __init__(self):
        self.digits, self.shared, self.how = 3, [3], common
        self.Number = type("Number", (), {"shared": self.shared, "text": lambda n: f"{1 / 3:.{n.shared[0]}f}"})
    def set_digits(self, n): self.digits = self.shared[0] = n
    def third(self): return [f"{1 / 3:.{self.digits}f}", self.Number().text(), self.how is common]
"""


def lent(folder):
    """A folder with packages of the tests' own environment, which kernels have not, and one that is made up."""
    for package in ("requests", "urllib3", "idna", "certifi", "charset_normalizer", "yaml"):
        folder.mkdir(exist_ok=True)
        (folder / package).symlink_to(Path(importlib.util.find_spec(package).origin).parent)
    (folder / "made_up").mkdir()
    (folder / "made_up/__init__.py").write_text(MADE_UP)
    (folder / "made_up/context.py").write_text(CONTEXT)
    return str(folder)


@pytest.fixture(scope="module")
def outcomes(request):
    """Plays the notebooks that the selected tests are about, two at a time."""
    wanted = {number_of(i): None for i in request.session.items if "outcomes" in i.fixturenames}
    d = Daemon(python=str(VENV / "bin/python"))
    d.env["PYTHONPATH"] = lent(Path(d.home, "lent"))
    Path(d.data).mkdir()
    Path(d.data, "hashseed").write_text("7")  # the order of sets is that of each run
    d.start()
    pool = ThreadPoolExecutor(2)
    try:
        yield {i: pool.submit(play_at_once, d, i[1], SNEAKY[i[1]]) if isinstance(i, tuple)
               else pool.submit(play, d, i, NOTEBOOKS[i]) for i in wanted}
    finally:
        pool.shutdown(cancel_futures=True)
        d.close()


@pytest.mark.parametrize("number", [pytest.param(i, id=stories[0].name, marks=marks_of(stories[0]))
                                    for i, stories in enumerate(NOTEBOOKS)])
def test_notebook(number, outcomes):
    """What belongs to no single story: files, the process, the next random numbers, who shares memory."""
    o = outcomes[number].result()
    after, before = o["files"]
    assert after == before, "restoring has changed files"
    here, there = o["state"]
    assert here["random"] == there["random"]
    assert here["memory"] == there["memory"]
    for part, value in there["process"].items():
        other = here["process"][part]
        assert other == value, (part, [pair for pair in zip(other, value) if pair[0] != pair[1]][:3]
                                if isinstance(value, list) else other)


SNEAKY = groups([s for s in STORIES if len(s.cells) > 1 and not s.alone])


@pytest.mark.parametrize("number", range(len(SNEAKY)))
def test_killed_before_all_was_compared(number, outcomes):
    """A name may be behind then, since what its last cell did to it cannot be seen in the cell. It is told."""
    here, there, unverified = outcomes["at once", number].result()
    behind = {n for n, found in there["names"].items() if here["names"].get(n, [0])[0] != found[0]}
    silent = {n: difference(here["names"].get(n), there["names"][n]) for n in behind - unverified}
    assert not silent, (silent, unverified)


def difference(here, there):
    """For people: the first line that differs in two descriptions of a name."""
    if here is None:
        return f"not restored: {there[1][:3]}"
    lines = [(a, b) for a, b in zip(here[1], there[1]) if a != b]
    return "restored is {!r}, not {!r}".format(*lines[0]) if lines else "differs far inside"


@pytest.mark.parametrize("story", [pytest.param(s, id=s.name, marks=marks_of(s)) for s in STORIES])
def test_story(story, outcomes):
    compare(story, outcomes[NUMBERS[story.name]].result())


def compare(story, o):
    here, there = (state["names"] for state in o["state"])
    ours = there.keys() | o["missing"].keys()
    if not story.alone:
        ours &= names(story)[0]
    missing = {n: o["missing"][n] for n in ours & o["missing"].keys()}
    assert missing.keys() == story.missing.keys(), missing
    for name, part in story.missing.items():
        assert part in missing[name] and name not in here and "Not restored: " in o["notice"]
    for name in story.partial:
        assert name in there and re.search(rf"Restored without .*\b{name}\b", o["notice"])
    for name in [n for n in there if n in ours and n not in story.partial]:
        assert here.get(name, [0])[0] == there[name][0], (name, difference(here.get(name), there[name]))
    (killed, said), (plain, expected) = o["checks"][story.name]
    assert plain.status == "ok", expected
    assert said == expected


LARGE = ("address_used_again", "write_through_a_view", "write_by_c_code", "write_by_the_system",
         "buffer_that_moved")


@pytest.mark.parametrize("how", [
    pytest.param({"env": {"REITOS_STATE_PAGES": "off"}}, marks=pytest.mark.extended),
    {"under": [sys.executable, REPO / "tests/lib/forbid.py"]}], ids=["switched off", "forbidden"])
def test_without_watched_pages(how, daemon_factory):
    """Large buffers are hashed where Linux does not tell which pages were written."""
    d = daemon_factory(python=str(VENV / "bin/python"), **how)
    stories = [Story("watches", [], "from reitos import _state\nfrom reitos.kernel import current\n"
                     "result = _state.watches(current.keeper.changes.buffers)"),
               *(s for s in STORIES if s.name in LARGE)]
    o = play(d, 0, stories)
    assert o["checks"]["watches"][0][1].strip() == "false"
    for story in stories:
        compare(story, o)
