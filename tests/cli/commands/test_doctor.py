"""`reitos doctor`, with the CUDA test doubles in place of a GPU."""

import json
import shutil
import subprocess

import pytest
from cli import BUILD, Cli
from cuda_double import ML_PYTHON
from doctor_command import attach_gpus, doctor
from older_isolation import simulate
from waiting import DEADLINE, scaled, wait_until

SAVING = ("device", "training", "digest", "speed", "expandable", "async", "compile", "graph", "quantized",
          "assert", "ranks", "recurrent")


@pytest.fixture
def cli():
    c = Cli()
    yield c
    c.close()


def test_installation(cli):
    assert {name: check["status"] for name, check in doctor(cli).items()} == {
        "installation": "ok", "data": "ok", "python": "ok", "kernelspec": "warning", "jupyterlab": "ok",
        "patches": "ok", "isolation": "ok", "recovery": "ok"}
    assert not cli.data.exists()
    cli.data.write_text("")
    checks = doctor(cli, "--python", cli.work / "absent", rc=1)
    assert "Not a directory" in checks["data"]["message"] and "cannot run" in checks["python"]["message"]
    assert doctor(cli, "--python", "true", rc=1)["python"]["status"] == "failed"
    assert "--size must be" in cli("doctor", "--size", 0, rc=2).err
    assert "helper|notebooks" in cli("doctor", "--check", "other", rc=2).err
    alone = subprocess.run([shutil.copy(BUILD / "reitos", cli.work), "doctor", "--gpu"], env=cli.env,
                           cwd=cli.work, capture_output=True, text=True)
    assert alone.returncode == 1 and "cannot find reitosd, reitos-shim" in alone.stdout


@pytest.mark.parametrize("system, status, words", [
    ((0, "namespaces"), "warning", "never step aside; a plan cannot list new settings"),
    pytest.param((0,), "warning", "a user namespace and a seccomp filter: plans and trials start no programs",
                 marks=pytest.mark.extended),
    pytest.param((4, "seccomp"), "warning", "can reach servers", marks=pytest.mark.extended),
    pytest.param((1,), "ok", "Landlock 1 and a seccomp filter", marks=pytest.mark.extended)])
def test_simulated_isolation_is_reported_with_its_consequences(cli, system, status, words):
    cli.env.update(simulate(*system))
    check = doctor(cli)["isolation"]
    assert check["status"] == status and words in check["message"]
    assert check["details"]["landlock"] == system[0]


def test_an_unprotected_default_kernel_is_named(cli):
    cli("kernelspec", "install")
    assert "python3 is not saved" in doctor(cli)["kernelspec"]["message"]


def test_no_gpu_or_no_driver(cli):
    cuda = attach_gpus(cli, gpus=0)
    assert "CUDA_ERROR_NO_DEVICE" in doctor(cli, "--gpu", rc=1)["driver"]["message"]
    (cuda.folder / "libcuda.so.1").unlink()
    (cuda.folder / "libcuda.so.1").touch()  # also hides a real driver
    checks = doctor(cli, "--gpu", rc=1)
    assert "cannot load the NVIDIA driver" in checks["driver"]["message"]
    assert checks["checkpoint"]["status"] == "skipped"


def test_page_locking_and_energy(cli):
    attach_gpus(cli, nvml={"mw:0": 100_000})
    checks = doctor(cli, "--check", "locking", "--check", "energy")
    assert checks["locking"]["details"].keys() == {"pageable_gib_s", "locked_gib_s"}
    assert checks["locking"]["status"] == checks["energy"]["status"] == "ok"
    cli.env["CUDA_DOUBLE_LOCK_FAULT"] = "register"
    assert doctor(cli, "--check", "locking")["locking"]["status"] == "warning"


@pytest.mark.extended
def test_two_gpus_without_pytorch(cli):
    cuda = attach_gpus(cli, gpus=3, context_mib=5, queries_block=False, restore_ms=10, nvml={"mw:2": 100_000})
    cli.env["CUDA_VISIBLE_DEVICES"] = "2,1"
    (cli.work / "json.py").write_text("raise SystemExit('imported from the working directory')")
    subprocess.run(["python3", "-m", "venv", "--without-pip", cli.work / "empty"], check=True)
    checks = doctor(cli, "--gpu", "--python", cli.work / "empty/bin/python", rc=1)
    assert {name: check["status"] for name, check in checks.items() if check["status"] != "ok"} == {
        "python": "failed", "driver": "warning",
        **dict.fromkeys([*SAVING, "pytorch", "offload", "copies", "notebooks"], "skipped")}
    assert "no ipykernel" in checks["python"]["message"] and checks["driver"]["details"]["test_double"]
    init = checks["init"]["details"]
    assert (init["init_mib"], init["context_mib"]) == (0, 5) and init["files"][0].startswith("@cuda-uvmfd-")
    assert [(r["freed_mib"], r["restore_ms"] >= 10) for r in checks["checkpoint"]["details"]["rounds"]] == [
        (7, True)] * 3
    assert checks["queries"]["details"]["block"] == ["cuStreamIsCapturing", "cuMemGetInfo_v2"]
    assert checks["remap"]["details"] == {"idle": True, "waiting": True}
    assert checks["memory"]["details"] == {"allocated_mib": 2, "taken_mib": 7, "listed_mib": 7, "free_mib": 7}
    assert checks["trap"]["details"] == {"codes": [719, 719]}
    assert (cuda.peak_processes(0), cuda.peak_processes(1), cli.processes()) == (0, 2, [])


@pytest.mark.extended
def test_pytorch_on_one_gpu(cli):
    cuda = attach_gpus(cli)
    text = " ".join(cli("doctor", "--check", "pytorch", "--check", "remap", "--python", ML_PYTHON).out.split())
    assert "TEST DOUBLE" in text and "skipped remap needs two visible GPUs" in text
    assert "ok pytorch" in text and "tensors survive a checkpoint" in text
    assert (cuda.attempts("context"), cuda.restores()) == (1, 1)


def test_offloading_is_tried_with_four_trainings(cli):
    cuda = attach_gpus(cli)
    check = doctor(cli, "--check", "offload", "--python", ML_PYTHON, "--timeout", scaled(120))["offload"]
    assert check["status"] == "ok" and "Adam, DDP, a compiled model, a CUDA graph" in check["message"]
    assert check["details"]["offloaded_bytes"] == check["details"]["reserved_bytes"] > 0
    assert cuda.bytes_to_host() > check["details"]["offloaded_bytes"]


def test_mapped_memory_is_copied_between_gpus_without_peer_access(cli):
    cuda = attach_gpus(cli, gpus=2, trace=True)
    check = doctor(cli, "--check", "copies", "--python", ML_PYTHON, "--timeout", scaled(120))["copies"]
    assert check["status"] == "ok", check
    assert "cuMemCreate" in cuda.calls() and cuda.calls().count("cuMemcpyPeerAsync") == 2


@pytest.mark.extended
def test_call_that_blocks_outside_the_gate_is_reported(cli):
    attach_gpus(cli, private_calls_block=True)
    check = doctor(cli, "--check", "pytorch", "--python", ML_PYTHON, rc=1)["pytorch"]
    assert "without requesting a lease" in check["message"]


@pytest.mark.parametrize("name, knobs, status, message", [
    ("kill", {"cuda_version": 13000}, "warning", "answers are wrong after a caller was killed"),
    *(pytest.param(*case, marks=pytest.mark.extended) for case in [
        ("selftest", {"lock": "refuse"}, "failed", "change GPUs only by a restart"),
        ("sharing", {"memory_mib": 15}, "failed", "a second process cannot use the GPU"),
        ("memory", {"restore": 2}, "failed", "with 10 MiB free, cuCheckpointProcessRestore returned"),
        ("memory", {"nvml": {"pids:0": 1}}, "skipped", "needs an idle GPU"),
        ("moves", {"moves": "ignored"}, "warning", "after a move without a context, the process reports"),
        ("moves", {"moves": "refused"}, "warning", "a move without a context failed"),
        ("moves", {"stale_bus_id": True}, "warning", "PCI address"),
        ("energy", {"nvml": {"samples": 0, "mj:0": -1}}, "warning", "energy; the driver reports no"),
        ("driver", {"cuda_version": 12090}, "warning", "CUDA 12.9")])])
def test_wrong_assumptions(cli, name, knobs, status, message):
    attach_gpus(cli, gpus=2, **knobs)
    check = doctor(cli, "--check", name, rc=status == "failed")[name]
    assert check["status"] == status and message in check["message"]
    assert cli.processes() == []


@pytest.mark.parametrize("name, knobs, cause", [
    ("helper", {"checkpoint": "refuse"}, "checkpoint failed with CUDA_ERROR_NOT_SUPPORTED"),
    *(pytest.param(*case, marks=pytest.mark.extended) for case in [
        ("driver", {"init": 803}, "CUDA_ERROR_SYSTEM_DRIVER_MISMATCH"),
        ("driver", {"init": "hang"}, "did not finish"),
        ("init", {"context": 46}, "CUDA_ERROR_DEVICE_UNAVAILABLE"),
        ("init", {"lost": [0]}, "the GPU is lost"),
        ("init", {"nvml": {"init": 18}}, "versions differ"),
        ("init", {"nvml": {"code:0": 15}}, "the GPU is lost"),
        ("init", {"nvml": {"hang:0": 1}}, "did not finish"),
        ("helper", {"get_state": "refuse"}, "cuCheckpointProcessGetState"),
        *(("helper", {step: fault}, f"driver's {step} failed")
          for step in ("lock", "checkpoint", "restore") for fault in (304, "fail", "crash")),
        ("helper", {"unlock": "refuse"}, "CUDA_ERROR_NOT_SUPPORTED"),
        ("helper", {"checkpoint": "hang"}, "checkpoint did not finish"),
        ("helper", {"probe": {"restore": "fail"}}, "self-test failed: the driver's restore failed"),
        ("helper", {"moves": "ignored"}, "on its previous GPU"),
        ("helper", {"moves": "refused"}, "restore on another GPU failed"),
        ("notebooks", {"corrupt_restore": True}, "restarted instead of being swapped out")])], ids=str)
def test_injected_fault_fails_with_its_cause(cli, name, knobs, cause):
    attach_gpus(cli, gpus=2, **knobs)
    timeout = ["--timeout", 10] if "did not finish" in cause else []
    check = doctor(cli, "--check", name, *timeout, rc=1)[name]
    assert check["status"] == "failed" and cause in check["message"], check
    wait_until(lambda: not cli.processes(), "the test processes to exit")


def test_two_notebooks_take_turns(cli):
    cuda = attach_gpus(cli)
    report = cli.json("doctor", "--check", "notebooks", "--size", 2)
    assert report["checks"][-1]["status"] == "ok" and cuda.restores() >= 2
    assert [verdict["status"] for verdict in report["verdicts"].values()] == ["skipped", "warning"]


def test_report_has_no_paths_or_device_ids(cli):
    cuda = attach_gpus(cli, gpus=2)
    shown = cli("doctor", "--check", "device", "--check", "init", "--report", "report.json", "-o", "json").out
    text = (cli.work / "report.json").read_text()
    assert cuda.uuid() in shown and "GPU-" not in text and "/" not in text
    [answer] = [row["observed"] for row in json.loads(text)["assumptions"] if row["observed"]]
    assert "0 MiB of device memory" in answer


def test_report(cli):
    attach_gpus(cli)
    done = cli("doctor", "--gpu", "--check", "driver")
    assert "Wrote reitos-gpu-report.json" in done.err and done.out.endswith("lend-gpus = on\n")
    report = json.loads((cli.work / "reitos-gpu-report.json").read_text())
    assert report["version"] in cli("version").out
    assert report["checks"][-1]["details"]["system"]["driver_version"] == "595.0.0"
    assert "absent" in cli("doctor", "--check", "driver", "--report", "absent/report.json", rc=1).err


@pytest.mark.parametrize("knobs, status, message", [
    ({"checkpoint_api": False}, "warning", "has no checkpoint API"),
    ({"checkpoint": "refuse"}, "warning", "CUDA_ERROR_NOT_SUPPORTED"),
    ({"corrupt_restore": True}, "failed", "device memory changed"),
    pytest.param({"checkpoint": "fail"}, "failed", "CUDA_ERROR_UNKNOWN", marks=pytest.mark.extended),
    pytest.param({"lock": "crash"}, "failed", "the test process died", marks=pytest.mark.extended),
    pytest.param({"restore": "hang"}, "failed", "Restore' did not finish", marks=pytest.mark.extended)])
def test_checkpoint_faults(cli, knobs, status, message):
    attach_gpus(cli, **knobs)
    checks = doctor(cli, "--check", "checkpoint", "--check", "queries", "--timeout", 10, rc=status == "failed")
    assert checks["checkpoint"]["status"] == status and message in checks["checkpoint"]["message"]
    assert checks["queries"]["status"] == "skipped" and cli.processes() == []


def test_gate_that_intercepts_nothing_is_reported(cli):
    attach_gpus(cli)
    (cli.work / "python").symlink_to(BUILD / "python")
    (cli.work / "libreitos-gate.so").touch()
    done = subprocess.run([shutil.copy(BUILD / "reitos", cli.work), "doctor", "--check", "gate"], env=cli.env,
                          cwd=cli.work, capture_output=True, text=True)
    assert "failed gate context creation bypassed the gate" in " ".join(done.stdout.split())


def test_killing_the_command_frees_the_gpu(cli):
    cuda = attach_gpus(cli, lock="hang")
    command = cli.start("doctor", "--check", "checkpoint", "--size", 1)
    wait_until(lambda: cuda.attempts("lock"), "the lock to hang")
    command.kill()
    command.communicate(timeout=DEADLINE)
    wait_until(lambda: not cli.processes() and not cuda.used(), "the test processes to exit")
