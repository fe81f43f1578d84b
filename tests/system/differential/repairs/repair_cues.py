"""Saves, kills and describes a session. Its cells import this module on both sides.

On REITOS, end_of() follows the cues in the symbolic link that REPAIR_CUES names. A file would count as a
changed input of the run. In plain Python, it runs the later cells that belong to a savepoint.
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

if PLAN and "rebuild" in os.environ.get("REITOS_CONTINUE", ""):
    from reitos.autosave import service

    # Only a script with gaps takes changes when it is rebuilt.
    if service._active and service._active.host.is_script:
        service._active.rebuilding.require("the test needs its set-up")


def end_of(step):
    if is_probing:
        return
    for source in later_cells.get(str(step), ()):
        exec(source, vars(sys.modules["__main__"]))
    if PLAN:
        from autosave_cues import kill_now, pause_now, save_now

        plan = json.loads(os.readlink(PLAN))
        print("in run", plan["run"])  # tells new output from that which a savepoint held
        if step == plan["kill"]:
            kill_now()
        if step == plan["fail"]:
            raise MemoryError
        if step == plan["pause"]:
            pause_now()
        if step in plan["saves"]:
            save_now()


def result_of(probe, namespace):
    try:
        with contextlib.redirect_stdout(io.StringIO()):
            return repr(eval(probe, namespace))
    except Exception as error:
        return type(error).__name__


def describe(namespace):
    """Returns descriptions of the variables, what they share, and the log."""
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
    return found


def report_only(namespace, names):
    print("report", json.dumps(describe({name: namespace[name] for name in names if name in namespace})))


def report_with_code(namespace):
    """Prints the description and hashes of the functions and methods, without changing anything."""
    # Graph cannot describe the native objects in a parser.
    found = describe({name: value for name, value in namespace.items() if name != "parser"})
    for name in found.keys() & namespace.keys():
        value = namespace[name]
        members = vars(value).values() if isinstance(value, type) else [value]
        found[f"code of {name}"] = [hash(each.__code__) for each in members
                                    if isinstance(each, types.FunctionType)]
    print("report", json.dumps(found))


def report(namespace, probes):
    """Prints the description and the results of `probes`, which may change all variables."""
    global is_probing
    found = describe(namespace)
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
