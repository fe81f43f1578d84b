"""Seeded sessions with tensors that fill much of a test double's GPU, compared with plain ipykernel.

Launches compute nothing on the doubles, so cells change tensors by copies.
"""

import contextlib
import random

import pytest
from cuda_double import ML_PYTHON, CudaDouble
from drivers import PlainKernel, ReitosKernel, ReitosServer
from waiting import scaled, wait_until

GPU_MIB, CONTEXT_MIB = 256, 8
SETUP = """import os, torch, zlib
def bump(tensor, at):
    tensor.data[at % len(tensor)].copy_(tensor[at % len(tensor)].cpu() + 1)
def train(layers, stride, cue):
    done.wait()
    for step in range(6):
        cue(step)
        for layer in layers:
            bump(layer, step * stride)
        losses.append(torch.tensor(step + 1).cuda().to('cpu', non_blocking=True))
def on_side(tensor, at):
    side.wait_stream(torch.cuda.current_stream())
    with torch.cuda.stream(side):
        tensor[at % len(tensor)].copy_(numbers[at % 99])
        done.record()
def replay(layers, at, cue):
    with torch.cuda.graph(graph := torch.cuda.CUDAGraph()):
        for step, layer in enumerate(layers):
            cue(step)
            layer[at % len(layer)].copy_(numbers[step + 1])
    graph.replay()
side, done, numbers = torch.cuda.Stream(), torch.cuda.Event(), torch.arange(99, dtype=torch.uint8).cuda()
model = [torch.zeros(size, dtype=torch.uint8).cuda() for size in [12 << 20] * {layers} + [7, 70_001]]
views, losses = {{'tied': model[0], 'tail': model[1][12345:]}}, []"""
OBSERVE = """torch.cuda.synchronize()
print(losses, [(t.device, zlib.crc32(t.cpu().numpy())) for t in [*model, *views.values()]])"""
IN_FLIGHT = """losses.append(numbers[{n} % 90:].to('cpu', non_blocking=True))
on_side(model[{n} % len(model)], {n})"""
CAPTURE = """from autosave_cues import save_if
replay(model, {n}, lambda step: save_if(step == 1, 'c{n}'))"""
ERRORS = [code for code in range(1, 1000) if not 900 <= code <= 908]  # those report a graph capture
EDITS = ["bump(model[{n} % len(model)], {n})", "bump(views['tail'], {n})", "bump(views['tied'], -1)",
         "model.reverse()", "losses.append({n})", "views['{n}'] = model[{n} % len(model)][3:]",
         "model.append(torch.full((300,), {n} % 99, dtype=torch.uint8).cuda())"]
NEIGHBOUR = f"x = torch.empty({GPU_MIB - 2 * CONTEXT_MIB} << 20, dtype=torch.uint8, device='cuda'); del x"
CRASH = """from autosave_cues import kill_if, save_if
train(model, {n}, lambda step: (save_if(step == 1, 's{n}'), kill_if(step == 4, 'k{n}')))"""
PAUSE = """def until_resumed(step):
    while step == 3 and not os.path.exists('resumed'):
        model[0][0].item(); open('started', 'w').close(); __import__('time').sleep(0.01)
train(model, {n}, until_resumed)"""


def run(kernel, code):
    output = kernel.run(code)
    assert not output.error, (code, output, kernel.notices)
    return output.stdout


def take_gpu(server):
    with ReitosKernel(server, "neighbour") as neighbour:
        run(neighbour, f"import torch; {NEIGHBOUR}")


def disturb(event, kernel, plain, cuda, n):
    for each in plain, kernel:
        run(each, IN_FLIGHT.format(n=n))
    version = kernel.settle()
    if event == "kill":
        kernel.kill()
    elif event == "stop":
        kernel.stop()
    elif event == "checkout":
        run(kernel, f"train(model, {n}, int)")
        run(kernel, f"%reitos checkout {version}")
    elif event == "capture":
        run(plain, f"replay(model, {n}, int)")
        run(kernel, CAPTURE.format(n=n))
        kernel.settle()
        kernel.kill()
    elif event == "error":
        cuda.poison(kernel.pid, ERRORS[n % len(ERRORS)])
        assert kernel.run("bump(model[0], 0)").error
        kernel.settle(compared=False)
        kernel.kill()
    elif event == "neighbour":
        take_gpu(kernel.server)
    elif event == "continue":
        run(plain, f"train(model, {n}, int)")
        assert kernel.run(CRASH.format(n=n)).error.startswith("KernelDied")
        output = kernel.continue_cell()
        assert not output.error, (output, kernel.notices)
    else:
        run(plain, f"train(model, {n}, int)")
        kernel.send(PAUSE.format(n=n), history=True)
        wait_until((kernel.folder / "started").exists, "the loop", scaled(300))
        take_gpu(kernel.server)
        (kernel.folder / "resumed").touch()


@pytest.mark.extended
@pytest.mark.parametrize("layers, sharing", [(2, True), (11, True), (19, True), (19, False)])  # 10% to 90%
def test_no_difference(tmp_path, layers, sharing):
    rng = random.Random(f"{layers} {sharing}")
    events = ["kill", "stop", "checkout", "continue", "capture", "error"] + ["neighbour", "pause"] * sharing
    rng.shuffle(events)
    ours, theirs = (CudaDouble(tmp_path / name, memory_mib=GPU_MIB, context_mib=CONTEXT_MIB) for name in "ab")
    with contextlib.ExitStack() as stack:
        plain = stack.enter_context(PlainKernel(tmp_path / "plain", ML_PYTHON, theirs.environ(HOME=tmp_path)))
        server = stack.enter_context(ReitosServer(ML_PYTHON, {**ours.env, "REITOS_STATE_AUTOSAVE": "1000000"},
                                                  lend_gpus=sharing, lend_preempt=1, preload="torch", spares=0))
        kernel = stack.enter_context(ReitosKernel(server, "session"))
        for each in plain, kernel:
            run(each, SETUP.format(layers=layers))
        for event in events:
            for edit in rng.sample(EDITS, 3):
                cell = edit.format(n=rng.randrange(1 << 24))
                assert run(kernel, cell) == run(plain, cell)
            disturb(event, kernel, plain, ours, rng.randrange(1 << 24))
            assert run(kernel, OBSERVE) == run(plain, OBSERVE), (event, kernel.notices)
