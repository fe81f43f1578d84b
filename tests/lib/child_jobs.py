"""Scripts that start three ranks themselves, on loopback. Each also runs in plain Python, in another folder."""

import hashlib
import shutil
import signal
import subprocess
from pathlib import Path

from plain_cache import plain_result
from rank_jobs import RankJob
from verification_lines import other_lines
from waiting import scaled

CUES = Path(__file__).with_name("child_cues.py")
TRAIN = '''
import os, random, shutil, socket, tempfile, zlib, torch, torch.multiprocessing as mp, child_cues
from torch import nn
from torch.distributed import all_reduce, destroy_process_group, init_process_group

class Net(nn.Sequential):
    def __init__(self):
        super().__init__(nn.Linear(8, 64), nn.Dropout(0.2), nn.Linear(64, 1))

def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]

def finish(folder, name, net):
    with open(f"{folder}/weights-{name}", "w") as file:
        print(type(net).__module__, [zlib.crc32(each.numpy().tobytes()) for each in net.state_dict().values()],
              file=file)

def train(rank, folder, address, steps=range(7), data=None):
    init_process_group("gloo", init_method=address, rank=rank, world_size=3)
    torch.manual_seed(0)
    net = Net()
    torch.manual_seed(1 + rank)
    for step in steps:
        net(torch.randn(4, 8) if data is None else data[rank]).square().mean().backward()
        for parameter in net.parameters():
            all_reduce(parameter.grad)
            parameter.data -= RATE * parameter.grad
        net.zero_grad()
        with open(f"{folder}/all.csv", "a") as log:
            print(rank, step, file=log)
        child_cues.step(rank, step)
    finish(folder, f"{rank}-{step}", net)
    destroy_process_group()

RATE = 0.01
'''


class ChildJob(RankJob):
    def __init__(self):
        super().__init__()
        shutil.copy(CUES, self.home / "site-packages")
        self.env.update(REITOS_PYTHON=str(self.python), TMPDIR=str(self.home))
        self.plain = self.home / "plain"
        self.plain.mkdir()
        self.outputs = []

    def write(self, text):
        for folder in self.work, self.plain:
            (folder / "train.py").write_text(TRAIN + text)

    def launch(self, stop="", words=("train.py", "--resume")):
        """stop: see child_cues.py. Returns the finished process, once its ranks have ended too."""
        if stop:
            (self.work / ".cache/stop").write_text(stop)
        # Spawned ranks learn of their parent's death by SIGINT, which a shell's background job ignores.
        done = self.start("run", *words, preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL))
        (self.work / ".cache/first").write_text(str(done.pid))
        done.out, done.err = done.communicate(timeout=scaled(900))
        done.notices = [line for line in other_lines(done.err.splitlines()) if line.startswith("reitos")]
        print(done.out, *(line for line in done.err.splitlines() if not line.startswith("[rank")), sep="\n")
        self.outputs.append(done.out)
        assert not (self.work / ".cache/stop").exists()
        return done

    def summarize(self, folder):
        """Returns a digest of each result, and of the log of imports if the script keeps one."""
        results = self.results(folder / "out")
        if (folder / "imported").exists():
            results["imported"] = (folder / "imported").read_bytes()
        return {name: hashlib.sha256(repr(content).encode()).hexdigest() for name, content in results.items()}

    def assert_plain(self, done, words=("train.py",)):
        def run_plainly():
            subprocess.run([self.python, *words], cwd=self.plain, env=self.env, check=True, timeout=scaled(900))
            return self.summarize(self.plain)

        assert done.returncode == 0
        assert any(name.startswith("weights") for name in self.results("out"))
        texts = [path.read_text() for path in (self.plain / "train.py", Path(__file__), CUES)]
        command = [word for word in words if str(self.port) not in word]
        with plain_result(run_plainly, [texts, command], [self.python.parents[1]]) as plain:
            assert self.summarize(self.work) == plain, self.results("out")
        assert not list(self.work.glob("*.resume*"))

    def count_steps(self, number):
        """How often rank 0 has run that step."""
        return "".join(self.outputs).count(f"step {number} of rank 0\n")
