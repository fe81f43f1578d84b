"""The time from a command to the first step of a rebuild, beside a hand-written checkpoint. Needs venv-ml.

Both sides build the same model, optimizer and loader. Plain Python then loads their state dicts.
"""

import argparse
import shutil
import signal
import statistics
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import Cli
from figures import format_machine
from long_cells import install_cues
from servers import REPO, machine

PYTHON = REPO / "build/venv-ml/bin/python"
DEADLINE_S = 900
PROGRAM = """import multiprocessing, os, sys, time, torch, transformers
def main():
    torch.manual_seed(0)
    model = transformers.GPT2LMHeadModel(transformers.GPT2Config(n_layer={layers}))
    optimizer, seen = torch.optim.AdamW(model.parameters()), multiprocessing.Value("i", 0)
    loader = torch.utils.data.DataLoader(torch.randint(1000, (64, 8)), shuffle=True)
    if "reitos" not in sys.modules:
        saved = torch.load("../checkpoint.pt")
        model.load_state_dict(saved["model"])
        optimizer.load_state_dict(saved["optimizer"])
    for epoch in range(2):
        for batch in loader:
            if os.path.exists("../saved"):
                print(time.time(), flush=True)
                os.kill(os.getpid(), 9)
            model(batch, labels=batch).loss.backward()
            optimizer.step()
            optimizer.zero_grad()
            seen.value += 1
            if seen.value == 1:
                saved = {{"model": model.state_dict(), "optimizer": optimizer.state_dict()}}
                torch.save(saved, "../written.pt")
                del saved
            cues = __import__("autosave_cues")
            cues.save_if(seen.value == 2)
            cues.kill_if(seen.value == 3)
main()
"""


def time_to_step(start):
    """Returns the seconds until the program that start() runs has printed the time of its first step."""
    began = time.time()
    return float(start()) - began


def measure(layers, rounds):
    """Returns the checkpoint's bytes, and the median seconds of plain Python and of a rebuild."""
    with closing(Cli()) as cli:
        (cli.work / "train.py").write_text(PROGRAM.format(layers=layers))
        cli.env.update(REITOS_PYTHON=str(PYTHON), PYTHONPATH=install_cues(cli.home),
                       REITOS_STATE_AUTOSAVE="1000000", HF_HUB_OFFLINE="1")
        cli("run", "--resume", "train.py", rc=-signal.SIGKILL, timeout=DEADLINE_S)
        shutil.copy(cli.home / "written.pt", cli.home / "checkpoint.pt")  # a rebuild returns the run's files
        (cli.home / "saved").touch()

        def run_plainly():
            return subprocess.run([PYTHON, "train.py"], cwd=cli.work, env=cli.env, stdout=subprocess.PIPE,
                                  timeout=DEADLINE_S, check=False).stdout

        def rebuild():
            done = cli("run", "--resume", "train.py", rc=-signal.SIGKILL, timeout=DEADLINE_S)
            assert "The set-up ran again" in done.err, done.err
            return done.out

        times = [(time_to_step(run_plainly), time_to_step(rebuild)) for _ in range(rounds)]
        size = (cli.home / "checkpoint.pt").stat().st_size
    return size, *map(statistics.median, zip(*times, strict=True))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    args, _ = parser.parse_known_args()
    host = machine()
    size, plain, rebuilt = measure(6, args.rounds)
    print("| Checkpoint | Start and `torch.load()` | Rebuild | Ratio |\n|---|---|---|---|")
    print(f"| {size / 2 ** 20:.0f} MiB | {plain:.1f} s | {rebuilt:.1f} s | {rebuilt / plain:.2f} |")
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
