"""Seeded crashes of the broker, the daemon and the shim at each step of a preemption through a savepoint.

No step of the training may be lost or repeated, the student's cell must run, and no lease may remain.
"""

import os
import random
import signal
import time
from pathlib import Path

import pytest
from aside_lab import STEPS, AsideLab
from kernel_faults import DELAYS_S
from live_notebook import Notebook
from waiting import wait_until


def kill(aside, victim):
    daemon = aside.lab.daemon
    if victim == "broker":
        aside.lab.broker.kill()
        return
    aside.trainer.c.drop()
    daemon.kill()
    if victim == "shim":
        shim = int(Path(daemon.data, "run/shim.lock").read_text())
        os.kill(shim, signal.SIGKILL)
        wait_until(lambda: shim not in daemon.processes(), "the shim to exit")


def recover(aside, victim):
    trainer = aside.trainer
    if victim == "broker":
        aside.lab.broker.start()
        return
    aside.lab.daemon.start()
    if victim == "daemon":
        trainer.c = trainer.server.connect(trainer.kid)
    else:
        aside.trainer = Notebook(aside.lab.daemon, trainer.name, create=False)


@pytest.mark.parametrize("brokered", [True], ids=["brokered"])
@pytest.mark.parametrize("victims, count, seed", [
    pytest.param(("broker", "daemon"), 2, 1, id="short"),
    *(pytest.param((victim,), len(STEPS), 2, id=victim, marks=pytest.mark.extended)
      for victim in ("broker", "daemon", "shim"))])
def test_a_crash_loses_no_work_and_no_lease(gpu_lab, tmp_path, victims, count, seed):
    chance = random.Random(seed)
    aside = AsideLab(gpu_lab, tmp_path)
    aside.student = aside.lab.notebook("import aside_cues", daemon=aside.lab.add_daemon())
    aside.train()
    for number, step in enumerate(chance.sample(STEPS, count)):
        victim = victims[number % len(victims)]
        print("killing the", victim, "at the step", step)
        request = aside.hold_at(step)
        time.sleep(chance.choice(DELAYS_S))  # selects the moment of the fault; nothing is awaited
        kill(aside, victim)
        aside.clear(f"hold-{step}")
        recover(aside, victim)
        aside.serve(request)
        if victim == "shim":
            aside.set("enough")
            aside.trainer.run("%reitos continue")
            aside.check_log()
            aside.train()
        else:
            aside.wait_again_for("offers")
    aside.set("enough")
    aside.check_log()
    aside.wait_until_released()
    assert aside.lab.cuda.failed_restores() == 0
