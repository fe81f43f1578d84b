"""A new run of a script imports nothing that only serves a kernel, or takes or continues a savepoint."""

import json

import pytest
from cli import Cli
from long_cells import CUES, install_cues

RUN = "run", "a.py", "--resume"
HEAVY = {"IPython", "ipykernel", "zmq", "tornado", "numpy", "reitos.magics", "reitos.kernel.kernel",
         "reitos.autosave.continuing.continuation", "reitos.autosave.continuing.corrections.corrections",
         "reitos.autosave.continuing.merge.later_changes", "reitos.autosave.clocks.downtime",
         "reitos.autosave.continuing.setup", "reitos.carry", "reitos.state.idling.idle",
         "importlib.metadata"}
FOR_SAVING = {"reitos.state.objects.save", "reitos.state.objects.reducers", "reitos.state.objects.load",
              "reitos.state.pytorch.tensors", "reitos.autosave.frames.position",
              "reitos.autosave.checking.witness.recorder", "reitos.autosave.planning.changes",
              "reitos.autosave.checking.reach.needs"}
# With a twentieth to spare. Each module costs a script's start about a third of a millisecond.
OWN_MODULES_MAX = 400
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
THREADS = f"""
import os, subprocess, sys, threading
{CUES}
elsewhere = []
def note_import(event, arguments):
    if event == "import" and arguments[0].startswith("reitos") and threading.get_ident() != main:
        elsewhere.append(arguments[0])
def use_files():
    os.makedirs("out", exist_ok=True)
    with open("out/log", "a") as log, open("a.py") as source:
        log.write(source.read())
    os.replace("out/log", "out/old")
    subprocess.run(["cat", "out/old"], stdout=subprocess.DEVNULL)
main = threading.get_ident()
sys.addaudithook(note_import)
for step in range(3):
    thread = threading.Thread(target=use_files)
    thread.start()
    thread.join()
    del thread
    save_if(step == 0)
assert sys.modules["reitos.kernel.current"].keeper.execution.last_name
print(elsewhere)
"""

CHOOSING = """
import sys
sys.modules["reitos.autosave.records.savepoint"] = None  # importing it now fails, as without the extension
from reitos.script.back import fork_request, of_job
shown = {"autosave": {"run": {"hash_seed": "7"}, "ranks": {"size": 2}}}
run = {"id": "1", "name": "a", "kind": "script", "ranks": 1, "lineage": "2", "run_file": None,
       "history_file": "step" + of_job.FIRST_RANK + ".resume",
       "savepoints": [{"version": 3, "position": "", "loss": None}]}
of_job.ask_reitos = lambda *words: shown if words[0] == "show" else run
of_job.run_file.of_savepoint = lambda described: {"place": "here"}
print(fork_request._find_source("3 a", "fork.resume", []).hash_seed,
      of_job._describe_target(run, ".", 3, []).size)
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
    assert not (HEAVY | FOR_SAVING) & at_start
    assert FOR_SAVING <= after_save
    packages = [name.partition(".")[0] for name in at_start]
    assert packages.count("reitos") <= OWN_MODULES_MAX
    assert not HEAVY & after_save
    # Script.extend_path() only notices that a standard module is hidden if that module is loaded.
    assert {name.partition(".")[0] for name in at_end - at_start} == {"reitos", "autosave_cues"}


def test_only_the_main_thread_imports_our_modules(cli):
    (cli.work / "a.py").write_text(THREADS)
    assert cli(*RUN).out == "[]\n"


def test_choosing_a_savepoint_does_not_import_the_engine(cli):
    """`--fork` and a job's `--from` choose theirs before the extension is built for another Python."""
    (cli.work / "a.py").write_text(CHOOSING)
    assert cli(*RUN).out == "7 2\n"


def test_installed_adapter_is_loaded_although_the_script_hides_a_standard_module(cli):
    library = cli.home / "library"
    (library / "mylib-1.0.dist-info").mkdir(parents=True)
    (library / "mylib-1.0.dist-info/METADATA").write_text("Name: mylib\nVersion: 1.0\n")
    (library / "mylib-1.0.dist-info/entry_points.txt").write_text("[reitos.adapters]\nmylib = mylib_reitos\n")
    (library / "mylib.py").touch()
    (library / "mylib_reitos.py").write_text("print('adapter')")
    (cli.work / "email.py").write_text("print('the script does not import this')")
    (cli.work / "a.py").write_text("import mylib")
    cli.env["PYTHONPATH"] = str(library)
    assert cli(*RUN).out == "adapter\n"


@pytest.mark.parametrize("entry, file", [("My_Lib-1.0+cpu.dist-info", "METADATA"),
                                         ("my.lib.egg-info", "PKG-INFO"),
                                         ("my_lib-1.0-py3.11.egg-info", "")])
def test_a_version_is_the_one_that_python_finds(cli, entry, file):
    path = cli.work / entry / file
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(b"Metadata-Version: 2.1\r\nName: my-lib\r\nVersion: 1.0+cpu\r\n\r\nVersion: 9\r\n")
    (cli.work / "a.py").write_text("""
import sys
from reitos.distributions import find_version
print(find_version("my_lib"), repr(find_version("my")), "importlib.metadata" in sys.modules)
import importlib.metadata
print(find_version("my_lib"), repr(find_version("my")))
""")
    assert cli(*RUN).out == "1.0+cpu '' False\n1.0+cpu ''\n"


def test_omitted_modules_do_not_get_a_module_beside_the_script(cli):
    (cli.work / "textwrap.py").write_text("MINE = 1")
    (cli.work / "a.py").write_text("import textwrap\nfrom reitos.autosave.continuing import continuation\n"
                                   "print(textwrap.MINE, hasattr(continuation.textwrap, 'dedent'))")
    assert cli(*RUN).out == "1 True\n"
