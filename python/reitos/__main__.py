"""`python -m reitos` runs the command line. The wheel's kernelspec starts the proxy in this way."""

import os
import sys

if __name__ == "__main__":
    # A file beside the notebook, such as signal.py, must not shadow the standard library.
    if sys.path[0] == os.getcwd():
        del sys.path[0]
    from reitos import programs

    programs.reitos()
