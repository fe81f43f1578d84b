"""A mirror that stops taking savepoints is reported in the running cell or script, and to notify-command."""

import pytest
from live_notebook import Notebook
from mirrored_home import Home, flush, network_fs, save
from plain_kernel import LOAD, Machine
from rented_machine import RUN, RentedMachine
from waiting import DEADLINE, wait_until

LOOP = "import time\nwhile True:\n    time.sleep(0.05)"
# Its main thread reads no more messages after one savepoint.
BLOCKED = """import time, reitos
for seconds in 0, 3600:
    time.sleep(seconds)
    reitos.savepoint()
"""
COMMAND = "run", "--resume", "--", "sh", "-c", '"$REITOS_PYTHON" train.py'
OVERDUE = "mirror-overdue", "mirror-not-reached"


@pytest.fixture
def home(tmp_path, daemon_factory):
    made = Home(tmp_path, daemon_factory)
    yield made
    made.close()


def notify_command(home):
    return f'echo "$REITOS_CELL_EVENT $REITOS_CELL_NOTEBOOK $REITOS_CELL_ERROR" >> {home.fault}.events'


def settings(home):
    return network_fs(home.shared, home.fault) | {
        "REITOS_MIRROR": str(home.shared), "REITOS_AUTOSAVE_INTERVAL": "1", "REITOS_STATE_AUTOSAVE": "1",
        "REITOS_NOTIFY_COMMAND": notify_command(home)}


def assert_notified(home, name):
    events = home.fault.with_suffix(".events")
    wait_until(lambda: events.exists() and events.read_text(), "notify-command")
    event, path, error = events.read_text().split(" ", 2)
    assert event == "mirror-overdue" and name in path and str(home.shared) in error


def await_notice(receive, request, *codes):
    while True:
        message = receive()
        if message["content"].get("metadata", {}).get("reitos", {}).get("code") in codes:
            assert message["parent_header"]["msg_id"] == request
            return


def test_cell_with_the_extension(home, tmp_path_factory, request):
    machine = Machine(tmp_path_factory.mktemp("m"))
    request.addfinalizer(machine.close)
    kernel = machine.start(**settings(home))
    kernel.run(LOAD)
    running = kernel.client.execute(LOOP)
    wait_until(lambda: home.listed(".pack"), "the first copy")
    home.fault.write_text("read-only")
    await_notice(lambda: kernel.client.get_iopub_msg(timeout=DEADLINE), running, *OVERDUE)
    assert_notified(home, "train.ipynb")
    home.fault.unlink()
    await_notice(lambda: kernel.client.get_iopub_msg(timeout=DEADLINE), running, "mirror-caught-up")


@pytest.mark.parametrize("command", [RUN, pytest.param(COMMAND, marks=pytest.mark.extended)])
def test_script_that_reaches_no_further_savepoint(home, tmp_path, request, command):
    log = tmp_path / "stderr"
    machine = RentedMachine(tmp_path, BLOCKED)
    request.addfinalizer(machine.close)
    machine.env |= settings(home)
    home.fault.write_text("read-only")
    with log.open("w") as output:
        machine.start(*command, stdout=output, stderr=output)
    wait_until(lambda: "The mirror is overdue" in log.read_text(), "the notice", details=log.read_text)
    assert_notified(home, "")


@pytest.mark.extended
def test_cell_under_the_server(home):
    daemon = home.machine(faulty=True, autosave_interval=1, notify_command=notify_command(home))
    nb = Notebook(daemon)
    save(nb, "x = 1")
    flush(daemon)
    home.fault.write_text("read-only")
    running = nb.c.request("execute_request", {"code": BLOCKED, "silent": False, "store_history": True})
    await_notice(lambda: nb.c.recv(DEADLINE), running, "mirror-overdue")
    assert_notified(home, "a.ipynb")
