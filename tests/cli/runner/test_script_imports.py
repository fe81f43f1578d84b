"""A new run of a script imports nothing that only serves a kernel or continues a savepoint."""

import json

import pytest
from cli import Cli
from long_cells import CUES, install_cues

RUN = "run", "a.py", "--resume"
HEAVY = {"IPython", "ipykernel", "zmq", "tornado", "numpy", "reitos.magics", "reitos.kernel.kernel",
         "reitos.autosave.continuing.continuation", "reitos.autosave.continuing.corrections.corrections",
         "reitos.autosave.continuing.merge.later_changes", "reitos.autosave.clocks.downtime",
         "reitos.autosave.continuing.setup", "reitos.carry", "reitos.state.idling.idle"}
# With a tenth to spare. Each module costs a script's start about a third of a millisecond.
OWN_MODULES_MAX = 500
LISTING = f"""
import gc, json, sys
at_start = list(sys.modules)
assert gc.isenabled()
assert any(each is globals() for each in gc.get_objects()), "the namespace is frozen"
assert gc.get_freeze_count()
assert not sys.modules["reitos.adapters"]._watch_entry_points.cache_info().misses
{CUES}
for i in range(3):
    save_if(i == 0)
assert sys.modules["reitos.kernel.current"].keeper.execution.last_name
assert not gc.get_freeze_count()
after_save = list(sys.modules)
sys.modules["reitos.script.common.preload"].import_for_continuing()
print(json.dumps([at_start, after_save, list(sys.modules)]))
"""


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
    yield made
    made.close()


def test_new_run_omits_heavy_modules(cli):
    (cli.work / "a.py").write_text(LISTING)
    at_start, after_save, at_end = map(set, json.loads(cli(*RUN).out))
    assert not HEAVY & at_start
    packages = [name.partition(".")[0] for name in at_start]
    assert packages.count("reitos") <= OWN_MODULES_MAX
    assert not HEAVY & after_save
    # Script.extend_path() only notices that a standard module is hidden if that module is loaded.
    assert {name.partition(".")[0] for name in at_end - after_save} == {"reitos"}


def test_omitted_modules_do_not_get_a_module_beside_the_script(cli):
    (cli.work / "textwrap.py").write_text("MINE = 1")
    (cli.work / "a.py").write_text("import textwrap\nfrom reitos.autosave.continuing import continuation\n"
                                   "print(textwrap.MINE, hasattr(continuation.textwrap, 'dedent'))")
    assert cli(*RUN).out == "1 True\n"
