"""A compressed log that stays open has plain Python's contents after its script has continued."""

import contextlib

import pytest
from logging_programs import KILLED, LoggingRun, program

LOGS = program("""
    import bz2, lzma
    logs = [gzip.open("a.gz", "wt", 1), bz2.open("a.bz2", "wt", encoding="utf-8-sig"), lzma.open("a.xz", "wt")]
    binary = gzip.open("b.gz", "ab")
    raw = open("c.gz", "wb")
    wrapped = gzip.GzipFile(fileobj=raw, mode="wb")
    rows = csv.writer(logs[0])
    for log in logs:
        log.write("header\\n")
""", """
    for log in logs:
        log.write(f"row {step} " * 3000)
    rows.writerow([step, "é"])
    binary.write(b"%d" % step)
    wrapped.write(b"%d" % step)
""", """
    for log in *logs, binary, wrapped, raw:
        log.close()
""")


@pytest.fixture
def run():
    with contextlib.closing(LoggingRun()) as made:
        yield made


@pytest.mark.parametrize("way", [pytest.param("restore", marks=pytest.mark.extended), "rebuild"])
def test_compressed_logs_continue_twice(run, way):
    run.write(LOGS)
    run.attempt(rc=KILLED)
    run.attempt(way, rc=KILLED, cue="again")
    run.finish(way, first_step=6)
    run.assert_plain_files()


@pytest.mark.extended
def test_dry_run_leaves_compressed_logs_alone(run):
    run.write(LOGS)
    run.attempt(rc=KILLED)
    run("run", "train.py", "--resume", "--dry-run")
    run.finish("restore")
    run.assert_plain_files()
