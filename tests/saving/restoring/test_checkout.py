"""Random notebooks go back and forth between their versions, and are then what they were there, object by
object. A checkout leaves what is the same where it is, so each begins with what the one before has left."""

import json
import random
import re
import sys

import pytest
from daemon import REPO
from live_notebook import Notebook
from variations import quick_and_extended

sys.path.insert(0, str(REPO / "tests/saving/state"))

import cells  # noqa: E402
from state_comparison import DESCRIBE_WITH, difference  # noqa: E402

CELLS, CHECKOUTS = 25, 12
UNSAVEABLE = "generator", "Lost"  # the generators of cells.py, and their placeholders


def missing(nb, version):
    r = nb.server.api("GET", f"reitos/api/kernels/{nb.kid}/versions?what=show&version={version}")
    return sorted(n["name"] for n in r.json()["names"] if n["kind"] == "missing")


def described(nb, skip, alike=UNSAVEABLE):
    return json.loads(nb.text(DESCRIBE_WITH % f"skip={skip}, alike={alike}"))


def with_placeholders(nb, skip):
    return {name for name, (_, lines) in described(nb, skip, ())[0].items() if "substitutes.Lost" in str(lines)}


@pytest.mark.parametrize("seed", quick_and_extended(range(3), [0]))
def test_random_notebook(daemon, seed):
    r, nb, found = random.Random(seed), Notebook(daemon, f"{seed}.ipynb"), {}
    nb.run(cells.START)
    for _ in range(CELLS):
        nb.c.execute(cells.cell(r))
        nb.calm()
        version = nb.log(1)["head"]
        skip = [*missing(nb, version), "each"]  # a singledispatch, which remembers what it has decided
        found[version] = skip, described(nb, skip)
    partial = set()
    for _ in range(CHECKOUTS):
        version = r.choice(list(found))
        reported = re.findall(r"Restored without (\w+)", nb.text(f"%reitos checkout {version}"))
        skip, before = found[version]
        known, partial = partial, with_placeholders(nb, skip)
        assert partial <= known.union(reported), version
        assert not difference(described(nb, skip), before), version
        if r.random() < 0.5:
            nb.c.execute(cells.cell(r))  # a branch, which is left again
    nb.c.close()
