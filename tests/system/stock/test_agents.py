"""Follows docs/guides/editors-and-agents.md with the real jupyter-mcp-server and a scripted MCP client."""

import itertools
import json
import queue
import re
import subprocess
import threading
from contextlib import closing

import pytest
from cli import BUILD, REPO
from stock_jupyter import StockServer, install_plain_kernel
from waiting import DEADLINE, code_setting_timers, scaled

PROGRAMS = REPO / "build/venv-agents/bin"
GUIDE = (REPO / "docs/guides/editors-and-agents.md").read_text()
SKILL = REPO / "packaging/skills/reitos/SKILL.md"
LIMIT_S = int(scaled(5))
# Stands for the guide's sleep. Continuing undoes nothing in .cache, so that log shows every epoch that ran.
EPOCH = """import os, time
def train_epoch(epoch):
    with open(".cache/epochs", "a") as log:
        print(epoch, file=log)
    if os.path.exists(".cache/crash"):
        os.remove(".cache/crash")
        os.kill(os.getpid(), 9)
    time.sleep(0 if os.path.exists(".cache/hurry") else 0.5)
"""


class Agent:
    """An MCP client on the standard streams of jupyter-mcp-server."""

    def __init__(self, user, url, token):
        env = user.env | {"JUPYTER_URL": url.rstrip("/"), "JUPYTER_TOKEN": token}
        self._process = subprocess.Popen([PROGRAMS / "jupyter-mcp-server"], env=env, cwd=user.home, text=True,
                                         stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._ids = itertools.count()
        self._lines = queue.SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()
        self._ask("initialize", protocolVersion="2025-06-18", capabilities={},
                  clientInfo={"name": "test", "version": "1"})
        self._send(method="notifications/initialized")

    def _read(self):
        for line in self._process.stdout:
            self._lines.put(line)
        self._lines.put("the server has exited")

    def _send(self, **fields):
        print(json.dumps({"jsonrpc": "2.0", **fields}), file=self._process.stdin, flush=True)

    def _ask(self, method, **params):
        number = next(self._ids)
        self._send(id=number, method=method, params=params)
        while (reply := json.loads(self._lines.get(timeout=2 * DEADLINE))).get("id") != number:
            pass
        assert "result" in reply, reply
        return reply["result"]

    def call(self, tool, **arguments):
        result = self._ask("tools/call", name=tool, arguments=arguments)
        text = "\n".join(part.get("text", "") for part in result["content"])
        print(">>>", tool, arguments, text, sep="\n")
        assert not result.get("isError"), text
        return text

    def run_cell(self, code, timeout=DEADLINE):
        return self.call("insert_execute_code_cell", cell_index=-1, cell_source=code, timeout=int(timeout))

    def run_code(self, code, timeout=DEADLINE):
        return self.call("execute_code", code=code, timeout=int(timeout))

    def value(self, expression):
        return re.search(r"value: (.*)", self.run_code(f"print('value:', {expression})"))[1]

    def close(self):
        self._process.kill()
        self._process.wait()


@pytest.fixture
def agent(user):
    user.env["REITOS_STATE_AUTOSAVE"] = "1000000"  # only interrupts take savepoints
    install_plain_kernel(user)
    user("kernelspec", "protect")
    server = StockServer(user, PROGRAMS / "python", "jupyterlab")
    with closing(Agent(user, server.url, server.token)) as made:
        made.call("use_notebook", notebook_name="work", notebook_path="work.ipynb", mode="create",
                  kernel_id="NEW")
        yield made


@pytest.mark.extended
def test_agent_follows_the_guide(user, agent):
    training, resume, mistake, undo, alternatives = re.findall(r"(?s)```python\n(.*?)\n```", GUIDE)
    cues = user.work / ".cache"
    cues.mkdir()
    agent.run_cell(EPOCH + code_setting_timers(interrupt_work_min_s=0, interrupt_wait_s=DEADLINE))

    reached = 0
    training = training.replace("time.sleep(0.5)", "train_epoch(epoch)")
    for run, code in (agent.run_cell, training), (agent.run_code, resume), (agent.run_cell, resume):
        assert "TIMEOUT" in run(code, LIMIT_S)
        before, reached = reached, int(agent.value("len(losses)"))
        assert reached > before
        assert (cues / "epochs").read_text().split() == [str(epoch) for epoch in range(reached)]

    (cues / "crash").touch()
    assert "KernelDied" in agent.run_cell(resume)
    (cues / "hurry").touch()
    agent.run_code(resume)
    is_complete = "losses == [1 / n for n in range(1, 601)]"
    assert agent.value(is_complete) == "True"
    assert len((cues / "epochs").read_text().split()) == 601  # only the epoch of the crash ran twice

    agent.run_cell(mistake)
    assert agent.value("losses") == "[]"
    agent.run_code(undo)
    assert agent.value(is_complete) == "True"

    *_, difference = map(agent.run_code, alternatives.splitlines())
    assert "losses" in difference
    assert agent.value("len(losses)") == "500"
    agent.run_code("%reitos checkout first")
    assert agent.value("len(losses), losses[0]") == "100 1.0"
    assert "first" in user("log", "work.ipynb").out


def test_skill_is_installed_and_has_the_commands_of_the_guide():
    installed = json.loads((BUILD / "meson-info/intro-installed.json").read_text())
    assert any(path.endswith("/share/reitos/skills/reitos/SKILL.md") for path in installed.values())
    text = SKILL.read_text()
    assert re.match(r"---\nname: reitos\ndescription: .{1,1024}\n---\n", text)
    assert set(re.findall(r"(?m)^%reitos .*", GUIDE)) <= set(re.findall(r"`(%reitos .*?)`", text))
