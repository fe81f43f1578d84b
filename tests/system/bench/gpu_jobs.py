"""How long an unmodified notebook holds GPU jobs, and how soon it trains in one. Slurm and the GPU are mocks.

    scripts/bench.sh gpu_jobs [--only share|start] [--speedup FACTOR] [--bursts N] [--mib SIZE] [--runs N]
"""
import argparse
import contextlib
import statistics
import subprocess
import tempfile
import time

from figures import format_machine
from servers import machine

from cuda_double import ML_PYTHON, CudaDouble  # isort: skip - servers puts tests/lib on the path
from on_demand import Facility  # isort: skip
from waiting import wait_until  # isort: skip

BURST_S, PERIOD_S, IDLE_S = 600, 3000, 300  # the last is the default of --idle
CELL_S, WAIT_S = 2, 600
FIRST_CELL = "import os, time, torch\ndevice = 'cuda' if torch.cuda.is_available() else 'cpu'\n"
MODEL = "model = torch.nn.Sequential(*(torch.nn.Linear(1024, 1024, bias=False) for _ in range({mib} // 4)))\n"
STEP = """model.to(device)
model(torch.ones(1, 1024).to(device)).sum().backward()
print(time.time(), model[0].weight.device, model[-1].weight.cpu().sum().item())
model.zero_grad()
"""


@contextlib.contextmanager
def notebook(mib, *options):
    with tempfile.TemporaryDirectory() as folder:
        cuda = CudaDouble(folder, memory_mib=4 * mib + 1024)
        driver = {name: value for name, value in cuda.env.items() if value}
        facility = Facility(driver | {"SLURM_JOB_GPUS": "0"})
        try:
            server = facility.serve(*options, REITOS_PYTHON=str(ML_PYTHON))
            nb = server.open()
            nb.run(FIRST_CELL + MODEL.format(mib=mib), timeout=WAIT_S)
            nb.calm()
            server.flush()
            yield facility, nb, cuda
        finally:
            with contextlib.redirect_stdout(None):  # the logs
                facility.close()


def job_start(facility, job):
    return (facility.slurm / f"default/{job}/started").stat().st_mtime


def measure_share(speedup, bursts):
    burst, pause, idle = BURST_S / speedup, (PERIOD_S - BURST_S) / speedup, round(IDLE_S / speedup)
    held = 0
    with notebook(16, f"--idle={idle}s") as (facility, nb, _):
        for job in range(1, bursts + 1):
            nb.run(STEP, timeout=WAIT_S)  # the job's start counts as held, and not as part of the session
            end = time.time() + burst
            while (left := end - time.time()) > 0:
                assert "cuda:0" in nb.text(f"{STEP}time.sleep({min(CELL_S, left)})")
            wait_until(lambda: not facility.jobs(), "the job to end", pause)
            held += time.time() - job_start(facility, job)
            # From here on no job exists, so the rest of the pause need not pass.
            assert nb.text("model[0].weight.cpu().sum(); print(os.environ.get('SLURM_JOB_ID'))") == "None"
            assert not facility.jobs()
    held /= bursts
    print(f"Bursts of {burst:.0f} s in every {burst + pause:.0f} s, --idle {idle}s: a job exists for "
          f"{held:.1f} s (mean of {bursts}), or {held / (burst + pause):.1%}; "
          f"{held - burst - idle:.1f} s of that is for starting and leaving")


def time_first_step(mib):
    """Seconds from the start of a job, and from that of a script."""
    with notebook(mib) as (facility, nb, cuda):
        nb.run("torch.save(model, 'model.pt'); os.sync()", timeout=WAIT_S)
        script = f"{FIRST_CELL}model = torch.load('model.pt', weights_only=False)\n{STEP}"
        started = time.time()
        plain = subprocess.check_output([ML_PYTHON, "-c", script], cwd=facility.home, env=cuda.environ(),
                                        text=True).split()
        ours = nb.run(STEP, timeout=WAIT_S).text.split()
        assert ours[1:] == plain[1:] and ours[1] == "cuda:0"
        return float(ours[0]) - job_start(facility, 1), float(plain[0]) - started


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("--only", choices=("share", "start"))
    parser.add_argument("--speedup", type=float, default=10, help="of bursts of 10 minutes in every 50")
    parser.add_argument("--bursts", type=int, default=2)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--runs", type=int, default=1)
    args, host = parser.parse_args(), machine()
    if args.only != "start":
        measure_share(args.speedup, args.bursts)
    if args.only != "share":
        runs = [time_first_step(args.mib) for _ in range(args.runs)]
        ours, plain = map(statistics.median, zip(*runs, strict=True))
        print(f"First step with {args.mib} MiB: {ours:.1f} s in a job, {plain:.1f} s with torch.load "
              f"(medians of {args.runs}); ratio {ours / plain:.2f}")
    print(format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
