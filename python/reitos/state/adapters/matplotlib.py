"""Matplotlib."""

from __future__ import annotations

import copyreg
import functools
import importlib
import itertools
import operator
import os
import sys
import types
from typing import TYPE_CHECKING, Any

from reitos.state.common.plain_data import loaded, plain
from reitos.state.common.reflection import cell_content, class_name
from reitos.state.common.saved_as import AS_REDUCE, How
from reitos.state.common.user_code import MAIN_MODULES
from reitos.state.objects.built_in import BuiltIn
from reitos.state.process import traits

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers

adapter = BuiltIn("matplotlib", oldest="3.7", tested="3.11")
adapter.process_state("matplotlib.rcParams*", "matplotlib.colors._colors_full_map")  # saved in other ways

# What is made of these listens to a figure, by methods of its own: sliders, animations.
CONNECTED = {"matplotlib.widgets", "matplotlib.animation"}


@adapter.handler("matplotlib.RcParams")
def settings(save: Handlers, v: Any) -> How:
    return save.settings(v)


@adapter.handler("matplotlib.cbook.CallbackRegistry")
def callbacks(save: Handlers, v: Any) -> How:
    """Its reducer leaves the notebook's functions out, and counts on each time."""
    kept = {signal: {n: f for n, ref in found.items()
                     if (f := ref()) is not None and (n in v._pickled_cids or is_ours(save, f))}
            for signal, found in v.callbacks.items()}
    state = {**vars(v), "callbacks": kept, "_func_cid_map": None, "_cid_gen": int(repr(v._cid_gen)[6:-1])}
    return AS_REDUCE, (vars(copyreg)["__newobj__"], (type(v),), state)


def is_ours(save: Handlers, f: Any) -> bool:
    """A function of the notebook, or one of a library around it."""
    todo, seen = [f], set()
    while todo:
        f = todo.pop()
        while isinstance(f, (functools.partial, types.MethodType)):
            if class_name(type(getattr(f, "__self__", None)))[0] in CONNECTED:
                return True
            f = f.func if isinstance(f, functools.partial) else f.__func__
        of = f.__self__ if isinstance(f, types.BuiltinMethodType) else None
        if class_name(type(f))[0] in MAIN_MODULES or not isinstance(of, (types.ModuleType, type(None))):
            return True  # an object that can be called; `found.append`
        if isinstance(f, types.FunctionType) and id(f) not in seen:
            if f.__globals__ is save.live:
                return True
            seen.add(id(f))
            todo += itertools.chain(*map(cell_content, f.__closure__ or ()))
    return False


# ---- %run, which after %matplotlib draws the figures when its script ends ----


def restore_runner(has_drawn: bool | None) -> None:
    shell = traits.shell_now()
    if shell is None:
        return
    magics = shell.magics_manager.registry["ExecutionMagics"]
    tools = importlib.import_module("IPython.core.pylabtools")
    magics.default_runner = None
    if has_drawn is not None:
        pyplot: Any = importlib.import_module("matplotlib.pyplot")
        magics.default_runner = tools.mpl_runner(shell.safe_execfile)
        pyplot.draw_if_interactive = tools.flag_calls(pyplot.draw_if_interactive)
        pyplot.draw_if_interactive.called = has_drawn


@adapter.library_state("runner", restore_runner)
def capture_runner() -> bool | None:
    shell, pyplot = traits.shell_now(), loaded("matplotlib.pyplot")
    magics = shell and pyplot and shell.magics_manager.registry.get("ExecutionMagics")
    if not magics or getattr(magics.default_runner, "__name__", "") != "mpl_execfile":
        return None
    return bool(getattr(pyplot.draw_if_interactive, "called", False))


# ---- settings: parts of the ambient state ----


def capture_backend() -> str | None:
    matplotlib = loaded("matplotlib")
    name = matplotlib and dict.get(matplotlib.rcParams, "backend")
    return name if isinstance(name, str) and name != os.environ.get("MPLBACKEND") else None


def restore_backend(name: str) -> None:
    """Before figures are made."""
    matplotlib = importlib.import_module("matplotlib")
    if "matplotlib.pyplot" in sys.modules:
        matplotlib.use(name)
    else:
        matplotlib.rcParams["backend"] = name


def read_options() -> dict[str, Any] | None:
    matplotlib = loaded("matplotlib")
    if matplotlib is None:
        return None
    defaults = map(dict.get, itertools.repeat(matplotlib.rcParamsDefault), dict.keys(matplotlib.rcParams))
    differs = map(operator.ne, dict.values(matplotlib.rcParams), defaults)  # hundreds, around every cell
    return {k: v for k, v in itertools.compress(dict.items(matplotlib.rcParams), differs) if k != "backend"}


def capture_matplotlib() -> Any:
    values = read_options()
    return values and {k: v for k, v in values.items() if plain(v)}


def restore_matplotlib(values: dict[str, Any]) -> None:
    matplotlib = importlib.import_module("matplotlib")
    for name in (read_options() or {}).keys() - values.keys():
        matplotlib.rcParams[name] = dict.get(matplotlib.rcParamsDefault, name)
    for name, v in values.items():
        if name in matplotlib.rcParams:
            matplotlib.rcParams[name] = v


def capture_figures() -> dict[str, Any] | None:
    """In which formats the inline backend shows figures, once there was one: {format: options}."""
    tools, figure = loaded("IPython.core.pylabtools"), loaded("matplotlib.figure")
    if not tools or not figure or not loaded("matplotlib_inline.backend_inline"):
        return None
    if traits.shell_now() is None:  # a script that has inherited a kernel's MPLBACKEND
        return None
    found, formatters = {}, traits.shell_now().display_formatter.formatters
    for kind in "image/png", "image/svg+xml", "image/jpeg", "application/pdf":
        f = formatters[kind].type_printers.get(figure.Figure)
        if getattr(f, "func", None) in (tools.print_figure, tools.retina_figure):
            options = {k: v for k, v in f.keywords.items() if k != "base64"}
            found[options.pop("fmt", "retina")] = options
    return found if plain(found) else None


def restore_figures(formats: dict[str, Any]) -> None:
    importlib.import_module("matplotlib_inline.backend_inline")  # takes its place in the shell
    options = {k: v for found in formats.values() for k, v in found.items()}
    sys.modules["IPython.core.pylabtools"].select_figure_formats(traits.shell_now(), set(formats), **options)


def set_option(name: str, value: Any) -> None:
    importlib.import_module("matplotlib").rcParams[name] = value
