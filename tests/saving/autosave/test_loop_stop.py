"""A set-up that is compared stops just before the savepoint's loop, in the saved item of an outer one."""

import os
import subprocess

import pytest
from daemon import BUILD, VENV

# The savepoint is in the call of step(). Prints what the program has logged, and the iterator's items.
FOLLOW = """
import ast, os, pickle, sys
import reitos.script
from reitos.autosave.continuing.corrections.running_loops import TOP_LEVEL, SavedFrame
from reitos.autosave.continuing.setup.loop_stop import LoopStop, find_route
from reitos.state.frames.syntax import INSIDE, Body

text, *outer = sys.argv[1:]
body = Body(ast.parse(text).body)
[call] = [number for number, path in enumerate(body.paths)
          if isinstance(path[-1], ast.Call) and ast.unparse(path[-1]) == "step()"]
route = find_route([SavedFrame(TOP_LEVEL, "", body, (INSIDE, call), [], {}, {})], list(map(int, outer)))
log = []

def on_loop(frames, iterator):
    print(log, iterator and list(iterator), flush=True)
    os._exit(0)

stop = LoopStop(pickle.loads(pickle.dumps(route)), on_loop, lambda *_: None)
stop.is_following = True
stop.start()
exec(stop.compile(ast.parse(text), "train.py"), {"note": lambda x: log.append(x) or x, "step": sys.exit})
print(log, "missed")
"""
FOLDS = "for fold in {}:\n    note(fold)\n    for i in range(2):\n        step()"


@pytest.mark.parametrize(("text", "outer", "expected"), [
    ("for i in note([1, 2]):\n    step()", [], "[[1, 2]] [1, 2]"),
    ("for i in range(2): step()", [], "[] [0, 1]"),
    ("for i in range(2): note(i)\nfor i in 'ab':\n    step()", [], "[0, 1] ['a', 'b']"),
    ("note(1)\nwhile note(2):\n    step()", [], "[1] None"),
    ("note(1)\nwhile note(2): step()", [], "[1] None"),
    ("while True:\n    note(1)\n    step()", [], "[] None"),
    ("while note(0):\n    pass\nelse:\n    while note(1):\n        step()", [], "[0] None"),
    (FOLDS.format("range(5)"), ["3"], "[2] [0, 1]"),
    (FOLDS.format("range(2)"), ["3"], "[] missed"),
    (FOLDS.format("iter('abcde')"), ["3"], "[] missed"),
])
def test_the_set_up_ends_before_the_first_item_or_test(text, outer, expected):
    printed = subprocess.check_output([VENV / "bin/python", "-c", FOLLOW, text, *outer], text=True,
                                      env={**os.environ, "PYTHONPATH": str(BUILD / "python")})
    assert printed.strip() == expected
