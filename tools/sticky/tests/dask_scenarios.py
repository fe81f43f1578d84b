"""Scripts that use sticky contexts on a real Dask cluster. test_sticky.py runs each `check_` function."""

import concurrent.futures
import itertools
import logging
import os
import signal
import subprocess
import sys
import time

import reitos
from dask_cluster import DaskCluster
from distributed import Client, LocalCluster
from reitos import contexts
from scenario_tools import (
    add,
    await_exit,
    await_log,
    hold,
    load_state,
    log,
    logged,
    raises,
    read_status,
    run_named,
)
from waiting import DEADLINE, scaled, wait_until


def dask_worker_of(pid):
    return int(read_status(read_status(pid, "PPid"), "PPid"))


def check_context_stays_resident_in_dask_workers():
    with DaskCluster(1) as dask:
        with reitos.sticky(load_state, client=dask.client, retries=1) as ctx:
            ctx.wait_ready()
            assert list(ctx.map(add, range(3000))) == list(range(100, 3100))
            for n in range(5):
                assert dask.client.submit(abs, -n).result() + 100 == ctx.submit(add, n).result()
            assert ctx.status().builds == len(logged("builds")) == 1
            with raises(ZeroDivisionError) as caught:
                ctx.submit(lambda _: 1 / 0).result()
            assert "1 / 0" in str(caught[0].__cause__)
            with raises(contexts.WorkerLostError, "2 times; the last one exited with code 5"):
                ctx.submit(lambda _: os._exit(5)).result()
            assert dask.processes[0].poll() is None

            futures = [ctx.submit(hold) for _ in range(4)]
            await_log("held")
            assert futures.pop().cancel()
            log("release")
        assert len(logged("held")) == 3
        await_exit(futures[0].result())
        with reitos.sticky(lambda: open("absent"), client=dask.client) as ctx:
            with raises(contexts.SetupError, "FileNotFoundError"):
                list(ctx.map(add, range(9)))
            with raises(contexts.SetupError, "absent"):
                ctx.wait_ready()


LEAVES_CALLS = """
import reitos, sys, threading
from distributed import Client
from scenario_tools import await_log, log
name = sys.argv[1]
client = Client(n_workers=1, processes=False, dashboard_address=None)
ctx = reitos.sticky(dict, client=client)
ctx.submit(lambda _: await_log(f"{name}-exits") and log(name))
if name == "closes":
    client.close()
threading._register_atexit(log, f"{name}-exits")  # it runs before the context's handler
"""


def check_exit_waits_for_calls_or_names_them():
    def run(name):
        command = sys.executable, "-c", LEAVES_CALLS, name
        return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=True).stderr

    said = run("waits")
    assert len(logged("waits")) == 1 and "unfinished" not in said, said
    said = run("closes")
    assert "Dropped unfinished sticky calls" in said, said


def check_dask_workers_are_killed_retired_and_replaced():
    with DaskCluster(0) as dask, reitos.sticky(load_state, client=dask.client) as ctx:
        futures = [ctx.submit(hold), *(ctx.submit(add, n) for n in range(50))]
        for attempt, stop in enumerate([signal.SIGKILL, signal.SIGINT], 1):
            process = dask.add_worker()
            worker = await_log("held", attempt)[-1]
            process.send_signal(stop)
            await_exit(worker, process.pid)
        log("release")
        dask.add_worker()
        assert [future.result() for future in futures][1:] == list(range(100, 150))


def check_calls_avoid_cold_workers_and_run_at_most_once():
    def load():
        logging.info("loading")
        if logged("builds"):
            hold(None, "loaded")
        return load_state()

    def charge(state):
        logging.info("charging")
        log("charges", os.getpid())
        await_log("never")

    logging.basicConfig(filename="job.log", level=logging.INFO, format="%(message)s")
    with DaskCluster(1) as dask, reitos.sticky(load, client=dask.client, retries=0) as ctx:
        ctx.wait_ready()
        dask.add_worker()
        await_log("held")
        assert list(ctx.map(add, range(50))) == list(range(100, 150))

        call, later = ctx.submit(charge), ctx.submit(add, 1)
        wait_until(lambda: "charging" in logged("job.log"), "the record of a running call")
        await_log("charges")
        dask.processes[0].kill()
        with raises(contexts.WorkerLostError, "lost its Dask worker once"):
            call.result()
        log("loaded")
        assert later.result() == 101
        assert len(logged("charges")) == ctx.status().lost_workers == 1
    assert logged("job.log").count("loading") == 2


def check_large_results_do_not_fill_a_dask_worker():
    """The first results are small, so that batches are long when the large ones begin."""

    def produce(state, n):
        return bytes(6 << 20 if n >= 100 else 1)

    with DaskCluster(1) as dask, reitos.sticky(int, client=dask.client) as ctx:
        ctx.wait_ready()
        before = int(read_status(dask.processes[0].pid, "VmHWM"))
        assert sum(map(len, ctx.map(produce, range(180)))) == 100 + 80 * (6 << 20)
        assert int(read_status(dask.processes[0].pid, "VmHWM")) - before < 150 << 10


def check_dask_worker_with_a_failed_setup_gets_no_calls():
    def load():
        assert not logged("builds"), "no model here"
        return load_state()

    with DaskCluster(1) as dask, reitos.sticky(load, client=dask.client, retries=0) as ctx:
        ctx.wait_ready()
        dask.add_worker()
        dask.client.wait_for_workers(2)
        ctx.wait_ready()
        assert list(ctx.map(add, range(200))) == list(range(100, 300))


def check_several_workers_share_one_dask_thread():
    with DaskCluster(1) as dask, reitos.sticky(load_state, client=dask.client, workers=3) as ctx:
        futures = [ctx.submit(hold) for _ in range(3)]
        await_log("held", 3)
        log("release")
        assert len({future.result() for future in futures}) == 3


def check_adaptive_cluster_grows_for_waiting_calls():
    options = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0", "threads_per_worker": 1}
    with LocalCluster(n_workers=0, **options) as cluster, Client(cluster) as client:
        cluster.adapt(maximum=2, interval="0.1s", target_duration="0.1s", wait_count=600)
        with reitos.sticky(load_state, client=client) as ctx:
            seen = set()
            for pid in ctx.map(lambda state, _: time.sleep(0.3) or os.getpid(), range(400)):
                seen.add(pid)
                if len(seen) == 2:
                    break
            assert len(seen) == 2
            ctx.terminate()


def check_disconnected_client_fails_calls_and_frees_workers():
    with DaskCluster(1) as dask:
        client = Client(dask.cluster.scheduler_address, set_as_default=False)
        with reitos.sticky(load_state, client=client) as ctx:
            futures = [ctx.submit(hold) for _ in range(5)]
            worker = await_log("held")[0]
            client.close()
            assert not concurrent.futures.wait(futures, DEADLINE).not_done
            assert all(isinstance(future.exception(), contexts.WorkerLostError) for future in futures)
            await_exit(worker)


def check_real_model_survives_a_kill_and_a_join():
    """The sentences are synthetic. The expected labels and scores come from a serial run of the model."""
    from sentiment import classify_batch, load_model, make_sentences

    sentences = make_sentences(2000)
    groups = [sentences[start : start + 20] for start in range(0, len(sentences), 20)]
    model = load_model()
    expected = [classify_batch(model, group) for group in groups]
    assert {label for label, _ in itertools.chain(*expected)} == {"POSITIVE", "NEGATIVE"}

    def classify_and_log(model, number, group):
        log("calls", os.getpid())
        if number == 25 and not logged("held"):
            hold(model, "never")  # so that the worker is certain to die in the middle of a call
        if number >= 50:
            wait_until(lambda: logged("joined"), "the new worker", scaled(600))
        return classify_batch(model, group)

    def find_worker_of(process):
        return [pid for pid in ctx.status().workers if dask_worker_of(pid) == process.pid]

    with (
        concurrent.futures.ThreadPoolExecutor(1) as thread,
        DaskCluster(3) as dask,
        reitos.sticky(load_model, client=dask.client) as ctx,
    ):
        ctx.wait_ready()
        found = thread.submit(list, ctx.map(classify_and_log, itertools.count(), groups))
        parent = dask_worker_of(wait_until(lambda: logged("held"), "the held call", scaled(600))[0])
        (victim,) = [process for process in dask.processes if process.pid == parent]
        victim.kill()
        newcomer = dask.add_worker()
        joined = wait_until(lambda: find_worker_of(newcomer), "the new worker's model", scaled(600))
        log("joined")
        assert found.result() == expected
        assert ctx.status().builds == 3  # one in each surviving worker
    assert str(joined[0]) in logged("calls")


if __name__ == "__main__":
    run_named(globals())
