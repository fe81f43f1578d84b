"""What a list of savepoints shows of each: its loops' counters, and the last line of output."""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Iterator
from typing import Any

from reitos.autosave.call_stack import Level, is_library
from reitos.state.frames import frame_reader
from reitos.state.process import secret_values

COUNTERS_MAX, NAME_MAX, LINE_MAX = 3, 30, 120
LIBRARY_COUNTERS = re.compile("epoch|step|batch|iteration")
LIGHTNING = "lightning.pytorch.loops.", "pytorch_lightning.loops."
ESCAPES = re.compile(r"\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(\x07|\x1b\\))")
OUTPUTS_SEARCHED = 20


def _is_counter(value: object) -> bool:
    if type(value) is int:
        return value.bit_length() < 64
    return type(value).__module__ == "numpy" and type(value).__name__.startswith(("int", "uint"))


def _counter_names(level: Level) -> Iterator[str]:
    """One for each loop: the first target of a `for`, and the first integer that a `while` tests."""
    for loop in level.path:
        if isinstance(loop, ast.For):
            nodes = getattr(loop.target, "elts", [loop.target])[:1]
        elif isinstance(loop, ast.While):
            nodes = list(ast.walk(loop.test))
            if isinstance(loop.test, ast.Constant):
                nodes = [statement.target for statement in loop.body if isinstance(statement, ast.AugAssign)]
        else:
            continue
        for node in nodes:
            if isinstance(node, ast.Name) and _is_counter(frame_reader.value_of(level.frame, node.id)):
                yield node.id
                break


def _counters(level: Level) -> Iterator[tuple[str, object]]:
    frame = level.frame
    if str(frame.f_globals.get("__name__")).startswith(LIGHTNING):  # its loops count in attributes
        trainer = getattr(frame_reader.value_of(frame, "self"), "trainer", None)
        yield "epoch", getattr(trainer, "current_epoch", None)
        yield "step", getattr(trainer, "global_step", None)
        return
    for name in _counter_names(level):
        if not is_library(frame.f_code) or LIBRARY_COUNTERS.search(name):
            yield name, frame_reader.value_of(frame, name)


def describe_counters(levels: list[Level]) -> str:
    """As in "epoch=3 step=120", outermost first. Empty if no loop counts."""
    found = (f"{name[:NAME_MAX]}={value}" for level in levels for name, value in _counters(level)
             if _is_counter(value))
    return " ".join(list(dict.fromkeys(found))[:COUNTERS_MAX])


def _masked(text: str, namespace: dict[str, Any]) -> str:
    return str(json.loads(secret_values.masked_json(text, namespace)))


def last_line(outputs: list[dict[str, Any]], namespace: dict[str, Any]) -> str:
    """Printable text without secrets. They are masked first, because a part of one would not be found."""
    for output in reversed(outputs[-OUTPUTS_SEARCHED:]):
        data = output.get("data", {})
        text = data.get("text/plain") if len(data) == 1 else output.get("text")
        if not isinstance(text, str):
            continue
        plain = _masked(ESCAPES.sub("", _masked(text, namespace)), namespace)
        for line in reversed(plain.splitlines()):
            printable = "".join(each if each.isprintable() else " " for each in line)
            if shown := " ".join(printable.split()):
                return shown if len(shown) <= LINE_MAX else shown[:LINE_MAX - 1] + "…"
    return ""
