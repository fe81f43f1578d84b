"""Rewrites all of its tensors in each step. The argument is their size in GiB."""

import itertools
import sys

import torch
from step_times import report

torch.manual_seed(0)
weights = [torch.rand(16 << 20) for _ in range(int(16 * float(sys.argv[1])))]
for step in itertools.count():
    for tensor in weights:
        tensor.add_(0.001)
    report(step, sum(tensor[::4096].sum().item() for tensor in weights))
