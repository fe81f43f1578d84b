"""`%reitos devices` and `%reitos usage`: the reports of the commands of the same names, as tables."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Sequence
from typing import Any

from reitos.ipython_api import UsageError
from reitos.programs import find_program
from reitos.tables import table

TIMEOUT_S = 30
LEASE_STATES = {"runs": "running", "left": "idle, on the GPU", "idle": "idle, held"}


def query(data: str, *words: str) -> Any:
    """Runs a command on the data folder `data` and returns its JSON output."""
    if not data:
        raise UsageError(f"this kernel does not know its data folder; run `reitos {words[0]}` in a terminal")
    try:
        done = subprocess.run([find_program("reitos"), *words, "--data", data, "-o", "json"], check=False,
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT_S)
        if done.returncode:
            raise UsageError(done.stderr.decode(errors="replace").strip())
        return json.loads(done.stdout)
    except (OSError, ValueError, subprocess.TimeoutExpired) as error:
        raise UsageError(f"reitos {words[0]} failed: {error}") from None


def _describe_device(device: dict[str, Any], leases: list[dict[str, Any]]) -> str:
    if device["lost"]:
        return "not responding"
    if device["foreign"]:
        return "used outside the queue"
    holders = [lease for lease in leases if lease["state"] != "left" or lease.get("reason")]
    return "leased" if any(device["id"] in lease["devices"] for lease in holders) else "available"


def _describe_lease(lease: dict[str, Any]) -> str:
    if lease.get("suspension") == "saving":
        return "giving way"
    if lease.get("suspension") == "queued":
        return f"gave way, position {lease['before'] + 1}"
    if lease["state"] == "waits":
        return f"waiting, position {lease['before'] + 1}"
    if lease.get("reason"):
        return f"idle, cannot release: {lease['reason']}"
    if lease.get("offloaded"):
        return "idle, on the host"
    return str(LEASE_STATES.get(lease["state"], lease["state"]))


def show_devices(data: str) -> None:
    """Shows the GPUs, their holders and the queue."""
    report = query(data, "devices")
    leases = report.get("loans", [])
    if report.get("devices"):
        table([(device["id"], device["name"], device["used"] >> 20, device["memory"] >> 20,
                _describe_device(device, leases)) for device in report["devices"]],
              ("DEVICE", "NAME", "USED(MiB)", "TOTAL(MiB)", "STATE"), ("USED(MiB)", "TOTAL(MiB)"))
    else:
        print(f"No GPUs are shared: {report.get('fault') or 'none was found, or --lend-gpus is off'}.")
    if not leases:
        print("No cell holds or awaits resources.")
        return
    own = os.environ.get("REITOS_KERNEL_ID", "-")
    table([("this kernel" if lease.get("kernel") == own else lease.get("kernel", "")[:8], lease.get("user", ""),
            _describe_lease(lease), lease["need"], " ".join(lease["devices"]),
            " ".join(map(str, lease["cores"])), f"{lease['seconds']:.0f}") for lease in leases],
          ("KERNEL", "USER", "STATE", "REQUEST", "DEVICES", "CORES", "SECONDS"), ("SECONDS",))


def show_usage(data: str, options: Sequence[str]) -> None:
    """Shows recorded usage, by notebook unless `options` (those of `reitos usage`) say otherwise."""
    grouped = any(option.partition("=")[0] == "--by" for option in options)
    report = query(data, "usage", *(() if grouped else ("--by", "notebook")), *options)
    if not report["rows"]:
        print("No usage recorded.")
        return
    titles = report["table"]["columns"]
    table(report["table"]["rows"], titles, titles[report["table"]["names"]:])
    print("\n".join(report["notes"]))
