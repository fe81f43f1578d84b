"""Saves, kills and describes a session. Its cells import this module on both sides.

On REITOS, end_of() follows the plan in the file that REPAIR_CUES names. In plain Python it runs the later
cells that belong to a savepoint.
"""

import contextlib
import io
import itertools
import json
import os
import random
import sys
import types

from observer import Graph, shared

PLAN = os.environ.get("REPAIR_CUES")
IPYTHON_NAMES = "In", "Out", "get_ipython", "exit", "quit", "open"
LOG = "steps.log"

later_cells = {}  # by step
is_probing = False


def end_of(step):
    if is_probing:
        return
    for source in later_cells.get(str(step), ()):
        exec(source, vars(sys.modules["__main__"]))
    if PLAN:
        from autosave_cues import kill_now, save_now

        with open(PLAN) as file:
            plan = json.load(file)
        print("in run", plan["run"])  # tells new output from that which a savepoint held
        if step == plan["kill"]:
            kill_now()
        if step in plan["saves"]:
            save_now()


def result_of(probe, namespace):
    try:
        with contextlib.redirect_stdout(io.StringIO()):
            return repr(eval(probe, namespace))
    except Exception as error:
        return type(error).__name__


def report(namespace, probes):
    """Prints the variables, what they share, the log and the results of `probes`, which may change them all."""
    global is_probing
    found, graphs = {}, {}
    for name, value in sorted(namespace.items()):
        if isinstance(value, types.ModuleType) and not name.startswith("_"):
            found[name] = "module"
        elif not name.startswith("_") and name not in IPYTHON_NAMES:
            graphs[name] = Graph(value)
            found[name] = graphs[name].text
    for left, right in itertools.combinations(graphs, 2):
        if objects := shared(graphs[left], graphs[right]):
            found[f"{left} & {right}"] = str(objects)
    found["state of random"] = hash(random.getstate()[1])
    if os.path.exists(LOG):
        with open(LOG) as file:
            found[LOG] = file.read()
    is_probing = True
    found.update((f"call of {probe}", result_of(probe, namespace)) for probe in probes)
    print("report", json.dumps(found))


def run_plain():
    """Runs the cells that standard input has, as JSON."""
    request = json.load(sys.stdin)
    later_cells.update(request["later"])
    main = sys.modules["__main__"] = types.ModuleType("__main__")
    for source in request["cells"]:
        exec(source, vars(main))
