"""A TEST DOUBLE for NCCL, which needs GPUs. Importing this file gives Gloo's groups two of its habits.

ProcessGroupNCCL's constructor turns NVLS off only if determinism is already on, and a communicator belongs to
the device that is current when it is made. The double prints both, since its sums cannot depend on them.
"""

import os

import torch
from torch.distributed import distributed_c10d

_plain = distributed_c10d._new_process_group_helper


def _new_process_group_helper(*args, **options):
    device = torch.cuda.current_device() if torch.cuda.is_initialized() else 0
    nvls = "off" if torch.are_deterministic_algorithms_enabled() else "on"
    os.write(1, f"group on GPU {device} with NVLS {nvls}\n".encode())
    return _plain(*args, **options)


distributed_c10d._new_process_group_helper = _new_process_group_helper
