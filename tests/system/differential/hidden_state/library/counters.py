"""An installed library whose counters are outside Python's objects, so each process starts them again."""

import ctypes
import functools
import os
import subprocess

_libc = ctypes.CDLL(None)
_libc.calloc.restype = ctypes.POINTER(ctypes.c_long)


@functools.cache
def _memory():
    return _libc.calloc(1, ctypes.sizeof(ctypes.c_long))


@functools.cache
def _descriptor():
    return os.memfd_create("counter")


@functools.cache
def _helper():
    script = "n=0; while read -r line; do n=$((n + 1)); echo $n; done"  # it ends with its parent's pipe
    return subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)


def in_native_memory():
    _memory()[0] += 1
    return _memory()[0]


def in_libc():
    return _libc.lrand48()


def in_descriptor():
    return os.lseek(_descriptor(), 1, os.SEEK_CUR)


def in_helper_process():
    _helper().stdin.write(b"\n")
    return int(_helper().stdout.readline())
