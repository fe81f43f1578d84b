"""Runs the GPU checks of docs/administration/operations.md. This process never loads the driver itself.

It prints one JSON object per check, as soon as that finishes, with a redacted copy in `public`. The last line
has the verdicts. A check's processes stop with it, also if this process is interrupted or loses its parent.
"""

import json
import platform
import sys
from collections.abc import Callable, Mapping
from dataclasses import asdict

from . import probes, report, saving
from .child import ProbeError, unwind_with_parent
from .session import Result, Session, Skipped


def run_check(session: Session, check: Callable[[Session], Result]) -> Result:
    try:
        with session.cleanup:
            return check(session)
    except Skipped as reason:
        return Result("skipped", str(reason))
    except ProbeError as error:
        return Result("failed", str(error), {"log": error.log} if error.log else {})
    except OSError as error:
        return Result("failed", str(error))


def run_group(session: Session, checks: Mapping[str, Callable[[Session], Result]],
              selected: list[str]) -> dict[str, Result]:
    """The first check finds the GPU, so it runs whenever another does."""
    first = next(iter(checks))
    names = [name for name in checks if name in selected or not selected]
    results: dict[str, Result] = {}
    for name in dict.fromkeys([first, *names] if names else []):
        if results and (results[first].status == "failed" or name in probes.CHECKS and not session.gpus):
            results[name] = Result("skipped", "no usable GPU")
        else:
            results[name] = run_check(session, checks[name])
        line = {"name": name, **asdict(results[name])}
        print(json.dumps(line | {"public": report.redact(line)}), flush=True)
    return results


def main() -> None:
    unwind_with_parent()
    gate_library, timeout, mib, *selected = sys.argv[1:]
    session = Session(gate_library, int(timeout), int(mib))
    saved, shared = run_group(session, saving.CHECKS, selected), run_group(session, probes.CHECKS, selected)
    summary = {"verdicts": {"saving": report.verdict(saved, "training"),
                            "sharing": report.verdict(shared, "notebooks")},
               "system": {"python": platform.python_version(), "platform": platform.platform()},
               "assumptions": report.compare_assumptions(saved | shared)}
    print(json.dumps(report.redact(summary)), flush=True)
