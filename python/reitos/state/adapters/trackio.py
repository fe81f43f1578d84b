"""Trackio. A run is saved by its attributes, and its threads start again (objects/service_threads.py).

Stored states name finish_at_exit().
"""

from __future__ import annotations

import atexit
import importlib
import sys

from reitos.state.objects.built_in import BuiltIn

adapter = BuiltIn("trackio", tested="0.47")
adapter.needs("trackio", "_atexit_registered", "_cleanup_current_run")
EXIT = adapter.patch("Trackio's exit handler", "Registers it again, so that a restored run sends all logs.")

# Before their loops, these connect if necessary, or read the counters of the present machine.
adapter.services("trackio.run.Run", "_init_client_background")
adapter.services("trackio.cpu.CpuMonitor", "_monitor_loop")
adapter.resource("capture of the console", "trackio.console.ConsoleCapture")
adapter.process_state("trackio._atexit_registered")


def finish_at_exit(is_wanted: bool | None) -> None:
    variables = vars(importlib.import_module("trackio"))
    if is_wanted and not variables["_atexit_registered"]:
        EXIT.install(atexit.register, variables["_cleanup_current_run"])
        variables["_atexit_registered"] = True


@adapter.library_state("exit_handler", finish_at_exit)
def has_exit_handler() -> bool | None:
    return getattr(sys.modules.get("trackio"), "_atexit_registered", None) or None
