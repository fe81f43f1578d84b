"""GPU-node time of a Hub whose users train in worker pods, and how soon a worker reaches its first step.

    scripts/bench.sh worker_pods [--only share|start] [--users N] [--speedup FACTOR] [--mib SIZE] [--runs N]

It needs root, and uses the Kubernetes cluster of the tests: two nodes, each with one GPU of the doubles.
"""
import argparse
import statistics
import time
from concurrent.futures import ThreadPoolExecutor, wait

from figures import format_machine
from servers import machine

from kube.cluster import manifest  # isort: skip - servers puts tests/lib on the path
from kube.machines import missing_requirements  # isort: skip
from kube.session import open_cluster, using  # isort: skip

BURST_S, PERIOD_S, IDLE_S = 600, 3000, 900  # the last is the default of workers.idle
SAMPLE_S = 2
WORKERS = "app.kubernetes.io/component=reitos-worker"
IMPORTS = "import os, time, torch\n"
MODEL = "model = torch.nn.Sequential(*(torch.nn.Linear(1024, 1024, bias=False) for _ in range({mib} // 4)))\n"
# The GPUs have 256 MiB, so only the last layer trains there. The others compute its input.
STEP = """model[-1].cuda()
loss = model[-1](model[:-1](torch.ones(1, 1024)).detach().cuda()).sum()
loss.backward()
"""
# Kubernetes reports a container's start only to the second.
REPORT = """started = int(open("/proc/1/stat").read().rpartition(")")[2].split()[19])
print(time.clock_gettime(time.CLOCK_BOOTTIME) - started / os.sysconf("SC_CLK_TCK"), loss.device,
      model[-1].weight.cpu().sum().item())
"""
# The pause stands for the GPU's work, which the doubles would do on the cores that all pods share.
BURST = """for step in range({seconds}):
    model(torch.ones(1, 1024).cuda()).sum().backward()
    time.sleep(1)
print(model[0].weight.device, os.uname().nodename)
"""


def open_notebook(user, mib):
    book = user.start().open("a.ipynb")
    book.run(IMPORTS + MODEL.format(mib=mib))
    return book


def train(book, start, seconds):
    """Returns the seconds until the first step."""
    time.sleep(max(0, start - time.monotonic()))
    book.run(STEP)
    waited = time.monotonic() - start
    assert book.run(BURST.format(seconds=seconds)).text.startswith("cuda:0 reitos-worker-")
    return waited


def measure_share(kube, hub, count, speedup):
    """The bursts are spread evenly, so nodes are rarely free. Each worker's whole life counts, and what lies
    beyond the period is wrapped to its start, where the previous period's workers would be."""
    burst, period = round(BURST_S / speedup), PERIOD_S / speedup
    books = [open_notebook(hub.add_user(f"user{number}"), 4) for number in range(count)]
    occupied, pod_seconds, second, start = set(), 0, 0, time.monotonic()
    with ThreadPoolExecutor(count) as pool:
        bursts = [pool.submit(train, book, start + period * number / count, burst)
                  for number, book in enumerate(books)]
        while (pods := kube.list("pods", WORKERS)) or wait(bursts, 0).not_done:
            nodes = [pod["spec"]["nodeName"] for pod in pods if "nodeName" in pod["spec"]]
            previous, second = second, round(time.monotonic() - start)
            assert second < 2 * period + BURST_S, f"workers remain:\n{hub.describe()}"
            occupied |= {(node, each % round(period)) for node in nodes for each in range(previous, second)}
            pod_seconds += len(nodes) * (second - previous)
            time.sleep(SAMPLE_S)
    waits = [each.result() for each in bursts]
    print(f"{count} users, each with a burst of {burst} s in {period:.0f} s, "
          f"workers.idle {IDLE_S / speedup:.0f}s:\n"
          f"  GPU-node time: {len(occupied)} s with workers, {count * period:.0f} s with a GPU for each server "
          f"(calculated); ratio {len(occupied) / (count * period):.2f}\n"
          f"  A worker exists for {pod_seconds / count:.0f} s (mean)\n"
          f"  From running the cell to its first step: {statistics.median(waits):.1f} s (median), "
          f"{max(waits):.1f} s (longest)", flush=True)
    if pod_seconds > count * period:
        print("  The ratio is not valid, because workers outlived the period. Lower --speedup.")
    hub.close()


def run_script(kube, worker, script):
    """In a pod like `worker`. A process of `kubectl exec` would lack the variables that load the doubles."""
    spec, name = worker["spec"], f"script-{worker['metadata']['uid']}"
    spec["containers"][0]["args"] = ["python3", "-c", script]
    # The nodes recognize a worker by the arguments that were just replaced (tests/lib/kube/runc.sh).
    spec["containers"][0]["env"].append({"name": "NVIDIA_VISIBLE_DEVICES", "value": "all"})
    spec["volumes"] = [{"name": each["name"], "emptyDir": {}} if "secret" in each else each
                       for each in spec["volumes"]]
    with kube.applied(manifest("Pod", name, spec=spec)):
        kube.wait(lambda: kube.get("pod", name)["status"]["phase"] in ("Succeeded", "Failed"), "the script")
        return kube.kubectl("logs", name)


def time_first_step(kube, hub, mib):
    """Seconds from the start of a worker's container, and from that of a script's."""
    user = hub.add_user("user")
    book = open_notebook(user, mib)
    book.run("torch.save(model, 'model.pt'); os.sync()")
    ours = book.run(STEP + REPORT).text.split()
    [worker] = user.workers()
    user.stop()
    kube.wait(lambda: not user.workers(), "the worker to exit")
    script = f"{IMPORTS}model = torch.load('model.pt', weights_only=False)\n{STEP}{REPORT}"
    plain = run_script(kube, worker, script).split()
    assert ours[1:] == plain[1:] and ours[1] == "cuda:0", (ours, plain)
    hub.close()
    return float(ours[0]), float(plain[0])


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("--only", choices=("share", "start"))
    parser.add_argument("--users", type=int, default=6)
    parser.add_argument("--speedup", type=float, default=10, help="of bursts of 10 minutes in every 50")
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--runs", type=int, default=1)
    args, host = parser.parse_args(), machine()
    if missing := missing_requirements():
        print(f"skipped: needs {', '.join(missing)}")
        return
    with open_cluster() as kube, using(kube, disruptive=True) as hub:
        if args.only != "start":
            try:
                hub.deploy({"workers": {"idle": f"{IDLE_S / args.speedup:.0f}s"}})
                measure_share(kube, hub, args.users, args.speedup)
            finally:
                hub.deploy()
        if args.only != "share":
            runs = [time_first_step(kube, hub, args.mib) for _ in range(args.runs)]
            ours, plain = map(statistics.median, zip(*runs, strict=True))
            print(f"First step with {args.mib} MiB: {ours:.1f} s in a worker, {plain:.1f} s with torch.load "
                  f"(medians of {args.runs}); ratio {ours / plain:.2f}")
    print(format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
