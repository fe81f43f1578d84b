"""Runs a script or notebook until its fault, and continues it as a user would.

    with Script(text) as run:               # the loop calls step_cues.tick(step, values...)
        run.edit("SIZE = 8", "SIZE = 4")
        plan = run.plan()                   # the JSON of a dry run
        steps = run.resume("apply").steps   # what tick() has got since the savepoint

This process holds the store, and has imported the engine. Each process of a run is a fork of it, and so starts
at once. A script enters where `reitos run` does, and a notebook runs on host.py. The scratch processes of a
set-up run the real code in the real sandbox, and are forks of scratch_server.py.
"""

import atexit
import contextlib
import gc
import json
import os
import select
import signal
import socket
import sys
import tempfile
import traceback
from dataclasses import dataclass
from pathlib import Path

import step_cues
from reitos.script import command
from reitos.script.common import preload
from reitos.state.common.mark import Mark

from in_memory.host import MemoryHost, Shell
from in_memory.scratch_server import ScratchServer
from in_memory.store import NEVER_S, Store

SCRIPT = "train.py"
RUN_FILE = "train.py.resume"
START = "from reitos.script.command import main; main()"
PACKET_MAX = 1 << 17  # of a control socket

scratch_server = ScratchServer()
preload.import_for_start()
preload.import_for_continuing()
gc.freeze()  # so that a fork neither searches nor copies the engine's objects


@dataclass
class Result:
    has_succeeded: bool
    output: str  # with the notices and errors

    @property
    def steps(self):
        lines = [line for line in self.output.splitlines() if line.startswith(step_cues.PREFIX)]
        return [json.loads(line.removeprefix(step_cues.PREFIX)) for line in lines]

    @property
    def plan(self):
        lines = [line for line in self.output.splitlines() if line.startswith('{"outcome"')]
        assert len(lines) == 1, self.output
        return json.loads(lines[0])


class Run(contextlib.ExitStack):
    """Has a folder and a store, and at most one process. `fault` is "kill" or "error"."""

    def __init__(self, fault, files):
        super().__init__()
        root = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="run-")))
        self.folder = root / "work"
        self.folder.mkdir()
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)
        (self.folder / step_cues.FAULT_LINK).symlink_to(fault)
        self._data = root / "data"
        (self._data / "run").mkdir(parents=True)
        self._store = Store()
        self._store_path = str(self._data / "run/state.sock")
        self._listener = self.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET))
        with contextlib.ExitStack() as cleanup:  # the path may be too long for an address
            folder = os.open(self._data / "run", os.O_PATH)
            cleanup.callback(os.close, folder)
            self._listener.bind(f"/proc/self/fd/{folder}/state.sock")
        self._listener.listen()
        self._connections = []
        self._output = self.enter_context(open(self._data / "output", "a+"))  # noqa: SIM115
        self._pid = 0
        self.callback(self._kill)

    def _fork(self, main):
        """Starts a process that calls main(control), where `control` is a socket to this process."""
        assert not self._pid
        self._control, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        sys.stdout.flush()
        self._pid = os.fork()
        if self._pid:
            theirs.close()
            return
        status = 1
        try:
            atexit._clear()  # the test's handlers would remove the folder
            self._control.close()
            os.chdir(self.folder)
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.dup2(os.open(self._output.name, os.O_WRONLY | os.O_APPEND), 1)
            os.dup2(1, 2)
            sys.stdout.reconfigure(line_buffering=True)
            os.environ.update(REITOS_PROTECTION_CHECKS="off", IPYTHONDIR=str(self._data))
            scratch_server.use()
            main(theirs)
            status = 0
        except BaseException:
            traceback.print_exc()
        finally:
            atexit._run_exitfuncs()
            os._exit(status)

    def _serve(self):
        """Answers the process until its control socket has a packet or is closed. Returns the packet."""
        while True:
            sources = [*scratch_server.unattended(), self._listener, *self._connections, self._control]
            ready = select.select(sources, [], [])[0][0]
            if ready is self._control:
                with contextlib.suppress(ConnectionResetError):  # it has died before reading a request
                    return ready.recv(PACKET_MAX)
                return b""
            if ready in scratch_server.unattended():
                scratch_server.start()
            elif ready is self._listener:
                self._connections.append(self.enter_context(ready.accept()[0]))
            elif not self._store.serve(ready):
                self._connections.remove(ready)

    def _reap(self):
        """Waits for the process, and returns its exit status, which is negative for a signal."""
        self._control.close()
        pid, self._pid = self._pid, 0
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    def _kill(self):
        if self._pid:
            os.kill(self._pid, signal.SIGKILL)
            self._reap()

    def _remove_fault(self, first):
        """Checks that the first attempt has come to its fault, and lets later ones pass it."""
        assert [step for step, *_ in first.steps[-1:]] == [step_cues.FAULTY_STEP], first.output
        self.first = first
        (self.folder / step_cues.FAULT_LINK).unlink()
        (self.folder / step_cues.FAULT_LINK).symlink_to("none")


class Script(Run):
    def __init__(self, text, fault="kill", files=()):
        super().__init__(fault, {SCRIPT: text, **dict(files)})
        self._remove_fault(self.run())

    def run(self, *arguments, **variables):
        """Does what `reitos run train.py --resume` does, with these environment variables."""
        def main(control):
            run_file = os.open(RUN_FILE, os.O_RDWR | os.O_CREAT)
            os.set_inheritable(run_file, True)
            control.set_inheritable(True)
            words = [self._data, "script", control.detach(), RUN_FILE, run_file, NEVER_S, "", "", 0, ""]
            sys.argv[:] = "-c", *map(str, words), SCRIPT, *arguments
            sys.orig_argv[:] = sys.executable, "-c", START, *sys.argv[1:]
            os.environ.update(variables)
            command.main()

        self._fork(main)
        self._serve()
        return Result(self._reap() == 0, self._output.read())

    def edit(self, old, new):
        text = (self.folder / SCRIPT).read_text()
        assert old in text
        (self.folder / SCRIPT).write_text(text.replace(old, new))

    def plan(self):
        return self.run(REITOS_DRY_RUN="json").plan

    def resume(self, answer=""):
        """Continues the run. `answer` is "apply", "as-saved" or empty."""
        return self.run(REITOS_CONTINUE=answer)


class Kernel(Run):
    """A run whose process executes cells. After a kill, the next cell starts a new process, which restores."""

    def __init__(self, fault, files):
        super().__init__(fault, files)
        self._start(restores=False)

    def _make_executor(self, restores):
        """In a new process, returns the function that runs a cell there. JSON must take its result."""
        raise NotImplementedError

    def _start(self, restores):
        def main(control):
            (self._data / "began").write_bytes(bytes(Mark.SIZE))
            os.environ["REITOS_BEGAN"] = str(self._data / "began")
            execute = self._make_executor(restores)
            while request := control.recv(PACKET_MAX):
                control.send(json.dumps(execute(*json.loads(request))).encode())

        self._fork(main)

    def _request(self, code, cell_id, metadata):
        """Runs a cell. Returns the executor's result, or None if the process was killed, and the output."""
        if not self._pid:
            (self._data / "began").rename(self._data / "began.old")  # as the shim does
            self._start(restores=True)
        self._control.send(json.dumps([code, cell_id, metadata]).encode())
        if reply := self._serve():
            return json.loads(reply), self._output.read()
        status, output = self._reap(), self._output.read()
        assert status == -signal.SIGKILL, output
        return None, output


class Notebook(Kernel):
    """The last of `cells` has the loop."""

    def __init__(self, cells, fault="error", files=()):
        super().__init__(fault, dict(files))
        self.cells = list(cells)
        self._later_cells = 0
        for index in range(len(cells) - 1):
            result = self.rerun(index)
            assert result.has_succeeded, result.output
        self._remove_fault(self.rerun(len(cells) - 1))

    def _make_executor(self, restores):
        shell = Shell(MemoryHost(), self._store_path, restores, sys.stderr.fileno())
        return lambda *request: shell.execute(*request).success

    def _execute(self, code, cell_id, metadata):
        has_succeeded, output = self._request(code, cell_id, metadata)
        return Result(bool(has_succeeded), output)

    def rerun(self, index):
        """Runs one of `cells`."""
        return self._execute(self.cells[index], f"cell-{index}", {})

    def run(self, code):
        """Runs a new cell. As in JupyterLab, the request brings the present text of `cells`."""
        self._later_cells += 1
        entries = [{"id": f"cell-{index}", "source": source} for index, source in enumerate(self.cells)]
        return self._execute(code, f"later-{self._later_cells}",
                             {"reitos_cells": entries, "reitos_source": self.cells[-1]})

    def edit(self, old, new, runs=True):
        """Edits the cells. With `runs`, those before the loop's cell then run again."""
        edited = [index for index, source in enumerate(self.cells) if old in source]
        assert edited
        for index in edited:
            self.cells[index] = self.cells[index].replace(old, new)
            if runs and index < len(self.cells) - 1:
                result = self.rerun(index)
                assert result.has_succeeded, result.output

    def plan(self):
        return self.run("%reitos continue --dry-run --json").plan

    def resume(self, answer=""):
        """Continues the run. `answer` is "apply", "as-saved" or empty."""
        return self.run(f"%reitos continue --{answer}" if answer else "%reitos continue")
