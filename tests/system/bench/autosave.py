"""What savepoints inside long cells cost: the kernel's CPU time with default options, beside ipykernel's.

    build/venv-test/bin/python tests/system/bench/autosave.py [--rounds N] [--epochs N]

Both kernels stay up, and take turns in alternating order. Cells time themselves.
"""

import argparse
import statistics

from figures import format_machine
from servers import REPO, JupyterServer, Reitos, client, machine

LOOPS = {
    "for, 10 million iterations of `pass`": "for i in range(10_000_000):\n    pass",
    "for, 10 million iterations of `n += i`": "n = 0\nfor i in range(10_000_000):\n    n += i",
    "while, 10 million iterations of `n += 1`": "n = 0\nwhile n < 10_000_000:\n    n += 1",
    "nested for, 1 million times 10 iterations of `n += j`":
        "n = 0\nfor i in range(1_000_000):\n    for j in range(10):\n        n += j",
}
MODEL = """
import torch
from torch import nn
torch.manual_seed(0)
torch.set_num_threads(1)
data = torch.utils.data.TensorDataset(torch.randn(1600, 2048), torch.randint(10, (1600,)))
loader = torch.utils.data.DataLoader(data, batch_size=32, shuffle=True)
model = nn.Sequential(*(m for _ in range(6) for m in (nn.Linear(2048, 2048), nn.ReLU())), nn.Linear(2048, 10))
optimizer = torch.optim.AdamW(model.parameters(), lr=1e-5)
"""
TRAINING = """
for epoch in range({epochs}):
    for x, y in loader:
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(x), y).backward()
        optimizer.step()
"""
TIMED = """import time
began = time.process_time()
{cell}
print(time.process_time() - began)"""


def execute(kernel, code):
    api, kernel_id = kernel
    channels = api.connect(kernel_id)
    result = channels.execute(code, timeout=3600)
    channels.close()
    assert result.status == "ok", result.messages
    return result.text


def time_cell(kernel, cell):
    return float(execute(kernel, TIMED.format(cell=cell)))


def compare(kernels, name, cell, rounds):
    ratios, plain = [], []
    for number in range(rounds):
        times = {key: time_cell(kernels[key], cell) for key in sorted(kernels, reverse=number % 2)}
        ratios.append(times["autosave"] / times["ipykernel"])
        plain.append(times["ipykernel"])
    print(f"| {name} | {statistics.median(plain):.2f} s | {statistics.median(ratios):.3f} "
          f"({min(ratios):.3f} to {max(ratios):.3f}, n={rounds}) |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("--rounds", type=int, default=2, help="of the training cell")
    parser.add_argument("--loop-rounds", type=int, default=21)
    parser.add_argument("--epochs", type=int, default=14)
    args, host = parser.parse_args(), machine()
    python = REPO / "build/venv-ml/bin/python"
    servers = {"autosave": Reitos(python=python), "ipykernel": JupyterServer(python)}
    try:
        kernels = {}
        for key, server in servers.items():
            server.start()
            api = client(server)
            kernels[key] = api, api.start_kernel(name="python3")
        print("| Cell | CPU time in ipykernel | Ratio |\n|---|---|---|")
        for name, cell in LOOPS.items():
            compare(kernels, name, cell, args.loop_rounds)
        if args.rounds:
            for kernel in kernels.values():
                execute(kernel, MODEL + TRAINING.format(epochs=1))
            compare(kernels, "Training 25 million parameters with AdamW", TRAINING.format(epochs=args.epochs),
                    args.rounds)
        print(format_machine(host, "scripts/bench.sh autosave"))
    finally:
        for server in servers.values():
            server.close()


if __name__ == "__main__":
    main()
