"""Runs a command that may not use userfaultfd(2), as in many containers:  forbid.py COMMAND...

With --openat2 before the command, that call fails with ENOSYS instead, as under systemd's RestrictSUIDSGID.
"""

import ctypes
import errno
import os
import platform
import struct
import sys

NUMBER = {"x86_64": 323, "aarch64": 282}
OPENAT2 = 437  # on every architecture
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, MODE_FILTER = 22, 38, 2
LOAD, JUMP_EQUAL, RETURN = 0x20, 0x15, 0x06  # of the packet filter's machine; the system call is at 0
ALLOW, ERRNO = 0x7fff0000, 0x00050000


def main():
    number, error = NUMBER[platform.machine()], errno.EPERM
    if sys.argv[1] == "--openat2":
        number, error = OPENAT2, errno.ENOSYS
        del sys.argv[1]
    code = b"".join(struct.pack("HBBI", *step) for step in (
        (LOAD, 0, 0, 0), (JUMP_EQUAL, 0, 1, number),
        (RETURN, 0, 0, ERRNO | error), (RETURN, 0, 0, ALLOW)))
    program = struct.pack("HxxxxxxP", 4, ctypes.addressof(kept := ctypes.create_string_buffer(code, len(code))))
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or libc.prctl(PR_SET_SECCOMP, MODE_FILTER, program, 0, 0):
        sys.exit(f"prctl: {os.strerror(ctypes.get_errno())}")
    del kept
    os.execvp(sys.argv[1], sys.argv[1:])


main()
