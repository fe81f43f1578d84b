"""libreitos-audit.so keeps a file before a call destroys it, records the call, and disturbs nothing else."""

import contextlib
import os
import subprocess
import sys
import time
from pathlib import Path
from random import Random

import pytest
from daemon import BUILD
from waiting import DEADLINE, wait_for_file_clock

sys.path.insert(0, str(BUILD / "python"))

from reitos.autosave.files.journal import HEADER_BYTES, ROTATED_BYTES, Journal, Keeping, decode

FOR_UNDO = Keeping(for_undo=True)
RESULTS = Keeping(False, 0, time.time_ns() * 2, results_from_ns=1)
LOCKER = """import fcntl, os, signal, subprocess, sys
signal.signal(signal.SIGCHLD, lambda *args: print("SIGCHLD", flush=True))
first = os.open("a", os.O_RDONLY)
fcntl.lockf(first, fcntl.LOCK_SH)
second = os.open("a", os.O_RDWR)
signal.signal(signal.SIGCHLD, signal.SIG_DFL)
probe = "import fcntl; fcntl.lockf(open('a', 'a'), fcntl.LOCK_EX | fcntl.LOCK_NB)"
failed = subprocess.run([sys.executable, "-c", probe], stderr=subprocess.DEVNULL).returncode
print("locked" if failed else "free")
"""


@pytest.fixture
def journal(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    Path("a").write_text("old")
    return Journal(str(tmp_path / "writes"))


def run(journal, *command):
    env = {**os.environ, "LD_PRELOAD": str(BUILD / "libreitos-audit.so"), "REITOS_WRITES": journal.folder}
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=DEADLINE, check=False)


def kept_contents(journal):
    with journal.drain() as calls:
        return [Path(each.kept).read_text() for each in calls if each.kept]


@pytest.mark.parametrize("command", ["echo new > a", "rm a", "echo new > b; mv b a", "truncate -s1 a",
                                     "ln -s a link; echo new > link", "echo new 1<> a", "sed -i s/old/new/ a"])
def test_the_old_contents_are_kept_once(journal, command):
    journal.configure(FOR_UNDO)
    assert run(journal, "sh", "-c", command).returncode == 0
    assert kept_contents(journal) == ["old"]
    assert not list(Path(journal.folder).glob("*.after-savepoint"))


@pytest.mark.parametrize("keeping, command", [(Keeping(), "rm a"), (FOR_UNDO, "echo more >> a; cat a")])
def test_nothing_is_kept_without_need(journal, keeping, command):
    journal.configure(keeping)
    run(journal, "sh", "-c", command)
    with journal.drain() as calls:
        assert (calls[0].change.path, calls[0].was.size, calls[0].kept) == (os.path.abspath("a"), 3, "")


def test_a_copy_releases_no_lock_and_raises_no_signal(journal):
    journal.configure(FOR_UNDO)
    assert run(journal, sys.executable, "-c", LOCKER).stdout == "locked\n"
    assert kept_contents(journal) == ["old"]


def test_a_record_that_does_not_fit_harms_no_call_and_is_reported(journal):
    journal.configure(FOR_UNDO)
    assert run(journal, "sh", "-c", "ulimit -f 0; : > a; mkdir b").returncode == 0
    assert kept_contents(journal) == [] and journal.has_lost_records
    assert Path("a").read_text() == "" and Path("b").is_dir()


def test_a_result_is_linked_if_no_copy_fits_and_stays_if_nothing_can_keep_it(journal):
    for name in "a", "b":
        Path(name).write_text(name * 200_000)
    os.link("b", "second name")
    journal.configure(RESULTS)
    done = run(journal, "sh", "-c", "ulimit -f 100; echo new > a; echo new > b")
    assert "Permission denied" in done.stderr
    with journal.drain() as calls:
        assert [each.change.path for each in calls if each.is_refused] == [os.path.abspath("b")]
    assert [path.read_text() for path in Path(".after-savepoint").iterdir()] == ["a" * 200_000]
    assert (Path("a").read_text(), Path("b").read_text()) == ("new\n", "b" * 200_000)


def test_a_precious_file_stays_so_after_an_append(journal):
    journal.configure(Keeping(False, 0, os.stat("a").st_ctime_ns))
    wait_for_file_clock()
    run(journal, "sh", "-c", "printf er >> a; rm a")
    assert kept_contents(journal) == ["older"]


def test_a_link_keeps_nothing_if_the_call_has_failed_and_the_file_then_changes(journal):
    journal.configure(RESULTS)
    program = "import os\nos.mkdir('b')\ntry: os.rename('b', 'a')\nexcept OSError: open('a', 'w').write('x')"
    run(journal, sys.executable, "-c", program)
    with journal.drain() as calls:
        kept = [each.kept for each in calls if each.kept and not each.keeps_nothing()]
    assert [Path(path).read_text() for path in kept] == ["old"]


def test_no_record_is_lost_while_the_journal_is_replaced(journal):
    journal.configure(Keeping())
    name, count, seen = "n" * 200, 3 * ROTATED_BYTES // 300, 0
    program = f"import os\nfor _ in range({count}): os.close(os.open('{name}', os.O_WRONLY | os.O_CREAT))"
    env = {**os.environ, "LD_PRELOAD": str(BUILD / "libreitos-audit.so"), "REITOS_WRITES": journal.folder}
    with subprocess.Popen([sys.executable, "-c", program], env=env) as writer:
        is_running = True
        while is_running:
            with contextlib.suppress(subprocess.TimeoutExpired):
                is_running = writer.wait(0.01) is None
            with journal.drain() as calls:
                seen += len(calls)
    assert seen == count and Path(journal.folder, "journal.old").exists()


@pytest.mark.parametrize("seed", range(3))
def test_a_cut_record_is_skipped_and_the_others_are_read(journal, seed):
    journal.configure(FOR_UNDO)
    run(journal, "sh", "-c", "echo > a; mkdir 'new\nline'; ln -s a c; mv a b; rm b c")
    data = Path(journal.folder, "journal").read_bytes()[HEADER_BYTES:]
    whole, end = decode(data, 0)
    assert end == len(data) and len(whole) == 7
    random = Random(seed)
    for _ in range(300):
        found, _ = decode(data[:random.randrange(len(data))] + data, 0)
        assert found[-len(whole):] == whole and all(each in whole for each in found)
        damaged = bytes(random.choice([byte] * 30 + [0, 10, 32, 45, 57]) for byte in data)
        assert decode(damaged, 0)[1] <= len(damaged)
