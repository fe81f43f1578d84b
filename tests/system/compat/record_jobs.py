"""Has a released build run the programs of job_cases.py until they finish or are killed. See record_release.py.

Run files and savepoints name absolute paths, so these fixtures too are recorded and tested in PLACE. Beside
what the release wrote, an archive has job.json, plain Python's results in plain/, a bucket's objects, and
the release's list of runs.
"""

import contextlib
import json
import os
import shutil
import subprocess

from daemon import REPO
from job_cases import CHECKS, CUES
from record_files import Installation
from record_in_place import PLACE
from s3_server import Bucket
from waiting import scaled, wait_until

BUCKET_PATH = "compat"


def install_cues(checkout, stage):
    library = PLACE / "site-packages"
    library.mkdir()
    (library / "cues.py").write_text(CUES.replace("STAGE", repr(f"{stage}/")))
    (library / "checks.py").write_text(CHECKS)
    for name in "autosave_cues.py", "child_cues.py":
        shutil.copy(checkout / "tests/lib" / name, library)


@contextlib.contextmanager
def installed_in_place(build, environment):
    """Yields an Installation whose interpreter has the same path on every machine."""
    (PLACE / "venv").symlink_to(REPO / "build" / environment)
    (PLACE / "tmp").mkdir()
    reitos = Installation(build, PLACE, PLACE / "venv/bin/python")
    reitos.env.update(PATH=f"{PLACE}/venv/bin:/usr/bin:/bin", PYTHONPATH=str(PLACE / "site-packages"),
                      TMPDIR=str(PLACE / "tmp"), REITOS_STATE_AUTOSAVE="1000000", PYTHONDONTWRITEBYTECODE="1",
                      OMP_NUM_THREADS="1", GLOO_SOCKET_IFNAME="lo", CUDA_VISIBLE_DEVICES="")
    try:
        yield reitos
        wait_until(lambda: not reitos.processes(), "all processes to exit")
    finally:
        reitos.kill_processes()
    (PLACE / "venv").unlink()
    shutil.rmtree(PLACE / "tmp")


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def take_steps(folder):
    """Returns the numbers of the steps that each program has run in the folder since the last call."""
    lines = (folder / ".cache/steps").read_text().splitlines()
    taken = folder / ".cache/taken"  # the list itself is an output of a finished step, and must stay
    first = int(taken.read_text()) if taken.exists() else 0
    taken.write_text(str(len(lines)))
    steps = {}
    for line in lines[first:]:
        name, number = line.split()
        steps.setdefault(name, []).append(int(number))
    return steps


def run_plainly(reitos, job):
    write_files(PLACE / "plain", job.files)
    subprocess.run(job.plain.split(), cwd=PLACE / "plain", env=reitos.env, check=True, timeout=scaled(600))


def hide_environment(reitos):
    """Replaces the path of this machine's environment, which tracebacks, warnings and listings name."""
    real, link = bytes((PLACE / "venv").resolve()), bytes(PLACE / "venv")
    for notebook in reitos.work.glob("*.out.ipynb"):
        notebook.write_bytes(notebook.read_bytes().replace(real, link))
    for status in reitos.data.glob("run-status/*"):  # it has a fixed size
        content = status.read_bytes()
        status.write_bytes(content.replace(real, link).ljust(len(content), b"\0"))
    for log in reitos.data.glob("undo/*/*/*/changes"):  # its time of modification counts
        before = log.stat()
        if real in log.read_bytes():
            log.write_bytes(log.read_bytes().replace(real, link))
            os.utime(log, ns=(before.st_atime_ns, before.st_mtime_ns))
    for cache in reitos.data.glob("undo/*/*/.scratch/.outcomes"):  # it only spares a plan its scratch processes
        cache.unlink()


def record_job(checkout, stage, job, env=(), finishes=False):
    install_cues(checkout, stage)
    with installed_in_place(stage / "build", job.environment) as reitos:
        run_plainly(reitos, job)
        reitos.env.update(env)
        write_files(reitos.work, job.files)
        if job.original:
            reitos("run", *job.original.split())
        process = reitos.start("run", *job.command.split())
        output = process.communicate(timeout=scaled(600))
        assert (process.returncode == 0) == finishes, output
        steps = [3, 4, 5] if job.original else list(range(6 if finishes else 5))
        assert steps in take_steps(reitos.work).values(), output
        wait_until(lambda: not reitos.processes(), "all processes to exit")
        hide_environment(reitos)
        (PLACE / "runs.json").write_text(reitos("runs", "-o", "json").out)
    (PLACE / "job.json").write_text(json.dumps(job._asdict(), indent=1))
    for path in PLACE / "data/run", *PLACE.glob(".*"):  # sockets, locks, and the caches of libraries
        if not (path / "share/reitos-runs").exists():  # the run files of named runs
            shutil.rmtree(path)


def record_bucket(checkout, stage, job, server):
    bucket = Bucket(server, BUCKET_PATH)
    record_job(checkout, stage, job, bucket.env())
    for name in bucket.names():
        path = PLACE / "bucket" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(bucket.get(name))
