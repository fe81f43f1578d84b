"""Lightning's strategy "ddp": the script is rank 0, and starts itself again for each other rank.

Those become runs, and the script joins their job. It records how it started them. If it continues at a
savepoint of the job, it first starts them again, because all ranks load together. Its end finishes all runs.
"""

from __future__ import annotations

import importlib
import json
import os
import subprocess
import sys
import types
from collections.abc import Callable
from dataclasses import asdict, replace
from typing import Any

from reitos.autosave import service
from reitos.autosave.files.inputs import arguments
from reitos.patches.patching import Patch
from reitos.script import Refused
from reitos.script.children import child_programs, parent, waits
from reitos.script.common import job as records
from reitos.script.common import launch as ranks_launch
from reitos.script.common import runs
from reitos.script.common.launch import Job
from reitos.script.common.step import FALLBACK, Step
from reitos.state.process import environment
from reitos.wording.messages import message

END_S = 120  # for the other ranks to end after the script

POPEN = Patch("subprocess in Lightning's launchers", "While Lightning starts its ranks: makes each a run.")

_processes: list[subprocess.Popen[bytes]] = []
_termination: parent.Termination | None = None


class RankPopen:
    """What Lightning holds in place of a Popen. In a job that continues, it refers to the new process."""

    def __init__(self, index: int) -> None:
        self.index = index

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_") or not _processes:  # as in reitos.load()
            raise AttributeError(name)
        if name == "returncode" and _termination and _termination.is_stopping():
            return None  # Lightning would kill the ranks that are still storing their savepoints
        return getattr(_processes[self.index], name)


def _name(key: str) -> str:
    return f"{key}-script"


def _start(key: str, job: Job, command: dict[str, Any], variables: dict[str, str]) -> RankPopen:
    own, rank = runs.of_script, len(_processes) + 1
    assert own is not None and child_programs.parent_run is not None
    script, words = child_programs.parent_run.script, command["words"]
    module, arguments = (words[2], words[3:]) if words[1] == "-m" else ("", words[2:])
    step = Step(job.folder, "", own.launch_folder(_name(key)), module, words, rank, job.size)
    words, added = own.command(own.run_file(_name(key), rank), words[:1],
                               [script.path if module else words[1], *arguments], step)
    added[ranks_launch.VARIABLE] = json.dumps(asdict(replace(job, rank=rank)))
    if not job.is_repeated:
        added[FALLBACK] = command["words"][0]
    added["REITOS_STATE_AUTOSAVE"] = str(waits.keeper().interval)
    _processes.append(subprocess.Popen(words, env={**variables, **added}, cwd=command["folder"]))
    runs.note_ranks(job, [process.pid for process in _processes])
    return RankPopen(rank - 1)


def _pass_on_sigterm() -> None:
    global _termination
    _termination = parent.Termination(lambda: [each.pid for each in _processes if parent.is_running(each.pid)])


def _adopt_ranks(launcher: Any, plain: Callable[[Any], None], module: Any) -> None:
    """Gives a set-up that runs again the ranks that start_again() has started, in place of new ones."""
    ranks = map(RankPopen, range(len(_processes)))
    POPEN.replace(module, "subprocess", types.SimpleNamespace(Popen=lambda *args, **options: next(ranks)))
    try:
        plain(launcher)
    finally:
        module.subprocess = subprocess


def launch(launcher: Any, plain: Callable[[Any], None], module: Any) -> None:
    """In place of the launcher's _call_children_scripts(), which is `plain`."""
    run, own, cell = child_programs.parent_run, runs.of_script, service._active
    if cell and cell.rebuilding.is_setting_up and _processes and not launcher.procs:
        _adopt_ranks(launcher, plain, module)
        return
    if not (run and own and cell and parent.can_have_ranks()) or _processes or launcher.num_nodes != 1:
        plain(launcher)
        return
    key, commands = cell.execution.key, []
    try:
        with waits.keeper().files.unobserved():
            own.release(lambda name: name == _name(key))  # of an attempt whose ranks took no savepoint
            job = own.new_job(_name(key), launcher.num_processes, is_repeated=False)
    except OSError as error:
        parent.tell_unsaved(message("ranks-folder-unprepared", why=error))
        plain(launcher)
        return

    def popen(words: list[str], env: dict[str, str], cwd: str | None) -> RankPopen:
        changes = environment.capture_environment()  # without secrets
        commands.append({"words": list(words), "folder": cwd or os.getcwd(), "removed": changes["removed"],
                         "changed": {**changes["changed"], "LOCAL_RANK": env["LOCAL_RANK"]}})
        return _start(key, job, commands[-1], env)

    POPEN.replace(module, "subprocess", types.SimpleNamespace(Popen=popen))
    try:
        plain(launcher)
    finally:
        module.subprocess = subprocess
    record = {"module": module.__name__,
              "commands": [{**command, "words": arguments.masked(command["words"])} for command in commands]}
    if sys.argv[1:] == run.script.arguments:  # each command has them after the program
        record["argument_count"] = len(run.script.arguments)
    records.write_json(own.script_record(key), record)
    _pass_on_sigterm()
    run.join(job)


def takes_new_arguments(key: str) -> bool:
    """Returns whether start_again() can give the ranks this process's arguments."""
    assert runs.of_script is not None
    return "argument_count" in (records.read_json(runs.of_script.script_record(key)) or {})


def start_again(key: str) -> Job:
    """Before a savepoint of rank 0 is loaded. Raises Refused."""
    assert runs.of_script is not None
    record = records.read_json(runs.of_script.script_record(key))
    if record is None:
        raise Refused(message("rank-record-damaged", path=runs.of_script.script_record(key),
                              start_over=message("start-run-over", path=runs.of_script.start_over)))
    job = runs.of_script.new_job(_name(key), len(record["commands"]) + 1, is_repeated=True)
    for command in record["commands"]:
        if "argument_count" in record:
            assert child_programs.parent_run is not None
            start = 3 if command["words"][1] == "-m" else 2
            end = start + record["argument_count"]
            command["words"][start:end] = child_programs.parent_run.script.arguments
        else:
            command["words"] = arguments.CommandLine(command["words"]).spelled_as(arguments.given)
            if missing := arguments.describe_missing(command["words"]):
                raise Refused(missing)
        kept = {name: value for name, value in os.environ.items() if name not in command["removed"]}
        _start(key, job, command, {**kept, **command["changed"]})
    _pass_on_sigterm()
    return job


def observe_again(key: str) -> None:
    """After the load: Lightning's thread ends the job if a rank dies."""
    assert runs.of_script is not None
    record = records.read_json(runs.of_script.script_record(key))
    assert record is not None
    ranks = [RankPopen(index) for index in range(len(_processes))]
    importlib.import_module(record["module"])._launch_process_observer(ranks)


def abandon() -> None:
    """The job does not continue, so the ranks that start_again() has started must not run."""
    for process in _processes:
        process.kill()
        process.wait()
    _processes.clear()
    if _termination:
        _termination.close()


def await_stop() -> None:
    """From any thread, just before the script dies of SIGTERM."""
    if _termination:
        _termination.await_ranks()


def await_end() -> None:
    """Raises OSError."""
    try:
        for process in _processes:
            process.wait(END_S)
    except subprocess.TimeoutExpired as error:
        raise TimeoutError("a rank is still running") from error
