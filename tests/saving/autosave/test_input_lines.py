"""The line of a plan for an edited settings file shows what differs."""

import json
import subprocess

import pytest
from cli import BUILD, PYTHON

PROGRAM = """import json, sys, types
from reitos.autosave.files.inputs import lines
saved = types.SimpleNamespace(size=1, contents=sys.argv[2].encode())
print(json.dumps(lines._describe_edit(sys.argv[1], saved)))"""
ONE_LINE = json.dumps({"model": "resnet", "data": "images/train", "epochs": 90, "rate": 0.1, "decay": 0.0001,
                       "schedule": "cosine", "output": "runs/first"})


@pytest.mark.parametrize("old, new, expected", [
    ('{"rate": 0.1}', '{"rate": 0.2}', ['{"rate": 0.1}', '{"rate": 0.2}']),
    (ONE_LINE, ONE_LINE.replace("0.1,", "0.25,"),
     ['...chs": 90, "rate": 0.1, "decay": 0.0001, "...', '...chs": 90, "rate": 0.25, "decay": 0.0001, "...']),
    ("[\n1,\n2,\n3]", "[\n2,\n1,\n3]", ["", "changed"]),
], ids=["short", "one long line", "moved"])
def test_the_two_sides_differ(tmp_path, old, new, expected):
    path = tmp_path / "config.json"
    path.write_text(new)
    output = subprocess.check_output([PYTHON, "-c", PROGRAM, path, old], cwd=BUILD / "python")
    assert json.loads(output) == expected
