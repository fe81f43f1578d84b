"""No rank enters a collective, with its time-out, while another one still repeats its loader's pass."""

import pytest

# The marks take the place of NCCL's watchdog, so that the test needs no clock. No undo concerns their folder.
MARKED = '''
dist.init_process_group("gloo")

def mark(rank, index):
    return f".cache/loaded-{os.environ['TORCHELASTIC_RESTART_COUNT']}-{rank}-{index}"

class Marking(torch.utils.data.Dataset):
    def __len__(self):
        return 8

    def __getitem__(self, index):
        os.makedirs(mark(RANK, index), exist_ok=True)
        return torch.rand(())

def train(folder):
    torch.manual_seed(RANK)
    batches = iter(DataLoader(Marking(), num_workers=1))
    for step in range(8):
        assert step == 0 or all(os.path.exists(mark(rank, step - 1)) for rank in range(2))
        value = next(batches)
        dist.all_reduce(value)
        record(folder, step, value)
'''


@pytest.mark.timeout(1800)
def test_all_loaders_have_replayed_before_any_rank_runs_on(job):
    job.write(MARKED, [[["rank", 1, "step", 7]]])
    done = job.launch(job.torchrun(ranks=2, restarts=1))
    assert done.returncode == 0, done.err
    assert len(job.kills()) == 1 and done.out.count("step 0 of") == 2
    assert job.results("run") == job.results("plain")
