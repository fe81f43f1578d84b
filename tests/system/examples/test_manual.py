"""The manual's examples print what their pages show. docs/internals/testing.md describes the markers."""

import doctest
import re
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import nbformat
import pytest
from daemon import BUILD, REPO, VENV, Daemon
from live_notebook import Notebook
from simulated_sleep import ENVIRONMENT, with_simulated_sleep
from waiting import DEADLINE, wait_until

STEP = re.compile(r"^<!-- example: (.*?) -->\n(?:```\w+\n(.*?)^```\n)?", re.MULTILINE | re.DOTALL)
OUTPUT = re.compile(r"^```text\n(.*?)^```", re.MULTILINE | re.DOTALL)
CLOCK, NUMBER = r"\b\d\d:\d\d\b", r"\b(\w*\d[\w.]*|[a-f]{8})\b( (ms|s|[KMG]?i?B)\b)?"


def read_steps(page):
    """Yields each marker, the block below it, and the first text block before the next marker or heading."""
    _, *parts = STEP.split(page.read_text())
    for marker, source, prose in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        shown = OUTPUT.search(prose.partition("\n#")[0])
        yield marker, (source or "").rstrip(), shown and shown[1]


def matches(shown, printed, numbers_vary=False):
    shown, printed = (re.sub(NUMBER if numbers_vary else CLOCK, "N", text) for text in (shown, printed))
    shown = re.sub(r"\s*\.\.\.\s*", "...", shown)  # an ellipsis may stand for nothing
    return doctest.OutputChecker().check_output(shown, printed, doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE)


def visible_output(result):
    parts = []
    for message in result.messages:
        kind, content = message["header"]["msg_type"], message["content"]
        if kind == "stream":
            parts.append(content["text"])
        elif kind in ("display_data", "execute_result"):
            parts.append(content["data"]["text/plain"] + "\n")
        elif kind == "clear_output":
            parts.clear()
    return "".join(parts)


class Reader:
    """Follows one page, in a folder of its own with the notebook train.ipynb and a copy of examples/."""

    def __init__(self, daemon, name, cells):
        self.daemon, self.folder, self.name = daemon, Path(daemon.root, name), f"{name}/train.ipynb"
        shutil.copytree(REPO / "examples", self.folder / "examples")
        content = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(source) for source in cells])
        nbformat.write(content, self.folder / "train.ipynb")
        self.cells = iter(content.cells)
        self.notebook = Notebook(daemon, self.name, create=False) if cells else None

    def has_recovered(self):
        status = self.notebook.server.api("GET", f"reitos/api/kernels/{self.notebook.kid}/status").json()
        return (status["report"] or {}).get("recovery")

    def is_saved(self):
        status = self.notebook.run("%reitos status", store_history=False).text
        return "(durable)" in status and "to be compared" not in status

    def cell(self, marker, _):
        cell = next(self.cells)
        is_killed = "killed" in marker and "continued" not in marker
        result = self.notebook.run(cell.source, status="error" if is_killed else "ok", cell_id=cell.id)
        if is_killed:
            assert result.reply["ename"] == "KernelDied"
            wait_until(self.has_recovered, "the recovery")
        else:
            wait_until(self.is_saved, "the save", interval=0.3)  # a reader is slower than the disk
        return visible_output(result)

    def shell(self, marker, source):
        env = {**self.daemon.env, "REITOS_DATA": self.daemon.data,
               "PATH": f"{BUILD}:{VENV}/bin:{self.daemon.env['PATH']}"}
        done = subprocess.run(["bash", "-ec", f"{source}\nexit"], cwd=self.folder, env=env, timeout=DEADLINE,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        assert done.returncode == (137 if "killed" in marker else 0), done.stdout
        return done.stdout.decode().replace(str(self.folder), "/home/ada")

    def file(self, marker, source):
        (self.folder / marker.split()[1].rstrip(",")).write_text(prepare(marker, source) + "\n")

    def crash(self, *_):
        self.notebook.kill(self.notebook.model()["pid"])
        wait_until(self.has_recovered, "the recovery")

    def restart(self, marker, _):
        """Followed by any flags for the server."""
        assert self.daemon.stop() == 0
        self.daemon.options = dict.fromkeys(re.findall(r"--(\S+)", marker), True)
        self.notebook = Notebook(self.daemon.start(), self.name, create=False)

    def close(self):
        if self.daemon.options:
            self.restart("", "")
        if self.notebook:
            self.notebook.c.close()
            self.notebook.server.stop_kernel(self.notebook.kid)


def prepare(marker, source):
    killed = re.search(r"killed after (\d+) s", marker)
    return with_simulated_sleep(source, int(killed[1])) if killed else source


def pages():
    for page in sorted((REPO / "docs").rglob("*.md")):
        if markers := [marker for marker, _, _ in read_steps(page)]:
            marks = [pytest.mark.extended] if "extended" in markers[0] else []
            yield pytest.param(page, id=page.stem, marks=marks)


@pytest.fixture(scope="module")
def server():
    with closing(Daemon(env={**ENVIRONMENT, "REITOS_PRELOAD": "json"})) as daemon:
        yield daemon.start()


@pytest.mark.parametrize("page", list(pages()))
def test_page(server, page):
    steps, differences = list(read_steps(page)), []
    assert any(shown for _, _, shown in steps), "the page shows no output"
    cells = [prepare(marker, source) for marker, source, _ in steps if marker.startswith("cell")]
    with closing(Reader(server, page.stem, cells)) as reader:
        for marker, source, shown in steps:
            printed = getattr(reader, re.match(r"\w+", marker)[0])(marker, source)
            if shown and not matches(shown, printed, "numbers vary" in marker):
                differences.append(f"{source}\n--- The page shows:\n{shown}--- It prints:\n{printed}")
    if differences:
        pytest.fail("\n".join(differences), pytrace=False)


def test_only_marked_differences_are_accepted():
    assert matches("3 variables from 18:12\n...\nend\n", "3  variables from 09:00\nmore\nend\n")
    assert matches("3 of 2 KiB\n", "4 of 1.5 MiB\n", numbers_vary=True)
    assert not matches("3 variables\n", "4 variables\n")
    assert not matches("3 variables\n", "3 variables\nA warning\n", numbers_vary=True)
