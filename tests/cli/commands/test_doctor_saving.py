"""The saving checks of `reitos doctor --gpu`: on the CUDA doubles, which only copy, and on the CPU."""

import contextlib
import json
import signal
import subprocess

import pytest
from cli import Cli
from cuda_double import ML_PYTHON, REPO
from doctor_command import attach_gpus, doctor
from variations import quick_and_extended
from waiting import DEADLINE, scaled, wait_until

pytestmark = pytest.mark.timeout(900)

# A sitecustomize.py that runs code in the namespace of modules, once they are imported.
PATCHER = """from importlib.machinery import SourceFileLoader
def exec_module(self, module, original=SourceFileLoader.exec_module):
    original(self, module)
    if code := {patches!r}.get(module.__name__):
        exec(code, vars(module))
SourceFileLoader.exec_module = exec_module
"""
ON_CPU = {"reitos.doctor.pytorch": """
def describe_build(): return {'version': 'any', 'platform': 'CPU', 'type': 'cpu'}
def describe_device(kind): return {'name': 'CPU', 'total_mib': 64, 'test_double': False}"""}
AFTER_CRASH = """
def cue(first_pid, step, original=cue):
    original(first_pid, step)
    if os.getpid() != first_pid: exec({!r}, vars(__import__('__main__')))"""


@pytest.fixture
def cli():
    with contextlib.closing(Cli()) as c:
        c.env["OMP_NUM_THREADS"] = "1"
        yield c


def patch_modules(cli, patches):
    (cli.home / "sitecustomize.py").write_text(PATCHER.format(patches=patches))
    cli.env["PYTHONPATH"] = str(cli.home)


def check(cli, name, rc=0):
    return doctor(cli, "--check", name, "--python", ML_PYTHON, "--timeout", int(scaled(300)), rc=rc)[name]


def read_report(cli):
    return json.loads((cli.work / "reitos-gpu-report.json").read_text())


@pytest.mark.parametrize("name", quick_and_extended(
    ["training", "expandable", "async", "graph", "recurrent", "assert"], ["training"]))
def test_passes_on_the_doubles(cli, name):
    cuda = attach_gpus(cli)
    result = check(cli, name)
    assert result["status"] == "ok", result
    assert cuda.bytes_to_host() > 1 << 20
    wait_until(lambda: not cli.processes(), "the test server to stop")


@pytest.mark.extended
def test_quantized_model(cli):
    subprocess.run([REPO / "scripts/testenv.sh", "torchao", "tests/envs/torchao-requirements.txt"], check=True)
    attach_gpus(cli)
    [cli.env["PYTHONPATH"]] = map(str, REPO.glob("build/venv-torchao/lib/*/site-packages"))
    result = check(cli, "quantized")
    assert result["status"] == "ok", result


@pytest.mark.extended
def test_every_timed_savepoint_reads_the_whole_state(cli):
    cuda = attach_gpus(cli)
    found = doctor(cli, "--check", "speed", "--python", ML_PYTHON, "--size", 32)["speed"]["details"]
    assert 0 < found["fixed_pause_s"] <= found["pause_s"] <= found["full_pause_s"] + 1e-9
    assert found["full_interval_s"] == pytest.approx(max(60, found["full_pause_s"] / 0.015))
    assert cuda.bytes_to_host() >= (3 + 4) * 32 << 20  # the copy rate takes four reads


@pytest.mark.extended
def test_another_platform_gets_a_verdict_for_saving_only(cli):
    patch_modules(cli, ON_CPU)
    text = cli("doctor", "--gpu", "--python", ML_PYTHON, "--size", 2, "--timeout", 600, timeout=scaled(900)).out
    report = read_report(cli)
    assert [verdict["status"] for verdict in report["verdicts"].values()] == ["ok", "skipped"], text
    assert {c["name"] for c in report["checks"] if c["status"] == "ok"} >= {"training", "compile", "assert"}
    assert "pause per savepoint" in " ".join(text.split())


@pytest.mark.extended
@pytest.mark.parametrize("damage, part", [("optimizer.state.clear()", "weights"),
                                          ("downloads[4].zero_()", "copies from the GPU")])
def test_wrong_state_after_the_crash_is_named(cli, damage, part):
    patch_modules(cli, ON_CPU | {"reitos.doctor.in_kernel": AFTER_CRASH.format(damage)})
    assert check(cli, "training", rc=1)["message"].endswith(f"differs from plain Python's in: {part}")


TWO_CPUS = {"reitos.doctor.pytorch": ON_CPU["reitos.doctor.pytorch"] + "\ndef count_devices(kind): return 2"}
OTHER_RANDOM_STATE = """
def cue_ranks(step, original=cue_ranks):
    original(step)
    if step == 11: sys.modules['torch'].rand(1)"""


@pytest.mark.extended
def test_two_ranks_continue_with_gloo(cli):
    patch_modules(cli, TWO_CPUS)
    cli.env["GLOO_SOCKET_IFNAME"] = "lo"
    result = check(cli, "ranks")
    assert result["status"] == "ok" and "gloo" in result["message"], result
    wait_until(lambda: not cli.processes(), "the job to end")


@pytest.mark.extended
def test_wrong_state_of_ranks_is_named(cli):
    patch_modules(cli, TWO_CPUS | {"reitos.doctor.in_kernel": OTHER_RANDOM_STATE})
    cli.env["GLOO_SOCKET_IFNAME"] = "lo"
    assert check(cli, "ranks", rc=1)["message"].endswith("differ from plain Python's in: random state")


@pytest.mark.parametrize(("is_double", "reason"), [(True, "the test doubles cannot run NCCL"),
                                                   (False, "needs two GPUs")])
def test_ranks_need_two_real_gpus(cli, is_double, reason):
    mock = ON_CPU["reitos.doctor.pytorch"].replace("False", str(is_double))
    patch_modules(cli, {"reitos.doctor.pytorch": f"{mock}\ndef count_devices(kind): return {1 + is_double}"})
    result = check(cli, "ranks")
    assert (result["status"], result["message"]) == ("skipped", reason)


@pytest.mark.extended
def test_gpu_error_in_the_continued_cell_is_named(cli):
    attach_gpus(cli)
    patch_modules(cli, {"reitos.doctor.in_kernel": AFTER_CRASH.format("driver.launch_trap()")})
    assert "cudaErrorLaunchFailure" in check(cli, "training", rc=1)["message"]


IN_THREAD = """try: raise ValueError('the real cause')
except ValueError: torch._utils.ExceptionWrapper(where='in pin memory thread').reraise()"""


@pytest.mark.extended
def test_error_of_a_loaders_thread_is_named(cli):
    patch_modules(cli, ON_CPU | {"reitos.doctor.in_kernel": AFTER_CRASH.format(IN_THREAD)})
    assert "ValueError: the real cause." in check(cli, "training", rc=1)["message"]


@pytest.mark.extended
def test_full_gpu_is_named(cli):
    attach_gpus(cli, foreign_mib={0: 1024})
    assert "out of memory" in check(cli, "device", rc=1)["message"]


@pytest.mark.parametrize("fault, cause", [
    ("load", "cuModuleLoadData failed"),
    pytest.param("launch", "cuLaunchKernel failed", marks=pytest.mark.extended),
    pytest.param("wrong", "digests differ from the host's", marks=pytest.mark.extended)])
def test_digest_faults_fail_without_pytorch(cli, fault, cause):
    attach_gpus(cli)
    cli.env["CUDA_DOUBLE_DIGEST_FAULT"] = fault
    cli("doctor", "--gpu", "--check", "digest", "--size", 2, rc=1)
    report = read_report(cli)
    digest = report["checks"][-1]
    assert "cannot use the digest kernel" in digest["message"] and cause in digest["message"]
    assert digest["details"]["log"] and "/tmp" not in str(report)
    assert report["verdicts"]["saving"] == {"status": "failed",
                                            "message": f"{digest['message']} (failed checks: digest)"}


@pytest.mark.extended
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_stopping_the_command_stops_its_kernel(cli, number):
    cuda = attach_gpus(cli, context="hang")
    command = cli.start("doctor", "--check", "digest")
    wait_until(lambda: cuda.attempts("context"), "the kernel to hang")
    command.send_signal(number)
    command.communicate(timeout=DEADLINE)
    wait_until(lambda: not cli.processes(), "the test server to stop")
