"""Has a released build write its formats other than the daemon's data folder. See record_release.py."""

import json
import os
import runpy
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import broker
from cli import Cli, code, markdown
from waiting import DEADLINE, scaled, wait_until

HASH_SEED = "7"  # as in tests/saving/state/lib_state.py
LARGEST_IMAGE = 200_000
BOOT_ID = Path("/proc/sys/kernel/random/boot_id").read_bytes().strip()
RECORDED_BOOT_ID = b"00000000-0000-0000-0000-000000000000"
LEASE_UID = 61001
SOLVER_RUN = "run density-current --elements 4x2 --output-every 10 -o json".split()

STUDY = [
    code("scale = 2", tags=["parameters"]),
    code("rows = [int(line) for line in open('input.txt')]\nprint(len(rows))"),
    code("def total(): return scale * sum(rows)\nwith open('output.txt', 'w') as f: print(total(), file=f)"),
    code("print(total())"),
]
LONG = [
    markdown("x" * 3_000_000),  # delays the next save of the output, so that the resume log is used
    code("import os, signal\nvalues = [1, 2]\nprint('first')"),
    code("values.append(3)\nprint('second')"),
    code("if os.path.exists('stop'): os.remove('stop'); signal.pause()\nprint(values)"),
]
SHUFFLED = [
    code("import torch\nloader = torch.utils.data.DataLoader(range(12), batch_size=4, shuffle=True)"),
    code("order = [batch.tolist() for batch in loader]\nfirst = order[0][0]\nprint(order)"),
]
TASKS = """\
import time
from reitos.tasks import TaskCache

def count_lines(name):
    time.sleep(0.05)  # a faster task is not cached
    with open(name) as file:
        return len(file.readlines())

with TaskCache("task-cache") as cache:
    print(cache.wrap(count_lines, inputs=["input.txt"])("input.txt"), dict(cache.outcomes()))
"""

# Only the peek puts after_peek() after a message that was sent after change().
TWO_HOSTS = """\
import socket, sys, time

def change(): pass
def before(): pass
def after_peek(): pass

def serve():
    peer = socket.create_server(("192.0.2.1", 7000)).accept()[0]
    peer.sendall(b"a"); peer.recv(1); change(); peer.sendall(b"bc"); peer.recv(1)

def ask():
    while (peer := socket.socket()).connect_ex(("192.0.2.1", 7000)):
        time.sleep(0.1)
    peer.recv(1); before(); peer.sendall(b"a")
    peer.recv(1, socket.MSG_PEEK); after_peek(); peer.recv(2); peer.sendall(b"b")

serve() if sys.argv[1] == "server" else ask()
"""
# A shifted clock makes a separate host. The address exists only in this network namespace.
TRACE_TWO_HOSTS = """\
ip link set lo up && ip address add 192.0.2.1 dev lo && mkdir hosts || exit
traced='hostname "$1" && exec "$0" trace --out hosts --append -- python3 hosts.py "$1"'
unshare --uts sh -c "$traced" "$0" server &
unshare --uts --time --monotonic=3600 --fork sh -c "$traced" "$0" client && wait $!
"""


class Installation(Cli):
    """The programs in `build`, with the fixed home folder `home`."""

    def __init__(self, build, home, python):
        self.build, self.home, self.data, self.work = build, home, home / "data", home / "work"
        self.work.mkdir(parents=True, exist_ok=True)
        self.env = {"PATH": "/usr/bin:/bin", "LANG": "C.UTF-8", "HOME": str(home), "REITOS_BROKER": "none",
                    "REITOS_CONTAINER_NOTICE": "off",
                    "REITOS_DATA": str(self.data), "REITOS_PYTHON": str(python), "REITOS_SPARES": "0",
                    "REITOS_PRELOAD": "json"}

    def start(self, *args):
        return subprocess.Popen([self.build / "reitos", *map(str, args)], cwd=self.work, env=self.env,
                                text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def python(self, *args):
        env = {**self.env, "PYTHONPATH": str(self.build / "python")}
        return subprocess.check_output([self.env["REITOS_PYTHON"], "-B", *args], cwd=self.work, env=env,
                                       text=True, timeout=DEADLINE)


def record_images(checkout, stage, folder, is_private):
    """Saves the cases of the release's own tests. Keeps those that it restores in another folder."""
    env = {**os.environ, "PYTHONPATH": f"{stage}/build/python:{folder}", "PYTHONHASHSEED": HASH_SEED,
           "PYTHONDONTWRITEBYTECODE": "1", "HOME": str(stage)}
    folder.mkdir()
    sys.path.insert(0, str(folder))
    for name, environment in ("cases", "venv-plain"), ("torch_cases", "venv"):
        source = shutil.copy(next((checkout / "tests").rglob(f"state/{name}.py")), folder)
        scratch = stage / f"saved-{name}"
        scratch.mkdir()
        worker = [stage / environment / "bin/python", next((checkout / "tests").rglob("state/worker.py"))]
        assert subprocess.run([*worker, "save", source, scratch], env=env).returncode == -signal.SIGKILL
        (folder / name).mkdir()
        for case in runpy.run_path(source)["CASES"]:
            shutil.move(scratch / case.name, folder / name)
        shutil.rmtree(scratch)
        copy = shutil.copytree(folder / name, scratch.with_name(f"copied-{name}"))
        loaded, plain = (json.loads(subprocess.check_output([*worker, mode, source, copy], env=env))
                         for mode in ("load", "plain"))
        for image in list((folder / name).iterdir()):
            if (loaded[image.name]["result"] != plain[image.name] or image.stat().st_size > LARGEST_IMAGE
                    or is_private(image.read_bytes())):
                print(f"left out: {name}/{image.name}")
                image.unlink()


def record_caches(reitos):
    (reitos.work / "input.txt").write_text("1\n2\n3\n")
    reitos.notebook("study.ipynb", *STUDY)
    reitos("repeat", "study.ipynb", "-o", "study.out.ipynb")
    reitos("pack", "study.ipynb", "-o", "package.ipynb")
    (reitos.work / "tasks.py").write_text(TASKS)
    assert reitos.python("tasks.py") == "3 {'stored': 1}\n"


def record_killed_run(reitos):
    def has_saved_both_cells():
        log = reitos.start("log", "long.out.ipynb", "-o", "json")
        output, _ = log.communicate(timeout=DEADLINE)
        return log.returncode == 0 and len(json.loads(output)["versions"]) == 2

    reitos.env["REITOS_STATE_COALESCE"] = "off"  # a busy machine would defer the second save
    reitos.notebook("long.ipynb", *LONG)
    (reitos.work / "stop").touch()
    with reitos.start("run", "long.ipynb", "--resume") as run:
        wait_until(lambda: not (reitos.work / "stop").exists(), "the last cell")
        wait_until(has_saved_both_cells, "the second cell's version")
        run.kill()
    wait_until(lambda: not reitos.processes(), "all processes to exit")
    assert (reitos.work / ".long.out.ipynb.resume").exists()


def record_runs(reitos):
    reitos.notebook("shuffled.ipynb", *SHUFFLED)
    for name, seed in ("a.ipynb", 1), ("b.ipynb", 2):
        reitos("run", "shuffled.ipynb", name, "--record", "--seed", seed, "--metric", "first",
               timeout=scaled(300))
        notebook = reitos.read(name)
        notebook["metadata"]["reitos"]["record"]["hardware"].update({"cpu": "any", "cpu features": ""})
        (reitos.work / name).write_text(json.dumps(notebook))


def record_two_hosts(reitos):
    (reitos.work / "hosts.py").write_text(TWO_HOSTS)
    env = {**reitos.env, "PATH": "/usr/bin:/bin:/usr/sbin"}
    subprocess.run(["unshare", "--net", "sh", "-c", TRACE_TWO_HOSTS, reitos.build / "reitos"], cwd=reitos.work,
                   env=env, stdin=subprocess.DEVNULL, capture_output=True, check=True, timeout=DEADLINE)


def record_broker(home):
    """The broker is killed with a lease granted and two compositions attached."""
    running = broker.Broker(pool="simulated", pool_shared=True)
    running.data = str(home / "broker")
    try:
        running.start()
        running.json("pool", "compose", "train", "--gpu", "2")
        running.json("pool", "compose", "scratch", "--nvme", "1")
        (home / "layout.json").write_text(running.run("pool", "snapshot").stdout)
        listing = running.json("pool", "list")
        client = broker.BrokerClient(running, LEASE_UID)
        assert client.acquire(kernel="recorded", gpus=2)["granted"]
        running.kill()
        client.close()
    finally:
        running.close()
    return listing


def record_files(checkout, stage, home):
    broker.BUILD = stage / "build"
    reitos = Installation(stage / "build", home, stage / "venv-plain/bin/python")
    record_caches(reitos)
    record_killed_run(reitos)
    record_runs(Installation(stage / "build", home, stage / "venv/bin/python"))
    shutil.copy(checkout / "examples/impact.py", reitos.work)
    reitos("trace", "--out", "trace", "--", "python3", "impact.py")
    record_two_hosts(reitos)
    answers = {query: json.loads(reitos(*query.split(), rc=status).out) for query, status in [
        ("compare a.ipynb b.ipynb -o json", 1), ("impact normalize --trace trace -o json", 0),
        ("impact change --trace hosts -o json", 0), ("unpack package.ipynb --list --json", 0)]}
    recorded = {"answers": answers, "pool": record_broker(home)}
    subprocess.run([checkout / "build/les/reitos-les", *SOLVER_RUN, "--until", "10"], cwd=reitos.work,
                   check=True, capture_output=True)
    (home / "recorded.json").write_text(json.dumps(recorded, indent=1))
    for path in home / "data/run", *home.glob(".*"):  # sockets, locks, and the caches of libraries
        shutil.rmtree(path)
