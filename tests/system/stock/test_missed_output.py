"""Under an unmodified Jupyter Server, output reaches the notebook when the tab that ran the cell is gone."""

import json
import os
from contextlib import closing

import pytest
from cli import code, text_of
from stock_jupyter import STOCK_PYTHON, StockServer, new_user
from waiting import code_waiting_for, wait_until


@pytest.fixture(scope="module")
def server():
    with closing(new_user()) as user:
        yield StockServer(user)


class Tab:
    """Holds a copy of a notebook with three cells, as JupyterLab does."""

    def __init__(self, server, name):
        self.server, self.name, self.file = server, name, server.user.work / name
        self.file.write_text(json.dumps({"cells": [code("", id=f"c{i}") for i in range(3)], "metadata": {},
                                         "nbformat": 4, "nbformat_minor": 5}))
        self.model = self.read()
        self.kernel = server.open(name)

    def read(self, content=1):
        return self.server.api("GET", f"api/contents/{self.name}?content={content}&hash=1", expect=200).json()

    def save(self):
        self.server.api("PUT", f"api/contents/{self.name}",
                        {"type": "notebook", "format": "json", "content": self.model["content"]}, expect=200)

    def start_and_leave(self):
        """Leaves the second cell running and the third queued. Returns the file that lets them finish."""
        channels, flag = self.kernel.channels, self.file.with_suffix(".go")
        channels.execute("print('seen')", cell_id="c0")
        channels.execute_async(f"print('start', flush=True)\n{code_waiting_for(flag)}print('end')", "c1")
        channels.execute_async("6 * 7", cell_id="c2")
        channels.close()
        return flag

    def wait_until_finished(self):
        def finished():
            cells = self.server.api("GET", f"reitos/api/kernels/{self.kernel.kid}/outputs").json()["cells"]
            return [cell["done"] for cell in cells] == [True] * 3

        wait_until(finished, "the cells to finish")

    def on_disk(self):
        try:
            return [text_of(cell) for cell in json.loads(self.file.read_text())["cells"]]
        except json.JSONDecodeError:  # Jupyter Server writes in place
            return None

    def wait_on_disk(self, *texts):
        wait_until(lambda: self.on_disk() == list(texts), f"{texts} in the file")


def test_output_is_written_and_survives_the_save_of_a_stale_tab(server):
    tab = Tab(server, "stale.ipynb")
    flag = tab.start_and_leave()
    tab.wait_on_disk("", "start\n", "")  # the first cell's output was the user's to save
    flag.touch()
    tab.wait_on_disk("", "start\nend\n", "42")
    now = tab.read(content=0)
    assert (now["hash"], now["last_modified"]) == (tab.model["hash"], tab.model["last_modified"])
    tab.model["content"]["cells"][0]["source"] = "edited"
    tab.save()
    assert tab.on_disk() == ["", "start\nend\n", "42"] and "edited" in tab.file.read_text()
    assert [cell["execution_count"] for cell in tab.read()["content"]["cells"]] == [None, 2, 3]
    tab.save()  # it has read the outputs now, so their absence means that the user cleared them
    assert tab.on_disk() == ["", "", ""]
    for query in "from=x", "since_us=-1", "head=" + "9" * 30:
        server.api("GET", f"reitos/api/kernels/{tab.kernel.kid}/outputs?{query}", expect=400)
    tab.kernel.close()


def test_notebook_without_cell_ids(server):
    tab = Tab(server, "colab.ipynb")
    flag = tab.file.with_suffix(".go")
    sources = [f"{code_waiting_for(flag)}n = 1", "print(n)", "n += 1; n", "print(n)"]
    cells = [{"cell_type": "code", "metadata": {}, "source": source, "outputs": [], "execution_count": None}
             for source in sources]
    tab.model["content"].update(cells=cells, nbformat_minor=0)
    tab.save()
    tab.kernel.channels.execute("pass")
    for n, source in enumerate(sources):
        tab.kernel.channels.execute_async(source, f"invented-{n}")
    tab.kernel.channels.close()
    wait_until(lambda: '"execution_count": 2' in tab.file.read_text(), "the running cell in the file")
    flag.touch()
    tab.wait_on_disk("", "1\n", "2", "2\n")
    tab.kernel.channels = server.connect(tab.kernel.kid)
    tab.kernel.channels.execute(sources[2], cell_id="of-a-new-tab")
    cells[2].update(execution_count=4, outputs=[{"output_type": "stream", "name": "stdout", "text": "3"}])
    tab.save()
    assert tab.on_disk() == ["", "1\n", "3", "2\n"] and '"id"' not in tab.file.read_text()
    tab.kernel.close()


def test_a_new_run_and_another_program_take_precedence(server):
    tab = Tab(server, "rerun.ipynb")
    tab.start_and_leave().touch()
    tab.wait_on_disk("", "start\nend\n", "42")
    tab.kernel.channels = server.connect(tab.kernel.kid, v1=False)
    tab.kernel.channels.execute("print('new')", cell_id="c2")
    tab.model["content"]["cells"][2].update(
        execution_count=4, outputs=[{"output_type": "stream", "name": "stdout", "text": "new\n"}])
    tab.save()
    assert tab.on_disk() == ["", "start\nend\n", "new\n"]
    tab.file.write_text(tab.file.read_text().replace("end", "changed by git"))
    tab.save()
    assert tab.on_disk() == ["", "", "new\n"]
    tab.kernel.close()


def await_log(text):
    """Reads capfd's file in place, because readouterr() drops what arrives while it empties that file."""
    wait_until(lambda: text.encode() in os.pread(2, 1 << 24, 0), f"{text!r} in the log")


@pytest.mark.parametrize(("name", "cell_id"), [("unsaved.ipynb", "new"), ("text.py", "c1")])
@pytest.mark.usefixtures("capfd")
def test_output_that_no_file_gets_is_named(user, name, cell_id):
    server = StockServer(user)
    (server.user.work / name).write_text('{"cells": [], "metadata": {}, "nbformat": 4, "nbformat_minor": 5}')
    kernel, flag = server.open(name), server.user.work / f"{name}.go"
    kernel.channels.execute("pass")
    kernel.channels.execute_async(f"{code_waiting_for(flag)}print('end')", cell_id)
    kernel.channels.close()
    flag.touch()
    await_log(f"The output of cell [2] was not written to {name}")
    kernel.close()


@pytest.mark.extended
@pytest.mark.usefixtures("capfd")
def test_a_cell_says_that_its_output_was_cut(user):
    tab = Tab(StockServer(user), "long.ipynb")
    flag = tab.file.with_suffix(".go")
    tab.kernel.channels.execute("pass")
    tab.kernel.channels.execute_async(
        f"{code_waiting_for(flag)}for _ in range(70): display({{'text/plain': 'x' * 2 ** 20}}, raw=True)", "c1")
    tab.kernel.channels.close()
    flag.touch()
    await_log("only the first 64 MiB")
    assert "REITOS kept only the first 64 MiB of output" in tab.file.read_text()
    tab.kernel.close()


HELD_SAVES = """
import asyncio, os
from jupyter_server.services.contents.largefilemanager import AsyncLargeFileManager

class HeldSaves(AsyncLargeFileManager):
    async def save(self, model, path=""):
        saved = await super().save(model, path)
        while os.path.exists(os.path.join(self.root_dir, "hold")) and "'42'" in str(model):
            await asyncio.sleep(0.01)
        return saved

c.ServerApp.contents_manager_class = HeldSaves
"""


def test_a_cell_that_runs_again_while_its_output_is_written_keeps_the_new_one(user):
    config = user.home / "config/jupyter_server_config.py"
    config.parent.mkdir(exist_ok=True)
    config.write_text(HELD_SAVES)
    user.env["JUPYTER_CONFIG_DIR"] = str(config.parent)
    (user.work / "hold").touch()
    tab = Tab(StockServer(user), "held.ipynb")
    tab.start_and_leave().touch()
    tab.wait_on_disk("", "start\nend\n", "42")
    tab.kernel.channels = tab.server.connect(tab.kernel.kid)
    tab.kernel.channels.execute("print('new')", cell_id="c2")
    (user.work / "hold").unlink()
    tab.model["content"]["cells"][2].update(
        execution_count=4, outputs=[{"output_type": "stream", "name": "stdout", "text": "new\n"}])
    tab.save()
    assert tab.on_disk() == ["", "start\nend\n", "new\n"]


@pytest.mark.extended
def test_jupytext_pair_stays_valid_and_trusted(user):
    (user.work / "jupytext.toml").write_text('formats = "ipynb,py:percent"\n')
    tab = Tab(StockServer(user, STOCK_PYTHON), "paired.ipynb")
    for i, cell in enumerate(tab.model["content"]["cells"]):
        cell["source"] = f"cell = {i}"
    tab.save()
    tab.start_and_leave().touch()
    tab.wait_on_disk("", "start\nend\n", "42")
    cells = tab.read()["content"]["cells"]
    assert [text_of(cell) for cell in cells] == ["", "start\nend\n", "42"]
    assert cells[2]["metadata"]["trusted"] and "cell = 2" in (user.work / "paired.py").read_text()


@pytest.mark.extended
def test_option_leaves_the_file_alone(user):
    config = user.home / "config/jupyter_server_config.json"
    config.parent.mkdir(exist_ok=True)
    config.write_text('{"MissedOutput": {"enabled": false}}')
    user.env["JUPYTER_CONFIG_DIR"] = str(config.parent)
    tab = Tab(StockServer(user), "off.ipynb")
    tab.start_and_leave().touch()
    tab.wait_until_finished()
    assert [text_of(cell) for cell in tab.read()["content"]["cells"]] == ["", "", ""]


def test_stopping_the_server_writes_the_last_output(user):
    server = StockServer(user)
    running = Tab(server, "running.ipynb")
    running.start_and_leave()
    running.wait_on_disk("", "start\n", "")
    tab = Tab(server, "night.ipynb")
    tab.start_and_leave().touch()
    tab.wait_until_finished()
    server.stop()
    assert tab.on_disk() == ["", "start\nend\n", "42"]
