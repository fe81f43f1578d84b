"""The cells of the saving checks. They run unchanged in plain Python and in a kernel.

The caller defines `device`, and `cue(step)`, which saves and kills a kernel. Only weights and copied data are
compared: the former depend on all other state, and the latter are also meaningful on a test double.
"""

from dataclasses import dataclass, field

STEPS, SAVE_STEP, KILL_STEP = 12, 4, 7  # the savepoint is in the middle of the first of two epochs
SHORT_TIMEOUT_S = 20  # of one process group; a rank's loader takes longer to replay
DETERMINISTIC = {"CUBLAS_WORKSPACE_CONFIG": ":4096:8"}
NO_TIMER = {"REITOS_AUTOSAVE_INTERVAL": "3600"}  # so that the requested savepoint is the only one

COMMON = """
import hashlib, torch
torch.manual_seed(0)
torch.use_deterministic_algorithms(True, warn_only=True)
gpu = getattr(torch, device)

def digest(tensors):
    hosts = [tensor.detach().cpu().contiguous().view(-1).view(torch.uint8) for tensor in tensors]
    return hashlib.sha256(b''.join(bytes(host.tolist()) for host in hosts)).hexdigest()
"""

TRAINING = """
from torch import nn
from torch.utils.data import DataLoader, TensorDataset
model = nn.Sequential(nn.Linear(512, 640), nn.ReLU(), nn.Dropout(0.2), nn.Linear(640, 8)).to(device)
optimizer = torch.optim.AdamW(model.parameters())
half = torch.float16 if device == 'cuda' else torch.bfloat16
Scaler = getattr(torch.amp, 'GradScaler', None) or torch.cuda.amp.GradScaler
scaler = Scaler(init_scale=256., growth_interval=3, enabled=device == 'cuda')
loader = DataLoader(TensorDataset(torch.randn(384, 512), torch.randn(384, 8)), batch_size=64, shuffle=True,
                    num_workers=2, pin_memory=device != 'cpu')
side, uploaded = gpu.Stream(), gpu.Event()
uploads, downloads, step = torch.zeros(12, 64, 512).to(device), [], 0

def observe():
    return {'weights': digest(model.parameters()), 'copies to the GPU': digest([uploads]),
            'copies from the GPU': digest(downloads),
            'random state': digest([getattr(gpu, 'get_rng_state', torch.get_rng_state)()]),
            'devices': [str(tensor.device) for tensor in (uploads, *model.parameters())]}
"""

TRAINING_LOOP = f"""
for epoch in range(2):
    for inputs, targets in loader:
        side.wait_stream(gpu.current_stream())
        with gpu.stream(side):
            uploads[step].copy_(inputs, non_blocking=True)
            uploaded.record()
        uploaded.wait()
        optimizer.zero_grad()
        with torch.autocast(device, half):
            output = model(uploads[step])
        last_column = output.detach()[:, -1]
        if step == 2:
            early_column = last_column  # later steps overwrite it if the model uses CUDA graphs
        scaler.scale(nn.functional.mse_loss(output.float(), targets.to(device))).backward()
        scaler.step(optimizer)
        scaler.update()
        download = torch.zeros(64, 512, pin_memory=device != 'cpu')
        if step == {SAVE_STEP} and hasattr(gpu, '_sleep'):
            gpu._sleep(500_000_000)  # cycles; the copy is still in flight at the savepoint
        downloads.append(download.copy_(uploads[step], non_blocking=True))
        cue(step)
        step += 1
gpu.synchronize()
"""

# A whole script, after COMMON. Its caller also defines `back_end`.
RANKS = f"""
import datetime, json, os, sys, time, torch.distributed as dist
from torch import nn
rank, cue = int(os.environ['RANK']), lambda step: None
if '--kill' in sys.argv:
    from reitos.doctor.in_kernel import cue_ranks as cue
gpu.set_device(rank)
dist.init_process_group(back_end, device_id=torch.device(device, rank) if device == 'cuda' else None)
hasty = dist.new_group()
dist.all_reduce(torch.ones(1).to(device), group=hasty)
set_timeout = getattr(dist, 'set_timeout', None) or dist.distributed_c10d._set_pg_timeout
set_timeout(datetime.timedelta(seconds={SHORT_TIMEOUT_S}), hasty)

def collate(rows):
    if rank == 1 and rows == [0] and os.environ['TORCHELASTIC_RESTART_COUNT'] != '0':
        time.sleep({SHORT_TIMEOUT_S + 5})
    return rows[0]

loader = torch.utils.data.DataLoader(range({STEPS}), num_workers=1, collate_fn=collate,
                                     multiprocessing_context='fork')
net = nn.Sequential(nn.Linear(512, 640), nn.BatchNorm1d(640), nn.Dropout(0.2), nn.Linear(640, 8)).to(device)
model = nn.parallel.DistributedDataParallel(net, device_ids=None if device == 'cpu' else [rank])
optimizer, losses = torch.optim.AdamW(model.parameters()), []
torch.manual_seed(1 + rank)
for step in loader:
    if step == {SAVE_STEP + 1}:
        dist.all_reduce(torch.ones(1).to(device), group=hasty)
    loss = nn.functional.mse_loss(model(torch.randn(64, 512).to(device)), torch.randn(64, 8).to(device))
    loss.backward()
    optimizer.step()
    optimizer.zero_grad()
    losses.append(loss.detach())
    dist.all_reduce(losses[-1])
    cue(step)
with open(f'result{{rank}}.json', 'w') as file:
    json.dump({{'weights': digest(net.state_dict().values()), 'losses': digest(losses),
               'random state': digest([getattr(gpu, 'get_rng_state', torch.get_rng_state)()]),
               'time-out': str(hasty._get_backend(torch.device(device)).options._timeout),
               'device of the group': [str(dist.group.WORLD.bound_device_id), gpu.current_device()],
               'devices': [str(tensor.device) for tensor in net.parameters()]}}, file)
dist.destroy_process_group()
"""

QUANTIZED = """
from torchao.quantization import Int8WeightOnlyConfig, quantize_
model = torch.nn.Sequential(torch.nn.Linear(2048, 1024)).to(device, torch.bfloat16)
quantize_(model, Int8WeightOnlyConfig())

def parts(tensor):
    if not hasattr(tensor, '__tensor_flatten__'):
        return [tensor]
    return [part for name in tensor.__tensor_flatten__()[0] for part in parts(getattr(tensor, name))]

def observe():
    weight = model[0].weight
    return [type(weight).__name__, str(weight.device), digest(parts(weight))]
"""

LAYERS = """
torch.set_grad_enabled(False)
layers = torch.nn.Sequential(*(torch.nn.Linear(size, size) for size in [640] * 4)).to(device)
x = torch.ones(8, 640).to(device)

def observe():
    return [digest(layers.parameters()), str(x.device)]
"""

CAPTURE = """
side = gpu.Stream()
side.wait_stream(gpu.current_stream())
with gpu.stream(side):
    expected = layers(x)
gpu.synchronize()
graph, y = gpu.CUDAGraph(), x
with gpu.graph(graph, stream=side):
    for layer in layers:
        y = layer(y)
        in_kernel.request_savepoint()
graph.replay()
"""

RECURRENT = """
layer, x = torch.nn.LSTM(32, 256, 2, dropout=0.5).to(device), torch.randn(8, 4, 32).to(device)

def generator_repeats_dropout():
    layer(x)
    state = gpu.get_rng_state()
    first = digest([layer(x)[0]])
    gpu.set_rng_state(state)
    return digest([layer(x)[0]]) == first
"""

# Leaves in `doubts` why a loop with the given body would not continue exactly.
DOUBTED_LOOP = """
for step in range(3):
    {body}
    if step == 1:
        in_kernel.request_savepoint()
doubts = in_kernel.find_doubts()
"""

OUT_OF_BOUNDS = "x[torch.tensor([1000]).to(device)]; gpu.synchronize()"

CHANGING_LOOP = """
pauses = []
for _ in range(4):
    state.copy_(torch.empty(len(state), dtype=torch.int64).random_())
    gpu.synchronize()
    in_kernel.request_savepoint(pauses)
"""


@dataclass(frozen=True)
class Variant:
    """Of the training workload."""

    label: str
    setup: str = ""
    env: dict[str, str] = field(default_factory=dict)


def allocator(setting: str) -> Variant:
    names = "PYTORCH_ALLOC_CONF", "PYTORCH_CUDA_ALLOC_CONF"  # the latter for older versions
    return Variant(f"with {setting}", env=dict.fromkeys(names, setting))


EAGER = Variant("with mixed precision, dropout, loader workers, a second stream and a copy in flight")
EXPANDABLE, ASYNCHRONOUS = allocator("expandable_segments:True"), allocator("backend:cudaMallocAsync")
COMPILED = Variant("with torch.compile", "model = torch.compile(model, mode='reduce-overhead')",
                   {"TORCHINDUCTOR_COMPILE_THREADS": "1"})
