"""PyTorch notebooks without resource requests, whose result depends on every step and on the order of the data.

The CUDA doubles compute nothing, so each step also mixes its batch into a weight by way of the host. While the
file `slow` exists, steps take a second, and create the file `in-job-JOB`.
"""

import subprocess

from cuda_double import ML_PYTHON, CudaDouble

FIRST_CELL = """
import os, time, torch
from torch import nn
device = "cuda" if torch.cuda.is_available() else "cpu"
torch.manual_seed(0)
def job(): return os.environ.get("SLURM_JOB_ID")
order, jobs = [], []
class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.layer = nn.Linear(4, 1)
        self.register_buffer("mixed", torch.randn(4))
    def forward(self, x, labels):
        assert x.is_cuda and self.mixed.is_cuda
        order.append(labels.cpu().tolist())
        jobs.append(job())
        self.mixed.copy_(self.mixed.cpu() * 0.9 + x.cpu().sum(0) * torch.rand(4))
        if os.path.exists("slow") and jobs.count(job()) > 5:
            open(f"in-job-{job()}", "w").close()
            time.sleep(1)
        return {"loss": self.layer(x).sum()}
data = [{"x": torch.randn(4), "labels": n} for n in range(100)]
print(device)
"""
TRAINING = {
    "function": """
def train(epochs):
    print("training")
    optimizer = torch.optim.Adam(model.parameters())
    for epoch in range(epochs):
        for batch in torch.utils.data.DataLoader(data, 2, shuffle=True):
            optimizer.zero_grad()
            model(batch["x"].to(device), batch["labels"])["loss"].backward()
            optimizer.step()
model = Net().to(device)
train(8)
""",
    "trainer": """
from transformers import Trainer, TrainingArguments
print("training")
model = Net()
arguments = TrainingArguments("out", num_train_epochs=8, per_device_train_batch_size=2, save_strategy="no")
trainer = Trainer(model, arguments, train_dataset=data)
trainer.train()
""",
}
RESULT = "print(model.mixed.device, model.mixed.cpu().tolist(), len(order), order, torch.rand(1).item())"


def plain_result(kind, folder):
    """The line that RESULT prints in plain Python."""
    return subprocess.check_output([ML_PYTHON, "-c", FIRST_CELL + TRAINING[kind] + RESULT], cwd=folder,
                                   env=CudaDouble(folder).environ(), text=True).splitlines()[-1]
