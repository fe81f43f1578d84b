"""Kills a long cell, continues it, and compares the result with an undisturbed run."""

import json
import shutil
from pathlib import Path

import both_ways
from daemon import Daemon
from jupyter_ws import Result
from live_notebook import Notebook
from waiting import DEADLINE, scaled, wait_until

CUES = "from autosave_cues import save_if, kill_if, hold_if"


def start_daemon(env=None, **options):
    """Its kernels import the cues as a library, and not as a module of the notebook."""
    daemon = Daemon(env={"REITOS_STATE_AUTOSAVE": "1000000", **(env or {})}, **options)
    daemon.env["PYTHONPATH"] = install_cues(Path(daemon.home))
    return daemon.start()


def install_cues(home):
    (home / "site-packages").mkdir()
    shutil.copy(Path(__file__).with_name("autosave_cues.py"), home / "site-packages")
    return str(home / "site-packages")


def request_pause(notebook):
    """Returns the reply's content, and the other messages that came before it."""
    request, others = notebook.c.request("reitos_pause_request", channel="control"), []
    while True:
        message = notebook.c.recv(DEADLINE)
        if message["channel"] == "control" and message["parent_header"]["msg_id"] == request:
            return message["content"], others
        others.append(message)


def pause(notebook, request):
    """Returns the result of the running request. Its reply may overtake that to the pause."""
    reply, earlier = request_pause(notebook)
    assert reply == {"status": "ok"}
    messages = [message for message in earlier if message["parent_header"].get("msg_id") == request]
    while not (any(message["channel"] == "shell" for message in messages)
               and any(message["content"].get("execution_state") == "idle" for message in messages)):
        message = notebook.c.recv(DEADLINE)
        if message["parent_header"].get("msg_id") == request:
            messages.append(message)
    return Result(messages)


class LongCellNotebook(Notebook):
    def __init__(self, daemon, folder):
        super().__init__(daemon, f"{folder}/a.ipynb")
        self.folder = Path(daemon.disk, folder)
        self.run(CUES + f"; __import__('os').environ.update({both_ways.forced})" * bool(both_ways.forced))

    def only_restore(self):
        """Keeps the notebook's cells from being rebuilt, for a test of what restoring cannot do."""
        self.run("%env REITOS_CONTINUE=restore")

    def run_until_killed(self, code):
        result = self.c.execute(code, timeout=scaled(300))
        assert [m["content"]["ename"] for m in result.of("error")] == ["KernelDied"], [
            (m["content"]["ename"], m["content"]["evalue"]) for m in result.of("error")]

    def run_until_held(self, code, cell_id=None):
        """Returns the request, once the cell is in hold_if()."""
        request = self.c.execute_async(code, cell_id)
        wait_until((self.folder / "cue-hold").exists, "the cell to wait", scaled(300))
        return request

    def undisturbed(self, setup, cell, result):
        """The value of the expression `result` after the cells."""
        (self.folder / "undisturbed").touch()
        self.run(setup, timeout=scaled(300))
        self.run(cell, timeout=scaled(300))
        value = self.value(result)
        (self.folder / "undisturbed").unlink()
        return value

    def value(self, expression):
        return self.run(f"print('value:', repr(({expression})))").text.rpartition("value: ")[2].strip()

    def doubts(self, version=""):
        """Checks that continuing would stop. Returns the code of each line's note that is a reason, by name."""
        plan = json.loads(self.text(f"%reitos continue {version} --dry-run --json").splitlines()[-1])
        assert plan["outcome"] in ("needs-consent", "refused"), plan
        return {line["name"]: line["note"].get("code") for line in plan["changes"]
                if line["verdict"] != "certain"}

    def autosaves(self):
        """The last ones of unfinished runs."""
        return [version for version in self.timeline() if "superseded" not in version]

    def timeline(self):
        return [version for version in self.log()["versions"] if "autosave" in version]

    def running(self):
        """What the status bar shows about the running cell."""
        return json.loads(self.file("status").read_bytes().partition(b"\0")[0]).get("running")

    def close(self):
        self.server.stop_kernel(self.kid)
