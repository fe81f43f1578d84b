"""The hook of cells (in C) and the reports that steps get must agree with the one table of audit events."""

import json

from lib_state import python

PROGRAM = """
import json, os, sqlite3, sys
from reitos import _state
from reitos.autosave.files.activity import FileActivity
from reitos.autosave.files.inputs.recorder import Recorder
from reitos.state.common.audit_events import changed_paths

uses = []
def follow(use, path, state):
    if state is None:  # otherwise native code has made the call, which has no audit event
        uses.append(f"{use.name} {path}")

activity = FileActivity()
recorder = Recorder(activity, "/no/data/folder")
recorder.install()
recorder.followers.append(follow)
results = {}
for statement in sys.argv[1:]:
    uses = []
    notes = {}
    activity.begin(notes)
    _state.effects(notes)
    exec(statement)
    _state.effects(None)
    activity.end()
    results[statement] = [uses, [os.path.relpath(path) for path in changed_paths(notes)],
                          [os.path.relpath(path) for path in activity.read_paths()]]
print(json.dumps(results))
"""

# statement -> its uses, written paths and read paths
EXPECTED = {
    "open('a', 'w').close()": [["WRITE a"], ["a"], []],
    "open('a', 'a').close()": [["APPEND a"], ["a"], []],
    "open('a').close()": [["READ a"], [], ["a"]],
    "open('/dev/null', 'w').close()": [["WRITE /dev/null"], [], []],
    "os.truncate('a', 0)": [["WRITE a"], ["a"], []],
    "os.rename('a', 'b')": [["WRITE a", "WRITE b"], ["b"], []],
    "os.remove('b')": [["WRITE b"], ["b"], []],
    "os.mkdir('c')": [["WRITE c"], ["c"], []],
    "os.rmdir('c')": [["WRITE c"], ["c"], []],
    "os.listdir()": [["LIST ."], [], []],
    "sqlite3.connect('d').close()": [["CONNECT d"], ["d"], []],
    "os.system('true')": [["START true"], [], []],
}


def test_both_hooks_see_what_each_call_does(tmp_path):
    assert json.loads(python("-c", PROGRAM, *EXPECTED, cwd=tmp_path).stdout) == EXPECTED
