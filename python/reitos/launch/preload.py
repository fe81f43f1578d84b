"""Imports what kernels need into the zygote.

An import cannot be undone. If one fails, starts threads or uses the shell, the zygote re-executes itself
without that module. The last two causes are remembered (rejections.py); a failure may be temporary.
"""

from __future__ import annotations

import builtins
import os
import sys
import traceback
import warnings
from collections.abc import Mapping
from typing import Any, NoReturn

from reitos.launch.installed import Site
from reitos.launch.package import SCRIPT, State
from reitos.launch.rejections import Rejections
from reitos.launch.sharing import Sys, fill_pools
from reitos.launch.stash import Stash
from reitos.launch.threads import settle
from reitos.launch.variables import differing, fixed_library_variables, given_environment, start_variables

# Imported ahead as well, and visible only once a kernel imports them: at its start, or on the first
# use of a function. Which of these a version has, and when it imports them, differs.
KERNEL_MODULES = (
    "ipykernel.debugger", "sqlite3", "faulthandler", "bdb", "cmd", "pdb", "timeit",
    "pstats", "cProfile", "tornado.platform.asyncio", "IPython.core.completerlib",
    "IPython.core.debugger", "IPython.core.logger", "IPython.core.oinspect",
    "IPython.extensions.storemagic", "IPython.utils.wildcard", "executing", "stack_data", "jedi")


class ShellProbe:
    """Takes the place of the shell, which does not exist yet, while a library is preloaded.

    It can answer only `hasattr(get_ipython(), "kernel")`, and counts all other uses.
    """

    def __init__(self) -> None:
        self.unanswered = 0

    def get_ipython(self) -> ShellProbe:
        self.unanswered += 1
        return self

    def is_initialized(self) -> bool:
        self.unanswered += 1
        return False

    @property
    def kernel(self) -> ShellProbe:
        self.unanswered -= 1
        return self

    def __getattr__(self, name: str) -> Any:
        self.unanswered += 1
        raise AttributeError(name)

    def __enter__(self) -> ShellProbe:
        from IPython.core.interactiveshell import InteractiveShell

        self.shell_class = InteractiveShell
        InteractiveShell.initialized = self.is_initialized  # IPython.get_ipython() asks this first
        builtins.__dict__.update(get_ipython=self.get_ipython, __IPYTHON__=True)
        return self

    def __exit__(self, *error: object) -> None:
        del self.shell_class.initialized, builtins.__dict__["get_ipython"], builtins.__dict__["__IPYTHON__"]


class Zygote:
    """`options`: of the interpreter. `skipped`: modules that this process rejected before it re-executed."""

    def __init__(self, preload: list[str], options: list[str], skipped: list[str]) -> None:
        self.preload, self.options, self.skipped = preload, options, skipped
        self.preloaded: list[str] = []
        self.site = Site()
        self.stash = Stash()
        self.state = State()
        self.environ = given_environment()
        self.rejections = Rejections(preload, self.site, self.environ)
        self.set_by_ipykernel: dict[str, str] = {}

    def prepare(self) -> str:
        """Imports everything. Ends in exec where a module of the preload list starts threads."""
        import gc

        del sys.modules["gc"]  # a plainly started kernel has not imported it
        gc.disable()  # imports create little garbage, and one collection below is enough
        import runpy  # noqa: F401 - as `python -m` does

        import ipykernel.kernelapp

        self.set_by_ipykernel = {k: v for k, v in os.environ.items() if k not in self.environ}
        if settle() != 1:
            raise RuntimeError("importing ipykernel starts threads")
        modules, filters = set(sys.modules), list(warnings.filters)
        sys.meta_path.insert(0, self.stash)
        self.state.load()
        self.stash.hide(sorted(set(sys.modules) - modules), filters)
        for name in KERNEL_MODULES:
            self.load(name)
        for name in self.preload:
            if name not in self.skipped:
                self.load_library(name)
        import ctypes

        self.libc = ctypes.CDLL(None, use_errno=True)
        self.stash.hide(sorted(set(sys.modules) - modules), filters)
        self.give_back("ipykernel.debugger", "debugger_class")
        self.stash.basis = fixed_library_variables(os.environ)
        gc.enable()
        gc.collect()
        self.sys = Sys(self.stash.hidden)
        self.filling = fill_pools()
        gc.freeze()  # the collector would write to every object, and so copy every page
        sys._clear_type_cache()  # or each name that is replaced in it would be written to
        return ipykernel.__version__

    def load_library(self, name: str) -> None:
        if name in self.rejections.reasons:
            report_rejection(name, f"{self.rejections.reasons[name]} (remembered from an earlier start)")
            return
        with ShellProbe() as probe:
            is_loaded = self.load(name)
        if probe.unanswered:
            self.reject(name, "its import uses the IPython shell")
        if is_loaded:
            self.preloaded.append(name)

    def load(self, name: str) -> bool:
        """Imports and hides a module; false when this environment does not have it."""
        modules, filters = set(sys.modules), list(warnings.filters)
        try:
            self.stash.load(name)
        except Exception as e:
            if name in self.preload and not (isinstance(e, ImportError) and e.name == name):
                self.again_without(name, traceback.format_exc())
            return False
        if settle() != 1:
            self.reject(name, "its import starts threads")
        self.stash.hide(sorted(set(sys.modules) - modules), filters)
        return True

    def give_back(self, name: str, attribute: str) -> None:
        """A module that each kernel imports as it starts, where the class of kernels has that attribute: once
        for all, since it writes to a hundred modules."""
        from ipykernel.ipkernel import IPythonKernel

        if hasattr(IPythonKernel, attribute) and name in self.stash.hidden:
            self.stash.restore(name)
            self.set_by_ipykernel.update(self.stash.groups[name].environ)

    def reject(self, name: str, reason: str) -> NoReturn:
        self.rejections.add(name, reason)
        self.again_without(name, reason)

    def again_without(self, name: str, reason: str) -> NoReturn:
        if name in self.skipped:  # one of KERNEL_MODULES; another attempt would end here again
            raise RuntimeError(f"cannot preload {name}: {reason}")
        report_rejection(name, reason)
        restart(self.preload, self.options, [*self.skipped, name], self.environ)

    def misfits(self, env: Mapping[str, str]) -> list[str]:
        """Variables of `env` that this process has been started without."""
        seed = self.environ.get("PYTHONHASHSEED")
        if env.get("PYTHONHASHSEED", seed) != seed:
            return ["PYTHONHASHSEED"]
        return (differing(start_variables(self.environ), start_variables(env)) +
                differing(fixed_library_variables(self.environ), fixed_library_variables(env)))


def report_rejection(name: str, reason: str) -> None:
    print(f"zygote: {name} is not preloaded: {reason}", file=sys.stderr, flush=True)


def restart(preload: list[str], options: list[str], skipped: list[str], env: dict[str, str]) -> NoReturn:
    arguments = ["--options", ",".join(options), "--skip", ",".join(skipped), "--preload", ",".join(preload)]
    os.execve(sys.executable, [sys.executable, *options, SCRIPT, *arguments], env)
