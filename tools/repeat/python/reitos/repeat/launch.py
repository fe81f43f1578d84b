"""The entry points that tools/repeat/commands/repeat.c calls, in an interpreter where REITOS need not be
installed.

main() runs the planner (arguments: plan|reuse FILE); a kernel calls start_session() and continue_session().
Each reads a JSON request from the file and replaces it with the reply.
"""

from __future__ import annotations

import importlib.util
import json
import os
import runpy
import sys
from pathlib import Path
from typing import Any

PACKAGE = Path(__file__).resolve().parents[1]

session: Any = None


def start_session(exchange: str) -> None:
    runpy.run_path(str(PACKAGE / "loader.py"))["load_package"]()
    if importlib.util.find_spec("reitos._state") is None:  # not the Python that REITOS was built for
        from reitos.launch.package import build_extension

        sys.modules["reitos"].__path__.append(build_extension(str(PACKAGE)))
    from reitos.kernel import current
    from reitos.repeat import launch  # this file was run by path, so its globals are temporary
    from reitos.repeat.session import Session

    if current.keeper is not None:  # its versions would lack the hidden variables
        current.keeper.saver.state.switch(on=False)
    launch.session = Session(sys.modules["IPython"].get_ipython(), json.loads(Path(exchange).read_bytes()))
    Path(exchange).write_text(json.dumps(launch.session.start()))


def continue_session(exchange: str) -> None:
    if session is None:
        raise RuntimeError("the kernel process was replaced; run the command again to continue")
    Path(exchange).write_text(json.dumps(session.advance(json.loads(Path(exchange).read_bytes()))))


def main() -> None:
    from reitos.repeat.planner import Planner
    from reitos.repeat.report import make_plan

    action, exchange = sys.argv[1:]
    job = json.loads(Path(exchange).read_bytes())
    try:
        os.chdir(job["folder"])
        reply = make_plan(Planner(job)) if action == "plan" else Planner(job).reuse_all()
    except OSError as error:
        sys.exit(f"reitos repeat: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
    Path(exchange).write_text(json.dumps(reply))
