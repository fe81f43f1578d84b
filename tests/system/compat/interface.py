"""Uses the public interface of a build and describes what it observes, one fact per line.

record_release.py records the facts of the release; a later build may add facts but must not lose any.
The code of a message is a fact, but its text may be reworded.
"""

import json
import re
import subprocess
from datetime import date
from pathlib import Path

import websocket

from live_notebook import Notebook
from waiting import DEADLINE, wait_until

FIRST_MONDAY = date(1970, 1, 5)  # the periods of a limit are counted from this day


def lasting_period_days(today):
    """Returns the length of a period that does not end within a week.

    The field `stop_in` appears only if the GPU-hours can run out before their period ends, so a weekly limit
    would hide the field on weekends.
    """
    return next(days for days in range(14, 3650) if days - (today - FIRST_MONDAY).days % days > 7)


# Every flag that needs no certificate, configuration file or etcd.
DAEMON_OPTIONS = dict(
    allow_remote=True, allow_origin="https://example.org", allow_origin_pat="https://example[.]net",
    allow_host="example.org", preload="json", spares=0, default_kernel="python3", grace=60, sleep_after=1800,
    cull_idle_timeout=3600, cull_interval=300, cull_connected=True, cull_busy=True, cull_terminals=3600,
    journal_limit=64, state_quota=1024, lend_policy="fair-share", lend_half_life=3600, lend_long=600,
    user_limit=f"gpu=2 cpu=8 mem=64G gpu-hours=40/{lasting_period_days(date.today())}d kernels=20",
    group_limit="staff: gpu=8", lend_page_out=0,
    lend_hold=600, simulated_devices=2, allow_hidden=True, carbon="DEU", price_device=2, price_energy=0.3,
    copy_rate=0, log="json", log_level="info")

CELLS = [
    "x = 1", "secret = 'text'", "g = (i for i in range(3) for _ in range(1))", "import reitos",
    "assert type(reitos.savepoint(wait=60)) is int and reitos.savepoint(0) is None and reitos.__version__",
    "%%reitos gpu=1 cpu=1 mem=1G\nassert reitos.devices()['devices'] == reitos.lent()['devices'] == ['sim:0']\n"
    "assert len(reitos.devices()['cores']) == 1",
    "%reitos help", "%reitos status", "%reitos log -n 2", "%reitos show 1", "%reitos diff 1 2", "%reitos why x",
    "%reitos tag first 1", "%reitos tag other head~1", "%reitos tag -d other", "%reitos branch side 1",
    "%reitos verify 1", "%reitos recompute g", "%reitos recompute g --yes", "%reitos exclude x",
    "%reitos include x", "%reitos off", "%reitos on", "%reitos keep on", "%reitos keep off",
    "%reitos devices", "%reitos usage", "%reitos stale", "%reitos trace --out traced", "%reitos trace off",
    "%reitos need cpu=1", "%reitos need", "%reitos hold 1m cpu=1", "%reitos hold off",
    "%reitos forget secret --sources --force", "x = 2", "%reitos checkout first", "assert x == 1", "y = x = 3",
]

STATE_API = """
import os
from reitos.state import collect, load, save
assert collect(namespace={"a": 1}, shell=None)["a"] == 1
fd, restored = os.memfd_create("image"), {}
assert save(namespace={"a": [1]}, fd=fd, shell=None)["a"] == ("exact", None)
report = load(source=fd, namespace=restored, shell=None, notes=[], into=None, packs=(), changes=None, stay=None)
assert report["a"] == ("exact", None) and restored["a"] == [1]
"""

# Prints the public functions, classes, methods and parameters, with the position of positional ones.
PYTHON_API = """
import inspect, reitos, reitos.adapters, reitos.contexts, reitos.pool, reitos.serving, reitos.tasks
def describe(name, value):
    print("python", name)
    if inspect.isfunction(value):
        for number, p in enumerate(inspect.signature(value).parameters.values()):
            if p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY): print(f"python {name}({p.name}=)")
            if p.kind in (p.POSITIONAL_OR_KEYWORD, p.POSITIONAL_ONLY): print(f"python {name}(#{number})")
    elif inspect.isclass(value):
        for key in dir(value):
            if key == "__init__" or not key.startswith("_"): describe(f"{name}.{key}", getattr(value, key))
for module, extra in [(reitos, "savepoint devices lent compose sticky tune serve_bench load"),
                      (reitos, "load_ipython_extension unload_ipython_extension"), (reitos.contexts, ""),
                      (reitos.pool, "list"), (reitos.tasks, ""), (reitos.adapters, ""),
                      (reitos.serving, "serve_bench ServeBenchResult ServeBenchError")]:
    for key in [*getattr(module, "__all__", ()), *extra.split()]:
        describe(f"{module.__name__}.{key}", getattr(module, key))
"""

COMMANDS = [
    "ps -o json", "status -o json", "status --url", "log a.ipynb -n 100 -o json", "log {kernel} --outputs",
    "log {kernel} --messages", "show a.ipynb 1 -o json", "diff a.ipynb 1 head -o json", "why a.ipynb x -o json",
    "verify a.ipynb 1 -o json", "tag a.ipynb t 1 -o json", "tag a.ipynb -d t", "branch a.ipynb b 1 -o json",
    "forget y a.ipynb --force -o json", "replay a.ipynb", "devices -o json", "store du -o json",
    "usage --by notebook --since 2020-01-01 --carbon 381 -o json", "store verify -o json",
    "store gc --exact -o json", "nodes -o json", "version -o json", "completion bash", "help run",
    "kernelspec install --prefix prefix --name proxy --display-name Proxy",
    "sim --synthetic classroom:4 --hosts 1 --gpus 2 --policy on-demand --seed 1 -o json",
    "run a.ipynb -o out.ipynb -p n=1 -t 120 -k python3 --allow-errors", "cluster init h1 --dir keys",
    "repeat a.ipynb --plan --json", "usage --trace -", "runs -o json", "runs show a.ipynb -o json",
]

REQUESTS = """
GET api
GET api/status
GET api/me
PATCH api/me {"color": "red"}
GET api/spec.yaml
POST api/security/csp-report {}
GET api/kernelspecs
GET api/kernelspecs/python3
GET kernelspecs/python3/logo-64x64.png
GET api/kernels
GET api/kernels/{kernel}
GET api/sessions
GET api/sessions/{session}
POST api/sessions {"path": "a.ipynb", "type": "notebook", "name": "", "kernel": {"name": "python3"}}
PATCH api/sessions/{session} {"name": "renamed"}
PUT api/contents/f.txt {"type": "file", "format": "text", "content": "text"}
GET api/contents/f.txt?hash=1
GET files/f.txt
POST api/contents/f.txt/checkpoints
GET api/contents/f.txt/checkpoints
POST api/contents/f.txt/checkpoints/checkpoint
DELETE api/contents/f.txt/checkpoints/checkpoint
PATCH api/contents/f.txt {"path": "g.txt"}
DELETE api/contents/g.txt
POST api/contents {"type": "notebook"}
POST api/contents/a.ipynb/trust
GET api/notebooks/a.ipynb
GET api/nbconvert
GET nbconvert/python/a.ipynb
PUT api/config/section {"a": 1}
PATCH api/config/section {"b": 2}
GET api/config/section
POST api/terminals
GET api/terminals
GET api/terminals/1
WS terminals/websocket/1
DELETE api/terminals/1
POST api/events {"schema_id": "https://events.jupyter.org/jupyter_server/kernel_actions/v1", \
    "version": "1", "data": {}}
WS api/events/subscribe
GET lab
GET metrics
GET reitos/api/kernels
GET reitos/api/kernels/{kernel}/versions
POST reitos/api/kernels/{kernel}/versions {"what": "cells"}
POST reitos/api/kernels/{kernel}/replay {}
POST reitos/api/kernels/{kernel}/move {}
POST reitos/api/kernels/{kernel}/notebooks {"path": "/missing.ipynb"}
GET reitos/api/versions?notebook=a.ipynb&what=show&version=1
POST reitos/api/versions?notebook=a.ipynb {"what": "tag", "name": "posted", "version": 1}
GET reitos/api/nodes
GET reitos/api/store
POST reitos/api/store/gc {}
GET reitos/api/devices
GET reitos/api/stats
GET reitos/api/overview
GET reitos/api/runs
GET reitos/api/savings?days=1
GET reitos/api/kernels/{kernel}/status
POST api/kernels/{kernel}/interrupt
POST api/kernels/{kernel}/restart
DELETE api/sessions/{session}
POST api/kernels {"name": "python3"}
"""

# Objects whose keys depend on what is installed on the machine.
MACHINE_DEPENDENT = re.compile(r"\.kernelspecs\.(?!python3\b)|^GET api/nbconvert \.(?!python\b|html\b)")


def describe_json(value, path):
    """Yield the path and type of each field. Integers and floats are both numbers."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from describe_json(member, f"{path}.{key}")
    elif isinstance(value, list):
        yield f"{path}: array"
        for member in value:
            yield from describe_json(member, f"{path}[]")
    elif value is not None and not MACHINE_DEPENDENT.search(path):
        yield f"{path}: " + {bool: "boolean", str: "string"}.get(type(value), "number")


def run_command(build, daemon, *words):
    env = {**daemon.env, "REITOS_DATA": daemon.data, "REITOS_PYTHON": str(daemon.options["python"])}
    return subprocess.run([build / "reitos", *words], cwd=daemon.root, env=env, capture_output=True, text=True,
                          timeout=DEADLINE)


def probe_flags(build):
    """The help text is generated from the tables that the option parsers use."""
    overview = subprocess.check_output([build / "reitos", "--help"], text=True)
    commands = re.findall(r"^  ([a-z][a-z-]+)  ", overview, re.M)
    for program, *words in [["reitosd"], *(["reitos", command] for command in commands)]:
        name = " ".join([program, *words])
        yield name
        text = subprocess.check_output([build / program, *words, "--help"], text=True)
        for short, long, value in re.findall(r"^  (?:(-\w), )?(--[\w-]+)( \S)?", text, re.M):
            yield from (f"{name} {flag}{' VALUE' if value else ''}" for flag in (short, long) if flag)


def probe_symbols(build):
    for name in "libreitos-store.so.0", "libreitos-sched.so.0":
        library = next((build / "src").rglob(name))  # its folder differs between releases
        table = subprocess.check_output(["nm", "-D", "--defined-only", library], text=True)
        yield from (f"{library.name} {line.split()[-1]}" for line in table.splitlines())


def probe_commands(build, daemon, kernel):
    for command in COMMANDS:
        done = run_command(build, daemon, *command.format(kernel=kernel).split())
        yield f"reitos {command} -> {done.returncode}"
        if done.returncode == 0 and command.endswith(("-o json", "--json")):
            yield from describe_json(json.loads(done.stdout), f"reitos {command} ")


def probe_message_codes(checkout):
    for path in checkout.glob("messages/*.toml"):
        yield from (f"message {code}" for code in re.findall(r"^\[([\w-]+)\]$", path.read_text(), re.M))


def probe_magics(checkout):
    """Covers those that CELLS cannot run, such as `%reitos open`, through their generated reference."""
    reference = next(checkout.glob("docs/**/magics.md")).read_text()
    for name, rest in re.findall(r"^\| `(%+reitos [a-z]+)(.*)", reference, re.M):
        yield f"magic {name}"
        yield from (f"magic {name} {flag}" for flag in re.findall(r"--[a-z][\w-]*", rest))


def probe_routes(notebook):
    server = notebook.server
    for line in REQUESTS.strip().splitlines():
        method, route, *body = line.split(" ", 2)
        path = route.format(kernel=notebook.kid, session=notebook.session["id"])
        if method == "WS":
            connection = websocket.create_connection(server.url.replace("http", "ws", 1) + path,
                                                     timeout=DEADLINE,
                                                     header=[f"Authorization: token {server.token}"])
            yield f"WS {route} -> {connection.status}"
            connection.close()
            continue
        reply = server.api(method, path, json.loads(body[0]) if body else None)
        yield f"{method} {route} -> {reply.status_code}"
        if reply.content and reply.headers.get("Content-Type", "").startswith("application/json"):
            yield from describe_json(reply.json(), f"{method} {route} ")
        if route == "metrics":
            yield from (f"metric {name}" for name in re.findall(r"^# TYPE (.*)", reply.text, re.M))


def probe_specification(path):
    """Covers the routes that need a cluster; scripts/lint/docs.py holds the file to the route tables."""
    for route, body in re.findall(r"^  (/\S*):\n((?:    .*\n)*)", path.read_text(), re.M):
        for method in re.findall(r"^    (get|put|post|patch|delete):", body, re.M):
            yield f"openapi {method} {route}"


def probe_interface(checkout, build, daemon):
    """Return the set of facts. `daemon` runs with DAEMON_OPTIONS, and is shut down at the end."""
    python_api = subprocess.check_output([daemon.options["python"], "-c", STATE_API + PYTHON_API], text=True,
                                         env={"PYTHONPATH": str(build / "python")}, cwd=daemon.root)
    notebook = Notebook(daemon, cells=1)
    for cell in CELLS:
        notebook.run(cell)
        if not cell.startswith("%reitos"):
            notebook.calm()
    wait_until(lambda: list(Path(daemon.data).glob("usage/*.jsonl")), "the usage log")
    specification = next(checkout.glob("docs/**/openapi.yaml"))  # its folder differs between releases
    facts = {*probe_flags(build), *probe_symbols(build), *probe_specification(specification),
             *probe_message_codes(checkout), *probe_magics(checkout),
             *probe_commands(build, daemon, notebook.kid), *probe_routes(notebook), *python_api.splitlines()}
    facts.add(f"reitos kill --all --now -> {run_command(build, daemon, 'kill', '--all', '--now').returncode}")
    facts.add(f"POST api/shutdown -> {notebook.server.api('POST', 'api/shutdown').status_code}")
    assert daemon.process.wait(DEADLINE) == 0
    return facts
