"""A script closes all descriptors that it has not opened, and then gets their numbers for its own files."""

import signal
from contextlib import closing

import pytest
from cli import Cli
from long_cells import CUES, install_cues

RUN = "run", "train.py", "--resume"
SCRIPT = f"""
import contextlib, ctypes, os, signal, sys
{CUES}
def close_each():
    for fd in range(3, 1024):
        with contextlib.suppress(OSError):
            os.close(fd)
def close_natively():
    list(map(ctypes.CDLL(None).close, range(3, 1024)))
    list(iter(lambda: len(sys._current_frames()), 1))  # the timer's thread notices it, and exits
def reuse(count):
    os.makedirs("../mine", exist_ok=True)
    fds = [os.open(f"../mine/{{number}}", os.O_RDWR | os.O_CREAT) for number in range(count)]
    signal.signal(signal.SIGWINCH, lambda *_: None)
    signal.raise_signal(signal.SIGWINCH)  # Python writes its number to the wake-up descriptor
    return fds
def disturb():
    pipe = os.pipe()
    CLOSE
    assert not any(os.path.exists(f"/proc/self/fd/{{fd}}") for fd in pipe)
total = 0
for step in range(6):
    total += step
    save_if(step == 0, "first")
    if step == 2:
        DISTURB
    LATER
print(total)
"""
SAVE_AND_KILL = "save_if(step == 3); kill_if(step == 5)"
CLOSES = {"closerange": "os.closerange(3, 1 << 16)", "close": "close_each()"}


@pytest.fixture
def cli():
    with closing(Cli()) as cli:
        cli.env.update(PYTHONPATH=install_cues(cli.home), REITOS_STATE_AUTOSAVE="1000000")
        yield cli


def write_script(cli, close, disturb, later):
    text = SCRIPT.replace("CLOSE", close).replace("DISTURB", disturb).replace("LATER", later)
    (cli.work / "train.py").write_text(text)


def assert_untouched(cli):
    assert {path.read_bytes() for path in (cli.home / "mine").iterdir()} == {b""}


@pytest.mark.parametrize("close", CLOSES)
def test_the_run_stays_protected(cli, close):
    write_script(cli, CLOSES[close], "disturb(); list(map(os.close, reuse(400)))", SAVE_AND_KILL)
    assert cli(*RUN, rc=-signal.SIGKILL).err == ""
    continued = cli(*RUN)
    assert continued.out == "15\n"
    assert "Continuing at the end of step 3" in continued.err
    assert_untouched(cli)


def test_a_forked_child_closes_them_all(cli):
    child = 'disturb(); assert len(os.listdir("/proc/self/fd")) == 4; reuse(400); sys.exit(7)'
    disturb = f"if not os.fork(): {child}\n        assert os.waitstatus_to_exitcode(os.wait()[1]) == 7"
    write_script(cli, CLOSES["closerange"], disturb, SAVE_AND_KILL)
    assert cli(*RUN, rc=-signal.SIGKILL).err == ""
    assert cli(*RUN).out == "15\n"
    assert_untouched(cli)


def test_low_numbers_are_the_scripts(cli):
    disturb = "(fd,) = reuse(1); [os.dup2(fd, each) for each in range(3, 32)]; os.closerange(3, 32)"
    write_script(cli, "pass", disturb, SAVE_AND_KILL)
    cli(*RUN, rc=-signal.SIGKILL)
    continued = cli(*RUN)
    assert continued.out == "15\n"
    assert "Continuing at the end of step 3" in continued.err
    assert_untouched(cli)


def test_native_code_ends_the_protection_with_one_line(cli):
    write_script(cli, "close_natively()", "disturb(); reuse(400)", "pass")
    done = cli(*RUN)
    assert done.out == "15\n"
    assert done.err.count("\n") == 1, done.err
    assert "runs on without savepoints" in done.err
    assert not (cli.work / "train.resume").exists()
    assert_untouched(cli)


@pytest.mark.parametrize("is_reused", [False, True])
def test_a_descriptor_that_goes_while_it_is_readable(cli, is_reused):
    """A copy keeps the socket in the selector, as in the moment between the selector's answer and the read."""
    disturb = (
        "from reitos.kernel import current; loop = current.keeper.host.timer._loop; fd = loop._ssock.fileno(); "
        "copy = os.dup(fd); libc = ctypes.CDLL(None); "
        + ("libc.dup2(os.open('/dev/null', os.O_RDONLY), fd); " if is_reused else "libc.close(fd); ")
        + "loop._csock.send(b'0'); list(iter(lambda: len(sys._current_frames()), 1))"
    )
    write_script(cli, "pass", disturb, "pass")
    done = cli(*RUN)
    assert done.out == "15\n"
    assert done.err.count("\n") == 1, done.err
    assert "runs on without savepoints" in done.err
