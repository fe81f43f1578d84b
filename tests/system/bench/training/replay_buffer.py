"""Deep Q-learning on a random walk, with a full replay buffer of 100,000 transitions."""

import collections
import itertools
import random

import numpy as np
import torch
from step_times import report

CAPACITY, FEATURES, ACTIONS = 100_000, 32, 4
random.seed(0)
torch.manual_seed(0)
torch.set_num_threads(1)
generator = np.random.default_rng(0)
network = torch.nn.Sequential(torch.nn.Linear(FEATURES, 128), torch.nn.ReLU(), torch.nn.Linear(128, ACTIONS))
optimizer = torch.optim.Adam(network.parameters())
memory = collections.deque(maxlen=CAPACITY)


def act(state):
    action = random.randrange(ACTIONS)
    following = 0.9 * state + generator.standard_normal(FEATURES, dtype=np.float32)
    memory.append((state, action, float(following[action]), following, False))
    return following


def learn():
    states, actions, rewards, following, _ = zip(*random.sample(memory, 64), strict=True)
    with torch.no_grad():
        target = torch.tensor(rewards) + 0.9 * network(torch.from_numpy(np.stack(following))).amax(1)
    values = network(torch.from_numpy(np.stack(states)))[range(64), actions]
    loss = torch.nn.functional.mse_loss(values, target)
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()
    return loss.item()


state = np.zeros(FEATURES, dtype=np.float32)
for _ in range(CAPACITY):
    state = act(state)
for update in itertools.count():
    state = act(state)
    loss = learn()
    if update % 50 == 0:
        report(update // 50, loss)
