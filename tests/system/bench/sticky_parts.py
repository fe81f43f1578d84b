"""The measurements of sticky.py. `python sticky_parts.py NAME NUMBER...` writes result.json."""

import collections
import contextlib
import fcntl
import itertools
import json
import multiprocessing
import os
import signal
import socket
import statistics
import struct
import sys
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from pathlib import Path

import sentiment
from figures import percentile

import reitos

WORKERS = 2
TASK_INFERENCES = 100
ARRAY_MIB, ROUNDS = (1, 8, 64), 3
RAY_WINDOW_MIB = 256  # of arguments in flight, as in a sticky context
SIOCSIFFLAGS, IFF_UP = 0x8914, 1


def identity(value):
    return value


def no_op(state, value):
    return value


def rate_of(count, run):
    """`run` gets a range and must return it as a list."""
    started = time.perf_counter()
    results = run(range(count))
    seconds = time.perf_counter() - started
    assert results == list(range(count))
    return count / seconds


def submit_each(executor, function):
    return lambda items: [future.result() for future in [executor.submit(function, n) for n in items]]


def read_status(pid, field):
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return int(next(line.split()[1] for line in lines if line.startswith(field + ":")))


def measure_no_ops(calls):
    with ProcessPoolExecutor(WORKERS) as pool:
        rate_of(100, submit_each(pool, identity))
        found = {"pool": rate_of(calls // 10, submit_each(pool, identity))}
    with reitos.sticky(dict, workers=WORKERS) as ctx:
        ctx.wait_ready()
        workers = ctx.status().workers
        sizes = []
        for count in calls // 10, calls:  # the first round fills the buffers
            collections.deque(ctx.map(no_op, range(count)), maxlen=0)
            pids = os.getpid(), read_status(workers[0], "PPid"), *workers
            sizes.append(sum(read_status(pid, "VmRSS") for pid in pids) / 1024)
        found["growth_mib"] = sizes[1] - sizes[0]
        trips = [1000 / rate_of(1, submit_each(ctx, no_op)) for _ in range(2000)]
        found["round_trip_ms"] = percentile(trips, 50), percentile(trips, 99)
        found["submit"] = rate_of(calls, submit_each(ctx, no_op))
    return found


def medians_of(*measurements):
    """Alternates them, because the machine's speed drifts."""
    rounds = [[measure() for measure in measurements] for _ in range(ROUNDS)]
    return [statistics.median(column) for column in zip(*rounds)]


def measure_maps(calls):
    """No-op calls per second in a sticky map and in a chunked one, by the type of their values."""

    def rate(run, items):
        started = time.perf_counter()
        results = list(run(items))
        seconds = time.perf_counter() - started
        assert results == items
        return calls / seconds

    def compare(items):
        return medians_of(
            lambda: rate(lambda values: ctx.map(no_op, values), items),
            lambda: rate(lambda values: pool.map(identity, values, chunksize=256), items),
        )

    with ProcessPoolExecutor(WORKERS) as pool:
        rate_of(100, submit_each(pool, identity))  # it forks, so before the context has threads
        with reitos.sticky(dict, workers=WORKERS) as ctx:
            ctx.wait_ready()
            return {"integers": compare(list(range(calls))), "lists": compare([[n] for n in range(calls)])}


def compare_on_arrays(total_mib, *maps):
    """MiB per second of arrays that travel to a worker and back through each map, by their size in MiB."""
    import numpy as np

    def speed(run, array):
        count = max(total_mib * 2**20 // array.nbytes, 2)
        started = time.perf_counter()
        for result in run(itertools.repeat(array, count)):
            assert result[-1] == array[-1]
        return count * array.nbytes / 2**20 / (time.perf_counter() - started)

    arrays = {mib: np.random.default_rng(0).random(mib << 17) for mib in ARRAY_MIB}
    return {mib: medians_of(*(partial(speed, run, array) for run in maps)) for mib, array in arrays.items()}


def measure_arrays(total_mib):
    import numpy as np

    with ProcessPoolExecutor(WORKERS) as pool:
        rate_of(10, submit_each(pool, identity))  # it forks, so before the context has threads
        with reitos.sticky(lambda: np.zeros(1), workers=WORKERS) as ctx:
            ctx.wait_ready()
            return compare_on_arrays(total_mib, partial(ctx.map, no_op), partial(pool.map, identity))


def alternate(ctx, submit_plain, pairs):
    """Each task waits for the one before it, so the context is idle whenever a plain task runs."""

    def run(items):
        return [(submit_plain(identity, n) if n % 2 else ctx.submit(no_op, n)).result() for n in items]

    return rate_of(2 * pairs, run)


def measure_dask(tasks, calls):
    from dask_cluster import DaskCluster

    with DaskCluster(WORKERS) as dask:
        client = dask.client

        def run_plain(items):
            return client.gather(client.map(identity, items, pure=False))

        rate_of(20, run_plain)
        found = {"plain": rate_of(tasks, run_plain)}
        with reitos.sticky(dict, client=client) as ctx:
            ctx.wait_ready()
            found["sticky"] = rate_of(calls, lambda items: list(ctx.map(no_op, items)))
            found["alternating"] = alternate(ctx, client.submit, 50)
            found["builds"] = ctx.status().builds
    return found


@contextlib.contextmanager
def start_ray(store_mib):
    """Yields the module and an endless iterator over its actors."""
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "Ray must run in its own network namespace"
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    # Without this file, Ray queries cloud metadata services even when its usage statistics are off.
    Path("ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")
    os.environ.update(HOME=os.getcwd(), RAY_USAGE_STATS_ENABLED="0")
    os.environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # on any system, this makes it use loopback
    import ray

    @ray.remote
    class Actor:
        def no_op(self, value):
            return value

        def copy(self, array):
            return array.copy()

    options = {"include_dashboard": False, "object_store_memory": store_mib << 20}
    ray.init(address="local", num_cpus=WORKERS, num_gpus=0, **options)
    try:
        yield ray, itertools.cycle([Actor.remote() for _ in range(WORKERS)])
    finally:
        ray.shutdown()


def measure_ray(calls):
    with start_ray(100) as (ray, actors):

        def run(items):
            return ray.get([next(actors).no_op.remote(n) for n in items])

        rate_of(100, run)
        return rate_of(calls, run)


def measure_ray_arrays(total_mib):
    """Ray's arguments and results are read-only. The second map copies them, as code that changes them must."""
    with start_ray(4 * RAY_WINDOW_MIB) as (ray, actors):

        def run(method, arrays):
            waiting = collections.deque()
            for array in arrays:
                waiting.append(getattr(next(actors), method).remote(array))
                if len(waiting) * array.nbytes >= RAY_WINDOW_MIB << 20:
                    yield ray.get(waiting.popleft())
            while waiting:
                yield ray.get(waiting.popleft())

        def run_with_copies(arrays):
            return (result.copy() for result in run("copy", arrays))

        ray.get([next(actors).no_op.remote(0) for _ in range(WORKERS)])
        return compare_on_arrays(total_mib, partial(run, "no_op"), run_with_copies)


def measure_alternation(pairs):
    with ProcessPoolExecutor(WORKERS) as pool:
        rate_of(10, submit_each(pool, identity))
        with reitos.sticky(lambda: time.sleep(3), workers=WORKERS) as ctx:
            ctx.wait_ready()
            return {"rate": alternate(ctx, pool.submit, pairs), "builds": ctx.status().builds}


def sleep_in_child(state, value):
    """The child inherits the worker's socket, and outlives a worker that is killed alone."""
    if (child := os.fork()) == 0:
        time.sleep(1)
        os._exit(0)
    os.waitpid(child, 0)
    return value


def lose_worker(signal_number):
    started = time.perf_counter()
    with reitos.sticky(dict, workers=8) as ctx:
        results = ctx.map(sleep_in_child, range(60))
        ctx.wait_ready()
        time.sleep(max(0, started + 4 - time.perf_counter()))
        os.kill(ctx.status().workers[0], signal_number)
        signalled = time.perf_counter()
        while not ctx.status().lost_workers:
            time.sleep(0.005)
        detected = time.perf_counter() - signalled
        assert list(results) == list(range(60))
        return detected, time.perf_counter() - started


def measure_worker_loss():
    signals = signal.SIGKILL, signal.SIGSTOP
    with ThreadPoolExecutor() as threads:  # the tasks only sleep, so both runs fit on the machine
        return dict(zip((number.name for number in signals), threads.map(lose_worker, signals)))


def load_and_classify(sentences):
    model = sentiment.load_model()
    return [sentiment.classify(model, sentence) for sentence in sentences]


def measure_model(inferences):
    """The baselines cost the same for every task, so one task per worker measures them."""
    from huggingface_hub import snapshot_download

    snapshot_download(
        sentiment.MODEL, allow_patterns=["config.json", "model.safetensors", "tokenizer*", "vocab.txt"]
    )
    os.environ["HF_HUB_OFFLINE"] = "1"  # so that loading includes no requests to the hub
    sentences = list(itertools.islice(itertools.cycle(sentiment.make_sentences(2000)), inferences))
    tasks = [sentences[n * TASK_INFERENCES :][:TASK_INFERENCES] for n in range(WORKERS)]

    started = time.perf_counter()  # first, so that a cold page cache cannot flatter it
    with reitos.sticky(sentiment.load_model, workers=WORKERS) as ctx:
        ctx.wait_ready()
        ready = time.perf_counter()
        results = list(ctx.map(sentiment.classify, sentences))
        finished = time.perf_counter()
    found = {"whole": inferences / (finished - started), "steady": inferences / (finished - ready)}

    with ProcessPoolExecutor(WORKERS, multiprocessing.get_context("spawn")) as pool:
        for name in "fresh", "warm":
            started = time.perf_counter()
            baseline = list(itertools.chain(*pool.map(load_and_classify, tasks)))
            found[name] = len(baseline) / (time.perf_counter() - started)
            assert baseline == results[: len(baseline)]
    return found


if __name__ == "__main__":
    result = globals()[f"measure_{sys.argv[1]}"](*map(int, sys.argv[2:]))
    Path("result.json").write_text(json.dumps(result))
