"""`scripts/bench.sh serving`: the accuracy of serve-bench in virtual time, and two real CNNs behind KServe."""

import argparse
import os
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import BUILD  # noqa: E402
from tuning_env import resnet_server  # noqa: E402


def report_accuracy():
    print("Simulated PERSEUS servers")
    done = subprocess.run(
        [BUILD / "tests/test_serving_bench"],
        env={**os.environ, "CHECK_EXTENDED": "1"},
        capture_output=True,
        text=True,
    )
    print(*(line[2:] for line in done.stdout.splitlines() if line.startswith("# ")), sep="\n", flush=True)
    if done.returncode != 0:
        print("The accuracy test failed:", done.stderr, sep="\n")
    return done.returncode


def report_resnets(extra_options):
    print("\nResNet-18 and ResNet-50 behind KServe on loopback, sharing one CPU thread", flush=True)
    folder = BUILD / "bench-serving"
    folder.mkdir(exist_ok=True)
    options = (
        "--sla 250ms --percentile 90 --duration 2s --precision 20 --mix 2:1 --encoding binary --max-rate 1000"
    )
    options += " --max-time 10m --price 0.05 --demand resnet18=200 --demand resnet50=100"
    with resnet_server(folder / "server.log") as url:
        models = [f"{url}/v2/models/{name}" for name in ("resnet18", "resnet50")]
        command = [BUILD / "reitos", "serve-bench", *models, *options.split(), "--out", folder, *extra_options]
        return subprocess.run(command).returncode


def main():
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other options go to reitos serve-bench.")
    _, extra_options = parser.parse_known_args()
    return report_accuracy() | report_resnets(extra_options)


if __name__ == "__main__":
    sys.exit(main())
