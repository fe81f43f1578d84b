"""Routes TaskVine's tasks through the task cache, by running their commands under vine_command.py
and their libraries under vine_library.py.

The lookup happens on the worker, because only there can a task's undeclared inputs be audited and checked.
A worker that does not share the cache folder and the kernel's interpreter runs the plain command.
"""

from __future__ import annotations

import functools
import os
import pickle
import shlex
import sys
from collections.abc import Callable
from typing import Any

from reitos.audit import events
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.programs import find_library
from reitos.tasks.cache import TaskCache
from reitos.tasks.executor_hooks import LOAD_PACKAGE
from reitos.tasks.fingerprint import Fingerprint, Uncacheable, library_folders
from reitos.tasks.vine_command import Request
from reitos.tasks.vine_library import REQUEST_FIELD

LIBRARY_COMMAND = "python library_code.py"
SUFFIX = ".vine"
FAILURES = Uncacheable, OSError, AttributeError  # the last: another version of TaskVine

TASKS = Patch("TaskVine's Manager and Task.command", "With a task cache, runs tasks through it.")


def _write_request(request: Request, suffix: str) -> str:
    path = request.cache.run_folder / (os.urandom(8).hex() + suffix)
    path.write_bytes(pickle.dumps(request))
    return str(path)


def _wrap_command(task: Any, request_path: str, module: str, python: str, test: str) -> None:
    """The worker runs `module` with the shell command `python` if `test` holds for the kernel's interpreter."""
    program = f"exec({LOAD_PACKAGE!r}); from reitos.tasks.{module} import main; main()"
    file, library = map(shlex.quote, (request_path, find_library("libreitos-audit.so")))
    plain = f"/bin/sh -c {shlex.quote(task.command)}"
    if task.command == LIBRARY_COMMAND:  # the worker appends arguments
        plain = f'exec {LIBRARY_COMMAND} "$@"'
    script = (
        f"if [ -O {file} ] && [ {test} {shlex.quote(sys.executable)} ] && [ -r {library} ]; then "
        f'LD_PRELOAD={library}"${{LD_PRELOAD:+:$LD_PRELOAD}}" exec {python} -c {shlex.quote(program)} {file} '
        f'"$@"; else {plain}; fi'
    )
    # One simple command, because a worker may put an environment's launcher before it.
    wrapped = shlex.join(["/bin/sh", "-c", script, "sh"])
    task._reitos_commands = {wrapped: task.command}
    task.set_command(wrapped)


def _prepare_library(cache: TaskCache, task: Any, functions: object, options: dict[str, Any]) -> None:
    if options.get("exec_mode", "fork") != "fork":
        raise Uncacheable("shares the state of its library with other calls")
    if task.command != LIBRARY_COMMAND:
        raise Uncacheable("runs in a library with its own command")
    call = Fingerprint((functions, options), may_assign_globals=True).digest
    request = Request(cache, task.command, library_folders(), call, pickles=("library_info.clpk",))
    _wrap_command(task, _write_request(request, ""), "vine_library", "python", '"$(command -v python)" -ef')


def _prepare_task(cache: TaskCache, manager: Any, task: Any) -> None:
    request = Request(cache, task.command, library_folders())
    if task.get_libray_provided():  # TaskVine's spelling
        raise Uncacheable("is a library")
    if name := task.get_library_required():
        unknown = Uncacheable("runs in a library that is not audited")
        if failure := getattr(manager._library_table.get(name), "_reitos_failure", unknown):
            raise failure.with_traceback(None)
        request.call, request.pickles = Fingerprint(task._event, may_assign_globals=True).digest, ("infile",)
        task._event[REQUEST_FIELD] = _write_request(request, SUFFIX)
        return
    if call := getattr(task, "_fn_def", None):  # its pickle differs from kernel to kernel
        request.call, request.call_id = Fingerprint(call, may_assign_globals=True).digest, task._id
        request.pickles = f"f_{task._id}", f"a_{task._id}"
    python = shlex.join([sys.executable, "-I"])
    _wrap_command(task, _write_request(request, SUFFIX), "vine_command", python, "-x")


def _hook(current: Callable[[], TaskCache | None], vine: Any) -> None:
    plain_submit, plain_command = vine.Manager.submit, vine.Task.command.fget
    plain_create = vine.Manager.create_library_from_functions

    def get_command(task: Any) -> str:
        command = plain_command(task)
        return getattr(task, "_reitos_commands", {}).get(command, command)

    @functools.wraps(plain_submit)
    def submit(manager: Any, task: Any) -> Any:
        events.record(events.UNTRACEABLE, "a TaskVine manager")  # the cell does not see what its tasks read
        if cache := current():
            try:
                with events.paused():
                    _prepare_task(cache, manager, task)
            except FAILURES as error:
                cache.note_failure(error)
        return plain_submit(manager, task)

    @functools.wraps(plain_create)
    def create_library(manager: Any, *args: Any, **options: Any) -> Any:
        task = plain_create(manager, *args, **options)
        if cache := current():
            task._reitos_failure = None
            try:
                with events.paused():
                    _prepare_library(cache, task, args, options)
            except FAILURES as error:
                task._reitos_failure = error
        return task

    TASKS.replace(vine.Manager, "create_library_from_functions", create_library)
    TASKS.replace(vine.Manager, "submit", submit)
    TASKS.replace(vine.Task, "command", property(get_command))


def install(current: Callable[[], TaskCache | None]) -> None:
    """Call once. `current` returns the cache for tasks submitted now, or None to run them uncached."""
    import_hooks.when_imported("ndcctools.taskvine", functools.partial(_hook, current))


def count_unclaimed(cache: TaskCache) -> int:
    """The tasks that no worker has looked up."""
    return len(list(cache.run_folder.glob("*" + SUFFIX)))
