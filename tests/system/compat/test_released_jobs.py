"""A release's steps, ranks, carried files, buckets, results, verdicts, witnesses, gaps and forks are used.

See record_jobs.py.
"""

import json
import shutil
import time

import pytest
from clock import Clock
from daemon import BUILD
from job_cases import Job
from record_in_place import PLACE, extracted_in_place
from record_jobs import BUCKET_PATH, installed_in_place, take_steps, write_files
from released_data import results_in, with_archives, without_new_fields
from s3_server import Bucket
from waiting import scaled

REMAINING = [3, 4, 5]


@pytest.fixture
def reitos(archive):
    """This build, on the release's folders. `job` is what the release ran."""
    with extracted_in_place(archive):
        job = Job(**json.loads((PLACE / "job.json").read_text()))
        with installed_in_place(BUILD, job.environment) as reitos:
            reitos.job = job
            yield reitos


def assert_continues(reitos, **steps):
    continued = reitos("run", *reitos.job.command.split(), timeout=scaled(300))
    assert take_steps(reitos.work) == steps, continued.err
    assert results_in(reitos.work / "out") == results_in(PLACE / "plain/out"), continued.err
    assert not list(reitos.work.glob("*.resume*"))
    return continued.err


def replace_machine(reitos):
    shutil.rmtree(reitos.data)
    shutil.rmtree(reitos.work)
    write_files(reitos.work, reitos.job.files)


@with_archives("steps")
def test_finished_step_is_skipped_and_killed_step_continues(reitos):
    # A real upgrade keeps the interpreter and its packages. This machine has another installation of them.
    (done,) = reitos.work.glob("job.resume.d/*.done")
    record = json.loads(done.read_text())
    record["python"][1] = reitos.python("-c", "import sys; print(sys.version, end='')")
    record["inputs"] = {path: state for path, state in record["inputs"].items()
                        if not path.startswith((f"{PLACE}/venv/", "/usr/lib/"))}
    done.write_text(json.dumps(record))
    assert_continues(reitos, killed=REMAINING, last=list(range(6)))


@with_archives("ranks")
def test_ranks_of_torchrun_continue(reitos):
    assert_continues(reitos, rank0=REMAINING, rank1=REMAINING)


@pytest.mark.extended
@with_archives("children")
def test_ranks_of_a_script_continue(reitos):
    assert_continues(reitos, rank0=REMAINING, rank1=REMAINING, parent=[1])


@pytest.mark.extended
@with_archives("cell-children")
def test_ranks_of_a_cell_continue(reitos):
    assert_continues(reitos, rank0=REMAINING, rank1=REMAINING, parent=[1])
    assert not list(reitos.data.glob("ranks.resume.d/*"))


@with_archives("*children")
def test_ranks_are_deleted_with_their_parent(reitos):
    assert len(reitos.json("store", "du")["histories"]) == 3
    reitos("store", "delete", "train.out.ipynb" if "train.ipynb" in reitos.job.files else "train.resume")
    assert reitos.json("store", "du")["histories"] == []
    assert not list(reitos.data.glob("ranks.resume.d/*")) and not list(reitos.data.glob("undo/*"))


@with_archives("carried")
def test_script_gets_its_files_on_a_new_machine(reitos):
    replace_machine(reitos)
    assert_continues(reitos, killed=REMAINING)


@with_archives("result")
def test_finished_run_returns_its_files_on_a_new_machine(reitos):
    replace_machine(reitos)
    returned = reitos("run", *reitos.job.command.split())
    assert "does not run again" in returned.err
    assert results_in(reitos.work / "out") == results_in(PLACE / "plain/out"), returned.err


@with_archives("verdict")
def test_verdict_and_status_are_listed_and_the_run_continues(reitos):
    (verdict,) = reitos.data.glob("protection/[0-9a-f]*")  # 0.6.0 also cached passed trials there
    for path in verdict, *reitos.data.glob("run-status/*"):  # they expire, and the fixture grows older
        path.touch()
    (released,) = json.loads((PLACE / "runs.json").read_text())["runs"]
    (listed,) = reitos.json("runs")["runs"]
    assert released["protection"]["state"] == "checked"
    released["state"] = "unknown"  # only the machine that ran it can know that it was killed
    assert without_new_fields(listed, released) == released
    assert_continues(reitos, killed=REMAINING)


@with_archives("witness")
def test_repeated_steps_are_compared_with_the_witness(reitos):
    assert "Verified" in assert_continues(reitos, killed=REMAINING)


@with_archives("gaps")
def test_savepoint_with_gaps_is_rebuilt(reitos):
    assert "The set-up ran again" in assert_continues(reitos, killed=REMAINING)


@with_archives("fork")
def test_fork_continues_and_its_original_can_be_forked_again(reitos, tmp_path):
    # The original's savepoints are kept for a day after it has finished, and the fixture grows older.
    age = time.time() - (PLACE / "job.json").stat().st_mtime
    reitos.env.update(Clock(tmp_path, 3600 - age).env)
    assert_continues(reitos, fork=[4, 5])
    reitos("run", *reitos.job.command.replace("low", "other").split())
    assert take_steps(reitos.work) == {"fork": REMAINING}
    assert results_in(reitos.work / "out/other") == results_in(PLACE / "plain/out/low")


@with_archives("bucket")
def test_script_continues_from_a_bucket(s3_server, reitos):
    bucket = Bucket(s3_server, BUCKET_PATH)
    for name in bucket.names():  # of an earlier test
        bucket.delete(name)
    for path in (PLACE / "bucket").rglob("*"):
        if path.is_file():
            bucket.put(str(path.relative_to(PLACE / "bucket")), path.read_bytes())
    reitos.env.update(bucket.env())
    replace_machine(reitos)
    assert_continues(reitos, killed=REMAINING)
