"""A listed notebook is adapted, reaches only the mock service, and is killed between cells or in training."""

import json
import subprocess

import pytest
from drivers import PYTHON, RESTORE, WAYS

from real_code import sample_runs
from real_code.notebook_runs import write_notebook
from real_code.runs import COMPLETE, REQUESTS
from real_code.samples import read_sample

CHAT = """
import json, os, urllib.request
def ask(**request):
    url = os.environ["OPENAI_BASE_URL"] + "/chat/completions"
    with urllib.request.urlopen(url, json.dumps({"model": "m", **request}).encode()) as reply:
        return json.load(reply)["choices"][0]["message"]
history = [{"role": "user", "content": open("question.txt").read()}]
"""
TOOL = {"function": {"name": "add", "parameters": {"properties": {"a": {"type": "integer"}}}}}
# It runs until a new process continues it. Plain Python has no such magic.
TRAINING = """
for step in range(STEPS):
    total += step
    while step == 2 and "reitos" in get_ipython().magics_manager.magics["line"] and os.getpid() == pid:
        time.sleep(0.05)
"""


def listed(folder, cells, **settings):
    clone = folder / "ada+demo"
    (clone / "docs").mkdir(parents=True)
    write_notebook(clone / "docs/demo.ipynb", cells)
    (clone / "docs/question.txt").write_text("Why?")
    for words in "init -q", "add .", "-c user.name=a -c user.email=a@b commit -qm a":
        subprocess.run(["git", "-C", clone, *words.split()], check=True)
    settings.update(name="demo", repository="ada/demo", commit="HEAD", path="docs/demo.ipynb")
    lines = [f'clones = "{folder}/{{owner}}+{{name}}"', "[[notebook]]",
             *(f"{key} = {json.dumps(value)}" for key, value in settings.items())]
    (folder / "sample.toml").write_text("\n".join(lines))
    return read_sample(folder / "sample.toml")[0]


def compare(notebook, way=RESTORE):
    plain = sample_runs.plain_runs(PYTHON, notebook, None)
    return sample_runs.compare_notebook(PYTHON, notebook, plain, notebook.place_of_kill(0), way)


def test_a_chat_that_is_killed_between_cells(tmp_path):
    cells = ["!pip install absent", CHAT, "history.append(ask(messages=history))", "unwanted",
             f"ask(messages=history, tools=[{TOOL}])['tool_calls'][0]['function']",
             "import sys; sys.audit('socket.gethostbyname', 'host.invalid')"]
    notebook = listed(tmp_path, cells, files=["docs/question.txt"], skip=["unwanted"], kill_before="tools")
    result = compare(notebook)
    assert result.comparison.outcome == COMPLETE, result
    assert "was restored" in result.run.notices[3][0]["text"]
    assert result.run.outputs[3] == """{'name': 'add', 'arguments': '{"a": 3}'}"""
    assert result.run.failed == [4] and "without a network" in result.run.outputs[4]
    assert result.run.variables[REQUESTS].count("/v1/chat/completions") == 2


@pytest.mark.parametrize("way", WAYS)
def test_training_is_killed_after_a_timed_savepoint(tmp_path, way):
    cells = ["import os, time; pid = os.getpid(); total = 0", TRAINING, "total"]
    result = compare(listed(tmp_path, cells, replace=[["STEPS", "5"]], train="for step", interval=1), way)
    assert (result.training, result.comparison.outcome, result.run.outputs[2]) == ("continued", COMPLETE, "10")


def test_a_cell_without_a_savepoint_does_not_count_as_continued(tmp_path):
    with pytest.raises(sample_runs.NotContinued, match="no savepoint"):
        compare(listed(tmp_path, ["total = 0", "total += 1"], train="+="))
