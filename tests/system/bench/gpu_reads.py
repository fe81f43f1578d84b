"""Bytes that saves copy from a GPU of the test doubles, as a share of a model's weights.

The double runs the digest kernel's source on the host, so this counts bytes and says nothing about time.
"""

import argparse
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
from gpu_lab import GpuLab

MODEL = """import torch
layers = [layer for _ in range({layers}) for layer in (torch.nn.Linear(2048, 2048), torch.nn.LayerNorm(2048))]
model = torch.nn.Sequential(*layers).requires_grad_(False).cuda()
print(sum(p.nbytes for p in model.parameters()))"""
CELLS = {"Inference": "y = model(torch.ones(1, 2048).cuda())",
         "No GPU work": "x = 1",
         "One row written through `.data`": "model[0].weight.data[7].copy_(torch.ones(2048));"}
IDLE_S = 5  # without requests, each of which would restart a running background check


def shares(layers, sharing, digests):
    """For each cell, with the background checks that follow it."""
    with tempfile.TemporaryDirectory() as folder:
        lab = GpuLab(Path(folder), torch=True, shared=True, lend_gpus=sharing, knobs={"memory_mib": 16384},
                     env={"REITOS_DEVICE_DIGESTS": digests})
        try:
            notebook = lab.notebook()
            weights = int(notebook.run(MODEL.format(layers=layers), timeout=300).text)
            notebook.calm()
            for cell in CELLS.values():
                before = lab.cuda.bytes_to_host()
                notebook.run(cell, timeout=300)
                time.sleep(IDLE_S)
                notebook.calm()
                yield (lab.cuda.bytes_to_host() - before) / weights
        finally:
            lab.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--layers", type=int, default=32, help="of 16 MiB each")
    layers = parser.parse_args().layers
    print("| Cell | Options | Without digests | With digests |\n|---|---|---|---|")
    for options, sharing in ("Default", False), ("`--lend-gpus`", True):
        without, measured = (list(shares(layers, sharing, digests)) for digests in ("off", "on"))
        for name, base, share in zip(CELLS, without, measured, strict=True):
            print(f"| {name} | {options} | {base:.0%} | {share:.2%} |")


if __name__ == "__main__":
    main()
