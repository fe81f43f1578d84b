"""A program that libreitos-audit.so cannot enter."""

import subprocess

from waiting import DEADLINE

SOURCE = """#include <stdio.h>
int main(int argc, char **argv) { return fputs("static\\n", fopen(argv[1], "w")) < 0; }
"""


def build_static_writer(folder):
    """Returns the path of a program that writes one line to the file that its argument names."""
    path = folder / "static-writer"
    subprocess.run(["cc", "-static", "-x", "c", "-", "-o", path], input=SOURCE, text=True, check=True,
                   timeout=DEADLINE)
    return path
