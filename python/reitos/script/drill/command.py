"""The entry point of a drill; src/cli/commands/notebooks/run_drill.c passes the arguments."""

from __future__ import annotations

import json
import sys

from reitos import programs, script
from reitos.wording import messages
from reitos.wording.messages import message, render


def main() -> None:
    """Takes the data folder, "text" or "json", `--apply` or "", and the other arguments of `reitos run`."""
    data, output, consent, *arguments = sys.argv[1:]
    try:
        programs.provide_extension()
    except ImportError as error:
        sys.exit(f"reitos run: {message('python-cannot-save', python=sys.executable, why=error)}")
    from reitos.script.drill.supervisor import Drill
    run = [programs.find_program("reitos"), "run"]
    # A change that shows only after the kill is a failure, so the second attempt accepts none.
    drill = Drill([*run, *filter(None, [consent]), *arguments], [*run, *arguments], data, output == "json")
    script.report(message("drill-started"))
    drill.run()
    if output == "json":
        print(json.dumps(drill.report.to_record(messages.SCRIPT), indent=2))
    else:
        print(render(drill.report.describe(), messages.SCRIPT))
    if drill.signal:
        sys.exit(128 + drill.signal)
    sys.exit(0 if drill.report.has_passed else 1)
