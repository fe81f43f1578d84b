"""Finds and runs the native programs that were built or installed with this package."""

import os
import signal
import sys
from typing import NoReturn

# Relative to this package: a build tree (python/reitos), then an installation (lib/reitos/python/reitos).
PROGRAM_FOLDERS = "../..", "../../../../bin"


def find_program(name: str) -> str:
    """Return the absolute path of a program, or raise FileNotFoundError."""
    package = os.path.dirname(os.path.realpath(__file__))
    for folder in PROGRAM_FOLDERS:
        folder = os.path.normpath(os.path.join(package, folder))
        if os.path.isfile(os.path.join(folder, "reitos-shim")):
            return os.path.join(folder, name)
    raise FileNotFoundError(f"{name} is not installed with {package}; reinstall REITOS")


def find_library(name: str) -> str:
    """Return the path of a preloadable library, which lies beside the package's `python` folder."""
    return os.path.normpath(os.path.join(os.path.realpath(__file__), "../../..", name))


def provide_extension() -> None:
    """Imports reitos._state, and first builds it for this Python if need be. Raises ImportError."""
    import importlib.util
    import subprocess
    if importlib.util.find_spec("reitos._state") is None:
        folders = sys.modules["reitos"].__path__
        builder = os.path.join(folders[0], "extension.py")  # it limits the compiler's time
        built = subprocess.run([sys.executable, "-E", builder], capture_output=True, text=True, check=False)
        if built.returncode:
            raise ImportError(built.stderr.strip())
        folders.append(built.stdout.strip())
    importlib.import_module("reitos._state")


def exec_program(name: str) -> NoReturn:
    """Replace this process, so that signals and the process ID belong to the program."""
    for number in signal.SIGPIPE, signal.SIGXFSZ:  # Python ignores these, and exec would preserve that
        signal.signal(number, signal.SIG_DFL)
    try:
        program = find_program(name)
        os.execve(program, [program, *sys.argv[1:]], os.environ | {"REITOS_DEFAULT_PYTHON": sys.executable})
    except OSError as error:
        sys.exit(f"{name}: {error}")


def reitos() -> NoReturn:
    exec_program("reitos")


def reitosd() -> NoReturn:
    exec_program("reitosd")
