"""Traces, saves and kills a program. It imports this module on REITOS and in plain Python.

The plan is the target of the symbolic link that STEP_CUES names. A file would count as a changed input.
"""

import contextlib
import json
import os

_results = []


def _plan():
    return json.loads(os.readlink(os.environ["STEP_CUES"]))


def _flatten(value):
    if hasattr(value, "tolist"):
        value = value.tolist()
    if isinstance(value, (list, tuple)):
        return [number for part in value for number in _flatten(part)]
    return [value]


def noted(result):
    """Returns the step's result, which the trace gets after the weights. No witness can read it here."""
    _results.append(result)
    return result


def end_of_step(step, *weights):
    """Appends the weights, and how far the witness has come before this step's end, to the plan's trace."""
    weights += tuple(_results)
    _results.clear()
    plan = _plan()
    witnessed, unobserved = 0, contextlib.nullcontext()
    if plan["is_protected"]:
        import autosave_cues

        cell = autosave_cues.service._active
        witnessed, unobserved = cell.execution.witnessed_steps, cell.files.unobserved()
    with unobserved, open(plan["trace"], "a") as file:
        print(json.dumps([step, _flatten(weights), witnessed]), file=file)
    if step == plan.get("kill"):
        autosave_cues.kill_now()
    if step == plan.get("save_in_epoch"):
        _save()


def end_of_epoch(step):
    if step == _plan().get("save_after_epoch"):
        _save()


def _save():
    import autosave_cues

    if stop := _plan().get("stop"):
        autosave_cues.stop_now(stop)
    else:
        autosave_cues.save_now()
