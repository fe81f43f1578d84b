"""A restore imports the user's modules again, and the files still end as under plain Python.

test_file_sessions.py continues cells with these modules. Here are the other restores, and the modules that need
what they write.
"""

import os
import random
import shutil
import signal
import subprocess
from contextlib import closing

import pytest
from cli import BUILD, PYTHON, Cli
from drivers import ReitosKernel, ReitosServer
from file_sessions import folders
from file_sessions.imports import HEAD, IMPORT, IMPORTS, PATH
from file_sessions.operations import PRELUDE
from file_sessions.sessions import ITERATIONS, indent, lines
from long_cells import CUES, install_cues
from rank_jobs import HEADER, RankJob
from variations import quick_and_extended
from waiting import DEADLINE, wait_until

RUN = "run", "train.py", "--resume"
# The others keep a kernel awake: they hold a file open, or make a change that the trial restore refuses.
SLEEPING = [f"import_{name}" for name in ("header", "pathlib", "replaces", "nested", "lazy", "queue")]
LOOP = CUES + """
import project
for step in range(4):
    {body}
    save_if(step == 1)
    kill_if(step == 2)
"""


def parts(names, part):
    return lines(getattr(IMPORTS[name], part).replace("NAME", name) for name in names)


def set_up(names):
    prelude = PRELUDE.replace("from file_cues import cue, end_of\n", "")
    made = lines(f"os.mkdir({name!r})" for name in names)
    imports = lines(IMPORT.replace("NAME", name) for name in names)
    return f"ITERATIONS = {ITERATIONS}\n{prelude}{made}{parts(names, 'setup')}{PATH}{imports}"


def loop(names, steps, cues=""):
    return f"for i in {steps!r}:\n" + indent(parts(names, "body") + cues)


def plain_folder(folder, code):
    subprocess.run([PYTHON, "-c", code], cwd=folder, check=True, timeout=DEADLINE)
    return folders.describe(folder)


def assert_same(expected, folder):
    found = {name: entry for name, entry in folders.describe(folder).items()
             if not name.startswith(("cue-", "train.py"))}
    assert not folders.differences(expected, found)


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
        yield made


def test_a_script_continues_twice(cli, tmp_path):
    names = list(IMPORTS)
    expected = plain_folder(tmp_path, set_up(names) + loop(names, range(ITERATIONS)) + parts(names, "after"))
    cues = "save_if(i in (1, 4), f'save{i}')\nkill_if(i in (2, 5), f'kill{i}')\n"
    script = f"{CUES}\n" + set_up(names) + loop(names, range(ITERATIONS), cues) + parts(names, "after")
    (cli.work / "train.py").write_text(script)
    cli(*RUN, rc=-signal.SIGKILL)
    cli(*RUN, rc=-signal.SIGKILL)
    assert "Continuing" in cli(*RUN).err
    assert_same(expected, cli.work)


def crash(kernel):
    kernel.settle()
    kernel.kill()


def sleep(kernel):
    def is_asleep():
        model = kernel.model()
        assert not model["awake"] or "%reitos keep" in model["awake"], model["awake"]
        return model["state"] == "asleep"

    kernel.run("%reitos keep off")
    wait_until(is_asleep, "the kernel to sleep")
    kernel.run("%reitos keep")


@pytest.mark.parametrize("disturb", quick_and_extended([crash, ReitosKernel.stop, sleep], [crash]))
def test_a_notebook_is_restored_between_cells(tmp_path, disturb):
    """The second restore follows a process that has never imported the lazy module."""
    names = SLEEPING if disturb is sleep else list(IMPORTS)
    first, second = loop(names, range(4)), loop(names, range(4, ITERATIONS)) + parts(names, "after")
    expected = plain_folder(tmp_path, set_up(names) + first + second)
    with ReitosServer(spares=0, preload="json", sleep_after=int(disturb is sleep)) as server:
        with ReitosKernel(server, "notebook") as kernel:
            kernel.run("%reitos keep")
            flush = "import_held.file.flush()" if "import_held" in names else ""
            assert not kernel.run(set_up(names) + first + flush).error
            for cell in "between = 1", second:
                disturb(kernel)
                assert not kernel.run(cell).error
            assert_same(expected, kernel.folder)
            assert not any("could not be connected" in notice.text for notice in kernel.notices)


def kill_script(cli, module, body):
    (cli.work / "project.py").write_text(HEAD + module)
    (cli.work / "train.py").write_text(LOOP.format(body=body))
    cli(*RUN, rc=-signal.SIGKILL)


def test_what_is_missing_on_this_machine_is_made(cli):
    """Each cache is read only after the import, or by something that no view can divert."""
    (cli.work / "build.sh").write_text("echo 'WORD = 5' > local/built.py\n")
    kill_script(cli, """\
os.makedirs('local/empty', exist_ok=True)
os.system('mkdir -p local/by_shell')
Path('local/table').write_text('1')
if not os.path.exists('cache'):
    Path('cache').write_text('2')
if not os.path.exists('local/fetched'):
    os.system('echo 3 > local/fetched')
shutil.rmtree('out', ignore_errors=True)
os.makedirs('out/empty')
os.system('sh build.sh')
sys.path.append('local')
import built
def read():
    assert all(map(os.path.isdir, ['local/empty', 'local/by_shell', 'out/empty']))
    return [Path(name).read_text().strip() for name in ('local/table', 'cache', 'local/fetched')], built.WORD
""", "print(step, *project.read())")
    shutil.rmtree(cli.work / "local")
    os.remove(cli.work / "cache")
    os.rmdir(cli.work / "out/empty")
    cli.env["REITOS_CONTINUE"] = "changed-outputs"
    assert cli(*RUN).out.endswith("3 ['1', '2', '3'] 5\n")


def test_nothing_of_the_diversion_stays_in_the_process(cli):
    """A library that the module imports must not even see it."""
    (cli.home / "site-packages/library.py").write_text("import os\nkept = [open, os.stat]\n")
    cli.env["TMPDIR"] = str(cli.home / "tmp")
    os.mkdir(cli.env["TMPDIR"])
    kill_script(cli, """\
import library
from os import remove
def write(text, open=open):
    with open('log', 'a') as file: file.write(text)
write('header ')
def check():
    assert {type(each) for each in (*library.kept, open, remove, os.stat)} == {type(len)}
    assert 'imports' not in subprocess.Popen.__init__.__code__.co_filename.split('/')[-2]
    assert not [name for name in os.listdir(os.environ['TMPDIR']) if name.startswith('tmp')]
""", "project.check(); project.write(str(step))")
    cli(*RUN)
    assert (cli.work / "log").read_text() == "header 0123"


def test_the_program_can_still_import_a_module_anew(cli):
    kill_script(cli, "with open('log', 'a') as file: file.write('x')\ndel file", """\
if step == 3:
        import importlib, sys
        importlib.reload(project)
        del sys.modules['project']
        import project""")
    cli(*RUN)
    assert (cli.work / "log").read_text() == "xxx"


def test_a_variable_keeps_the_descriptor_of_the_new_import(cli):
    """The number differs, because the first process has opened other files before."""
    (cli.work / "project.py").write_text(HEAD + "FD = os.open('log', os.O_RDWR | os.O_CREAT | os.O_TRUNC)")
    script = LOOP.format(body="os.write(project.FD, b'%d' % step)").replace("import project", """\
import os
others = [os.open('.', os.O_RDONLY) for _ in range(30)]
import project
list(map(os.close, others))""")
    (cli.work / "train.py").write_text(script)
    cli(*RUN, rc=-signal.SIGKILL)
    cli(*RUN)
    assert (cli.work / "log").read_text() == "0123"


def test_a_module_is_imported_in_the_folder_of_its_first_import(cli):
    (cli.work / "data").mkdir()
    kill_script(cli, "os.makedirs('out', exist_ok=True)\n"
                     "def log(row, file=open('log', 'w')): print(row, file=file, flush=True)",
                "step or project.os.chdir('data'); project.log(step)")
    cli(*RUN)
    assert (cli.work / "log").read_text() == "0\n1\n2\n3\n"
    assert sorted(os.listdir(cli.work / "data")) == ["cue-kill", "cue-save"]


@pytest.mark.extended
@pytest.mark.parametrize("package", ["__init__.py", "effects.py"])
def test_the_package_of_a_main_module(cli, package):
    """Without __init__.py, the package's modules have no saved variables."""
    (cli.work / "project").mkdir()
    (cli.work / "project/effects.py").touch()
    (cli.work / "project" / package).write_text("open('log', 'w').close()")
    body = "import project.effects; print(step, file=open('log', 'a'), flush=True)"
    (cli.work / "project/train.py").write_text(LOOP.format(body=body))
    command = "run", "--resume", "--", PYTHON, "-m", "project.train"
    assert cli.start(*command, stdout=None, stderr=None).wait(DEADLINE) != 0
    assert "Continuing" in cli(*command).err
    assert (cli.work / "log").read_text() == "0\n1\n2\n3\n"


def test_loading_a_variable_leaves_the_files_of_its_run_alone(cli):
    kill_script(cli, "open('log', 'w').close()\nsubprocess.check_output(['rm', 'log'])\nclass Model: pass",
                "model = project.Model(); print(step, file=open('log', 'a'), flush=True)")
    env = {**cli.env, "PYTHONPATH": str(BUILD / "python"), "PATH": f"{BUILD}:{cli.env['PATH']}"}
    subprocess.run([PYTHON, "-c", "import reitos; reitos.load('train.py', 'model')"], cwd=cli.work, env=env,
                   check=True, timeout=DEADLINE)
    assert (cli.work / "log").read_text() == "0\n1\n2\n"


def test_loading_a_variable_runs_no_command_on_the_files_of_its_run(cli):
    """The run may still be writing them, so putting them back afterwards would be too late."""
    kill_script(cli, "os.system('rm -rf out; mkdir out; echo header > log')\nclass Model: pass",
                "model = project.Model(); open(f'out/{step}', 'w'); print(step, file=open('log', 'a'))")
    paths = [cli.work / name for name in ("log", "out", "out/0")]
    before = [path.stat().st_ctime_ns for path in paths]
    env = {**cli.env, "PYTHONPATH": str(BUILD / "python"), "PATH": f"{BUILD}:{cli.env['PATH']}"}
    subprocess.run([PYTHON, "-c", "import reitos; reitos.load('train.py', 'model')"], cwd=cli.work, env=env,
                   check=True, timeout=DEADLINE)
    assert [path.stat().st_ctime_ns for path in paths] == before


def test_commands_do_not_fail_at_what_the_module_has_removed(cli):
    cli.env["SCRATCH"] = str(cli.work)
    kill_script(cli, """\
shutil.rmtree('code', ignore_errors=True)
subprocess.run(['git', 'init', '-q', 'code'], check=True)
Path('latest').unlink(missing_ok=True)
subprocess.run(['ln', '-s', 'train.py', 'latest'], check=True)
for number, start in enumerate(['$SCRATCH/', '-pv ', '--parents ', '-m 755 ']):
    shutil.rmtree(f'out{number}', ignore_errors=True)
    subprocess.run(f'mkdir {start}out{number}', shell=True, check=True)
    Path(f'out{number}/settings').write_text('1')
""", "print(step, project.number)")
    done = cli(*RUN)
    assert done.out == "2 3\n3 3\n" and "Rebuil" not in done.err, done.err


@pytest.mark.extended
def test_large_files_maps_locks_and_the_working_directory(cli):
    kill_script(cli, """\
shutil.rmtree('out', ignore_errors=True); os.mkdir('out'); os.chdir('out')
with open('large', 'a') as file: file.truncate(max(file.tell(), 300 << 20)); file.write('header')
del file
def prepare():
    held = open('map', 'w+b'); held.truncate(4); fcntl.flock(held, fcntl.LOCK_EX)
    return held, mmap.mmap(held.fileno(), 4)
def put(step, held=prepare()):
    held[1][step] = ord('a') + step
    assert subprocess.call(['flock', '-n', 'map', 'true']) == 1
""", "project.put(step)")
    cli(*RUN)
    assert (cli.work / "out/map").read_text() == "abcd"
    assert not (cli.work / "out/out").exists()
    assert (cli.work / "out/large").stat().st_size == (300 << 20) + len("header")


@pytest.mark.extended
def test_ranks_continue():
    with closing(RankJob()) as job:
        (job.work / "project.py").write_text(HEAD + """\
import torch
OUT = 'out' + os.environ['RANK']
os.makedirs(OUT, exist_ok=True)
torch.save('none', f'{OUT}/best.pt')
logging.basicConfig(filename=f'{OUT}/log', filemode='w', format='%(message)s', force=True)
""")
        job.write("", [[["rank", 1, "step", 5]]])
        (job.work / "train.py").write_text("import project\n" + HEADER + """
dist.init_process_group("gloo")
for step in range(6):
    project.logging.error(f"row {step}")
    if step == 0:
        torch.save("first", f"{project.OUT}/best.pt")
    rank_cues.step(saves=step == 2)
assert torch.load(f"{project.OUT}/best.pt") == "first"
dist.destroy_process_group()
""")
        assert job.launch(job.torchrun(ranks=2)).returncode != 0
        done = job.launch(job.torchrun(ranks=2))
        assert done.returncode == 0 and "Continuing" in done.err
        for rank in "01":
            assert (job.work / f"out{rank}/log").read_text() == "".join(f"row {step}\n" for step in range(6))


def test_the_environment_keeps_what_the_program_has_set_since(cli):
    """An address is the exception, because only the new one is in use."""
    kill_script(cli, """\
os.environ['MODE'] = 'first'
os.environ['LIST'] = os.environ.get('LIST', '') + 'x'
os.environ['SERVER'] = 'localhost:5001' if os.path.exists('cue-kill') else 'localhost:5000'
""", "step or project.os.environ.update(MODE='later'); "
     "print(*map(project.os.getenv, ['MODE', 'LIST', 'SERVER']))")
    assert cli(*RUN).out.endswith("later x localhost:5001\n")


def test_a_copy_of_the_folder_gets_the_file_that_it_lacks(cli):
    (cli.work / "data").mkdir()
    kill_script(cli, "os.chdir('data'); Path('table').write_text('1')",
                "print(step, step > 2 and open('table').read())")
    old = (cli.work / "data").rename(cli.work / "old")
    shutil.copytree(old, cli.work / "data", ignore=shutil.ignore_patterns("table"))
    cli.env["REITOS_CONTINUE"] = "changed-outputs"
    done = cli(*RUN)
    assert done.out == "2 False\n3 1\n", done.err


def test_an_edited_module_is_said_to_have_changed_no_file(cli):
    kill_script(cli, "Path('table').write_text('1')", "print(step)")
    (cli.work / "project.py").write_text(HEAD + "Path('table').write_text('2')")
    cli.env["REITOS_CONTINUE"] = "changed-code"
    assert "its changes to existing files were not applied" in cli(*RUN).err


def test_a_module_that_was_dropped_before_the_savepoint_is_really_imported(cli):
    (cli.work / "job.py").write_text("open('log', 'a').write('x')")
    (cli.work / "train.py").write_text(CUES + """
import sys
for step in range(7):
    if step in (0, 6):
        __import__('job')
    if step == 3:
        del sys.modules['job']
    save_if(step in (1, 4), f'save{step}')
    kill_if(step == 5)
""")
    cli(*RUN, rc=-signal.SIGKILL)
    cli(*RUN)
    assert (cli.work / "log").read_text() == "xx"


@pytest.mark.extended
def test_a_module_that_does_its_job_during_its_import_finishes_it(cli):
    (cli.work / "job.py").write_text(CUES + """
def work():
    for step in range(4):
        with open('log', 'a' if step else 'w') as file: file.write(str(step))
        save_if(step == 1)
        kill_if(step == 2)
STEPS = 4
work()
""")
    (cli.work / "train.py").write_text("for name in ['job', 'json']:\n    __import__(name)\n")
    cli(*RUN, rc=-signal.SIGKILL)
    cli(*RUN)
    assert (cli.work / "log").read_text() == "0123"


def test_a_worker_starts_again_and_is_seen_to_be_ready(cli):
    """Its script removes a file, its marker replaces one that the module has removed, and it inherits a log."""
    (cli.work / "worker.py").write_text(HEAD + """\
Path('scratch').unlink(missing_ok=True)
Path('ready').touch()
print('started', flush=True)
for line in sys.stdin: print(line, end='', flush=True)
""")
    kill_script(cli, """\
def start():
    Path('ready').unlink(missing_ok=True)
    worker = subprocess.Popen([sys.executable, 'worker.py'], stdin=-1, stdout=-1, stderr=open('errors', 'w'))
    assert worker.stdout.readline() == b'started\\n'
    assert os.path.exists('ready')
    return worker
def ask(text, worker=start()):
    os.write(worker.stdin.fileno(), text + b'\\n')
    return worker.stdout.readline().decode()
""", "print(project.ask(b'%d' % step), end='')")
    cli.env["REITOS_CONTINUE"] = "changed-outputs"
    done = cli(*RUN)
    assert done.out.endswith("2\n3\n")
    assert "errors when it is imported, and could not be connected" in done.err


def test_what_native_code_and_needed_programs_destroy_is_put_back(cli):
    kill_script(cli, """\
import ctypes
subprocess.check_output([sys.executable, '-c', 'import shutil; shutil.rmtree("out", True)'])
os.mkdir('out')
os.close(ctypes.CDLL(None).creat(b'best', 0o644))
def log(row, file=open('out/log', 'w')): print(row, file=file, flush=True)
""", "project.log(step); project.Path(f'out/{step}').touch(); step or project.Path('best').write_text('0')")
    cli(*RUN)
    assert sorted(os.listdir(cli.work / "out")) == [*"0123", "log"]
    assert (cli.work / "out/log").read_text() == "0\n1\n2\n3\n" and (cli.work / "best").read_text() == "0"


def test_a_large_file_that_changes_in_place_comes_back(cli):
    """A data set that is older than the run is not copied, although it is opened in the same way."""
    for name in "changed", "read":
        with open(cli.work / name, "w") as file:
            file.truncate(300 << 20)
    kill_script(cli, "open('read', 'r+').close()\nopen('changed', 'r+b', 0).write(b'x')",
                "step or open('changed', 'r+b', 0).write(b'y')")
    assert "NOT returned" not in cli(*RUN).err
    with open(cli.work / "changed", "rb") as file:
        assert file.read(1) == b"y"
    assert [path.name for path in cli.work.glob(".after-savepoint/*")] == ["changed.after-savepoint"]


def test_a_large_file_that_only_the_repeated_import_changes_is_named(cli):
    with open(cli.work / "changed", "w") as file:
        file.truncate(300 << 20)
    kill_script(cli, "os.path.exists('cue-kill') and open('changed', 'r+b', 0).write(b'x')", "print(step)")
    cli.env["REITOS_CONTINUE"] = "changed-outputs"
    assert "NOT returned to the savepoint: changed." in cli(*RUN).err


def test_an_import_on_first_use_does_not_seed_again(cli):
    (cli.work / "inner.py").write_text("import random\nrandom.seed(1)")
    kill_script(cli, "def draw():\n    import inner\n    return inner.random.random()", "print(project.draw())")
    generator = random.Random(1)
    expected = [str(generator.random()) for _ in range(4)]
    assert cli(*RUN).out.split() == expected[2:]
