"""Made-up work for `reitos sim`: notebooks that share a few GPUs, with cells of some seconds."""

import random


def write(path, seed, sessions, seconds):
    """A CSV file of docs/tools/simulator.md: half of the cells take up to 3 s, the others up to 12."""
    chance = random.Random(seed)
    with open(path, "w") as f:
        print("session,start_s,duration_s,gpus", file=f)
        for session in range(sessions):
            at = chance.uniform(0, 5)
            while at < seconds:
                runs = chance.uniform(*chance.choice([(.5, 3), (3, 12)]))
                print(f"{session},{at:.2f},{runs:.2f},1", file=f)
                at += runs + chance.uniform(1, 9)
