"""What idle kernels cost, and how long they take to come back; figures for docs/reference/measurements.md.

    build/venv-test/bin/python tests/system/bench/idle.py [KERNELS] [--mib MIB]

Each kernel holds an array of 100 MiB, or --mib, and loses its process after a few seconds.
"""
import argparse
import time

from figures import format_distribution, format_increase, format_machine
from servers import MIB, Reitos, client, machine, memory, pss

SLEEP = 8


def models(api):
    return api.api("GET", "reitos/api/kernels").json()["kernels"]


def wait_asleep(api):
    began = time.monotonic()
    while any(m["state"] != "asleep" for m in models(api)):
        assert time.monotonic() - began < 600, [(m["state"], m["awake"]) for m in models(api)]
        time.sleep(0.1)


def sizes(server):
    """MiB (PSS) of daemon and shim."""
    return [pss([pid]) / MIB for pid in server.server_pids()]


def fill(api, n, mib):
    """(ids, private bytes of all processes when each has run its cell)"""
    kernels, private = [], 0
    for _ in range(n):
        kernels.append(api.start_kernel(name="python3"))
        channels = api.connect(kernels[-1])
        result = channels.execute(f"import os, numpy as np; x = np.ones({mib} << 17); print(os.getpid())")
        private += memory(int(result.text))[1]
        channels.close()
    return kernels, private


def wake(api, kernel, mib):
    """Milliseconds from a cell's request to its reply, by a client that is there already."""
    channels = api.connect(kernel)
    began = time.perf_counter()
    result = channels.execute("print(len(x), x[-1])")
    took = time.perf_counter() - began
    assert result.text.startswith(f"{mib << 17} 1.0"), result.messages
    channels.close()
    return took * 1000


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("kernels", type=int, nargs="?", default=100)
    parser.add_argument("--mib", type=int, default=100)
    args = parser.parse_args()
    n, mib = args.kernels, args.mib
    host = machine()
    server = Reitos(sleep_after=SLEEP)
    server.start()
    try:
        api = client(server)
        fill(api, 1, mib)
        wait_asleep(api)
        base = sizes(server)
        kernels, private = fill(api, n, mib)
        wait_asleep(api)
        time.sleep(3)
        asleep = sizes(server)
        print(f"Private memory of {n} kernels before sleep: {private / MIB:.0f} MiB")
        for name, before, after in zip(("daemon", "shim"), base, asleep):
            print(f"{name}: {before:.1f} MiB with 1 kernel asleep, {after:.1f} MiB with {n + 1}; "
                  f"per kernel: {format_increase((after - before) / n, 'MiB', 3)}")
        took = sorted(wake(api, k, mib) for k in kernels[::max(1, n // 100)])
        print(f"Wake-up latency: {format_distribution(took, 'ms', 0)}")
        print(format_machine(host, f"build/venv-test/bin/python tests/system/bench/idle.py {n} --mib {mib}"))
    finally:
        server.close()


if __name__ == "__main__":
    main()
