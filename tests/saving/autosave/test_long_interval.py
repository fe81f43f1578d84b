"""Savepoints that are over five minutes apart are reported, with the variable that costs most."""

import subprocess
from contextlib import closing

import pytest
from cli import BUILD, PYTHON, Cli
from long_cells import CUES, LongCellNotebook, install_cues, start_daemon
from waiting import wait_until

ALWAYS = "from reitos.state.common.timers import timers; timers.set(long_interval_s=0)"
FUNCTION = f"""
def step(batch, memory, number):
    for part in range(2):
        save_if(part == 0)
        batch.append(len(memory))
def main():
    small, replay = [], list(zip(range(300_000), map(str, range(300_000))))
    {ALWAYS}
    for number in range(3):
        step(small, replay, number)
main()
"""
VIRTUAL_TIME = """
from reitos.autosave.saving.timing.long_interval import LongInterval
from reitos.autosave.saving.timing.schedule import Schedule
now = 0
schedule = Schedule({interval}, lambda: now)
notice = LongInterval(schedule, lambda: now)
for pause in {pauses}:
    now += {gap} + pause
    schedule.record_save(now - pause, True)
    notice.on_savepoint({was_writing}, lambda: "weights")
print(notice.text)
"""


@pytest.mark.parametrize("interval, pauses, gap, was_writing, expected", [
    (60, [4, 4], 270, False, "None"),
    (60, [20, 1], 60, False, "None"),
    (600, [6, 6], 600, True, "None"),
    (60, [1, 1], 900, False, "None"),
    (60, [6, 6], 400, False, "7 min apart, because each one takes 6 s. The variable that costs most is w"),
    (60, [1, 1, 1, 1, 60], 60, False, "min apart, because each one takes 60 s"),
    (60, [1, 1], 480, True, "about 8 min apart, because writing one to disk takes that long. The variable"),
], ids=["short", "first pause", "chosen", "long iteration", "pause", "outlier", "disk"])
def test_when_it_is_reported(interval, pauses, gap, was_writing, expected):
    code = VIRTUAL_TIME.format(interval=interval, pauses=pauses, gap=gap, was_writing=was_writing)
    assert expected in subprocess.check_output([PYTHON, "-c", code], cwd=BUILD / "python", text=True)


def test_a_script_says_it_once_and_names_a_local_variable():
    with closing(Cli()) as cli:
        cli.env.update(PYTHONPATH=install_cues(cli.home), REITOS_STATE_AUTOSAVE="0.001")
        (cli.work / "train.py").write_text(f"{CUES}\n{FUNCTION}")
        errors = cli("run", "--resume", "train.py").err
    assert errors.count("min apart") == 1
    assert "The variable that costs most is replay in main()." in errors


def test_the_status_of_a_cell_has_it():
    with closing(start_daemon({"REITOS_STATE_AUTOSAVE": "0.001"})) as daemon:
        nb = LongCellNotebook(daemon, "a")
        nb.run(f"import time\n{ALWAYS}")
        nb.c.execute_async("while True:\n    time.sleep(0.01)")

        def read():
            text = nb.file("status").read_bytes().partition(b"\0")[0]  # the kernel may be writing it
            return b'"long_interval": {"minutes": ' in text and b"min apart, because each one takes" in text

        wait_until(read, "the notice")


def test_time_and_size_are_weighed_together():
    code = """from reitos.autosave.saving.timing.long_interval import find_costliest
for size in 1 << 30, 1 << 35:
    print(find_costliest({"rows": 2.0, "_3": 99.0}, {"weights": size, "rows": 1 << 20}, {}, {}))"""
    assert subprocess.check_output([PYTHON, "-c", code], cwd=BUILD / "python").split() == [b"rows", b"weights"]


def test_a_small_variable_is_not_blamed_for_a_busy_machine():
    code = """from reitos.autosave.saving.timing.long_interval import find_costliest
print(find_costliest({"PI": 3.0, "options": 0.2}, {}, {}, {"PI": b"3.14", "options": {}}))"""
    assert subprocess.check_output([PYTHON, "-c", code], cwd=BUILD / "python").split() == [b"None"]
