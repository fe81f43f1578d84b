"""--retry, --stall and --requeue look after a script. Slurm's commands are mocks, modelled on its manual."""

import json
import os
import re
import shlex
import signal
import socket
import subprocess
import threading
import time
from pathlib import Path

import pytest
from cli import BUILD, Cli
from run_status import await_status, pause, read_all
from variations import quick_and_extended
from waiting import DEADLINE, assert_holds, wait_until

RUN = "run", "train.py", "--resume"
# A fault happens once for each number in the file `faults`, a while after a savepoint.
CUES = '''
import os, signal, threading, time
from reitos.autosave import service
from reitos.autosave.saving.status import record_file
from reitos.kernel import current

def save_at(step, *steps):
    if step in steps:
        service._active.schedule.expire()
        service._active.schedule.interval = 1e6
        service._active.poll()

def is_due(step):
    path = os.environ["HOME"] + f"/.cache/fault{step}"
    if not os.path.exists(path):
        return False
    current.keeper.flush(60)
    if "always" not in open(path).read():
        os.unlink(path)
    wait(lambda: status().get("position") == f"step={step}" and status().get("is_position_exact"))
    return True

def status():
    return record_file.read(f"{current.keeper.files.data}/run-status/{current.keeper.lineage}")

def wait(condition):
    list(iter(lambda: time.sleep(0.01) or bool(condition()), True))

def outlast_first_attempt():
    if len(attempts := status()["attempts"]["list"]) == 2:
        wait(lambda: service._active.execution.work.read() > attempts[0]["work_to"] + 1)

def kill():
    os.kill(os.getpid(), signal.SIGKILL)

def hang():
    threading.Event().wait()

def compute(seconds):
    import hashlib
    end, block = time.monotonic() + seconds, bytes(1 << 20)
    list(iter(lambda: hashlib.sha256(block) and time.monotonic() > end, True))

def spin():
    # Keeps a core busy in native code without the GIL, as a hung collective does.
    import ctypes
    libc, lock = ctypes.CDLL(None), ctypes.c_int()
    libc.pthread_spin_init(ctypes.byref(lock), 0)
    libc.pthread_spin_lock(ctypes.byref(lock))
    libc.pthread_spin_lock(ctypes.byref(lock))

def hold():
    wait(lambda: os.path.exists(os.environ["HOME"] + "/go"))
'''
TRAIN = '''
import os, signal, time, cues
total = 0
for step in range(12):
    total += step * step
    time.sleep(0.03)
    cues.save_at(step, 2, 7)
    if cues.is_due(step):
        FAULT
print("total", total)
'''
ENDLESS = '''
import os, time
step = 0
while not os.path.exists(os.environ["HOME"] + "/go"):
    step += 1
    loss = LOSS
    time.sleep(0.02)
print("done")
'''
TOTAL = "total 506\n"


@pytest.fixture
def cli():
    made = Cli()
    (made.home / "site-packages").mkdir()
    (made.home / ".cache").mkdir()  # what a run deletes there is not undone
    (made.home / "site-packages/cues.py").write_text(CUES)
    made.env.update(PYTHONPATH=str(made.home / "site-packages"), REITOS_STATE_AUTOSAVE="1000000",
                    REITOS_NOTIFY_COMMAND=f'echo "$REITOS_CELL_EVENT $REITOS_CELL_ERROR" >>{made.home}/events')
    yield made
    made.close()


def write(cli, fault, *steps, always=False):
    (cli.work / "train.py").write_text(TRAIN.replace("FAULT", fault))
    for step in steps:
        (cli.home / f".cache/fault{step}").write_text("always" * always)


def edit(cli, old, new):
    (cli.work / "train.py").write_text((cli.work / "train.py").read_text().replace(old, new))


def write_endless(cli, loss="1 / step"):
    (cli.work / "train.py").write_text(ENDLESS.replace("LOSS", loss))
    cli.env["REITOS_STATE_AUTOSAVE"] = "0.2"


def events(cli):
    path = cli.home / "events"
    return path.read_text().splitlines() if path.exists() else []


def show(cli):
    return json.loads(cli("runs", "show", "train.py", "--json").out)


def finish(process, returncode):
    out, err = process.communicate(timeout=DEADLINE)
    assert process.returncode == returncode, err
    return out, err


@pytest.mark.parametrize("fault, cause", [
    ("cues.kill()", "a signal ended the program (Killed)"),
    ("raise RuntimeError('CUDA error: unspecified launch failure')",
     "the program raised RuntimeError: CUDA error: unspecified launch failure")], ids=["signal", "cuda"])
def test_progress_restores_the_retries_and_the_summary_lists_each_attempt(cli, fault, cause):
    write(cli, fault, 4, 9)
    edit(cli, "time.sleep(0.03)", "step == 6 and cues.outlast_first_attempt()")
    done = cli(*RUN, "--retry", "1")
    assert done.out == TOTAL and done.err.count("(retry 1 of 1)") == 2
    run = show(cli)
    assert [(each["cause"], each["position"]) for each in run["attempts"]] == [
        (cause, "step=4"), (cause, "step=9"), (None, None)]
    assert [each["verification"] is None for each in run["attempts"]] == [True, False, False]
    assert run["attempts"][0]["lost_seconds"] > 0 and 0 < run["useful_share"] < 1
    assert "--retry=1" in run["command"]
    shown = cli("runs", "show", "train.py").out
    assert re.search(r"ATTEMPT.*\n +1 .*\n +2 .*\n +3 .*finished\n\d+% of the time", shown)
    assert [line.split()[0] for line in events(cli)] == ["continued"] * 2


@pytest.mark.parametrize("fault, code", [
    ("1 / 0", 1), ("raise SystemExit(7)", 7), ("os._exit(3)", 3),
    ("raise RuntimeError('CUDA error: out of memory')", 1),
    ("os.kill(os.getpid(), signal.SIGTERM); cues.wait(cues.current.keeper.is_stopping)", -signal.SIGTERM)])
def test_a_lasting_failure_or_a_stop_is_not_repeated(cli, fault, code):
    write(cli, fault, 4)
    done = cli(*RUN, "--retry", "5", rc=code)
    assert "Continuing in" not in done.err and ("Not retrying" in done.err) == (code > 0)


def test_a_second_failure_at_one_step_ends_the_run_as_its_program_has_ended(cli):
    write(cli, "cues.kill()", 4, always=True)
    done = cli(*RUN, "--retry", "5", rc=-signal.SIGKILL)
    assert "Giving up after two failures at step=4" in done.err
    assert [line.split()[0] for line in events(cli)] == ["continued", "failed"]


def test_a_killed_worker_is_not_held_against_a_restored_attempt(cli):
    write(cli, "raise RuntimeError('DataLoader worker (pid 7) is killed by signal: Killed. ')", 4, 5)
    done = cli(*RUN, "--retry", "2")
    assert done.out == TOTAL and "set-up again" not in done.err and "Differs" not in done.err


def test_retries_without_progress_wait_longer_and_run_out(cli):
    done = cli("run", "--resume", "--retry", "2", "--", "sh", "-c", "kill -SEGV $$", rc=-signal.SIGSEGV)
    assert re.findall(r"Continuing in (\d+) s", done.err) == ["1", "3"] and "no retry of 2 is left" in done.err


def test_a_retry_continues_as_saved_and_leaves_no_process_behind(cli):
    write(cli, "cues.hold(); cues.kill()", 4)
    process = cli.start("run", "--resume", "--retry", "1", "--", "sh", "-c",
                        'sleep 1000 >/dev/null 2>&1 & echo $! >>"$HOME/left"; exec "$REITOS_PYTHON" train.py')
    await_status(cli.data, position="step=4")
    left = int((cli.home / "left").read_text())
    edit(cli, "step * step", "step")
    (cli.home / "go").touch()
    try:
        out, err = finish(process, 0)
    finally:
        os.kill(int((cli.home / "left").read_text().split()[-1]), signal.SIGKILL)
    assert out == TOTAL and "continues as saved" in err
    assert not Path(f"/proc/{left}/fd/0").exists()


def extended(*values):
    return pytest.param(*values, marks=pytest.mark.extended)


def shell(text, retries=2):
    return "run", "--resume", "--retry", retries, "--", "bash", "-c", text.replace("python", '"$REITOS_PYTHON"')


@pytest.mark.parametrize("text, is_retried", [
    ("Triton Error [CUDA]: unknown error", True),
    extended("INTERNAL: Failed to synchronize the stream: CUDA_ERROR_LAUNCH_FAILED", True),
    extended("INTERNAL: operation gpuGetLastError() failed: an illegal memory access was encountered", True),
    extended("Triton Error [CUDA]: out of memory", False)])
def test_a_gpu_error_is_recognized_by_its_message_and_not_its_note(cli, text, is_retried):
    write(cli, f"error = RuntimeError({text!r}); error.__notes__ = ['For simplicity, ...']; raise error", 4)
    done = cli(*RUN, "--retry", "1", rc=0 if is_retried else 1)
    assert done.out == TOTAL * is_retried and f"the program raised RuntimeError: {text}." in done.err


@pytest.mark.parametrize("command", ["python train.py || exit 1", "python train.py | cat"])
def test_a_killed_run_is_retried_whatever_its_wrapper_returns(cli, command):
    write(cli, "cues.kill()", 4)
    done = cli(*shell(command))
    assert done.out == TOTAL and "train.py was killed. Continuing in" in done.err


@pytest.mark.parametrize("fault, command, code", [
    ("os._exit(0)", "python train.py | cat", 0), extended("os._exit(3)", "python train.py || exit 1", 1),
    extended("os.execvp('true', ['true'])", "python train.py | cat", 0),
    extended("__import__('ctypes').CDLL(None).exit(3)", "exec python train.py", 3)])
def test_a_run_that_leaves_by_itself_was_not_killed(cli, fault, command, code):
    write(cli, fault, 4)
    assert "Continuing in" not in cli(*shell(command), rc=code).err


ABORT_AT_EXIT = "import ctypes; ctypes.CDLL(None).on_exit(ctypes.CDLL(None).abort, None)\n"
STARTS_PROGRAM = "import subprocess; subprocess.run(['cat', '/dev/null'])\n"  # so the step cannot be skipped


@pytest.mark.parametrize("end, words, code", [
    (ABORT_AT_EXIT, (*RUN, "--retry", "2"), -signal.SIGABRT),
    (STARTS_PROGRAM, shell("python train.py; python killed.py || exit 1"), 1),
    extended(ABORT_AT_EXIT, shell("exec python train.py"), -signal.SIGABRT)],
    ids=["script", "earlier-step", "command"])
def test_a_finished_run_is_not_repeated(cli, end, words, code):
    write(cli, "pass")
    edit(cli, 'print("total", total)\n', f'print("total", total, flush=True)\n{end}')
    (cli.work / "killed.py").write_text("import cues; cues.kill()")
    done = cli(*words, rc=code)
    assert done.out == TOTAL and "Not retrying, because train.py has finished" in done.err


def test_a_finished_step_is_skipped_by_a_retry(cli):
    write(cli, "pass")
    done = cli(*shell('python train.py; mkdir "$HOME/.cache/once" && kill -9 $$; echo end'))
    assert done.out == TOTAL + "end\n"


def test_a_repeated_set_up_is_no_progress(cli):
    (cli.work / "prepare.py").write_text("import time; time.sleep(0.5); print('prepared')")
    (cli.work / "killed.py").write_text("import cues; cues.kill()")
    done = cli(*shell("python prepare.py; python killed.py || exit 1", retries=1), rc=1)
    assert done.out == "prepared\n" * 2 and "no retry of 1 is left" in done.err


def test_a_short_run_of_a_sweep_is_not_repeated(cli):
    (cli.work / "sweep.py").write_text("import cues, sys; print(1) if sys.argv[1] == '1' else cues.kill()")
    done = cli(*shell("python sweep.py 1 >>table; python sweep.py 2 || exit 1"), rc=1)
    assert (cli.work / "table").read_text() == "1\n" and "sweep.py has finished" in done.err


def test_a_run_that_has_finished_beside_the_killed_one_is_not_repeated(cli):
    (cli.work / "sweep.py").write_text("""
import cues, os, sys
open(f"started{sys.argv[1]}", "a").write("row")
cues.wait(lambda: os.path.exists("started2" if sys.argv[1] == "1" else "ended1"))
if sys.argv[1] == "2":
    cues.kill()""")
    done = cli(*shell("(python sweep.py 1; touch ended1) & python sweep.py 2 || exit 1"), rc=1)
    assert (cli.work / "started1").read_text() == "row" and "sweep.py has finished" in done.err


@pytest.mark.parametrize("step", [1, 4], ids=["unsaved", "saved"])
def test_a_retry_without_a_savepoint_names_the_files_that_it_finds(cli, step):
    write(cli, "cues.kill()", step)
    edit(cli, "    time.sleep(0.03)", "    with open('rows', 'a') as rows: print(step, file=rows)")
    assert bool(re.search(r"finds its own \S*rows\.", cli(*RUN, "--retry", "1").err)) == (step == 1)


def test_a_retry_that_skips_the_killed_run_fails(cli):
    write(cli, "cues.kill()", 4)
    done = cli(*shell('if mkdir "$HOME/.cache/once"; then python train.py || exit 1; fi'), rc=1)
    assert "has not continued the failed run" in done.err


def test_a_killed_run_that_a_sweep_has_passed_over_is_named(cli):
    (cli.work / "sweep.py").write_text("import cues, sys; cues.kill() if sys.argv[1] == '1' else print(2)")
    done = cli(*shell("python sweep.py 1; python sweep.py 2"))
    assert done.out == "2\n" and "has not continued the failed run" in done.err


@pytest.mark.parametrize("step", [1, 4], ids=["unsaved", "saved"])
def test_a_retry_writes_each_row_of_its_output_once(cli, step):
    write(cli, "cues.kill()", step)
    edit(cli, "    time.sleep(0.03)", "    print(step, flush=True)")
    with open(cli.work / "rows", "w") as rows:
        cli(*RUN, "--retry", "1", stdout=rows)
    assert (cli.work / "rows").read_text().split() == [*map(str, range(12)), *TOTAL.split()]
    assert (cli.work / "rows.after-savepoint").read_text().split()[-1] == str(step)


def test_a_run_that_has_consumed_an_input_does_not_start_again(cli):
    (cli.work / "item").write_text("1")
    (cli.work / "train.py").write_text("import cues, os; open('item').read(); os.remove('item'); cues.kill()")
    assert "has removed inputs such as" in cli(*RUN, "--retry", "1", rc=-signal.SIGKILL).err


READS_AND_CRASHES = 'read first <&FD; mkdir once && kill -9 $$; echo $first; cat <&FD'


def test_a_retry_reads_a_file_from_where_the_first_attempt_did(cli):
    (cli.work / "items").write_text("header\none\ntwo\n")
    with open(cli.work / "items", "rb", buffering=0) as items:
        items.readline()
        assert cli(*shell(READS_AND_CRASHES.replace("FD", "0")), stdin=items).out == "one\ntwo\n"


@pytest.mark.parametrize("kind", ["pipe", "socket", "substitution"])
def test_a_stream_prevents_a_retry_only_if_it_was_read(cli, kind):
    reader, writer = [end.detach() for end in socket.socketpair()] if kind == "socket" else os.pipe()
    os.write(writer, b"one\ntwo\n")
    os.close(writer)
    fd, options = (reader, {"pass_fds": [reader]}) if kind == "substitution" else (0, {"stdin": reader})
    try:
        assert cli(*shell("mkdir unread && kill -9 $$; echo end"), **options).out == "end\n"
        done = cli(*shell(READS_AND_CRASHES.replace("FD", str(fd))), rc=-signal.SIGKILL, **options)
    finally:
        os.close(reader)
    assert done.out == "" and "cannot read that again" in done.err


def test_a_retry_ends_a_daemon_of_the_attempt_but_no_process_of_its_caller(cli):
    (cli.work / "job.sh").write_text("""
        if [ -e daemon ]; then kill -0 $(cat daemon) || echo gone; kill $(cat stranger) && echo spared; exit; fi
        (setsid sleep 1000 >/dev/null 2>&1 & echo $! >daemon)
        kill -9 $$""")
    caller = 'sleep 1000 >/dev/null 2>&1 & echo $! >stranger; exec "$0" run --resume --retry 1 -- sh job.sh'
    done = subprocess.run(["sh", "-c", caller, BUILD / "reitos"], cwd=cli.work, env=cli.env, text=True,
                          stdin=subprocess.DEVNULL, capture_output=True, timeout=DEADLINE, check=True)
    assert done.stdout == "gone\nspared\n"


@pytest.mark.parametrize("how", ["terminate", "pause", "kill"])
def test_the_user_can_stop_the_run_and_the_supervisor_can_die(cli, how):
    write_endless(cli)
    process = cli.start(*RUN, "--retry", "5")
    status = await_status(cli.data, lambda status: status.get("saved_at"))
    if how == "pause":
        pause(status)
    else:
        getattr(process, how)()
    if how == "kill":
        process.wait(DEADLINE)
        assert "another run is using" in cli(*RUN, "--retry", "5", rc=3).err
        (cli.home / "go").touch()
    out, err = finish(process, {"terminate": -signal.SIGTERM, "pause": 75, "kill": -signal.SIGKILL}[how])
    assert out == "done\n" * (how == "kill") and "Continuing in" not in err


def test_a_stall_is_shown_and_notified_but_nothing_is_ended(cli):
    write(cli, "cues.hold()", 4)
    process = cli.start(*RUN, "--stall", "2")
    await_status(cli.data, lambda status: status.get("stall"), position="step=4")
    listed = cli("runs").out
    assert " stalled " in listed and "train.py:9 in <module>" in listed and " in hold" in listed
    assert show(cli)["state"] == "running"
    wait_until(lambda: any(re.match("stalled .*at step=4", line) for line in events(cli)), "the notification")
    (cli.home / "go").touch()
    assert finish(process, 0)[0] == TOTAL
    assert show(cli)["stall"] is None


@pytest.mark.parametrize("fault", ["cues.hang()", "os.kill(os.getpid(), signal.SIGSTOP)",
                                   "__import__('ctypes').PyDLL(None).sleep(1000)"],
                         ids=["lock", "stopped", "gil"])
def test_a_stalled_run_is_ended_and_continued(cli, fault):
    write(cli, fault, 4)
    done = cli(*RUN, "--retry", "1", "--stall", "4")
    assert done.out == TOTAL
    assert re.fullmatch(r"it has made no progress for \d+ s at step=4", show(cli)["attempts"][0]["cause"])


WORK_S = 12  # longer than the limit, and the five seconds after it
PRINTER = f"for i in $(seq {WORK_S}); do echo . >&2; sleep 1; done"
WORK = {
    "download": "urllib.request.urlopen(os.environ['REITOS_TEST_URL']).read()",
    "child": f"subprocess.run({PRINTER!r}, shell=True)",
    "pool": f"multiprocessing.Pool(1).map(cues.compute, [{WORK_S}])",
    "system": f"os.system({PRINTER!r})",
    "silent-child": f"subprocess.run([sys.executable, '-c', 'import cues; cues.compute({WORK_S})'])",
    "thread": f"worker = threading.Thread(target=cues.compute, args=[{WORK_S}]); worker.start(); worker.join()",
    "light-tasks": f"multiprocessing.pool.ThreadPool(1).map(time.sleep, [0.5] * {2 * WORK_S}, 1)"}


def serve_slowly(server):
    with server, server.accept()[0] as connection:
        connection.recv(4096)
        connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n")
        for _ in range(4 * WORK_S):
            connection.sendall(b"x")
            time.sleep(0.25)


@pytest.mark.parametrize("kind", quick_and_extended(list(WORK), ["download", "child", "pool"]))
def test_work_that_the_program_waits_for_is_no_stall(cli, kind):
    write(cli, WORK[kind], 4)
    edit(cli, "import os,", "import multiprocessing.pool, subprocess, sys, threading, urllib.request, os,")
    if kind == "download":
        server = socket.create_server(("127.0.0.1", 0))
        cli.env.update(REITOS_TEST_URL=f"http://127.0.0.1:{server.getsockname()[1]}", no_proxy="*")
        threading.Thread(target=serve_slowly, args=[server], daemon=True).start()
    done = cli(*RUN, "--retry", "0", "--stall", "5")
    assert done.out == TOTAL


TRACKER = "subprocess.Popen('while sleep 1; do echo alive; done >/dev/null', shell=True)"
HANGS = {
    "spin": f"{TRACKER}; cues.spin()",
    "collective": "subprocess.Popen([sys.executable, '-c', 'import cues; cues.spin()']); "
                  "exec('libc.pause()', {'__name__': 'torch.distributed.c10d', 'libc': ctypes.CDLL(None)})",
    "pool": f"{TRACKER}; multiprocessing.Pool(1).apply(cues.hang)",
    "child": "subprocess.run(['sleep', '1000'])",
    "socket": "ends = socket.socketpair(); ends[0].makefile().read()"}


@pytest.mark.parametrize("kind", quick_and_extended(list(HANGS), ["spin"]))
def test_a_hang_is_found_although_something_runs(cli, kind):
    write(cli, HANGS[kind], 4)
    edit(cli, "import os,", "import ctypes, multiprocessing, socket, subprocess, sys, os,")
    done = cli(*RUN, "--retry", "1", "--stall", "4")
    assert done.out == TOTAL and "has made no progress" in done.err


def test_a_debugger_is_no_stall(cli):
    write(cli, "breakpoint()", 4)
    reader, writer = os.pipe()
    process = cli.start(*RUN, "--retry", "1", "--stall", "3", stdin=reader)
    await_status(cli.data, position="step=4")
    assert_holds(lambda: not read_all(cli.data)[:1] or not read_all(cli.data)[0].get("stall"), "no stall", 6)
    os.write(writer, b"continue\n")
    assert TOTAL in finish(process, 0)[0]
    os.close(reader)
    os.close(writer)


def write_training(cli, loss):
    """Its weights follow its loss, as they would follow a gradient."""
    write_endless(cli, loss + "\n    weights += loss")
    edit(cli, "step = 0", "import numpy\nstep, weights = 0, numpy.zeros(2)")


def test_a_diverged_run_keeps_its_last_finite_savepoint(cli):
    write_training(cli, "float('nan') if os.path.exists(os.environ['HOME'] + '/nan') else 1 / step")
    process = cli.start(*RUN)
    wait_until(lambda: read_all(cli.data) and len(show(cli)["savepoints"]) >= 3, "savepoints")
    (cli.home / "nan").touch()
    wait_until(lambda: any(line.startswith("diverged") for line in events(cli)), "the notification")

    def last_finite():
        return [each for each in show(cli)["savepoints"] if each["loss"]["value"] != "nan"][-1]["version"]

    version = last_finite()
    wait_until(lambda: show(cli)["version"] > version + 14, "later savepoints")
    assert last_finite() == version
    assert "has diverged: loss has been nan at least since step=" in cli("runs").out
    process.terminate()
    finish(process, -signal.SIGTERM)


def test_retry_stops_a_diverged_run_and_says_how_to_go_back(cli):
    write_training(cli, "float('nan') if os.path.exists(os.environ['HOME'] + '/nan') else 1 / step")
    process = cli.start(*RUN, "--retry", "3")
    wait_until(lambda: read_all(cli.data) and len(show(cli)["savepoints"]) >= 2, "savepoints")
    (cli.home / "nan").touch()
    err = finish(process, 1)[1]
    assert "The same command continues" not in err
    version = [each for each in show(cli)["savepoints"] if each["loss"]["value"] != "nan"][-1]["version"]
    back = shlex.split(err.rpartition("settings and run: ")[2])
    assert back[:3] == ["reitos", "run", f"--from={version}"]
    (cli.home / "nan").unlink()
    (cli.home / "go").touch()
    assert cli(*back[1:]).out == "done\n"


def test_a_loss_that_recovers_has_not_diverged(cli):
    write_endless(cli, "float('inf') if step % 4 else 1 / step")
    cli.env["REITOS_STATE_AUTOSAVE"] = "0.05"
    edit(cli, "0.02", "0.3")
    edit(cli, 'not os.path.exists(os.environ["HOME"] + "/go")', "step < 14")
    assert cli(*RUN, "--retry", "1").out == "done\n" and not events(cli)


TRAINING = """
import numpy, os, time
def train(rate):
    weights = numpy.zeros(2)
    for step in range(80):
        loss = 1 / (step + 1) if step < 10 or rate < 1 else float("nan")
        weights += loss
        time.sleep(0.05 if rate > 1 else 0.01)
"""
HEALTHY = {
    "warm-up": """
import time
loss = float("nan")
for step in range(90):
    if step >= 80:
        loss = 1 / step
    time.sleep(0.05)
""",
    "only a name": """
import numpy, time
weights, data = numpy.zeros(2), numpy.array([1, numpy.nan])
for step in range(90):
    cost = 1.0 if step < 20 else float("nan")
    weights += data[0]
    time.sleep(0.04)
""",
    "sweep": TRAINING + "for rate in 0.1, 10, 0.01:\n    train(rate)\n",
    "calls": TRAINING + "train(0.1)\ntrain(10)\n",
    "seeds": TRAINING + "for i in range(2):\n    train([10, 0.1][i])\n"}


@pytest.mark.parametrize("kind", quick_and_extended(list(HEALTHY), ["warm-up", "only a name", "sweep"]))
def test_an_expected_nan_stops_nothing(cli, kind):
    (cli.work / "train.py").write_text(HEALTHY[kind] + "print('done')")
    cli.env["REITOS_STATE_AUTOSAVE"] = "0.1"
    assert cli(*RUN, "--retry", "1").out == "done\n" and not events(cli)


def test_a_training_diverges_whatever_its_counter_is_called(cli):
    (cli.work / "train.py").write_text("""
import itertools, numpy, os, time
def main():
    weights = numpy.zeros(2)
    for t in itertools.count():
        loss = float("nan") if os.path.exists(os.environ["HOME"] + "/nan") else 1.0
        weights += loss
        time.sleep(0.02)
main()
""")
    cli.env["REITOS_STATE_AUTOSAVE"] = "0.1"
    process = cli.start(*RUN, "--retry", "1")
    wait_until(lambda: read_all(cli.data) and len(show(cli)["savepoints"]) >= 2, "savepoints")
    (cli.home / "nan").touch()
    assert "Stopped the run, because loss has been nan" in finish(process, 1)[1]


@pytest.fixture
def slurm(cli):
    """The job is task 3 of array 700, and has the array's own number. Returns the file with its time left."""
    folder = cli.home / "bin"
    folder.mkdir()
    (folder / "squeue").write_text(
        '#!/bin/sh\necho 701 0:01; [ -s "$HOME/left" ] && echo 700 $(cat "$HOME/left")\n')
    (folder / "scontrol").write_text('#!/bin/sh\necho "$@" >>"$HOME/calls"\n')
    for path in folder.iterdir():
        path.chmod(0o755)
    (cli.home / "calls").touch()
    (cli.home / "left").write_text("4:00:00")
    cli.env.update(PATH=f"{folder}:{cli.env['PATH']}", SLURM_CONF="/dev/null", SLURM_JOB_ID="700",
                   SLURM_ARRAY_JOB_ID="700", SLURM_ARRAY_TASK_ID="3",
                   SLURM_JOB_END_TIME=str(round(time.time()) + 4 * 3600))
    write_endless(cli)
    return cli.home / "left"


@pytest.mark.parametrize("number, left, code, requeues", [
    (signal.SIGUSR1, "4:00:00", 75, True), (signal.SIGTERM, "5:00", -signal.SIGTERM, True),
    (signal.SIGTERM, "", -signal.SIGTERM, False), (signal.SIGTERM, "4:00:00", -signal.SIGTERM, False)],
    ids=["warning", "preemption", "scancel", "user"])
def test_only_the_own_task_is_requeued_and_only_if_slurm_ends_it(cli, slurm, number, left, code, requeues):
    process = cli.start(*RUN, "--requeue")
    await_status(cli.data, lambda status: status.get("saved_at"))
    slurm.write_text(left)
    process.send_signal(number)
    assert "The same command continues" in finish(process, code)[1]
    assert (cli.home / "calls").read_text() == "requeue 700_3\n" * requeues


def test_a_job_is_requeued_before_its_limit_without_any_signal(cli, slurm):
    slurm.write_text("1:40")
    assert "Requeueing job 700_3" in cli(*RUN, "--requeue", rc=75).err
    assert (cli.home / "calls").read_text() == "requeue 700_3\n"
    slurm.write_text("4:00:00")
    (cli.home / "go").touch()
    assert cli(*RUN, "--requeue").out == "done\n"
    assert [each["state"] for each in show(cli)["attempts"]] == ["paused", "finished"]


@pytest.mark.parametrize("words, text", [
    (["train.py", "--retry", "1"], "--retry needs --resume"), ([*RUN[1:], "--retry", "many"], "--retry"),
    ([*RUN[1:], "--stall", "-1"], "--stall"), (["a.ipynb", "--resume", "--retry", "1"], "--auto-continue"),
    (["--resume", "--retry", "1", "--", "srun", "python"], "use --requeue")])
def test_options_that_cannot_work_are_refused(cli, words, text):
    write(cli, "pass")
    assert text in cli("run", *words, rc=2).err
