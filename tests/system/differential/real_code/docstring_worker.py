"""Runs statements in IPython, in processes forked from this one:  docstring_worker.py plain|reitos MODULE...

Reads one JSON request per line and writes one JSON reply. `plain` never imports REITOS. With `reitos`, each
statement gets a new process, which loads the image that the previous one saved. The parent has imported the
modules and runs no example, so nothing reaches the next statement except through the image or a file.
"""

import contextlib
import functools
import gc
import importlib
import io
import json
import os
import random
import re
import signal
import sys
import tempfile
import traceback

import docstring_finder
import variables
from IPython.core.displayhook import DisplayHook
from IPython.core.interactiveshell import InteractiveShell
from traitlets.config import Config

CPU_LIMIT_S, TIMEOUT_S = 10, 240
STEP_CPU_LIMIT_S = 3 * CPU_LIMIT_S  # a statement that barely fits a plain run is also restored and saved
ONLY_IMPORTS = re.compile(r"pass|(import|from) [^;]*")
OUTSIDE = {"socket.connect", "socket.bind", "socket.sendto", "socket.getaddrinfo", "socket.gethostbyname",
           "webbrowser.open"}


class Results(DisplayHook):
    def write_output_prompt(self):
        """Cell numbers are not part of a result."""


class Shell(InteractiveShell):
    def showtraceback(self, *args, **options):
        """Only the type and the message are compared, and formatting frames is slow."""

    showsyntaxerror = showtraceback


def refuse_network(event, _):
    if event in OUTSIDE:
        raise PermissionError("examples run without a network")


def in_child(function, *args, cpu_limit_s=CPU_LIMIT_S):
    """The JSON result of a call in a forked process. Raises ChildProcessError if that fails."""
    reader, writer = os.pipe()
    if (pid := os.fork()) == 0:
        try:
            signal.alarm(TIMEOUT_S)
            signal.setitimer(signal.ITIMER_PROF, cpu_limit_s)
            try:
                reply = {"result": function(*args)}
            except Exception:
                reply = {"error": traceback.format_exc()}
            with open(writer, "w") as pipe:
                json.dump(reply, pipe)
        finally:
            os._exit(0)  # like a killed kernel, without finalizers
    os.close(writer)
    with open(reader) as pipe:
        text = pipe.read()
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    reply = json.loads(text or "{}")
    if "result" not in reply:
        raise ChildProcessError(reply.get("error", f"the process exited with status {status}"))
    return reply["result"]


@contextlib.contextmanager
def captured():
    with io.StringIO() as output, contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        yield output


@contextlib.contextmanager
def repeatable_entropy(seed):
    """NumPy's unseeded generators would differ between runs, and masks cannot cover every such difference."""
    if module := sys.modules.get("numpy.random.bit_generator"):
        original, module.randbits = module.randbits, random.Random(seed).getrandbits
    try:
        yield
    finally:
        if module:
            module.randbits = original


@contextlib.contextmanager
def defined_memory(source):
    """Makes torch.empty() and its kin fill their results, whose garbage can be the same in all plain runs."""
    torch = sys.modules.get("torch")
    applies = torch and "empty" in source and not torch.are_deterministic_algorithms_enabled()
    if applies:
        torch.use_deterministic_algorithms(True, warn_only=True)
    try:
        yield
    finally:
        if applies:
            torch.use_deterministic_algorithms(False)


def run_statement(shell, run, source):
    if not run["outputs"]:
        random.seed(0)
        for module, seed in ("numpy.random", "seed"), ("torch", "manual_seed"):
            if module in sys.modules:
                getattr(sys.modules[module], seed)(0)
    with captured() as output, repeatable_entropy(len(run["outputs"])), defined_memory(source):
        result = shell.run_cell(source, store_history=True)
        if not result.success:
            error = result.error_before_exec or result.error_in_exec
            print(f"raised {type(error).__name__}: {error}")
            run["failed"].append(len(run["outputs"]))
        run["outputs"].append(output.getvalue().replace(os.getcwd(), "."))


def run_plain(shell, statements):
    run = {"outputs": [], "failed": []}
    for source in statements:
        run_statement(shell, run, source)
    return {**run, "variables": variables.describe(shell)}


def step(shell, run, sources, previous, image):
    """Loads `previous`, runs `sources` and saves to `image`. Without sources, describes the variables."""
    from reitos import state
    from reitos.wording import losses
    from reitos.state.common.restored import Restored
    from reitos.state.process import patches

    run["notices"].append([])
    if previous is not None:
        notes = []
        restored = Restored(0, state.load(previous, shell.user_ns, shell, notes), notes)
        if restored.is_loss() or notes:
            run["notices"][-1].append({"text": restored.text(), "warning": restored.is_loss(),
                                       "variables": losses.variables_of(restored.summary())})
    if not sources:
        return {**run, "variables": variables.describe(shell)}
    for source in sources:
        patches.about_to_run(source, shell.user_ns)
        run_statement(shell, run, source)
    run["notices"] += [[] for _ in sources[1:]]
    with captured() as output:  # a kernel would show it under the cell
        state.save(shell.user_ns, image, shell)
        run["outputs"][-1] += output.getvalue()
    return run


def grouped(statements):
    """An import shares the process of the next statement. Every later restore covers what it binds."""
    groups = []
    for source in statements:
        if not groups or not ONLY_IMPORTS.fullmatch(groups[-1][-1]):
            groups.append([])
        groups[-1].append(source)
    return groups


def run_with_restores(shell, statements):
    run, previous = {"outputs": [], "failed": [], "notices": []}, None
    with contextlib.ExitStack() as images:
        for sources in [*grouped(statements), []]:
            image = os.memfd_create("image")
            images.callback(os.close, image)
            run = in_child(step, shell, run, sources, previous, image, cpu_limit_s=STEP_CPU_LIMIT_S)
            previous = image
    return run


def serve(requests, replies, execute, modules):
    home = os.getcwd()
    for request in map(json.loads, requests):
        with tempfile.TemporaryDirectory(dir=home) as folder:
            os.chdir(folder)
            try:
                if "run" in request:
                    reply = {"result": execute(request["run"])}
                else:
                    reply = {"result": in_child(docstring_finder.find, modules)}
            except ChildProcessError as error:
                reply = {"error": str(error)}
            os.chdir(home)
        print(json.dumps(reply), file=replies, flush=True)


def main():
    mode, *modules = sys.argv[1:]
    requests, replies = os.fdopen(os.dup(0)), os.fdopen(os.dup(1), "w")
    for fd in 0, 1:
        os.dup2(os.open(os.devnull, os.O_RDWR), fd)
    shell = Shell.instance(config=Config(HistoryManager={"enabled": False}), displayhook_class=Results)
    shell.display_formatter.active_types = ["text/plain"]
    shell.run_cell("None")  # IPython imports and compiles on first use, which every child would repeat
    execute = functools.partial(in_child, run_plain, shell)
    if mode == "reitos":
        importlib.import_module("reitos.state.process.ambient").begin()
        execute = functools.partial(run_with_restores, shell)
    sys.addaudithook(refuse_network)
    with shell.builtin_trap:
        for module in modules:
            importlib.import_module(module)
    if mode == "reitos":
        with tempfile.TemporaryFile() as image:  # likewise for what the first save sets up
            sys.modules["reitos.state"].save(shell.user_ns, image.fileno(), shell)
    gc.freeze()  # a collection in a child would copy the whole heap
    serve(requests, replies, execute, modules)


if __name__ == "__main__":
    main()
