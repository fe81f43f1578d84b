"""A rank that validates while the other waits in a collective is left in peace, and the job still saves."""

import pytest

HEADER = '''
import os, sys, time, torch, torch.distributed as dist, rank_cues
from reitos.autosave import service
from reitos.autosave.frames import position
from reitos.script.exchange import agreement
from reitos.script.ranks import rank

def open_round():
    cell = service._active
    cell.schedule.requested = True
    rank_cues._wait(lambda: cell.ranks._is_open)
    cell.schedule.requested = False

def have_all_saved():
    saved = torch.tensor(int(service._active.execution.has_progressed))
    dist.all_reduce(saved)
    return saved == dist.get_world_size()

def add_up(count):
    total = 0
    for number in range(count):
        total += number
    return total

dist.init_process_group("gloo")
'''
VALIDATION = '''
def is_behind():
    return agreement.is_ahead(service._active.ranks._rounds.read().front, rank.count_collectives())

def validate():
    captures, capture = [], position.capture
    position.capture = lambda *args: captures.append(1) or capture(*args)
    open_round()
    rank_cues._wait(is_behind)
    service._active.ranks._step_of_timer()  # so that it need not wait for its timer to learn that
    service._active.watch(library_ready_at=0)
    passes = 0
    while sys.gettrace() and not captures:
        passes += add_up(100) > 0
    position.capture = capture
    print("captures:", len(captures), "round is open:", service._active.ranks._is_open, flush=True)

if dist.get_rank() == 0:
    validate()
dist.barrier()
while not have_all_saved():
    add_up(100)
dist.destroy_process_group()
'''
# Most iterations issue no collective, so a rank that is behind is refused many times before it catches up.
ACCUMULATION = '''
if dist.get_rank() == 0:
    open_round()
step = 0
while step % 50 or not have_all_saved():
    step += 1
    add_up(WORK * (1 + dist.get_rank()))
dist.destroy_process_group()
'''


def run(job, script, ranks):
    job.write("")
    (job.work / "train.py").write_text(HEADER + script)
    finished = job.launch(job.torchrun(ranks=ranks))
    assert (finished.returncode, finished.notices) == (0, [])
    return finished.out


def test_rank_that_is_behind_captures_nothing_and_stops_tracing(job):
    assert run(job, VALIDATION, ranks=2) == "captures: 0 round is open: True\n"


@pytest.mark.extended
@pytest.mark.parametrize("work", [10, 50_000])
def test_ranks_meet_in_a_loop_with_few_collectives(job, work):
    assert run(job, f"WORK = {work}\n{ACCUMULATION}", ranks=3) == ""
