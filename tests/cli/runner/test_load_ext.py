"""`%load_ext reitos` in kernels that another program has started."""

import os
import re
import shutil
import signal
import subprocess
import textwrap

import nbformat
import pytest
from cli import BUILD, PYTHON
from cuda_double import ML_PYTHON
from mirrored_home import container_layer
from plain_kernel import LOAD, Machine

from waiting import DEADLINE, UNTIL_INTERRUPTED, wait_until

SETUP = "import os, random, autosave_cues as cues\nrandom.seed(1)\ntotal, steps = 0, []"
LOOP = """for step in range(10):
    total += random.random()
    steps.append(step)
    print(step, end=" ")
    if os.environ.get("REITOS_TEST_SAVE_AT") == str(step):
        cues.save_now()
    assert os.environ.get("FAIL_AT") != str(step)
    if os.environ.get("REITOS_TEST_KILL_AT") == str(step):
        cues.kill_now()"""
CHECK = """plain = random.Random(1)
expected = 0
for _ in range(10):
    expected += plain.random()
print(total == expected, steps == list(range(10)))"""

AWAIT_MIRROR = """from reitos.kernel import current
from reitos.script.ranks.mirrored import Mirrored
assert not Mirrored(current.keeper.ask).is_copying(["all"], 100)"""


@pytest.fixture
def machine(tmp_path_factory):
    made = Machine(tmp_path_factory.mktemp("m"))  # short, for sockets
    yield made
    made.close()


def die_in_loop(machine, first=LOAD, **options):
    kernel = machine.start(REITOS_TEST_SAVE_AT="3", REITOS_TEST_KILL_AT="6", **options)
    assert "saved after each cell" in kernel.run(first)
    kernel.run(SETUP)
    kernel.die_in(LOOP)


def test_the_files_of_commands_reach_a_new_machine(machine, tmp_path):
    first = f"%env REITOS_MIRROR={tmp_path}/mirror\n{LOAD}"
    kernel = machine.start()
    kernel.run(first)
    kernel.run("!echo data > fetched\nimport os\nos.system('echo more >> fetched')")
    kernel.run("x = 1")
    kernel.run(AWAIT_MIRROR)
    machine.replace()
    kernel = machine.start()
    kernel.run(first)
    assert "unobserved" not in kernel.run("%reitos resume")
    assert kernel.run("print(open('fetched').read().split())").strip() == "['data', 'more']"


def test_a_loop_continues_on_a_new_machine(machine, tmp_path):
    first = f"%env REITOS_NOTEBOOK=lora/1\n%env REITOS_MIRROR={tmp_path}/mirror\n{LOAD}\nimport os\nrate = 0.1"
    die_in_loop(machine, first, notebook=None)
    machine.replace()
    kernel = machine.start(notebook=None)
    offer = kernel.run(first)
    assert "`%reitos continue` continues cell [3]" in offer and "`%reitos resume` loads" in offer, offer
    assert f"mirrored to {tmp_path}/mirror" in offer
    shown = re.sub(r"(Verified|Not verified): [^.]*\.\s*", "", kernel.run("%reitos continue"))
    assert re.fullmatch(r"Continuing at the end of step 3 \S+\s+(0 1 2 3 )?4 5 6 7 8 9", shown), shown
    assert kernel.run(CHECK) == "True True"
    assert "has saved state" not in kernel.run("%reitos status")


@pytest.mark.parametrize("restarts", [False, True])
def test_work_before_the_mirror_is_set_does_not_hide_its_state(machine, tmp_path, restarts):
    machine.env["REITOS_NOTEBOOK"] = "named"
    mirror = f"%env REITOS_MIRROR={tmp_path}/mirror\n%reload_ext reitos"
    die_in_loop(machine, mirror)
    machine.replace()
    kernel = machine.start()
    kernel.run(LOAD)
    kernel.save("mine = 1")
    if restarts:
        kernel.kill()
        kernel = machine.start()
    offer = kernel.run(mirror)
    assert "`%reitos continue` continues cell [3]" in offer, offer
    kernel.save("mine = 2")
    kernel.run("%unload_ext reitos")
    machine.replace()

    kernel = machine.start()
    assert "`%reitos continue` continues cell [3]" in kernel.run(mirror)
    assert "step 3" in kernel.run("%reitos continue")
    assert kernel.run(CHECK) == "True True"
    assert "has saved state" not in kernel.save(mirror)
    kernel.kill()
    assert not re.search(r"%reitos (continue|resume \d)", machine.start().run(mirror))


def test_run_all_keeps_the_offer_through_another_kernel(machine):
    die_in_loop(machine)
    kernel = machine.start()
    kernel.run(LOAD)
    assert "runs without the saved state" in kernel.run(SETUP.replace("seed(1)", "seed(2)"))
    kernel.run(LOOP)  # it finishes, which would release the savepoint
    kernel.save("other = 1")
    kernel.kill()

    kernel = machine.start()
    offer = kernel.run(LOAD)
    assert len(re.findall(r"%reitos resume \d+", offer)) == 2, offer
    assert "several states are saved" in kernel.run("%reitos resume", "error")
    assert kernel.run("%reitos log").count("unanswered-") == 2
    assert "step 3" in kernel.run("%reitos continue")
    assert kernel.run(CHECK) == "True True"
    assert "unanswered-" not in kernel.run("%reitos log")


@pytest.mark.parametrize("mirror_is_late", [False, True])
def test_continuing_after_run_all_on_a_new_machine(machine, tmp_path, mirror_is_late):
    machine.env["REITOS_NOTEBOOK"] = "named"
    mirror = f"%env REITOS_MIRROR={tmp_path}/mirror\n%reload_ext reitos"
    prepare = "run_id = os.urandom(4).hex()\n!echo data > data.txt; echo $run_id > run.txt"
    loop = LOOP.replace("steps.append(step)", "steps.append(step)\n    with open('steps.csv', 'a') as log: "
                                              "print(step, open('data.txt').read().strip(), file=log)")
    kernel = machine.start(REITOS_TEST_SAVE_AT="3", REITOS_TEST_KILL_AT="6")
    for source in mirror, SETUP, prepare, "!echo same > same.txt":
        kernel.run(source)
    run_id = kernel.run("print(run_id)")
    kernel.die_in(loop)
    machine.replace()

    (machine.work / "same.txt").write_text("same\n")
    kernel = machine.start(FAIL_AT="1")
    if mirror_is_late:
        kernel.run(LOAD)
        kernel.save("early = 1")
    for source in mirror, SETUP, prepare:
        kernel.run(source)
    kernel.run(loop, "error")
    kernel.run("del os.environ['FAIL_AT']\nnote = 'new'")
    shown = kernel.run("%reitos continue")
    assert not re.search("NOT returned|Not replaced|run_id|--rerun", shown), shown
    assert "The saved run's values replace those of cells that ran again unchanged: [" in shown
    assert kernel.run(f"{CHECK}\nprint(run_id, note)") == f"True True\n{run_id} new"
    assert (machine.work / "run.txt").read_text().strip() == run_id
    assert (machine.work / "steps.csv").read_text() == "".join(f"{step} data\n" for step in range(10))
    kept = {path.name: path.read_text() for path in machine.work.glob(".after-savepoint/*")}
    assert kept.keys() == {"run.txt.after-savepoint", "steps.csv.after-savepoint"}
    assert kept["steps.csv.after-savepoint"] == "0 data\n1 data\n"


def test_resuming_replaces_no_file_that_another_cell_wrote(machine, tmp_path):
    first = f"%env REITOS_NOTEBOOK=named\n%env REITOS_MIRROR={tmp_path}/mirror\n{LOAD}"
    kernel = machine.start()
    kernel.run(first)
    kernel.save("x = 1\n!echo first > own.txt")
    machine.replace()
    kernel = machine.start()
    kernel.run(first)
    kernel.run("x = 2\n!echo corrected > own.txt")
    assert "Not replaced" in kernel.run("%reitos resume")
    assert (machine.work / "own.txt").read_text() == "corrected\n"


def test_the_file_of_a_native_library_returns_to_the_savepoint(machine):
    source = 'void put(int n) { FILE *file = fopen("last", "w"); fprintf(file, "%d", n); fclose(file); }'
    subprocess.run(["cc", "-shared", "-fPIC", "-include", "stdio.h", "-xc", "-", "-o", "native.so"],
                   input=source, text=True, cwd=machine.work, check=True, timeout=DEADLINE)
    kernel = machine.start(REITOS_TEST_SAVE_AT="3", REITOS_TEST_KILL_AT="6")
    kernel.run(LOAD)
    kernel.run(f"{SETUP}\nimport ctypes\nctypes.CDLL('./native.so')\nopen('last', 'w').write('-')\nseen = ''")
    body = "    seen += open('last').read(); ctypes.CDLL('./native.so').put(step)\n"
    kernel.die_in(LOOP.replace("    total +=", body + "    total +="))
    kernel = machine.start()
    kernel.run(LOAD)
    assert "NOT returned" not in kernel.run("%reitos continue")
    assert kernel.run("print(seen)").strip() == "-012345678"


@pytest.mark.parametrize("statement, is_named", [("pass", False), ("os.system('true')", True)])
def test_installation_with_a_space_lacks_only_the_files_of_programs(machine, tmp_path, statement, is_named):
    installed = tmp_path / "with space"
    shutil.copytree(BUILD / "python", installed / "python")
    for path in [*BUILD.glob("reitos*"), *BUILD.glob("libreitos*.so")]:
        if path.is_file():
            shutil.copy(path, installed)
    load = f"import sys; sys.path.insert(0, {str(installed / 'python')!r})\n{LOAD}"
    kernel = machine.start(REITOS_TEST_SAVE_AT="3", REITOS_TEST_KILL_AT="6")
    kernel.run(load)
    assert "with space" in kernel.run(f"{SETUP}\nprint(sys.modules['reitos'].__file__)")
    kernel.die_in(LOOP.replace("    total +=", f"    {statement}\n    total +="))
    kernel = machine.start()
    kernel.run(load)
    assert ("NOT returned" in kernel.run("%reitos continue")) == is_named


@pytest.mark.extended
def test_the_file_of_torch_save_returns_to_the_savepoint(machine):
    machine.python = ML_PYTHON
    kernel = machine.start(REITOS_TEST_SAVE_AT="3", REITOS_TEST_KILL_AT="6")
    kernel.run(LOAD)
    kernel.run(f"{SETUP}\nimport torch\ntorch.save('-', 'last')\nseen = ''")
    body = "    seen += torch.load('last'); torch.save(str(step), 'last')\n"
    kernel.die_in(LOOP.replace("    total +=", body + "    total +="))
    kernel = machine.start()
    kernel.run(LOAD)
    assert "NOT returned" not in kernel.run("%reitos continue")
    assert kernel.run("print(seen)").strip() == "-012345678"


def test_the_files_of_a_forked_worker_return_to_the_savepoint(machine):
    kernel = machine.start(REITOS_TEST_SAVE_AT="3", REITOS_TEST_KILL_AT="6")
    kernel.run(LOAD)
    kernel.run(SETUP + """
def work(step):
    if os.fork() == 0:
        print(step, end="", file=open("log", "a"), flush=True)
        print(step, end="", file=open("new", "w"), flush=True)
        os.replace("new", "last")
        os._exit(0)
    os.wait()
    return open("last").read()
seen = work("-")""")
    kernel.die_in(LOOP.replace("    total +=", "    seen += open('last').read(); work(step)\n    total +="))
    kernel = machine.start()
    kernel.run(LOAD)
    assert "NOT returned" not in kernel.run("%reitos continue")
    assert kernel.run("print(seen, open('log').read())").split() == ["--012345678", "-0123456789"]


def test_a_continued_loop_continues_again(machine):
    kernel = machine.start(REITOS_TEST_SAVE_AT="3", REITOS_TEST_KILL_AT="6")
    kernel.run(LOAD)
    kernel.die_in(f"{SETUP}\n{LOOP}")  # no cell has been saved
    kernel = machine.start(REITOS_TEST_SAVE_AT="7", REITOS_TEST_KILL_AT="8")
    kernel.run(LOAD)
    kernel.run("step = None")  # only reuses a name, so nothing is asked
    kernel.die_in("%reitos continue")
    kernel = machine.start()
    kernel.run(LOAD)
    assert "step 7" in kernel.run("%reitos continue")
    assert kernel.run(CHECK) == "True True"


def test_a_loop_that_has_failed_continues_after_a_restart(machine):
    kernel = machine.start(REITOS_TEST_SAVE_AT="3", FAIL_AT="6")
    kernel.run(LOAD)
    kernel.run(SETUP)
    kernel.run(LOOP, "error")
    kernel.save("%reitos status")
    kernel.kill()
    kernel = machine.start()
    kernel.run(LOAD)
    assert '"outcome": "continues"' in kernel.run("%reitos continue --dry-run --json")
    assert "step 3" in kernel.run("%reitos continue")
    assert kernel.run(CHECK) == "True True"


def test_loading_late_and_resuming(machine):
    kernel = machine.start()
    kernel.run("import json\nearly = [1]\ndef getpass(): return 'typed' + '-by-the-user'\ntoken = getpass()")
    assert "Existing variables are saved too" in kernel.save(f"{LOAD}\nlate = early")
    assert "already loaded" in kernel.run(LOAD)
    for command in ("%reitos restart", "%reitos drill", "%reitos need gpu=1", "%reitos devices",
                    "%%reitos gpu=1\npass"):
        assert "needs the REITOS server" in kernel.run(command, "error")
    kernel.client.shutdown()
    assert kernel.process.wait(DEADLINE) == 0
    machine.await_stores()

    kernel = machine.start()
    kernel.run(LOAD)
    kernel.run("import os")
    kernel.kill()  # having superseded nothing

    kernel = machine.start()
    shown = kernel.save(f"{LOAD}\n%reitos resume\nlate.append(2)\nprint(json.dumps(early))")
    assert "The last kernel has ended" in shown and shown.endswith("[1, 2]"), shown
    assert kernel.run("print('token' in globals())") == "False"
    assert kernel.run("print(In[-1][:8], len(In) - 1)") == f"print(In {kernel.reply['execution_count']}"
    kernel.kill()

    kernel = machine.start()
    kernel.run("mine = 7")
    shown = kernel.run(f"{LOAD}\n%reitos resume")
    assert kernel.run("print(early)") == "[1, 2]"
    kernel.run(re.search(r"%reitos checkout \d+", shown)[0])
    assert kernel.run("print(mine)") == "7"


def test_notebooks_are_kept_apart(machine):
    first = machine.start("a.ipynb")
    unnamed = machine.start("__notebook__.ipynb", KAGGLE_KERNEL_RUN_TYPE="Batch")
    first.run(LOAD)
    first.save("x = 'a'")
    assert "REITOS_NOTEBOOK=NAME" in unnamed.run(LOAD, "error")
    in_editor = f"__vsc_ipynb_file__ = '{machine.work}/NAME.ipynb'\n{LOAD}"
    assert "another kernel is saving a.ipynb" in unnamed.run(in_editor.replace("NAME", "a"), "error")
    assert "has saved state" not in unnamed.run(in_editor.replace("NAME", "b"))
    unnamed.save("x = 'b'")
    first.kill()  # its process has stored for both
    wait_until(lambda: len(machine.store_processes()) == 1, "the first store process to exit")
    unnamed.save("x += 'b'")

    again = machine.start("a.ipynb")
    assert again.run(f"{LOAD}\n%reitos resume\nprint(x)").endswith("\na")
    unnamed.kill()
    again = machine.start("b.ipynb")
    assert again.run(f"{LOAD}\n%reitos resume\nprint(x)").endswith("\nbb")


def test_the_store_process_through_interrupts_and_reloads(machine, tmp_path):
    machine.env["REITOS_NOTEBOOK"] = "named"
    kernel = machine.start()
    shown = kernel.run(f"%env REITOS_AUTOSAVE_INTERVAL=soon\n{LOAD}", "error")
    assert re.search("Nothing is saved: .*(?i:autosave.interval)", shown), shown
    kernel.save(f"%env REITOS_AUTOSAVE_INTERVAL=60\n{LOAD}\nx = 1")
    [store] = machine.store_processes()
    kernel.client.execute(f"open('running', 'w').close(); {UNTIL_INTERRUPTED}", stop_on_error=False)
    wait_until((machine.work / "running").exists, "the cell to start")
    os.killpg(kernel.process.pid, signal.SIGINT)
    kernel.save("x = 2")
    assert machine.store_processes() == [store]

    kernel.run("%unload_ext reitos")
    machine.await_stores()
    kernel.run("y = 3")
    assert "unloaded" in kernel.run("%reitos status")
    kernel.save(LOAD)
    os.kill(machine.store_processes()[0], signal.SIGKILL)
    mirror = f"%env REITOS_MIRROR={tmp_path}/mirror\n%reload_ext reitos"
    assert "mirrored to" in kernel.run(mirror)
    kernel.run("import multiprocessing, time\nworker = multiprocessing.get_context('fork').Process(\n"
               "    target=time.sleep, args=[3600])\nworker.start()\ndel worker\nz = 4")
    kernel.process.terminate()
    try:
        assert kernel.process.wait(DEADLINE) == -signal.SIGTERM
        machine.await_stores()  # although the worker lives
    finally:
        os.killpg(kernel.process.pid, signal.SIGKILL)

    machine.replace()
    kernel = machine.start()
    assert "has saved state" not in kernel.run(LOAD)  # the user has forgotten the mirror
    assert "has saved state" in kernel.run(mirror)
    shown = kernel.run("%reitos resume\nprint(x, y, z)")
    assert "The last kernel has ended" in shown and shown.endswith("2 3 4"), shown
    assert "No saved state is waiting" in kernel.run("%reitos fresh")


def test_the_line_changes_nothing_in_our_own_kernel(machine):
    sources = [LOAD, "%reload_ext reitos\nx = 1", "%unload_ext reitos\nprint(x)"]
    notebook = machine.work / "own.ipynb"
    nbformat.write(nbformat.v4.new_notebook(cells=list(map(nbformat.v4.new_code_cell, sources))), notebook)
    environment = {**machine.env, "PYTHONPATH": "", "REITOS_PYTHON": str(PYTHON), "REITOS_SPARES": "0"}
    for out, *options in ["plain.ipynb"], ["saved.ipynb", "--resume"]:
        done = subprocess.run([BUILD / "reitos", "run", notebook, "-o", out, *options], cwd=machine.work,
                              env=environment, capture_output=True, text=True, timeout=DEADLINE)
        assert done.returncode == 0, done.stderr
        assert (machine.work / out).read_text().count("needs no extension") == 2
    assert not (machine.data / "run/notebooks").exists()


def test_files_packages_and_notices_when_the_store_dies_with_the_machine(machine, tmp_path):
    library = tmp_path / "site-packages"
    (library / "tiny-1.0.dist-info").mkdir(parents=True)
    (library / "tiny-1.0.dist-info/METADATA").write_text("Metadata-Version: 2.1\nName: tiny\nVersion: 1.0\n")
    (library / "tiny-1.0.dist-info/RECORD").write_text("tiny.py,,\n")
    (library / "tiny.py").touch()
    kernel = machine.start(**container_layer(machine.home), REITOS_CONTAINER_NOTICE="",
                           PYTHONPATH=f"{machine.env['PYTHONPATH']}:{library}")
    assert "ends with this container" in kernel.run(LOAD)
    mirror = f"%env REITOS_MIRROR={tmp_path}/mirror\n%reload_ext reitos"
    kernel.run(mirror)
    kernel.save("import tiny\nwith open('scores.csv', 'w') as out: out.write('0.9')\ndel out\nbest = 0.9")
    kernel.run(AWAIT_MIRROR)
    os.kill(machine.store_processes()[0], signal.SIGKILL)
    machine.replace()

    kernel = machine.start()
    kernel.run(mirror)
    kernel.run("best = 0")
    shown = kernel.run("%reitos resume\nprint(best, open('scores.csv').read())")
    assert "pip install tiny==1.0" in shown and "0.9 0.9" in shown, shown
    assert kernel.run("%unload_ext reitos") == ""


# A double of Colab's shell, which runs commands itself and has an exception handler.
HOSTING = """
import subprocess
import textwrap
def install(shell):
    def system(self, cmd):
        child = subprocess.Popen(self.var_expand(cmd, depth=1), shell=True)
        self.user_ns["_exit_code"] = child.wait(timeout=3600)
    type(shell).system = system
    shell.set_custom_exc((ImportError,), lambda *args, **options: None)
"""
INSTALLED_COMMAND = f"""#!{PYTHON}
import os, sys, time, autosave_cues as cues
for step in range(6):
    cues.save_if(step == 2)
    while step == 4 and "REITOS_TEST_IS_FIRST" in os.environ:
        time.sleep(0.05)
    with open("rows", "a") as rows:
        print(sys.argv[1], step, "REITOS_TEST_IS_FIRST" in os.environ, file=rows)
"""
KILL_AFTER_SAVEPOINT = """import autosave_cues as cues
from reitos.script.children.shell_command import Command
Command._save = lambda *args, save=Command._save: (save(*args), cues.kill_now())"""


def test_an_installed_command_continues_under_a_hosts_own_shell(machine):
    first = f"exec({HOSTING + 'install(shell)'!r}, {{'shell': get_ipython(), '__name__': 'hosting'}})\n{LOAD}"
    (machine.work / "fit").write_text(INSTALLED_COMMAND)
    (machine.work / "fit").chmod(0o755)
    kernel = machine.start(REITOS_TEST_IS_FIRST="1")
    kernel.run(first)
    kernel.run(f"exec({KILL_AFTER_SAVEPOINT!r}, {{}})")
    kernel.die_in("def train(name):\n    !./fit {name}\ntrain('{1}')")
    kernel = machine.start()
    kernel.run(first)
    assert "hooks" not in kernel.run("%reitos continue")
    assert (machine.work / "rows").read_text().splitlines() == [f"{{1}} {step} {step < 3}" for step in range(6)]


def test_a_restored_function_has_its_source_and_gets_savepoints(machine):
    train = "def train():\n    global total\n" + textwrap.indent(LOOP, "    ")
    kernel = machine.start()
    kernel.run(LOAD)
    kernel.run(SETUP)
    kernel.save(train + "\n\n")
    for _ in range(2):  # the second kernel saves a function that it has never compiled
        kernel.kill()
        kernel = machine.start(REITOS_TEST_SAVE_AT="3", REITOS_TEST_KILL_AT="6")
        kernel.run(LOAD)
        kernel.run("%reitos resume")
        kernel.save("import inspect")
        assert kernel.run("print(inspect.getsource(train))") == train
    kernel.die_in("train()")
    kernel = machine.start()
    kernel.run(LOAD)
    assert "Continuing at the end of step 3" in kernel.run("%reitos continue")
    assert kernel.run(CHECK) == "True True"
