"""Settings of the process and the standard library, as parts of the ambient state: limits, signals, locale,
warnings, logging levels and decimal contexts."""

from __future__ import annotations

import csv
import gc
import importlib
import logging
import os
import re
import resource
import signal
import socket
import sys
import threading
import time
import warnings
from typing import Any

from reitos.analysis.own_warnings import users_filters
from reitos.state.common.plain_data import loaded, plain, while_same
from reitos.state.common.reflection import class_name, find
from reitos.state.process import modules

LIMITS = {f"limit RLIMIT_{n}": getattr(resource, "RLIMIT_" + n)
          for n in ("NOFILE", "AS", "DATA", "STACK", "CORE", "FSIZE", "CPU")}


def start_method() -> Any:
    """How multiprocessing begins processes; None where it has not been used."""
    module = sys.modules.get("multiprocessing")
    return module and module.get_start_method(allow_none=True)


def set_start_method(name: str | None) -> None:
    importlib.import_module("multiprocessing").set_start_method(name, force=True)


CALLS: dict[str, tuple[Any, Any]]  # how to read a setting, and how to change it
CALLS = {"call csv": (csv.field_size_limit, csv.field_size_limit),
         "call socket": (socket.getdefaulttimeout, socket.setdefaulttimeout),
         "call collector": (gc.isenabled, lambda on: gc.enable() if on else gc.disable()),
         "call collections": (gc.get_threshold, lambda sizes: gc.set_threshold(*sizes)),
         "call stack": (threading.stack_size, threading.stack_size),
         "call processes": (start_method, set_start_method)}
if hasattr(sys, "get_int_max_str_digits"):
    CALLS["call digits"] = sys.get_int_max_str_digits, sys.set_int_max_str_digits

SIGNALS = [f"signal {n}" for n in modules.SIGNALS]

start: dict[str, Any] = {}  # process_settings() at begin()


def begin() -> None:
    start.clear()
    start.update(process_settings())


@while_same(users_filters)
def capture_warnings() -> list[tuple[Any, ...]]:
    found = []
    for action, message, category, module, line in users_filters():
        texts = [r if r is None or isinstance(r, str) else (r.pattern, r.flags) for r in (message, module)]
        name = class_name(category)
        if find(*name) is category and plain(texts):
            found.append((action, texts[0], name, texts[1], line))
    return found


def restore_warnings(filters: list[tuple[Any, ...]]) -> None:
    made = []
    for action, message, (module, name), where, line in filters:
        importlib.import_module(module)
        category = find(module, name)
        if category is not None:
            message, where = (re.compile(*r) if isinstance(r, tuple) else r for r in (message, where))
            made.append((action, message, category, where, line))
    vars(warnings)["filters"][:] = made
    warnings._filters_mutated() if hasattr(warnings, "_filters_mutated") else None


LEVELS = dict(logging._levelToName)


def capture_logging() -> dict[str, Any]:
    loggers = logging.root.manager.loggerDict
    levels = {n: (v.level, v.disabled, v.propagate) for n, v in list(loggers.items())
              if isinstance(v, logging.Logger) and (v.level or v.disabled or not v.propagate)}
    names = {n: name for n, name in logging._levelToName.items() if n not in LEVELS}
    return {"root": logging.root.level, "disable": logging.root.manager.disable, "levels": levels,
            "names": names, "warnings": vars(logging)["_warnings_showwarning"] is not None}


def restore_logging(state: dict[str, Any]) -> None:
    logging.root.setLevel(state["root"])
    logging.disable(state["disable"])
    for level, name in state.get("names", {}).items():
        logging.addLevelName(level, name)
    if state.get("warnings", False) != (vars(logging)["_warnings_showwarning"] is not None):
        logging.captureWarnings(state["warnings"])
    for name, values in state["levels"].items():
        logger = logging.getLogger(name)
        logger.setLevel(values[0])
        logger.disabled, logger.propagate = values[1:]


def context_state(c: Any) -> tuple[Any, ...]:
    return (c.prec, c.rounding, c.Emin, c.Emax, c.capitals, c.clamp,
            sorted(t.__name__ for t, on in c.traps.items() if on))


def set_context(c: Any, state: tuple[Any, ...]) -> None:
    c.prec, c.rounding, c.Emin, c.Emax, c.capitals, c.clamp = state[:6]
    for t in c.traps:
        c.traps[t] = t.__name__ in state[6]


def capture_decimal() -> tuple[Any, ...] | None:
    """Of this thread; then that which new threads begin with, where it is another one."""
    decimal = loaded("decimal")
    if decimal is None:
        return None
    own, others = context_state(decimal.getcontext()), context_state(decimal.DefaultContext)
    return own if own == others else (*own, others)


def restore_decimal(state: tuple[Any, ...]) -> None:
    import decimal
    set_context(decimal.getcontext(), state)
    set_context(decimal.DefaultContext, state[7] if len(state) > 7 else state)


def capture_interpreter() -> dict[str, Any]:
    return {"recursion": sys.getrecursionlimit(), "switch": sys.getswitchinterval()}


def restore_interpreter(state: dict[str, Any]) -> None:
    sys.setrecursionlimit(state["recursion"])
    sys.setswitchinterval(state["switch"])


def umask() -> int:
    """os.umask() would change it for other threads."""
    fd = os.open("/proc/self/status", os.O_RDONLY | os.O_CLOEXEC)
    try:
        found = re.search(rb"^Umask:\s*(\d+)", os.read(fd, 4096), re.M)
    finally:
        os.close(fd)
    if found:
        return int(found[1], 8)
    # gVisor has no such line. A file that a thread creates meanwhile is at worst private.
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


def zone() -> list[tuple[str, int]]:
    """What the process takes for local time, in winter and in summer: not always what TZ says."""
    return [(t.tm_zone, t.tm_gmtoff) for t in map(time.localtime, (1_700_000_000, 1_720_000_000))]


def process_settings() -> dict[str, Any]:
    """By name. Handlers of signals that are functions are not here (reitos.state.process.modules)."""
    found: dict[str, Any] = {name: resource.getrlimit(n)[0] for name, n in LIMITS.items()}
    found.update({name: tell() for name, (tell, _) in CALLS.items()})
    found["umask"], found["zone"] = umask(), zone()
    if "locale" in sys.modules:
        found["locale"] = sys.modules["locale"].setlocale(sys.modules["locale"].LC_ALL)
    found.update({name: f for name, (_, f) in zip(SIGNALS, modules.signals()) if type(f) is int})
    return found


def capture_process() -> dict[str, Any] | None:
    now = process_settings()
    changed = {k: v for k, v in now.items() if start.get(k, v) != v} if now != start else None
    return changed or None


def restore_process(settings: dict[str, Any]) -> None:
    for name, v in settings.items():
        kind, _, which = name.partition(" ")
        if kind == "limit":
            hard = resource.getrlimit(LIMITS[name])[1]
            resource.setrlimit(LIMITS[name], (v, hard))
        elif kind == "call":
            CALLS[name][1](v)
        elif kind == "umask":
            os.umask(v)
        elif kind == "zone":
            time.tzset()  # the environment is restored
        elif kind == "locale":
            importlib.import_module("locale").setlocale(sys.modules["locale"].LC_ALL, v)
        elif kind == "signal":
            signal.signal(int(which), signal.Handlers(v))


def reset_process() -> None:
    restore_process({name: start[name] for name in capture_process() or ()})


def capture_nested_loops() -> str | None:
    """The library that lets cells call asyncio.run(), once it is applied."""
    if hasattr(sys.modules.get("asyncio"), "_nest_patched"):
        return next(filter(sys.modules.get, ("nest_asyncio2", "nest_asyncio")), None)
    return None


def restore_nested_loops(name: str) -> None:
    importlib.import_module(name).apply()
