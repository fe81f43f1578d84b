"""Scripts, commands and batch notebooks publish their progress, and pause on request."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from cli import PYTHON, Cli, code, text_of
from long_cells import CUES, install_cues
from run_status import await_status, pause, read_all
from waiting import DEADLINE, wait_until

RUN = "run", "train.py", "--resume"
SECRET = "q8Zr2LmX0vB7tYk3Np5W"
HELD = f"""
import os, sys, time
{CUES}
def train(epoch):
    for step, (x, y) in enumerate([(1, 2)] * 9):
        loss = epoch + step / 10
        print(f"\\r\\x1b[32m{{step}}/9\\x1b[0m", os.environ.get("MY_API_KEY"), end="", file=sys.stderr)
        while (epoch, step) == (2, 5) and not os.path.exists(f"{{os.environ['HOME']}}/go"):
            time.sleep(0.01)
for epoch in range(4):
    print("epoch", epoch)
    train(epoch)
"""
STREAMS = """
import inspect, logging, os, sys
write = sys.stdout.write
for stream in sys.stdout, sys.stderr:
    print(type(stream), stream.fileno(), stream.isatty(), stream.line_buffering, stream.write("é\\n"),
          type(stream.write), stream.write.__qualname__, stream.write.__self__ is stream,
          inspect.signature(stream.write))
os.write(1, b"before the buffer\\n")
print([name for name in os.environ if "ORIGIN" in name], "x" * 9000)
logging.warning("logged")
for epoch in range(9):
    write("text" if epoch < 7 else b"bytes")
"""


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
    made.env.pop("PYTHONUNBUFFERED", None)
    (made.work / "train.py").write_text(HELD)
    yield made
    made.close()


def start_held(cli, *words):
    process = cli.start(*words)
    return process, await_status(cli.data, state="running", position="epoch=2 step=5")


def finish(process, returncode):
    out, err = process.communicate(timeout=DEADLINE)
    assert process.returncode == returncode, err
    return out, err


def test_script_publishes_pauses_and_continues(cli):
    cli.env["MY_API_KEY"] = SECRET
    command = *RUN, "-o", "own.resume", "--", "--lr", "0.1", "--password", "open sesame"
    process, _ = start_held(cli, *command)
    status = await_status(cli.data, last_line="5/9 ********", pid=process.pid, gpus=0)
    assert not status.get("saved_at")
    assert status["birth"] == int(Path(f"/proc/{process.pid}/stat").read_text().split()[21])
    assert status["command"] == {
        "form": "script", "folder": str(cli.work), "python": str(PYTHON), "masked": True,
        "options": ["--resume", "--output=own.resume"],
        "operands": ["train.py", "--lr", "0.1", "--password", "********"]}

    assert pause(status)["state"] == "paused"
    assert "The same command continues" in finish(process, 75)[1]
    paused = await_status(cli.data, state="paused", loss={"name": "loss", "value": 2.5})
    assert paused["saved_at"] == paused["durable_at"] > paused["started_at"]
    cli(*command, "--other", rc=2)
    assert read_all(cli.data) == [paused]

    (cli.home / "go").touch()
    assert cli(*command).out == "epoch 3\n"
    await_status(cli.data, state="finished", last_line="8/9 ********")


def test_streams_are_those_of_plain_python_and_a_failure_has_its_place(cli):
    (cli.work / "train.py").write_text(STREAMS)
    expired = cli.data / "run-status/expired"
    expired.parent.mkdir(parents=True)
    expired.touch()
    os.utime(expired, (0, 0))
    plain = subprocess.run([PYTHON, "train.py"], cwd=cli.work, env=cli.env, capture_output=True, text=True,
                           timeout=DEADLINE, check=False)
    done = cli(*RUN, rc=1)
    assert (done.out, done.err) == (plain.stdout, plain.stderr)
    error = plain.stderr.splitlines()[-1]
    await_status(cli.data, state="failed", position="epoch=7", error=error, last_line=error)
    assert not expired.exists()


def test_run_goes_on_if_it_cannot_publish(cli):
    cli.data.mkdir()
    (cli.data / "run-status").touch()
    process = cli.start(*RUN)
    log = cli.data / "run/scripts.log"
    wait_until(lambda: log.exists() and "cannot publish" in log.read_text(), "the failure")
    (cli.data / "run-status").unlink()
    await_status(cli.data, position="epoch=2 step=5")
    process.terminate()
    finish(process, -signal.SIGTERM)
    assert await_status(cli.data, state="interrupted")["saved_at"]


def test_continued_loops_have_a_position_and_a_saved_write_works(cli):
    (cli.work / "train.py").write_text(f"""{CUES}
import sys
write = sys.stdout.write
for epoch in range(3):
    iteration = 0
    while iteration < 9:
        write(str(iteration))
        save_if((epoch, iteration) == (1, 2))
        kill_if((epoch, iteration) == (1, 4))
        assert (epoch, iteration) != (1, 6)
        iteration += 1
""")
    cli(*RUN, rc=-signal.SIGKILL)
    await_status(cli.data, state="running")
    assert cli(*RUN, rc=1).out == "3456"
    await_status(cli.data, state="failed", position="epoch=1 iteration=6")


@pytest.mark.parametrize("cause", ["socket", pytest.param("off", marks=pytest.mark.extended)])
def test_run_that_cannot_save_refuses_to_pause(cli, cause):
    (cli.work / "train.py").write_text(f"import socket\nends = socket.socketpair(){HELD}ends[0].send(b'1')")
    cli.env["REITOS_CONTINUE"] = "restore"  # the sockets would be gaps
    if cause == "off":
        cli.env["REITOS_STATE_AUTOSAVE"] = "0"
    process = cli.start(*RUN)
    answer = pause(await_status(cli.data, last_line="5/9 None"))
    assert (answer["state"], answer["code"]) == ("refused", "run-not-paused")
    (cli.home / "go").touch()
    assert finish(process, 0)[0].endswith("epoch 3\n")


def test_paused_command_runs_no_further_step(cli):
    (cli.work / "job.sh").write_text(f"""
trap 'touch trapped; kill $!' EXIT TERM
sleep 1000 &
({PYTHON} train.py || touch fallback; touch inner) | cat
touch outer
""")
    command = "run", "--resume", "--", "env", f"HF_TOKEN={SECRET}", "bash", "job.sh"
    process, status = start_held(cli, *command)
    assert status["command"]["operands"] == ["env", "HF_TOKEN=********", "bash", "job.sh"]
    assert status["job"] == str(cli.work / "job.resume.d")
    assert pause(status)["state"] == "paused"
    assert finish(process, 75)[0].endswith("epoch 2\n")
    assert sorted(os.listdir(cli.work)) == ["job.resume.d", "job.sh", "train.py"]
    wait_until(lambda: not cli.processes(), "the end of the command's processes")
    (cli.home / "go").touch()
    assert cli(*command).out == "epoch 3\n"
    assert (cli.work / "outer").exists()


@pytest.mark.extended
def test_command_with_parallel_steps_refuses_to_pause(cli):
    line = f"{PYTHON} train.py --token {SECRET} & {PYTHON} train.py 2; wait"
    process, status = start_held(cli, "run", "--resume", "--", "bash", "-c", line)
    assert status["command"]["operands"][-1] == line.replace(SECRET, "********")
    wait_until(lambda: len(read_all(cli.data)) == 2, "both steps")
    assert pause(status)["state"] == "refused"
    (cli.home / "go").touch()
    finish(process, 0)


def test_batch_notebook_pauses_in_spite_of_allow_errors(cli):
    cli.notebook("a.ipynb", code(HELD), code("print('last cell')"))
    command = "run", "a.ipynb", "--resume", "--allow-errors", "-p", "password", "sesame"
    process, _ = start_held(cli, *command)
    status = await_status(cli.data, lambda each: each.get("last_line") in ("5/9 None", "epoch 2"), kind="batch")
    assert status["command"]["options"] == ["--resume", "--allow-errors", "--param", "password", "********"]
    assert pause(status)["state"] == "paused"
    finish(process, 75)
    await_status(cli.data, state="paused")
    assert not cli.read("a.out.ipynb")["cells"][-1]["outputs"]
    (cli.home / "go").touch()
    cli(*command)
    assert text_of(cli.read("a.out.ipynb")["cells"][-1]) == "last cell\n"
    await_status(cli.data, state="finished")
