"""What a script leaves to the interpreter's exit ends as under plain Python."""

import gzip
import signal
import subprocess
import zipfile
from contextlib import closing

import pytest
from cli import PYTHON, Cli
from long_cells import CUES, install_cues
from waiting import DEADLINE

RUN = "run", "train.py", "--resume"
SCRIPT = f"""
import csv, gzip, sys, zipfile
import helper
{CUES}
log = open("log.txt", "w")
for step in range(4):
    print(step, file=log)
    save_if(step == 1)
    STOP
rows = csv.writer(open("rows.csv", "w"))
rows.writerow([1, 2])
raw = open("data.gz", "wb")
packed = gzip.GzipFile(fileobj=raw, mode="wb")
packed.write(b"packed")
archives = {{"a": zipfile.ZipFile("data.zip", "w")}}
archives["a"].writestr("member", "zipped")
farewell = helper.Farewell()
output = sys.stdout
"""
HELPER = """
WORD = "bye"
class Farewell:
    def __del__(self):
        print(WORD)
"""
WITH_THREAD = """
import threading
class Worker:
    def __init__(self):
        self.thread = threading.Thread(target=self.wait, daemon=True)
        self.thread.start()
    def wait(self):
        threading.Event().wait()
    def __del__(self):
        print("finalized while in use")
worker = Worker()
print("end")
"""
WITH_EXIT_HANDLER = """
import atexit, gzip
def main():
    log = gzip.open("log.gz", "wt")
    log.write("start ")
    atexit.register(lambda: log.write("end"))
main()
"""
# Statements after which only a library leads to `value`. The script's process has imported json before it runs.
HOLDERS = {
    "cycle on a module": "cycle = [value]; cycle.append(cycle); colorsys.held = cycle; del cycle",
    "preloaded module": "json.held = value",
    "class": "fractions.Fraction.held = value",
    "preloaded class": "json.JSONEncoder.held = value",
}
HELD_BY_LIBRARY = """
import colorsys, fractions, gzip, json, zipfile
value = [gzip.open("log.gz", "wt"), zipfile.ZipFile("data.zip", "w")]
value[0].write("text")
value[1].writestr("member", "zipped")
HOLD
del value
"""
BUSY_LIBRARY = """
import gzip, threading
class Writer:
    log = gzip.open("log.gz", "wb")
    def run(self):
        started.set()
        threading.Event().wait()
started = threading.Event()
threading.Thread(target=Writer().run, daemon=True).start()
started.wait()
"""
# A tracker that sends its rows only when it is finalized, or from an exit handler that a call registers.
TRACKER = """
import atexit, threading
from io import open  # Python removes the built-in before it finalizes
class Buffer:
    def __init__(self, path):
        self.path, self.rows = path, []
    def flush(self):
        with open(self.path, "a") as file:
            file.writelines(f"{row}\\n" for row in self.rows)
        self.rows.clear()
class Writer(Buffer):
    def __del__(self):
        self.flush()
class Client:
    shared = Writer("class.txt")
writer = Writer("module.txt")
def start():
    buffer = Buffer("handler.txt")
    atexit.register(buffer.flush)
    atexit.register(print, "sent")
    atexit.register(announce)
    return buffer
def announce():
    print("announced")
def serve(buffer):
    thread = threading.Thread(target=threading.Event().wait, daemon=True)
    thread.start()
    atexit.register(lambda: (buffer, thread))
"""
TRACKED = f"""
import atexit, os, sys, tracker
{CUES}
class Own(tracker.Writer):
    pass
def main():
    local = Own("local.txt")
    for step in range(4):
        for each in own, local, buffer, tracker.writer, tracker.Client.shared:
            each.rows.append(step)
        save_if(step == 1)
        if step == 2 and not os.path.exists("../go"):
            END
own, buffer = Own("own.txt"), tracker.start()
atexit.register(print, "the script's handler")
main()
"""
TRACKED_FILES = "own.txt", "local.txt", "handler.txt", "module.txt", "class.txt"
ENDS = {"success": ("pass", 0), "exit": ("sys.exit(1)", 1), "exception": ("1 / 0", 1)}


def prepare(source):
    cli = Cli()
    cli.env.update(PYTHONPATH=install_cues(cli.home), REITOS_STATE_AUTOSAVE="1000000")
    (cli.work / "helper.py").write_text(HELPER)
    (cli.home / "site-packages/tracker.py").write_text(TRACKER)
    (cli.work / "train.py").write_text(source)
    return closing(cli)


def run_plainly(cli, rc=0):
    done = subprocess.run([PYTHON, "train.py"], cwd=cli.work, env=cli.env, capture_output=True, text=True,
                          timeout=DEADLINE, check=False)
    assert done.returncode == rc, done.stderr
    return done.stdout


def read_rows(cli):
    return {name: (cli.work / name).read_text().split() for name in TRACKED_FILES}


def track_plainly(statement, rc):
    with prepare(TRACKED.replace("END", statement).replace(CUES, "save_if = bool")) as plain:
        return run_plainly(plain, rc), read_rows(plain)


def read_files(folder):
    with zipfile.ZipFile(folder / "data.zip") as archive:
        return [(folder / "log.txt").read_text(), (folder / "rows.csv").read_text(),
                gzip.decompress((folder / "data.gz").read_bytes()), archive.read("member")]


@pytest.mark.parametrize("is_killed", [False, True])
def test_unclosed_files_are_complete(is_killed):
    with prepare(SCRIPT.replace("STOP", "").replace(CUES, "save_if = bool")) as plain:
        expected = run_plainly(plain), read_files(plain.work)
    assert expected == ("bye\n", ["0\n1\n2\n3\n", "1,2\n", b"packed", b"zipped"])
    with prepare(SCRIPT.replace("STOP", f"kill_if({is_killed} and step == 2)")) as cli:
        if is_killed:
            cli(*RUN, rc=-signal.SIGKILL)
        assert (cli(*RUN).out, read_files(cli.work)) == expected


def test_failed_script_writes_its_log_and_continues():
    with prepare(SCRIPT.replace("STOP", "assert step < 3 or helper.os.path.exists('go')")) as cli:
        (cli.work / "helper.py").write_text(HELPER + "import os\n")
        cli(*RUN, rc=1)
        assert (cli.work / "log.txt").read_text() == "0\n1\n2\n3\n"
        (cli.work / "go").touch()
        assert "Continuing" in cli(*RUN).err
        assert (cli.work / "log.txt").read_text() == "0\n1\n2\n3\n"


def test_what_a_daemon_thread_uses_is_not_finalized():
    with prepare(WITH_THREAD) as cli:
        assert cli(*RUN).out == run_plainly(cli) == "end\n"


def test_a_file_that_only_an_exit_handler_holds_is_complete():
    with prepare(WITH_EXIT_HANDLER) as cli:
        run_plainly(cli)
        assert gzip.decompress((cli.work / "log.gz").read_bytes()) == b"start end"
        (cli.work / "log.gz").unlink()
        cli(*RUN)
        assert gzip.decompress((cli.work / "log.gz").read_bytes()) == b"start end"


@pytest.mark.parametrize("holder", HOLDERS)
def test_files_that_only_a_library_holds_are_complete(holder):
    def read(folder):
        with zipfile.ZipFile(folder / "data.zip") as archive:
            return gzip.decompress((folder / "log.gz").read_bytes()), archive.read("member")

    source = HELD_BY_LIBRARY.replace("HOLD", HOLDERS[holder])
    with prepare(source) as plain, prepare(source) as cli:
        run_plainly(plain)
        assert cli(*RUN).err == ""
        assert read(cli.work) == read(plain.work) == (b"text", b"zipped")


def test_an_own_object_that_only_a_library_holds_is_finalized():
    with prepare("import helper, json\njson.JSONEncoder.held = helper.Farewell()") as cli:
        assert cli(*RUN).out == run_plainly(cli) == "bye\n"


def test_a_file_that_the_thread_of_a_library_uses_is_left_open():
    with prepare("import busy") as cli:
        (cli.home / "site-packages/busy.py").write_text(BUSY_LIBRARY)
        for run in lambda: run_plainly(cli), lambda: cli(*RUN):
            run()
            assert len((cli.work / "log.gz").read_bytes()) < len(gzip.compress(b""))  # it has no trailer


@pytest.mark.parametrize("end", ENDS)
def test_finalizers_and_exit_handlers_run_after_any_end(end):
    statement, rc = ENDS[end]
    expected = track_plainly(statement, rc)
    assert expected[1] == dict.fromkeys(TRACKED_FILES, list("012" if rc else "0123"))
    with prepare(TRACKED.replace("END", statement)) as cli:
        assert (cli(*RUN, rc=rc).out, read_rows(cli)) == expected
        if rc:  # what the finalizers wrote is undone, so no row appears twice
            (cli.home / "go").touch()
            continued = cli(*RUN)
            assert "Continuing" in continued.err
            assert (continued.out, read_rows(cli)) == track_plainly("pass", 0)


def test_the_exit_handlers_of_a_library_run_after_a_kill():
    with prepare(TRACKED.replace("END", "kill_if(True)")) as cli:
        cli(*RUN, rc=-signal.SIGKILL)
        continued = cli(*RUN)
        assert "Continuing" in continued.err
        assert (continued.out, read_rows(cli)) == track_plainly("pass", 0)


def test_a_handler_that_cannot_be_saved_costs_nothing_else():
    source = TRACKED.replace("END", "kill_if(True)").replace("\nmain()", "\ntracker.serve(buffer)\nmain()")
    with prepare(source) as cli:
        cli(*RUN, rc=-signal.SIGKILL)
        continued = cli(*RUN)
        assert "Continuing" in continued.err and "atexit" not in continued.err
        assert (continued.out, read_rows(cli)) == track_plainly("pass", 0)


def test_a_failed_run_keeps_its_temporary_file():
    source = f"""
import os, tempfile
{CUES}
scratch = tempfile.NamedTemporaryFile(dir=".", prefix="scratch")
for step in range(4):
    save_if(step == 1)
    assert step < 3
"""
    with prepare(source) as cli:
        cli(*RUN, rc=1)
        assert len(list(cli.work.glob("scratch*"))) == 1
