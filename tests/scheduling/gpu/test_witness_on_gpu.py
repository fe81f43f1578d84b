"""What a witness asks of the driver, on the test doubles. The loop only copies, on a side stream."""

import json
import os
from pathlib import Path

import pytest
from long_cells import install_cues
from waiting import DEADLINE, scaled, wait_until

SETUP = """import torch
from autosave_cues import is_compared, save_if
model = torch.nn.Sequential(*(torch.nn.Linear(512, 512) for _ in range(8))).cuda()
side, staged = torch.cuda.Stream(), torch.zeros(512, 512).pin_memory()
def meet(name):
    if not os.path.exists("killed"):
        open(name + ".reached", "w").close()
        open(name).read()
print(sum(p.nbytes for p in model.parameters()))"""
LOOP = """for step in range(STEPS):
    staged.fill_(step * (1 + ERROR * os.path.exists("killed")))
    with torch.cuda.stream(side):  # the double makes this copy only when something waits for it
        model[0].weight.data.copy_(staged, non_blocking=True)
    save_if(step == 3)
    if step in (4, STEPS - 1):
        meet(f"step{step}")
    time.sleep(0.001)"""
STEPS = 600


@pytest.mark.parametrize(("error", "code"), [
    (0.001, "witness-close"),
    pytest.param(0, "witness-verified", marks=pytest.mark.extended),
    pytest.param(0.5, "witness-differs", marks=pytest.mark.extended)])
def test_witness_reads_little_and_only_at_its_steps(gpu_lab, tmp_path, error, code):
    env = {"REITOS_STATE_AUTOSAVE": "1000000", "PYTHONPATH": f"{tmp_path}:{install_cues(tmp_path)}"}
    lab = gpu_lab(torch=True, shared=True, lend_gpus=False, knobs={"trace": True}, env=env)
    notebook = lab.notebook(f"STEPS, ERROR = {STEPS}, {error}")
    weights = int(notebook.run(SETUP, timeout=DEADLINE).text)
    root = Path(lab.daemon.root)
    pid = notebook.pid()
    notebook.calm()

    def count_at(step):
        wait_until((root / f"step{step}.reached").exists, f"step {step}", scaled(300))
        waits = [name for name in lab.cuda.calls(pid) if name in ("cudaDeviceSynchronize", "cuCtxSynchronize")]
        return lab.cuda.bytes_to_host(), len(waits), len(lab.cuda.calls(pid))

    for step in 4, STEPS - 1:
        os.mkfifo(root / f"step{step}")
    cell = notebook.c.execute_async(LOOP)
    before = count_at(4)
    (root / "step4").write_text("")
    after = count_at(STEPS - 1)
    [path] = Path(lab.daemon.data).rglob("witness")
    recorded = sum("series" in json.loads(line) for line in path.read_text().splitlines() if line)
    assert 2 <= recorded < STEPS / 4
    assert 0 < after[0] - before[0] < weights / 100
    assert after[1] - before[1] == recorded

    (root / "killed").touch()
    notebook.kill(pid)
    notebook.collect(cell)
    result = notebook.run("%reitos continue", timeout=scaled(300))
    codes = [each["content"]["metadata"]["reitos"].get("code") for each in result.of("display_data")]
    assert code in codes, result.text
