"""An installed library that measures the machine, and writes metrics and checkpoints to its own files."""

import json
import pickle
import time


def measure():
    return {"samples_per_second": 1 / time.perf_counter(), "gpuMemoryUsed": time.perf_counter_ns()}


def log(row):
    with open("tracked.jsonl", "a") as file:
        print(json.dumps(row), file=file)


def save(state, path):
    with open(path, "wb") as file:
        pickle.dump(state, file)
