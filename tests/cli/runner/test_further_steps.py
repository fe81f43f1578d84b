"""A run that ends at a savepoint first records further steps, with which its continuation is compared."""

import json
import signal
import socket
import textwrap
import time

import pytest
import run_status
from cli import Cli, code, text_of
from waiting import DEADLINE, scaled, wait_until

RUN = "run", "train.py", "--resume"
EXIT_PAUSED = 75
# A stop that arrives in hold() takes its savepoint at the end of that step.
CUES = '''
import os, sys, time
from reitos.autosave import service
from reitos.state.common.timers import timers

def hold(condition, seconds=600, delay=0):
    """Waits for a stop, once for each file `hold` that the test creates."""
    if not condition or not os.path.exists(os.environ["HOLD"]):
        return
    timers.set(further_steps_s=seconds, interrupt_work_min_s=0, interrupt_wait_s=600)
    cell = service._active
    cell.further_steps.securing.subscribe(lambda: time.sleep(delay))  # as a slow store would
    with cell.files.unobserved():
        os.unlink(os.environ["HOLD"])
    list(iter(lambda: time.sleep(0.01) or sys.gettrace() is cell._boundaries._watcher, True))

def is_first():
    return not service._active.execution.continued_from
'''
SETUP = """\
import ctypes, os, signal, socket, subprocess, threading, time
from cues import hold, is_first
weight = 0.0
"""
STEP = """\
weight += 0.5 * step
print(step, flush=True)
with open('log', 'a') as log:
    log.write(f'{step} ')
"""
ALL_STEPS = [*range(20)]
VERIFIED = "Verified: 8 repeated steps match."
UNCHECKED = "Not verified: no steps were repeated, so there was nothing to compare. You need do nothing."


def program(extra="", setup="", holds="hold(step == 3)"):
    body = textwrap.indent(f"{STEP}{extra}\n{holds}\n", "    ")
    return f"{SETUP}{setup}\nfor step in range(20):\n{body}"


def steps_in(text):
    return [int(word) for word in text.split()]


class Runs(Cli):
    def __init__(self):
        super().__init__()
        (self.home / "site-packages").mkdir()
        (self.home / "site-packages/cues.py").write_text(CUES)
        self.env.update(PYTHONPATH=str(self.home / "site-packages"), REITOS_STATE_AUTOSAVE="1000000",
                        HOLD=str(self.home / "hold"), REITOS_CONTINUE="restore", REITOS_STOP_TIMEOUT="600")

    def start_until_held(self, *args):
        hold = self.home / "hold"
        hold.touch()
        job = self.start(*args)
        wait_until(lambda: not hold.exists(), "the run to wait for its stop")
        return job

    def stop(self, source=None, way="SIGTERM", options=(), rc=None):
        """Runs the script until it waits, and stops it. Returns the steps that it has printed."""
        if source:
            (self.work / "train.py").write_text(source)
        job = self.start_until_held(*RUN, *options)
        if way == "pause":
            status = run_status.await_status(self.data, pid=job.pid)
            run_status.request_pause(status)
        else:
            job.send_signal(signal.Signals[way])
        out, self.said = job.communicate(timeout=DEADLINE)
        expected = EXIT_PAUSED if way == "pause" else -signal.Signals[way]
        assert job.returncode == (rc or expected), self.said
        assert self.said.count("The same command continues") == 1, self.said
        assert "cannot " not in (self.data / "run/scripts.log").read_text()
        return steps_in(out)

    def finish(self, *options, first=4):
        """Continues the run to its end, checks its steps and its file, and returns our lines."""
        done = self(*RUN, *options)
        assert steps_in(done.out) == ALL_STEPS[first:], done.err
        assert steps_in((self.work / "log").read_text()) == ALL_STEPS
        return done.err


@pytest.fixture
def runs():
    made = Runs()
    yield made
    made.close()


both_stops = pytest.mark.parametrize("way", ["SIGTERM", "pause"])


@both_stops
def test_continuation_is_verified_and_a_later_stop_repeats_nothing(runs, way):
    assert runs.stop(program(holds="hold(step in (3, 15))"), way) == ALL_STEPS[:12]
    assert runs.stop(way=way) == ALL_STEPS[4:16]
    assert VERIFIED in runs.said
    assert "erified" not in runs.finish(first=16)


def test_lost_state_is_reported_after_a_time_limit(runs):
    """Slurm sends SIGTERM at the limit. The savepoint lacks the state of libc's generator."""
    del runs.env["REITOS_STOP_TIMEOUT"]
    runs.env["SLURM_JOB_END_TIME"] = str(int(time.time()))
    runs.stop(program("weight += ctypes.CDLL(None).rand()"))
    assert "Differs from the first attempt: in repeated step 1 (step=4), `weight`" in runs.finish()


WRITE_SCORE = """\
if {}:
    with open('score', 'w') as file:
        file.write(str(0.5 + step + is_first()))
time.sleep(0.02)
if step == {}:
    os.system('true')  # the further steps end before this
"""


@pytest.mark.parametrize(("condition", "last"), [("step == 7", 9), ("True", None)],
                         ids=["created", "rewritten"])
def test_file_of_the_further_steps_is_compared(runs, condition, last):
    """The steps start long after their savepoint."""
    runs.stop(program(WRITE_SCORE.format(condition, last), holds="hold(step == 3, delay=0.5)"))
    assert "The variables match, but score differs" in runs.finish()


def test_continued_run_that_is_not_verified_takes_further_steps(runs):
    """An interrupt takes none, which the next attempt says."""
    source = f"{SETUP}for epoch in range(4):\n    for step in range(5 * epoch, 5 * epoch + 5):\n"
    assert runs.stop(source + textwrap.indent(STEP + "hold(step in (1, 2))\n", " " * 8), "SIGINT") == [0, 1]
    assert runs.stop() == ALL_STEPS[2:11]
    assert UNCHECKED in runs.said
    assert VERIFIED in runs.finish(first=3)


def test_run_says_only_once_that_it_is_not_verified(runs):
    runs.stop(program(holds="hold(step in (3, 4))"), "SIGINT")
    assert runs.stop(way="SIGINT") == [4]
    assert runs.said.count(UNCHECKED) == 1
    assert "erified" not in runs.finish(first=5)


def test_kill_during_the_further_steps_loses_nothing(runs):
    source = program("if step == 6 and is_first(): os.kill(os.getpid(), signal.SIGKILL)")
    assert runs.stop(source, rc=-signal.SIGKILL) == ALL_STEPS[:7]
    assert "Verified: 2 repeated steps match." in runs.finish()


@both_stops
def test_batch_job_is_verified_on_another_node(runs, way):
    runs.env["SLURM_JOB_ID"] = "7"
    mirror = "--mirror", runs.home / "mirror"
    assert runs.stop(program(), way, mirror) == ALL_STEPS[:12]
    assert VERIFIED in runs.finish(*mirror, "--data", runs.home / "other")


def test_further_steps_leave_no_marker_in_a_cache(runs):
    (runs.work / ".cache").mkdir()
    assert runs.stop(program("if step == 7: open('.cache/done', 'x').close()")) == ALL_STEPS[:8]
    assert "Verified: 3 repeated steps match." in runs.finish()


NO_LOG = "with open('log', 'a') as log:\n        log.write(f'{step} ')", "pass"
CHANGES = {  # in step 7; another host could not take them back
    "none": ("pass", 12),
    "open": ("open('made', 'x').close()", 8),
    "mkdir": ("os.mkdir('made')", 8),
    "native": ("assert ctypes.CDLL(None).mkdir(b'made', 0o700) == 0", 8),
}


@pytest.mark.parametrize("name", CHANGES)
def test_mirrored_run_takes_further_steps_until_it_would_change_a_file(runs, name):
    change, printed = CHANGES[name]
    mirror = "--mirror", runs.home / "mirror"
    assert runs.stop(program(f"if step == 7: {change}").replace(*NO_LOG), options=mirror) == ALL_STEPS[:printed]
    assert not (runs.work / "made").exists()
    done = runs(*RUN, *mirror, "--data", runs.home / "other")
    assert steps_in(done.out) == ALL_STEPS[4:]
    assert f"Verified: {8 if name == 'none' else 3} repeated steps match." in done.err


@pytest.mark.parametrize("setup, printed", [("", 5), ("held = open('held', 'w')", 4)], ids=["opens", "holds"])
def test_mirrored_run_that_writes_a_file_in_each_step_says_that_it_is_not_verified(runs, setup, printed):
    mirror = "--mirror", runs.home / "mirror"
    assert runs.stop(program(setup=setup), options=mirror) == ALL_STEPS[:printed]
    said = runs.finish(*mirror, "--data", runs.home / "other")
    assert said.count(UNCHECKED) == 1 and "NOT returned" not in said


@pytest.fixture
def server():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        yield listener


@pytest.mark.parametrize("call", ["connect()", "thread = threading.Thread(target=connect); thread.start(); "
                                               "thread.join(); del thread"], ids=["main", "thread"])
def test_further_steps_end_before_a_connection(runs, server, call):
    setup = f"def connect():\n    socket.create_connection({server.getsockname()}).close()"
    assert runs.stop(program(f"if step == 5:\n    {call}", setup)) == ALL_STEPS[:6]
    with pytest.raises(BlockingIOError):
        server.accept()
    assert "Verified: 1 repeated step matches." in runs.finish()


NATIVE_CONNECTION = """
def connect():
    libc = ctypes.{}(None)
    fd = libc.socket(socket.AF_INET, socket.SOCK_STREAM, 0)
    address = struct.pack('=H', socket.AF_INET) + struct.pack('>H4s8x', {}, socket.inet_aton('127.0.0.1'))
    assert libc.connect(fd, address, len(address)) == 0
    libc.close(fd)
"""


@pytest.mark.parametrize("library, way", [("CDLL", "SIGTERM"), ("PyDLL", "pause")], ids=["free", "with-gil"])
def test_further_steps_end_before_a_native_connection(runs, server, library, way):
    setup = "import struct" + NATIVE_CONNECTION.format(library, server.getsockname()[1])
    assert runs.stop(program("if step == 5: connect()", setup), way) == ALL_STEPS[:6]
    with pytest.raises(BlockingIOError):
        server.accept()
    runs.finish()
    server.accept()[0].close()


def test_further_steps_end_before_a_datagram_of_sendmsg(runs):
    with socket.socket(type=socket.SOCK_DGRAM) as receiver:
        receiver.bind(("127.0.0.1", 0))
        send = f"socket.socket(type=socket.SOCK_DGRAM).sendmsg([b'x'], [], 0, {receiver.getsockname()})"
        assert runs.stop(program(f"if step == 5: {send}")) == ALL_STEPS[:6]
        with pytest.raises(BlockingIOError):
            receiver.recv(1, socket.MSG_DONTWAIT)


@pytest.mark.parametrize("call", ["subprocess.run(['touch', 'started'])",
                                  "ctypes.CDLL(None).system(b'touch started')"], ids=["python", "native"])
def test_further_steps_end_before_a_program(runs, call):
    assert runs.stop(program(f"if step == 4: {call}")) == ALL_STEPS[:5]
    assert not (runs.work / "started").exists()
    assert "Not verified: " in runs.finish()


def test_further_steps_end_before_a_pool(runs):
    extra = "if step == 4: multiprocessing.Pool(1).map(os.mkdir, ['made'])"
    assert runs.stop(program(extra, "import multiprocessing")) == ALL_STEPS[:5]
    assert not (runs.work / "made").exists()


LARGE = "with open('counts', 'wb') as file: file.truncate(65 << 20)\n"
COUNTING = {  # the set-up, the step, and how many steps the first attempt prints
    "map": (LARGE + "import mapped", "mapped.count()", 4),
    "open": (LARGE, "if step > 3:\n    with open('counts', 'r+b') as file:\n        count = file.read(1)[0]\n"
                    "        file.seek(0); file.write(bytes([count + 1]))", 5),
    "native": (LARGE, "if step > 3:\n    fd = ctypes.CDLL(None).open(b'counts', os.O_RDWR)\n"
                      "    os.pwrite(fd, bytes([os.read(fd, 1)[0] + 1]), 0); os.close(fd)", 5),
}


@pytest.mark.parametrize("name, total", [("map", 20), ("open", 16), ("native", 16)])
def test_no_further_step_changes_a_file_that_cannot_return(runs, name, total):
    setup, extra, printed = COUNTING[name]
    (runs.home / "site-packages/mapped.py").write_text(
        "import numpy\ncounts = numpy.memmap('counts')\ndef count(): counts[0] += 1\n")
    assert runs.stop(program(extra, setup)) == ALL_STEPS[:printed]
    runs.finish()
    with open(runs.work / "counts", "rb") as file:
        assert file.read(1)[0] == total


@pytest.mark.parametrize("tie", ["socket.create_connection({})",
                                 "subprocess.Popen('cat', stdin=subprocess.PIPE)"],
                         ids=["connection", "program"])
def test_open_connection_or_running_program_prevents_further_steps(runs, server, tie):
    library = f"import socket, subprocess\ntie = {tie.format(server.getsockname())}\n"
    (runs.home / "site-packages/client.py").write_text(library)
    assert runs.stop(program(setup="import client")) == ALL_STEPS[:4]
    assert UNCHECKED in runs.finish()


ENDINGS = {
    "end": ("hold(step == 17)", 20, 18),
    "exception": ("hold(step == 3); assert step < 6 or not is_first()", 7, 4),
}


@pytest.mark.parametrize("is_enclosed", [False, True])
@pytest.mark.parametrize("name", ENDINGS)
def test_nothing_after_the_loop_runs(runs, name, is_enclosed):
    holds, printed, first = ENDINGS[name]
    source = program(holds=holds)
    if is_enclosed:
        source = f"try:\n{textwrap.indent(source, '    ')}finally:\n    open('cleaned', 'w').close()\n"
    assert runs.stop(source) == ALL_STEPS[:printed]
    assert "Traceback" not in runs.said and not (runs.work / "cleaned").exists()
    assert "Verified: 2 repeated steps match." in runs.finish(first=first)


@both_stops
def test_step_that_overruns_is_cut_off(runs, way):
    source = program("if step == 4 and is_first(): time.sleep(3600)", holds=f"hold(step == 3, {scaled(1)})")
    assert runs.stop(source, way) in (ALL_STEPS[:5], ALL_STEPS[:4])  # a busy machine makes step 3 look long
    assert "Not verified: " in runs.finish()


HALF_WRITTEN = """\
if step in (2, 4):
    with open('last.pt', 'wb') as last, open(f'{step}.pt', 'wb') as numbered:
        last.write(b'%d' % step), last.flush()
        if step == 4 and is_first(): CUT
        last.truncate(SIZE), numbered.write(b'whole')
    os.chmod('last.pt', 0o600)
    del last, numbered"""


@pytest.mark.parametrize("cut, size", [("time.sleep(3600)", 100), ("os.system('true')", 65 << 20)],
                         ids=["overrun", "large"])
def test_step_that_is_cut_off_leaves_no_half_written_file(runs, cut, size):
    extra = HALF_WRITTEN.replace("CUT", cut).replace("SIZE", str(size))
    runs.stop(program(extra, holds=f"hold(step == 3, {scaled(1)})"))
    last = runs.work / "last.pt"
    assert last.read_bytes() == b"2".ljust(size, b"\0")
    assert last.stat().st_mode & 0o777 == 0o600
    assert sorted(path.name for path in runs.work.glob("*.pt")) == ["2.pt", "last.pt"]
    assert "not return" not in runs.finish()
    assert last.read_bytes() == b"4".ljust(size, b"\0")
    assert (runs.work / "4.pt").read_bytes() == b"whole"


FULL_DISK = """\
import shutil
def fail(source, target):
    open(target, 'w').close()
    raise OSError('the disk is full')
def cut():
    shutil.copyfile = fail
    os.system('true')
"""


def test_half_written_file_that_cannot_be_copied_back_is_named(runs):
    runs.stop(program(HALF_WRITTEN.replace("CUT", "cut()").replace("SIZE", "1"), FULL_DISK))
    assert "last.pt is only partly written" in runs.said
    assert sorted(path.name for path in runs.work.glob("*.pt*")) == ["2.pt", "last.pt"]
    assert "not return" not in runs.finish()


def test_step_that_has_kept_the_stop_waiting_is_the_last(runs):
    assert runs.stop(program(holds="hold(step == 3, 0.1); time.sleep(0.1 * (step == 3))")) == ALL_STEPS[:4]
    assert UNCHECKED in runs.finish()


def test_batch_notebook_is_verified_after_sigterm(runs):
    runs.notebook("train.ipynb", code(program()))
    command = "run", "train.ipynb", "--resume", "-o", "out.ipynb"
    job = runs.start_until_held(*command)
    job.terminate()
    job.communicate(timeout=DEADLINE)
    runs(*command)
    [cell] = runs.read("out.ipynb")["cells"]
    printed = {**cell, "outputs": [each for each in cell["outputs"] if each["output_type"] == "stream"]}
    steps = steps_in(text_of(printed))
    assert steps[:4] + steps[-16:] == ALL_STEPS  # some further steps lie between, as after a crash
    assert steps_in((runs.work / "log").read_text()) == ALL_STEPS
    assert VERIFIED in json.dumps(cell)


def test_looking_for_connections_leaves_a_socket_blocking(runs):
    library = ("import os, socket\npair = socket.socketpair()\nsocket.setdefaulttimeout(30)\n"
               "def check(): assert os.get_blocking(pair[0].fileno())\n")
    (runs.home / "site-packages/client.py").write_text(library)
    assert runs.stop(program("client.check()", "import client")) == ALL_STEPS[:12]
