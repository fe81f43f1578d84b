"""Installs the wrappers of the libraries' functions that start ranks. The adapters call this."""

from __future__ import annotations

import functools
import sys
from typing import Any

from reitos.adapters import Adapter
from reitos.patches.patching import Patch
from reitos.state.pytorch import launcher_calls

SPAWN = "torch.multiprocessing.spawn"


def follow_torch(patch: Patch, package: Any) -> None:
    module = sys.modules[SPAWN]  # the package's attribute of that name is the function
    for name in "spawn", "start_processes":
        wrapper = launcher_calls.wrap_launcher(patch, getattr(module, name))
        patch.replace(module, name, wrapper)
        patch.replace(package, name, wrapper)


def follow_elastic(patch: Patch, api: Any) -> None:
    """Covers ranks that run a function. For those that run a command, see script/front_ends."""
    launcher = api.elastic_launch
    patch.replace(launcher, "__call__", launcher_calls.wrap_launcher(patch, launcher.__call__))


def follow_lightning(adapter: Adapter, patch: Patch, package: str) -> None:
    """package: one with the Trainer's or Fabric's strategies."""

    @adapter.attributes(f"{package}.strategies.launchers.multiprocessing._MultiProcessingLauncher")
    def without_processes(launcher: Any) -> dict[str, Any]:
        """They have ended, or else their parent is waiting and takes no savepoint."""
        return {name: [] if name == "procs" else value for name, value in vars(launcher).items()}

    @adapter.on_import(f"{package}.strategies.launchers.multiprocessing")
    def wrap_spawning(module: Any) -> None:
        launcher = module._MultiProcessingLauncher
        patch.replace(launcher, "launch", launcher_calls.wrap_launcher(patch, launcher.launch))

    @adapter.on_import(f"{package}.strategies.launchers.subprocess_script")
    def wrap_repeating(module: Any) -> None:
        plain = module._SubprocessScriptLauncher._call_children_scripts

        @functools.wraps(plain)
        def call_children_scripts(launcher: Any) -> None:
            if launcher_calls.find_part is None:
                plain(launcher)
                return
            launcher_calls.part("same_script").launch(launcher, plain, module)

        patch.replace(module._SubprocessScriptLauncher, "_call_children_scripts", call_children_scripts)
