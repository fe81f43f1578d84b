"""The meson-python build backend, with a progress line.

pip hides a backend's output unless the build fails, and this build takes minutes. The line therefore goes to
the controlling terminal.
"""

import contextlib
import os
import re
import shutil
import sys
import threading
from collections.abc import Iterator
from typing import Any, TextIO

import mesonpy

build_sdist = mesonpy.build_sdist
get_requires_for_build_sdist = mesonpy.get_requires_for_build_sdist
get_requires_for_build_wheel = mesonpy.get_requires_for_build_wheel

CLEAR_LINE = "\r\x1b[K"
DRAIN_SECONDS = 5
NO_COMPILER = """REITOS needs a C compiler. Run one of these commands:

Debian, Ubuntu:
    sudo apt-get install gcc libc6-dev
Fedora, RHEL, Rocky:
    sudo dnf install gcc
Without root, in the active conda environment:
    conda install -c conda-forge gcc"""


def _describe(line: str) -> str | None:
    if step := re.match(r"\[(\d+)/(\d+)\] (Compiling|Linking)", line):
        return f"compiling, step {step[1]} of {step[2]}"
    if message := re.match(r"Message: (building .*)", line):
        return message[1]
    return None


def _relay(source: int, output: int, terminal: TextIO) -> None:
    with open(source, "rb") as lines:
        for line in lines:
            os.write(output, line)
            if status := _describe(line.decode(errors="replace")):
                with contextlib.suppress(OSError):  # the build continues if the terminal is closed
                    print(f"{CLEAR_LINE}  REITOS: {status}  ", end="", file=terminal, flush=True)


@contextlib.contextmanager
def _show_progress(terminal: TextIO) -> Iterator[None]:
    os.environ["PYTHONUNBUFFERED"] = "1"  # for Meson's messages
    output, (reader, writer) = os.dup(1), os.pipe()
    os.dup2(writer, 1)
    os.close(writer)
    relay = threading.Thread(target=_relay, args=(reader, output, terminal), daemon=True)
    relay.start()
    try:
        yield
    finally:
        sys.stdout.flush()
        os.dup2(output, 1)
        relay.join(DRAIN_SECONDS)


def build_wheel(*arguments: Any, **options: Any) -> str:
    if not os.environ.get("CC") and not any(map(shutil.which, ("cc", "gcc", "clang"))):
        sys.exit(NO_COMPILER)
    with contextlib.ExitStack() as stack:
        if not sys.stdout.isatty():
            with contextlib.suppress(OSError):  # there is no terminal in a batch job
                stack.enter_context(_show_progress(stack.enter_context(open("/dev/tty", "w"))))
        return str(mesonpy.build_wheel(*arguments, **options))
