"""The worker processes of a script continue with their state."""

import os
import signal
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

import pipeline_programs as pipelines
import pytest
import worker_programs as programs
from cli import BUILD, REPO, Cli
from long_cells import CUES, install_cues
from variations import quick_and_extended
from waiting import scaled

RUN = "run", "train.py", "--resume"
ML_PYTHON = REPO / "build/venv-ml/bin/python"
DEADLINE = scaled(300)
# Plain Python and spawned workers need the cues only as names.
LAZY_CUES = f"""save_if = kill_if = bool
if "reitos.script.running.run" in sys.modules:
    {CUES}
    from reitos.state.common.timers import timers
    timers.set(busy_thread_s=float(os.environ["REITOS_TEST_BUSY_S"]))
"""


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000",
                        REITOS_TEST_BUSY_S=str(DEADLINE), OMP_NUM_THREADS="1")
        (made.work / "helper.py").write_text(programs.HELPER)
        (made.work / "recipe.py").write_text(pipelines.RECIPE)
        yield made


def write(cli, program):
    (cli.work / "train.py").write_text(programs.source_of(program).replace(CUES, LAZY_CUES))


def finish(cli, command):
    """Returns the exit code, the output and the errors. Files take them, since workers outlive a kill."""
    logs = Path(tempfile.mkdtemp(dir=cli.home))  # a log that is used again would get its earlier output back
    with open(logs / "out", "w+") as out, open(logs / "err", "w+") as err:
        process = subprocess.Popen(command, cwd=cli.work, env=cli.env, stdout=out, stderr=err,
                                   stdin=subprocess.DEVNULL, start_new_session=True)
        try:
            process.wait(DEADLINE)
        finally:
            end_group(process.pid)
    return process.returncode, (logs / "out").read_text(), (logs / "err").read_text()


def end_group(leader):
    try:
        os.killpg(leader, signal.SIGKILL)
    except ProcessLookupError:
        pass


def run_plainly(cli):
    code, out, err = finish(cli, [cli.env["REITOS_PYTHON"], "train.py"])
    assert code == 0, err
    return out


def run(cli, expected_code=0):
    code, out, err = finish(cli, [BUILD / "reitos", *RUN])
    assert code == expected_code, err
    return out, err


def assert_continues_exactly(cli, program):
    write(cli, program)
    expected = run_plainly(cli)
    first, first_errors = run(cli, -signal.SIGKILL)
    assert expected.startswith(first)
    out, err = run(cli)
    assert out.strip() == expected[expected.index("step 3 "):].strip(), first_errors + err
    return err


@pytest.mark.parametrize("name", quick_and_extended(programs.PROGRAMS,
                                                    ["every place", "unread replies", "helpers"]))
def test_workers_continue_with_their_state(cli, name):
    assert_continues_exactly(cli, programs.PROGRAMS[name])


@pytest.mark.parametrize("name", quick_and_extended(programs.REFUSED, ["busy"]))
def test_no_savepoint_is_taken_without_the_state_of_a_worker(cli, name):
    reason, program = programs.REFUSED[name]
    write(cli, program)
    cli.env["REITOS_TEST_BUSY_S"] = "0.5" if name in ("busy", "shared memory", "unread request") else "300"
    expected = run_plainly(cli)
    first, first_errors = run(cli, -signal.SIGKILL)
    out, err = run(cli)
    assert expected.startswith(first) and out == expected
    assert reason in first_errors + err


@pytest.mark.extended
def test_state_is_not_loaded_into_a_worker_that_waits_elsewhere(cli):
    write(cli, "def serve(pipe):\n    total = pipe.recv()\n    while True:\n        pipe.send(total)\n"
               "        total += pipe.recv()\n\ndef main():\n    pipe = connect(serve)" + programs.STEPS)
    expected = run_plainly(cli)
    run(cli, -signal.SIGKILL)
    out, err = run(cli)
    assert out == expected and "but the new process waits at line" in err


def test_worker_behaves_as_under_plain_python(cli):
    write(cli, """
import queue, threading

def serve(pipe, tasks):
    pipe.send([pipe.poll(), pipe.poll(0.01), threading.active_count(), mp.connection.wait([tasks._reader], 0)])
    try:
        mp.Queue().get(timeout=0.01)
    except queue.Empty:
        pipe.send(pipe.recv_bytes() + tasks.get())
    tasks.close()
    for call in tasks.get, pipe.recv:
        try:
            call()
        except (ValueError, EOFError) as error:
            print(type(error), flush=True)
    os.closerange(3, 1000)
    pipes = [mp.Pipe() for _ in range(20)]  # one of them has the number of the side channel
    for near, far in pipes:
        far.send(0), near.send(0)
    os._exit(sum(near.recv() + far.recv() for near, far in pipes) + 3)

def main():
    (pipe, other), tasks = mp.Pipe(), mp.get_context("spawn").Queue()
    process = start(serve, other, tasks, method="spawn")
    print(pipe.recv(), sorted(vars(process)))
    pipe.send_bytes(b"a")
    print(pipe.poll(0), flush=True)
    tasks.put(b"b")
    reply = pipe.recv()
    pipe.close()
    process.join()
    print(reply, process.exitcode)
""")
    expected = run_plainly(cli)
    assert expected.endswith("b'ab' 3\n") and run(cli) == (expected, "")


@pytest.mark.extended
@pytest.mark.parametrize("way", ["restore", "rebuild"])
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_persistent_loader_workers_keep_the_state_of_their_data_set(cli, method, way):
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), REITOS_CONTINUE=way)
    assert_continues_exactly(cli, f"METHOD = {method!r}{programs.LOADER}")


@pytest.mark.extended
def test_loader_worker_opens_its_file_again_and_keeps_its_generator(cli):
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), REITOS_CONTINUE="restore")
    assert_continues_exactly(cli, programs.LOADER_WITH_FILE)


@pytest.mark.extended
@pytest.mark.parametrize("name", programs.VECTOR_ENVIRONMENTS)
def test_vector_environments_continue_exactly(cli, name):
    [libraries] = (REPO / "build/venv-libraries/lib").glob("*/site-packages")
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), PYTHONPATH=f"{cli.env['PYTHONPATH']}:{libraries}")
    assert_continues_exactly(cli, programs.VECTOR_ENVIRONMENTS[name])


# ---- pipelines and wrappers ----


@pytest.mark.parametrize("name", pipelines.EXACT)
def test_pipeline_or_wrapper_continues_exactly(cli, name):
    assert "Differs" not in assert_continues_exactly(cli, pipelines.EXACT[name])


def test_loop_in_the_compiler_of_a_jit_takes_no_savepoint(cli):
    """Like Numba's dispatcher, the native object names one function and enters another."""
    write(cli, pipelines.EXACT["native decorator"] + "main.__wrapped__ = lambda: None\n")
    run(cli, -signal.SIGKILL)
    assert run(cli)[0].startswith("step 0")


@pytest.mark.extended
def test_training_that_calls_numba_is_restored(cli):
    """Numba remembers the sort that it has compiled, and a restored copy of that does not compile."""
    [libraries] = (REPO / "build/venv-libraries/lib").glob("*/site-packages")
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), PYTHONPATH=f"{cli.env['PYTHONPATH']}:{libraries}")
    (cli.work / "train.py").write_text("""
import numba, numpy as np
from autosave_cues import kill_if, save_if
ordered = numba.njit(lambda x: np.sort(x))
for step in range(6):
    print(step, ordered(np.array([3.0, step]))[0], flush=True)
    save_if(step == 2); kill_if(step == 4)
""")
    command = "run", "train.py", "--resume"
    cli(*command, rc=-signal.SIGKILL)
    done = cli(*command)
    assert done.out == "3 3.0\n4 3.0\n5 3.0\n" and "set-up" not in done.err, done.err


def assert_keeps_its_steps(cli, program, notice):
    write(cli, program)
    cli.env["REITOS_TEST_BUSY_S"] = "0.5"
    first_errors = run(cli, -signal.SIGKILL)[1]
    out, err = run(cli)
    assert out == "step 3 0\nstep 4 0\nstep 5 0\nstep 6 0\nresult 16\n", first_errors + err
    assert notice in err, err


@pytest.mark.parametrize("name", pipelines.FED)
def test_training_keeps_its_steps_with_a_fresh_feeder(cli, name):
    assert_keeps_its_steps(cli, pipelines.FED[name], "The order of samples will differ")


@pytest.mark.extended
@pytest.mark.parametrize("name", pipelines.INEXACT_LOADERS)
def test_training_keeps_its_steps_with_other_batches(cli, name):
    arguments, limit, notice = pipelines.INEXACT_LOADERS[name]
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON))
    if not limit:  # only the set-up sets it
        cli.env["REITOS_CONTINUE"] = "rebuild"
    assert_keeps_its_steps(cli, pipelines.TORCH_TRAINING.format(arguments=arguments, limit=limit), notice)


def test_mapping_loop_skips_no_item_of_other_tasks(cli):
    write(cli, pipelines.OTHER_TASKS)
    run(cli, -signal.SIGKILL)
    out, err = run(cli)
    assert "no longer starts with the same 3 results" in err and out.endswith(f"result {list(range(8))}\n"), err


def test_function_that_native_code_calls_repeatedly_has_no_savepoint(cli):
    write(cli, pipelines.SEVERAL_CALLS)
    expected = run_plainly(cli)
    run(cli, -signal.SIGKILL)
    assert run(cli)[0] == expected


@pytest.mark.extended
@pytest.mark.parametrize("name", pipelines.LOADERS)
def test_loader_continues_with_the_saved_batches(cli, name):
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), REITOS_CONTINUE="restore")
    assert_continues_exactly(cli, pipelines.LOADERS[name])


@pytest.mark.extended
def test_timed_savepoint_waits_for_the_loop_around_the_optimizers_step(cli):
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON))
    assert_continues_exactly(cli, pipelines.SIDE_LOOPS)
