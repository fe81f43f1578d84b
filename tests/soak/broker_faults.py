"""Kills the broker, daemons, shims and kernels. No GPU may be granted twice or leaked."""

import argparse
import contextlib
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from broker_kills import run_random_kills
from gpu_lab import GpuLab


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    with (tempfile.TemporaryDirectory() as folder,
          contextlib.closing(GpuLab(Path(folder), brokered=True)) as lab):
        try:
            counts = run_random_kills(lab, arguments.kills, arguments.seed)
        except Exception:
            print(lab.broker.log[-3000:], lab.broker.run("devices").stdout, file=sys.stderr)
            raise
        print(f"kills: {dict(counts)}; checkpoints: {lab.cuda.checkpoints()}; "
              f"most processes on the GPU at once: {lab.cuda.peak_processes()}")


if __name__ == "__main__":
    main()
