"""A mirror that would be on the machine's own disk by accident is refused."""

import pytest
from mirrored_home import network_fs
from plain_kernel import LOAD, Machine
from rented_machine import RUN, RentedMachine


@pytest.fixture
def machine(tmp_path):
    made = RentedMachine(tmp_path, "print('ran')")
    yield made
    made.close()


def test_mistyped_values_are_refused_without_repeating_them(machine):
    for value in ('"s3://hunter2/runs"', "'s3://hunter2'", " s3://hunter2", "“s3://hunter2”", "s3:/hunter2/a",
                  "S3:hunter2", "s3//hunter2", "s3:\\\\hunter2", f"{machine.work}/s3:/hunter2", "gs:/hunter2",
                  "ada@host:/hunter2", "$hunter2", "{hunter2}", "~hunter2"):
        refused = machine(*RUN, "--mirror", value, rc=2)
        assert "s3://BUCKET/PATH" in refused.err and "hunter2" not in refused.err, value
    assert [path.name for path in machine.work.iterdir()] == ["train.py"]


def test_mirror_that_an_earlier_release_made_of_a_mistyped_url_still_opens(machine):
    (machine.work / "s3:/bucket/mirror").mkdir(parents=True)
    machine(*RUN, "--mirror", "s3:/bucket", rc=2)
    assert machine(*RUN, "--mirror", machine.work / "s3:/bucket").out == "ran\n"


def test_script_needs_its_drive(machine, tmp_path):
    drive = tmp_path / "drive"
    drive.mkdir()
    refused = machine(*RUN, "--mirror", drive / "runs/18:12", rc=3)
    assert "mount the drive" in refused.err and not refused.out
    machine.await_exit()
    assert not list(drive.iterdir())
    machine.env |= network_fs(drive)
    assert machine(*RUN, "--mirror", drive / "runs/18:12").out == "ran\n"
    assert (drive / "runs/18:12/mirror").is_dir()


@pytest.mark.parametrize("is_from_earlier_release", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_only_a_mirror_that_was_reached_may_be_absent(machine, tmp_path, is_from_earlier_release):
    data = machine.home / "data"
    used = tmp_path / "used"
    machine.env["REITOS_DATA"] = str(data)
    (machine.work / "train.py").write_text("raise SystemExit(7)")  # a failed run does not wait for its mirror
    machine(*RUN, "--mirror", used, rc=7)
    machine.await_exit()
    if is_from_earlier_release:
        (data / "mirror.reached").unlink()
    for _ in range(2):
        machine(*RUN, "--mirror", tmp_path / "drive/runs", rc=3)
        machine.await_exit()
    used.rename(tmp_path / "unmounted")
    assert "cannot update the mirror" in machine(*RUN, "--mirror", f"{used}/", rc=7).err
    assert not used.exists() and not (tmp_path / "drive").exists()


def test_extension_needs_its_drive(tmp_path_factory, request):
    machine = Machine(tmp_path_factory.mktemp("m"))
    request.addfinalizer(machine.close)
    drive = machine.work / "drive/MyDrive"
    kernel = machine.start(REITOS_MIRROR=str(drive / "reitos"))
    assert "mount the drive" in kernel.run(LOAD, "error")
    assert not drive.parent.exists()
    drive.mkdir(parents=True)
    assert f"mirrored to {drive}/reitos" in kernel.run(LOAD)
