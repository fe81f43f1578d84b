"""Scripts that use sticky contexts on one host. test_sticky.py runs each `check_` function."""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import fcntl
import functools
import gc
import itertools
import logging
import math
import multiprocessing
import os
import pickle
import random
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import warnings
from pathlib import Path

import reitos
from reitos import contexts
from reitos.audit import events
from reitos.contexts import calls, frames, lookahead
from reitos.tasks import TaskCache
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
from waiting import DEADLINE, assert_holds, wait_until

FACTOR = 2
SEEN = []


@dataclasses.dataclass
class Claim:
    text: str

    def scale(self):
        return FACTOR


class NeedsTwoArguments(Exception):
    def __init__(self, first, second):
        super().__init__(f"{first} and {second}")


class MissingModel(OSError):
    def __init__(self, model, hint=None):
        super().__init__(2, f"no model {model}")
        self.model = model


def double(x):
    return FACTOR * x


def throw(error):
    raise error


@functools.lru_cache(maxsize=100)
def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)


def check_memoized_functions_are_sent_by_value():
    with reitos.sticky(lambda: fibonacci) as ctx:
        assert ctx.submit(lambda state: state(20)).result() == 6765
        assert ctx.submit(lambda state: state.cache_info()[1:]).result() == (21, 100, 21)
        assert list(ctx.map(lambda _, n: fibonacci(n), [10, 11])) == [55, 89]


def check_nested_code_finds_its_submodules():
    import wsgiref.util
    import xml.dom.minidom

    def parse(_, texts):
        return [xml.dom.minidom.parseString(text).documentElement.tagName for text in texts]

    def classify(_, package=wsgiref):
        def inner():
            return package.util.is_hop_by_hop("te")

        return inner()

    with reitos.sticky(lambda: None, workers=1) as ctx:
        assert ctx.submit(parse, ["<a/>"]).result() == ["a"]
        assert ctx.submit(classify).result() is True


def check_calls_share_one_build_per_worker():
    with reitos.sticky(load_state, workers=2) as ctx:
        assert isinstance(ctx, concurrent.futures.Executor)
        ctx.wait_ready()
        assert list(ctx.map(add, range(3000))) == list(range(100, 3100))
        assert list(ctx.map(lambda _, a, b: a * b, [2, 3], "xyz")) == ["xx", "yyy"]
        assert ctx.submit(add, n=1).result() == 101
        assert ctx.submit(lambda _, data: data[::-1], bytes(range(256)) * 20000).result()[:2] == b"\xff\xfe"
        futures = [ctx.submit(lambda _, n=n: n) for n in range(100)]  # more functions than slots
        assert [future.result() for future in futures] == list(range(100))
        status, unread = ctx.status(), ctx.map(add, iter(range(2000)))
    assert list(unread) == list(range(100, 2100))
    assert status.builds == 2 and sorted(status.workers) == sorted(map(int, logged("builds")))
    await_exit(*status.workers)
    with raises(RuntimeError, "shut down"):
        ctx.submit(add, 1)


def check_definitions_of_the_script():
    global FACTOR

    def scale(_, n):
        return n * FACTOR

    def count(_):
        return len(SEEN)

    with reitos.sticky(lambda: Claim("state")) as ctx:
        assert ctx.submit(lambda state, c: Claim(state.text + c.text), Claim("!")).result() == Claim("state!")
        assert (ctx.submit(scale, 1).result(), ctx.submit(count).result()) == (2, 0)
        FACTOR = 3
        SEEN.append(1)
        assert (ctx.submit(scale, 1).result(), ctx.submit(count).result()) == (3, 1)
        assert Claim("").scale() == 3  # the returned instance did not replace the class's methods


def check_workers_can_pickle_what_the_script_defines():
    def save(_):
        return pickle.dumps((Claim("saved"), double))

    def use_pool(_):
        with multiprocessing.get_context("fork").Pool(1) as pool:
            return pool.map(double, [1, 2])

    original = double
    with reitos.sticky(load_state) as ctx:
        for _ in range(2):  # each function brings its own copy of double
            assert pickle.loads(ctx.submit(save).result()) == (Claim("saved"), double)
            assert ctx.submit(use_pool).result() == [2, 4]
        assert ctx.submit(lambda _: double).result()(2) == 4 and double is original


def check_exceptions_and_values_that_cannot_be_sent():
    def divide(_, n):
        return 1 / n

    class FailsToLoad:
        def __reduce__(self):
            return int, ("no number",)

    with reitos.sticky(load_state) as ctx:
        with raises(ZeroDivisionError) as caught:
            ctx.submit(divide, 0).result()
        remote = str(caught[0].__cause__)
        assert "local_scenarios.py" in remote and "in divide" in remote and "return 1 / n" in remote
        with raises(NeedsTwoArguments, "a and b"):
            ctx.submit(lambda _: throw(NeedsTwoArguments("a", "b"))).result()
        error = ctx.submit(lambda _: throw(MissingModel("bert"))).exception()
        assert (type(error), error.errno, error.model) == (MissingModel, 2, "bert")
        assert str(error) == "[Errno 2] no model bert"
        with raises(contexts.RemoteError, "ValueError: <unlocked"):
            ctx.submit(lambda _: throw(ValueError(threading.Lock()))).result()
        with raises(contexts.RemoteError, "SystemExit: 3"):
            ctx.submit(lambda _: sys.exit(3)).result()
        with raises(contexts.RemoteError, "StopIteration"):
            list(ctx.map(lambda _, items: next(iter(items)), ["a", ""]))
        with raises(contexts.SerializationError, "an argument cannot be pickled"):
            ctx.submit(add, threading.Lock())
        with raises(contexts.SerializationError, "belongs to the process that created it"):
            ctx.submit(lambda _: ctx)
        with raises(contexts.SerializationError, "the result cannot be pickled"):
            ctx.submit(lambda _: threading.Lock()).result()
        with raises(contexts.SerializationError, "the arguments cannot be unpickled"):
            ctx.submit(add, FailsToLoad()).result()
        with raises(contexts.SerializationError, "the result cannot be unpickled"):
            ctx.submit(lambda _: FailsToLoad()).result()
        results = ctx.map(add, [1, threading.Lock(), 3])
        assert next(results) == 101
        with raises(contexts.SerializationError):
            next(results)
        assert ctx.submit(add, 1).result() == 101 and ctx.status().builds == 1


def check_bad_options():
    with raises(TypeError, "without calling it"):
        reitos.sticky({"already": "loaded"})
    for option in {"workers": 0}, {"workers": 1.5}, {"gpu": -1}, {"timeout": 0}, {"max_pending": 0}:
        with raises(ValueError, f"{next(iter(option))} must be"):
            reitos.sticky(load_state, **option)
    with raises(TypeError, "dask.distributed.Client"):
        reitos.sticky(load_state, client="tcp://scheduler")
    with raises(RuntimeError, "needs notebook="):
        reitos.sticky(version=3)
    with raises(contexts.SetupError, "no saved versions"):
        reitos.sticky(notebook="absent.ipynb")
    with raises(contexts.SetupError, "no GPU queue runs"):
        reitos.sticky(load_state, gpu=1)


def check_failing_setup():
    with reitos.sticky(lambda: Path("weights").read_text(), workers=2) as ctx:
        with raises(contexts.SetupError, "FileNotFoundError") as caught:
            ctx.submit(lambda state: state).result()
        assert "in read_text" in "".join(traceback.format_exception(caught[0]))
        with raises(contexts.SetupError, "weights"):
            ctx.wait_ready()
        Path("weights").write_text("found")
        ctx.resize(1)
        assert ctx.submit(lambda state: state).result() == "found"
    with reitos.sticky(lambda: log("crashes") or os._exit(7), retries=1) as ctx:
        with raises(contexts.SetupError, "exited with code 7"):
            list(ctx.map(add, range(5)))
    assert len(logged("crashes")) == 2


def check_setup_that_fails_in_one_worker():
    with warnings.catch_warnings(record=True) as shown:
        with reitos.sticky(lambda: os.mkdir("only-one"), workers=2) as ctx:
            ctx.wait_ready()
            assert list(ctx.map(lambda _, n: n, range(9))) == list(range(9))
            wait_until(lambda: shown, "the warning")
    assert "fewer workers" in str(shown[0].message) and "FileExistsError" in str(shown[0].message)


def check_call_that_crashes_its_worker():
    def crash_on_zero(_, n):
        log("runs", n)
        return n or os.kill(os.getpid(), signal.SIGKILL)

    with reitos.sticky(load_state, retries=1) as ctx:
        list(ctx.map(crash_on_zero, [-1] * 20))  # known to be fast, so the next calls are prefetched
        futures = [ctx.submit(crash_on_zero, n) for n in range(-10, 10)]
        with raises(contexts.WorkerLostError, "lost its worker 2 times; the last one was killed by signal 9"):
            futures.pop(10).result()
        assert [future.result() for future in futures] == [*range(-10, 0), *range(1, 10)]
        assert ctx.status().lost_workers == 2
    assert logged("runs").count("0") == 2 and logged("runs").count("1") == 1


def check_killed_worker_whose_child_keeps_the_socket():
    def fork_and_hold(state):
        if not logged("held") and os.fork() == 0:
            log("child", os.getpid())
            signal.pause()
        return hold(state)

    with reitos.sticky(load_state) as ctx:
        future = ctx.submit(fork_and_hold)
        child, victim = await_log("child")[0], await_log("held")[0]
        os.kill(int(victim), signal.SIGKILL)
        log("release")
        await_exit(child)
        future.result()


def check_suspended_worker_is_replaced():
    with reitos.sticky(load_state) as ctx:
        future = ctx.submit(hold)
        os.kill(victim := int(await_log("held")[0]), signal.SIGSTOP)
        await_log("held", 2)
        log("release")
        assert future.result() != victim


def check_timeouts():
    with reitos.sticky(load_state, timeout=0.2) as ctx:
        with raises(contexts.CallTimeoutError, "within 0.2 s"):
            ctx.submit(hold).result()
    with reitos.sticky(signal.pause, setup_timeout=0.2, retries=0) as ctx:
        with raises(contexts.SetupError, "the set-up timed out"):
            ctx.wait_ready()


def check_workers_join_and_leave():
    with reitos.sticky(load_state) as ctx:
        futures = [ctx.submit(hold) for _ in range(2)]
        await_log("held")
        ctx.resize(2)
        pids = set(map(int, await_log("held", 2)))
        ctx.resize(0)
        queued = ctx.submit(add, 1)
        log("release")
        assert {future.result() for future in futures} == pids and len(pids) == 2
        await_exit(*pids)
        ctx.resize(1)
        assert queued.result() == 101 and ctx.status().lost_workers == 0


def check_prefetched_calls_leave_a_slow_worker():
    def run(state, n):
        log("runs", n)
        return hold(state) if n == 500 else n

    with reitos.sticky(load_state, workers=2) as ctx:
        futures = [ctx.submit(run, n) for n in range(1000)]
        slow = futures.pop(500)
        assert not concurrent.futures.wait(futures, DEADLINE).not_done
        log("release")
        slow.result()
    assert sorted(map(int, logged("runs"))) == list(range(1000))


def check_cancellation_and_back_pressure():
    with reitos.sticky(load_state, max_pending=3) as ctx:
        running, first, second = ctx.submit(hold), *(ctx.submit(lambda _, n: log("runs", n), n) for n in (1, 2))
        wait_until(running.running, "the call to start")
        assert not running.cancel()
        with concurrent.futures.ThreadPoolExecutor(1) as thread:
            blocked = thread.submit(ctx.submit, add, 1)
            assert_holds(lambda: not blocked.done(), "submit() blocks", 0.1)
            assert first.cancel() and concurrent.futures.wait([first], 0).done
            last = blocked.result()  # the dispatcher has confirmed the cancellation
        log("release")
        assert last.result() == 101 and second.done() and logged("runs") == ["2"]

        endless = itertools.count()
        assert list(itertools.islice(ctx.map(add, endless), 5)) == list(range(100, 105))
        assert next(endless) <= 5 + 3

        chained = []  # a callback is not subject to the limit
        ctx.submit(hold, "go").add_done_callback(
            lambda _: chained.extend([ctx.submit(add, 0) for _ in range(9)])
        )
        log("go")
        wait_until(lambda: len(chained) == 9, "the callback")
    assert [future.result() for future in chained] == [100] * 9


def check_interrupt_stops_running_calls():
    with raises(KeyboardInterrupt), reitos.sticky(load_state) as ctx:
        futures = [ctx.submit(hold) for _ in range(3)]
        await_log("held")
        raise KeyboardInterrupt
    await_exit(*logged("held"))
    for future in futures:
        with raises(concurrent.futures.CancelledError):
            future.result(0)


class Tail:
    """pickle refers to it by a name that the worker does not have."""

    def __init__(self, text):
        self.text = text


def check_large_argument_keeps_its_class_and_leaves_no_memory_in_the_dispatcher():
    data = os.urandom(1 << 20) * 48
    with reitos.sticky(load_state) as ctx:
        dispatcher = ctx.submit(lambda _: os.getppid()).result()
        echo = ctx.submit(lambda _, data, tail: (data, tail.text), data, Tail("end"))
        assert echo.result() == (data, "end")
        wait_until(lambda: int(read_status(dispatcher, "RssAnon")) < 24 << 10, "the heap to be trimmed")


def check_lost_dispatcher_and_abandoned_context():
    ctx = reitos.sticky(load_state)
    future = ctx.submit(hold)
    worker = await_log("held")[0]
    os.kill(int(read_status(worker, "PPid")), signal.SIGKILL)
    for failing in future, ctx.submit(add, 1):
        with raises(contexts.WorkerLostError, "the dispatcher exited"):
            failing.result()
    await_exit(worker)

    future = reitos.sticky(load_state).submit(hold)
    gc.collect()
    log("release")
    await_exit(future.result())


def own_a_context():
    ctx = reitos.sticky(load_state)
    log("socket", ctx.expose(lambda _, data: data)[0])
    if os.fork() == 0:  # keeps the dispatcher's socket open
        with raises(RuntimeError, "forked process"):
            ctx.submit(add, 1)
        log("forked")
        await_log("finished")
        os._exit(0)
    ctx.submit(hold).result()


def check_killed_owner_leaves_nothing():
    (owner := multiprocessing.get_context("fork").Process(target=own_a_context)).start()
    worker = await_log("held")[0]
    await_log("forked")
    dispatcher = read_status(worker, "PPid")
    owner.kill()
    await_exit(worker, dispatcher)
    log("finished")
    assert not Path(logged("socket")[0]).parent.exists()


LEAVES_CALLS = """
import atexit, reitos, sys
from scenario_tools import await_log, log
def submit():
    ctx = reitos.sticky(dict)
    ctx.submit(lambda _: await_log(f"{sys.argv[1]}-exits") and log(sys.argv[1]))
    ctx.map(lambda _, n: log(sys.argv[1]), range(300))
submit()
if sys.argv[1] == "fails":
    raise RuntimeError
atexit.register(log, f"{sys.argv[1]}-exits")  # it runs before the context's handler
"""


def check_exit_waits_for_calls_unless_the_program_fails():
    for name, status, count in ("succeeds", 0, 301), ("fails", 1, 0):
        done = subprocess.run([sys.executable, "-c", LEAVES_CALLS, name], capture_output=True, timeout=DEADLINE)
        assert (done.returncode, len(logged(name))) == (status, count), done.stderr


def check_exposed_function():
    def pack(*frame):
        return b"".join(frames.pack_parts(*frame))

    with reitos.sticky(load_state) as ctx:
        path, slot = ctx.expose(lambda state, data: str(state["offset"] // int(data)).encode())
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(path)
            for number, (where, data) in enumerate([(slot, b"4"), (slot, b"0"), (slot + 1, b"")]):
                client.sendall(pack(frames.CALL, number, where, data))
            reader, replies = frames.FrameReader(client), {}
            while len(replies) < 3:
                replies |= {n: (kind, data) for kind, n, _, data in reader.read() if kind != frames.STARTED}
            assert replies[0] == (frames.RESULT, b"25") and replies[2][0] == frames.FAILED
            assert replies[1][0] == frames.ERROR and replies[1][1].startswith(b"ZeroDivisionError")
            client.sendall(pack(frames.CALL, 9, slot, b"1") + pack(frames.RESIZE, 0, 0, b""))
            with contextlib.suppress(EOFError, ConnectionError):  # only the owner may resize
                while True:
                    reader.read()
        assert ctx.submit(add, 1).result() == 101


def check_eviction_by_rebuild_cost():
    def build_slowly():
        """Takes longer than the cheap set-up, however loaded the machine is."""
        log("started")
        time.sleep(2 * float(await_log("cheap-seconds")[0]) + 0.2)
        return bytes(range(256)) * (1 << 18)

    def build():
        return bytes(range(256)) * (1 << 18)  # 64 MiB

    with reitos.sticky(build_slowly) as costly, reitos.sticky(build) as cheap:
        cheap.wait_ready()
        log("cheap-seconds", cheap.status().build_seconds)
        costly.wait_ready()
        cheap.submit(len).result()  # the cheap one is also the most recently used
        (victim,) = cheap.status().workers
        contexts.set_memory_limit(200 << 20)
        with reitos.sticky(build) as third:
            third.wait_ready()
            await_exit(victim)
        assert (cheap.status().evictions, costly.status().evictions) == (1, 0)
        assert cheap.submit(len).result() == costly.submit(len).result() == 64 << 20
        assert (cheap.status().builds, costly.status().builds) == (2, 1)


def square_until_released(state, n):
    log("runs", n)
    if n == 6:
        hold(state)
    return n * n


def map_with_cache(function=square_until_released, items=range(10), setup=load_state, **options):
    with reitos.sticky(setup) as ctx:
        return list(ctx.map(function, items, **{"cache": "cache", **options}))


def check_map_resumes_after_a_kill():
    (first := multiprocessing.get_context("fork").Process(target=map_with_cache)).start()
    wait_until(lambda: len(list(Path("cache/tasks").glob("*/*-1"))) == 6, "six stored results")
    worker = await_log("held")[0]
    first.kill()
    await_exit(worker)
    log("release")
    os.remove("runs")
    with TaskCache("cache") as cache:
        assert map_with_cache(cache=cache, progress=True) == [n * n for n in range(10)]
        assert cache.outcomes() == {"reused": 6, "stored": 4}
    assert logged("runs") == ["6", "7", "8", "9"]


def check_cache_depends_on_state_and_files():
    def read(state, name):
        return state + Path(name).read_text()

    def load_prefix():
        return Path("prefix").read_text()

    def run(setup=load_prefix):
        return map_with_cache(read, ["item"], setup, inputs=["prefix"])

    with raises(FileNotFoundError, "prefix"):
        run()
    for name, text, expected in (
        ("prefix", "a", None),
        ("item", "1", "a1"),
        ("item", "2", "a2"),
        ("prefix", "b", "b2"),
    ):
        Path(name).write_text(text)
        assert not expected or run() == [expected]
    assert run(lambda: "c") == ["c2"]
    samples = [map_with_cache(lambda *_: random.random(), [0, 0]) for _ in range(2)]
    assert samples[0] == samples[1] and samples[0][0] != samples[0][1]
    with raises(ValueError, "cannot cache this map: its set-up or function uses eval"):
        map_with_cache(lambda _, text: eval(text))


def check_cache_observes_what_workers_read():
    def load():
        import ctypes

        return [os.read(ctypes.CDLL(None).open(b"weights", 0), 9).decode(), os.environ["MODEL"]]

    def predict(state, _):
        if len(state) == 2:  # only the first call reads it
            state.append(Path("lazy").read_text())
        return "".join(state)

    def run(ctx):
        with TaskCache("cache") as cache:
            return set(ctx.map(predict, range(3), cache=cache)), cache.outcomes()["reused"]

    def start(text):
        Path("weights").write_text(text[0])
        os.environ["MODEL"] = text[1]
        Path("lazy").write_text(text[2])
        return reitos.sticky(load)

    with start("aaa") as old:
        assert [run(old), run(old)] == [({"aaa"}, 0), ({"aaa"}, 3)]
        for text, reused in ("aaa", 3), ("aab", 0), ("abb", 0), ("aab", 0), ("bab", 0):
            with start(text) as ctx:
                assert run(ctx) == ({text}, reused)
        assert run(old) == ({"aaa"}, 0)
    with start("bab") as ctx:
        assert run(ctx)[0] == {"bab"}


def check_cache_ignores_a_workers_temporary_files():
    def download():
        with open("lock", "a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not Path("models/weights").exists():
                with tempfile.TemporaryDirectory(dir="models") as folder:
                    Path(folder, "part").write_text("3")
                    os.rename(Path(folder, "part"), "models/weights")

    def load():
        if not Path("models/weights").exists():
            with events.paused():  # one worker reads what the other has fetched
                log("looked")
                await_log("looked", 2)
            download()
        with tempfile.NamedTemporaryFile("w", dir="models", delete=False) as scratch:
            scratch.write(Path("models/weights").read_text())
        return {"weight": int(Path(scratch.name).read_text()), "scratch": scratch.name}

    def predict(state, n):
        Path(state["scratch"]).unlink(missing_ok=True)
        return state["weight"] * n

    def run():
        with reitos.sticky(load, workers=2) as ctx, TaskCache("cache") as cache:
            return list(ctx.map(predict, range(4), cache=cache)), cache.outcomes()

    os.mkdir("models")
    assert run() == ([0, 3, 6, 9], {"stored": 4})
    assert run() == ([0, 3, 6, 9], {"reused": 4})
    Path("models/weights").write_text("10")
    assert run() == ([0, 10, 20, 30], {"stored": 4})

    def count_files():
        names = os.listdir("models")
        with tempfile.TemporaryDirectory(dir="models"):
            return len(names)

    def count():
        with reitos.sticky(count_files, workers=1) as ctx, TaskCache("cache") as cache:
            return list(ctx.map(add_to, [0], cache=cache)), cache.outcomes()

    def add_to(state, n):
        return state + n

    before = len(os.listdir("models"))
    assert [count(), count()] == [([before], {"stored": 1}), ([before], {"reused": 1})]
    Path("models/other").touch()
    assert count() == ([before + 1], {"stored": 1})


def check_random_faults():
    """Whatever happens to the workers, each call gets its own result or is cancelled."""
    rng = random.Random(20)

    def work(state, n):
        time.sleep(0.3 if n % 701 == 0 else 0)
        return add(state, n)

    with reitos.sticky(load_state, workers=2, retries=1000, max_pending=200) as ctx:
        futures = []
        for n in range(20000):
            futures.append(ctx.submit(work, n))
            if (fault := rng.random()) < 0.02:
                rng.choice(futures[-200:]).cancel()
            elif fault < 0.021:
                ctx.resize(rng.randint(1, 3))
            elif fault < 0.022:
                ctx.submit(lambda _, name: logged(name) or log(name) or os._exit(1), f"crash-{n}")
    assert all(future.cancelled() or future.result(0) == 100 + n for n, future in enumerate(futures))
    assert ctx.status().lost_workers >= len(list(Path().glob("crash-*"))) > 5


def check_log_records_reach_the_callers_handlers():
    logging.basicConfig(filename="job.log", level=logging.INFO, format="%(name)s %(message)s")
    audit = logging.getLogger("audit")
    audit.addHandler(logging.FileHandler("audit.log"))
    audit.setLevel(logging.DEBUG)
    audit.propagate = False

    def work(state):
        logging.debug("below the level")
        logging.getLogger("job").info("step %d", 1, extra={"lock": threading.Lock()})
        with concurrent.futures.ThreadPoolExecutor(4) as threads:
            list(threads.map(logging.getLogger("audit.deep").debug, ["x" * 100_000] * 20))
        try:
            raise KeyError("cause")
        except KeyError:
            logging.exception("failed")

    with reitos.sticky(lambda: logging.info("loading")) as ctx:
        ctx.submit(work).result()
        lines = logged("job.log")
    assert lines[:3] == ["root loading", "job step 1", "root failed"] and lines[-1] == "KeyError: 'cause'"
    assert logged("audit.log") == ["x" * 100_000] * 20


def check_unread_results_of_a_map_are_bounded():
    lookahead.UNREAD_BYTES_MAX, size = 4 << 20, 1 << 20

    def produce(state, n):
        log("calls", n)
        time.sleep(0.005)
        return bytes([n]) * size

    def await_idle():
        ctx.submit(add, 0).result()

    with reitos.sticky(load_state, workers=2) as ctx:
        results = ctx.map(produce, range(200))
        await_idle()
        assert [next(results)[0] for _ in range(20)] == list(range(20))
        await_idle()
        assert len(logged("calls")) < 150
        dropped = ctx.map(produce, range(200, 250))
        await_idle()
        del dropped
    assert [result[-1] for result in results] == list(range(20, 200))
    assert sorted(map(int, logged("calls"))) == list(range(250))


def count_memory_files():
    links = []
    for entry in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # it has just been closed
            links.append(os.readlink(entry))
    return sum("memfd:reitos-sticky" in link for link in links)


def check_large_arrays_are_copies_that_survive_a_retry():
    import numpy as np

    def spoil_and_crash_once(state, array, claim):
        array += 1
        if not logged("crashed"):
            log("crashed")
            os._exit(1)
        return array, array, np.asfortranarray(array.reshape(1024, -1)), claim

    def keep(state, array):
        return state.setdefault("first", array)

    array = np.arange(1 << 19, dtype=float)
    with reitos.sticky(load_state) as ctx:
        ctx.submit(hold)
        changed = array.copy()
        future = ctx.submit(spoil_and_crash_once, changed, claim=Claim("sent by value"))
        changed[:] = -1
        assert count_memory_files() == 1
        log("release")
        first, same, columns, claim = future.result()
        assert first is same and (first == array + 1).all() and claim == Claim("sent by value")
        assert columns.flags.f_contiguous and (columns.ravel() == first).all()
        first[:] = 0

        results = list(ctx.map(lambda _, a, n: a * n, itertools.repeat(array), range(100)))  # files are reused
        assert all((result == array * n).all() for n, result in enumerate(results))
        assert all((result == array).all() for result in ctx.map(keep, (array + n for n in range(100))))
        with raises(ZeroDivisionError):
            ctx.submit(lambda _, a: len(a) / 0, array).result()
        wait_until(lambda: not count_memory_files(), "the files to be closed")

        for reused in 0, 1:
            with TaskCache("cache") as cache:
                (result,) = ctx.map(lambda _, a: -a, [array], cache=cache)
                assert (result == -array).all() and cache.outcomes()["reused"] == reused

    resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
    with reitos.sticky(load_state) as ctx:
        assert (ctx.submit(add, array).result() == array + 100).all()


def check_arrays_count_toward_the_bounds_on_memory():
    import numpy as np

    calls.PENDING_BYTES_MAX = lookahead.UNREAD_BYTES_MAX = 16 << 20
    array, taken = np.zeros(4 << 20, np.uint8), itertools.count()
    with reitos.sticky(load_state) as ctx:
        ctx.submit(hold)
        results = ctx.map(add, (array for _ in taken))
        assert count_memory_files() == 4
        log("release")
        for _ in range(20):
            assert next(results)[-1] == 100
            ctx.submit(add, 0).result()
        assert next(taken) < 40
        results.close()


def start_chunked(**options):
    """Returns a context in which the clock decides nothing: every call is quick, and no chunk runs late."""

    def set_up():
        frames.CHUNK_S = math.inf
        return load_state()

    frames.CHUNK_S = math.inf
    return reitos.sticky(set_up, max_pending=64, **options)


def is_in_chunk():
    return sys._getframe(2).f_code.co_name == "_run_chunk"


def check_chunks_behave_like_single_calls():
    def refill():
        buffer = [0]
        for buffer[0] in range(500):
            yield buffer

    def accumulate(state, buffer):
        buffer.append(is_in_chunk())
        state.setdefault("last", [])[:] = buffer
        return state["last"]

    def read_until(kind, results):
        found = []
        with raises(kind):
            found.extend(results)
        return len(found)

    with start_chunked(workers=2) as ctx:
        results = list(ctx.map(accumulate, refill()))
        assert results == [[n, n >= 64] for n in range(500)]
        mixed = [None, 1.5, b"bytes", (frames.ERROR, b""), Claim("class"), bytes(1 << 17), *range(9)] * 30
        assert list(ctx.map(lambda _, value: value, mixed)) == mixed
        assert read_until(ZeroDivisionError, ctx.map(lambda _, n: 1 / (n - 203), range(500))) == 203
        assert read_until(ZeroDivisionError, ctx.map(add, (1 / (n - 203) for n in range(500)))) == 203
        unpicklable = [*range(203), threading.Lock()]
        assert read_until(contexts.SerializationError, ctx.map(add, unpicklable)) == 203
        results = ctx.map(lambda _, n: threading.Lock() if n == 203 else n, range(500))
        assert read_until(contexts.SerializationError, results) == 203
        results = ctx.map(lambda _, n: os._exit(1) if n == 203 else n, range(500))
        assert read_until(contexts.WorkerLostError, results) == 203
        endless = itertools.count()
        assert list(itertools.islice(ctx.map(add, endless), 300)) == list(range(100, 400))
        assert next(endless) <= 300 + 64
    for options in {"retries": 0}, {"timeout": DEADLINE}:
        with start_chunked(**options) as ctx:
            assert not any(ctx.map(lambda *_: is_in_chunk(), range(200)))


def check_calls_that_a_chunk_leaves_run_once():
    def run(state, n):
        log("runs", n)
        if n == 70 and (child := os.fork()):  # the child returns too
            os.waitpid(child, 0)
        if n == 130:
            frames.CHUNK_S = -1  # from the next chunk on, each call is too slow
        return bytes(1 << 17) if n == 100 else n, is_in_chunk()

    with start_chunked() as ctx:
        unread = ctx.map(run, range(400))
        results = list(itertools.islice(unread, 165))
    results += unread
    assert sorted(map(int, logged("runs"))) == list(range(400))
    assert [value for value, _ in results] == [*range(100), bytes(1 << 17), *range(101, 400)]
    assert [results[n][1] for n in (100, 101, 160, 161)] == [True, False, True, False]


def check_idioms_of_process_pools():
    def initialize():
        global FACTOR
        FACTOR = 5

    def parse(_):
        parser = argparse.ArgumentParser()
        parser.add_argument("--epochs", type=int, default=1)
        return parser.parse_args().epochs, parser.prog

    arguments, sys.argv = sys.argv, ["train.py", "--epochs", "30"]
    with reitos.sticky(initialize) as context, warnings.catch_warnings(record=True) as caught:
        sys.argv = arguments
        assert context.submit(parse).result() == (30, "train.py") and not caught
        assert list(context.map(lambda _, n: FACTOR * n, [1])) == [FACTOR]
        context.submit(lambda _: FACTOR).result()
    assert len(caught) == 1 and "does not see the global FACTOR" in str(caught[0].message)


if __name__ == "__main__":
    run_named(globals())
