"""Fine-tunes distilgpt2 with AdamW on random tokens."""

import itertools

import torch
from step_times import report
from transformers import AutoModelForCausalLM

torch.manual_seed(0)
model = AutoModelForCausalLM.from_pretrained("distilbert/distilgpt2").train()
optimizer = torch.optim.AdamW(model.parameters(), lr=5e-5)
for step in itertools.count():
    batch = torch.randint(model.config.vocab_size, (2, 128))
    optimizer.zero_grad()
    loss = model(batch, labels=batch).loss
    loss.backward()
    optimizer.step()
    report(step, loss.item())
