"""Manages a test cluster in the folder that REITOS_KUBERNETES names, to which tests then attach."""

import argparse
import contextlib
import os
import signal
from pathlib import Path

from kube import machines
from kube.cluster import Cluster
from kube.hub import Hub
from kube.session import new_cluster


def main():
    parser = argparse.ArgumentParser("scripts/kubernetes.sh", description=__doc__)
    actions = parser.add_subparsers(dest="action", required=True)
    actions.add_parser("up", help="create the folder, and run a cluster until Ctrl-C or SIGTERM")
    actions.add_parser("deploy", help="upgrade the chart and restart the Hub")
    actions.add_parser("run", help="run a command, such as kubectl, on the cluster's network").add_argument(
        "command", nargs=argparse.PARSER)
    args = parser.parse_args()
    if not os.environ.get("REITOS_KUBERNETES"):
        parser.error("set REITOS_KUBERNETES to the cluster's folder")
    if missing := machines.missing_requirements():
        parser.error(f"the cluster needs {', '.join(missing)}")
    folder = Path(os.environ["REITOS_KUBERNETES"]).resolve()
    if args.action == "up":
        if folder.exists():
            parser.error(f"{folder} exists; name a new folder")
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        with contextlib.suppress(KeyboardInterrupt), new_cluster(folder):
            print(f"The cluster is ready. To remove it, press Ctrl-C or run: kill {os.getpid()}", flush=True)
            signal.pause()
    elif args.action == "deploy":
        Hub(Cluster(folder)).deploy()
    else:
        with Cluster(folder).network():
            os.execvpe(args.command[0], args.command, machines.environment(folder))


main()
