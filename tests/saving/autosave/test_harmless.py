"""Saving does not crash, stall or clutter the program that it saves."""

import shutil
import socket
import textwrap
from contextlib import closing
from pathlib import Path

import pytest
from cli import PYTHON, Cli
from cuda_double import ML_PYTHON
from long_cells import LongCellNotebook, install_cues, start_daemon
from plain_kernel import LOAD, Machine
from waiting import code_setting_timers, scaled

PROBES = Path(__file__).with_name("harm_probes.py")
HEADER = "import harm_probes as probes\nfrom autosave_cues import save_now\n"
OWN_MODULE = "SIZES = [1, 2, 3]\nimport logging\nlogger = logging.getLogger('layer')\n"
TIMED = {"REITOS_STATE_AUTOSAVE": "0.2"}
AUDITED = """
probes.audit()
import layer
log, step = open("log", "a"), 0
while probes.is_unchecked():
    step += 1
    print("step", step, "loss", 1 / step, flush=True)
    print(step, file=log)
"""


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        site = install_cues(made.home)
        shutil.copy(PROBES, site)
        made.env.update(PYTHONPATH=site, REITOS_STATE_AUTOSAVE="1000000")
        (made.work / ".cache").mkdir()
        (made.work / "layer.py").write_text(OWN_MODULE)
        yield made


def run(cli, script, *command):
    (cli.work / "train.py").write_text(HEADER + textwrap.dedent(script))
    return cli("run", "--resume", *(command or ["train.py"]), timeout=scaled(300))


def count(cli, name):
    return len((cli.work / ".cache" / name).read_text())


# ---- parsing ----


@pytest.mark.parametrize("has_mirror", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_no_other_thread_of_a_script_compiles_or_imports(cli, has_mirror):
    cli.env.update(TIMED)
    if has_mirror:
        cli.env["REITOS_MIRROR"] = str(cli.home / "mirror")
    ending = "import os, signal\nos.kill(os.getpid(), signal.SIGTERM)\nwhile True:\n    step += 1\n"
    (cli.work / "train.py").write_text(HEADER + AUDITED + ending)
    errors = cli.start("run", "--resume", "train.py").communicate(timeout=scaled(300))[1]
    assert "Traceback" not in errors
    assert (cli.work / ".cache/other-threads").read_text() == ""


def test_no_other_thread_of_a_kernel_compiles_or_imports():
    with closing(start_daemon(TIMED, preload="json")) as daemon:
        shutil.copy(PROBES, daemon.env["PYTHONPATH"])
        nb = LongCellNotebook(daemon, "a")
        nb.folder.mkdir(exist_ok=True)
        (nb.folder / "layer.py").write_text(OWN_MODULE)
        nb.run(HEADER + AUDITED, timeout=scaled(300))
        nb.calm()
        assert (nb.folder / ".cache/other-threads").read_text() == ""


@pytest.mark.extended
def test_no_other_thread_of_a_guest_compiles_or_imports(tmp_path_factory):
    with closing(Machine(tmp_path_factory.mktemp("m"))) as machine:
        site = install_cues(machine.home)
        shutil.copy(PROBES, site)
        (machine.work / "layer.py").write_text(OWN_MODULE)
        kernel = machine.start(**TIMED, PYTHONPATH=f"{machine.env['PYTHONPATH']}:{site}")
        kernel.run(LOAD)
        kernel.save(HEADER + AUDITED)
        assert (machine.work / ".cache/other-threads").read_text() == ""


@pytest.mark.extended
@pytest.mark.skipif(not ML_PYTHON.exists(), reason="needs PyTorch")
def test_no_other_thread_of_a_rank_compiles_or_imports(cli):
    cli.env.update(TIMED, OMP_NUM_THREADS="1", GLOO_SOCKET_IFNAME="lo", CUDA_VISIBLE_DEVICES="")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    run(cli, """
        probes.audit()
        import layer, torch, torch.distributed as dist
        dist.init_process_group("gloo")
        while True:
            waiting = torch.tensor(int(probes.is_unchecked()))
            dist.all_reduce(waiting)
            if waiting < 2:
                break
        dist.destroy_process_group()
    """, "--", ML_PYTHON, "-m", "torch.distributed.run", "--nproc-per-node=2", "--master-addr=127.0.0.1",
        f"--master-port={port}", "train.py")
    assert (cli.work / ".cache/other-threads").read_text() == ""


def test_program_that_is_nearly_always_parsing_runs_and_is_saved(cli):
    """The timer's requests reach the main thread in the collector's callback, in the middle of a parse."""
    cli.env.update(REITOS_STATE_AUTOSAVE="0.05")
    for number in range(5):
        (cli.work / f"layer_{number}.py").write_text(OWN_MODULE)
    run(cli, """
        import ast, gc, importlib
        gc.callbacks.append(lambda phase, info: None)
        FORMULA = "[" + "(a + 1) * b, " * 3000 + "]"

        def build(depth):
            return build(depth - 1) if depth else ast.parse(FORMULA)

        for number in range(5):
            importlib.import_module(f"layer_{number}")
            for _ in range(3):
                build(10)
        while not probes.is_resumable():
            build(10)
    """)


def test_our_parse_waits_for_one_in_another_thread(cli):
    run(cli, """
        import ast, gc, threading, time
        from reitos.analysis import parsing
        parsing.POLLS_MAX = 10 ** 6
        is_inside, is_over, trees = threading.Event(), threading.Event(), []

        def pause():
            is_inside.set()
            while gc.isenabled() and not is_over.wait(0.001):
                pass

        def build(depth):
            if depth:
                return build(depth - 1)
            probes.during_collection(pause)
            trees.append(ast.parse("[" + "a + 1, " * 3000 + "]"))

        ast.parse("")
        thread = threading.Thread(target=build, args=(10,))
        thread.start()
        is_inside.wait()
        parsing.parse("x = 1")
        is_over.set()
        thread.join()
        assert trees and gc.isenabled()
    """)


# ---- waiting ----

# The limit is counted in polls, so that the test does not depend on the machine's speed.
COUNTING_POLLS = """
import itertools
from reitos.state.common import waiting

class Watch:
    def __init__(self, step_s):
        self.seconds = itertools.count(1)
    def read(self):
        probes.note("polls")
        return next(self.seconds)

waiting.OwnTime = Watch
probes.note("polls")
"""
ONE_SAVEPOINT = "for step in range(2):\n    if not step:\n        save_now()\nassert probes.is_resumable()\n"


def test_busy_threads_share_one_limit(cli):
    run(cli, COUNTING_POLLS + code_setting_timers(busy_thread_s=5)
        + "\n[probes.Worker().occupy() for _ in range(11)]\n" + ONE_SAVEPOINT)
    assert count(cli, "polls") == 1 + 5


@pytest.mark.parametrize("rows", ["multiprocessing.Queue()", "queue.SimpleQueue()"])
def test_no_savepoint_waits_for_an_idle_thread_that_it_cannot_hold(cli, rows):
    run(cli, textwrap.dedent(f"""
        import multiprocessing, queue, threading, time
        probes.Worker({rows})
        from reitos.state.objects.service_threads import _waits_out_of_reach
        list(iter(lambda: time.sleep(0.01) or any(map(_waits_out_of_reach, threading.enumerate())), True))
    """) + COUNTING_POLLS + ONE_SAVEPOINT)
    assert count(cli, "polls") == 1


def test_reducers_that_block_share_one_limit(cli):
    done = run(cli, code_setting_timers(savepoint_wait_s=0.5) + textwrap.dedent("""
        values = [probes.Blocking() for _ in range(200)]
        for step in range(2):
            if not step:
                save_now()
        assert not probes.is_resumable()
    """))
    assert count(cli, "blocked") < 100
    assert "kept a savepoint waiting" in done.err


# ---- savepoints that are known to be impossible ----

ATTEMPTS = """
import socket, types

def main():
    counted = probes.Counted()
    {setup}
    for step in range(7):
        id((counted, holder))
        if step == 4:
            assert not probes.is_resumable()
            print(len(open(".cache/saves").read()) - first)
            {repair}
        if step == 1:
            first = len(open(".cache/saves").read())
        save_now()
    assert probes.is_resumable(), probes.obstacle()

main()
"""
OBSTACLES = {
    "removed": ("holder = types.SimpleNamespace(parts=[socket.socket()])", "holder.parts.clear()"),
    "closed": ("global holder; holder = socket.socket()", "holder.close()"),
    "rebound": ("holder = probes.Refusing()", "holder = None"),
    "willing": ("global holder; holder = {'part': probes.Refusing()}", "holder['part'].refuses = False"),
}


@pytest.mark.parametrize("kind", OBSTACLES)
def test_script_saves_nothing_until_its_obstacle_is_gone(cli, kind):
    cli.env["REITOS_CONTINUE"] = "restore"  # these objects would otherwise be gaps
    setup, repair = OBSTACLES[kind]
    script = ATTEMPTS.format(setup=setup, repair=repair)
    assert run(cli, script).out == "0\n"


def test_known_obstacle_is_tried_again_eventually(cli):
    cli.env["REITOS_CONTINUE"] = "restore"
    setup, repair = OBSTACLES["removed"]
    script = code_setting_timers(lasting_obstacle_s=0) + ATTEMPTS.format(setup=setup, repair=repair)
    assert int(run(cli, script).out) >= 3


# ---- warnings ----

WARNING_LOOP = """
import warnings
value = probes.Warner()
filters = list(warnings.filters)
for step in range(4):
    id(value)
    warnings.warn("of the loop", FutureWarning)
    save_now()
assert probes.is_resumable(), probes.obstacle()
assert warnings.filters == filters
"""


def test_saving_shows_no_warning_and_leaves_the_programs_own(cli):
    errors = run(cli, WARNING_LOOP + "probes.shared_warning()\nwarnings.warn('after the loop')").err
    shown = [line.partition("Warning: ")[2] for line in errors.splitlines() if "Warning: " in line]
    assert shown == ["of the loop", "of another thread", "of the library", "after the loop"]


def test_warning_of_a_reducer_is_no_error(cli):
    errors = run(cli, WARNING_LOOP, "--", PYTHON, "-W", "error", "-W", "default::FutureWarning", "train.py").err
    assert "reducer" not in errors


def test_cell_shows_no_warning_of_any_save():
    with closing(start_daemon(preload="json")) as daemon:
        shutil.copy(PROBES, daemon.env["PYTHONPATH"])
        nb = LongCellNotebook(daemon, "a")
        nb.run("import os; os.mkdir('.cache')")
        results = [nb.run(HEADER + WARNING_LOOP), nb.run("value[1] = 2")]
        nb.calm()
        results.append(nb.run("warnings.warn('after the loop')"))
        shown = "".join(each["content"]["text"] for result in results for each in result.of("stream"))
        assert "reducer" not in shown and "of the library" not in shown
        assert shown.count("Warning: of the loop") == shown.count("Warning: after the loop") == 1
