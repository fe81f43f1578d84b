"""`reitos run` joins the GPU queue, and otherwise behaves as it does without one. GPUs are test doubles."""

import os
import signal
import subprocess

import pytest

from daemon import VENV
from waiting import DEADLINE, wait_until

SCRIPT = """import ctypes, os, sys, cu
print(cu.count(), os.environ.get("CUDA_VISIBLE_DEVICES"), flush=True)
for line in sys.stdin:
    print(eval(line), flush=True)
"""
RETAIN = "cu.call('cuDevicePrimaryCtxRetain', ctypes.byref(ctypes.c_void_p()), {})"


def start(lab, *options, arguments=(), source=""):
    """Returns a script that evaluates its input. Its `view` says which GPUs it sees."""
    (lab.folder / "script.py").write_text(SCRIPT + source)
    lab.daemon.env["REITOS_PYTHON"] = str(VENV / "bin/python")
    script = lab.start("run", *options, "script.py", *arguments, cwd=lab.folder, stdin=subprocess.PIPE)
    script.view = script.stdout.readline().strip()
    return script


def send(script, expression):
    print(expression, file=script.stdin, flush=True)


def evaluate(script, expression):
    send(script, expression)
    return script.stdout.readline().strip()


def await_queue(script):
    assert any("Waiting" in line for line in script.stderr)


def finish(script):
    _, errors = script.communicate(timeout=DEADLINE)
    assert script.returncode == 0, errors
    return errors


@pytest.mark.quick_with_broker
def test_an_idle_notebook_makes_way(gpu_lab):
    lab = gpu_lab(shared=True)
    notebook = lab.notebook("p = cu.put(b'idle', 90)")
    script = start(lab, "--resume")
    assert evaluate(script, "cu.get(cu.put(b'mine', 80))") == "mine"
    finish(script)
    assert notebook.text("print(cu.get(p))") == "idle"


@pytest.mark.parametrize("brokered", [False], ids=["local"])
def test_it_starts_the_queue_if_no_kernel_runs(gpu_lab):
    lab = gpu_lab()
    server = set(lab.daemon.processes())
    unused_data = "--data", f"{lab.daemon.home}/unused"
    lab.daemon.env.update(REITOS_LEND_GPUS="on", REITOS_GPU_EXCLUSIVE="on")
    assert "libreitos-gate" in lab.text("exec", *unused_data, "--", "printenv", "LD_PRELOAD")
    wait_until(lambda: set(lab.daemon.processes()) <= server, "the queue to end with the command")

    first, second = start(lab, *unused_data), start(lab, *unused_data)
    assert evaluate(first, "cu.get(cu.put(b'mine'))") == "mine"
    send(second, "cu.get(cu.put(b'next'))")
    await_queue(second)
    finish(first)
    assert second.stdout.readline() == "next\n"
    finish(second)
    wait_until(lambda: set(lab.daemon.processes()) <= server, "the queue to end with the scripts")


@pytest.mark.parametrize("brokered", [False], ids=["local"])
def test_it_says_so_if_the_server_started_without_a_queue(gpu_lab):
    lab = gpu_lab(lend_gpus=False)
    lab.notebook()
    assert "outside the queue" not in finish(start(lab))
    lab.daemon.env["REITOS_LEND_GPUS"] = "on"
    assert "outside the queue: your running server or kernels do not share GPUs" in finish(start(lab))


def test_it_sees_all_gpus_and_leases_those_that_it_uses(gpu_lab):
    lab = gpu_lab(gpus=2)
    finish_cell = lab.occupy(lab.notebook())
    script = start(lab)
    assert script.view == "2 None"
    assert evaluate(script, RETAIN.format(0)) == "None"
    assert script.pid in lab.cuda.processes(1)  # the free one comes first
    send(script, RETAIN.format(1))
    await_queue(script)
    finish_cell()
    assert script.stdout.readline() == "None\n"
    finish(script)

    lab.daemon.env["CUDA_VISIBLE_DEVICES"] = "1"
    script = start(lab)
    assert script.view == "1 1"
    assert evaluate(script, "cu.get(cu.put(b'mine'))") == "mine"
    assert script.pid in lab.cuda.processes(1)
    assert any(name.startswith("exec:run:") for name in lab.tenants())
    finish(script)


@pytest.mark.quick_with_broker
def test_scripts_take_different_gpus_unless_they_name_one(gpu_lab):
    lab = gpu_lab(gpus=3, shared=True)
    scripts = [start(lab) for _ in range(3)]  # none has used its GPU when the next one chooses
    scripts.append(start(lab, arguments=["gpu=1"]))
    for script, ordinal, gpu in zip(scripts, (0, 0, 1, 1), (0, 1, 0, 1), strict=True):
        assert evaluate(script, RETAIN.format(ordinal)) == "None"
        assert script.view == "3 None" and script.pid in lab.cuda.processes(gpu)
    leased = {row["kernel"].split(":")[2]: row["devices"] for row in lab.json("devices")["loans"]}
    assert [leased[str(script.pid)] for script in scripts] == [[lab.cuda.uuid(gpu)] for gpu in (0, 1, 0, 1)]
    child = "__import__('subprocess').call([sys.executable, '-c', 'import cu; cu.put(bytes(1)); input()'])"
    before = len(lab.cuda.processes(1))
    send(scripts[1], child)
    wait_until(lambda: len(lab.cuda.processes(1)) > before, "the child to use its parent's GPU")
    assert evaluate(scripts[1], "") == "0"
    for script in scripts:
        finish(script)


def test_a_number_that_a_script_gets_from_another_file_is_the_hosts(gpu_lab):
    lab = gpu_lab(gpus=2, shared=True)
    finish_cell = lab.occupy(lab.notebook())
    for name, text in {"chosen.yaml": "gpu: 1", "chosen.json": '{"device_ids": [1]}', "chosen.py": "GPU = 1",
                       "any.yaml": "device: cuda\nepochs: 1"}.items():
        (lab.folder / name).write_text(text)
    for ordinal, options in ((1, {"arguments": ["--", "--config", "chosen.yaml"]}),
                             (1, {"arguments": ["--", "--config=chosen.json"]}),
                             (1, {"arguments": ["--", "-m", "chosen"]}),
                             (1, {"source": "open('chosen.yaml')"}),
                             (1, {"source": "from chosen import GPU"}),
                             (1, {"arguments": ["--", "--gpu", "1"]}),
                             (1, {"source": "option = lambda parser: parser.add('--gpu', default=1)"}),
                             (0, {"arguments": ["--", "--device", "cuda", "--num-gpus", "1"]}),
                             (0, {"source": "pick = lambda rank: f'cuda:{rank}'  # such as 'cuda:1'"}),
                             (0, {"source": "trainer = dict(devices=1, n_gpu=1)"}),
                             (0, {"arguments": ["--", "--config", "any.yaml"]}),
                             (0, {"source": "chosen = lambda batch: batch.cuda(non_blocking=True)"})):
        script = start(lab, **options)
        assert evaluate(script, RETAIN.format(ordinal)) == "None"
        assert script.pid in lab.cuda.processes(1), options
        finish(script)
    finish_cell()


@pytest.mark.parametrize("options", [[], ["--need", "cpu=1"]], ids=["plain", "cores"])
def test_a_program_that_has_ended_does_not_renumber_the_gpus_of_the_next(gpu_lab, options):
    lab = gpu_lab(gpus=2, shared=True)
    finish_cell = lab.occupy(lab.notebook())
    (lab.folder / "first.py").write_text("import cu\ncu.put(bytes(1))")
    (lab.folder / "second.py").write_text(
        "import cu, os\ncu.put(bytes(1))\nprint(os.getpid(), flush=True)\ninput()")
    python = lab.daemon.env["REITOS_PYTHON"] = str(VENV / "bin/python")
    commands = f"{python} first.py && CUDA_VISIBLE_DEVICES=1 {python} second.py"
    job = lab.start("run", "--resume", *options, "--", "sh", "-c", commands, cwd=lab.folder,
                    stdin=subprocess.PIPE)
    assert int(job.stdout.readline()) in lab.cuda.processes(1)
    send(job, "")
    finish(job)
    finish_cell()


@pytest.mark.parametrize("brokered", [False], ids=["local"])  # a broker would not get the variable
def test_a_queue_of_some_gpus_does_not_hide_the_others(gpu_lab):
    lab = gpu_lab(gpus=3, env={"CUDA_VISIBLE_DEVICES": "0,1"})
    finish_cell = lab.occupy(lab.notebook())
    del lab.daemon.env["CUDA_VISIBLE_DEVICES"]
    script = start(lab)
    assert script.view == "3 None"
    assert evaluate(script, RETAIN.format(1)) == "None" and script.pid in lab.cuda.processes(1)
    finish(script)
    finish_cell()


@pytest.mark.extended
def test_signals_end_its_first_wait(gpu_lab):
    lab = gpu_lab()
    finish_cell = lab.occupy(lab.notebook())
    for number in signal.SIGINT, signal.SIGTERM:
        script = start(lab, "--resume")
        send(script, "cu.put(b'mine')")
        await_queue(script)
        script.send_signal(number)
        script.communicate(timeout=DEADLINE)
        assert script.returncode != 0
    finish_cell()


def test_a_queue_that_has_ended_fails_no_script(gpu_lab):
    lab = gpu_lab()
    early = start(lab)
    if lab.broker:
        lab.broker.kill()
    else:
        lab.daemon.stop()
    assert evaluate(early, "cu.get(cu.put(b'mine'))") == "mine"
    assert "continu" in finish(early)
    late = start(lab)
    assert evaluate(late, "cu.get(cu.put(b'mine'))") == "mine"
    finish(late)


def test_a_paused_script_outlives_the_queue(gpu_lab):
    lab = gpu_lab(shared=True, lend_preempt=1)
    script = start(lab)
    address = evaluate(script, "cu.put(b'mine', 80)")
    notebook = lab.notebook("p = cu.put(b'cell', 90)")
    assert script.pid not in lab.cuda.processes(0)
    os.kill(int(notebook.text("print(os.getppid())")), signal.SIGKILL)
    assert evaluate(script, f"cu.get({address})") == "mine"
    finish(script)


def test_a_lease_of_cores(gpu_lab):
    lab = gpu_lab()
    first = start(lab, "--need", "cpu=1")
    assert evaluate(first, "cu.get(cu.put(b'mine')), len(os.sched_getaffinity(0))") == "('mine', 1)"
    second = lab.start("run", "--need", f"cpu={len(os.sched_getaffinity(0))}", lab.folder / "cu.py")
    await_queue(second)
    finish(first)
    finish(second)
    wait_until(lambda: not lab.states(), "the leases to end")
    for request in "gpu=1", "cpu=60000", "cpu", "":
        refused = lab.start("run", "--need", request, lab.folder / "cu.py")
        assert "--need" in refused.communicate(timeout=DEADLINE)[1]
        assert refused.returncode == 2
