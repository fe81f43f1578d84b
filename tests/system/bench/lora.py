"""The size of the store after LoRA fine-tuning of GPT-2, with references to the model cache and with copies.

Needs build/venv-ml, and the Hugging Face Hub for the first run. Each run has its own daemon.
"""

import argparse
import json
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from figures import format_machine
from live_notebook import Notebook
from servers import REPO, Daemon, machine

TIMEOUT_S = 1800
SETUP = """
import torch, zlib
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM
torch.manual_seed(0)
model = AutoModelForCausalLM.from_pretrained("openai-community/gpt2")
size = sum(p.nbytes for p in model.parameters())
model = get_peft_model(model, LoraConfig(task_type="CAUSAL_LM", fan_in_fan_out=True)).train()
optimizer = torch.optim.AdamW([p for p in model.parameters() if p.requires_grad], lr=2e-4)
batch = torch.randint(model.config.vocab_size, (2, 32))
"""
STEP = """
optimizer.zero_grad()
loss = model(batch, labels=batch).loss
loss.backward()
optimizer.step()
"""
CHECKSUM = "print([zlib.crc32(p.detach().numpy()) for p in model.parameters()])"


def measure(cells, copies):
    cache = os.environ.get("HF_HOME", str(Path.home() / ".cache/huggingface"))  # the daemon has its own HOME
    daemon = Daemon(python=REPO / "build/venv-ml/bin/python", env={"HF_HOME": cache}, copy_model_weights=copies)
    try:
        nb = Notebook(daemon.start())
        pid = nb.pid()
        nb.run(SETUP, timeout=TIMEOUT_S)
        sizes = []
        for cell in ["pass"] + [STEP] * cells:
            nb.run(cell, timeout=TIMEOUT_S)
            nb.calm(compared=False)
            sizes.append(nb.server.api("GET", "reitos/api/store").json()["bytes"])
        expected = nb.text(CHECKSUM)
        nb.calm(compared=False)
        nb.kill(pid)
        assert nb.run(CHECKSUM, timeout=TIMEOUT_S).text.strip() == expected, "the restored model differs"
        return {"model": int(nb.text("print(size)")), "loaded": sizes[0], "trained": sizes[-1]}
    finally:
        daemon.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cells", type=int, default=5)
    args, _ = parser.parse_known_args()
    host = machine()
    runs = {"Default": measure(args.cells, False),
            "`--copy-model-weights`": measure(args.cells, True)}
    (REPO / "build/bench-lora.json").write_text(json.dumps({"machine": host, "runs": runs}) + "\n")
    print(f"| Stored for LoRA on GPT-2 | After loading | After {args.cells} training cells |")
    print("|---|---|---|")
    for title, run in runs.items():
        sizes = (f"{run[key] / 2**20:.1f} MiB ({run[key] / run['model']:.1%})" for key in ("loaded", "trained"))
        print(f"| {title} | {' | '.join(sizes)} |")
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
