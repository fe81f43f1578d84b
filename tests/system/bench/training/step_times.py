"""Reports a workload's steps to savepoint_age.py, and lets two workloads take turns on the machine."""

import os
import signal
import time

WAIT = os.path.abspath("wait")  # exists during the other workload's turn
began = time.time()


def report(step, value):
    """Prints the step with its duration, and returns when the next one may start."""
    global began
    must_wait = os.access(WAIT, os.F_OK)
    print("step", step, value, time.time() - began, int(must_wait), flush=True)
    if must_wait:
        signal.raise_signal(signal.SIGSTOP)  # a polling loop would take savepoints, whose pause nobody times
    began = time.time()
