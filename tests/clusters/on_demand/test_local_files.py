"""Files on a host's own disk follow their kernel. Slurm is a mock, whose jobs each mount a tmpfs."""

import json
import os
import runpy
import shutil
import subprocess
import time
from contextlib import closing
from pathlib import Path

import pytest
from cli import REPO
from on_demand import Facility
from slurm_server import GPU, wait_for_notice
from static_writer import build_static_writer
from waiting import DEADLINE, wait_until

FileTransfer = runpy.run_path(str(REPO / "python/reitos/demand/file_transfer.py"))["FileTransfer"]


@pytest.fixture
def facility():
    with closing(Facility()) as made:
        mount = f"mount -t tmpfs tmpfs {made.folder('local')}"
        if subprocess.run(["unshare", "-m", *mount.split()], check=False).returncode:
            pytest.skip("needs root, to mount a file system")
        sbatch = made.slurm / "sbatch"
        shutil.copy(sbatch, made.slurm / "submit")
        sbatch.write_text(f"""#!/bin/sh\nexec unshare -m sh -c '{mount} && exec submit "$@"' sh "$@"\n""")
        yield made


def test_files_travel_both_ways_and_a_large_one_keeps_the_job(facility):
    local = facility.folder("local")
    nb = facility.serve("--idle", "2s").open()
    nb.run(f"import os\n!mkdir -p {local}/data/empty; cd {local}/data; echo 1 >a; echo 2 >b; ln -s a link\n"
           f"!truncate -s 2G {local}/corpus")
    result = nb.run(f"""{GPU}print(*sorted(os.listdir('{local}/data')), os.path.exists('{local}/corpus'))
os.system(f'echo trained >{local}/model-{{3 + 4}}.pt; truncate -s 2G {local}/huge')
os.system('cd {local}/data; echo 3 >>a; rm b')""", timeout=DEADLINE)
    assert result.text == "a b empty link False\n"
    assert f"previous host: {local}/corpus" in nb.shown(result)
    assert f"Only this job's disk has {local}/huge" in nb.shown(result)
    wait_for_notice(nb, "cannot end.*huge")
    nb.run(f"os.remove('{local}/huge')")
    wait_until(lambda: not facility.jobs(), "the job to end")
    assert nb.text(f"print(*open('{local}/data/link').read().split())") == "1 3"
    assert sorted(os.listdir(local)) == ["corpus", "data", "model-7.pt"] and not (local / "data/b").exists()
    assert [path.name for path in facility.dir.glob("files/**/*") if path.is_file()] == ["manifest.json"]


@pytest.mark.extended
def test_an_open_file_survives_an_eviction_a_lost_job_and_a_shutdown(facility):
    log = facility.folder("local") / "log"
    server = facility.serve()
    nb = server.open()
    nb.run("import os, time; n = 0")
    cell = nb.c.execute_async(f"""{GPU}with open('{log}', 'w') as file:
    while os.environ['SLURM_JOB_ID'] == '1':
        n += 1; print(n, file=file); open('started', 'w').close(); time.sleep(0.05)
    print('end', file=file)""")
    wait_until((facility.home / "started").exists, "the loop")
    facility.run("scancel", "--batch", "--signal=TERM", "1")
    assert nb.collect(cell).status == "ok"
    nb.calm()
    facility.kill("gpu")
    steps = int(nb.text("print(n)"))
    assert log.read_text().split() == [*map(str, range(1, steps + 1)), "end"]

    nb.run(f"{GPU}!echo last >{log}", timeout=DEADLINE)
    nb.server.api("DELETE", f"api/kernels/{nb.kid}")
    wait_until(lambda: not server.api("GET", "api/kernels").json(), "the kernel to stop")
    assert server.open().text(f"print(open('{log}').read())") == "last"
    assert not os.listdir(facility.dir / "files")


@pytest.mark.extended
def test_a_file_whose_path_only_a_child_process_knows_leaves_the_job(facility):
    local = facility.folder("local")
    (facility.home / "train.sh").write_text("cd $TMPDIR; echo trained >model; truncate -s 2G huge; touch sem.1")
    job_env = {"TMPDIR": str(local), "REITOS_SIMULATED_DEVICES": "1"}
    (facility.slurm / "env.json").write_text(json.dumps(job_env))
    nb = facility.serve("--idle", "2s").open()
    assert f"Only this job's disk has {local}/huge" in nb.shown(nb.run(GPU + "!sh train.sh", timeout=DEADLINE))
    nb.run(f"!rm {local}/huge")
    wait_until(lambda: not facility.jobs(), "the job to end")
    nb.run("pass")
    assert os.listdir(local) == ["model"] and (local / "model").read_text() == "trained\n"


def test_files_that_a_child_process_writes_to_scratch_space_leave_the_job(facility):
    """The folders exist before the job, as a site's prolog leaves them, and no cell names them."""
    local = facility.folder("local")
    sbatch = facility.slurm / "sbatch"
    sbatch.write_text(sbatch.read_text().replace(
        "&& exec", f"&& mkdir -p {local}/ada/runs/a && touch {local}/ada/runs/a/old {local}/ada/log && exec"))
    (facility.home / "train.sh").write_text(f"cd {local}/ada; echo trained >runs/a/model; echo done >>log")
    nb = facility.serve("--idle", "2s").open()
    nb.run(GPU + "!sh train.sh", timeout=DEADLINE)
    wait_until(lambda: not facility.jobs(), "the job to end")
    nb.run("pass")
    files = {str(path.relative_to(local)): path.read_text() for path in local.rglob("*") if path.is_file()}
    assert files == {"ada/runs/a/model": "trained\n", "ada/log": "done\n"}


def test_a_cell_stops_before_it_reads_another_jobs_file(facility):
    local = facility.folder("local")
    sbatch = facility.slurm / "sbatch"
    sbatch.write_text(sbatch.read_text().replace(
        "&& exec", f"&& echo other | tee {local}/a {local}/b {local}/c >/dev/null && exec"))
    nb = facility.serve().open()
    nb.run(f"import os; from pathlib import Path; local = Path('{local}')\n"
           "for name in 'abc': (local / name).write_text('own')")
    read = GPU + "print((local / 'a').read_text().strip())"
    stopped = nb.run(read, status="error", timeout=DEADLINE)
    assert f"{local}/a on this host is not the file" in str([each["content"] for each in stopped.messages])
    assert nb.text(read) == "other"
    assert nb.text(f"""{GPU}(local / 'b').write_text('new'); os.system('printf newer >{local}/c')
print((local / 'b').read_text(), (local / 'c').read_text())""") == "new newer"


@pytest.mark.extended
def test_a_program_that_cannot_be_observed_is_named(facility):
    local = facility.folder("local")
    nb = facility.serve("--idle", "2s").open()
    result = nb.run(f"{GPU}!{build_static_writer(facility.home)} {local}/model", timeout=DEADLINE)
    assert "REITOS cannot see which files" in nb.shown(result)


def wait_for_later_time_stamps(folder):
    now_ns = time.time_ns()
    wait_until(lambda: folder.touch() or folder.stat().st_ctime_ns > now_ns, "the file system's clock")


@pytest.mark.extended
def test_other_jobs_keep_their_files_even_in_a_folder_that_the_notebook_names(facility):
    local = facility.folder("local")
    nb = facility.serve("--idle", "2s").open()
    nb.run(f"import os; runs = '{local}/runs'")
    wait_for_later_time_stamps(facility.home)
    (local / "runs").mkdir()
    names = "unnamed", "runs/changed", "runs/removed"
    for name in names:
        (local / name).write_text("fold 1")
    # The large file keeps the job.
    pid = nb.run(f"{GPU}os.system('cd {local}/runs; echo 1 >own; truncate -s 2G {local}/huge')\n"
                 "print(os.getpid())", timeout=DEADLINE).text.strip()
    wait_for_later_time_stamps(facility.home)
    on_node = Path(f"/proc/{pid}/root{local}")
    for name in names[:2]:
        (on_node / name).write_text("fold 2")
    (on_node / names[2]).unlink()
    wait_for_notice(nb, "cannot end.*huge")
    nb.run(f"os.remove('{local}/huge')")
    wait_until(lambda: not facility.jobs(), "the job to end")
    nb.run("pass")
    files = {str(path.relative_to(local)): path.read_text() for path in local.rglob("*") if path.is_file()}
    assert files == dict.fromkeys(names, "fold 1") | {"runs/own": "1\n"}


def own(path):
    return True


def unknown(path):
    return False


def write(path, text, seconds):
    path.write_text(text)
    os.utime(path, (seconds, seconds))


def on_host(tmp_path, host):
    transfer = FileTransfer(str(tmp_path / "shared"), host, host == "server")
    transfer.load()
    return transfer


@pytest.mark.parametrize("seconds", [1, 3])
@pytest.mark.parametrize(("source", "target"), [("job", "server"), ("server", "job")])
def test_a_file_in_the_way_stays_and_the_kernels_travels_on(tmp_path, seconds, source, target):
    path = tmp_path / "model"
    write(path, "kernel", 2)
    on_host(tmp_path, source).pack({str(path): path.stat()}, [], own)
    write(path, "other", seconds)
    transfer = on_host(tmp_path, target)
    assert transfer.unpack(lambda _: target == "server") == ([str(path)], {})
    assert path.read_text() == "other" and sorted(os.listdir(tmp_path)) == ["model", "shared"]
    transfer.pack({str(path): path.stat()}, [], own)
    path.unlink()
    on_host(tmp_path, "next").unpack(lambda _: False)
    assert path.read_text() == "kernel"


def test_equal_contents_are_no_conflict(tmp_path):
    path = tmp_path / "data"
    write(path, "same", 2)
    on_host(tmp_path, "server").pack({str(path): path.stat()}, [], own)
    write(path, "same", 1)
    assert on_host(tmp_path, "job").unpack(lambda _: False) == ([], {})


@pytest.mark.parametrize(("hosts", "authors", "text"), [
    (("server", "gpu:1", "server"), (unknown, unknown), "first"),
    (("gpu:1", "server", "gpu:2"), (unknown, own), "first"),
    (("server", "gpu:1", "server"), (unknown, own), "second"),
    (("gpu:1", "server", "gpu:2"), (own, unknown), "second")])
def test_having_carried_a_file_is_no_reason_to_replace_it(tmp_path, hosts, authors, text):
    path = tmp_path / "model"
    write(path, "first", 1)
    on_host(tmp_path, hosts[0]).pack({str(path): path.stat()}, [], authors[0])
    away = on_host(tmp_path, hosts[1])
    away.unpack(lambda _: False)
    write(path, "second", 2)
    away.pack({str(path): path.stat()}, [], authors[1])
    write(path, "first", 1)
    on_host(tmp_path, hosts[2]).unpack(lambda _: False)
    assert path.read_text() == text


def test_a_deletion_spares_a_file_that_changed_meanwhile(tmp_path):
    path = tmp_path / "data"
    write(path, "first", 1)
    on_host(tmp_path, "server").pack({str(path): path.stat()}, [], own)
    job = on_host(tmp_path, "job")
    job.unpack(lambda _: False)
    path.unlink()
    job.pack({}, [], own)
    write(path, "edited", 2)
    on_host(tmp_path, "server").unpack(lambda _: True)
    assert path.read_text() == "edited"


def test_a_file_that_cannot_be_placed_waits_for_the_next_host(tmp_path):
    path = tmp_path / "out/model"
    path.parent.mkdir()
    write(path, "trained", 1)
    on_host(tmp_path, "job").pack({str(path): path.stat()}, [], own)
    shutil.rmtree(path.parent)
    path.parent.touch()
    server = on_host(tmp_path, "server")
    assert server.unpack(lambda _: True) == ([], {str(path): "Not a directory"})
    server.pack({}, [], own)
    path.parent.unlink()
    on_host(tmp_path, "next").unpack(lambda _: False)
    assert path.read_text() == "trained"
