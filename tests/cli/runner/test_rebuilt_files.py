"""A set-up that runs again sees the outputs as at the first start, cannot harm them, and its logs go on."""

import contextlib
import json
import shutil
import subprocess

import pytest
import run_status
from cuda_double import ML_PYTHON
from logging_programs import KILLED, LoggingRun, program, read_exactly
from waiting import scaled

CHECKPOINT = """
    pathlib.Path(out, f"step{step}.pt").write_text(str(step))
    pathlib.Path(out, "last.pt").write_text(str(step))
    print(step, file=log)
"""
WORKER = """
import ctypes
def work(connection, log):
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)  # it is killed with its parent
    log = log or open("out/worker.log", "w")
    print("worker's header", file=log, flush=True)
    connection.send(os.path.exists("out/last.pt"))
    for step in iter(connection.recv, None):
        connection.send(os.path.exists("out/last.pt"))
    print("worker's end", file=log, flush=True)
"""


LOGGING_WORKER = """
import contextlib
def await_heartbeat():
    # At a heartbeat, the undo log records the files that are no longer open.
    files = sys.modules["reitos.autosave.files.written_files"].WrittenFiles
    plain, beats = files._on_heartbeat, []
    files._on_heartbeat = lambda self: (plain(self), beats.append(1))
    while not beats:
        time.sleep(0.05)
    files._on_heartbeat = plain
def work(connection):
    log = open("out/worker.csv", "w")
    table = csv.writer(log)
    table.writerow(["header"])
    log.flush()
    with contextlib.suppress(EOFError):
        while (step := connection.recv()) is not None:
            table.writerow([step])
            log.flush()
            connection.send(step)
"""


def with_logging_worker(method):
    return program(f"""
        os.mkdir("out")
        ours, theirs = multiprocessing.Pipe()
        worker = multiprocessing.get_context("{method}").Process(target=work, args=(theirs,))
        worker.start()
        theirs.close()
    """, """
        if step in (4, 6) and "reitos" in sys.modules:
            await_heartbeat()
        ours.send(step)
        ours.recv()
    """, "ours.send(None)\nworker.join()", LOGGING_WORKER)


def with_worker(method, log):
    return program(f"""
        out = "out"
        os.mkdir(out)
        log = open("out/log.txt", "w", buffering=1)
        ours, theirs = multiprocessing.Pipe()
        worker = multiprocessing.get_context("{method}").Process(target=work, args=(theirs, {log}))
        worker.start()
        theirs.close()
        assert not ours.recv()
    """, CHECKPOINT + "    ours.send(step)\n    assert ours.recv()", """
        ours.send(None)
        worker.join()
        print("end", file=log)
    """, WORKER)


PROGRAMS = {
    "refusing": program("""
        out = "runs/one"
        assert not os.path.exists("runs") and not glob.glob("**/*.pt", recursive=True)
        assert os.path.lexists(os.getcwd()) and not os.path.lexists(os.path.abspath("runs"))
        os.makedirs(out)
        assert not os.listdir(out)
        log = open(f"{out}/log.txt", "x")
        print("header", file=log)
        table = csv.writer(open(f"{out}/table.csv", "w", newline="", encoding="utf-8-sig"))
        table.writerow(["step"])
        logging.basicConfig(filename=f"{out}/run.log", filemode="w", level=logging.INFO)
        logging.getLogger().addHandler(logging.FileHandler(f"{out}/late.log", "w", delay=True))
        assert sorted(os.listdir(out)) == ["log.txt", "run.log", "table.csv"]
    """, CHECKPOINT + "    table.writerow([step])\n    logging.info(step)"),
    "time stamp": program("""
        out = pathlib.Path("runs", f"run-{time.time_ns()}")
        (out / "samples").mkdir(parents=True)
        (out / "config.json").write_text("{}")
        subprocess.run(["cp", "train.py", out / "copy.txt"], check=True)
        (out / "copy.txt").write_text("")
        log = open(out / "log.txt", "w")
        print("header", file=log)
        logging.basicConfig(filename=f"log-{time.time_ns()}.txt", level=logging.INFO)
        logging.getLogger().addHandler(logging.FileHandler(out / "run.log"))
        logging.info("start")
    """, CHECKPOINT + "    logging.info(step)"),
    "counter": program("""
        out = f"runs/exp{len(os.listdir('runs'))}"
        os.mkdir(out)
        os.chdir(out)
        out, log = ".", open("log.txt", "a")
        assert os.getcwd().endswith("runs/exp1") and os.listdir() == ["log.txt"]
        os.chdir("../..")
        out = "runs/exp1"
    """, CHECKPOINT, files={"runs/exp0/last.pt": "older"}),
    "working directory": program("""
        folder = f"outputs/{time.time_ns()}/{time.time_ns()}"
        os.makedirs(folder)
        os.chdir(folder)
        assert not os.listdir()
        out, log = os.getcwd(), open("log.txt", "w")
        logging.basicConfig(filename="run.log", level=logging.INFO)
    """, CHECKPOINT + "    logging.info(step)\n    pathlib.Path('relative.txt').write_text(str(step))"),
    "mapped data": program("""
        import numpy
        out = "out"
        os.mkdir(out)
        numpy.arange(8).tofile("out/tokens.bin")
        tokens = numpy.memmap("out/tokens.bin", int, "r")
        results = numpy.memmap("out/results.bin", int, "w+", shape=8)
        lines = open("train.py")
        next(lines)
        log = open("out/log.txt", "w")
    """, CHECKPOINT + "    results[step] = tokens[step] + len(next(lines))", "results.flush()"),
    "clearing": program("""
        out = "out"
        assert pathlib.Path("out/last.pt").read_text() == "older"
        shutil.rmtree(out)
        os.mkdir(out)
        assert not os.listdir(out)
        log = open("out/log.txt", "w")
    """, CHECKPOINT, files={"out/last.pt": "older", "out/other/a.txt": "a"}),
    "first contents": program("""
        out = "."
        assert sorted(glob.glob("*.pt")) == ["last.pt"] and pathlib.Path("last.pt").read_text() == "older"
        assert pathlib.Path("all.csv").read_text() == "older row\\n"
        assert pathlib.Path("late.txt").read_text() == "older"
        log = open("all.csv", "a", buffering=1)
        print("header", file=log)
    """, CHECKPOINT + "    if step > 2: pathlib.Path('late.txt').write_text(str(step))",
        files={"last.pt": "older", "all.csv": "older row\n", "late.txt": "older"}),
    "input that became a loop of links": program("", """
        if step == 0:
            os.remove("latest")
            os.symlink("latest", "latest")
    """, files={"latest": "older"}),
    "commands": program("""
        out = "out"
        os.system("rm -rf out")
        subprocess.run(["mkdir", "out"], check=True)
        subprocess.run("echo data > out/data.txt", shell=True, check=True)
        assert open("out/data.txt").read() == "data\\n"
        pathlib.Path("out/config.json").write_text("{}")
        assert subprocess.check_output(["cat", "out/config.json"]) == b"{}"
        subprocess.run([sys.executable, "-c", "open('out/tokens.bin', 'w').write('12')"], check=True)
        assert os.path.getsize("out/tokens.bin") == 2 and not glob.glob("out/*.pt")
        log = open("out/log.txt", "w")
    """, CHECKPOINT),
    "native writers": program("""
        import ctypes
        out = "out"
        os.mkdir(out)
        os.close(ctypes.CDLL(None).creat(b"out/log.txt", 0o644))
        subprocess.run([sys.executable, "-c", "open('out/' + 'best.pt', 'w').write('initial')"], check=True)
        log = open("out/log.txt", "a")
    """, CHECKPOINT + "    if step == 1: pathlib.Path('out/best.pt').write_text('trained')"),
    "clearing child": program("""
        out = "out"
        subprocess.run([sys.executable, "-c", CLEAR], check=True)
        assert not os.listdir(out)
        pathlib.Path("out/config.json").write_text("{}")
        assert subprocess.check_output(["cat", "out/config.json"]) == b"{}"
        logging.basicConfig(filename="out/early.log", level=logging.INFO)
        log = open("out/log.txt", "w")
    """, CHECKPOINT + """
    os.system(f"echo {step} > out/part{step}; ln -sf part{step} out/latest; mkdir out/empty{step}")
    if step in (0, 6):
        logging.info(step)
    """, definitions="""CLEAR = 'import os, shutil; shutil.rmtree("out", True); os.mkdir("out")'"""),
    "moving children": program("""
        os.system("mv queue/$(ls queue | head -1) current; mv log.1 log.2; mv log log.1; mv out old")
        os.system("mkdir -p out; echo header >> all.csv")
    """, "os.system(f'echo {step} | tee -a log all.csv > out/{step}')",
        files={name: name for name in ("queue/a", "queue/b", "log", "log.1", "out/older", "all.csv")}),
    "cache": program("""
        out = os.path.expanduser("~/.cache/results") + os.getcwd()
        shutil.rmtree(out, ignore_errors=True)
        os.makedirs(out)
    """, "pathlib.Path(out, str(step)).write_text('done')",
        "pathlib.Path('all').write_text(str(sorted(os.listdir(out))))"),
    "log of native code": program("""
        import ctypes
        os.mkdir("out")
        os.dup2(ctypes.CDLL(None).creat(b"out/log.txt", 0o644), 20)
        os.write(20, b"header")
    """, "os.write(20, b'%d' % step)"),
    "atomic writes": program("""
        import tempfile
        out = "out"
        os.mkdir("staging")
        pathlib.Path("staging/last.pt").write_text("initial")
        os.rename("staging", out)
        with tempfile.NamedTemporaryFile("w", dir=out, delete=False) as file:
            file.write("second")
        os.replace(file.name, "out/last.pt")
        with tempfile.TemporaryDirectory() as folder:
            pathlib.Path(folder, "a").write_text("third")
            shutil.move(f"{folder}/a", "out/last.pt")
        assert os.listdir(out) == ["last.pt"] and open("out/last.pt").read() == "third"
        log = open("out/log.txt", "w")
    """, CHECKPOINT),
    "redirected": program("""
        out = "out"
        os.mkdir(out)
        sys.stdout = log = open("out/log.txt", "w")
        print("header")
        os.dup2(os.open("out/errors.txt", os.O_WRONLY | os.O_CREAT | os.O_TRUNC), 20)
        os.write(20, b"header")
    """, CHECKPOINT + "    print('printed')\n    os.write(20, b'%d' % step)", "log.flush()"),
    "database": program("""
        import sqlite3
        out = "out"
        os.mkdir(out)
        log = open("out/log.txt", "w")
        database = sqlite3.connect("out/rows.db")
        database.execute("create table rows (step)")
    """, CHECKPOINT + "    database.execute('insert into rows values (?)', [step])\n    database.commit()", """
        print(database.execute("select * from rows").fetchall(), file=log)
        database.close()
        os.remove("out/rows.db")
    """),
    "download": program("""
        out = "out"
        os.makedirs("out/data", exist_ok=True)
        if not os.path.exists("out/data/set.txt"):
            download()
        log = open("out/log.txt", "w")
    """, CHECKPOINT, definitions="""
        def download():
            assert not os.access("cue-kill", os.F_OK), "downloaded again"
            pathlib.Path("out/data/set.txt").write_text("data")
    """),
    "consumed inputs": program("""
        out = "out"
        for folder in out, "queue", "stage", "batch":
            os.mkdir(folder)
        for name in "abcdefgh":
            pathlib.Path("queue", name).write_text(name)
        for name in "stage/first", "batch/first", "moved":
            pathlib.Path(name).touch()
        log = open("out/log.txt", "w")
    """, CHECKPOINT + """
    os.remove("queue/" + min(os.listdir("queue")))
    if step == 0:
        subprocess.run(["mv", "moved", "out"], check=True)
        os.rename("stage", "out/published")
        os.rename("batch", "out/batch")
        os.mkdir("batch")
    """),
    "more consumed inputs than are named": program("""
        os.mkdir("queue")
        for number in range(2100):
            pathlib.Path(f"queue/{number}").touch()
    """, "list(map(os.remove, sorted(glob.glob('queue/*'))[:690]))"),
    "forked worker": with_worker("fork", "log"),
    "spawned worker": with_worker("spawn", "None"),
}
IN_CI = "refusing", "time stamp", "consumed inputs", "native writers", "clearing child", "moving children"
KILLED_SET_UPS = "time stamp", "clearing", "first contents", "mapped data"


@pytest.fixture
def run():
    with contextlib.closing(LoggingRun()) as made:
        yield made


def cases(names, in_ci=IN_CI):
    return [name if name in in_ci else pytest.param(name, marks=pytest.mark.extended) for name in names]


@pytest.mark.parametrize("name", cases(PROGRAMS))
def test_files_end_as_in_plain_python(run, name):
    run.write(PROGRAMS[name])
    run.attempt(rc=KILLED)
    run.finish("rebuild")
    run.assert_plain_files()


@pytest.mark.parametrize("name", cases(KILLED_SET_UPS, ["clearing"]))
def test_killed_set_up_leaves_the_outputs_and_the_run_continues_twice(run, name):
    run.write(PROGRAMS[name])
    run.attempt(rc=KILLED)
    before = read_exactly(run.work)
    assert "set up" in run.attempt("rebuild", rc=KILLED, cue="kill").out
    after = read_exactly(run.work)
    assert {path: after.get(path) for path in before} == before
    run.attempt("rebuild", rc=KILLED, cue="again")
    run.finish("rebuild", first_step=6)
    run.assert_plain_files()


def test_log_that_only_a_worker_has_open_returns_to_the_savepoint(run):
    run.write(with_logging_worker("forkserver"))
    run.attempt(rc=KILLED)
    (run.work / "cue-kill").unlink()
    assert "NOT returned" not in run.attempt("rebuild", rc=KILLED).err  # before another savepoint
    run.finish("rebuild")
    run.assert_plain_files()


def test_contents_that_a_repair_displaces_are_kept_and_named(run):
    run.write(PROGRAMS["native writers"])
    run.attempt(rc=KILLED)
    kept = ".after-savepoint/out/best.pt.after-savepoint"
    run.attempt("rebuild")
    assert kept in run_status.notes_of(run.data)
    assert (run.work / kept).read_text() == "initial"
    assert (run.work / "out/best.pt").read_text() == "trained"


@pytest.mark.parametrize("name", cases(["native writers", "clearing child", "commands", "moving children"]))
def test_what_a_killed_set_up_has_destroyed_comes_back(run, name):
    run.write(PROGRAMS[name])
    run.attempt(rc=KILLED)
    before = read_exactly(run.work)
    run.attempt("rebuild", rc=KILLED, cue="kill")
    assert read_exactly(run.work) != before
    run.finish("rebuild")
    run.assert_plain_files()


def test_file_that_another_writer_saves_during_the_set_up_stays(run):
    run.write(program("""
        os.makedirs("out", exist_ok=True)
        if os.access("cue-kill", os.F_OK):
            subprocess.run("echo mine > out/note", shell=True, env={**os.environ, "REITOS_WRITES": ""})
        shutil.rmtree("out")
        os.mkdir("out")
    """, "pathlib.Path('out', str(step)).touch()"))
    run.attempt(rc=KILLED)
    run.finish("rebuild")
    assert (run.work / "out/note").read_text() == "mine\n"


def test_file_that_cannot_be_put_back_is_named_and_the_others_return(run):
    run.write(program("""
        subprocess.run("echo initial | tee held > best", shell=True, check=True)
        subprocess.Popen("exec 3> held; echo; exec cat", shell=True, stdin=os.pipe()[0],
                         stdout=-1).stdout.read(1)
    """, "if step == 1: os.system('echo trained | tee held > best')"))
    run.attempt(rc=KILLED)
    done = run.attempt("rebuild")
    assert "NOT returned to the savepoint: held." in done.err and "Verified" not in done.err
    assert (run.work / "best").read_text() == "trained\n"
    assert "trained\n" in [path.read_text() for path in run.work.glob(".after-savepoint/held*")]


def test_what_a_program_does_on_another_host_is_called_unknown(run):
    shutil.copy("/bin/true", run.work / "ssh")
    run.write(program("pass", "os.system('./ssh')"))
    run.attempt(rc=KILLED)
    done = run.attempt("restore")
    assert "ssh changed" in done.err and "Verified" not in done.err


def test_harmless_unobserved_programs_get_no_notice(run):
    """Git starts this `ssh`, which connects to nothing."""
    shutil.copy("/bin/true", run.work / "ssh")
    run.env["GIT_SSH"] = "./ssh"
    run.write(program("os.system('cp /bin/true tool; chmod u+s tool; ./tool')",
                      "assert subprocess.call(['git', 'ls-remote', 'mock.invalid:repository']) == 128"))
    run.attempt(rc=KILLED)
    run.finish("rebuild")


def test_large_file_that_the_set_up_changes_in_place_comes_back(run):
    run.write(program("""
        subprocess.run("echo set-up 1<> large; truncate -s 257M large", shell=True, check=True)
    """, "if step == 1: open('large', 'r+b', 0).write(b'trained')"))
    run.attempt(rc=KILLED)
    run.finish("rebuild")
    with open(run.work / "large", "rb") as file:
        assert file.read(7) == b"trained"


def test_output_that_an_unobserved_program_has_changed_is_named(run):
    run.write(program("subprocess.run('echo initial > best', shell=True, env={'REITOS_WRITES': ''})",
                      "if step == 1: pathlib.Path('best').write_text('trained')"))
    run.attempt(rc=KILLED)
    done = run.attempt("rebuild")
    assert "has changed or deleted them: best." in done.err and "Verified" not in done.err


@pytest.mark.extended
def test_checkpoint_that_safetensors_replaces_comes_back(run):
    run.python = ML_PYTHON
    run.write(program("save_file({'step': numpy.array([-1])}, 'best')",
                      "if step == 1: save_file({'step': numpy.array([step])}, 'best')",
                      definitions="import numpy\nfrom safetensors.numpy import save_file"))
    run.attempt(rc=KILLED)
    run.finish("rebuild")
    run.assert_plain_files()


@pytest.mark.extended
def test_set_up_is_not_traced_during_an_import(run):
    files = program("import library\nprint('traced', library.is_traced)", "pass")
    run.write({**files, "library.py": "import sys\nis_traced = sys.gettrace() is not None\n"})
    run.attempt(rc=KILLED)
    assert "traced False" in run.finish("rebuild").out


@pytest.mark.extended
def test_failed_set_up_leaves_no_folder(run):
    run.write(PROGRAMS["time stamp"])
    run.attempt(rc=KILLED)
    before = read_exactly(run.work)
    assert run.attempt("rebuild", rc=1, cue="raise").out.count("set up") == 2  # it then starts plainly
    assert before.items() <= read_exactly(run.work).items()
    assert len(list(run.work.glob("runs/*"))) == len(list(run.work.glob("log-*"))) == 2


@pytest.mark.extended
@pytest.mark.parametrize(("packer", "reason"), [
    ("zlib.compressobj(wbits=31)", "would lose what was written to packer"),  # the savepoint already knows that
    ("gzip", "leaves log.gz open"),
], ids=["unsaved-compressor", "open-file"])
def test_writer_that_cannot_go_on_is_named(run, packer, reason):
    run.write(program(f"""
        import zlib
        log, packer = open("log.gz", "wb"), {packer}
    """, "log.write(packer.compress(b'row'))", "log.close()"))
    run.attempt(rc=KILLED)
    assert reason in run.attempt("rebuild").err


READ_EVENTS = """
import glob, json
from tensorboard.backend.event_processing.event_file_loader import LegacyEventFileLoader
events = [event for path in sorted(glob.glob("runs/**/*tfevents*", recursive=True))
          for event in LegacyEventFileLoader(path).Load()]
print(json.dumps(sorted([value.tag, event.step] for event in events for value in event.summary.value)))
"""


@pytest.mark.extended
@pytest.mark.parametrize("folder", ["'runs/fixed'", "f'runs/{time.time_ns()}'"])
@pytest.mark.parametrize("library", ["torch.utils.tensorboard", "tensorboardX"])
def test_tensorboard_and_checkpoints_of_torch(run, library, folder):
    run.python = ML_PYTHON
    if subprocess.run([ML_PYTHON, "-c", f"import {library}"], env=run.env, check=False).returncode:
        pytest.skip(f"{library} is not installed")
    run.write(program(f"""
        out = {folder}
        writer = SummaryWriter(out)
        writer.add_scalar("initial", 1, 0)
        assert not os.path.exists(f"{{out}}/last.pt")
        torch.save(-1, f"{{out}}/last.pt")
        assert torch.load(f"{{out}}/last.pt") == -1
    """, """
        assert torch.load(f"{out}/last.pt") == step - 1
        torch.save(step, f"{out}/last.pt")
        writer.add_scalar("loss", step, step)
        writer.add_scalars("parts", {"a": step}, step)
        writer.flush()
    """, "writer.close()", f"import torch\nfrom {library} import SummaryWriter"))
    run.attempt(rc=KILLED)
    run.finish("rebuild")
    plain, rebuilt = (json.loads(subprocess.check_output([ML_PYTHON, "-c", READ_EVENTS], cwd=top, text=True,
                                                         timeout=scaled(300))) for top in (run.plain, run.work))
    assert rebuilt == plain and len(plain) == 17
    assert len([path for path in (run.work / "runs").iterdir() if "after-savepoint" not in path.name]) == 1
