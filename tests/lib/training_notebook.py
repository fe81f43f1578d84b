"""A typical PyTorch notebook, for testing and measuring `reitos repeat`."""

import random

CELLS = {
    "imports": """%matplotlib inline
import os, time, warnings
import matplotlib.pyplot as plt
import numpy as np
import pandas as pd
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset
from tqdm.auto import tqdm
warnings.filterwarnings("ignore")
device = torch.device("cuda" if torch.cuda.is_available() else "cpu")""",
    "seed": "torch.set_num_threads(1)\ntorch.manual_seed(0)\nnp.random.seed(0)",
    "read": 'df = pd.read_csv("data.csv")\ndf.head()',
    "explore": 'df["f0"].hist(bins=10)\nplt.show()',
    "loader": """X = torch.tensor(df.drop(columns="label").to_numpy(), dtype=torch.float32)
y = torch.tensor(df["label"].to_numpy())
loader = DataLoader(TensorDataset(X, y), batch_size=128, shuffle=True, num_workers=workers)
batches = iter(loader)
next(batches)[0].shape""",
    "model": """class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.layers = nn.Sequential(nn.Linear(32, 512), nn.ReLU(), nn.Dropout(0.1), nn.Linear(512, 512),
                                    nn.ReLU(), nn.Linear(512, 2))

    def forward(self, x):
        return self.layers(x)

model = Net().to(device)
optimizer = torch.optim.AdamW(model.parameters(), lr=1e-4)
scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 100)
loss = model(X[:4].to(device)).sum()""",
    "train": """start, losses = time.time(), []
os.makedirs("checkpoints", exist_ok=True)
for epoch in (bar := tqdm(range(epochs))):
    for xb, yb in loader:
        optimizer.zero_grad()
        loss = nn.functional.cross_entropy(model(xb.to(device)), yb.to(device))
        loss.backward()
        optimizer.step()
    scheduler.step()
    losses.append(loss.item())
torch.save(model.state_dict(), "checkpoints/model.pt")
seconds = time.time() - start""",
    "plot": 'fig, ax = plt.subplots()\nax.plot(losses)\nax.set_title("Loss")\nfig.savefig("loss.png")',
    "evaluate": """model.eval()
with torch.no_grad():
    print(model(X.to(device)).sum().item(), torch.rand(1), isinstance(model, Net))""",
}


def write_data(folder, rows):
    rng = random.Random(0)
    with open(folder / "data.csv", "w") as file:
        print(*(f"f{i}" for i in range(32)), "label", sep=",", file=file)
        for _ in range(rows):
            row = [round(rng.gauss(0, 1), 4) for _ in range(32)]
            print(*row, int(row[0] * row[1] + rng.gauss(0, 1) > 0), sep=",", file=file)
