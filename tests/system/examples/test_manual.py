"""The manual's examples print what their pages show.

tests/README.md describes the common markers. These are the others:

    server, broker  runs the block in the background; a server replaces the previous one
    lose FILE       stops the server, and deletes a file of its data folder
    new             starts an independent part of the page, with a server of its own
    , interrupted after N s   like `killed after`, with SIGINT
    , fails         the cell raises an exception, or the command exits with status 1
    , slow          the cell's sleeps are simulated, and it takes a savepoint after 60 s of them
    , polled        the command reports something that happens in the background, so wait for that output
    , with NAME     on the first marker: calls ManualServer.provide_NAME()
"""

import doctest
import re
import shutil
import subprocess
from contextlib import closing
from itertools import groupby
from pathlib import Path

import nbformat
import pytest
from daemon import REPO
from live_notebook import Notebook
from manual_server import ManualServer
from simulated_sleep import with_simulated_sleep
from waiting import scaled, wait_until

STEP = re.compile(r"^<!-- example: (.*?) -->\n(?:```\w+\n(.*?)^```\n)?", re.MULTILINE | re.DOTALL)
OUTPUT = re.compile(r"^```text\n(.*?)^```", re.MULTILINE | re.DOTALL)
STEP_DEADLINE = scaled(300)
CLOCK = r"\b\d\d:\d\d\b"
DATE = r"\b\d{4}-\d\d-\d\d (?=\d\d:\d\d\b)"  # a notice adds it once midnight has passed
NUMBER = r"\b(\w*\d[\w.]*|[a-f]{8})\b( (ms|s|[KMG]?i?B)\b)?"


def read_steps(page):
    """Yields each marker, the block below it, and the first text block before the next marker or heading."""
    _, *parts = STEP.split(page.read_text())
    for marker, source, prose in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        shown = OUTPUT.search(prose.partition("\n#")[0])
        yield marker, (source or "").rstrip(), shown and shown[1]


def matches(shown, printed, numbers_vary=False):
    shown, printed = (re.sub(DATE, "", text) for text in (shown, printed))
    shown, printed = (re.sub(NUMBER if numbers_vary else CLOCK, "N", text) for text in (shown, printed))
    shown = re.sub(r"\s*\.\.\.\s*", "...", shown)  # an ellipsis may stand for nothing
    return doctest.OutputChecker().check_output(shown, printed, doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE)


def visible_output(result):
    parts, notices = [], {}
    for message in result.messages:
        kind, content = message["header"]["msg_type"], message["content"]
        if kind == "stream":
            parts.append(content["text"])
        elif kind in ("display_data", "execute_result"):
            if "reitos" in content["metadata"]:
                notices[content.get("transient", {}).get("display_id")] = len(parts)
            parts.append(content["data"]["text/plain"] + "\n")
        elif kind == "update_display_data" and content["transient"]["display_id"] in notices:
            parts[notices[content["transient"]["display_id"]]] = content["data"]["text/plain"] + "\n"
        elif kind == "clear_output":
            parts.clear()
            notices.clear()
    return "".join(parts)


class Reader:
    """Follows one page, in a folder of its own with the notebook train.ipynb and a copy of examples/."""

    def __init__(self, daemon, cells):
        self.daemon, self.folder, self.notebook = daemon, Path(daemon.root), None
        shutil.copytree(REPO / "examples", self.folder / "examples")
        content = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(source) for source in cells])
        nbformat.write(content, self.folder / "train.ipynb")
        self.cells = iter(content.cells)

    def follow(self, marker, source, shown):
        """Runs one step. Returns how its output differs from the page, or None."""
        printed = getattr(self, re.match(r"\w+", marker)[0])(marker, source)
        if not shown:
            return None
        shown, printed = map(self.daemon.hide_home, (self.daemon.localize(shown), printed))
        if matches(shown, printed, "numbers vary" in marker):
            return None
        return f"{source}\n--- The page shows:\n{shown}--- It prints:\n{printed}"

    def poll(self, *step):
        wait_until(lambda: not self.follow(*step), "the page's output", details=lambda: self.follow(*step),
                   interval=0.3)

    def has_recovered(self):
        status = self.notebook.server.api("GET", f"reitos/api/kernels/{self.notebook.kid}/status").json()
        return (status["report"] or {}).get("recovery")

    def cell(self, marker, _):
        if not self.daemon.process:
            self.daemon.start()
        self.notebook = self.notebook or Notebook(self.daemon, "train.ipynb", create=False)
        cell = next(self.cells)
        is_killed = "killed" in marker and "continued" not in marker
        status = "error" if is_killed or "fails" in marker or "interrupted" in marker else "ok"
        result = self.notebook.run(cell.source, status=status, cell_id=cell.id, timeout=STEP_DEADLINE)
        if "fails" in marker:
            return "{ename}: {evalue}\n".format_map(result.reply)
        if is_killed:
            assert result.reply["ename"] == "KernelDied"
            wait_until(self.has_recovered, "the recovery")
        elif not cell.source.startswith("%reitos hold"):  # which saves no version
            self.notebook.calm(store_history=False)  # a reader is slower than the disk
        return visible_output(result)

    def shell(self, marker, source):
        env = {**self.daemon.env, "COLUMNS": "160"}  # pytest's workers inherit a narrow width from readline
        done = subprocess.run(["bash", "-ec", f"{source}\nexit"], cwd=self.folder, env=env,
                              timeout=STEP_DEADLINE, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT)
        assert done.returncode == (137 if "killed" in marker else 1 if "fails" in marker else 0), done.stdout
        return done.stdout.decode()

    def file(self, marker, source):
        (self.folder / marker.split()[1].rstrip(",")).write_text(prepare(marker, source) + "\n")

    def crash(self, *_):
        self.notebook.kill(self.notebook.model()["pid"])
        wait_until(self.has_recovered, "the recovery")

    def lose(self, marker, _):
        assert self.daemon.stop() == 0
        for file in Path(self.daemon.data).glob(marker.split()[1] + "*"):
            file.unlink()

    def server(self, _, source):
        self.daemon.command_line = source
        self.restart("", "")

    def broker(self, _, source):
        self.daemon.start_broker(source)

    def restart(self, marker, _):
        """Followed by any flags for the server."""
        self.close()
        assert not self.daemon.process or self.daemon.stop() == 0
        self.daemon.options = dict.fromkeys(re.findall(r"--(\S+)", marker), True)
        self.daemon.start()

    def close(self):
        if self.notebook:
            self.notebook.c.close()
            self.notebook = None


def prepare(marker, source):
    source = re.sub(r'sla="\w+"', 'sla="10m", timeout="20m"', source)  # any machine meets this SLA
    if "slow" in marker:
        return with_simulated_sleep(source, None)
    if interrupted := re.search(r"interrupted after (\d+) s", marker):
        return with_simulated_sleep(source, int(interrupted[1]), "sleep_until_interrupt")
    killed = re.search(r"killed after (\d+) s", marker)
    return with_simulated_sleep(source, int(killed[1])) if killed else source


def pages():
    for page in sorted((REPO / "docs").rglob("*.md")):
        parts = [list(steps) for is_break, steps in groupby(read_steps(page), lambda step: step[0] == "new")
                 if not is_break]
        for number, steps in enumerate(parts, 1):
            marks = [pytest.mark.extended] if "extended" in steps[0][0] else []
            yield pytest.param(steps, id=f"{page.stem}-{number}" if len(parts) > 1 else page.stem, marks=marks)


@pytest.fixture
def server():
    with closing(ManualServer()) as daemon:
        yield daemon


@pytest.mark.parametrize("page_steps", list(pages()))
def test_page(server, page_steps):
    steps = [(marker, server.localize(source), shown) for marker, source, shown in page_steps]
    assert any(shown for _, _, shown in steps), "the page shows no output"
    for prerequisite in re.findall(r"with (\w+)", steps[0][0]):
        getattr(server, f"provide_{prerequisite}")()
    cells = [prepare(marker, source) for marker, source, _ in steps if marker.startswith("cell")]
    with closing(Reader(server, cells)) as reader:
        differences = [(reader.poll if "polled" in step[0] else reader.follow)(*step) for step in steps]
    if any(differences):
        pytest.fail("\n".join(filter(None, differences)), pytrace=False)


def test_only_marked_differences_are_accepted():
    assert matches("3 variables from 18:12\n...\nend\n", "3  variables from 09:00\nmore\nend\n")
    assert matches("3 of 2 KiB\n", "4 of 1.5 MiB\n", numbers_vary=True)
    assert not matches("3 variables\n", "4 variables\n")
    assert not matches("3 variables\n", "3 variables\nA warning\n", numbers_vary=True)
