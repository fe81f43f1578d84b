"""Python imports this file at start-up under `reitos run --resume -- COMMAND`; see ../job.py.

Every Python from 2.7 on must be able to run it. If the program becomes a run, this process is replaced.
Otherwise the hook takes itself off sys.path, and imports the sitecustomize module that it has hidden.
"""

import os
import sys

HOOK = os.path.dirname(os.path.abspath(__file__))


def _mark(attempt, name):
    # type: (str, str) -> bool
    """Returns False if another process of the job has done so."""
    try:
        os.close(os.open(os.path.join(attempt, name), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
    except OSError:
        return not os.path.exists(os.path.join(attempt, name))
    return True


def _enter(attempt):
    # type: (str) -> None
    _mark(attempt, "hooked")
    if sys.version_info < (3, 10) or sys.implementation.name != "cpython":  # noqa: UP036
        if _mark(attempt, "unsupported"):
            sys.stderr.write("reitos: " + sys.executable + " runs without savepoints, which need CPython 3.10 "
                             "or later.\n")
        if os.environ.get("REITOS_DRY_RUN"):
            os._exit(2)
        return
    path = os.path.join(HOOK, "..", "..", "loader.py")
    loader = {"__file__": path}
    with open(path, "rb") as file:
        exec(file.read(), loader)  # noqa: S102
    try:
        loader["load_package"]()  # type: ignore[operator]
        from reitos.script import entry
        entry.enter(attempt, HOOK)
    finally:
        for name in [name for name in sys.modules if name.partition(".")[0] == "reitos"]:
            del sys.modules[name]


def _import_hidden_module():
    # type: () -> None
    this = sys.modules.pop(__name__)
    try:
        __import__(__name__)
    except ImportError as error:
        if getattr(error, "name", __name__) != __name__:
            raise
    finally:
        sys.modules.setdefault(__name__, this)  # the import system expects one


sys.path[:] = [folder for folder in sys.path if os.path.abspath(folder) != HOOK]
try:
    if os.environ.get("REITOS_JOB"):
        _enter(os.environ["REITOS_JOB"])
finally:
    _import_hidden_module()
