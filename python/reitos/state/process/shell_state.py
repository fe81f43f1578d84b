"""IPython's history, results, aliases and compiler flags: the part `shell` of the ambient state."""

from __future__ import annotations
import __future__

import functools
import operator
import re
import sys
from typing import Any

from reitos import _state
from reitos.patches.patching import Patch
from reitos.state.process import cell_files, input_history, secret_values

# What `from __future__ import ...` has set for all later cells.
FUTURE = functools.reduce(operator.or_, (
    getattr(__future__, name).compiler_flag for name in __future__.all_feature_names))

DEBUG = Patch("shell.debugger", "After a restore, lets %debug explain that stack frames are gone.")


def capture_shell(shell: Any, aliases: list[tuple[str, str]] | None = None) -> dict[str, Any]:
    """Sources of cells and their count. Results are names (_3); which of them are _, __ and ___ is here. What
    each cell changes stands together or grows at its end, so that little of it is stored again.

    aliases: the result of own_aliases(), if the caller knows it.
    """
    if aliases is None:
        aliases = own_aliases(shell)
    out = shell.user_ns.get("_oh", {})
    shown = _state.names_bound_to(out, [shell.user_ns.get(n) for n in ("_", "__", "___")])
    numbers = {id(out[n]): n for n in shown}
    last = {n: numbers.get(id(shell.user_ns.get(n))) for n in ("_", "__", "___")}
    return {"aliases": aliases, "future": getattr(shell.compile, "flags", 0) & FUTURE,
            "folders": ([*map(str, shell.user_ns.get("_dh", ()))], [*map(str, shell.dir_stack)]),
            "failed": hasattr(sys, "last_traceback"),
            "files": cell_files.capture(shell),
            "count": shell.execution_count, "last": last,
            **input_history.capture(list(shell.user_ns.get("_ih", ())))}


def number_inputs(shell: Any, last: int, source: str) -> None:
    """In[n] is the source of cell [n], also behind one that was lost with the process."""
    for inputs in shell.user_ns["_ih"], shell.history_manager.input_hist_raw:
        inputs += [""] * (shell.execution_count - len(inputs))
        if 0 < last < len(inputs):
            inputs[last] = shell.user_ns[f"_i{last}"] = inputs[last] or source
    set_last_inputs(shell)


def set_last_inputs(shell: Any) -> None:
    """_i, _ii and _iii, which the next cell moves on."""
    inputs, history = shell.user_ns["_ih"], shell.history_manager
    for k, name in enumerate(("_i00", "_i", "_ii", "_iii"), 1):
        setattr(history, name, inputs[-k] if k <= len(inputs) else "")
    shell.user_ns.update({name: getattr(history, name) for name in ("_i", "_ii", "_iii")})


def own_aliases(shell: Any) -> list[tuple[str, str]]:
    manager = shell.alias_manager
    known = {*manager.default_aliases, *manager.user_aliases}
    return [(name, command) for name, command in manager.aliases if (name, command) not in known]


def explain_debug(shell: Any) -> None:
    """A traceback holds frames, which end with their process."""
    plain = shell.debugger

    def debugger(force: bool = False) -> None:
        if force and not hasattr(sys, "last_traceback"):
            print("Stack frames are not restored. Run the failed cell again to debug it.")
        else:
            plain(force)

    DEBUG.replace(shell, "debugger", debugger)


def restore_shell(state: dict[str, Any], shell: Any) -> None:
    ns, state = shell.user_ns, {**state, "in": input_history.read(state)}
    if state.get("failed") and not hasattr(sys, "last_traceback"):
        explain_debug(shell)
    ns["_ih"][:] = shell.history_manager.input_hist_raw[:] = state["in"]
    for i, source in enumerate(state["in"][1:], 1):
        ns.setdefault(f"_i{i}", source)  # it may be a variable
    set_last_inputs(shell)
    for name in list(ns):
        if isinstance(name, str) and re.fullmatch(r"_\d+", name):
            ns["_oh"][int(name[1:])] = ns[name]
    for name, number in state["last"].items():
        if number in ns["_oh"]:
            ns[name] = shell.user_ns_hidden[name] = ns["_oh"][number]  # else IPython takes it for the user's
            setattr(shell.displayhook, name, ns[name])
    shell.displayhook.check_for_underscore()  # gettext.install() may have taken it
    shell.execution_count = state["count"]
    if "folders" in state:  # for `%cd -` and %popd
        ns["_dh"][:], shell.dir_stack[:] = state["folders"]
    if hasattr(shell.compile, "flags"):
        shell.compile.flags = shell.compile.flags & ~FUTURE | state.get("future", 0)
    cell_files.restore(shell, state["files"], state["in"])
    for name, command in state["aliases"]:
        if not secret_values.is_incomplete(command):
            shell.alias_manager.define_alias(name, command)
    for name in state.get("extensions", ()):  # in older images
        if name not in shell.extension_manager.loaded:
            shell.extension_manager.load_extension(name)
