"""Takes the place of a script in `reitos run`, and sends its arguments and descriptors to standard output.

That is a socket of a living process, which thereby becomes the run (child.py). Python runs this file alone.
"""

import json
import os
import socket
import sys

BOOTSTRAP_WORDS = 5  # this file's name, and what src/cli/core/python_module.c puts before a module's arguments
GREETING_MAX = 4096

if __name__ == "__main__":
    data, kernel, control, _, run_file = sys.argv[BOOTSTRAP_WORDS:][:5]
    # As await_loading() in running/store_process.py, which this process cannot import.
    code, _, text = os.read(int(control), GREETING_MAX).decode(errors="replace").partition(" ")
    if code.startswith("-"):
        sys.exit(f"reitos run: {text}")
    message = json.dumps([data, kernel]).encode()
    socket.send_fds(socket.socket(fileno=1), [message], [int(control), int(run_file)])
